//! The command line of the simulator, which `tests/simulate` builds and runs.

mod case;
mod catchers;
mod checks;
mod commands;
mod planted;
mod seeds;
mod shrink;
mod sizes;
mod workers;

use std::process::ExitCode;
use std::time::Instant;

use case::Case;
use clap::Parser;
use millstream_sim::{Feature, Narrator, Plan, RunSize};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const DEFAULT_SEEDS: usize = 200;

/// Runs brokers in a simulated world: docs/simulation.md.
#[derive(Parser)]
#[command(bin_name = "tests/simulate")]
struct Arguments {
    /// Run the checks that every change must pass: the corpus and 20 fixed seeds.
    #[arg(long, exclusive = true)]
    gate: bool,
    /// Run the checks of `tests/run --all`: also large runs, and seeds for each pair of features.
    #[arg(long, exclusive = true)]
    all: bool,
    /// Run only the large runs of --all, and check their counts.
    #[arg(long, exclusive = true)]
    large: bool,
    /// Count the connections, requests and messages of clusters of these sizes, such as 3x2,30x2.
    #[arg(long, exclusive = true, value_delimiter = ',')]
    counts: Vec<RunSize>,
    /// The number of brokers, and of each broker's shards, such as 30x2 or 1x64.
    #[arg(long)]
    size: Option<RunSize>,
    /// Run one seed. A cluster prints its history.
    #[arg(long, conflicts_with_all = ["seeds", "from", "fresh", "seconds", "with"])]
    seed: Option<u64>,
    /// Use exactly these features, or `none`, instead of drawing them.
    #[arg(long, requires = "seed")]
    features: Option<String>,
    /// Keep only the faults with these numbers.
    #[arg(long, requires = "seed", value_delimiter = ',', num_args = 0..=1)]
    faults: Option<Vec<usize>>,
    /// Add requests and responses to a cluster's history.
    #[arg(long, requires = "seed")]
    messages: bool,
    /// The number of seeds to draw, or to try for each planted bug.
    #[arg(long)]
    seeds: Option<usize>,
    /// The first seed. With --fresh, the position that an earlier run has printed.
    #[arg(long)]
    from: Option<u64>,
    /// Draw seeds of all kinds from a random position, half of them clusters.
    #[arg(long)]
    fresh: bool,
    /// Start no seed after this time.
    #[arg(long)]
    seconds: Option<u64>,
    /// Leave out the seeds that lack one of these features.
    #[arg(long, value_delimiter = ',', value_parser = Feature::named)]
    with: Vec<Feature>,
    /// List the failing seeds without reducing their faults.
    #[arg(long)]
    no_shrink: bool,
    /// Plant a bug and see it caught: its name, or all, tenth, cluster, mirror, security or share.
    #[arg(long, conflicts_with_all = ["from", "fresh", "seconds", "with"])]
    planted: Option<String>,
    #[arg(long, hide = true)]
    worker: bool,
}

fn main() -> ExitCode {
    match Arguments::parse().passes() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(mistake) => {
            eprintln!("{mistake}");
            ExitCode::from(2)
        }
    }
}

impl Arguments {
    fn passes(&self) -> Result<bool, String> {
        if self.planted.is_some() && !cfg!(feature = "planted") {
            return Err("this build has no planted bugs: use tests/simulate".to_owned());
        }
        if self.worker {
            workers::serve(|line| {
                let words = ["worker"].into_iter().chain(line.split_whitespace());
                Self::parse_from(words).case().expect("the parent has printed a case")
            });
            Ok(true)
        } else if self.gate {
            Ok(checks::gate_passes())
        } else if self.all {
            Ok(checks::all_pass())
        } else if self.large {
            Ok(sizes::pass())
        } else if !self.counts.is_empty() {
            Ok(sizes::print_counts(&self.counts).inspect_err(|it| println!("{it}")).is_ok())
        } else if self.seed.is_some() {
            Ok(self.one(&self.case()?))
        } else if let Some(name) = &self.planted {
            planted::are_caught(name, self.seeds.unwrap_or(planted::SEEDS_MAX))
        } else {
            Ok(self.many())
        }
    }

    fn case(&self) -> Result<Case, String> {
        let seed = self.seed.ok_or("a case needs a seed")?;
        let given = self.features.as_ref().map(|list| Plan::parse(seed, list)).transpose()?;
        Ok(Case {
            plan: given.unwrap_or_else(|| Plan::draw(seed)).sized(self.size)?,
            faults: self.faults.clone(),
            bug: self.planted.as_deref().map(planted::named).transpose()?,
        })
    }

    fn one(&self, case: &Case) -> bool {
        let write = &mut |line| println!("{line}");
        let verdict = case.simulate(Some(Narrator { write, tells_messages: self.messages }));
        match &verdict {
            Ok(it) => println!("{:?}\n{case}: passed\ntrace {:016x}", it.counters, it.trace),
            Err(failure) => println!("{case}: {failure}"),
        }
        verdict.is_ok()
    }

    fn many(&self) -> bool {
        let seeds: Box<dyn Iterator<Item = u64> + Send> = if self.fresh {
            let position = self.from.unwrap_or_else(seeds::fresh_position);
            println!("the same seeds again: tests/simulate --fresh --from {position}");
            Box::new(seeds::mixed(position))
        } else {
            Box::new(self.from.unwrap_or(1)..)
        };
        let count = self.seeds.or(self.seconds.and(Some(usize::MAX))).unwrap_or(DEFAULT_SEEDS);
        let start = Instant::now();
        let has_time = |_: &u64| self.seconds.is_none_or(|it| start.elapsed().as_secs() < it);
        let plans = seeds.take(count).take_while(has_time).map(Plan::draw);
        let plans = plans.filter_map(|plan| plan.sized(self.size).ok());
        let wanted = plans.filter(|plan| self.with.iter().all(|it| plan.has(*it)));
        let totals = seeds::run(wanted, !self.no_shrink);
        if totals.has_passed() {
            totals.print_counters();
        }
        totals.has_passed()
    }
}
