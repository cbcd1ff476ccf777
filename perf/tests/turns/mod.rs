//! Runs the `perf` executable and reads its results.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// The argument for a Millstream peer that serves with `MILLSTREAM_BINARY`, if that is set. The path
/// must be absolute.
pub(crate) fn millstream(peer: &str) -> String {
    std::env::var("MILLSTREAM_BINARY").map_or(peer.to_owned(), |binary| format!("{peer}@{binary}"))
}

/// Creates an empty directory for one test.
pub(crate) fn scratch(name: &str) -> PathBuf {
    // An ordinary user cannot remove the files of an earlier run by root.
    let user = rustix::process::geteuid().as_raw();
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("perf-{user}-{name}"));
    let _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory).unwrap();
    directory
}

/// Path of the `perf` executable. `cargo test` builds it, unless only one test target is selected.
pub(crate) fn program() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    // Tests are in PROFILE/build/PACKAGE/HASH/out.
    let program = test.ancestors().nth(5).unwrap().join("examples/perf");
    assert!(program.exists(), "build it with `cargo test --workspace --no-run`");
    program
}

/// Runs a workload once and returns its standard output.
pub(crate) fn run(directory: &Path, name: &str, text: &str, options: &[&str]) -> String {
    let workload = directory.join(format!("{name}.toml"));
    fs::write(&workload, text).unwrap();
    let output = Command::new(program())
        .args(["run", "--rounds", "1", "--warm-up", "0"])
        .args(options)
        .arg("--data")
        .arg(directory.join("data"))
        .arg("--results")
        .arg(directory.join("results"))
        .arg(&workload)
        .output()
        .unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    said
}

/// The saved figures of Millstream's turn.
pub(crate) fn round(directory: &Path, name: &str) -> Value {
    let results = fs::read_to_string(directory.join(format!("results/{name}.json"))).unwrap();
    let results: Value = serde_json::from_str(&results).unwrap();
    let rounds = results["peers"][0]["rounds"].as_array().unwrap();
    assert_eq!(rounds.len(), 1);
    rounds[0].clone()
}
