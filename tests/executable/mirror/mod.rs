//! Mirrors between standalone brokers. `tests/chaos` has clusters and Apache Kafka.

mod catalog;
mod commands;
mod copying;
mod evidence;
mod interrupted;
mod left_behind;
mod losses;
mod lost_resets;
mod offsets;
mod proxy;
mod read_only;
mod schemas;
mod settings;
mod source_changes;
mod verify;

use millstream_testing::command::finish;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually;

/// Lines of `--source-config` that keep the waits short.
pub const QUICK: &str = "mirror.offsets.interval.ms=100\nmirror.topics.interval.ms=200\nmirror.truncation.wait.ms=1000\n";

/// Runs a command whose arguments have no spaces. Returns its exit code, and both of its outputs.
pub fn attempt(node: &Node, line: &str) -> (i32, String) {
    let output = finish(node.command(&Vec::from_iter(line.split_whitespace())), b"");
    (
        output.status.code().unwrap(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

/// Runs a command that must succeed, and returns its standard output.
pub fn run(node: &Node, line: &str) -> String {
    String::from_utf8(node.run(&Vec::from_iter(line.split_whitespace()))).unwrap()
}

/// Creates the mirror `m`. `properties` are further lines of its `--source-config`.
pub fn create_mirror(source: &Node, target: &Node, properties: &str) {
    target.folder.write("source.properties", &format!("{QUICK}{properties}"));
    let (address, folder) = (source.bootstrap(), target.folder.path().display());
    run(
        target,
        &format!("mirror create m --source {address} --source-config {folder}/source.properties"),
    );
}

/// Repeats a command until its output has `text`.
#[track_caller]
pub fn await_text(node: &Node, line: &str, text: &str) -> String {
    eventually(|| attempt(node, line).1, |it| it.contains(text))
}
