//! StreamsGroupDescribe.

use std::sync::Arc;

use super::{Configuration, DescribedStreamsGroup, DescribedStreamsMember, StreamsGroup, Topology};
use crate::coordinator::group::GroupState;
use crate::metadata::Image;
use crate::types::ColdSort as _;

impl StreamsGroup {
    pub(crate) fn state(&self) -> GroupState {
        let ready_epoch = self.epoch.map(|epoch| epoch.ready_epoch);
        match self.roster.state(self.epoch()) {
            GroupState::Empty => GroupState::Empty,
            _ if self.topology.as_ref().map(|it| it.epoch) != ready_epoch => GroupState::NotReady,
            state => state,
        }
    }

    pub(crate) fn described(&self, image: &Image) -> DescribedStreamsGroup {
        let members = self.roster.members.iter().map(|(id, member)| {
            let ownership = self.roster.ownership(id);
            DescribedStreamsMember {
                member_id: id.as_ref().to_owned(),
                epoch: ownership.epoch,
                instance_id: member.instance_id.clone(),
                rack_id: member.rack_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                topology_epoch: member.topology_epoch,
                process_id: member.process_id.clone(),
                endpoint: member.endpoint.clone(),
                client_tags: member.client_tags.clone(),
                assigned: ownership.assigned.keys().collect(),
                target: self.roster.target(id).iter().collect(),
            }
        });
        DescribedStreamsGroup {
            state: self.state(),
            epoch: self.epoch(),
            target_epoch: self.roster.target_epoch(),
            topology: self.topology.as_ref().map(|topology| numbered(topology, image)),
            members: members.collect(),
        }
    }
}

/// Prepares a topology for display: sorts its topics and, if all exist, fills in partition counts.
fn numbered(topology: &Arc<Topology>, image: &Image) -> Topology {
    let configuration = Configuration::of(topology, image).unwrap_or_default();
    let mut topology = (**topology).clone();
    for subtopology in topology.subtopologies.values_mut() {
        subtopology.sources.cold_sort();
        subtopology.repartition_sinks.cold_sort();
        for topics in [&mut subtopology.repartition_sources, &mut subtopology.changelogs] {
            topics.cold_sort_by(|one, other| one.name.cmp(&other.name));
            for topic in topics.iter_mut().filter(|_| configuration.is_ready()) {
                let partitions = configuration.partitions.get(&topic.name).copied();
                topic.partitions = partitions.unwrap_or(topic.partitions);
            }
        }
    }
    topology
}
