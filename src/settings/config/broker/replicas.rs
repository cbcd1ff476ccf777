//! How followers fetch, and when they count as in sync.

use core::time::Duration;

use crate::config::error::{Notice, SettingError};
use crate::config::reader::Reader;

const SELECTOR: &str = "replica.selector.class";
const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
const WAIT: &str = "replica.fetch.wait.max.ms";
/// Upper bound on the durations read here, in milliseconds, so that adding one to an instant cannot
/// overflow.
const MILLIS_MAX: i64 = 1 << 38;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicationSettings {
    /// How long a follower may lag before it leaves the in-sync replicas.
    pub lag_time_max: Duration,
    pub fetch_wait_max: Duration,
    pub fetch_backoff: Duration,
    pub socket_timeout: Duration,
    pub fetch_bytes_min: i32,
    pub partition_bytes_max: i32,
    pub response_bytes_max: i32,
    /// The connections to each leader that the shards share.
    pub connections: u16,
    /// Whether consumers are sent to a replica in their own rack.
    pub is_rack_aware: bool,
    /// Broker-wide limit for sending to throttled replicas, in bytes per second; `None` if
    /// unlimited.
    pub leader_rate: Option<u64>,
    /// Broker-wide limit for fetching throttled replicas, in bytes per second; `None` if unlimited.
    pub follower_rate: Option<u64>,
    /// Whether replicas on a slow disk give way to their peers.
    pub slow_gives_way: bool,
    /// Whether coordinators load their state without the batches that are damaged.
    pub skips_damaged_state: bool,
    pub scrub_bytes_per_second: u64,
    pub scrub_interval: Duration,
}

/// Reads the settings without checking them, because a standalone broker ignores them. The
/// `cluster` module checks them for cluster nodes.
pub(super) fn read(
    reader: &Reader<'_>,
    notices: &mut Vec<Notice>,
) -> Result<ReplicationSettings, SettingError> {
    let millis = |name: &str| {
        let millis = reader.whole::<i64>(name);
        millis.map(|millis| Duration::from_millis(millis.clamp(0, MILLIS_MAX).unsigned_abs()))
    };
    let rate = |name: &str| {
        reader.whole::<i64>(name).map(|rate| (rate != i64::MAX).then_some(rate.unsigned_abs()))
    };
    let selector = reader.text(SELECTOR)?;
    if !selector.is_empty() && selector != RACK_AWARE {
        let problem = format!("only {RACK_AWARE} is built in, so consumers read from leaders");
        notices.push(Notice::Doubtful(reader.refuse(SELECTOR, problem)));
    }
    let lag_time_max = millis("replica.lag.time.max.ms")?;
    let socket_timeout = millis("replica.socket.timeout.ms")?;
    let fetch_wait_max = match reader.is_default(WAIT) {
        true => millis(WAIT)?.min(lag_time_max / 2).min(socket_timeout / 2),
        false => millis(WAIT)?,
    };
    Ok(ReplicationSettings {
        lag_time_max,
        fetch_wait_max,
        fetch_backoff: millis("replica.fetch.backoff.ms")?,
        socket_timeout,
        fetch_bytes_min: reader.whole("replica.fetch.min.bytes")?,
        partition_bytes_max: reader.whole("replica.fetch.max.bytes")?,
        response_bytes_max: reader.whole("replica.fetch.response.max.bytes")?,
        is_rack_aware: selector == RACK_AWARE,
        leader_rate: rate("leader.replication.throttled.rate")?,
        follower_rate: rate("follower.replication.throttled.rate")?,
        connections: reader.whole("replica.fetch.connections")?,
        slow_gives_way: reader.boolean("replica.slow.give.way.enable")?,
        skips_damaged_state: reader.boolean("coordinator.skip.damaged.enable")?,
        scrub_bytes_per_second: reader.whole("scrub.bytes.per.second")?,
        scrub_interval: millis("scrub.interval.ms")?,
    })
}
