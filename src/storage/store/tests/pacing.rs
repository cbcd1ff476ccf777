//! Background work alongside commits, on a disk that completes requests one event loop turn later.

use core::num::NonZeroU64;

use super::*;

const PIECE_BYTES: usize = 8 * KIB;
const PARTITIONS: i32 = 8;
const SECOND_DIRECTORY: Uuid = Uuid::from_halves(0, 7);
const TURN: Duration = Duration::from_micros(200);

/// Write statistics of the device.
#[derive(Default)]
struct Device {
    /// Background bytes since the last commit, which flushed the cache.
    cached_bytes: usize,
    cached_bytes_max: usize,
    segment_bytes: usize,
    zero_bytes: usize,
}

struct Paced {
    world: World,
    slots: Vec<u32>,
    asked: Vec<DiskRequest>,
    device: Device,
    appended: i32,
}

impl Paced {
    fn new(piece_bytes: usize) -> Self {
        Self::on(World::new_store(), piece_bytes)
    }

    fn on(mut world: World, piece_bytes: usize) -> Self {
        world.store = Store::new(StoreConfig {
            background_piece_bytes: piece_bytes,
            sync_bytes: ALWAYS_LOGGED,
            tail_bytes_max: 64 << 20,
            checkpoint_bytes: 1 << 20,
            first_checkpoint_bytes: 1 << 20,
            wal: WalLimits {
                bytes_max: 8 << 20,
                first_file_bytes: 256 << 10,
                file_bytes_max: 1 << 20,
                commit_bytes_max: 32 << 10,
            },
            ..world.store.config.clone()
        });
        let second = LogDirectory { index: 1, id: SECOND_DIRECTORY, path: FileName::new("b") };
        world.store.open(world.now, vec![LogDirectory::only("data"), second]);
        world.store.recover(&mut Recovery::new(Vec::new(), 0)).unwrap();
        world.settle();
        world.store.recovered(&[]);
        let slots = (0..PARTITIONS).map(|it| world.add_partition_with(it, settings())).collect();
        world.settle();
        Self { world, slots, asked: Vec::new(), device: Device::default(), appended: 0 }
    }

    fn turn(&mut self) {
        self.world.now.instant = self.world.now.instant.after(TURN);
        for request in std::mem::take(&mut self.asked) {
            self.device.see(&request);
            self.world.answer(request);
        }
        let World { store, now, .. } = &mut self.world;
        store.tick(*now);
        store.end_turn(*now);
        store.take_requests(&mut self.asked);
    }

    /// Appends one batch per event loop turn, round-robin over the partitions.
    fn produce(&mut self, count: i32) {
        for number in self.appended..self.appended + count {
            let slot = self.slots[(number % PARTITIONS) as usize];
            let outcome = self.world.append_of(9, slot, number / PARTITIONS, &[7; 3 * KIB]);
            assert_eq!(outcome, Outcome::Pending, "background work keeps up with append {number}");
            self.turn();
        }
        self.appended += count;
    }

    /// Produces until the scheduler is holding requests back.
    fn produce_until_held(&mut self) {
        let is_held = (0..5000).any(|_| {
            self.produce(1);
            self.world.store.lanes.holds_requests()
        });
        assert!(is_held);
    }
}

impl Device {
    fn see(&mut self, request: &DiskRequest) {
        let DiskOp::Write { bytes, .. } = &request.op else { return };
        match Owner::decode(request.owner) {
            Owner::Wal if !Wal::writes_zeros(request.token) => {
                self.cached_bytes_max = self.cached_bytes_max.max(self.cached_bytes);
                self.cached_bytes = 0;
            }
            Owner::Wal => {
                self.cached_bytes += bytes.len();
                self.zero_bytes += bytes.len();
            }
            _ => {
                self.cached_bytes += bytes.len();
                self.segment_bytes += bytes.len();
            }
        }
    }
}

#[test]
fn no_commit_flushes_more_than_a_few_pieces_of_checkpoints_and_zeros() {
    let most_flushed = |piece_bytes| {
        let mut it = Paced::new(piece_bytes);
        it.produce(3000);
        let checkpoints = it.world.store.figures().checkpoint_time.count();
        assert!(checkpoints >= 10, "{checkpoints}");
        assert!(it.device.segment_bytes > 2500 * 3 * KIB, "{}", it.device.segment_bytes);
        it.device.cached_bytes_max
    };
    let (paced, unpaced) = (most_flushed(PIECE_BYTES), most_flushed(0));
    assert!(paced <= 4 * PIECE_BYTES, "{paced}");
    assert!(unpaced >= 32 * PIECE_BYTES, "{unpaced}");
}

#[test]
fn a_log_grows_without_zeros_while_its_disk_is_short_of_bytes() {
    for shortage in [DiskShortage::Nothing, DiskShortage::Bytes] {
        let (mut it, pace) =
            (Paced::new(PIECE_BYTES), DiskPace { shortage, ..DiskPace::default() });
        let before = it.world.store.wal().total_bytes();
        it.world.store.pace_disks(it.world.now.instant, &mut |_, _| pace);
        it.produce(1000);
        assert!(it.world.store.wal().total_bytes() > before);
        assert_eq!(it.device.zero_bytes == 0, shortage == DiskShortage::Bytes);
    }
}

#[test]
fn held_requests_have_a_deadline_when_commits_end() {
    let mut it = Paced::new(PIECE_BYTES);
    it.produce_until_held();
    for _ in 0..10_000 {
        if it.asked.is_empty() && it.world.store.lanes.holds_requests() {
            let deadline = it.world.store.deadline().unwrap();
            assert!(deadline.since(it.world.now.instant) <= Duration::from_millis(1));
        }
        it.turn();
    }
    assert!(!it.world.store.lanes.holds_requests());
}

#[test]
fn nothing_is_held_back_from_a_stop_or_from_appends_that_need_a_checkpoint() {
    for stops in [true, false] {
        let mut it = Paced::new(PIECE_BYTES);
        it.produce_until_held();
        if stops {
            it.world.store.stop(it.world.now);
        } else {
            it.world.first_lane().wait_for(Lack::Checkpoint, 0, &mut Outputs::default());
        }
        it.world.store.end_turn(it.world.now);
        it.world.store.take_requests(&mut it.asked);
        assert!(!it.world.store.lanes.holds_requests());
    }
}

#[test]
fn a_failed_piece_fails_its_write() {
    let mut it = Paced::new(PIECE_BYTES);
    // Writes of zeros are larger than the scheduler's credit, so they get split.
    let is_zeros = |request: &DiskRequest| {
        Owner::decode(request.owner) == Owner::Wal && Wal::writes_zeros(request.token)
    };
    let piece = (0..5000).find_map(|_| {
        it.produce(1);
        it.asked.iter().position(is_zeros)
    });
    let piece = it.asked.remove(piece.unwrap());
    assert!(matches!(&piece.op, DiskOp::Write { bytes, .. } if bytes.len() <= 3 * PIECE_BYTES));
    let failed = Err(DiskError::Other(5));
    let result = it.world.store.completed(Owner::Wal, piece.token, failed, it.world.now);
    assert_eq!(result, Err(StoreFault::Wal(DiskError::Other(5))));
}

#[test]
fn the_writes_of_a_batch_that_skips_the_log_need_no_credit() {
    let mut it = Paced::new(PIECE_BYTES);
    it.world.store.config.sync_bytes = 16 * KIB;
    it.produce(10 * PARTITIONS);
    let (slot, value) = (it.slots[0], vec![7; 500 * KIB]);
    assert_eq!(it.world.append_of(9, slot, 10, &value), Outcome::Pending);
    let end = it.world.store.partition(slot).end().offset;
    let is_durable = (0..20).any(|_| {
        it.turn();
        it.world.store.partition(slot).durable_end().offset == end
    });
    assert!(is_durable, "by credit it would take hundreds of turns");
}

#[test]
fn a_move_on_a_shard_without_commits_keeps_to_the_allowance_of_either_disk() {
    for limited in [Some(0), Some(1), None] {
        let mut it = Paced::on(World { has_two_devices: true, ..World::new_store() }, PIECE_BYTES);
        let exchange = |it: &mut Paced| {
            let mut kib = Vec::new();
            it.world.store.pace_disks(it.world.now.instant, &mut |_, work| {
                let allowance = NonZeroU64::new(100 << 10).filter(|_| Some(kib.len()) == limited);
                kib.push(work.maintenance_bytes >> 10);
                DiskPace { maintenance_bytes_per_second: allowance, ..DiskPace::default() }
            });
            kib
        };
        it.produce(5000);
        (0..1000).for_each(|_| it.turn());
        exchange(&mut it);
        let id = it.world.store.partition(it.slots[0]).id;
        it.world.store.want_move(id, Some(SECOND_DIRECTORY));
        (0..5000).for_each(|_| it.turn());
        let (kib, expected) =
            (exchange(&mut it), if limited.is_some() { 90..900 } else { 1800..9000 });
        assert!(expected.contains(&kib[0]) && expected.contains(&kib[1]), "{limited:?}: {kib:?}");
        let store = &it.world.store;
        let mut paces = store.directories().map(|it| store.disk_pace(it.directory).unwrap());
        assert_eq!(paces.position(|it| it.maintenance_bytes_per_second.is_some()), limited);
    }
}
