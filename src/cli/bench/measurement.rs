//! Runs the parts of a benchmark in sequence. A part is one period of load, at a given rate or at
//! full speed.

use std::sync::Arc;

use super::causes::CauseWatch;
use super::live::Live;
use super::options::LoadOptions;
use super::topics::{self, Topics};
use super::trial::Trial;
use super::{BenchArgs, manifest};
use crate::cli::CliError;
use crate::client::load::{self, Clock, Flow, LoadSetup};
use crate::client::{ClientError, Cluster};
use crate::load::report::{Capacity, Part, Report};
use crate::load::{CapacitySearch, Objective, Pace, Rate, Step, holds};

const FULL_SPEED: &str = "as fast as possible";
const HALF_SPEED: &str = "at half of that";

struct Measurement<'a, 'b> {
    cluster: &'a mut Cluster,
    topics: Topics,
    load: LoadOptions,
    objectives: &'a [Objective],
    causes: CauseWatch,
    trial: &'a mut Trial<'b>,
    parts: Vec<Part>,
}

pub(super) fn name_at(rate: f64) -> String {
    format!("at {} records/s", rate.round())
}

/// Runs the load of the command line `times` times, or searches for its capacity. Ctrl-C stops the
/// run gracefully.
pub(super) fn run(
    args: &BenchArgs,
    load: &LoadOptions,
    times: usize,
    cluster: &mut Cluster,
    trial: &mut Trial<'_>,
) -> Result<Report, CliError> {
    let (objectives, mut remarks) = (&args.objectives, Vec::new());
    let mut load = load.clone().for_part(trial.part, trial.scale, &mut remarks);
    load.flat_out &= !args.find_capacity;
    load.choose_protocol(cluster)?;
    let mut workload = load.workload(load.pace())?;
    let topics = topics::prepare(cluster, &mut load, &mut remarks)?;
    workload.partitions.part = load.part;
    remarks.into_iter().for_each(|it| trial.remark(it));
    let (mut manifest, mut causes) = (manifest::of_cluster(cluster), CauseWatch::new(cluster));
    causes.watch(&topics, objectives.iter());
    manifest::add_load(&mut manifest, cluster, None, (&topics.names, &workload, &trial.threads));
    let mut of =
        Measurement { cluster, topics, load, objectives, causes, trial, parts: Vec::new() };
    let capacity =
        if args.find_capacity { of.find_capacity() } else { of.repeat(times).map(|()| None) };
    of.topics.remove(of.cluster);
    of.causes.describe(&mut manifest);
    Ok(Report { manifest, parts: of.parts, capacity: capacity?, ..Report::default() })
}

impl Measurement<'_, '_> {
    fn repeat(&mut self, times: usize) -> Result<(), CliError> {
        let pace = self.load.pace();
        for _ in 0..times {
            if let Pace::Rate(rate) = pace {
                self.part(name_at(rate.to), pace)?;
                continue;
            }
            let reached = self.part(FULL_SPEED.to_owned(), pace)?;
            // At saturation, latency only reflects queue length, so measure again at half the rate.
            if reached > 0.0 && !self.load.flat_out {
                self.part(HALF_SPEED.to_owned(), self.pace_at(reached / 2.0))?;
            }
        }
        Ok(())
    }

    /// Searches for the highest rate at which all objectives are met.
    fn find_capacity(&mut self) -> Result<Option<Capacity>, CliError> {
        let mut search = CapacitySearch::new(self.part(FULL_SPEED.to_owned(), Pace::Unlimited)?);
        while !self.trial.signals.asked_to_end() {
            match search.next() {
                Step::Try(rate) => self.part(name_at(rate), self.pace_at(rate.round()))?,
                Step::Found(records_per_second) => {
                    return Ok(Some(Capacity { records_per_second, scale: None }));
                }
            };
            search.tried(self.parts.last().is_some_and(holds));
        }
        Ok(None)
    }

    fn pace_at(&self, rate: f64) -> Pace {
        Pace::Rate(Rate::constant(rate, self.load.spacing()))
    }

    /// Runs one part of the benchmark at `pace` and records its result. Returns the acknowledged
    /// records per second.
    fn part(&mut self, name: String, pace: Pace) -> Result<f64, CliError> {
        let (signals, clock) = (self.trial.signals, Clock::start());
        if signals.asked_to_end() {
            return Ok(0.0);
        }
        let mut workload = self.load.workload(pace)?;
        workload.delivery_timeout = self.cluster.timeout();
        let setup = LoadSetup {
            topics: &self.topics.names,
            owns_topics: self.topics.is_ours,
            workload: &workload,
            threads: &self.trial.threads.clone(),
            clock,
            measures_brokers: true,
            rebalances: Arc::default(),
        };
        let mut live = Live::new(&name, &workload);
        let mut start = |lead| {
            self.trial.await_start(clock, lead).map_err(|it| ClientError::Invalid(it.to_string()))
        };
        self.causes.take();
        let mut part = load::run(self.cluster, &setup, &mut start, &mut |moment| {
            live.show(moment);
            if signals.asked_to_end() { Flow::Stop } else { Flow::GoOn }
        })?;
        // A part at full speed only finds the rate for the next part, unless it is the only one.
        if pace != Pace::Unlimited || self.load.flat_out {
            part.objectives = self.objectives.iter().map(ToString::to_string).collect();
            self.causes.take().iter().for_each(|(_, cause)| part.add_cause(cause));
        }
        (part.asked.is_derived, part.name) =
            (name == HALF_SPEED && self.objectives.is_empty(), name);
        part.assess();
        let reached = part.acknowledged.records_per_second;
        self.parts.push(part);
        Ok(reached)
    }
}
