//! `millstream cluster self-test`.

mod report;
mod rounds;

use core::ops::RangeInclusive;

use clap::Args;

use self::report::SelfTestReport;
use crate::cli::output::{print, print_json};
use crate::cli::{Bootstrap, CliError, units};
use crate::runtime::self_test::SelfTestLimits;

/// Have the running brokers measure their disks, the network between them and the bucket
///
/// It names each part that is much slower than the others, and estimates the rate that the cluster can
/// take. It saturates disks and network, so clients are slower meanwhile. It needs ALTER on the cluster.
/// The exit code is 3 if a part is much slower, or could not be judged.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster self-test
  millstream cluster self-test --duration 20s --size 16GiB --json")]
pub(super) struct SelfTestArgs {
    /// The time for each disk, each link and the bucket, at most 20s. All brokers measure at once
    #[arg(long, value_name = "TIME", default_value = "4s", value_parser = millis)]
    duration: u64,
    /// The most space that a broker uses on a disk or in the bucket, at most 16GiB. It never takes more
    /// than a tenth of a disk's free space
    #[arg(long, value_name = "BYTES", default_value = "1GiB", value_parser = bytes)]
    size: u64,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

fn within(range: RangeInclusive<u64>, name: &str, text: &str) -> Option<u64> {
    units::with_units_resolved(name, text).ok()?.parse().ok().filter(|it| range.contains(it))
}

/// A number without a unit means seconds, as in the other commands.
fn millis(text: &str) -> Result<u64, &'static str> {
    let unit = if text.parse::<f64>().is_ok() { "s" } else { "" };
    within(SelfTestLimits::MILLIS, "duration.ms", &format!("{text}{unit}"))
        .ok_or("write a time from 10ms to 20s")
}

fn bytes(text: &str) -> Result<u64, &'static str> {
    within(SelfTestLimits::BYTES, "size.bytes", text).ok_or("write a size from 1MiB to 16GiB")
}

pub(super) fn run(args: &SelfTestArgs) -> Result<(), CliError> {
    let limits = SelfTestLimits { millis: args.duration, bytes: args.size };
    let (results, controllers) = rounds::measure(args.bootstrap.cluster()?, limits)?;
    let report = SelfTestReport { odd: results.odd_ones(), results, controllers };
    let printed = if args.json { print_json(&report.json()) } else { print(report.text()) };
    // A closed stdout must not hide the verdict.
    if report.has_passed() { printed } else { Err(CliError::Refuted) }
}
