//! The connections to one broker of the source, and the partitions that wait for each.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::confirming::UnconfirmedFetch;
use super::fetching::LaneName;
use super::partition::CheckStep;
use super::{CopiedTopic, FetchClass};
use crate::types::{ConnectionId, Instant, NodeId, PartitionIndex, TopicPartition, Uuid};

pub(super) const WINDOW_BYTES_MIN: usize = 256 << 10;
pub(super) const WINDOW_BYTES_MAX: usize = 16 << 20;
/// The window shrinks after a slower response, so that a slow link does not meet the timeout.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(2);
/// A lane keeps its buffer and its part of the memory for this long after a full response.
const HUNGER_LASTS: Duration = Duration::from_secs(1);
const THROTTLE_MAX: Duration = Duration::from_secs(60);

/// A connection with at most one fetch in flight.
#[derive(Debug, Default)]
pub(super) struct FetchLane {
    /// Each partition with its `served`, so that a full response starves none.
    pub(super) members: BTreeSet<(u64, TopicPartition)>,
    pub(super) is_calling: bool,
    pub(super) not_before: Instant,
    /// The connection and the version of the last response.
    pub(super) peer: Option<(ConnectionId, i16)>,
    window_bytes: usize,
    pub(super) hungry_until: Instant,
    /// The number of held responses, and their bytes of records.
    pub(super) held: (usize, usize),
    /// The newest of them, while the lane asks about it instead of fetching.
    pub(super) unconfirmed: Option<UnconfirmedFetch>,
    pub(super) spare: Vec<u8>,
}

impl FetchLane {
    pub(super) fn window_bytes(&self) -> usize {
        self.window_bytes.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
    }

    /// Grows the window while the log waits for the source, and else lets it shrink.
    pub(super) fn adapt(&mut self, now: Instant, took: Duration, asked_bytes: usize, bytes: usize) {
        let (is_full, window) = (bytes >= asked_bytes / 4, self.window_bytes());
        if is_full {
            self.hungry_until = now.after(HUNGER_LASTS + took);
        }
        self.window_bytes = match is_full && self.held.0 == 0 {
            _ if took > RESPONSE_TIME_MAX => window / 2,
            true if took > RESPONSE_TIME_MAX / 4 => window + window / 4,
            true => window.max(bytes * 4),
            false => window - window / 8,
        };
    }

    pub(super) fn failed(&mut self) {
        (self.peer, self.window_bytes) = (None, 0);
    }
}

/// A fetch session (KIP-227), and the changes that its next request has to make.
#[derive(Debug, Default)]
pub(super) struct SourceSession {
    pub(super) id: i32,
    /// 0 if the next request lists all partitions, and replaces the session.
    pub(super) epoch: i32,
    pub(super) changed: BTreeSet<TopicPartition>,
    pub(super) forgotten: BTreeMap<(Arc<str>, PartitionIndex), Uuid>,
    /// Set if a partition has come back. The session would not report its offsets again.
    pub(super) is_spoiled: bool,
    /// When the last answered fetch was sent.
    pub(super) confirmed_at: Instant,
}

impl SourceSession {
    pub(super) fn join(&mut self, id: TopicPartition, topic: &CopiedTopic) {
        self.changed.insert(id);
        self.is_spoiled |= self.forgotten.contains_key(&(topic.name.clone(), id.partition));
    }

    pub(super) fn leave(&mut self, id: TopicPartition, topic: &CopiedTopic) {
        self.changed.remove(&id);
        self.forgotten.insert((topic.name.clone(), id.partition), topic.source_id);
    }

    pub(super) fn answered(&mut self, id: i32) {
        let goes_on = id != 0 && (self.epoch == 0 || id == self.id);
        (self.id, self.epoch) =
            (id, if goes_on { self.epoch.checked_add(1).unwrap_or(1) } else { 0 });
    }
}

#[derive(Debug, Default)]
pub(super) struct SourceBroker {
    /// The partitions in each `CheckStep`.
    pub(super) checks: [BTreeSet<TopicPartition>; 5],
    pub(super) is_checking: bool,
    /// The steps take turns.
    pub(super) last_step: usize,
    /// The partitions that are read again take turns too.
    pub(super) last_reread: Option<TopicPartition>,
    /// By `FetchClass`.
    pub(super) lanes: [FetchLane; 2],
    pub(super) session: SourceSession,
    pub(super) throttled_until: Instant,
}

/// The end of a pause that a response demands (KIP-219).
pub(super) fn throttle_end(now: Instant, throttle_time_ms: i32) -> Instant {
    now.after(Duration::from_millis(u64::try_from(throttle_time_ms).unwrap_or(0)).min(THROTTLE_MAX))
}

/// The brokers of the source that the copier talks to.
#[derive(Debug, Default)]
pub(super) struct SourceBrokers {
    pub(super) by_node: BTreeMap<NodeId, SourceBroker>,
}

impl SourceBrokers {
    pub(super) fn of(&mut self, node: NodeId) -> &mut SourceBroker {
        self.by_node.entry(node).or_default()
    }

    pub(super) fn lane(&mut self, (node, class): LaneName) -> &mut FetchLane {
        &mut self.of(node).lanes[class as usize]
    }

    pub(super) fn lanes(&self) -> impl Iterator<Item = (LaneName, &FetchLane)> {
        self.by_node.iter().flat_map(|(node, broker)| {
            [FetchClass::Live, FetchClass::CatchUp]
                .map(|it| ((*node, it), &broker.lanes[it as usize]))
        })
    }

    pub(super) fn unconfirmed(&self, (node, class): LaneName) -> &UnconfirmedFetch {
        self.by_node[&node].lanes[class as usize].unconfirmed.as_ref().expect("the lane has one")
    }

    pub(super) fn forget_unused(&mut self, now: Instant) {
        self.by_node.retain(|_, it| !it.is_forgettable(now));
    }
}

impl SourceBroker {
    /// Whether a partition waits for `step`, and may take it while `prover` has the turn to prove.
    pub(super) fn is_due(&self, step: CheckStep, prover: Option<TopicPartition>) -> bool {
        let waiting = &self.checks[step as usize];
        !waiting.is_empty()
            && (step != CheckStep::Prove || prover.is_none_or(|id| waiting.contains(&id)))
    }

    /// The one partition of the next fetch that reads again.
    pub(super) fn next_to_reread(
        &mut self,
        step: CheckStep,
        prover: Option<TopicPartition>,
    ) -> TopicPartition {
        let waiting = &self.checks[step as usize];
        let next = || waiting.iter().find(|id| Some(**id) > self.last_reread).or(waiting.first());
        let prover = prover.filter(|_| step == CheckStep::Prove);
        let id = prover.or_else(|| next().copied()).expect("the step is due");
        self.last_reread = Some(id);
        id
    }

    pub(super) fn throttle(&mut self, now: Instant, throttle_time_ms: i32) {
        self.throttled_until = self.throttled_until.max(throttle_end(now, throttle_time_ms));
    }

    /// An unused broker is remembered for a while, so that the next session replaces its last one.
    pub(super) fn is_forgettable(&self, now: Instant) -> bool {
        now.since(self.throttled_until) > THROTTLE_MAX
            && !self.is_checking
            && self.checks.iter().all(BTreeSet::is_empty)
            && self.lanes.iter().all(|it| it.members.is_empty() && !it.is_calling && it.held.0 == 0)
    }
}
