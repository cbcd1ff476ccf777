//! Sends transaction markers to partition leaders on other brokers, and transaction verifications
//! to coordinators on other brokers. The items that one event loop iteration produces for a broker
//! are batched into one request.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::transactions::MarkerOutcome;
use super::{CoordinatorHost, Wait};
use crate::calls;
use crate::calls::broker::{RemoteSubject, Subjects};
use crate::coordinator::transaction::TransactionResponse;
use crate::partitions::Answer;
use crate::peers::Lane;
use crate::planted::{Bug, planted};
use crate::protocol::{CallResult, ErrorCode};
use crate::shard::cluster::Caller;
use crate::types::{Address, Instant, NodeId, Now, TopicPartition};

/// Timeout of a WriteTxnMarkers call. It is long because a marker waits for the high watermark,
/// which a dead follower can stall for `replica.lag.time.max.ms`.
const MARKER_TIMEOUT: Duration = Duration::from_secs(30);
const VERIFICATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of markers or verifications per request. Keeps a request below 8 MiB, even with
/// the longest transactional ids.
const SUBJECTS_MAX: usize = 100;
const PARTITIONS_MAX: usize = 10_000;

#[derive(Debug)]
pub(in crate::shard) struct RemoteItem {
    subject: RemoteSubject,
    topic: Arc<str>,
    partition: i32,
    /// The key of the [`Wait`] to which the result is delivered.
    wait: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::shard) struct Destination {
    broker: NodeId,
    is_marker: bool,
}

#[derive(Debug, Default)]
pub(in crate::shard) struct RemoteTransactions {
    queued: BTreeMap<Destination, Vec<RemoteItem>>,
    sent: BTreeMap<u64, (Destination, Address, Vec<RemoteItem>)>,
    next: u64,
    /// Items were queued since the last attempt to send.
    has_news: bool,
}

impl RemoteTransactions {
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
        let brokers = &caller.parts.image.brokers;
        let sent = self.sent.values();
        let lost = sent.filter(|(to, ..)| brokers.get(&to.broker).is_none_or(|it| it.is_fenced));
        let lost: Vec<Address> = lost.map(|(_, address, _)| address.clone()).collect();
        if !lost.is_empty() {
            caller.hang_up(|lane, to| {
                matches!(lane, Lane::Markers(_) | Lane::Verification(_)) && lost.contains(to)
            });
        }
        std::mem::take(&mut self.queued)
    }

    /// Sends the items to a broker over its idle connections, and queues the items that do not fit
    /// again. If the broker is fenced or unknown, sends nothing and returns all items as failed.
    pub(in crate::shard) fn send(
        &mut self,
        now: Now,
        to: Destination,
        mut items: Vec<RemoteItem>,
        caller: &mut Caller<'_>,
    ) -> Vec<RemoteItem> {
        let broker = caller.parts.image.brokers.get(&to.broker).filter(|it| !it.is_fenced);
        let Some(peer) = broker.and_then(|_| caller.broker_peer(to.broker)) else { return items };
        let kind = if to.is_marker { Lane::Markers } else { Lane::Verification };
        while !items.is_empty()
            && let Some(lane) = caller.free_lane(kind, &peer.address)
        {
            let (subjects, taken) = take_request(&mut items);
            let (call, timeout) = match to.is_marker {
                true => (calls::broker::write_markers(&subjects), MARKER_TIMEOUT),
                false => (calls::broker::add_partitions(&subjects), VERIFICATION_TIMEOUT),
            };
            self.next += 1;
            self.sent.insert(self.next, (to, peer.address.clone(), taken));
            caller.call_peer(now, lane, peer.clone(), call, timeout, self.next);
        }
        if !items.is_empty() {
            self.queued.entry(to).or_default().extend(items);
        }
        Vec::new()
    }

    /// Returns the items of a completed call, each with its error code if the response has one.
    pub(in crate::shard) fn answered(
        &mut self,
        token: u64,
        result: CallResult<'_>,
    ) -> Vec<(RemoteItem, Option<ErrorCode>)> {
        let (to, _, items) = self.sent.remove(&token).expect("each call is answered once");
        let read = if to.is_marker {
            calls::broker::marker_codes
        } else {
            calls::broker::verification_codes
        };
        let codes = result.map(read).unwrap_or_default();
        let code_of = |item: &RemoteItem| {
            ErrorCode::from_code(*codes.get(&(item.subject.key(), &item.topic, item.partition))?)
        };
        let codes: Vec<_> = items.iter().map(code_of).collect();
        items.into_iter().zip(codes).collect()
    }
}

/// Takes the items for one request out of `queued`.
fn take_request(queued: &mut Vec<RemoteItem>) -> (Subjects, Vec<RemoteItem>) {
    let mut subjects = Subjects::new();
    let taken = queued.extract_if(.., |item| {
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
    /// Queues a marker or verification (`subject`) concerning partition `about`, to be sent to the
    /// broker that leads partition `led`. Returns `false` if that leader is not another broker.
    pub(super) fn ask_remote(
        &mut self,
        led: TopicPartition,
        subject: RemoteSubject,
        about: TopicPartition,
        wait: u64,
    ) -> bool {
        let image = &self.parts.image;
        let leader = image.partition(led).map(|state| state.leader);
        let other =
            leader.filter(|it| self.parts.cluster.is_member && *it != self.parts.identity.node);
        let (Some(broker), Some(topic)) = (other, image.topic(about.topic)) else { return false };
        let destination =
            Destination { broker, is_marker: matches!(subject, RemoteSubject::Marker(_)) };
        let item = RemoteItem {
            subject,
            topic: Arc::clone(&topic.name),
            partition: about.partition.get(),
            wait,
        };
        self.coordinators.remote.queued.entry(destination).or_default().push(item);
        self.coordinators.remote.has_news = true;
        true
    }

    pub(in crate::shard) fn remote_item_answered(
        &mut self,
        now: Now,
        item: &RemoteItem,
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
            _ if planted(Bug::ForgetRemoteMarker) => MarkerOutcome::Written,
            _ => MarkerOutcome::Failed,
        };
        self.marker_answered(now, id, marker, outcome);
    }
}
