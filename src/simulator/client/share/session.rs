//! A share consumer's session with one broker, and its requests.

use std::collections::{BTreeMap, BTreeSet};

use super::holdings::{Holdings, VerdictRange, take_due, verdict_ranges};
use crate::client::View;
use crate::client::scripted::Round;
use crate::model::Key;
use crate::protocol::Array;
use crate::protocol::messages::share_acknowledge::{
    self, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
};
use crate::protocol::messages::share_fetch::{
    self, FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest,
};
use crate::shares::{LeaderTerm, ShareVerdict};
use crate::types::{NodeId, Uuid};

const LAST_EPOCH: i32 = -1;
/// The first version with renewals and acquire modes.
pub(super) const RENEWALS_FROM: i16 = 2;

/// The constant properties of a consumer.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConsumerTraits {
    pub(super) number: u32,
    pub(super) group: usize,
    pub(super) version: i16,
    /// Set if `records_max` is strict (KIP-1206). Otherwise the broker completes the last batch.
    pub(super) limits_records: bool,
    pub(super) records_max: i32,
    pub(super) bytes_max: i32,
    /// The share of acknowledgements that travel in a request of their own.
    pub(super) separate_percent: u64,
}

#[derive(Debug, Default)]
pub(super) struct SimShareSession {
    /// The epoch of the next request.
    pub(super) epoch: i32,
    partitions: BTreeSet<Key>,
    pub(super) held: Holdings,
}

/// A pending ShareFetch or ShareAcknowledge request.
#[derive(Debug)]
pub(super) struct SessionCall {
    pub(super) node: NodeId,
    pub(super) sent: u64,
    pub(super) is_fetch: bool,
    pub(super) is_last: bool,
    pub(super) acknowledged: Holdings,
    /// The partitions in which the request may acquire records.
    pub(super) fetched: BTreeSet<Key>,
    /// The newest leaderships of the session's partitions when the request was sent, if they were
    /// those of `node`.
    pub(super) terms: BTreeMap<Key, LeaderTerm>,
}

/// The fields that both kinds of requests have.
struct SessionHeader<'a> {
    group_id: Option<&'a str>,
    member_id: Option<&'a str>,
    share_session_epoch: i32,
    is_renew_ack: bool,
}

/// Values for partitions, grouped by their topic.
fn by_topic<T>(all: impl Iterator<Item = (Key, T)>) -> BTreeMap<Uuid, Vec<T>> {
    let mut topics = BTreeMap::<_, Vec<T>>::new();
    all.for_each(|(key, value)| topics.entry(key.0).or_default().push(value));
    topics
}

impl SimShareSession {
    /// Sends the next request, with the acknowledgements that are due. The session closes if
    /// `wanted` is empty.
    pub(super) fn ask(
        &mut self,
        view: &mut View<'_>,
        round: &mut Round,
        (traits, member_id): (&ConsumerTraits, &str),
        (node, wanted): (NodeId, BTreeSet<Key>),
    ) -> SessionCall {
        let is_last = wanted.is_empty();
        let mut acknowledged = take_due(&mut self.held, view.now);
        for records in acknowledged.values_mut().filter(|_| is_last) {
            records.retain(|_, holding| holding.verdict != ShareVerdict::Renew);
        }
        acknowledged.retain(|_, records| !records.is_empty());
        let shares = &mut view.model.shares;
        shares.sessions_ended.extend(is_last.then_some((traits.number, view.now)));
        let mut is_renew_ack = false;
        for (key, records) in &acknowledged {
            for (offset, holding) in records {
                shares.record(traits.group, *key, *offset).attempts.push(holding.verdict);
                is_renew_ack |= holding.verdict == ShareVerdict::Renew;
            }
        }
        let terms = wanted.iter().chain(acknowledged.keys());
        let terms = terms.filter_map(|key| Some((*key, shares.term(*key)?)));
        let terms = terms.filter(|(_, term)| term.node == node).collect();
        let header = SessionHeader {
            group_id: Some(shares.groups[traits.group].plan.name),
            member_id: Some(member_id),
            share_session_epoch: if is_last { LAST_EPOCH } else { self.epoch },
            is_renew_ack,
        };
        let mut ranges: BTreeMap<Key, Vec<VerdictRange>> =
            acknowledged.iter().map(|(key, records)| (*key, verdict_ranges(records))).collect();
        let is_fetch = match is_last {
            true => view.prng.percent(20),
            false => ranges.is_empty() || !view.prng.percent(traits.separate_percent),
        };
        if is_fetch {
            // A partition with acknowledgements joins the session, unless it is also forgotten.
            self.partitions.extend(ranges.keys());
            for key in wanted.difference(&self.partitions) {
                ranges.insert(*key, Vec::new());
            }
            let forgotten = self.partitions.difference(&wanted).filter(|_| !is_last);
            let forgotten = by_topic(forgotten.map(|key| (*key, key.1)));
            send_fetch(view, round, (traits, &header), &ranges, &forgotten);
            self.partitions.clone_from(&wanted);
        } else {
            send_acknowledge(round, traits.version, &header, &ranges);
        }
        let fetched = if is_fetch && !is_renew_ack { wanted } else { BTreeSet::new() };
        SessionCall { node, sent: view.now, is_fetch, is_last, acknowledged, fetched, terms }
    }
}

fn send_fetch(
    view: &mut View<'_>,
    round: &mut Round,
    (traits, header): (&ConsumerTraits, &SessionHeader<'_>),
    ranges: &BTreeMap<Key, Vec<VerdictRange>>,
    forgotten: &BTreeMap<Uuid, Vec<i32>>,
) {
    let batches = ranges.values().map(|ranges| {
        Vec::from_iter(ranges.iter().map(|(first, last, types)| {
            share_fetch::AcknowledgementBatch {
                first_offset: *first,
                last_offset: *last,
                acknowledge_types: Array::new(types),
            }
        }))
    });
    let batches: Vec<_> = batches.collect();
    let partitions = by_topic(ranges.keys().zip(&batches).map(|(key, batches)| {
        (*key, FetchPartition { partition_index: key.1, acknowledgement_batches: batches.into() })
    }));
    let topics =
        partitions.iter().map(|(id, it)| FetchTopic { topic_id: *id, partitions: it.into() });
    let forgotten =
        forgotten.iter().map(|(id, it)| ForgottenTopic { topic_id: *id, partitions: it.into() });
    let (topics, forgotten): (Vec<_>, Vec<_>) = (topics.collect(), forgotten.collect());
    // A request with renewals fetches nothing, and must have no limits.
    let limit = |value: i32| if header.is_renew_ack { 0 } else { value };
    let request = ShareFetchRequest {
        group_id: header.group_id,
        member_id: header.member_id,
        share_session_epoch: header.share_session_epoch,
        max_wait_ms: limit((view.prng.below(6) * view.model.pace()) as i32),
        min_bytes: limit(if view.prng.percent(80) { 1 } else { 2000 }),
        max_bytes: limit(traits.bytes_max),
        max_records: limit(traits.records_max),
        batch_size: limit(traits.records_max),
        share_acquire_mode: i8::from(traits.limits_records),
        is_renew_ack: header.is_renew_ack,
        topics: Array::new(&topics),
        forgotten_topics_data: Array::new(&forgotten),
    };
    round.send(traits.version, &request);
}

fn send_acknowledge(
    round: &mut Round,
    version: i16,
    header: &SessionHeader<'_>,
    ranges: &BTreeMap<Key, Vec<VerdictRange>>,
) {
    let batches = ranges.values().map(|ranges| {
        Vec::from_iter(ranges.iter().map(|(first, last, types)| {
            share_acknowledge::AcknowledgementBatch {
                first_offset: *first,
                last_offset: *last,
                acknowledge_types: Array::new(types),
            }
        }))
    });
    let batches: Vec<_> = batches.collect();
    let partitions = by_topic(ranges.keys().zip(&batches).map(|(key, batches)| {
        let acknowledgement_batches = batches.into();
        (*key, AcknowledgePartition { partition_index: key.1, acknowledgement_batches })
    }));
    let topics =
        partitions.iter().map(|(id, it)| AcknowledgeTopic { topic_id: *id, partitions: it.into() });
    let topics: Vec<_> = topics.collect();
    let request = ShareAcknowledgeRequest {
        group_id: header.group_id,
        member_id: header.member_id,
        share_session_epoch: header.share_session_epoch,
        is_renew_ack: header.is_renew_ack,
        topics: Array::new(&topics),
    };
    round.send(version, &request);
}
