//! The fetches that wait for records of one share partition.
//!
//! Fetches wake in the order of their arrival, and only as many as the records suffice for. A woken
//! fetch has an offer: its share of the records is withheld from fetches that arrive later, until
//! it acquires them or gives up.

use std::collections::VecDeque;

use crate::store::Reply;

/// What a waiting fetch needs from a share partition.
#[derive(Clone, Copy, Debug)]
pub struct Interest {
    pub records_max: i64,
    /// The fetch wakes once this many bytes can be acquired. At least 1.
    pub threshold_bytes: u64,
    /// The fetch's minimum for all its partitions. Offers need to be exact only up to this size.
    pub bytes_min: u64,
}

#[derive(Debug, Default)]
pub struct WaitingFetches {
    queue: VecDeque<(Reply, Interest)>,
    /// The fetches with an offer, and the records that each may take.
    offers: Vec<(Reply, i64)>,
}

impl WaitingFetches {
    pub fn has_waiting(&self) -> bool {
        !self.queue.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.offers.is_empty()
    }

    pub fn offered_records(&self) -> i64 {
        self.offers.iter().map(|(_, records)| records).sum()
    }

    /// The largest [`Interest::bytes_min`] of the waiting fetches.
    pub fn bytes_min(&self) -> u64 {
        self.queue.iter().map(|(_, interest)| interest.bytes_min).max().unwrap_or(0)
    }

    /// Forgets a fetch. Returns whether it had an offer.
    pub fn remove(&mut self, fetch: Reply) -> bool {
        if let Some(at) = self.offers.iter().position(|(reply, _)| *reply == fetch) {
            self.offers.swap_remove(at);
            return true;
        }
        self.queue.retain(|(reply, _)| *reply != fetch);
        false
    }

    /// Makes a fetch wait. A fetch whose offer came to nothing keeps its place at the front.
    pub fn park(&mut self, fetch: Reply, interest: Interest, had_offer: bool) {
        match had_offer {
            true => self.queue.push_front((fetch, interest)),
            false => self.queue.push_back((fetch, interest)),
        }
    }

    pub fn offer(&mut self, fetch: Reply, interest: Interest) {
        self.offers.push((fetch, interest.records_max));
    }

    /// Makes an offer to the first fetch that `bytes` are enough for, and returns that fetch with
    /// the number of records that it may take.
    pub fn wake_next(&mut self, bytes: u64) -> Option<(Reply, i64)> {
        let at = self.queue.iter().position(|(_, interest)| interest.threshold_bytes <= bytes)?;
        let (fetch, interest) = self.queue.remove(at)?;
        self.offer(fetch, interest);
        Some((fetch, interest.records_max))
    }

    /// The fetches that still wait.
    pub fn into_waiting(self) -> impl Iterator<Item = Reply> {
        self.queue.into_iter().map(|(fetch, _)| fetch)
    }
}
