//! `BeginQuorumEpoch` and `EndQuorumEpoch`: a leader announces the start and the end of its
//! leadership to the voters.

use core::cmp::Reverse;

use super::calls::{CallPurpose, SentCall, decoded};
use super::founding::callers::{CallKind, ClusterCall};
use super::layout::METADATA_TOPIC;
use super::requests::{QuorumRequest, election_response, metadata_partition, only};
use super::voters::{ReplicaKey, address, owned_endpoints, wire_endpoints};
use super::{Quorum, QuorumRole};
use crate::protocol::messages::begin_quorum_epoch::{self as begin, BeginQuorumEpochRequest};
use crate::protocol::messages::end_quorum_epoch::{self as end, EndQuorumEpochRequest};
use crate::protocol::{Array, Call, CallResult, ErrorCode};
use crate::types::{ColdSort as _, NodeId};

impl Quorum {
    /// Sends `BeginQuorumEpoch` to the voters that have not fetched recently.
    pub(super) fn announce_epoch(&mut self) {
        let Some(leadership) = self.leadership() else { return };
        let (now, interval) = (self.clock.now(), self.own.settings.fetch_timeout / 2);
        let due_at = |key| leadership.heard_at(key).map_or(now, |at| at.after(interval));
        let silent = self.other_voters(|key| due_at(key) <= now);
        let next = self.voters().keys().map(due_at).filter(|at| *at > now).min();
        if let Some(at) = next {
            self.clock.wake(at);
        }
        for (voter, address) in silent {
            self.call(CallPurpose::BeginEpoch, address, |it| it.begin_call(voter));
        }
    }

    fn begin_call(&self, voter: ReplicaKey) -> Call {
        use begin::{LeaderEndpoint, PartitionData, TopicData};
        let partitions = [PartitionData {
            partition_index: 0,
            voter_directory_id: voter.directory,
            leader_id: self.own.key.node.get(),
            leader_epoch: self.election.epoch,
        }];
        let topics = [TopicData { topic_name: METADATA_TOPIC, partitions: (&partitions).into() }];
        let endpoints = wire_endpoints!(LeaderEndpoint, self.own.endpoints);
        let cluster_id = self.own.cluster_text();
        let request = BeginQuorumEpochRequest {
            cluster_id: Some(&cluster_id),
            voter_id: voter.node.get(),
            topics: Array::new(&topics),
            leader_endpoints: Array::new(&endpoints),
        };
        Call::new(0..=1, &request)
    }

    pub(super) fn begin_epoch_answered(&mut self, call: &SentCall, result: CallResult<'_>) {
        if call.is_current {
            let pause = self.own.settings.fetch_timeout / 4 + self.own.retry_step();
            self.calls.pause(self.clock.now(), call, pause);
        }
        let Ok(response) = decoded::<begin::BeginQuorumEpochResponse<'_>>(result) else { return };
        if response.error_code == ErrorCode::InconsistentClusterId.code() {
            self.warn(format!(
                "the node at {}, the address of a voter, belongs to another cluster: start it with \
                 an empty directory and --join, or run `millstream cluster remove-voter`",
                call.address
            ));
        }
        if let Some(partition) = metadata_partition!(response)
            && !self.ends_as_superseded(&call.address, partition.leader_epoch)
            && partition.error_code != ErrorCode::InvalidVoterKey.code()
        {
            let hint =
                only(response.node_endpoints).and_then(|at| address(at.host, at.port.into()));
            self.observe(partition.leader_epoch, partition.leader_id, hint);
        }
    }

    /// Gives up the leadership, and asks the voters with the longest logs to run for election
    /// first.
    pub(super) fn resign(&mut self, reason: &str) {
        use end::{LeaderEndpoint, PartitionData, ReplicaInfo, TopicData};
        let Some(leadership) = self.leadership() else { return };
        let mut successors: Vec<_> = self.voters().others(self.own.key).map(|at| at.key).collect();
        successors.cold_sort_by_key(|key| Reverse(leadership.end_of(*key)));
        let candidate = |key: &ReplicaKey| ReplicaInfo {
            candidate_id: key.node.get(),
            candidate_directory_id: key.directory,
        };
        let candidates: Vec<_> = successors.iter().map(candidate).collect();
        let successor_ids: Vec<_> = successors.iter().map(|key| key.node.get()).collect();
        let (node, epoch) = (self.own.key.node, self.election.epoch);
        let partitions = [PartitionData {
            leader_id: node.get(),
            leader_epoch: epoch,
            preferred_successors: Array::new(&successor_ids),
            preferred_candidates: Array::new(&candidates),
            ..PartitionData::default()
        }];
        let topics =
            [TopicData { topic_name: METADATA_TOPIC, partitions: Array::new(&partitions) }];
        let endpoints = wire_endpoints!(LeaderEndpoint, self.own.endpoints);
        let cluster_id = self.own.cluster_text();
        let request = EndQuorumEpochRequest {
            cluster_id: Some(&cluster_id),
            topics: Array::new(&topics),
            leader_endpoints: Array::new(&endpoints),
        };
        let call = Call::new(0..=1, &request);
        self.inform(format!(
            "node {node} resigns as leader of the metadata quorum in epoch {epoch}: {reason}"
        ));
        let election_at = self.election_deadline();
        self.enter(QuorumRole::Unattached(election_at));
        for (_, address) in self.other_voters(|_| true) {
            self.call(CallPurpose::EndEpoch, address, |_| call.clone());
        }
    }

    election_response!(respond_to_begin, begin::BeginQuorumEpochResponse);
    election_response!(respond_to_end, end::EndQuorumEpochResponse);

    /// Validates a leader's announcement and enters its epoch. Returns the error code for the
    /// response.
    fn accept_leader(&mut self, epoch: i32, leader: NodeId) -> ErrorCode {
        if let Err(error) = self.check_epoch(epoch) {
            return error;
        }
        if leader.get() < 0 {
            return ErrorCode::InvalidRequest;
        }
        self.observe(epoch, -1, None);
        if leader == self.own.key.node || self.election.leader.is_some_and(|known| known != leader)
        {
            return ErrorCode::InconsistentVoterSet;
        }
        ErrorCode::None
    }

    pub(super) fn serve_begin(&mut self, to: QuorumRequest, request: &BeginQuorumEpochRequest<'_>) {
        let address = self.own.address_among(&owned_endpoints!(request.leader_endpoints));
        if let Some(partition) = metadata_partition!(request) {
            let voter = ReplicaKey::new(request.voter_id, partition.voter_directory_id);
            let (sender, kind) = (partition.leader_id, CallKind::Leader(voter, address.clone()));
            self.called(&ClusterCall { cluster_id: request.cluster_id, sender, kind });
        }
        let result = self.admit(request.cluster_id).and_then(|()| {
            let partition = metadata_partition!(request).ok_or(ErrorCode::InvalidRequest)?;
            if !self.is_addressed(ReplicaKey::new(request.voter_id, partition.voter_directory_id)) {
                return Ok(ErrorCode::InvalidVoterKey);
            }
            let (epoch, leader) = (partition.leader_epoch, partition.leader_id);
            let error = self.accept_leader(epoch, NodeId::new(leader));
            if !error.is_error() {
                self.observe(epoch, leader, address);
            }
            Ok(error)
        });
        if result == Err(ErrorCode::InconsistentClusterId) {
            self.warn(format!(
                "the leader of another cluster expects one of its voters at this address; this \
                 node is in cluster {}. To rejoin, start it with an empty directory and --join",
                self.own.cluster_text()
            ));
        }
        self.respond_to_begin(to, result);
    }

    pub(super) fn serve_end(&mut self, to: QuorumRequest, request: &EndQuorumEpochRequest<'_>) {
        let result = self.admit(request.cluster_id).and_then(|()| {
            let partition = metadata_partition!(request).ok_or(ErrorCode::InvalidRequest)?;
            let error =
                self.accept_leader(partition.leader_epoch, NodeId::new(partition.leader_id));
            if !error.is_error() && !matches!(self.role, QuorumRole::Prospective(_)) {
                let candidates = partition.preferred_candidates.iter().map(|at| at.candidate_id);
                let successors = candidates.chain(partition.preferred_successors);
                let turn = successors.take_while(|node| *node != self.own.key.node.get()).count();
                self.enter(QuorumRole::Unattached(self.turn_at(turn as u32)));
            }
            Ok(error)
        });
        self.respond_to_end(to, result);
    }
}
