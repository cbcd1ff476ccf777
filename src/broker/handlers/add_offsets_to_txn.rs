//! AddOffsetsToTxn: adds a group's partition of `__consumer_offsets` to a transaction. Producers
//! send this request before they look for the group's coordinator, so the handler may have to
//! create that topic.

use std::sync::Arc;

use crate::acl::{AclOperation, AclResource};
use crate::controller::Answer;
use crate::coordinator::TransactionalProducer;
use crate::coordinator::transaction::{
    ProducerRequest, TransactionError, TransactionProtocol, TransactionRequest, TransactionResponse,
};
use crate::protocol::ApiKey;
use crate::protocol::messages::add_offsets_to_txn::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
};
use crate::request::context::{Context, Frame, Handled, NextWait, Pending, Step};
use crate::request::coordinator_call::{Respond, only};
use crate::request::coordinator_topics::CoordinatorKind;
use crate::request::error::transaction_error_code;

/// A request that has not been sent to the coordinator yet.
#[derive(Debug)]
struct AddOffsetsToTxn {
    transactional_id: Arc<str>,
    producer: TransactionalProducer,
    group: String,
}

#[derive(Debug)]
struct OffsetsAdded;

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, AddOffsetsToTxnRequest, "an AddOffsetsToTxn");
    let who = frame.requester;
    let denial = ctx
        .denial(who, AclOperation::Write, AclResource::TransactionalId, request.transactional_id)
        .or_else(|| ctx.denial(who, AclOperation::Read, AclResource::Group, request.group_id));
    if let Some(error) = denial {
        return ctx
            .respond(&AddOffsetsToTxnResponse { error_code: error.code(), ..Default::default() });
    }
    let add = AddOffsetsToTxn {
        transactional_id: request.transactional_id.into(),
        producer: TransactionalProducer::new(request.producer_id, request.producer_epoch),
        group: request.group_id.to_owned(),
    };
    if ctx.partition_of_group(&add.group).is_some() {
        return add.ask(ctx).into();
    }
    ctx.create_coordinator_topic(CoordinatorKind::Groups);
    Handled::wait_for(add)
}

impl AddOffsetsToTxn {
    /// Sends the request to the transaction coordinator. Returns the pending call, or `None` if the
    /// response is already written.
    fn ask(&self, ctx: &mut Context<'_>) -> NextWait {
        let Some(partition) = ctx.partition_of_group(&self.group) else {
            let refused = TransactionResponse::Refused(TransactionError::Unavailable);
            return OffsetsAdded.go_on(ctx, vec![refused]);
        };
        let (producer, protocol) = (self.producer, TransactionProtocol::V1);
        let add = ProducerRequest::Add { producer, partitions: vec![partition], protocol };
        let add = TransactionRequest::Producer(Arc::clone(&self.transactional_id), add);
        ctx.ask_transactions([add], OffsetsAdded)
    }
}

impl Pending for AddOffsetsToTxn {
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        // The response has no field for an error message, so a failure's reason is only logged.
        CoordinatorKind::Groups.created(answer, &mut ctx.service.outbound().events).ok();
        self.ask(ctx).into()
    }
}

impl Respond<TransactionResponse> for OffsetsAdded {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<TransactionResponse>) {
        let code =
            |error| transaction_error_code(error, ApiKey::AddOffsetsToTxn, ctx.version).code();
        let error_code = only(answers).granted().err().map_or(0, code);
        ctx.write(&AddOffsetsToTxnResponse { error_code, ..Default::default() });
    }
}
