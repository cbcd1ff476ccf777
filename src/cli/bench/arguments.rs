//! The options that the user has typed, to pass them on or to show them in a report.

use clap::parser::ValueSource;
use clap::{Args as _, Command};

use super::BenchArgs;

#[derive(Debug)]
pub(super) struct TypedOption {
    pub(super) name: String,
    /// The option's heading in the help text.
    pub(super) heading: String,
    /// Quoted for a shell.
    pub(super) words: String,
}

pub(super) fn typed() -> Vec<TypedOption> {
    let command = BenchArgs::augment_args(Command::new("bench"));
    let words = std::env::args_os().skip_while(|word| word != "bench");
    let matches =
        command.clone().ignore_errors(true).mut_args(|it| match it.get_action().takes_values() {
            // The usual parsers would read files again, and find that a start time has passed.
            true => it.value_parser(clap::value_parser!(std::ffi::OsString)),
            false => it,
        });
    let matches = matches.get_matches_from(words);
    let given = command.get_arguments().filter_map(|option| {
        let (id, name) = (option.get_id().as_str(), option.get_long()?);
        matches.value_source(id).filter(|it| *it == ValueSource::CommandLine)?;
        let words = matches.get_raw(id)?.map(|value| match option.get_action().takes_values() {
            true => format!("--{name}={}", quoted(&value.to_string_lossy())),
            false => format!("--{name}"),
        });
        let heading = option.get_help_heading().unwrap_or_default().to_owned();
        Some(TypedOption { name: name.to_owned(), heading, words: Vec::from_iter(words).join(" ") })
    });
    given.collect()
}

/// Joins the options whose names and headings are not `left_out`, each after a space.
pub(super) fn without(options: &[TypedOption], left_out: &[&str]) -> String {
    let kept = options
        .iter()
        .filter(|it| !left_out.contains(&&*it.name) && !left_out.contains(&&*it.heading));
    kept.map(|it| format!(" {}", it.words)).collect()
}

pub(super) fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:,".contains(letter);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
