//! Appends that wait for a round, on a disk that completes requests one event loop turn
//! later.

use super::*;
use crate::partition::{LeaderTerms, ReplicaRole};

struct Busy {
    world: World,
    slot: u32,
    asked: Vec<DiskRequest>,
    /// The partition whose disk requests never complete.
    stalled: Option<u32>,
    /// The partition whose writes find the disk full.
    starved: Option<u32>,
}

impl Busy {
    fn new() -> Self {
        let mut world = World::starting(0);
        world.store.recovered(&[]);
        let slot = world.add_partition();
        world.settle();
        world.store.config.checkpoint_bytes = WAL_BYTES_MAX / 8;
        world.store.config.first_checkpoint_bytes = WAL_BYTES_MAX / 8;
        // Of six 1 KiB batches per turn, one then waits for a round. That batch alone is
        // below this threshold, so it does not get a segment sync.
        world.store.config.sync_bytes = 1200;
        Self { world, slot, asked: Vec::new(), stalled: None, starved: None }
    }

    /// Completes the disk requests of the previous event loop turn, then runs the next turn.
    fn turn(&mut self) {
        let stalled = self.stalled.map(|slot| Owner::Log(slot).encode());
        let asked = std::mem::take(&mut self.asked).into_iter();
        let (waits, answered): (Vec<_>, Vec<_>) =
            asked.partition(|request| Some(request.owner) == stalled);
        self.asked = waits;
        for request in answered {
            match self.starved.map(Owner::Log).filter(|it| it.encode() == request.owner) {
                Some(owner) if matches!(request.op, DiskOp::Write { .. }) => {
                    let World { store, now, .. } = &mut self.world;
                    store.completed(owner, request.token, Err(DiskError::Full), *now).unwrap();
                }
                _ => self.world.answer(request),
            }
        }
        let World { store, now, .. } = &mut self.world;
        store.tick(*now);
        store.end_turn(*now);
        store.take_requests(&mut self.asked);
    }

    /// Appends a batch, running event loop turns until there is room for it.
    fn append(&mut self, producer: i64, sequence: i32, value: &[u8]) {
        let mut turns = 0;
        while self.world.append_of(producer, self.slot, sequence, value) == Outcome::NoRoom {
            self.turn();
            turns += 1;
            assert!(
                turns < 100,
                "appends wait for ever: {:?}",
                self.world.store.lanes[LaneIndex::FIRST].checkpoints()
            );
        }
    }

    fn wait(&mut self, seconds: u32) {
        for _ in 0..10 * seconds {
            self.world.now.instant = self.world.now.instant.after(Duration::from_millis(100));
            self.turn();
        }
    }

    /// Offers each partition batches in turn, with a checkpoint after each. Counts the
    /// appended records.
    fn load(&mut self, partitions: &mut [(u32, i32)], batches: usize, value: &[u8]) {
        for batch in 0..batches {
            let (slot, appended) = &mut partitions[batch % partitions.len()];
            let outcome = self.world.append_of(9, *slot, *appended, value);
            *appended += i32::from(outcome == Outcome::Pending);
            self.world.store.out.want_checkpoint();
            self.turn();
        }
    }

    fn add_partitions(&mut self, numbers: core::ops::Range<i32>) -> Vec<(u32, i32)> {
        numbers.map(|it| (self.world.add_partition_with(5 + it, settings()), 0)).collect()
    }

    fn are_durable(&self, appended: &[(u32, i32)]) -> bool {
        let end = |slot| self.world.store.partition(slot).durable_end().offset.get();
        appended.iter().all(|(slot, records)| end(*slot) == i64::from(*records))
    }

    /// Drains all disk requests and asserts that all `appended` records are durable.
    fn end(mut self, appended: i64) -> World {
        while !self.asked.is_empty() {
            self.turn();
        }
        let partition = self.world.store.partition(self.slot);
        assert_eq!(partition.durable_end().offset.get(), appended);
        self.world
    }
}

#[test]
fn what_comes_during_a_commit_is_written_to_its_segment_only() {
    let (mut busy, value) = (Busy::new(), [7; 16 * KIB]);
    for sequence in 0..200 {
        busy.append(9, sequence, &value);
        if sequence % 4 == 3 {
            busy.turn();
        }
    }
    let (commits, device_bytes) = busy.end(200).store.wal().written();
    assert!(commits > 20, "{commits}");
    assert!(device_bytes < 200 * value.len() as u64 / 2, "{device_bytes}");
}

const OTHER_DISK: Uuid = Uuid::from_halves(0, 7);

/// A store with two disks and no lanes, in which appends of 16 KiB wait for a round.
fn with_two_disks() -> Busy {
    let mut world = World::new_store();
    (world.has_two_devices, world.store.config.lane_spare_bytes) = (true, None);
    let other = LogDirectory { index: 1, id: OTHER_DISK, path: FileName::new("b") };
    world.store.open(world.now, vec![LogDirectory::only("data"), other]);
    world.store.recover(&mut Recovery::new(Vec::new(), 0)).unwrap();
    world.settle();
    world.store.recovered(&[]);
    world.store.config.sync_bytes = 16 * KIB;
    Busy { world, slot: 0, asked: Vec::new(), stalled: None, starved: None }
}

/// Each partition gets one batch at a time, as from producers with one request in flight.
#[test]
fn batches_that_are_worth_a_sync_are_written_once_on_every_disk() {
    for disk in [Uuid::ZERO, OTHER_DISK] {
        let (mut busy, value) = (with_two_disks(), [7; 60 * KIB]);
        let slots = [0, 1, 2, 3].map(|it| busy.world.add_partition_in(disk, it, settings()));
        for sequence in 0..100 {
            for slot in slots {
                busy.slot = slot;
                busy.append(9, sequence, &value);
            }
            (0..2).for_each(|_| busy.turn());
        }
        let (_, logged_bytes) = busy.end(100).store.wal().written();
        assert!(logged_bytes < 400 * value.len() as u64 * 15 / 100, "{logged_bytes}");
    }
}

#[test]
fn a_single_large_batch_is_logged_unless_it_is_for_another_disk() {
    for disk in [Uuid::ZERO, OTHER_DISK] {
        let mut busy = with_two_disks();
        busy.slot = busy.world.add_partition_in(disk, 0, settings());
        busy.append(9, 0, b"first");
        busy.world.settle();
        busy.append(9, 1, &[7; 20 * KIB]);
        assert_eq!(busy.world.store.lane_of(busy.slot).rounds().has(busy.slot), disk == OTHER_DISK);
    }
}

/// A store with a broker's sizes, and 16 partitions that have logged a first batch.
fn with_real_sizes(durability: Durability, shortage: DiskShortage) -> World {
    let (file_bytes_max, commit_bytes_max) = (4 << 20, 1 << 20);
    let wal = WalLimits {
        bytes_max: 1 << 28,
        first_file_bytes: 4 << 20,
        file_bytes_max,
        commit_bytes_max,
    };
    let config = StoreConfig {
        wal,
        sync_bytes: 64 * KIB,
        tail_bytes_max: 1 << 27,
        reserve_bytes: 1 << 26,
        ..config()
    };
    let mut world = World { store: Store::new(config), ..World::new_store() };
    world.recover(0);
    world.serve();
    for number in 0..16 {
        let log = LogSettings { segment_bytes: 1 << 30, ..settings().log };
        let slot =
            world.add_partition_with(number, PartitionSettings { durability, log, ..settings() });
        world.append(slot, 0);
    }
    world.look_at_the_device(TOTAL_BYTES);
    let pace = DiskPace { shortage, gap: Duration::from_millis(20), ..DiskPace::default() };
    world.store.pace_disks(world.now.instant, &mut |_, _| pace);
    world
}

/// Appends 1,600 default batches of as many producers: a burst, and then four in each millisecond.
/// Returns the percentage of their bytes that was logged, and the disk's operations.
fn default_batches(mut world: World) -> (u64, u64) {
    for number in 0..1600 {
        let outcome = world.append_of(100 + i64::from(number), number % 16, 0, &[7; 15_600]);
        assert!(matches!(outcome, Outcome::Pending | Outcome::Answered(Ok(_))));
        if number >= 100 && number % 4 == 0 {
            world.now.instant = world.now.instant.after(Duration::from_millis(1));
            world.settle();
        }
    }
    world.look_at_the_device(TOTAL_BYTES);
    assert!(world.store.partitions().all(|it| it.durable_end().offset.get() == 101));
    let mut work = DiskWork::default();
    world.store.pace_disks(world.now.instant, &mut |_, done| {
        work = *done;
        DiskPace::default()
    });
    (world.store.wal().written().1 * 100 / (1600 * 15_600), work.operations)
}

/// The disk completes nothing. If others commit in its place, no round may fill the log meanwhile.
#[test]
fn a_leader_s_hung_disk_takes_requests_while_others_commit_them() {
    let accepted = |quorum_end: i64, acks_one_end: i64| {
        let mut world = with_real_sizes(Durability::Disk, DiskShortage::Nothing);
        let terms =
            LeaderTerms { quorum_end: Some(Offset::new(quorum_end)), ..LeaderTerms::default() };
        (0..16).for_each(|slot| world.store.lead(slot, terms, Offset::new(i64::MAX)));
        for slot in 0..16 {
            world.store.partition_mut(slot).replica.acks_one_end = Offset::new(acks_one_end);
        }
        let accepts = |number: &u32| {
            let has_room = world.store.has_room(15_600);
            world.append_of(100 + i64::from(*number), number % 16, 0, &[7; 15_600]);
            world.store.tick(world.now);
            world.store.end_turn(world.now);
            has_room
        };
        (0..1000).take_while(accepts).count()
    };
    assert_eq!(accepted(i64::MAX, 0), 1000);
    assert!(accepted(0, 0) < 1000);
    assert!(accepted(i64::MAX, i64::MAX) < 1000, "a producer with acks=1 waits for this very disk");
}

fn limit_operations(world: &mut World, operations: u64) {
    let pace = DiskPace {
        operations_per_second: core::num::NonZeroU64::new(operations),
        gap: Duration::ZERO,
        ..*world.first_lane().budget().pace()
    };
    world.store.pace_disks(world.now.instant, &mut |_, _| pace);
}

/// The disk takes 84 MB/s. Its load rises from a default batch in 2 ms to four in each.
#[test]
fn the_first_second_of_a_burst_is_written_about_once_within_the_disk_s_operations() {
    let mut world = with_real_sizes(Durability::Disk, DiskShortage::Nothing);
    let mut budget = DiskBudget::new(None);
    budget.know(DiskRates { bytes_per_second: 84_000_000, operations_per_second: 3000 });
    let (mut number, mut totals) = (0, Vec::new());
    for millisecond in 1..=2000 {
        for _ in 0..if millisecond > 1000 { 4 } else { millisecond % 2 } {
            let outcome = world.append_of(100 + i64::from(number), number % 16, 0, &[7; 15_600]);
            assert_eq!(outcome, Outcome::Pending);
            number += 1;
        }
        world.now.instant = world.now.instant.after(Duration::from_millis(1));
        world.settle();
        if millisecond % 10 == 0 {
            let now = world.now.instant;
            world.store.pace_disks(now, &mut |_, work| DiskPace {
                shares_syncs: true,
                ..budget.report(now, ShardId::FIRST, work)
            });
            totals.push(budget.total());
        }
        assert!(world.store.waiting_appends().0 <= 100, "batches wait at {millisecond} ms");
    }
    let (bytes, operations) = (totals[199].0 - totals[99].0, totals[199].1 - totals[99].1);
    assert!((95..112).contains(&(bytes * 100 / (4000 * 15_600))), "{bytes} bytes");
    assert!(operations < 2800, "{operations} operations");
}

#[test]
fn a_heavy_load_is_logged_at_once_only_while_its_disk_has_no_operations_for_syncs() {
    let mut world = with_real_sizes(Durability::Disk, DiskShortage::Bytes);
    let mut number = 0;
    // Of 20 turns with a default batch for each partition, returns those that a round gets.
    let mut deferred_turns = |operations_per_second| {
        let assumed = Some(DiskRates { bytes_per_second: 60_000_000, operations_per_second });
        let shortage = DiskShortage::Bytes;
        let pace = DiskPace { shortage, assumed, shares_syncs: true, ..DiskPace::default() };
        let mut is_deferred = || {
            world.now.instant = world.now.instant.after(Duration::from_millis(30));
            world.store.pace_disks(world.now.instant, &mut |_, _| pace);
            for _ in 0..16 {
                world.append_of(100 + i64::from(number), number % 16, 0, &[7; 15_600]);
                number += 1;
            }
            let is_deferred = !world.first_lane().rounds().is_empty();
            world.settle();
            is_deferred
        };
        (0..20).filter(|_| is_deferred()).count()
    };
    assert_eq!([3000, 300, 3000, 3000].map(&mut deferred_turns), [20, 3, 13, 20]);
}

#[test]
fn a_lane_reports_that_it_logs_a_heavy_load_until_syncs_are_cheap_or_the_load_ends() {
    let mut world = with_real_sizes(Durability::Disk, DiskShortage::Bytes);
    let mut number = 0;
    let mut logs_whole = |(shortage, operations_per_second)| {
        let assumed = Some(DiskRates { bytes_per_second: 60_000_000, operations_per_second });
        let pace = DiskPace { shortage, assumed, shares_syncs: true, ..DiskPace::default() };
        world.now.instant = world.now.instant.after(Duration::from_secs(1));
        world.store.pace_disks(world.now.instant, &mut |_, _| pace);
        for _ in 0..16 {
            world.append_of(100 + i64::from(number), number % 16, 0, &[7; 15_600]);
            number += 1;
        }
        world.settle();
        let mut reported = DiskWork::default();
        world.store.pace_disks(world.now.instant, &mut |_, work| {
            reported = *work;
            pace
        });
        reported.logs_whole
    };
    let (heavy, light) = (DiskShortage::Bytes, DiskShortage::Nothing);
    let steps = [700, 300, 700, 3000, 300].map(|operations| (heavy, operations));
    assert_eq!(steps.map(&mut logs_whole), [false, true, true, false, true]);
    assert!(!logs_whole((light, 300)));
}

/// Returns the commits for 100 ms of a default batch in each millisecond, with a gap of 12 ms.
fn commits_of_steady_batches(shortage: DiskShortage, operations: u64, role: ReplicaRole) -> u64 {
    let mut world = with_real_sizes(Durability::Disk, shortage);
    let (operations_per_second, gap) =
        (core::num::NonZeroU64::new(operations), Duration::from_millis(12));
    let pace = DiskPace { shortage, operations_per_second, gap, ..DiskPace::default() };
    world.store.pace_disks(world.now.instant, &mut |_, _| pace);
    // A first burst shows that the clients could have more in flight.
    for number in 0..32 {
        world.append_of(1000 + i64::from(number), number % 16, 0, &[7; 15_600]);
    }
    world.settle();
    world.store.partition_mut(0).replica.role = role;
    let before = world.store.wal().written().0;
    for number in 0..100 {
        world.now.instant = world.now.instant.after(Duration::from_millis(1));
        assert_eq!(world.append_of(100 + number, 0, 0, &[7; 15_600]), Outcome::Pending);
        world.settle();
    }
    world.store.wal().written().0 - before
}

#[test]
fn the_commits_of_a_heavy_load_that_is_logged_leave_most_operations_to_its_segments() {
    let commits = |operations| {
        commits_of_steady_batches(DiskShortage::Operations, operations, ReplicaRole::Standalone)
    };
    assert_eq!([0, 600].map(commits), [100, 10]);
}

#[test]
fn the_rounds_of_a_follower_gather_half_as_long() {
    let commits = |role| commits_of_steady_batches(DiskShortage::Bytes, 0, role);
    assert_eq!([ReplicaRole::Standalone, ReplicaRole::Follower].map(commits), [8, 16]);
}

#[test]
fn default_batches_are_written_once_if_the_disk_is_short_of_bytes() {
    let (logged, operations) =
        default_batches(with_real_sizes(Durability::Disk, DiskShortage::Bytes));
    assert!(logged <= 4 && operations < 1400, "{logged} % in {operations} operations");
}

#[test]
fn a_disk_that_is_short_of_operations_gets_few_large_writes() {
    let run = |operations| {
        let mut world = with_real_sizes(Durability::Disk, DiskShortage::Operations);
        limit_operations(&mut world, operations);
        default_batches(world).1
    };
    let (usual, few) = (run(0), run(300));
    assert!(usual > 700 && few < 250, "{usual} and {few} operations");
}

#[test]
fn a_large_log_is_half_full_before_a_checkpoint_if_operations_are_short() {
    for (log_mib, expected_mib) in [(48, 16), (256, 128)] {
        let mut world = with_real_sizes(Durability::Disk, DiskShortage::Operations);
        limit_operations(&mut world, 300);
        let config = &mut world.store.config;
        (config.wal.bytes_max, config.tail_bytes_max) = (log_mib << 20, 1 << 29);
        (config.checkpoint_bytes, config.first_checkpoint_bytes) = (log_mib << 17, 4 << 20);
        let checkpoints = |world: &World| world.store.figures().checkpoint_time.count();
        let before = checkpoints(&world);
        for sequence in 1..1000 {
            assert_eq!(world.append_of(9, 0, sequence, &[7; 256 * KIB]), Outcome::Pending);
            // Appends that wait for room get their commit at once, so no time need pass.
            world.first_lane().wait_for(Lack::Commit, 0, &mut Outputs::default());
            world.settle();
            if checkpoints(&world) > before {
                break;
            }
        }
        assert_eq!(world.store.wal().written().1 >> 20, expected_mib);
    }
}

#[test]
fn a_stream_that_is_acknowledged_from_memory_is_written_once() {
    let (logged, _) = default_batches(with_real_sizes(Durability::Memory, DiskShortage::Nothing));
    assert!(logged <= 4, "{logged} %");
}

#[test]
fn a_retry_during_the_sync_of_its_original_is_answered_with_it() {
    let mut world = with_real_sizes(Durability::Disk, DiskShortage::Bytes);
    for _ in 0..2 {
        assert_eq!(world.append_of(9, 0, 1, &[7; 64 * KIB]), Outcome::Pending);
        world.turn();
    }
    world.look_at_the_device(TOTAL_BYTES);
    assert_eq!(world.store.waiting_appends(), (0, 0));
}

#[test]
fn a_client_with_one_request_in_flight_never_waits_for_the_gap() {
    let mut world = with_real_sizes(Durability::Disk, DiskShortage::Bytes);
    for sequence in 1..20 {
        world.append(0, sequence);
        world.settle();
        assert_eq!(world.store.partition(0).durable_end().offset.get(), i64::from(sequence) + 1);
    }
}

#[test]
fn batches_for_a_stalled_second_disk_wait_in_their_tail() {
    let mut busy = with_two_disks();
    busy.slot = busy.world.add_partition_in(OTHER_DISK, 0, settings());
    busy.stalled = Some(busy.slot);
    for sequence in 0..20 {
        busy.append(9, sequence, &[7; 20 * KIB]);
        busy.turn();
    }
    assert_eq!(busy.world.store.partition(busy.slot).durable_end().offset.get(), 1);
    busy.stalled = None;
    busy.end(20);
}

/// At each checkpoint, busy partitions may write their state into the write-ahead log's reserved
/// room. If checkpoints kept running while a disk is stalled, they would free nothing and use up
/// that room. The stalled partition could then never write its own state.
#[test]
fn checkpoints_wait_for_a_stalled_disk_instead_of_using_up_the_reserve() {
    let mut busy = with_two_disks();
    let slow = busy.world.add_partition_in(OTHER_DISK, 0, settings());
    busy.slot = busy.world.add_partition_with(1, settings());
    assert_eq!(busy.world.append_of(9, slow, 0, b"first"), Outcome::Pending);
    busy.world.store.out.want_checkpoint();
    busy.world.settle();
    busy.stalled = Some(slow);
    assert_eq!(busy.world.append_of(9, slow, 1, &[7; 20 * KIB]), Outcome::Pending);
    let mut appended = 0;
    for _ in 0..3000 {
        let outcome = busy.world.append_of(9, busy.slot, appended, &[7; 70 * KIB]);
        appended += i32::from(outcome == Outcome::Pending);
        busy.turn();
    }
    let checkpoints = busy.world.store.figures().checkpoint_time.count();
    assert!(checkpoints < 10, "{checkpoints}");
    busy.stalled = None;
    busy.append(9, appended, &[7; 70 * KIB]);
    busy.turn();
    let world = busy.end(i64::from(appended) + 1);
    assert_eq!(world.store.partition(slow).durable_end().offset.get(), 2);
}

/// Metadata keeps the oldest file, so checkpoints repeat without freeing one. Returns the busy
/// partitions with their appended records, once some of those wait for room in the log.
fn fill_kept_log(busy: &mut Busy, partitions: i32) -> Vec<(u32, i32)> {
    busy.world.store.config.sync_bytes = 1200;
    busy.world.store.set_metadata_generation(Some(1));
    for number in 1..=4 {
        let idle = busy.world.add_partition_with(number, settings());
        assert_eq!(busy.world.append_of(9, idle, 0, &[7; 3 * KIB]), Outcome::Pending);
        busy.world.settle();
    }
    let mut loaded = busy.add_partitions(0..partitions);
    busy.load(&mut loaded, 6000, &[7; 20 * KIB]);
    assert!(!busy.are_durable(&loaded));
    loaded
}

#[test]
fn busy_partitions_leave_the_reserve_to_those_that_need_an_old_file() {
    for partitions in [1, 10, 20, 40] {
        let mut busy = Busy::new();
        let loaded = fill_kept_log(&mut busy, partitions);
        busy.world.store.set_metadata_generation(None);
        (0..300).for_each(|_| busy.turn());
        assert!(busy.are_durable(&loaded), "{partitions} partitions");
    }
}

#[test]
fn a_stop_ends_the_rounds_of_a_log_that_can_free_no_file() {
    let mut busy = Busy::new();
    let loaded = fill_kept_log(&mut busy, 1);
    busy.world.store.stop(busy.world.now);
    busy.wait(30);
    assert!(busy.are_durable(&loaded));
    assert!(busy.world.store.events().iter().any(|it| matches!(it, StoreEvent::Stopped)));
}

#[test]
fn a_full_disk_ends_the_rounds_of_a_log_that_can_free_no_file() {
    for mut busy in [Busy::new(), with_two_disks()] {
        let loaded = fill_kept_log(&mut busy, 1);
        busy.world.other_free_bytes = Some(TOTAL_BYTES);
        busy.world.disk.free.free_bytes = 0;
        busy.wait(30);
        assert!(busy.are_durable(&loaded));
    }
}

#[test]
fn a_log_grows_if_a_disk_that_was_often_full_has_used_up_the_reserve() {
    let mut busy = Busy::new();
    let mut loaded = fill_kept_log(&mut busy, 10);
    for _ in 0..20 {
        for free_bytes in [0, TOTAL_BYTES] {
            busy.world.disk.free.free_bytes = free_bytes;
            busy.wait(5);
        }
        busy.load(&mut loaded, 20, &[7; 20 * KIB]);
    }
    let bytes = busy.world.store.wal().total_bytes();
    busy.world.store.set_metadata_generation(None);
    busy.wait(30);
    assert!(busy.are_durable(&loaded));
    assert!(busy.world.store.wal().total_bytes() <= bytes + WAL_BYTES_MAX / 4);
}

#[test]
fn busy_partitions_leave_the_reserve_to_one_that_waits_for_disk_space() {
    let mut busy = with_two_disks();
    busy.world.store.set_metadata_generation(Some(1));
    let starved = busy.world.add_partition_in(OTHER_DISK, 0, settings());
    assert_eq!(busy.world.append_of(9, starved, 0, b"first"), Outcome::Pending);
    busy.world.settle();
    let mut loaded = busy.add_partitions(1..41);
    for (slot, appended) in &mut loaded {
        assert_eq!(busy.world.append_of(9, *slot, 0, &[7; 3 * KIB]), Outcome::Pending);
        *appended += 1;
        busy.world.settle();
    }
    loaded.extend(fill_kept_log(&mut busy, 1));
    busy.starved = Some(starved);
    assert_eq!(busy.world.append_of(9, starved, 1, &[7; 20 * KIB]), Outcome::Pending);
    (0..10).for_each(|_| busy.turn());
    busy.world.store.set_metadata_generation(None);
    busy.load(&mut loaded, 2000, &[7; 1300]);
    assert!(!busy.are_durable(&[(starved, 2)]));
    loaded.push((starved, 2));
    let bytes = busy.world.store.wal().total_bytes();
    busy.starved = None;
    busy.wait(30);
    assert!(busy.are_durable(&loaded));
    assert_eq!(busy.world.store.wal().total_bytes(), bytes);
}

#[test]
fn partitions_that_share_the_load_go_past_the_log_too() {
    let mut busy = Busy::new();
    let others = [1, 2, 3].map(|number| busy.world.add_partition_with(number, settings()));
    let slots = [busy.slot, others[0], others[1], others[2]];
    busy.append(9, 0, b"value");
    busy.turn();
    // During that commit the total load is high, but each partition's is low.
    for sequence in [1, 2] {
        for slot in slots {
            busy.slot = slot;
            busy.append(9, sequence, &[7; 1500]);
        }
    }
    assert_eq!(slots.map(|slot| busy.world.store.lane_of(slot).rounds().has(slot)), [true; 4]);
    busy.end(2);
}

/// A commit is always in flight, and the appends that wait for a round are never large
/// enough for a segment sync. So a checkpoint must take the partition's state between two
/// rounds.
#[test]
fn a_partition_that_is_always_busy_does_not_fill_the_write_ahead_log() {
    let (mut busy, value) = (Busy::new(), [7; KIB]);
    let (mut deferred, mut live_bytes) = (0, 0);
    for sequence in 0..6000 {
        busy.append(9, sequence, &value);
        deferred += u32::from(busy.world.store.lane_of(busy.slot).rounds().has(busy.slot));
        live_bytes = live_bytes.max(busy.world.store.wal().live_bytes());
        if sequence % 6 == 5 {
            busy.turn();
        }
    }
    assert!(deferred > 500, "{deferred}");
    assert!(live_bytes < WAL_BYTES_MAX / 2, "{live_bytes}");
    busy.end(6000);
}

/// Before a checkpoint can free old write-ahead log files, it must write new entries: a copy of the
/// idle partition's last, partly filled segment block, and the busy partition's state. Room for
/// these must remain while the checkpoint is slow.
#[test]
fn a_checkpoint_that_takes_long_costs_time_and_no_more() {
    let mut busy = Busy::new();
    let [idle, slow] = [1, 2].map(|number| busy.world.add_partition_with(number, settings()));
    for (slot, value) in [(idle, &[7; KIB][..]), (slow, &[7; 8 * KIB])] {
        assert_eq!(busy.world.append_of(9, slot, 0, value), Outcome::Pending);
    }
    busy.stalled = Some(slow);
    let mut appended = 0;
    for number in 0..6000 {
        let outcome = busy.world.append_of(9, busy.slot, appended, &[7; KIB]);
        appended += i32::from(outcome == Outcome::Pending);
        if number % 6 == 5 {
            busy.turn();
        }
    }
    let store = &mut busy.world.store;
    let commit_bytes = store.config.wal.commit_bytes_max;
    assert!(
        !store.lanes[LaneIndex::FIRST].has_state_room(commit_bytes),
        "what is left is for checkpoints"
    );
    assert!(busy.world.first_lane().wal_mut().has_room(commit_bytes, Urgency::MakesRoom));
    busy.stalled = None;
    for _ in 0..2000 {
        busy.append(9, appended, &[7; KIB]);
        appended += 1;
    }
    busy.end(appended.into());
}

/// A checkpoint does not free entries logged while it ran. Appends must wait for the next one
/// instead of being refused.
#[test]
fn appends_that_fill_a_log_that_cannot_grow_during_a_checkpoint_wait_for_the_next() {
    let mut busy = Busy::new();
    let slow = busy.world.add_partition_with(1, settings());
    busy.world.look_at_the_device(2 << 20);
    assert_eq!(busy.world.append_of(9, slow, 0, &[7; 8 * KIB]), Outcome::Pending);
    busy.stalled = Some(slow);
    busy.world.store.out.want_checkpoint();
    let mut appended = 0;
    for _ in 0..100 {
        let outcome = busy.world.append_of(9, busy.slot, appended, &[7; KIB]);
        appended += i32::from(outcome == Outcome::Pending);
        busy.turn();
    }
    assert!(appended < 100, "the log is full");
    busy.stalled = None;
    for _ in 0..200 {
        assert!(
            !busy.world.store.refuses(busy.slot, KIB),
            "{:?}",
            busy.world.store.lanes[LaneIndex::FIRST].checkpoints()
        );
        busy.turn();
    }
    busy.append(9, appended, &[7; KIB]);
    busy.turn();
    busy.end(i64::from(appended) + 1);
}
