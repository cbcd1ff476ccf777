//! Acknowledgements, and the release of a session's records. The acknowledgements of one request
//! for one partition take effect together or not at all.

use smallvec::SmallVec;

use super::spans::Fate;
use super::{DeadCause, ShareHolder, SharePartition};
use crate::coordinator::share::ShareFailure;
use crate::protocol::ErrorCode;
use crate::types::Instant;

/// The numbers are Kafka's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    /// Extends the lock (KIP-1222).
    Renew = 4,
}

impl AcknowledgeType {
    pub const ALL: [Self; 5] = [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew];
}

/// The acknowledgements of the offsets `first..=last`.
#[derive(Clone, Debug)]
pub struct Acknowledgement {
    pub first: i64,
    pub last: i64,
    /// One type for all offsets, or one for each.
    pub types: SmallVec<AcknowledgeType, 16>,
}

impl SharePartition {
    /// Applies a member's acknowledgements, which must be in ascending order. Offsets below the
    /// start offset are ignored. Returns the number of records of each type.
    ///
    /// # Errors
    ///
    /// The member does not hold one of the offsets, or may not renew locks.
    pub fn acknowledge(
        &mut self,
        member: &str,
        batches: &[Acknowledgement],
        now: Instant,
    ) -> Result<[u64; AcknowledgeType::ALL.len()], ShareFailure> {
        let start = self.spans.start();
        let batches = || batches.iter().filter(|batch| batch.last >= start);
        let mut ended = None;
        for batch in batches() {
            self.check(member, batch)?;
            if ended == Some(batch.first) {
                let message = format!("offset {} is acknowledged twice", batch.first);
                return Err(ShareFailure::new(ErrorCode::InvalidRecordState, message));
            }
            ended = (batch.types.last() != Some(&AcknowledgeType::Renew)).then_some(batch.last);
        }
        let mut counts = [0; AcknowledgeType::ALL.len()];
        for batch in batches() {
            let mut first = batch.first;
            for types in batch.types.chunk_by(|a, b| a == b) {
                let is_whole = types.len() == batch.types.len();
                let end = if is_whole { batch.last + 1 } else { first + types.len() as i64 };
                counts[types[0] as usize] += self.apply(first..end, types[0], now);
                first = end;
            }
        }
        Ok(counts)
    }

    fn check(&self, member: &str, batch: &Acknowledgement) -> Result<(), ShareFailure> {
        let (start, end) = (self.spans.start(), self.spans.end());
        if batch.last >= end {
            let code = match start == end {
                true => ErrorCode::InvalidRecordState,
                false => ErrorCode::InvalidRequest,
            };
            return Err(ShareFailure::new(
                code,
                format!("offset {} has not been acquired", batch.last),
            ));
        }
        let first = batch.first.max(start);
        for (at, span) in self.spans.overlapping(first..batch.last + 1) {
            let problem = match span.live_lock() {
                Some(lock) if *lock.holder.member == *member => continue,
                Some(_) => "is held by another member",
                None => "is not held: it was acknowledged before, or its lock has expired",
            };
            let message = format!("offset {} {problem}", at.max(first));
            return Err(ShareFailure::new(ErrorCode::InvalidRecordState, message));
        }
        if !self.rules.is_renewable && batch.types.contains(&AcknowledgeType::Renew) {
            let message = "the group may not renew locks: see share.renew.acknowledge.enable";
            return Err(ShareFailure::new(ErrorCode::InvalidRecordState, message));
        }
        Ok(())
    }

    fn apply(
        &mut self,
        offsets: core::ops::Range<i64>,
        kind: AcknowledgeType,
        now: Instant,
    ) -> u64 {
        let (rules, mut records) = (self.rules, 0);
        let expires = now.after(rules.lock);
        for (first, span) in self.spans.within(offsets) {
            records += span.end.abs_diff(first);
            let fate = match kind {
                AcknowledgeType::Gap => Fate::Archived,
                AcknowledgeType::Accept => Fate::Acknowledged,
                AcknowledgeType::Release => rules.released(span.delivery_count),
                AcknowledgeType::Reject => rules.given_up(DeadCause::Rejected),
                AcknowledgeType::Renew => {
                    span.lock.iter_mut().for_each(|lock| lock.expires = expires);
                    continue;
                }
            };
            span.begin_change(fate);
            self.has_changes = true;
        }
        if kind == AcknowledgeType::Renew {
            self.note_expiry(expires);
        }
        records
    }

    /// Releases the records of a session that ends. Returns whether it held any.
    pub fn release(&mut self, holder: &ShareHolder) -> bool {
        let is_of_session =
            |it: &ShareHolder| it.member == holder.member && it.session <= holder.session;
        let mut has_held = false;
        for (_, span) in self.spans.iter_mut() {
            if span.live_lock().is_some_and(|lock| is_of_session(&lock.holder)) {
                span.begin_change(self.rules.released(span.delivery_count));
                has_held = true;
            }
        }
        self.has_changes |= has_held;
        self.is_closing = true;
        has_held
    }
}
