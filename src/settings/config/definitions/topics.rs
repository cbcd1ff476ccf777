//! Broker settings for topic defaults and safety, message sizes, compression and timestamps.

use super::reasons::{ELECTS_AT_ONCE, POLICY};
use crate::config::definition::{
    Allowed::Any,
    CODECS, Definition,
    Effect::Effective,
    GZIP_LEVELS,
    Kind::{Boolean, Class, Int, Long, Text},
    LONG_MAX, TIMESTAMP_TYPES,
    Update::{ClusterWide, ReadOnly},
    between, from, row,
};

#[rustfmt::skip]
pub(super) static ROWS: &[Definition] = &[
    row("num.partitions", Int, Some("1"), from(1), ReadOnly, Effective,
        "The default number of partitions of a new topic."),
    row("default.replication.factor", Int, Some("1"), Any, ReadOnly, Effective,
        "The replication factor of a new topic; if unset, one replica for each broker up to three, \
         unless the cluster came from Kafka."),
    row("min.insync.replicas", Int, Some("1"), from(1), ClusterWide, Effective,
        "The minimum number of in-sync replicas that must have a record before a write with \
         acks=all succeeds."),
    row("auto.create.topics.enable", Boolean, Some("true"), Any, ReadOnly, Effective,
        "Whether a topic is created automatically when a client requests one that does not exist."),
    row("delete.topic.enable", Boolean, Some("true"), Any, ReadOnly, Effective,
        "Whether topics can be deleted."),
    row("unclean.leader.election.enable", Boolean, Some("false"), Any, ClusterWide, Effective,
        "Whether an out-of-sync replica may become leader if no in-sync replica is available, \
         which can lose records."),
    row("unclean.leader.election.interval.ms", Long, Some("300000"), from(1), ReadOnly,
        ELECTS_AT_ONCE,
        "How often the controller checks for leaderless partitions that need an \
         unclean election.").internal(),
    row("create.topic.policy.class.name", Class, None, Any, ReadOnly, POLICY,
        "The Java class that validates requests to create topics."),
    row("alter.config.policy.class.name", Class, None, Any, ReadOnly, POLICY,
        "The Java class that validates requests to change settings."),
    row("message.max.bytes", Int, Some("1048588"), from(0), ClusterWide, Effective,
        "The maximum size of a record batch, including its header."),
    row("max.decompressed.message.bytes", Int, Some("2147483639"), between(1, 2_147_483_639),
        ClusterWide, Effective,
        "The maximum size of one record of a compressed batch, after its decompression."),
    row("compression.type", Text, Some("producer"), CODECS, ClusterWide, Effective,
        "The compression codec of stored batches; the value producer keeps the codec that the \
         producer used."),
    row("compression.gzip.level", Int, Some("-1"), GZIP_LEVELS, ClusterWide, Effective,
        "The gzip compression level, where higher is smaller but slower; -1 selects gzip's \
         default."),
    row("compression.lz4.level", Int, Some("9"), between(1, 17), ClusterWide, Effective,
        "The lz4 compression level, which is accepted but has no effect: all levels use lz4's \
         fast mode."),
    row("compression.zstd.level", Int, Some("3"), between(-131_072, 22), ClusterWide, Effective,
        "The zstd compression level, where higher is smaller but slower."),
    row("log.message.timestamp.type", Text, Some("CreateTime"), TIMESTAMP_TYPES, ClusterWide,
        Effective,
        "Whether a record's timestamp is set by the producer, or by the broker when it appends \
         the record."),
    row("log.message.timestamp.before.max.ms", Long, LONG_MAX, from(0), ClusterWide, Effective,
        "How far in the past a producer's timestamp may be, relative to the broker's clock."),
    row("log.message.timestamp.after.max.ms", Long, Some("3600000"), from(0), ClusterWide,
        Effective,
        "How far in the future a producer's timestamp may be, relative to the broker's clock."),
];
