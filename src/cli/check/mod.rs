//! `millstream check`.

mod device;
mod disk;
mod finding;
mod machine;

use std::path::{Path, PathBuf};

use clap::Args;

use self::disk::DiskFigures;
pub(super) use self::finding::{Finding, Grade};
use super::json::Json;
use super::output::{print, print_json};
use super::units;
use super::{CliError, serve};

/// Durable append throughput of one core when the disk is not the bottleneck.
const CORE_BYTES_PER_SECOND: u64 = 600 << 20;
/// Bytes written to the device per appended byte: each goes to the write-ahead log and to a
/// segment.
const DEVICE_BYTES_PER_BYTE: u64 = 2;

/// Check this machine, estimate its performance, and suggest improvements
///
/// Measures the disk under the data directory for about three seconds, with a file of up to 256 MiB that
/// is removed again.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream check
  millstream check --data /var/lib/millstream --json
  millstream check --quick

The exit code is 3 if a line says bad.")]
pub(super) struct CheckArgs {
    /// The data directory; it does not have to exist yet
    #[arg(long, short, value_name = "DIR", default_value = "millstream-data")]
    data: PathBuf,
    /// Skip the disk measurement
    #[arg(long)]
    quick: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Runs the checks and prints the findings.
pub(super) fn run(args: &CheckArgs) -> Result<(), CliError> {
    serve::raise_descriptor_limit();
    let place = existing(&args.data);
    let mut findings = look(&place);
    let figures = match args.quick {
        true => None,
        false => Some(disk::measure(&place).map_err(|error| {
            let place = place.display();
            failure!(
                "could not measure the disk under {place}: {error}; choose another directory with \
                 --data DIR, or skip this with --quick"
            )
        })?),
    };
    if let Some(figures) = &figures {
        findings.extend(figures.findings(device::cache(&place)));
        findings.push(machine::pauses());
    }
    let worst = findings.iter().map(|finding| finding.grade).max();
    let verdict = if worst == Some(Grade::Bad) { Err(CliError::Refuted) } else { Ok(()) };
    if args.json {
        print_json(&Json::object([
            ("findings", Json::list(findings.iter().map(Finding::to_json))),
            ("disk", figures.as_ref().map_or(Json::Null, DiskFigures::to_json)),
        ]))?;
        return verdict;
    }
    let mut text: String = findings.iter().map(Finding::to_text).collect();
    if let Some(figures) = &figures {
        text += &expectation(figures);
    }
    text += match worst {
        Some(Grade::Bad) => "\nThis machine is not ready: fix the lines that say bad.\n",
        Some(Grade::Slow) => "\nThis machine is ready; the lines that say slow cost performance.\n",
        _ => "\nThis machine is ready.\n",
    };
    print(text)?;
    verdict
}

/// Runs the checks that need no measurement. The data directory `data` does not have to exist.
pub(super) fn look(data: &Path) -> Vec<Finding> {
    let place = existing(data);
    let mut findings = machine::look(Path::new("/"));
    findings.extend(device::look(&place));
    findings
}

/// Returns `data`, or its nearest ancestor that exists.
fn existing(data: &Path) -> PathBuf {
    let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
    data.ancestors().find(|place| place.is_dir()).unwrap_or(Path::new("/")).to_owned()
}

/// Uses the disk measurements to estimate the latency and throughput that clients can expect.
fn expectation(figures: &DiskFigures) -> String {
    let cores = u64::from(serve::cores());
    let by_disk = figures.write_bytes_per_second / DEVICE_BYTES_PER_BYTE;
    let bytes = by_disk.min(cores * CORE_BYTES_PER_SECOND);
    let cores = units::count(cores, "core");
    let time = |part| units::nanos(figures.sync.quantile(part).unwrap_or(0));
    format!(
        "\nWhat to expect on {cores}, with ack.durability=disk:\n  \
         acknowledgements after about {}, 99 % within {}, 99.9 % within {}\n  \
         up to about {}/s of records\n",
        time(0.5),
        time(0.99),
        time(0.999),
        units::bytes(bytes),
    )
}
