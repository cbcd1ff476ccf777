//! TxnOffsetCommit: commits a group's offsets in a transaction. As for Produce, the broker first
//! verifies that the group's partition of `__consumer_offsets` is part of the transaction. Then the
//! group coordinator writes the offsets.

use super::offset_commit::{CommitOutline, commit_codes};
use crate::acl::{AclOperation, AclResource};
use crate::calls::arrays::nest;
use crate::coordinator::TransactionalProducer;
use crate::coordinator::group::{CommitPartition, CommitRequest, GroupError, Request, Response};
use crate::coordinator::transaction::{TransactionError, TransactionProtocol, TransactionResponse};
use crate::partitions::{
    CoordinatorRequest, TransactionalWrite, VerificationRequest, offsets_batch_options,
};
use crate::protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use crate::protocol::{ApiKey, Array, ErrorCode};
use crate::record::BatchBuilder;
use crate::request::context::{Context, Frame, Handled, NextWait};
use crate::request::coordinator_call::{CallingApi, Respond, only};
use crate::request::error::{group_error_code, transaction_error_code};
use crate::types::{LeaderEpoch, Offset, PartitionIndex};

/// The first version that adds the group to the transaction (KIP-890).
const ADDS_GROUP_FROM: i16 = 5;
/// The first version that names topics by id, and knows GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH
/// (KIP-1319).
const TOPIC_IDS_FROM: i16 = 6;

/// A request that waits for the transaction coordinator's verification.
#[derive(Debug)]
struct UnverifiedCommit {
    outline: CommitOutline,
    commit: CommitRequest,
    producer: TransactionalProducer,
}

/// A verified request that waits for the group coordinator to write its offsets.
#[derive(Debug)]
struct VerifiedCommit(CommitOutline);

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, TxnOffsetCommitRequest, "a TxnOffsetCommit");
    let who = frame.requester;
    let denial = ctx
        .denial(who, AclOperation::Write, AclResource::TransactionalId, request.transactional_id)
        .or_else(|| ctx.denial(who, AclOperation::Read, AclResource::Group, request.group_id));
    let mut outline = CommitOutline::new(denial);
    let topics = request.topics.iter().filter_map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| CommitPartition {
            partition: PartitionIndex::new(partition.partition_index),
            offset: Offset::new(partition.committed_offset),
            leader_epoch: LeaderEpoch::new(partition.committed_leader_epoch),
            metadata: partition.committed_metadata.map(str::to_owned),
        });
        let id = (frame.version >= TOPIC_IDS_FROM).then_some(topic.topic_id);
        outline.look_up(ctx, who, (topic.name, id), partitions)
    });
    let commit = CommitRequest {
        group: request.group_id.to_owned(),
        generation: request.generation_id_or_member_epoch,
        knows_epochs: true,
        member_id: request.member_id.to_owned(),
        instance_id: request.group_instance_id.map(str::to_owned),
        retention: None,
        topics: topics.collect(),
    };
    if commit.topics.is_empty() {
        write(ctx, &outline, core::iter::empty());
        return Handled::Responded;
    }
    let producer = TransactionalProducer::new(request.producer_id, request.producer_epoch);
    let api = UnverifiedCommit { outline, commit, producer };
    if request.producer_id < 0 || request.producer_epoch < 0 {
        let error = if request.producer_id < 0 {
            TransactionError::UnknownProducer
        } else {
            TransactionError::Fenced
        };
        return api.go_on(ctx, vec![TransactionResponse::Refused(error)]).into();
    }
    let header = BatchBuilder::new(offsets_batch_options(producer)).finish(&mut Vec::new());
    let verification = VerificationRequest {
        transaction: TransactionalWrite {
            transactional_id: request.transactional_id.into(),
            protocol: TransactionProtocol::of_version(frame.version, ADDS_GROUP_FROM),
        },
        header: header.expect("an empty batch is not too large"),
    };
    let id = ctx.partition_of_group(request.group_id);
    let question = (id, CoordinatorRequest::Verify(Box::new(verification)));
    let api = CallingApi::Transactions(Box::new(api));
    ctx.call_coordinators([question], api).into()
}

impl Respond<TransactionResponse> for UnverifiedCommit {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<TransactionResponse>) {
        let error = only(answers).granted().expect_err("a verified commit goes to its group");
        let code = transaction_error_code(error, ApiKey::TxnOffsetCommit, ctx.version);
        write(ctx, &self.outline, core::iter::repeat(code));
    }

    fn go_on(&self, ctx: &mut Context<'_>, answers: Vec<TransactionResponse>) -> NextWait {
        if let [TransactionResponse::Refused(_)] = answers[..] {
            self.respond(ctx, answers);
            return None;
        }
        let commit = Request::CommitInTransaction(self.commit.clone(), self.producer);
        ctx.ask_group(&self.commit.group, commit, VerifiedCommit(self.outline.clone()))
    }
}

impl Respond for VerifiedCommit {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        let version = ctx.version;
        let codes = commit_codes(only(answers), |error| match error {
            GroupError::CoordinatorLoadInProgress => {
                transaction_error_code(TransactionError::Loading, ApiKey::TxnOffsetCommit, version)
            }
            GroupError::GroupIdNotFound | GroupError::StaleMemberEpoch
                if version < TOPIC_IDS_FROM =>
            {
                ErrorCode::IllegalGeneration
            }
            error => group_error_code(error),
        });
        write(ctx, &self.0, codes);
    }
}

fn write(ctx: &mut Context<'_>, outline: &CommitOutline, codes: impl Iterator<Item = ErrorCode>) {
    let partitions = outline.results(codes, |partition_index, error_code| {
        TxnOffsetCommitResponsePartition { partition_index, error_code }
    });
    let topics = nest(&outline.topics, &partitions, |topic, partitions| {
        TxnOffsetCommitResponseTopic { name: &topic.name, topic_id: topic.id, partitions }
    });
    ctx.write(&TxnOffsetCommitResponse { topics: Array::new(&topics), ..Default::default() });
}
