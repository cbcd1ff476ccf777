//! DescribeTransactions: the state of transactional ids (KIP-664). An id that is named twice is described
//! once, since a description can be a thousand times as large as the id.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::acl::{AclOperation, AclResource};
use crate::coordinator::transaction::{TransactionError, TransactionRequest, TransactionResponse};
use crate::metadata::TRANSACTIONS_TOPIC;
use crate::protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
};
use crate::protocol::{ApiKey, Array, ArrayWriter, ErrorCode};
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
        let mut states = ArrayWriter::of::<DescribeTransactionsResponse<'_>>(ctx.version);
        for (id, answer) in self.ids.iter().zip(answers) {
            let partitions = match &answer {
                TransactionResponse::Described(metadata) => metadata.partitions.by_topic(),
                _ => Vec::new(),
            };
            let seen = partitions.iter().filter(|(topic, _)| {
                ctx.sees(&self.requester, AclOperation::Describe, AclResource::Topic, topic)
            });
            let topics =
                Vec::from_iter(seen.map(|(topic, it)| TopicData { topic, partitions: it.into() }));
            states.push(&state(id, &answer, &topics, ctx.version));
        }
        states.extend(self.denied.iter().map(|transactional_id| TransactionState {
            error_code: ErrorCode::TransactionalIdAuthorizationFailed.code(),
            transactional_id,
            ..Default::default()
        }));
        ctx.write_around(states, |transaction_states| DescribeTransactionsResponse {
            transaction_states,
            ..Default::default()
        });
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
