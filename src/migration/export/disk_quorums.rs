//! Kafka knows no disk quorum. It would elect an in-sync or eligible replica, or else the last leader,
//! although a crash may have taken committed records from that one.

use crate::consensus::SurvivingLog;
use crate::metadata::{Loader, NO_LEADER, PartitionState};
use crate::types::{ClusterId, NodeId};

/// A topic for which Kafka might elect a replica without all committed records: this node's, or any
/// if this node is a controller. The node `has_all` that it had in memory if it has stopped cleanly,
/// and had joined the cluster before.
pub(super) fn endangered_topic(
    log: &SurvivingLog,
    cluster: ClusterId,
    node: NodeId,
    has_all: bool,
) -> Result<Option<String>, String> {
    let mut loader = Loader::new(cluster);
    loader.apply(log.end(), log.epoch(), &log.records())?;
    let is_controller = loader.image().controllers.contains_key(&node);
    let is_at_risk = |state: &PartitionState| is_endangered(state, node, is_controller, has_all);
    let mut topics = loader.image().topics();
    Ok(topics.find(|it| it.partitions.iter().any(is_at_risk)).map(|it| it.name.to_string()))
}

fn is_endangered(state: &PartitionState, node: NodeId, is_controller: bool, has_all: bool) -> bool {
    let complete = state.complete_replicas();
    state.has_open_disk_quorum()
        && match state.replicas.contains(&node) {
            true => complete.contains(&node) && !has_all || complete.is_empty(),
            // A running leader closes the disk quorum as soon as a voter is Kafka's. After a crash
            // of this node, its log does not show whether the leader runs.
            false => is_controller && (state.leader == NO_LEADER || !has_all),
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_is_exported_only_while_each_disk_quorum_has_a_leader() {
        let (replicas, controller) = ([1, 2, 3].map(NodeId::new).to_vec(), NodeId::new(9));
        let led = PartitionState {
            leader: replicas[0],
            in_sync_replicas: replicas.clone(),
            disk_quorum: replicas.clone(),
            replicas,
            ..PartitionState::default()
        };
        let offline = PartitionState { leader: NO_LEADER, in_sync_replicas: vec![], ..led.clone() };
        let closed = PartitionState { disk_quorum: vec![], ..offline.clone() };
        assert!(!is_endangered(&led, controller, true, true));
        assert!(is_endangered(&led, controller, true, false));
        assert!(is_endangered(&offline, controller, true, true));
        assert!(!is_endangered(&offline, controller, false, false));
        assert!(!is_endangered(&closed, controller, true, false));
    }
}
