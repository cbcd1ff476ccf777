//! Write-ahead logs on a second disk.

use super::*;

const OTHER_DISK: Uuid = Uuid::from_halves(0, 7);
const LANE: Owner = Owner::Lane(1);

/// A store with a partition on each of two disks. One log's writes can be held back.
struct TwoDisks {
    world: World,
    slots: [u32; 2],
    stalled: Option<Owner>,
    /// The disk whose log, checkpoints and segments do not respond.
    hung: Option<usize>,
    held: Vec<DiskRequest>,
}

impl TwoDisks {
    /// A store whose first entries are not committed yet.
    fn recovered(free_bytes: u64) -> Self {
        let mut world = World::new_store();
        (world.has_two_devices, world.store.config.sync_bytes) = (true, ALWAYS_LOGGED);
        world.disk.free.free_bytes = free_bytes;
        let other = LogDirectory { index: 1, id: OTHER_DISK, path: FileName::new("b") };
        world.store.open(world.now, vec![LogDirectory::only("data"), other]);
        world.store.recover(&mut Recovery::new(Vec::new(), 0)).unwrap();
        world.settle();
        world.store.recovered(&[(77, Lsn::new(5))]);
        let slots = [(Uuid::ZERO, 0), (OTHER_DISK, 1)]
            .map(|(disk, number)| world.add_partition_in(disk, number, settings()));
        Self { world, slots, stalled: None, hung: None, held: Vec::new() }
    }

    fn new() -> Self {
        let mut it = Self::recovered(TOTAL_BYTES);
        it.settle();
        it
    }

    fn settle(&mut self) {
        for _ in 0..1000 {
            self.world.store.tick(self.world.now);
            self.world.store.end_turn(self.world.now);
            let mut requests = std::mem::take(&mut self.held);
            self.world.store.take_requests(&mut requests);
            for request in requests {
                let owner = Owner::decode(request.owner);
                let disk = match owner {
                    Owner::Wal | Owner::Checkpoint => Some(0),
                    Owner::Lane(_) | Owner::LaneCheckpoint(_) => Some(1),
                    Owner::Log(slot) => {
                        Some(self.world.store.partition(slot).log.log_directory().index)
                    }
                    _ => None,
                };
                match Some(owner) == self.stalled || (disk.is_some() && disk == self.hung) {
                    true => self.held.push(request),
                    false => self.world.answer(request),
                }
            }
        }
    }

    /// Appends a KiB to the partition on a disk, or queues it.
    fn produce(&mut self, disk: usize, sequence: i32) -> Outcome {
        let (header, body) = self.world.batch_of(9, sequence, &[7; KIB]);
        let batch = Batch { header: &header, body: &body, log_append_time: None };
        let reply = Reply::to_request(ShardId::FIRST, 0, 0);
        self.world.store.append(
            self.slots[disk],
            &AppendRequest::kept(AppendClass::Ordinary, batch, &body, reply),
            self.world.now,
        )
    }

    fn answers(&mut self) -> Vec<Result<i64, AppendError>> {
        self.settle();
        let answer = |event| match event {
            StoreEvent::Appended(_, answer) => Some(answer.map(|it| it.base_offset.get())),
            _ => None,
        };
        self.world.store.events().drain(..).filter_map(answer).collect()
    }

    fn answer_one(&mut self) {
        self.world.answer(self.held.remove(0));
        self.settle();
    }

    /// Answers the held requests with an error.
    fn fail(&mut self, error: DiskError) {
        for request in std::mem::take(&mut self.held) {
            self.world.store.completed(LANE, request.token, Err(error), self.world.now).unwrap();
        }
    }

    /// Runs the checks for stalls of `seconds`. Returns the lines of the broker's log.
    fn wait(&mut self, seconds: u32) -> String {
        for _ in 0..4 * seconds {
            self.world.now.instant = self.world.now.instant.after(Duration::from_millis(250));
            self.settle();
        }
        let lines = self.world.store.events().extract_if(.., |it| matches!(it, StoreEvent::Log(_)));
        lines.map(|it| format!("{it:?}")).collect::<Vec<_>>().concat()
    }

    /// Asserts that a disk's empty partition takes more than its log and all memory hold.
    fn assert_works(&mut self, disk: usize) {
        for round in 0..20 {
            assert!(self.world.store.has_room(KIB));
            let sequences = round * 100..(round + 1) * 100;
            sequences.clone().for_each(|sequence| _ = self.produce(disk, sequence));
            assert_eq!(self.answers(), sequences.map(|it| Ok(it.into())).collect::<Vec<_>>());
        }
    }

    fn commits(&self) -> Vec<u64> {
        self.world.store.wals().map(|wal| wal.written().0).collect()
    }
}

#[test]
fn each_disk_commits_the_appends_to_its_partitions() {
    let mut it = TwoDisks::new();
    let before = it.commits();
    for (disk, sequence) in [(1, 0), (1, 1), (0, 0), (1, 2)] {
        it.produce(disk, sequence);
        assert_eq!(it.answers(), [Ok(sequence.into())]);
    }
    assert_eq!(it.commits(), [before[0] + 1, before[1] + 3]);
    assert!(it.world.disk.lengths.keys().any(|path| path.starts_with("b/lanes/")));
}

#[test]
fn a_partition_that_changed_its_lane_while_empty_takes_a_large_first_batch() {
    let mut it = TwoDisks::new();
    let (store, slot) = (&mut it.world.store, it.slots[1]);
    store.config.sync_bytes = KIB;
    store.table[slot].log.hold_until_first_commit();
    store.lanes.change_lane(slot, LaneIndex::FIRST, &mut store.table);
    let (header, body) = it.world.batch_of(9, 0, &[7; 6 * KIB]);
    let batch = Batch { header: &header, body: &body, log_append_time: None };
    let reply = Reply::to_request(ShardId::FIRST, 0, 0);
    it.world.store.append(
        slot,
        &AppendRequest::kept(AppendClass::Ordinary, batch, &body, reply),
        it.world.now,
    );
    assert_eq!(it.answers(), [Ok(0)]);
}

#[test]
fn a_lane_acknowledges_nothing_before_its_claim_is_durable() {
    let mut it = TwoDisks::recovered(TOTAL_BYTES);
    it.stalled = Some(Owner::Wal);
    it.produce(1, 0);
    assert_eq!(it.answers(), []);
    it.stalled = None;
    assert_eq!(it.answers(), [Ok(0)]);
}

#[test]
fn a_stalled_lane_holds_back_only_its_own_appends_and_keeps_their_order() {
    let mut it = TwoDisks::new();
    it.stalled = Some(LANE);
    let outcomes: Vec<_> = (0..60).map(|sequence| it.produce(1, sequence)).collect();
    assert_eq!(outcomes.last(), Some(&Outcome::NoRoom));
    assert_eq!(it.answers(), []);
    let progress = it.world.store.commit_progress();

    assert_eq!(it.produce(0, 0), Outcome::Pending);
    assert_eq!(it.answers(), [Ok(0)]);
    assert_eq!(it.world.store.commit_progress(), progress, "the stall stays visible");

    it.stalled = None;
    assert_eq!(it.answers(), (0..60).map(Ok).collect::<Vec<_>>());
}

#[test]
fn a_failed_lane_takes_only_its_directory_offline() {
    let mut it = TwoDisks::new();
    it.stalled = Some(LANE);
    it.produce(1, 0);
    it.settle();
    it.fail(DiskError::Permission);
    assert_eq!(it.answers(), [Err(AppendError::Offline)]);
    assert!(it.world.store.log_directory(OTHER_DISK).is_none() && it.world.store.is_kept());
    it.produce(0, 0);
    assert_eq!(it.answers(), [Ok(0)]);
}

#[test]
fn earlier_logs_stay_until_the_partitions_of_a_failed_lane_are_archived() {
    let mut it = TwoDisks::recovered(TOTAL_BYTES);
    it.stalled = Some(LANE);
    it.produce(1, 0);
    it.settle();
    it.fail(DiskError::Permission);
    for (stalled, drains) in [(Some(Owner::Archive), false), (None, true)] {
        it.stalled = stalled;
        it.settle();
        let events = it.world.store.events();
        assert_eq!(events.iter().any(|event| matches!(event, StoreEvent::Drained)), drains);
    }
}

#[test]
fn a_hung_disk_stops_no_other_and_refuses_waiting_appends_until_it_responds() {
    for (hung, name) in [(0, "data"), (1, "b")] {
        let mut it = TwoDisks::new();
        it.hung = Some(hung);
        (0..100).for_each(|sequence| _ = it.produce(hung, sequence));
        it.assert_works(1 - hung);
        let (taken, _) = it.world.store.waiting_appends();
        assert!(it.wait(3).contains(&format!("directory {name} has stalled")));
        assert_eq!(it.answers(), vec![Err(AppendError::Stalled); 100 - taken]);
        assert_eq!(it.produce(hung, 100), Outcome::Answered(Err(AppendError::Stalled)));

        it.hung = None;
        assert!(it.wait(1).contains(&format!("directory {name} responds again")));
        assert_eq!(it.produce(hung, 101), Outcome::Answered(Err(AppendError::AwaitsEarlierBatch)));
        (taken as i32..102).for_each(|sequence| _ = it.produce(hung, sequence));
        assert_eq!(it.answers(), (0..102).map(Ok).collect::<Vec<_>>());
    }
}

#[test]
fn each_slow_end_of_a_move_refuses_waiting_appends_though_it_advances() {
    let mut it = TwoDisks::new();
    it.produce(0, 0);
    assert_eq!(it.answers(), [Ok(0)]);
    let (slot, id) = (it.slots[0], it.world.store.partition(it.slots[0]).id);
    let first_disk = it.world.store.partition(slot).log.log_directory().id;
    for (sequence, target) in [(1, OTHER_DISK), (2, first_disk)] {
        it.stalled = Some(Owner::Move(slot));
        it.world.store.want_move(id, Some(target));
        it.settle();
        while !it.world.store.table[slot].is_paused() {
            it.answer_one();
        }
        assert_eq!(it.produce(0, sequence), Outcome::NoRoom);
        for answers in [vec![], vec![], vec![Err(AppendError::Stalled)]] {
            it.answer_one();
            it.wait(1);
            assert_eq!(it.answers(), answers, "move {sequence}");
        }

        it.stalled = None;
        it.settle();
        it.world.store.end_move(true, it.world.now);
        it.produce(0, sequence);
        assert_eq!(it.answers(), [Ok(sequence.into())]);
    }
}

#[test]
fn the_segment_writes_of_a_round_or_checkpoint_show_that_a_full_disk_hangs() {
    for shortage in [DiskShortage::Bytes, DiskShortage::Nothing] {
        let mut it = TwoDisks::new();
        it.produce(0, 0);
        assert_eq!(it.answers(), [Ok(0)]);
        if shortage == DiskShortage::Bytes {
            let pace = DiskPace { shortage, ..DiskPace::default() };
            it.world.store.pace_disks(it.world.now.instant, &mut |_, _| pace);
            it.world.store.config.sync_bytes = 4 * KIB;
        }
        it.stalled = Some(Owner::Log(it.slots[0]));
        (1..400).for_each(|sequence| _ = it.produce(0, sequence));
        it.settle();
        it.world.disk.free.free_bytes = 0;
        assert!(it.wait(4).contains("directory data has stalled"), "{shortage:?}");
        it.stalled = None;
        assert!(it.wait(1).contains("directory data responds again"));
        assert!(it.world.store.directories().all(|it| it.is_full));
        assert!(!it.wait(12).contains("has stalled"), "a disk that is only full has not stalled");
    }
}

#[test]
fn the_reads_of_a_scrub_do_not_make_a_full_disk_look_hung() {
    let mut it = TwoDisks::new();
    it.stalled = Some(Owner::Log(it.slots[0]));
    (0..400).for_each(|sequence| _ = it.produce(0, sequence));
    it.settle();
    it.world.disk.free.free_bytes = 0;
    it.wait(1);
    // The checkpoint still waits for the partition, but only its scrub has a request in flight.
    for _ in it.held.drain(..) {
        it.world.store.table.request_completed(Owner::Log(it.slots[0]));
    }
    it.world.store.table.request_sent(Owner::Scrub(it.slots[0]));
    assert!(!it.wait(12).contains("has stalled"));
}

#[test]
fn the_condition_of_a_queued_append_is_checked_when_it_gets_room() {
    let mut it = TwoDisks::new();
    it.hung = Some(1);
    (0..100).for_each(|sequence| _ = it.produce(1, sequence));
    let (slot, now) = (it.slots[1], it.world.now);
    let partition = it.world.store.partition(slot);
    let (end, epoch) = (partition.end().offset.get(), partition.leader_epoch.get());
    for (offset, epoch) in [(end, epoch), (100, epoch + 1), (100, epoch), (100, epoch)] {
        let (mut header, body) = it.world.batch_of(9, 100, b"schema");
        header.base_offset = crate::types::Offset::new(offset);
        header.leader_epoch = crate::types::LeaderEpoch::new(epoch);
        let reply = Reply::to_request(ShardId::FIRST, 0, 0);
        let batch = Batch { header: &header, body: &body, log_append_time: None };
        let request = AppendRequest::kept(AppendClass::Conditional, batch, &body, reply);
        let outcome = it.world.store.append(slot, &request, now);
        assert_eq!(outcome, Outcome::NoRoom);
    }
    it.hung = None;
    let (appended, refused): (Vec<_>, Vec<_>) = it.answers().into_iter().partition(Result::is_ok);
    assert_eq!((appended.len(), refused), (101, vec![Err(AppendError::LogEndMoved); 3]));
}

#[test]
fn a_slow_disk_refuses_nothing() {
    let mut it = TwoDisks::new();
    it.hung = Some(1);
    (0..200).for_each(|sequence| _ = it.produce(1, sequence));
    for _ in 0..15 {
        assert_eq!(it.wait(1), "");
        std::mem::take(&mut it.held).into_iter().for_each(|request| it.world.answer(request));
    }
    assert!(it.world.store.waiting_appends().1 > 0);
    it.hung = None;
    assert_eq!(it.answers(), (0..200).map(Ok).collect::<Vec<_>>());
}

#[test]
fn a_lane_whose_segments_hang_leaves_the_others_their_memory() {
    let mut it = TwoDisks::new();
    it.world.store.tails = Tails::new(128 * KIB);
    it.world.store.tails.share_among(2);
    it.stalled = Some(Owner::Log(it.slots[1]));
    (0..200).for_each(|sequence| _ = it.produce(1, sequence));
    assert!(!it.answers().is_empty());
    assert!(it.world.store.tail_bytes() <= 68 * KIB, "half of the memory, and one block");
    it.assert_works(0);
}

#[test]
fn a_partition_that_has_moved_to_a_hung_disk_keeps_no_file_of_its_old_lane() {
    let mut it = TwoDisks::new();
    it.produce(0, 0);
    it.world.store.want_move(it.world.store.partition(it.slots[0]).id, Some(OTHER_DISK));
    assert_eq!(it.answers(), [Ok(0)]);
    it.hung = Some(1);
    it.world.store.end_move(true, it.world.now);
    it.slots[0] = it.world.add_partition_in(Uuid::ZERO, 2, settings());
    it.assert_works(0);
}

#[test]
fn the_old_lane_keeps_a_moved_partition_until_both_slots_of_the_new_one_have_it() {
    let keeps = |bug| {
        let mut it = TwoDisks::new();
        it.produce(0, 0);
        it.world.store.want_move(it.world.store.partition(it.slots[0]).id, Some(OTHER_DISK));
        it.settle();
        crate::planted::plant(bug);
        it.world.store.end_move(true, it.world.now);
        crate::planted::plant(None);
        let record = it.world.store.table.record_of(it.slots[0]);
        (it.hung, it.stalled) = (Some(1), Some(Owner::Checkpoint));
        let mut kept = Vec::new();
        // Each step writes one slot of each lane.
        while kept.len() < 3 {
            it.world.store.out.want_checkpoint();
            it.settle();
            let is_slot = |it: &mut DiskRequest| matches!(it.op, DiskOp::WriteFile { .. });
            let mut requests: Vec<_> = it.held.extract_if(.., |it| !is_slot(it)).collect();
            if requests.is_empty() {
                requests = std::mem::take(&mut it.held);
                requests.sort_by_key(|it| !it.owner);
            }
            for request in requests {
                if let (Owner::Checkpoint, DiskOp::WriteFile { bytes, .. }) =
                    (Owner::decode(request.owner), &request.op)
                {
                    kept.push(bytes.windows(record.len()).any(|it| it == record));
                }
                it.world.answer(request);
            }
        }
        kept
    };
    assert_eq!(keeps(None), [true, true, false]);
    assert_eq!(keeps(Some(Bug::ForgetLeftPartition)), [false; 3]);
}

#[test]
fn a_lane_that_hangs_from_the_start_keeps_no_file_of_the_first_log() {
    let mut it = TwoDisks::recovered(TOTAL_BYTES);
    it.hung = Some(1);
    it.assert_works(0);
}

#[test]
fn a_lane_without_space_delays_no_deletion() {
    let mut it = TwoDisks::new();
    it.stalled = Some(LANE);
    it.produce(1, 0);
    it.settle();
    it.fail(DiskError::Full);
    let id = it.world.store.partition(it.slots[1]).id;
    it.world.store.remove(id, it.world.now);
    assert_eq!(it.answers(), [Err(AppendError::NotHere)]);
    assert!(!it.world.store.is_removing());
}

#[test]
fn a_lane_without_space_refuses_only_its_own_appends() {
    let mut it = TwoDisks::new();
    it.stalled = Some(LANE);
    it.produce(1, 0);
    it.settle();
    it.fail(DiskError::Full);
    // The release of the reserve allows one more attempt.
    it.settle();
    it.fail(DiskError::Full);
    assert_eq!(it.produce(1, 1), Outcome::Answered(Err(AppendError::StorageFull)));
    it.assert_works(0);
}

#[test]
fn a_disk_without_room_for_a_lane_uses_the_first_log() {
    let mut it = TwoDisks::recovered((3 << 20) + (256 << 10));
    it.produce(1, 0);
    assert_eq!(it.answers(), [Ok(0)]);
    assert_eq!(it.commits().len(), 1);
}

#[test]
fn a_lane_recycles_its_files_within_its_share_of_the_limit() {
    let mut it = TwoDisks::new();
    it.assert_works(1);
    let lane = it.world.store.wals().last().unwrap();
    assert!(lane.written().1 > 2 * WAL_BYTES_MAX && lane.total_bytes() < WAL_BYTES_MAX * 3 / 4);
}

#[test]
fn a_moved_partition_changes_to_the_log_of_its_new_disk() {
    let mut it = TwoDisks::new();
    for (disk, target) in [(0, OTHER_DISK), (1, Uuid::ZERO)] {
        let id = it.world.store.partition(it.slots[disk]).id;
        it.produce(disk, 0);
        it.settle();
        it.world.store.want_move(id, Some(target));
        it.settle();
        assert_eq!(it.world.store.undecided_move(), Some((id, target)));
        it.world.store.end_move(true, it.world.now);
        assert_eq!(it.answers(), [Ok(0)]);
        let before = it.commits();
        it.produce(disk, 1);
        assert_eq!(it.answers(), [Ok(1)]);
        let grown: Vec<_> =
            it.commits().iter().zip(before).map(|(now, then)| *now > then).collect();
        assert_eq!(grown, [disk == 1, disk == 0]);
    }
}
