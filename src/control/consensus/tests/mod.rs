//! Tests of the quorum state machine alone, in a simulated world. `QUORUM_SEEDS=FROM..TO` selects
//! other random histories.

mod checks;
mod emptied;
mod faults;
mod files;
mod machines;
mod node;
mod old_voters;
mod scenarios;
mod survivors;
mod world;

use std::panic::catch_unwind;

use crate::planted::{Bug, plant};

#[test]
fn random_histories_keep_the_invariants_and_heal() {
    let seeds = std::env::var("QUORUM_SEEDS").unwrap_or_else(|_| "0..200".to_owned());
    let (from, to) = seeds.split_once("..").expect("FROM..TO");
    let seeds = from.parse::<u64>().unwrap()..to.parse().unwrap();
    let failed: Vec<_> = seeds.filter(|seed| fails(*seed)).take(5).collect();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

fn fails(seed: u64) -> bool {
    catch_unwind(|| faults::run_history(seed)).is_err()
}

#[test]
fn planted_bugs_are_caught() {
    let mut missed = Vec::new();
    let of_quorum = Bug::ALL.iter().filter(|bug| format!("{bug:?}").starts_with("Quorum"));
    // This world has no connections. The tests of `peers` catch that bug.
    for bug in of_quorum.filter(|bug| **bug != Bug::QuorumKeepsWrongPeer) {
        plant(Some(*bug));
        // Few histories show this bug, so the search begins at one that does.
        let first = if *bug == Bug::QuorumKeepsLogBeforeSnapshot { 171 } else { 0 };
        let caught = (first..first + 500).find(|seed| fails(*seed));
        plant(None);
        match caught.filter(|seed| !fails(*seed)) {
            Some(seed) => println!("{bug:?} is caught by seed {seed}"),
            None => missed.push(bug),
        }
    }
    assert!(missed.is_empty(), "not caught: {missed:?}");
}
