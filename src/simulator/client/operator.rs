//! A simulated cluster administrator. It creates and deletes a topic, reassigns partitions and
//! reverts reassignments, elects preferred leaders, sets replication throttles and
//! `ack.durability`, and removes and adds quorum voters.

use std::collections::{BTreeMap, BTreeSet};

use super::scripted::{ResponseFrame, Round, Script};
use super::transactional::succeeded;
use super::{FLEETING, TOPICS, View};
use crate::config::Endpoint;
use crate::metadata::{Image, resource_type};
use crate::protocol::messages::add_raft_voter::{
    AddRaftVoterRequest, AddRaftVoterResponse, Listener,
};
use crate::protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignableTopic,
};
use crate::protocol::messages::create_topics::{
    CreatableTopic, CreateTopicsRequest, CreateTopicsResponse,
};
use crate::protocol::messages::delete_topics::{
    DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use crate::protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, PartitionData, TopicData,
};
use crate::protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, TopicPartitions,
};
use crate::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use crate::protocol::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use crate::protocol::{ApiKey, Array, ErrorCode, Request};
use crate::types::{TopicPartition, Uuid};

const TIMEOUT_MILLIS: i32 = 1000;
/// Expected errors, caused by a race with an earlier request or by brokers that are down.
const REFUSALS: [ErrorCode; 6] = [
    ErrorCode::TopicAlreadyExists,
    ErrorCode::InvalidReplicationFactor,
    ErrorCode::InvalidReplicaAssignment,
    ErrorCode::NoReassignmentInProgress,
    ErrorCode::DuplicateVoter,
    ErrorCode::VoterNotFound,
];

#[derive(Debug)]
pub(crate) struct OperatorRules {
    pub(crate) brokers: Vec<i32>,
    pub(crate) replicas_min: usize,
    /// If set, partitions get up to five replicas, and `ack.durability` changes.
    pub(crate) has_disk_quorums: bool,
    /// If set, the operator neither creates nor deletes a topic.
    pub(crate) keeps_topics: bool,
    /// The voters that may be removed.
    pub(crate) voters: BTreeMap<i32, Endpoint>,
}

#[derive(Debug)]
pub(crate) struct Operator {
    rules: OperatorRules,
    pending: ApiKey,
    /// The current voters and their directory ids if the previous request was DescribeQuorum, and
    /// otherwise empty.
    voters: BTreeMap<i32, Uuid>,
    /// All voters whose removal the operator has ever requested.
    removed: BTreeSet<(i32, Uuid)>,
    /// The most recently reassigned partition, with its previous replicas.
    moved: Option<(String, i32, Vec<i32>)>,
}

impl Operator {
    pub(crate) fn new(rules: OperatorRules) -> Self {
        let (voters, removed) = (BTreeMap::new(), BTreeSet::new());
        Self { rules, pending: ApiKey::Metadata, voters, removed, moved: None }
    }

    fn send<'a, M: Request<'a>>(&mut self, round: &mut Round, request: &M) {
        self.pending = M::API;
        round.send(*M::VERSIONS.end(), request);
    }

    fn create_or_delete(&mut self, view: &mut View<'_>, round: &mut Round, image: &Image) {
        let timeout_ms = TIMEOUT_MILLIS;
        if let Some(topic) = image.topic_named(FLEETING) {
            view.model.deleted.insert(topic.id);
            let topics = [DeleteTopicState { name: None, topic_id: topic.id }];
            let topics = Array::new(&topics);
            return self
                .send(round, &DeleteTopicsRequest { topics, timeout_ms, ..Default::default() });
        }
        let topics = [CreatableTopic {
            name: FLEETING,
            num_partitions: 1 + view.prng.below(2) as i32,
            replication_factor: self.any_replicas(view).len() as i16,
            ..Default::default()
        }];
        let topics = Array::new(&topics);
        self.send(round, &CreateTopicsRequest { topics, timeout_ms, validate_only: false });
    }

    fn any_replicas(&self, view: &mut View<'_>) -> Vec<i32> {
        let mut left = self.rules.brokers.clone();
        let (fewest, most) = if self.rules.has_disk_quorums { (2, 5) } else { (1, 3) };
        let count = (fewest + view.prng.below(4) as usize)
            .clamp(self.rules.replicas_min, left.len().min(most));
        (0..count).map(|_| left.swap_remove(view.prng.below(left.len() as u64) as usize)).collect()
    }

    fn reassign(&mut self, view: &mut View<'_>, round: &mut Round, image: &Image) {
        let back = self.moved.take().filter(|(.., before)| before.len() >= self.rules.replicas_min);
        let (name, partition_index, replicas) = match back.filter(|_| view.prng.percent(60)) {
            // A request without replicas cancels the reassignment.
            Some((name, index, before)) => (name, index, view.prng.percent(70).then_some(before)),
            None => {
                let chosen = view.prng.below(image.topic_count().max(1) as u64) as usize;
                let Some(topic) = image.topics().nth(chosen) else { return };
                let index = view.prng.below(topic.partitions.len() as u64) as i32;
                let before = topic.partitions[index as usize].replicas.iter().map(|id| id.get());
                self.moved = Some((topic.name.to_string(), index, before.collect()));
                (topic.name.to_string(), index, Some(self.any_replicas(view)))
            }
        };
        let replicas = replicas.as_deref().map(Array::new);
        let partitions = [ReassignablePartition { partition_index, replicas }];
        let topics = [ReassignableTopic { name: &name, partitions: Array::new(&partitions) }];
        let topics = Array::new(&topics);
        self.send(round, &AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    }

    fn elect_uncleanly(&mut self, round: &mut Round, image: &Image, id: TopicPartition) {
        let Some(topic) = image.topic(id.topic) else { return };
        let partitions = [id.partition.get()];
        let topics = [TopicPartitions { topic: &topic.name, partitions: Array::new(&partitions) }];
        let topic_partitions = Some(Array::new(&topics));
        let request =
            ElectLeadersRequest { election_type: 1, topic_partitions, timeout_ms: TIMEOUT_MILLIS };
        self.send(round, &request);
    }

    /// Throttles all replicas of a topic, or sets the throttle rate of all brokers.
    fn throttle(&mut self, view: &mut View<'_>, round: &mut Round) {
        let (resource_type, resource_name, suffix, value) = match view.prng.below(4) as usize {
            topic @ 0..2 => (resource_type::TOPIC, TOPICS[topic], "replicas", "*"),
            // Keep the limit well above the producers' byte rate, or no follower would ever catch
            // up.
            _ => (resource_type::BROKER, "", "rate", "600000"),
        };
        let names =
            ["leader", "follower"].map(|side| format!("{side}.replication.throttled.{suffix}"));
        let configs = names.each_ref().map(|name| AlterableConfig {
            name,
            config_operation: 0,
            value: Some(value),
        });
        self.alter(round, (resource_type, resource_name), &configs);
    }

    fn switch_durability(&mut self, view: &mut View<'_>, round: &mut Round) {
        let value = Some(if view.prng.percent(20) { "disk" } else { "quorum" });
        let config = AlterableConfig { name: "ack.durability", config_operation: 0, value };
        self.alter(round, (resource_type::BROKER, ""), &[config]);
    }

    fn alter(
        &mut self,
        round: &mut Round,
        (resource_type, resource_name): (i8, &str),
        configs: &[AlterableConfig<'_>],
    ) {
        let resources =
            [AlterConfigsResource { resource_type, resource_name, configs: Array::new(configs) }];
        self.send(
            round,
            &IncrementalAlterConfigsRequest {
                resources: Array::new(&resources),
                validate_only: false,
            },
        );
    }

    fn describe_quorum(&mut self, round: &mut Round) {
        let partitions = Array::new(&[PartitionData { partition_index: 0 }]);
        let topics = [TopicData { topic_name: "__cluster_metadata", partitions }];
        self.send(round, &DescribeQuorumRequest { topics: Array::new(&topics) });
    }

    fn change_voters(&mut self, view: &mut View<'_>, round: &mut Round, may_remove: bool) {
        let voters = std::mem::take(&mut self.voters);
        let missing = self.removed.iter().copied().find(|(id, _)| !voters.contains_key(id));
        if let Some((voter_id, voter_directory_id)) = missing {
            let Endpoint { name, host, port } = &self.rules.voters[&voter_id].clone();
            let listeners = [Listener { name, host, port: *port }];
            let request = AddRaftVoterRequest {
                cluster_id: None,
                timeout_ms: TIMEOUT_MILLIS,
                voter_id,
                voter_directory_id,
                listeners: Array::new(&listeners),
                ack_when_committed: true,
            };
            self.send(round, &request);
        } else if may_remove && voters.len() > 1 {
            let chosen = view.prng.below(voters.len() as u64) as usize;
            let (voter_id, voter_directory_id) = voters.into_iter().nth(chosen).expect("a voter");
            self.removed.insert((voter_id, voter_directory_id));
            self.send(
                round,
                &RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id },
            );
        }
    }
}

impl Script for Operator {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        round.rest_nanos = 1 + view.prng.below(25_000_000);
        let Some(image) = view.model.image() else { return };
        let is_healing = view.model.cluster.as_ref().is_some_and(|cluster| cluster.is_healing);
        let cluster = view.model.cluster.get_or_insert_default();
        if let Some(id) = cluster.given_up.pop() {
            cluster.given_up_count += 1;
            return self.elect_uncleanly(round, &image, id);
        }
        match view.prng.below(11) {
            _ if !self.voters.is_empty() => self.change_voters(view, round, !is_healing),
            _ if is_healing && !self.removed.is_empty() => self.describe_quorum(round),
            _ if is_healing => {}
            0..2 if !self.rules.keeps_topics => self.create_or_delete(view, round, &image),
            2..4 => self
                .send(round, &ElectLeadersRequest { topic_partitions: None, ..Default::default() }),
            4..7 if self.rules.voters.len() > 1 => self.describe_quorum(round),
            7 => self.throttle(view, round),
            8..10 if self.rules.has_disk_quorums => self.switch_durability(view, round),
            _ => self.reassign(view, round, &image),
        }
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        const NO_TOPIC: &str = "no topic in a response";
        let cluster = view.model.cluster.get_or_insert_default();
        let error = match self.pending {
            ApiKey::CreateTopics => {
                let topics = frame.decode::<CreateTopicsResponse<'_>>()?.topics;
                let topic = topics.iter().next().ok_or(NO_TOPIC)?;
                cluster.created = (topic.error_code == 0).then_some(topic.topic_id);
                topic.error_code
            }
            ApiKey::DeleteTopics => {
                let topics = frame.decode::<DeleteTopicsResponse<'_>>()?.responses;
                topics.iter().next().ok_or(NO_TOPIC)?.error_code
            }
            ApiKey::AlterPartitionReassignments => {
                let response: AlterPartitionReassignmentsResponse<'_> = frame.decode()?;
                let result = response.responses.iter().flat_map(|topic| topic.partitions).next();
                result.map_or(response.error_code, |result| result.error_code)
            }
            ApiKey::DescribeQuorum => {
                let response: DescribeQuorumResponse<'_> = frame.decode()?;
                let quorums = response.topics.iter().flat_map(|topic| topic.partitions);
                let voters = quorums.flat_map(|quorum| quorum.current_voters);
                self.voters = voters.map(|it| (it.replica_id, it.replica_directory_id)).collect();
                response.error_code
            }
            ApiKey::IncrementalAlterConfigs => {
                let results = frame.decode::<IncrementalAlterConfigsResponse<'_>>()?.responses;
                results.iter().next().ok_or("no resource in a response")?.error_code
            }
            ApiKey::AddRaftVoter => frame.decode::<AddRaftVoterResponse<'_>>()?.error_code,
            ApiKey::RemoveRaftVoter => frame.decode::<RemoveRaftVoterResponse<'_>>()?.error_code,
            _ => frame.decode::<ElectLeadersResponse<'_>>()?.error_code,
        };
        let changes_voters = matches!(self.pending, ApiKey::AddRaftVoter | ApiKey::RemoveRaftVoter);
        cluster.voter_changes += u64::from(changes_voters && error == 0);
        // Tolerate the refusal to remove the last voter. The client saw several voters, but an
        // earlier removal may have taken effect in the meantime.
        let is_last_voter =
            self.pending == ApiKey::RemoveRaftVoter && error == ErrorCode::InvalidRequest.code();
        if !is_last_voter && !REFUSALS.iter().any(|refusal| refusal.code() == error) {
            succeeded(self.pending.name(), error)?;
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        true
    }
}
