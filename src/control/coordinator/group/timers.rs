use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::types::Instant;

/// Identifies a timer. The fields are the group id and, where present, the member id.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timer {
    /// Scan for expired offsets and groups.
    Expiration,
    /// A group's rebalance timeout or initial rebalance delay.
    Join(Arc<str>),
    /// The deadline for a classic group's members to send `SyncGroup`.
    Sync(Arc<str>),
    /// A member's session timeout, or the deadline to join with a newly assigned member id.
    Member(Arc<str>, Arc<str>),
    /// The deadline for the next step of a member of a consumer or streams group: to revoke
    /// partitions or tasks, to rejoin, or to send `SyncGroup`.
    Progress(Arc<str>, Arc<str>),
    /// Continue resolving a group's regular expressions.
    Resolve(Arc<str>),
    /// Drop deleted topics from a share group's catalog.
    Prune(Arc<str>),
}

impl Timer {
    pub(super) fn session(group: &Arc<str>, member: &Arc<str>) -> Self {
        Self::Member(Arc::clone(group), Arc::clone(member))
    }

    pub(super) fn progress(group: &Arc<str>, member: &Arc<str>) -> Self {
        Self::Progress(Arc::clone(group), Arc::clone(member))
    }
}

/// The running timers, indexed both by timer and by deadline.
#[derive(Debug, Default)]
pub(super) struct Timers {
    instants: BTreeMap<Timer, Instant>,
    queue: BTreeSet<(Instant, Timer)>,
}

impl Timers {
    pub(super) fn set(&mut self, timer: Timer, at: Instant) {
        self.cancel(&timer);
        self.instants.insert(timer.clone(), at);
        self.queue.insert((at, timer));
    }

    pub(super) fn cancel(&mut self, timer: &Timer) {
        if let Some((timer, at)) = self.instants.remove_entry(timer) {
            assert!(self.queue.remove(&(at, timer)), "both know a timer");
        }
    }

    pub(super) fn is_set(&self, timer: &Timer) -> bool {
        self.instants.contains_key(timer)
    }

    pub(super) fn next(&self) -> Option<Instant> {
        self.queue.first().map(|(at, _)| *at)
    }

    pub(super) fn take_due(&mut self, now: Instant) -> Option<Timer> {
        self.next().filter(|at| *at <= now)?;
        let (_, timer) = self.queue.pop_first()?;
        self.instants.remove(&timer);
        Some(timer)
    }
}
