//! The part of a ShareFetch that acquires records.
//!
//! The fetch watches all its share partitions at once, until their offers reach its minimum size or
//! its time is up. It then acquires from those with an offer, one after the other, because they
//! share its limits on records and bytes. If other members were faster, it waits again.

use std::sync::Arc;

use super::exchange::{ask_partition, check_access};
use crate::acl::{AclOperation, AclResource};
use crate::coordinator::share::ShareFailure;
use crate::log::{Part, Parts};
use crate::partitions::delivery::{
    AcquiredRange, Demand, Interest, ShareHolder, SharePartitionCall, ShareSessionView, Supply,
};
use crate::request::authorizer::Grant;
use crate::request::context::Context;
use crate::types::{Instant, Requester, TopicPartition};

/// A fetch with more unknown or denied partitions does not wait. Many connections can continue one
/// session, so only the metadata may bound the memory of their waiting fetches.
const REFUSED_WAITING_MAX: usize = 64;
/// A fetch with records ends after this many partitions had no batch that fits. Each attempt may
/// take a disk read, while the locks of the acquired records are already running.
const MISFITS_MAX: u32 = 4;

#[derive(Clone, Copy, Debug)]
pub(super) struct FetchTerms {
    pub(super) until: Instant,
    pub(super) bytes_min: u64,
    pub(super) bytes_max: u64,
    pub(super) records_max: i64,
    pub(super) is_record_limit: bool,
    pub(super) batch_size: i64,
}

#[derive(Debug)]
struct FetchedShare {
    id: TopicPartition,
    /// The share partition's last answer. After an error it is not asked again.
    supply: Result<Supply, ShareFailure>,
    /// The share partition wakes the fetch only if its offer is below this size.
    threshold_bytes: u64,
    /// Set while the share partition may know of the fetch.
    is_watched: bool,
    /// Set if the response lists the partition even without records.
    is_new: bool,
}

impl FetchedShare {
    fn offered_bytes(&self) -> u64 {
        self.supply.as_ref().map_or(0, |supply| supply.offered_bytes)
    }
}

#[derive(Debug)]
pub(super) struct Fetching {
    group: Arc<str>,
    holder: ShareHolder,
    generation: u64,
    terms: FetchTerms,
    /// `None` without an authorizer.
    grant: Option<Box<Grant>>,
    shares: Vec<FetchedShare>,
    /// The number of calls that are not answered yet.
    unanswered: usize,
    /// While the fetch acquires: the index of the next share partition.
    next: Option<usize>,
    records: i64,
    bytes: u64,
    misfits: u32,
    has_ended: bool,
}

impl Fetching {
    pub(super) fn begin(
        ctx: &mut Context<'_>,
        who: &Requester,
        (group, holder): (Arc<str>, ShareHolder),
        session: &ShareSessionView,
        epoch: i32,
        mut terms: FetchTerms,
    ) -> Self {
        let is_idle = terms.records_max == 0 || terms.bytes_max == 0;
        let first_new = session.partitions.len() - session.added;
        let shares = session.partitions.iter().enumerate().map(|(index, &id)| FetchedShare {
            id,
            supply: check_access(ctx, who, id).map(|()| Supply::default()),
            threshold_bytes: 0,
            is_watched: false,
            is_new: index >= first_new && !is_idle,
        });
        let mut shares: Vec<_> = shares.collect();
        if shares.iter().filter(|share| share.supply.is_err()).count() > REFUSED_WAITING_MAX {
            terms.until = ctx.now.instant;
        }
        // Each request begins at another partition, so that none is starved.
        let first = (epoch.unsigned_abs() as usize).checked_rem(shares.len()).unwrap_or(0);
        shares.rotate_left(first);
        let mut fetching = Self {
            group,
            holder,
            generation: session.generation,
            terms,
            grant: ctx.has_authorizer().then(|| ctx.grant(who)),
            shares,
            unanswered: 0,
            next: None,
            records: 0,
            bytes: 0,
            misfits: 0,
            has_ended: is_idle,
        };
        // Watching would only cost a round trip if there is nothing to choose or to wait for.
        if !fetching.may_wait(ctx) || fetching.shares.len() == 1 && terms.bytes_min == 1 {
            fetching.assume_offers();
        }
        fetching
    }

    fn may_wait(&self, ctx: &Context<'_>) -> bool {
        self.terms.bytes_min > 0 && ctx.now.instant < self.terms.until
    }

    fn assume_offers(&mut self) {
        for supply in self.shares.iter_mut().filter_map(|share| share.supply.as_mut().ok()) {
            supply.offered_bytes = u64::MAX;
        }
    }

    pub(super) fn supplied(&mut self, index: usize, supply: Result<Supply, ShareFailure>) {
        self.unanswered -= 1;
        let share = &mut self.shares[index];
        if let Ok(Supply { ranges, parts, offered_bytes }) = &supply {
            self.misfits += u32::from(self.records > 0 && *offered_bytes > 0);
            self.records += ranges.iter().map(AcquiredRange::records).sum::<u64>().cast_signed();
            self.bytes += parts.iter().map(Part::len).sum::<u64>();
            share.is_watched = ranges.is_empty();
        }
        share.supply = supply;
    }

    /// The records that have been acquired so far.
    pub(super) fn records(&mut self) -> impl Iterator<Item = &mut Parts> {
        self.shares.iter_mut().filter_map(|share| Some(&mut share.supply.as_mut().ok()?.parts))
    }

    pub(super) fn woken(&mut self, index: usize, offer: Result<u64, ShareFailure>) {
        let share = &mut self.shares[index];
        if !self.has_ended && share.supply.as_ref().is_ok_and(|it| it.ranges.is_empty()) {
            share.supply = offer.map(Supply::offer);
        }
    }

    /// Sends the next calls. Returns `true` once the fetch has ended.
    pub(super) fn proceed(&mut self, ctx: &mut Context<'_>) -> bool {
        while !self.has_ended && self.unanswered == 0 {
            let may_wait = self.may_wait(ctx) && self.shares.iter().any(|it| it.supply.is_ok());
            let Some(next) = self.next else {
                let offers = self.shares.iter().map(FetchedShare::offered_bytes);
                let missing = offers.fold(self.terms.bytes_min, u64::saturating_sub);
                if may_wait && missing > 0 {
                    self.watch(ctx, missing);
                    return false;
                }
                if missing > 0 && self.terms.bytes_min > 1 {
                    // Records below a share partition's threshold have not been offered.
                    self.assume_offers();
                }
                self.authorize_again(ctx);
                self.next = Some(0);
                continue;
            };
            let has_room = self.records < self.terms.records_max
                && self.bytes < self.terms.bytes_max
                && self.misfits < MISFITS_MAX;
            match self.shares[next..].iter().position(|share| share.offered_bytes() > 0) {
                Some(skipped) if has_room => self.acquire(ctx, next + skipped, may_wait),
                _ if self.records == 0 && may_wait => self.next = None,
                _ => self.end(ctx),
            }
        }
        self.has_ended
    }

    /// Unless all share partitions are watched already, asks each to wake the fetch when it has its
    /// part of the missing bytes. By the time that all have arrived, one of them has.
    fn watch(&mut self, ctx: &mut Context<'_>, missing_bytes: u64) {
        let live = || self.shares.iter().filter(|share| share.supply.is_ok());
        if live().all(|share| share.offered_bytes() < share.threshold_bytes) {
            return;
        }
        let part = missing_bytes.div_ceil(live().count() as u64);
        let FetchTerms { records_max, bytes_min, .. } = self.terms;
        for (index, share) in self.shares.iter_mut().enumerate().filter(|it| it.1.supply.is_ok()) {
            let threshold_bytes = share.offered_bytes() + part;
            (share.threshold_bytes, share.is_watched) = (threshold_bytes, true);
            let interest = Interest { records_max, threshold_bytes, bytes_min };
            let call = SharePartitionCall::Watch { interest, generation: self.generation };
            ask_partition(ctx, (&self.group, share.id), call, index);
            self.unanswered += 1;
        }
    }

    fn acquire(&mut self, ctx: &mut Context<'_>, index: usize, may_wait: bool) {
        let demand = Demand {
            holder: self.holder.clone(),
            records_max: self.terms.records_max - self.records,
            is_record_limit: self.terms.is_record_limit,
            batch_size: self.terms.batch_size,
            bytes_max: self.terms.bytes_max - self.bytes,
            first_whole: self.bytes == 0,
        };
        let (waits, generation) = (may_wait && self.records == 0, self.generation);
        let share = &mut self.shares[index];
        (share.threshold_bytes, share.is_watched) = (1, true);
        let call = SharePartitionCall::Acquire { demand, waits, generation };
        ask_partition(ctx, (&self.group, share.id), call, index);
        (self.next, self.unanswered) = (Some(index + 1), 1);
    }

    /// Refuses the partitions that ACLs created during the wait deny.
    fn authorize_again(&mut self, ctx: &mut Context<'_>) {
        let Some(grant) = self.grant.take_if(|grant| ctx.is_outdated(grant)) else { return };
        let who = &grant.requester;
        let of_group = ctx.denial(who, AclOperation::Read, AclResource::Group, &self.group);
        for share in &mut self.shares {
            let denial =
                of_group.map(|code| ShareFailure::new(code, "READ on the group is denied"));
            if let Some(denial) = denial.or_else(|| check_access(ctx, who, share.id).err()) {
                share.supply = Err(denial);
            }
        }
        self.grant = Some(ctx.grant(who));
    }

    /// Withdraws the fetch from its share partitions, so that their offers go to other fetches.
    pub(super) fn end(&mut self, ctx: &mut Context<'_>) {
        self.has_ended = true;
        for (index, share) in self.shares.iter_mut().enumerate() {
            if std::mem::take(&mut share.is_watched) {
                ask_partition(ctx, (&self.group, share.id), SharePartitionCall::Unwatch, index);
            }
        }
    }

    /// The partitions that the response must list.
    pub(super) fn into_results(
        self,
    ) -> impl Iterator<Item = (TopicPartition, Result<Supply, ShareFailure>)> {
        let is_listed = |share: &FetchedShare| {
            share.is_new || !share.supply.as_ref().is_ok_and(|supply| supply.ranges.is_empty())
        };
        self.shares.into_iter().filter(is_listed).map(|share| (share.id, share.supply))
    }
}
