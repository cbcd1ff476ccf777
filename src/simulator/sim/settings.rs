//! The settings of a run, made from its seed.

use super::client::SESSION_MILLIS;
use super::model::Cleanup;
use crate::config::{BrokerSettings, Machine, Sources};
use crate::prng::Prng;

/// What the topics of a run lose, and the settings for it. From its own dice, so that a seed that
/// loses nothing goes as it did before there was anything to lose.
pub(super) fn cleanup(seed: u64) -> (Cleanup, Vec<String>) {
    let mut prng = Prng::new(seed ^ 0xc1ea);
    let cleanup = match prng.below(10) {
        0..4 => Cleanup::Nothing,
        4 => Cleanup::Retention,
        5 => Cleanup::Deletion,
        6..8 => Cleanup::Compaction,
        8 => Cleanup::CompactionAndExpiry,
        _ => Cleanup::CompactionAndDeletion,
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

/// The members of groups in a run, each with its group and whether it speaks the classic protocol, and
/// the settings for them. From dice of their own again; none in most runs, and where logs lose their
/// starts.
pub(super) fn members(seed: u64, cleanup: Cleanup) -> (Vec<(&'static str, bool)>, Vec<String>) {
    let mut prng = Prng::new(seed ^ 0x3e3b);
    if cleanup.moves_starts() || loses_memory(seed) || prng.below(5) >= 2 {
        return (Vec::new(), Vec::new());
    }
    let mut members = Vec::new();
    for group in ["red", "blue"].iter().take(1 + prng.below(2) as usize) {
        // All of one protocol, or some of each.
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

/// Whether a run has transactional clients.
pub fn has_transactions(seed: u64) -> bool {
    matches!(seed % 10, 0 | 3 | 7)
}

/// Whether partitions soon forget idle producers. Plain producers would write duplicates then.
fn forgets_producers(seed: u64, plain_producers: u32) -> bool {
    plain_producers == 0 && Prng::new(seed ^ 0xe791).percent(30)
}

/// The settings for a run's durability and transactions.
pub(super) fn modes(seed: u64, plain_producers: u32) -> impl Iterator<Item = String> {
    let mut settings = Vec::new();
    if acknowledges_from_memory(seed) {
        settings.push("ack.durability=memory");
    }
    if has_transactions(seed) {
        settings.extend([
            "offsets.topic.num.partitions=2",
            "transaction.state.log.num.partitions=2",
            "transaction.abort.timed.out.transaction.cleanup.interval.ms=10",
        ]);
    }
    if forgets_producers(seed, plain_producers) {
        settings.push("producer.id.expiration.ms=20");
    }
    settings.into_iter().map(str::to_owned)
}

/// The log directories of a run: one in most, each on a disk of its own. From dice of their own too.
pub(super) fn directories(seed: u64) -> Vec<String> {
    let count = match Prng::new(seed ^ 0xd15c).below(10) {
        0..6 => 1,
        6..8 => 2,
        _ => 3,
    };
    ["/data", "/b", "/c"].iter().take(count).map(|path| (*path).to_owned()).collect()
}

/// Whether the disks of a run copy on write. From dice of its own too.
pub(super) fn copies_on_write(seed: u64) -> bool {
    Prng::new(seed ^ 0xc095).percent(20)
}

/// Whether somebody sets the wall clock in a run. From dice of their own too.
pub(super) fn sets_clock(seed: u64) -> bool {
    Prng::new(seed ^ 0xc10c).percent(20)
}

/// Whether a run's broker acknowledges from memory. From dice of its own too.
pub(super) fn acknowledges_from_memory(seed: u64) -> bool {
    Prng::new(seed ^ 0xac4e).percent(10)
}

/// Whether such a broker loses its memory by power cuts and kills. All records are transactional then.
pub(super) fn loses_memory(seed: u64) -> bool {
    acknowledges_from_memory(seed) && has_transactions(seed)
}

/// The compression of all topics in a run whose producers also read back what they have just written;
/// none in most. From dice of its own too.
pub(super) fn compression(seed: u64) -> Option<&'static str> {
    let mut prng = Prng::new(seed ^ 0xc0de);
    // Not zstd, which clients of old versions are refused.
    let codecs = ["gzip", "snappy", "lz4", "uncompressed"];
    prng.percent(20).then(|| codecs[prng.below(codecs.len() as u64) as usize])
}

/// A broker's settings with sizes small enough that everything happens often.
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
    // Most transactional ids exhaust their first producer id within a run.
    settings.transactions.first_producer_epoch = i16::MAX - 8;
    settings
}
