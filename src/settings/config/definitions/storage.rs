//! Settings for log directories, retention, segments, flushes and checkpoints.

use super::reasons::{
    CHECKPOINTS, FLUSHES, LAZY_EXPIRY, ONE_START, ONE_THREAD_PER_CORE, PREALLOCATED,
    REMOVED_AT_ONCE, WAITS_FOR_QUORUM,
};
use crate::config::definition::{
    Allowed::{Any, Items, ItemsOrNone},
    Definition,
    Effect::Effective,
    Kind::{Boolean, Int, List, Long},
    LONG_MAX,
    Update::{ClusterWide, PerBroker, ReadOnly},
    from, row,
};

#[rustfmt::skip]
pub(super) static ROWS: &[Definition] = &[
    row("log.dirs", List, None, Items, ReadOnly, Effective,
        "The directories that store the data; if unset, log.dir is used."),
    row("log.dir", List, Some("millstream-data"), Items, ReadOnly, Effective,
        "The directory that stores the data if log.dirs is not set."),
    row("log.dir.failure.timeout.ms", Long, Some("30000"), from(1), ReadOnly, WAITS_FOR_QUORUM,
        "How long a broker keeps running if it cannot report a failed log directory to the \
         controller."),
    row("cordoned.log.dirs", List, Some(""), ItemsOrNone, PerBroker, Effective,
        "The log directories that receive no new replicas; * means all directories."),
    row("num.recovery.threads.per.data.dir", Int, Some("2"), from(1), ClusterWide,
        ONE_THREAD_PER_CORE,
        "The number of threads that recover each log directory at startup."),
    row("log.retention.ms", Long, None, Any, ClusterWide, Effective,
        "How long records are kept; -1 means no limit."),
    row("log.retention.minutes", Int, None, Any, ReadOnly, Effective,
        "How long records are kept, in minutes, if log.retention.ms is not set."),
    row("log.retention.hours", Int, Some("168"), Any, ReadOnly, Effective,
        "How long records are kept, in hours, if neither log.retention.ms nor \
         log.retention.minutes is set."),
    row("log.retention.bytes", Long, Some("-1"), Any, ClusterWide, Effective,
        "The size of a partition above which its oldest segments are deleted; -1 means no limit."),
    row("log.retention.check.interval.ms", Long, Some("300000"), from(1), ReadOnly, Effective,
        "How often the broker checks for segments that retention should delete."),
    row("log.segment.bytes", Int, Some("1073741824"), from(1_048_576), ClusterWide, Effective,
        "The size at which a segment is closed and a new one is started."),
    row("log.segment.delete.delay.ms", Long, Some("60000"), from(0), ClusterWide,
        REMOVED_AT_ONCE,
        "How long the files of a deleted segment stay on disk."),
    row("log.roll.ms", Long, None, Any, ClusterWide, Effective,
        "The age at which a segment is closed even if it is not full."),
    row("log.roll.hours", Int, Some("168"), from(1), ReadOnly, Effective,
        "The age in hours at which a segment is closed even if it is not full; applies if \
         log.roll.ms is not set."),
    row("log.roll.jitter.ms", Long, None, Any, ClusterWide, Effective,
        "The maximum random time by which a segment is closed early, so that segments do not all \
         close at once."),
    row("log.roll.jitter.hours", Int, Some("0"), from(0), ReadOnly, Effective,
        "The maximum random time in hours by which a segment is closed early; applies if \
         log.roll.jitter.ms is not set."),
    row("log.index.interval.bytes", Int, Some("4096"), from(0), ClusterWide, Effective,
        "The number of bytes of records between two entries of a segment's index."),
    row("log.index.size.max.bytes", Int, Some("10485760"), from(4), ClusterWide, Effective,
        "The maximum size of a segment's index; the segment is closed when its index is full."),
    row("log.preallocate", Boolean, Some("false"), Any, ClusterWide, PREALLOCATED,
        "Whether a new segment file is preallocated at its full size."),
    row("log.initial.task.delay.ms", Long, Some("30000"), from(0), ReadOnly, ONE_START,
        "The delay after startup before background log tasks begin.").internal(),
    row("producer.id.expiration.ms", Int, Some("86400000"), from(1), ClusterWide, Effective,
        "How long the broker keeps the sequence numbers of an idle producer."),
    row("producer.id.expiration.check.interval.ms", Int, Some("600000"), from(1), ReadOnly,
        LAZY_EXPIRY,
        "How often the broker checks for expired producer ids.").internal(),
];

/// Settings for flushes and checkpoints.
#[rustfmt::skip]
pub(super) static FLUSH_ROWS: &[Definition] = &[
    row("log.flush.interval.messages", Long, LONG_MAX, from(1), ClusterWide, Effective,
        "The number of records between flushes; 1 implies ack.durability=disk, and other values \
         have no effect."),
    row("log.flush.interval.ms", Long, None, Any, ClusterWide, FLUSHES,
        "How long records may stay in memory before they are flushed to disk."),
    row("log.flush.scheduler.interval.ms", Long, LONG_MAX, Any, ReadOnly, FLUSHES,
        "How often the broker checks for partitions that need a flush."),
    row("log.flush.offset.checkpoint.interval.ms", Int, Some("60000"), from(0), ReadOnly,
        CHECKPOINTS,
        "How often the recovery points are written to disk."),
    row("log.flush.start.offset.checkpoint.interval.ms", Int, Some("60000"), from(0), ReadOnly,
        CHECKPOINTS,
        "How often the log start offsets are written to disk."),
    row("replica.high.watermark.checkpoint.interval.ms", Long, Some("5000"), Any, ReadOnly,
        CHECKPOINTS,
        "How often the high watermarks are written to disk."),
];
