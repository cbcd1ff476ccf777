//! Connects the model of a secured run to the nodes of a cluster.

use super::layout::{CLIENT_PORT, CONTROLLER_PORT, node_index};
use super::{ClusterWorld, ShardPlace};
use crate::model::CLUSTER_PACE;
use crate::security::{AccessHistory, Entrance, SASL_PORT, VAULT};
use crate::shard::Shard;

impl ClusterWorld<'_> {
    /// Shows a shard to the model of a secured run.
    pub(super) fn show_access(
        &mut self,
        place: ShardPlace,
        show: fn(&mut AccessHistory, usize, &Shard, u64) -> Result<(), String>,
    ) {
        let Some(history) = &mut self.model.access else { return };
        let Some(shard) = self.nodes[place.node].shard(place.shard) else { return };
        let result = show(history, place.node, shard, self.now / CLUSTER_PACE);
        self.model.judge("applied", result);
    }

    /// Chooses the node and port for a client that talks to one node. The client often stays with
    /// its `last` node, so that it is among the first to reach that node after a restart.
    pub(super) fn choose_visit(&mut self, entrance: Entrance, last: Option<usize>) -> (usize, u16) {
        let (nodes, port): (Vec<usize>, _) = match entrance {
            Entrance::Certificate => (self.layout.brokers().collect(), CLIENT_PORT),
            Entrance::Login => (self.layout.brokers().collect(), SASL_PORT),
            Entrance::Controller => (self.layout.controllers().collect(), CONTROLLER_PORT),
        };
        let image = self.model.image();
        let leader = image.and_then(|it| node_index(it.topic_named(VAULT)?.partitions[0].leader));
        let leader = leader.filter(|it| nodes.contains(it) && self.prng.percent(40));
        let any = nodes[self.prng.below(nodes.len() as u64) as usize];
        (last.filter(|_| self.prng.percent(50)).or(leader).unwrap_or(any), port)
    }
}
