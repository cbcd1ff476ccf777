//! Reads the offsets of many groups from the source's coordinators. Kafka 3.0 takes several groups
//! in one request, and earlier releases get pipelined requests.

use core::ops::RangeInclusive;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::{OffsetRound, OffsetWait, fail_group};
use crate::protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse,
};
use crate::protocol::{Array, Call, CallResult, ErrorCode};
use crate::types::Address;

/// Version 2 is the first that returns all offsets of a group.
const VERSIONS: RangeInclusive<i16> = 2..=8;
const BATCHED_FROM: i16 = 8;
/// A group counts as at least this many offsets in the next two limits.
const GROUP_ROWS_MIN: usize = 16;
const CALL_ROWS_MAX: usize = 2048;
/// The expected offsets in flight from one broker.
const BROKER_ROWS_MAX: usize = 8192;

#[derive(Clone, Copy, Debug)]
pub(super) struct SourceOffsetRow<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) metadata: &'a str,
    pub(super) error_code: i16,
}

pub(super) struct FetchedOffsets<'a, 'r> {
    pub(super) group: &'a Arc<str>,
    pub(super) rows: &'a mut dyn Iterator<Item = SourceOffsetRow<'r>>,
    /// If set, an offset that an open transaction may change has an error.
    pub(super) is_stable: bool,
}

/// The rows of a group's topics, whose types depend on the version.
macro_rules! rows {
    ($topics:expr) => {
        $topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |it| SourceOffsetRow {
                topic: topic.name,
                partition: it.partition_index,
                offset: it.committed_offset,
                metadata: it.metadata.unwrap_or_default(),
                error_code: it.error_code,
            })
        })
    };
}

#[derive(Debug)]
pub struct SentOffsetFetch {
    broker: Address,
    groups: BTreeSet<Arc<str>>,
    rows: usize,
    is_stable: bool,
}

#[derive(Debug, Default)]
struct CoordinatorQueue {
    /// The first response tells it.
    version: Option<i16>,
    /// Groups, each with its expected number of offsets.
    unread: VecDeque<(Arc<str>, usize)>,
    /// Groups with pending offsets, to be read again for the last committed ones.
    unstable: VecDeque<(Arc<str>, usize)>,
    rows_in_flight: usize,
}

impl CoordinatorQueue {
    fn next_call(&mut self, broker: &Address) -> Option<(Call, SentOffsetFetch)> {
        if self.rows_in_flight >= self.version.map_or(1, |_| BROKER_ROWS_MAX) {
            return None;
        }
        let is_stable = !self.unread.is_empty();
        let queue = if is_stable { &mut self.unread } else { &mut self.unstable };
        let rows_max = if self.version >= Some(BATCHED_FROM) { CALL_ROWS_MAX } else { 1 };
        let (mut groups, mut rows) = (BTreeSet::new(), 0);
        while rows < rows_max
            && let Some((group, expected)) = queue.pop_front()
        {
            rows += expected.max(GROUP_ROWS_MIN);
            groups.insert(group);
        }
        let batch = groups
            .iter()
            .map(|group_id| OffsetFetchRequestGroup { group_id, ..Default::default() });
        let batch = Vec::from_iter(batch);
        let request = OffsetFetchRequest {
            group_id: groups.first()?,
            topics: None,
            groups: Array::new(&batch),
            require_stable: is_stable,
        };
        let call = Call::new(self.version.map_or(VERSIONS, |it| it..=it), &request);
        self.rows_in_flight += rows;
        Some((call, SentOffsetFetch { broker: broker.clone(), groups, rows, is_stable }))
    }
}

#[derive(Debug, Default)]
pub(super) struct OffsetFetches {
    queues: BTreeMap<Address, CoordinatorQueue>,
}

impl OffsetFetches {
    pub(super) fn add(&mut self, broker: &Address, group: Arc<str>, expected_rows: usize) {
        self.queues.entry(broker.clone()).or_default().unread.push_back((group, expected_rows));
    }

    /// The brokers that have answered.
    pub(super) fn coordinators(&self) -> impl Iterator<Item = &Address> {
        self.queues.iter().filter(|(_, it)| it.version.is_some()).map(|(broker, _)| broker)
    }

    /// Afterwards, each broker with unread groups has a call in flight.
    pub(super) fn send(&mut self, round: &mut OffsetRound) {
        for (broker, queue) in &mut self.queues {
            while let Some((call, sent)) = queue.next_call(broker) {
                round.call(broker, call, OffsetWait::Offsets(sent));
            }
        }
    }

    /// Passes each group's offsets to `read`, which returns whether some of them are pending.
    pub(super) fn answered<'r>(
        &mut self,
        round: &mut OffsetRound,
        sent: SentOffsetFetch,
        result: CallResult<'r>,
        read: &mut dyn FnMut(&mut OffsetRound, FetchedOffsets<'_, 'r>) -> bool,
    ) {
        let SentOffsetFetch { broker, mut groups, rows, is_stable } = sent;
        let queue = self.queues.get_mut(&broker).expect("a queue lasts for its round");
        queue.rows_in_flight -= rows;
        let Some(response) = round.decoded::<OffsetFetchResponse<'_>>(result) else {
            queue.unread.clear();
            return queue.unstable.clear();
        };
        queue.version = result.ok().map(|it| it.version);
        let (is_batched, expected) = (queue.version >= Some(BATCHED_FROM), rows / groups.len());
        let mut take =
            |group: Option<Arc<str>>,
             code: i16,
             rows: &mut dyn Iterator<Item = SourceOffsetRow<'r>>| {
                let Some(group) = group else { return };
                if code != 0 && code != ErrorCode::GroupIdNotFound.code() {
                    fail_group(round, &group, code);
                } else if read(round, FetchedOffsets { group: &group, rows, is_stable }) {
                    queue.unstable.push_back((group, expected));
                }
            };
        if !is_batched {
            take(groups.pop_first(), response.error_code, &mut rows!(response.topics));
        }
        for group in response.groups {
            take(groups.take(group.group_id), group.error_code, &mut rows!(group.topics));
        }
        for group in groups {
            round.fail(format_args!(
                "the source has left out the offsets of group {}",
                group.escape_debug()
            ));
        }
    }
}
