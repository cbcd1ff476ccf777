//! OffsetCommit: stores a group's consumed offsets. The handler resolves the topics and passes only
//! existing partitions to the coordinator.

use core::time::Duration;
use std::collections::BTreeSet;

use super::audit_trail::{ChangeAuthor, short_name};
use crate::acl::{AclOperation, AclResource};
use crate::calls::arrays::nest;
use crate::coordinator::group::{
    CommitPartition, CommitRequest, CommitTopic, GroupError, Request, Response,
};
use crate::protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Respond, only};
use crate::request::error::group_error_code;
use crate::types::{CollectTree as _, LeaderEpoch, Offset, PartitionIndex, Requester, Uuid};

/// The first version that names topics by id.
const TOPIC_IDS_FROM: i16 = 10;

/// The first version that supports member epochs and GROUP_ID_NOT_FOUND.
const EPOCHS_FROM: i16 = 9;

/// The topics and partitions of an offset commit, kept to build its response.
#[derive(Clone, Debug)]
pub(super) struct CommitOutline {
    /// The error of every partition if the client lacks a permission for the whole request.
    denial: Option<ErrorCode>,
    pub(super) topics: Vec<OutlinedTopic>,
}

#[derive(Clone, Debug)]
pub(super) struct OutlinedTopic {
    pub(super) name: String,
    pub(super) id: Uuid,
    /// Each partition's index, with an error code if it is rejected without asking the coordinator.
    pub(super) partitions: Vec<(i32, Option<ErrorCode>)>,
}

/// A commit by a client that is not a member of the group, which is how tools reset offsets.
///
/// Consumers that assign their own partitions commit in the same way. The descriptions therefore
/// have no offsets, so that the commits of a second are one line of the audit log.
#[derive(Debug)]
struct OutsideCommit {
    outline: CommitOutline,
    group: String,
    author: ChangeAuthor,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, OffsetCommitRequest, "an OffsetCommit");
    let who = frame.requester;
    let denial = ctx.denial(who, AclOperation::Read, AclResource::Group, request.group_id);
    let mut outline = CommitOutline::new(denial);
    let topics = request.topics.iter().filter_map(|topic| {
        let id = (frame.version >= TOPIC_IDS_FROM).then_some(topic.topic_id);
        let partitions = topic.partitions.iter().map(|partition| CommitPartition {
            partition: PartitionIndex::new(partition.partition_index),
            offset: Offset::new(partition.committed_offset),
            leader_epoch: LeaderEpoch::new(partition.committed_leader_epoch),
            metadata: partition.committed_metadata.map(str::to_owned),
        });
        outline.look_up(ctx, who, (topic.name, id), partitions)
    });
    let topics: Vec<CommitTopic> = topics.collect();
    if topics.is_empty() {
        return outline.go_on(ctx, vec![Response::Commit(Vec::new())]).into();
    }
    let retention = u64::try_from(request.retention_time_ms).ok().map(Duration::from_millis);
    let commit = CommitRequest {
        group: request.group_id.to_owned(),
        generation: request.generation_id_or_member_epoch,
        knows_epochs: frame.version >= EPOCHS_FROM,
        member_id: request.member_id.to_owned(),
        instance_id: request.group_instance_id.map(str::to_owned),
        retention,
        topics,
    };
    let commit = Request::Commit(commit);
    if request.generation_id_or_member_epoch >= 0 || !ctx.has_audit_file() {
        return ctx.ask_group(request.group_id, commit, outline).into();
    }
    let (group, author) = (short_name(request.group_id).to_owned(), ChangeAuthor::of(ctx, frame));
    ctx.ask_group(request.group_id, commit, OutsideCommit { outline, group, author }).into()
}

impl Respond for OutsideCommit {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let [Response::Commit(topics)] = &answers[..] else {
            unreachable!("a commit was asked for")
        };
        for topic in topics {
            let errors = topic.partitions.iter().map(|(_, result)| result.err());
            let codes = errors.map(|error| error.map_or(0, |it| group_error_code(it).code()));
            for code in codes.collect_tree::<BTreeSet<_>>() {
                self.author.record(ctx, code, || {
                    format!("set offsets of group {} for topic {}", self.group, topic.name)
                });
            }
        }
        self.outline.respond(ctx, answers);
    }
}

impl CommitOutline {
    pub(super) fn new(denial: Option<ErrorCode>) -> Self {
        Self { denial, topics: Vec::new() }
    }

    /// Looks up a topic by `id` if given and otherwise by name, and records it for the response.
    /// Returns the topic with only its existing partitions, or `None` if no requested partition
    /// exists or the client may not commit it.
    pub(super) fn look_up(
        &mut self,
        ctx: &mut Context<'_>,
        who: &Requester,
        (name, id): (&str, Option<Uuid>),
        partitions: impl Iterator<Item = CommitPartition>,
    ) -> Option<CommitTopic> {
        let topics = &ctx.view.topics;
        let entry = id.map_or_else(|| topics.by_name(name), |id| topics.by_id(id));
        let refusal = self.denial.or_else(|| match (entry, id) {
            (None, Some(_)) => Some(ErrorCode::UnknownTopicId),
            _ => {
                let name = entry.map_or(name, |entry| &entry.topic.name);
                ctx.denial(who, AclOperation::Read, AclResource::Topic, name)
            }
        });
        let count = entry.map_or(0, |entry| entry.topic.partitions.len());
        let (mut all, mut known) = (Vec::new(), Vec::new());
        for partition in partitions {
            let index = partition.partition.get();
            let exists = usize::try_from(index).is_ok_and(|index| index < count);
            let refusal = refusal.or((!exists).then_some(ErrorCode::UnknownTopicOrPartition));
            all.push((index, refusal));
            known.extend(refusal.is_none().then_some(partition));
        }
        let id = id.unwrap_or(Uuid::ZERO);
        self.topics.push(OutlinedTopic { name: name.to_owned(), id, partitions: all });
        let entry = entry.filter(|_| !known.is_empty())?;
        Some(CommitTopic { name: entry.topic.name.to_string(), id, partitions: known })
    }

    /// Builds each partition's result from its index and error code, grouped by topic. `codes`
    /// covers only the existing partitions.
    pub(super) fn results<T>(
        &self,
        mut codes: impl Iterator<Item = ErrorCode>,
        result: impl Fn(i32, i16) -> T,
    ) -> Vec<Vec<T>> {
        let mut partition = |&(index, refused): &(i32, Option<ErrorCode>)| {
            let code = refused.or_else(|| codes.next()).expect("each partition is answered");
            result(index, code.code())
        };
        self.topics
            .iter()
            .map(|topic| topic.partitions.iter().map(&mut partition).collect())
            .collect()
    }
}

/// Returns the per-partition error codes of the coordinator's commit response.
pub(super) fn commit_codes(
    response: Response,
    code: impl Fn(GroupError) -> ErrorCode,
) -> impl Iterator<Item = ErrorCode> {
    let committed = answer_of!(response, Response::Commit);
    let results = committed.into_iter().flat_map(|topic| topic.partitions);
    results.map(move |(_, result)| result.err().map_or(ErrorCode::None, &code))
}

fn error_code(error: GroupError, version: i16) -> ErrorCode {
    match error {
        GroupError::GroupIdNotFound if version < EPOCHS_FROM => ErrorCode::IllegalGeneration,
        error => group_error_code(error),
    }
}

impl Respond for CommitOutline {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let codes = commit_codes(only(answers), |error| error_code(error, ctx.version));
        let partitions = self.results(codes, |partition_index, error_code| {
            OffsetCommitResponsePartition { partition_index, error_code }
        });
        let topics = nest(&self.topics, &partitions, |topic, partitions| {
            OffsetCommitResponseTopic { name: &topic.name, topic_id: topic.id, partitions }
        });
        ctx.write(&OffsetCommitResponse { topics: Array::new(&topics), ..Default::default() });
    }
}
