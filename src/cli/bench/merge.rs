//! `millstream bench merge`.

use std::path::Path;

use clap::Args;

use super::compare::parse;
use super::output::ResultOptions;
use crate::cli::{CliError, text};
use crate::load::GeneratorPart;
use crate::load::report::{Report, RunShare};
use crate::types::ColdSort as _;

/// Parts that began further apart did not load the cluster together.
const START_MILLIS_APART_MAX: u64 = 1_000;

/// Add the results of all parts of a run, and judge the sum
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream bench --scenario fan-out --part 1/2 --start-at 2027-01-31T12:00:00Z --json > 1.json
  millstream bench --scenario fan-out --part 2/2 --start-at 2027-01-31T12:00:00Z --json > 2.json
  millstream bench merge 1.json 2.json --html report.html")]
pub(super) struct MergeArgs {
    /// Results of `bench --part --json`, or logs that contain them; - is the standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<String>,
    #[command(flatten)]
    result: ResultOptions,
}

pub(super) fn run(args: &MergeArgs) -> Result<(), CliError> {
    args.result
        .publish(&read(args).and_then(merged).inspect_err(|it| args.result.publish_error(it))?)
}

fn read(args: &MergeArgs) -> Result<Vec<Report>, CliError> {
    let mut reports = Vec::new();
    for file in &args.files {
        let text = text::read_file(Path::new(if file == "-" { "/dev/stdin" } else { file }))?;
        let lines = Vec::from_iter(text.lines().filter(|line| line.starts_with("{\"format\"")));
        for result in if lines.is_empty() { vec![text.as_str()] } else { lines } {
            reports.push(parse(file, result)?);
        }
    }
    Ok(reports)
}

/// Fails unless the reports are all parts of one run, each once.
pub(super) fn merged(mut reports: Vec<Report>) -> Result<Report, CliError> {
    reports.cold_sort_by_key(|it| it.share.map(|share| share.part.number));
    check(&reports)?;
    let mut sum = Report { share: None, ..reports[0].clone() };
    for (number, report) in (2..).zip(&reports[1..]) {
        sum.parts[0].add(&report.parts[0]);
        let new = report.remarks.iter().filter(|it| !sum.remarks.contains(it));
        sum.remarks.extend(Vec::from_iter(new.cloned()));
        let machine = report.manifest.get("machine").cloned();
        sum.manifest.extend(machine.map(|it| (format!("machine of part {number}"), it)));
        for (name, load) in sum.manifest.iter_mut().filter(|it| it.0.starts_with("load")) {
            for field in ["producers", "consumers", "partitions", "threads"] {
                let more =
                    report.manifest.get(name).and_then(|it| it.get(field)?.parse::<u32>().ok());
                let own = load.get(field).and_then(|it| it.parse::<u32>().ok());
                load.extend(
                    own.zip(more)
                        .map(|it| (field.to_owned(), it.0.saturating_add(it.1).to_string())),
                );
            }
        }
    }
    let part = &mut sum.parts[0];
    if let Some(rate) = part.offered_per_second.filter(|_| part.loads.is_empty()) {
        part.name = super::measurement::name_at(rate);
    }
    part.assess();
    sum.assess(false);
    Ok(sum)
}

fn check(reports: &[Report]) -> Result<(), CliError> {
    let share = |it: &Report| {
        it.share.filter(|share| it.parts.len() == 1 && share.part.of <= GeneratorPart::MAX)
    };
    let shares: Option<Vec<RunShare>> = reports.iter().map(share).collect();
    let shares = shares.ok_or_else(|| failure!("a result is not that of a run with --part"))?;
    let (first, of) = (shares[0], shares[0].part.of);
    let cluster = |it: &Report| it.manifest.get("cluster")?.get("id").cloned();
    for (at, (share, report)) in shares.iter().zip(reports).enumerate() {
        let problem = if share.part.of != of || !(1..=of).contains(&share.part.number) {
            format!("is one of {}, not of {of}", share.part.of)
        } else if at > 0 && shares[at - 1].part == share.part {
            "is given twice".to_owned()
        } else if share.load_checksum != first.load_checksum {
            "ran another scenario, or with other options".to_owned()
        } else if cluster(report) != cluster(&reports[0]) {
            "ran on another cluster".to_owned()
        } else if share.start_millis.abs_diff(first.start_millis) > START_MILLIS_APART_MAX {
            "began at another time: give all parts the same --start-at".to_owned()
        } else {
            continue;
        };
        bail!("part {} {problem}", share.part.number);
    }
    let missing = (1..=of).filter(|number| shares.iter().all(|it| it.part.number != *number));
    let missing = Vec::from_iter(missing.map(|number| format!("part {number}/{of} is missing")));
    if missing.is_empty() { Ok(()) } else { Err(CliError::Unjudged(missing)) }
}
