//! Sizes and times as people read them.

use core::time::Duration;

/// Bytes in the largest unit of which there is one, with three digits.
pub(super) fn bytes(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    // What would be written as 1024 is one of the next.
    while value >= 1023.5 {
        value /= 1024.0;
        unit += 1;
    }
    format!("{} {}", three_digits(value, unit == 0), UNITS[unit])
}

/// Nanoseconds in a unit that makes them a small number.
pub(super) fn nanos(nanos: u64) -> String {
    duration(Duration::from_nanos(nanos))
}

/// A time in a unit that makes it a small number.
pub(super) fn duration(duration: Duration) -> String {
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

/// A number with its noun, `1 record` or `2 records`.
pub(super) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Node ids, comma-separated.
pub(super) fn ids<'a>(ids: impl IntoIterator<Item = &'a i32>) -> String {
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
}
