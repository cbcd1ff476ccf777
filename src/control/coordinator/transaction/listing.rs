//! `ListTransactions`. A listing visits only a few transactional ids per event loop iteration, so
//! that many ids or a costly pattern do not stall other requests.

use core::ops::Bound;
use std::collections::BTreeSet;
use std::sync::Arc;

use regex::bytes::Regex;

use super::{
    TransactionEffect, TransactionMetadata, TransactionResponse, TransactionStatus, Transactions,
};
use crate::coordinator::ReplyId;
use crate::types::{ProducerId, Timestamp};

/// Total length of the transactional ids that a listing visits per event loop iteration.
const BYTES_PER_TURN: usize = 4 << 10;

/// Selects the ids to list. A field that is `None` matches all ids.
#[derive(Debug, Default)]
pub struct TransactionFilter {
    pub statuses: Option<BTreeSet<TransactionStatus>>,
    pub producer_ids: Option<BTreeSet<ProducerId>>,
    /// Matches ids whose latest transaction started before this time. As in Kafka, that includes
    /// transactions that have already ended.
    pub started_before: Option<Timestamp>,
    pub pattern: Option<Regex>,
}

impl TransactionFilter {
    fn passes(&self, id: &str, metadata: &TransactionMetadata) -> bool {
        metadata.status != TransactionStatus::Dead
            && self.statuses.as_ref().is_none_or(|all| all.contains(&metadata.status))
            && self.producer_ids.as_ref().is_none_or(|all| all.contains(&metadata.producer.id))
            && self.started_before.is_none_or(|time| metadata.started < time)
            && self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(id.as_bytes()))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedTransaction {
    pub transactional_id: Arc<str>,
    pub producer_id: ProducerId,
    pub status: TransactionStatus,
}

/// A listing in progress.
#[derive(Debug)]
pub(super) struct TransactionListing {
    pub(super) reply: ReplyId,
    filter: Arc<TransactionFilter>,
    next: Bound<Arc<str>>,
    found: Vec<ListedTransaction>,
}

impl TransactionListing {
    pub(super) fn new(reply: ReplyId, filter: Arc<TransactionFilter>) -> Self {
        Self { reply, filter, next: Bound::Unbounded, found: Vec::new() }
    }
}

impl Transactions {
    /// Continues the oldest `ListTransactions` request, and responds once all ids are visited.
    pub(super) fn continue_listing(&mut self, out: &mut Vec<TransactionEffect>) {
        let Some(mut listing) = self.listings.pop_front() else { return };
        let mut visited_bytes = 0;
        for (id, entry) in self.entries.range((listing.next.clone(), Bound::Unbounded)) {
            if visited_bytes >= BYTES_PER_TURN {
                listing.next = Bound::Included(Arc::clone(id));
                return self.listings.push_front(listing);
            }
            visited_bytes += id.len();
            if listing.filter.passes(id, &entry.metadata) {
                listing.found.push(ListedTransaction {
                    transactional_id: Arc::clone(id),
                    producer_id: entry.metadata.producer.id,
                    status: entry.metadata.status,
                });
            }
        }
        let response = TransactionResponse::Listed(listing.found);
        out.push(TransactionEffect::Respond { reply: listing.reply, response });
    }
}
