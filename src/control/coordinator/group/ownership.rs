//! Reconciles a member's current assignment with its target. The member first revokes the items
//! that it must give up, then receives the items that other members have released. Items are
//! partitions in consumer groups and tasks in streams groups.

use crate::types::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};

/// A member's partitions or tasks, each with the epoch in which it was assigned.
pub(super) type Owned<T> = BTreeMap<T, i32>;

/// A member's reconciliation state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum MemberState {
    /// The member owns its target assignment.
    #[default]
    Stable = 0,
    /// The member must revoke partitions or tasks before it advances to the next epoch.
    Revoking = 1,
    /// The member waits for other members to release part of its target assignment.
    Waiting = 2,
}

impl MemberState {
    /// The state's numeric code in records. Kafka's names for these states are stable, unrevoked
    /// partitions and unreleased partitions.
    pub(super) fn number(self) -> i8 {
        self as i8
    }

    pub(super) fn numbered(number: i8) -> Self {
        match number {
            0 => Self::Stable,
            1 => Self::Revoking,
            _ => Self::Waiting,
        }
    }
}

/// A member's current assignment and epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Ownership<T> {
    pub(super) epoch: i32,
    /// The member's epoch before its last update. The member may still send this one, if the
    /// response with the current epoch was lost.
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    pub(super) assigned: Owned<T>,
    /// Partitions or tasks that the member was asked to revoke and may still be using.
    pub(super) revoking: Owned<T>,
}

impl<T> Default for Ownership<T> {
    fn default() -> Self {
        Self {
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: Owned::new(),
            revoking: Owned::new(),
        }
    }
}

/// The inputs for moving a member one step towards its target assignment. `T` is a partition or a
/// task.
pub(super) struct Step<'a, T> {
    pub(super) target_epoch: i32,
    pub(super) target: &'a BTreeSet<T>,
    /// Whether the member subscribes to an item.
    pub(super) wants: &'a dyn Fn(&T) -> bool,
    /// Set if this heartbeat changed the member's subscription.
    pub(super) changed: bool,
    /// The items that the member reports as owned; `None` if the heartbeat omits them.
    pub(super) reported: Option<&'a BTreeSet<T>>,
    /// Whether an item has no other owner.
    pub(super) is_free: &'a dyn Fn(&T) -> bool,
}

impl<T: Ord> Step<'_, T> {
    /// Whether the member may still be using any of `owned`.
    fn still_has(&self, owned: &Owned<T>) -> bool {
        let has = |reported: &BTreeSet<T>| owned.keys().any(|it| reported.contains(it));
        !owned.is_empty() && self.reported.is_none_or(has)
    }
}

impl<T: Ord + Clone> Ownership<T> {
    /// All items that the member holds, assigned or being revoked.
    pub(super) fn all(&self) -> impl Iterator<Item = &T> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// The epoch in which an item was assigned to the member.
    pub(super) fn since(&self, it: &T) -> Option<i32> {
        self.assigned.get(it).or_else(|| self.revoking.get(it)).copied()
    }

    pub(super) fn is_at(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// Computes the member's state after a heartbeat.
    pub(super) fn next(&self, step: &Step<'_, T>) -> Self {
        match self.state {
            MemberState::Stable if self.epoch != step.target_epoch => self.advance(step),
            MemberState::Revoking if !step.still_has(&self.revoking) => self.advance(step),
            MemberState::Waiting => self.advance(step),
            MemberState::Stable | MemberState::Revoking if step.changed => self.shrink(step),
            MemberState::Stable | MemberState::Revoking => self.clone(),
        }
    }

    fn advance(&self, step: &Step<'_, T>) -> Self {
        let wanted = step.target.iter().filter(|it| (step.wants)(it)).cloned();
        let (kept, wanted): (Vec<T>, Vec<T>) =
            wanted.partition(|it| self.assigned.contains_key(it));
        let kept = kept.into_iter().map(|it| (self.assigned[&it], it));
        let mut assigned: Owned<T> = kept.map(|(since, it)| (it, since)).collect_tree();
        let mut revoking = self.assigned.clone();
        revoking.retain(|it, _| !assigned.contains_key(it));
        if step.still_has(&revoking) {
            let (state, previous_epoch) = (MemberState::Revoking, self.epoch);
            return Self { epoch: self.epoch, previous_epoch, state, assigned, revoking };
        }
        let (free, taken): (Vec<T>, Vec<T>) = wanted.into_iter().partition(step.is_free);
        assigned.extend(free.into_iter().map(|it| (it, step.target_epoch)));
        Self {
            epoch: step.target_epoch,
            previous_epoch: self.epoch,
            state: if taken.is_empty() { MemberState::Stable } else { MemberState::Waiting },
            assigned,
            revoking: Owned::new(),
        }
    }

    /// Revokes items that the member no longer subscribes to, without waiting for the next target
    /// assignment.
    fn shrink(&self, step: &Step<'_, T>) -> Self {
        let mut next = self.clone();
        let unwanted = next.assigned.extract_if(.., |it, _| !(step.wants)(it));
        let unwanted: Owned<T> = unwanted.collect_tree();
        if unwanted.is_empty() {
            return next;
        }
        next.previous_epoch = self.epoch;
        let mut revoking = self.revoking.clone();
        revoking.extend(unwanted);
        if step.still_has(&revoking) {
            next.state = MemberState::Revoking;
            next.revoking = revoking;
        }
        next
    }
}
