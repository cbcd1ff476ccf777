//! Renews the stamp: first in the metadata, then in the bucket, each time only if it is unchanged.
//!
//! Each broker has a keeper. The one that wrote the last stamp goes on, and another takes over after
//! two periods without a renewal. A copy of a running cluster falls behind during that wait. A
//! broker at an unknown place takes over only after an operator's claim.

use super::founding::{Founding, FoundingStep};
use super::{BucketOwner, OwnerDoubt, OwnerFacts, OwnerStamp, OwnerStamps};
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::tier::{BucketDone, BucketOp, BucketResult, ObjectVersion, Precondition};
use crate::types::{Instant, Uuid};

#[derive(Debug)]
pub enum KeeperStep {
    /// Pass the result to [`OwnerKeeper::completed`].
    Ask(BucketOp),
    /// Ask the controller to put these stamps in place of those of the facts. The request may be lost.
    Propose(OwnerStamps),
}

#[derive(Debug)]
enum KeeperRequest {
    Read { asked_at: Instant },
    Evidence,
    Write,
}

/// It makes one request at a time.
#[derive(Debug)]
pub struct OwnerKeeper {
    prng: Prng,
    pending: Option<KeeperRequest>,
    due: Instant,
    /// The facts `stamps` and `logs_match` at the last call.
    known: (Option<OwnerStamps>, bool),
    /// The bucket's stamp, and when it was first read.
    seen: Option<(OwnerStamp, Instant)>,
    /// The last stamps that this keeper has sent to the controller, and to the bucket.
    proposed: Option<OwnerStamp>,
    written: Option<OwnerStamp>,
    /// After a takeover the next renewal follows at once. It tells all shards that the first one
    /// has succeeded.
    is_taking_over: bool,
    founding: Founding,
}

impl OwnerKeeper {
    pub fn new(prng: Prng, now: Instant) -> Self {
        Self {
            prng,
            pending: None,
            due: now,
            known: (None, false),
            seen: None,
            proposed: None,
            written: None,
            is_taking_over: false,
            founding: Founding::default(),
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.pending.is_none().then_some(self.due)
    }

    /// The reason why a prefix without an owner is not claimed, if that needs an operator.
    pub fn doubt(&self) -> Option<&OwnerDoubt> {
        self.founding.doubt.as_ref()
    }

    /// The next step, if one is due. Call it after each change of the metadata too.
    pub fn next(&mut self, facts: &OwnerFacts) -> Option<KeeperStep> {
        let (now, due, known) =
            (facts.now.instant, self.deadline()?, (facts.stamps, facts.logs_match));
        let is_awaited =
            |it: OwnerStamps| it.previous.is_none() || Some(it.current) == self.proposed;
        let has_news = known != self.known && facts.stamps.is_some_and(is_awaited);
        self.known = known;
        if due <= now {
            self.due = now.after(facts.period());
        } else if !has_news {
            return None;
        }
        if !facts.has_session || facts.is_upgrading {
            return None;
        }
        if facts.stamps.is_none() {
            return Some(KeeperStep::Propose(OwnerStamps::first(&mut self.prng)));
        }
        self.ask(KeeperRequest::Read { asked_at: now }, BucketOp::Get { key: facts.keys.owner() })
    }

    /// Handles the result of a request. `is_known` tells whether the cluster has or had a topic.
    pub fn completed(
        &mut self,
        result: BucketResult,
        facts: &OwnerFacts,
        is_known: impl Fn(Uuid) -> bool,
    ) -> Option<KeeperStep> {
        let (request, own) = (self.pending.take().expect("it has asked"), facts.stamps?);
        match (request, result.ok()?) {
            (KeeperRequest::Read { asked_at }, BucketDone::Object(Some((bytes, version)))) => {
                self.founding = Founding::default();
                self.owner_read((BucketOwner::decode(&bytes).ok()?, version), asked_at, facts)
            }
            (KeeperRequest::Write, _) => {
                if core::mem::take(&mut self.is_taking_over) {
                    self.due = facts.now.instant;
                }
                None
            }
            _ if own.previous.is_some() => None,
            (KeeperRequest::Read { .. }, _) => {
                let op = self.founding.begin(facts);
                self.ask(KeeperRequest::Evidence, op)
            }
            (KeeperRequest::Evidence, done) => {
                match self.founding.answered(done, facts, is_known) {
                    FoundingStep::Ask(op) => self.ask(KeeperRequest::Evidence, op),
                    FoundingStep::Claim => {
                        self.is_taking_over = true;
                        self.write(own.current, Precondition::Absent, facts)
                    }
                    FoundingStep::Wait => None,
                }
            }
        }
    }

    fn owner_read(
        &mut self,
        (BucketOwner { stamp, period }, version): (BucketOwner, ObjectVersion),
        asked_at: Instant,
        facts: &OwnerFacts,
    ) -> Option<KeeperStep> {
        self.seen.take_if(|it| it.0 != stamp);
        let free_at = self.seen.get_or_insert((stamp, facts.now.instant)).1.after(2 * period);
        let own = match facts.stamps? {
            own if stamp.is_claim_for(own.current) => OwnerStamps { current: stamp, ..own },
            own => Some(own).filter(|it| it.current == stamp || it.previous == Some(stamp))?,
        };
        let is_keeper = self.written == Some(stamp) || self.proposed == Some(own.current);
        if !is_keeper && !planted(Bug::TakeLivePrefix) {
            let is_claimed = facts.stamps != Some(own);
            if facts.is_elsewhere && !is_claimed {
                return None;
            }
            if asked_at < free_at {
                self.due = self.due.min(free_at);
                return None;
            }
        }
        self.is_taking_over |= !is_keeper || own.previous.is_none();
        if stamp != own.current {
            return self.write(own.current, Precondition::Unchanged(version), facts);
        }
        if facts.rests && facts.stamps == Some(own) {
            return None;
        }
        let next = own.renewed(&mut self.prng);
        self.proposed = Some(next.current);
        Some(KeeperStep::Propose(next))
    }

    fn write(
        &mut self,
        stamp: OwnerStamp,
        precondition: Precondition,
        facts: &OwnerFacts,
    ) -> Option<KeeperStep> {
        self.written = Some(stamp);
        let bytes = BucketOwner { stamp, period: facts.period() }.encode();
        self.ask(
            KeeperRequest::Write,
            BucketOp::Put { key: facts.keys.owner(), bytes, precondition },
        )
    }

    fn ask(&mut self, request: KeeperRequest, op: BucketOp) -> Option<KeeperStep> {
        self.pending = Some(request);
        Some(KeeperStep::Ask(op))
    }
}
