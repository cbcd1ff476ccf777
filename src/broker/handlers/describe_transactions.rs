//! DescribeTransactions: the state of transactional ids (KIP-664). An id that is named twice is described
//! once, since a description can be a thousand times as large as the id.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::acl::{AclOperation, AclResource};
use crate::calls::arrays::lists_of;
use crate::coordinator::transaction::{TransactionError, TransactionRequest, TransactionResponse};
use crate::metadata::TRANSACTIONS_TOPIC;
use crate::protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
};
use crate::protocol::{ApiKey, Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{QUESTIONS_MAX, Respond};
use crate::request::error::transaction_error_code;
use crate::types::{ClientFault, Requester};

#[derive(Debug)]
struct DescribeTransactions {
    requester: Requester,
    ids: Vec<Arc<str>>,
    denied: Vec<Arc<str>>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DescribeTransactionsRequest, "a DescribeTransactions");
    if request.transactional_ids.len() > QUESTIONS_MAX {
        let problem = "a DescribeTransactions request of too many ids";
        return Handled::Refuse(ClientFault::TooLarge, problem);
    }
    let mut seen = BTreeSet::new();
    let ids = request.transactional_ids.iter().filter(|id| seen.insert(*id));
    let requester = frame.requester.clone();
    let (ids, denied) = ids.map(Arc::<str>::from).partition(|id| {
        ctx.may(&requester, AclOperation::Describe, AclResource::TransactionalId, id)
    });
    let api = DescribeTransactions { requester, ids, denied };
    let questions: Vec<_> = api.ids.iter().cloned().map(TransactionRequest::Describe).collect();
    if ctx.view.topics.by_name(TRANSACTIONS_TOPIC).is_some() {
        return ctx.ask_transactions(questions, api).into();
    }
    let errors = questions.iter().map(|it| it.check(&ctx.view.settings.transactions).err());
    let errors = errors.map(|error| error.unwrap_or(TransactionError::NotFound));
    let answers = errors.map(TransactionResponse::Refused).collect();
    api.go_on(ctx, answers).into()
}

impl Respond<TransactionResponse> for DescribeTransactions {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<TransactionResponse>) {
        let partitions = lists_of(&answers, |answer| match answer {
            TransactionResponse::Described(metadata) => metadata.partitions.by_topic(),
            _ => Vec::new(),
        });
        let topics = lists_of(&partitions, |topics| {
            let topics = topics.iter().filter(|(topic, _)| {
                ctx.sees(&self.requester, AclOperation::Describe, AclResource::Topic, topic)
            });
            Vec::from_iter(topics.map(|(topic, it)| TopicData { topic, partitions: it.into() }))
        });
        let states = self.ids.iter().zip(&answers).zip(&topics);
        let states = states.map(|((id, it), topics)| state(id, it, topics, ctx.version));
        let denied = self.denied.iter().map(|transactional_id| TransactionState {
            error_code: ErrorCode::TransactionalIdAuthorizationFailed.code(),
            transactional_id,
            ..Default::default()
        });
        let states: Vec<_> = states.chain(denied).collect();
        let transaction_states = Array::new(&states);
        ctx.write(&DescribeTransactionsResponse { transaction_states, ..Default::default() });
    }
}

fn state<'a>(
    transactional_id: &'a str,
    answer: &TransactionResponse,
    topics: &'a [TopicData<'a>],
    version: i16,
) -> TransactionState<'a> {
    match answer {
        TransactionResponse::Described(metadata) => TransactionState {
            error_code: 0,
            transactional_id,
            transaction_state: metadata.status.name(),
            transaction_timeout_ms: metadata.timeout_ms,
            transaction_start_time_ms: metadata.started.get(),
            producer_id: metadata.producer.id.get(),
            producer_epoch: metadata.producer.epoch.get(),
            topics: Array::new(topics),
        },
        TransactionResponse::Refused(error) => {
            let error = transaction_error_code(*error, ApiKey::DescribeTransactions, version);
            TransactionState { error_code: error.code(), transactional_id, ..Default::default() }
        }
        other => unreachable!("a description was answered by {other:?}"),
    }
}
