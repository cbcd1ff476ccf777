//! Prints a result, writes its files, and turns its verdict into the exit code.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use rustix::fs::{Access, access};

use super::{junit, summary};
use crate::cli::CliError;
use crate::cli::failure::conclude;
use crate::cli::output::print;
use crate::load::report::Report;

#[derive(Debug, Args)]
#[command(next_help_heading = "Result")]
pub(super) struct ResultOptions {
    /// Print the result as JSON, for `compare` and `merge`
    #[arg(long)]
    json: bool,
    /// Write a report with charts to this file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write latency histograms to this directory, in the format of HdrHistogram's tools
    #[arg(long, value_name = "DIRECTORY")]
    hgrm: Option<PathBuf>,
    /// Write the verdicts to this file as JUnit XML, for CI
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
}

impl ResultOptions {
    /// Fails if a file cannot be written, which must not be found only after a long run.
    pub(super) fn check(&self) -> Result<(), CliError> {
        for path in self.html.iter().chain(&self.junit) {
            let nearest = if path.exists() { path.clone() } else { path.with_file_name(".") };
            let allowed = if path.is_dir() {
                Err(rustix::io::Errno::ISDIR)
            } else {
                access(nearest, Access::WRITE_OK)
            };
            allowed.map_err(|error| CliError::io(path.display(), &error.into()))?;
        }
        Ok(())
    }

    /// Tells CI of a run without a result, so that it does not read an earlier run's file.
    pub(super) fn publish_error(&self, error: &CliError) {
        let mut report = Report::default();
        report.assessment.add(crate::verdict::Verdict::Unknown, error.to_string());
        self.junit.iter().for_each(|path| drop(write(path, &junit::xml(&report))));
    }

    pub(super) fn publish(&self, report: &Report) -> Result<(), CliError> {
        // Print the result first, because writing the files may fail on a full disk.
        let printed = print(if self.json { json(report) + "\n" } else { summary::text(report) });
        self.html.iter().try_for_each(|path| write(path, &page(report)))?;
        self.junit.iter().try_for_each(|path| write(path, &junit::xml(report)))?;
        for (report, folder) in report.clusters().zip(["", "against"]) {
            self.hgrm.iter().try_for_each(|it| write_histograms(&it.join(folder), report))?;
        }
        let all = || report.clusters().map(|it| &it.assessment);
        let failures = Vec::from_iter(all().flat_map(|it| &it.failures));
        failures.iter().filter(|_| self.json).for_each(|it| eprintln!("millstream: failed: {it}"));
        let doubts = Vec::from_iter(all().flat_map(|it| it.unknown.clone()));
        conclude(!failures.is_empty(), &doubts, printed)
    }
}

fn json(report: &Report) -> String {
    serde_json::to_string(report).expect("names are strings")
}

/// Renders the report as a self-contained HTML page with charts.
fn page(report: &Report) -> String {
    // Escape `<` so that the JSON cannot close the element in which it is embedded.
    let json = json(report).replace('<', "\\u003c");
    include_str!("report.html")
        .replace("@VERDICT@", include_str!("verdict.js"))
        .replace("@REPORT@", &json)
}

fn write(path: &Path, text: &str) -> Result<(), CliError> {
    fs::write(path, text).map_err(|error| CliError::io(path.display(), &error))
}

fn write_histograms(directory: &Path, report: &Report) -> Result<(), CliError> {
    fs::create_dir_all(directory).map_err(|error| CliError::io(directory.display(), &error))?;
    for (at, part) in report.parts.iter().enumerate() {
        let commit = part.transactions.as_ref().map(|it| ("commit", &it.commit));
        for (name, of) in [("ack", &part.ack), ("e2e", &part.end_to_end)].into_iter().chain(commit)
        {
            if of.count > 0 {
                write(&directory.join(format!("{}-{name}.hgrm", at + 1)), &of.hgrm())?;
            }
        }
    }
    Ok(())
}
