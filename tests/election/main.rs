//! An exhaustive model of commits that wait for a majority of disks, and of the elections that
//! they need: docs/disk-quorum.md.
//!
//! While the disk quorum is open, a record is committed when every in-sync replica has it in memory,
//! and two of them on disk. An in-sync replica is elected as in Kafka. If there is none, the
//! controller asks a majority for their logs. [`Guard`] lists the conditions under which that is safe.
//!
//! A disk that is put back to an earlier state looks like a crash, and breaks the rule.
//!
//! The search visits each state within its bounds. `ELECTION_EPOCHS` sets the number of elections.

mod rule;
mod state;

use pathfinding::directed::bfs::bfs;

use crate::rule::Ending::{Clean, Crash, LostDisk, Unfinished};
use crate::rule::{Fault, Guard, Model};
use crate::state::{Epoch, State};

const DEFAULT: Model = Model {
    in_sync_min: 2,
    epochs: 1,
    records: 1,
    watched: 0,
    endings: &[Clean, Crash],
    has_joins: true,
    has_watermarks: false,
    without: None,
};

/// The shortest way to a state that `is_goal`, with a line for each step, and that state.
fn search(model: &Model, is_goal: impl Fn(&State) -> bool) -> Option<(String, State)> {
    let mut states = 0;
    let successors = |state: &State| {
        states += 1;
        model.steps(state).into_iter().map(|(_, _, next)| next.canonical())
    };
    let path = bfs(&State::new(), successors, is_goal);
    println!("{states} states: {model:?}");
    // The path's states have renamed replicas, so the steps are taken again.
    let (mut story, mut state) = (String::new(), State::new());
    for wanted in &path?[1..] {
        let mut steps = model.steps(&state).into_iter();
        let (replica, step, next) = steps.find(|(_, _, next)| next.canonical() == *wanted).unwrap();
        story += &format!("replica {replica}: {step:?}\n");
        state = next;
    }
    Some((story, state))
}

fn first_fault(model: &Model) -> Option<(Fault, String)> {
    let (story, state) = search(model, |state| model.fault(state).is_some())?;
    Some((model.fault(&state)?, story))
}

#[test]
fn no_order_of_steps_loses_an_acknowledged_record() {
    let epochs: Epoch = std::env::var("ELECTION_EPOCHS").map_or(2, |text| text.parse().unwrap());
    for in_sync_min in [1, 2, 3] {
        let plain = Model { in_sync_min, epochs, ..DEFAULT };
        // Each addition multiplies the states about as an election does.
        let shorter = Model { epochs: epochs - 1, ..plain };
        for model in [
            plain,
            Model { endings: &[Clean, Crash, LostDisk], ..shorter },
            Model { has_watermarks: true, ..shorter },
            Model { records: 2, watched: 0, ..shorter },
            Model { records: 2, watched: 1, ..shorter },
        ] {
            if let Some((fault, story)) = first_fault(&model) {
                panic!("{fault:?} in {model:?}:\n{story}");
            }
        }
    }
}

/// Each model has only the steps that its counterexample needs, which keeps the search short.
#[test]
fn each_guard_is_needed() {
    use Guard::*;
    let alone = Model { in_sync_min: 1, ..DEFAULT };
    let plain = Model { has_joins: false, ..DEFAULT };
    // Figure 8 of the Raft paper.
    let deposed = Model { epochs: 3, endings: &[], ..plain };
    for (guard, model) in [
        (CommitAwaitsAllMemories, plain),
        (CommitAwaitsDisks, plain),
        (SoleWriterClosesFirst, alone),
        (CommitAwaitsJoining, DEFAULT),
        (CommitAwaitsClosing, plain),
        (ClosesFromDisks, plain),
        (CloseCoversEarlierLeaders, Model { epochs: 2, ..plain }),
        (CloseEndsEligibility, plain),
        (TruncatesOnDisk, Model { epochs: 2, ..plain }),
        (JoinsFromDisk, alone),
        (JoinNamesBrokerEpoch, Model { endings: &[LostDisk], ..DEFAULT }),
        (CrashEndsCandidacy, plain),
        (UnfinishedStopIsCrash, Model { endings: &[Unfinished], ..plain }),
        (ElectionAwaitsMajority, plain),
        (ElectionBeginsWithLastInSync, deposed),
        (ElectionTakesContinuation, plain),
        (EmptiedDiskIsNoWitness, Model { endings: &[LostDisk], ..plain }),
        (MemberKeepsItsLog, Model { endings: &[Crash, LostDisk], ..plain }),
        (ReportNamesEpochs, plain),
        (ReportsFromDisk, Model { epochs: 2, has_joins: false, ..alone }),
        (ReportsAtRest, Model { epochs: 2, ..plain }),
        (WatermarkFollowsRecords, Model { has_watermarks: true, ..plain }),
    ] {
        let found = first_fault(&Model { without: Some(guard), ..model });
        let (fault, story) = found.unwrap_or_else(|| panic!("{guard:?} guards nothing"));
        println!("without {guard:?}:\n{story}");
        let expected = if model.has_watermarks { Fault::ServesOtherRecord } else { Fault::Loss };
        assert_eq!(fault, expected, "{guard:?}");
    }
}

#[test]
fn any_two_replicas_resume_after_a_power_cut() {
    for in_sync_min in [1, 2] {
        let model = Model { in_sync_min, ..DEFAULT };
        let is_stuck = |state: &State| {
            // With a minimum of 1 and a closed disk quorum, the last in-sync replica is needed.
            let is_promised = state.controller.is_open
                || in_sync_min == 2 && state.controller.in_sync.count() >= 2;
            is_promised && !model.outlasts_power_cut(state)
        };
        assert_eq!(search(&model, is_stuck), None);
    }
}

#[test]
fn a_commit_waits_for_neither_the_leaders_disk_nor_one_followers() {
    for is_leader in [true, false] {
        let is_goal = |state: &State| {
            let lags = |replica: &state::Replica| {
                replica.leadership.is_some() == is_leader && replica.disk.len() == 0
            };
            state.acknowledged > 0
                && state.controller.in_sync.count() == 3
                && state.replicas.iter().any(lags)
        };
        assert!(search(&Model { endings: &[], ..DEFAULT }, is_goal).is_some());
    }
}
