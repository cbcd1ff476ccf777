//! Parses sizes and rates with units.

/// Parses a number with an optional unit: `k`, `m` or `g` (optionally followed by `B`) for powers
/// of 1,000, and `KiB`, `MiB` or `GiB` for powers of 1,024.
fn number(text: &str) -> Option<f64> {
    let text = text.trim();
    let unit_at = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_at);
    let factor = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1.0,
        "k" | "kb" => 1e3,
        "m" | "mb" => 1e6,
        "g" | "gb" => 1e9,
        "kib" => 1024.0,
        "mib" => 1024.0 * 1024.0,
        "gib" => 1024.0 * 1024.0 * 1024.0,
        _ => return None,
    };
    let number: f64 = number.trim().parse().ok()?;
    (number.is_finite() && number >= 0.0).then_some(number * factor)
}

/// Parses a size such as `100`, `16KiB` or `1MB`.
///
/// # Errors
///
/// Fails if the text is not a size, or is 2 GiB or more, the limit of Kafka's protocol.
pub fn bytes(text: &str) -> Result<usize, String> {
    match number(text) {
        Some(number) if number < 2_147_483_648.0 => Ok(number as usize),
        Some(_) => Err("at most 2 GiB".to_owned()),
        None => Err("write bytes, such as 100, 16KiB or 1MB".to_owned()),
    }
}

/// A rate in records or bytes per second.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum PerSecond {
    Records(f64),
    /// Bytes of keys and values.
    Bytes(f64),
}

impl PerSecond {
    /// Converts the rate to records per second, given the average record size.
    pub fn records(self, record_bytes: f64) -> f64 {
        match self {
            Self::Records(records) => records,
            Self::Bytes(bytes) => bytes / record_bytes.max(1.0),
        }
    }
}

impl core::str::FromStr for PerSecond {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let plain = text.trim().trim_end_matches("/s");
        let is_bytes = plain.ends_with(['B', 'b']);
        match number(plain) {
            Some(number) if number > 0.0 => {
                Ok(if is_bytes { Self::Bytes(number) } else { Self::Records(number) })
            }
            _ => Err("write records a second, such as 5000 or 20k, or bytes, such as 100MB".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_those_people_write() {
        let cases = [("100", 100), ("16KiB", 16_384), ("1.5k", 1_500), ("2 MB", 2_000_000)];
        for (text, expected) in cases {
            assert_eq!(bytes(text), Ok(expected), "{text}");
        }
        for text in ["", "k", "-1", "1x", "nan", "inf", "2GiB", "1e99"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_rate_counts_records_or_bytes() {
        assert_eq!("20k".parse(), Ok(PerSecond::Records(20_000.0)));
        assert_eq!("20k/s".parse(), Ok(PerSecond::Records(20_000.0)));
        assert_eq!("100MB/s".parse(), Ok(PerSecond::Bytes(1e8)));
        assert_eq!(PerSecond::Bytes(1e8).records(1_000.0), 1e5);
        assert!("0".parse::<PerSecond>().is_err());
    }
}
