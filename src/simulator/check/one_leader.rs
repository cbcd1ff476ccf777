//! All nodes agree on the one leader of each epoch of the metadata quorum.

use std::collections::BTreeMap;

use crate::consensus::Quorum;
use crate::types::NodeId;

#[derive(Debug, Default)]
pub(crate) struct QuorumLeaders(BTreeMap<i32, NodeId>);

impl QuorumLeaders {
    pub(crate) fn check(&mut self, node: NodeId, quorum: &Quorum) -> Result<(), String> {
        let Some((leader, _)) = quorum.leader() else { return Ok(()) };
        let epoch = quorum.epoch();
        let known = *self.0.entry(epoch).or_insert(leader);
        if known != leader {
            return Err(format!(
                "node {node} follows {leader} in epoch {epoch}, which {known} led"
            ));
        }
        Ok(())
    }
}
