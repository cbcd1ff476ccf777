//! The result of a check. A check passes only with evidence.

use core::fmt;

use serde::{Deserialize, Serialize};

/// The variants are ordered by precedence: a failure stands even if other evidence is missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    #[default]
    Passed,
    /// Evidence is missing: a sample, a node's answer or a permission.
    Unknown,
    Failed,
}

impl Verdict {
    /// `doubts` has one reason for each piece of missing evidence.
    pub fn of(has_failed: bool, doubts: &[String]) -> Self {
        match (has_failed, doubts) {
            (true, _) => Self::Failed,
            (false, []) => Self::Passed,
            (false, _) => Self::Unknown,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(match self {
            Self::Passed => "passed",
            Self::Unknown => "could not be judged",
            Self::Failed => "failed",
        })
    }
}
