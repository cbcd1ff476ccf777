//! The client's side of a share session (KIP-932): the partitions that one leader knows of one
//! consumer, and the acknowledgements that travel with the next request.

use core::ops::Range;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::grouped;
use crate::protocol::messages::share_acknowledge::{
    self, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
};
use crate::protocol::messages::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest,
    ShareFetchResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::types::Uuid;

const OPENING_EPOCH: i32 = 0;
const CLOSING_EPOCH: i32 = -1;
/// The first version of ShareFetch with `share_acquire_mode` (KIP-1206).
const RECORD_LIMIT_VERSION: i16 = 2;
const RESPONSE_BYTES_MAX: i32 = 50 << 20;

/// A topic id and a partition index.
pub type SharedPartition = (Uuid, i32);

/// What a share consumer has done with a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AcknowledgeType {
    /// The offset has no record: it was compacted, or holds a transaction marker.
    Gap,
    Accept,
    /// The record is delivered again, unless it has reached its delivery limit.
    Release,
    /// The record is not delivered again, and goes to the group's dead letter topic if it has one.
    Reject,
}

impl AcknowledgeType {
    fn wire(self) -> &'static [i8] {
        match self {
            Self::Gap => &[0],
            Self::Accept => &[1],
            Self::Release => &[2],
            Self::Reject => &[3],
        }
    }
}

/// The acknowledgement of consecutive offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AcknowledgedRange {
    pub partition: SharedPartition,
    pub offsets: Range<i64>,
    pub kind: AcknowledgeType,
}

/// An acknowledgement with the leader's error code. After an error it may still have taken effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AcknowledgeOutcome {
    pub range: AcknowledgedRange,
    pub code: i16,
}

/// The limits of one ShareFetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareFetchLimits {
    pub wait: Duration,
    pub records_max: i32,
    /// If set, the leader splits a batch instead of exceeding `records_max`.
    pub is_exact: bool,
}

/// A consumer's session with one leader. At most one request may be in flight.
#[derive(Debug)]
pub struct ShareSession {
    group: String,
    member: String,
    /// The epoch of the next request.
    epoch: i32,
    /// The partitions that the leader has in the session.
    partitions: BTreeSet<SharedPartition>,
    unsent: Vec<AcknowledgedRange>,
    /// The acknowledgements of the request in flight.
    sent: Vec<AcknowledgedRange>,
}

impl ShareSession {
    pub fn new(group: &str, member: &str) -> Self {
        Self {
            group: group.to_owned(),
            member: member.to_owned(),
            epoch: OPENING_EPOCH,
            partitions: BTreeSet::new(),
            unsent: Vec::new(),
            sent: Vec::new(),
        }
    }

    pub fn is_open(&self) -> bool {
        self.epoch != OPENING_EPOCH
    }

    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Queues an acknowledgement. The offsets of a partition must ascend between two requests.
    pub fn acknowledge(&mut self, range: AcknowledgedRange) {
        match self.unsent.last_mut() {
            _ if range.offsets.is_empty() => {}
            Some(last)
                if (last.partition, last.kind) == (range.partition, range.kind)
                    && last.offsets.end == range.offsets.start =>
            {
                last.offsets.end = range.offsets.end;
            }
            _ => self.unsent.push(range),
        }
    }

    /// Drops the queued acknowledgements. Closing the session then releases their records.
    pub fn discard_unsent(&mut self) {
        self.unsent.clear();
    }

    /// Passes the next ShareFetch to `send`. It carries the queued acknowledgements, and the
    /// difference between `wanted` and the session's partitions.
    pub fn fetch<T>(
        &mut self,
        wanted: &BTreeSet<SharedPartition>,
        (limits, version): (ShareFetchLimits, i16),
        send: impl FnOnce(&ShareFetchRequest<'_>) -> T,
    ) -> T {
        let mut batches = self.take_batches(|offsets, acknowledge_types| AcknowledgementBatch {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            acknowledge_types,
        });
        for added in wanted.difference(&self.partitions) {
            batches.entry(*added).or_default();
        }
        // An acknowledgement adds its partition to the session, even one that is no longer wanted.
        self.partitions.extend(batches.keys());
        let forgotten = grouped(self.partitions.difference(wanted).map(|it| (it.0, it.1)));
        self.partitions.retain(|partition| wanted.contains(partition));
        let partitions = grouped(batches.iter().map(|(&(topic, partition_index), batches)| {
            let acknowledgement_batches = Array::new(batches);
            (topic, FetchPartition { partition_index, acknowledgement_batches })
        }));
        let topics: Vec<_> = partitions
            .iter()
            .map(|(id, partitions)| FetchTopic {
                topic_id: *id,
                partitions: Array::new(partitions),
            })
            .collect();
        let forgotten: Vec<_> = forgotten
            .iter()
            .map(|(id, indexes)| ForgottenTopic { topic_id: *id, partitions: Array::new(indexes) })
            .collect();
        send(&ShareFetchRequest {
            group_id: Some(&self.group),
            member_id: Some(&self.member),
            share_session_epoch: self.epoch,
            max_wait_ms: i32::try_from(limits.wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES_MAX,
            max_records: limits.records_max,
            batch_size: limits.records_max,
            share_acquire_mode: (limits.is_exact && version >= RECORD_LIMIT_VERSION).into(),
            is_renew_ack: false,
            topics: Array::new(&topics),
            forgotten_topics_data: Array::new(&forgotten),
        })
    }

    /// Passes a ShareAcknowledge with the queued acknowledgements to `send`. With `closes`, the
    /// leader ends the session and releases all other records of the consumer.
    pub fn acknowledge_only<T>(
        &mut self,
        closes: bool,
        send: impl FnOnce(&ShareAcknowledgeRequest<'_>) -> T,
    ) -> T {
        let batches = self.take_batches(|offsets, acknowledge_types| {
            share_acknowledge::AcknowledgementBatch {
                first_offset: offsets.start,
                last_offset: offsets.end - 1,
                acknowledge_types,
            }
        });
        let partitions = grouped(batches.iter().map(|(&(topic, partition_index), batches)| {
            let acknowledgement_batches = Array::new(batches);
            (topic, AcknowledgePartition { partition_index, acknowledgement_batches })
        }));
        let topics: Vec<_> = partitions
            .iter()
            .map(|(id, of)| AcknowledgeTopic { topic_id: *id, partitions: Array::new(of) })
            .collect();
        send(&ShareAcknowledgeRequest {
            group_id: Some(&self.group),
            member_id: Some(&self.member),
            share_session_epoch: if closes { CLOSING_EPOCH } else { self.epoch },
            is_renew_ack: false,
            topics: Array::new(&topics),
        })
    }

    /// Marks the queued acknowledgements as sent, and returns them by partition.
    fn take_batches<B>(
        &mut self,
        batch: impl Fn(&Range<i64>, Array<'static, i8>) -> B,
    ) -> BTreeMap<SharedPartition, Vec<B>> {
        self.sent = core::mem::take(&mut self.unsent);
        let sent = self.sent.iter();
        grouped(sent.map(|it| (it.partition, batch(&it.offsets, Array::new(it.kind.wire())))))
    }

    /// Handles a ShareFetch response without a top-level error.
    pub fn fetched(&mut self, response: &ShareFetchResponse<'_>) -> Vec<AcknowledgeOutcome> {
        self.answered(response.responses.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions
                .map(move |it| ((topic.topic_id, it.partition_index), it.acknowledge_error_code))
        }))
    }

    /// Handles a response without a top-level error, given the error code of each partition's
    /// acknowledgements. A partition that the response omits is not confirmed.
    pub fn answered(
        &mut self,
        codes: impl Iterator<Item = (SharedPartition, i16)>,
    ) -> Vec<AcknowledgeOutcome> {
        self.epoch = self.epoch % i32::MAX + 1;
        let mut by_partition = BTreeMap::new();
        by_partition.extend(codes);
        let outcome = |range: AcknowledgedRange| {
            let code = by_partition.get(&range.partition).copied();
            AcknowledgeOutcome { range, code: code.unwrap_or(ErrorCode::UnknownServerError.code()) }
        };
        self.sent.drain(..).map(outcome).collect()
    }

    /// Makes the next fetch open a new session, and fails all acknowledgements with `code`. They
    /// are not sent again: their records may have gone to another consumer, or return to this one.
    pub fn reset(&mut self, code: i16) -> Vec<AcknowledgeOutcome> {
        self.epoch = OPENING_EPOCH;
        self.partitions.clear();
        let ranges = self.sent.drain(..).chain(self.unsent.drain(..));
        ranges.map(|range| AcknowledgeOutcome { range, code }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::AcknowledgeType::{Accept, Release};
    use super::*;

    const TOPIC: Uuid = Uuid::from_bytes([1; 16]);

    /// Describes the next fetch: its epoch, its partitions with their acknowledgements, and the
    /// forgotten partitions.
    fn fetch(session: &mut ShareSession, wanted: &[i32]) -> String {
        let wanted = wanted.iter().map(|index| (TOPIC, *index)).collect();
        let limits = ShareFetchLimits { wait: Duration::ZERO, records_max: 1, is_exact: false };
        session.fetch(&wanted, (limits, 2), |request| {
            let mut text = format!("epoch {}", request.share_session_epoch);
            for partition in request.topics.iter().flat_map(|topic| topic.partitions) {
                text += &format!(" +{}", partition.partition_index);
                for it in partition.acknowledgement_batches {
                    let types: Vec<i8> = it.acknowledge_types.iter().collect();
                    text += &format!(" {}..={}{types:?}", it.first_offset, it.last_offset);
                }
            }
            let forgotten = request.forgotten_topics_data.iter().flat_map(|it| it.partitions);
            forgotten.fold(text, |text, index| format!("{text} -{index}"))
        })
    }

    fn acknowledge(session: &mut ShareSession, index: i32, offset: i64, kind: AcknowledgeType) {
        let (partition, offsets) = ((TOPIC, index), offset..offset + 1);
        session.acknowledge(AcknowledgedRange { partition, offsets, kind });
    }

    #[test]
    fn a_fetch_carries_only_acknowledgements_and_changes() {
        let mut session = ShareSession::new("g", "m");
        assert_eq!(fetch(&mut session, &[0, 1]), "epoch 0 +0 +1");
        session.answered([].into_iter());
        for (offset, kind) in [(3, Accept), (4, Accept), (5, Release), (7, Release)] {
            acknowledge(&mut session, 1, offset, kind);
        }
        acknowledge(&mut session, 0, 8, Release);
        let expected = "epoch 1 +0 8..=8[2] +1 3..=4[1] 5..=5[2] 7..=7[2] +2 -1";
        assert_eq!(fetch(&mut session, &[0, 2]), expected);
        let outcomes = session.answered([((TOPIC, 1), 0)].into_iter());
        assert_eq!(outcomes.iter().map(|it| it.code).collect::<Vec<_>>(), [0, 0, 0, -1]);
        assert_eq!(fetch(&mut session, &[0, 2]), "epoch 2");
    }

    #[test]
    fn a_new_session_names_all_partitions_and_acknowledges_nothing() {
        let mut session = ShareSession::new("g", "m");
        fetch(&mut session, &[0]);
        session.answered([].into_iter());
        acknowledge(&mut session, 0, 0, Accept);
        assert_eq!(session.reset(122).iter().map(|it| it.code).collect::<Vec<_>>(), [122]);
        assert_eq!(fetch(&mut session, &[0]), "epoch 0 +0");
    }
}
