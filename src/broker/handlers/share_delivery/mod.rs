//! ShareFetch and ShareAcknowledge (KIP-932). Both continue a share session and carry
//! acknowledgements; ShareFetch also acquires records. This file decodes and checks the requests.
//!
//! - The checks run in Kafka's order, so that a request with several faults gets the same code.
//! - A failed acknowledgement affects only its partition, and does not stop the fetch.
//! - The response leaves when the acknowledgements are committed and the fetch has ended.

mod exchange;
mod fetching;
mod response;

use core::time::Duration;
use std::collections::BTreeMap;

use self::exchange::{PartitionAcknowledgements, ShareExchange};
use self::fetching::FetchTerms;
use crate::acl::{AclOperation, AclResource};
use crate::coordinator::share::ShareFailure;
use crate::metadata::{SHARE_GROUPS_LEVEL, SHARE_VERSION};
use crate::partitions::delivery::{
    AcknowledgeType, Acknowledgement, CLOSING_EPOCH, OPENING_EPOCH, SESSION_PARTITIONS_MAX,
    SessionOwner, ShareSessionCall, ShareSessionKey,
};
use crate::protocol::messages::share_acknowledge::ShareAcknowledgeRequest;
use crate::protocol::messages::share_fetch::ShareFetchRequest;
use crate::protocol::{Array, ErrorCode};
use crate::request::TopicUse;
use crate::request::context::{Context, Frame, Handled};
use crate::types::{PartitionIndex, TopicPartition, Uuid};

/// The length of a UUID in text, which Kafka takes as the limit.
const MEMBER_ID_CHARS_MAX: usize = 36;
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

pub(crate) fn fetch(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, ShareFetchRequest, "a ShareFetch");
    let begun = begin_fetch(ctx, frame, &request);
    begun.map_or_else(|failure| refuse(ctx, frame, &failure), Handled::wait_for)
}

pub(crate) fn acknowledge(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, ShareAcknowledgeRequest, "a ShareAcknowledge");
    let begun = begin_acknowledge(ctx, frame, &request);
    begun.map_or_else(|failure| refuse(ctx, frame, &failure), Handled::wait_for)
}

fn refuse(ctx: &mut Context<'_>, frame: &Frame<'_>, failure: &ShareFailure) -> Handled {
    response::refuse(ctx, frame.api, failure);
    Handled::Responded
}

fn begin_fetch(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    request: &ShareFetchRequest<'_>,
) -> Result<ShareExchange, ShareFailure> {
    let key = session_key(ctx, frame, request.group_id, request.member_id)?;
    let terms = fetch_terms(ctx, request)?;
    check_partition_count(request.topics.iter().map(|topic| topic.partitions.len()))?;
    check_partition_count(request.forgotten_topics_data.iter().map(|it| it.partitions.len()))?;
    let (mut named, mut acknowledged, mut has_batches) = (Vec::new(), BTreeMap::new(), false);
    for topic in request.topics {
        note_use(ctx, frame, topic.topic_id);
        for partition in topic.partitions {
            let id = partition_id(topic.topic_id, partition.partition_index);
            let batches = partition.acknowledgement_batches.iter();
            has_batches |= batches.len() > 0;
            let batches = batches.map(|it| (it.first_offset, it.last_offset, it.acknowledge_types));
            acknowledged.insert(id, acknowledgements(batches, request.is_renew_ack));
            named.push(id);
        }
    }
    if !has_batches {
        acknowledged.clear();
    }
    // Count the partitions' shards, so that the connection moves to the one that it uses most.
    named.iter().for_each(|id| _ = ctx.route(*id));
    let epoch = request.share_session_epoch;
    let call = if epoch != OPENING_EPOCH {
        let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |index| partition_id(topic.topic_id, index))
        });
        ShareSessionCall::Continue { epoch, added: named, forgotten: forgotten.collect() }
    } else if has_batches {
        return Err(invalid("a request that opens a share session cannot acknowledge records"));
    } else {
        let owner = SessionOwner { shard: ctx.view.shard, connection: frame.connection };
        ShareSessionCall::Open { owner, partitions: named }
    };
    let terms = (epoch != CLOSING_EPOCH && !request.is_renew_ack).then_some(terms);
    Ok(ShareExchange::begin(ctx, frame, (key, epoch, call), acknowledged, terms))
}

fn note_use(ctx: &mut Context<'_>, frame: &Frame<'_>, topic: Uuid) {
    let (topics, used) = (&ctx.view.topics, (topic, TopicUse::Consume));
    if !frame.topics.has(used)
        && let Some(entry) = topics.by_id(topic)
        && ctx.sees(frame.requester, AclOperation::Read, AclResource::Topic, &entry.topic.name)
    {
        ctx.note_use(frame, used);
    }
}

fn begin_acknowledge(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    request: &ShareAcknowledgeRequest<'_>,
) -> Result<ShareExchange, ShareFailure> {
    let key = session_key(ctx, frame, request.group_id, request.member_id)?;
    let epoch = request.share_session_epoch;
    if epoch == OPENING_EPOCH {
        let message = "only ShareFetch can open a share session";
        return Err(ShareFailure::new(ErrorCode::InvalidShareSessionEpoch, message));
    }
    check_partition_count(request.topics.iter().map(|topic| topic.partitions.len()))?;
    let mut acknowledged = BTreeMap::new();
    for topic in request.topics {
        for partition in topic.partitions {
            let id = partition_id(topic.topic_id, partition.partition_index);
            let batches = partition.acknowledgement_batches.iter();
            let batches = batches.map(|it| (it.first_offset, it.last_offset, it.acknowledge_types));
            acknowledged.insert(id, acknowledgements(batches, request.is_renew_ack));
            ctx.route(id);
        }
    }
    let call = ShareSessionCall::Continue { epoch, added: Vec::new(), forgotten: Vec::new() };
    Ok(ShareExchange::begin(ctx, frame, (key, epoch, call), acknowledged, None))
}

fn invalid(message: impl Into<std::borrow::Cow<'static, str>>) -> ShareFailure {
    ShareFailure::new(ErrorCode::InvalidRequest, message)
}

fn partition_id(topic: Uuid, index: i32) -> TopicPartition {
    TopicPartition { topic, partition: PartitionIndex::new(index) }
}

fn check_partition_count(counts: impl Iterator<Item = usize>) -> Result<(), ShareFailure> {
    match counts.sum::<usize>() > SESSION_PARTITIONS_MAX {
        true => Err(invalid(format!("a request may name {SESSION_PARTITIONS_MAX} partitions"))),
        false => Ok(()),
    }
}

fn session_key(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    group: Option<&str>,
    member: Option<&str>,
) -> Result<ShareSessionKey, ShareFailure> {
    if ctx.image.feature_level(SHARE_VERSION) < SHARE_GROUPS_LEVEL {
        let message = "share groups are off: raise the feature share.version to 1";
        return Err(ShareFailure::new(ErrorCode::UnsupportedVersion, message));
    }
    let group = group.ok_or_else(|| invalid("the request has no group id"))?;
    if let Some(code) = ctx.denial(frame.requester, AclOperation::Read, AclResource::Group, group) {
        return Err(ShareFailure::new(code, "READ on the group is denied"));
    }
    if group.len() > i16::MAX as usize {
        return Err(invalid("the group id is longer than 32767 bytes"));
    }
    let is_valid = |it: &&str| (1..=MEMBER_ID_CHARS_MAX).contains(&it.encode_utf16().count());
    let member = member.filter(is_valid);
    let member = member.ok_or_else(|| invalid("the member id must have 1 to 36 characters"))?;
    Ok(ShareSessionKey { group: group.into(), member: member.into() })
}

fn fetch_terms(
    ctx: &Context<'_>,
    request: &ShareFetchRequest<'_>,
) -> Result<FetchTerms, ShareFailure> {
    let ShareFetchRequest { max_wait_ms, min_bytes, max_bytes, max_records, batch_size, .. } =
        *request;
    if request.is_renew_ack && [max_wait_ms, min_bytes, max_bytes, max_records] != [0; 4] {
        return Err(invalid(
            "a request that renews locks must set MaxWaitMs, MinBytes, MaxBytes and MaxRecords to 0",
        ));
    }
    if !matches!(request.share_acquire_mode, BATCH_OPTIMIZED | RECORD_LIMIT) {
        return Err(invalid("the acquire mode must be 0 (batch_optimized) or 1 (record_limit)"));
    }
    let positive = |number: i32| u64::try_from(number).unwrap_or(0);
    let limit = ctx.view.settings.network.fetch_bytes_max.min(ctx.fetch_bytes_max).max(1);
    let bytes_max = positive(max_bytes).min(limit);
    Ok(FetchTerms {
        until: ctx.now.instant.after(Duration::from_millis(positive(max_wait_ms))),
        bytes_min: positive(min_bytes).min(bytes_max),
        bytes_max,
        records_max: max_records.max(0).into(),
        is_record_limit: request.share_acquire_mode == RECORD_LIMIT,
        batch_size: if batch_size > 0 { batch_size.into() } else { i64::MAX },
    })
}

/// Checks one partition's batches of first offset, last offset and types.
fn acknowledgements<'a>(
    batches: impl Iterator<Item = (i64, i64, Array<'a, i8>)>,
    may_renew: bool,
) -> PartitionAcknowledgements {
    let mut checked = Vec::<Acknowledgement>::new();
    for (first, last, types) in batches {
        let fault = |problem| invalid(format!("the acknowledgement of {first}..={last} {problem}"));
        if first > last {
            return Err(fault("ends before it begins"));
        }
        // Kafka lets a batch begin at the previous one's last offset. The share partition then
        // reports that offset's state.
        if first < checked.last().map_or(-1, |before| before.last) {
            return Err(fault("overlaps an earlier one, or is out of order"));
        }
        if types.len() != 1 && (types.len() as u64).checked_sub(1) != Some(last.abs_diff(first)) {
            return Err(fault("needs one type, or one for each offset"));
        }
        let types = types.iter().map(|code| {
            match usize::try_from(code).ok().and_then(|code| AcknowledgeType::ALL.get(code)) {
                None => Err(fault("has an unknown type")),
                Some(AcknowledgeType::Renew) if !may_renew => {
                    Err(fault("renews a lock, which needs version 2 and IsRenewAck"))
                }
                Some(kind) => Ok(*kind),
            }
        });
        checked.push(Acknowledgement { first, last, types: types.collect::<Result<_, _>>()? });
    }
    Ok(checked)
}
