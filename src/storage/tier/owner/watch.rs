//! Reads the object `owner` in each task interval, and decides whether a shard may change the bucket.

use core::time::Duration;

use super::{BucketOwner, OwnerDoubt, OwnerFacts, OwnerStamp, OwnerStamps, silence_of_stopped};
use crate::planted::{Bug, planted};
use crate::tier::{BucketDone, BucketOp, BucketResult};
use crate::types::Instant;

const RENEWAL_WAIT: Duration = Duration::from_secs(60);

/// One result of reading the object.
#[derive(Clone, Copy, Debug)]
struct Sighting {
    stamp: Option<OwnerStamp>,
    /// This counter had reached the bucket before the request was made.
    least_counter: u64,
    at: Instant,
}

enum Judgement {
    Own,
    Unowned,
    /// The stamp may be one that this shard's metadata has yet to get.
    Ahead,
    Doubted(OwnerDoubt),
}

impl Sighting {
    fn judge(&self, own: Option<OwnerStamps>) -> Judgement {
        let (stamp, own) = match (self.stamp, own) {
            (None, _) if self.least_counter == 0 => return Judgement::Unowned,
            (None, _) => return Judgement::Doubted(OwnerDoubt::Missing),
            (Some(_), None) => return Judgement::Doubted(OwnerDoubt::Foreign),
            (Some(stamp), Some(own)) => (stamp, own),
        };
        // Only the owner can have renewed the stamp while the request was in flight.
        let is_renewed = (self.least_counter..own.written_counter()).contains(&stamp.counter);
        if stamp.follows_claim_for(own.current) {
            Judgement::Ahead
        } else if !stamp.has_incarnation_of(own.current) {
            Judgement::Doubted(own.previous.map_or(OwnerDoubt::Foreign, |_| OwnerDoubt::Replaced))
        } else if stamp == own.current || Some(stamp) == own.previous || is_renewed {
            Judgement::Own
        } else if stamp.counter > own.current.counter {
            Judgement::Ahead
        } else if stamp.counter < self.least_counter {
            Judgement::Doubted(OwnerDoubt::OlderBucket)
        } else {
            Judgement::Doubted(OwnerDoubt::Behind)
        }
    }
}

/// It makes one request at a time.
#[derive(Debug)]
pub struct OwnerWatch {
    /// A copy of the disks may have the stamps up to this counter too.
    inherited_counter: u64,
    /// The highest counter of this cluster that is known to have reached the bucket.
    written_counter: u64,
    stamps: Option<OwnerStamps>,
    /// The [`Sighting::least_counter`] of the pending request.
    pending: Option<u64>,
    due: Instant,
    has_looked: bool,
    /// The oldest sighting that the metadata may still explain.
    ahead: Option<Sighting>,
    /// When the prefix was last found to be this cluster's, and when to have no owner. At most one
    /// of the two is set.
    own_at: Option<Instant>,
    unowned_at: Option<Instant>,
    first_own_at: Option<Instant>,
    doubt: Option<OwnerDoubt>,
}

impl OwnerWatch {
    pub fn new(facts: &OwnerFacts) -> Self {
        Self {
            // The first stamp never permits a change: a cluster that has changed the bucket must
            // know of its claim, or it would claim a mistyped prefix too.
            inherited_counter: facts.stamps.map_or(1, |it| it.current.counter),
            written_counter: 0,
            stamps: facts.stamps,
            pending: None,
            due: facts.now.instant,
            has_looked: false,
            ahead: None,
            own_at: None,
            unowned_at: None,
            first_own_at: None,
            doubt: None,
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.pending.is_none().then_some(self.due)
    }

    /// Whether the first request has ended, perhaps with a failure.
    pub fn has_looked(&self) -> bool {
        self.has_looked
    }

    pub fn doubt(&self) -> Option<&OwnerDoubt> {
        self.doubt.as_ref()
    }

    /// Whether the prefix was found to be this cluster's, or to have no owner.
    pub fn has_no_other_owner(&self) -> bool {
        self.own_at.or(self.unowned_at).is_some()
    }

    /// Whether the prefix may have another cluster's manifests. `None` while a renewal has yet to
    /// tell the owner from a copy of its disks, and while the object names no owner.
    pub fn is_foreign(&self) -> Option<bool> {
        let is_own = self.unowned_at.is_some() || (self.own_at.is_some() && self.is_renewed());
        let is_unknown =
            matches!(self.doubt, None | Some(OwnerDoubt::Missing | OwnerDoubt::Unreadable(_)));
        (is_own || !is_unknown).then_some(!is_own)
    }

    /// Whether the bucket's stamp is newer than the metadata's, and no renewal explains that as a lag.
    pub fn is_outrun(&self) -> bool {
        self.doubt == Some(OwnerDoubt::Behind) || (self.ahead.is_some() && !self.is_renewed())
    }

    /// Whether a renewal that began after the start has reached the bucket.
    pub fn is_renewed(&self) -> bool {
        self.written_counter > self.inherited_counter
    }

    /// Whether the bucket has this cluster's stamp, but for long no renewal has followed the start.
    pub fn lacks_renewal(&self) -> bool {
        self.has_awaited_renewal(RENEWAL_WAIT)
    }

    /// Whether this broker is at an unknown place, and any other broker has had the time to renew.
    pub fn is_stranded(&self, facts: &OwnerFacts) -> bool {
        facts.is_elsewhere && self.has_awaited_renewal(4 * facts.period() + facts.lag_max)
    }

    fn has_awaited_renewal(&self, wait: Duration) -> bool {
        let sightings = self.own_at.zip(self.first_own_at);
        !self.is_renewed() && sightings.is_some_and(|(last, first)| last.since(first) >= wait)
    }

    fn permitted_at(&self, facts: &OwnerFacts) -> Option<Instant> {
        let own = self.own_at.filter(|_| self.is_renewed());
        let planted = planted(Bug::IgnoreBucketOwner).then_some(facts.now.instant);
        planted.or(own).or(self.unowned_at.filter(|_| facts.is_upgrading))
    }

    /// Whether the last answer of the bucket has permitted changes, however long ago that was.
    pub fn is_owner(&self, facts: &OwnerFacts) -> bool {
        self.permitted_at(facts).is_some()
    }

    /// Whether a change may begin. The permission ends before a restore takes the cluster for lost.
    pub fn may_change(&self, facts: &OwnerFacts) -> bool {
        let age = self.permitted_at(facts).map(|at| facts.now.instant.since(at));
        age.is_some_and(|age| age < silence_of_stopped(facts.interval))
    }

    /// Takes the metadata's stamps, and returns the next request if one is due.
    pub fn next(&mut self, facts: &OwnerFacts) -> Option<BucketOp> {
        let (now, written) =
            (facts.now.instant, facts.stamps.map_or(0, OwnerStamps::written_counter));
        self.written_counter = self.written_counter.max(written);
        if core::mem::replace(&mut self.stamps, facts.stamps) != facts.stamps {
            // A cluster whose metadata goes on getting stamps is not behind.
            if let Some(sighting) = self.ahead.take() {
                self.take(Sighting { at: now, ..sighting }, facts);
            }
            if self.own_at.is_none() {
                self.due = now;
            }
        }
        self.deadline().filter(|due| *due <= now)?;
        self.due = now.after(if self.may_change(facts) { facts.interval } else { facts.period() });
        self.pending = Some(written);
        Some(BucketOp::Get { key: facts.keys.owner() })
    }

    /// A failed request leaves the verdict as it is, until the permission expires.
    pub fn completed(&mut self, result: BucketResult, facts: &OwnerFacts) {
        let (least_counter, at) = (self.pending.take().expect("it has asked"), facts.now.instant);
        self.has_looked = true;
        let Ok(BucketDone::Object(object)) = result else { return };
        match object.map(|(bytes, _)| BucketOwner::decode(&bytes).map(|it| it.stamp)).transpose() {
            Ok(stamp) => self.take(Sighting { stamp, least_counter, at }, facts),
            Err(what) => self.refuse(OwnerDoubt::Unreadable(what)),
        }
    }

    fn take(&mut self, sighting: Sighting, facts: &OwnerFacts) {
        let (earlier, at) = (self.ahead.take(), Some(sighting.at));
        match sighting.judge(facts.stamps) {
            Judgement::Own => {
                (self.own_at, self.unowned_at, self.doubt) = (at, None, None);
                self.first_own_at = self.first_own_at.or(at);
                let counter = sighting.stamp.map_or(0, |it| it.counter);
                self.written_counter = self.written_counter.max(counter);
            }
            Judgement::Unowned => (self.own_at, self.unowned_at, self.doubt) = (None, at, None),
            Judgement::Ahead => {
                let first = earlier.filter(|_| facts.has_session).unwrap_or(sighting);
                (self.ahead, self.unowned_at) = (Some(first), None);
                if sighting.at.since(first.at) >= silence_of_stopped(facts.period()) + facts.lag_max
                {
                    // A copy with the same stamps has taken a claim up, and has renewed it.
                    let is_taken = sighting.stamp.zip(facts.stamps).is_some_and(|(stamp, own)| {
                        own.previous.is_some()
                            && !stamp.has_incarnation_of(own.current)
                            && !stamp.is_claim_for(own.current)
                    });
                    self.refuse(if is_taken { OwnerDoubt::Replaced } else { OwnerDoubt::Behind });
                }
            }
            Judgement::Doubted(doubt) => self.refuse(doubt),
        }
    }

    fn refuse(&mut self, doubt: OwnerDoubt) {
        (self.own_at, self.unowned_at, self.doubt) = (None, None, Some(doubt));
    }
}
