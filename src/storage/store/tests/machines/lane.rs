//! Commits, bypassed appends, checkpoints and the queue for room.

use crate::store::lane::{Committer, Lack, LaneIndex, PendingBatch};
use crate::store::{Owner, StoreEvent};
use crate::types::ShardId;

use super::{Inputs, KIB, SLOT};

fn opened() -> (Inputs, Committer) {
    let mut it = Inputs::new();
    let mut committer = Committer::new(&it.config);
    committer.lanes_mut().create_first(&mut it.out);
    settle(&mut it, &mut committer);
    (it, committer)
}

/// Completes all requests, but begins no commit.
fn settle(it: &mut Inputs, committer: &mut Committer) {
    while let Some((owner, token, result)) = it.next_result() {
        if owner == Owner::Checkpoint {
            committer
                .checkpoint_completed(token, result, it.now, it.is_stopping, &it.table, &mut it.out)
                .unwrap();
        } else {
            committer
                .wal_completed(
                    LaneIndex::FIRST,
                    token,
                    result,
                    it.now.instant,
                    &it.config,
                    &mut it.out,
                )
                .unwrap();
        }
    }
}

/// Runs a commit. Returns the end offset of the next append that is durable.
fn commit(it: &mut Inputs, committer: &mut Committer) -> Option<i64> {
    committer.begin_commits(
        it.now,
        it.is_stopping,
        &it.config,
        &it.directories,
        &mut it.table,
        &mut it.out,
    );
    assert!(committer.lanes_mut()[LaneIndex::FIRST].next_durable().is_none());
    settle(it, committer);
    committer.lanes_mut()[LaneIndex::FIRST].next_durable().map(|it| it.end.offset.get())
}

fn append(it: &mut Inputs, committer: &mut Committer, bypasses: bool) {
    let (prepared, body) = it.batch(5 * KIB);
    committer.log_append(
        SLOT,
        &prepared,
        (&prepared.header.encode(), &body),
        bypasses,
        &mut it.table,
    );
    it.append(5 * KIB);
    let (bytes, end) = (prepared.header.total_bytes(), it.table[SLOT].end());
    let batch = PendingBatch { place: prepared.place, bytes, end, answer: None };
    committer.await_durable(SLOT, LaneIndex::FIRST, batch, bypasses, false);
}

/// Advances the checkpoint as far as it gets without a commit.
fn advance(it: &mut Inputs, committer: &mut Committer) {
    for _ in 0..3 {
        committer.advance_checkpoint(it.is_stopping, &it.directories, &mut it.table, &mut it.out);
        settle(it, committer);
    }
}

#[test]
fn a_bypassed_append_is_durable_after_its_segment_and_a_later_commit() {
    let (mut it, mut committer) = opened();
    append(&mut it, &mut committer, false);
    assert_eq!(commit(&mut it, &mut committer), Some(1));
    append(&mut it, &mut committer, true);
    for durable in [None, Some(2)] {
        committer.continue_bypass(None, &it.config, &it.directories, &mut it.table, &mut it.out);
        assert_eq!(commit(&mut it, &mut committer), durable);
    }
}

#[test]
fn a_checkpoint_waits_for_the_entries_that_it_relies_on() {
    let (mut it, mut committer) = opened();
    append(&mut it, &mut committer, false);
    committer.begin_checkpoint(it.now, &mut it.table, &mut it.out);
    advance(&mut it, &mut committer);
    assert!(!committer.checkpointer().is_idle());
    commit(&mut it, &mut committer);
    advance(&mut it, &mut committer);
    assert!(matches!(it.out.events()[..], [StoreEvent::Drained]));
}

#[test]
fn the_source_of_an_arrival_is_released_once_both_checkpoint_files_have_it() {
    let (mut it, mut committer) = opened();
    committer.arrive(SLOT, ShardId::FIRST, &mut it.table, &mut it.out);
    for is_released in [false, true] {
        assert!(it.out.wants_checkpoint());
        committer.begin_checkpoint(it.now, &mut it.table, &mut it.out);
        advance(&mut it, &mut committer);
        let last = it.out.events().pop();
        assert_eq!(matches!(last, Some(StoreEvent::TransferDurable(..))), is_released);
    }
}

#[test]
fn a_request_does_not_overtake_a_deferred_one() {
    let (mut it, mut committer) = opened();
    let admission = committer.admission_mut();
    assert!(
        !admission.admit_request(Some(Lack::Memory), KIB, &mut it.out) && it.out.wants_checkpoint()
    );
    assert!(!admission.admit_request(None, 1, &mut it.out));
    let queued = admission.begin_retry();
    admission.end_retry(queued, &mut it.out);
    assert!(matches!(it.out.events()[..], [StoreEvent::Room]));
    assert!(admission.admit_request(None, 1, &mut it.out));
}
