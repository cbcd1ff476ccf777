//! ConsumerGroupDescribe.

use super::{ConsumerGroup, Partitions};
use crate::config::Assignor;
use crate::coordinator::group::{
    AssignedTopic, DescribedConsumer, DescribedConsumerGroup, GroupState,
};
use crate::metadata::Image;
use crate::types::CollectTree as _;

impl ConsumerGroup {
    pub(crate) fn state(&self) -> GroupState {
        self.roster.state(self.epoch())
    }

    pub(crate) fn described(
        &self,
        image: &Image,
        assignors: &[Assignor],
    ) -> DescribedConsumerGroup {
        let members = self.roster.members.iter().map(|(id, member)| {
            let ownership = self.roster.ownership(id);
            // Partitions that are still being revoked count as assigned.
            let assigned: Partitions = ownership.all().copied().collect_tree();
            DescribedConsumer {
                member_id: id.as_ref().to_owned(),
                instance_id: member.instance_id.clone(),
                rack_id: member.rack_id.clone(),
                epoch: ownership.epoch,
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                topics: member.topics.iter().cloned().collect(),
                expression: member.expression.as_deref().unwrap_or_default().to_owned(),
                assigned: AssignedTopic::list(&assigned, image),
                target: AssignedTopic::list(&*self.roster.target(id), image),
                is_classic: member.classic.is_some(),
            }
        });
        DescribedConsumerGroup {
            state: self.state(),
            epoch: self.epoch(),
            target_epoch: self.roster.target_epoch(),
            assignor: self.assignor(assignors),
            members: members.collect(),
        }
    }
}
