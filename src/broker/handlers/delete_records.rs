//! DeleteRecords: advances the log start offset of partitions.
//!
//! The response is sent once the new log start is durable on all live replicas; in a cluster the
//! request's timeout bounds that wait. An offset below the log start changes nothing. As in Kafka,
//! a compact-only topic is rejected with POLICY_VIOLATION and an internal topic with
//! INVALID_TOPIC_EXCEPTION. A mirrored topic gets POLICY_VIOLATION too.

use core::time::Duration;
use std::collections::BTreeSet;

use super::audit_trail::ChangeAuthor;
use super::names::{names_of_topics, refuse_too_many};
use crate::acl::{AclOperation, AclResource};
use crate::controller::schemas_topic;
use crate::partitions::{Answer, Ask};
use crate::protocol::messages::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopicResult,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::error::ask_error_code;
use crate::request::partition_call::{ByTopic, PartitionApi, PartitionCall};
use crate::types::{Instant, Offset, TopicPartition};

/// The requested offset that means "up to the high watermark".
const HIGH_WATERMARK: i64 = -1;
/// The low watermark reported for a partition with an error.
const NO_LOW_WATERMARK: i64 = -1;

#[derive(Debug)]
struct DeleteRecords {
    /// Deadline of the wait for followers. `None` for a standalone broker.
    until: Option<Instant>,
    author: ChangeAuthor,
}

#[derive(Debug)]
struct DeletionItem {
    partition: i32,
    /// The requested log start offset. `None` for the high watermark.
    offset: Option<Offset>,
    /// The partition, while its leader has yet to delete the records. `None` afterwards, when only
    /// the followers are awaited.
    at_leader: Option<TopicPartition>,
    result: Option<Result<Offset, ErrorCode>>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DeleteRecordsRequest, "a DeleteRecords");
    if let Some(refusal) =
        refuse_too_many(ctx, names_of_topics(request.topics, |it| it.partitions.len()))
    {
        return refusal;
    }
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let until = ctx.view.cluster.is_member.then(|| ctx.now.instant.after(timeout));
    let author = ChangeAuthor::of(ctx, frame);
    let mut call = PartitionCall::new(DeleteRecords { until, author });
    let mut seen = BTreeSet::new();
    for topic in request.topics {
        call.begin_topic(topic.name);
        let is_allowed =
            ctx.may(frame.requester, AclOperation::Delete, AclResource::Topic, topic.name);
        for wanted in topic.partitions {
            let partition = wanted.partition_index;
            let id = match seen.insert((topic.name, partition)) {
                _ if !is_allowed => Err(ErrorCode::TopicAuthorizationFailed),
                true => deletable(ctx, topic.name, partition),
                false => Err(ErrorCode::InvalidRequest),
            };
            let offset = (wanted.offset != HIGH_WATERMARK).then(|| Offset::new(wanted.offset));
            let item =
                DeletionItem { partition, offset, at_leader: id.ok(), result: id.err().map(Err) };
            let Ok(id) = id else {
                call.add_done(item);
                continue;
            };
            let answer = ctx.ask(id, Ask::DeleteRecords { offset }, call.next_index());
            call.add_asked(ctx, item, answer);
        }
    }
    call.finish(ctx)
}

fn deletable(ctx: &Context<'_>, topic: &str, partition: i32) -> Result<TopicPartition, ErrorCode> {
    let id =
        ctx.view.topics.partition(topic, partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let entry = ctx.view.topics.by_name(topic).expect("it has partitions");
    if entry.is_internal() || schemas_topic::is_guarded(ctx.image, &ctx.view.settings, topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    let cleanup = &entry.settings.cleanup;
    // The uploaded records of a read-only copy belong to its source.
    let is_borrowed = entry.tiering.is_on() && ctx.image.bucket_source().is_some();
    if (cleanup.compact && !cleanup.delete) || is_borrowed || entry.settings.is_mirrored() {
        return Err(ErrorCode::PolicyViolation);
    }
    Ok(id)
}

impl DeleteRecords {
    /// Records the result at the leader, where the records are gone even if followers lag.
    fn audit(&self, ctx: &mut Context<'_>, item: &DeletionItem, result: Result<Offset, ErrorCode>) {
        let (Some(id), image) = (item.at_leader, ctx.image) else { return };
        self.author.record(ctx, result.err().map_or(0, ErrorCode::code), || {
            let topic =
                image.topic(id.topic).map_or(id.topic.to_string(), |it| it.name.to_string());
            let end = item.offset.or(result.ok());
            let end = end.map_or("the high watermark".to_owned(), |it| format!("offset {it}"));
            format!("deleted the records of {topic}-{} before {end}", id.partition)
        });
    }
}

impl PartitionApi for DeleteRecords {
    type Item = DeletionItem;

    fn store(&mut self, item: &mut DeletionItem, answer: Answer) -> bool {
        item.result = Some(answer_of!(answer, Answer::Deleted).map_err(ask_error_code));
        true
    }

    fn answered(
        &mut self,
        ctx: &mut Context<'_>,
        index: usize,
        item: &mut DeletionItem,
        answer: Answer,
    ) -> bool {
        let result = answer_of!(&answer, Answer::Deleted).map_err(ask_error_code);
        self.audit(ctx, item, result);
        if let (Ok(offset), Some(until), Some(id)) = (result, self.until, item.at_leader.take()) {
            let answer = ctx.ask(id, Ask::AwaitDeletion { offset, until }, index);
            return answer.is_some_and(|answer| self.answered(ctx, index, item, answer));
        }
        self.store(item, answer)
    }

    fn respond(&self, ctx: &mut Context<'_>, items: &ByTopic<DeletionItem>) {
        let partitions: Vec<_> = items.iter().map(partition_result).collect();
        let topics = items
            .group(&partitions, |name, partitions| DeleteRecordsTopicResult { name, partitions });
        ctx.write(&DeleteRecordsResponse { topics: Array::new(&topics), ..Default::default() });
    }

    fn deadline(&self) -> Option<Instant> {
        self.until
    }

    fn timed_out(&self, ctx: &mut Context<'_>, items: &ByTopic<DeletionItem>) {
        items.iter().for_each(|item| self.audit(ctx, item, Err(ErrorCode::RequestTimedOut)));
    }
}

fn partition_result(item: &DeletionItem) -> DeleteRecordsPartitionResult {
    let (low_watermark, error) = match item.result.unwrap_or(Err(ErrorCode::RequestTimedOut)) {
        Ok(start) => (start.get(), ErrorCode::None),
        Err(error) => (NO_LOW_WATERMARK, error),
    };
    DeleteRecordsPartitionResult {
        partition_index: item.partition,
        low_watermark,
        error_code: error.code(),
    }
}
