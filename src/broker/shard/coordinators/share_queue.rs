//! The unanswered calls of one shard for one share partition. The queue decides which calls are
//! sent, repeated and answered, so that they take effect in their order or fail. It performs no
//! I/O.

use core::ops::Range;
use core::time::Duration;
use std::collections::VecDeque;

use crate::coordinator::share::{ShareCall, ShareFailure, ShareResponse};
use crate::store::Reply;
use crate::types::Instant;

/// How long a call is repeated. With the time of its last attempt, it ends before the 30 s after
/// which clients give up.
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// Writes are merged up to this number of batches.
const MERGED_BATCHES_MAX: usize = 10_000;

/// The result of one attempt at a call.
#[derive(Clone, Debug)]
pub(super) enum CallOutcome {
    Final(ShareResponse),
    /// Another attempt may succeed.
    Transient(ShareFailure),
}

#[derive(Debug)]
struct QueuedCall {
    call: ShareCall,
    reply: Reply,
    until: Instant,
    outcome: Option<CallOutcome>,
}

/// One or more calls that go to the coordinator as one.
#[derive(Debug)]
pub(super) struct ShareAttempt {
    pub(super) numbers: Range<u64>,
    pub(super) call: ShareCall,
    pub(super) until: Instant,
}

#[derive(Debug, Default)]
pub(super) struct ShareQueue {
    calls: VecDeque<QueuedCall>,
    /// The number of the first of `calls`.
    first: u64,
    /// The first `sent` of `calls` are in flight or have an outcome.
    sent: usize,
    attempts_in_flight: usize,
    /// Whether the attempts in flight went to a coordinator of this broker.
    is_local: bool,
    /// While this is set nothing is sent, because it would overtake a failed call.
    failure: Option<ShareFailure>,
    pause: Duration,
}

impl ShareQueue {
    pub(super) fn push(&mut self, now: Instant, call: ShareCall, reply: Reply) {
        self.calls.push_back(QueuedCall { call, reply, until: now.after(PATIENCE), outcome: None });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.failure.is_none() && self.sent < self.calls.len()
    }

    /// Returns the next attempt that may be sent. Messages within a broker keep their order, so
    /// they overlap. Another broker gets one attempt at a time, with all writes that have queued up.
    pub(super) fn next_attempt(&mut self, is_local: bool) -> Option<ShareAttempt> {
        if !self.has_unsent() || (self.attempts_in_flight > 0 && !(is_local && self.is_local)) {
            return None;
        }
        let mut unsent = self.calls.range(self.sent..);
        let oldest = unsent.next()?;
        let mut call = oldest.call.clone();
        let count = 1 + unsent.take_while(|it| merge(&mut call, &it.call)).count();
        let start = self.first + self.sent as u64;
        let attempt =
            ShareAttempt { numbers: start..start + count as u64, call, until: oldest.until };
        self.sent += count;
        self.attempts_in_flight += 1;
        self.is_local = is_local;
        Some(attempt)
    }

    /// Takes the outcome of an attempt, and adds the calls that have ended to `answers`, in their
    /// order. Returns a pause after which to call [`Self::resume`], if calls have to be repeated.
    pub(super) fn answered(
        &mut self,
        now: Instant,
        numbers: Range<u64>,
        outcome: CallOutcome,
        answers: &mut Vec<(Reply, ShareResponse)>,
    ) -> Option<Duration> {
        self.attempts_in_flight -= 1;
        match &outcome {
            CallOutcome::Final(_) => self.pause = Duration::ZERO,
            CallOutcome::Transient(failure) => self.failure = Some(failure.clone()),
        }
        let places = (numbers.start - self.first) as usize..(numbers.end - self.first) as usize;
        for (call, outcome) in
            self.calls.range_mut(places.clone()).zip(core::iter::repeat_n(outcome, places.len()))
        {
            call.outcome = Some(outcome);
        }
        let is_final = |it: &QueuedCall| matches!(it.outcome, Some(CallOutcome::Final(_)));
        let failure = self.failure.clone().filter(|_| self.attempts_in_flight == 0);
        let Some(failure) = failure else {
            let ended = self.calls.iter().take_while(|it| is_final(it)).count();
            self.answer_first(ended, None, answers);
            return None;
        };
        // A failed call cannot be repeated once a later one has taken effect.
        let overtaken = self.calls.iter().rposition(is_final).map_or(0, |last| last + 1);
        let expired = self.calls.partition_point(|it| it.until <= now);
        self.answer_first(overtaken.max(expired), Some(&failure), answers);
        self.calls.iter_mut().for_each(|it| it.outcome = None);
        self.sent = 0;
        self.pause = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);
        (!self.calls.is_empty()).then_some(self.pause)
    }

    pub(super) fn resume(&mut self) {
        self.failure = None;
    }

    /// Removes `count` calls. Those without an outcome get `failure`.
    fn answer_first(
        &mut self,
        count: usize,
        failure: Option<&ShareFailure>,
        answers: &mut Vec<(Reply, ShareResponse)>,
    ) {
        self.first += count as u64;
        self.sent = self.sent.saturating_sub(count);
        answers.extend(self.calls.drain(..count).map(|it| match it.outcome {
            Some(CallOutcome::Final(response)) => (it.reply, response),
            Some(CallOutcome::Transient(failure)) => (it.reply, Err(failure)),
            None => (it.reply, Err(failure.expect("only a failure ends unsent calls").clone())),
        }));
    }
}

/// Adds `next` to `call` if both are summaries, or writes of the same epochs. The result has the
/// same effect as both in a row, because the order of batches does not matter.
fn merge(call: &mut ShareCall, next: &ShareCall) -> bool {
    if *next == ShareCall::Summary {
        return *call == ShareCall::Summary;
    }
    let (ShareCall::Write(write), ShareCall::Write(next)) = (call, next) else { return false };
    if (write.state_epoch, write.leader_epoch) != (next.state_epoch, next.leader_epoch)
        || write.batches.len() + next.batches.len() > MERGED_BATCHES_MAX
    {
        return false;
    }
    if next.start_offset.get() == -1 || next.start_offset >= write.start_offset {
        write.start_offset = write.start_offset.max(next.start_offset);
        write.delivery_complete_count = next.delivery_complete_count;
    }
    write.batches.extend_from_slice(&next.batches);
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::share::{DeliveryState, ShareState, StateBatch};
    use crate::types::{LeaderEpoch, Offset, ShardId};

    const START: Instant = Instant::new(0);
    const DONE: CallOutcome = CallOutcome::Final(Ok(None));
    const MOVED: CallOutcome = CallOutcome::Transient(ShareFailure::NOT_COORDINATOR);

    /// A write that moves the start to each of `offsets`, and has a batch there.
    fn write(leader_epoch: i32, offsets: &[i64]) -> ShareCall {
        let batch = |at: &i64| StateBatch {
            first_offset: Offset::new(*at),
            last_offset: Offset::new(*at),
            state: DeliveryState::Acknowledged,
            delivery_count: 1,
        };
        ShareCall::Write(ShareState {
            state_epoch: 1,
            leader_epoch: LeaderEpoch::new(leader_epoch),
            start_offset: Offset::new(offsets[offsets.len() - 1]),
            delivery_complete_count: 1,
            batches: offsets.iter().map(batch).collect(),
        })
    }

    fn push(queue: &mut ShareQueue, item: u32, call: ShareCall) {
        queue.push(START, call, Reply::to_request(ShardId::FIRST, 0, item));
    }

    /// Returns the items that have ended, each with whether it has succeeded, and any pause.
    fn answer(
        queue: &mut ShareQueue,
        now: Instant,
        numbers: Range<u64>,
        outcome: CallOutcome,
    ) -> (Vec<(u32, bool)>, Option<Duration>) {
        let mut answers = Vec::new();
        let pause = queue.answered(now, numbers, outcome, &mut answers);
        (answers.iter().map(|(reply, it)| (reply.item, it.is_ok())).collect(), pause)
    }

    #[test]
    fn writes_for_another_broker_wait_and_merge() {
        let mut queue = ShareQueue::default();
        push(&mut queue, 0, write(1, &[0]));
        assert_eq!(queue.next_attempt(false).unwrap().numbers, 0..1);
        for (item, leader_epoch) in [(1, 1), (2, 1), (3, 2)] {
            push(&mut queue, item, write(leader_epoch, &[item.into()]));
        }
        assert!(queue.next_attempt(false).is_none() && queue.next_attempt(true).is_none());
        assert_eq!(answer(&mut queue, START, 0..1, DONE), (vec![(0, true)], None));
        let merged = queue.next_attempt(false).unwrap();
        assert_eq!((merged.numbers, merged.call), (1..3, write(1, &[1, 2])));
        assert_eq!(answer(&mut queue, START, 1..3, DONE).0, [(1, true), (2, true)]);
        assert_eq!(queue.next_attempt(false).unwrap().call, write(2, &[3]));
        (4..6).for_each(|item| push(&mut queue, item, ShareCall::Summary));
        answer(&mut queue, START, 3..4, DONE);
        assert_eq!(queue.next_attempt(false).unwrap().numbers, 4..6);
    }

    #[test]
    fn a_call_that_was_overtaken_fails_and_the_others_are_repeated() {
        let mut queue = ShareQueue::default();
        for item in 0..3 {
            push(&mut queue, item, ShareCall::Summary);
            assert!(queue.next_attempt(true).is_some());
        }
        assert_eq!(answer(&mut queue, START, 0..1, MOVED), (vec![], None));
        push(&mut queue, 3, ShareCall::Delete);
        assert!(queue.next_attempt(true).is_none());
        assert_eq!(answer(&mut queue, START, 1..2, DONE), (vec![], None));
        let ended = answer(&mut queue, START, 2..3, MOVED);
        assert_eq!(ended, (vec![(0, false), (1, true)], Some(PAUSE_MIN)));
        assert!(queue.next_attempt(true).is_none());
        queue.resume();
        assert_eq!(queue.next_attempt(false).unwrap().numbers, 2..3);
        assert_eq!(answer(&mut queue, START, 2..3, MOVED), (vec![], Some(2 * PAUSE_MIN)));
        queue.resume();
        assert_eq!(queue.next_attempt(false).unwrap().numbers, 2..3);
        let ended = answer(&mut queue, START.after(PATIENCE), 2..3, MOVED);
        assert_eq!(ended, (vec![(2, false), (3, false)], None));
        assert!(queue.is_empty());
    }
}
