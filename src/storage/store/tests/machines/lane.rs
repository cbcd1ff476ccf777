//! Commits, deferred appends, checkpoints and the queue for room.

use crate::store::append::AppendClass;
use crate::store::lane::{Lack, LaneIndex, PendingBatch, ReserveKind};
use crate::store::lanes::Lanes;
use crate::store::{Owner, StoreEvent};
use crate::types::ShardId;

use super::{Inputs, KIB, SLOT};

fn opened() -> (Inputs, Lanes) {
    let mut it = Inputs::new();
    let mut lanes = Lanes::new(&it.config);
    lanes[LaneIndex::FIRST].wal_mut().create(&mut LaneIndex::FIRST.queue(&mut it.out));
    settle(&mut it, &mut lanes);
    (it, lanes)
}

/// Completes all requests, but begins no commit.
fn settle(it: &mut Inputs, lanes: &mut Lanes) {
    while let Some((owner, token, result)) = it.next_result() {
        let Inputs { table, out, now, is_stopping, .. } = it;
        if owner == Owner::Checkpoint {
            lanes
                .checkpoint_completed(
                    LaneIndex::FIRST,
                    (token, result),
                    *now,
                    *is_stopping,
                    table,
                    out,
                )
                .unwrap();
        } else {
            let lane = LaneIndex::of(owner);
            lanes[lane].completed(token, result, now.instant, out).unwrap();
        }
    }
}

/// Runs a commit. Returns the end offset of the next append that is durable.
fn commit(it: &mut Inputs, lanes: &mut Lanes) -> Option<i64> {
    lanes.begin_commits(it.now, it.is_stopping, &mut it.out);
    assert!(lanes[LaneIndex::FIRST].next_durable().is_none());
    settle(it, lanes);
    lanes[LaneIndex::FIRST].next_durable().map(|it| it.end.offset.get())
}

fn append(it: &mut Inputs, lanes: &mut Lanes, defers: bool) {
    let (prepared, body) = it.batch(5 * KIB);
    let lane = &mut lanes[LaneIndex::FIRST];
    lane.append(SLOT, &prepared, (&prepared.header.encode(), &body), defers, &mut it.table);
    it.append(5 * KIB);
    let (bytes, end) = (prepared.header.total_bytes(), it.table[SLOT].end());
    let batch = PendingBatch { place: prepared.place, bytes, end, answer: None };
    lane.await_durable(
        (SLOT, &it.table[SLOT]),
        batch,
        Some((&prepared.header, &body)),
        defers,
        None,
    );
}

/// Advances the checkpoint as far as it gets without a commit.
fn advance(it: &mut Inputs, lanes: &mut Lanes) {
    for _ in 0..3 {
        lanes.advance_checkpoint(LaneIndex::FIRST, &it.directories, &mut it.table, &mut it.out);
        settle(it, lanes);
    }
}

#[test]
fn a_deferred_append_is_durable_after_its_segment_and_a_later_commit() {
    let (mut it, mut lanes) = opened();
    append(&mut it, &mut lanes, false);
    assert_eq!(commit(&mut it, &mut lanes), Some(1));
    append(&mut it, &mut lanes, true);
    for durable in [None, None, Some(2)] {
        lanes.continue_rounds(
            it.now.instant,
            false,
            &it.config,
            &it.directories,
            &mut it.table,
            &mut it.out,
        );
        assert_eq!(commit(&mut it, &mut lanes), durable);
    }
}

#[test]
fn a_checkpoint_waits_for_the_entries_that_it_relies_on() {
    let (mut it, mut lanes) = opened();
    append(&mut it, &mut lanes, false);
    lanes.begin_checkpoint(LaneIndex::FIRST, it.now, &mut it.table, &mut it.out);
    advance(&mut it, &mut lanes);
    assert!(!lanes[LaneIndex::FIRST].checkpoints().is_idle());
    commit(&mut it, &mut lanes);
    advance(&mut it, &mut lanes);
    assert!(matches!(it.out.events()[..], [StoreEvent::Drained]));
}

#[test]
fn the_source_of_an_arrival_is_released_once_both_checkpoint_files_have_it() {
    let (mut it, mut lanes) = opened();
    lanes.arrive(SLOT, ShardId::FIRST, &mut it.table, &mut it.out);
    for is_released in [false, true] {
        assert!(lanes[LaneIndex::FIRST].checkpoints_mut().take_want());
        lanes.begin_checkpoint(LaneIndex::FIRST, it.now, &mut it.table, &mut it.out);
        advance(&mut it, &mut lanes);
        let last = it.out.events().pop();
        assert_eq!(matches!(last, Some(StoreEvent::TransferDurable(..))), is_released);
    }
}

#[test]
fn a_request_does_not_overtake_a_deferred_one() {
    let (mut it, mut lanes) = opened();
    assert!(
        !lanes[LaneIndex::FIRST].admit_request(Some(Lack::Memory), KIB, &mut it.out)
            && it.out.wants_checkpoint()
    );
    assert!(!lanes[LaneIndex::FIRST].admit_request(None, 1, &mut it.out));
    let queued = lanes[LaneIndex::FIRST].admission_mut().begin_retry();
    lanes[LaneIndex::FIRST].admission_mut().end_retry(queued, &mut it.out);
    assert!(matches!(it.out.events()[..], [StoreEvent::Room]));
    assert!(lanes[LaneIndex::FIRST].admit_request(None, 1, &mut it.out));
}

#[test]
fn an_append_needs_memory_and_log_room_unless_it_is_deferred() {
    let (Inputs { directories, table, out, .. }, lanes) = &mut opened();
    let mut admit = |bytes, defers, has_memory| {
        let fits = lanes[LaneIndex::FIRST].admit(
            (SLOT, bytes),
            defers,
            |_| has_memory,
            directories,
            table,
            out,
        );
        (fits, lanes[LaneIndex::FIRST].admission().lack())
    };
    assert_eq!([admit(KIB, false, true), admit(200 * KIB, true, true)], [(true, None); 2]);
    assert_eq!(admit(200 * KIB, false, false), (false, Some(Lack::Checkpoint)));
    assert_eq!(admit(KIB, false, false), (false, Some(Lack::Memory)));
}

#[test]
fn a_full_device_takes_only_decisions_and_internal_records_that_have_memory() {
    let (mut it, mut lanes) = opened();
    let header = it.batch(KIB).0.header;
    let mut choose = |class, is_internal, has_memory| {
        it.table[SLOT].settings.is_internal = is_internal;
        lanes[LaneIndex::FIRST].choose_reserve(&class, SLOT, &header, |_| has_memory, &mut it.table)
    };
    assert_eq!(choose(AppendClass::Ordinary, false, true), None);
    assert_eq!(choose(AppendClass::Decision, false, false), Some(ReserveKind::Log));
    assert_eq!(choose(AppendClass::Ordinary, true, true), Some(ReserveKind::Device));
    assert_eq!(choose(AppendClass::Ordinary, true, false), None);
}
