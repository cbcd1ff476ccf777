//! Counts the requests, messages and commits of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use super::layout::CONTROLLER_PORT;
use super::network::{SimNetwork, SimSocket, SocketId, SocketUser};
use super::routes::{FramedRequest, frames};
use crate::broker::Wish;
use crate::protocol::ApiKey;

/// The purpose of a request or connection between two nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LinkPurpose {
    Controller,
    Replication,
    Other,
}

/// The work of all nodes in one period.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WorkCounts {
    pub(super) produce_requests: u32,
    pub(super) controller_requests: u32,
    pub(super) replica_fetches: u32,
    /// The remaining requests between nodes.
    pub(super) other_requests: u32,
    pub(super) shard_messages: u32,
    pub(super) commits: u32,
}

#[derive(Debug, Default)]
pub(super) struct TrafficMeter {
    pub(super) work: WorkCounts,
    /// The sockets on which a follower has fetched.
    fetching: BTreeSet<SocketId>,
}

impl TrafficMeter {
    pub(super) fn count_wish(&mut self, wish: &Wish) {
        match wish {
            Wish::Message { from, to, .. } if from != to => self.work.shard_messages += 1,
            Wish::Disk { commit: true, .. } => self.work.commits += 1,
            _ => {}
        }
    }

    /// Counts the bytes that the connecting end of a connection sends.
    pub(super) fn count_requests(&mut self, id: SocketId, socket: &SimSocket, bytes: &[u8]) {
        for frame in frames(bytes) {
            match (socket.user, FramedRequest::new(frame).api) {
                (SocketUser::Client(_), ApiKey::Produce) => self.work.produce_requests += 1,
                (SocketUser::Client(_), _) => {}
                _ if socket.port == CONTROLLER_PORT => self.work.controller_requests += 1,
                (_, ApiKey::Fetch) => {
                    self.work.replica_fetches += 1;
                    self.fetching.insert(id);
                }
                _ => self.work.other_requests += 1,
            }
        }
    }

    /// The number of open connections, by the connecting and the accepting node.
    pub(super) fn connections(
        &self,
        network: &SimNetwork,
        wanted: LinkPurpose,
    ) -> BTreeMap<(usize, usize), u32> {
        let mut pairs = BTreeMap::new();
        for (id, socket) in network.sockets.iter().enumerate().step_by(2) {
            let purpose = match socket.port {
                CONTROLLER_PORT => LinkPurpose::Controller,
                _ if self.fetching.contains(&id) => LinkPurpose::Replication,
                _ => LinkPurpose::Other,
            };
            if purpose == wanted && matches!(socket.user, SocketUser::Shard(..)) {
                *pairs.entry((socket.host, network.sockets[id ^ 1].host)).or_default() += 1;
            }
        }
        pairs
    }
}
