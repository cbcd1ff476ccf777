//! ListTransactions: asks every partition of `__transaction_state` for the ids that pass the filters
//! (KIP-664, KIP-994, KIP-1152).

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::acl::{AclOperation, AclResource};
use crate::coordinator::re2;
use crate::coordinator::transaction::{
    TransactionError, TransactionFilter, TransactionRequest, TransactionResponse, TransactionStatus,
};
use crate::partitions::CoordinatorRequest;
use crate::protocol::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, TransactionState,
};
use crate::protocol::{ApiKey, Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{CallingApi, Respond};
use crate::request::coordinator_topics::CoordinatorKind;
use crate::request::error::transaction_error_code;
use crate::types::{CollectTree as _, ProducerId, Requester, Timestamp};

/// The ids in one response may use at most 1/64 of `memory.bytes`. The share is small because every
/// connection may hold such a response.
const LISTING_SHARE: usize = 64;

#[derive(Debug)]
struct ListTransactions {
    requester: Requester,
    unknown_states: BTreeSet<String>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, ListTransactionsRequest, "a ListTransactions");
    let pattern = request.transactional_id_pattern.filter(|pattern| !pattern.is_empty());
    let Ok(pattern) = pattern.map(re2::whole).transpose() else {
        let error_code = ErrorCode::InvalidRegularExpression.code();
        return ctx.respond(&ListTransactionsResponse { error_code, ..Default::default() });
    };
    let (states, producers) = (request.state_filters, request.producer_id_filters);
    let started_before = ctx.now.timestamp.get().saturating_sub(request.duration_filter);
    let filter = Arc::new(TransactionFilter {
        statuses: (!states.is_empty())
            .then(|| states.iter().filter_map(TransactionStatus::named).collect_tree()),
        producer_ids: (!producers.is_empty())
            .then(|| producers.iter().map(ProducerId::new).collect_tree()),
        started_before: (request.duration_filter >= 0).then_some(Timestamp::new(started_before)),
        pattern,
    });
    let questions = CoordinatorKind::Transactions.partitions(ctx).map(|id| {
        let list = TransactionRequest::List(Arc::clone(&filter));
        (Some(id), CoordinatorRequest::Transactions(Box::new(list)))
    });
    let mut unknown_states = BTreeSet::new();
    let unknown = states.iter().filter(|state| TransactionStatus::named(state).is_none());
    unknown_states.extend(unknown.map(str::to_owned));
    let api = CallingApi::Transactions(Box::new(ListTransactions {
        requester: frame.requester.clone(),
        unknown_states,
    }));
    ctx.call_coordinators(questions, api).into()
}

impl Respond<TransactionResponse> for ListTransactions {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<TransactionResponse>) {
        let (mut error_code, mut states) = (ErrorCode::None, Vec::new());
        for answer in &answers {
            match answer {
                TransactionResponse::Listed(listed) => {
                    states.extend(listed.iter().map(|listed| TransactionState {
                        transactional_id: &listed.transactional_id,
                        producer_id: listed.producer_id.get(),
                        transaction_state: listed.status.name(),
                    }));
                }
                // Not an error: another broker now coordinates this partition and lists its ids.
                TransactionResponse::Refused(TransactionError::NotCoordinator) => {}
                TransactionResponse::Refused(error) => {
                    error_code =
                        transaction_error_code(*error, ApiKey::ListTransactions, ctx.version);
                }
                other => unreachable!("a listing was answered by {other:?}"),
            }
        }
        states.retain(|state| {
            let id = state.transactional_id;
            ctx.sees(&self.requester, AclOperation::Describe, AclResource::TransactionalId, id)
        });
        let bytes: usize = states.iter().map(|state| state.transactional_id.len()).sum();
        if bytes > ctx.view.settings.storage.memory_bytes / LISTING_SHARE {
            (error_code, states) = (ErrorCode::MessageTooLarge, Vec::new());
        }
        let unknown: Vec<&str> = self.unknown_states.iter().map(String::as_str).collect();
        ctx.write(&ListTransactionsResponse {
            error_code: error_code.code(),
            unknown_state_filters: Array::new(&unknown),
            transaction_states: Array::new(&states),
            ..Default::default()
        });
    }
}
