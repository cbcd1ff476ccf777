//! `millstream bench compare`.

use std::path::Path;

use clap::{ArgAction, Args};

use crate::cli::json::Json;
use crate::cli::output::{print, print_json};
use crate::cli::table::Table;
use crate::cli::{CliError, text};
use crate::load::report::{FORMAT, Report, milliseconds};
use crate::load::{Change, Comparison, Finding};

/// Compare two results, and tell real changes from noise
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream bench --repeat 5 --json > before.json
  millstream bench --repeat 5 --json > after.json
  millstream bench compare before.json after.json
  millstream bench compare monday.json,tuesday.json wednesday.json,thursday.json")]
pub(super) struct CompareArgs {
    /// Results of `bench --json`, as comma-separated files
    #[arg(value_delimiter = ',', num_args = 1, required = true, action = ArgAction::Set)]
    before: Vec<String>,
    /// Files of the results to compare with them
    #[arg(value_delimiter = ',', num_args = 1, required = true, action = ArgAction::Set)]
    after: Vec<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Prints the comparison of two sets of results.
///
/// # Errors
///
/// Fails if a file cannot be read or is not a benchmark result.
pub(super) fn run(args: &CompareArgs) -> Result<(), CliError> {
    let read = |paths: &[String]| paths.iter().map(|path| read(path)).collect::<Result<_, _>>();
    let (before, after): (Vec<Report>, Vec<Report>) = (read(&args.before)?, read(&args.after)?);
    let comparison = Comparison::new(&before, &after);
    if args.json {
        return print_json(&as_json(&comparison));
    }
    print(summary(&comparison, ["BEFORE", "AFTER"]))
}

fn read(path: &str) -> Result<Report, CliError> {
    parse(path, &text::read_file(Path::new(path))?)
}

pub(super) fn parse(path: &str, text: &str) -> Result<Report, CliError> {
    let no_result = |error| failure!("{path} is not a result of `bench --json`: {error}");
    let report: Report = serde_json::from_str(text).map_err(no_result)?;
    if report.format != FORMAT {
        let format = report.format;
        bail!("{path} has format {format}, and this version reads format {FORMAT}");
    }
    Ok(report)
}

pub(super) fn summary(comparison: &Comparison, [one, other]: [&str; 2]) -> String {
    let mut text = String::new();
    let mut circumstances = Table::new(&["DIFFERENT SETUP", "", one, other]);
    for (subject, name, before, after) in &comparison.circumstances {
        circumstances.row([subject, name, before, after].map(String::clone).into());
    }
    if !circumstances.is_empty() {
        text += &circumstances.render(0);
        text.push('\n');
    }
    let mut table = Table::new(&["PART", "MEASURE", one, other, "CHANGE", "VERDICT"]);
    for change in &comparison.changes {
        let Change { part, measure, before, after, .. } = change;
        let range = change
            .percent
            // Two turns can give a range of many powers of ten.
            .filter(|(_, high)| *high < 1e4 || change.finding != Finding::Noise)
            .map_or("?".to_owned(), |(low, high)| format!("{low:+.0} to {high:+.0} %"));
        let [before, after] = [*before, *after].map(milliseconds);
        let finding = word(change.finding).to_owned();
        table.row(vec![part.clone(), (*measure).to_owned(), before, after, range, finding]);
    }
    if table.is_empty() {
        return text + "the results have no parts in common\n";
    }
    text += &table.render(0);
    if comparison.is_single {
        text += "\nOnly one run was measured, so differences between runs are unknown: measure with \
                 --repeat 5 to be sure.\n";
    }
    text
}

fn word(finding: Finding) -> &'static str {
    match finding {
        Finding::Better => "better",
        Finding::Worse => "worse",
        Finding::Noise => "noise",
        Finding::Unknown => "unknown",
    }
}

fn as_json(comparison: &Comparison) -> Json {
    let circumstances = comparison.circumstances.iter().map(|(subject, name, before, after)| {
        Json::object([
            ("subject", Json::text(subject)),
            ("name", Json::text(name)),
            ("before", Json::text(before)),
            ("after", Json::text(after)),
        ])
    });
    let changes = comparison.changes.iter().map(|change| {
        let bound =
            |of: fn((f64, f64)) -> f64| change.percent.map_or(Json::Null, |it| Json::Real(of(it)));
        Json::object([
            ("part", Json::text(&change.part)),
            ("measure", Json::text(change.measure)),
            ("before", Json::Real(change.before)),
            ("after", Json::Real(change.after)),
            ("percent_low", bound(|(low, _)| low)),
            ("percent_high", bound(|(_, high)| high)),
            ("finding", Json::text(word(change.finding))),
        ])
    });
    Json::object([
        ("circumstances", Json::list(circumstances)),
        ("changes", Json::list(changes)),
        ("single_run", Json::Bool(comparison.is_single)),
    ])
}
