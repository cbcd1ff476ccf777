//! AddPartitionsToTxn. Clients send one transaction; brokers (version 4 and later) send many and
//! may ask only to verify. An unknown or denied partition fails all partitions of its transaction,
//! as in Kafka.

use std::sync::Arc;

use crate::acl::{AclOperation, AclResource};
use crate::calls::arrays::{nest, next_array};
use crate::coordinator::TransactionalProducer;
use crate::coordinator::transaction::{
    ProducerRequest, TransactionProtocol, TransactionRequest, TransactionResponse,
};
use crate::partitions::is_internal;
use crate::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};
use crate::protocol::{ApiKey, Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{QUESTIONS_MAX, Respond};
use crate::request::error::transaction_error_code;
use crate::types::{ClientFault, TopicPartition};

/// The first version that brokers send.
const BATCHED_FROM: i16 = 4;

/// A topic and its partitions. Each partition has either an error code or the index of the
/// coordinator request that decides its result.
type AddedTopic = (String, Vec<(i32, Result<usize, ErrorCode>)>);

#[derive(Debug)]
struct AddPartitionsToTxn {
    transactions: Vec<(Arc<str>, Vec<AddedTopic>)>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, AddPartitionsToTxnRequest, "an AddPartitionsToTxn");
    if frame.version >= BATCHED_FROM
        && !ctx.may_on_cluster(frame.requester, AclOperation::ClusterAction)
    {
        let error_code = ErrorCode::ClusterAuthorizationFailed.code();
        return ctx.respond(&AddPartitionsToTxnResponse { error_code, ..Default::default() });
    }
    let single = (frame.version < BATCHED_FROM).then_some(AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        verify_only: false,
        topics: request.v3_and_below_topics,
    });
    let transactions = || request.transactions.iter().chain(single);
    let parts = transactions().flat_map(|it| it.topics).map(|topic| 1 + topic.partitions.len());
    if request.transactions.len() + parts.sum::<usize>() > QUESTIONS_MAX {
        let problem = "an AddPartitionsToTxn request of too many partitions";
        return Handled::Refuse(ClientFault::TooLarge, problem);
    }
    let protocol = TransactionProtocol::of_version(frame.version, BATCHED_FROM);
    let mut questions = Vec::new();
    let transactions = transactions().map(|it| {
        let denied = (frame.version < BATCHED_FROM).then(|| deny(ctx, frame, &it)).flatten();
        denied.unwrap_or_else(|| look_up(ctx, &it, protocol, &mut questions))
    });
    let api = AddPartitionsToTxn { transactions: transactions.collect() };
    ctx.ask_transactions(questions, api).into()
}

/// Authorizes a client's transaction. Returns the errors of its partitions if anything is denied.
fn deny(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    transaction: &AddPartitionsToTxnTransaction<'_>,
) -> Option<(Arc<str>, Vec<AddedTopic>)> {
    if !ctx.has_authorizer() {
        return None;
    }
    let (who, id) = (frame.requester, transaction.transactional_id);
    let of_id = ctx.denial(who, AclOperation::Write, AclResource::TransactionalId, id);
    let denials = transaction.topics.iter().map(|topic| {
        of_id
            .or(is_internal(topic.name).then_some(ErrorCode::TopicAuthorizationFailed))
            .or_else(|| ctx.denial(who, AclOperation::Write, AclResource::Topic, topic.name))
    });
    let denials: Vec<Option<ErrorCode>> = denials.collect();
    if of_id.is_none() && denials.iter().all(Option::is_none) {
        return None;
    }
    let topics = transaction.topics.iter().zip(denials).map(|(topic, denial)| {
        let error = |index| match ctx.view.topics.partition(topic.name, index) {
            Some(_) => denial.unwrap_or(ErrorCode::OperationNotAttempted),
            None => denial.unwrap_or(ErrorCode::UnknownTopicOrPartition),
        };
        (topic.name.to_owned(), topic.partitions.iter().map(|it| (it, Err(error(it)))).collect())
    });
    Some((id.into(), topics.collect()))
}

/// Appends one transaction's coordinator requests to `questions`. Returns the transactional id and
/// its topics, from which the response is built later.
fn look_up(
    ctx: &Context<'_>,
    transaction: &AddPartitionsToTxnTransaction<'_>,
    protocol: TransactionProtocol,
    questions: &mut Vec<TransactionRequest>,
) -> (Arc<str>, Vec<AddedTopic>) {
    let id: Arc<str> = transaction.transactional_id.into();
    let producer = TransactionalProducer::new(transaction.producer_id, transaction.producer_epoch);
    let mut ask = |request| {
        questions.push(TransactionRequest::Producer(Arc::clone(&id), request));
        questions.len() - 1
    };
    let all = transaction.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .into_iter()
            .map(move |index| writable(ctx, topic.name, index, protocol).ok())
    });
    let all: Option<Vec<TopicPartition>> = all.collect();
    let are_known = all.is_some();
    let to_add = all.filter(|_| !transaction.verify_only);
    let added =
        to_add.map(|partitions| ask(ProducerRequest::Add { producer, partitions, protocol }));
    let mut decided_by = |name, index| match (writable(ctx, name, index, protocol), added) {
        (Err(code), _) => Err(code),
        _ if !are_known => Err(ErrorCode::OperationNotAttempted),
        (_, Some(question)) => Ok(question),
        (Ok(partition), None) => Ok(ask(ProducerRequest::Verify { producer, partition })),
    };
    let topics = transaction.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| (it, decided_by(topic.name, it)));
        (topic.name.to_owned(), partitions.collect())
    });
    let topics = topics.collect();
    (id, topics)
}

/// A coordinator adds no partition that its own metadata shows as mirrored. Its metadata is thus
/// never too old when it gives up a marker that such a partition has refused.
#[inline]
fn writable(
    ctx: &Context<'_>,
    topic: &str,
    index: i32,
    protocol: TransactionProtocol,
) -> Result<TopicPartition, ErrorCode> {
    let entry = ctx.view.topics.by_name(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    match (entry.settings.is_mirrored(), protocol) {
        (false, _) => entry.partition(index).ok_or(ErrorCode::UnknownTopicOrPartition),
        (true, TransactionProtocol::V1) => Err(ErrorCode::PolicyViolation),
        // The leader that asks has other metadata. The producer retries until both agree.
        (true, TransactionProtocol::V2) => Err(ErrorCode::CoordinatorNotAvailable),
    }
}

impl Respond<TransactionResponse> for AddPartitionsToTxn {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<TransactionResponse>) {
        let result = |&(partition_index, question): &(i32, Result<usize, ErrorCode>)| {
            let code = match question.map(|question| &answers[question]) {
                Ok(TransactionResponse::Refused(error)) => {
                    transaction_error_code(*error, ApiKey::AddPartitionsToTxn, ctx.version)
                }
                Ok(_) => ErrorCode::None,
                Err(code) => code,
            };
            AddPartitionsToTxnPartitionResult { partition_index, partition_error_code: code.code() }
        };
        let topics = || self.transactions.iter().flat_map(|(_, topics)| topics);
        let partitions: Vec<Vec<_>> =
            topics().map(|(_, partitions)| partitions.iter().map(result).collect()).collect();
        let topics = nest(topics(), &partitions, |(name, _), results_by_partition| {
            AddPartitionsToTxnTopicResult { name, results_by_partition }
        });
        let mut rest = &topics[..];
        let transactions =
            Vec::from_iter(self.transactions.iter().map(|(transactional_id, own)| {
                let topic_results = next_array(&mut rest, own.len());
                AddPartitionsToTxnResult { transactional_id, topic_results }
            }));
        // Fill both fields: the encoder writes only the one that the response's version has.
        ctx.write(&AddPartitionsToTxnResponse {
            results_by_transaction: Array::new(&transactions),
            results_by_topic_v3_and_below: Array::new(&topics),
            ..Default::default()
        });
    }
}
