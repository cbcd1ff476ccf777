//! The changes of one run of `tune`, and their output. It performs no I/O.

use std::collections::BTreeMap;
use std::path::Path;

use super::boot::BootAction;
use super::kernel::UndoLog;
use crate::cli::check::{Finding, Grade, KernelChange, TuningAdvice};
use crate::cli::json::Json;

pub(super) struct PlannedWrite {
    subject: &'static str,
    reason: String,
    pub(super) change: KernelChange,
    /// Set once the write has failed.
    pub(super) error: Option<String>,
}

pub(super) struct TuningPlan {
    pub(super) writes: Vec<PlannedWrite>,
    /// Findings that the writes do not resolve.
    pub(super) remaining: Vec<Finding>,
    pub(super) boot: BootAction,
}

impl TuningPlan {
    pub(super) fn following(advice: impl Iterator<Item = TuningAdvice>, boot: BootAction) -> Self {
        let mut plan = Self { writes: Vec::new(), remaining: Vec::new(), boot };
        for TuningAdvice { finding, changes } in advice {
            if changes.is_empty() && finding.grade != Grade::Good {
                plan.remaining.push(finding);
            } else {
                changes.into_iter().for_each(|it| plan.add(finding.subject, &finding.found, it));
            }
        }
        plan
    }

    /// `values` has the current value of each logged file that still exists.
    pub(super) fn undoing(
        log: &UndoLog,
        values: BTreeMap<&Path, String>,
        boot: BootAction,
    ) -> Self {
        let mut plan = Self { writes: Vec::new(), remaining: Vec::new(), boot };
        for (path, value) in values {
            if let Some(original) = log.original(path, &value) {
                let change = KernelChange { path: path.into(), from: value, to: original.into() };
                plan.add("undo", "the values from before the tuning", change);
            } else {
                let found = format!("{} stays {value}, which `tune` did not set", path.display());
                plan.remaining.push(Finding::good("undo", found));
            }
        }
        plan
    }

    fn add(&mut self, subject: &'static str, reason: &str, change: KernelChange) {
        self.writes.push(PlannedWrite { subject, reason: reason.to_owned(), change, error: None });
    }

    pub(super) fn failed(&self) -> impl Iterator<Item = &KernelChange> {
        self.writes.iter().filter(|write| write.error.is_some()).map(|write| &write.change)
    }

    pub(super) fn to_text(&self, is_executed: bool) -> String {
        let mut text = String::new();
        for group in self.writes.chunk_by(|one, other| one.reason == other.reason) {
            text += &format!("{}: {}\n", group[0].subject, group[0].reason);
            for PlannedWrite { change: KernelChange { path, from, to }, error, .. } in group {
                let error = error.as_ref().map_or(String::new(), |it| format!(" failed: {it}"));
                text += &format!("  {}: {from} -> {to}{error}\n", path.display());
            }
        }
        text.extend(self.boot.description().map(|it| format!("boot: {it}\n")));
        if !self.remaining.is_empty() {
            text += "\nNot changed by this command:\n";
            text.extend(self.remaining.iter().map(|it| format!("  {}\n", it.to_notice())));
        }
        let (all, failed) = (self.writes.len(), self.failed().count());
        text += &if all == 0 && !self.boot.writes() {
            "\nFound nothing to change.\n".to_owned()
        } else if is_executed {
            format!("\nChanged {} of {all} kernel settings.\n", all - failed)
        } else {
            let more = if matches!(self.boot, BootAction::Blocked(_)) { " --no-boot" } else { "" };
            format!("\nNothing was changed. To make these changes, add --execute{more} as root.\n")
        };
        text.trim_start().to_owned()
    }

    pub(super) fn to_json(&self, is_executed: bool) -> Json {
        let changes = self.writes.iter().map(|write| {
            Json::object([
                ("subject", Json::text(write.subject)),
                ("reason", Json::text(&write.reason)),
                ("path", Json::text(write.change.path.display())),
                ("from", Json::text(&write.change.from)),
                ("to", Json::text(&write.change.to)),
                ("error", write.error.as_ref().map_or(Json::Null, Json::text)),
            ])
        });
        Json::object([
            ("executed", Json::Bool(is_executed)),
            ("changes", Json::list(changes)),
            ("boot", Json::text(self.boot.name())),
            ("findings", Json::list(self.remaining.iter().map(|it| it.to_json(None)))),
        ])
    }
}
