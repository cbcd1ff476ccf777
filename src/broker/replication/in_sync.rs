//! The partitions that a shard leads, and the AlterPartition requests that propose changes of their
//! ISRs. One request is in flight at a time and carries all pending proposals. A proposal is resent
//! until the controller's response or a new metadata image decides it.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::leader::{Leadership, ProposalStage};
use super::{FollowerId, ReplicationFigures, RetryPause, Successor, requests};
use crate::metadata::{Image, PartitionState};
use crate::planted::{Bug, planted};
use crate::protocol::messages::alter_partition::{AlterPartitionResponse, PartitionResult};
use crate::protocol::{Call, CallResult, ErrorCode};
use crate::types::{Instant, LeaderEpoch, Map, NodeId, Offset, PartitionIndex, TopicPartition};

/// Maximum partitions per AlterPartition request. Kafka's controller writes at most 10,000 records
/// for one request.
const PARTITIONS_PER_CALL_MAX: usize = 4096;
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub struct Leaderships {
    pub by_partition: Map<TopicPartition, Leadership>,
    /// The partitions whose disk quorum cannot change until the local disk has reached an offset.
    pub awaiting_disk: BTreeMap<TopicPartition, Offset>,
    unsent: BTreeSet<TopicPartition>,
    /// The partitions of the request in flight.
    sent: Vec<TopicPartition>,
    retry_at: Instant,
    pause: RetryPause,
    counts: ReplicationFigures,
    is_handover_refused: bool,
    successors: Vec<Successor>,
}

impl Leaderships {
    /// Queues the partition's proposed ISR change for the next request, if it is unsent. Call after
    /// each change to a [`Leadership`].
    pub fn collect_proposal(&mut self, id: TopicPartition) {
        if self.stage(id).is_some_and(|stage| *stage == ProposalStage::Unsent) {
            self.unsent.insert(id);
        }
    }

    fn stage(&mut self, id: TopicPartition) -> Option<&mut ProposalStage> {
        Some(&mut self.by_partition.get_mut(&id)?.proposal.as_mut()?.stage)
    }

    /// Moves the partition's ISR proposal from stage `from` to stage `to`. Returns `false` if there
    /// is no proposal at stage `from`.
    fn change_stage(&mut self, id: TopicPartition, from: ProposalStage, to: ProposalStage) -> bool {
        self.stage(id).filter(|stage| **stage == from).map(|stage| *stage = to).is_some()
    }

    /// Calls [`Leadership::update`] and counts ISR changes.
    pub fn update(&mut self, now: Instant, id: TopicPartition, state: &PartitionState) -> bool {
        let Some(leadership) = self.by_partition.get_mut(&id) else { return false };
        let before = leadership.in_sync_count();
        let is_new = leadership.update(now, state);
        self.counts.count_change(before, leadership.in_sync_count());
        is_new
    }

    /// The time at which [`Leaderships::next_call`] will have a request to send, if any is pending.
    pub fn deadline(&self) -> Option<Instant> {
        (self.sent.is_empty() && !self.unsent.is_empty()).then_some(self.retry_at)
    }

    pub fn next_call(&mut self, now: Instant, own: FollowerId) -> Option<Call> {
        self.deadline().filter(|due| *due <= now)?;
        while self.sent.len() < PARTITIONS_PER_CALL_MAX
            && let Some(id) = self.unsent.pop_first()
        {
            if self.change_stage(id, ProposalStage::Unsent, ProposalStage::Sent) {
                self.sent.push(id);
            }
        }
        let proposals: Vec<_> = self.sent.iter().map(|id| (*id, &self.by_partition[id])).collect();
        (!proposals.is_empty()).then(|| requests::alter_partition(own, &proposals))
    }

    /// Handles the AlterPartition result. Returns the partitions whose ISR may have changed.
    pub fn answered(&mut self, now: Instant, result: CallResult<'_>) -> Vec<TopicPartition> {
        let response = result.ok().and_then(|it| it.decode::<AlterPartitionResponse<'_>>().ok());
        for topic in response.iter().filter(|it| it.error_code == 0).flat_map(|it| it.topics) {
            for result in topic.partitions {
                let partition = PartitionIndex::new(result.partition_index);
                self.decided(now, TopicPartition { topic: topic.topic_id, partition }, &result);
            }
        }
        let mut decided = std::mem::take(&mut self.sent);
        let count = decided.len();
        decided.retain(|id| {
            let is_open = !planted(Bug::ForgetInSyncRetry)
                && self.change_stage(*id, ProposalStage::Sent, ProposalStage::Unsent);
            self.collect_proposal(*id);
            !is_open
        });
        if decided.len() < count {
            self.retry_at = now.after(self.pause.next(RETRY_PAUSE_MAX));
        } else {
            self.pause = RetryPause::default();
        }
        decided
    }

    fn decided(&mut self, now: Instant, id: TopicPartition, result: &PartitionResult<'_>) {
        let Some(leadership) = self.by_partition.get_mut(&id) else { return };
        let is_current = result.leader_epoch == leadership.epoch.get()
            && result.partition_epoch >= leadership.partition_epoch;
        // Ignore the result if its proposal is no longer in flight: a metadata update may have
        // decided the proposal before this response arrived.
        let sent = leadership.proposal.as_mut().filter(|it| it.stage == ProposalStage::Sent);
        let Some(proposal) = sent else { return };
        let is_handover = proposal.is_handover;
        let code = ErrorCode::from_code(result.error_code);
        let is_done = matches!(code, Some(ErrorCode::None | ErrorCode::NewLeaderElected));
        self.counts.in_sync_failures += u64::from(!is_done);
        // Kafka and releases before format 16 name no successor.
        let (leader, epoch) =
            (NodeId::new(result.leader_id), LeaderEpoch::new(result.leader_epoch));
        if code == Some(ErrorCode::NewLeaderElected) && epoch > leadership.epoch {
            self.successors.push(Successor { id, leader, epoch });
        }
        match code {
            Some(ErrorCode::None) if is_current => {
                let in_sync: Vec<NodeId> = result.isr.iter().map(NodeId::new).collect();
                self.counts.count_change(leadership.in_sync_count(), in_sync.len());
                let members = Vec::from_iter(result.millstream_disk_quorum.iter().map(NodeId::new));
                leadership.commit(now, result.partition_epoch, &in_sync, &members);
            }
            Some(ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted) => {
                leadership.withdraw(now);
            }
            Some(ErrorCode::InvalidRequest) if is_handover => {
                leadership.withdraw_handover(now);
                self.is_handover_refused = true;
            }
            Some(
                ErrorCode::None
                | ErrorCode::UnknownTopicId
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::InvalidUpdateVersion
                | ErrorCode::InvalidRequest
                | ErrorCode::NewLeaderElected,
            ) => proposal.stage = ProposalStage::AwaitsImage,
            _ => {}
        }
    }

    /// The new leaders that the controller has named since the last call.
    pub fn take_successors(&mut self) -> Vec<Successor> {
        std::mem::take(&mut self.successors)
    }

    /// Whether, since the last call, the controller has rejected a request to hand leadership to a
    /// follower as invalid.
    pub fn take_handover_refusal(&mut self) -> bool {
        std::mem::take(&mut self.is_handover_refused)
    }

    /// The replication metrics of the led partitions.
    pub fn figures(&self, image: &Image) -> ReplicationFigures {
        let mut figures = self.counts;
        for (id, leadership) in &self.by_partition {
            let Some(state) = image.partition(*id) else { continue };
            let (count, min) = (leadership.in_sync_count(), leadership.in_sync_min());
            figures.under_replicated +=
                u64::from(count + state.adding_replicas.len() < state.replicas.len());
            figures.under_min_in_sync += u64::from(count < min);
            figures.at_min_in_sync += u64::from(count == min);
            figures.reassigning += u64::from(state.is_reassigning());
            figures.with_disk_quorum += u64::from(state.has_open_disk_quorum());
        }
        figures
    }
}

impl ReplicationFigures {
    fn count_change(&mut self, before: usize, after: usize) {
        self.in_sync_shrinks += u64::from(after < before);
        self.in_sync_expansions += u64::from(after > before);
    }
}
