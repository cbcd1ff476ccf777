//! One measurement: starts a new broker, prepares its data, and runs the load.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millstream::client::{Cluster, Patience};
use millstream::load::report::Manifest;

use crate::broker::Broker;
use crate::figures::{self, Figures, PAGE_FAULTS};
use crate::file_system::{JournaledFileSystem, LoopMount};
use crate::limit::{Limit, Trial};
use crate::load::{Load, Seen};
use crate::peer::Peer;
use crate::settle::await_quiet_disk;
use crate::site::Site;
use crate::tls::Transport;
use crate::workload::{End, Workload};
use crate::{Result, background, counters, kafka, memory, nats};

/// Timeout for created topics to become available.
const PATIENCE: Duration = Duration::from_secs(60);

/// Who generates the load that is measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Generator {
    Millstream,
    Kafka,
}

/// The duration, generator and location of a turn.
pub(crate) struct Turn {
    pub(crate) seconds: u64,
    pub(crate) warm_up: u64,
    pub(crate) generator: Generator,
    /// Emptied before and after the turn.
    pub(crate) directory: PathBuf,
    /// Mounted over the directory for this turn.
    pub(crate) file_system: Option<JournaledFileSystem>,
}

/// The subject of a turn: a broker, or a benchmark of bare system calls.
pub(crate) enum Contender {
    Broker(Peer),
    Limit(Limit),
}

impl Contender {
    pub(crate) fn find(text: &str) -> Result<Self> {
        Ok(match text.strip_prefix("limit:") {
            Some(name) => Self::Limit(Limit::find(name)?),
            None => Self::Broker(Peer::find(text)?),
        })
    }

    pub(crate) fn is_kafka(&self) -> bool {
        matches!(self, Self::Broker(peer) if peer.is_kafka())
    }

    /// Whether the peer mounts its own throttled file systems.
    pub(crate) fn has_disks(&self) -> bool {
        matches!(self, Self::Broker(peer) if peer.layout.disk_bytes_per_second.is_some())
    }

    pub(crate) fn take_turn(
        &self,
        workload: &Workload,
        turn: &Turn,
    ) -> Result<(Figures, Manifest)> {
        if turn.directory.exists() {
            fs::remove_dir_all(&turn.directory)?;
        }
        fs::create_dir_all(&turn.directory)?;
        let kind = turn.file_system.filter(|_| !self.has_disks());
        let mount = kind.map(|kind| LoopMount::over(&turn.directory, kind)).transpose()?;
        // Flush the previous turn's writes, which would keep the device busy.
        rustix::fs::sync();
        await_quiet_disk(&turn.directory, turn.seconds)?;
        let figures = match self {
            Self::Broker(peer) if peer.is_nats() => {
                nats::take_turn(peer, workload, turn).map(|figures| (figures, Manifest::new()))
            }
            Self::Broker(peer) => drive(peer, workload, turn),
            Self::Limit(limit) => {
                let figures = limit.run(&Trial {
                    directory: &turn.directory,
                    warm_up: Duration::from_secs(turn.warm_up),
                    time: Duration::from_secs(turn.seconds),
                    load: &workload.load,
                });
                figures.map(|figures| (figures, Manifest::new()))
            }
        };
        drop(mount);
        fs::remove_dir_all(&turn.directory)?;
        figures
    }
}

/// A broker that is ready to be measured.
struct Prepared {
    broker: Broker,
    /// The cores to pin generators to.
    cpus: Vec<usize>,
    /// The options for the workload's topics and for TLS, if it has them.
    load_options: String,
    /// The broker's resident bytes before the topics were created.
    resident_before: u64,
    /// Durations of the preparation steps, by figure name.
    times: Vec<(&'static str, Duration)>,
}

/// Starts a broker, creates the topics, runs the `before` loads, and restarts it if required.
fn prepare(peer: &Peer, workload: &Workload, site: &Site) -> Result<Prepared> {
    let Transport { broker_settings, load_options, connector } =
        Transport::new(workload.tls, &site.directory)?;
    let settings = [broker_settings, workload.settings.clone()].concat();
    let start = || peer.start(site, &settings);
    let mut broker = start()?;
    let address = broker.address.clone();
    let mut times = vec![("start ms", broker.await_answer(&connector)?)];
    broker.await_topics(&connector)?;
    let resident_before = broker.resident_bytes()?;
    let cpus = peer.cpus_of_generator()?;
    let begun = Instant::now();
    let topics = create(workload, Cluster::secured(&address, Arc::clone(&connector))?)?;
    let made = ("topics made ms", begun.elapsed());
    for load in &workload.before {
        let load = format!("{load}{load_options}");
        let Seen::Bench(part, _) = Load::begin(&address, &load, &cpus)?.outcome()? else {
            continue;
        };
        if part.acknowledged.records_per_second < 0.95 * part.offered_per_second.unwrap_or(0.0) {
            return Err("the broker is too slow for the data that come before".into());
        }
    }
    if let Some(end) = workload.restart {
        match end {
            End::Stop => broker.stop()?,
            End::Kill => drop(broker),
        }
        background::forget_all(&site.directory);
        broker = start()?;
        times = vec![("start ms", broker.await_answer(&connector)?)];
        times.push(("all partitions served ms", broker.await_topics(&connector)?));
    }
    times.extend((!topics.is_empty()).then_some(made));
    Ok(Prepared { broker, cpus, load_options: topics + &load_options, resident_before, times })
}

/// Creates the workload's topics. Returns the `--topic` option that lists them.
fn create(workload: &Workload, mut cluster: Cluster) -> Result<String> {
    let mut names = Vec::new();
    for topics in &workload.topics {
        names.extend(topics.create(&mut cluster)?);
    }
    for name in &names {
        cluster.await_topic(name, false, Patience::new(PATIENCE))?;
    }
    Ok(if names.is_empty() { String::new() } else { format!(" --topic {}", names.join(",")) })
}

fn drive(peer: &Peer, workload: &Workload, turn: &Turn) -> Result<(Figures, Manifest)> {
    // Declared first, so that the broker is dropped before its disks.
    let site = Site::new(turn, peer.layout)?;
    let prepared = prepare(peer, workload, &site)?;
    let Prepared { broker, cpus, load_options, .. } = &prepared;
    let beside = workload.beside.as_ref();
    let beside =
        beside.map(|load| Load::begin(&broker.address, &format!("{load}{load_options}"), cpus));
    let beside = beside.transpose()?;
    let measured = background::during(workload, &site, || match turn.generator {
        Generator::Millstream => measure(&prepared, workload, turn),
        Generator::Kafka => {
            let figures = kafka::produce(broker, &workload.load, turn, (&site.directory, cpus));
            figures.map(|figures| (figures, Manifest::new()))
        }
    });
    let seen_beside = beside.map(Load::end).transpose()?;
    let (mut figures, manifest) = measured?;
    if let Some(seen) = seen_beside {
        // These figures include the broker's work for the background load.
        let mixed = ["CPU s/GiB", "records per CPU s", "context switches per MiB", PAGE_FAULTS];
        figures.retain(|name, _| !mixed.contains(&name.as_str()));
        for (name, value) in seen {
            *figures.entry(name).or_default() += value;
        }
    }
    let times = prepared.times.iter();
    figures.extend(times.map(|(name, time)| ((*name).to_owned(), time.as_secs_f64() * 1e3)));
    if workload.steady {
        figures::check_steady(&figures)?;
    }
    Ok((figures, manifest))
}

fn measure(prepared: &Prepared, workload: &Workload, turn: &Turn) -> Result<(Figures, Manifest)> {
    let Prepared { broker, cpus, load_options, resident_before, .. } = prepared;
    let (load, Turn { seconds, warm_up, .. }) = (&workload.load, turn);
    let load = format!("{load}{load_options} --duration {seconds} --warm-up {warm_up}");
    let load = Load::begin(&broker.address, &load, cpus)?;
    let outcome = || counters::watch(broker, turn, || load.outcome());
    let ((seen, counted), memory) = memory::watch(broker, *seconds, workload.steady, outcome);
    let (mut figures, manifest) = match seen? {
        Seen::Groups(figures) => (figures, Manifest::new()),
        Seen::Bench(part, manifest) => {
            let mut figures = figures::of(&part, broker.resident_bytes_max()?);
            figures.extend(counted.iter().flat_map(|counted| counted.figures(&part)));
            if let Some((each, used)) = workload.each.zip(part.brokers) {
                let more = used.resident_bytes.saturating_sub(*resident_before) as f64;
                figures.insert("memory KiB each".to_owned(), more / 1024.0 / each as f64);
            }
            (figures, manifest)
        }
    };
    figures.extend(memory);
    Ok((figures, manifest))
}
