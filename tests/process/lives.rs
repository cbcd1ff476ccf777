//! Runs the broker many times on one directory, and ends each run by force under load. After each
//! restart, all acknowledged records must be there.

use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use millstream::prng::Prng;
use millstream_testing::broker::{Broker, text};
use millstream_testing::client::Broken;
use millstream_testing::requests::create_new_topic;
use millstream_testing::waiting::eventually;
use rustix::fs::{SeekFrom, seek};

use crate::Scratch;
use crate::consumer::Consumer;
use crate::disk::Disk;
use crate::drivers::vary;
use crate::mount::{Kind, Mount};
use crate::producer::{Producer, Shape};

const KILLS: u32 = 50;
const CUTS: u32 = 50;
/// On each of two file systems.
const LARGE_CUTS: u32 = 8;
const SHARED_CUTS: u32 = 5;
const PARTITIONS: i32 = 6;
const TOPIC: &str = "lives";
const CORES: [u16; 3] = [1, 2, 4];
/// The third run of each test asks for this many cores instead.
const MANY_CORES: u16 = 64;
const DISK_BYTES: u64 = 1 << 30;
const SHAPE: Shape = Shape { records_max: 5, filler_bytes_max: 1500 };
/// Batches of 260 KB on average, five of them in flight: these go straight into their segments.
const LARGE_SHAPE: Shape = Shape { records_max: 12, filler_bytes_max: 80_000 };

/// The producers of a test. They all write to all partitions, and the last two compress.
struct Traffic {
    shapes: [Shape; 4],
    /// A run ends after a number of `batches` from this many of the first producers.
    counted_producers: usize,
    batches: Range<u64>,
}

const SMALL: Traffic = Traffic { shapes: [SHAPE; 4], counted_producers: 4, batches: 50..750 };
const MIXED: Traffic = Traffic {
    shapes: [LARGE_SHAPE, LARGE_SHAPE, SHAPE, SHAPE],
    counted_producers: 2,
    batches: 12..36,
};

/// The clients, whose state persists across broker runs.
struct Clients {
    producers: Vec<Producer>,
    consumer: Consumer,
}

/// The running client threads.
struct Running {
    stop: Arc<AtomicBool>,
    progress: Vec<Arc<AtomicU64>>,
    producers: Vec<JoinHandle<(Producer, Result<(), String>)>>,
    consumer: JoinHandle<(Consumer, Result<(), String>)>,
}

impl Clients {
    fn new(traffic: &Traffic, seed: u64) -> Self {
        let producer = |(client, shape)| Producer::new(client, TOPIC, PARTITIONS, shape, seed);
        Self {
            producers: (0..).zip(traffic.shapes).map(producer).collect(),
            consumer: Consumer::new(TOPIC, PARTITIONS),
        }
    }

    fn start(self, address: std::net::SocketAddr) -> Running {
        let stop = Arc::new(AtomicBool::new(false));
        let progress = self.producers.iter().map(|it| Arc::clone(&it.progress)).collect();
        let produce = |mut producer: Producer| {
            let stop = Arc::clone(&stop);
            std::thread::spawn(move || {
                let result = producer.run(address, &stop);
                (producer, result)
            })
        };
        let producers = self.producers.into_iter().map(produce).collect();
        let (mut consumer, stopped) = (self.consumer, Arc::clone(&stop));
        let consumer = std::thread::spawn(move || {
            let result = watch(&mut consumer, address, &stopped);
            (consumer, result)
        });
        Running { stop, progress, producers, consumer }
    }

    fn acknowledged_records(&self) -> u64 {
        self.producers.iter().map(Producer::acknowledged_records).sum()
    }

    fn check(&mut self, address: std::net::SocketAddr, complete: bool) -> Result<u64, String> {
        self.consumer.read_all(address).map_err(text)?;
        self.consumer.verify(&self.producers, complete)
    }
}

/// Follows the producers: a record once seen must be there after the restart.
fn watch(
    consumer: &mut Consumer,
    address: std::net::SocketAddr,
    stop: &AtomicBool,
) -> Result<(), String> {
    while !stop.load(Ordering::Relaxed) {
        match consumer.read_new(address) {
            Ok(()) | Err(Broken::Connection(_)) => {}
            Err(Broken::Wrong(why)) => return Err(why),
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

impl Running {
    /// Waits until `count` more batches of the first `producers` are acknowledged, or one has failed.
    fn await_batches(&self, producers: usize, count: u64) {
        let batches =
            || self.progress[..producers].iter().map(|it| it.load(Ordering::Relaxed)).sum::<u64>();
        let goal = batches() + count;
        eventually(batches, |now| {
            *now >= goal || self.producers.iter().any(JoinHandle::is_finished)
        });
    }

    fn end(self) -> Result<Clients, String> {
        self.stop.store(true, Ordering::Relaxed);
        let mut ended = Vec::new();
        let mut failure = None;
        for thread in self.producers {
            let (producer, result) = thread.join().map_err(|_| "a producer panicked")?;
            failure = failure.or(result.err());
            ended.push(producer);
        }
        let (consumer, result) = self.consumer.join().map_err(|_| "a consumer panicked")?;
        failure = failure.or(result.err());
        failure.map_or(Ok(Clients { producers: ended, consumer }), Err)
    }
}

/// A way to end a run of the broker.
pub trait End {
    /// The broker's data directory for the next run.
    fn directory(&self) -> PathBuf;
    /// Ends the run.
    fn end(&mut self, broker: Broker, prng: &mut Prng) -> Result<(), String>;
    /// Ends a run in which producers are still writing.
    fn end_under_load(&mut self, broker: Broker, prng: &mut Prng) -> Result<(), String> {
        self.end(broker, prng)
    }
}

/// Totals over all runs.
#[derive(Default)]
struct Sum {
    ends: u32,
    in_start: u32,
    checked: u64,
}

fn live(
    scratch: &Scratch,
    end: &mut impl End,
    ends: u32,
    traffic: &Traffic,
) -> Result<String, String> {
    let seed = scratch.seed;
    let mut prng = Prng::new(seed);
    let mut clients = Clients::new(traffic, seed);
    let mut sum = Sum::default();
    let log = scratch.path("broker.log");
    let broker = Broker::start(&end.directory(), 2, &log)?;
    let settings = [("segment.bytes", "1048576")];
    create_new_topic(broker.address, TOPIC, PARTITIONS, &settings)?;
    broker.stop()?;
    while sum.ends < ends {
        clients = life(end, &log, traffic, clients, &mut sum, &mut prng)
            .map_err(|why| format!("life {} of seed {seed}: {why}", sum.ends + 1))?;
    }
    let broker = Broker::start(&end.directory(), 2, &log)?;
    for producer in &mut clients.producers {
        producer.drain(broker.address)?;
    }
    sum.checked += clients.check(broker.address, true)?;
    broker.stop()?;
    let acknowledged = clients.acknowledged_records();
    if acknowledged < u64::from(ends) * 10 {
        return Err(format!("only {acknowledged} records acknowledged: nothing was tested"));
    }
    let resent: u64 = clients.producers.iter().map(|producer| producer.resent).sum();
    Ok(format!(
        "{} ends, {} of them before the broker served, {acknowledged} records acknowledged, \
         {resent} batches sent again, {} comparisons, {} records at the end",
        sum.ends,
        sum.in_start,
        sum.checked,
        clients.consumer.records()
    ))
}

/// One run: starts the broker, verifies the earlier records, and applies load until `end` stops it.
fn life(
    end: &mut impl End,
    log: &Path,
    traffic: &Traffic,
    mut clients: Clients,
    sum: &mut Sum,
    prng: &mut Prng,
) -> Result<Clients, String> {
    sum.ends += 1;
    let cores = CORES[prng.below(CORES.len() as u64) as usize];
    let cores = if sum.ends == 3 { MANY_CORES } else { cores };
    let mut broker = Broker::spawn_as(&end.directory(), cores, log, |it| vary(it, sum.ends))?;
    if prng.percent(20) && cores != MANY_CORES {
        sum.in_start += 1;
        std::thread::sleep(Duration::from_millis(prng.below(60)));
        end.end(broker, prng)?;
        return Ok(clients);
    }
    broker.wait_until_serving()?;
    sum.checked += clients
        .check(broker.address, false)
        .map_err(|why| format!("{why}\nthe broker's last words: {}", broker.last_words()))?;
    let running = clients.start(broker.address);
    let Traffic { counted_producers, batches, .. } = traffic;
    running
        .await_batches(*counted_producers, batches.start + prng.below(batches.end - batches.start));
    end.end_under_load(broker, prng)?;
    clients = running.end()?;
    Ok(clients)
}

/// The process is killed, but the machine keeps running.
struct Kill(PathBuf);

impl End for Kill {
    fn directory(&self) -> PathBuf {
        self.0.clone()
    }

    fn end(&mut self, broker: Broker, _prng: &mut Prng) -> Result<(), String> {
        broker.kill()
    }
}

pub fn kills_lose_nothing(scratch: &Scratch) -> Result<String, String> {
    let kills = match std::env::var("PROCESS_KILLS") {
        Ok(count) => count.parse().map_err(|why| format!("PROCESS_KILLS={count}: {why}"))?,
        Err(_) => KILLS,
    };
    live(scratch, &mut Kill(scratch.path("data")), kills, &SMALL)
}

/// The machine loses power, and the disk loses its unflushed writes.
pub struct PowerCut {
    disk: Disk,
    mount: Option<Mount>,
    folder: PathBuf,
    kind: Kind,
}

impl PowerCut {
    pub fn new(folder: &Path, kind: Kind) -> Result<Self, String> {
        crate::mount::separate()?;
        let disk = Disk::new(folder, DISK_BYTES)?;
        Mount::make(&disk.path(), kind)?;
        let folder = folder.join("mount");
        let mount = Some(Mount::new(&disk.path(), &folder, kind)?);
        Ok(Self { disk, mount, folder, kind })
    }

    pub fn unmount(&mut self) -> Result<(), String> {
        self.mount.take().map_or(Ok(()), Mount::unmount)
    }
}

impl End for PowerCut {
    fn directory(&self) -> PathBuf {
        self.folder.join("data")
    }

    fn end(&mut self, broker: Broker, prng: &mut Prng) -> Result<(), String> {
        self.disk.cut(prng)?;
        broker.kill()?;
        self.unmount()?;
        self.disk.power_on();
        self.mount = Some(Mount::new(&self.disk.path(), &self.folder, self.kind)?);
        Ok(())
    }
}

pub fn power_cuts_lose_nothing(scratch: &Scratch) -> Result<String, String> {
    let mut end = PowerCut::new(&scratch.folder, Kind::Ext4)?;
    let lived = live(scratch, &mut end, CUTS, &SMALL);
    let counts = end.disk.counts();
    end.unmount()?;
    let lived = lived?;
    if counts.lost_sectors == 0 {
        return Err(format!("no sector was lost, nothing was tested: {counts:?}"));
    }
    Ok(format!("{lived}; {counts:?}"))
}

/// A power cut between a write and its flush. Also sums up how the runs wrote their batches.
struct TornCut {
    cut: PowerCut,
    appended_bytes: f64,
    logged_bytes: f64,
}

impl End for TornCut {
    fn directory(&self) -> PathBuf {
        self.cut.directory()
    }

    fn end(&mut self, broker: Broker, prng: &mut Prng) -> Result<(), String> {
        self.cut.end(broker, prng)
    }

    fn end_under_load(&mut self, broker: Broker, prng: &mut Prng) -> Result<(), String> {
        self.appended_bytes += broker.metric_sum("millstream_topic_appended_bytes_total")?;
        self.logged_bytes += broker.metric_sum("millstream_wal_written_bytes_total")?;
        self.cut.disk.tear(prng)?;
        self.end(broker, prng)
    }
}

/// Large batches have their only copy in a segment, between small ones that are logged.
pub fn power_cuts_lose_no_large_batches(scratch: &Scratch) -> Result<String, String> {
    let mut told = Vec::new();
    for kind in [Kind::Xfs, Kind::Ext4] {
        let folder = scratch.path(&format!("{kind:?}"));
        fs::create_dir(&folder).map_err(text)?;
        let mut end =
            TornCut { cut: PowerCut::new(&folder, kind)?, appended_bytes: 0.0, logged_bytes: 0.0 };
        if matches!(kind, Kind::Xfs) {
            // XFS does not mount after one of its own directory blocks was torn.
            end.cut.disk.set_atomic_bytes(4096);
        }
        let lived = live(scratch, &mut end, LARGE_CUTS, &MIXED);
        end.cut.unmount()?;
        let lived = lived.map_err(|why| format!("{kind:?}: {why}"))?;
        let (lost, logged) =
            (end.cut.disk.counts().lost_sectors, end.logged_bytes / end.appended_bytes);
        told.push(format!(
            "{kind:?}: {lived}, {lost} sectors lost, {logged:.2} of the bytes logged"
        ));
        if lost == 0 || !(f64::EPSILON..0.8).contains(&logged) {
            return Err(format!("too little was tested: {}", told.join("; ")));
        }
    }
    Ok(told.join("; "))
}

/// The rounds of several cores share one sync of the file system. The disk fails at a flush, and
/// answers with errors until the broker is killed.
pub fn power_cuts_lose_nothing_of_shared_syncs(scratch: &Scratch) -> Result<String, String> {
    const WIDE_PARTITIONS: i32 = 64;
    const PRODUCERS: u32 = 32;
    let mut end = PowerCut::new(&scratch.folder, Kind::Xfs)?;
    end.disk.set_atomic_bytes(4096);
    let (directory, log) = (end.directory(), scratch.path("broker.log"));
    let start = || {
        let mut broker = Broker::spawn_as(&directory, 4, &log, |command| {
            command.args(["--set=disk.bottleneck=bytes", "--set=core.balancing.enable=false"]);
        })?;
        broker.wait_until_serving().map(|()| broker)
    };
    let shape = Shape { records_max: 2, filler_bytes_max: 24_000 };
    // Every fourth producer's batches are uncompressed.
    let producer = |it| Producer::new(4 * it, TOPIC, WIDE_PARTITIONS, shape, scratch.seed);
    let mut clients = Clients {
        producers: (0..PRODUCERS).map(producer).collect(),
        consumer: Consumer::new(TOPIC, WIDE_PARTITIONS),
    };
    let (mut broker, mut prng) = (start()?, Prng::new(scratch.seed));
    create_new_topic(broker.address, TOPIC, WIDE_PARTITIONS, &[])?;
    for _ in 0..SHARED_CUTS {
        let running = clients.start(broker.address);
        let shared = || broker.metric_sum("millstream_shared_syncs_total").unwrap();
        eventually(shared, |count| *count > 0.0);
        running.await_batches(PRODUCERS as usize, prng.below(100));
        end.disk.tear(&mut prng)?;
        end.end(broker, &mut prng)?;
        clients = running.end()?;
        broker = start()?;
        clients.check(broker.address, false)?;
    }
    clients.producers.iter_mut().try_for_each(|it| it.drain(broker.address))?;
    clients.check(broker.address, true)?;
    broker.stop()?;
    end.unmount()?;
    Ok(format!("{} records; {:?}", clients.acknowledged_records(), end.disk.counts()))
}

/// Under large commits, a new file of the write-ahead log is only allocated. A commit there is
/// durable only together with the file system's record that its blocks are written.
pub fn commits_to_allocated_files_survive(scratch: &Scratch) -> Result<String, String> {
    let mut told = Vec::new();
    for kind in [Kind::Ext4, Kind::Xfs] {
        let folder = scratch.path(&format!("{kind:?}"));
        fs::create_dir(&folder).map_err(text)?;
        let mut end = PowerCut::new(&folder, kind)?;
        let records = cut_in_allocated_file(&mut end, &folder.join("broker.log"), scratch.seed);
        end.unmount()?;
        told.push(format!("{} records on {kind:?}", records?));
    }
    Ok(told.join(", "))
}

fn cut_in_allocated_file(end: &mut PowerCut, log: &Path, seed: u64) -> Result<u64, String> {
    let broker = Broker::start(&end.directory(), 1, log)?;
    create_new_topic(broker.address, TOPIC, PARTITIONS, &[])?;
    let shape = Shape { records_max: 30, filler_bytes_max: 3000 };
    let mut producer = Producer::new(0, TOPIC, PARTITIONS, shape, seed);
    let mut rounds = 0..100;
    while !commits_to_allocated_file(&end.directory()).map_err(text)? {
        rounds.next().ok_or("no commit went to a file without zeros")?;
        producer.produce(broker.address, 40)?;
    }
    let clients = Clients { producers: vec![producer], consumer: Consumer::new(TOPIC, PARTITIONS) };
    let running = clients.start(broker.address);
    running.await_batches(1, 1);
    end.end(broker, &mut Prng::new(seed))?;
    let mut clients = running.end()?;
    let broker = Broker::start(&end.directory(), 1, log)?;
    clients.check(broker.address, false)?;
    clients.producers[0].drain(broker.address)?;
    clients.check(broker.address, true)?;
    broker.stop()?;
    Ok(clients.acknowledged_records())
}

/// Whether a file of a write-ahead log has commits, and after them a MiB that was never written.
fn commits_to_allocated_file(directory: &Path) -> std::io::Result<bool> {
    for log in fs::read_dir(directory.join("wal"))? {
        for entry in fs::read_dir(log?.path())? {
            let path = entry?.path();
            if path.extension().is_none_or(|it| it != "wal") {
                continue;
            }
            let file = File::open(path)?;
            let Ok(hole) = seek(&file, SeekFrom::Hole(0)) else { continue };
            // Zeros end on a whole MiB, and commits hardly ever do.
            if !hole.is_multiple_of(1 << 20) && hole + (1 << 20) < file.metadata()?.len() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
