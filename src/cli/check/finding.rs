//! The results of machine checks.

use std::path::Path;

use crate::cli::json::Json;

/// Severity of a finding, ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Grade {
    /// No action is needed.
    Good,
    /// The facts for this check are not available.
    Unknown,
    /// Performance suffers.
    Slow,
    /// The broker cannot run, or may lose acknowledged records.
    Bad,
}

impl Grade {
    fn name(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Unknown => "unknown",
            Self::Slow => "slow",
            Self::Bad => "bad",
        }
    }
}

/// The result of one check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Finding {
    /// Name of the check, such as "file system".
    pub(crate) subject: &'static str,
    pub(crate) grade: Grade,
    /// Description of the observed state.
    pub(crate) found: String,
    /// Suggested fix, as a command where possible.
    pub(crate) remedy: Option<String>,
}

impl Finding {
    pub(crate) fn good(subject: &'static str, found: impl Into<String>) -> Self {
        Self { subject, grade: Grade::Good, found: found.into(), remedy: None }
    }

    pub(super) fn unknown(subject: &'static str, found: String, remedy: &str) -> Self {
        Self { subject, grade: Grade::Unknown, found, remedy: Some(remedy.into()) }
    }

    pub(super) fn slow(subject: &'static str, found: String, remedy: impl Into<String>) -> Self {
        Self { subject, grade: Grade::Slow, found, remedy: Some(remedy.into()) }
    }

    pub(super) fn bad(subject: &'static str, found: String, remedy: impl Into<String>) -> Self {
        Self { subject, grade: Grade::Bad, found, remedy: Some(remedy.into()) }
    }

    pub(super) fn to_text(&self) -> String {
        let mut text = format!("{:<7} {:<14} {}\n", self.grade.name(), self.subject, self.found);
        if let Some(remedy) = &self.remedy {
            text += &format!("{:<22} do: {remedy}\n", "");
        }
        text
    }

    /// Formats the finding as one line for the broker's startup output.
    pub(crate) fn to_notice(&self) -> String {
        let remedy = self.remedy.as_ref().map_or(String::new(), |remedy| format!("; {remedy}"));
        format!("{}: {}{remedy}", self.subject, self.found)
    }

    pub(crate) fn to_json(&self, directory: Option<&Path>) -> Json {
        Json::object([
            ("subject", Json::text(self.subject)),
            ("grade", Json::text(self.grade.name())),
            ("found", Json::text(&self.found)),
            ("remedy", self.remedy.as_ref().map_or(Json::Null, Json::text)),
            ("directory", directory.map_or(Json::Null, |it| Json::text(it.display()))),
        ])
    }
}
