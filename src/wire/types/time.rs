use core::time::Duration;

use chrono::{DateTime, Datelike as _};

use super::number;

/// The Gregorian calendar repeats every 400 years.
const CYCLE_MILLIS: i64 = 146_097 * 86_400_000;

number! {
    /// Milliseconds since the Unix epoch, as in record timestamps. -1 means "none".
    Timestamp(i64)
}
number! {
    /// Nanoseconds on a monotonic clock, for timeouts, leases and latencies.
    Instant(u64)
}

impl Timestamp {
    /// Marks a record or batch without a timestamp.
    pub const NONE: Self = Self::new(-1);

    /// The time that a value from a record, a batch or an index stands for. As in Kafka, a negative
    /// value stands for none. Ages are computed only from this result.
    pub const fn known(self) -> Option<Self> {
        if self.get() >= 0 { Some(self) } else { None }
    }

    /// Formats the time in UTC, such as `2026-01-31T12:00:00.000Z`.
    pub fn to_rfc3339(self) -> String {
        // A record may have any timestamp, but chrono's years end at 262,142.
        let time = DateTime::from_timestamp_millis(self.get().rem_euclid(CYCLE_MILLIS));
        let time = time.expect("a time between 1970 and 2370");
        let year = i64::from(time.year()) + 400 * self.get().div_euclid(CYCLE_MILLIS);
        format!("{year:04}{}", time.format("-%m-%dT%H:%M:%S%.3fZ"))
    }

    /// Parses a time such as `2026-01-31T12:00:00Z`, optionally with fractional seconds or an offset
    /// such as `+02:00`. A date alone means midnight UTC.
    pub fn from_rfc3339(text: &str) -> Option<Self> {
        let time = DateTime::parse_from_rfc3339(text)
            .or_else(|_| DateTime::parse_from_rfc3339(&format!("{text}T00:00:00Z")));
        Some(Self::new(time.ok()?.timestamp_millis()))
    }
}

impl Instant {
    /// The instant `duration` later, saturating on overflow.
    pub fn after(self, duration: Duration) -> Self {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self::new(self.get().saturating_add(nanos))
    }

    /// The time since `earlier`, or zero if `earlier` is in the future.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.get().saturating_sub(earlier.get()))
    }
}

/// The current monotonic and wall-clock time. The runtime reads both clocks once per event loop
/// iteration and passes the result to the shard with each input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time, for measuring durations.
    pub instant: Instant,
    /// Wall-clock time, for timestamps. May jump in either direction.
    pub timestamp: Timestamp,
    /// Wall-clock time for age-based deletion and expiry; see [`TrustedClock`].
    pub trusted: Timestamp,
}

impl Now {
    /// Creates a clock reading whose `trusted` time equals `timestamp`.
    pub const fn new(instant: Instant, timestamp: Timestamp) -> Self {
        Self { instant, timestamp, trusted: timestamp }
    }
}

/// The smallest forward jump of the wall clock that is distrusted. Smaller jumps count as normal
/// clock corrections.
const JUMP_MILLIS_MIN: i64 = 60_000;
/// How long a forward jump is distrusted: long enough for an operator to notice and fix the clock.
const DOUBTED_FOR: Duration = Duration::from_secs(3600);

/// A wall clock for age-based deletion, which protects recent records when the system clock jumps
/// forward, at runtime or across a restart. After such a jump, it keeps to the old time for an
/// hour. A backward jump is accepted immediately, because it only delays deletion.
#[derive(Clone, Debug, Default)]
pub struct TrustedClock {
    /// When the broker last ran before this startup. Cleared by the first call to `read`.
    last_run: Option<Timestamp>,
    /// The trusted offset of the wall clock from the monotonic clock.
    ahead_millis: Option<i64>,
    doubted_since: Option<Instant>,
}

impl TrustedClock {
    /// Creates a clock for a broker that last ran at `last_run`, if known. Downtime cannot be
    /// distinguished from a wrong clock, so it is treated as a forward jump.
    pub fn new(last_run: Option<Timestamp>) -> Self {
        Self { last_run, ..Self::default() }
    }

    /// Accounts for a machine suspend of length `time`, which the monotonic clock does not count.
    pub fn was_suspended(&mut self, time: Duration) {
        let millis = i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        self.ahead_millis = self.ahead_millis.map(|ahead| ahead.saturating_add(millis));
    }

    /// Returns `now` with its `trusted` time filled in. The second value is the size of a forward
    /// clock jump at runtime; it is `Some` only in the call that first detects the jump.
    #[inline]
    pub fn read(&mut self, now: Now) -> (Now, Option<Duration>) {
        let millis = (now.instant.get() / 1_000_000) as i64;
        let ahead_millis = now.timestamp.get().saturating_sub(millis);
        match self.ahead_millis {
            Some(known) if ahead_millis.saturating_sub(known) < JUMP_MILLIS_MIN => {
                (self.ahead_millis, self.doubted_since) = (Some(ahead_millis), None);
                (Now { trusted: now.timestamp, ..now }, None)
            }
            _ => self.read_in_doubt(now, millis, ahead_millis),
        }
    }

    fn read_in_doubt(
        &mut self,
        now: Now,
        millis: i64,
        ahead_millis: i64,
    ) -> (Now, Option<Duration>) {
        if let Some(last_run) = self.last_run.take() {
            let known_millis = last_run.get().saturating_sub(millis).min(ahead_millis);
            self.ahead_millis = Some(known_millis);
            let is_doubted = ahead_millis.saturating_sub(known_millis) >= JUMP_MILLIS_MIN;
            self.doubted_since = is_doubted.then_some(now.instant);
        }
        let known_millis = *self.ahead_millis.get_or_insert(ahead_millis);
        let jump_millis = ahead_millis.saturating_sub(known_millis);
        let since = self.doubted_since.unwrap_or(now.instant);
        if jump_millis < JUMP_MILLIS_MIN || now.instant.since(since) >= DOUBTED_FOR {
            (self.ahead_millis, self.doubted_since) = (Some(ahead_millis), None);
            return (Now { trusted: now.timestamp, ..now }, None);
        }
        let is_new = self.doubted_since.replace(since).is_none();
        let jump = is_new.then(|| Duration::from_millis(jump_millis.unsigned_abs()));
        (Now { trusted: Timestamp::new(millis + known_millis), ..now }, jump)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64, wall_seconds: i64) -> Now {
        Now::new(Instant::new(seconds * 1_000_000_000), Timestamp::new(wall_seconds * 1000))
    }

    #[test]
    fn a_clock_that_is_ahead_at_a_start_counts_after_an_hour() {
        let mut clock = TrustedClock::new(Some(Timestamp::new(1_000_000)));
        let mut trusted = |seconds, wall_seconds| {
            let (now, jump) = clock.read(at(seconds, wall_seconds));
            assert_eq!(jump, None, "it was not set while the broker ran");
            now.trusted.get() / 1000
        };
        assert_eq!(trusted(5, 90_000), 1_000);
        assert_eq!(trusted(15, 90_010), 1_010);
        assert_eq!(trusted(3_605, 93_600), 93_600);
        for (last_run, wall_seconds) in [(1_000, 1_030), (5_000, 1_030)] {
            let mut clock = TrustedClock::new(Some(Timestamp::new(last_run * 1000)));
            assert_eq!(clock.read(at(5, wall_seconds)).0.trusted.get() / 1000, wall_seconds);
        }
    }

    #[test]
    fn a_machine_that_was_suspended_has_the_right_time() {
        let mut clock = TrustedClock::default();
        clock.read(at(5, 1_000));
        clock.was_suspended(Duration::from_secs(8_000));
        let (now, jump) = clock.read(at(6, 9_001));
        assert_eq!((now.trusted.get(), jump), (9_001_000, None));
    }

    #[test]
    fn a_clock_that_is_set_forward_counts_after_an_hour() {
        let mut clock = TrustedClock::default();
        let mut trusted = |seconds: u64, wall_seconds: i64| {
            let instant = Instant::new(seconds * 1_000_000_000);
            let (now, jump) = clock.read(Now::new(instant, Timestamp::new(wall_seconds * 1000)));
            (now.trusted.get() / 1000, jump.map(|jump| jump.as_secs()))
        };
        assert_eq!(trusted(5, 1_000), (1_000, None));
        assert_eq!(trusted(6, 1_002), (1_002, None), "it is corrected");
        assert_eq!(trusted(7, 9_003), (1_003, Some(8_000)));
        assert_eq!(trusted(8, 9_004), (1_004, None), "told once");
        assert_eq!(trusted(9, 1_005), (1_005, None), "set right");
        assert_eq!(trusted(10, 500), (500, None), "set back");
        assert_eq!(trusted(11, 9_007), (501, Some(8_506)));
        assert_eq!(trusted(3_610, 12_606), (4_100, None));
        assert_eq!(trusted(3_611, 12_607), (12_607, None));
        assert_eq!(trusted(3_612, 12_608), (12_608, None));
    }

    #[test]
    fn reads_and_writes_rfc_3339() {
        for (text, millis) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2000-02-29T23:59:59.999Z", 951_868_799_999),
            ("2026-11-21T03:09:00+01:00", 1_795_226_940_000),
            ("2026-11-21t03:09:00.5-01:30", 1_795_235_940_500),
            ("2016-12-31 23:59:60z", 1_483_228_800_000),
            ("2026-11-21", 1_795_219_200_000),
            ("1969-12-31T23:59:59.123456Z", -877),
        ] {
            assert_eq!(Timestamp::from_rfc3339(text), Some(Timestamp::new(millis)), "{text}");
            let again = Timestamp::from_rfc3339(&Timestamp::new(millis).to_rfc3339());
            assert_eq!(again, Some(Timestamp::new(millis)), "{text}");
        }
    }

    #[test]
    fn refuses_what_is_no_time() {
        for text in [
            "",
            "2026",
            "2026-13-01",
            "2026-02-29",
            "2026-1-1",
            "2026-11-21T03:09Z",
            "2026-11-21T03:09:00",
            "2026-11-21T24:00:00Z",
            "2026-11-21T03:09:00.Z",
            "2026-11-21T03:09:00+0100",
            "2026-11-21T03:09:00Zulu",
            "+026-11-21",
            "2026-11-21T03:09:00+24:00",
        ] {
            assert_eq!(Timestamp::from_rfc3339(text), None, "{text}");
        }
    }

    #[test]
    fn every_timestamp_has_a_date() {
        for (millis, text) in [
            (951_868_799_999, "2000-02-29T23:59:59.999Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (-62_167_219_200_001, "-001-12-31T23:59:59.999Z"),
            (253_402_300_800_000, "10000-01-01T00:00:00.000Z"),
            (i64::MAX, "292278994-08-17T07:12:55.807Z"),
            (i64::MIN, "-292275055-05-16T16:47:04.192Z"),
        ] {
            assert_eq!(Timestamp::new(millis).to_rfc3339(), text);
        }
    }
}
