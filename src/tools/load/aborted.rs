//! Tells a `read_committed` consumer which batches of a fetch response to skip (KIP-98).

use core::cmp::Reverse;
use std::collections::BTreeSet;

use crate::protocol::messages::fetch::PartitionData;
use crate::record::BatchHeader;

/// The aborted transactions of one partition in one fetch response.
#[derive(Debug)]
pub struct AbortedFilter {
    /// The aborted transactions that start after the batches seen so far, as (first offset,
    /// producer id), sorted in descending order.
    ahead: Vec<(i64, i64)>,
    /// Producers whose batches are skipped until their next marker.
    aborting: BTreeSet<i64>,
}

impl AbortedFilter {
    pub fn new(data: &PartitionData<'_>) -> Self {
        let listed = data.aborted_transactions.into_iter().flatten();
        let mut ahead: Vec<_> = listed.map(|it| (it.first_offset, it.producer_id)).collect();
        ahead.sort_unstable_by_key(|transaction| Reverse(*transaction));
        Self { ahead, aborting: BTreeSet::new() }
    }

    /// Returns true if the batch is a marker or is aborted. Must be called for every batch of the
    /// response, in order.
    pub fn hides(&mut self, header: &BatchHeader) -> bool {
        let last = header.last_offset().get();
        while let Some((_, producer)) = self.ahead.pop_if(|(first, _)| *first <= last) {
            self.aborting.insert(producer);
        }
        let producer = header.producer_id.get();
        if header.attributes.is_control() {
            self.aborting.remove(&producer);
            return true;
        }
        header.attributes.is_transactional() && self.aborting.contains(&producer)
    }
}
