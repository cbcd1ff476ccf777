//! The way of one member from what it has to what it is to have: it gives up first, and gets what
//! others have given up. Consumers have partitions, members of streams groups tasks.

use crate::types::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};

/// What a member has, each with the epoch in which it got it.
pub(super) type Owned<T> = BTreeMap<T, i32>;

/// What a member waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum MemberState {
    /// For nothing: it has what it is to have.
    #[default]
    Stable,
    /// It has to give something up before it comes into the next epoch.
    Revoking,
    /// Others have to give up what it is to have.
    Waiting,
}

impl MemberState {
    /// The number in records. Kafka calls them stable, unrevoked, unreleased.
    pub(super) fn number(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::Revoking => 1,
            Self::Waiting => 2,
        }
    }

    pub(super) fn numbered(number: i8) -> Self {
        match number {
            0 => Self::Stable,
            1 => Self::Revoking,
            _ => Self::Waiting,
        }
    }
}

/// What a member has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Ownership<T> {
    pub(super) epoch: i32,
    /// The epoch before the last step: the answer that named the present one may have been lost.
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    pub(super) assigned: Owned<T>,
    /// What it was told to give up and may still use.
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

/// What a member's next step depends on.
pub(super) struct Step<'a, T> {
    pub(super) target_epoch: i32,
    pub(super) target: &'a BTreeSet<T>,
    /// Whether the member wants it.
    pub(super) wants: &'a dyn Fn(&T) -> bool,
    /// Whether it wants other things since this heartbeat.
    pub(super) changed: bool,
    /// What the member says it has; none where it says nothing.
    pub(super) reported: Option<&'a BTreeSet<T>>,
    /// Whether nobody else has it.
    pub(super) is_free: &'a dyn Fn(&T) -> bool,
}

impl<T: Ord> Step<'_, T> {
    /// Whether the member may still use some of this.
    fn still_has(&self, owned: &Owned<T>) -> bool {
        let has = |reported: &BTreeSet<T>| owned.keys().any(|it| reported.contains(it));
        !owned.is_empty() && self.reported.is_none_or(has)
    }
}

impl<T: Ord + Clone> Ownership<T> {
    /// All that nobody else may have.
    pub(super) fn all(&self) -> impl Iterator<Item = &T> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// Since when the member has something.
    pub(super) fn since(&self, it: &T) -> Option<i32> {
        self.assigned.get(it).or_else(|| self.revoking.get(it)).copied()
    }

    pub(super) fn is_at(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// The member after a heartbeat.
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

    /// Gives up what the member does not want any more, without waiting for the next assignment.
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
