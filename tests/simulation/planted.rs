//! Planted bugs: each must be caught by a property that is relevant to it, and the same seed must
//! pass without the bug.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use millstream_base::planted::Bug;
use millstream_sim::Plan;

use crate::case::{Case, kept_lines, kept_plan};
use crate::catchers::{
    catchers, cluster_catchers, mirror_catchers, security_catchers, share_catchers,
};
use crate::workers::{Worker, parallel};

/// Number of seeds, from the kept one on, within which a bug must be caught.
pub(crate) const SEEDS_MAX: usize = 10;

/// The tenth that the gate plants. Most seeds catch them, so an unrelated change does not lose one.
const TENTH: [Bug; 16] = [
    Bug::AcknowledgeBeforeCommit,
    Bug::ForgetCarriedBlock,
    Bug::LoseProducers,
    Bug::DropLatest,
    Bug::MoveWithoutRest,
    Bug::CommitOneMore,
    Bug::StableIsHighWatermark,
    Bug::ForgetAbortedAtRestart,
    Bug::DenialLoses,
    Bug::ServeBeforeLogin,
    Bug::ShareAcquireHeld,
    Bug::AcknowledgeUnreplicated,
    Bug::ReadUnreplicated,
    Bug::FetchBeforeCommit,
    Bug::FollowerShowsLogEnd,
    Bug::DeleteBeforeUpload,
];

/// Whether a unit test or `tests/library/shard` catches the bug instead.
fn is_for_unit_tests(bug: &Bug) -> bool {
    // Few seeds trigger these, so each simulator change would need a long search.
    let named = [
        Bug::AcceptStaleFetch,
        Bug::AcceptOldShareLeader,
        Bug::CommitAloneInDiskQuorum,
        Bug::DecideBeforeCommit,
        Bug::ForgetLeftPartition,
        Bug::RefuseWhileDeposed,
        Bug::ReviveRemovedReplica,
        Bug::ShortenBeforeCommit,
        Bug::SortCarriedFirst,
    ];
    named.contains(bug)
        || ["Quorum", "Controller"].iter().any(|prefix| format!("{bug:?}").starts_with(prefix))
}

pub(crate) fn named(name: &str) -> Result<Bug, String> {
    let found = Bug::ALL.iter().copied().find(|bug| format!("{bug:?}") == name);
    found.ok_or_else(|| format!("no bug is called {name}; there are {:?}", Bug::ALL))
}

fn selected(name: &str) -> Result<Vec<Bug>, String> {
    let family = match name {
        "all" => return Ok(Bug::ALL.to_vec()),
        "tenth" => return Ok(TENTH.to_vec()),
        "cluster" => cluster_catchers,
        "mirror" => mirror_catchers,
        "security" => security_catchers,
        "share" => share_catchers,
        _ => return name.split(',').map(named).collect(),
    };
    Ok(Bug::ALL.iter().copied().filter(|bug| !family(*bug).is_empty()).collect())
}

fn plan_of(bug: Bug) -> Result<Plan, String> {
    let name = format!("{bug:?} ");
    let line = kept_lines(include_str!("planted.txt")).find_map(|it| it.strip_prefix(&name));
    line.map(kept_plan).ok_or_else(|| format!("{bug:?} has no line in planted.txt"))
}

/// Looks for the first seed that catches each bug.
pub(crate) fn are_caught(name: &str, seeds: usize) -> Result<bool, String> {
    // A new bug without a plan fails CI too.
    let mut simulated = Bug::ALL.iter().filter(|bug| !is_for_unit_tests(bug));
    simulated.try_for_each(|bug| plan_of(*bug).map(drop))?;
    let (elsewhere, bugs): (Vec<_>, Vec<_>) =
        selected(name)?.into_iter().partition(is_for_unit_tests);
    elsewhere.iter().for_each(|bug| println!("{bug:?} is left to unit tests"));
    let (start, caught) = (Instant::now(), AtomicUsize::new(0));
    let controls = Mutex::default();
    parallel(bugs.iter(), |worker, bug| match hunt(worker, *bug, seeds, &controls) {
        Ok(line) => {
            caught.fetch_add(1, Ordering::Relaxed);
            println!("{line}");
        }
        Err(line) => println!("FAILED: {line}"),
    });
    let caught = caught.into_inner();
    println!("{caught} of {} planted bugs caught in {:.0?}", bugs.len(), start.elapsed());
    Ok(caught == bugs.len())
}

/// The text of a catch begins with its line for planted.txt. `controls` has the cases that were
/// begun without a bug. Many bugs share one, and its failure fails the first of them.
fn hunt(
    worker: &mut Worker,
    bug: Bug,
    seeds: usize,
    controls: &Mutex<BTreeSet<String>>,
) -> Result<String, String> {
    let mut plan = plan_of(bug)?;
    for seed in (plan.seed..).take(seeds) {
        plan.seed = seed;
        let Err(failure) = worker.run(&Case { plan, faults: None, bug: Some(bug) }) else {
            continue;
        };
        let line = format!("{bug:?} {seed} {}  {failure}", plan.feature_list());
        if !catchers(bug).contains(&failure.property.as_str()) {
            // Clients often hit a refusal first. Keep searching until the harm shows.
            println!("  not counted: {line}");
            continue;
        }
        let control = Case::of(plan);
        if !controls.lock().expect("no thread panics with it").insert(control.to_string()) {
            return Ok(line);
        }
        return match worker.run(&control) {
            Ok(_) => Ok(line),
            Err(failure) => Err(format!("{line}\n  and without the bug: {failure}")),
        };
    }
    Err(format!(
        "{bug:?} was not caught by {:?} in {seeds} seeds; --seeds tries more",
        catchers(bug)
    ))
}
