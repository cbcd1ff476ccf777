//! Decides from the committed metadata whether this node may vote and lead. The quorum does not
//! decode metadata records, so its caller supplies the facts in a [`VoterFitness`].

use std::collections::BTreeMap;

use super::Quorum;
use crate::types::{NodeId, Offset};

/// The facts from the committed metadata that decide whether this node may become a voter or lead.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VoterFitness {
    /// End offset of the records that these facts are based on.
    pub end: Offset,
    /// A feature level of the cluster that this release does not support, such as
    /// `share.version=3`.
    pub lacking_feature: Option<(String, i16)>,
    /// For each registered controller, whether it runs Millstream rather than Kafka. `None` turns
    /// off the check that keeps this node from becoming a voter under a Kafka leader.
    pub is_millstream: Option<BTreeMap<NodeId, bool>>,
}

impl Quorum {
    /// Updates the facts from the committed metadata. Call this before any other input, and after
    /// each event with committed records.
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

    /// Whether this node supports all feature levels in the committed metadata that it has seen.
    /// After a restart, it may see an unsupported level only after winning an election, and then
    /// resigns.
    pub fn is_fit_to_lead(&self) -> bool {
        self.fitness.as_ref().is_none_or(|it| it.lacking_feature.is_none())
    }

    /// Whether this node may add itself to the voters. By default it does not if a Kafka controller
    /// leads: the operator may just be trying Millstream out, and stopping this node could then
    /// cost the quorum its majority.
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
