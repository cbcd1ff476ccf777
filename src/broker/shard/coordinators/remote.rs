//! Sends transaction markers to partition leaders on other brokers, and transaction verifications
//! and calls for share state to coordinators on other brokers. The items that one event loop
//! iteration produces for a broker are batched into as few requests as their API allows.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::end_offsets::EndOffsetItem;
use super::transactions::MarkerOutcome;
use super::{CoordinatorHost, Wait};
use crate::calls;
use crate::calls::broker::{RemoteSubject, Subjects};
use crate::coordinator::share::{ShareCall, ShareFailure, ShareRequest, ShareResponse};
use crate::coordinator::transaction::TransactionResponse;
use crate::partitions::Answer;
use crate::peers::Lane;
use crate::planted::{Bug, planted};
use crate::protocol::{Call, CallFailure, CallResponse, CallResult, ErrorCode};
use crate::shard::cluster::Caller;
use crate::types::{Address, Instant, NodeId, Now, Offset, TopicPartition};

/// Timeout of a WriteTxnMarkers call. It is long because a marker waits for the high watermark,
/// which a dead follower can stall for `replica.lag.time.max.ms`.
const MARKER_TIMEOUT: Duration = Duration::from_secs(30);
const VERIFICATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of markers or verifications per request. Keeps a request below 8 MiB, even with
/// the longest transactional ids.
const SUBJECTS_MAX: usize = 100;
const PARTITIONS_MAX: usize = 10_000;

/// Longer than the default of `share.coordinator.write.timeout.ms`, so that a slow coordinator
/// responds itself.
const SHARE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of partitions and state batches in one request for share state. Keeps it below
/// 8 MiB.
const SHARE_ROWS_MAX: usize = 50_000;
/// Connections to one broker for share state. Kafka serves one request of each at a time.
const SHARE_LANES: u8 = 8;
/// Requests for share state that may be in flight on one connection. Each group needs a request
/// of its own.
const SHARE_CALLS_MAX: usize = 16;

const UNREACHABLE: ShareFailure = ShareFailure::constant(
    ErrorCode::CoordinatorNotAvailable,
    "The share coordinator has no broker, or its broker does not respond.",
);
/// The failure of an initialization that may still reach its coordinator. It is not repeated: if it
/// arrived after its repetition, it would reset a share partition that is in use by then. The group
/// tries again with a higher state epoch, which fences it.
pub(super) const UNCONFIRMED: ShareFailure = ShareFailure::constant(
    ErrorCode::CoordinatorNotAvailable,
    "The share coordinator has not confirmed the initialization.",
);

#[derive(Debug)]
pub(in crate::shard) enum RemoteItem {
    Transaction(TransactionItem),
    Share(ShareItem),
    EndOffset(EndOffsetItem),
}

#[derive(Debug)]
pub(in crate::shard) struct TransactionItem {
    subject: RemoteSubject,
    topic: Arc<str>,
    partition: i32,
    /// The key of the [`Wait`] to which the result is delivered.
    wait: u64,
}

/// At most one item of a share partition is queued or in flight.
#[derive(Debug)]
pub(in crate::shard) struct ShareItem {
    pub(super) request: ShareRequest,
    /// After this time the item fails instead of being sent.
    pub(super) until: Instant,
    pub(super) wait: u64,
}

impl RemoteItem {
    fn purpose(&self) -> CallPurpose {
        match self {
            Self::Transaction(TransactionItem { subject: RemoteSubject::Marker(_), .. }) => {
                CallPurpose::Markers
            }
            Self::Transaction(_) => CallPurpose::Verification,
            Self::Share(_) => CallPurpose::ShareState,
            Self::EndOffset(_) => CallPurpose::EndOffsets,
        }
    }

    fn share_request(&self) -> Option<&ShareRequest> {
        let Self::Share(item) = self else { return None };
        Some(&item.request)
    }

    /// The topic and the partition whose end offset is wanted.
    fn end_offset_of(&self) -> Option<(&str, TopicPartition)> {
        let Self::EndOffset(item) = self else { return None };
        Some((&item.topic, item.id))
    }
}

/// The other broker's result for an item.
#[derive(Debug)]
pub(in crate::shard) enum RemoteAnswer {
    Transaction(ErrorCode),
    Share(ShareResponse),
    EndOffset(Result<Offset, ErrorCode>),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum CallPurpose {
    Verification,
    Markers,
    ShareState,
    EndOffsets,
}

impl CallPurpose {
    fn lane(self, caller: &Caller<'_>, to: &Address) -> Option<Lane> {
        match self {
            // Neither call waits for replication, so they can share connections.
            Self::Verification | Self::EndOffsets => caller.free_lane(Lane::Verification, to),
            Self::Markers => caller.free_lane(Lane::Markers, to),
            Self::ShareState => {
                let lanes = (0..SHARE_LANES).map(Lane::ShareState);
                let least_busy = lanes.map(|lane| (caller.peers.pending(lane, to), lane)).min();
                least_busy.filter(|(calls, _)| *calls < SHARE_CALLS_MAX).map(|(_, lane)| lane)
            }
        }
    }

    /// Takes the items for one call out of `queued`, and returns them with the call and its timeout.
    fn take_call(self, queued: &mut Vec<RemoteItem>) -> (Vec<RemoteItem>, Call, Duration) {
        if self == Self::ShareState {
            let taken = take_share_request(queued);
            let requests: Vec<_> = taken.iter().filter_map(RemoteItem::share_request).collect();
            let call = calls::share_state::call(&requests);
            return (taken, call, SHARE_TIMEOUT);
        }
        if self == Self::EndOffsets {
            let taken: Vec<_> = queued.drain(..queued.len().min(PARTITIONS_MAX)).collect();
            let call = calls::end_offsets::call(taken.iter().filter_map(RemoteItem::end_offset_of));
            return (taken, call, VERIFICATION_TIMEOUT);
        }
        let (subjects, taken) = take_request(queued);
        match self {
            Self::Markers => (taken, calls::broker::write_markers(&subjects), MARKER_TIMEOUT),
            _ => (taken, calls::broker::add_partitions(&subjects), VERIFICATION_TIMEOUT),
        }
    }

    /// Returns the result for each of `items`, if the response has one.
    fn answers(
        self,
        items: &[RemoteItem],
        response: CallResponse<'_>,
    ) -> Vec<Option<RemoteAnswer>> {
        if let Some(first) = items.first().and_then(RemoteItem::share_request) {
            let api = calls::share_state::api_of(&first.call);
            let mut results = calls::share_state::results(api, response);
            let answer = |item: &RemoteItem| {
                results.remove(&item.share_request()?.key.partition).map(RemoteAnswer::Share)
            };
            return items.iter().map(answer).collect();
        }
        if self == Self::EndOffsets {
            let results = calls::end_offsets::results(response);
            let answers = items.iter().map(|item| {
                let (name, id) = item.end_offset_of()?;
                results.get(&(name, id.partition.get())).copied()
            });
            return answers.map(|answer| answer.map(RemoteAnswer::EndOffset)).collect();
        }
        let codes = match self {
            Self::Markers => calls::broker::marker_codes(response),
            _ => calls::broker::verification_codes(response),
        };
        let answer = |item: &RemoteItem| {
            let RemoteItem::Transaction(item) = item else { return None };
            let code = codes.get(&(item.subject.key(), &item.topic, item.partition))?;
            ErrorCode::from_code(*code).map(RemoteAnswer::Transaction)
        };
        items.iter().map(answer).collect()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::shard) struct Destination {
    broker: NodeId,
    purpose: CallPurpose,
}

#[derive(Debug, Default)]
pub(in crate::shard) struct RemoteCalls {
    queued: BTreeMap<Destination, Vec<RemoteItem>>,
    sent: BTreeMap<u64, (Destination, Address, Vec<RemoteItem>)>,
    next: u64,
    /// Items were queued since the last attempt to send.
    has_news: bool,
}

impl RemoteCalls {
    pub(super) fn push(&mut self, broker: NodeId, item: RemoteItem) {
        self.queued.entry(Destination { broker, purpose: item.purpose() }).or_default().push(item);
        self.has_news = true;
    }

    #[inline]
    pub(in crate::shard) fn is_idle(&self) -> bool {
        self.queued.is_empty() && self.sent.is_empty()
    }

    pub(in crate::shard) fn deadline(&self) -> Option<Instant> {
        self.has_news.then_some(Instant::new(0))
    }

    /// Takes the queued items for [`Self::send`]. Also closes the connections to fenced brokers, so
    /// that the calls in flight there fail and are retried at the new leaders without waiting for a
    /// timeout.
    pub(in crate::shard) fn take_queued(
        &mut self,
        caller: &mut Caller<'_>,
    ) -> BTreeMap<Destination, Vec<RemoteItem>> {
        self.has_news = false;
        let brokers = &caller.view.image.brokers;
        let sent = self.sent.values();
        let lost = sent.filter(|(to, ..)| brokers.get(&to.broker).is_none_or(|it| it.is_fenced));
        let lost: Vec<Address> = lost.map(|(_, address, _)| address.clone()).collect();
        if !lost.is_empty() {
            caller.hang_up(|lane, to| {
                matches!(lane, Lane::Markers(_) | Lane::Verification(_) | Lane::ShareState(_))
                    && lost.contains(to)
            });
        }
        std::mem::take(&mut self.queued)
    }

    /// Sends the items to a broker over its idle connections, and queues the items that do not fit
    /// again. Returns the items that have failed: those that have waited too long, or all of them if
    /// the broker is fenced or unknown.
    pub(in crate::shard) fn send(
        &mut self,
        now: Now,
        to: Destination,
        mut items: Vec<RemoteItem>,
        caller: &mut Caller<'_>,
    ) -> Vec<RemoteItem> {
        let broker = caller.view.image.brokers.get(&to.broker).filter(|it| !it.is_fenced);
        let Some(peer) = broker.and_then(|_| caller.broker_peer(to.broker)) else { return items };
        let is_expired = |item: &mut RemoteItem| matches!(item, RemoteItem::Share(it) if it.until <= now.instant);
        let expired = items.extract_if(.., is_expired).collect();
        while !items.is_empty()
            && let Some(lane) = to.purpose.lane(caller, &peer.address)
        {
            let (taken, call, timeout) = to.purpose.take_call(&mut items);
            self.next += 1;
            self.sent.insert(self.next, (to, peer.address.clone(), taken));
            caller.call_peer(now, lane, peer.clone(), call, timeout, self.next);
        }
        if !items.is_empty() {
            self.queued.entry(to).or_default().extend(items);
        }
        expired
    }

    /// Returns the items of a completed call, each with its result if the response has one.
    pub(in crate::shard) fn answered(
        &mut self,
        token: u64,
        result: CallResult<'_>,
    ) -> Vec<(RemoteItem, Option<RemoteAnswer>)> {
        let (to, _, items) = self.sent.remove(&token).expect("each call is answered once");
        let answers = match result {
            Ok(response) => to.purpose.answers(&items, response),
            Err(CallFailure::Closed | CallFailure::TimedOut)
                if items.iter().all(is_initialization) =>
            {
                items.iter().map(|_| Some(RemoteAnswer::Share(Err(UNCONFIRMED)))).collect()
            }
            Err(_) => Vec::new(),
        };
        let mut answers = answers.into_iter();
        items.into_iter().map(|item| (item, answers.next().flatten())).collect()
    }
}

fn is_initialization(item: &RemoteItem) -> bool {
    item.share_request().is_some_and(|it| matches!(it.call, ShareCall::Initialize { .. }))
}

/// Takes the oldest item out of `queued`, with the others of its group and API.
fn take_share_request(queued: &mut Vec<RemoteItem>) -> Vec<RemoteItem> {
    let (mut first, mut rows) = (None, 0);
    let taken = queued.extract_if(.., |item| {
        let Some(ShareRequest { key, call }) = item.share_request() else { return false };
        let api = calls::share_state::api_of(call);
        let first = first.get_or_insert_with(|| (api, Arc::clone(&key.group)));
        let fits = rows < SHARE_ROWS_MAX && first.0 == api && first.1 == key.group;
        if fits {
            rows += 1 + call.batches().len();
        }
        fits
    });
    taken.collect()
}

/// Takes the markers or verifications for one request out of `queued`.
fn take_request(queued: &mut Vec<RemoteItem>) -> (Subjects, Vec<RemoteItem>) {
    let mut subjects = Subjects::new();
    let taken = queued.extract_if(.., |item| {
        let RemoteItem::Transaction(item) = item else { return false };
        let key = item.subject.key();
        if subjects.len() == SUBJECTS_MAX && !subjects.contains_key(&key) {
            return false;
        }
        let (subject, topics) =
            subjects.entry(key).or_insert_with(|| (item.subject.clone(), BTreeMap::new()));
        if *subject != item.subject {
            return false;
        }
        let partitions = topics.entry(Arc::clone(&item.topic)).or_default();
        if let Err(place) = partitions.binary_search(&item.partition) {
            partitions.insert(place, item.partition);
        }
        true
    });
    let taken = taken.take(PARTITIONS_MAX).collect();
    (subjects, taken)
}

impl CoordinatorHost<'_> {
    /// Returns the leader of a partition, unless that is this broker. The id is -1 for a partition
    /// without a leader.
    pub(super) fn remote_leader(&self, id: TopicPartition) -> Option<NodeId> {
        let leader = self.view.image.partition(id)?.leader;
        (self.view.cluster.is_member && leader != self.view.identity.node).then_some(leader)
    }

    /// Queues a marker or verification (`subject`) concerning partition `about`, to be sent to the
    /// broker that leads partition `led`. Returns `false` if that leader is not another broker.
    pub(super) fn ask_remote(
        &mut self,
        led: TopicPartition,
        subject: RemoteSubject,
        about: TopicPartition,
        wait: u64,
    ) -> bool {
        let topic = self.view.image.topic(about.topic);
        let (Some(broker), Some(topic)) = (self.remote_leader(led), topic) else { return false };
        let (topic, partition) = (Arc::clone(&topic.name), about.partition.get());
        let item = TransactionItem { subject, topic, partition, wait };
        self.coordinators.remote.push(broker, RemoteItem::Transaction(item));
        true
    }

    pub(in crate::shard) fn remote_item_answered(
        &mut self,
        now: Now,
        item: &RemoteItem,
        answer: Option<RemoteAnswer>,
    ) {
        match (item, answer) {
            (RemoteItem::Transaction(item), Some(RemoteAnswer::Transaction(code))) => {
                self.transaction_item_answered(now, item, Some(code));
            }
            (RemoteItem::Transaction(item), _) => self.transaction_item_answered(now, item, None),
            (RemoteItem::EndOffset(item), answer) => {
                let result = match answer {
                    Some(RemoteAnswer::EndOffset(result)) => result,
                    _ => Err(ErrorCode::LeaderNotAvailable),
                };
                self.deliver(item.reply, Answer::EndOffset(result));
            }
            (RemoteItem::Share(item), answer) => {
                let response = match answer {
                    Some(RemoteAnswer::Share(response)) => response,
                    _ => Err(UNREACHABLE),
                };
                self.answered(now, item.wait, Answer::ShareState(Box::new(response)));
            }
        }
    }

    fn transaction_item_answered(
        &mut self,
        now: Now,
        item: &TransactionItem,
        code: Option<ErrorCode>,
    ) {
        if let RemoteSubject::Verification { producer, .. } = item.subject {
            let error = calls::broker::verification_error(code);
            let response =
                error.map_or(TransactionResponse::Granted(producer), TransactionResponse::Refused);
            return self.answered(now, item.wait, Answer::Transaction(Box::new(response)));
        }
        let Some(Wait::SentMarker(id, marker)) = self.coordinators.take_wait(item.wait) else {
            return;
        };
        let outcome = match code {
            Some(ErrorCode::None) => MarkerOutcome::Written,
            Some(ErrorCode::InvalidProducerEpoch) => MarkerOutcome::ProducerFenced,
            Some(ErrorCode::TransactionCoordinatorFenced) => MarkerOutcome::CoordinatorFenced,
            Some(ErrorCode::PolicyViolation) => MarkerOutcome::Mirrored,
            _ if planted(Bug::ForgetRemoteMarker) => MarkerOutcome::Written,
            _ => MarkerOutcome::Failed,
        };
        self.marker_answered(now, id, marker, outcome);
    }
}
