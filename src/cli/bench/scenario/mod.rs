//! Scenarios: several loads at once, in phases, with events.

mod events;
mod file;
mod load;
mod run;

use std::path::Path;
use std::time::Duration;

use clap::Args;

pub(super) use self::run::run;
use super::options::LoadOptions;
use super::yaml::unknown;
use crate::cli::output::print;
use crate::cli::table::Table;
use crate::cli::{CliError, text};
use crate::load::Objective;

/// Each load has threads and connections of its own.
pub(super) const LOADS_MAX: usize = 64;

/// The first line of each is a comment that describes it.
const BUILT_IN: [(&str, &str); 6] = [
    ("low-latency", include_str!("built_in/low-latency.yaml")),
    ("throughput", include_str!("built_in/throughput.yaml")),
    ("fan-out", include_str!("built_in/fan-out.yaml")),
    ("catch-up", include_str!("built_in/catch-up.yaml")),
    ("rolling-maintenance", include_str!("built_in/rolling-maintenance.yaml")),
    ("rolling-restart", include_str!("built_in/rolling-restart.yaml")),
];

#[derive(Debug)]
pub(super) struct Scenario {
    name: String,
    pub(super) text: String,
    objectives: Vec<Objective>,
    loads: Vec<ScenarioLoad>,
    phases: Vec<ScenarioPhase>,
    events: Vec<ScenarioEvent>,
}

#[derive(Debug)]
struct ScenarioLoad {
    name: String,
    options: LoadOptions,
    objectives: Vec<Objective>,
}

#[derive(Debug)]
struct ScenarioPhase {
    name: String,
    seconds: u64,
    objectives: Vec<Objective>,
    /// One entry for each load.
    loads: Vec<LoadInPhase>,
}

#[derive(Debug)]
struct LoadInPhase {
    /// The records per second at the phase's start and end.
    rates: (f64, f64),
    pauses_consumers: bool,
    objectives: Vec<Objective>,
}

#[derive(Debug)]
struct ScenarioEvent {
    name: String,
    /// Counted from the end of the warm-up.
    at: Duration,
    action: EventAction,
    nodes: EventNodes,
    /// The length of a maintenance.
    length: Duration,
    recover_within: Option<Duration>,
}

/// The numbers are indexes of loads.
#[derive(Debug)]
enum EventAction {
    Maintenance,
    Move(usize),
    ElectLeaders(usize),
    Rebalance(usize),
    Command(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum EventNodes {
    None,
    One(i32),
    /// One broker after the other, each when all replicas are in sync.
    Each,
}

/// List the built-in scenarios, or print one to edit it
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream bench scenarios
  millstream bench scenarios catch-up > mine.yaml
  millstream bench --scenario mine.yaml")]
pub(super) struct ScenariosArgs {
    /// The scenario to print
    #[arg(value_parser = BUILT_IN.map(|it| it.0))]
    name: Option<String>,
}

pub(super) fn show(args: &ScenariosArgs) -> Result<(), CliError> {
    let mut table = Table::new(&["SCENARIO", "WHAT IT TESTS"]);
    for (name, text) in BUILT_IN {
        if args.name.as_deref() == Some(name) {
            return print(text);
        }
        let summary = text.lines().next().unwrap_or_default().trim_start_matches("# ");
        table.row(vec![name.to_owned(), summary.to_owned()]);
    }
    print(table.render(0))
}

/// Returns the text of a file or, if there is no such file, of a built-in scenario.
pub(super) fn read_text(path: &Path) -> Result<String, CliError> {
    let name = path.to_string_lossy();
    match BUILT_IN.iter().find(|it| it.0 == name) {
        Some((_, text)) if !path.is_file() => Ok((*text).to_owned()),
        _ if name == "-" => text::read_file(Path::new("/dev/stdin")),
        _ if path.exists() || name.contains(['/', '.']) => text::read_file(path),
        _ => Err(failure!(
            "no such file, and {}",
            unknown("scenario", &name, &BUILT_IN.map(|it| it.0))
        )),
    }
}

impl Scenario {
    fn seconds(&self) -> u64 {
        self.phases.iter().map(|it| it.seconds).sum()
    }

    /// Applies the options of the command line.
    pub(super) fn adjust(
        &mut self,
        options: &LoadOptions,
        objectives: &[Objective],
    ) -> Result<(), CliError> {
        for objective in objectives {
            load::check_objective(objective, &self.loads)
                .map_err(|it| failure!("--slo {objective}: {it}"))?;
            self.objectives.push(objective.clone());
        }
        for own in self.loads.iter_mut().map(|it| &mut it.options) {
            own.warm_up = options.warm_up.or(own.warm_up);
            own.replication_factor = options.replication_factor.or(own.replication_factor);
            own.settings.extend_from_slice(&options.settings);
        }
        options.duration.map_or(Ok(()), |it| self.fit_into(it.as_secs_f64().ceil() as u64))
    }

    /// Scales the phases to whole seconds. Each event keeps its place within its phase.
    fn fit_into(&mut self, seconds: u64) -> Result<(), CliError> {
        let (count, factor) = (self.phases.len() as u64, seconds as f64 / self.seconds() as f64);
        if seconds < count {
            bail!("--duration must be at least {count}: each phase needs a second");
        }
        let times: Vec<f64> = self.events.iter().map(|it| it.at.as_secs_f64()).collect();
        let (mut old_start, mut start) = (0, 0);
        for (later, phase) in (0..count).rev().zip(&mut self.phases) {
            let end = ((old_start + phase.seconds) as f64 * factor).round() as u64;
            let length = end.clamp(start + 1, seconds - later) - start;
            for (event, at) in self.events.iter_mut().zip(&times) {
                let share = (at - old_start as f64) / phase.seconds as f64;
                if (0.0..1.0).contains(&share) {
                    event.at = Duration::from_secs_f64(start as f64 + share * length as f64);
                    event.length = event.length.mul_f64(factor);
                }
            }
            (old_start, start) = (old_start + phase.seconds, start + length);
            phase.seconds = length;
        }
        Ok(())
    }

    /// Fails if the scenario has commands, and shows them.
    pub(super) fn refuse_commands(&self) -> Result<(), CliError> {
        let commands = self.events.iter().filter_map(|it| match &it.action {
            EventAction::Command(line) => Some(line),
            _ => None,
        });
        let lines = commands.flat_map(|it| it.lines());
        let shown: String =
            lines.map(|it| format!("\n  {}", it.replace(char::is_control, "\u{fffd}"))).collect();
        if !shown.is_empty() {
            bail!("the scenario runs commands; read them, and add --allow-commands:{shown}");
        }
        Ok(())
    }

    /// Returns the objectives that concern a load.
    fn objectives_of(&self, load: usize) -> impl Iterator<Item = &Objective> {
        let of_phases = self
            .phases
            .iter()
            .flat_map(move |it| it.objectives.iter().chain(&it.loads[load].objectives));
        self.objectives.iter().chain(&self.loads[load].objectives).chain(of_phases)
    }

    /// Fails unless `--find-capacity` can scale the loads and judge them.
    pub(super) fn check_scalable(&self) -> Result<(), CliError> {
        if (0..self.loads.len()).all(|load| self.objectives_of(load).next().is_none()) {
            bail!("--find-capacity needs objectives: add --slo, such as --slo 'e2e.p99<50ms'");
        }
        match self.loads.iter().find(|it| it.options.flat_out) {
            Some(load) => Err(failure!("--find-capacity needs a rate for the load {}", load.name)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Scenario, String> {
        Scenario::parse(text, Path::new("test.yaml"))
    }

    #[test]
    fn the_built_in_scenarios_are_valid() {
        for (name, text) in BUILT_IN {
            assert_eq!(parsed(text).unwrap().name, name);
        }
    }

    #[test]
    fn a_shorter_run_keeps_each_phase_and_the_events_in_theirs() {
        let text = "loads: {a: {rate: 1}}\nphases: [{duration: 10s}, {duration: 2d}, {duration: 1m}]\n\
                    events: [{at: 5s, rebalance: a}, {at: 86410, rebalance: a}]";
        let mut scenario = parsed(text).unwrap();
        assert!(scenario.fit_into(2).is_err());
        scenario.fit_into(10).unwrap();
        assert_eq!(Vec::from_iter(scenario.phases.iter().map(|it| it.seconds)), [1, 8, 1]);
        assert_eq!(
            Vec::from_iter(scenario.events.iter().map(|it| it.at.as_millis())),
            [500, 5_000]
        );
    }
}
