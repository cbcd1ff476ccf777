//! Reads and checks a scenario's file. docs/benchmarking.md describes the fields.

use std::path::Path;
use std::time::Duration;

use super::load::{self, objectives};
use super::{
    EventAction, EventNodes, LOADS_MAX, LoadInPhase, Scenario, ScenarioEvent, ScenarioLoad,
    ScenarioPhase,
};
use crate::cli::bench::options::{SECONDS_MAX, seconds};
use crate::cli::bench::yaml::{Parsed, YamlNode, unknown};
use crate::load::PerSecond;

const PHASES_MAX: usize = 200;
const EVENTS_MAX: usize = 200;
const RATE_MAX: f64 = 1e9;
const USUAL_SECONDS: u64 = 60;
const MAINTENANCE: Duration = Duration::from_secs(10);
/// The fields that a phase has for all loads, and may have for each load.
const OF_LOADS: [&str; 4] = ["rate", "ramp-from", "consumers", "objectives"];
const ACTIONS: [&str; 5] = ["maintenance", "move", "elect-leaders", "rebalance", "run"];

impl Scenario {
    pub(in crate::cli::bench) fn parse(text: &str, path: &Path) -> Parsed<Self> {
        let root = YamlNode::parse(text)?;
        root.only(
            "field",
            &["name", "duration", "warm-up", "objectives", "loads", "phases", "events"],
        )?;
        let (all, mut loads) = (root.required("loads")?, Vec::new());
        for node in limited(all.entries()?, LOADS_MAX)? {
            name(&node.name).map_err(|it| node.problem(it))?;
            let mut load = load::read(node, path)?;
            load.options.warm_up = root.optional("warm-up", seconds)?;
            loads.push(load);
        }
        if loads.is_empty() {
            return Err(all.invalid("expected at least one load"));
        }
        let mut scenario = Self {
            name: root.optional("name", name)?.unwrap_or_else(|| "scenario".to_owned()),
            text: text.to_owned(),
            objectives: objectives(&root, &loads)?,
            loads,
            phases: Vec::new(),
            events: Vec::new(),
        };
        for node in limited(root.list("phases"), PHASES_MAX)? {
            scenario.add_phase(node)?;
        }
        if scenario.phases.is_empty() {
            let seconds = root.optional("duration", whole_seconds)?.unwrap_or(USUAL_SECONDS);
            let loads =
                scenario.loads.iter().map(|it| in_phase(it, &root, None)).collect::<Parsed<_>>()?;
            scenario.phases.push(ScenarioPhase {
                name: "steady".to_owned(),
                seconds,
                objectives: Vec::new(),
                loads,
            });
        } else if let Some(duration) = root.get("duration") {
            return Err(duration.invalid("the phases decide it; -d shortens them"));
        }
        for node in limited(root.list("events"), EVENTS_MAX)? {
            scenario.add_event(node)?;
        }
        Ok(scenario)
    }

    fn load_names(&self) -> Vec<&str> {
        self.loads.iter().map(|it| it.name.as_str()).collect()
    }

    fn add_phase(&mut self, node: &YamlNode) -> Parsed<()> {
        node.only("field", &[&["name", "duration", "loads"], &OF_LOADS[..]].concat())?;
        let own = node.get("loads");
        for load in own.map_or(Ok(&[][..]), |it| it.only("load", &self.load_names()))? {
            load.only("field", &OF_LOADS)?;
        }
        let loads =
            self.loads.iter().map(|it| in_phase(it, node, own.and_then(|own| own.get(&it.name))));
        let phase = ScenarioPhase {
            name: node
                .optional("name", name)?
                .unwrap_or_else(|| (self.phases.len() + 1).to_string()),
            seconds: node.required("duration")?.read(whole_seconds)?,
            objectives: objectives(node, &self.loads)?,
            loads: loads.collect::<Parsed<_>>()?,
        };
        if self.phases.iter().any(|it| it.name == phase.name) {
            return Err(node.problem(format!("two phases are named {}", phase.name)));
        }
        if (self.seconds() + phase.seconds) as f64 > SECONDS_MAX {
            return Err(node.problem(format!("a scenario lasts at most {SECONDS_MAX} s")));
        }
        self.phases.push(phase);
        Ok(())
    }

    fn add_event(&mut self, node: &YamlNode) -> Parsed<()> {
        let fields = node.only(
            "field",
            &[&["at", "name", "for", "node", "recover-within"], &ACTIONS[..]].concat(),
        )?;
        let [what] = Vec::from_iter(fields.iter().filter(|it| ACTIONS.contains(&&*it.name)))[..]
        else {
            return Err(node.problem(format!("an event has exactly one of {}", ACTIONS.join(", "))));
        };
        for (field, owner) in [("for", "maintenance"), ("node", "run")] {
            if let Some(field) = node.get(field).filter(|_| what.name != owner) {
                return Err(field.invalid(format!("it belongs to {owner}")));
            }
        }
        let (value, names) = (what.text()?, self.load_names());
        let load = names.iter().position(|it| *it == value);
        let load = load.ok_or_else(|| what.problem(unknown("load", value, &names)));
        let (action, usual) = match what.name.as_str() {
            "maintenance" => (EventAction::Maintenance, "maintenance".to_owned()),
            "move" => (EventAction::Move(load?), format!("move of {value}")),
            "elect-leaders" => {
                (EventAction::ElectLeaders(load?), format!("new leaders of {value}"))
            }
            "rebalance" => (EventAction::Rebalance(load?), format!("rebalance of {value}")),
            _ => (EventAction::Command(value.to_owned()), "command".to_owned()),
        };
        if let EventAction::Rebalance(load) = action
            && let options = &self.loads[load].options
            && (!options.consumes() || options.share_consumers.is_some())
        {
            return Err(what.invalid("the load has no consumer group"));
        }
        let (time, end) = (node.required("at")?, self.seconds());
        let at = time.read(seconds)?;
        if at.as_secs() >= end {
            return Err(time.invalid(format!("the scenario ends after {end} s")));
        }
        let mut name = node.optional("name", name)?.unwrap_or(usual);
        if self.events.iter().any(|it| it.name == name) {
            name += &format!(" ({})", self.events.len() + 1);
        }
        let nodes = node.optional("maintenance", nodes)?.or(node.optional("node", nodes)?);
        self.events.push(ScenarioEvent {
            name,
            at,
            action,
            nodes: nodes.unwrap_or(EventNodes::None),
            length: node.optional("for", seconds)?.unwrap_or(MAINTENANCE),
            recover_within: node.optional("recover-within", seconds)?,
        });
        Ok(())
    }
}

/// A load's `own` fields in a phase come before those of the `phase`.
fn in_phase(load: &ScenarioLoad, phase: &YamlNode, own: Option<&YamlNode>) -> Parsed<LoadInPhase> {
    let field = |name| own.and_then(|it| it.get(name)).or(phase.get(name));
    let (produces, consumes) = (load.options.producers != Some(0), load.options.consumes());
    for (name, has_clients) in
        [("rate", produces), ("ramp-from", produces), ("consumers", consumes)]
    {
        if let Some(field) = own.and_then(|it| it.get(name)).filter(|_| !has_clients) {
            return Err(field.invalid("the load has no such clients"));
        }
    }
    let record_bytes = load.options.records().record_bytes();
    let usual = load.options.rate.map_or(0.0, |it| it.records(record_bytes));
    let parse = |text: &str| {
        let rate = match text.strip_suffix('x') {
            _ if load.options.flat_out => {
                return Err(format!("the load {} has no set rate", load.name));
            }
            Some(factor) => factor.trim().parse::<f64>().ok().map(|it| it * usual),
            None if text == "0" => Some(0.0),
            None => text.parse::<PerSecond>().ok().map(|it| it.records(record_bytes)),
        };
        let rate = rate.filter(|it| (0.0..=RATE_MAX).contains(it));
        rate.ok_or_else(|| {
            "write a rate, such as 5k or 100MB, or a multiple, such as 2x".to_owned()
        })
    };
    let to = field("rate").map_or(Ok(usual), |it| it.read(parse))?;
    let is_paused = |text: &str| match text {
        "paused" | "running" => Ok(text == "paused"),
        _ => Err("write paused or running"),
    };
    Ok(LoadInPhase {
        rates: (field("ramp-from").map_or(Ok(to), |it| it.read(parse))?, to),
        pauses_consumers: field("consumers").map_or(Ok(false), |it| it.read(is_paused))?,
        objectives: own.map_or(Ok(Vec::new()), |it| objectives(it, core::slice::from_ref(load)))?,
    })
}

fn limited(nodes: &[YamlNode], limit: usize) -> Parsed<&[YamlNode]> {
    nodes
        .get(limit)
        .map_or(Ok(nodes), |it| Err(it.problem(format!("the limit is {limit} entries"))))
}

fn name(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=249).contains(&text.len()) && !text.contains(char::is_control);
    is_valid.then(|| text.to_owned()).ok_or("a name has 1 to 249 bytes, in one line")
}

fn whole_seconds(text: &str) -> Result<u64, String> {
    let time = Some(seconds(text)?).filter(|it| it.subsec_millis() == 0 && it.as_secs() > 0);
    time.map(|it| it.as_secs()).ok_or_else(|| "write whole seconds, at least 1".to_owned())
}

fn nodes(text: &str) -> Result<EventNodes, &'static str> {
    match text {
        "each" => Ok(EventNodes::Each),
        _ => text.parse().map(EventNodes::One).map_err(|_| "write a node id, or each"),
    }
}
