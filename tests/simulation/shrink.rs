//! Shrinks the fault list of a failing run: removes halves, then smaller parts, then single faults,
//! as long as the same property fails.

use crate::case::{Case, Failure};
use crate::workers::{PROCESS, Worker, this_program};

/// Maximum number of runs for shrinking one case.
const RUNS_MAX: u32 = 150;
/// Number of lines shown from the end of a failing cluster's story.
const STORY_LINES: usize = 120;

/// Returns the case with the shortest fault list found, and its failure.
fn shrink(worker: &mut Worker, case: &Case, first: Failure) -> (Case, Failure) {
    let mut kept: Vec<usize> = case.planned().into_iter().map(|(at, _)| at).collect();
    let mut failure = first;
    let mut runs = 0;
    let mut size = kept.len().div_ceil(2);
    while size > 0 {
        let mut removed = false;
        let mut from = 0;
        while from < kept.len() && runs < RUNS_MAX {
            let until = kept.len().min(from + size);
            let fewer = [&kept[..from], &kept[until..]].concat();
            runs += 1;
            match worker.run(&Case { faults: Some(fewer.clone()), ..case.clone() }) {
                Err(again) if again.property == failure.property => {
                    (kept, failure, removed) = (fewer, again, true);
                }
                _ => from = until,
            }
        }
        // Halve the size, but repeat the pass over single faults while it removes any.
        size = if size == 1 && removed { 1 } else { size / 2 };
    }
    (Case { faults: Some(kept), ..case.clone() }, failure)
}

/// Shrinks a failing run, and describes how to reproduce it.
pub(crate) fn describe(worker: &mut Worker, case: &Case, failure: &Failure) -> String {
    let mut text = format!("seed {}: {failure}\n", case.plan.seed);
    // Each further run of a looping case would take minutes.
    if failure.property == PROCESS {
        return text;
    }
    let (case, shrunk) = shrink(worker, case, failure.clone());
    if shrunk != *failure {
        text += &format!("  shrunk: {shrunk}\n");
    }
    for (at, fault) in case.planned() {
        text += &format!("  fault {at}: {fault}\n");
    }
    let output = this_program().args(case.to_string().split_whitespace()).output();
    let story = output.expect("this program starts again").stdout;
    let story = String::from_utf8_lossy(&story);
    text.extend(
        story.split_inclusive('\n').skip(story.lines().count().saturating_sub(STORY_LINES)),
    );
    text + &format!("  again: tests/simulate {case}")
}
