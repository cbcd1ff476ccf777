//! Request latency metrics and the list of the slowest requests.

use super::connections::{Connection, Connections};
use crate::gate::Operation;
use crate::metrics::{Metrics, SlowRequest, SlowRequests, Stamps, Times};
use crate::protocol::ApiKey;
use crate::types::{ConnectionId, Instant, Now};

/// A request that was completed immediately, during the input that delivered it.
#[derive(Clone, Copy, Debug)]
struct AtOnce {
    api: ApiKey,
    connection: ConnectionId,
    bytes: usize,
    /// Nanoseconds spent waiting for room in the store.
    room: u64,
}

/// Request timing state of a shard.
#[derive(Debug, Default)]
pub(super) struct Timing {
    /// Requests completed by the last input, whose duration is not known yet.
    at_once: Vec<AtOnce>,
    pub(super) slow: SlowRequests,
}

impl Timing {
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
            let AtOnce { api, connection, bytes, room } = self.at_once[at];
            let times = Times { room, answer: nanos, ..Times::default() };
            match room {
                0 => metrics.answered_at_once(api, nanos),
                _ => metrics.answered(api, &times),
            }
            if self.slow.is_slow(api, times.own(), now.instant) {
                self.add_slow(now, api, connections.get(connection), (bytes, 0), times, None);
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
        let since = open.and_then(|open| open.without_room_since.take());
        let room = since.map_or(0, |since| now.instant.since(since).as_nanos() as u64);
        self.at_once.push(AtOnce { api, connection, bytes, room });
    }

    /// The stages of the request that [`Timing::answered_at_once`] has recorded last.
    pub(super) fn stamps_of_last(&self, now: Now) -> Stamps {
        let room = self.at_once.last().map_or(0, |it| it.room);
        let received = Instant::new(now.instant.get().saturating_sub(room));
        Stamps { received, begun: now.instant, ..Stamps::default() }
    }

    /// Records the latency of a request that had to wait.
    #[inline]
    pub(super) fn answered(
        &mut self,
        now: Now,
        operation: &Operation,
        connections: &Connections,
        metrics: &mut Metrics,
    ) {
        let (api, times) = (operation.api, operation.times(now.instant));
        metrics.answered(api, &times);
        if self.slow.is_slow(api, times.own(), now.instant) {
            let size = (operation.bytes, operation.kind.partitions());
            let open = connections.get(operation.connection);
            self.add_slow(now, api, open, size, times, Some(&operation.stamps));
        }
    }

    /// Adds a request to the slowest requests, unless its connection has closed.
    fn add_slow(
        &mut self,
        now: Now,
        api: ApiKey,
        open: Option<&Connection>,
        (bytes, partitions): (usize, usize),
        times: Times,
        stamps: Option<&Stamps>,
    ) {
        let Some(open) = open else { return };
        let slow = SlowRequest {
            api: api.key(),
            at: now.timestamp,
            client: open.session.client.clone(),
            address: open.session.peer.ip(),
            bytes,
            partitions,
            times,
            during_checkpoint: stamps.is_some_and(|it| it.waited_for_checkpoint(&times)),
            requests: 1,
        };
        self.slow.add(slow, now.instant);
    }
}
