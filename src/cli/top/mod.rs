//! `millstream top`.

mod culprits;
mod nodes;

use std::time::Duration;

use clap::Args;

use super::admin_port::AdminPortOptions;
use super::refresh::Refresher;
use super::slowlog::{culprit, places};
use super::table::Table;
use super::{CliError, timestamp, units};
use crate::metrics::Histogram;
use crate::runtime::{ApiStatus, CoreStatus, MemberStatus, Status};
use crate::types::{ColdSort as _, Timestamp};

/// The number of slowest requests shown.
const SLOW: usize = 5;

/// Show live how busy a broker is, and how fast it answers
///
/// Each refresh covers the time since the last one; q quits. When piped, refreshes are printed one after
/// another. With several admin ports, comma-separated, it shows a row for each node.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream top
  millstream top --admin node1:9644,node2:9644,node3:9644
  millstream top --interval 5 --count 1 | mail -s busy ops@example.com")]
pub(super) struct TopArgs {
    /// Seconds between refreshes
    #[arg(long, short, value_name = "SECONDS", default_value_t = 1.0, value_parser = seconds)]
    interval: f64,
    /// Stop after N refreshes
    #[arg(long, short = 'n', value_name = "N")]
    count: Option<u64>,
    #[command(flatten)]
    admin: AdminPortOptions,
}

fn seconds(text: &str) -> Result<f64, String> {
    let seconds = text.parse().ok().filter(|seconds| (0.1..=3600.0).contains(seconds));
    seconds.ok_or_else(|| "a number of seconds from 0.1 to 3600".to_owned())
}

/// Refreshes the view until the user quits or `--count` is reached.
pub(super) fn run(args: &TopArgs) -> Result<(), CliError> {
    // A prompt for the password must come before the refresher takes over the terminal.
    let (ports, mut left) = (args.admin.ports()?, args.count.unwrap_or(u64::MAX));
    let (refresher, interval) = (Refresher::new()?, Duration::from_secs_f64(args.interval));
    let [port] = &ports[..] else { return nodes::run(&ports, &refresher, interval, left) };
    let mut before = Some(port.status()?);
    while left > 0 {
        if refresher.is_over(interval) {
            return Ok(());
        }
        match port.status() {
            Ok(now) => {
                if let Some(before) = before.as_ref().filter(|before| is_later(before, &now)) {
                    refresher.show(&view(before, &now, &port.admin))?;
                    left -= 1;
                }
                before = Some(now);
            }
            // On a terminal, keep waiting: the broker may be restarting, and the user can quit.
            Err(error) if refresher.is_screen => {
                refresher.show(&format!("{error}\n\nwaiting for the broker; q quits\n"))?;
                before = None;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns false if the broker restarted between the two snapshots, which resets its counters.
fn is_later(before: &Status, now: &Status) -> bool {
    let received =
        |status: &Status| status.cores.iter().map(|core| core.received_bytes).sum::<u64>();
    received(before) <= received(now)
}

fn view(before: &Status, now: &Status, admin: &str) -> String {
    let seconds = (now.at_nanos.saturating_sub(before.at_nanos).max(1)) as f64 / 1e9;
    let connections: usize = now.cores.iter().map(|core| core.connections).sum();
    let partitions: usize = now.cores.iter().map(|core| core.partitions).sum();
    let version = &now.version;
    let mut view = format!(
        "Millstream {version} at {admin}, connections: {connections}, partitions: {partitions}\n"
    );
    if let Some(MemberStatus { node, leaders, followers, under_replicated, .. }) = now.cluster {
        view += &format!(
            "node {node} leads {leaders} ({under_replicated} under-replicated), follows {followers}\n"
        );
    }
    view += "\n";
    view += &cores(&before.cores, &now.cores, seconds);
    view += "\n";
    view += &apis(before, now, seconds);
    view += &culprits::table([(before, now)]);
    let mut slow: Vec<_> = now.slow.iter().collect();
    slow.cold_sort_by_key(|slow| core::cmp::Reverse(slow.own_nanos()));
    let mut table = Table::new(&[
        "SLOWEST LATELY",
        "TOOK",
        "WHERE",
        "REQUESTS",
        "CLIENT",
        "SIZE",
        "AT",
        "CULPRIT",
    ]);
    for slow in slow.into_iter().take(SLOW) {
        table.row(vec![
            slow.api.clone(),
            units::nanos(slow.own_nanos()),
            places(slow),
            slow.requests.to_string(),
            slow.client.escape_debug().to_string(),
            units::bytes(slow.bytes as u64),
            timestamp::format(Timestamp::new(slow.at_millis)),
            culprit(slow),
        ]);
    }
    if !table.is_empty() {
        view += "\n";
        view += &table.render(0);
    }
    view
}

fn cores(before: &[CoreStatus], now: &[CoreStatus], seconds: f64) -> String {
    let columns =
        ["CORE", "BUSY", "LONGEST TURN", "IN", "OUT", "CONNECTIONS", "WAITING", "RECENT DATA"];
    let mut table = Table::new(&columns);
    for (index, (before, now)) in before.iter().zip(now).enumerate() {
        let turns = now.turns.histogram().since(&before.turns.histogram());
        let busy = turns.sum_nanos() as f64 / 1e9 / seconds * 100.0;
        let rate = |before: u64, now: u64| {
            let bytes = now.saturating_sub(before) as f64 / seconds;
            format!("{}/s", units::bytes(bytes as u64))
        };
        table.row(vec![
            index.to_string(),
            format!("{:.0} %", busy.min(100.0)),
            time(&turns, 1.0),
            rate(before.received_bytes, now.received_bytes),
            rate(before.sent_bytes, now.sent_bytes),
            now.connections.to_string(),
            (now.waiting_requests + now.waiting_for_room).to_string(),
            units::bytes(now.tail_bytes as u64),
        ]);
    }
    table.render(0)
}

/// Renders the rate and latencies of each API, busiest first, and then a row for disk commits.
fn apis(before: &Status, now: &Status, seconds: f64) -> String {
    let earlier = |api: &ApiStatus| {
        let known = before.apis.iter().find(|before| before.api == api.api);
        known.map_or_else(Histogram::default, |known| known.total.histogram())
    };
    let mut rows: Vec<(String, Histogram)> = now
        .apis
        .iter()
        .map(|api| (api.api.clone(), api.total.histogram().since(&earlier(api))))
        .filter(|(_, since)| since.count() > 0)
        .collect();
    rows.cold_sort_by_key(|(_, since)| core::cmp::Reverse(since.count()));
    let commits = now.wal_commits.histogram().since(&before.wal_commits.histogram());
    rows.push(("commits to disk".to_owned(), commits));
    let mut table = Table::new(&["REQUESTS", "PER SECOND", "P50", "P99", "P99.9", "MAX"]);
    for (name, since) in rows {
        let rate = since.count() as f64 / seconds;
        let mut row = vec![name, format!("{rate:.0}")];
        row.extend([0.5, 0.99, 0.999, 1.0].map(|part| time(&since, part)));
        table.row(row);
    }
    table.render(0)
}

fn time(histogram: &Histogram, part: f64) -> String {
    let nanos = histogram.quantile(part);
    nanos.map_or_else(|| "-".to_owned(), units::nanos)
}
