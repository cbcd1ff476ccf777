//! Quota enforcement. A client above its quota gets a throttle time in its response, and its
//! connection is not read from for that long (KIP-219).

use core::time::Duration;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use super::{Message, Shard};
use crate::controller::Allowance;
use crate::handlers::{Asked, Party};
use crate::protocol::ApiKey;
use crate::quota::{self, Kind, Limits, Quotas, Usage, Windows};
use crate::types::{ConnectionId, Instant, Now, ShardId};

/// Kafka's principal name for an unauthenticated client.
const USER: &str = "ANONYMOUS";
/// When handling time is divided among requests for the request time quota, each request has a
/// weight of 1, plus 1 for every this many bytes.
const BYTES_PER_WEIGHT: usize = 16 << 10;

/// APIs that change the number of partitions.
const MUTATING: [ApiKey; 3] =
    [ApiKey::CreateTopics, ApiKey::DeleteTopics, ApiKey::CreatePartitions];

/// Quota state of a shard.
#[derive(Debug)]
pub(super) struct Throttle {
    pub(super) quotas: Quotas,
    /// Throttled connections, by the end of their throttle.
    muted: BTreeSet<(Instant, ConnectionId)>,
    /// Client id and weight of each request handled in the current event loop iteration.
    work: Vec<(Arc<str>, u64)>,
}

impl Throttle {
    pub(super) fn new(windows: Windows, mutation_windows: Windows) -> Self {
        let quotas = Quotas::new(windows, mutation_windows);
        Self { quotas, muted: BTreeSet::new(), work: Vec::new() }
    }

    /// The most bytes that the client's quota allows in a fetch response.
    pub(super) fn fetch_bytes_max(&self, party: Party, asked: &Asked<'_>) -> u64 {
        if asked.api != ApiKey::Fetch || self.quotas.is_empty() || party != Party::Client {
            return u64::MAX;
        }
        let client = quota::distinct(asked.client_id.unwrap_or_default());
        self.quotas.fetch_bytes_max(USER, client)
    }

    /// The number of partitions that a request may create or delete.
    pub(super) fn allowance(&mut self, now: Now, asked: &Asked<'_>) -> Allowance {
        if !MUTATING.contains(&asked.api) || self.quotas.is_empty() {
            return Allowance::UNLIMITED;
        }
        let client = quota::distinct(asked.client_id.unwrap_or_default());
        Allowance::new(self.quotas.mutations_left(USER, client, now.instant))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let muted = self.muted.first().map(|(until, _)| *until);
        [muted, self.quotas.deadline()].into_iter().flatten().min()
    }
}

impl Shard {
    /// Replaces the quota limits.
    pub fn set_quotas(&mut self, limits: Limits) {
        self.throttle.quotas.set_limits(limits);
    }

    /// Charges the duration of an event loop iteration to the clients whose requests it handled,
    /// weighted by request count and size. Reading the clock for each request would be too
    /// expensive.
    pub fn turn_took(&mut self, now: Now, nanos: u64) {
        let Throttle { quotas, work, .. } = &mut self.throttle;
        let all: u64 = work.iter().map(|(_, weight)| weight).sum();
        for (client, weight) in work.drain(..) {
            // Convert to percent of a second, so that the rate per second is a percentage.
            let percent = nanos as f64 / 1e7 * weight as f64 / all as f64;
            quotas.charge(Kind::RequestTime, USER, &client, percent, now.instant);
        }
    }

    /// Applies the connection rate quota. A connection from an address above its quota is paused
    /// for a while, then closed (KIP-612).
    pub(super) fn comes_from(&mut self, now: Now, connection: ConnectionId, address: IpAddr) {
        if self.throttle.quotas.is_empty() {
            return;
        }
        let Some(wait) = self.throttle.quotas.connected(address, now.instant) else { return };
        if let Some(open) = self.connections.get_mut(connection) {
            open.refused = true;
            self.mute(now, connection, wait);
        }
    }

    /// Charges a request to its client's quotas.
    pub(super) fn charge_request(
        &mut self,
        now: Now,
        connection: ConnectionId,
        asked: &Asked<'_>,
        bytes: usize,
    ) {
        if self.throttle.quotas.is_empty() {
            return;
        }
        let Some(open) = self.connections.get_mut(connection) else { return };
        let Throttle { quotas, work, .. } = &mut self.throttle;
        if asked.api == ApiKey::Produce {
            quotas.charge(Kind::Produce, USER, &open.session.client, bytes as f64, now.instant);
        }
        if quotas.has(Kind::RequestTime) {
            let weight = 1 + bytes / BYTES_PER_WEIGHT;
            work.push((Arc::clone(&open.session.client), weight as u64));
        }
    }

    /// On the active controller: charges the partitions that a request created or deleted to the
    /// client's quota, and sets the response's throttle time.
    pub(super) fn throttle_mutations(&mut self, now: Now, asked: &Asked<'_>) {
        let mutations = std::mem::take(&mut self.parts.mutations);
        if !MUTATING.contains(&asked.api) || self.throttle.quotas.is_empty() {
            return;
        }
        let client = quota::distinct(asked.client_id.unwrap_or_default());
        self.throttle.quotas.mutated(USER, client, mutations.partitions, now.instant);
        if mutations.waits {
            let wait = self.throttle.quotas.mutation_wait(USER, client, now.instant);
            self.parts.responder.set_throttle_time(wait);
        }
    }

    /// If the client is over its quota, sets the throttle time in the pending response and stops
    /// reading from the connection for that long.
    pub(super) fn throttle_answer(&mut self, now: Now, connection: ConnectionId, api: ApiKey) {
        if self.throttle.quotas.is_empty() {
            return;
        }
        let bytes = self.parts.responder.len();
        let wait = self.wait_for_quota(now, connection, api, bytes);
        if !wait.is_zero() {
            self.metrics.throttled += 1;
            self.parts.responder.set_throttle_time(wait);
            self.mute(now, connection, wait);
        }
    }

    /// Like [`Self::throttle_answer`], for a request without a response.
    pub(super) fn throttle_silently(&mut self, now: Now, connection: ConnectionId, api: ApiKey) {
        if self.throttle.quotas.is_empty() {
            return;
        }
        let wait = self.wait_for_quota(now, connection, api, 0);
        if !wait.is_zero() {
            self.mute(now, connection, wait);
        }
    }

    /// The throttle time for a response of `bytes` bytes, in whole milliseconds.
    fn wait_for_quota(
        &mut self,
        now: Now,
        connection: ConnectionId,
        api: ApiKey,
        bytes: usize,
    ) -> Duration {
        let Some(open) = self.connections.of_client(connection) else { return Duration::ZERO };
        let (quotas, client, now) = (&mut self.throttle.quotas, &open.session.client, now.instant);
        let bandwidth = match api {
            ApiKey::Produce => quotas.throttle(Kind::Produce, USER, client, now),
            ApiKey::Fetch => {
                quotas.charge(Kind::Fetch, USER, client, bytes as f64, now);
                quotas.throttle(Kind::Fetch, USER, client, now)
            }
            _ if MUTATING.contains(&api) => {
                let mutations = std::mem::take(&mut self.parts.mutations);
                quotas.mutated(USER, client, mutations.partitions, now);
                let wait = mutations.waits.then(|| quotas.mutation_wait(USER, client, now));
                wait.unwrap_or_default()
            }
            _ => Duration::ZERO,
        };
        let wait = bandwidth.max(quotas.throttle(Kind::RequestTime, USER, client, now));
        // Round up, so that a client that waits the reported time has waited long enough.
        Duration::from_millis(u64::try_from(wait.as_nanos().div_ceil(1_000_000)).unwrap_or(0))
    }

    fn mute(&mut self, now: Now, connection: ConnectionId, wait: Duration) {
        let Some(open) = self.connections.get_mut(connection) else { return };
        let until = now.instant.after(wait);
        if open.muted_until.is_some_and(|before| before >= until) {
            return;
        }
        if let Some(before) = open.muted_until.replace(until) {
            self.throttle.muted.remove(&(before, connection));
        }
        open.paused.quota = true;
        self.throttle.muted.insert((until, connection));
    }

    /// Removes a closed connection from the muted set.
    pub(super) fn forget_muted(&mut self, connection: ConnectionId, until: Option<Instant>) {
        if let Some(until) = until {
            self.throttle.muted.remove(&(until, connection));
        }
    }

    /// Unmutes connections whose throttle has ended, and reports quota usage to the other shards.
    pub(super) fn tick_quotas(&mut self, now: Now) {
        while let Some(&(until, connection)) = self.throttle.muted.first()
            && until <= now.instant
        {
            self.throttle.muted.pop_first();
            let Some(open) = self.connections.get_mut(connection) else { continue };
            open.muted_until = None;
            open.paused.quota = false;
            if open.refused {
                self.close(now, connection);
            } else {
                self.resume(now, connection);
            }
        }
        if let Some(usage) = self.throttle.quotas.take_usage(now.instant) {
            let others = (0..self.parts.shards).map(ShardId::new);
            for shard in others.filter(|shard| *shard != self.parts.shard).collect::<Vec<_>>() {
                self.send(shard, Message::Used { usage: Usage::clone(&usage) });
            }
        }
    }
}
