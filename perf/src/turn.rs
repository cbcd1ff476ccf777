//! One measurement: starts a new broker, prepares its data, and runs the load.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use millstream::client::{Cluster, Patience};
use millstream::load::report::Manifest;

use crate::broker::Broker;
use crate::bursts::{self, Bursts};
use crate::disk::MemoryDisk;
use crate::figures::{self, DISK_SHARE, Figures, PAGE_FAULTS, PRODUCED, SECONDS};
use crate::file_system::{JournaledFileSystem, LoopMount, isolate_mounts};
use crate::groups::committers;
use crate::limit::{Limit, Trial};
use crate::load::{Load, Seen};
use crate::peer::Peer;
use crate::settle::await_quiet_disk;
use crate::site::Site;
use crate::tls::Transport;
use crate::workload::{End, Topics, Workload};
use crate::{Result, background, counters, kafka, memory, nats};

/// Timeout for created topics to become available.
const PATIENCE: Duration = Duration::from_secs(60);

/// Who generates the load that is measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Generator {
    Millstream,
    Kafka,
}

/// The duration, generator and location of a turn.
#[derive(Clone)]
pub(crate) struct Turn {
    pub(crate) seconds: u64,
    pub(crate) warm_up: u64,
    pub(crate) generator: Generator,
    /// The binary that runs `millstream bench` instead of this one.
    pub(crate) bench: Option<PathBuf>,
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
    /// `binary` serves for a Millstream peer that names none.
    pub(crate) fn find(text: &str, binary: Option<&Path>) -> Result<Self> {
        Ok(match text.strip_prefix("limit:") {
            Some(name) => Self::Limit(Limit::find(name)?),
            None => Self::Broker(Peer::find(text)?.or_binary(binary)),
        })
    }

    pub(crate) fn is_kafka(&self) -> bool {
        matches!(self, Self::Broker(peer) if peer.is_kafka())
    }

    /// A text that changes with a broker's settings, and with each build of Millstream.
    pub(crate) fn setup(&self) -> Result<String> {
        Ok(match self {
            Self::Limit(_) => String::new(),
            Self::Broker(peer) if peer.is_kafka() || peer.is_nats() => format!("{peer:?}"),
            Self::Broker(peer) => {
                let binary = peer.binary.clone().map_or_else(std::env::current_exe, Ok)?;
                let found = fs::metadata(&binary)
                    .map_err(|error| format!("{}: {error}", binary.display()))?;
                format!("{peer:?} {:?}", found.modified()?)
            }
        })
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
        let kind = turn.file_system.filter(|_| workload.disk.is_none());
        let mount = kind.map(|kind| LoopMount::over(&turn.directory, kind)).transpose()?;
        if workload.disk.is_some() {
            isolate_mounts()?;
        } else {
            // Flush the previous turn's writes, which would keep the device busy.
            rustix::fs::sync();
            await_quiet_disk(&turn.directory, turn.seconds)?;
        }
        let figures = match self {
            Self::Broker(peer) if peer.is_nats() => {
                nats::take_turn(peer, workload, turn).map(|figures| (figures, Manifest::new()))
            }
            Self::Broker(peer) => drive(peer, workload, turn),
            Self::Limit(limit) => {
                run_limit(*limit, workload, turn).map(|figures| (figures, Manifest::new()))
            }
        };
        drop(mount);
        fs::remove_dir_all(&turn.directory)?;
        let (mut figures, manifest) = figures?;
        let limit = workload.disk.and_then(|disk| disk.bytes_per_second);
        let share = figures.get(PRODUCED).zip(limit).map(|(mb, limit)| mb * 1e6 / limit as f64);
        figures.extend(share.map(|share| (DISK_SHARE.to_owned(), share)));
        figures.insert(SECONDS.to_owned(), turn.seconds as f64);
        figures.retain(|_, value| value.is_finite());
        Ok((figures, manifest))
    }
}

fn run_limit(limit: Limit, workload: &Workload, turn: &Turn) -> Result<Figures> {
    let mount = |model| MemoryDisk::over(&turn.directory, model, turn.file_system);
    let disk = workload.disk.map(mount).transpose()?;
    disk.iter().try_for_each(MemoryDisk::apply_limits)?;
    limit.run(&Trial {
        directory: &turn.directory,
        warm_up: Duration::from_secs(turn.warm_up),
        time: Duration::from_secs(turn.seconds),
        load: &workload.load,
        bare_writer: workload.bare_writer.as_deref(),
        disks: disk.as_slice(),
    })
}

/// A broker that is ready to be measured.
struct Prepared {
    broker: Broker,
    /// The cores to pin generators to.
    cpus: Vec<usize>,
    /// The option that lists the workload's topics, if it has any.
    topics: String,
    /// The options for TLS, if the workload uses it.
    load_options: String,
    /// The broker's resident bytes before the topics were created.
    resident_before: u64,
    /// Durations of the preparation steps, by figure name.
    times: Vec<(&'static str, Duration)>,
}

impl Prepared {
    fn begin(&self, load: &str, turn: &Turn) -> Result<Load> {
        let topics = if load.contains("--topic ") { "" } else { &self.topics };
        self.begin_exactly(&format!("{load}{topics}"), turn)
    }

    fn begin_exactly(&self, load: &str, turn: &Turn) -> Result<Load> {
        let load = format!("{load}{}", self.load_options);
        Load::begin(&self.broker.address, &load, &self.cpus, turn.bench.as_deref())
    }
}

/// Starts a broker, creates the topics, runs the `before` loads, and restarts it if required.
fn prepare(peer: &Peer, workload: &Workload, site: &Site, turn: &Turn) -> Result<Prepared> {
    let Transport { broker_settings, load_options, connector } =
        Transport::new(workload.tls, &site.directory)?;
    let settings = [broker_settings, workload.settings.clone()].concat();
    let start = || peer.start(site, &settings);
    let mut broker = start()?;
    if workload.disk.is_some_and(|it| it.from_start) {
        site.limit(&broker)?;
    }
    let address = broker.address.clone();
    let mut times = vec![("start ms", broker.await_answer(&connector)?)];
    broker.await_topics(&connector)?;
    let resident_before = broker.resident_bytes()?;
    let cpus = peer.cpus_of_generator()?;
    let begun = Instant::now();
    let topics = create(workload, Cluster::secured(&address, Arc::clone(&connector))?)?;
    let made = ("topics made ms", begun.elapsed());
    background::place_topics(workload, site)?;
    for load in &workload.before {
        let load = format!("{load}{load_options}");
        let load = Load::begin(&address, &load, &cpus, turn.bench.as_deref())?;
        let Seen::Bench(part, _) = load.outcome()? else {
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
    site.limit(&broker)?;
    Ok(Prepared { broker, cpus, topics, load_options, resident_before, times })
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
    let site = Site::new(turn, peer.layout, workload.disk)?;
    let prepared = prepare(peer, workload, &site, turn)?;
    let beside = workload.beside.as_ref().map(|load| prepared.begin(load, turn)).transpose()?;
    let generate = |turn: &Turn| match turn.generator {
        Generator::Millstream => {
            let measure = || measure(&prepared, workload, &site, turn);
            let Some(groups) = workload.committers else { return measure() };
            let topic = workload.topics.iter().flat_map(Topics::names).next();
            let topic = topic.ok_or("a workload with `committers` needs a topic")?;
            committers::beside((&prepared.broker.address, &topic, groups), turn, measure)
        }
        Generator::Kafka => {
            let figures = kafka::produce(&prepared.broker, workload, turn, (&site, &prepared.cpus));
            figures.map(|figures| (figures, Manifest::new()))
        }
    };
    let measured = background::during(workload, &site, || match workload.fault {
        Some(fault) => fault.compare(&site, turn, generate),
        None => generate(turn),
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

fn measure(
    prepared: &Prepared,
    workload: &Workload,
    site: &Site,
    turn: &Turn,
) -> Result<(Figures, Manifest)> {
    let Prepared { broker, resident_before, .. } = prepared;
    let (load, Turn { seconds, warm_up, .. }) = (&workload.load, turn);
    let load = match workload.burst {
        Some(factor) => {
            let bursts = Bursts { factor, warm_up: *warm_up, seconds: *seconds };
            let path = site.directory.join("bursts.yaml");
            fs::write(&path, bursts.scenario(&format!("{load}{}", prepared.topics))?)?;
            prepared.begin_exactly(&format!("--scenario {}", path.display()), turn)?
        }
        None => {
            prepared.begin(&format!("{load} --duration {seconds} --warm-up {warm_up}"), turn)?
        }
    };
    let outcome = || counters::watch(broker, &site.disks, turn, || load.outcome());
    let ((seen, counted), memory) = memory::watch(broker, *seconds, workload.steady, outcome);
    let (mut figures, manifest) = match seen? {
        Seen::Groups(figures) => (figures, Manifest::new()),
        Seen::Bench(part, manifest) => {
            let mut figures = figures::of(&part, broker.resident_bytes_max()?);
            figures.extend(counted.iter().flat_map(|counted| counted.figures(&part)));
            if workload.burst.is_some() {
                figures.extend(bursts::figures_of(&part)?);
            }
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
