//! The cluster side of a shard. Every shard calls other nodes for its own clients and partitions;
//! the first shard also runs the quorum, the controller and the node's membership.
//!
//! Inputs only feed these state machines. Their outputs are executed at the end of the event loop
//! iteration, so that one write and one round of calls serve all inputs of the iteration.

mod calls;
mod forwarding;
mod listener;
mod membership;
mod names;
mod quorum;
mod remote_transactions;

use super::Shard;
use crate::handlers::ClusterView;
use crate::peers::Lane;
use crate::types::{Instant, Now};

pub(super) use self::forwarding::Errands;
pub(super) use self::quorum::{ClusterNode, QUORUM_DISK};
pub(super) use self::remote_transactions::RemoteTransactions;

impl Shard {
    pub(super) fn tick_cluster(&mut self, now: Now) {
        self.peers.tick(now.instant);
        self.complete_calls(now);
        if self.node.is_some() && !self.stopping {
            self.drive_quorum(now);
            self.drive_membership(now);
            self.watch_names(now);
        }
        self.drive_errands(now);
        self.send_remote_transactions(now);
        self.tick_replication(now);
    }

    pub(super) fn cluster_deadline(&self) -> Option<Instant> {
        let node = self.node.as_ref().filter(|_| !self.stopping);
        let deadlines = [
            self.peers.deadline(),
            node.and_then(|node| node.deadline()),
            node.map(|_| self.peers.watch_at),
            self.errands.deadline(&self.parts.cluster),
            self.remote_transactions.deadline(),
            self.replication_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    pub(super) fn take_view(&mut self, view: ClusterView) {
        // Calls to a deposed controller would wait for their timeouts.
        if let Some((_, active)) = &view.controller
            && view.controller != self.parts.cluster.controller
        {
            self.hang_up(|lane, address| {
                matches!(lane, Lane::Heartbeat | Lane::Controller(_) | Lane::InSync)
                    && address != active
            });
        }
        self.parts.cluster = view;
    }
}
