//! Kafka knows no disk quorum. It would elect an in-sync or eligible replica, or else the last leader,
//! although a crash may have taken committed records from that one.

use crate::consensus::SurvivingLog;
use crate::metadata::{Loader, PartitionState};
use crate::types::{ClusterId, NodeId};

/// A topic for which Kafka might elect this node's replica without all committed records. The node
/// `has_all` that it had in memory if it has stopped cleanly, and had joined the cluster before.
pub(super) fn endangered_topic(
    log: &SurvivingLog,
    cluster: ClusterId,
    node: NodeId,
    has_all: bool,
) -> Result<Option<String>, String> {
    let mut loader = Loader::new(cluster);
    loader.apply(log.end(), log.epoch(), &log.records())?;
    let is_endangered = |state: &PartitionState| {
        let is_chosen = state.complete_replicas().contains(&node);
        state.has_open_disk_quorum()
            && state.replicas.contains(&node)
            && (is_chosen && !has_all || state.complete_replicas().is_empty())
    };
    let mut topics = loader.image().topics();
    Ok(topics.find(|it| it.partitions.iter().any(is_endangered)).map(|it| it.name.to_string()))
}
