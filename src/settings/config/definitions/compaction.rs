//! Settings for the cleanup policy and compaction.

use super::reasons::COMPACTION;
use crate::config::definition::{
    Allowed::{Any, Number},
    CLEANUP_POLICIES, Definition,
    Effect::Effective,
    Kind::{Boolean, Double, Int, List, Long},
    LONG_MAX,
    Update::{ClusterWide, ReadOnly},
    from, row,
};

#[rustfmt::skip]
pub(super) static ROWS: &[Definition] = &[
    row("log.cleanup.policy", List, Some("delete"), CLEANUP_POLICIES, ClusterWide, Effective,
        "Whether old records are deleted, compacted to the latest record of each key, or both."),
    row("log.cleaner.enable", Boolean, Some("true"), Any, ReadOnly, Effective,
        "Whether log compaction is enabled."),
    row("log.cleaner.threads", Int, Some("1"), from(0), ClusterWide, COMPACTION,
        "The number of log compaction threads."),
    row("log.cleaner.dedupe.buffer.size", Long, Some("134217728"), Any, ClusterWide, Effective,
        "The memory for the key maps of log compaction, limited to 1/8 of the memory for recent \
         records."),
    row("log.cleaner.io.buffer.size", Int, Some("524288"), from(0), ClusterWide, COMPACTION,
        "The size of the read and write buffers of log compaction."),
    row("log.cleaner.io.buffer.load.factor", Double, Some("0.9"), Any, ClusterWide, COMPACTION,
        "The maximum load factor of the key map of log compaction."),
    row("log.cleaner.io.max.bytes.per.second", Double, Some("1.7976931348623157E308"), Any,
        ClusterWide, Effective,
        "The maximum number of bytes per second that log compaction reads and writes."),
    row("log.cleaner.backoff.ms", Long, Some("15000"), from(0), ClusterWide, Effective,
        "How long log compaction pauses when no log needs compacting."),
    row("log.cleaner.min.cleanable.ratio", Double, Some("0.5"), Number { from: 0.0, to: 1.0 },
        ClusterWide, Effective,
        "The fraction of a log that must be uncompacted before the log is compacted."),
    row("log.cleaner.delete.retention.ms", Long, Some("86400000"), from(0), ClusterWide, Effective,
        "How long a compacted log keeps tombstones, the records that delete a key."),
    row("log.cleaner.min.compaction.lag.ms", Long, Some("0"), from(0), ClusterWide, Effective,
        "The minimum age of a record before compaction may remove it."),
    row("log.cleaner.max.compaction.lag.ms", Long, LONG_MAX, from(1), ClusterWide, Effective,
        "The maximum time until a record becomes eligible for compaction."),
];
