//! Notes where a partition continues once it has given up records, so that groups skip none of the
//! new ones. See [`LogCut`](crate::metadata::LogCut).
//!
//! A cut is noted only for a partition without a leader, and no later than its election. Share
//! coordinators rely on both to tell whether their image may lack a cut. For a tiered partition the
//! note may only say that the leader will report the offset.

use super::ActiveController;
use super::election::PartitionRules;
use crate::config::asks_for_tiering;
use crate::metadata::{NO_LEADER, PartitionState};
use crate::types::{LeaderEpoch, NodeId, Offset, TopicPartition};

impl ActiveController {
    /// The record to write with a change that elects a leader which may lack committed records.
    pub(super) fn cut_of_election(
        &self,
        id: TopicPartition,
        before: &PartitionState,
        next: &PartitionState,
    ) -> Option<Vec<u8>> {
        if before.leader != NO_LEADER || next.leader == NO_LEADER {
            return None;
        }
        let image = self.head();
        let directory = before.directory_of(next.leader);
        let is_emptied = !image.brokers.get(&next.leader)?.has_online_directory(directory);
        // A tiered only replica continues after the bucket's records, whose end is not known here.
        let is_refilled =
            next.replicas.len() == 1 && asks_for_tiering(&image.topic(id.topic)?.settings);
        if !is_emptied && !next.is_recovering {
            return None;
        }
        if is_refilled {
            return self.cut_record(id, next.leader_epoch, Offset::ZERO);
        }
        let rules = PartitionRules::new(image, image.topic(id.topic)?, self.defaults);
        let when_reported = PartitionState { leader_epoch: before.leader_epoch, ..next.clone() };
        let logs = self.comparison.logs_of(&rules, id, &when_reported);
        let reported = logs.iter().find(|(replica, _)| *replica == next.leader);
        let end = reported.map(|(_, log)| log.end).or(is_emptied.then_some(Offset::ZERO))?;
        self.cut_record(id, next.leader_epoch, end)
    }

    /// Notes the cuts of the only replicas among those that a fenced broker has given up. A
    /// partition with other replicas gets its cut at its election, if it needs one.
    pub(super) fn cut_only_replicas(&mut self, broker: NodeId, given_up: &[TopicPartition]) {
        for &id in given_up {
            let state = self.head().partition(id).filter(|it| it.replicas == [broker]);
            let epoch = state.map(|it| LeaderEpoch::new(it.leader_epoch.get().saturating_add(1)));
            let record = epoch.and_then(|epoch| self.cut_record(id, epoch, Offset::ZERO));
            self.write(Vec::from_iter(record));
        }
    }

    fn cut_record(&self, id: TopicPartition, epoch: LeaderEpoch, end: Offset) -> Option<Vec<u8>> {
        self.encoder().record(&self.head().log_cut_record(id, epoch, end, self.clock)?)
    }
}
