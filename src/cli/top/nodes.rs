//! `millstream top` for several nodes.

use core::time::Duration;
use std::thread;

use super::{culprits, is_later, time};
use crate::cli::admin_port::AdminPort;
use crate::cli::refresh::Refresher;
use crate::cli::table::Table;
use crate::cli::{CliError, units};
use crate::metrics::Histogram;
use crate::runtime::{CoreStatus, Status};

const COLUMNS: [&str; 10] = [
    "ADMIN PORT",
    "NODE",
    "LEADS",
    "FOLLOWS",
    "UNDER-REPLICATED",
    "BUSY",
    "IN",
    "OUT",
    "PRODUCE P99",
    "COMMIT P99",
];

pub(super) fn run(
    ports: &[AdminPort],
    refresher: &Refresher,
    interval: Duration,
    count: u64,
) -> Result<(), CliError> {
    let mut before = ask_all(ports);
    if before.iter().all(Result::is_err) {
        return before.swap_remove(0).map(drop);
    }
    for _ in (0..count).take_while(|_| !refresher.is_over(interval)) {
        let (now, mut table, mut errors) = (ask_all(ports), Table::new(&COLUMNS), String::new());
        for (port, looks) in ports.iter().zip(before.iter().zip(&now)) {
            let mut row = vec![port.admin.clone()];
            match looks {
                (Ok(before), Ok(now)) if is_later(before, now) => row.extend(cells(before, now)),
                (_, Ok(_)) => {}
                (_, Err(error)) => errors += &format!("\n{error}\n"),
            }
            row.resize(COLUMNS.len(), "-".to_owned());
            table.row(row);
        }
        let looks =
            before.iter().zip(&now).filter_map(|it| it.0.as_ref().ok().zip(it.1.as_ref().ok()));
        let culprits = culprits::table(looks.filter(|(before, now)| is_later(before, now)));
        refresher.show(&(table.render(0) + &culprits + &errors))?;
        before = now;
    }
    Ok(())
}

fn ask_all(ports: &[AdminPort]) -> Vec<Result<Status, CliError>> {
    let mut all: Vec<Result<Status, CliError>> = thread::scope(|scope| {
        let asked: Vec<_> = ports.iter().map(|port| scope.spawn(|| port.status())).collect();
        asked.into_iter().map(|it| it.join().expect("a request does not panic")).collect()
    });
    Status::locate_culprits(all.iter_mut().flatten());
    all
}

fn cells(before: &Status, now: &Status) -> Vec<String> {
    let seconds = now.at_nanos.saturating_sub(before.at_nanos).max(1) as f64 / 1e9;
    let rate = |value: fn(&CoreStatus) -> u64| {
        let [before, now] = [before, now].map(|it| it.cores.iter().map(value).sum::<u64>());
        now.saturating_sub(before) as f64 / seconds
    };
    let produce = |status: &Status| {
        let api = status.apis.iter().find(|api| api.api == "Produce");
        api.map_or_else(Histogram::default, |api| api.total.histogram())
    };
    let busy = rate(|core| core.turns.histogram().sum_nanos()) / 1e7 / now.cores.len() as f64;
    let mut cells = vec!["-".to_owned(); 4];
    if let Some(it) = now.cluster {
        cells = vec![it.node.to_string()];
        cells.extend([it.leaders, it.followers, it.under_replicated].map(|it| it.to_string()));
    }
    cells.push(format!("{:.0} %", busy.min(100.0)));
    let bytes = [rate(|core| core.received_bytes), rate(|core| core.sent_bytes)];
    cells.extend(bytes.map(|bytes| format!("{}/s", units::bytes(bytes as u64))));
    cells.push(time(&produce(now).since(&produce(before)), 0.99));
    cells.push(time(&now.wal_commits.histogram().since(&before.wal_commits.histogram()), 0.99));
    cells
}
