//! Routes a client's request to a broker, as a client library does.
//!
//! Writes are routed by the client's own metadata, which may be stale, so some reach deposed
//! leaders. Reads are routed by the newest metadata. A deposed leader may legally answer a read
//! with old state, which the checks would report as a violation.

use crate::metadata::{
    Image, OFFSETS_TOPIC, PartitionState, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC,
};
use crate::prng::Prng;
use crate::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use crate::protocol::messages::{
    add_offsets_to_txn::AddOffsetsToTxnRequest, add_partitions_to_txn::AddPartitionsToTxnRequest,
    consumer_group_heartbeat::ConsumerGroupHeartbeatRequest, delete_records::DeleteRecordsRequest,
    describe_share_group_offsets::DescribeShareGroupOffsetsRequest, end_txn::EndTxnRequest,
    heartbeat::HeartbeatRequest, init_producer_id::InitProducerIdRequest,
    join_group::JoinGroupRequest, leave_group::LeaveGroupRequest, list_offsets::ListOffsetsRequest,
    offset_commit::OffsetCommitRequest, offset_fetch::OffsetFetchRequest, produce::ProduceRequest,
    read_share_group_state_summary::ReadShareGroupStateSummaryRequest,
    share_group_heartbeat::ShareGroupHeartbeatRequest, sync_group::SyncGroupRequest,
    txn_offset_commit::TxnOffsetCommitRequest, write_txn_markers::WriteTxnMarkersRequest,
};
use crate::protocol::{ApiKey, Array, Message, RequestHeader, Writer, write_request};
use crate::record::coordinator_partition;
use crate::types::{NodeId, PartitionIndex, TopicPartition, Uuid};

/// First Fetch version in which followers serve consumers (KIP-392).
const FOLLOWER_READS_FROM: i16 = 11;

#[derive(Clone, Copy, Debug)]
pub(super) struct FramedRequest<'a> {
    pub(super) api: ApiKey,
    pub(super) version: i16,
    pub(super) correlation: i32,
    pub(super) body: &'a [u8],
}

/// The complete frames at the start of `bytes`, each with its length prefix.
pub(super) fn frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    core::iter::from_fn(move || {
        let length = u32::from_be_bytes(*bytes.first_chunk()?) as usize;
        bytes.split_off(..4 + length)
    })
}

fn state_of<'a>(image: &'a Image, name: &str, id: Uuid, index: i32) -> Option<&'a PartitionState> {
    image.topic(id).or_else(|| image.topic_named(name))?.partitions.get(index as usize)
}

fn coordinator(image: &Image, topic: &str, key: &str) -> Option<NodeId> {
    let partitions = &image.topic_named(topic)?.partitions;
    Some(partitions[coordinator_partition(key, partitions.len() as i32).get() as usize].leader)
}

impl<'a> FramedRequest<'a> {
    pub(super) fn new(frame: &'a [u8]) -> Self {
        let (header, body) = RequestHeader::split_frame(&frame[4..]).expect("a request");
        let (version, correlation) = (header.request_api_version, header.correlation_id);
        Self { api: header.api().expect("a known API"), version, correlation, body }
    }

    pub(super) fn decode<M: Message<'a>>(&self) -> M {
        M::decode(self.body, self.version).expect("clients send valid requests")
    }

    /// Whether the response carries a group member's assignment.
    pub(super) fn is_assigning(&self) -> bool {
        matches!(self.api, ApiKey::SyncGroup | ApiKey::ConsumerGroupHeartbeat)
    }

    pub(super) fn is_acks_one(&self) -> bool {
        self.api == ApiKey::Produce && self.decode::<ProduceRequest<'_>>().acks == 1
    }

    /// The partition of a Produce request.
    pub(super) fn produced(&self, image: &Image) -> Option<TopicPartition> {
        let (name, id, index) = self.partition().filter(|_| self.api == ApiKey::Produce)?;
        let topic = image.topic(id).or_else(|| image.topic_named(name))?.id;
        Some(TopicPartition { topic, partition: PartitionIndex::new(index) })
    }

    pub(super) fn is_read(&self) -> bool {
        use ApiKey::{ListOffsets, OffsetFetch, ReadShareGroupStateSummary};
        self.is_assigning()
            || matches!(self.api, ListOffsets | OffsetFetch | ReadShareGroupStateSummary)
    }

    /// The leader or coordinator to which this request must go. The node id is -1 if that partition
    /// has no leader. Returns `None` if any broker will do.
    pub(super) fn target(&self, image: &Image) -> Option<NodeId> {
        let leader = || {
            let (name, id, index) = self.partition()?;
            Some(state_of(image, name, id, index)?.leader)
        };
        leader()
            .or_else(|| coordinator(image, OFFSETS_TOPIC, self.group()?))
            .or_else(|| coordinator(image, TRANSACTIONS_TOPIC, self.transactional_id()?))
            .or_else(|| coordinator(image, SHARE_STATE_TOPIC, &self.share_partition()?))
    }

    /// The key by which a share partition's coordinator is chosen.
    fn share_partition(&self) -> Option<String> {
        let request = (self.api == ApiKey::ReadShareGroupStateSummary)
            .then(|| self.decode::<ReadShareGroupStateSummaryRequest<'_>>())?;
        let topic = request.topics.iter().next()?;
        let partition = topic.partitions.iter().next()?.partition;
        Some(format!("{}:{}:{partition}", request.group_id, topic.topic_id))
    }

    fn partition(&self) -> Option<(&'a str, Uuid, i32)> {
        Some(match self.api {
            ApiKey::Produce => {
                let topic = self.decode::<ProduceRequest<'_>>().topic_data.iter().next()?;
                (topic.name, topic.topic_id, topic.partition_data.iter().next()?.index)
            }
            ApiKey::ListOffsets => {
                let topic = self.decode::<ListOffsetsRequest<'_>>().topics.iter().next()?;
                (topic.name, Uuid::ZERO, topic.partitions.iter().next()?.partition_index)
            }
            ApiKey::DeleteRecords => {
                let topic = self.decode::<DeleteRecordsRequest<'_>>().topics.iter().next()?;
                (topic.name, Uuid::ZERO, topic.partitions.iter().next()?.partition_index)
            }
            ApiKey::WriteTxnMarkers => {
                let marker = self.decode::<WriteTxnMarkersRequest<'_>>().markers.iter().next()?;
                let topic = marker.topics.iter().next()?;
                (topic.name, Uuid::ZERO, topic.partition_indexes.iter().next()?)
            }
            _ => return None,
        })
    }

    fn group(&self) -> Option<&'a str> {
        Some(match self.api {
            ApiKey::JoinGroup => self.decode::<JoinGroupRequest<'_>>().group_id,
            ApiKey::SyncGroup => self.decode::<SyncGroupRequest<'_>>().group_id,
            ApiKey::Heartbeat => self.decode::<HeartbeatRequest<'_>>().group_id,
            ApiKey::LeaveGroup => self.decode::<LeaveGroupRequest<'_>>().group_id,
            ApiKey::OffsetCommit => self.decode::<OffsetCommitRequest<'_>>().group_id,
            ApiKey::TxnOffsetCommit => self.decode::<TxnOffsetCommitRequest<'_>>().group_id,
            ApiKey::ConsumerGroupHeartbeat => {
                self.decode::<ConsumerGroupHeartbeatRequest<'_>>().group_id
            }
            ApiKey::ShareGroupHeartbeat => self.decode::<ShareGroupHeartbeatRequest<'_>>().group_id,
            ApiKey::DescribeShareGroupOffsets => {
                self.decode::<DescribeShareGroupOffsetsRequest<'_>>().groups.iter().next()?.group_id
            }
            ApiKey::OffsetFetch => {
                let request = self.decode::<OffsetFetchRequest<'_>>();
                request.groups.iter().next().map_or(request.group_id, |group| group.group_id)
            }
            _ => return None,
        })
    }

    fn transactional_id(&self) -> Option<&'a str> {
        Some(match self.api {
            ApiKey::InitProducerId => self.decode::<InitProducerIdRequest<'_>>().transactional_id?,
            ApiKey::AddOffsetsToTxn => self.decode::<AddOffsetsToTxnRequest<'_>>().transactional_id,
            ApiKey::EndTxn => self.decode::<EndTxnRequest<'_>>().transactional_id,
            ApiKey::AddPartitionsToTxn => {
                self.decode::<AddPartitionsToTxnRequest<'_>>().v3_and_below_transactional_id
            }
            _ => return None,
        })
    }

    /// Restricts a Fetch to the partitions of one broker, and adds their leader epochs. That broker
    /// is `follower` if given, otherwise the leader of a random requested partition.
    pub(super) fn narrow_fetch(
        &self,
        image: &Image,
        follower: Option<NodeId>,
        prng: &mut Prng,
    ) -> Option<(NodeId, Vec<u8>)> {
        let request = self.decode::<FetchRequest<'_>>();
        let states_of = |topic: FetchTopic<'a>| {
            topic.partitions.iter().filter_map(move |wanted| {
                Some((wanted, state_of(image, topic.topic, topic.topic_id, wanted.partition)?))
            })
        };
        let all: Vec<_> = request.topics.iter().flat_map(states_of).collect();
        let (_, chosen) = all.get(prng.below(all.len().max(1) as u64) as usize)?;
        let follower = follower.filter(|_| self.version >= FOLLOWER_READS_FROM);
        let narrow = |(wanted, state): (FetchPartition, &PartitionState)| {
            let is_served = match follower {
                Some(follower) => state.in_sync_replicas.contains(&follower),
                None => state.leader == chosen.leader,
            };
            let current_leader_epoch = state.leader_epoch.get();
            is_served.then_some(FetchPartition { current_leader_epoch, ..wanted })
        };
        let lists = request.topics.iter().map(|it| states_of(it).filter_map(narrow).collect());
        let lists: Vec<Vec<FetchPartition>> = lists.collect();
        let topics = request.topics.iter().zip(&lists).filter(|(_, list)| !list.is_empty());
        let topics: Vec<_> =
            topics.map(|(it, list)| FetchTopic { partitions: Array::new(list), ..it }).collect();
        let topics = Array::new(&topics);
        let request = FetchRequest { topics, session_id: 0, session_epoch: -1, ..request };
        let mut writer = Writer::new();
        write_request(&mut writer, self.correlation, Some("sim"), self.version, &request).ok()?;
        Some((follower.unwrap_or(chosen.leader), writer.into_bytes()))
    }
}
