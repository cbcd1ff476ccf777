//! The settings of a run, derived from its plan. Most choices have their own random generator, so
//! that adding one does not change the others for an existing seed.

use super::client::SESSION_MILLIS;
use super::model::Cleanup;
use crate::config::{BrokerSettings, Machine, Sources};
use crate::plan::{Feature, Plan};
use crate::prng::Prng;

/// The cleanup policy of a run, and the broker settings for it.
pub(super) fn cleanup(plan: Plan) -> (Cleanup, Vec<String>) {
    let mut prng = plan.details(0xc1ea);
    let cleanup = match (plan.has(Feature::Compaction), plan.has(Feature::Deletion)) {
        _ if plan.has(Feature::Retention) => Cleanup::Retention,
        _ if plan.has(Feature::TombstoneExpiry) => Cleanup::CompactionAndExpiry,
        (false, false) => Cleanup::Nothing,
        (false, true) => Cleanup::Deletion,
        (true, false) => Cleanup::Compaction,
        (true, true) => Cleanup::CompactionAndDeletion,
    };
    let settings = match cleanup {
        Cleanup::Nothing | Cleanup::Deletion => Vec::new(),
        Cleanup::Retention => vec![
            format!("log.retention.ms={}", 100 + prng.below(2000)),
            format!("log.retention.bytes={}", (20_000 + prng.below(100_000)) as i64),
        ],
        _ => {
            let both = cleanup == Cleanup::CompactionAndDeletion;
            let policy = if both { "compact,delete" } else { "compact" };
            let mut settings = vec![
                format!("log.cleanup.policy={policy}"),
                format!("log.cleaner.min.cleanable.ratio=0.{}", prng.below(6)),
            ];
            if cleanup == Cleanup::CompactionAndExpiry {
                settings.push(format!("log.cleaner.delete.retention.ms={}", prng.below(200)));
            }
            if prng.percent(25) {
                settings.push(format!("log.cleaner.min.compaction.lag.ms={}", prng.below(500)));
            }
            settings
        }
    };
    (cleanup, settings)
}

/// Returns the group members of a run and the broker settings that they need. Each member is a pair
/// of its group id and whether it uses the classic protocol.
pub(super) fn members(plan: Plan) -> (Vec<(&'static str, bool)>, Vec<String>) {
    let mut prng = plan.details(0x3e3b);
    if !plan.has(Feature::Groups) {
        return (Vec::new(), Vec::new());
    }
    let mut members = Vec::new();
    for group in ["red", "blue"].iter().take(1 + prng.below(2) as usize) {
        // All members use one protocol, or the group mixes both.
        let classic_percent = [100, 0, 50][prng.below(3) as usize];
        let count = 2 + prng.below(2);
        members.extend((0..count).map(|_| (*group, prng.percent(classic_percent))));
    }
    let settings = [
        "offsets.topic.num.partitions=2".to_owned(),
        "group.initial.rebalance.delay.ms=2".to_owned(),
        "group.min.session.timeout.ms=1".to_owned(),
        "group.consumer.min.session.timeout.ms=1".to_owned(),
        format!("group.consumer.session.timeout.ms={SESSION_MILLIS}"),
        "group.consumer.min.heartbeat.interval.ms=1".to_owned(),
        "group.consumer.heartbeat.interval.ms=5".to_owned(),
        format!("group.consumer.assignment.interval.ms={}", prng.below(2) * 5),
    ];
    (members, settings.to_vec())
}

/// The settings for a run's durability and transactions.
pub(super) fn modes(plan: Plan) -> impl Iterator<Item = String> {
    let mut settings = Vec::new();
    if plan.has(Feature::MemoryAcks) {
        settings.push("ack.durability=memory");
    }
    if plan.has(Feature::Transactions) {
        settings.extend([
            "offsets.topic.num.partitions=2",
            "transaction.state.log.num.partitions=2",
            "transaction.abort.timed.out.transaction.cleanup.interval.ms=10",
        ]);
    }
    if plan.has(Feature::ProducerExpiry) {
        settings.push("producer.id.expiration.ms=20");
    }
    settings.into_iter().map(str::to_owned)
}

/// The log directories of a run, each on its own disk. Most runs have one.
pub(super) fn directories(plan: Plan) -> Vec<String> {
    let count = match Prng::new(plan.seed ^ 0xd15c).below(10) {
        _ if !plan.has(Feature::SeveralDisks) => 1,
        3..8 => 2,
        _ => 3,
    };
    ["/data", "/b", "/c"].iter().take(count).map(|path| (*path).to_owned()).collect()
}

/// Whether a run combines `ack.durability=memory` with power cuts and kills. All records of such a
/// run are transactional.
pub(super) fn loses_memory(plan: Plan) -> bool {
    plan.has(Feature::MemoryAcks) && plan.has(Feature::Transactions)
}

/// The `compression.type` of all topics; `None` in most runs. If set, producers also check with
/// ListOffsets that their writes are visible.
pub(super) fn compression(plan: Plan) -> Option<&'static str> {
    let mut prng = plan.details(0xc0de);
    // Not zstd, which the broker refuses for old request versions.
    let codecs = ["gzip", "snappy", "lz4", "uncompressed"];
    plan.has(Feature::Recompression).then(|| codecs[prng.below(codecs.len() as u64) as usize])
}

/// Broker settings with limits so small that runs reach them often.
pub(super) fn settings(
    prng: &mut Prng,
    directories: &[String],
    others: &[String],
) -> BrokerSettings {
    let directories = format!("log.dirs={}", directories.join(","));
    let partitions = format!("num.partitions={}", 1 + prng.below(4));
    let segment_bytes = 8 << 10 << prng.below(5);
    let mut overrides =
        vec![&*directories, &*partitions, "max.incremental.fetch.session.cache.slots=3"];
    overrides.extend(others.iter().map(String::as_str));
    resolve(&overrides, segment_bytes)
}

pub(super) fn resolve(overrides: &[&str], segment_bytes: u64) -> BrokerSettings {
    let sources = Sources {
        file: None,
        overrides,
        machine: Machine { memory_bytes: 1 << 30, cores: 2 },
        strict: true,
    };
    let resolved = BrokerSettings::resolve(&sources).expect("settings of a simulation");
    let mut settings = resolved.settings.with_segment_bytes(segment_bytes);
    // Start near the highest producer epoch, so that most transactional ids run out of epochs
    // during a run and need a new producer id.
    settings.transactions.first_producer_epoch = i16::MAX - 8;
    if let Some(cluster) = &mut settings.cluster {
        // These waits take much of a run, in which no client or fault depends on them.
        cluster.farewell = core::time::Duration::ZERO;
        cluster.founding_wait = core::time::Duration::ZERO;
    }
    settings
}
