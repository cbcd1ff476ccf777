//! Runs many seeds and sums their counters, and checks the requirements of CI.

use std::process::Command;
use std::time::Instant;

use millstream_sim::{FIRST_CLUSTER_SEED, FIRST_REPLICATED_SEED, RunReport};

use crate::run::{Case, parallel};
use crate::{corpus, shrink};

/// Single-node seeds of a CI run: enough to reach `CI_CUTS_MIN` power cuts.
const CI_SEEDS: u64 = 700;
const CI_REPLICATED_SEEDS: u64 = 200;
const CI_CLUSTER_SEEDS: u64 = 200;
const CI_CUTS_MIN: u64 = 10_000;
const CI_IN_COMMIT_PERCENT_MIN: u64 = 80;
/// Number of seeds whose traces are compared between two runs, and with another process.
const TRACED: u64 = 8;
/// Maximum number of failing seeds that are shrunk.
const SHOWN_MAX: usize = 4;
/// The prefix of the output line with the trace hash.
pub(crate) const TRACE: &str = "trace ";

/// Runs seeds on all cores. Prints each failure.
pub(crate) fn run(seeds: &[u64], shrinks: bool) -> (bool, RunReport) {
    let start = Instant::now();
    let results = parallel(seeds, |seed| {
        Case::of(*seed).run().inspect_err(|violation| println!("seed {seed}: {violation}"))
    });
    let mut total = RunReport::default();
    let mut failed = Vec::new();
    for (seed, result) in seeds.iter().zip(results) {
        match result {
            Ok(report) => total.add(&report),
            Err(violation) => failed.push((Case::of(*seed), violation)),
        }
    }
    println!("{} seeds in {:?}, {} failed", seeds.len(), start.elapsed(), failed.len());
    let shown = if shrinks { failed.len().min(SHOWN_MAX) } else { 0 };
    let described =
        parallel(&failed[..shown], |(case, violation)| shrink::describe(case, violation.clone()));
    described.iter().for_each(|text| println!("{text}"));
    (failed.is_empty(), total)
}

/// Prints all counters.
pub(crate) fn print(total: &RunReport) {
    for (name, count) in total.counters() {
        println!("{count:>12}  {name}");
    }
    println!("{:>12}  events", total.events);
}

/// The checks that every change must pass: the corpus, a range of seeds with sufficient coverage,
/// and determinism.
pub(crate) fn ci() -> bool {
    let mut seeds = corpus::seeds();
    let (corpus_passed, _) = run(&seeds, true);
    seeds = (1..=CI_SEEDS).collect();
    seeds.extend(FIRST_REPLICATED_SEED..FIRST_REPLICATED_SEED + CI_REPLICATED_SEEDS);
    seeds.extend(FIRST_CLUSTER_SEED..FIRST_CLUSTER_SEED + CI_CLUSTER_SEEDS);
    let (passed, total) = run(&seeds, true);
    print(&total);
    let mut complaints = Vec::new();
    for (name, count) in total.counters() {
        if count == 0 {
            complaints.push(format!("nothing counts as \"{name}\""));
        }
    }
    if total.cuts < CI_CUTS_MIN {
        complaints.push(format!("{} cuts are fewer than {CI_CUTS_MIN}", total.cuts));
    }
    if total.cuts_in_commit * 100 < total.cuts * CI_IN_COMMIT_PERCENT_MIN {
        let (part, all) = (total.cuts_in_commit, total.cuts);
        complaints.push(format!("only {part} of {all} cuts came with a commit in flight"));
    }
    complaints.extend(compare_traces());
    complaints.iter().for_each(|complaint| println!("{complaint}"));
    corpus_passed && passed && complaints.is_empty()
}

/// Checks that a seed gives the same trace in this process and in another.
fn compare_traces() -> Vec<String> {
    let seeds: Vec<u64> = (1..TRACED - 2)
        .chain([FIRST_REPLICATED_SEED, FIRST_CLUSTER_SEED, FIRST_CLUSTER_SEED + 2])
        .collect();
    let program = std::env::current_exe().expect("this program's path");
    let complaints = parallel(&seeds, |seed| {
        let own = [Case::of(*seed).run(), Case::of(*seed).run()];
        let own = own.map(|result| result.map(|report| format!("{:016x}", report.trace)));
        let output = Command::new(&program).args(["--seed", &seed.to_string()]).output();
        let output = output.expect("this program runs again").stdout;
        let text = String::from_utf8_lossy(&output);
        let other = text.lines().find_map(|line| line.strip_prefix(TRACE)).map(str::to_owned);
        let same = own[0] == own[1] && own[0].as_ref().ok() == other.as_ref();
        (!same).then(|| format!("seed {seed} has the traces {own:?}, in another process {other:?}"))
    });
    println!("{TRACED} seeds twice here and once in another process: traces compared");
    complaints.into_iter().flatten().collect()
}
