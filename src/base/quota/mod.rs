//! Client quotas: measures usage in sliding windows and computes throttle times (KIP-13, KIP-124,
//! KIP-219, KIP-599, KIP-612).
//!
//! Each shard counts locally and reports its usage to the other shards once per window. A shard
//! therefore sees its own usage immediately, and that of the others at most one window later.

mod admission;
mod limits;
mod rate;
mod tokens;

use core::time::Duration;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

pub use self::admission::{Admission, ConnectionLimits, Verdict};
pub use self::limits::{Limits, Part};
pub use self::rate::Windows;
use self::rate::{LIMIT_MIN, Rate};
use self::tokens::Tokens;
use crate::types::Instant;

/// Maximum number of buckets. Clients choose their own ids and could otherwise exhaust memory. Once
/// the limit is reached, all new ids share one bucket.
const BUCKETS_MAX: usize = 10_000;
/// Client ids are truncated to this length for quotas, because an id can be 32 KiB long.
const NAME_BYTES_MAX: usize = 256;
/// Upper bound on any throttle time, however small the quota.
const THROTTLE_MAX: Duration = Duration::from_secs(3600);

/// The resource that a quota limits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// `producer_byte_rate`: bytes per second.
    Produce,
    /// `consumer_byte_rate`: bytes per second.
    Fetch,
    /// `request_percentage`: percent of one core's time.
    RequestTime,
    /// `connection_creation_rate`: connections per second.
    Connections,
    /// `controller_mutation_rate`: partitions created or deleted per second.
    Mutations,
}

/// The key under which usage is counted: a user, a client id, both, or an address.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Bucket {
    kind: Kind,
    user: Option<Arc<str>>,
    /// The client id; for connections, the address.
    client: Option<Arc<str>>,
}

/// Truncates a client id to the prefix that identifies it for quotas.
pub fn distinct(client_id: &str) -> &str {
    &client_id[..client_id.floor_char_boundary(NAME_BYTES_MAX)]
}

/// One shard's usage per bucket since its last report to the other shards.
pub type Usage = Arc<[(Bucket, f64)]>;

/// The quota state of one shard.
#[derive(Debug)]
pub struct Quotas {
    windows: Windows,
    mutation_windows: Windows,
    limits: Limits,
    rates: BTreeMap<Bucket, Rate>,
    tokens: BTreeMap<Bucket, Tokens>,
    tell_at: Instant,
}

impl Quotas {
    /// Creates the state with no quotas set. Partition creations and deletions are measured over
    /// `mutation_windows`, all other usage over `windows`.
    pub fn new(windows: Windows, mutation_windows: Windows) -> Self {
        Self {
            windows,
            mutation_windows,
            limits: Limits::default(),
            rates: BTreeMap::new(),
            tokens: BTreeMap::new(),
            tell_at: Instant::new(0),
        }
    }

    /// Replaces the limits. Recorded usage is kept.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Whether no quota is set, in which case nothing needs to be counted.
    pub fn is_empty(&self) -> bool {
        self.limits.is_empty()
    }

    pub fn has(&self, kind: Kind) -> bool {
        self.limits.has(kind)
    }

    /// Counts `amount` for a client, if it has a quota of this kind.
    pub fn charge(&mut self, kind: Kind, user: &str, client: &str, amount: f64, now: Instant) {
        if let Some((bucket, _)) = self.limits.of(kind, user, client) {
            self.count(bucket, amount, now);
        }
    }

    /// How long a client has to wait before its next request, for a quota of this kind.
    pub fn throttle(&mut self, kind: Kind, user: &str, client: &str, now: Instant) -> Duration {
        let Some((bucket, limit)) = self.limits.of(kind, user, client) else {
            return Duration::ZERO;
        };
        let bucket = among(&self.rates, bucket);
        let Some(rate) = self.rates.get_mut(&bucket) else { return Duration::ZERO };
        let wait = rate.time_until_within(limit, &self.windows, now);
        // As in Kafka, throttling for request time is capped at one window.
        let most = if kind == Kind::RequestTime { self.windows.length } else { THROTTLE_MAX };
        wait.min(most)
    }

    /// The number of partitions that a client may still create or delete. Can be negative, because
    /// a request is admitted as a whole even if it overdraws the quota.
    pub fn mutations_left(&mut self, user: &str, client: &str, now: Instant) -> i64 {
        let windows = self.mutation_windows;
        self.tokens_of(user, client)
            .map_or(i64::MAX, |(tokens, limit)| tokens.left(limit, &windows, now).floor() as i64)
    }

    /// Counts partitions that a client created or deleted.
    pub fn mutated(&mut self, user: &str, client: &str, partitions: usize, now: Instant) {
        if let Some((tokens, _)) = self.tokens_of(user, client) {
            tokens.spend(partitions as f64, now);
            tokens.untold += partitions as f64;
        }
    }

    /// How long a client has to wait until it may create and delete partitions again.
    pub fn mutation_wait(&mut self, user: &str, client: &str, now: Instant) -> Duration {
        let windows = self.mutation_windows;
        let Some((tokens, limit)) = self.tokens_of(user, client) else { return Duration::ZERO };
        let missing = -tokens.left(limit, &windows, now).min(0.0);
        let wait = Duration::try_from_secs_f64(missing / limit.max(LIMIT_MIN));
        wait.unwrap_or(THROTTLE_MAX).min(THROTTLE_MAX)
    }

    fn tokens_of(&mut self, user: &str, client: &str) -> Option<(&mut Tokens, f64)> {
        let (bucket, limit) = self.limits.of(Kind::Mutations, user, client)?;
        let bucket = among(&self.tokens, bucket);
        Some((self.tokens.entry(bucket).or_default(), limit))
    }

    /// The maximum size of a fetch response for a client, in bytes: its byte rate quota multiplied
    /// by the measurement period.
    pub fn fetch_bytes_max(&self, user: &str, client: &str) -> u64 {
        let limit = self.limits.of(Kind::Fetch, user, client).map(|(_, limit)| limit);
        limit.map_or(u64::MAX, |limit| (limit * self.windows.total().as_secs_f64()) as u64)
    }

    /// Checks a new connection against its address's connection rate quota. Returns `None` if it is
    /// within the quota, otherwise how long to wait before closing it. Rejected connections are not
    /// counted, so retries do not use up the quota.
    pub fn connected(&mut self, address: IpAddr, now: Instant) -> Option<Duration> {
        let (bucket, limit) = self.limits.of_address(address)?;
        let bucket = among(&self.rates, bucket);
        self.count(bucket.clone(), 1.0, now);
        let wait = self.rates.get_mut(&bucket)?.time_until_within(limit, &self.windows, now);
        if wait.is_zero() {
            return None;
        }
        self.count(bucket, -1.0, now);
        Some(wait.min(self.windows.length))
    }

    fn count(&mut self, bucket: Bucket, amount: f64, now: Instant) {
        let bucket = among(&self.rates, bucket);
        let rate = self.rates.entry(bucket).or_default();
        rate.record(amount, &self.windows, now);
        rate.untold += amount;
    }

    /// Takes the usage to report to the other shards, if a report is due.
    pub fn take_usage(&mut self, now: Instant) -> Option<Usage> {
        if self.deadline().is_none_or(|tell_at| now < tell_at) {
            return None;
        }
        self.tell_at = now.after(self.windows.length);
        let windows = &self.windows;
        self.rates.retain(|_, rate| rate.untold > 0.0 || !rate.is_over(windows, now));
        self.tokens.retain(|_, tokens| !tokens.is_idle(THROTTLE_MAX, now));
        let rates = self.rates.iter_mut().map(|(bucket, rate)| (bucket, &mut rate.untold));
        let tokens = self.tokens.iter_mut().map(|(bucket, tokens)| (bucket, &mut tokens.untold));
        let usage: Usage = rates
            .chain(tokens)
            .filter(|(_, untold)| **untold > 0.0)
            .map(|(bucket, untold)| (bucket.clone(), std::mem::take(untold)))
            .collect();
        (!usage.is_empty()).then_some(usage)
    }

    /// When to call [`Quotas::take_usage`] next.
    pub fn deadline(&self) -> Option<Instant> {
        (!self.rates.is_empty() || !self.tokens.is_empty()).then_some(self.tell_at)
    }

    /// Adds the usage that another shard reported.
    pub fn used_elsewhere(&mut self, usage: &[(Bucket, f64)], now: Instant) {
        for (bucket, amount) in usage {
            if bucket.kind == Kind::Mutations {
                let limit = self.limits.of_bucket(bucket);
                let tokens = self.tokens.entry(among(&self.tokens, bucket.clone())).or_default();
                // Refill the bucket first. Otherwise a later refill would credit the idle time
                // before this usage and cancel the usage out.
                limit.map(|limit| tokens.left(limit, &self.mutation_windows, now));
                tokens.spend(*amount, now);
                continue;
            }
            let bucket = among(&self.rates, bucket.clone());
            self.rates.entry(bucket).or_default().record(*amount, &self.windows, now);
        }
    }
}

/// Returns `bucket`, or the shared overflow bucket if `bucket` is new and the map is full.
fn among<T>(known: &BTreeMap<Bucket, T>, bucket: Bucket) -> Bucket {
    if known.len() < BUCKETS_MAX || known.contains_key(&bucket) {
        return bucket;
    }
    Bucket { client: bucket.client.is_some().then(|| Arc::from("")), ..bucket }
}

#[cfg(test)]
mod tests;
