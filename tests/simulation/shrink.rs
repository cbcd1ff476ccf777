//! Shrinks the fault list of a failing run: removes halves, then smaller parts, then single faults,
//! as long as the same property fails.

use millstream_sim::{Narrator, Violation};

use crate::run::Case;

/// Maximum number of runs for shrinking one case.
const RUNS_MAX: u32 = 150;
/// Number of lines shown from the end of a failing cluster's story.
const STORY_LINES: usize = 120;

/// Returns the case with the shortest fault list found, and its violation.
pub(crate) fn shrink(case: &Case, first: Violation) -> (Case, Violation) {
    let mut kept: Vec<usize> = case.planned().into_iter().map(|(at, _)| at).collect();
    let mut violation = first;
    let mut runs = 0;
    let mut size = kept.len().div_ceil(2);
    while size > 0 {
        let mut removed = false;
        let mut from = 0;
        while from < kept.len() && runs < RUNS_MAX {
            let until = kept.len().min(from + size);
            let fewer = [&kept[..from], &kept[until..]].concat();
            runs += 1;
            match (Case { faults: Some(fewer.clone()), ..case.clone() }).run() {
                Err(again) if again.property == violation.property => {
                    (kept, violation, removed) = (fewer, again, true);
                }
                _ => from = until,
            }
        }
        // Halve the size, but repeat the pass over single faults while it removes any.
        size = if size == 1 && removed { 1 } else { size / 2 };
    }
    (Case { faults: Some(kept), ..case.clone() }, violation)
}

/// Shrinks a failing run, and describes how to reproduce it.
pub(crate) fn describe(case: &Case, violation: Violation) -> String {
    let (case, shrunk) = shrink(case, violation.clone());
    let mut text = format!("seed {}: {violation}\n", case.seed);
    if shrunk != violation {
        text += &format!("  shrunk: {shrunk}\n");
    }
    let planned = case.planned();
    for (at, fault) in &planned {
        text += &format!("  fault {at}: {fault}\n");
    }
    let mut story = Vec::new();
    let write = &mut |line: String| story.push(line + "\n");
    drop(case.narrate(Some(Narrator { write, tells_messages: false })));
    text.extend(story.drain(story.len().saturating_sub(STORY_LINES)..));
    let list: Vec<String> = planned.iter().map(|(at, _)| at.to_string()).collect();
    let planted = case.bug.map_or(String::new(), |bug| format!(" --planted {bug:?}"));
    text + &format!("  again: --seed {} --faults '{}'{planted}", case.seed, list.join(","))
}
