//! Runs a scenario once. Each load and each event has a thread; this one starts and watches them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use super::events::EventScene;
use super::{EventAction, Scenario};
use crate::cli::CliError;
use crate::cli::bench::causes::{CauseWatch, TopicCause};
use crate::cli::bench::live::Live;
use crate::cli::bench::manifest;
use crate::cli::bench::topics::{self, Topics};
use crate::cli::bench::trial::Trial;
use crate::cli::cluster::maintenance;
use crate::client::load::{self, Clock, Flow, LoadSetup, Threads};
use crate::client::{ClientError, Cluster};
use crate::load::report::{Moment, Part, Report};
use crate::load::{LoadPhase, Objective, Rate, Workload};
use crate::types::Instant;

const POLL: Duration = Duration::from_millis(50);

pub(super) struct PreparedLoad {
    pub(super) topics: Topics,
    pub(super) workload: Workload,
    pub(super) rebalances: Arc<AtomicUsize>,
    threads: Threads,
}

/// The time of a run, in seconds since the end of its warm-up.
pub(super) struct RunClock {
    clock: Clock,
    zero: Instant,
    end: f64,
    is_stopped: Arc<AtomicBool>,
}

impl RunClock {
    pub(super) fn seconds(&self) -> f64 {
        (self.clock.now().get() as i64 - self.zero.get() as i64) as f64 / 1e9
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst) || self.seconds() >= self.end
    }

    /// Returns false if the run is over first.
    pub(super) fn sleep_until(&self, seconds: f64) -> bool {
        while !self.is_over() {
            let Ok(left) = Duration::try_from_secs_f64(seconds - self.seconds()) else {
                return true;
            };
            thread::sleep(left.min(POLL));
        }
        false
    }
}

/// The time that a load needs to connect, and the channel for its start.
type Readiness = (Duration, Sender<Instant>);

pub(in crate::cli::bench) fn run(
    scenario: &Scenario,
    cluster: &mut Cluster,
    trial: &mut Trial<'_>,
) -> Result<Report, CliError> {
    let mut loads = Vec::new();
    let prepared = (0..scenario.loads.len())
        .try_for_each(|index| prepare(scenario, index, cluster, trial).map(|it| loads.push(it)));
    let report = prepared.and_then(|()| measure(scenario, &loads, cluster, trial));
    loads.iter().for_each(|it| it.topics.remove(cluster));
    report
}

fn prepare(
    scenario: &Scenario,
    index: usize,
    cluster: &mut Cluster,
    trial: &mut Trial<'_>,
) -> Result<PreparedLoad, CliError> {
    let (load, mut remarks) = (&scenario.loads[index], Vec::new());
    let mut options = load.options.clone().for_part(trial.part, trial.scale, &mut remarks);
    options.choose_protocol(cluster)?;
    let mut workload = options.workload(options.pace())?;
    let phases = scenario.phases.iter().map(|phase| {
        let (own, ramp) = (&phase.loads[index], Duration::from_secs(phase.seconds));
        let (from, to) = own.rates;
        let ramp = if from == to { Duration::ZERO } else { ramp };
        let rate = Rate { from, to, ramp, spacing: options.spacing() }.scaled(options.scale());
        LoadPhase {
            name: phase.name.clone(),
            seconds: phase.seconds,
            rate,
            pauses_consumers: own.pauses_consumers,
        }
    });
    (workload.phases, workload.duration) =
        (phases.collect(), Duration::from_secs(scenario.seconds()));
    workload.delivery_timeout = cluster.timeout();
    let topics = topics::prepare(cluster, &mut options, &mut remarks);
    let topics = topics.map_err(|error| failure!("load {}: {error}", load.name))?;
    workload.partitions.part = options.part;
    remarks.iter().for_each(|it| trial.remark(format!("load {}: {it}", load.name)));
    // The loads divide the threads by their highest rates.
    let peak =
        |load: usize| scenario.phases.iter().map(|it| it.loads[load].rates.1).fold(0.0, f64::max);
    let share = options
        .rate
        .map_or(1.0, |_| peak(index) / (0..scenario.loads.len()).map(peak).sum::<f64>());
    let mut threads = trial.threads.clone();
    threads.count = ((threads.count as f64 * share).ceil() as usize).max(1);
    let first_cpu = index % threads.cpus.len().max(1);
    threads.cpus.rotate_left(first_cpu);
    Ok(PreparedLoad { topics, workload, rebalances: Arc::default(), threads })
}

fn measure(
    scenario: &Scenario,
    loads: &[PreparedLoad],
    cluster: &mut Cluster,
    trial: &mut Trial<'_>,
) -> Result<Report, CliError> {
    let maintains = scenario.events.iter().any(|it| matches!(it.action, EventAction::Maintenance));
    let has_maintenance_mode = maintains && maintenance::check_support(cluster).is_ok();
    if maintains && !has_maintenance_mode {
        trial.remark(
            "the brokers have no maintenance mode: only the loads' leaderships move".to_owned(),
        );
    }
    let (brokers, is_first_part) = (cluster.brokers()?.clone(), trial.part.number == 1);
    let scene = EventScene { loads, brokers, has_maintenance_mode, is_first_part };
    scenario.events.iter().try_for_each(|event| scene.check(cluster, event))?;
    let (mut manifest, mut causes) = (manifest::of_cluster(cluster), CauseWatch::new(cluster));
    for (index, (load, planned)) in loads.iter().zip(&scenario.loads).enumerate() {
        causes.watch(&load.topics, scenario.objectives_of(index));
        let described = (&load.topics.names[..], &load.workload, &load.threads);
        manifest::add_load(&mut manifest, cluster, Some(&planned.name), described);
    }
    let mut total = conduct(scenario, &scene, cluster, &mut causes, trial)?;
    causes.describe(&mut manifest);
    total.name = match trial.scale {
        1.0 => scenario.name.clone(),
        scale => format!("{} x {}", scenario.name, (scale * 1e3).round() / 1e3),
    };
    total.objectives = texts(&scenario.objectives);
    for (part, phase) in total.phases.iter_mut().zip(&scenario.phases) {
        part.objectives = texts(&phase.objectives);
    }
    total.assess();
    Ok(Report { manifest, parts: vec![total], ..Report::default() })
}

fn texts(objectives: &[Objective]) -> Vec<String> {
    objectives.iter().map(ToString::to_string).collect()
}

fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().expect("a thread of a scenario does not panic")
}

fn conduct(
    scenario: &Scenario,
    scene: &EventScene<'_>,
    cluster: &Cluster,
    causes: &mut CauseWatch,
    trial: &mut Trial<'_>,
) -> Result<Part, CliError> {
    let (clock, is_stopped) = (Clock::start(), Arc::new(AtomicBool::new(false)));
    let ((ready, readiness), (moment, moments)) = (channel(), channel());
    let (mut parts, events, mut by_phase) = thread::scope(|scope| {
        let is_stopped = &is_stopped;
        let loads = Vec::from_iter(scene.loads.iter().enumerate().map(|(index, load)| {
            let (cluster, channels) = (cluster.apart(), (ready.clone(), moment.clone()));
            scope.spawn(move || run_load(cluster, load, (clock, index == 0), channels, is_stopped))
        }));
        drop((ready, moment));
        let ready: Vec<Readiness> = readiness.iter().collect();
        let (mut events, mut by_phase) = (Vec::new(), Vec::new());
        if ready.len() == loads.len() {
            let start =
                trial.await_start(clock, ready.iter().map(|it| it.0).max().unwrap_or_default())?;
            ready.iter().for_each(|it| _ = it.1.send(start));
            let (zero, end) =
                (start.after(scene.loads[0].workload.warm_up), scenario.seconds() as f64);
            let clock = &RunClock { clock, zero, end, is_stopped: Arc::clone(is_stopped) };
            thread::scope(|scope| {
                let running = Vec::from_iter(scenario.events.iter().map(|event| {
                    let cluster = cluster.apart();
                    scope.spawn(move || scene.perform(&cluster, event, clock))
                }));
                let asking = scope.spawn(|| gather_causes(scenario, causes, clock));
                show(scenario, scene.loads, &moments, || {
                    is_stopped.fetch_or(trial.signals.asked_to_end(), Ordering::SeqCst);
                });
                (events, by_phase) =
                    (running.into_iter().flat_map(joined).collect(), joined(asking));
            });
        }
        drop(ready);
        let parts: Result<Vec<Part>, _> = loads.into_iter().filter_map(joined).collect();
        Ok::<_, CliError>((parts?, events, by_phase))
    })?;
    by_phase.push(causes.take());
    for (index, (part, load)) in parts.iter_mut().zip(&scenario.loads).enumerate() {
        (part.name, part.objectives) = (load.name.clone(), texts(&load.objectives));
        for (at, phase) in scenario.phases.iter().enumerate() {
            part.phases[at].objectives = texts(&phase.loads[index].objectives);
            let all = by_phase.get(at).into_iter().flatten();
            for (_, cause) in all.filter(|it| scene.loads[index].topics.names.contains(&it.0)) {
                part.phases[at].add_cause(cause);
                part.add_cause(cause);
            }
        }
    }
    Ok(Part { events, ..Part::of_loads(parts) })
}

/// Returns `None` if the start was called off.
fn run_load(
    mut cluster: Cluster,
    load: &PreparedLoad,
    (clock, measures_brokers): (Clock, bool),
    (ready, moments): (Sender<Readiness>, Sender<Moment>),
    is_stopped: &AtomicBool,
) -> Option<Result<Part, ClientError>> {
    let setup = LoadSetup {
        topics: &load.topics.names,
        owns_topics: load.topics.is_ours,
        workload: &load.workload,
        threads: &load.threads,
        clock,
        measures_brokers,
        rebalances: Arc::clone(&load.rebalances),
    };
    let (mut ready, mut is_called_off) = (Some(ready), false);
    let mut start = |lead| {
        let (sender, start) = channel();
        // The conductor waits until all senders are dropped.
        _ = ready.take().map(|it| it.send((lead, sender)));
        start
            .recv()
            .inspect_err(|_| is_called_off = true)
            .map_err(|it| ClientError::Invalid(it.to_string()))
    };
    let part = load::run(&mut cluster, &setup, &mut start, &mut |moment| {
        _ = moments.send(moment.clone());
        if is_stopped.load(Ordering::SeqCst) { Flow::Stop } else { Flow::GoOn }
    });
    is_stopped.fetch_or(part.is_err(), Ordering::SeqCst);
    (!is_called_off).then_some(part)
}

/// Shows the sum of the loads until all have ended. Calls `poll` many times a second.
fn show(scenario: &Scenario, loads: &[PreparedLoad], moments: &Receiver<Moment>, poll: impl Fn()) {
    let shown = loads.iter().find(|it| it.workload.groups > 0).unwrap_or(&loads[0]);
    let mut live = Live::new(&scenario.name, &shown.workload);
    let mut sums: BTreeMap<i64, (Moment, usize)> = BTreeMap::new();
    loop {
        poll();
        let moment = match moments.recv_timeout(POLL) {
            Ok(moment) => moment,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let (sum, count) = sums.entry(moment.second).or_default();
        sum.join(&moment);
        (sum.second, *count) = (moment.second, *count + 1);
        if *count == loads.len() {
            live.show(sum);
            sums.retain(|second, _| *second > moment.second);
        }
    }
}

/// Returns the causes of each phase but the last that has begun.
fn gather_causes(
    scenario: &Scenario,
    causes: &mut CauseWatch,
    clock: &RunClock,
) -> Vec<Vec<TopicCause>> {
    let (mut by_phase, mut end) = (Vec::new(), 0);
    clock.sleep_until(0.0);
    causes.take();
    for phase in &scenario.phases {
        end += phase.seconds;
        if !clock.sleep_until(end as f64) {
            break;
        }
        by_phase.push(causes.take());
    }
    by_phase
}
