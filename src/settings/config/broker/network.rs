//! Network settings.

use core::time::Duration;
use std::collections::BTreeMap;

use crate::config::alteration::OVERRIDES;
use crate::config::error::SettingError;
use crate::config::reader::Reader;

/// Limits on connections and on request and response sizes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NetworkSettings {
    pub request_bytes_max: usize,
    /// Maximum size of a Fetch response.
    pub fetch_bytes_max: u64,
    /// Capacity of the fetch session cache.
    pub fetch_sessions_max: usize,
    /// Maximum number of partitions in a DescribeTopicPartitions response.
    pub partitions_described_max: usize,
    /// Maximum size of the metrics that a client may push in one request.
    pub telemetry_bytes_max: i32,
    pub connections_max: u32,
    pub connections_per_ip_max: u32,
    /// Per-address overrides of `connections_per_ip_max`.
    pub connections_per_ip_overrides: BTreeMap<String, u32>,
    /// Maximum rate at which new connections are accepted.
    pub connections_per_second_max: u32,
    /// How long an idle connection stays open; `None` means forever.
    pub idle_max: Option<Duration>,
    /// Length of the listen queue.
    pub backlog: u32,
    /// Socket send buffer size; `None` keeps the OS default.
    pub send_buffer_bytes: Option<u32>,
    /// Socket receive buffer size; `None` keeps the OS default.
    pub receive_buffer_bytes: Option<u32>,
}

pub(super) fn read(reader: &Reader<'_>) -> Result<NetworkSettings, SettingError> {
    let settings = NetworkSettings {
        request_bytes_max: reader.whole("socket.request.max.bytes")?,
        fetch_bytes_max: reader.whole("fetch.max.bytes")?,
        fetch_sessions_max: reader.whole("max.incremental.fetch.session.cache.slots")?,
        partitions_described_max: reader.whole("max.request.partition.size.limit")?,
        telemetry_bytes_max: reader.whole("telemetry.max.bytes")?,
        connections_max: reader.whole("max.connections")?,
        connections_per_ip_max: reader.whole("max.connections.per.ip")?,
        connections_per_ip_overrides: per_ip_overrides(reader)?,
        connections_per_second_max: reader.whole("max.connection.creation.rate")?,
        idle_max: reader.millis_or_none("connections.max.idle.ms")?,
        backlog: reader.whole("socket.listen.backlog.size")?,
        send_buffer_bytes: reader.whole_or_none("socket.send.buffer.bytes")?,
        receive_buffer_bytes: reader.whole_or_none("socket.receive.buffer.bytes")?,
    };
    if settings.connections_per_ip_max == 0 && settings.connections_per_ip_overrides.is_empty() {
        let words = "expected a number from 1 while max.connections.per.ip.overrides is not set";
        return Err(reader.refuse("max.connections.per.ip", words.to_owned()));
    }
    Ok(settings)
}

/// Parses the format `address:number,address:number`.
fn per_ip_overrides(reader: &Reader<'_>) -> Result<BTreeMap<String, u32>, SettingError> {
    let text = reader.text(OVERRIDES)?;
    let mut overrides = BTreeMap::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let parsed = entry.rsplit_once(':').and_then(|(address, number)| {
            let number: i32 = number.trim().parse().ok()?;
            Some((address.trim().to_owned(), u32::try_from(number).ok()?))
        });
        let Some((address, number)) = parsed else {
            let problem = format!("{entry}: expected address:number");
            return Err(reader.refuse(OVERRIDES, problem));
        };
        overrides.insert(address, number);
    }
    Ok(overrides)
}
