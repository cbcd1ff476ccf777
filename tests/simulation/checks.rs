//! The fixed checks: the corpus, seeds with sufficient coverage, large runs, and determinism.

use std::collections::BTreeSet;

use millstream_sim::{Plan, RunKind};

use crate::case::{Case, kept_lines, kept_plan};
use crate::seeds::{self, Totals};
use crate::sizes;
use crate::workers::Worker;

/// The number of each kind's first seeds in the gate.
const GATE_SEEDS: [(RunKind, usize); 4] = [
    (RunKind::Mirrored, 2),
    (RunKind::Cluster, 4),
    (RunKind::Replicated, 4),
    (RunKind::Single, 10),
];
/// The number of each kind's first seeds in the full run.
const SEEDS: [(RunKind, usize); 4] = [
    (RunKind::Mirrored, 20),
    (RunKind::Cluster, 100),
    (RunKind::Replicated, 100),
    (RunKind::Single, 350),
];
/// Seeds up to this number run too, if they add a pair of features.
const SEEDS_FOR_PAIRS: usize = 1000;
const CUTS_MIN: u64 = 5_000;
const IN_COMMIT_PERCENT_MIN: u64 = 80;
/// The number of each kind's seeds whose traces are compared.
const TRACED: usize = 3;

pub(crate) fn gate_passes() -> bool {
    let corpus = run_corpus().has_passed();
    let plans = GATE_SEEDS.into_iter().flat_map(|(kind, count)| first_plans(kind, count));
    seeds::run(plans, true).has_passed() && corpus
}

pub(crate) fn all_pass() -> bool {
    let large = sizes::pass();
    let corpus = run_corpus();
    let totals = seeds::run(SEEDS.into_iter().flat_map(fixed_plans), true);
    totals.print_counters();
    let complaints =
        [missing_counts(&totals, &corpus), missing_pairs(&totals), unequal_traces()].concat();
    complaints.iter().for_each(|complaint| println!("{complaint}"));
    large && corpus.has_passed() && totals.has_passed() && complaints.is_empty()
}

fn run_corpus() -> Totals {
    seeds::run(kept_lines(include_str!("corpus.txt")).map(kept_plan), true)
}

fn first_plans(kind: RunKind, count: usize) -> impl Iterator<Item = Plan> {
    (kind.first_seed()..).take(count).map(Plan::draw)
}

fn fixed_plans((kind, count): (RunKind, usize)) -> impl Iterator<Item = Plan> {
    let mut met = BTreeSet::new();
    first_plans(kind, SEEDS_FOR_PAIRS).enumerate().filter_map(move |(index, plan)| {
        let before = met.len();
        met.extend(plan.pairs());
        (index < count || met.len() > before).then_some(plan)
    })
}

/// The corpus keeps seeds for events that are too rare for the fixed ones.
fn missing_counts(totals: &Totals, corpus: &Totals) -> Vec<String> {
    // A run that ends early checks less, so none is required to.
    let required = totals.counters.iter().filter(|(name, _)| !name.contains("a snapshot could"));
    let zeros =
        required.filter(|(name, count)| **count + corpus.counters.get(*name).unwrap_or(&0) == 0);
    let mut complaints: Vec<_> = zeros.map(|it| format!("nothing counts as {:?}", it.0)).collect();
    let [cuts, in_commit] =
        ["cuts", "cuts in a commit"].map(|it| *totals.counters.get(it).unwrap_or(&0));
    if cuts < CUTS_MIN {
        complaints.push(format!("{cuts} cuts are fewer than {CUTS_MIN}"));
    }
    if in_commit * 100 < cuts * IN_COMMIT_PERCENT_MIN {
        complaints.push(format!("only {in_commit} of {cuts} cuts came with a commit in flight"));
    }
    complaints
}

fn missing_pairs(totals: &Totals) -> Vec<String> {
    println!("{} pairs of features have met", totals.pairs.len());
    let pairs_of = |kind: RunKind| kind.allowed_pairs().map(move |pair| (kind, pair));
    let missing =
        RunKind::ALL.into_iter().flat_map(pairs_of).filter(|it| !totals.pairs.contains(it));
    missing.map(|(kind, pair)| format!("no {kind:?} run has passed with {pair:?}")).collect()
}

/// Checks that a seed gives the same trace twice in one process, and in a new one.
fn unequal_traces() -> Vec<String> {
    let mut worker = Worker::default();
    let compare = |plan| {
        let case = Case::of(plan);
        let verdicts = [worker.run(&case), worker.run(&case), Worker::default().run(&case)];
        let traces = verdicts.map(|verdict| verdict.map(|it| it.trace));
        traces
            .iter()
            .any(|it| *it != traces[0])
            .then(|| format!("{case} has the traces {traces:?}"))
    };
    println!("comparing the traces of {TRACED} seeds of each kind");
    RunKind::ALL
        .into_iter()
        .flat_map(|kind| first_plans(kind, TRACED))
        .filter_map(compare)
        .collect()
}
