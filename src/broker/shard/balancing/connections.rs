//! Transfers a connection to another shard. The connection handles no further request until all
//! responses are sent. It then moves with its socket, its unhandled bytes and its fetch session.

use crate::balance::{Affinity, ShardVotes};
use crate::handlers::{Party, Session};
use crate::partitions::{FetchSession, FollowerSession};
use crate::shard::connections::Paused;
use crate::shard::{Effect, Parts, SHARED_BUFFER_BYTES, Shard};
use crate::types::{ConnectionId, Instant, Now, ShardId};

/// Maximum number of connections, across all shards, that move to their partitions' shards per
/// measurement interval. The limit protects those shards, which report their load only once per
/// interval.
const VISITORS_MAX: usize = 128;
/// A connection's move is cancelled if its responses are not all sent within this many measurement
/// intervals.
const PATIENCE_INTERVALS: u32 = 10;

#[derive(Clone, Copy, Debug)]
pub(super) struct LeavingConnection {
    connection: ConnectionId,
    target: ShardId,
    gives_up_at: Instant,
}

/// The state of a connection in transit between two shards, without its socket.
#[derive(Debug)]
pub struct TransferredConnection {
    session: Session,
    is_counted: bool,
    affinity: Affinity,
    unhandled: Vec<u8>,
    fetch_session: Option<FetchSession>,
    follower_session: Option<FollowerSession>,
}

impl Shard {
    /// Counts the shards that a request used, and starts a transfer if another shard suits the
    /// connection better.
    #[inline(never)]
    pub(in crate::shard) fn count_votes(
        &mut self,
        now: Now,
        connection: ConnectionId,
        votes: ShardVotes,
    ) {
        let (config, balancing) = (self.balancing.config(), &mut self.balancing);
        let Some(open) = self.connections.get_mut(connection) else { return };
        let (affinity, Parts { shard, shards, placement, .. }) = (&mut open.affinity, &self.parts);
        let may_visit = balancing.dismissed * usize::from(*shards) < VISITORS_MAX;
        if affinity.count(now.instant, votes, placement.changes(), &config)
            && !self.stopping
            && let Some(target) = affinity.judge(now.instant, *shard, &balancing.loads, may_visit)
        {
            balancing.dismissed += usize::from(target != affinity.home());
            open.paused.transfer = true;
            let gives_up_at = now.instant.after(config.interval * PATIENCE_INTERVALS);
            balancing.leaving.push(LeavingConnection { connection, target, gives_up_at });
        }
    }

    /// Whether nothing on this shard refers to the connection any more.
    pub(super) fn may_leave(&self, leaving: &LeavingConnection) -> bool {
        self.connections.get(leaving.connection).is_some_and(|open| {
            open.pipeline.is_empty()
                && open.outbox.is_empty()
                && open.pending_writes.is_empty()
                && open.is_counted == open.is_confirmed
                // A batch may still be queued although its request has timed out.
                && !self.parts.append_order.has(leaving.connection)
                && open.paused == Paused { transfer: true, ..Paused::default() }
        })
    }

    /// Moves the connections that are ready to their target shards. Runs only at the end of an
    /// event loop iteration, so that the driver has no pending input for a moved connection.
    pub(super) fn hand_connections_over(&mut self, now: Now) {
        for leaving in std::mem::take(&mut self.balancing.leaving) {
            let (connection, may_leave) = (leaving.connection, self.may_leave(&leaving));
            let Some(open) = self.connections.get_mut(connection) else { continue };
            let is_fit =
                !open.closing && !open.ended && open.inbox.held_bytes() <= SHARED_BUFFER_BYTES;
            if !is_fit || self.stopping || now.instant >= leaving.gives_up_at {
                open.paused.transfer = false;
                self.resume(now, connection);
            } else if may_leave {
                self.hand_connection_over(now, leaving);
            } else {
                self.balancing.leaving.push(leaving);
            }
        }
    }

    fn hand_connection_over(&mut self, now: Now, leaving: LeavingConnection) {
        let LeavingConnection { connection, target, .. } = leaving;
        let open = self.connections.remove(connection).expect("it is leaving");
        let state = Box::new(TransferredConnection {
            unhandled: open.inbox.held().to_vec(),
            fetch_session: self.parts.sessions.take(open.affinity.fetch_session),
            follower_session: self.parts.leading.sessions.take(connection),
            session: open.session,
            is_counted: open.is_counted,
            affinity: open.affinity,
        });
        self.effects.push(Effect::HandOver { connection, to: target, state });
        self.review_unsent();
        self.wake_permits(now);
    }

    pub(in crate::shard) fn adopt(
        &mut self,
        now: Now,
        connection: ConnectionId,
        state: TransferredConnection,
    ) {
        let TransferredConnection { session, mut affinity, unhandled, .. } = state;
        if let Some(session) = state.fetch_session {
            let is_kept = self.parts.sessions.adopt(affinity.fetch_session, session);
            affinity.has_lost_session = !is_kept && affinity.home() != self.parts.shard;
        }
        let is_limited = session.party != Party::ControllerClient
            && !self.is_kept_for_brokers(&session.listener);
        self.connections.open(connection, session, affinity, now.instant);
        let open = self.connections.get_mut(connection).expect("just opened");
        (open.is_counted, open.is_confirmed) = (state.is_counted, state.is_counted);
        open.inbox.keep(&unhandled);
        let (bytes, is_incomplete) = (open.inbox.capacity_bytes(), open.inbox.missing_bytes() > 0);
        self.connections.permits.changed(0, bytes);
        self.connections.permits.holds(connection, bytes > 0 && is_incomplete, now.instant);
        if is_limited {
            // Limits may have been set while the connection was in transit.
            self.count_served(connection);
        }
        if let Some(session) = state.follower_session {
            self.parts.leading.sessions.adopt(connection, session);
        }
        self.metrics.connection_transfers += 1;
        self.resume(now, connection);
    }
}
