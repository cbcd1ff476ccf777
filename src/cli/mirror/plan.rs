//! The output of the commands that change a mirror. Text is printed step by step, and JSON as one
//! object at the end.

use core::fmt::Display;

use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::{CliError, units};
use crate::registry::client::printable;

/// The names in one sentence.
const NAMED_MAX: usize = 10;

#[derive(Debug)]
pub(super) struct MirrorPlan {
    mirror: String,
    is_json: bool,
    tables: Vec<(String, Json)>,
    notes: Vec<String>,
}

impl MirrorPlan {
    pub(super) fn new(mirror: &str, is_json: bool) -> Self {
        Self { mirror: mirror.to_owned(), is_json, tables: Vec::new(), notes: Vec::new() }
    }

    /// Ignores a closed stdout, which would otherwise end a switch halfway with exit code 0.
    fn show(&self, text: &str) {
        if !self.is_json {
            drop(print(text));
        }
    }

    pub(super) fn table(
        &mut self,
        field: &str,
        heading: &str,
        rows: impl IntoIterator<Item = Json>,
    ) {
        let rows = Json::list(rows);
        if let Some(table) = rows.table() {
            self.show(&format!("{}:\n{table}\n", printable(heading)));
        }
        self.tables.push((field.to_owned(), rows));
    }

    /// Adds a list of topics to the JSON only.
    pub(super) fn list<'a>(&mut self, field: &str, topics: impl IntoIterator<Item = &'a String>) {
        let rows = topics.into_iter().map(|it| Json::object([("topic", Json::text(it))]));
        self.tables.push((field.to_owned(), Json::list(rows)));
    }

    /// Adds a sentence, unless it has been said already.
    pub(super) fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.show(&format!("{}\n", printable(&note)));
            self.notes.push(note);
        }
    }

    /// Adds a sentence about `names`, if there are any.
    pub(super) fn note_all(&mut self, text: &str, names: impl IntoIterator<Item = impl Display>) {
        let names = Vec::from_iter(names.into_iter().map(|it| it.to_string()));
        if !names.is_empty() {
            self.note(format!("{text}: {}", names.join(", ")));
        }
    }

    pub(super) fn not_executed(self) -> Result<(), CliError> {
        self.end(false, "nothing was changed: add --execute to carry out this plan")
    }

    pub(super) fn executed(self, summary: &str) -> Result<(), CliError> {
        self.end(true, summary)
    }

    fn end(self, is_executed: bool, summary: &str) -> Result<(), CliError> {
        if !self.is_json {
            return print(format!("{}\n", printable(summary)));
        }
        let mut fields = Json::fields([
            ("mirror", Json::Text(self.mirror)),
            ("executed", Json::Bool(is_executed)),
        ]);
        fields.extend(self.tables);
        fields.push(("notes".to_owned(), Json::list(self.notes.into_iter().map(Json::Text))));
        print_json(&Json::Object(fields))
    }
}

pub(super) fn topic_count(count: usize) -> String {
    units::count(count as u64, "topic")
}

/// Appends the first few of `names` to `text`. `None` if there are none.
pub(super) fn naming(text: &str, names: impl IntoIterator<Item = impl Display>) -> Option<String> {
    let mut names = names.into_iter().fuse();
    let first = Vec::from_iter(names.by_ref().take(NAMED_MAX).map(|it| printable(&it.to_string())));
    let rest = match names.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!first.is_empty()).then(|| format!("{text}: {}{rest}", first.join(", ")))
}

/// Fails if there are any `names`.
pub(super) fn refuse_any(
    problem: &str,
    names: impl IntoIterator<Item = impl Display>,
    remedy: &str,
) -> Result<(), CliError> {
    naming(problem, names).map_or(Ok(()), |problem| Err(failure!("{problem}; {remedy}")))
}
