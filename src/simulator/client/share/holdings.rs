//! The records that a share consumer holds, and the simulated application's verdicts on them.

use std::collections::BTreeMap;

use crate::client::View;
use crate::model::{Identity, Key};
use crate::shares::{Exchange, SeenDelivery, ShareVerdict};

/// An acquired offset.
#[derive(Clone, Copy, Debug)]
pub(super) struct Holding {
    pub(super) delivery: SeenDelivery,
    /// The lock lasts at least until this time.
    pub(super) locked_until: u64,
    pub(super) verdict: ShareVerdict,
    /// When the application has finished with the record.
    pub(super) due_at: u64,
}

impl Holding {
    /// Whether the consumer held the record throughout `exchange`, provided that its session has
    /// lasted.
    pub(super) fn outlasts(&self, exchange: &Exchange) -> bool {
        exchange.has_term_of(&self.delivery.exchange) && exchange.received < self.locked_until
    }
}

/// Holdings by partition and offset.
pub(super) type Holdings = BTreeMap<Key, BTreeMap<i64, Holding>>;

/// How an application treats the records of one response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Application {
    /// If set, all records get the same treatment, as with implicit acknowledgements.
    accepts_all: bool,
    may_renew: bool,
    lock_nanos: u64,
}

impl Application {
    pub(super) fn new(view: &mut View<'_>, may_renew: bool, lock_nanos: u64) -> Self {
        Self { accepts_all: view.winding_down || view.prng.percent(50), may_renew, lock_nanos }
    }

    /// Returns the verdict on a record and its time. The time is `u64::MAX` if the application
    /// never finishes.
    pub(super) fn process(self, view: &mut View<'_>, record: Identity) -> (ShareVerdict, u64) {
        let (now, lock) = (view.now, self.lock_nanos);
        // Some records always fail, and reach the delivery limit.
        if record.number % 37 == 11 {
            return (ShareVerdict::Release, now);
        }
        if self.accepts_all {
            return (ShareVerdict::Accept, now);
        }
        let verdict = match view.prng.below(100) {
            0..15 => ShareVerdict::Release,
            15..27 => ShareVerdict::Reject,
            27..33 if self.may_renew => return (ShareVerdict::Renew, now + view.prng.below(lock)),
            _ => ShareVerdict::Accept,
        };
        match view.prng.below(100) {
            0..3 => (verdict, u64::MAX),
            3..10 => (verdict, now + view.prng.below(2 * lock)),
            _ => (verdict, now),
        }
    }
}

/// Removes and returns the holdings that are due at `now`.
pub(super) fn take_due(held: &mut Holdings, now: u64) -> Holdings {
    let mut due = Holdings::new();
    for (key, records) in held.iter_mut() {
        due.insert(*key, records.extract_if(.., |_, holding| holding.due_at <= now).collect());
    }
    held.retain(|_, records| !records.is_empty());
    due.retain(|_, records| !records.is_empty());
    due
}

/// A range of offsets with one acknowledge type for all, or one for each.
pub(super) type VerdictRange = (i64, i64, Vec<i8>);

/// Joins the verdicts on consecutive offsets.
pub(super) fn verdict_ranges(records: &BTreeMap<i64, Holding>) -> Vec<VerdictRange> {
    let mut ranges: Vec<VerdictRange> = Vec::new();
    for (offset, holding) in records {
        match ranges.last_mut().filter(|(_, last, _)| last + 1 == *offset) {
            Some((_, last, types)) => {
                *last = *offset;
                types.push(holding.verdict as i8);
            }
            None => ranges.push((*offset, *offset, vec![holding.verdict as i8])),
        }
    }
    for (.., types) in ranges.iter_mut().filter(|(.., all)| all.iter().all(|it| *it == all[0])) {
        types.truncate(1);
    }
    ranges
}
