//! `perf run`: runs workloads in rounds, in which each peer takes a turn.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use millstream::load::report::Manifest;
use serde::Serialize;

use crate::Result;
use crate::chart::chart;
use crate::figures::{self, Figures};
use crate::file_system::{JournaledFileSystem, isolate_mounts};
use crate::table::table;
use crate::turn::{Contender, Generator, Turn};
use crate::workload::{self, Workload};

const SECONDS: u64 = 10;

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
    /// Seconds of the same load before the measured ones: Kafka's first ones go into compiling itself
    #[arg(long, default_value_t = 10)]
    warm_up: u64,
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
    pub(crate) kafka: u64,
    pub(crate) others: u64,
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
    peers: Vec<Contender>,
    rounds: Vec<(String, Vec<Figures>)>,
    /// The manifest of each peer's last turn.
    manifests: Vec<Manifest>,
    /// The errors of each peer's failed turns.
    failures: Vec<Vec<String>>,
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
                measured.add_peer(name, Contender::find(name)?);
            }
            all.push(measured);
        }
    }
    take_rounds(&mut all, &args.options, WarmUp { kafka: args.warm_up, others: args.warm_up })?;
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
            eprintln!("{}: {round} of {}", measured.title, options.rounds);
            measured.take_turns(options, warm_up);
            if let Some(directory) = &options.results {
                measured.keep(directory)?;
            }
        }
    }
    for measured in all {
        println!("{}\n\n{}", measured.workload.asks, measured.table());
    }
    Ok(())
}

/// # Errors
/// A turn failed.
pub(crate) fn check_turns(all: &[Measured]) -> Result<()> {
    match all.iter().flat_map(|measured| &measured.failures).flatten().count() {
        0 => Ok(()),
        failed => Err(format!("{failed} turns failed").into()),
    }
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
        let (peers, rounds, manifests, failures) = Default::default();
        Self { workload, title, file_system, peers, rounds, manifests, failures }
    }

    pub(crate) fn add_peer(&mut self, name: &str, peer: Contender) {
        self.peers.push(peer);
        self.rounds.push((name.to_owned(), Vec::new()));
        self.manifests.push(Manifest::new());
        self.failures.push(Vec::new());
    }

    pub(crate) fn workload_name(&self) -> &str {
        &self.workload.name
    }

    /// Each peer's name, the figures of its good turns, and the errors of its failed ones.
    pub(crate) fn outcomes(&self) -> impl Iterator<Item = (&str, &[Figures], &[String])> {
        let peers = self.rounds.iter().zip(&self.failures);
        peers.map(|((name, rounds), failures)| (name.as_str(), &rounds[..], &failures[..]))
    }

    /// Runs one turn of each peer.
    fn take_turns(&mut self, options: &RoundOptions, warm_up: WarmUp) {
        for (at, peer) in self.peers.iter().enumerate() {
            let turn = Turn {
                seconds: options.seconds.or(self.workload.seconds).unwrap_or(SECONDS),
                warm_up: if peer.is_kafka() { warm_up.kafka } else { warm_up.others },
                generator: options.generator,
                directory: options.data.join("turn"),
                file_system: self.file_system,
            };
            match peer.take_turn(&self.workload, &turn) {
                Ok((figures, manifest)) => {
                    self.rounds[at].1.push(figures);
                    self.manifests[at] = without_paths(manifest);
                }
                // Continue: the other turns may take hours, and their figures are valid.
                Err(error) => {
                    eprintln!("perf: {}: {error}", self.rounds[at].0);
                    self.failures[at].push(error.to_string());
                }
            }
        }
    }

    fn table(&self) -> String {
        table(&self.title, &self.rounds)
    }

    fn keep(&self, directory: &Path) -> Result<()> {
        let command = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
        let peers = self.rounds.iter().zip(&self.manifests).map(|((name, rounds), manifest)| {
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
        fs::write(directory.join(format!("{name}.svg")), chart(asks, &self.rounds))?;
        Ok(())
    }
}
