//! Settings for followers, in-sync replicas and leader election.

use super::reasons::{MOVES, ONE_THREAD_PER_CORE, SYSTEM_BUFFERS, TIER_FOLLOWERS};
use crate::config::definition::{
    Allowed::Any,
    Definition,
    Effect::Effective,
    Kind::{Boolean, Int, Long, Text},
    Update::{ClusterWide, ReadOnly},
    from, row,
};

#[rustfmt::skip]
pub(super) static ROWS: &[Definition] = &[
    row("replica.lag.time.max.ms", Long, Some("30000"), Any, ReadOnly, Effective,
        "How long a follower may lag before it is removed from the in-sync replicas."),
    row("replica.socket.timeout.ms", Int, Some("30000"), Any, ReadOnly, Effective,
        "How long a follower waits for a response from its leader."),
    row("replica.socket.receive.buffer.bytes", Int, Some("65536"), Any, ReadOnly, SYSTEM_BUFFERS,
        "The size of the receive buffer of a follower's socket."),
    row("replica.fetch.max.bytes", Int, Some("1048576"), from(0), ReadOnly, Effective,
        "The maximum number of bytes per partition that a follower requests in one fetch."),
    row("replica.fetch.wait.max.ms", Int, Some("500"), Any, ReadOnly, Effective,
        "The maximum time that a follower's fetch waits at the leader for new records."),
    row("replica.fetch.min.bytes", Int, Some("1"), Any, ReadOnly, Effective,
        "The minimum number of bytes that a follower's fetch waits for."),
    row("replica.fetch.response.max.bytes", Int, Some("10485760"), from(0), ReadOnly, Effective,
        "The maximum number of bytes, over all partitions, that a follower requests in one fetch."),
    row("replica.fetch.backoff.ms", Int, Some("1000"), from(0), ReadOnly, Effective,
        "The delay before a follower retries a failed fetch."),
    row("replica.selector.class", Text, None, Any, ReadOnly, Effective,
        "Set to org.apache.kafka.common.replica.RackAwareReplicaSelector to let consumers fetch \
         from a replica in their own rack."),
    row("num.replica.fetchers", Int, Some("1"), from(1), ClusterWide, ONE_THREAD_PER_CORE,
        "The number of threads that fetch from each leader."),
    row("num.replica.alter.log.dirs.threads", Int, None, Any, ReadOnly, MOVES,
        "The number of threads that move replicas between log directories."),
    row("auto.leader.rebalance.enable", Boolean, Some("true"), Any, ReadOnly, Effective,
        "Whether leadership returns to the preferred replicas automatically."),
    row("leader.imbalance.check.interval.seconds", Long, Some("300"), from(1), ReadOnly,
        Effective,
        "How often the controller checks for partitions that are not led by their preferred \
         replica."),
    row("follower.fetch.last.tiered.offset.enable", Boolean, Some("false"), Any, ClusterWide,
        TIER_FOLLOWERS,
        "Whether an empty follower skips the records that are in tiered storage."),
];
