//! Settings for followers, in-sync replicas and leader election.

use super::reasons::{MOVES, ONE_THREAD_PER_CORE, SYSTEM_BUFFERS, TIERED};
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
        "How long a follower may lag before it leaves the in-sync replicas."),
    row("replica.socket.timeout.ms", Int, Some("30000"), Any, ReadOnly, Effective,
        "How long a follower waits for its leader's socket."),
    row("replica.socket.receive.buffer.bytes", Int, Some("65536"), Any, ReadOnly, SYSTEM_BUFFERS,
        "The receive buffer of a follower's socket."),
    row("replica.fetch.max.bytes", Int, Some("1048576"), from(0), ReadOnly, Effective,
        "Bytes of one partition that a follower asks for."),
    row("replica.fetch.wait.max.ms", Int, Some("500"), Any, ReadOnly, Effective,
        "How long a leader holds a follower's fetch back."),
    row("replica.fetch.min.bytes", Int, Some("1"), Any, ReadOnly, Effective,
        "Bytes that a follower's fetch waits for."),
    row("replica.fetch.response.max.bytes", Int, Some("10485760"), from(0), ReadOnly, Effective,
        "Bytes that a follower asks for in one fetch."),
    row("replica.fetch.backoff.ms", Int, Some("1000"), from(0), ReadOnly, Effective,
        "The pause of a follower after a failed fetch."),
    row("replica.selector.class", Text, None, Any, ReadOnly, Effective,
        "org.apache.kafka.common.replica.RackAwareReplicaSelector lets consumers read from a \
         replica in their own rack."),
    row("num.replica.fetchers", Int, Some("1"), from(1), ClusterWide, ONE_THREAD_PER_CORE,
        "Threads that fetch from each leader."),
    row("num.replica.alter.log.dirs.threads", Int, None, Any, ReadOnly, MOVES,
        "Threads that move replicas between directories."),
    row("auto.leader.rebalance.enable", Boolean, Some("true"), Any, ReadOnly, Effective,
        "Whether leadership goes back to the preferred replicas by itself."),
    row("leader.imbalance.check.interval.seconds", Long, Some("300"), from(1), ReadOnly,
        Effective,
        "How often the balance of leaders is looked at."),
    row("follower.fetch.last.tiered.offset.enable", Boolean, Some("false"), Any, ClusterWide,
        TIERED,
        "Whether an empty follower starts after the records in tiered storage."),
];
