//! `perf run`: runs workloads in rounds, in which each peer takes a turn.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use millstream::load::report::Manifest;
use serde::Serialize;

use crate::Result;
use crate::chart::chart;
use crate::figures::{self, Figures};
use crate::file_system::{JournaledFileSystem, isolate_mounts};
use crate::kept::PeerTurns;
use crate::table::table;
use crate::turn::{Contender, Generator, Turn};
use crate::workload::{self, Workload};

const SECONDS: u64 = 10;
const WARM_UP: WarmUp = WarmUp { usual: 10, kafka_min: 0 };

/// Measure workloads with peers in turn, and print medians
#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// Files of perf/workloads, such as produce-16k, or paths of others
    #[arg(required = true)]
    workloads: Vec<String>,
    /// Names in perf/peers.toml; NAME@BINARY for another build of Millstream; limit:NAME for what bare
    /// system calls do. Ratios are to the first [default: the workload's, mostly millstream,kafka]
    #[arg(long, value_delimiter = ',')]
    peers: Vec<String>,
    #[command(flatten)]
    options: RoundOptions,
}

/// The options that `run` and `lines` share.
#[derive(Debug, Args)]
pub(crate) struct RoundOptions {
    /// How often each peer has its turn
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds that are measured in each turn [default: the workload's, or 10]
    #[arg(long)]
    seconds: Option<u64>,
    /// Seconds of the same load before the measured ones [default: the workload's, or 10 for `run` and 2 for `lines`]
    #[arg(long)]
    warm_up: Option<u64>,
    /// Measure this binary instead of the broker of this source
    #[arg(long, value_name = "PATH")]
    pub(crate) millstream: Option<PathBuf>,
    /// Run `bench` of this binary [default: that of --millstream, or of this source]
    #[arg(long, value_name = "PATH")]
    bench: Option<PathBuf>,
    /// Who generates the load: `millstream bench`, or kafka-producer-perf-test for workloads that it can do
    #[arg(long, value_enum, default_value = "millstream")]
    pub(crate) generator: Generator,
    /// Where brokers keep their data meanwhile
    #[arg(long, default_value = "target/perf")]
    data: PathBuf,
    /// Run each turn on a new journaled file system, on a loop device whose image is in --data. Needs root
    #[arg(long, value_enum, value_delimiter = ',')]
    file_systems: Vec<JournaledFileSystem>,
    /// Keep the results in this directory, as JSON, as a table and as a picture
    #[arg(long)]
    pub(crate) results: Option<PathBuf>,
    /// Count the turns that --results already has of the same binaries, and take only the missing ones
    #[arg(long, requires = "results")]
    pub(crate) resume: bool,
}

impl RoundOptions {
    /// The file systems to measure on; `None` is the one of `--data`.
    pub(crate) fn prepare_file_systems(&self) -> Result<Vec<Option<JournaledFileSystem>>> {
        if self.file_systems.is_empty() {
            return Ok(vec![None]);
        }
        isolate_mounts()?;
        Ok(self.file_systems.iter().copied().map(Some).collect())
    }
}

/// Seconds of load before the measured ones.
#[derive(Clone, Copy)]
pub(crate) struct WarmUp {
    /// Applies if neither the command line nor the workload has a warm-up.
    pub(crate) usual: u64,
    pub(crate) kafka_min: u64,
}

/// The saved results of a workload.
#[derive(Serialize)]
struct Results<'a> {
    workload: &'a str,
    asks: &'a str,
    command: String,
    peers: Vec<PeerResults<'a>>,
}

#[derive(Serialize)]
struct PeerResults<'a> {
    name: &'a str,
    medians: Figures,
    rounds: &'a [Figures],
    /// Properties of the environment that may have affected the results.
    manifest: &'a Manifest,
}

/// A workload and its results so far.
pub(crate) struct Measured {
    workload: Workload,
    /// The workload's name, followed by that of the file system if one was chosen.
    title: String,
    pub(crate) file_system: Option<JournaledFileSystem>,
    entrants: Vec<Entrant>,
}

struct Entrant {
    name: String,
    contender: Contender,
    /// If not set, the peer has only its resumed turns.
    takes_turns: bool,
    turns: PeerTurns,
}

/// Runs the given workloads with the given peers.
///
/// # Errors
///
/// Fails if a workload or peer does not exist, or a turn failed.
pub(crate) fn run(args: &RunArgs) -> Result<()> {
    let found =
        args.workloads.iter().map(|text| workload::find(text)).collect::<Result<Vec<_>>>()?;
    let file_systems = args.options.prepare_file_systems()?;
    let mut all = Vec::new();
    for workload in found.iter().flatten() {
        for file_system in &file_systems {
            let mut measured = Measured::new(workload.clone(), *file_system);
            for name in if args.peers.is_empty() { &workload.peers } else { &args.peers } {
                let contender = Contender::find(name, args.options.millstream.as_deref())?;
                measured.add_peer(name, contender, true, &args.options)?;
            }
            all.push(measured);
        }
    }
    take_rounds(&mut all, &args.options, WARM_UP)?;
    check_turns(&all)
}

/// Runs the rounds, and prints a table for each workload. Each round covers all workloads, so that
/// a few minutes of noise from neighbours on the host affect them equally.
///
/// # Errors
///
/// Fails if the results cannot be written. Failed turns are only recorded: see [`check_turns`].
pub(crate) fn take_rounds(
    all: &mut [Measured],
    options: &RoundOptions,
    warm_up: WarmUp,
) -> Result<()> {
    for round in 1..=options.rounds {
        for measured in &mut *all {
            measured.take_turns(round, options, warm_up)?;
        }
    }
    for measured in all.iter().filter(|it| !it.rounds().is_empty()) {
        println!("{}\n\n{}", measured.workload.asks, measured.table());
    }
    Ok(())
}

/// # Errors
/// A turn of a selected peer failed.
pub(crate) fn check_turns(all: &[Measured]) -> Result<()> {
    let active = all.iter().flat_map(|it| &it.entrants).filter(|it| it.takes_turns);
    match active.flat_map(|it| &it.turns.failures).count() {
        0 => Ok(()),
        failed => Err(format!("{failed} turns failed").into()),
    }
}

/// Each round, counted from 1, begins one peer later. In a fixed order, the same peer would always
/// meet the aftereffects of the previous workload, such as the discards of its files.
fn turn_order(peers: usize, round: usize) -> impl Iterator<Item = usize> {
    (0..peers).map(move |at| (at + round - 1) % peers)
}

/// Removes absolute paths, which mean nothing on other machines.
fn without_paths(mut manifest: Manifest) -> Manifest {
    manifest.values_mut().for_each(|subject| subject.retain(|_, value| !value.starts_with('/')));
    manifest
}

impl Measured {
    /// Starts with no peers; see `add_peer`.
    pub(crate) fn new(workload: Workload, file_system: Option<JournaledFileSystem>) -> Self {
        let name = &workload.name;
        let title = file_system.map_or(name.clone(), |kind| format!("{name}-{}", kind.name()));
        Self { workload, title, file_system, entrants: Vec::new() }
    }

    pub(crate) fn add_peer(
        &mut self,
        name: &str,
        contender: Contender,
        takes_turns: bool,
        options: &RoundOptions,
    ) -> Result<()> {
        let setup = format!("{:?} {:?} {}", self.workload, options.generator, contender.setup()?);
        let mut turns = PeerTurns { setup, ..PeerTurns::default() };
        if let Some(results) = options.results.as_ref().filter(|_| options.resume) {
            turns.resume(&PeerTurns::path(results, &self.title, name))?;
        }
        self.entrants.push(Entrant { name: name.to_owned(), contender, takes_turns, turns });
        Ok(())
    }

    pub(crate) fn workload_name(&self) -> &str {
        &self.workload.name
    }

    /// Each peer's name, the figures of its good turns, and the errors of its failed ones.
    pub(crate) fn outcomes(&self) -> impl Iterator<Item = (&str, &[Figures], &[String])> {
        self.entrants
            .iter()
            .map(|it| (it.name.as_str(), &it.turns.rounds[..], &it.turns.failures[..]))
    }

    /// Runs a turn of each peer that has none for this round yet.
    fn take_turns(&mut self, round: usize, options: &RoundOptions, warm_up: WarmUp) -> Result<()> {
        let workload = &self.workload;
        let active = (0..self.entrants.len()).filter(|at| self.entrants[*at].takes_turns);
        let active: Vec<usize> = active.collect();
        for at in turn_order(active.len(), round) {
            let Entrant { name, contender, turns, .. } = &mut self.entrants[active[at]];
            if turns.rounds.len() + turns.failures.len() >= round {
                continue;
            }
            let warm_up_min = if contender.is_kafka() { warm_up.kafka_min } else { 0 };
            let turn = Turn {
                seconds: options.seconds.or(workload.seconds).unwrap_or(SECONDS),
                warm_up: options
                    .warm_up
                    .or(workload.warm_up)
                    .unwrap_or(warm_up.usual)
                    .max(warm_up_min),
                generator: workload.generator.unwrap_or(options.generator),
                bench: options.bench.clone().or(options.millstream.clone()),
                directory: options.data.join("turn"),
                file_system: self.file_system,
            };
            let begun = Instant::now();
            match contender.take_turn(workload, &turn) {
                Ok((figures, manifest)) => {
                    turns.rounds.push(figures);
                    turns.manifest = without_paths(manifest);
                }
                // Continue: the other turns may take hours, and their figures are valid.
                Err(error) => {
                    eprintln!("perf: {name}: {error}");
                    turns.failures.push(error.to_string());
                }
            }
            let (title, seconds) = (&self.title, begun.elapsed().as_secs_f64());
            eprintln!("{title}, {name}: turn {round} of {} took {seconds:.0} s", options.rounds);
            if let Some(results) = &options.results {
                turns.keep(&PeerTurns::path(results, title, name))?;
                self.keep(results)?;
            }
        }
        Ok(())
    }

    /// The peers that have a column in the results.
    fn shown(&self) -> impl Iterator<Item = &Entrant> {
        self.entrants
            .iter()
            .filter(|it| !it.turns.rounds.is_empty() || !it.turns.failures.is_empty())
    }

    fn rounds(&self) -> Vec<(String, Vec<Figures>)> {
        self.shown().map(|it| (it.name.clone(), it.turns.rounds.clone())).collect()
    }

    fn table(&self) -> String {
        table(&self.title, &self.rounds())
    }

    fn keep(&self, directory: &Path) -> Result<()> {
        let command = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
        let peers = self.shown().map(|Entrant { name, turns, .. }| {
            let PeerTurns { rounds, manifest, .. } = turns;
            PeerResults { name, medians: figures::medians(rounds), rounds, manifest }
        });
        let peers = peers.collect();
        let (name, asks) = (&self.title, &self.workload.asks);
        let text = format!("{asks}\n\n    perf {command}\n\n{}", self.table());
        let results = Results { workload: name, asks, command, peers };
        fs::create_dir_all(directory)?;
        let json = serde_json::to_string_pretty(&results)? + "\n";
        fs::write(directory.join(format!("{name}.json")), json)?;
        fs::write(directory.join(format!("{name}.md")), text)?;
        fs::write(directory.join(format!("{name}.svg")), chart(asks, &self.rounds()))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_peer_begins_a_round_in_turn() {
        let orders = [1, 2, 3, 4].map(|round| super::turn_order(3, round).collect::<Vec<_>>());
        assert_eq!(orders, [[0, 1, 2], [1, 2, 0], [2, 0, 1], [0, 1, 2]]);
    }
}
