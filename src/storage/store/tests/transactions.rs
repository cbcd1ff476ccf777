//! Transactions on a full device, and in checkpoints.

use super::*;

const REPLY: Reply = Reply::to_request(ShardId::FIRST, 0, 0);

impl World {
    fn follow(&mut self, slot: u32, batch: Batch<'_>) -> Outcome {
        let after = self.store.partition(slot).end().offset;
        let class = AppendClass::Follower { after, is_bulk: false };
        self.store.append(slot, &AppendRequest::borrowed(class, batch, None), self.now)
    }

    fn open_transaction(&mut self, slot: u32, id: i64, sequence: i32) {
        let (mut header, body) = self.batch_of(id, sequence, b"value");
        header.attributes = header.attributes.with_transactional(true);
        let producers = &mut self.store.partition_mut(slot).producers;
        let guard = producers.begin_verification(header.producer_id, header.producer_epoch);
        producers.verified(guard, false);
        let batch = Batch { header: &header, body: &body, log_append_time: None };
        self.store.append(
            slot,
            &AppendRequest::kept(AppendClass::Ordinary, batch, &body, REPLY),
            self.now,
        );
        self.settle();
    }

    fn abort(&mut self, slot: u32, id: i64) -> Outcome {
        let outcome = self.append_abort_marker(slot, id);
        self.settle();
        outcome
    }

    fn append_abort_marker(&mut self, slot: u32, id: i64) -> Outcome {
        let (producer_id, producer_epoch) = (ProducerId::new(id), ProducerEpoch::new(0));
        let marker = Marker {
            producer_id,
            producer_epoch,
            committed: false,
            coordinator_epoch: 0,
            transaction_version: 1,
        };
        self.store.end_transaction(slot, marker, REPLY, self.now)
    }
}

#[test]
fn every_open_transaction_can_end_on_a_full_device() {
    let mut world = World::new();
    let slot = world.add_partition();
    world.look_at_the_device(2 << 20);
    // Transactions are opened until the write-ahead log has no room for further markers.
    (0..100).for_each(|id| world.open_transaction(slot, id, 0));
    let open = world.store.partition(slot).producers.open_transaction_count() as i64;
    assert!((4..100).contains(&open), "{open}");
    world.look_at_the_device(0);
    assert_eq!(
        world.abort(slot, 1000),
        Outcome::Answered(Err(AppendError::StorageFull)),
        "it ends nothing"
    );
    for id in 0..open {
        assert_eq!(world.abort(slot, id), Outcome::Pending, "{id} of {open}");
    }
    assert_eq!(world.store.partition(slot).last_stable().offset.get(), 2 * open);
}

#[test]
fn a_new_leader_has_room_for_the_markers_of_transactions_that_it_has_copied() {
    let mut world = World::new();
    let slot = world.add_partition();
    world.look_at_the_device(2 << 20);
    for id in 0..100 {
        let (mut header, body) = world.batch_of(id, 0, b"value");
        header.attributes = header.attributes.with_transactional(true);
        header.base_offset = world.store.partition(slot).end().offset;
        let batch = Batch { header: &header, body: &body, log_append_time: None };
        if world.follow(slot, batch) != Outcome::Pending {
            break;
        }
        world.settle();
    }
    let open = world.store.partition(slot).producers.open_transaction_count() as i64;
    assert!((4..100).contains(&open), "{open}");
    world.look_at_the_device(0);
    for id in 0..open {
        assert_eq!(world.abort(slot, id), Outcome::Pending, "{id} of {open}");
    }
}

#[test]
fn checkpoints_stay_small_however_many_transactions_abort() {
    let mut world = World::new();
    world.store.set_metadata_generation(None);
    let slot = world.add_partition();
    for sequence in 0..4100 {
        world.open_transaction(slot, 1, sequence);
        world.abort(slot, 1);
    }
    let state = record::decode(&world.store.table.record_of(slot), world.now).unwrap();
    assert_eq!((state.log.end_offset.get(), state.aborted.len()), (8200, 4));
    assert_eq!(world.store.partition(slot).log.transaction_indexes(), [Offset::ZERO]);
}

#[test]
fn coordinators_use_a_quarter_of_the_reserve_each_time_the_device_is_full() {
    let mut world = World::new();
    world.store.set_metadata_generation(None);
    let ordinary = world.add_partition();
    let internal =
        world.add_partition_with(1, PartitionSettings { is_internal: true, ..settings() });
    let (refused, mut sequence) = (Outcome::Answered(Err(AppendError::StorageFull)), 0);
    for _ in 0..2 {
        world.look_at_the_device(1 << 30);
        world.look_at_the_device(0);
        assert_eq!(world.append(ordinary, 0), refused);
        let before = sequence;
        for _ in 0..400 {
            sequence += i32::from(world.append_of(1, internal, sequence, &[7; KIB]) != refused);
            world.settle();
        }
        // A quarter of the 1 MiB reserve may be lent. Preallocation for the segment takes part of
        // that, which leaves room for about 150 batches.
        assert!((140..160).contains(&(sequence - before)), "{before} to {sequence}");
    }
}

#[test]
fn many_coordinators_reserve_no_more_than_their_share_of_a_full_device() {
    let mut world = World::new();
    world.store.set_metadata_generation(None);
    let internal = PartitionSettings { is_internal: true, ..settings() };
    let slots: Vec<u32> =
        (0..20).map(|number| world.add_partition_with(number, internal)).collect();
    world.look_at_the_device(1 << 30);
    world.look_at_the_device(0);
    for (sequence, slot) in (0..5).flat_map(|it| slots.iter().map(move |slot| (it, *slot))) {
        world.append(slot, sequence);
        world.settle();
    }
    let segments = world.disk.lengths.iter().filter(|(path, _)| path.ends_with(".log"));
    let reserved: u64 = segments.map(|(_, len)| len).sum();
    assert!((1..=256 << 10).contains(&reserved), "{reserved}");
}

#[test]
fn without_a_reserve_a_full_device_refuses_records_that_their_segment_has_no_space_for() {
    let mut world = World::new_store();
    // Too little space for a reserve.
    world.disk.free.free_bytes = 3 << 19;
    world.store.open(world.now, vec![LogDirectory::only("data")]);
    world.store.recover(&mut Recovery::new(Vec::new(), 0)).unwrap();
    world.settle();
    world.store.recovered(&[]);
    let slot = world.add_partition_with(0, PartitionSettings { is_internal: true, ..settings() });
    assert_eq!(world.append(slot, 0), Outcome::Pending);
    world.look_at_the_device(0);
    assert_eq!(world.append(slot, 1), Outcome::Answered(Err(AppendError::StorageFull)));
}

#[test]
fn the_high_watermark_of_a_memory_topic_passes_a_transactional_batch_only_on_disk() {
    let mut world = World::new();
    let memory = PartitionSettings { durability: Durability::Memory, ..settings() };
    let slot = world.add_partition_with(0, memory);
    world.settle();
    world.store.set_replicated(slot, Some(Offset::new(100)));
    let mut append = |id, is_transactional| {
        let (mut header, body) = world.batch_of(id, 0, b"value");
        header.attributes = header.attributes.with_transactional(is_transactional);
        header.base_offset = world.store.partition(slot).end().offset;
        let batch = Batch { header: &header, body: &body, log_append_time: None };
        world.follow(slot, batch);
        world.store.partition(slot).high_watermark().offset.get()
    };
    assert_eq!([append(1, false), append(2, true), append(3, false)], [1, 1, 1]);
    world.settle();
    assert_eq!(world.store.partition(slot).high_watermark().offset.get(), 3);
}

/// No open transaction covers a repeated marker, or that of a partition without records.
#[test]
fn the_last_stable_offset_of_a_memory_topic_passes_a_marker_only_on_disk() {
    let mut world = World::new();
    let memory = PartitionSettings { durability: Durability::Memory, ..settings() };
    let slot = world.add_partition_with(0, memory);
    world.settle();
    assert_eq!(world.append_abort_marker(slot, 1), Outcome::Pending);
    let ends = |world: &World| {
        let partition = world.store.partition(slot);
        [partition.last_stable(), partition.high_watermark()].map(|it| it.offset.get())
    };
    assert_eq!(ends(&world), [0, 1]);
    world.settle();
    assert_eq!(ends(&world), [1, 1]);
}
