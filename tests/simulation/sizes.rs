//! Large runs, and bounds on the counts of their work.

use millstream_sim::{CensusRows, RunSize, take_census};

use crate::case::kept_plan;
use crate::seeds;

/// The large runs with faults, in the form of `corpus.txt`.
const RUNS: [&str; 3] = [
    "2000004 transactions 30x2",
    "2000007 groups,transfers,borrowing 3x16",
    "3 transactions,compaction,borrowing 1x64",
];
/// The sizes whose counts are bounded.
const COUNTED: [&str; 4] = ["3x2", "30x2", "3x16", "1x64"];
/// The lowest and highest value of a count at any of those sizes. A highest value is at most about
/// twice the largest count, while the brokers and the shards differ by factors of 10 and 32.
const BOUNDS: &[(&str, f64, f64)] = &[
    ("start: messages per shard", 1.0, 80.0),
    ("metadata bytes per partition", 50.0, 180.0),
    ("load: Produce requests a second", 200.0, 600.0),
    ("load: messages between shards per Produce", 1.0, 24.0),
    ("load: commits per Produce", 0.5, 4.0),
    ("load: replica fetches per Produce", 0.5, 5.0),
    ("load: controller requests per broker-second", 1.0, 6.0),
    ("idle: messages per shard-second", 0.1, 8.0),
    ("idle: commits per shard-second", 0.0, 0.1),
    ("idle: controller requests per broker-second", 1.0, 6.0),
    ("idle: replica fetches per connection-second", 1.0, 2.5),
    ("controller connections per broker", 2.0, 17.0),
    ("replication connections from one node to another", 1.0, 8.0),
    ("failure: metadata bytes per replica", 20.0, 120.0),
    ("failure: controller requests per broker", 1.0, 30.0),
    ("failure: messages per shard", 1.0, 50.0),
    ("return: metadata bytes per replica", 20.0, 220.0),
    ("return: controller requests per broker", 1.0, 80.0),
    ("return: messages per shard", 1.0, 120.0),
];

pub(crate) fn pass() -> bool {
    let complaints = broken_bounds();
    for complaint in &complaints {
        println!("{complaint}");
    }
    seeds::run(RUNS.into_iter().map(kept_plan), false).has_passed() && complaints.is_empty()
}

fn count_in(rows: &CensusRows, name: &str) -> Option<f64> {
    rows.iter().find(|row| row.0 == name).map(|row| row.1)
}

/// Prints a table with a column for each size, and returns the columns.
pub(crate) fn print_counts(sizes: &[RunSize]) -> Result<Vec<CensusRows>, String> {
    let count = |size: &RunSize| take_census(*size).map_err(|it| format!("--counts {size}: {it}"));
    let columns = sizes.iter().map(count).collect::<Result<Vec<_>, _>>()?;
    for size in sizes {
        print!("{:>8}", size.to_string());
    }
    println!("  brokers x shards");
    for (name, _) in columns.iter().max_by_key(|rows| rows.len()).into_iter().flatten() {
        for rows in &columns {
            print!("{:>8}", count_in(rows, name).map_or(String::new(), |it| format!("{it:.1}")));
        }
        println!("  {name}");
    }
    Ok(columns)
}

fn broken_bounds() -> Vec<String> {
    let sizes = COUNTED.map(|size| size.parse().expect("a size"));
    let columns = match print_counts(&sizes) {
        Ok(columns) => columns,
        Err(failure) => return vec![failure],
    };
    let mut complaints = Vec::new();
    for &(name, min, max) in BOUNDS {
        if count_in(&columns[0], name).is_none() {
            complaints.push(format!("no count is called {name:?}"));
        }
        for (size, rows) in sizes.iter().zip(&columns) {
            if let Some(count) = count_in(rows, name).filter(|it| !(min..=max).contains(it)) {
                complaints.push(format!("--counts {size}: {name}: {count:.1}, not {min} to {max}"));
            }
        }
    }
    complaints
}
