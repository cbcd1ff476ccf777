//! InitializeShareGroupState, ReadShareGroupState, WriteShareGroupState, DeleteShareGroupState and
//! ReadShareGroupStateSummary: the calls of other brokers to the share coordinators of this one.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::refusals::Reason;
use crate::calls::arrays::nest;
use crate::coordinator::share::{
    DeliveryState, ShareCall, ShareFailure, ShareKey, ShareRequest, ShareResponse, ShareState,
    StateBatch,
};
use crate::partitions::{Answer, CoordinatorRequest};
use crate::protocol::messages::{
    delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, read_share_group_state_summary as summary,
    write_share_group_state as write,
};
use crate::protocol::{ApiKey, Array, ErrorCode, Message as _};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::coordinator_call::QUESTIONS_MAX;
use crate::request::coordinator_topics::CoordinatorKind;
use crate::types::{ClientFault, LeaderEpoch, Offset, PartitionIndex, TopicPartition, Uuid};

const UNKNOWN_STATE: ShareFailure =
    ShareFailure::constant(ErrorCode::InvalidRequest, "A batch has an unknown delivery state.");

/// The content of any of the five requests.
struct StateRequest<'a> {
    group: &'a str,
    has_empty_topic: bool,
    rows: Vec<(TopicPartition, Result<ShareCall, ShareFailure>)>,
}

/// A request that waits for its coordinators.
#[derive(Debug)]
struct PendingStateRequest {
    api: ApiKey,
    request_bytes: usize,
    rows: Vec<(TopicPartition, ShareResponse)>,
    waiting: usize,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let StateRequest { group, has_empty_topic, mut rows } = match decode(frame) {
        Ok(request) => request,
        Err(refusal) => return refusal,
    };
    // Kafka responds to these requests without any result.
    if group.is_empty() || (has_empty_topic && frame.api != ApiKey::InitializeShareGroupState) {
        rows.clear();
    }
    let group: Arc<str> = group.into();
    let mut pending = PendingStateRequest::of(frame);
    for (item, (partition, call)) in rows.into_iter().enumerate() {
        let key = ShareKey { group: Arc::clone(&group), partition };
        let asked = call.and_then(|call| {
            let id = CoordinatorKind::ShareStates.partition_of(&ctx.view.topics, &key.to_string());
            let id = id.ok_or(ShareFailure::NOT_COORDINATOR)?;
            let request = CoordinatorRequest::ShareStates(Box::new(ShareRequest { key, call }));
            ctx.ask_host(id, request, item);
            pending.waiting += 1;
            Ok(None)
        });
        pending.rows.push((partition, asked));
    }
    if pending.waiting > 0 {
        return Handled::wait_for(pending);
    }
    pending.respond(ctx);
    Handled::Responded
}

/// Responds with the same error for each partition of the request.
pub(super) fn refuse(ctx: &mut Context<'_>, frame: &Frame<'_>, (code, _): Reason<'_>) -> Handled {
    let rows = match decode(frame) {
        Ok(request) => request.rows,
        Err(refusal) => return refusal,
    };
    let failure = ShareFailure::constant(code, code.meaning());
    let rows = rows.into_iter().map(|(partition, _)| (partition, Err(failure.clone()))).collect();
    PendingStateRequest { rows, ..PendingStateRequest::of(frame) }.respond(ctx);
    Handled::Responded
}

fn decode<'a>(frame: &Frame<'a>) -> Result<StateRequest<'a>, Handled> {
    // The five requests have the same shape around their rows.
    macro_rules! request {
        ($request:ty, |$row:pat_param| $call:expr) => {{
            let request = <$request>::decode(frame.body, frame.version)
                .map_err(|_| Handled::Close("a request for share state that cannot be decoded"))?;
            if request.topics.iter().map(|it| it.partitions.len()).sum::<usize>() > QUESTIONS_MAX {
                let problem = "a request for the share state of too many partitions";
                return Err(Handled::Refuse(ClientFault::TooLarge, problem));
            }
            let rows = request.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(move |row| {
                    let (partition, $row) = (PartitionIndex::new(row.partition), row);
                    (TopicPartition { topic: topic.topic_id, partition }, $call)
                })
            });
            let has_empty_topic = request.topics.iter().any(|it| it.partitions.is_empty());
            StateRequest { group: request.group_id, has_empty_topic, rows: rows.collect() }
        }};
    }
    Ok(match frame.api {
        ApiKey::InitializeShareGroupState => {
            request!(initialize::InitializeShareGroupStateRequest<'_>, |row| {
                let start_offset = Offset::new(row.start_offset);
                Ok(ShareCall::Initialize { state_epoch: row.state_epoch, start_offset })
            })
        }
        ApiKey::ReadShareGroupState => request!(read::ReadShareGroupStateRequest<'_>, |row| {
            Ok(ShareCall::Read { leader_epoch: LeaderEpoch::new(row.leader_epoch) })
        }),
        ApiKey::WriteShareGroupState => {
            request!(write::WriteShareGroupStateRequest<'_>, |row| write_of(&row))
        }
        ApiKey::DeleteShareGroupState => {
            request!(delete::DeleteShareGroupStateRequest<'_>, |_| Ok(ShareCall::Delete))
        }
        _ => request!(summary::ReadShareGroupStateSummaryRequest<'_>, |_| Ok(ShareCall::Summary)),
    })
}

fn write_of(row: &write::PartitionData<'_>) -> Result<ShareCall, ShareFailure> {
    let decoded = |batch: write::StateBatch| {
        Some(StateBatch {
            first_offset: Offset::new(batch.first_offset),
            last_offset: Offset::new(batch.last_offset),
            state: DeliveryState::from_code(batch.delivery_state)?,
            delivery_count: batch.delivery_count,
        })
    };
    let batches: Option<Vec<_>> = row.state_batches.iter().map(decoded).collect();
    Ok(ShareCall::Write(ShareState {
        state_epoch: row.state_epoch,
        leader_epoch: LeaderEpoch::new(row.leader_epoch),
        start_offset: Offset::new(row.start_offset),
        delivery_complete_count: row.delivery_complete_count,
        batches: batches.ok_or(UNKNOWN_STATE)?,
    }))
}

/// One partition of a response, with the fields of all five APIs.
#[derive(Default)]
struct ResultRow<'a> {
    error_code: i16,
    error_message: Option<&'a str>,
    state: Option<&'a ShareState>,
    batches: Vec<read::StateBatch>,
}

impl<'a> ResultRow<'a> {
    fn of(response: &'a ShareResponse) -> Self {
        let encoded = |batch: &StateBatch| read::StateBatch {
            first_offset: batch.first_offset.get(),
            last_offset: batch.last_offset.get(),
            delivery_state: batch.state.code(),
            delivery_count: batch.delivery_count,
        };
        match response {
            Ok(state) => {
                let batches = state.iter().flat_map(|it| &it.batches).map(encoded).collect();
                Self { state: state.as_ref(), batches, ..Self::default() }
            }
            Err(ShareFailure { code, message }) => {
                Self { error_code: code.code(), error_message: Some(message), ..Self::default() }
            }
        }
    }
}

impl PendingStateRequest {
    fn of(frame: &Frame<'_>) -> Self {
        Self { api: frame.api, request_bytes: frame.body.len(), rows: Vec::new(), waiting: 0 }
    }

    fn respond(&self, ctx: &mut Context<'_>) {
        // As in Kafka, a partition that the request names twice gets its last result only.
        let mut topics = BTreeMap::<Uuid, BTreeMap<i32, ResultRow<'_>>>::new();
        for (id, response) in &self.rows {
            topics.entry(id.topic).or_default().insert(id.partition.get(), ResultRow::of(response));
        }
        macro_rules! respond {
            ($api:ident::{$response:ident, $topic:ident}, |$row:ident| $($field:ident: $value:expr),*) => {{
                let rows = Vec::from_iter(topics.values().map(|rows| {
                    Vec::from_iter(rows.iter().map(|(partition, $row)| $api::PartitionResult {
                        partition: *partition,
                        error_code: $row.error_code,
                        error_message: $row.error_message,
                        $($field: $value,)*
                    }))
                }));
                let results = nest(topics.keys(), &rows, |topic_id, partitions| {
                    $api::$topic { topic_id: *topic_id, partitions }
                });
                let response = $api::$response { results: Array::new(&results) };
                ctx.write(&response);
            }};
        }
        match self.api {
            ApiKey::InitializeShareGroupState => respond!(
                initialize::{InitializeShareGroupStateResponse, InitializeStateResult}, |row|
            ),
            ApiKey::ReadShareGroupState => respond!(
                read::{ReadShareGroupStateResponse, ReadStateResult}, |row|
                state_epoch: row.state.map_or(0, |it| it.state_epoch),
                start_offset: row.state.map_or(0, |it| it.start_offset.get()),
                state_batches: Array::new(&row.batches)
            ),
            ApiKey::WriteShareGroupState => {
                respond!(write::{WriteShareGroupStateResponse, WriteStateResult}, |row|)
            }
            ApiKey::DeleteShareGroupState => {
                respond!(delete::{DeleteShareGroupStateResponse, DeleteStateResult}, |row|)
            }
            _ => respond!(
                summary::{ReadShareGroupStateSummaryResponse, ReadStateSummaryResult}, |row|
                state_epoch: row.state.map_or(0, |it| it.state_epoch),
                leader_epoch: row.state.map_or(0, |it| it.leader_epoch.get()),
                start_offset: row.state.map_or(0, |it| it.start_offset.get()),
                delivery_complete_count: row.state.map_or(-1, |it| it.delivery_complete_count)
            ),
        }
    }
}

impl Pending for PendingStateRequest {
    fn answered(&mut self, ctx: &mut Context<'_>, item: u32, answer: Answer) -> Step {
        let response = answer_of!(answer, Answer::ShareState);
        self.rows[item as usize].1 = *response;
        self.waiting -= 1;
        if self.waiting > 0 {
            return Step::Waiting;
        }
        self.respond(ctx);
        Step::Responded
    }

    fn memory_bytes(&self) -> Option<usize> {
        Some(self.request_bytes + size_of_val(&*self.rows))
    }
}
