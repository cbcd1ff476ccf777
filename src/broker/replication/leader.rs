//! The leader's state for one partition in one leader epoch: follower positions, the ISR, and the
//! limit of the high watermark. Follows the rules of Kafka's `Partition` and `Replica`.

use core::time::Duration;

use smallvec::SmallVec;

use super::disk_quorum::{CommitLimits, FollowerDisk, QuorumFacts};
use super::{DiskCondition, FetchPosition, FollowerId};
use crate::metadata::{DiskQuorumChange, Image, PartitionState};
use crate::partition::{HandoverBar, LeaderTerms};
use crate::planted::{Bug, planted};
use crate::types::{BrokerEpoch, ConnectionId, Instant, LeaderEpoch, NodeId, Offset, ShardId};

/// Delay before a new ISR change is proposed after a rejection, so that the local metadata can
/// catch up with the controller's state.
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);
/// Delay before retrying a leadership handover that the controller did not support. The controller
/// may have been upgraded by then.
const HANDOVER_PAUSE: Duration = Duration::from_secs(60);
/// A follower counts as stuck after making no progress for this long.
const STUCK_AFTER: Duration = Duration::from_secs(1);
/// How long a leader on a slow disk refuses all appends for a handover, and the delay before its
/// next attempt.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(2);
const DRAIN_PAUSE: Duration = Duration::from_secs(10);
/// A slow replica never leaves fewer in-sync replicas behind.
const COPIES_MIN: usize = 2;
pub(super) const NO_LIMIT: Offset = Offset::new(i64::MAX);
const UNKNOWN_BROKER_EPOCH: BrokerEpoch = BrokerEpoch::new(-1);

/// Inputs to the leader's decisions, other than the followers' state.
#[derive(Clone, Copy, Debug)]
pub struct LeaderFacts<'a> {
    pub now: Instant,
    pub image: &'a Image,
    /// `replica.lag.time.max.ms`.
    pub lag_max: Duration,
    pub log_start: Offset,
    pub log_end: Offset,
    pub durable_end: Offset,
    pub high_watermark: Offset,
    /// The leader's log directory is full.
    pub lacks_space: bool,
}

/// The topic's settings.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaderPolicy {
    pub in_sync_min: usize,
    pub allows_unclean_election: bool,
    pub is_throttled: bool,
    /// `ack.durability=quorum`, unless the partition has to fall back to all disks.
    pub allows_disk_quorum: bool,
}

/// How a leader on a slow disk may hand over.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandoverMode {
    /// No controller could decide.
    Never,
    /// The partition has only appends with `acks=all`, which all successors have once acknowledged.
    AtOnce,
    /// The leader refuses appends, and waits until its successors have the whole log.
    Drained,
}

/// The shard and connection of a follower's fetch session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerWatcher {
    pub shard: ShardId,
    pub connection: ConnectionId,
}

#[derive(Debug, Default)]
struct FollowerProgress {
    id: FollowerId,
    /// ISR membership as committed by the controller.
    is_in_sync: bool,
    /// The end of the records on its disk. `None` until the follower's first fetch in this epoch.
    log_end: Option<Offset>,
    /// Beyond `log_end` while the follower fetches ahead of its disk.
    received: Offset,
    /// An offset that the follower had received at this time, and still lacks on its disk.
    unsynced: Option<(Instant, Offset)>,
    log_start: Offset,
    /// The last time at which the follower is known to have had the leader's entire log.
    caught_up_at: Option<Instant>,
    /// The time of the last fetch, and the leader's log end offset at that time.
    last_fetch: Option<(Instant, Offset)>,
    watcher: Option<FollowerWatcher>,
    lacks_space: bool,
    /// Since when the follower has refetched the same offset, for lack of space or out of sync.
    stuck_since: Option<Instant>,
    disk: DiskCondition,
}

impl FollowerProgress {
    fn is_stuck(&self, now: Instant) -> bool {
        self.stuck_since.is_some_and(|since| now.since(since) >= STUCK_AFTER)
    }

    fn is_caught_up(&self, facts: &LeaderFacts<'_>) -> bool {
        let is_recent = |at| facts.now.since(at) <= facts.lag_max;
        self.caught_up_at.is_some_and(is_recent)
            && self.unsynced.is_none_or(|(at, _)| is_recent(at))
    }

    /// Whether the follower may join the ISR (KIP-841, KIP-903). The broker epoch of its fetch must
    /// be the registered one. A fetch with an older epoch was sent before a restart, in which the
    /// follower may have lost records.
    fn is_eligible(&self, image: &Image) -> bool {
        image.brokers.get(&self.id.node).is_some_and(|broker| {
            !broker.is_fenced && !broker.is_shutting_down && broker.epoch == self.id.broker_epoch
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ProposalStage {
    Unsent,
    Sent,
    /// The controller has a newer partition state, which may or may not result from this proposal.
    /// The next metadata image decides.
    AwaitsImage,
}

/// A change of the in-sync replicas that the controller has not confirmed.
#[derive(Debug)]
pub(super) struct InSyncProposal {
    /// The proposed ISR. It includes the leader, unless the leader is handing over.
    pub(super) members: Vec<FollowerId>,
    /// Set if the leader gives up its leadership and asks the controller to elect one of `members`.
    pub(super) is_handover: bool,
    pub(super) disk_quorum: DiskQuorumChange,
    pub(super) stage: ProposalStage,
}

impl InSyncProposal {
    fn handover(members: Vec<FollowerId>) -> Self {
        let (disk_quorum, stage) = (DiskQuorumChange::Keep, ProposalStage::Unsent);
        Self { members, is_handover: true, disk_quorum, stage }
    }
}

#[derive(Debug)]
pub struct Leadership {
    node: NodeId,
    pub epoch: LeaderEpoch,
    pub policy: LeaderPolicy,
    pub(super) partition_epoch: i32,
    pub(super) proposal: Option<InSyncProposal>,
    epoch_start: Offset,
    elected_at: Instant,
    followers: SmallVec<FollowerProgress, 2>,
    /// The members that the controller has stored.
    disk_quorum: Vec<NodeId>,
    /// The first replica, which preferred elections choose while it is in sync.
    preferred: Option<NodeId>,
    proposes_from: Instant,
    hands_over_from: Instant,
    is_stranded: bool,
    /// The controller has elected a successor, which the image does not show yet.
    pub is_replaced: bool,
    disk: DiskCondition,
    /// The appends that are refused for a handover from a slow disk, and when that began.
    drain: Option<(HandoverBar, Instant)>,
    /// Set once the broker stops: the offset that its followers have to reach.
    leaving_end: Option<Offset>,
}

impl Leadership {
    /// Creates the state for a new leader epoch. Follower positions from earlier epochs are not
    /// reused, because there may have been another leader in between.
    pub fn new(now: Instant, state: &PartitionState, log_end: Offset) -> Self {
        let mut leadership = Self {
            node: state.leader,
            epoch: state.leader_epoch,
            policy: LeaderPolicy::default(),
            partition_epoch: i32::MIN,
            proposal: None,
            epoch_start: log_end,
            elected_at: now,
            followers: SmallVec::new(),
            disk_quorum: Vec::new(),
            preferred: None,
            proposes_from: now,
            hands_over_from: now,
            is_stranded: false,
            is_replaced: false,
            disk: DiskCondition::Sound,
            drain: None,
            leaving_end: None,
        };
        leadership.update(now, state);
        if planted(Bug::AssumeFollowersCaughtUp) {
            leadership.followers.iter_mut().for_each(|it| it.log_end = Some(log_end));
        }
        leadership
    }

    /// Applies a partition state from the metadata image, within the same leader epoch. Returns
    /// `false` if the state is not new, for example because an AlterPartition response delivered it
    /// first.
    pub fn update(&mut self, now: Instant, state: &PartitionState) -> bool {
        if state.partition_epoch < self.partition_epoch {
            return false;
        }
        self.preferred = state.replicas.first().copied();
        self.followers.retain(|it| state.replicas.contains(&it.id.node));
        for &node in &state.replicas {
            if node != self.node && !self.has_follower(node) {
                let id = FollowerId { node, broker_epoch: UNKNOWN_BROKER_EPOCH };
                self.followers.push(FollowerProgress { id, ..FollowerProgress::default() });
            }
        }
        let is_new = state.partition_epoch > self.partition_epoch;
        if is_new {
            self.commit(now, state.partition_epoch, &state.in_sync_replicas, &state.disk_quorum);
        }
        is_new
    }

    pub(super) fn commit(
        &mut self,
        now: Instant,
        partition_epoch: i32,
        in_sync: &[NodeId],
        disk_quorum: &[NodeId],
    ) {
        disk_quorum.clone_into(&mut self.disk_quorum);
        (self.partition_epoch, self.proposal, self.drain) = (partition_epoch, None, None);
        for follower in &mut self.followers {
            let is_in_sync = in_sync.contains(&follower.id.node);
            if std::mem::replace(&mut follower.is_in_sync, is_in_sync) != is_in_sync {
                (follower.caught_up_at, follower.last_fetch) = (is_in_sync.then_some(now), None);
            }
        }
    }

    /// Drops a proposal that the controller has rejected.
    pub(super) fn withdraw(&mut self, now: Instant) {
        (self.proposal, self.proposes_from) = (None, now.after(REFUSAL_PAUSE));
        self.abandon_drain(now);
    }

    /// Drops a handover proposal that the controller does not support.
    pub(super) fn withdraw_handover(&mut self, now: Instant) {
        (self.proposal, self.hands_over_from) = (None, now.after(HANDOVER_PAUSE));
        self.drain = None;
    }

    /// Strands the leader for good if `epoch` is later than its own. Returns whether it is replaced.
    pub fn replace_in(&mut self, epoch: LeaderEpoch) -> bool {
        self.is_replaced |= epoch > self.epoch;
        self.is_replaced
    }

    pub fn has_proposal(&self) -> bool {
        self.proposal.is_some()
    }

    pub fn has_follower(&self, node: NodeId) -> bool {
        self.followers.iter().any(|it| it.id.node == node)
    }

    /// Refuses `acks=1` from now on, since the broker stops. Such records lie before `end`.
    pub fn begin_leaving(&mut self, end: Offset) {
        self.leaving_end.get_or_insert(end);
    }

    /// Whether each in-sync follower has the records from before [`Self::begin_leaving`], or has no
    /// room for them.
    pub fn may_leave(&self) -> bool {
        let mut in_sync = self.followers.iter().filter(|it| it.is_in_sync && !it.lacks_space);
        in_sync.all(|it| Some(it.log_end.unwrap_or_default()) >= self.leaving_end)
    }

    pub fn is_in_sync(&self, node: NodeId) -> bool {
        self.followers.iter().any(|it| it.id.node == node && it.is_in_sync)
    }

    /// Whether the high watermark waits for a follower, which therefore must not be throttled.
    pub fn depends_on(&self, facts: &LeaderFacts<'_>, node: NodeId) -> bool {
        self.followers.iter().any(|it| it.id.node == node && self.waits_for(facts, it))
    }

    /// Whether the high watermark waits for `follower`. It waits for:
    /// - every ISR member, even if the member's removal is pending;
    /// - every follower whose addition to the ISR is pending;
    /// - every caught-up follower that is eligible for the ISR. Such a follower must reach the high
    ///   watermark to join, and might never do so if the high watermark kept moving ahead.
    fn waits_for(&self, facts: &LeaderFacts<'_>, follower: &FollowerProgress) -> bool {
        match (follower.is_in_sync, self.is_proposed(follower.id.node)) {
            (true, false) => self.proposal.is_none() || !planted(Bug::ShrinkBeforeController),
            (true, true) => true,
            (false, true) => !planted(Bug::HighWatermarkIgnoresJoiner),
            (false, false) => {
                !follower.lacks_space
                    && !self.keeps_out(follower.disk, facts.lacks_space)
                    && follower.is_caught_up(facts)
                    && follower.is_eligible(facts.image)
            }
        }
    }

    fn is_proposed(&self, node: NodeId) -> bool {
        self.proposal.iter().flat_map(|it| &it.members).any(|member| member.node == node)
    }

    pub fn in_sync_count(&self) -> usize {
        1 + self.followers.iter().filter(|it| it.is_in_sync).count()
    }

    /// `min.insync.replicas`, capped at the number of replicas.
    pub fn in_sync_min(&self) -> usize {
        self.policy.in_sync_min.min(1 + self.followers.len())
    }

    pub fn terms(&self) -> LeaderTerms {
        let (count, has_followers) = (self.in_sync_count(), !self.followers.is_empty());
        let leaving_bar =
            self.leaving_end.filter(|_| count > 1).map(|_| HandoverBar::LeaderOnlyAppends);
        LeaderTerms {
            epoch_start: self.epoch_start,
            elected_at: self.elected_at,
            lacks_in_sync: count < self.in_sync_min() && !planted(Bug::AdvanceBelowMinInSync),
            needs_session: count == 1 && has_followers && self.policy.allows_unclean_election,
            is_stranded: self.is_stranded || self.is_replaced,
            handover: self.drain.map(|(bar, _)| bar).or(leaving_bar),
            quorum_end: None,
        }
    }

    /// Updates whether the leader is stranded: it must stop serving because another leader may have
    /// been elected. Returns `true` if it has just become stranded.
    ///
    /// `fetched_since` is `None` while the broker's session with the controller is valid. Otherwise
    /// the leader keeps serving only if every ISR follower has fetched at or after that time. A
    /// follower that stops fetching may be the new leader. Followers proposed for the ISR must have
    /// fetched too, because the controller may have admitted them and its response may have been
    /// lost.
    pub fn check_contact(&mut self, fetched_since: Option<Instant>) -> bool {
        let terms = self.terms();
        self.is_stranded = fetched_since.is_some_and(|since| {
            let mut in_sync =
                self.followers.iter().filter(|it| it.is_in_sync || self.is_proposed(it.id.node));
            terms.lacks_in_sync
                || terms.needs_session
                || in_sync.any(|it| it.last_fetch.is_none_or(|(at, _)| at < since))
        });
        self.is_stranded && !terms.is_stranded
    }

    /// The terms for the store, and the offset up to which the high watermark may follow the leader's disk.
    pub fn replicated(&self, facts: &LeaderFacts<'_>) -> (LeaderTerms, Offset) {
        let terms = self.terms();
        if terms.lacks_in_sync {
            return (terms, facts.high_watermark);
        }
        let followers = self.disks_of(|it| self.waits_for(facts, it));
        let mut limits = CommitLimits::of_members(&followers, self.node, &self.disk_quorum);
        if self.disk_quorum.is_empty() {
            return (terms, limits.with_leader);
        }
        let wanted = self.quorum_facts().wanted(self.in_sync_count());
        limits = limits.and(self.limits_after(wanted, &followers));
        if let Some(proposal) = &self.proposal {
            let in_sync = Vec::from_iter(proposal.members.iter().map(|it| it.node));
            let members = proposal.disk_quorum.applied(&self.disk_quorum, &in_sync);
            let proposed = self.disks_of(|it| in_sync.contains(&it.id.node));
            limits = limits.and(CommitLimits::of_members(&proposed, self.node, &members));
        }
        (LeaderTerms { quorum_end: Some(limits.without_leader), ..terms }, limits.with_leader)
    }

    /// The follower that limits [`Self::replicated`].
    pub fn slowest_follower(&self, facts: &LeaderFacts<'_>) -> Option<NodeId> {
        let awaited = self.followers.iter().filter(|it| self.waits_for(facts, it));
        awaited.min_by_key(|it| it.received).map(|it| it.id.node)
    }

    fn disks_of(
        &self,
        is_awaited: impl Fn(&FollowerProgress) -> bool,
    ) -> SmallVec<FollowerDisk, 4> {
        let disk = |it: &FollowerProgress| FollowerDisk {
            node: it.id.node,
            is_in_sync: it.is_in_sync,
            received: it.received.max(it.log_end.unwrap_or_default()),
            durable: it.log_end.unwrap_or_default(),
        };
        self.followers.iter().filter(|it| is_awaited(it)).map(disk).collect()
    }

    fn quorum_facts(&self) -> QuorumFacts {
        let others = || self.followers.iter().filter(|it| self.disk_quorum.contains(&it.id.node));
        let is_stuck = |it: &FollowerProgress| it.last_fetch.is_some_and(|(at, _)| it.is_stuck(at));
        QuorumFacts {
            is_allowed: self.policy.allows_disk_quorum,
            replicas: 1 + self.followers.len(),
            in_sync_min: self.in_sync_min(),
            are_members_useful: 2 * others().count() >= self.disk_quorum.len()
                && !others().any(is_stuck),
        }
    }

    /// The limits once `change` is made with the leader and `followers` in sync.
    fn limits_after(&self, change: DiskQuorumChange, followers: &[FollowerDisk]) -> CommitLimits {
        match change {
            DiskQuorumChange::Close => CommitLimits::of_all(followers),
            DiskQuorumChange::Keep => {
                CommitLimits::of_members(followers, self.node, &self.disk_quorum)
            }
            DiskQuorumChange::Open => {
                CommitLimits::of_quorum(followers, self.node, self.quorum_facts().disks(), |_| true)
            }
        }
    }

    /// The change of the disk quorum that may be proposed with these followers in sync.
    fn safe_change(&self, facts: &LeaderFacts<'_>, followers: &[FollowerDisk]) -> DiskQuorumChange {
        let wanted = self.quorum_facts().wanted(1 + followers.len());
        // An earlier leader may have committed all that this one began with.
        let committed = facts.high_watermark.max(self.epoch_start);
        let is_safe = self.disk_quorum.is_empty()
            || self.limits_after(wanted, followers).cover(committed, facts.durable_end)
            || planted(Bug::CloseDiskQuorumEarly);
        if is_safe { wanted } else { DiskQuorumChange::Keep }
    }

    /// Whether the stored disk quorum is not the wanted one.
    pub fn wants_other_disk_quorum(&self) -> bool {
        if self.disk_quorum.is_empty() && !self.policy.allows_disk_quorum {
            return false;
        }
        let (members, count) = (&self.disk_quorum, self.in_sync_count());
        match self.quorum_facts().wanted(count) {
            DiskQuorumChange::Close => !members.is_empty(),
            DiskQuorumChange::Keep => false,
            DiskQuorumChange::Open => {
                members.len() != count
                    || !members.iter().all(|it| *it == self.node || self.is_in_sync(*it))
            }
        }
    }

    /// Proposes the wanted disk quorum once the disks allow it. Call after each input. Returns an
    /// offset if it has to be called again when the leader's disk has reached that.
    pub fn review_disk_quorum(&mut self, facts: &LeaderFacts<'_>) -> Option<Offset> {
        // Commits may wait for the end of an open one, so that is proposed without a pause.
        let is_paused = self.disk_quorum.is_empty() && facts.now < self.proposes_from;
        if self.proposal.is_some() || is_paused || !self.wants_other_disk_quorum() {
            return None;
        }
        if self.safe_change(facts, &self.disks_of(|it| it.is_in_sync)) != DiskQuorumChange::Keep {
            self.propose(facts, |it| it.is_in_sync);
            return None;
        }
        Some(facts.high_watermark.max(self.epoch_start)).filter(|end| *end > facts.durable_end)
    }

    /// Returns the start of this epoch, if the follower has records of an earlier epoch after it.
    /// The log cannot show that once it has deleted the epoch's first records.
    pub fn divergence(&self, position: &FetchPosition) -> Option<Offset> {
        let is_earlier = (LeaderEpoch::new(0)..self.epoch).contains(&position.last_epoch);
        (is_earlier && position.offset > self.epoch_start).then_some(self.epoch_start)
    }

    /// Records a follower's fetch. The position must lie within the leader's log.
    pub fn fetched(&mut self, facts: &LeaderFacts<'_>, id: FollowerId, position: &FetchPosition) {
        let Some(follower) = self.followers.iter_mut().find(|it| it.id.node == id.node) else {
            return;
        };
        let (received, offset) = (position.offset, position.durable_end());
        if std::mem::replace(&mut follower.id, id) != id {
            (follower.last_fetch, follower.unsynced) = (None, None);
            follower.caught_up_at.take_if(|_| !follower.is_in_sync);
        } else if follower.is_in_sync
            && (Some(offset) < follower.log_end || received < follower.received)
        {
            // An in-sync follower's offset never goes back, so this is a late request from an
            // earlier connection. Ignore it.
            return;
        }
        let is_stuck = (position.lacks_space || !follower.is_in_sync)
            && follower.log_end == Some(offset)
            && offset < facts.log_end;
        follower.stuck_since = is_stuck.then(|| follower.stuck_since.unwrap_or(facts.now));
        follower.lacks_space = position.lacks_space;
        (follower.log_end, follower.log_start) = (Some(offset), position.log_start);
        follower.received = received;
        let unsynced =
            follower.unsynced.filter(|(_, end)| (offset.plus(1)..=received).contains(end));
        follower.unsynced = unsynced.or((offset < received).then_some((facts.now, received)));
        let fetches =
            [follower.last_fetch.replace((facts.now, facts.log_end)), follower.last_fetch];
        let reached = fetches.into_iter().flatten().filter(|(_, end)| received >= *end);
        follower.caught_up_at = follower.caught_up_at.max(reached.map(|(at, _)| at).max());
        let has_committed = offset >= facts.high_watermark.max(self.epoch_start)
            || planted(Bug::JoinBelowHighWatermark);
        let may_join = !follower.is_in_sync && has_committed && follower.is_eligible(facts.image);
        let disk = follower.disk;
        let may_join = may_join && !self.keeps_out(disk, facts.lacks_space);
        // A full follower in the ISR would block acks=all writes. Admit it only if it has the whole
        // log and those writes fail anyway, because the leader is full or the ISR is too small.
        let is_welcome = !position.lacks_space
            || offset >= facts.log_end
                && (facts.lacks_space || self.in_sync_count() < self.in_sync_min());
        // A follower with an older log start offset would bring deleted records back if elected.
        // The check also excludes a log that ends at the leader's start with uncommitted records.
        let has_deleted = position.log_start >= facts.log_start;
        if may_join && is_welcome && has_deleted && facts.now >= self.proposes_from {
            self.propose(facts, |it| it.is_in_sync || it.id == id);
        }
        self.drop_full_followers(facts);
        if self.drain.is_some() {
            self.propose_successors(facts, facts.log_end);
        }
    }

    /// The number of in-sync replicas that must remain if a replica on `disk` gives way. A hung
    /// replica stores nothing, so it leaves as a fenced one does.
    fn copies_needed(&self, disk: DiskCondition) -> usize {
        match disk == DiskCondition::Hung || planted(Bug::GiveWayBelowMinimum) {
            true => 1,
            false => self.policy.in_sync_min.max(COPIES_MIN),
        }
    }

    /// Whether a follower on `disk` may not join the ISR, since enough better replicas are in it.
    fn keeps_out(&self, disk: DiskCondition, is_full: bool) -> bool {
        let in_sync = self.followers.iter().filter(|it| it.is_in_sync && !it.lacks_space);
        let better = in_sync
            .map(|it| it.disk)
            .chain((!is_full).then_some(self.disk))
            .filter(|it| !it.gives_way());
        disk == DiskCondition::Hung
            || disk.gives_way() && better.count() >= self.copies_needed(disk)
    }

    /// The in-sync followers to which a replica on `disk` may give way.
    fn successors(
        &self,
        image: &Image,
        disk: DiskCondition,
    ) -> impl Iterator<Item = &FollowerProgress> + Clone {
        self.followers.iter().filter(move |it| {
            it.is_in_sync && !it.lacks_space && it.disk.may_replace(disk) && it.is_eligible(image)
        })
    }

    /// Sets the conditions of the replicas' disks, and lets the slow ones give way. Call repeatedly
    /// while a disk is slow. Returns whether a handover has begun.
    pub fn review_disks(
        &mut self,
        facts: &LeaderFacts<'_>,
        mode: HandoverMode,
        disk_of: impl Fn(NodeId) -> DiskCondition,
    ) -> bool {
        self.disk = disk_of(self.node);
        self.followers.iter_mut().for_each(|it| it.disk = disk_of(it.id.node));
        self.review_drain(facts.now);
        if self.proposal.is_some() || self.drain.is_some() || facts.now < self.proposes_from {
            return false;
        }
        let hands_over = self.disk.gives_way()
            && mode != HandoverMode::Never
            && facts.now >= self.hands_over_from
            && self.successors(facts.image, self.disk).count() >= self.copies_needed(self.disk);
        if !hands_over {
            self.drop_slow_followers(facts);
        } else if mode == HandoverMode::AtOnce || planted(Bug::HandOverBeforeSuccessor) {
            self.propose_successors(facts, facts.high_watermark);
        } else {
            self.drain = Some((HandoverBar::AllAppends, facts.now));
            self.propose_successors(facts, facts.log_end);
        }
        hands_over
    }

    /// Whether a handover from a hung disk has failed, although a follower could lead. Only fencing
    /// the broker frees the partition then.
    pub fn is_trapped(&self, now: Instant) -> bool {
        self.disk == DiskCondition::Hung
            && now < self.hands_over_from
            && self.followers.iter().any(|it| it.is_in_sync && it.disk != DiskCondition::Hung)
    }

    /// Whether a handover may have elected `node`, which then has all records of `acks=1`: either
    /// the partition has been drained, or it `takes_none` of them.
    pub fn has_yielded_to(&self, node: NodeId, takes_none: bool) -> bool {
        let is_handover = self.proposal.as_ref().is_some_and(|it| it.is_handover);
        is_handover && self.is_proposed(node) && (self.drain.is_some() || takes_none)
    }

    fn review_drain(&mut self, now: Instant) {
        let Some((bar, since)) = &mut self.drain else { return };
        if now.since(*since) < DRAIN_TIME_MAX && self.disk.gives_way() {
            return;
        }
        match self.proposal.as_ref().filter(|it| it.is_handover).map(|it| it.stage) {
            None => self.abandon_drain(now),
            Some(ProposalStage::AwaitsImage) => *bar = HandoverBar::AllAppends,
            // The controller is silent, and may have elected a successor. Appends with `acks=all`
            // are safe in any election.
            Some(_) => *bar = HandoverBar::LeaderOnlyAppends,
        }
    }

    fn abandon_drain(&mut self, now: Instant) {
        if self.drain.take().is_some() {
            self.hands_over_from = now.after(DRAIN_PAUSE);
        }
    }

    /// Proposes a handover from a slow disk, if all successors have reached `end`.
    #[cold]
    fn propose_successors(&mut self, facts: &LeaderFacts<'_>, end: Offset) {
        let successors = || self.successors(facts.image, self.disk);
        if self.proposal.is_none()
            && successors().count() >= self.copies_needed(self.disk)
            && successors().all(|it| it.log_end >= Some(end))
        {
            self.proposal = Some(InSyncProposal::handover(successors().map(|it| it.id).collect()));
        }
    }

    fn drop_slow_followers(&mut self, facts: &LeaderFacts<'_>) {
        let in_sync = self.followers.iter().filter(|it| it.is_in_sync);
        let Some(worst) = in_sync.map(|it| it.disk).max().filter(|it| it.gives_way()) else {
            return;
        };
        let own = usize::from(self.disk.may_replace(worst) && !facts.lacks_space);
        if own + self.successors(facts.image, worst).count() >= self.copies_needed(worst) {
            self.propose(facts, |it| it.is_in_sync && it.disk < worst);
        }
    }

    /// Proposes to remove followers with full disks from the ISR, if enough replicas remain. If the
    /// preferred replica is full and makes no progress, it is removed even if too few remain;
    /// otherwise a preferred election would make it the leader again.
    fn drop_full_followers(&mut self, facts: &LeaderFacts<'_>) {
        let in_sync = || self.followers.iter().filter(|it| it.is_in_sync);
        let full = in_sync().filter(|it| it.lacks_space).count();
        if full == 0 || facts.lacks_space || facts.now < self.proposes_from {
            return;
        }
        let is_stuck = |it: &&FollowerProgress| it.lacks_space && it.is_stuck(facts.now);
        let stuck =
            in_sync().filter(is_stuck).map(|it| it.id.node).find(|it| Some(*it) == self.preferred);
        if self.in_sync_count() - full >= self.in_sync_min() {
            self.propose(facts, |it| it.is_in_sync && !it.lacks_space);
        } else if let Some(stuck) = stuck {
            self.propose(facts, |it| it.is_in_sync && it.id.node != stuck);
        }
    }

    /// Proposes to hand leadership to one of the ISR followers that have disk space, once all of
    /// them have reached `awaited_end`. Requires `min.insync.replicas` such followers, or just one
    /// if `serves_leader_only` is set because producers use acks=0 or acks=1. Returns whether a
    /// proposal was made.
    pub fn hand_over(
        &mut self,
        facts: &LeaderFacts<'_>,
        awaited_end: Offset,
        serves_leader_only: bool,
    ) -> bool {
        let successors = self.followers.iter().filter(|it| it.is_in_sync && !it.lacks_space);
        let needed = if serves_leader_only { 1 } else { self.in_sync_min().max(1) };
        let is_due = self.proposal.is_none()
            && facts.now >= self.proposes_from.max(self.hands_over_from)
            && successors.clone().count() >= needed
            && successors
                .clone()
                .all(|it| it.log_end >= Some(awaited_end) && it.is_eligible(facts.image));
        if is_due {
            self.proposal = Some(InSyncProposal::handover(successors.map(|it| it.id).collect()));
        }
        is_due
    }

    /// Proposes to remove lagging followers from the ISR. A follower at the log end offset counts
    /// as caught up until `next_check`. It would otherwise seem to lag on an idle partition, whose
    /// fetches are not recorded.
    pub fn check_lag(&mut self, facts: &LeaderFacts<'_>, next_check: Instant) {
        for follower in self.followers.iter_mut().filter(|it| it.is_in_sync) {
            if follower.log_end == Some(facts.log_end) {
                follower.caught_up_at = Some(next_check);
            }
        }
        let lags = self.followers.iter().any(|it| it.is_in_sync && !it.is_caught_up(facts));
        if lags && !planted(Bug::NeverShrink) {
            self.propose(facts, |it| it.is_in_sync && it.is_caught_up(facts));
        }
        self.drop_full_followers(facts);
    }

    /// Proposes the unchanged ISR if the controller waits for this leader to begin: to end the
    /// recovery after an unclean election (KIP-704), or to remove the predecessor's replica.
    pub fn report_start(&mut self, facts: &LeaderFacts<'_>, state: &PartitionState) {
        let may_remove = !state.removing_replicas.is_empty()
            && state.adding_replicas.iter().all(|it| state.in_sync_replicas.contains(it));
        if (state.is_recovering || may_remove) && state.partition_epoch == self.partition_epoch {
            self.propose(facts, |it| it.is_in_sync);
        }
    }

    fn propose(&mut self, facts: &LeaderFacts<'_>, is_member: impl Fn(&FollowerProgress) -> bool) {
        if self.proposal.is_some() {
            return;
        }
        let followers = self.disks_of(is_member);
        let disk_quorum = self.safe_change(facts, &followers);
        let nodes = [self.node].into_iter().chain(followers.iter().map(|it| it.node));
        let members = nodes.map(|node| FollowerId {
            node,
            broker_epoch: facts
                .image
                .brokers
                .get(&node)
                .map_or(UNKNOWN_BROKER_EPOCH, |it| it.epoch),
        });
        let (members, stage) = (members.collect(), ProposalStage::Unsent);
        self.proposal = Some(InSyncProposal { members, is_handover: false, disk_quorum, stage });
    }

    /// Whether every follower that is unfenced or could be elected has deleted the records before
    /// `offset`. While the ISR is smaller than `min.insync.replicas`, replicas outside the ISR can
    /// be elected too (KIP-966), and so can the members of a disk quorum.
    pub fn have_deleted(&self, image: &Image, offset: Offset) -> bool {
        let runs = |node| image.brokers.get(&node).is_some_and(|broker| !broker.is_fenced);
        let may_lead = |node| {
            self.is_in_sync(node)
                || self.is_proposed(node)
                || self.terms().lacks_in_sync
                || self.disk_quorum.contains(&node)
        };
        let mut behind = self.followers.iter().filter(|it| it.log_start < offset);
        !behind.any(|it| runs(it.id.node) || may_lead(it.id.node))
    }

    /// An in-sync follower in the consumer's rack that has `offset`; `None` if the leader is in
    /// that rack (KIP-392).
    pub fn follower_in_rack(&self, image: &Image, rack: &str, offset: Offset) -> Option<NodeId> {
        let is_near =
            |node| image.brokers.get(&node).and_then(|it| it.rack.as_deref()) == Some(rack);
        let near = self.followers.iter().filter(|it| it.is_in_sync && is_near(it.id.node));
        let able = near
            .filter(|it| it.log_start <= offset && it.log_end.is_some() && offset <= it.received);
        able.max_by_key(|it| it.received).map(|it| it.id.node).filter(|_| !is_near(self.node))
    }

    /// Registers the fetch session to wake at the next change. Returns the follower's previous
    /// session, if different.
    pub fn watch(&mut self, node: NodeId, watcher: FollowerWatcher) -> Option<FollowerWatcher> {
        let follower = self.followers.iter_mut().find(|it| it.id.node == node)?;
        follower.watcher.replace(watcher).filter(|other| *other != watcher)
    }

    pub fn take_watchers(&mut self) -> impl Iterator<Item = FollowerWatcher> {
        self.followers.iter_mut().filter_map(|it| it.watcher.take())
    }
}
