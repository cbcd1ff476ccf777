//! Each of two disks is frozen in turn, under load. The other keeps working, the log names the frozen
//! one, and no record is missing after the thaw and a kill.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use millstream_testing::broker::{Broker, text};
use millstream_testing::requests::create_new_topic;
use millstream_testing::waiting::eventually;

use crate::Scratch;
use crate::consumer::Consumer;
use crate::mount::{Kind, Mount, run, separate};
use crate::producer::{Producer, Shape};

const DISK_BYTES: u64 = 1 << 30;
const SHAPE: Shape = Shape { records_max: 4, filler_bytes_max: 200_000 };
/// About 50 MB: more than a lane's log and a core's memory hold together.
const BATCHES: usize = 200;
/// Together they have more bytes in flight than the broker can keep waiting.
const LOADERS: u32 = 8;

/// A frozen file system. A process thaws it when its input ends, so also if the test is killed.
struct Frozen(Child);

impl Frozen {
    fn new(folder: &Path) -> Result<Self, String> {
        let mut thaw = Command::new("sh");
        thaw.args(["-c", "read -r _; fsfreeze --unfreeze \"$0\""]).arg(folder).process_group(0);
        let frozen = Self(thaw.stdin(Stdio::piped()).spawn().map_err(text)?);
        run(Command::new("fsfreeze").arg("--freeze").arg(folder))?;
        Ok(frozen)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // Waiting closes the input first.
        let _ = self.0.wait();
    }
}

/// Ends the load, also if an assertion fails.
struct Load<'a>(&'a AtomicBool);

impl Drop for Load<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn mount(scratch: &Scratch, name: &str, kind: Kind) -> Result<Mount, String> {
    let image = scratch.path(&format!("{name}.image"));
    fs::File::create(&image).and_then(|file| file.set_len(DISK_BYTES)).map_err(text)?;
    Mount::make(&image, kind)?;
    Mount::new(&image, &scratch.path(name), kind)
}

pub fn a_hung_disk_stops_no_other(scratch: &Scratch) -> Result<String, String> {
    stops_no_other(scratch, |_| {})
}

pub fn a_hung_disk_stops_no_other_with_epoll(scratch: &Scratch) -> Result<String, String> {
    stops_no_other(scratch, crate::drivers::forbid_ring)
}

fn stops_no_other(
    scratch: &Scratch,
    prepare: fn(&mut std::process::Command),
) -> Result<String, String> {
    separate()?;
    let mounts = [mount(scratch, "a", Kind::Ext4)?, mount(scratch, "b", Kind::Xfs)?];
    let names = mounts.each_ref().map(|it| it.folder.join("data").display().to_string());
    let (directories, log) = (PathBuf::from(names.join(",")), scratch.path("broker.log"));
    let small = |command: &mut Command| _ = command.args(["--set", "memory.bytes=67108864"]);
    let mut broker = Broker::spawn_as(&directories, 2, &log, |command| {
        small(command);
        prepare(command);
    })?;
    broker.wait_until_serving()?;
    let (address, mut topics) = (broker.address, ["one", "two"]);
    for topic in topics {
        create_new_topic(address, topic, 1, &[])?;
    }
    // Producers whose number is a multiple of four do not compress.
    let producer = |topic, number| Producer::new(4 * number, topic, 1, SHAPE, scratch.seed);
    let mut producers = topics.map(|it| (0..LOADERS).map(|n| producer(it, n)).collect::<Vec<_>>());
    producers[0][0].produce(address, 5)?;
    let home = || names.iter().position(|name| Path::new(name).join("one-0").exists());
    if eventually(home, Option::is_some) == Some(1) {
        topics.reverse();
        producers.reverse();
    }
    for (hung, name) in names.iter().enumerate() {
        let [loaders, healthy] = producers.get_disjoint_mut([hung, 1 - hung]).map_err(text)?;
        let await_line = |words: &str| {
            let line = format!("log directory {name} {words}");
            eventually(|| fs::read_to_string(&log).unwrap(), |said| said.contains(&line));
        };
        let stop = &AtomicBool::new(false);
        thread::scope(|scope| {
            let (frozen, load) = (Frozen::new(&mounts[hung].folder)?, Load(stop));
            let running: Vec<_> =
                loaders.iter_mut().map(|it| scope.spawn(move || it.run(address, stop))).collect();
            await_line("has stalled");
            healthy[1].produce(address, BATCHES)?;
            drop((load, frozen));
            running.into_iter().try_for_each(|it| it.join().unwrap())
        })?;
        await_line("responds again");
        loaders.iter_mut().try_for_each(|it| it.produce(address, 1))?;
    }
    broker.kill()?;
    let (broker, mut checked) = (Broker::start(&directories, 1, &log)?, 0);
    for (topic, producers) in topics.iter().zip(&producers) {
        let mut consumer = Consumer::new(topic, 1);
        consumer.read_all(broker.address).map_err(text)?;
        checked += consumer.verify(producers, true)?;
    }
    broker.stop()?;
    mounts.into_iter().try_for_each(Mount::unmount)?;
    Ok(format!("{checked} comparisons"))
}
