//! Errors and notices about settings, worded for the operator.

use core::fmt;
use std::sync::Arc;

use super::providers::{Provided, without};
use super::{secrecy, typing};

/// Maximum length of a setting's name or value in a message; longer text is truncated.
const SHOWN_CHARACTERS_MAX: usize = 80;
/// Maximum length of a problem description, which may quote part of an arbitrarily long value.
const PROBLEM_CHARACTERS_MAX: usize = 1000;

/// Where a setting was configured.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Place {
    File {
        /// The file's path, as the operator wrote it.
        file: Arc<str>,
        /// The 1-based line number.
        line: u32,
    },
    CommandLine,
    /// In a client request.
    Request,
    /// Not configured: the value is a default.
    Default,
}

impl Place {
    /// Ranks places so that an error about two settings can name the one that the user most likely
    /// just set: a request (0), then the command line, the file and the defaults.
    pub(super) fn distance(&self) -> u8 {
        match self {
            Self::Request => 0,
            Self::CommandLine => 1,
            Self::File { .. } => 2,
            Self::Default => 3,
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { file, line } => write!(f, "{file}:{line}: "),
            Self::CommandLine => f.write_str("--set "),
            Self::Request | Self::Default => Ok(()),
        }
    }
}

/// An invalid setting. Maps to Kafka's `INVALID_CONFIG`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettingError {
    pub place: Place,
    pub name: String,
    /// `None` if the value is irrelevant or must not be displayed.
    pub value: Option<String>,
    /// A description of the mistake or of the expected value.
    pub problem: String,
}

impl SettingError {
    /// Leaves out a value that contains a secret, also where `problem` repeats the secret.
    pub(super) fn new(place: Place, name: &str, value: Option<&str>, problem: String) -> Self {
        let secret = value.and_then(secrecy::embedded_secret);
        let problem = match secret {
            Some(secret) => without(&problem, secret.trim()),
            None => problem,
        };
        let value = value.filter(|_| secret.is_none()).map(str::to_owned);
        Self { place, name: name.to_owned(), value, problem }
    }
}

impl fmt::Display for SettingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.place, shown(&self.name))?;
        if let Some(value) = &self.value {
            write!(f, "={}", shown(value))?;
        }
        write!(f, ": {}", shown_to(&self.problem, PROBLEM_CHARACTERS_MAX))
    }
}

impl core::error::Error for SettingError {}

/// All errors found in a broker's settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettingErrors(pub Vec<SettingError>);

impl From<SettingError> for SettingErrors {
    fn from(error: SettingError) -> Self {
        Self(vec![error])
    }
}

impl fmt::Display for SettingErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "\n" };
            write!(f, "{separator}{error}")?;
        }
        Ok(())
    }
}

impl core::error::Error for SettingErrors {}

/// A warning about a setting, shown to the operator once at startup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notice {
    /// No setting has this name.
    Unknown {
        place: Place,
        name: String,
        /// The closest known name, offered as a suggestion.
        nearest: Option<&'static str>,
    },
    /// The setting is accepted but has no effect.
    NoEffect {
        place: Place,
        /// The setting's name, or the part of its value that has no effect.
        what: String,
        reason: &'static str,
    },
    /// A later line of the file overrides this occurrence of the setting.
    Duplicate {
        /// The overridden occurrence.
        place: Place,
        name: String,
        /// The number of the line that takes effect.
        counts: u32,
    },
    /// The value is accepted, but is probably a mistake.
    Doubtful(SettingError),
}

impl Notice {
    pub fn place(&self) -> &Place {
        match self {
            Self::Unknown { place, .. }
            | Self::NoEffect { place, .. }
            | Self::Duplicate { place, .. }
            | Self::Doubtful(SettingError { place, .. }) => place,
        }
    }

    /// Redacts values that came from config providers.
    pub(super) fn hide(&mut self, provided: &Provided) {
        match self {
            Self::NoEffect { what, .. } => *what = provided.hide_in(core::mem::take(what)),
            Self::Doubtful(error) => *error = provided.hide(error.clone()),
            Self::Unknown { .. } | Self::Duplicate { .. } => {}
        }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { place, name, nearest } => {
                write!(f, "{place}{}: {}", shown(name), unknown(*nearest))
            }
            Self::NoEffect { place, what, reason } => {
                write!(f, "{place}{}: accepted, no effect: {reason}", shown(what))
            }
            Self::Duplicate { place, name, counts } => {
                write!(f, "{place}{}: given again on line {counts}, which counts", shown(name))
            }
            Self::Doubtful(error) => write!(f, "{error}"),
        }
    }
}

/// The message for an unknown setting name.
pub(super) fn unknown(nearest: Option<&str>) -> String {
    match nearest {
        Some(nearest) => format!("unknown setting; did you mean {nearest}?"),
        None => "unknown setting".to_owned(),
    }
}

fn shown(text: &str) -> String {
    shown_to(text, SHOWN_CHARACTERS_MAX)
}

/// Truncates `text` and escapes invisible characters, so that it prints on one line.
fn shown_to(text: &str, characters_max: usize) -> String {
    let mut shown = String::new();
    for (count, character) in text.chars().enumerate() {
        if count == characters_max {
            shown.push_str("...");
            break;
        }
        match typing::is_invisible(character) {
            true => shown.extend(character.escape_default()),
            false => shown.push(character),
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(line: u32) -> Place {
        Place::File { file: "server.properties".into(), line }
    }

    #[test]
    fn errors_say_where_what_and_why() {
        let problem = "expected a whole number from 1".to_owned();
        let error = SettingError::new(line(12), "num.partitions", Some("abc"), problem.clone());
        assert_eq!(
            error.to_string(),
            "server.properties:12: num.partitions=abc: expected a whole number from 1"
        );
        let typed = SettingError::new(Place::CommandLine, "cores", Some("a\nb"), problem.clone());
        assert_eq!(typed.to_string(), r"--set cores=a\nb: expected a whole number from 1");
        let sent = SettingError::new(Place::Request, "ssl.key.password", None, problem);
        assert_eq!(sent.to_string(), "ssl.key.password: expected a whole number from 1");
        let long = SettingError::new(line(1), "a", Some(&"x".repeat(1000)), String::new());
        assert!(long.to_string().len() < 150);
    }

    #[test]
    fn notices_say_what_to_do() {
        let name = "num.partition".to_owned();
        let notices = [
            Notice::Unknown { place: line(3), name: name.clone(), nearest: Some("num.partitions") },
            Notice::Unknown { place: Place::CommandLine, name: "x".to_owned(), nearest: None },
            Notice::NoEffect { place: line(4), what: "port".to_owned(), reason: "too old" },
            Notice::Duplicate { place: line(5), name, counts: 9 },
        ];
        let texts: Vec<String> = notices.iter().map(Notice::to_string).collect();
        assert_eq!(
            texts,
            [
                "server.properties:3: num.partition: unknown setting; did you mean num.partitions?",
                "--set x: unknown setting",
                "server.properties:4: port: accepted, no effect: too old",
                "server.properties:5: num.partition: given again on line 9, which counts",
            ]
        );
    }
}
