//! Reads more of the source than the last copied batch, where that batch cannot answer a question.
//!
//! A *search* is part of one check. If compaction has left no common record in the last batch, it
//! compares the two logs in windows of growing size, back from the end, until one has such a record.
//!
//! A *proof* shows that gaps ahead of a lagging copy hide no tombstone or marker that it needs. It
//! first lists the source's gaps up to its end. Then it compares the logs: a cleaner removes records
//! before their tombstone or marker, so if the source still has every record of the copy, the listed
//! gaps are harmless however late the copy reaches them. A proof continues after each check, and any
//! gap that it has not listed needs a new one.

use core::ops::Range;

use super::batches::{Likeness, RangeComparison, SourceBatches, intact_slice, valid_offset};
use super::gaps::KnownGaps;
use super::partition::Setback;
use super::{CopyHost, LocalLog};
use crate::config::StopCause;
use crate::record::{BatchHeader, Batches};
use crate::types::{NodeId, Offset, TopicPartition};

/// The offsets in the first window of a search.
const FIRST_WINDOW: i64 = 64;
/// Most searches end in their first window, and a larger fetch would only bring uncopied records.
const SEARCH_FETCH_BYTES: usize = 64 << 10;

#[derive(Debug)]
struct RecordSearch {
    window: Range<Offset>,
    position: Offset,
    likeness: Likeness,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ProofPhase {
    Wanted,
    Listing { until: Offset },
    Comparing,
    Proven,
}

#[derive(Debug)]
struct GapProof {
    phase: ProofPhase,
    /// Each replica of the source compacts by itself.
    leader: NodeId,
    log_end: Offset,
    position: Offset,
    gaps: KnownGaps,
}

impl GapProof {
    fn wanted(leader: NodeId, log_end: Offset) -> Self {
        let (phase, gaps) = (ProofPhase::Wanted, KnownGaps::default());
        Self { phase, leader, log_end, position: log_end, gaps }
    }

    /// Returns `false` at a batch that the source has merged with earlier ones, whose gaps no header
    /// shows.
    fn list(&mut self, batches: &[u8]) -> bool {
        for batch in Batches::new(batches) {
            let header = batch.header();
            if header.next_offset() <= self.position {
                continue;
            }
            if header.base_offset < self.position {
                return false;
            }
            self.gaps.list(self.position, header);
            self.position = header.next_offset();
        }
        true
    }
}

/// What the copier does next.
#[derive(Clone, Copy, Debug)]
pub(super) enum RereadStep {
    Fetch,
    /// Waits for the inspection with this token.
    Compare(u64),
    Searched(Likeness),
    Proven,
    /// The source has removed records of the copy, perhaps for a tombstone that is gone too.
    Disproven,
    Retry(Setback),
}

/// The search and the proof of one partition. While a search runs, the proof waits.
#[derive(Debug, Default)]
pub(super) struct Rereader {
    /// The offsets that both logs had at the last check.
    shared: Range<Offset>,
    search: Option<RecordSearch>,
    proof: Option<Box<GapProof>>,
}

impl Rereader {
    /// Asks for a proof. Returns `false` if the checks since the last call could not begin one.
    pub(super) fn want_proof(&mut self, leader: NodeId, log_end: Offset) -> bool {
        let before = self.proof.replace(Box::new(GapProof::wanted(leader, log_end)));
        before.is_none_or(|proof| (proof.phase, proof.log_end) != (ProofPhase::Wanted, log_end))
    }

    pub(super) fn forget_proof(&mut self) {
        self.proof = None;
    }

    /// Takes the ranges that a check has found.
    pub(super) fn begin_check(&mut self, leader: NodeId, log: &LocalLog, source: Range<Offset>) {
        (self.shared, self.search) = (log.start.max(source.start)..log.end, None);
        self.proof.take_if(|proof| match proof.phase {
            ProofPhase::Proven => proof.leader != leader || !proof.gaps.has_any_from(log.end),
            _ => proof.log_end != log.end,
        });
        let Some(proof) = self.proof.as_deref_mut().filter(|it| it.phase != ProofPhase::Proven)
        else {
            return;
        };
        // Records before the source's start cannot be compared, and an open transaction may be there.
        let is_comparable = log.start >= source.start
            && (log.open_transactions == 0 || source.start == Offset::ZERO);
        if !is_comparable || proof.leader != leader {
            *proof = GapProof::wanted(leader, log.end);
        }
        if is_comparable && proof.phase == ProofPhase::Wanted {
            proof.phase = ProofPhase::Listing { until: source.end };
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

    /// Ends a check that has passed. Returns whether a proof has to go on.
    pub(super) fn end_check(&mut self) -> bool {
        self.search = None;
        let phase = self.proof.as_ref().map(|proof| proof.phase);
        matches!(phase, Some(ProofPhase::Listing { .. } | ProofPhase::Comparing))
    }

    /// The offsets that the current window or phase has yet to read.
    fn unread(&self) -> Range<Offset> {
        match (&self.search, self.proof.as_deref()) {
            (Some(search), _) => search.position..search.window.end,
            (None, Some(GapProof { phase: ProofPhase::Listing { until }, position, .. })) => {
                *position..*until
            }
            (None, Some(proof)) => proof.position.max(self.shared.start)..self.shared.end,
            (None, None) => unreachable!("nothing is read again"),
        }
    }

    /// The offset and the size of the next fetch.
    pub(super) fn fetch_limits(&self, bytes_max: usize) -> (Offset, usize) {
        let limit = if self.search.is_some() { SEARCH_FETCH_BYTES } else { bytes_max };
        (self.unread().start, limit.min(bytes_max))
    }

    /// Takes the records of a fetch. With `may_be_empty`, compaction can have removed all later ones.
    pub(super) fn fetched(
        &mut self,
        id: TopicPartition,
        (records, may_be_empty): (&[u8], bool),
        host: &mut dyn CopyHost,
    ) -> RereadStep {
        let mut unread = self.unread();
        let is_new = |last: &BatchHeader| {
            valid_offset(last.next_offset().get()).is_some_and(|end| end > unread.start)
        };
        let batches = match intact_slice(records, usize::MAX).filter(|slice| is_new(&slice.1)) {
            Some((bytes, _)) => &records[..bytes],
            None if records.is_empty() && may_be_empty => records,
            None => return RereadStep::Retry(Setback::Malformed),
        };
        match (&mut self.search, self.proof.as_deref_mut()) {
            (Some(search), _) => {
                let first = BatchHeader::decode(batches).map_or(unread.end, |it| it.base_offset);
                search.position = search.position.max(first);
                unread.start = search.position;
                if unread.is_empty() {
                    return self.next_step();
                }
            }
            (None, Some(proof)) if proof.phase != ProofPhase::Comparing => {
                if batches.is_empty() {
                    proof.position = unread.end;
                }
                return if proof.list(batches) { self.next_step() } else { RereadStep::Disproven };
            }
            // The batch after the first gap lies ahead.
            (None, _) if batches.is_empty() => return RereadStep::Retry(Setback::Malformed),
            (None, _) => {}
        }
        let offset = unread.start;
        let theirs = SourceBatches { bytes: batches.to_vec(), offsets: Some(unread) };
        RereadStep::Compare(host.inspect(id, offset, Some(theirs)))
    }

    pub(super) fn compared(&mut self, likeness: Likeness, range: RangeComparison) -> RereadStep {
        if likeness == Likeness::Different {
            return RereadStep::Retry(Setback::Suspected(StopCause::Diverged));
        }
        if range.end <= self.unread().start {
            return RereadStep::Retry(Setback::Local("its batches here cannot be read"));
        }
        match (&mut self.search, &mut self.proof) {
            (Some(search), _) if likeness == Likeness::Same => {
                (search.position, search.likeness) = (range.end, likeness);
            }
            (Some(search), _) => search.position = range.end,
            (None, Some(proof)) if !range.source_lacks_records => proof.position = range.end,
            (None, _) => return RereadStep::Disproven,
        }
        self.next_step()
    }

    /// Moves to the next window or phase if the current one is read.
    fn next_step(&mut self) -> RereadStep {
        let Range { start, end } = self.shared;
        while self.unread().is_empty() {
            match (&mut self.search, self.proof.as_deref_mut()) {
                (Some(search), _) => {
                    let until = search.window.start;
                    if search.likeness == Likeness::Same || until == start {
                        return RereadStep::Searched(search.likeness);
                    }
                    search.position = until.plus(until.get() - end.get()).max(start);
                    search.window = search.position..until;
                }
                (None, Some(proof)) if proof.phase == ProofPhase::Comparing => {
                    proof.phase = ProofPhase::Proven;
                    return RereadStep::Proven;
                }
                (None, Some(proof)) => {
                    (proof.phase, proof.position) = (ProofPhase::Comparing, start)
                }
                (None, None) => unreachable!("nothing is read again"),
            }
        }
        RereadStep::Fetch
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
            Some(proof) => proof.gaps.pass(end, &batches[..slice.0]),
            None => Some(slice),
        }
    }
}
