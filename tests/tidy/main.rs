//! The project's rules as a program: layers, purity, sizes, names, left-overs, dependencies.
//! There are no exception lists: code that breaks a rule is changed, or the rule is.
#![allow(clippy::unwrap_used, unreachable_pub)]

mod cures;
mod figures;
mod layers;
mod manual;
mod purity;
mod sizes;
mod source;
mod spread;
mod text;

use source::Source;

/// Runs one rule over the project's Rust files and fails with every finding.
fn check(rule: impl Fn(&Source) -> Vec<String>) {
    let findings: Vec<String> = source::all().iter().flat_map(rule).collect();
    assert!(findings.is_empty(), "{} findings:\n{}", findings.len(), findings.join("\n"));
}

/// These rules share a test, because parsing takes most of the time and threads cannot share a tree.
#[test]
fn layers_purity_unsafe_code_function_sizes_and_names_follow_the_rules() {
    let rules = [
        layers::upward_uses,
        purity::impure_paths,
        purity::unsafe_blocks,
        sizes::long_functions,
        text::vague_names,
    ];
    check(|source| rules.iter().flat_map(|it| it(source)).collect());
}

#[test]
fn the_largest_types_gain_no_methods() {
    assert_eq!(spread::findings(&source::all(), spread::LARGEST), [""; 0]);
}

#[test]
fn files_are_short() {
    check(sizes::long_files);
}

#[test]
fn crates_import_each_other_s_modules_by_name() {
    check(text::glob_imports_of_crates);
}

#[test]
fn a_module_with_a_folder_is_its_mod_rs() {
    check(text::files_beside_their_folders);
}

/// `tests/run` leaves out `cargo test --doc`, which compiles each crate once more.
#[test]
fn doc_comments_have_no_rust_examples() {
    let count = |text| text::rust_examples(&Source::from_text("src/lib.rs", text)).len();
    assert_eq!(["/// ```\n/// f();\n/// ```", "//! ```text\n//! ```"].map(count), [1, 0]);
    check(text::rust_examples);
}

#[test]
fn nothing_is_left_over() {
    check(text::left_overs);
}

#[test]
fn a_test_follows_each_cure() {
    let path = "tests/tidy/cures.txt";
    let faults = cures::faults(cures::printed(&source::all()), &source::read(path));
    assert!(faults.is_empty(), "{path}:\n{}", faults.join("\n"));
}

#[test]
fn the_rule_for_cures_finds_a_new_cure_a_changed_one_and_a_missing_test() {
    let code = r#"fn f() { Obstacle::directory("it is bad", format!("delete {it}")) }"#;
    let sources = [Source::from_text("src/migration/example.rs", code)];
    let count = |table: &str| cures::faults(cures::printed(&sources), table).len();
    assert_eq!(count("tidy/main.rs files_are_short\n  delete {it}"), 0);
    assert_eq!(count(""), 1);
    assert_eq!(count("tidy/main.rs files_are_short\n  delete it"), 2);
    assert_eq!(count("tidy/main.rs check\n  delete {it}"), 1);
}

#[test]
fn each_dependency_has_a_reason() {
    let findings = text::dependencies_without_reason();
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

/// The README's first command names no binary. That works only if exactly one default member has a
/// `default-run`.
#[test]
fn cargo_run_is_the_broker() {
    let mut cargo = std::process::Command::new(env!("CARGO"));
    cargo.args(["metadata", "--no-deps", "--format-version=1", "--locked"]);
    let output = cargo.current_dir(source::in_project("")).output().unwrap();
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let members = metadata["workspace_default_members"].as_array().unwrap();
    let packages = metadata["packages"].as_array().unwrap().iter();
    let run = packages.filter(|it| members.contains(&it["id"])).map(|it| &it["default_run"]);
    let run: Vec<_> = run.filter_map(|name| name.as_str()).collect();
    assert_eq!(run, ["millstream"]);
}

#[test]
fn links_of_the_manual_lead_somewhere() {
    assert_eq!(manual::broken_links(), [""; 0]);
}

#[test]
fn the_manual_has_an_example_of_each_command() {
    let commands = source::read("src/cli/interface.txt");
    let manual = source::read("docs/commands.md");
    let commands = commands.lines().filter(|line| !line.contains(" -"));
    let missing: Vec<_> = commands.filter(|command| !manual.contains(command)).collect();
    assert!(missing.is_empty(), "docs/commands.md lacks {missing:?}");
}

/// When a figure is updated in only one of the two pages, this test reports the stale one.
#[test]
fn the_readme_has_figures_of_the_manual() {
    let readme = source::read("README.md");
    let (_, figures) = readme.split_once("\n## Figures\n").expect("it has headline figures");
    let (figures, _) = figures.split_once("\n## ").unwrap();
    let manual = source::read("docs/performance.md");
    assert_eq!(figures::faults(figures, &manual), [""; 0]);
}

#[test]
fn the_rule_for_figures_finds_another_load_and_a_wrong_verdict() {
    let manual =
        "| 16 KiB | MB/s | 400 | 100 |\n| | ack p99, ms | 7 | 5 |\n| 1 MB | MB/s | 900 | 300 |";
    let count = |row: &str| figures::faults(row, manual).len();
    assert_eq!(
        count("| 16 KiB | 400 MB/s | 100 MB/s | won |\n| 16 KiB, p99 | 7 ms | 5 ms | lost |"),
        0
    );
    assert_eq!(count("| 1 MB | 400 MB/s | 100 MB/s | won |"), 1);
    assert_eq!(count("| 16 KiB, p50 | 7 ms | 5 ms | lost |"), 1);
    assert_eq!(count("| 16 KiB, p99 | 7 ms | 5 ms | won |"), 1);
}

#[test]
fn the_rules_find_what_they_look_for() {
    let offender = Source::from_text(
        "src/storage/log/example.rs",
        "use crate::shard::X; use std::time::Instant; fn f() { unsafe { g() } tracing::warn!(); } \
         struct ConfigUtil;",
    );
    assert_eq!(layers::upward_uses(&offender).len(), 1);
    assert_eq!(purity::impure_paths(&offender).len(), 2);
    assert_eq!(purity::unsafe_blocks(&offender).len(), 1);
    assert_eq!(text::vague_names(&offender).len(), 1);
    let glob = Source::from_text("src/storage/lib.rs", "use millstream_base::*;");
    assert_eq!(text::glob_imports_of_crates(&glob).len(), 1);
    let beside = Source::from_text("src/storage/log.rs", "");
    assert_eq!(text::files_beside_their_folders(&beside).len(), 1);
    let long = Source::from_text(
        "src/storage/log/long.rs",
        &format!("fn f() {{\n{}}}\n", "    let x = 1;\n".repeat(900)),
    );
    assert_eq!(sizes::long_files(&long).len(), 1);
    assert_eq!(sizes::long_functions(&long).len(), 1);
}

#[test]
fn the_rule_for_types_finds_a_method_too_many_and_a_borrower() {
    let file = |text: &str| Source::from_text("src/broker/shard/example.rs", text);
    let findings = |methods: usize, largest| {
        let first =
            file("impl Shard { fn f(other: &Shard) {} } impl Drop for Shard { fn drop() {} }");
        let rest = file(&format!("impl Shard {{ {} }}", "fn f() {}".repeat(methods - 1)));
        spread::findings(&[first, rest], largest).len()
    };
    assert_eq!([80, 81].map(|methods| findings(methods, &[])), [0, 1]);
    assert_eq!(
        [89, 90, 91].map(|methods| findings(methods, &[("broker", "Shard", 90)])),
        [1, 0, 1]
    );
    let borrower = file("fn f(it: &mut Shard) {} struct Host<'a>(&'a super::Shard);");
    assert_eq!(spread::findings(&[borrower], &[]).len(), 2);
}
