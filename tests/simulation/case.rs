//! One run of the simulator, in this process.

use std::collections::BTreeMap;
use std::fmt;

use millstream_base::planted::Bug;
use millstream_sim::{self as sim, Narrator, Plan, RunKind};
use serde::{Deserialize, Serialize};

use crate::commands::PRODUCT;

/// Faults planned for a run of one broker.
const FAULTS: u32 = 20;

#[derive(Clone, Debug)]
pub(crate) struct Case {
    pub(crate) plan: Plan,
    /// Indexes of the plan's faults to keep; `None` keeps all.
    pub(crate) faults: Option<Vec<usize>>,
    pub(crate) bug: Option<Bug>,
}

pub(crate) type Counters = BTreeMap<String, u64>;
pub(crate) type Verdict = Result<Passed, Failure>;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Passed {
    pub(crate) counters: Counters,
    /// A hash of everything that happened, in order.
    pub(crate) trace: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) property: String,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(property: &str, message: String) -> Self {
        Self { property: property.to_owned(), message }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.message)
    }
}

impl Case {
    pub(crate) fn of(plan: Plan) -> Self {
        Self { plan, faults: None, bug: None }
    }

    /// The faults that the case keeps, each with its index.
    fn kept<F>(&self, all: Vec<F>) -> impl Iterator<Item = (usize, F)> {
        let is_kept = |at: &usize| self.faults.as_ref().is_none_or(|kept| kept.contains(at));
        all.into_iter().enumerate().filter(move |(at, _)| is_kept(at))
    }

    /// The kept faults as text, each with its index.
    pub(crate) fn planned(&self) -> Vec<(usize, String)> {
        let all = if self.plan.kind() == RunKind::Cluster {
            let faults = sim::cluster_faults(self.plan).into_iter();
            faults.map(|it| format!("{:?} after {} ms", it.kind, it.after_millis)).collect()
        } else if self.plan.kind() == RunKind::Mirrored {
            let faults = sim::mirror_faults(self.plan).into_iter();
            faults.map(|it| format!("{:?} after {} ms", it.kind, it.after_millis)).collect()
        } else {
            let faults = sim::config_of(self.plan, FAULTS).faults.into_iter();
            faults.map(|it| format!("{:?} after {} us", it.fault, it.after / 1000)).collect()
        };
        self.kept(all).collect()
    }

    /// A failed assertion in the broker ends the process.
    pub(crate) fn simulate(&self, narrator: Option<Narrator<'_>>) -> Verdict {
        #[cfg(feature = "planted")]
        millstream_base::planted::plant(self.bug);
        let result = if self.plan.kind() == RunKind::Cluster {
            let faults = self.kept(sim::cluster_faults(self.plan)).map(|(_, fault)| fault);
            sim::run_cluster(self.plan, faults.collect(), narrator)
        } else if self.plan.kind() == RunKind::Mirrored {
            let faults = self.kept(sim::mirror_faults(self.plan)).map(|(_, fault)| fault);
            sim::run_mirrored(self.plan, faults.collect(), PRODUCT, narrator)
        } else {
            let mut config = sim::config_of(self.plan, FAULTS);
            config.faults = self.kept(config.faults).map(|(_, fault)| fault).collect();
            sim::run(config)
        };
        let report = result.map_err(|it| Failure::new(it.property, it.message))?;
        let mut counters = Counters::new();
        for (name, count) in report.counters() {
            assert!(!counters.contains_key(&name), "two counters are called {name}");
            counters.insert(name, count);
        }
        Ok(Passed { counters, trace: report.trace })
    }
}

/// The options of `tests/simulate` that repeat the case.
impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.plan)?;
        if let Some(bug) = self.bug {
            write!(f, " --planted {bug:?}")?;
        }
        let Some(faults) = &self.faults else { return Ok(()) };
        let list: Vec<_> = faults.iter().map(usize::to_string).collect();
        write!(f, " --faults {}", list.join(","))
    }
}

/// The lines of a file of kept cases, without its comments.
pub(crate) fn kept_lines(file: &str) -> impl Iterator<Item = &str> {
    file.lines().filter(|line| !line.starts_with('#'))
}

/// Reads `SEED FEATURES`, or `SEED FEATURES SIZE`.
pub(crate) fn kept_plan(text: &str) -> Plan {
    let (seed, features) = text.split_once(' ').expect("a seed and its features");
    let (features, size) = match features.split_once(' ') {
        Some((features, size)) => (features, Some(size.parse().expect("a size"))),
        None => (features, None),
    };
    let plan = Plan::parse(seed.parse().expect("a seed"), features).and_then(|it| it.sized(size));
    plan.unwrap_or_else(|reason| panic!("{text}: {reason}"))
}
