//! Runs the parts of a benchmark in sequence. A part is one period of load, at a given rate or at
//! full speed.

use super::live::Live;
use super::options::LoadOptions;
use crate::cli::CliError;
use crate::cli::signals::Signals;
use crate::client::Cluster;
use crate::client::load::{Flow, Threads, run};
use crate::load::report::{Capacity, Part};
use crate::load::{CapacitySearch, Objective, Pace, Rate, Step, holds};

const FULL_SPEED: &str = "as fast as possible";

/// The inputs of a benchmark run.
pub(super) struct Measurement<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) topics: &'a [String],
    pub(super) load: &'a LoadOptions,
    pub(super) threads: Threads,
    pub(super) objectives: &'a [Objective],
}

/// A measurement in progress.
struct Course<'a> {
    of: Measurement<'a>,
    /// Reports whether a signal such as Ctrl-C has asked the run to end early.
    signals: Signals,
    parts: Vec<Part>,
}

impl<'a> Measurement<'a> {
    /// Runs the configured load `times` times. Ctrl-C stops the run gracefully.
    ///
    /// # Errors
    ///
    /// Fails if the cluster does not respond or the options contradict each other.
    pub(super) fn run(self, times: usize) -> Result<Vec<Part>, CliError> {
        let mut course = self.begin()?;
        let pace = course.of.load.pace();
        for _ in 0..times {
            if let Pace::Rate(rate) = pace {
                course.at(rate)?;
                continue;
            }
            let reached = course.part(FULL_SPEED.to_owned(), pace)?;
            // At saturation, latency only reflects queue length, so measure again at half the rate.
            if reached > 0.0 && !course.of.load.flat_out {
                let half = Rate::constant(reached / 2.0, course.of.load.spacing());
                course.part("at half of that".to_owned(), Pace::Rate(half))?;
            }
        }
        Ok(course.parts)
    }

    /// Searches for the highest rate at which all objectives are met.
    ///
    /// # Errors
    ///
    /// As for [`Measurement::run`].
    pub(super) fn find_capacity(self) -> Result<(Vec<Part>, Option<Capacity>), CliError> {
        let mut course = self.begin()?;
        let reached = course.part(FULL_SPEED.to_owned(), Pace::Unlimited)?;
        let mut search = CapacitySearch::new(reached);
        loop {
            match search.next() {
                Step::Try(rate) => {
                    course.at(Rate::constant(rate.round(), course.of.load.spacing()))?;
                }
                Step::Found(records_per_second) => {
                    return Ok((course.parts, Some(Capacity { records_per_second })));
                }
            }
            if course.signals.asked_to_end() {
                return Ok((course.parts, None));
            }
            search.tried(course.parts.last().is_some_and(holds));
        }
    }

    fn begin(self) -> Result<Course<'a>, CliError> {
        Ok(Course { of: self, signals: Signals::register()?, parts: Vec::new() })
    }
}

impl Course<'_> {
    fn at(&mut self, rate: Rate) -> Result<f64, CliError> {
        self.part(format!("at {} records/s", rate.to.round()), Pace::Rate(rate))
    }

    /// Runs one part of the benchmark at `pace` and records its result. Returns the acknowledged
    /// records per second.
    fn part(&mut self, name: String, pace: Pace) -> Result<f64, CliError> {
        if self.signals.asked_to_end() {
            return Ok(0.0);
        }
        let of = &mut self.of;
        let mut workload = of.load.workload(pace)?;
        workload.delivery_timeout = of.cluster.timeout();
        let mut live = Live::new(&name, &workload);
        let mut part = run(of.cluster, of.topics, &workload, &of.threads, &mut |moment| {
            live.show(moment);
            if self.signals.asked_to_end() { Flow::Stop } else { Flow::GoOn }
        })?;
        part.name = name;
        // Only a part with a set rate is judged: at full speed, latency mostly measures queueing.
        if part.offered_per_second.is_some() {
            part.judgements = of.objectives.iter().map(|it| it.judge(&part)).collect();
        }
        let reached = part.acknowledged.records_per_second;
        self.parts.push(part);
        Ok(reached)
    }
}
