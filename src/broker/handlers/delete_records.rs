//! DeleteRecords: advances the log start offset of partitions.
//!
//! The response is sent once the new log start is durable on all live replicas; in a cluster the
//! request's timeout bounds that wait. An offset below the log start changes nothing. As in Kafka,
//! a compact-only topic is rejected with POLICY_VIOLATION and an internal topic with
//! INVALID_TOPIC_EXCEPTION.

use core::time::Duration;
use std::collections::BTreeSet;

use super::context::{Context, Frame, Handled, Responder};
use super::error::ask_error_code;
use super::pending::{Pending, Step};
use crate::partitions::{Answer, Ask};
use crate::protocol::messages::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopicResult,
};
use crate::protocol::{Array, ErrorCode, Message as _};
use crate::types::{Instant, Offset, TopicPartition};

/// The requested offset that means "up to the high watermark".
const HIGH_WATERMARK: i64 = -1;
/// The low watermark reported for a partition with an error.
const NO_LOW_WATERMARK: i64 = -1;

/// A request that waits for its partitions to delete their records.
#[derive(Debug)]
struct DeleteRecords {
    version: i16,
    /// Topic names, each with the index of the topic's first partition in `items`.
    topics: Vec<(String, usize)>,
    items: Vec<Item>,
    waiting: usize,
    /// Deadline of the wait for followers. `None` for a standalone broker.
    until: Option<Instant>,
}

#[derive(Debug)]
struct Item {
    partition: i32,
    /// The partition, while its leader has yet to delete the records. `None` afterwards, when only
    /// the followers are awaited.
    at_leader: Option<TopicPartition>,
    result: Option<Result<Offset, ErrorCode>>,
}

pub(super) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let Ok(request) = DeleteRecordsRequest::decode(frame.body, frame.version) else {
        return Handled::Close("a DeleteRecords request that cannot be decoded");
    };
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let until = ctx.cluster.is_member.then(|| ctx.now.instant.after(timeout));
    let mut operation = DeleteRecords {
        version: frame.version,
        topics: Vec::new(),
        items: Vec::new(),
        waiting: 0,
        until,
    };
    let mut seen = BTreeSet::new();
    for topic in request.topics {
        operation.topics.push((topic.name.to_owned(), operation.items.len()));
        for wanted in topic.partitions {
            let (partition, item) = (wanted.partition_index, operation.items.len());
            let id = match seen.insert((topic.name, partition)) {
                true => deletable(ctx, topic.name, partition),
                false => Err(ErrorCode::InvalidRequest),
            };
            operation.items.push(Item { partition, at_leader: id.ok(), result: id.err().map(Err) });
            let Ok(id) = id else { continue };
            operation.waiting += 1;
            let offset = (wanted.offset != HIGH_WATERMARK).then(|| Offset::new(wanted.offset));
            if let Some(answer) = ctx.ask(id, Ask::DeleteRecords { offset }, item) {
                operation.take(ctx, item as u32, answer);
            }
        }
    }
    if operation.waiting > 0 {
        return Handled::wait_for(operation);
    }
    operation.respond(ctx.responder, frame.correlation_id);
    Handled::Responded
}

fn deletable(ctx: &Context<'_>, topic: &str, partition: i32) -> Result<TopicPartition, ErrorCode> {
    let id = ctx.topics.partition(topic, partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let entry = ctx.topics.by_name(topic).expect("it has partitions");
    if entry.is_internal() {
        return Err(ErrorCode::InvalidTopicException);
    }
    let cleanup = &entry.settings.cleanup;
    if cleanup.compact && !cleanup.delete {
        return Err(ErrorCode::PolicyViolation);
    }
    Ok(id)
}

fn result(answer: Answer) -> Result<Offset, ErrorCode> {
    match answer {
        Answer::Deleted(deleted) => deleted.map_err(ask_error_code),
        other => unreachable!("a deletion was answered by {other:?}"),
    }
}

impl DeleteRecords {
    /// Records the answer for one partition. Returns `true` if all partitions now have their
    /// result.
    fn take(&mut self, ctx: &mut Context<'_>, item: u32, answer: Answer) -> bool {
        let (result, index) = (result(answer), item as usize);
        if let (Ok(offset), Some(until), Some(id)) =
            (result, self.until, self.items[index].at_leader.take())
        {
            let answer = ctx.ask(id, Ask::AwaitDeletion { offset, until }, index);
            return answer.is_some_and(|answer| self.take(ctx, item, answer));
        }
        self.items[index].result = Some(result);
        self.waiting -= 1;
        self.waiting == 0
    }

    fn respond(&self, responder: &mut Responder, correlation_id: i32) {
        let partitions: Vec<DeleteRecordsPartitionResult> =
            self.items.iter().map(partition_result).collect();
        let ends = self.topics.iter().skip(1).map(|(_, start)| *start);
        let topics: Vec<DeleteRecordsTopicResult<'_>> = self
            .topics
            .iter()
            .zip(ends.chain([self.items.len()]))
            .map(|((name, start), end)| DeleteRecordsTopicResult {
                name,
                partitions: Array::new(&partitions[*start..end]),
            })
            .collect();
        let response = DeleteRecordsResponse { topics: Array::new(&topics), ..Default::default() };
        responder.respond(correlation_id, self.version, &response, []);
    }
}

impl Pending for DeleteRecords {
    fn answered(
        &mut self,
        ctx: &mut Context<'_>,
        item: u32,
        answer: Answer,
        correlation_id: i32,
    ) -> Step {
        if !self.take(ctx, item, answer) {
            return Step::Waiting;
        }
        self.respond(ctx.responder, correlation_id);
        Step::Responded
    }

    fn deadline(&self) -> Option<Instant> {
        self.until
    }

    fn look_again(&mut self, ctx: &mut Context<'_>, correlation_id: i32) -> Step {
        self.respond(ctx.responder, correlation_id);
        Step::Responded
    }

    fn memory_bytes(&self) -> Option<usize> {
        Some(size_of_val(&*self.items) + size_of_val(&*self.topics))
    }
}

fn partition_result(item: &Item) -> DeleteRecordsPartitionResult {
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
