//! Request latency metrics and the list of the slowest requests.

use std::collections::BTreeMap;

use super::connections::{Connection, Connections};
use super::delays::{AnsweredRequest, Delays};
use crate::gate::{Asked, Kind, Operation};
use crate::handlers::produce;
use crate::metrics::{Blame, Metrics, SlowRequest, SlowRequests, Stamps, Suspects, Times};
use crate::protocol::ApiKey;
use crate::store::Store;
use crate::types::{ConnectionId, Instant, NodeId, Now, Timestamp};

/// A produce request that takes this long counts against its culprit, even without an objective.
const DELAYED_NANOS: u64 = 10_000_000;
/// A request that is answered at once gets stages only if it has waited this long in the socket.
const STAGED_NANOS: u64 = 1_000_000;

/// The timestamp of the newest record, if `frame` is a produce request.
#[cold]
pub(super) fn newest_record(frame: &[u8]) -> Option<Timestamp> {
    let (asked, body) = Asked::split(frame).ok().filter(|it| it.0.api == ApiKey::Produce)?;
    produce::newest_timestamp(body, asked.version)
}

/// A request that was completed immediately, during the input that delivered it.
#[derive(Clone, Copy, Debug)]
struct AtOnce {
    api: ApiKey,
    connection: ConnectionId,
    bytes: usize,
    /// Nanoseconds spent waiting for room in the store.
    room: u64,
    /// Nanoseconds between the arrival and that wait.
    socket: u64,
}

impl AtOnce {
    fn stamps(&self, begun: Instant) -> Stamps {
        let received = Instant::new(begun.get().saturating_sub(self.room));
        Stamps { socket_nanos: self.socket, received, begun, ..Stamps::default() }
    }
}

/// Request timing state of a shard.
#[derive(Debug, Default)]
pub(super) struct Timing {
    /// Requests completed by the last input, whose duration is not known yet.
    at_once: Vec<AtOnce>,
    pub(super) slow: SlowRequests,
    pub(super) delays: Delays,
    /// The number of delayed produce requests, and their nanoseconds.
    pub(super) delayed: BTreeMap<Blame, (u64, u64)>,
    node: NodeId,
}

impl Timing {
    pub(super) fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }

    #[inline]
    pub(super) fn has_untimed(&self) -> bool {
        !self.at_once.is_empty()
    }

    /// Records the latency of the requests that the last input completed. Each gets the duration of
    /// the whole input, `nanos`.
    #[inline]
    pub(super) fn input_took(
        &mut self,
        now: Now,
        nanos: u64,
        connections: &Connections,
        metrics: &mut Metrics,
    ) {
        for at in 0..self.at_once.len() {
            let AtOnce { api, connection, bytes, room, socket } = self.at_once[at];
            let times = Times { socket, room, answer: nanos, ..Times::default() };
            match (room, socket) {
                (0, ..STAGED_NANOS) => metrics.answered_at_once(api, socket + nanos),
                _ => metrics.answered(api, &times),
            }
            if self.is_notable(now, api, &times)
                && let Some(open) = connections.get(connection)
            {
                let stamps =
                    self.at_once[at].stamps(Instant::new(now.instant.get().saturating_sub(nanos)));
                self.note(now, api, open, (bytes, 0), (stamps, times), None);
            }
        }
        self.at_once.clear();
    }

    /// Records a request that completed without waiting.
    #[inline]
    pub(super) fn answered_at_once(
        &mut self,
        now: Now,
        (connection, api): (ConnectionId, ApiKey),
        open: Option<&mut Connection>,
        bytes: usize,
    ) {
        let stamps = open.map(|open| open.begin_request(now.instant)).unwrap_or_default();
        let room = stamps.begun.get().saturating_sub(stamps.received.get());
        self.at_once.push(AtOnce { api, connection, bytes, room, socket: stamps.socket_nanos });
    }

    /// The stages of the request that [`Timing::answered_at_once`] has recorded last.
    pub(super) fn stamps_of_last(&self, now: Now) -> Stamps {
        let unrecorded = Stamps { received: now.instant, ..Stamps::default() };
        self.at_once.last().map_or(unrecorded, |it| it.stamps(now.instant))
    }

    /// Records the latency of a request that had to wait.
    #[inline]
    pub(super) fn answered(
        &mut self,
        now: Now,
        operation: &Operation,
        connections: &mut Connections,
        store: &Store,
        metrics: &mut Metrics,
    ) {
        let (api, times) = (operation.api, operation.times(now.instant));
        metrics.answered(api, &times);
        self.delays.note_commit(&operation.stamps, &times);
        if self.is_notable(now, api, &times)
            && let Some(open) = connections.get_mut(operation.connection)
        {
            let size = (operation.bytes, operation.kind.partitions());
            let suspects = match &operation.kind {
                Kind::Produce(produce) => Some(produce.suspects(self.node, store)),
                _ => None,
            };
            let blame = self.note(now, api, open, size, (operation.stamps, times), suspects);
            if let Some(blame) = blame.filter(|_| open.awaits_earlier_requests()) {
                open.session.pressure = Some((now.instant, blame));
            }
        }
    }

    #[inline]
    fn is_notable(&self, now: Now, api: ApiKey, times: &Times) -> bool {
        let nanos = times.own();
        (nanos >= DELAYED_NANOS && api == ApiKey::Produce)
            || self.slow.is_slow(api, nanos, now.instant)
    }

    /// Counts a slow request against its culprit, and keeps it if it is among the slowest.
    #[inline(never)]
    fn note(
        &mut self,
        now: Now,
        api: ApiKey,
        open: &Connection,
        (bytes, partitions): (usize, usize),
        (stamps, times): (Stamps, Times),
        suspects: Option<Suspects>,
    ) -> Option<Blame> {
        let suspects = suspects.unwrap_or(Suspects { leader: self.node, ..Suspects::default() });
        let (pressure, nanos) = (open.session.pressure, times.own());
        let request = AnsweredRequest { stamps, times, suspects, pressure, quota_nanos: 0 };
        // The stage `answer` of other APIs hides waits for disks and for other nodes.
        let blame = (api == ApiKey::Produce || times.socket > nanos / 2)
            .then(|| self.delays.explain(&request).1);
        if let (Some(blame), ApiKey::Produce, DELAYED_NANOS..) = (blame, api, nanos) {
            let sum = self.delayed.entry(blame).or_default();
            *sum = (sum.0 + 1, sum.1.wrapping_add(nanos));
        }
        if self.slow.is_slow(api, nanos, now.instant) {
            let slow = SlowRequest {
                api: api.key(),
                at: now.timestamp,
                client: open.session.client.clone(),
                address: open.session.peer.ip(),
                bytes,
                partitions,
                times,
                during_checkpoint: stamps.waited_for_checkpoint(&times),
                awaits_followers: suspects.awaits_followers,
                blame,
                requests: 1,
            };
            self.slow.add(slow, now.instant);
        }
        blame
    }
}
