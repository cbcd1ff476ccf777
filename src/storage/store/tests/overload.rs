//! Appends that arrive faster than the disk can write, or faster than the in-memory tails may grow.

use super::*;

const MIB: usize = 1 << 20;

/// A store whose pending commits have no room for another append. Also returns its partition's
/// index and the next producer sequence.
fn without_room() -> (World, u32, i32) {
    let mut world = World::starting(0);
    world.store.recovered(&[]);
    let slot = world.add_partition();
    world.settle();
    world.store.config.sync_bytes = ALWAYS_LOGGED;
    // Asking for room once makes the write-ahead log create files large enough for such a request.
    world.store.has_room(3 * KIB);
    world.settle();
    assert!(is_told_of_room(&mut world) && world.store.has_room(3 * KIB));
    let is_refused =
        |sequence: &i32| world.append_of(9, slot, *sequence, &[7; 3 * KIB]) == Outcome::NoRoom;
    let sequence = (0..100).find(is_refused).unwrap();
    (world, slot, sequence)
}

fn is_told_of_room(world: &mut World) -> bool {
    world.store.events().drain(..).any(|event| matches!(event, StoreEvent::Room))
}

#[test]
fn a_request_gets_its_turn_although_other_cores_keep_the_queue_filled() {
    let (mut world, slot, first) = without_room();
    assert!(!world.store.has_room(3 * KIB));
    let reply = Reply::to_request(ShardId::new(1), 0, 0);
    let mut sequences = first..;
    let is_served = (0..3).any(|_| {
        for sequence in sequences.by_ref().take(20) {
            let (header, body) = world.batch_of(9, sequence, &[7; 3 * KIB]);
            let batch = Batch { header: &header, body: &body, log_append_time: None };
            let _ = world.store.append(
                slot,
                &AppendRequest::kept(AppendClass::Ordinary, batch, &body, reply),
                world.now,
            );
        }
        world.turn();
        assert!(world.store.lanes[LaneIndex::FIRST].admission().has_queued());
        is_told_of_room(&mut world) && world.store.has_room(3 * KIB)
    });
    assert!(is_served);
}

#[test]
fn a_new_request_does_not_take_the_room_that_another_one_waits_for() {
    let (mut world, ..) = without_room();
    assert!(!world.store.has_room(KIB));
    // Commits complete, and a new request arrives before the waiting ones are woken.
    while !world.store.wal().is_idle() {
        let mut requests = Vec::new();
        world.store.end_turn(world.now);
        world.store.take_requests(&mut requests);
        requests.into_iter().for_each(|request| world.answer(request));
    }
    assert!(world.first_lane().wal_mut().has_room(65 * KIB, Urgency::Ordinary));
    assert!(!world.store.has_room(KIB));
    world.settle();
    assert!(is_told_of_room(&mut world) && world.store.has_room(KIB));
}

/// The size of the in-memory tails after 256 batches of one megabyte, appended `interval` apart.
fn tail_bytes_after(partitions: i32, interval: Duration) -> usize {
    let mut world = World::new_store();
    let wal = WalLimits {
        bytes_max: 256 << 20,
        first_file_bytes: 4 << 20,
        file_bytes_max: 64 << 20,
        commit_bytes_max: MIB,
    };
    let (tail_bytes_max, reserve_bytes) = (1 << 30, 64 << 20);
    let config = StoreConfig { wal, tail_bytes_max, reserve_bytes, ..world.store.config.clone() };
    world.store = Store::new(config);
    world.store.open(world.now, vec![LogDirectory::only("data")]);
    world.store.recover(&mut Recovery::new(Vec::new(), 0)).unwrap();
    world.settle();
    world.store.recovered(&[]);
    let mut settings = settings();
    settings.log.segment_bytes = 1 << 30;
    let add = |number| world.add_partition_with(number, settings);
    let slots: Vec<u32> = (0..partitions).map(add).collect();
    for number in 0..256 {
        let slot = slots[(number % partitions) as usize];
        world.append_with_patience(slot, number / partitions, 1_000_000).unwrap();
        world.now.instant = world.now.instant.after(interval);
        world.settle();
    }
    world.store.tail_bytes()
}

#[test]
fn fast_producers_reuse_chunks_and_slow_ones_keep_their_records_in_memory() {
    for partitions in [1, 16] {
        let fast = tail_bytes_after(partitions, Duration::from_millis(1));
        assert!((64 * MIB..96 * MIB).contains(&fast), "{partitions}: {fast}");
    }
    assert!(tail_bytes_after(16, Duration::from_millis(250)) >= 256_000_000);
}
