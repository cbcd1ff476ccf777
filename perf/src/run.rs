//! Rounds of the same workload with each peer in turn.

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
    /// How often each peer has its turn
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds that are measured in each turn [default: the workload's, or 10]
    #[arg(long)]
    seconds: Option<u64>,
    /// Seconds of the same load before that: Kafka's first ones go into compiling itself
    #[arg(long, default_value_t = 10)]
    warm_up: u64,
    /// Who generates the load: `millstream bench`, or kafka-producer-perf-test for workloads that it can do
    #[arg(long, value_enum, default_value = "millstream")]
    generator: Generator,
    /// Where brokers keep their data meanwhile
    #[arg(long, default_value = "target/perf")]
    data: PathBuf,
    /// Run each turn on a new journaled file system, on a loop device whose image is in --data. Needs root
    #[arg(long, value_enum, value_delimiter = ',')]
    file_systems: Vec<JournaledFileSystem>,
    /// Keep the results in this directory, as JSON, as a table and as a picture
    #[arg(long)]
    results: Option<PathBuf>,
}

/// What is kept of a workload.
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
    /// What may have made a difference.
    manifest: &'a Manifest,
}

/// A workload, and what has been measured with it so far.
struct Measured {
    workload: Workload,
    file_system: Option<JournaledFileSystem>,
    peers: Vec<Contender>,
    rounds: Vec<(String, Vec<Figures>)>,
    /// Of each peer's last turn.
    manifests: Vec<Manifest>,
}

/// Runs all that was asked for. Each round has all workloads, so that what a machine's neighbours do for
/// some minutes falls on all of them alike.
///
/// # Errors
/// There is no such workload or peer, or a turn failed.
pub(crate) fn run(args: &RunArgs) -> Result<()> {
    let found =
        args.workloads.iter().map(|text| workload::find(text)).collect::<Result<Vec<_>>>()?;
    let mut file_systems: Vec<_> = args.file_systems.iter().copied().map(Some).collect();
    if file_systems.is_empty() {
        file_systems.push(None);
    } else {
        isolate_mounts()?;
    }
    let mut all = Vec::new();
    for workload in found.iter().flatten() {
        for file_system in &file_systems {
            all.push(Measured::new(workload.clone(), *file_system, &args.peers)?);
        }
    }
    let mut failed = 0;
    for round in 1..=args.rounds {
        for measured in &mut all {
            eprintln!("{}: {round} of {}", measured.workload.name, args.rounds);
            failed += measured.take_turns(args);
            if let Some(directory) = &args.results {
                measured.keep(directory)?;
            }
        }
    }
    for measured in &all {
        println!("{}\n\n{}", measured.workload.asks, measured.table());
    }
    if failed > 0 {
        return Err(format!("{failed} turns failed").into());
    }
    Ok(())
}

/// What says something on other machines too: where things lay on this one does not.
fn without_paths(mut manifest: Manifest) -> Manifest {
    manifest.values_mut().for_each(|subject| subject.retain(|_, value| !value.starts_with('/')));
    manifest
}

impl Measured {
    /// Nothing yet, with these peers or else with the workload's own.
    fn new(
        mut workload: Workload,
        file_system: Option<JournaledFileSystem>,
        peers: &[String],
    ) -> Result<Self> {
        if let Some(kind) = file_system {
            workload.name = format!("{}-{}", workload.name, kind.name());
        }
        let names = if peers.is_empty() { &workload.peers[..] } else { peers };
        let peers = names.iter().map(|name| Contender::find(name)).collect::<Result<Vec<_>>>()?;
        let rounds = names.iter().map(|name| (name.clone(), Vec::new())).collect();
        let manifests = vec![Manifest::new(); peers.len()];
        Ok(Self { workload, file_system, peers, rounds, manifests })
    }

    /// Lets each peer have a turn. Answers how many failed.
    fn take_turns(&mut self, args: &RunArgs) -> usize {
        let turn = Turn {
            seconds: args.seconds.or(self.workload.seconds).unwrap_or(SECONDS),
            warm_up: args.warm_up,
            generator: args.generator,
            directory: args.data.join("turn"),
            file_system: self.file_system,
        };
        let mut failed = 0;
        for (at, peer) in self.peers.iter().enumerate() {
            match peer.take_turn(&self.workload, &turn) {
                Ok((figures, manifest)) => {
                    self.rounds[at].1.push(figures);
                    self.manifests[at] = without_paths(manifest);
                }
                // The others may take hours, and their figures are good.
                Err(error) => {
                    eprintln!("perf: {}: {error}", self.rounds[at].0);
                    failed += 1;
                }
            }
        }
        failed
    }

    fn table(&self) -> String {
        table(&self.workload.name, &self.rounds)
    }

    fn keep(&self, directory: &Path) -> Result<()> {
        let command = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
        let peers = self.rounds.iter().zip(&self.manifests).map(|((name, rounds), manifest)| {
            PeerResults { name, medians: figures::medians(rounds), rounds, manifest }
        });
        let peers = peers.collect();
        let Workload { name, asks, .. } = &self.workload;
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
