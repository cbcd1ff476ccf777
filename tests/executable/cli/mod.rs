//! The commands as users type them, run with the real binary against a real broker on a free port.

mod administration;
mod balancing;
mod bench;
mod cluster;
mod compaction;
mod costs;
mod exit;
mod gaps;
mod groups;
mod inspect;
mod many;
mod objectives;
mod records;
mod self_test;
mod sending;
mod share_groups;
mod strays;
mod terminal;
mod topics;
mod transactions;
mod tuning;
mod upkeep;
mod verdicts;
mod verify;
mod watching;

const PRODUCE_REQUESTS: &str = "millstream_requests_total{api=\"Produce\"}";

/// A command's messages, without the notice that it prints when a response takes over a second.
fn complaints(stderr: &[u8]) -> String {
    let lines = str::from_utf8(stderr).unwrap().split_inclusive('\n');
    lines.filter(|line| !line.contains(" does not respond; waiting for ")).collect()
}
