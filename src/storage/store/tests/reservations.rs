//! The disk space that segments reserve ahead of their records.

use super::*;

const BATCH_BYTES: usize = 32 * KIB;

/// Loads partitions evenly until their files fill the device or the records reach `goal_bytes`.
/// Returns the bytes of records, and how many different total lengths the segments had.
fn load(partitions: i32, total_bytes: u64, goal_bytes: u64) -> (u64, usize) {
    let (mut world, mut large) = (World::new(), settings());
    world.store.set_metadata_generation(None);
    large.log.segment_bytes = 1 << 30;
    let slots = Vec::from_iter((0..partitions).map(|it| world.add_partition_with(it, large)));
    let (mut appended, mut lengths) = (0, std::collections::BTreeSet::new());
    for sequence in 0.. {
        let segments = world.disk.lengths.iter().filter(|(path, _)| path.ends_with(".log"));
        let used: u64 = segments.map(|(_, len)| len).sum();
        lengths.insert(used);
        let free_bytes = total_bytes.saturating_sub(used);
        if free_bytes < config().reserve_bytes || appended >= goal_bytes {
            break;
        }
        world.disk.free = FreeSpace { free_bytes, total_bytes, ..FreeSpace::default() };
        world.now.instant = world.now.instant.after(Duration::from_secs(1));
        for slot in &slots {
            world.append_with_patience(*slot, sequence, BATCH_BYTES).unwrap();
            world.settle();
            appended += BATCH_BYTES as u64;
        }
    }
    (appended, lengths.len())
}

#[test]
fn reservations_do_not_fill_a_device_before_its_records_do() {
    for (partitions, total_bytes) in [(1, 40 << 20), (8, 48 << 20), (20, 64 << 20)] {
        let (appended, _) = load(partitions, total_bytes, u64::MAX);
        assert!(appended >= total_bytes * 9 / 10, "{partitions}: {appended} of {total_bytes}");
    }
}

#[test]
fn reservations_double_where_much_is_free() {
    let (_, steps) = load(1, TOTAL_BYTES, 16 << 20);
    assert!((8..=12).contains(&steps), "{steps}");
}

#[test]
fn a_batch_larger_than_the_reserve_does_not_wait_for_an_idle_partition() {
    let mut world = World::new();
    world.store.set_metadata_generation(None);
    let slots = [0, 1].map(|it| world.add_partition_with(it, settings()));
    slots.iter().for_each(|slot| world.append_with_patience(*slot, 0, 100).unwrap());
    world.disk.free =
        FreeSpace { free_bytes: 6 << 20, total_bytes: 8 << 20, ..FreeSpace::default() };
    world.now.instant = world.now.instant.after(Duration::from_secs(1));
    world.settle();
    world.append_with_patience(slots[0], 1, 200 * KIB).unwrap();
}
