//! Request latency metrics and the list of the slowest requests.

use super::Shard;
use crate::handlers::Operation;
use crate::metrics::{SlowRequest, SlowRequests, Stamps, Times};
use crate::protocol::ApiKey;
use crate::types::{ConnectionId, Now};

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

impl Shard {
    /// Reports how long the last [`Input::Received`](super::Input::Received) took. Each request
    /// completed during that input is recorded with this duration, since reading the clock per
    /// request would be too expensive.
    pub fn received_took(&mut self, now: Now, nanos: u64) {
        for at in 0..self.timing.at_once.len() {
            let AtOnce { api, connection, bytes, room } = self.timing.at_once[at];
            let times = Times { room, answer: nanos, ..Times::default() };
            match room {
                0 => self.metrics.answered_at_once(api.key(), nanos),
                _ => self.metrics.answered(api.key(), &times),
            }
            self.note_if_slow(now, api, connection, (bytes, 0), times, None);
        }
        self.timing.at_once.clear();
    }

    /// Whether the driver should call [`Shard::received_took`].
    pub fn has_answered_at_once(&self) -> bool {
        !self.timing.at_once.is_empty()
    }

    /// Records a request that completed without waiting.
    pub(super) fn answered_at_once(
        &mut self,
        now: Now,
        api: ApiKey,
        connection: ConnectionId,
        bytes: usize,
    ) {
        let open = self.connections.get_mut(connection);
        let since = open.and_then(|open| open.without_room_since.take());
        let room = since.map_or(0, |since| now.instant.since(since).as_nanos() as u64);
        self.timing.at_once.push(AtOnce { api, connection, bytes, room });
    }

    /// Records the latency of a request that had to wait.
    pub(super) fn answered(&mut self, now: Now, operation: &Operation) {
        let times = operation.times(now.instant);
        self.metrics.answered(operation.api.key(), &times);
        let stamps = Some(&operation.stamps);
        let size = (operation.bytes, operation.kind.partitions());
        self.note_if_slow(now, operation.api, operation.connection, size, times, stamps);
    }

    fn note_if_slow(
        &mut self,
        now: Now,
        api: ApiKey,
        connection: ConnectionId,
        (bytes, partitions): (usize, usize),
        times: Times,
        stamps: Option<&Stamps>,
    ) {
        if !self.timing.slow.is_slow(api.key(), times.own(), now.instant) {
            return;
        }
        // Skip requests whose connection has closed.
        let Some(open) = self.connections.get(connection) else { return };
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
        self.timing.slow.add(slow, now.instant);
    }
}
