//! Decides which runs a command makes: repetitions, a search, or turns of two clusters.

use clap::{Args as _, Command, FromArgMatches as _};

use super::arguments::{TypedOption, quoted, typed, without};
use super::options::LoadOptions;
use super::scenario::{self, Scenario};
use super::trial::{StartRule, Trial, from_controller};
use super::{BenchArgs, measurement, openmessaging};
use crate::cli::signals::Signals;
use crate::cli::{Bootstrap, CliError, timestamp};
use crate::client::load::Threads;
use crate::load::report::{Capacity, FORMAT, Report, RunShare};
use crate::load::{CapacitySearch, Step, holds};
use crate::record::crc32c;
use crate::verdict::Verdict;

/// By default, one generator thread runs per four cores. A thread drives hundreds of connections,
/// and more threads would take CPU from brokers on the same machine.
const CORES_PER_THREAD: usize = 4;
/// The headings of the options that describe a load, and those of them that a scenario takes.
const OF_LOAD: [&str; 5] = ["Load", "Records", "Producers", "Consumers", "Topics"];
const BESIDE_SCENARIO: [&str; 4] = ["duration", "warm-up", "replication-factor", "set"];
/// The headings and options that say where a load runs and where its result goes.
const OF_PLACE: [&str; 5] =
    ["Connection", "Result", "Several generators", "against", "against-profile"];
/// A search gives up above this scale.
const SCALE_MAX: f64 = 1e6;

/// A cluster, and the results of the runs on it so far.
struct Target {
    bootstrap: Bootstrap,
    /// The options with which another machine reaches the cluster.
    connection: String,
    search: CapacitySearch,
    report: Option<Report>,
}

struct Series<'a> {
    args: &'a BenchArgs,
    typed: Vec<TypedOption>,
    load: LoadOptions,
    scenario: Option<Scenario>,
    signals: Signals,
    start: StartRule,
    remarks: Vec<String>,
}

pub(super) fn run(args: &BenchArgs) -> Result<Report, CliError> {
    let (mut bootstrap, mut remarks, typed) = (args.bootstrap.clone(), Vec::new(), typed());
    let load = openmessaging::with_files(args, &mut bootstrap, &mut remarks)?;
    remarks.iter().for_each(|it| eprintln!("millstream: {it}"));
    let scenario = read_scenario(args, &typed)?;
    let is_divided = args.generators.part.is_some() || !args.generators.hosts.is_empty();
    if scenario.is_none()
        && is_divided
        && (args.find_capacity || load.rate.is_none() && !load.flat_out)
    {
        bail!(
            "several generators need --rate, --flat-out or --scenario; --find-capacity needs --scenario"
        );
    }
    let start = match args.generators.start_at {
        _ if args.generators.controlled => StartRule::Controlled,
        time => time.map_or(StartRule::AtOnce, StartRule::At),
    };
    args.generators.check_login(&typed)?;
    let mut targets = targets(args, bootstrap, &typed)?;
    let mut series =
        Series { args, typed, load, scenario, signals: Signals::register()?, start, remarks };
    series.signals.include_hangup()?;
    let (is_complete, error) = match series.run(&mut targets) {
        Ok(is_complete) => (is_complete, None),
        Err(error) if targets.iter().all(|it| it.report.is_none()) => return Err(error),
        Err(error) => (false, Some(error.to_string())),
    };
    let mut reports = targets.into_iter().map(|target| {
        let mut report = target.report.unwrap_or(Report { format: FORMAT, ..Report::default() });
        report.command = format!("millstream bench{}", without(&series.typed, &OF_PLACE));
        report.assess(args.find_capacity);
        error.iter().for_each(|it| report.assessment.add(Verdict::Unknown, it.clone()));
        let is_unjudged =
            report.parts.iter().all(|it| it.objectives.is_empty() && it.loads.is_empty());
        if !args.objectives.is_empty() && is_unjudged
            || !is_complete && !is_unjudged && report.assessment.unknown.is_empty()
        {
            report.assessment.add(Verdict::Unknown, "the run ended early".to_owned());
        }
        report
    });
    let first = reports.next().expect("there is a cluster");
    Ok(Report { against: reports.next().map(Box::new), ..first })
}

fn read_scenario(args: &BenchArgs, typed: &[TypedOption]) -> Result<Option<Scenario>, CliError> {
    let sent: Option<String> = if args.generators.controlled { from_controller()? } else { None };
    let Some(path) = &args.scenario else { return Ok(None) };
    let mut of_load = typed.iter().filter(|it| OF_LOAD.contains(&&*it.heading));
    if let Some(option) = of_load.find(|it| !BESIDE_SCENARIO.contains(&&*it.name)) {
        bail!("--{} does not apply to a scenario: edit the file, or use --scale", option.name);
    }
    let text = sent.map_or_else(|| scenario::read_text(path), Ok)?;
    let mut scenario =
        Scenario::parse(&text, path).map_err(|it| failure!("{}: {it}", path.display()))?;
    scenario.adjust(&args.load, &args.objectives)?;
    if !args.allow_commands {
        scenario.refuse_commands()?;
    }
    if args.find_capacity {
        scenario.check_scalable()?;
    }
    Ok(Some(scenario))
}

fn targets(
    args: &BenchArgs,
    first: Bootstrap,
    typed: &[TypedOption],
) -> Result<Vec<Target>, CliError> {
    let own = typed.iter().filter(|it| it.heading == "Connection" && it.name != "bootstrap");
    let mut all = vec![(first, own.map(|it| format!(" {}", it.words)).collect::<String>())];
    let second = [("bootstrap", &args.against), ("profile", &args.against_profile)];
    let second = Vec::from_iter(
        second.iter().filter_map(|(name, it)| Some(format!("--{name}={}", it.as_ref()?))),
    );
    if !second.is_empty() {
        let matches = Bootstrap::augment_args(Command::new("against").no_binary_name(true))
            .try_get_matches_from(second);
        let bootstrap = matches.and_then(|it| Bootstrap::from_arg_matches(&it));
        let mut bootstrap = bootstrap.map_err(|error| failure!("--against: {error}"))?;
        bootstrap.client.ignores_environment = true;
        bootstrap.timeout = args.bootstrap.timeout;
        let profile = args.against_profile.iter().map(|it| format!(" --profile={}", quoted(it)));
        all.push((bootstrap, profile.collect()));
    }
    let target = |(bootstrap, mut connection): (Bootstrap, String)| {
        connection.extend(
            bootstrap.settings()?.addresses().map(|it| format!(" --bootstrap={}", quoted(it))),
        );
        // Only the generators need to reach the cluster.
        if args.generators.hosts.is_empty() {
            bootstrap.patient_cluster()?.brokers()?;
        }
        Ok(Target {
            bootstrap,
            connection,
            search: CapacitySearch::upwards(args.scale),
            report: None,
        })
    };
    all.into_iter().map(target).collect()
}

impl Series<'_> {
    /// Returns false if a signal has cut the series short.
    fn run(&mut self, targets: &mut [Target]) -> Result<bool, CliError> {
        let (args, count) = (self.args, targets.len());
        let repeat = args.repeat.unwrap_or(if args.find_capacity { 1 } else { count });
        let searches = args.find_capacity && self.scenario.is_some();
        // One load on one cluster keeps its topics through all repetitions.
        let is_simple = count == 1 && self.scenario.is_none() && args.generators.hosts.is_empty();
        let (rounds, times) = if is_simple { (1, repeat) } else { (repeat, 1) };
        for round in (0..).take_while(|round| searches || *round < rounds) {
            let mut has_run = false;
            // The order A B B A cancels a steady drift.
            for at in (0..count).map(|at| (at + round) % count) {
                let target = &mut targets[at];
                let Step::Try(scale @ ..=SCALE_MAX) = target.search.next() else { continue };
                let report = self.once(target, scale, times)?;
                let is_interrupted = self.signals.asked_to_end();
                target.add(report, searches && !is_interrupted);
                if is_interrupted {
                    return Ok(false);
                }
                has_run = true;
            }
            if !has_run {
                break;
            }
        }
        Ok(true)
    }

    fn once(&mut self, target: &Target, scale: f64, times: usize) -> Result<Report, CliError> {
        let (args, text) = (self.args, self.scenario.as_ref().map(|it| it.text.clone()));
        if !args.generators.hosts.is_empty() {
            let own = without(
                &self.typed,
                &[&OF_PLACE[..], &["scale", "repeat", "find-capacity"]].concat(),
            );
            let arguments = format!("{own}{} --scale={scale}", target.connection);
            return args.generators.run(&arguments, text.as_deref(), &self.signals);
        }
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let count = args.threads.unwrap_or(cores.div_ceil(CORES_PER_THREAD));
        let mut trial = Trial {
            part: args.generators.part.unwrap_or_default(),
            scale,
            threads: Threads { count, cpus: args.cpus.clone() },
            signals: &self.signals,
            start: core::mem::replace(&mut self.start, StartRule::AtOnce),
            start_millis: 0,
            remarks: &mut self.remarks,
        };
        let (started_at, cluster) = (timestamp::now(), &mut target.bootstrap.patient_cluster()?);
        let report = match &self.scenario {
            Some(scenario) => scenario::run(scenario, cluster, &mut trial)?,
            None => measurement::run(args, &self.load, times, cluster, &mut trial)?,
        };
        let of_machine = ["scenario", "workload", "driver", "threads", "cpus"];
        let load = without(&self.typed, &[&OF_PLACE[..], &of_machine].concat());
        let of_files = LoadOptions { payload: None, ..self.load.clone() };
        let load_checksum = crc32c(format!("{load}{text:?}{of_files:?}").as_bytes());
        let start_millis = trial.start_millis;
        Ok(Report {
            format: FORMAT,
            started_at: timestamp::format(started_at),
            cluster: target.bootstrap.addresses()?,
            scenario: text,
            share: args.generators.part.map(|part| RunShare { part, start_millis, load_checksum }),
            remarks: self.remarks.clone(),
            ..report
        })
    }
}

impl Target {
    fn add(&mut self, mut new: Report, searches: bool) {
        let parts = core::mem::take(&mut new.parts);
        let report = self.report.get_or_insert(new);
        report.parts.extend(parts);
        let Some(last) = report.parts.last().filter(|_| searches) else { return };
        if let Step::Try(scale) = self.search.next()
            && report.parts.iter().all(|it| it.lacks_only_samples())
        {
            self.search = CapacitySearch::upwards(2.0 * scale);
            return;
        }
        self.search.tried(holds(last));
        // The last run confirms the scale that is found.
        if let Step::Found(scale) = self.search.next() {
            let held = report.parts.iter().rfind(|it| holds(it));
            let records_per_second = scale.and(held.and_then(|it| it.offered_per_second));
            report.capacity = Some(Capacity { records_per_second, scale });
        }
    }
}
