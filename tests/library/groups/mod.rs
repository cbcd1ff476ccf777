//! Tests of the group coordinator's state machine: text scenarios with the expected result of each
//! step, and randomized runs that check invariants.

pub mod cluster;
mod consumers;
mod large;
mod life;
mod random;
mod random_consumers;
mod random_shares;
mod random_streams;
mod shares;
mod show;
mod steps;
mod streams;

use std::fs;

/// With `GROUPS_WRITE` set, the actual results are written into the scenario files; review them
/// before committing.
#[test]
fn scenarios() {
    let mut paths: Vec<_> =
        fs::read_dir("tests/groups").unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    paths.sort();
    assert!(paths.len() > 5, "run from the project's root");
    let different: Vec<String> = paths
        .iter()
        .filter_map(|path| {
            let text = fs::read_to_string(path).unwrap();
            let played = steps::play(&text);
            if std::env::var_os("GROUPS_WRITE").is_some() {
                fs::write(path, &played).unwrap();
            }
            (played != text).then(|| format!("{}\n{}", path.display(), difference(&text, &played)))
        })
        .collect();
    assert!(different.is_empty(), "{}", different.join("\n"));
}

/// The first lines in which two texts differ.
fn difference(expected: &str, played: &str) -> String {
    let (expected, played): (Vec<_>, Vec<_>) =
        (expected.lines().collect(), played.lines().collect());
    let same = expected.iter().zip(&played).take_while(|(a, b)| a == b).count();
    let some =
        |lines: &[&str]| lines.iter().skip(same).take(12).copied().collect::<Vec<_>>().join("\n");
    format!("line {}, expected:\n{}\nplayed:\n{}", same + 1, some(&expected), some(&played))
}

/// The seeds to run: `GROUPS_SEEDS` sets their number, and `GROUPS_SEED` selects a single one.
fn seeds() -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    match number("GROUPS_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("GROUPS_SEEDS").unwrap_or(40),
    }
}

#[test]
fn random_lives_keep_what_must_hold() {
    seeds().for_each(random::live);
}

#[test]
fn random_consumers_share_partitions_and_nobody_has_another_ones() {
    seeds().for_each(random_consumers::live);
}

#[test]
fn random_threads_share_tasks_and_nobody_does_another_ones() {
    seeds().for_each(random_streams::live);
}

#[test]
fn random_share_groups_assign_only_partitions_with_state_and_never_reset_them() {
    seeds().for_each(random_shares::live);
}

#[test]
fn an_application_has_as_many_tasks_as_can_be_assigned() {
    let parts: Vec<String> = (0..101).map(|part| format!("{part}:big")).collect();
    let played = steps::play(&format!("topic big 1000\nstreams a 0 app={}\n", parts.join(",")));
    assert!(
        played.contains("StreamsInvalidTopology: The application has 101000 tasks"),
        "{played}"
    );
    let sinks: Vec<String> = (0..10_000).map(|sink| format!("s{sink}")).collect();
    let played = steps::play(&format!("streams a 0 app=0:t>{}\n", sinks.join("+")));
    assert!(played.contains("StreamsInvalidTopology: A topology may have"), "{played:.200}");
}
