//! EndTxn: commits or aborts a transaction. The response is sent once the outcome is committed in
//! `__transaction_state`; the markers are written afterwards.

use crate::acl::{AclOperation, AclResource};
use crate::coordinator::TransactionalProducer;
use crate::coordinator::transaction::{
    ProducerRequest, TransactionProtocol, TransactionRequest, TransactionResponse,
};
use crate::protocol::ApiKey;
use crate::protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Respond, only};
use crate::request::error::transaction_error_code;

/// The first version that gives each transaction an epoch of its own (KIP-890).
const RAISES_EPOCH_FROM: i16 = 5;

#[derive(Debug)]
struct EndTxn;

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, EndTxnRequest, "an EndTxn");
    let (who, id) = (frame.requester, request.transactional_id);
    if let Some(error) = ctx.denial(who, AclOperation::Write, AclResource::TransactionalId, id) {
        return ctx.respond(&EndTxnResponse { error_code: error.code(), ..Default::default() });
    }
    let end = ProducerRequest::End {
        producer: TransactionalProducer::new(request.producer_id, request.producer_epoch),
        commit: request.committed,
        protocol: TransactionProtocol::of_version(frame.version, RAISES_EPOCH_FROM),
    };
    let end = TransactionRequest::Producer(id.into(), end);
    ctx.ask_transactions([end], EndTxn).into()
}

impl Respond<TransactionResponse> for EndTxn {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<TransactionResponse>) {
        let response = match only(answers).granted() {
            Ok(next) => EndTxnResponse {
                producer_id: next.id.get(),
                producer_epoch: next.epoch.get(),
                ..Default::default()
            },
            Err(error) => EndTxnResponse {
                error_code: transaction_error_code(error, ApiKey::EndTxn, ctx.version).code(),
                ..Default::default()
            },
        };
        ctx.write(&response);
    }
}
