//! The members of a group whose assignment the broker computes: each member's metadata, target
//! assignment and current assignment. Consumer groups assign partitions, streams groups tasks.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ownership::{MemberState, Ownership};
use super::timers::Timer;
use super::turn::Turn;
use super::{CommitRequest, CommitTopic, GroupError, GroupState, Refused};
use crate::types::{PartitionIndex, Timestamp};

/// The epoch of a new group. It is never written to the log; only later epochs are.
pub(super) const FIRST_EPOCH: i32 = 1;

/// The group epoch for which the target assignment was computed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct TargetEpoch {
    pub(super) epoch: i32,
    /// When the assignment was computed; `None` if unknown or adopted from a classic group.
    pub(super) timestamp: Option<Timestamp>,
}

/// The members of a group. `M` is a member's metadata, `T` the assigned item (partition or task).
#[derive(Clone, Debug)]
pub(super) struct Roster<M, T> {
    pub(super) members: BTreeMap<Arc<str>, Arc<M>>,
    pub(super) targets: BTreeMap<Arc<str>, Arc<BTreeSet<T>>>,
    pub(super) ownerships: BTreeMap<Arc<str>, Arc<Ownership<T>>>,
    pub(super) targeted: Option<TargetEpoch>,
}

impl<M, T> Default for Roster<M, T> {
    fn default() -> Self {
        Self {
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            ownerships: BTreeMap::new(),
            targeted: None,
        }
    }
}

impl<M, T: Ord + Clone> Roster<M, T> {
    /// Whether any membership record exists.
    pub(super) fn exists(&self) -> bool {
        self.targeted.is_some()
            || !self.members.is_empty()
            || !self.targets.is_empty()
            || !self.ownerships.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn member(&self, id: &str) -> Option<&Arc<M>> {
        self.members.get(id)
    }

    pub(super) fn ownership(&self, id: &str) -> Arc<Ownership<T>> {
        self.ownerships.get(id).cloned().unwrap_or_default()
    }

    pub(super) fn target(&self, id: &str) -> Arc<BTreeSet<T>> {
        self.targets.get(id).cloned().unwrap_or_default()
    }

    pub(super) fn target_epoch(&self) -> i32 {
        self.targeted.map_or(FIRST_EPOCH, |epoch| epoch.epoch)
    }

    pub(super) fn state(&self, epoch: i32) -> GroupState {
        let target_epoch = self.target_epoch();
        if self.is_empty() {
            GroupState::Empty
        } else if epoch > target_epoch {
            GroupState::Assigning
        } else if self.members.keys().any(|id| !self.ownership(id).is_at(target_epoch)) {
            GroupState::Reconciling
        } else {
            GroupState::Stable
        }
    }

    /// Whether the last target assignment was computed less than `interval` ago.
    pub(super) fn has_just_assigned(&self, now: Timestamp, interval: Duration) -> bool {
        let last = self.targeted.and_then(|epoch| epoch.timestamp);
        last.is_some_and(|last| {
            // Ignore a timestamp in the future: the previous coordinator's clock may have been
            // ahead.
            let (now, last) = (now.get(), last.get());
            now >= last && now < last.saturating_add(interval.as_millis() as i64)
        })
    }

    /// Validates the member epoch in a heartbeat. Because a response may have been lost, the
    /// previous epoch is accepted too, provided that `has_no_more` confirms that the member owns
    /// nothing outside its current assignment.
    pub(super) fn check_epoch(
        &self,
        kind: &str,
        id: &str,
        told: i32,
        has_no_more: impl FnOnce(&Ownership<T>) -> bool,
    ) -> Result<(), Refused> {
        let known = self.ownership(id);
        let missed_answer = told < known.epoch && told == known.previous_epoch;
        if told == 0 || told == known.epoch || (missed_answer && has_no_more(&known)) {
            return Ok(());
        }
        let relation = if told > known.epoch { "greater" } else { "smaller" };
        let message = format!(
            "The {kind} group member has a {relation} member epoch ({told}) than the one known by \
             the group coordinator ({}). The member must abandon all its partitions and rejoin.",
            known.epoch
        );
        Err(Refused::new(GroupError::FencedMemberEpoch, message))
    }

    /// Accepts a commit in the member's current epoch, or in an older epoch if the member has owned
    /// all committed partitions since then (KIP-1251). `of` maps a committed partition to the
    /// partition or task that the member must own.
    pub(super) fn check_commit(
        &self,
        request: &CommitRequest,
        of: impl Fn(&CommitTopic, PartitionIndex) -> Option<T>,
    ) -> Result<(), GroupError> {
        let (epoch, ownership) = (request.generation, self.ownership(&request.member_id));
        let is_own = |topic: &CommitTopic, partition| {
            let since = of(topic, partition).and_then(|it| ownership.since(&it));
            since.is_some_and(|since| epoch >= since)
        };
        let mut topics = request.topics.iter();
        let are_own =
            |topic: &CommitTopic| topic.partitions.iter().all(|it| is_own(topic, it.partition));
        match epoch == ownership.epoch || (epoch < ownership.epoch && topics.all(are_own)) {
            true => Ok(()),
            false => Err(GroupError::StaleMemberEpoch),
        }
    }

    /// Allows an offset fetch from a non-member, or from a member in its current epoch. While
    /// changes are being appended, also accepts the previous epoch: the member may not know the new
    /// one yet.
    pub(super) fn check_fetch(
        &self,
        id: Option<&str>,
        epoch: i32,
        is_changing: bool,
    ) -> Result<(), GroupError> {
        let Some(id) = id else {
            return if epoch < 0 { Ok(()) } else { Err(GroupError::UnknownMemberId) };
        };
        self.member(id).ok_or(GroupError::UnknownMemberId)?;
        let ownership = self.ownership(id);
        match ownership.epoch == epoch || (is_changing && ownership.previous_epoch == epoch) {
            true => Ok(()),
            false => Err(GroupError::StaleMemberEpoch),
        }
    }

    /// Restarts the session timers of all members, and the rebalance timeouts of members that are
    /// revoking. `times` returns a member's session timeout and rebalance timeout.
    pub(super) fn start_timers(
        &self,
        turn: &mut Turn<'_>,
        group: &Arc<str>,
        times: impl Fn(&M) -> (Duration, Duration),
    ) {
        for (id, member) in &self.members {
            let (session, rebalance) = times(member);
            turn.set_timer(Timer::session(group, id), session);
            if self.ownership(id).state == MemberState::Revoking {
                turn.set_timer(Timer::progress(group, id), rebalance);
            }
        }
    }

    /// Cancels the timers of all members.
    pub(super) fn stop_timers(&self, turn: &mut Turn<'_>, group: &Arc<str>) {
        self.members.keys().for_each(|id| turn.forget_member(group, id));
    }

    /// The stored id of a member of `group`.
    pub(super) fn identify(&self, group: &str, id: &str) -> Result<Arc<str>, Refused> {
        let member = self.members.get_key_value(id);
        member.map(|(id, _)| Arc::clone(id)).ok_or_else(|| Refused::unknown_member(group, id))
    }

    pub(super) fn check_room(&self, kind: &str, id: &str, most: usize) -> Result<(), Refused> {
        if self.len() < most || self.member(id).is_some() {
            return Ok(());
        }
        let text = format!("The {kind} group has reached its maximum capacity of {most} members.");
        Err(Refused::new(GroupError::GroupMaxSizeReached, text))
    }
}

/// Defines the methods that consumer, streams and share groups have in common, for the `Change`
/// enum in scope. `$target` is the type of a member's target assignment.
macro_rules! roster_changes {
    ($group:ident, $undo:path, $target:ty) => {
        impl $group {
            pub(crate) fn new(id: Arc<str>) -> Self {
                Self { id, ..Self::default() }
            }

            pub(crate) fn epoch(&self) -> i32 {
                self.epoch.map_or(FIRST_EPOCH, |epoch| epoch.epoch)
            }

            /// Applies a change, and adds its record and its undo step to the draft.
            pub(super) fn change(&mut self, draft: &mut Draft, change: Change) {
                let record = records::record(&self.id, &change);
                draft.add(record, Some($undo(self.apply(change))));
            }

            /// Deletes a member's records, in the order that Kafka's coordinator expects.
            pub(super) fn delete_member(&mut self, draft: &mut Draft, id: &Arc<str>) {
                self.change(draft, Change::Ownership(Arc::clone(id), None));
                self.change(draft, Change::Target(Arc::clone(id), None));
                self.change(draft, Change::Member(Arc::clone(id), None));
            }

            /// Stores the target assignment of the current epoch, in the order of the members.
            pub(super) fn retarget(&mut self, draft: &mut Draft, now: Timestamp, to: Vec<$target>) {
                let ids: Vec<Arc<str>> = self.roster.members.keys().cloned().collect();
                for (id, target) in ids.into_iter().zip(to) {
                    if self.roster.targets.get(&id).is_none_or(|before| **before != target) {
                        self.change(draft, Change::Target(id, Some(Arc::new(target))));
                    }
                }
                let target = TargetEpoch { epoch: self.epoch(), timestamp: Some(now) };
                self.change(draft, Change::TargetEpoch(Some(target)));
            }
        }
    };
}
pub(super) use roster_changes;
