//! Whether the committed metadata allows this node to vote and lead. The quorum does not decode
//! metadata records, so the host supplies these facts.

use std::collections::BTreeMap;

use super::Quorum;
use crate::types::{NodeId, Offset};

/// Facts from the committed metadata.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VoterFitness {
    /// End offset of the records that these facts are based on.
    pub end: Offset,
    /// A feature level of the cluster that this release does not support, such as
    /// `share.version=1`.
    pub lacking_feature: Option<(String, i16)>,
    /// Whether each registered controller is a Millstream node. `None` if this node may add itself
    /// as a voter under any leader.
    pub is_millstream: Option<BTreeMap<NodeId, bool>>,
}

impl Quorum {
    /// Call this before any input, and after each event with committed records.
    pub fn set_fitness(&mut self, fitness: VoterFitness) {
        let known = self.fitness.as_ref().and_then(|it| it.lacking_feature.as_ref());
        let lacking = fitness.lacking_feature.as_ref().filter(|it| Some(*it) != known);
        if let Some((name, level)) = lacking.filter(|_| self.settings.is_controller) {
            self.warn(format!(
                "the cluster has {name}={level}, which this release does not support: node {} does \
                 not lead the metadata quorum, and does not make itself a voter. Lower the level \
                 with `kafka-features.sh downgrade` under a controller that supports it",
                self.own.key.node
            ));
        }
        self.fitness = Some(fitness);
        self.changed();
    }

    /// Whether this node supports every feature level that it has seen committed. After a restart
    /// it may discover an unsupported level only once it leads; it then resigns.
    pub fn is_fit_to_lead(&self) -> bool {
        self.fitness.as_ref().is_none_or(|it| it.lacking_feature.is_none())
    }

    /// Whether this node may add itself to the voters. By default it does not join a quorum led by
    /// Kafka: that quorum could lose its majority when a node that was only being tried out stops.
    pub(super) fn may_add_itself(&mut self) -> bool {
        let Some(fitness) = &self.fitness else { return true };
        if fitness.end.get() < self.commits.delivered || !self.is_fit_to_lead() {
            return false;
        }
        let (Some(is_millstream), Some(leader)) = (&fitness.is_millstream, self.election.leader)
        else {
            return true;
        };
        // A new leader may not have registered yet.
        let is_millstream = is_millstream.get(&leader).copied();
        if is_millstream == Some(false)
            && !core::mem::replace(&mut self.standing.has_reported_observer, true)
        {
            let node = self.own.key.node;
            self.warn(format!(
                "node {node} stays an observer, since node {leader}, a Kafka controller, leads the \
                 metadata quorum. Set process.roles=broker. To make it a voter all the same, run \
                 `millstream cluster add-voter {node}`"
            ));
        }
        is_millstream == Some(true)
    }
}
