//! A partition's replicas as reported to clients.

use crate::metadata::{Image, PartitionState};
use crate::protocol::ErrorCode;
use crate::types::NodeId;

const NO_LEADER: i32 = -1;

/// The replicas of a partition, as broker ids.
#[derive(Debug)]
pub(crate) struct Replicas {
    /// LEADER_NOT_AVAILABLE without a leader, LISTENER_NOT_FOUND if the leader lacks the client's
    /// listener.
    pub(crate) error: ErrorCode,
    pub(crate) leader: i32,
    pub(crate) all: Vec<i32>,
    pub(crate) in_sync: Vec<i32>,
    /// Replicas that are fenced, in an offline log directory, or without the client's listener.
    pub(crate) offline: Vec<i32>,
    /// Replicas that may become leader although they are not in sync (KIP-966).
    pub(crate) eligible: Vec<i32>,
    pub(crate) last_known_eligible: Vec<i32>,
}

impl Replicas {
    pub(crate) fn of(image: &Image, listener: &str, state: &PartitionState) -> Self {
        let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.get()).collect::<Vec<i32>>();
        let is_away = |node: &&NodeId| {
            image.brokers.get(node).is_none_or(|broker| {
                broker.is_fenced
                    || broker.endpoint(listener).is_none()
                    || !broker.has_online_directory(state.directory_of(broker.id))
            })
        };
        let error = match image.endpoint(state.leader, listener) {
            Some(_) => ErrorCode::None,
            None if state.leader.get() < 0 => ErrorCode::LeaderNotAvailable,
            None => ErrorCode::ListenerNotFound,
        };
        let replicas = Self {
            error,
            leader: if error == ErrorCode::None { state.leader.get() } else { NO_LEADER },
            all: numbers(&state.replicas),
            in_sync: numbers(&state.in_sync_replicas),
            offline: state.replicas.iter().filter(is_away).map(|node| node.get()).collect(),
            eligible: numbers(&state.eligible_leaders),
            last_known_eligible: numbers(&state.last_known_eligible),
        };
        if image.is_member || !image.is_offline(state) {
            return replicas;
        }
        // The partition is offline. A standalone broker has no controller to record that, so report
        // the state that a controller would set.
        Self {
            error: ErrorCode::LeaderNotAvailable,
            leader: NO_LEADER,
            in_sync: Vec::new(),
            offline: replicas.all.clone(),
            eligible: replicas.all.clone(),
            last_known_eligible: replicas.all.clone(),
            all: replicas.all,
        }
    }
}
