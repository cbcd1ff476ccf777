//! The claims and outputs of the jobs.

use core::time::Duration;

use crate::partition::Producers;
use crate::store::jobs::compaction::Compactor;
use crate::store::jobs::deletion::Deletions;
use crate::store::jobs::moves::Moves;
use crate::store::jobs::removal::Removals;
use crate::store::jobs::retention::{Retention, find_expired};
use crate::store::jobs::scrubbing::Scrubber;
use crate::store::jobs::transfers::is_free_to_leave;
use crate::store::jobs::truncation::{TruncationWant, Truncations};
use crate::store::lane::LaneIndex;
use crate::store::output::JobOutput;
use crate::store::table::Claim;
use crate::store::{Deletion, Owner};
use crate::types::{Lsn, Now, Offset, Timestamp};
use crate::wal::EntryKind;

use super::{Inputs, OTHER_DIRECTORY, REPLY, SLOT};

#[test]
fn retention_visits_a_partition_when_due_and_expires_only_old_records() {
    let (mut it, mut retention) = (Inputs::new(), Retention::default());
    retention.begin(it.now.instant, it.config.retention_interval);
    retention.tick(it.now, &it.config, &it.table, &mut it.out);
    assert_eq!(retention.next_partition(), None);
    let later = Now::new(retention.deadline().unwrap(), Timestamp::new(30_000));
    retention.tick(later, &it.config, &it.table, &mut it.out);
    assert_eq!(retention.next_partition(), Some(it.id));
    it.add_segments(2);
    let cleanup = &mut it.table[SLOT].settings.cleanup;
    (cleanup.delete, cleanup.retention) = (true, Some(Duration::from_secs(10)));
    let start = |now| find_expired(&it.table[SLOT], now).0.map(|it| it.start_offset.get());
    assert_eq!([it.now, later].map(start), [None, Some(2)]);
}

#[test]
fn deletions_keep_their_claim_until_the_last_one_is_durable() {
    let (mut it, mut deletions) = (Inputs::new(), Deletions::default());
    for lsn in [1, 2] {
        deletions.logged(SLOT, Offset::ZERO, Lsn::new(lsn), Some(REPLY), &mut it.table);
    }
    assert_eq!(deletions.repeat(&it.table[SLOT], REPLY), Deletion::Pending);
    for (lsn, expected) in [(0, (0, true)), (1, (1, true)), (2, (3, false))] {
        deletions.committed(LaneIndex::FIRST, Lsn::new(lsn), &mut it.table, &mut it.out);
        assert_eq!((it.out.events().len(), it.table.has_claim(SLOT, Claim::LogStart)), expected);
    }
}

#[test]
fn compaction_gives_way_to_a_truncation_and_claims_the_segments() {
    let (mut it, mut compactor) = (Inputs::new(), Compactor::default());
    it.add_segments(3);
    it.table[SLOT].settings.cleanup.compact = true;
    for _ in 0..2 {
        it.table[SLOT].log.set_checkpointed(Offset::new(2), &mut it.out.queue(Owner::Log(SLOT)));
    }
    it.table[SLOT].claim(Claim::Truncation);
    compactor.begin_next(false, it.now, &it.config, &it.directories, &mut it.table, &mut it.out);
    assert_eq!(compactor.compacting(), None);
    it.table[SLOT].release(Claim::Truncation);
    compactor.begin_next(false, it.now, &it.config, &it.directories, &mut it.table, &mut it.out);
    assert!(it.table.has_claim(SLOT, Claim::Compaction));
}

#[test]
fn the_third_cold_read_of_one_offset_raises_a_suspicion_unless_scrubbing_is_off() {
    for bytes_per_second in [0, 1] {
        let (mut it, mut scrubber) = (Inputs::new(), Scrubber::default());
        scrubber.begin(it.now.instant, bytes_per_second, core::time::Duration::from_secs(1));
        for offset in [4, 4, 5, 5, 5] {
            assert!(!scrubber.is_repairing(it.id));
            scrubber.note_cold_read(SLOT, Offset::new(offset), &mut it.table);
        }
        assert_eq!(scrubber.is_repairing(it.id), bytes_per_second > 0);
    }
}

#[test]
fn a_move_that_has_waited_for_a_compaction_is_due_when_that_ends() {
    let (mut it, mut moves) = (Inputs::new(), Moves::new(1));
    it.table[SLOT].claim(Claim::Compaction);
    moves.want_move(it.id, Some(OTHER_DIRECTORY), &mut it.table, &mut it.out);
    moves.begin_move(it.now, &it.directories, &mut it.table, &mut it.out);
    assert!(!moves.is_running() && !moves.is_due(it.now.instant));
    it.table[SLOT].release(Claim::Compaction);
    assert!(moves.end_wait_for_compaction() && moves.is_due(it.now.instant));
    moves.begin_move(it.now, &it.directories, &mut it.table, &mut it.out);
    assert!(it.table.has_claim(SLOT, Claim::Move));
    assert!(!moves.end_wait_for_compaction());
}

#[test]
fn a_move_pauses_appends_until_either_decision() {
    for is_moved in [false, true] {
        let (mut it, mut moves) = (Inputs::new(), Moves::new(1));
        moves.want_move(it.id, Some(OTHER_DIRECTORY), &mut it.table, &mut it.out);
        moves.begin_move(it.now, &it.directories, &mut it.table, &mut it.out);
        moves.advance(it.now, &it.directories, &mut it.table, &mut it.out);
        assert_eq!(it.job_outputs(), [JobOutput::Copied(SLOT)]);
        assert!(
            !moves.copied(true, &mut it.table, &mut it.out),
            "it already logs to the first directory"
        );
        assert!(it.table.has_claim(SLOT, Claim::MoveEnd));
        moves.end_move(is_moved, it.now, &it.directories, &mut it.table, &mut it.out);
        assert_eq!(it.job_outputs().pop(), Some(JobOutput::MoveEnded(SLOT)));
        assert!(!it.table[SLOT].has_long_claim());
        assert_eq!(it.table[SLOT].log.log_directory().index, usize::from(is_moved));
    }
}

#[test]
fn a_truncation_changes_no_file_before_its_entry_is_durable() {
    let (mut it, mut truncations) = (Inputs::new(), Truncations::default());
    it.append(1);
    assert!(it.next_result().is_none());
    truncations.truncate(SLOT, Offset::new(9), &mut it.table);
    truncations.begin_anew(SLOT, Offset::new(9), Producers::default());
    assert_eq!(truncations.begin_next(), Some(SLOT));
    let durable = Some(Lsn::new(1));
    assert_eq!(
        truncations.advance(SLOT, durable, &mut it.table, &mut it.out),
        Some(TruncationWant::Segments)
    );
    assert!(truncations.claim_segments(SLOT, it.now, &mut it.table));
    assert_eq!(truncations.advance(SLOT, None, &mut it.table, &mut it.out), None);
    assert_eq!(
        truncations.advance(SLOT, durable, &mut it.table, &mut it.out),
        Some(TruncationWant::SealLog)
    );
    it.seal();
    assert!(matches!(
        truncations.advance(SLOT, durable, &mut it.table, &mut it.out),
        Some(TruncationWant::LogEntry(_))
    ));
    assert_eq!(
        truncations.apply(SLOT, it.now, it.tails.chunks_mut(), &mut it.table, &mut it.out),
        EntryKind::Truncate
    );
    truncations.logged(SLOT, Lsn::new(2));
    for (lsn, requests) in [(1, 0), (2, 1)] {
        truncations.advance(SLOT, Some(Lsn::new(lsn)), &mut it.table, &mut it.out);
        assert_eq!(it.out.requests().len(), requests);
    }
}

#[test]
fn a_stray_stays_on_its_shard_until_it_is_sealed() {
    let (mut it, mut removals) = (Inputs::new(), Removals::default());
    it.append(1);
    removals.seal(&mut it.table[SLOT]);
    removals.continue_sealing(|_| false, &mut it.table, &mut it.out);
    assert_eq!(it.job_outputs()[0], JobOutput::SealLog(SLOT));
    assert!(removals.is_removing() && !is_free_to_leave(&it.table[SLOT]));
    it.seal();
    removals.continue_sealing(|_| false, &mut it.table, &mut it.out);
    assert!(!removals.is_removing() && is_free_to_leave(&it.table[SLOT]));
}
