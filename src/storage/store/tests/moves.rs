//! Moves between log directories, interrupted at each of their steps.

use super::*;
use crate::io::{BLOCK_BYTES, OpenMode};

/// Upper bound for the disk requests of a complete copy.
const STEPS_MAX: usize = 100;

struct Move {
    world: World,
    slot: u32,
    id: TopicPartition,
    target: LogDirectory,
    events: Vec<StoreEvent>,
}

impl Move {
    /// A partition with a few records that is to move from the first log directory to the second.
    fn begun() -> Self {
        Self::begun_on(false)
    }

    fn begun_on(has_two_devices: bool) -> Self {
        let mut world = World { has_two_devices, ..World::new_store() };
        let id = Uuid::from_halves(0, 7);
        let target = LogDirectory { index: 1, id, path: FileName::new("b") };
        world.store.open(world.now, vec![LogDirectory::only("data"), target.clone()]);
        world.store.recover(&mut Recovery::new(Vec::new(), 0)).unwrap();
        world.settle();
        world.store.recovered(&[]);
        let slot = world.add_partition();
        for sequence in 0..3 {
            assert_eq!(world.append(slot, sequence), Outcome::Pending);
        }
        world.settle();
        let id = world.store.partition(slot).id;
        world.store.want_move(id, Some(target.id));
        Self { world, slot, id, target, events: Vec::new() }
    }

    /// Like [`Move::begun`], with `batches` batches of 30 KiB in one segment.
    fn of_large_segment(batches: i32, has_two_devices: bool) -> Self {
        let mut it = Self::begun_on(has_two_devices);
        it.world.store.want_move(it.id, None);
        it.world.store.partition_mut(it.slot).settings.log.segment_bytes = 1 << 30;
        for sequence in 3..batches {
            it.world.append_with_patience(it.slot, sequence, 30 * KIB).unwrap();
            it.world.settle();
        }
        it.world.store.want_move(it.id, Some(it.target.id));
        it
    }

    /// Runs one turn, answers all other requests, and returns those of the copy.
    fn take_turn(&mut self) -> Vec<DiskRequest> {
        let mut requests = Vec::new();
        self.world.store.tick(self.world.now);
        self.world.store.end_turn(self.world.now);
        self.world.store.take_requests(&mut requests);
        let (of_copy, others): (_, Vec<_>) =
            requests.into_iter().partition(|it| matches!(Owner::decode(it.owner), Owner::Move(_)));
        others.into_iter().for_each(|request| self.world.answer(request));
        of_copy
    }

    /// Runs the copy until a write and a read are in flight together, and returns them.
    fn run_until_overlap(&mut self) -> Vec<DiskRequest> {
        for _ in 0..1000 {
            let requests = self.take_turn();
            if is_write_and_read(&requests) {
                return requests;
            }
            requests.into_iter().for_each(|request| self.world.answer(request));
        }
        panic!("no write and read overlap");
    }

    /// Completes `steps` of the copy's requests, then fails one with `error`, if given. Returns
    /// whether the copy made that many requests.
    fn go_on(&mut self, steps: usize, mut error: Option<DiskError>) -> bool {
        let (mut left, mut held) = (steps, Vec::new());
        loop {
            let World { store, disk, now, .. } = &mut self.world;
            store.tick(*now);
            store.end_turn(*now);
            self.events.append(store.events());
            let mut requests = std::mem::take(&mut held);
            store.take_requests(&mut requests);
            let is_copy =
                |request: &DiskRequest| matches!(Owner::decode(request.owner), Owner::Move(_));
            if requests.iter().all(is_copy) && left == 0 && error.is_none() {
                // Leave this request pending until after the test's next action.
                let is_asking = !requests.is_empty();
                store.out.requests().extend(requests);
                return is_asking;
            }
            if requests.is_empty() {
                return false;
            }
            for request in requests {
                let is_copy = is_copy(&request);
                if is_copy && left == 0 && error.is_none() {
                    held.push(request);
                    continue;
                }
                let fails = is_copy && left == 0;
                left -= usize::from(is_copy && left > 0);
                let DiskRequest { owner, token, op } = request;
                let answer = if fails { Err(error.take().unwrap()) } else { disk.answer(op) };
                store.completed(Owner::decode(owner), token, answer, *now).unwrap();
            }
        }
    }

    /// Asserts that the partition takes appends, and that its files are only in `directory`.
    fn assert_in(&mut self, directory: &str) {
        self.go_on(STEPS_MAX, None);
        let lengths = &self.world.disk.lengths;
        let mut files = lengths.keys().filter(|path| path.contains("/t-0"));
        assert!(files.all(|path| path.starts_with(directory)), "{lengths:?}");
        assert_eq!(self.world.append(self.slot, 3), Outcome::Pending);
        self.go_on(STEPS_MAX, None);
        assert_eq!(&**self.world.store.partition(self.slot).log.directory(), directory);
        assert_eq!(self.world.store.partition(self.slot).high_watermark().offset.get(), 4);
    }

    fn has(&self, is_it: impl Fn(&StoreEvent) -> bool) -> bool {
        self.events.iter().any(is_it)
    }
}

#[test]
fn appends_wait_until_the_metadata_decide_where_a_partition_is() {
    for is_moved in [true, false] {
        let mut it = Move::begun();
        it.go_on(STEPS_MAX, None);
        assert_eq!(it.world.store.undecided_move(), Some((it.id, it.target.id)));
        assert!(it.has(|event| matches!(event, StoreEvent::Copied(..))));
        assert_eq!(it.world.append(it.slot, 3), Outcome::NoRoom);
        let now = it.world.now;
        it.world.store.end_move(is_moved, now);
        it.world.store.want_move(it.id, None);
        it.assert_in(if is_moved { "b/t-0" } else { "data/t-0" });
    }
}

#[test]
fn a_move_may_be_ended_at_each_step() {
    let mut steps = 0;
    loop {
        let mut it = Move::begun();
        let goes_on = it.go_on(steps, None);
        it.world.store.want_move(it.id, None);
        it.assert_in("data/t-0");
        if !goes_on {
            break;
        }
        steps += 1;
    }
    assert!(steps > 10, "{steps}");
}

#[test]
fn a_directory_that_fails_or_is_full_keeps_nothing_from_where_it_is() {
    for (error, fails) in [(DiskError::Full, false), (DiskError::Other(5), true)] {
        let mut steps = 0;
        loop {
            let mut it = Move::begun();
            it.go_on(steps, Some(error));
            if it.world.store.undecided_move().is_some() {
                break;
            }
            assert!(it.has(|event| matches!(event, StoreEvent::Log(Event::NotMoved { .. }))));
            let is_offline = it.world.store.log_directory(it.target.id).is_none();
            assert!(!is_offline || fails, "{steps}");
            assert_eq!(it.world.append(it.slot, 3), Outcome::Pending, "{steps}");
            // The move is retried if the target is still online.
            it.world.now.instant = it.world.now.instant.after(Duration::from_secs(6));
            it.go_on(STEPS_MAX, None);
            assert_eq!(it.world.store.undecided_move().is_none(), is_offline, "{steps}");
            steps += 1;
        }
        assert!(steps > 10, "{steps}");
    }
}

#[test]
fn the_old_files_stay_where_the_new_directory_has_failed_meanwhile() {
    let mut it = Move::begun();
    it.go_on(STEPS_MAX, None);
    let now = it.world.now;
    it.world.store.set_offline(it.target.id, now);
    it.world.store.end_move(true, now);
    it.go_on(STEPS_MAX, None);
    assert_eq!(it.world.store.slot(it.id), None);
    let lengths = &it.world.disk.lengths;
    assert!(lengths.keys().any(|path| path.starts_with("data/t-0/")), "{lengths:?}");
}

#[test]
fn a_copy_does_not_fill_its_device() {
    let mut it = Move::begun();
    it.world.store.directories.end_active(
        it.slot,
        &mut it.world.store.table,
        &mut it.world.store.out,
    );
    assert!(it.go_on(1, None));
    it.world.disk.free.free_bytes = 0;
    it.world.now.instant = it.world.now.instant.after(Duration::from_secs(1));
    it.go_on(STEPS_MAX, None);
    assert!(it.has(|event| matches!(event, StoreEvent::Log(Event::NotMoved { .. }))));
    assert_eq!(it.world.store.undecided_move(), None);
}

#[test]
fn a_new_rate_is_for_what_is_copied_from_then_on() {
    let mut it = Move::begun();
    it.world.store.directories.end_active(
        it.slot,
        &mut it.world.store.table,
        &mut it.world.store.out,
    );
    while it.world.store.moved(it.id).is_none_or(|(bytes, _)| bytes == 0) {
        assert!(it.go_on(1, None));
    }
    it.world.store.set_move_rate(1);
    assert!(it.go_on(1, None));
}

#[test]
fn a_large_segment_is_synced_in_steps_while_it_is_copied() {
    for has_two_devices in [false, true] {
        let mut it = Move::of_large_segment(200, has_two_devices);
        let (mut written, mut unsynced) = (0, 0);
        for _ in 0..1000 {
            for request in it.take_turn() {
                match &request.op {
                    DiskOp::Write { bytes, .. } => {
                        (written, unsynced) = (written + bytes.len(), unsynced + bytes.len());
                    }
                    DiskOp::Sync { .. } => unsynced = 0,
                    _ => {}
                }
                assert!(unsynced <= 1 << 20, "{unsynced}");
                it.world.answer(request);
            }
        }
        assert!(written > 197 * 30 * KIB && unsynced == 0, "{written}, {unsynced}");
        assert_eq!(it.world.store.undecided_move(), Some((it.id, it.target.id)));
    }
}

#[test]
fn a_copy_is_direct_and_reads_ahead_only_between_two_devices() {
    for has_two_devices in [false, true] {
        let mut it = Move::of_large_segment(50, has_two_devices);
        let mut overlaps = 0;
        for _ in 0..1000 {
            let requests = it.take_turn();
            assert!(requests.len() <= 1 + usize::from(has_two_devices), "{requests:?}");
            overlaps += usize::from(is_write_and_read(&requests));
            for request in requests {
                if let DiskOp::Open { mode, create, .. } = request.op {
                    assert_eq!(
                        mode,
                        if create { OpenMode::Direct } else { OpenMode::DirectReadOnly }
                    );
                }
                it.world.answer(request);
            }
        }
        assert_eq!(overlaps >= 4, has_two_devices, "{overlaps}");
        let length = |parent: &str| it.world.disk.lengths[&format!("{parent}/t-0/{:020}.log", 0)];
        assert!(!length("data").is_multiple_of(BLOCK_BYTES as u64));
        assert_eq!(length("b"), length("data"), "the padding of the last block is removed");
    }
}

#[test]
fn an_abandoned_copy_is_removed_after_both_of_its_requests() {
    for first in 0..2 {
        let mut it = Move::of_large_segment(50, true);
        let mut requests = it.run_until_overlap();
        it.world.store.want_move(it.id, None);
        for (at, is_left) in [(first, true), (0, false)] {
            it.world.answer(requests.remove(at));
            it.world.settle();
            assert_eq!(it.world.disk.lengths.keys().any(|path| path.starts_with("b/t-0")), is_left);
        }
    }
}

#[test]
fn a_full_target_or_unreadable_source_ends_a_copy_that_has_two_requests() {
    for (failing, error) in [(0, DiskError::Full), (1, DiskError::Other(5))] {
        let mut it = Move::of_large_segment(50, true);
        let mut requests = it.run_until_overlap();
        let DiskRequest { owner, token, .. } = requests.remove(failing);
        it.world.store.completed(Owner::decode(owner), token, Err(error), it.world.now).unwrap();
        it.world.answer(requests.remove(0));
        it.go_on(STEPS_MAX, None);
        assert!(it.has(|event| matches!(event, StoreEvent::Log(Event::NotMoved { .. }))));
        assert!(!it.world.disk.lengths.keys().any(|path| path.starts_with("b/t-0")));
        it.world.append_with_patience(it.slot, 50, KIB).unwrap();
        it.world.now.instant = it.world.now.instant.after(Duration::from_secs(6));
        for _ in 0..1000 {
            it.take_turn().into_iter().for_each(|request| it.world.answer(request));
        }
        assert_eq!(it.world.store.undecided_move(), Some((it.id, it.target.id)), "it is retried");
    }
}

fn is_write_and_read(requests: &[DiskRequest]) -> bool {
    matches!(requests, [one, other]
        if matches!((&one.op, &other.op), (DiskOp::Write { .. }, DiskOp::Read { .. })))
}
