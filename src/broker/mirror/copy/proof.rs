//! Shows that the gaps ahead of a lagging copy hide no tombstone or marker that it needs.
//!
//! A cleaner removes records before it drops their tombstone or marker. A proof therefore reads the
//! source in this order:
//!
//! 1. It *lists* the tombstones and markers ahead. The copy will notice if one of them is gone when
//!    it arrives. Those that were dropped earlier have left no record at the source.
//! 2. It *compares* the copied part, and collects the values that the source has removed. A later
//!    committed record of the key in the copy settles such a value. The source must also still have
//!    a part of each transaction that is open in the copy, or else its marker may be gone.
//! 3. It *seeks* a later committed record for each remaining value, ahead of the copy. Only a
//!    tombstone that is lost can explain a value that has none.
//!
//! The last two steps repeat if the keys do not fit into memory at once. The source may compact
//! meanwhile and afterwards: a gap is harmless as long as it has no listed batch.

use core::ops::Range;
use std::collections::BTreeSet;

use super::LocalLog;
use super::batches::{Likeness, PairedBatches, is_identical, records_of};
use super::removed::RemovedValues;
use super::tombstones::TombstoneList;
use crate::record::{Batch, Batches};
use crate::types::{Offset, ProducerId};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ProofPhase {
    Listing,
    Comparing,
    Seeking,
    Proven,
    Disproven,
}

/// It decompresses batches, so it travels into a job with each response, and comes back.
#[derive(Clone, Debug)]
pub struct GapProof {
    pub(super) phase: ProofPhase,
    pub(super) tombstones: TombstoneList,
    /// The offsets that both logs have.
    shared: Range<Offset>,
    /// The source's end when the proof began.
    listing_end: Offset,
    /// The source's end as of the last response. A record that replaces a value may be that new.
    pub(super) source_end: Offset,
    position: Offset,
    open_transactions: usize,
    /// The producers that are in a transaction at `position`, of which the source still has a part.
    kept_transactions: BTreeSet<ProducerId>,
    removed: RemovedValues,
}

impl GapProof {
    pub(super) fn new(
        log: &LocalLog,
        source: Range<Offset>,
        list_bytes_max: usize,
        key_bytes_max: usize,
    ) -> Self {
        Self {
            phase: ProofPhase::Listing,
            tombstones: TombstoneList::new(log.end, list_bytes_max),
            shared: log.start.max(source.start)..log.end,
            listing_end: source.end,
            source_end: source.end,
            position: log.end,
            open_transactions: log.open_transactions,
            kept_transactions: BTreeSet::new(),
            removed: RemovedValues::new(key_bytes_max),
        }
    }

    pub(super) fn log_end(&self) -> Offset {
        self.shared.end
    }

    /// The offset of the next fetch.
    pub(super) fn position(&self) -> Offset {
        self.position
    }

    /// The offset from which the next job reads the copy. Only a comparison uses those batches.
    pub(super) fn local_offset(&self) -> Offset {
        self.position.min(self.shared.end.plus(-1))
    }

    /// The records before the source's start need no proof, since the copy deletes them too.
    pub(super) fn follow_start(&mut self, start: Offset) {
        self.shared.start = self.shared.start.max(start).min(self.shared.end);
        if self.phase == ProofPhase::Comparing && self.position < self.shared.start {
            // All that was collected lies before the start, and the skipped batches may have settled it.
            self.kept_transactions.clear();
            self.removed.restart_pass();
        }
        self.position = self.position.max(self.shared.start);
        self.advance();
    }

    /// Takes a response without records, after which the source has none.
    pub(super) fn reach_end(&mut self) {
        (self.listing_end, self.source_end) = (self.position, self.position);
        self.advance();
    }

    /// Takes the source's batches from [`GapProof::position`], and the copy's from
    /// [`GapProof::local_offset`]. The proof stays as it is if their records differ, or if the
    /// copy's batches end too early, in which case this returns `None`.
    pub(super) fn read(&mut self, ours: &[u8], theirs: &[u8]) -> Option<Likeness> {
        let mut likeness = Likeness::Unknown;
        if self.phase == ProofPhase::Comparing {
            let paired = PairedBatches::new(ours, theirs, self.position..self.shared.end);
            if paired.offsets.is_empty() {
                return None;
            }
            likeness = paired.likeness();
            if likeness != Likeness::Different {
                for (batch, others) in paired.pairs() {
                    self.compare(batch, others, &paired.offsets);
                }
                self.position = paired.offsets.end;
            }
        } else {
            for batch in Batches::new(theirs) {
                self.read_ahead(&batch);
            }
        }
        self.advance();
        Some(likeness)
    }

    fn is_listed(&self) -> bool {
        self.position >= self.listing_end || self.tombstones.is_full()
    }

    fn read_ahead(&mut self, batch: &Batch<'_>) {
        let header = batch.header();
        match self.phase {
            _ if header.next_offset() <= self.position => return,
            ProofPhase::Listing if self.is_listed() => return,
            ProofPhase::Listing => self.tombstones.list(batch),
            _ if self.removed.is_empty() => return,
            _ if header.attributes.is_control() => self.removed.end_transaction(batch),
            _ => {
                for record in records_of(batch.bytes(), &mut Vec::new()) {
                    if record.offset >= self.position {
                        self.removed.note(header, &record, false);
                    }
                }
            }
        }
        self.position = header.next_offset();
    }

    /// Takes the part of a copied batch within `offsets`, and the source's batches that overlap it.
    fn compare(&mut self, ours: &Batch<'_>, theirs: &[Batch<'_>], offsets: &Range<Offset>) {
        let header = ours.header();
        if header.attributes.is_control() {
            self.kept_transactions.remove(&header.producer_id);
            return self.removed.end_transaction(ours);
        }
        let is_whole = is_identical(ours, theirs);
        // An empty batch still opens its transaction.
        let mut is_kept = is_whole || header.record_count == 0 && !theirs.is_empty();
        if !is_whole || !self.removed.is_empty() {
            let (mut section, mut kept, mut count) = (Vec::new(), Vec::new(), 0);
            for batch in theirs.iter().filter(|_| !is_whole) {
                kept.extend(records_of(batch.bytes(), &mut section).map(|record| record.offset));
            }
            for record in records_of(ours.bytes(), &mut section) {
                count += 1;
                if offsets.contains(&record.offset) {
                    let is_removed = !is_whole && kept.binary_search(&record.offset).is_err();
                    is_kept |= !is_removed;
                    self.removed.note(header, &record, is_removed);
                }
            }
            // A batch that cannot be read proves nothing.
            if !is_whole && count != header.record_count {
                self.phase = ProofPhase::Disproven;
            }
        }
        if is_kept && header.attributes.is_transactional() {
            self.kept_transactions.insert(header.producer_id);
        }
    }

    fn begin_comparing(&mut self) -> ProofPhase {
        self.position = self.shared.start;
        self.kept_transactions.clear();
        ProofPhase::Comparing
    }

    /// Moves on while the current phase has nothing left to read.
    fn advance(&mut self) {
        loop {
            self.phase = match self.phase {
                ProofPhase::Listing if self.is_listed() => self.begin_comparing(),
                ProofPhase::Comparing if self.position >= self.shared.end => {
                    match self.kept_transactions.len() < self.open_transactions {
                        true => ProofPhase::Disproven,
                        false => ProofPhase::Seeking,
                    }
                }
                ProofPhase::Seeking if self.removed.is_empty() => {
                    match self.removed.begin_next_pass() {
                        true => self.begin_comparing(),
                        false => ProofPhase::Proven,
                    }
                }
                ProofPhase::Seeking if self.position >= self.source_end => ProofPhase::Disproven,
                _ => return,
            };
        }
    }
}
