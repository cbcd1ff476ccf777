//! Tests of a store on a full device, and while it drains earlier write-ahead logs.

mod budget;
mod following;
mod lanes;
mod machines;
mod moves;
mod overflow;
mod overload;
mod pacing;
mod reservations;
mod restarts;
mod roles;
mod rounds;
mod transactions;
mod transfers;

use super::*;
use crate::config::CleanupSettings;
use crate::io::{AnsweringDisk, DiskOp, DiskQueue, FreeSpace, MemoryRange};
use crate::log::{LogSettings, ReadLimits, TimestampTarget};
use crate::partition::{Durability, Partition, PartitionSettings};
use crate::record::{BatchBuilder, BatchHeader, BatchOptions, HEADER_BYTES, NewRecord, Producer};
use crate::trace::Event;
use crate::types::{
    LeaderEpoch, Lsn, Offset, PartitionIndex, PartitionSequence, Position, ProducerEpoch,
    ProducerId, Timestamp, TopicPartition, Uuid,
};
use crate::wal::{EntryKind, EntryMeta, ReplayedEntry, Urgency, Wal};

const KIB: usize = 1 << 10;
const TOTAL_BYTES: u64 = 1 << 40;
const WAL_BYTES_MAX: u64 = 1 << 20;
/// A `sync_bytes` that no batch reaches.
const ALWAYS_LOGGED: usize = 1 << 30;

/// Pairs `case` with two values of `sync_bytes`: one at which all appends go through the
/// write-ahead log, and one at which many wait for rounds.
fn logged_and_deferred<T: Copy>(case: T) -> [(T, usize); 2] {
    [(case, ALWAYS_LOGGED), (case, 512)]
}

struct World {
    store: Store,
    disk: AnsweringDisk,
    now: Now,
    /// The partition of each compaction request so far. The test disk refuses all such requests.
    refused: Vec<u32>,
    /// If set, write-ahead log commits fail for lack of space.
    refuses_commits: bool,
    /// The second log directory is on a device of its own.
    has_two_devices: bool,
    /// The free space of the second device, if it differs from the first's.
    other_free_bytes: Option<u64>,
}

impl World {
    /// A store that has finished recovery.
    fn new() -> Self {
        let mut world = Self::starting(0);
        world.serve();
        world
    }

    /// Like `new`, on a device that had space for only two write-ahead log files at the start.
    fn with_two_files() -> Self {
        let (mut world, free_bytes) = (Self::new_store(), (2 << 20) + (160 << 10));
        world.disk.free.free_bytes = free_bytes;
        world.recover(0);
        // The second file is made once the device's reserve is held.
        world.look_at_the_device(free_bytes);
        world.serve();
        assert_eq!(world.store.wal().total_bytes(), 128 << 10);
        world
    }

    fn first_lane(&mut self) -> &mut lane::Lane {
        &mut self.store.lanes[LaneIndex::FIRST]
    }

    fn round_is_full(&self, slot: u32) -> bool {
        let Store { lanes, config, directories, table, .. } = &self.store;
        lanes[table[slot].lane()].round_is_full(slot, config, directories, table)
    }

    fn serve(&mut self) {
        self.store.recovered(&[]);
        // Pretend that the first write-ahead log file has metadata that is in no snapshot yet.
        // Checkpoints must then keep that file and all later ones.
        self.store.set_metadata_generation(Some(1));
        self.settle();
    }

    /// A store in recovery, with `logs_bytes` of earlier write-ahead logs.
    fn starting(logs_bytes: u64) -> Self {
        let mut world = Self::new_store();
        world.recover(logs_bytes);
        world
    }

    fn recover(&mut self, logs_bytes: u64) {
        self.store.open(self.now, vec![LogDirectory::only("data")]);
        self.store.recover(&mut Recovery::new(Vec::new(), logs_bytes)).unwrap();
        self.settle();
    }

    /// A store that has not been opened.
    fn new_store() -> Self {
        let now = Now::new(Instant::new(0), Timestamp::new(0));
        let disk = AnsweringDisk::new(TOTAL_BYTES);
        Self {
            store: Store::new(config()),
            disk,
            now,
            refused: Vec::new(),
            refuses_commits: false,
            has_two_devices: false,
            other_free_bytes: None,
        }
    }

    /// Runs event loop turns until the store makes no more disk requests.
    fn settle(&mut self) {
        let rests = (0..1_000_000).any(|_| !self.turn());
        assert!(rests, "it never rests");
    }

    /// Runs one event loop turn and completes its disk requests. Returns whether there were any.
    fn turn(&mut self) -> bool {
        self.store.tick(self.now);
        self.store.end_turn(self.now);
        let mut requests = Vec::new();
        self.store.take_requests(&mut requests);
        let asked = !requests.is_empty();
        requests.into_iter().for_each(|request| self.answer(request));
        asked
    }

    fn answer(&mut self, request: DiskRequest) {
        let owner = Owner::decode(request.owner);
        let answer = match owner {
            Owner::Compaction(slot) => {
                self.refused.push(slot);
                Err(DiskError::TooManyOpenFiles)
            }
            Owner::Wal if self.refuses_commits && matches!(request.op, DiskOp::Write { .. }) => {
                Err(DiskError::Full)
            }
            Owner::Space(1)
                if self.has_two_devices && matches!(request.op, DiskOp::FreeSpace { .. }) =>
            {
                let free_bytes = self.other_free_bytes.unwrap_or(self.disk.free.free_bytes);
                Ok(crate::io::DiskDone::Free(FreeSpace {
                    directory: (1, 0),
                    free_bytes,
                    ..self.disk.free
                }))
            }
            _ => self.disk.answer(request.op),
        };
        self.store.completed(owner, request.token, answer, self.now).unwrap();
    }

    /// Adds a partition and returns its slot.
    fn add_partition(&mut self) -> u32 {
        self.add_partition_with(0, settings())
    }

    fn add_partition_with(&mut self, number: i32, settings: PartitionSettings) -> u32 {
        self.add_partition_in(Uuid::ZERO, number, settings)
    }

    fn add_partition_in(&mut self, place: Uuid, number: i32, settings: PartitionSettings) -> u32 {
        let (topic, partition) = (Uuid::from_halves(0, 1), PartitionIndex::new(number));
        let id = TopicPartition { topic, partition };
        let log = self.store.new_log(place, id, &format!("t-{number}"));
        self.store.add(Partition::new(id, log, LeaderEpoch::new(0), settings))
    }

    /// Appends a record of an idempotent producer.
    fn append(&mut self, slot: u32, base_sequence: i32) -> Outcome {
        self.append_of(9, slot, base_sequence, b"value")
    }

    fn append_of(&mut self, id: i64, slot: u32, base_sequence: i32, value: &[u8]) -> Outcome {
        let (header, body) = self.batch_of(id, base_sequence, value);
        let batch = Batch { header: &header, body: &body, log_append_time: None };
        self.store.append(
            slot,
            &AppendRequest::borrowed(AppendClass::Ordinary, batch, None),
            self.now,
        )
    }

    /// The header and body of a batch with one record.
    fn batch_of(&self, id: i64, base_sequence: i32, value: &[u8]) -> (BatchHeader, MemoryRange) {
        let (id, epoch) = (ProducerId::new(id), ProducerEpoch::new(0));
        let producer = Producer { id, epoch, base_sequence };
        let mut builder = BatchBuilder::new(BatchOptions { producer, ..BatchOptions::default() });
        let (timestamp, value) = (self.now.timestamp, Some(value));
        builder.append(&NewRecord { timestamp, key: None, value, headers: &[] }).unwrap();
        let mut bytes = Vec::new();
        builder.finish(&mut bytes).unwrap();
        (BatchHeader::decode(&bytes).unwrap(), MemoryRange::copy_of(&bytes[HEADER_BYTES..]))
    }

    /// Appends a record of `len` bytes as a connection would: if there is no room, waits for
    /// [`StoreEvent::Room`] and retries.
    fn append_with_patience(
        &mut self,
        slot: u32,
        base_sequence: i32,
        len: usize,
    ) -> Result<(), AppendError> {
        for _ in 0..10 {
            let outcome = self.append_of(1, slot, base_sequence, &vec![7; len]);
            match outcome {
                Outcome::Pending => return Ok(()),
                Outcome::Answered(answer) => return answer.map(|_| ()),
                Outcome::NoRoom => {}
            }
            self.store.events().clear();
            // A batch held back by its partition's limit for a round gets no `StoreEvent::Room`. Poll
            // that limit instead.
            let was_held_back = self.round_is_full(slot);
            let is_told = (0..10_000).any(|_| {
                self.turn();
                (was_held_back && !self.round_is_full(slot))
                    || self.store.events().iter().any(|event| matches!(event, StoreEvent::Room))
            });
            assert!(is_told, "{base_sequence} waits for ever");
        }
        panic!("{base_sequence} was told of room that it did not get");
    }

    /// Reads the first batch of a partition.
    fn read_first(&mut self, slot: u32) -> ReadOutcome {
        let end = self.store.partition(slot).high_watermark();
        let limits = ReadLimits { offset: Offset::ZERO, end, bytes_max: 1, first_whole: true };
        let reply = Reply::to_request(ShardId::FIRST, 0, 0);
        self.store.read(slot, limits, reply)
    }

    fn look_at_the_device(&mut self, free_bytes: u64) {
        self.disk.free = FreeSpace { free_bytes, total_bytes: TOTAL_BYTES, ..FreeSpace::default() };
        self.now.instant = self.now.instant.after(Duration::from_secs(1));
        self.settle();
    }
}

fn config() -> StoreConfig {
    let root = FileName::new("data");
    let wal = WalLimits {
        bytes_max: WAL_BYTES_MAX,
        first_file_bytes: 64 << 10,
        file_bytes_max: 64 << 10,
        commit_bytes_max: 8 << 10,
    };
    StoreConfig {
        wal_parent: root.join("wal"),
        shards: 1,
        batch_bytes_max: 1 << 20,
        lane_spare_bytes: Some(512 << 10),
        wal_id: 1,
        shard: ShardId::FIRST,
        wal,
        sync_bytes: 512,
        background_piece_bytes: 0,
        tail_bytes_max: 1 << 20,
        checkpoint_bytes: 1 << 30,
        first_checkpoint_bytes: 1 << 30,
        checkpoint_interval: Duration::from_secs(3600),
        reserve_bytes: 1 << 20,
        producer_expiry: Duration::from_secs(86_400),
        retention_interval: Duration::from_secs(3600),
        compaction: CompactionLimits {
            enabled: false,
            map_bytes_max: 64 << 10,
            bytes_per_second: u64::MAX,
            backoff: Duration::from_secs(3600),
        },
    }
}

fn settings() -> PartitionSettings {
    PartitionSettings {
        tiering: Default::default(),
        copy_lag: None,
        copy: Default::default(),
        log: LogSettings {
            segment_bytes: 1 << 20,
            segment_age_max: Duration::from_secs(3600),
            index_interval_bytes: 4096,
            index_bytes_max: 1 << 16,
        },
        durability: Durability::Disk,
        is_internal: false,
        cleanup: CleanupSettings {
            delete: false,
            compact: false,
            retention: None,
            retention_bytes: None,
            file_delete_delay: Duration::ZERO,
            dirty_ratio_min: 0.5,
            delete_retention: Duration::ZERO,
            compaction_lag_min: Duration::ZERO,
            compaction_lag_max: Duration::MAX,
        },
    }
}

/// A store whose write-ahead log is full, cannot be freed by a checkpoint, and has no disk space to
/// grow.
fn full() -> (World, u32) {
    let mut world = World::new();
    let slot = world.add_partition();
    // Enough for appends, too little for another file of the write-ahead log.
    world.look_at_the_device(2 << 20);
    while world.first_lane().wal_mut().has_room(4 * KIB, Urgency::Ordinary) {
        let _ = world.store.log_metadata(&[7; 4 * KIB]);
        world.settle();
    }
    (world, slot)
}

#[test]
fn appends_that_wait_in_the_store_are_refused_on_a_full_device_too() {
    let (mut world, slot) = full();
    let (header, body) = world.batch_of(9, 0, &[7; KIB]);
    let reply = Reply::to_request(ShardId::FIRST, 0, 0);
    let batch = Batch { header: &header, body: &body, log_append_time: None };
    let outcome = world.store.append(
        slot,
        &AppendRequest::kept(AppendClass::Ordinary, batch, &body, reply),
        world.now,
    );
    assert_eq!(outcome, Outcome::NoRoom);
    let is_refused = (0..1000).any(|_| {
        world.turn();
        let refused =
            |event| matches!(event, StoreEvent::Appended(_, Err(AppendError::StorageFull)));
        world.store.events().drain(..).any(refused)
    });
    assert!(is_refused);
}

/// Each partition's segment ends in a partly filled block, which must be copied before an old
/// write-ahead log file can be freed. Together these copies would not fit in the write-ahead log.
#[test]
fn a_log_that_cannot_grow_takes_no_more_than_it_can_carry() {
    let mut world = World::with_two_files();
    world.store.set_metadata_generation(None);
    let slots: Vec<u32> = (0..30).map(|it| world.add_partition_with(it, settings())).collect();
    world.look_at_the_device(2 << 20);
    let mut appended = vec![0; slots.len()];
    for _ in 0..20 {
        for (slot, sequence) in slots.iter().zip(&mut appended) {
            if !world.store.refuses(*slot, 3000) {
                *sequence +=
                    i32::from(world.append_of(1, *slot, *sequence, &[7; 3000]) == Outcome::Pending);
            }
            world.turn();
        }
    }
    assert!(appended.contains(&0), "{appended:?}");
    let urgency = Urgency::MakesRoom;
    assert!(
        world.first_lane().wal_mut().has_room(KIB, urgency),
        "what would free space can still be logged"
    );
    world.look_at_the_device(1 << 30);
    for (slot, sequence) in slots.iter().zip(appended) {
        world.append_with_patience(*slot, sequence, 3000).unwrap();
    }
}

#[test]
fn a_flood_of_metadata_leaves_room_to_carry_old_blocks() {
    for (count, bytes) in [(1, 200), (1, 40 * KIB), (30, 200), (30, 40 * KIB)] {
        let mut world = World::new();
        world.look_at_the_device(1 << 30);
        for number in 0..count {
            let slot = world.add_partition_with(number, settings());
            world.append_with_patience(slot, 0, 3000).unwrap();
        }
        for entry in 0..1000 {
            world.settle();
            let has_room = (0..5).any(|_| {
                let has_room = world.store.has_metadata_room(bytes);
                if !has_room {
                    world.store.set_metadata_generation(None);
                    world.settle();
                }
                has_room
            });
            assert!(has_room, "entry {entry} of {bytes} bytes, {count} partitions");
            let _ = world.store.log_metadata(&vec![7; bytes]);
        }
    }
}

#[test]
fn appends_that_would_wait_for_space_on_the_device_are_refused_until_there_is_some() {
    let (mut world, slot) = full();
    assert!(!world.store.has_room(KIB), "it waits for a checkpoint");
    world.settle();
    assert!(world.store.has_room(KIB) && world.store.refuses(slot, KIB), "which was in vain");
    let refused = |error| Outcome::Answered(Err(error));
    assert_eq!(world.append(slot, 0), refused(AppendError::StorageFull));
    world.look_at_the_device(1 << 30);
    assert!(world.store.has_room(KIB) && !world.store.refuses(slot, KIB));
    // The producer's next batch must not overtake the refused one.
    assert_eq!(world.append(slot, 1), refused(AppendError::AwaitsEarlierBatch));
    assert_eq!([0, 1].map(|sequence| world.append(slot, sequence)), [Outcome::Pending; 2]);
}

/// A checkpoint cannot free a write-ahead log file that received entries while the checkpoint ran,
/// so it may free nothing. The next checkpoint frees that file.
#[test]
fn appends_to_a_log_that_cannot_grow_wait_for_as_many_checkpoints_as_it_takes() {
    let cases = (1..20).flat_map(|turns| [1, 3].map(|count| (turns, count)));
    for ((turns, count), sync_bytes) in cases.flat_map(logged_and_deferred) {
        let mut world = if turns % 3 == 0 { World::new() } else { World::with_two_files() };
        world.store.config.sync_bytes = sync_bytes;
        world.store.set_metadata_generation(None);
        let add = |number| world.add_partition_with(number, settings());
        let slots: Vec<u32> = (0..count).map(add).collect();
        world.look_at_the_device(2 << 20);
        for round in 0..600 {
            world
                .append_with_patience(slots[(round % count) as usize], round / count, 6000)
                .unwrap();
            (0..turns).for_each(|_| _ = world.turn());
        }
    }
}

/// An append needs slightly more room than the write-ahead log can ever offer. It must be refused,
/// instead of being told to retry forever.
#[test]
fn appends_for_which_a_log_that_cannot_grow_is_too_small_are_refused() {
    let mut world = World::with_two_files();
    world.store.config.sync_bytes = ALWAYS_LOGGED;
    world.store.set_metadata_generation(None);
    let slots = [0, 1, 2, 3].map(|number| world.add_partition_with(number, settings()));
    world.look_at_the_device(2 << 20);
    let mut appends =
        (0..600).map(|it| world.append_with_patience(slots[it % 4], it as i32 / 4, 6000));
    assert!(appends.any(|appended| appended == Err(AppendError::StorageFull)));
}

/// On a copy-on-write file system, a commit can fail for lack of space even though it overwrites a
/// preallocated file.
#[test]
fn a_commit_without_space_waits_for_it_and_appends_are_refused_meanwhile() {
    let mut world = World::new();
    let slot = world.add_partition();
    world.refuses_commits = true;
    assert_eq!(world.append(slot, 0), Outcome::Pending);
    (0..10).for_each(|_| _ = world.turn());
    let refused = Outcome::Answered(Err(AppendError::StorageFull));
    assert!(world.store.has_room(KIB), "whoever asks is to hear it");
    assert_eq!(world.append(slot, 1), refused);
    assert_eq!(world.store.partition(slot).durable_end().offset, Offset::ZERO);
    world.refuses_commits = false;
    world.look_at_the_device(1 << 30);
    assert_eq!(world.store.partition(slot).durable_end().offset, Offset::new(1));
    assert_eq!(world.append(slot, 1), Outcome::Pending);
}

#[test]
fn appends_that_wait_for_the_commit_under_way_ask_for_no_checkpoint() {
    let mut world = World::new();
    let slot = world.add_partition();
    world.settle();
    let checkpoints = |world: &World| world.store.figures().checkpoint_time.count();
    let before = checkpoints(&world);
    let mut appended = 0;
    while world.append(slot, appended) == Outcome::Pending {
        appended += 1;
    }
    assert!(appended > 10, "all that one turn can commit is full");
    world.look_at_the_device(1 << 30);
    world.settle();
    assert_eq!(world.append(slot, appended), Outcome::Pending);
    assert_eq!(checkpoints(&world), before);
}

#[test]
fn a_duplicate_is_answered_when_the_original_is_durable() {
    let mut world = World::new();
    let slot = world.add_partition();
    world.settle();
    assert_eq!(world.append(slot, 0), Outcome::Pending);
    assert_eq!(world.append(slot, 0), Outcome::Pending, "a power cut could take the original");
    world.settle();
    assert!(matches!(world.append(slot, 0), Outcome::Answered(Ok(_))));
}

/// The write-ahead log keeps a copy of each partition's last, partly filled segment block. With
/// many partitions, those copies alone exceed the write-ahead log's configured size.
#[test]
fn partitions_whose_blocks_fill_the_log_are_appended_to_nevertheless() {
    let counts = [20, 60, 100, 140, 200, 300, 600];
    for (count, sync_bytes) in counts.into_iter().flat_map(logged_and_deferred) {
        let mut world = World::new();
        world.store.config.sync_bytes = sync_bytes;
        world.store.set_metadata_generation(None);
        let add = |number| world.add_partition_with(number, settings());
        let slots: Vec<u32> = (0..count).map(add).collect();
        world.settle();
        for round in 0..12 {
            for slot in &slots {
                world.append_with_patience(*slot, round, 3000).unwrap();
            }
            world.settle();
        }
        let log_bytes = world.store.wal().total_bytes();
        assert!(log_bytes < WAL_BYTES_MAX + 4 * count as u64 * 8192, "{log_bytes}");
    }
}

#[test]
fn what_is_acknowledged_from_memory_shares_a_commit_a_little_later() {
    let mut world = World::new();
    let disk = world.add_partition();
    let memory = PartitionSettings { durability: Durability::Memory, ..settings() };
    let memory = world.add_partition_with(1, memory);
    world.settle();
    let commits = |world: &World| world.store.wal().written().0;
    let before = commits(&world);
    for sequence in 0..3 {
        assert!(matches!(world.append(memory, sequence), Outcome::Answered(Ok(_))));
        world.settle();
    }
    assert_eq!(commits(&world), before, "nobody waits for them");
    let due = world.store.deadline().expect("they are not forgotten");
    assert!(due <= world.now.instant.after(Duration::from_millis(5)), "{due:?}");
    world.now.instant = due;
    world.settle();
    assert_eq!(commits(&world), before + 1);
    // An append that needs a commit at once also commits the delayed append before it, which was
    // acknowledged from memory.
    assert!(matches!(world.append(memory, 3), Outcome::Answered(Ok(_))));
    assert_eq!(world.append(disk, 0), Outcome::Pending);
    world.settle();
    assert_eq!(commits(&world), before + 2);
    let durable = |slot| world.store.partition(slot).durable_end().offset.get();
    assert_eq!([memory, disk].map(durable), [4, 1]);
}

#[test]
fn an_idle_partition_keeps_what_it_has_in_memory_until_others_need_that() {
    let mut world = World::starting(0);
    world.store.recovered(&[]);
    let append = |world: &mut World, slot, sequence| {
        while world.append_of(9, slot, sequence, &[7; KIB]) == Outcome::NoRoom {
            assert_ne!(
                world.store.lanes[LaneIndex::FIRST].admission().lack(),
                Some(Lack::Memory),
                "others give theirs at once"
            );
            world.settle();
        }
        world.settle();
    };
    let [slot, other] = [0, 1].map(|number| world.add_partition_with(number, settings()));
    let mut sequence = 0;
    while world.store.tail_bytes() < 100 * KIB {
        append(&mut world, slot, sequence);
        sequence += 1;
    }
    // The first checkpoint records the partition; the next finds it idle.
    for _ in 0..3 {
        world.now.instant = world.now.instant.after(Duration::from_secs(3601));
        world.settle();
    }
    let is_in_memory = |world: &mut World| matches!(world.read_first(slot), ReadOutcome::Done(_));
    assert!(is_in_memory(&mut world));
    for sequence in 0..1000 {
        append(&mut world, other, sequence);
    }
    assert!(!is_in_memory(&mut world));
}

/// Another process may truncate a file. The read must fail instead of retrying forever.
#[test]
fn a_read_behind_the_end_of_a_file_that_was_cut_off_fails() {
    let mut world = World::starting(0);
    world.store.recovered(&[]);
    let mut settings = settings();
    settings.log.segment_bytes = 16 << 20;
    let slot = world.add_partition_with(0, settings);
    for sequence in 0..200 {
        world.append_with_patience(slot, sequence, 16 * KIB).unwrap();
    }
    world.settle();
    let segment = |(path, _): &(&String, &mut u64)| path.ends_with("/00000000000000000000.log");
    *world.disk.lengths.iter_mut().find(segment).unwrap().1 = 0;
    assert!(matches!(world.read_first(slot), ReadOutcome::Pending));
    world.settle();
    let failed = |event: &StoreEvent| matches!(event, StoreEvent::Read(_, _, Err(_)));
    assert!(world.store.events().iter().any(failed));
}

#[test]
fn a_partition_that_is_always_dirty_does_not_keep_others_from_being_compacted() {
    let mut world = World::new();
    world.store.config.compaction.enabled = true;
    let mut settings = settings();
    settings.cleanup.compact = true;
    // One batch fills a segment.
    settings.log.segment_bytes = 100;
    let slots = [0, 1, 2].map(|number| world.add_partition_with(number, settings));
    for sequence in 0..3 {
        for slot in slots {
            assert_eq!(world.append(slot, sequence), Outcome::Pending);
        }
        world.settle();
    }
    for _ in 0..7 {
        world.now.instant = world.now.instant.after(Duration::from_secs(3601));
        world.settle();
    }
    // The test disk refuses every compaction, so all partitions stay dirty and must take turns.
    world.refused.dedup();
    assert_eq!(world.refused[..6], [slots, slots].concat());
}

#[test]
fn appends_get_what_earlier_logs_left_until_a_start_has_drained_them() {
    for (logs_bytes, room) in
        [(0, true), (WAL_BYTES_MAX - 32 * KIB as u64, true), (WAL_BYTES_MAX, false)]
    {
        let mut world = World::starting(logs_bytes);
        assert_eq!(
            world.first_lane().wal_mut().has_room(KIB, Urgency::Ordinary),
            room,
            "{logs_bytes}"
        );
        assert!(world.first_lane().wal_mut().has_room(KIB, Urgency::MakesRoom));
        world.store.recovered(&[]);
        world.settle();
        assert!(world.first_lane().wal_mut().has_room(KIB, Urgency::Ordinary), "drained");
    }
}

#[test]
fn a_partition_that_finds_no_room_to_be_compacted_holds_up_no_other() {
    let mut world = World::new();
    let ids = [(0, 64 * KIB), (1, 4 * KIB)].map(|(number, segment_bytes)| {
        let mut settings = settings();
        settings.log.segment_bytes = segment_bytes as u64;
        (settings.cleanup.compact, settings.cleanup.dirty_ratio_min) = (true, 0.0);
        let slot = world.add_partition_with(number, settings);
        let mut sequence = 0;
        while world.store.partition(slot).log.segment_bases().count() < 3 {
            assert_eq!(world.append(slot, sequence), Outcome::Pending);
            sequence += 1;
            if sequence % 20 == 0 {
                world.settle();
            }
        }
        world.store.partition(slot).id
    });
    // After a checkpoint, the device has room only for the smaller segments.
    world.now.instant = world.now.instant.after(Duration::from_secs(3600));
    world.settle();
    world.look_at_the_device((2 << 20) + 32 * KIB as u64);
    world.store.config.compaction.enabled = true;
    world.store.tick(world.now);
    assert_eq!(world.store.compacting(), Some(ids[1]));
    assert!(world.store.not_compacted().eq([(ids[0], Skip::NoRoom)]));
    for _ in 0..3 {
        world.now.instant = world.now.instant.after(Duration::from_secs(3601));
        world.settle();
    }
    let events = world.store.events().iter();
    let no_room = |event: &&StoreEvent| format!("{event:?}").contains("too little room");
    assert_eq!(events.filter(no_room).count(), 1, "it is said once");
}

#[test]
fn segments_whose_records_have_no_timestamp_are_not_read_for_one() {
    let mut world = World::new();
    world.now.timestamp = Timestamp::NONE;
    let mut settings = settings();
    settings.log.segment_bytes = 100;
    let slot = world.add_partition_with(0, settings);
    for sequence in 0..3 {
        assert_eq!(world.append(slot, sequence), Outcome::Pending);
    }
    world.settle();
    world.now.instant = world.now.instant.after(Duration::from_secs(3600));
    world.settle();
    world.store.tails.relieve(&mut world.store.table);
    let reply = Reply::to_request(ShardId::FIRST, 0, 0);
    let wanted = TimestampTarget::since(Timestamp::new(0));
    assert!(matches!(world.store.search(slot, wanted, reply), ReadOutcome::Done(_)));
}

#[test]
fn a_log_directory_may_fail_while_its_partitions_come_back() {
    let mut world = World::new_store();
    let other = LogDirectory { index: 1, id: Uuid::from_halves(0, 7), path: FileName::new("b") };
    world.store.open(world.now, vec![LogDirectory::only("data"), other.clone()]);
    // More partitions than are recovered concurrently.
    let returning = (0..100).map(|number| {
        let id = TopicPartition {
            topic: Uuid::from_halves(0, 1),
            partition: PartitionIndex::new(number),
        };
        let meta = EntryMeta {
            kind: EntryKind::Append,
            partition: id,
            sequence: PartitionSequence::new(1),
            segment_base_offset: Offset::ZERO,
            position: Position::ZERO,
        };
        let entry = ReplayedEntry { meta, lsn: Lsn::new(1), payload: MemoryRange::copy_of(b"x") };
        Returning {
            id,
            log_directory: other.id,
            name: format!("t-{number}"),
            settings: settings(),
            leader_epoch: LeaderEpoch::new(0),
            source: PartitionSource { entries: vec![entry], ..PartitionSource::default() },
            has_directory: true,
        }
    });
    let mut recovery = Recovery::new(returning.collect(), 0);
    world.store.recover(&mut recovery).unwrap();
    let mut archived = 0;
    loop {
        let mut requests = Vec::new();
        world.store.take_requests(&mut requests);
        if requests.is_empty() {
            break;
        }
        for DiskRequest { owner, token, op } in requests {
            let (owner, now) = (Owner::decode(owner), world.now);
            // The free space check is the first request to see the failure.
            let answer = match op {
                DiskOp::FreeSpace { path } | DiskOp::List { path } if path.starts_with('b') => {
                    Err(DiskError::Other(5))
                }
                op => {
                    if let (Owner::Archive, DiskOp::Write { bytes, .. }) = (owner, &op) {
                        archived += bytes.len();
                    }
                    world.disk.answer(op)
                }
            };
            match owner {
                Owner::Recovery(key) => {
                    let store = &mut world.store;
                    store.recovery_completed(&mut recovery, key, token, answer, now).unwrap();
                }
                _ => world.store.completed(owner, token, answer, now).unwrap(),
            }
        }
    }
    assert!(recovery.is_done() && world.store.is_kept() && world.store.is_open());
    assert_eq!(world.store.partitions().count(), 0);
    assert!(archived > 100 * 64, "what the write-ahead logs had of them is kept: {archived} bytes");
}
