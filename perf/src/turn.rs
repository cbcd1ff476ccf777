//! One measurement: a new broker, what comes before, and the load itself.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use millstream::client::{Cluster, Patience};
use millstream::load::report::Manifest;
use rustix::fs::{Advice, fadvise};

use crate::broker::{Broker, free_address};
use crate::figures::{self, Figures};
use crate::file_system::{JournaledFileSystem, LoopMount};
use crate::limit::Limit;
use crate::load::{Load, Seen};
use crate::peer::Peer;
use crate::workload::{End, Workload};
use crate::{Result, kafka, memory, nats};

/// In the paths of partitions whose data are cold.
const OLD: &str = "/old-";
/// A fast reader reads some hundred megabytes in that time.
const COLD_INTERVAL: Duration = Duration::from_millis(300);
/// How long topics may take to be there.
const PATIENCE: Duration = Duration::from_secs(60);

/// Who generates the load that is measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Generator {
    Millstream,
    Kafka,
}

/// How long a turn takes, and where.
pub(crate) struct Turn {
    pub(crate) seconds: u64,
    pub(crate) warm_up: u64,
    pub(crate) generator: Generator,
    /// Emptied before and after.
    pub(crate) directory: PathBuf,
    /// Mounted over the directory for this turn.
    pub(crate) file_system: Option<JournaledFileSystem>,
}

/// Who has a turn.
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

    pub(crate) fn take_turn(
        &self,
        workload: &Workload,
        turn: &Turn,
    ) -> Result<(Figures, Manifest)> {
        if turn.directory.exists() {
            fs::remove_dir_all(&turn.directory)?;
        }
        fs::create_dir_all(&turn.directory)?;
        let mount = turn.file_system.map(|kind| LoopMount::over(&turn.directory, kind));
        let mount = mount.transpose()?;
        // The device is still busy with what the one before has left.
        rustix::fs::sync();
        let figures = match self {
            Self::Broker(peer) if peer.is_nats() => {
                nats::take_turn(peer, workload, turn).map(|figures| (figures, Manifest::new()))
            }
            Self::Broker(peer) => drive(peer, workload, turn),
            Self::Limit(limit) => {
                let figures = limit.run(&turn.directory, turn.seconds, &workload.load);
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
    /// The cores of generators.
    cpus: Vec<usize>,
    /// An option that names the workload's topics, if it has any.
    topics: String,
    /// The memory that the broker held before there were any.
    resident_before: u64,
    /// How long things took that have happened already.
    times: Vec<(&'static str, Duration)>,
}

/// Starts a broker, and does what comes before the load.
fn prepare(peer: &Peer, workload: &Workload, directory: &Path) -> Result<Prepared> {
    let address = free_address()?;
    let start = || peer.start(directory, &address, &workload.settings);
    let mut broker = start()?;
    let mut times = vec![("start ms", broker.await_answer()?)];
    broker.await_topics()?;
    let resident_before = broker.resident_bytes()?;
    let cpus = peer.cpus_of_generator()?;
    let begun = Instant::now();
    let topics = create(workload, &address)?;
    let made = ("topics made ms", begun.elapsed());
    for load in &workload.before {
        let Seen::Bench(part, _) = Load::begin(&address, load, &cpus)?.outcome()? else { continue };
        if part.acknowledged.records_per_second < 0.95 * part.offered_per_second.unwrap_or(0.0) {
            return Err("the broker is too slow for the data that come before".into());
        }
    }
    if let Some(end) = workload.restart {
        match end {
            End::Stop => broker.stop()?,
            End::Kill => drop(broker),
        }
        forget(directory, "")?;
        broker = start()?;
        times = vec![("start ms", broker.await_answer()?)];
        times.push(("all partitions served ms", broker.await_topics()?));
    }
    times.extend((!topics.is_empty()).then_some(made));
    Ok(Prepared { broker, cpus, topics, resident_before, times })
}

/// Makes the workload's topics. Answers an option that names them.
fn create(workload: &Workload, address: &str) -> Result<String> {
    let (mut cluster, mut names) = (Cluster::new(address)?, Vec::new());
    for topics in &workload.topics {
        names.extend(topics.create(&mut cluster)?);
    }
    for name in &names {
        cluster.await_topic(name, false, Patience::new(PATIENCE))?;
    }
    Ok(if names.is_empty() { String::new() } else { format!(" --topic {}", names.join(",")) })
}

fn drive(peer: &Peer, workload: &Workload, turn: &Turn) -> Result<(Figures, Manifest)> {
    let directory = fs::canonicalize(&turn.directory)?;
    let prepared = prepare(peer, workload, &directory)?;
    let Prepared { broker, cpus, topics, .. } = &prepared;
    let beside = workload.beside.as_ref();
    let beside = beside.map(|load| Load::begin(&broker.address, &format!("{load}{topics}"), cpus));
    let beside = beside.transpose()?;
    let measured = match turn.generator {
        Generator::Millstream if workload.cold => {
            while_cold(&directory, || measure(&prepared, workload, turn))
        }
        Generator::Millstream => measure(&prepared, workload, turn),
        Generator::Kafka => {
            let figures = kafka::produce(broker, &workload.load, turn.seconds, (&directory, cpus));
            figures.map(|figures| (figures, Manifest::new()))
        }
    };
    let seen_beside = beside.map(Load::end).transpose()?;
    let (mut figures, manifest) = measured?;
    if let Some(seen) = seen_beside {
        // The broker's work for the other load is in them.
        let mixed = ["CPU s/GiB", "records per CPU s", "context switches per MiB"];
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
    let Prepared { broker, cpus, topics, resident_before, .. } = prepared;
    let (load, Turn { seconds, warm_up, .. }) = (&workload.load, turn);
    let load = format!("{load}{topics} --duration {seconds} --warm-up {warm_up}");
    let load = Load::begin(&broker.address, &load, cpus)?;
    let (seen, memory) = memory::watch(broker, *seconds, workload.steady, || load.outcome());
    let (mut figures, manifest) = match seen? {
        Seen::Groups(figures) => (figures, Manifest::new()),
        Seen::Bench(part, manifest) => {
            let mut figures = figures::of(&part, broker.resident_bytes_max()?);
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

/// Lets the kernel drop the files of old data again and again meanwhile: the first reader would bring
/// them into its memory for the next one.
fn while_cold<T>(directory: &Path, work: impl FnOnce() -> T) -> T {
    let (end, ended) = channel::<()>();
    let drop_old = move || {
        while ended.recv_timeout(COLD_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            // Files may go while they are looked for.
            let _ = forget(directory, OLD);
        }
    };
    thread::scope(|scope| {
        scope.spawn(drop_old);
        let done = work();
        drop(end);
        done
    })
}

/// Lets the kernel drop files from its memory, so that they are read from the device: those with this
/// in their paths.
fn forget(directory: &Path, part: &str) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            forget(&path, part)?;
        } else if path.to_string_lossy().contains(part) {
            let file = fs::File::open(path)?;
            file.sync_all()?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}
