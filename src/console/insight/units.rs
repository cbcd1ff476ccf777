//! Formats and parses sizes and durations with units.

use core::time::Duration;

use crate::config::{self, Kind};

/// Formats a size in the largest binary unit that fits, with about three significant digits.
pub fn bytes(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    // A value that would round to 1024 moves up to the next unit.
    while value >= 1023.5 {
        value /= 1024.0;
        unit += 1;
    }
    format!("{} {}", three_digits(value, unit == 0), UNITS[unit])
}

/// Formats nanoseconds like [`duration`].
pub fn nanos(nanos: u64) -> String {
    duration(Duration::from_nanos(nanos))
}

/// Formats a duration in a suitable unit, with about three significant digits.
pub fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs_f64();
    let (value, unit) = match seconds {
        0.0 => return "0 s".to_owned(),
        ..0.000_999_5 => (seconds * 1e6, "us"),
        ..0.999_5 => (seconds * 1e3, "ms"),
        ..120.0 => (seconds, "s"),
        ..7_200.0 => (seconds / 60.0, "min"),
        ..172_800.0 => (seconds / 3_600.0, "h"),
        _ => (seconds / 86_400.0, "d"),
    };
    format!("{} {unit}", three_digits(value, false))
}

/// Formats a count with its noun: `1 record` or `2 records`.
pub fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Formats node ids as a comma-separated list.
pub fn ids<'a>(ids: impl IntoIterator<Item = &'a i32>) -> String {
    ids.into_iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

fn three_digits(value: f64, whole: bool) -> String {
    let digits = match value {
        _ if whole => 0,
        ..9.995 => 2,
        ..99.95 => 1,
        _ => 0,
    };
    let text = format!("{value:.digits$}");
    match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text,
    }
}

/// The kind of quantity that a setting or quota measures.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Measure {
    Time {
        /// The setting's own unit, in the plural.
        unit: &'static str,
        unit_ms: u128,
    },
    Bytes,
    BytesPerSecond,
    /// A count or a ratio.
    Plain,
}

impl Measure {
    /// Infers the quantity from the name, because Kafka's definitions have no units. Returns `None`
    /// for an unknown setting whose name gives no hint.
    fn of(name: &str, is_known: bool) -> Option<Self> {
        let time = |unit, unit_ms| Some(Self::Time { unit, unit_ms });
        let ends = |ends: &[&str]| ends.iter().any(|end| name.ends_with(end));
        match name.rsplit('.').next() {
            _ if ends(&[".bytes.per.second", ".throttled.rate", "_byte_rate"]) => {
                Some(Self::BytesPerSecond)
            }
            Some("ms" | "millis") => time("milliseconds", 1),
            Some("seconds" | "secs") => time("seconds", 1_000),
            Some("minutes") => time("minutes", 60_000),
            Some("hours") => time("hours", 3_600_000),
            _ if name == "sasl.kerberos.min.time.before.relogin" => time("milliseconds", 1),
            _ if name.split('.').any(|word| word == "bytes") => Some(Self::Bytes),
            _ if ends(&[".buffer.size", ".receive.size"]) => Some(Self::Bytes),
            _ => is_known.then_some(Self::Plain),
        }
    }

    fn expectation(self) -> String {
        match self {
            Self::Time { unit, .. } => {
                format!(
                    "is a time: write {unit}, or a number with ms, s, min, h, d or w, such as 7d"
                )
            }
            Self::Bytes | Self::BytesPerSecond => format!(
                "is {}: write bytes, or a number with kB, MB, GB, TB, KiB, MiB, GiB or TiB, such \
                 as 10MiB",
                if self == Self::Bytes { "a size" } else { "a size per second" }
            ),
            Self::Plain => "has no unit: write a plain number".to_owned(),
        }
    }
}

/// Returns the length of a time unit in milliseconds. Uppercase `M` is rejected, because it could
/// mean minutes or months.
fn unit_ms(unit: &str) -> Option<u128> {
    match unit.to_ascii_lowercase().as_str() {
        _ if unit == "M" => None,
        "ms" => Some(1),
        "s" | "sec" | "second" | "seconds" => Some(1_000),
        "m" | "min" | "minute" | "minutes" => Some(60_000),
        "h" | "hour" | "hours" => Some(3_600_000),
        "d" | "day" | "days" => Some(86_400_000),
        "w" | "week" | "weeks" => Some(604_800_000),
        _ => None,
    }
}

/// Returns the number of bytes in a size unit. Lowercase `m` is rejected, because a user who writes
/// `retention.bytes=30m` may mean minutes.
fn unit_bytes(unit: &str) -> Option<u128> {
    match unit.to_ascii_lowercase().as_str() {
        _ if unit == "m" => None,
        "b" => Some(1),
        "k" | "kb" => Some(1_000),
        "m" | "mb" => Some(1_000_000),
        "g" | "gb" => Some(1_000_000_000),
        "t" | "tb" => Some(1_000_000_000_000),
        "ki" | "kib" => Some(1 << 10),
        "mi" | "mib" => Some(1 << 20),
        "gi" | "gib" => Some(1 << 30),
        "ti" | "tib" => Some(1 << 40),
        _ => None,
    }
}

/// Fixed-point scale: amounts are summed in billionths of a millisecond or byte, so that fractions
/// are exact.
const PARTS: u128 = 1_000_000_000;

/// Sums terms such as `1h30m` or `1.5 GiB`, scaled by [`PARTS`]. Saturates on overflow.
fn sum_of_terms(mut text: &str, factor: fn(&str) -> Option<u128>) -> Option<u128> {
    let mut sum = 0_u128;
    while !text.is_empty() {
        let (number, rest) = text.split_at(text.find(|it: char| it.is_ascii_alphabetic())?);
        let (unit, rest) =
            rest.split_at(rest.find(|it: char| !it.is_ascii_alphabetic()).unwrap_or(rest.len()));
        let number = number.trim();
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits = format!("{whole}{fraction:0<9}");
        if whole.is_empty() || fraction.len() > 9 || !digits.bytes().all(|it| it.is_ascii_digit()) {
            return None;
        }
        let parts = digits.parse().unwrap_or(u128::MAX);
        (sum, text) = (sum.saturating_add(parts.saturating_mul(factor(unit)?)), rest);
    }
    Some(sum)
}

/// Converts a value such as `7d` or `1MiB` to a plain number in the unit of the setting or quota.
/// Any value that is not a number with a unit is returned unchanged.
///
/// # Errors
///
/// Fails if the unit does not suit the setting, or the result is not a 64-bit integer.
pub fn with_units_resolved(name: &str, value: &str) -> Result<String, String> {
    let definition = config::topic_setting(name)
        .or_else(|| config::broker_setting(name))
        .or_else(|| config::group_setting(name))
        .or_else(|| config::quota(name, false))
        .or_else(|| config::quota(name, true));
    let (kind, text) = (definition.map(|it| it.kind), value.trim());
    let is_number = |text: &str| text.parse::<f64>().is_ok();
    let has_unit = text.trim_start_matches('-').starts_with(|it: char| it.is_ascii_digit())
        && text.contains(|it: char| it.is_ascii_alphabetic())
        && !text.contains("${")
        && !is_number(text);
    let takes_unit = match kind {
        None | Some(Kind::Short | Kind::Int | Kind::Long) => true,
        // In a floating-point setting, `0.5d` and `0.5f` are Java's spelling of 0.5, not units.
        // Quotas (names with `_`) are sent as numbers, so they have no such spelling.
        Some(Kind::Double) => {
            name.contains('_') || !text.strip_suffix(['d', 'D', 'f', 'F']).is_some_and(is_number)
        }
        Some(_) => false,
    };
    let Some(measure) = Measure::of(name, kind.is_some()).filter(|_| has_unit && takes_unit) else {
        return Ok(value.to_owned());
    };
    let (parts, unit, unit_size) = match measure {
        Measure::Time { unit, unit_ms: size } => (sum_of_terms(text, unit_ms), unit, size),
        Measure::Bytes => (sum_of_terms(text, unit_bytes), "bytes", 1),
        Measure::BytesPerSecond => {
            (sum_of_terms(text.strip_suffix("/s").unwrap_or(text), unit_bytes), "bytes", 1)
        }
        Measure::Plain => (None, "", 1),
    };
    let parts = parts.ok_or_else(|| format!("{name}={text}: {name} {}", measure.expectation()))?;
    let Ok(number) = i64::try_from(parts / (PARTS * unit_size)) else {
        return Err(format!("{name}={text}: the value is too large"));
    };
    // Fractional bytes, as in 0.1GiB, are rounded down. Fractional time units are an error.
    if parts % (PARTS * unit_size) != 0 && (unit != "bytes" || number == 0) {
        return Err(format!("{name}={text}: the value is not a whole number of {unit}"));
    }
    Ok(number.to_string())
}

/// Splits `KEY=VALUE`.
///
/// # Errors
///
/// Fails without an equals sign or a key.
pub fn key_and_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("write KEY=VALUE".to_owned()),
    }
}

/// Parses the `NAME=VALUE` of a setting on the command line, and resolves its unit.
///
/// # Errors
///
/// As for [`key_and_value`] and [`with_units_resolved`].
pub fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = key_and_value(text)?;
    let value = with_units_resolved(&name, &value)?;
    Ok((name, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_have_three_digits() {
        let sizes = [0, 999, 1023, 1024, 1536, 123_456, 1 << 30, u64::MAX].map(bytes);
        let expected = ["0 B", "999 B", "1023 B", "1 KiB", "1.5 KiB", "121 KiB", "1 GiB", "16 EiB"];
        assert_eq!(sizes, expected);
        let nanos = [0, 1_500, 999_499, 999_600, 12_340_000, 2_500_000_000, 600_000_000_000];
        let times = nanos.map(|nanos| duration(Duration::from_nanos(nanos)));
        assert_eq!(times, ["0 s", "1.5 us", "999 us", "1 ms", "12.3 ms", "2.5 s", "10 min"]);
        assert_eq!(duration(Duration::from_secs(259_200)), "3 d");
    }

    #[test]
    fn units_become_those_of_the_setting() {
        for (given, expected) in [
            ("retention.ms=7d", "604800000"),
            ("retention.ms=1h30m", "5400000"),
            ("retention.ms= 1.5 hours", "5400000"),
            ("log.retention.hours=2w", "336"),
            ("offsets.retention.minutes=1d", "1440"),
            ("quota.window.size.seconds=2min", "120"),
            ("interval.ms=30s", "30000"),
            ("segment.bytes=1MiB", "1048576"),
            ("retention.bytes=1.5TB", "1500000000000"),
            ("retention.bytes=0.1GiB", "107374182"),
            ("wal.bytes.max=2Gi", "2147483648"),
            ("log.cleaner.dedupe.buffer.size=1kB", "1000"),
            ("log.cleaner.io.max.bytes.per.second=1MB/s", "1000000"),
            ("leader.replication.throttled.rate=1KiB", "1024"),
            ("producer_byte_rate=1MiB/s", "1048576"),
        ] {
            assert_eq!(setting(given).map(|it| it.1).as_deref(), Ok(expected), "{given}");
        }
    }

    #[test]
    fn values_without_a_unit_stay_as_they_are() {
        for given in [
            "retention.ms=-1",
            "retention.ms= 5 ",
            "retention.ms=",
            "retention.ms=soon",
            "retention.ms=1${env:ZEROS}",
            "broker.rack=7d",
            "ssl.key.password=1MiB",
            "min.cleanable.dirty.ratio=0.5d",
            "log.cleaner.io.max.bytes.per.second=1.7E308",
            "producer_byte_rate=1e6",
            "of.a.plugin=7d",
        ] {
            let (name, value) = given.split_once('=').unwrap();
            assert_eq!(with_units_resolved(name, value).as_deref(), Ok(value), "{given}");
        }
    }

    #[test]
    fn a_unit_that_does_not_fit_is_refused() {
        for (given, expected) in [
            ("retention.ms=1MiB", "retention.ms is a time: write milliseconds"),
            ("retention.ms=1M", "is a time"),
            ("retention.ms=-1d", "is a time"),
            ("retention.ms=1,5h", "is a time"),
            ("retention.ms=1h30", "is a time"),
            ("retention.bytes=7d", "retention.bytes is a size"),
            ("retention.bytes=30m", "is a size"),
            ("retention.bytes=1MB/s", "is a size"),
            ("consumer_byte_rate=1h", "is a size per second"),
            ("min.insync.replicas=2d", "has no unit"),
            ("request_percentage=5d", "has no unit"),
            ("log.retention.hours=90min", "not a whole number of hours"),
            ("retention.bytes=0.5B", "not a whole number of bytes"),
            ("retention.ms=99999999999999999999999999999999999999999w", "too large"),
        ] {
            let message = setting(given).unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
    }
}
