//! OffsetCommit, TxnOffsetCommit, OffsetFetch, OffsetDelete.

use std::collections::BTreeSet;

use super::append::{OffsetChange, Purpose};
use super::cuts::commit_time;
use super::kind::{Group, Kind};
use super::offsets::{Committed, Offsets};
use super::turn::Turn;
use super::{
    APPEND_BYTES_MAX, CommitPartition, CommitRequest, DeleteOffsetsRequest, DeletedOffsets,
    FetchTopic, FetchedPartition, FetchedTopic, GroupError, GroupState, ReplyId, Response,
    TransactionalProducer,
};
use crate::metadata::Image;
use crate::planted::{Bug, planted};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicPartition, Uuid};

/// Estimated size of an offset record, excluding the group name, topic name and metadata.
pub(super) const RECORD_BYTES: usize = 64;

impl Group {
    /// Appends the valid offsets of a commit, and responds when they are durable.
    pub(super) fn commit(
        &mut self,
        turn: &mut Turn<'_>,
        request: CommitRequest,
        producer: Option<TransactionalProducer>,
        reply: ReplyId,
    ) {
        let checked = match producer {
            Some(_) => self.check_transactional_commit(turn, &request),
            None => self.check_commit(turn, &request),
        };
        if let Err(error) = checked {
            return turn.respond(reply, Response::Commit(request.answered(Err(error))));
        }
        if let Kind::Classic(group) = &self.kind
            && producer.is_none()
            && matches!(group.state, GroupState::Stable | GroupState::PreparingRebalance)
        {
            group.expect_heartbeat(turn, &request.member_id);
        }
        let most = turn.settings.offsets.metadata_bytes_max;
        if record_bytes(&request, most) > APPEND_BYTES_MAX {
            let error = GroupError::InvalidCommitOffsetSize;
            return turn.respond(reply, Response::Commit(request.answered(Err(error))));
        }
        let mut topics = request.answered(Ok(()));
        let mut changes = Vec::new();
        let now = turn.now.timestamp;
        let expire_timestamp = request.retention.map(|retention| {
            let millis = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
            Timestamp::new(now.get().saturating_add(millis))
        });
        for (topic, answered) in request.topics.into_iter().zip(&mut topics) {
            for (offset, answer) in topic.partitions.into_iter().zip(&mut answered.partitions) {
                if characters(&offset) > most {
                    answer.1 = Err(GroupError::OffsetMetadataTooLarge);
                    continue;
                }
                self.offsets.begin(&topic.name, offset.partition, producer.is_some());
                let more = i64::from(planted(Bug::CommitOneMore));
                let time = commit_time(&turn.cluster.image, &topic.name, offset.partition, now);
                let value = Some(Committed {
                    offset: Offset::new(offset.offset.get() + more),
                    leader_epoch: offset.leader_epoch,
                    metadata: offset.metadata.unwrap_or_default(),
                    commit_timestamp: time,
                    expire_timestamp,
                    topic_id: topic.id,
                    is_copied: false,
                });
                if planted(Bug::ShowOffsetsEarly) {
                    self.offsets.set(&topic.name, offset.partition, value.clone());
                }
                changes.push(OffsetChange {
                    group: self.id.clone(),
                    topic: topic.name.clone(),
                    partition: offset.partition,
                    value,
                });
            }
        }
        if changes.is_empty() {
            return turn.respond(reply, Response::Commit(topics));
        }
        let mut purpose = Purpose::Commit { reply: Some(reply), topics, producer };
        if planted(Bug::AnswerOffsetsEarly) {
            turn.answer(&mut purpose, Ok(()));
        }
        turn.append(changes, Vec::new(), purpose);
    }

    fn check_commit(&self, turn: &Turn<'_>, request: &CommitRequest) -> Result<(), GroupError> {
        match &self.kind {
            _ if planted(Bug::AcceptFencedCommit) => Ok(()),
            Kind::Classic(group) => group.check_commit(request),
            Kind::Consumer(group) => group.check_commit(&turn.cluster.image, request),
            Kind::Streams(group) => group.check_commit(request),
            Kind::Share(_) => Err(GroupError::IsShareGroup),
        }
    }

    /// Validates a `TxnOffsetCommit`. A request that names no member is accepted, because producers
    /// before KIP-447 send none. A rebalance is not an error, because producers cannot handle it.
    fn check_transactional_commit(
        &self,
        turn: &Turn<'_>,
        request: &CommitRequest,
    ) -> Result<(), GroupError> {
        if request.is_anonymous() && !matches!(self.kind, Kind::Share(_)) {
            return Ok(());
        }
        match self.check_commit(turn, request) {
            Err(GroupError::RebalanceInProgress) => Ok(()),
            result => result,
        }
    }

    /// Checks whether the client may fetch offsets. Classic groups allow any client, and so do
    /// share groups, which have no offsets here.
    pub(super) fn check_fetch(
        &self,
        member_id: Option<&str>,
        epoch: i32,
    ) -> Result<(), GroupError> {
        match &self.kind {
            Kind::Classic(_) | Kind::Share(_) => Ok(()),
            Kind::Consumer(group) => group.check_fetch(member_id, epoch, self.changing.is_some()),
            Kind::Streams(group) => {
                group.roster.check_fetch(member_id, epoch, self.changing.is_some())
            }
        }
    }

    /// Appends tombstones for the offsets, and responds when they are durable.
    pub(super) fn delete_offsets(
        &mut self,
        turn: &mut Turn<'_>,
        request: DeleteOffsetsRequest,
        reply: ReplyId,
    ) {
        let refusal = match &self.kind {
            Kind::Classic(group) if group.state != GroupState::Empty && !group.of_consumers() => {
                Some(GroupError::NonEmptyGroup)
            }
            Kind::Share(_) => Some(GroupError::IsShareGroup),
            _ => None,
        };
        if let Some(error) = refusal {
            return turn.respond(reply, Response::DeleteOffsets(Err(error)));
        }
        let mut places = BTreeSet::new();
        let mut topics = Vec::new();
        for (name, partitions) in request.topics {
            let result = match self.kind.is_subscribed(&name) {
                true => Err(GroupError::GroupSubscribedToTopic),
                false => Ok(()),
            };
            if result.is_ok() {
                let held = partitions.iter().filter(|index| self.offsets.may_hold(&name, **index));
                places.extend(held.map(|index| (name.clone(), *index)));
            }
            let partitions = partitions.into_iter().map(|index| (index, result)).collect();
            topics.push(DeletedOffsets { name, partitions });
        }
        let changes = self.forget(places);
        if changes.is_empty() {
            return turn.respond(reply, Response::DeleteOffsets(Ok(topics)));
        }
        turn.append(changes, Vec::new(), Purpose::DeleteOffsets { reply: Some(reply), topics });
    }

    /// Builds the changes that delete the given offsets. The caller must append them.
    pub(super) fn forget(
        &mut self,
        places: impl IntoIterator<Item = (String, PartitionIndex)>,
    ) -> Vec<OffsetChange> {
        let group = self.id.clone();
        let change = |(topic, partition): (String, _)| {
            self.offsets.begin(&topic, partition, false);
            OffsetChange { group: group.clone(), topic, partition, value: None }
        };
        places.into_iter().map(change).collect()
    }

    /// Builds the changes that delete all offsets, including those with a commit in flight.
    pub(super) fn forget_all(&mut self) -> Vec<OffsetChange> {
        let places = self.offsets.places().map(|(topic, index)| (topic.to_owned(), index));
        let places: Vec<_> = places.collect();
        self.forget(places)
    }
}

impl Offsets {
    /// Whether a transaction or a cut of the log may still move the offset.
    fn may_move(&self, image: &Image, topic: &str, partition: PartitionIndex) -> bool {
        let id = TopicPartition { topic: current_id(image, topic), partition };
        self.is_unstable(topic, partition) || image.awaits_cut(id)
    }

    /// The committed offsets of the requested topics.
    pub(super) fn fetch(
        &self,
        image: &Image,
        topics: Vec<FetchTopic>,
        require_stable: bool,
    ) -> Vec<FetchedTopic> {
        let fetched = topics.into_iter().map(|FetchTopic { name, id, partitions }| {
            let wanted = if id == Uuid::ZERO { current_id(image, &name) } else { id };
            let find = |partition| {
                if require_stable && self.may_move(image, &name, partition) {
                    return unstable(partition);
                }
                let committed = self.get(&name, partition);
                let committed = committed.filter(|offset| is_same_topic(offset.topic_id, wanted));
                let committed = committed.map(|it| it.after_cuts(image, &name, partition));
                fetched(partition, committed.as_deref())
            };
            let partitions = partitions.into_iter().map(find).collect();
            FetchedTopic { name, id, partitions }
        });
        fetched.collect()
    }

    /// Returns all committed offsets. As in Kafka, a partition whose only offset is still pending
    /// is not listed.
    pub(super) fn fetch_all(&self, image: &Image, require_stable: bool) -> Vec<FetchedTopic> {
        let mut topics: Vec<FetchedTopic> = Vec::new();
        for (topic, partition, committed) in self.durable() {
            let listed = topics.last().filter(|last| last.name == topic).map(|last| last.id);
            let id = listed.unwrap_or_else(|| current_id(image, topic));
            if !is_same_topic(committed.topic_id, id) {
                continue;
            }
            if listed.is_none() {
                topics.push(FetchedTopic { name: topic.to_owned(), id, partitions: Vec::new() });
            }
            let last = topics.last_mut().expect("pushed above");
            last.partitions.push(match require_stable && self.may_move(image, topic, partition) {
                true => unstable(partition),
                false => fetched(partition, Some(&committed.after_cuts(image, topic, partition))),
            });
        }
        topics
    }
}

/// Estimates the size of a commit's records. Each record repeats the group and topic name, so the
/// records can be many times larger than the request.
fn record_bytes(request: &CommitRequest, metadata_max: usize) -> usize {
    let records = request.topics.iter().flat_map(|topic| {
        let kept = topic.partitions.iter().filter(|offset| characters(offset) <= metadata_max);
        kept.map(|offset| topic.name.len() + offset.metadata.as_ref().map_or(0, String::len))
    });
    records.map(|bytes| request.group.len() + bytes + RECORD_BYTES).sum()
}

/// Length of a commit's metadata in UTF-16 units, as Kafka measures it for
/// `offset.metadata.max.bytes`.
fn characters(offset: &CommitPartition) -> usize {
    offset.metadata.as_ref().map_or(0, |metadata| metadata.encode_utf16().count())
}

/// A deleted topic's offsets stay until their tombstones commit, and a new topic may have its name
/// by then. Returns zero if no topic has the name.
fn current_id(image: &Image, name: &str) -> Uuid {
    image.topic_named(name).map_or(Uuid::ZERO, |topic| topic.id)
}

/// Whether two topic ids match. The zero id means unknown and matches any id.
fn is_same_topic(committed: Uuid, asked: Uuid) -> bool {
    committed == asked || committed == Uuid::ZERO || asked == Uuid::ZERO
}

fn fetched(partition: PartitionIndex, committed: Option<&Committed>) -> FetchedPartition {
    FetchedPartition {
        partition,
        offset: committed.map(|committed| committed.offset),
        leader_epoch: committed.map_or(LeaderEpoch::UNKNOWN, |committed| committed.leader_epoch),
        metadata: committed.map(|committed| committed.metadata.clone()).unwrap_or_default(),
        is_unstable: false,
    }
}

fn unstable(partition: PartitionIndex) -> FetchedPartition {
    FetchedPartition { is_unstable: true, ..fetched(partition, None) }
}
