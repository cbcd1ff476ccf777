//! Positions in a topic, as users write them.

use core::str::FromStr;

use crate::types::{Offset, Timestamp};

/// A position that applies to every partition of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place {
    Beginning,
    End,
    Offset(Offset),
    /// The given number of records before the end.
    Last(i64),
    Time(Timestamp),
}

impl FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let unknown = || {
            if Timestamp::from_rfc3339(&format!("{text}Z")).is_some() {
                return format!(
                    "a time needs its zone: {text}Z for UTC, or an offset such as {text}+02:00"
                );
            }
            if text.contains(':') {
                return "a time needs a date, seconds and a zone: 2026-01-31T12:00:00Z for UTC, or an \
                        offset such as 2026-01-31T12:00:00+02:00"
                    .to_owned();
            }
            "write beginning, end, an offset, -N for the last N records, a time such as \
             2026-01-31T12:00:00Z, or @ and milliseconds since 1970"
                .to_owned()
        };
        let offset = |text: &str| text.parse::<i64>().ok().filter(|number| *number >= 0);
        match text {
            "beginning" | "earliest" | "oldest" | "start" => Ok(Self::Beginning),
            "end" | "latest" | "newest" => Ok(Self::End),
            _ => {
                if let Some(count) = text.strip_prefix('-') {
                    return offset(count).map(Self::Last).ok_or_else(unknown);
                }
                if let Some(millis) = text.strip_prefix('@') {
                    let millis = offset(millis).ok_or_else(unknown)?;
                    return Ok(Self::Time(Timestamp::new(millis)));
                }
                let number = offset(text).map(|number| Self::Offset(Offset::new(number)));
                let time = || Timestamp::from_rfc3339(text).map(Self::Time);
                number.or_else(time).ok_or_else(unknown)
            }
        }
    }
}
