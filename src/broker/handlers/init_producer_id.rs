//! InitProducerId: gives a producer its id. If the request has a transactional id, the transaction
//! coordinator assigns the producer id and fences earlier producers.
//!
//! The controller allocates ids in blocks, and each block is durable before its first id is used.
//! If no id is left and there is no controller, the error is COORDINATOR_LOAD_IN_PROGRESS, as in
//! Kafka.

use super::audit_trail::{ChangeAuthor, short_name};
use crate::acl::{AclOperation, AclResource};
use crate::calls::controller::BRIEF_PATIENCE;
use crate::controller::{Answer, Command};
use crate::coordinator::TransactionalProducer;
use crate::coordinator::transaction::{ProducerRequest, TransactionRequest, TransactionResponse};
use crate::protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use crate::protocol::{ApiKey, ErrorCode};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::coordinator_call::{Respond, only};
use crate::request::error::transaction_error_code;
use crate::types::{Instant, ProducerId, Requester};

/// A request that waits for the controller.
#[derive(Debug)]
struct InitProducerId {
    /// Deadline of the wait for the controller. Set only in a cluster.
    deadline: Option<Instant>,
}

/// A request that waits for the transaction coordinator. It is always audited, because a tool that
/// fences a producer sends the same request as a producer that starts.
#[derive(Debug)]
struct InitTransactions {
    id: String,
    author: ChangeAuthor,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, InitProducerIdRequest, "an InitProducerId");
    if let Some(error) = denial(ctx, frame.requester, request.transactional_id) {
        return ctx.respond(&refused(error));
    }
    let is_half_named = (request.producer_id < 0) != (request.producer_epoch < 0);
    if is_half_named || request.transactional_id == Some("") {
        return ctx.respond(&refused(ErrorCode::InvalidRequest));
    }
    if let Some(id) = request.transactional_id {
        let named = TransactionalProducer::new(request.producer_id, request.producer_epoch);
        let expected = (request.producer_id >= 0).then_some(named);
        let init = ProducerRequest::Init { timeout_ms: request.transaction_timeout_ms, expected };
        let init = TransactionRequest::Producer(id.into(), init);
        let api = InitTransactions {
            id: short_name(id).to_owned(),
            author: ChangeAuthor::of(ctx, frame),
        };
        return ctx.ask_transactions([init], api).into();
    }
    // Without a transactional id, a producer gets a new id even if it names its old one (KIP-360).
    match ctx.producer_ids.take() {
        Some(id) => ctx.respond(&granted(id)),
        None if ctx.producer_ids.is_overdue(ctx.now.instant) => {
            ctx.respond(&refused(ErrorCode::CoordinatorLoadInProgress))
        }
        None => {
            let deadline =
                ctx.view.cluster.is_member.then(|| ctx.now.instant.after(BRIEF_PATIENCE));
            ctx.command(Command::AllocateProducerIds);
            Handled::wait_for(InitProducerId { deadline })
        }
    }
}

/// Idempotence is on by default in clients, so WRITE on any topic is enough for it (KIP-679).
fn denial(
    ctx: &mut Context<'_>,
    who: &Requester,
    transactional_id: Option<&str>,
) -> Option<ErrorCode> {
    if let Some(id) = transactional_id {
        return ctx.denial(who, AclOperation::Write, AclResource::TransactionalId, id);
    }
    let is_allowed = ctx.holds_on_cluster(who, AclOperation::IdempotentWrite)
        || ctx.may_on_any(who, AclOperation::Write, AclResource::Topic);
    (!is_allowed).then_some(ErrorCode::ClusterAuthorizationFailed)
}

fn refused(error: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse { error_code: error.code(), producer_epoch: -1, ..Default::default() }
}

fn granted(id: ProducerId) -> InitProducerIdResponse {
    InitProducerIdResponse { producer_id: id.get(), producer_epoch: 0, ..Default::default() }
}

impl Pending for InitProducerId {
    /// Responds after the controller has allocated a block of ids.
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let first = answer_of!(answer, Answer::ProducerIds);
        let id = ctx.producer_ids.take().unwrap_or_else(|| {
            ctx.producer_ids.refill(first);
            ctx.producer_ids.take().expect("a block has ids")
        });
        ctx.write(&granted(id));
        Step::Responded
    }

    fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn look_again(&mut self, ctx: &mut Context<'_>) -> Step {
        let response =
            ctx.producer_ids.take().map_or(refused(ErrorCode::CoordinatorLoadInProgress), granted);
        ctx.write(&response);
        Step::Responded
    }
}

impl Respond<TransactionResponse> for InitTransactions {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<TransactionResponse>) {
        let response = match only(answers).granted() {
            Ok(it) => InitProducerIdResponse { producer_epoch: it.epoch.get(), ..granted(it.id) },
            Err(error) => {
                refused(transaction_error_code(error, ApiKey::InitProducerId, ctx.version))
            }
        };
        self.author.record(ctx, response.error_code, || {
            format!("fenced any earlier producer of transactional id {}", self.id)
        });
        ctx.write(&response);
    }
}
