//! ShareGroupDescribe, and the partitions for DescribeShareGroupOffsets.

use super::{DescribedShareGroup, DescribedShareMember, ShareGroup};
use crate::coordinator::group::{AssignedTopic, GroupState};
use crate::metadata::Image;

impl ShareGroup {
    pub(crate) fn state(&self) -> GroupState {
        if self.roster.is_empty() { GroupState::Empty } else { GroupState::Stable }
    }

    pub(crate) fn described(&self, image: &Image) -> DescribedShareGroup {
        let members = self.roster.members.iter().map(|(id, member)| {
            let ownership = self.roster.ownership(id);
            DescribedShareMember {
                member_id: id.as_ref().to_owned(),
                rack_id: member.rack_id.clone(),
                epoch: ownership.epoch,
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                topics: member.topics.iter().cloned().collect(),
                assigned: AssignedTopic::list(ownership.assigned.keys(), image),
            }
        });
        DescribedShareGroup {
            state: self.state(),
            epoch: self.epoch(),
            target_epoch: self.roster.target_epoch(),
            members: members.collect(),
        }
    }

    pub(crate) fn initialized_topics(&self, image: &Image) -> Vec<AssignedTopic> {
        AssignedTopic::list(self.catalog.iter().flat_map(|it| &it.initialized), image)
    }
}
