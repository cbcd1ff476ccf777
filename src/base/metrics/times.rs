//! Where the time of a request went.

use crate::types::{Instant, Timestamp};

/// What a request waited for, one after the other, in nanoseconds. Together that is all of the time
/// until its answer was ready.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Times {
    /// Until there was room in the store for what it brings.
    pub room: u64,
    /// Until its batches were validated and compressed, where that was done off the core.
    pub prepare: u64,
    /// Until every partition's core had them in its log.
    pub append: u64,
    /// Until that was durable.
    pub commit: u64,
    /// What the client wanted to wait for: new data, or other members of its group.
    pub wait: u64,
    /// The rest, until the answer was ready.
    pub answer: u64,
}

impl Times {
    /// The names of the stages, in their order.
    pub const STAGES: [&str; 6] = ["room", "prepare", "append", "commit", "wait", "answer"];

    /// The stages, in the order of [`Times::STAGES`].
    pub fn stages(&self) -> [u64; 6] {
        [self.room, self.prepare, self.append, self.commit, self.wait, self.answer]
    }

    pub fn total(&self) -> u64 {
        self.stages().iter().sum()
    }

    /// What the broker took: all but what the client wanted to wait for.
    pub fn own(&self) -> u64 {
        self.total() - self.wait
    }
}

/// Shorter waits are no stall: each request stands for itself.
const NANOS_MIN: u64 = 1_000_000;

/// The longest of the stages of a request that count as the broker's time, and when it was.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stall {
    /// The place in [`Times::STAGES`].
    stage: usize,
    nanos: u64,
    /// In nanoseconds since 1970, as precise as a [`Timestamp`].
    end: i64,
}

impl Stall {
    /// Of a request whose response was ready `at` this time.
    pub fn of(at: Timestamp, times: &Times) -> Self {
        let own = Times { wait: 0, ..*times }.stages();
        let stage = (0..own.len()).max_by_key(|stage| own[*stage]).unwrap_or_default();
        let later: u64 = times.stages()[stage + 1..].iter().sum();
        let ready = at.get().saturating_mul(1_000_000);
        Self { stage, nanos: own[stage], end: ready.saturating_sub_unsigned(later) }
    }

    /// Whether two requests waited for the same thing. They may have begun at any time, but it ended
    /// for both at about the same time: within half of the shorter wait.
    pub fn is_same(&self, other: &Self) -> bool {
        let shorter = self.nanos.min(other.nanos);
        let is_stall = shorter >= NANOS_MIN && self.stage == other.stage;
        is_stall && self.end.abs_diff(other.end) <= shorter / 2
    }
}

/// When a request got how far. What it did not come to happened when it began.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stamps {
    /// Its last byte was there.
    pub received: Instant,
    /// There was room for it, and it was begun.
    pub begun: Instant,
    /// The last of its batches was ready to be appended.
    pub prepared: Instant,
    /// The last was appended.
    pub appended: Instant,
    /// The last was durable.
    pub durable: Instant,
    /// The last moment at which the shard of one of its batches ran a checkpoint.
    pub checkpoint_until: Instant,
}

impl Stamps {
    /// Whether the request spent most of its time on the store, while a checkpoint ran there.
    pub fn waited_for_checkpoint(&self, times: &Times) -> bool {
        let in_store = times.room + times.append + times.commit;
        self.checkpoint_until > self.received && in_store > times.own() / 2
    }

    /// Where the time went of a request whose answer is ready now, `wait` nanoseconds of which it
    /// wanted to wait.
    pub fn times(&self, now: Instant, wait: u64) -> Times {
        let mut last = self.received;
        let mut until = |instant: Instant| {
            let time = instant.get().saturating_sub(last.get());
            last = last.max(instant);
            time
        };
        let (room, prepare) = (until(self.begun), until(self.prepared));
        let (append, commit, rest) = (until(self.appended), until(self.durable), until(now));
        let wait = wait.min(rest);
        Times { room, prepare, append, commit, wait, answer: rest - wait }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_that_wait_together_share_a_stall() {
        const MILLI: u64 = 1_000_000;
        let stall = |at, commit, answer| {
            let times =
                Times { commit: commit * MILLI, answer: answer * MILLI, ..Times::default() };
            Stall::of(Timestamp::new(at), &times)
        };
        let long = stall(10_000, 1_000, 5);
        for (at, commit, is_same) in [
            (10_000, 900, true),
            (9_990, 50, true),
            (9_500, 50, false),
            (10_400, 900, true),
            (10_700, 900, false),
        ] {
            let other = stall(at, commit, 5);
            assert_eq!(long.is_same(&other), is_same, "{at}, {commit}");
            assert_eq!(other.is_same(&long), is_same, "{at}, {commit}");
        }
        assert!(!long.is_same(&stall(10_000, 5, 900)), "another stage");
        let waited = Times { wait: 1_000 * MILLI, ..Times::default() };
        assert!(!long.is_same(&Stall::of(Timestamp::new(10_000), &waited)), "the client's wish");
    }

    #[test]
    fn a_checkpoint_is_named_if_it_ran_while_the_request_waited_for_the_store() {
        let at = Instant::new;
        let named = |checkpoint_until, answered| {
            let stamps = Stamps { received: at(100), durable: at(400), ..Stamps::default() };
            let stamps = Stamps { checkpoint_until: at(checkpoint_until), ..stamps };
            stamps.waited_for_checkpoint(&stamps.times(at(answered), 0))
        };
        assert!(named(300, 410));
        assert!(!named(90, 410), "it was over before the request came");
        assert!(!named(300, 2000), "the time went elsewhere");
    }

    #[test]
    fn all_of_the_time_is_somewhere() {
        let at = Instant::new;
        let stamps = Stamps { received: at(100), begun: at(110), ..Stamps::default() };
        let appended = Stamps { appended: at(150), durable: at(400), ..stamps };
        let times = appended.times(at(407), 0);
        assert_eq!(times.stages(), [10, 0, 40, 250, 0, 7]);
        assert_eq!(times.total(), 307);
        let waited = stamps.times(at(1000), 800);
        assert_eq!((waited.stages(), waited.own()), ([10, 0, 0, 0, 800, 90], 100));
        // The clocks of two cores may differ by a moment.
        assert_eq!(appended.times(at(390), 0).total(), 300);
    }
}
