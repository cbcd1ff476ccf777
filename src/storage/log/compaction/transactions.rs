//! Transaction state of one compaction pass. The pass stops before the last stable offset, so every
//! transaction in it is either aborted or committed.

use std::collections::BTreeMap;

use crate::log::AbortedTransaction;
use crate::record::BatchHeader;
use crate::types::{Offset, ProducerId, Set};

#[derive(Clone, Debug, Default)]
pub(super) struct CompactedTransactions {
    /// First offset of each aborted transaction, by producer and marker offset.
    aborted: BTreeMap<(ProducerId, Offset), Offset>,
    /// Producers with a transactional batch since their last marker in this pass.
    with_data: Set<ProducerId>,
}

impl CompactedTransactions {
    /// Adds the entries that begin before `end`.
    pub(super) fn add_aborted(&mut self, entries: &[AbortedTransaction], end: Offset) {
        let relevant = entries.iter().filter(|entry| entry.first_offset < end);
        self.aborted
            .extend(relevant.map(|it| ((it.producer_id, it.marker_offset), it.first_offset)));
    }

    pub(super) fn is_aborted(&self, header: &BatchHeader) -> bool {
        let (id, offset) = (header.producer_id, header.base_offset);
        let mut later = self.aborted.range((id, offset)..=(id, Offset::new(i64::MAX)));
        header.attributes.is_transactional()
            && later.next().is_some_and(|(_, first)| *first <= offset)
    }

    pub(super) fn met_data(&mut self, header: &BatchHeader) {
        if header.attributes.is_transactional() {
            self.with_data.insert(header.producer_id);
        }
    }

    /// Returns whether the marker's transaction had a batch left when this pass began.
    pub(super) fn met_marker(&mut self, header: &BatchHeader) -> bool {
        self.with_data.remove(&header.producer_id)
    }
}
