//! Reads a load of a scenario. Its fields are the options of `bench`, and go through their parser.

use std::path::Path;

use clap::error::ErrorKind;
use clap::{Args as _, Command, FromArgMatches as _};

use super::ScenarioLoad;
use crate::cli::bench::options::LoadOptions;
use crate::cli::bench::yaml::{Parsed, YamlNode};
use crate::load::{Measure, Objective};

/// The options that phases replace.
const OF_PHASES: [&str; 6] = ["flat-out", "ramp", "ramp-from", "duration", "warm-up", "backlog"];
/// The fields that hold a map, each with its option.
const MAPS: [(&str, &str); 2] = [("settings", "set"), ("headers", "header")];

/// Files of payloads are relative to `scenario`.
pub(super) fn read(node: &YamlNode, scenario: &Path) -> Parsed<ScenarioLoad> {
    let command = LoadOptions::augment_args(Command::new("load").no_binary_name(true));
    let options = command.get_arguments().filter_map(|it| it.get_long());
    let options =
        options.filter(|name| !OF_PHASES.contains(name) && MAPS.iter().all(|it| it.1 != *name));
    let known: Vec<&str> = options.chain(MAPS.map(|it| it.0)).chain(["objectives"]).collect();
    let mut all = Vec::new();
    for field in node.only("field", &known)?.iter().filter(|it| it.name != "objectives") {
        let own = arguments(field, &command, scenario)?;
        match command.clone().try_get_matches_from(&own) {
            Err(error) if error.kind() != ErrorKind::MissingRequiredArgument => {
                return Err(field.problem(in_words(&error)));
            }
            _ => all.extend(own),
        }
    }
    let options =
        command.clone().try_get_matches_from(all).and_then(|it| LoadOptions::from_arg_matches(&it));
    let options = options.map_err(|error| node.invalid(in_words(&error)))?;
    match (options.producers, node.get("rate")) {
        (Some(0), _) if options.named.is_empty() => {
            return Err(node.invalid("a load without producers needs the topic to read"));
        }
        (Some(0), Some(rate)) => return Err(rate.invalid("the load has no producers")),
        (Some(0), None) | (_, Some(_)) => {}
        (_, None) => return Err(node.invalid("rate is missing: write 5k, 100MB or max")),
    }
    options
        .workload(options.pace())
        .map_err(|it| node.invalid(it.to_string().replace("--", "")))?;
    let mut load = ScenarioLoad { name: node.name.clone(), options, objectives: Vec::new() };
    load.objectives = objectives(node, core::slice::from_ref(&load))?;
    Ok(load)
}

fn arguments(field: &YamlNode, command: &Command, scenario: &Path) -> Parsed<Vec<String>> {
    let name = field.name.as_str();
    if let Some((_, option)) = MAPS.iter().find(|it| it.0 == name) {
        let pair = |it: &YamlNode| Ok(format!("--{option}={}={}", it.name, it.text()?));
        return field.entries()?.iter().map(pair).collect();
    }
    if command
        .get_arguments()
        .any(|it| it.get_long() == Some(name) && !it.get_action().takes_values())
    {
        return Ok(Vec::from_iter(field.read(str::parse::<bool>)?.then(|| format!("--{name}"))));
    }
    let value = field.items().iter().map(YamlNode::text).collect::<Parsed<Vec<_>>>()?.join(",");
    Ok(vec![match (name, value.strip_prefix("file:")) {
        _ if value.is_empty() => return Err(field.invalid("expected a value")),
        ("rate", _) if value == "max" => "--flat-out".to_owned(),
        ("payload", Some(file)) => {
            format!("--payload=file:{}", scenario.with_file_name("").join(file).display())
        }
        _ => format!("--{name}={value}"),
    }])
}

/// Returns the parser's message without the syntax of a command line.
fn in_words(error: &clap::Error) -> String {
    let text = error.to_string();
    let first = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
    let option = regex::Regex::new("--([a-z-]+)( <[^>]*>)?").expect("the pattern is valid");
    let words = Vec::from_iter(first.split_whitespace()).join(" ");
    option.replace_all(&words, "$1").replace("argument", "field")
}

/// Reads the field `objectives`, which concerns `loads`.
pub(super) fn objectives(node: &YamlNode, loads: &[ScenarioLoad]) -> Parsed<Vec<Objective>> {
    let parse = |text: &str| text.parse().and_then(|it| check_objective(&it, loads).map(|()| it));
    node.list("objectives").iter().map(|it| it.read(parse)).collect()
}

pub(super) fn check_objective(objective: &Objective, loads: &[ScenarioLoad]) -> Result<(), String> {
    if let Some(load) = loads.iter().find(|it| it.options.flat_out) {
        return Err(format!(
            "the load {} has no set rate, so its latency measures only queues",
            load.name
        ));
    }
    match objective.measure {
        Measure::Ack if loads.iter().all(|it| it.options.producers == Some(0)) => {
            Err("there are no producers".to_owned())
        }
        Measure::EndToEnd if loads.iter().all(|it| !it.options.consumes()) => {
            Err("there are no consumers".to_owned())
        }
        _ => Ok(()),
    }
}
