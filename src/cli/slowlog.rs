//! `millstream slowlog`.

use clap::Args;

use super::CliError;
use super::admin_port::AdminPortOptions;
use super::json::Json;
use super::output::print_rows;
use super::timestamp;
use crate::runtime::SlowStatus;
use crate::types::Timestamp;

/// Show the slowest requests of the last minutes, and what they waited for
///
/// Of each API the ten slowest are kept, for ten to twenty minutes. Requests that waited for the same
/// stall are shown as one, the slowest, with their number. Time that a client asked to wait, such as for
/// new data, does not count.
#[derive(Debug, Args)]
#[command(after_help = "\
Stages:
  room     until there was room in the store
  prepare  until batches were decompressed and validated, off the core
  append   until every partition's core had them in its log
  commit   until that was on disk
  answer   the rest, until the answer was ready

(checkpoint) marks a request that mostly waited for the store during a checkpoint.

Examples:
  millstream slowlog
  millstream slowlog --api Produce --json")]
pub(super) struct SlowlogArgs {
    /// Only requests of this API, such as Produce
    #[arg(long, value_name = "NAME")]
    api: Option<String>,
    /// Show at most N requests
    #[arg(long, short = 'n', value_name = "N", default_value_t = 20)]
    max: usize,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    admin: AdminPortOptions,
}

/// Prints the broker's slow requests, slowest first.
pub(super) fn run(args: &SlowlogArgs) -> Result<(), CliError> {
    let [port] = &args.admin.ports()?[..] else {
        bail!("slowlog shows one broker: name it with --admin");
    };
    let mut slow = port.status()?.slow;
    slow.retain(|slow| args.api.as_ref().is_none_or(|api| slow.api.eq_ignore_ascii_case(api)));
    slow.sort_by_key(|slow| core::cmp::Reverse(slow.own_nanos()));
    slow.truncate(args.max);
    let rows = slow.iter().map(|slow| row(slow, args.json)).collect();
    print_rows(rows, args.json, "no requests yet")
}

/// Builds the row of one request. JSON lists every stage, while text shows only the significant
/// ones.
fn row(slow: &SlowStatus, json: bool) -> Json {
    let of_stage = |(stage, nanos): (&str, u64)| (format!("{stage}_seconds"), Json::Nanos(nanos));
    let mut row = vec![
        ("at".to_owned(), Json::text(timestamp::format(Timestamp::new(slow.at_millis)))),
        ("api".to_owned(), Json::text(&slow.api)),
        ("total_seconds".to_owned(), Json::Nanos(slow.own_nanos())),
    ];
    match json {
        true => {
            row.extend(slow.own_stages().map(of_stage));
            row.push(("during_checkpoint".to_owned(), Json::Bool(slow.during_checkpoint)));
        }
        false => row.push(("where".to_owned(), Json::text(places(slow)))),
    }
    row.extend([
        ("requests".to_owned(), slow.requests.into()),
        ("client".to_owned(), Json::text(&slow.client)),
        ("address".to_owned(), Json::text(&slow.address)),
        ("size_bytes".to_owned(), Json::Bytes(slow.bytes as u64)),
        ("partitions".to_owned(), slow.partitions.into()),
    ]);
    Json::Object(row)
}

/// Describes the stages that took more than a tenth of the time, longest first.
pub(super) fn places(slow: &SlowStatus) -> String {
    let least = slow.own_nanos() / 10;
    let mut long: Vec<_> = slow.own_stages().filter(|(_, nanos)| *nanos > least).collect();
    long.sort_by_key(|(_, nanos)| core::cmp::Reverse(*nanos));
    let part = |(stage, nanos): &(&str, u64)| match slow.own_nanos() {
        0 => (*stage).to_owned(),
        all => format!("{stage} {} %", nanos * 100 / all),
    };
    let cause = if slow.during_checkpoint { " (checkpoint)" } else { "" };
    long.iter().map(part).collect::<Vec<_>>().join(", ") + cause
}
