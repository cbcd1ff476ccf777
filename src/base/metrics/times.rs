//! Breaks a request's latency down into stages.

use crate::types::{Instant, Timestamp};

/// Nanoseconds that a request spent in each consecutive stage. The stages add up to the time until
/// the response was ready.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Times {
    /// Waiting in the socket, or behind earlier requests of the connection.
    pub socket: u64,
    /// Waiting until the storage layer has capacity for the request (back-pressure).
    pub room: u64,
    /// Validating and compressing batches on a worker thread.
    pub prepare: u64,
    /// Waiting until the cores that own the request's partitions have appended its batches.
    pub append: u64,
    /// Waiting until the appends are durable.
    pub commit: u64,
    /// Waiting that is part of the request's semantics: a fetch waiting for new data, or a member
    /// waiting for the rest of its group.
    pub wait: u64,
    /// The remaining time until the response was ready.
    pub answer: u64,
}

impl Times {
    /// The names of the stages, in order.
    pub const STAGES: [&str; 7] =
        ["socket", "room", "prepare", "append", "commit", "wait", "answer"];

    /// The stages, in the order of [`Times::STAGES`].
    pub fn stages(&self) -> [u64; 7] {
        [self.socket, self.room, self.prepare, self.append, self.commit, self.wait, self.answer]
    }

    pub fn total(&self) -> u64 {
        self.stages().iter().sum()
    }

    /// The time attributable to the broker: the total without `wait`.
    pub fn own(&self) -> u64 {
        self.total() - self.wait
    }
}

/// The shortest delay that counts as a stall. Requests with shorter delays are never merged into
/// one entry.
const NANOS_MIN: u64 = 1_000_000;

/// The main delay of a request: its longest stage other than `wait`, and when that stage ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stall {
    /// Index into [`Times::STAGES`].
    stage: usize,
    nanos: u64,
    /// When the stage ended, in nanoseconds since the Unix epoch, with millisecond precision.
    end: i64,
}

impl Stall {
    /// The stall of a request whose response was ready at time `at`.
    pub fn of(at: Timestamp, times: &Times) -> Self {
        let own = Times { wait: 0, ..*times }.stages();
        let stage = (0..own.len()).max_by_key(|stage| own[*stage]).unwrap_or_default();
        let later: u64 = times.stages()[stage + 1..].iter().sum();
        let ready = at.get().saturating_mul(1_000_000);
        Self { stage, nanos: own[stage], end: ready.saturating_sub_unsigned(later) }
    }

    /// Whether two requests were delayed by the same event: both stalled in the same stage, and the
    /// end times differ by at most half the duration of the shorter stall.
    pub fn is_same(&self, other: &Self) -> bool {
        let shorter = self.nanos.min(other.nanos);
        let is_stall = shorter >= NANOS_MIN && self.stage == other.stage;
        is_stall && self.end.abs_diff(other.end) <= shorter / 2
    }
}

/// The instants at which a request finished each stage. A skipped stage keeps the default value and
/// counts as zero time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stamps {
    /// The time between the request's arrival and `received`.
    pub socket_nanos: u64,
    /// The shard first tried to handle the request.
    pub received: Instant,
    /// Back-pressure from the storage layer ended, and processing started.
    pub begun: Instant,
    /// The last batch was ready to be appended.
    pub prepared: Instant,
    /// The last batch was appended.
    pub appended: Instant,
    /// The last batch became durable.
    pub durable: Instant,
    /// The latest instant at which a checkpoint was running on any shard that appended one of the
    /// request's batches.
    pub checkpoint_until: Instant,
}

impl Stamps {
    pub fn arrived(&self) -> Instant {
        Instant::new(self.received.get().saturating_sub(self.socket_nanos))
    }

    /// Whether a checkpoint probably delayed the request: one was running after the request
    /// arrived, and the storage stages took more than half of the request's time (excluding
    /// `wait`).
    pub fn waited_for_checkpoint(&self, times: &Times) -> bool {
        let in_store = times.room + times.append + times.commit;
        self.checkpoint_until > self.received && in_store > times.own() / 2
    }

    /// Computes the stage times of a request whose response is ready at `now`. `wait` is the time
    /// in nanoseconds that the client asked to wait, as with `fetch.max.wait.ms`.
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
        Times {
            socket: self.socket_nanos,
            room,
            prepare,
            append,
            commit,
            wait,
            answer: rest - wait,
        }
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
        assert_eq!(times.stages(), [0, 10, 0, 40, 250, 0, 7]);
        assert_eq!(times.total(), 307);
        let waited = stamps.times(at(1000), 800);
        assert_eq!((waited.stages(), waited.own()), ([0, 10, 0, 0, 0, 800, 90], 100));
        // The clocks of two cores may differ slightly.
        assert_eq!(appended.times(at(390), 0).total(), 300);
    }
}
