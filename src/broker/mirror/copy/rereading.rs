//! Reads more of the source than the last copied batch, where that batch cannot answer a question.
//!
//! A *search* is part of one check. If compaction has left no common record in the last batch, it
//! compares the two logs in windows of growing size, back from the end, until one has such a record.
//!
//! A [`GapProof`] follows a check that has passed, and continues after each further one. Its keys take
//! memory, so the partitions of a copier take turns: one proves, and the others wait.

use core::ops::Range;
use core::time::Duration;
use std::collections::BTreeMap;

use super::batches::{
    BatchQuestion, Likeness, SourceBatches, intact_slice, plausible_slice, valid_offset,
};
use super::partition::{CheckStep, CopyStage, PartitionCopy, Setback};
use super::proof::{GapProof, ProofPhase};
use super::{CopyHost, CopyShare, LocalLog, MirrorCopier};
use crate::config::StopCause;
use crate::record::BatchHeader;
use crate::types::{Instant, NodeId, Offset, TopicPartition};

/// The offsets in the first window of a search.
const FIRST_WINDOW: i64 = 64;
/// Most searches end in their first window, and a larger fetch would only bring uncopied records.
const SEARCH_FETCH_BYTES: usize = 64 << 10;
/// The keys of the running proof take this part of the memory, and so do all lists of tombstones.
const PROOF_SHARE: usize = 4;
/// A list may have this size even if the other lists have used up their part.
const LIST_BYTES_MIN: usize = 24 << 10;
/// A proof that cannot read for this long loses its turn and its progress, if another one waits.
const TURN_PATIENCE: Duration = Duration::from_secs(60);

pub(super) const UNREADABLE: Setback = Setback::Local("its batches here cannot be read");

#[derive(Debug)]
struct RecordSearch {
    window: Range<Offset>,
    position: Offset,
    likeness: Likeness,
}

/// What the copier does next.
#[derive(Clone, Copy, Debug)]
pub(super) enum RereadStep {
    Fetch(CheckStep),
    /// Waits for the inspection with this token.
    Compare(u64),
    Searched(Likeness),
    Proven,
    /// The copy needs a tombstone or a marker that the source may have dropped.
    Disproven,
    Retry(Setback),
}

/// The search and the proof of one partition. While a search runs, the proof waits.
#[derive(Debug, Default)]
pub(super) struct Rereader {
    /// The offsets that both logs had at the last check.
    shared: Range<Offset>,
    search: Option<RecordSearch>,
    /// Set while a proof is wanted or kept. Each replica of the source compacts by itself, so the
    /// proof holds only for this leader.
    proof_leader: Option<NodeId>,
    /// `None` until the partition has its turn, and while a job has the proof.
    proof: Option<Box<GapProof>>,
}

impl Rereader {
    pub(super) fn want_proof(&mut self, leader: NodeId) {
        (self.proof_leader, self.proof) = (Some(leader), None);
    }

    pub(super) fn forget_proof(&mut self) {
        (self.proof_leader, self.proof) = (None, None);
    }

    /// Takes the ranges that a check has found.
    pub(super) fn begin_check(&mut self, leader: NodeId, log: &LocalLog, source_start: Offset) {
        (self.shared, self.search) = (log.start.max(source_start)..log.end, None);
        let is_same_leader = self.proof_leader == Some(leader);
        match self.proof.as_deref_mut() {
            Some(proof) if proof.phase == ProofPhase::Proven => {
                if !is_same_leader || proof.tombstones.end() <= log.end {
                    self.forget_proof();
                }
            }
            Some(proof) if is_same_leader && proof.log_end() == log.end => {
                proof.follow_start(self.shared.start)
            }
            _ if self.proof_leader.is_some() => self.want_proof(leader),
            _ => {}
        }
    }

    /// Returns whether a search has begun. Each check has at most one.
    pub(super) fn begin_search(&mut self) -> bool {
        let Range { start, end } = self.shared;
        let begins = start < end && self.search.is_none();
        if begins {
            let position = end.plus(-FIRST_WINDOW).max(start);
            let (window, likeness) = (position..end, Likeness::Unknown);
            self.search = Some(RecordSearch { window, position, likeness });
        }
        begins
    }

    /// Ends a check that has passed. Returns the next step of a proof that has to go on.
    pub(super) fn end_check(&mut self) -> Option<RereadStep> {
        self.search = None;
        self.is_proving().then(|| self.proof_step())
    }

    pub(super) fn is_proving(&self) -> bool {
        self.proof_leader.is_some() && !self.has_proven_gaps()
    }

    /// The offset and the size of the next fetch.
    pub(super) fn fetch_limits(&self, bytes_max: usize) -> (Offset, usize) {
        match (&self.search, &self.proof) {
            (Some(search), _) => (search.position, SEARCH_FETCH_BYTES.min(bytes_max)),
            (None, Some(proof)) => (proof.position(), bytes_max),
            (None, None) => unreachable!("nothing is read again"),
        }
    }

    /// Takes the records of a fetch. With `may_be_empty`, compaction can have removed all later ones.
    pub(super) fn fetched(
        &mut self,
        id: TopicPartition,
        (records, may_be_empty): (&[u8], bool),
        high_watermark: Offset,
        host: &mut dyn CopyHost,
    ) -> RereadStep {
        let position = self.fetch_limits(0).0;
        let is_new = |last: &BatchHeader| {
            valid_offset(last.next_offset().get()).is_some_and(|end| end > position)
        };
        let plausible = plausible_slice(records, position, high_watermark);
        let batches = match intact_slice(plausible, usize::MAX).filter(|slice| is_new(&slice.1)) {
            Some((bytes, _)) => &records[..bytes],
            None if records.is_empty() && may_be_empty => records,
            None => return RereadStep::Retry(Setback::Malformed),
        };
        let (offset, question) = match (&mut self.search, self.proof.as_deref_mut()) {
            (Some(search), _) => {
                let end = search.window.end;
                let first = BatchHeader::decode(batches).map_or(end, |it| it.base_offset);
                search.position = search.position.max(first);
                if search.position >= end {
                    return self.search_step();
                }
                (search.position, BatchQuestion::Range(search.position..end))
            }
            (None, Some(proof)) if !batches.is_empty() => {
                proof.source_end = proof.source_end.max(high_watermark);
                let offset = proof.local_offset();
                (offset, BatchQuestion::Proof(self.proof.take().expect("it has matched")))
            }
            (None, Some(proof)) if position > proof.log_end() => {
                proof.reach_end();
                return self.proof_step();
            }
            // The batch after the first gap lies ahead.
            (None, _) => return RereadStep::Retry(Setback::Malformed),
        };
        let theirs = SourceBatches { bytes: batches.to_vec(), question };
        RereadStep::Compare(host.inspect(id, offset, Some(theirs)))
    }

    /// Takes a comparison of the search, which has reached `end`.
    pub(super) fn searched(&mut self, likeness: Likeness, end: Offset) -> RereadStep {
        let search = self.search.as_mut().expect("it has asked for the comparison");
        match likeness {
            Likeness::Different => {
                return RereadStep::Retry(Setback::Suspected(StopCause::Diverged));
            }
            _ if end <= search.position => return RereadStep::Retry(UNREADABLE),
            Likeness::Same => search.likeness = likeness,
            Likeness::Unknown => {}
        }
        search.position = end;
        self.search_step()
    }

    /// Moves to the next window if the current one is read.
    fn search_step(&mut self) -> RereadStep {
        let Range { start, end } = self.shared;
        let search = self.search.as_mut().expect("a search runs");
        while search.position >= search.window.end {
            let until = search.window.start;
            if search.likeness == Likeness::Same || until == start {
                return RereadStep::Searched(search.likeness);
            }
            search.position = until.plus(until.get() - end.get()).max(start);
            search.window = search.position..until;
        }
        RereadStep::Fetch(CheckStep::Reread)
    }

    /// Takes the proof back from its job. `likeness` is `None` if the copy could not be read.
    pub(super) fn proof_returned(
        &mut self,
        proof: Box<GapProof>,
        likeness: Option<Likeness>,
    ) -> RereadStep {
        self.proof = Some(proof);
        match likeness {
            None => RereadStep::Retry(UNREADABLE),
            Some(Likeness::Different) => RereadStep::Retry(Setback::Suspected(StopCause::Diverged)),
            Some(_) => self.proof_step(),
        }
    }

    fn proof_step(&mut self) -> RereadStep {
        match self.proof.as_ref().map(|proof| proof.phase) {
            Some(ProofPhase::Proven) => RereadStep::Proven,
            Some(ProofPhase::Disproven) => {
                self.proof = None;
                RereadStep::Disproven
            }
            _ => RereadStep::Fetch(CheckStep::Prove),
        }
    }

    /// Whether [`Rereader::pass_gaps`] decides about gaps, instead of the copy's lag.
    pub(super) fn has_proven_gaps(&self) -> bool {
        self.proof.as_ref().is_some_and(|proof| proof.phase == ProofPhase::Proven)
    }

    /// Shortens a `slice` of batches for a log that ends at `end`, so that it has only proven gaps.
    pub(super) fn pass_gaps(
        &mut self,
        end: Offset,
        batches: &[u8],
        slice: (usize, BatchHeader),
    ) -> Option<(usize, BatchHeader)> {
        match self.proof.as_mut().filter(|proof| proof.phase == ProofPhase::Proven) {
            Some(proof) => proof.tombstones.pass(end, &batches[..slice.0]),
            None => Some(slice),
        }
    }
}

/// The partition that has the turn to prove, and when its proof last made progress.
#[derive(Debug, Default)]
pub(super) struct ProofTurn(pub(super) Option<(TopicPartition, Instant)>);

impl ProofTurn {
    /// The partition that has the turn, unless it has finished or stalled.
    pub(super) fn prover(
        &self,
        partitions: &BTreeMap<TopicPartition, PartitionCopy>,
        now: Instant,
    ) -> Option<TopicPartition> {
        let (id, read_at) = self.0?;
        let copy = partitions.get(&id).filter(|copy| copy.rereader.is_proving())?;
        let keeps_turn = match copy.stage {
            CopyStage::Checking(CheckStep::Prove) | CopyStage::Comparing => true,
            CopyStage::Stopping(_) => false,
            _ => now.since(read_at) < TURN_PATIENCE,
        };
        keeps_turn.then_some(id)
    }
}

impl MirrorCopier {
    /// Gives `id` the turn and begins its proof, unless that runs. Returns `false` if the partition
    /// has to be checked again.
    pub(super) fn take_proof_turn(
        &mut self,
        id: TopicPartition,
        share: &CopyShare,
        host: &mut dyn CopyHost,
    ) -> bool {
        if self.copy(id).rereader.proof.is_some() {
            return true;
        }
        let before = self.proof_turn.0.replace((id, self.now.instant));
        if let Some(stalled) = before.and_then(|turn| self.partitions.get_mut(&turn.0)) {
            stalled.rereader.proof.take_if(|proof| proof.phase != ProofPhase::Proven);
        }
        let Some(log) = self.settled_log(id, host) else { return false };
        let proofs = self.partitions.values().filter_map(|copy| copy.rereader.proof.as_ref());
        let listed_bytes: usize = proofs.map(|proof| proof.tombstones.memory_bytes()).sum();
        let bytes_max = share.memory_bytes / PROOF_SHARE;
        let list_bytes_max = (bytes_max.saturating_sub(listed_bytes) / 2).max(LIST_BYTES_MIN);
        let copy = self.copy(id);
        let source = copy.source.expect("it was checked");
        let proof = GapProof::new(&log, source.start..source.end, list_bytes_max, bytes_max);
        copy.rereader.proof = Some(Box::new(proof));
        true
    }
}
