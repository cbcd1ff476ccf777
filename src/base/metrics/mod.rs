//! Per-shard metrics: plain integers that only the owning shard updates. To get a rate, read a
//! counter twice.

mod attainment;
mod histogram;
mod slow;
mod times;

use std::collections::BTreeMap;

pub use self::attainment::{Attainment, Blame, ByCause, Circumstances, DelayCause, Suspects};
pub use self::histogram::Histogram;
pub use self::slow::{SlowRequest, SlowRequests, add_by_stall};
pub use self::times::{Stall, Stamps, Times};
use crate::protocol::ApiKey;
use crate::types::{ClientFault, Instant};

/// Request metrics for one API.
#[derive(Clone, Debug, Default)]
pub struct ApiMetrics {
    /// Completed requests, including those that need no response.
    pub requests: u64,
    /// Time from the request's arrival until the response is ready.
    pub total: Histogram,
    /// Time per stage, indexed like [`Times::STAGES`]. Counts only requests that spent time in the
    /// stage.
    pub stages: [Histogram; Times::STAGES.len()],
    /// Time from the response being ready until the socket has accepted its last byte.
    pub send: Histogram,
}

/// Tags an outgoing response with its API and the time it became ready.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mark {
    pub api: ApiKey,
    pub ready: Instant,
}

/// Counts the records that share groups have consumed.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareMetrics {
    pub acquired: u64,
    /// Acquisitions with a delivery count above 1.
    pub redelivered: u64,
    /// Indexed by Kafka's number of the acknowledgement type.
    pub acknowledged: [u64; 5],
    pub locks_expired: u64,
}

impl ShareMetrics {
    fn add(&mut self, other: &Self) {
        self.acquired += other.acquired;
        self.redelivered += other.redelivered;
        for (count, more) in self.acknowledged.iter_mut().zip(other.acknowledged) {
            *count += more;
        }
        self.locks_expired += other.locks_expired;
    }
}

/// Counts the use of tiered storage.
#[derive(Clone, Copy, Debug, Default)]
pub struct TierMetrics {
    pub uploaded_bytes: u64,
    /// Bytes of uploaded segments that were read for clients.
    pub read_bytes: u64,
    /// Requests to the bucket that have failed.
    pub failures: u64,
}

impl TierMetrics {
    fn add(&mut self, other: &Self) {
        self.uploaded_bytes += other.uploaded_bytes;
        self.read_bytes += other.read_bytes;
        self.failures += other.failures;
    }
}

/// One shard's counters, cumulative since startup.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    pub connections_opened: u64,
    /// Connections closed because their address had reached its connection limit.
    pub connections_refused: u64,
    /// Clients disconnected for invalid input, indexed like [`ClientFault::ALL`].
    pub disconnected: [u64; ClientFault::ALL.len()],
    /// Partitions received from other shards.
    pub partition_transfers: u64,
    pub connection_transfers: u64,
    /// Bytes received from clients.
    pub received_bytes: u64,
    /// Bytes sent to clients.
    pub sent_bytes: u64,
    /// Responses that throttled a client for exceeding its quota.
    pub throttled: u64,
    pub transactions_committed: u64,
    /// Aborted transactions, including those that timed out.
    pub transactions_aborted: u64,
    pub transactions_timed_out: u64,
    pub transactional_ids_expired: u64,
    /// Ids that were expired early to make room for new ones.
    pub transactional_ids_expired_early: u64,
    /// Records that share coordinators have submitted to `__share_group_state`.
    pub share_state_records: u64,
    /// Calls of this broker to share coordinators that have failed, after any retries.
    pub share_state_failures: u64,
    pub shares: ShareMetrics,
    /// Records written to dead letter topics.
    pub dead_letters: u64,
    /// Records archived without their dead letter, because no topic could take it.
    pub dead_letters_dropped: u64,
    pub dead_letter_failures: u64,
    pub tier: TierMetrics,
    /// Indexed by the ordinal of the API. An entry is allocated on the API's first request.
    apis: Vec<Option<Box<ApiMetrics>>>,
    /// How often each error code was returned.
    errors: BTreeMap<i16, u64>,
}

impl Metrics {
    /// Records a request that completed without waiting in any stage.
    pub fn answered_at_once(&mut self, api: ApiKey, nanos: u64) {
        let api = self.api(api);
        api.requests += 1;
        api.total.record(nanos);
    }

    /// Records a completed request and its time per stage.
    pub fn answered(&mut self, api: ApiKey, times: &Times) {
        let api = self.api(api);
        api.requests += 1;
        api.total.record(times.total());
        for (stage, nanos) in api.stages.iter_mut().zip(times.stages()) {
            if nanos > 0 {
                stage.record(nanos);
            }
        }
    }

    /// Records that a response has been sent.
    pub fn sent(&mut self, mark: Mark, now: Instant) {
        let nanos = now.get().saturating_sub(mark.ready.get());
        self.api(mark.api).send.record(nanos);
    }

    /// Counts the error codes of a response.
    pub fn failed(&mut self, codes: &[i16]) {
        for code in codes {
            *self.errors.entry(*code).or_insert(0) += 1;
        }
    }

    /// The metrics of each API that has been used, by API key.
    pub fn apis(&self) -> impl Iterator<Item = (i16, &ApiMetrics)> {
        ApiKey::all().zip(&self.apis).filter_map(|(key, api)| Some((key.key(), api.as_deref()?)))
    }

    /// The error codes that were returned, with their counts.
    pub fn errors(&self) -> impl Iterator<Item = (i16, u64)> {
        self.errors.iter().map(|(code, count)| (*code, *count))
    }

    /// Adds another shard's counters to these.
    pub fn add(&mut self, other: &Self) {
        self.connections_opened += other.connections_opened;
        self.connections_refused += other.connections_refused;
        for (count, more) in self.disconnected.iter_mut().zip(other.disconnected) {
            *count += more;
        }
        self.partition_transfers += other.partition_transfers;
        self.connection_transfers += other.connection_transfers;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.throttled += other.throttled;
        self.transactions_committed += other.transactions_committed;
        self.transactions_aborted += other.transactions_aborted;
        self.transactions_timed_out += other.transactions_timed_out;
        self.transactional_ids_expired += other.transactional_ids_expired;
        self.transactional_ids_expired_early += other.transactional_ids_expired_early;
        self.share_state_records += other.share_state_records;
        self.share_state_failures += other.share_state_failures;
        self.shares.add(&other.shares);
        self.tier.add(&other.tier);
        self.dead_letters += other.dead_letters;
        self.dead_letters_dropped += other.dead_letters_dropped;
        self.dead_letter_failures += other.dead_letter_failures;
        for (key, api) in ApiKey::all().zip(&other.apis) {
            let Some(api) = api else { continue };
            let sum = self.api(key);
            sum.requests += api.requests;
            sum.total.add(&api.total);
            for (stage, more) in sum.stages.iter_mut().zip(&api.stages) {
                stage.add(more);
            }
            sum.send.add(&api.send);
        }
        for (code, count) in other.errors() {
            *self.errors.entry(code).or_insert(0) += count;
        }
    }

    fn api(&mut self, key: ApiKey) -> &mut ApiMetrics {
        let at = key.ordinal();
        if self.apis.len() <= at {
            self.apis.resize(at + 1, None);
        }
        self.apis[at].get_or_insert_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_add_up() {
        let mut one = Metrics { received_bytes: 3, ..Metrics::default() };
        one.answered(ApiKey::ApiVersions, &Times { commit: 5_000, ..Times::default() });
        one.failed(&[3, 3, 6]);
        let mut sum = Metrics::default();
        sum.answered_at_once(ApiKey::Produce, 1);
        sum.add(&one);
        sum.add(&one);
        assert_eq!(sum.received_bytes, 6);
        let requests: Vec<_> = sum.apis().map(|(key, api)| (key, api.requests)).collect();
        assert_eq!(requests, [(0, 1), (18, 2)]);
        let (_, api) = sum.apis().nth(1).unwrap();
        assert_eq!(api.stages.each_ref().map(Histogram::count), [0, 0, 0, 0, 2, 0, 0]);
        assert_eq!(sum.errors().collect::<Vec<_>>(), [(3, 4), (6, 2)]);
    }
}
