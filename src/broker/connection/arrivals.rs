//! Estimates when each request of a read arrived.
//!
//! TCP merges queued segments and keeps only the newest one's timestamp, so the kernel dates just the
//! end of a read. Earlier requests arrived between that time and the last moment at which the socket
//! was empty. Within these bounds a request is dated by its newest record, or else by its position.

use core::time::Duration;

use crate::types::{Instant, Timestamp};

/// Record timestamps have whole milliseconds, so they cannot improve on narrower bounds.
const WIDE: Duration = Duration::from_millis(5);
/// This many unread bytes may have closed the receive window.
const WINDOW_BYTES_MIN: usize = 32 << 10;
/// A request is taken to wait at the sender for at most this multiple of the wait in the socket.
const SENDER_WAIT_FACTOR: u64 = 8;
/// Linux's default limit on a send buffer.
const SENDER_BYTES_MAX: u64 = 4 << 20;
/// A connection's rate is measured over half to all of this time.
const RATE_WINDOW: Duration = Duration::from_secs(1);

/// The driver's knowledge of one read.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadTiming {
    pub bytes: usize,
    /// No byte arrived before this instant.
    pub earliest: Instant,
    /// No byte arrived after this instant.
    pub latest: Instant,
    pub read_at: Instant,
    /// `read_at` in nanoseconds since the Unix epoch.
    pub wall_nanos: u64,
    /// Set if the read may have left bytes in the socket.
    pub has_more: bool,
}

impl ReadTiming {
    /// The time for which unread bytes may have blocked the sender.
    fn blocked_nanos(&self) -> u64 {
        let wait = self.read_at.get().saturating_sub(self.latest.get());
        let is_full = self.has_more || self.bytes >= WINDOW_BYTES_MIN;
        if is_full && wait >= WIDE.as_nanos() as u64 { wait } else { 0 }
    }

    fn before_read(&self, nanos: u64) -> Instant {
        Instant::new(self.read_at.get().saturating_sub(nanos))
    }
}

/// The rate at which a socket filled. The bytes that then had to wait at the sender are taken to
/// have continued at that rate.
#[derive(Clone, Copy, Debug)]
struct Filling {
    /// The reads of the bytes that waited in the socket, joined into one.
    waited: ReadTiming,
    /// The bytes that followed without a break.
    later_bytes: u64,
    /// The connection's rate before the stall. The socket may seem to have filled more slowly,
    /// because TCP sends the last bytes of a window only after 200 ms.
    usual_bytes_per_second: f64,
}

impl Filling {
    fn continued(mut self, read: &ReadTiming) -> Option<Self> {
        if self.later_bytes == 0 && read.latest.after(WIDE) <= self.waited.read_at {
            (self.waited.bytes, self.waited.latest) = (self.waited.bytes + read.bytes, read.latest);
        } else {
            self.later_bytes += read.bytes as u64;
        }
        (self.later_bytes <= SENDER_BYTES_MAX).then_some(self)
    }

    fn date(&self, rest: usize) -> Option<Instant> {
        let ReadTiming { bytes, earliest, latest, .. } = self.waited;
        let later = self.later_bytes.checked_sub(rest as u64).filter(|it| *it > 0)?;
        let rate =
            (bytes as f64 / latest.since(earliest).as_secs_f64()).max(self.usual_bytes_per_second);
        Some(
            earliest.after(Duration::try_from_secs_f64((bytes as u64 + later) as f64 / rate).ok()?),
        )
    }
}

/// The arrival times of a connection's unhandled bytes.
#[derive(Debug, Default)]
pub struct Arrivals {
    read: ReadTiming,
    /// How long the sender was blocked in the middle of the request that `read` continues.
    carried_nanos: u64,
    /// After a full socket: the earliest time at which the following requests were sent, and the
    /// time by which the sender should have caught up.
    backlog: Option<(Instant, Instant)>,
    filling: Option<Filling>,
    /// An instant, and the bytes that have arrived since.
    recent: (Instant, u64),
    /// Set if a response has left since the last read, which may have prompted new requests.
    pub has_responded: bool,
}

impl Arrivals {
    /// Notes a read that follows `held_bytes` of an incomplete request.
    pub fn note(&mut self, read: ReadTiming, held_bytes: usize) {
        let before = core::mem::replace(&mut self.read, read);
        self.carried_nanos = match held_bytes {
            0 => 0,
            _ if held_bytes <= before.bytes => before.blocked_nanos(),
            _ => before.blocked_nanos().max(self.carried_nanos),
        };
        let blocked = read.blocked_nanos();
        self.backlog.take_if(|(_, until)| {
            let was_drained =
                held_bytes == 0 && !before.has_more && before.bytes < WINDOW_BYTES_MIN;
            was_drained || *until < read.latest
        });
        let is_unbroken = !core::mem::take(&mut self.has_responded)
            || held_bytes > 0
            || (before.has_more && read.earliest == before.latest);
        let filling = self.filling.filter(|_| is_unbroken && self.backlog.is_some());
        let new = (blocked > 0 && read.bytes >= WINDOW_BYTES_MIN).then(|| {
            let seconds = read.earliest.since(self.recent.0).max(RATE_WINDOW / 8).as_secs_f64();
            Filling {
                waited: read,
                later_bytes: 0,
                usual_bytes_per_second: self.recent.1 as f64 / seconds,
            }
        });
        self.recent = match read.latest.since(self.recent.0) {
            span if span > 2 * RATE_WINDOW => (read.earliest, 0),
            span if span > RATE_WINDOW => (self.recent.0.after(span / 2), self.recent.1 / 2),
            _ => self.recent,
        };
        self.recent.1 += read.bytes as u64;
        self.filling = filling.and_then(|it| it.continued(&read)).or(new);
        let until = Instant::new(read.read_at.get() + blocked);
        if blocked > 0 && self.backlog.is_none_or(|it| it.1 < until) {
            let bound = read.before_read(blocked.saturating_mul(SENDER_WAIT_FACTOR));
            let since = self.backlog.map_or(read.earliest, |it| it.0.max(bound));
            self.backlog = Some((since.min(read.earliest), until));
        }
    }

    /// The arrival of a request of `bytes`, after which `rest` more bytes were read. `None` if the
    /// driver times no reads.
    #[inline]
    pub fn date(
        &self,
        bytes: usize,
        rest: usize,
        newest_record: impl FnOnce() -> Option<Timestamp>,
    ) -> Option<Instant> {
        (self.read.bytes > 0).then(|| self.estimate(bytes, rest, newest_record))
    }

    #[inline(never)]
    fn estimate(
        &self,
        bytes: usize,
        rest: usize,
        newest_record: impl FnOnce() -> Option<Timestamp>,
    ) -> Instant {
        let read = &self.read;
        let is_exact = rest == 0 && !read.has_more && self.backlog.is_none();
        let earliest = self.backlog.map_or(read.earliest, |it| it.0);
        if !is_exact
            && read.latest.since(earliest) >= WIDE
            && let Some(created) = newest_record().and_then(|it| self.within(earliest, it))
        {
            return created;
        }
        let span = read.latest.get().saturating_sub(read.earliest.get());
        let earlier = span.saturating_mul(rest.min(read.bytes) as u64) / read.bytes as u64;
        let carried = if bytes + rest > read.bytes { self.carried_nanos } else { 0 };
        let arrived = Instant::new(read.latest.get() - earlier).min(read.before_read(carried));
        let sent = self.filling.and_then(|it| it.date(rest));
        sent.map_or(arrived, |it| it.max(earliest).min(arrived))
    }

    /// Converts a client's timestamp, unless it contradicts the bounds.
    fn within(&self, earliest: Instant, timestamp: Timestamp) -> Option<Instant> {
        const MILLI: u64 = 1_000_000;
        let start = u64::try_from(timestamp.get()).ok()?.checked_mul(MILLI)?;
        let age = self.read.wall_nanos.checked_sub(start)?;
        let (start, latest) = (self.read.read_at.get().checked_sub(age)?, self.read.latest);
        (start + MILLI >= earliest.get() && start <= latest.get())
            .then(|| Instant::new(start + MILLI / 2).max(earliest).min(latest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: u64 = 1_000_000;

    fn read(bytes: usize, millis: [u64; 3]) -> ReadTiming {
        let [earliest, latest, read_at] = millis.map(|it| Instant::new(it * MILLI));
        ReadTiming { bytes, earliest, latest, read_at, wall_nanos: read_at.get(), has_more: false }
    }

    fn date(arrivals: &Arrivals, bytes: usize, rest: usize, created: i64) -> u64 {
        arrivals.date(bytes, rest, || Some(Timestamp::new(created))).unwrap().get() / MILLI
    }

    #[test]
    fn records_date_a_request_only_within_the_bounds() {
        let mut arrivals = Arrivals::default();
        arrivals.note(read(400, [1000, 1400, 2000]), 0);
        for wrong in [i64::MIN, -1, 900, 1500, i64::MAX] {
            assert_eq!([300, 100, 0].map(|it| date(&arrivals, 100, it, wrong)), [1100, 1300, 1400]);
        }
        assert_eq!([300, 0].map(|it| date(&arrivals, 100, it, 1390)), [1390, 1400]);
    }

    #[test]
    fn a_full_socket_is_extrapolated_unless_responses_prompted_the_requests() {
        for (has_responded, expected) in [(false, [1200, 1300]), (true, [2001; 2])] {
            let mut arrivals = Arrivals::default();
            arrivals.note(read(100_000, [1000, 1100, 2000]), 0);
            arrivals.has_responded = has_responded;
            arrivals.note(read(200_000, [2001; 3]), 0);
            assert_eq!([100_000, 0].map(|rest| date(&arrivals, 100, rest, -1)), expected);
        }
    }

    #[test]
    fn a_blocked_sender_counts_and_a_slow_one_does_not() {
        for (first_read_at, expected) in [(2000, [1010, 1500]), (1010, [2001, 2001])] {
            let mut arrivals = Arrivals::default();
            arrivals.note(read(100_000, [1000, 1010, first_read_at]), 0);
            arrivals.note(read(200, [2001; 3]), 100_000);
            assert_eq!(
                [date(&arrivals, 100_100, 100, -1), date(&arrivals, 100, 0, 1500)],
                expected
            );
            arrivals.note(read(100, [2002; 3]), 0);
            assert_eq!(date(&arrivals, 100, 0, 1500), 2002);
        }
    }
}
