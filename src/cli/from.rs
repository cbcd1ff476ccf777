//! Places in a topic, as people name them.

use core::str::FromStr;

use clap_complete::engine::{ArgValueCandidates, CompletionCandidate};

use super::timestamp;
use crate::types::{Offset, Timestamp};

/// A place in every partition of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum From {
    Beginning,
    End,
    Offset(Offset),
    /// This many records before the end.
    Last(i64),
    Time(Timestamp),
}

impl From {
    /// The places that a shell offers.
    pub(super) fn completions() -> ArgValueCandidates {
        let names = ["beginning", "end", "earliest", "latest"];
        ArgValueCandidates::new(move || names.map(CompletionCandidate::new).into())
    }
}

impl FromStr for From {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let unknown = || {
            if timestamp::parse(&format!("{text}Z")).is_some() {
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
                let time = || timestamp::parse(text).map(Self::Time);
                number.or_else(time).ok_or_else(unknown)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
