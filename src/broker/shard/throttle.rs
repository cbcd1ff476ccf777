//! Quota enforcement. A client above its quota gets a throttle time in its response, and its
//! connection is not read from for that long (KIP-219).

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::connections::{Connection, Connections};
use super::quota_hub::{DIRECT_SHARDS_MAX, QuotaHub};
use super::{Effects, Message, earlier};
use crate::controller::Allowance;
use crate::gate::{self, Asked, Gate, Party, Session};
use crate::metrics::Metrics;
use crate::partitions::ShardView;
use crate::protocol::ApiKey;
use crate::quota::{self, Kind, Quotas, Usage, Windows};
use crate::request::RequestState;
use crate::types::{ConnectionId, Instant, Now, Principal, Requester, ShardId};

/// When handling time is divided among requests for the request time quota, each request has a
/// weight of 1, plus 1 for every this many bytes.
const BYTES_PER_WEIGHT: usize = 16 << 10;

/// Quota state of a shard.
#[derive(Debug)]
pub(super) struct Throttle {
    pub(super) quotas: Quotas,
    pub(super) hub: QuotaHub,
    /// Throttled connections, by the end of their throttle.
    muted: BTreeSet<(Instant, ConnectionId)>,
    /// Principal, client id and weight of each request handled in the current event loop iteration.
    work: Vec<(Principal, Arc<str>, u64)>,
}

/// Quotas name a user without the principal's type.
fn user_of(who: &Requester) -> &str {
    who.principal.name()
}

impl Throttle {
    pub(super) fn new(windows: Windows, mutation_windows: Windows) -> Self {
        let quotas = Quotas::new(windows, mutation_windows);
        Self { quotas, hub: QuotaHub::default(), muted: BTreeSet::new(), work: Vec::new() }
    }

    #[inline]
    pub(super) fn gate<'a>(&self, view: &'a ShardView) -> Gate<'a> {
        Gate { settings: &view.settings, image: &view.image, has_quotas: !self.quotas.is_empty() }
    }

    /// The most bytes that the client's quota allows in a fetch response.
    pub(super) fn fetch_bytes_max(&self, session: &Session, asked: &Asked<'_>) -> u64 {
        if self.quotas.is_empty()
            || !matches!(asked.api, ApiKey::Fetch | ApiKey::ShareFetch)
            || session.party != Party::Client
        {
            return u64::MAX;
        }
        let client = quota::distinct(asked.client_id.unwrap_or_default());
        self.quotas.fetch_bytes_max(user_of(&session.requester), client)
    }

    /// The number of partitions that a request may create or delete.
    pub(super) fn allowance_for(
        &mut self,
        now: Now,
        who: &Requester,
        asked: &Asked<'_>,
    ) -> Allowance {
        if !gate::traits(asked.api).mutates_partitions || self.quotas.is_empty() {
            return Allowance::UNLIMITED;
        }
        let client = quota::distinct(asked.client_id.unwrap_or_default());
        Allowance::new(self.quotas.mutations_left(user_of(who), client, now.instant))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let muted = self.muted.first().map(|(until, _)| *until);
        earlier(earlier(muted, self.quotas.deadline()), self.hub.deadline)
    }

    /// Charges the duration of an event loop iteration to the clients whose requests it handled,
    /// weighted by request count and size. Reading the clock for each request would be too
    /// expensive.
    pub(super) fn turn_took(&mut self, now: Now, nanos: u64) {
        let Self { quotas, work, .. } = self;
        let all: u64 = work.iter().map(|(_, _, weight)| weight).sum();
        for (principal, client, weight) in work.drain(..) {
            // The quota is a percentage of time, so charge in hundredths of a second.
            let percent = nanos as f64 / 1e7 * weight as f64 / all as f64;
            quotas.charge(Kind::RequestTime, principal.name(), &client, percent, now.instant);
        }
    }

    /// Applies the connection rate quota. A connection from an address above its quota is paused
    /// for a while, then closed (KIP-612).
    pub(super) fn opened(&mut self, now: Now, connection: ConnectionId, open: &mut Connection) {
        if self.quotas.is_empty() {
            return;
        }
        if let Some(wait) = self.quotas.connected(open.session.peer.ip(), now.instant) {
            open.refused = true;
            self.mute(now, connection, open, wait);
        }
    }

    /// Charges a request to its client's quotas.
    #[inline(always)]
    pub(super) fn charge_request(
        &mut self,
        now: Now,
        session: &Session,
        asked: &Asked<'_>,
        bytes: usize,
    ) {
        if self.quotas.is_empty() || session.is_stranger() {
            return;
        }
        let Self { quotas, work, .. } = self;
        if asked.api == ApiKey::Produce {
            quotas.charge(
                Kind::Produce,
                user_of(&session.requester),
                &session.client,
                bytes as f64,
                now.instant,
            );
        }
        if quotas.has(Kind::RequestTime) {
            let weight = 1 + bytes / BYTES_PER_WEIGHT;
            work.push((
                session.requester.principal.clone(),
                Arc::clone(&session.client),
                weight as u64,
            ));
        }
    }

    /// On the active controller: charges the partitions that a request created or deleted to the
    /// client's quota, and sets the response's throttle time.
    pub(super) fn charge_mutations_of(
        &mut self,
        now: Now,
        who: &Requester,
        asked: &Asked<'_>,
        state: &mut RequestState,
    ) {
        let mutations = std::mem::take(&mut state.mutations);
        if !gate::traits(asked.api).mutates_partitions || self.quotas.is_empty() {
            return;
        }
        let client = quota::distinct(asked.client_id.unwrap_or_default());
        self.quotas.mutated(user_of(who), client, mutations.partitions, now.instant);
        if mutations.waits {
            let wait = self.quotas.mutation_wait(user_of(who), client, now.instant);
            state.responder.set_throttle_time(wait);
        }
    }

    /// If the client is over its quota, sets the throttle time in the pending response and stops
    /// reading from the connection for that long. Returns that time.
    #[inline]
    pub(super) fn throttle_answer(
        &mut self,
        now: Now,
        (connection, api): (ConnectionId, ApiKey),
        connections: &mut Connections,
        state: &mut RequestState,
        metrics: &mut Metrics,
    ) -> Duration {
        if self.quotas.is_empty() {
            return Duration::ZERO;
        }
        let Some(open) = connections.get_mut(connection) else { return Duration::ZERO };
        let wait = self.wait_for_quota(now, &open.session, api, state.responder.len(), state);
        if !wait.is_zero() {
            metrics.throttled += 1;
            state.responder.set_throttle_time(wait);
            self.mute(now, connection, open, wait);
        }
        wait
    }

    /// Like [`Self::throttle_answer`], for a request without a response.
    #[inline]
    pub(super) fn throttle_silently(
        &mut self,
        now: Now,
        (connection, api): (ConnectionId, ApiKey),
        connections: &mut Connections,
        state: &mut RequestState,
    ) {
        if self.quotas.is_empty() {
            return;
        }
        let Some(open) = connections.get_mut(connection) else { return };
        let wait = self.wait_for_quota(now, &open.session, api, 0, state);
        if !wait.is_zero() {
            self.mute(now, connection, open, wait);
        }
    }

    /// The throttle time for a response of `bytes` bytes, in whole milliseconds.
    fn wait_for_quota(
        &mut self,
        now: Now,
        session: &Session,
        api: ApiKey,
        bytes: usize,
        state: &mut RequestState,
    ) -> Duration {
        if session.party != Party::Client || session.is_stranger() {
            return Duration::ZERO;
        }
        let (quotas, client, now) = (&mut self.quotas, &session.client, now.instant);
        let user = user_of(&session.requester);
        let bandwidth = match api {
            ApiKey::Produce => quotas.throttle(Kind::Produce, user, client, now),
            ApiKey::Fetch | ApiKey::ShareFetch => {
                quotas.charge(Kind::Fetch, user, client, bytes as f64, now);
                quotas.throttle(Kind::Fetch, user, client, now)
            }
            _ if gate::traits(api).mutates_partitions => {
                let mutations = std::mem::take(&mut state.mutations);
                quotas.mutated(user, client, mutations.partitions, now);
                let wait = mutations.waits.then(|| quotas.mutation_wait(user, client, now));
                wait.unwrap_or_default()
            }
            _ => Duration::ZERO,
        };
        let wait = bandwidth.max(quotas.throttle(Kind::RequestTime, user, client, now));
        // Round up, so that a client that waits the reported time has waited long enough.
        Duration::from_millis(u64::try_from(wait.as_nanos().div_ceil(1_000_000)).unwrap_or(0))
    }

    fn mute(&mut self, now: Now, connection: ConnectionId, open: &mut Connection, wait: Duration) {
        let until = now.instant.after(wait);
        if open.muted_until.is_some_and(|before| before >= until) {
            return;
        }
        if let Some(before) = open.muted_until.replace(until) {
            self.muted.remove(&(before, connection));
        }
        open.paused.quota = true;
        self.muted.insert((until, connection));
    }

    /// Removes a closed connection from the muted set.
    pub(super) fn forget_muted(&mut self, connection: ConnectionId, until: Option<Instant>) {
        if let Some(until) = until {
            self.muted.remove(&(until, connection));
        }
    }

    /// Removes and returns the next connection whose throttle has ended.
    #[inline]
    pub(super) fn next_unmuted(&mut self, now: Now) -> Option<ConnectionId> {
        self.muted.first().filter(|(until, _)| *until <= now.instant)?;
        self.muted.pop_first().map(|(_, connection)| connection)
    }

    /// Reports quota usage to the other shards, if a report is due.
    #[inline]
    pub(super) fn share_usage(&mut self, now: Now, view: &ShardView, effects: &mut Effects) {
        match self.quotas.take_usage(now.instant) {
            Some(usage) if view.shards > DIRECT_SHARDS_MAX => {
                effects.send(ShardId::FIRST, Message::CollectUsage(usage))
            }
            Some(usage) => {
                effects.send_to_others(view.shard, || Message::Used { usage: Usage::clone(&usage) })
            }
            None => {}
        }
        if self.hub.deadline.is_some_and(|due| due <= now.instant) {
            let all = Arc::new(self.hub.take());
            effects.send_to_all(|| Message::CollectedUsage(Arc::clone(&all)));
        }
    }
}
