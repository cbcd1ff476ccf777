//! Positions in a topic, as given to `--from` and `--to`.

use core::ops::Range;

use clap_complete::engine::{ArgValueCandidates, CompletionCandidate};

use super::timestamp;
pub(super) use crate::insight::place::Place as From;
use crate::types::{Offset, Timestamp};

/// Returns the position names offered by shell completion.
pub(super) fn completions() -> ArgValueCandidates {
    let names = ["beginning", "end", "earliest", "latest"];
    ArgValueCandidates::new(move || names.map(CompletionCandidate::new).into())
}

/// Allowance for clock skew: a time up to this far ahead of the local clock does not count as
/// future.
const CLOCK_TOLERANCE_MS: i64 = 60_000;
/// Range of plausible Unix timestamps: the years 2001 to 2100.
const LIKELY_MS: Range<i64> = 1_000_000_000_000..4_102_444_800_000;

/// Guesses the unit in which `number` is a plausible Unix timestamp. Returns the unit and the
/// formatted time.
fn likely_time(number: i64) -> Option<(&'static str, String)> {
    let readings = [
        ("seconds", number.saturating_mul(1_000)),
        ("milliseconds", number),
        ("microseconds", number / 1_000),
        ("nanoseconds", number / 1_000_000),
    ];
    let (unit, millis) = readings.into_iter().find(|(_, millis)| LIKELY_MS.contains(millis))?;
    Some((unit, timestamp::format(Timestamp::new(millis))))
}

/// Returns a hint for a user who gave `option` an offset beyond the end of the log. The user may
/// have meant a timestamp, a date or `end`.
pub(super) fn meaning_of_offset(option: &str, offset: Offset) -> String {
    let digits = offset.to_string();
    let date = (digits.len() == 8 && digits.starts_with("20"))
        .then(|| format!("{}-{}-{}", &digits[..4], &digits[4..6], &digits[6..]))
        .filter(|date| Timestamp::from_rfc3339(date).is_some());
    match (likely_time(offset.get()), date) {
        (Some(("milliseconds", time)), _) => {
            format!("if it is milliseconds since 1970 ({time}), write {option} @{offset}")
        }
        (Some((unit, time)), _) => format!("if it is {unit} since 1970, write {option} {time}"),
        (None, Some(date)) => format!("if it is a date, write {option} {date}"),
        (None, None) => format!("for the end of each partition, write {option} end"),
    }
}

/// Returns an error message with a hint if `time` is in the future.
pub(super) fn future_time(option: &str, time: Timestamp, now: Timestamp) -> Option<String> {
    (time.get() > now.get().saturating_add(CLOCK_TOLERANCE_MS)).then(|| {
        match likely_time(time.get()).filter(|(unit, _)| *unit != "milliseconds") {
            Some((unit, meant)) => format!(
                "@{} lies in the future; if it is {unit} since 1970, write {option} {meant}",
                time.get()
            ),
            None => format!(
                "the time lies in the future, as it is now {}; for the end of each partition, write \
                 {option} end",
                timestamp::format(now)
            ),
        }
    })
}

/// Warns if the number in an `@` timestamp looks like seconds. `@` takes milliseconds, so such a
/// number means a time in 1970, before all records.
pub(super) fn warn_of_seconds(option: &str, place: From) {
    if let From::Time(time) = place
        && let Some(("seconds", meant)) = likely_time(time.get())
    {
        eprintln!(
            "millstream: @{} is a time in 1970, since @ takes milliseconds; if it is seconds, write \
             {option} {meant}",
            time.get()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_beyond_the_end_gets_its_likely_meaning() {
        for (number, expected) in [
            (1_769_860_800_000, "write --to @1769860800000"),
            (1_769_860_800, "seconds since 1970, write --to 2026-01-31T12:00:00"),
            (1_769_860_800_000_000, "microseconds since 1970, write --to 2026-01-31T12:00:00"),
            (1_769_860_800_000_000_000, "nanoseconds since 1970, write --to 2026-01-31T12:00:00"),
            (20_260_131, "write --to 2026-01-31"),
            (20_261_331, "write --to end"),
            (i64::MAX, "write --to end"),
        ] {
            let meaning = meaning_of_offset("--to", Offset::new(number));
            assert!(meaning.contains(expected), "{number}: {meaning}");
        }
    }

    #[test]
    fn tells_offsets_from_times() {
        for (text, expected) in [
            ("beginning", From::Beginning),
            ("earliest", From::Beginning),
            ("end", From::End),
            ("latest", From::End),
            ("-10", From::Last(10)),
            ("17", From::Offset(Offset::new(17))),
            ("@17", From::Time(Timestamp::new(17))),
            ("1970-01-01T00:00:01Z", From::Time(Timestamp::new(1000))),
        ] {
            assert_eq!(text.parse(), Ok(expected), "{text}");
        }
        for bad in ["", "-", "--1", "@", "@x", "first", "1970-01-01T00:00:01"] {
            assert!(bad.parse::<From>().is_err(), "{bad}");
        }
        for time in ["2026-01-31T12:00:00", "2026-01-31 12:00", "12:00", "12:00 CET"] {
            let message = time.parse::<From>().unwrap_err();
            assert!(message.contains("2026-01-31T12:00:00Z for UTC"), "{message}");
        }
    }
}
