//! Runs many seeds, and sums their counters.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Mutex;
use std::time::Instant;

use millstream_sim::{Feature, Plan, RunKind};

use crate::case::{Case, Counters, Failure};
use crate::shrink;
use crate::workers::parallel;

/// Maximum number of failing seeds that are shrunk.
const SHRUNK_MAX: usize = 4;
/// Number of seeds between two lines of progress.
const PROGRESS_SEEDS: usize = 1000;

#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) counters: Counters,
    /// The features that have met in a run that passed.
    pub(crate) pairs: BTreeSet<(RunKind, (Feature, Feature))>,
    passed: usize,
    failures: Vec<(Case, Failure)>,
}

impl Totals {
    /// A run of no seeds shows nothing, and does not pass.
    pub(crate) fn has_passed(&self) -> bool {
        self.passed > 0 && self.failures.is_empty()
    }

    pub(crate) fn print_counters(&self) {
        self.counters.iter().for_each(|(name, count)| println!("{count:>12}  {name}"));
    }

    fn seeds(&self) -> usize {
        self.passed + self.failures.len()
    }
}

/// Runs plans on all cores. Prints each failure with its command.
pub(crate) fn run(plans: impl Iterator<Item = Plan> + Send, shrinks: bool) -> Totals {
    let (start, totals) = (Instant::now(), Mutex::new(Totals::default()));
    parallel(plans, |worker, plan| {
        let verdict = worker.run(&Case::of(plan));
        let mut totals = totals.lock().expect("no panic holds it");
        match verdict {
            Ok(passed) => {
                totals.passed += 1;
                totals.pairs.extend(plan.pairs().map(|pair| (plan.kind(), pair)));
                for (name, count) in passed.counters {
                    *totals.counters.entry(name).or_default() += count;
                }
            }
            Err(failure) => {
                println!("seed {}: {failure}\n  again: tests/simulate {plan}", plan.seed);
                totals.failures.push((Case::of(plan), failure));
            }
        }
        if totals.seeds().is_multiple_of(PROGRESS_SEEDS) {
            println!("{} seeds so far", totals.seeds());
        }
    });
    let totals = totals.into_inner().expect("no panic holds it");
    println!(
        "{} seeds in {:.0?}, {} failed",
        totals.seeds(),
        start.elapsed(),
        totals.failures.len()
    );
    let shrunk = totals.failures.iter().take(if shrinks { SHRUNK_MAX } else { 0 });
    parallel(shrunk, |worker, (case, failure)| {
        println!("{}", shrink::describe(worker, case, failure))
    });
    totals
}

/// Seeds of all kinds, half of them clusters, from a position within the range of each kind.
pub(crate) fn mixed(position: u64) -> impl Iterator<Item = u64> {
    (position..position + RunKind::SEEDS).flat_map(|position| {
        let [single, replicated, cluster, mirrored] = RunKind::ALL.map(RunKind::first_seed);
        let small = if position.is_multiple_of(3) { replicated } else { single };
        let large = if position.is_multiple_of(5) { mirrored } else { cluster };
        [small + position % RunKind::SEEDS, large + position]
    })
}

/// A position for [`mixed`] that differs in each process.
pub(crate) fn fresh_position() -> u64 {
    RandomState::new().hash_one(()) % (1000 * RunKind::SEEDS)
}
