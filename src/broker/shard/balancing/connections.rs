//! Transfers a connection to another shard. The connection handles no further request until all
//! responses are sent. It then moves with its socket, its unhandled bytes and its fetch session.

use super::Balancing;
use crate::balance::{Affinity, ShardVotes};
use crate::gate::Session;
use crate::partitions::delivery::SessionOwner;
use crate::partitions::{
    FetchSession, FetchSessions, FollowerSession, PartitionService, ShardView,
};
use crate::shard::connections::{Connection, Connections, Paused};
use crate::shard::{Delivery, Effect, Effects, SHARED_BUFFER_BYTES};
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
    pub(super) connection: ConnectionId,
    target: ShardId,
    gives_up_at: Instant,
}

/// The outcome of [`HandoverHost::try_leave`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Departure {
    Pending,
    /// The connection stays, and must be resumed.
    Cancelled,
    Closed,
    /// The connection is on its way, and its memory is free.
    Left,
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
    /// Set if the connection has opened a share session.
    share_owner: Option<SessionOwner>,
}

impl Balancing {
    /// Counts the shards that a request used, and starts a transfer if another shard suits the
    /// connection better.
    #[inline(never)]
    pub(in crate::shard) fn count_votes(
        &mut self,
        now: Now,
        connection: ConnectionId,
        open: &mut Connection,
        votes: ShardVotes,
        view: &ShardView,
    ) {
        let config = self.config();
        let (affinity, ShardView { shard, shards, placement, .. }) = (&mut open.affinity, view);
        let may_visit = self.dismissed * usize::from(*shards) < VISITORS_MAX;
        if affinity.count(now.instant, votes, placement.changes(), &config)
            && !view.stopping
            && let Some(target) = affinity.judge(now.instant, *shard, &self.loads, may_visit)
        {
            self.dismissed += usize::from(target != affinity.home());
            open.paused.transfer = true;
            let gives_up_at = now.instant.after(config.interval * PATIENCE_INTERVALS);
            self.leaving.push(LeavingConnection { connection, target, gives_up_at });
        }
    }
}

impl LeavingConnection {
    /// Whether nothing on this shard refers to the connection any more.
    pub(super) fn may_leave(&self, connections: &Connections, service: &PartitionService) -> bool {
        connections.get(self.connection).is_some_and(|open| {
            open.pipeline.is_empty()
                && open.outbox.is_empty()
                && open.pending_writes.is_empty()
                && open.is_counted == open.is_confirmed
                // Check for queued batches too: a batch can outlive its timed-out request.
                && !service.has_batches_of(self.connection)
                && open.paused == Paused { transfer: true, ..Paused::default() }
        })
    }
}

/// The state that a shard keeps for a connection, and which moves with the connection.
pub(super) struct HandoverHost<'a> {
    pub(super) view: &'a ShardView,
    pub(super) connections: &'a mut Connections,
    pub(super) service: &'a mut PartitionService,
    pub(super) sessions: &'a mut FetchSessions,
    pub(super) delivery: &'a mut Delivery,
    pub(super) effects: &'a mut Effects,
}

impl HandoverHost<'_> {
    pub(super) fn try_leave(self, now: Now, leaving: LeavingConnection) -> Departure {
        let Self { view, connections, service, sessions, delivery, effects } = self;
        let (connection, may_leave) = (leaving.connection, leaving.may_leave(connections, service));
        let Some(open) = connections.get_mut(connection) else { return Departure::Closed };
        let is_fit = !open.closing && !open.ended && open.inbox.held_bytes() <= SHARED_BUFFER_BYTES;
        if !is_fit || view.stopping || now.instant >= leaving.gives_up_at {
            open.paused.transfer = false;
            return Departure::Cancelled;
        }
        if !may_leave {
            return Departure::Pending;
        }
        let open = connections.remove(connection).expect("it is leaving");
        let state = Box::new(TransferredConnection {
            unhandled: open.inbox.held().to_vec(),
            fetch_session: sessions.take(open.affinity.fetch_session),
            follower_session: service.leading_mut().sessions.take(connection),
            share_owner: delivery.owners.remove(&connection),
            session: open.session,
            is_counted: open.is_counted,
            affinity: open.affinity,
        });
        effects.push(Effect::HandOver { connection, to: leaving.target, state });
        Departure::Left
    }

    /// Opens the connection on the target shard.
    pub(super) fn arrive(self, now: Now, connection: ConnectionId, state: TransferredConnection) {
        let Self { view, connections, service, sessions, delivery, effects } = self;
        let TransferredConnection { session, mut affinity, unhandled, .. } = state;
        delivery.owners.extend(state.share_owner.map(|owner| (connection, owner)));
        if let Some(session) = state.fetch_session {
            let is_kept = sessions.adopt(affinity.fetch_session, session);
            affinity.has_lost_session = !is_kept && affinity.home() != view.shard;
        }
        let is_limited =
            session.counts_for_limits() && !view.is_kept_for_brokers(&session.listener);
        connections.open(connection, session, affinity, now.instant);
        let open = connections.get_mut(connection).expect("just opened");
        (open.is_counted, open.is_confirmed) = (state.is_counted, state.is_counted);
        open.inbox.keep(&unhandled);
        let (bytes, is_incomplete) = (open.inbox.capacity_bytes(), open.inbox.missing_bytes() > 0);
        connections.permits.changed(0, bytes);
        connections.permits.holds(connection, bytes > 0 && is_incomplete, now.instant);
        if is_limited {
            // Limits may have been set while the connection was in transit.
            connections.report_for_admission(connection, true, &view.settings.network, effects);
        }
        if let Some(session) = state.follower_session {
            service.leading_mut().sessions.adopt(connection, session);
        }
    }
}
