//! The wall clock, and timestamps as the commands and the console show them.

use crate::client::host;
use crate::types::Timestamp;

/// Formats a time in UTC with milliseconds, or as `-` for `Timestamp::NONE`.
pub fn format(timestamp: Timestamp) -> String {
    if timestamp == Timestamp::NONE { "-".to_owned() } else { timestamp.to_rfc3339() }
}

pub fn now() -> Timestamp {
    let since = host::since_epoch();
    Timestamp::new(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_timestamp_is_a_dash() {
        assert_eq!(format(Timestamp::NONE), "-");
        assert_eq!(format(Timestamp::new(0)), "1970-01-01T00:00:00.000Z");
    }
}
