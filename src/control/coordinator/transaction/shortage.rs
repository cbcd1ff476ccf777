//! Makes room for new transactional ids when memory is exhausted, by expiring the longest-idle ids
//! early. An application that uses a new id for each transaction thus cannot lock out all others.

use core::time::Duration;
use std::sync::Arc;

use super::{TransactionEffect, TransactionNotice, Transactions};
use crate::types::{Instant, Now, Timestamp};

/// A scan of all transactional ids selects the oldest 1/16 as candidates for early expiry, so the
/// scan costs 16 visits per expired id on average.
const SCAN_SHARE: usize = 16;
/// Delay before the next scan, after a scan that found no idle transactional id.
const SCAN_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of transactional ids that one request may expire to make room. More are needed
/// only after a restart with less memory.
const EXPIRIES_MAX: usize = 1000;
/// A memory shortage counts as over, and its counters are reset, after this long without an early
/// expiry or a refused request.
const SHORTAGE_GAP: Duration = Duration::from_secs(3600);

/// Sort key for idle transactional ids, oldest first: the time from which the id may be expired
/// early, then the time of its last update. The second field orders the ids that were already old
/// enough when they were loaded, for which the first field is equal.
pub(super) type IdleAge = (Instant, Timestamp);

/// Counts the effects of running out of memory for transactional ids, since the current shortage
/// began.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct IdShortage {
    pub expired_early: u64,
    /// Requests for new ids that were refused.
    pub refused: u64,
}

#[derive(Debug, Default)]
pub(super) struct ShortageState {
    /// Candidates for early expiry: the oldest idle ids found by the latest scan, oldest last. The
    /// list needs no updates between scans: ids that become idle later are younger, and an id that
    /// was used since the scan is skipped.
    oldest: Vec<(IdleAge, Arc<str>)>,
    scan_paused_until: Option<Instant>,
    /// The counters of the latest shortage, and the time at which it ends.
    latest: Option<(IdShortage, Instant)>,
}

impl ShortageState {
    pub(super) fn current(&self, now: Instant) -> IdShortage {
        self.latest.filter(|(_, until)| now < *until).map(|(it, _)| it).unwrap_or_default()
    }

    fn count(&mut self, now: Instant, change: impl FnOnce(&mut IdShortage)) {
        let mut shortage = self.current(now);
        change(&mut shortage);
        self.latest = Some((shortage, now.after(SHORTAGE_GAP)));
    }
}

impl Transactions {
    /// Expires idle transactional ids early if memory is short. Returns true if a new id fits. An
    /// expired id's memory counts as free even before its tombstone is committed, as long as the
    /// actual use stays below `memory_bytes_max`.
    pub(super) fn make_room(&mut self, now: Now, out: &mut Vec<TransactionEffect>) -> bool {
        for _ in 0..EXPIRIES_MAX {
            let census = self.census;
            if census.memory_bytes - census.expired_bytes < self.memory_bytes_max / 4 * 3 {
                if census.memory_bytes < self.memory_bytes_max {
                    return true;
                }
                break;
            }
            let Some(id) = self.take_oldest_idle(now.instant) else { break };
            self.update(now, &id, out, |entry, turn| entry.expire(turn));
            self.shortage.count(now.instant, |it| it.expired_early += 1);
            out.push(TransactionEffect::Notice(TransactionNotice::IdExpiredEarly));
        }
        self.shortage.count(now.instant, |it| it.refused += 1);
        out.push(TransactionEffect::Notice(TransactionNotice::MemoryFull));
        false
    }

    /// Takes the longest-idle id, if it has been idle long enough to expire early.
    fn take_oldest_idle(&mut self, now: Instant) -> Option<Arc<str>> {
        loop {
            if self.shortage.oldest.is_empty() {
                self.scan(now);
            }
            let (age, id) = self.shortage.oldest.last()?;
            if self.entries.get(id).and_then(|entry| entry.idle_age()) == Some(*age) {
                let expendable = self.shortage.oldest.pop_if(|((from, _), _)| *from <= now);
                return expendable.map(|(_, id)| id);
            }
            self.shortage.oldest.pop();
        }
    }

    fn scan(&mut self, now: Instant) {
        if self.shortage.scan_paused_until.is_some_and(|until| now < until) {
            return;
        }
        let idle = self.entries.iter().filter_map(|(id, entry)| Some((entry.idle_age()?, id)));
        let mut idle: Vec<(IdleAge, &Arc<str>)> = idle.collect();
        let selected = self.entries.len().div_ceil(SCAN_SHARE);
        if idle.len() > selected {
            idle.select_nth_unstable(selected);
            idle.truncate(selected);
        }
        idle.sort_unstable();
        self.shortage.scan_paused_until = idle.is_empty().then(|| now.after(SCAN_PAUSE));
        self.shortage.oldest = idle.iter().rev().map(|(age, id)| (*age, Arc::clone(id))).collect();
    }
}
