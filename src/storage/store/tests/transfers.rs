//! Transfers of a partition between two stores.

use super::*;

const SOURCE: ShardId = ShardId::FIRST;
const TARGET: ShardId = ShardId::new(1);

/// A store whose checkpoints can recycle write-ahead log files, because no metadata needs them.
fn store() -> World {
    let mut world = World::new();
    world.store.set_metadata_generation(None);
    world.store.out.want_checkpoint();
    world.settle();
    world
}

/// A source store whose partition fills several write-ahead log files, and the partition's slot.
fn source() -> (World, u32) {
    let mut source = store();
    source.store.config.sync_bytes = ALWAYS_LOGGED;
    let slot = source.add_partition();
    for sequence in 0..40 {
        source.append_with_patience(slot, sequence, 3 * KIB).unwrap();
        source.settle();
    }
    (source, slot)
}

#[test]
fn the_source_keeps_its_log_until_a_checkpoint_of_the_target_has_the_partition() {
    let ((mut source, slot), mut target) = (source(), store());
    let (id, oldest) = (source.store.partition(slot).id, source.store.wal().oldest_generation());
    let room = source.store.transfer_room(slot);
    assert!(target.store.expect_partitions(room, target.now.instant));
    target.store.take_over(SOURCE, vec![source.store.give_away(slot, TARGET)]);
    target.disk.lengths.extend(source.disk.lengths.clone());
    assert_eq!(target.store.tail_bytes(), room.tail_bytes);
    let slot = target.store.slot(id).unwrap();
    assert!(!target.store.may_transfer(slot), "a restart would need three logs");

    source.store.out.want_checkpoint();
    source.settle();
    assert_eq!(source.store.wal().oldest_generation(), oldest);

    // The producer's sequence was transferred too.
    assert_eq!(target.append_of(1, slot, 40, b"next"), Outcome::Pending);
    target.settle();
    let is_release = |it: &StoreEvent| matches!(it, StoreEvent::TransferDurable(_, SOURCE));
    assert_eq!(target.store.events().iter().filter(|it| is_release(it)).count(), 1);
    assert!(target.store.may_transfer(slot));
    source.store.forget_departure(id, TARGET);
    source.settle();
    assert!(source.store.wal().oldest_generation() > oldest);
}

/// The target has two alternating checkpoint files (slots), and startup uses the older one if the
/// newer is damaged.
#[test]
fn the_source_is_released_only_when_both_slots_of_the_target_have_the_partition() {
    let (mut source, mut target) = (store(), store());
    let slot = source.add_partition();
    source.settle();
    let checkpoints = |world: &World| world.store.figures().checkpoint_time.count();
    let before = checkpoints(&target);
    target.store.take_over(SOURCE, vec![source.store.give_away(slot, TARGET)]);
    let is_release = |it: &StoreEvent| matches!(it, StoreEvent::TransferDurable(_, SOURCE));
    while !target.store.events().iter().any(is_release) {
        assert!(target.turn(), "it rests, and the source is not released");
    }
    assert_eq!(checkpoints(&target) - before, 2);
}

/// The source's own stop may wait for room in the log files that it keeps for the target.
#[test]
fn a_target_releases_the_source_before_it_stops() {
    let ((mut source, slot), mut target) = (source(), store());
    target.store.take_over(SOURCE, vec![source.store.give_away(slot, TARGET)]);
    target.disk.lengths.extend(source.disk.lengths.clone());
    target.store.stop(target.now);
    target.settle();
    let events = target.store.events();
    assert!(
        matches!(events[..], [.., StoreEvent::TransferDurable(_, SOURCE), StoreEvent::Stopped]),
        "{events:?}"
    );
}

#[test]
fn a_partition_is_not_at_rest_before_its_commit_is_durable() {
    let (mut source, slot) = source();
    assert_eq!(source.append_of(1, slot, 40, b"last"), Outcome::Pending);
    assert!(!source.store.is_at_rest(slot));
    source.settle();
    assert!(source.store.is_at_rest(slot));
}

#[test]
fn a_store_without_memory_or_disk_space_expects_no_partitions() {
    let mut target = store();
    let small = TransferRoom { tail_bytes: KIB, unreserved_bytes: 1, directories: 1 };
    let large = TransferRoom { tail_bytes: 2 * target.store.tail_bytes_max(), ..small };
    assert!(target.store.expect_partitions(small, target.now.instant));
    target.store.take_over(SOURCE, Vec::new());
    assert_eq!(target.store.tail_bytes(), 0, "the room is given back");
    assert!(!target.store.expect_partitions(large, target.now.instant));
    target.look_at_the_device(0);
    assert!(!target.store.expect_partitions(small, target.now.instant));
    let elsewhere = TransferRoom { directories: 2, ..small };
    assert!(target.store.expect_partitions(elsewhere, target.now.instant));
}
