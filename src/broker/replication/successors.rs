//! The new leaders that the controller has named in its responses, and that the image lacks so far.
//!
//! A node applies metadata only after its own disk has stored it. If it hands its partitions over
//! because that disk hangs, its image names it as their leader until the disk is back. Clients that
//! ask this node would never find the successors.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::metadata::{Image, PartitionState};
use crate::types::{LeaderEpoch, NodeId, TopicPartition};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Successor {
    pub id: TopicPartition,
    pub leader: NodeId,
    pub epoch: LeaderEpoch,
}

#[derive(Debug, Default)]
pub struct Successors(BTreeMap<TopicPartition, Successor>);

impl Successors {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, image: &Image, successors: &[Successor]) {
        self.0.extend(successors.iter().map(|it| (it.id, *it)));
        self.forget_applied(image);
    }

    pub fn forget_applied(&mut self, image: &Image) {
        self.0.retain(|id, it| image.partition(*id).is_some_and(|old| old.leader_epoch < it.epoch));
    }

    /// The state of a partition as clients are told it.
    pub fn shown<'a>(
        &self,
        id: TopicPartition,
        state: &'a PartitionState,
    ) -> Cow<'a, PartitionState> {
        match self.0.get(&id).filter(|it| it.epoch > state.leader_epoch) {
            Some(&Successor { leader, epoch: leader_epoch, .. }) => {
                Cow::Owned(PartitionState { leader, leader_epoch, ..state.clone() })
            }
            None => Cow::Borrowed(state),
        }
    }
}
