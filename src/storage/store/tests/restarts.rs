//! Timestamps that survive a restart, and the deadlines that depend on them.

use super::*;
use crate::store::record;

impl World {
    fn set_millis(&mut self, millis: i64) {
        self.now = Now::new(self.now.instant, Timestamp::new(millis));
    }
}

#[test]
fn a_checkpoint_knows_since_when_a_segment_and_a_producer_are_there() {
    let mut world = World::new();
    let slot = world.add_partition();
    for (sequence, millis) in [(0, 500), (1, 800)] {
        world.set_millis(millis);
        assert_eq!(world.append(slot, sequence), Outcome::Pending);
        world.settle();
    }
    let bytes = world.store.table.record_of(slot);
    world.set_millis(9000);
    let record = record::decode(&bytes, world.now).unwrap();
    assert_eq!(record.log.first_timestamp, Some(Timestamp::new(500)));
    assert_eq!(record.log.logged, world.store.partition(slot).log.end());
    let producers = record.producers.sorted();
    assert_eq!(producers[0].1.seen, Timestamp::new(800));
}

#[test]
fn a_segment_is_due_for_compaction_by_its_first_batch() {
    let mut world = World::new();
    world.store.config.compaction.enabled = true;
    let mut settings = settings();
    settings.log.segment_age_max = Duration::from_millis(1000);
    let cleanup = &mut settings.cleanup;
    (cleanup.compact, cleanup.dirty_ratio_min) = (true, 1.0);
    cleanup.compaction_lag_max = Duration::from_millis(1000);
    let slot = world.add_partition_with(0, settings);
    for (sequence, millis) in [(0, 0), (1, 900), (2, 1001)] {
        world.set_millis(millis);
        assert_eq!(world.append(slot, sequence), Outcome::Pending);
        world.settle();
    }
    assert_eq!(world.store.partition(slot).log.segment_bases().count(), 2);
    for (millis, is_due) in [(1000, false), (1001, true)] {
        world.set_millis(millis);
        world.now.instant = world.now.instant.after(Duration::from_secs(3601));
        world.settle();
        assert_eq!(!world.refused.is_empty(), is_due, "{millis}");
    }
}

/// Startup takes the older checkpoint if the newer is damaged, and cuts the segment that it names.
#[test]
fn a_segment_is_compacted_only_when_both_checkpoints_name_a_later_one() {
    let checkpoints = |world: &World| world.store.figures().checkpoint_time.count();
    for is_compacted_from_creation in [true, false] {
        let mut world = World::new();
        world.store.config.compaction.enabled = true;
        let mut settings = settings();
        settings.log.segment_age_max = Duration::from_millis(1000);
        settings.cleanup.compact = is_compacted_from_creation;
        let slot = world.add_partition_with(0, settings);
        for (sequence, millis) in [(0, 0), (1, 1001)] {
            world.set_millis(millis);
            assert_eq!(world.append(slot, sequence), Outcome::Pending);
            world.settle();
        }
        let before = checkpoints(&world);
        world.store.out.want_checkpoint();
        while checkpoints(&world) < before + 1 {
            assert!(world.turn());
        }
        assert_eq!(world.store.partition(slot).log.compactable().count(), 0);
        world.settle();
        // The second checkpoint of an idle log does not wait for the interval.
        let compactable = world.store.partition(slot).log.compactable().count();
        assert_eq!(compactable, usize::from(is_compacted_from_creation));
        world.store.table[slot].settings.cleanup.compact = true;
        for _ in 0..3 {
            world.now.instant = world.now.instant.after(Duration::from_secs(3601));
            world.settle();
        }
        assert!(world.refused.contains(&slot), "no compaction has begun");
        assert_eq!(checkpoints(&world), before + 2);
    }
}

/// The bytes of write-ahead log files after 768 KiB were appended to one partition.
fn zeroed_bytes(first_checkpoint_bytes: u64) -> u64 {
    let mut world = World::starting(0);
    world.store.recovered(&[]);
    world.store.config.sync_bytes = ALWAYS_LOGGED;
    world.store.config.first_checkpoint_bytes = first_checkpoint_bytes;
    let slot = world.add_partition();
    for sequence in 0..192 {
        world.append_with_patience(slot, sequence, 3 * KIB).unwrap();
        world.settle();
    }
    world.store.wal().total_bytes()
}

#[test]
fn early_checkpoints_keep_a_new_log_small() {
    let (early, late) = (zeroed_bytes(64 << 10), zeroed_bytes(1 << 30));
    assert!(early <= late / 2, "{early} and {late}");
}
