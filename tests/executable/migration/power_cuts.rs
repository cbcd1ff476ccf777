//! The import and the export on the simulator's disk, with a power cut or a kill at each request.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs;

use millstream::config::Endpoint;
use millstream::io::simulated::SimDisk;
use millstream::io::{DiskDone, DiskError, DiskOp, DiskResult, EntryKind, FileName};
use millstream::migration::{
    BlockingFiles, Disk, ExportPlan, ImportOptions, ImportPlan, NodeDirectories, Obstacle,
    Occupant, finish_handover, occupant,
};
use millstream::prng::Prng;
use millstream::types::{Instant, NodeId, Now, Timestamp};

use super::{NEWEST, STATES, Sample, change};

const ROOT: &str = "/node";
const LANE: &str = "/node/b/lanes/0000000000000001/00.wal";
const NOW: Now = Now::new(Instant::new(0), Timestamp::new(1));
/// The crashes at each step. They differ in the unsynced changes that survive.
const SEEDS: u64 = 4;

type Tree = BTreeMap<String, Vec<u8>>;

struct Machine {
    disk: RefCell<SimDisk>,
    /// The number of changing requests that complete before the machine stops.
    fuel: Cell<usize>,
    is_down: Cell<bool>,
}

impl BlockingFiles for Machine {
    fn perform(&self, op: DiskOp) -> DiskResult {
        let reads = matches!(
            op,
            DiskOp::List { .. }
                | DiskOp::ReadFile { .. }
                | DiskOp::Open { .. }
                | DiskOp::Read { .. }
        );
        if self.is_down.get() {
            return Err(DiskError::Other(5));
        }
        let (number, _) = self.disk.borrow_mut().submit(op);
        match self.fuel.get().checked_sub(usize::from(!reads)) {
            Some(left) => self.fuel.set(left),
            None => self.is_down.set(true),
        }
        if self.is_down.get() {
            Err(DiskError::Other(5))
        } else {
            self.disk.borrow_mut().complete(number)
        }
    }
}

impl Machine {
    /// A disk with these files. Those that `is_unsynced` selects are only in the page cache.
    fn with(tree: &Tree, seed: u64, is_unsynced: impl Fn(&str) -> bool) -> Self {
        let disk = RefCell::new(SimDisk::new(0, ROOT, 1 << 30, Prng::new(seed)));
        let machine = Self { disk, fuel: Cell::new(usize::MAX), is_down: Cell::new(false) };
        for (name, bytes) in tree {
            let (path, bytes) = (FileName::new(name), bytes.clone());
            let parents = std::iter::successors(path.parent(), FileName::parent);
            let parents: Vec<_> = parents.take_while(|it| it.starts_with(ROOT)).collect();
            let create =
                parents.iter().rev().skip(1).cloned().map(|path| DiskOp::CreateDirectory { path });
            let write = match is_unsynced(name) {
                true => DiskOp::WriteAt { path, position: 0, bytes },
                false => DiskOp::WriteFile { path, bytes },
            };
            let syncs = parents.iter().cloned().map(|path| DiskOp::SyncDirectory { path });
            for op in create.chain([write]).chain(syncs) {
                machine.perform(op).unwrap();
            }
        }
        machine
    }

    /// Restarts the machine: after a kill if `seed` is 0, and otherwise after a power cut.
    fn restart(&self, seed: u64) {
        if seed == 0 {
            self.disk.borrow_mut().abandon()
        } else {
            self.disk.borrow_mut().cut()
        }
        self.fuel.set(usize::MAX);
        self.is_down.set(false);
    }

    /// All files but temporary ones.
    fn tree(&self) -> Tree {
        let (mut tree, mut left) = (Tree::new(), vec![FileName::new(ROOT)]);
        while let Some(parent) = left.pop() {
            let Ok(DiskDone::Listed(entries)) = self.perform(DiskOp::List { path: parent.clone() })
            else {
                panic!("{parent} cannot be listed")
            };
            for entry in entries.into_iter().filter(|entry| !entry.name.ends_with(".tmp")) {
                let path = parent.join(&entry.name);
                if entry.kind == EntryKind::Directory {
                    left.push(path);
                } else if let Ok(DiskDone::Bytes(bytes)) =
                    self.perform(DiskOp::ReadFile { path: path.clone(), bytes_max: u64::MAX })
                {
                    tree.insert(path.to_string(), bytes);
                }
            }
        }
        tree
    }

    fn occupant(&self) -> Occupant {
        occupant(Disk(self), &directories()).unwrap()
    }

    /// The steps of `millstream serve` until its shards have started.
    fn start(&self) -> Result<(), Vec<Obstacle>> {
        let options =
            ImportOptions { now: NOW, seed: 1, compacts_by_default: false, reads_all: false };
        match self.occupant() {
            Occupant::Kafka => {
                _ = ImportPlan::read(self, &directories(), options)?.execute(self)?
            }
            _ => finish_handover(Disk(self), &directories())?,
        }
        // Each shard does this when it creates its write-ahead log.
        let synced = self.perform(DiskOp::SyncDirectory { path: directories().root.join("wal") });
        synced.map(drop).map_err(|_| Vec::new())
    }

    /// The steps of `millstream migrate export`.
    fn export(&self) -> Result<(), Vec<Obstacle>> {
        if self.occupant() != Occupant::Millstream {
            return Ok(ExportPlan::tidy(Disk(self), &directories())?);
        }
        finish_handover(Disk(self), &directories())?;
        let controller = Endpoint { name: String::new(), host: String::new(), port: 0 };
        ExportPlan::read(self, &directories(), controller, NOW)?.execute(self)?;
        Ok(())
    }
}

fn directories() -> NodeDirectories {
    let [root, other, metadata] = ["a", "b", "meta"].map(|name| FileName::new(ROOT).join(name));
    NodeDirectories { node: NodeId::new(7), root, others: vec![other], metadata }
}

/// The sample's files, without those that only reserve space.
fn tree_of(sample: &Sample) -> Tree {
    let mut tree = Tree::new();
    for (path, bytes) in sample.content() {
        let name = path.strip_prefix(sample.folder.path()).unwrap().to_str().unwrap();
        let is_index = name.starts_with("meta/") && name.ends_with("index");
        if !is_index && !name.contains("reserve") {
            tree.insert(format!("{ROOT}/{name}"), bytes);
        }
    }
    tree
}

/// Gives a killed Kafka's files a torn batch before a later segment, an unfinished compaction, and a
/// synced segment without indexes.
fn tear(sample: &Sample) {
    let (home, segments) = (sample.partition("plain-0"), sample.files("plain-0", "log"));
    fs::write(home.with_file_name("recovery-point-offset-checkpoint"), "").unwrap();
    change(&segments[segments.len() - 2], |bytes| bytes.truncate(bytes.len() - 7));
    let merged = [fs::read(&segments[0]).unwrap(), fs::read(&segments[1]).unwrap()].concat();
    fs::write(segments[0].with_extension("log.swap"), merged).unwrap();
    let aborted = sample.files("exact-0", "txnindex").remove(0);
    fs::remove_file(aborted.with_extension("index")).unwrap();
    fs::remove_file(aborted).unwrap();
}

fn assert_equal(found: &Tree, expected: &Tree, context: &str) {
    let names = found.keys().chain(expected.keys());
    let different: Vec<_> = names.filter(|name| found.get(*name) != expected.get(*name)).collect();
    assert!(different.is_empty(), "{context}: {different:?}");
}

/// Stops `work` at each of its steps, restarts the machine, and calls `check`. Returns how often the
/// directories then belonged to Kafka, and how often to Millstream.
fn crash_at_each_step(
    tree: &Tree,
    work: fn(&Machine) -> Result<(), Vec<Obstacle>>,
    check: impl Fn(&Machine, &str),
) -> [usize; 2] {
    let mut owners = [0, 0];
    for (step, seed) in (0..).flat_map(|step| (0..SEEDS).map(move |seed| (step, seed))) {
        let machine = Machine::with(tree, step as u64 * SEEDS + seed, |_| false);
        machine.fuel.set(step);
        let is_done = work(&machine).is_ok();
        assert_eq!(machine.is_down.get(), !is_done);
        machine.restart(seed);
        owners[usize::from(machine.occupant() == Occupant::Millstream)] += 1;
        check(&machine, &format!("step {step}, seed {seed}"));
        if is_done && seed + 1 == SEEDS {
            break;
        }
    }
    owners
}

fn after(tree: &Tree, work: fn(&Machine) -> Result<(), Vec<Obstacle>>) -> Tree {
    let machine = Machine::with(tree, 0, |_| false);
    work(&machine).unwrap();
    machine.tree()
}

#[test]
fn the_next_start_finishes_an_import_from_any_step() {
    for state in STATES {
        let sample = Sample::unpack(NEWEST, state);
        if state == "killed" {
            tear(&sample);
        }
        let tree = tree_of(&sample);
        let expected = after(&tree, Machine::start);
        let owners = crash_at_each_step(&tree, Machine::start, |machine, context| {
            if machine.occupant() == Occupant::Kafka {
                let names = machine.tree().into_keys();
                let fatal = ["a/wal/", "a/metadata/"].map(|name| format!("{ROOT}/{name}"));
                assert_eq!(
                    names.filter(|name| fatal.iter().any(|it| name.starts_with(it))).count(),
                    0
                );
            }
            machine.start().unwrap();
            machine.restart(1);
            assert_equal(&machine.tree(), &expected, context);
        });
        assert!(owners.iter().all(|count| *count >= 40), "{owners:?}");
    }
}

#[test]
fn records_that_a_killed_kafka_had_not_synced_are_durable_after_the_import() {
    let sample = Sample::unpack(NEWEST, "killed");
    let tree = tree_of(&sample);
    let expected = after(&tree, Machine::start);
    let active = ["plain-0", "plain-1", "exact-0"].map(|it| sample.files(it, "log").pop().unwrap());
    for seed in 1..=20 {
        let is_active =
            |name: &str| active.iter().any(|path| path.ends_with(&name[ROOT.len() + 1..]));
        let machine = Machine::with(&tree, seed, is_active);
        machine.start().unwrap();
        machine.restart(seed);
        assert_equal(&machine.tree(), &expected, &format!("seed {seed}"));
    }
}

#[test]
fn an_interrupted_export_can_be_repeated_or_given_up() {
    let sample = Sample::unpack(NEWEST, "killed");
    sample.set("cores=1");
    sample.serve().stop().unwrap();
    let mut tree = tree_of(&sample);
    // After a clean stop the checkpoints have everything.
    tree.retain(|name, _| !name.ends_with(".wal"));
    tree.insert(LANE.to_owned(), vec![0]);
    let exported = after(&tree, Machine::export);
    assert!(!exported.keys().any(|name| name.ends_with(".wal")));
    let owners = crash_at_each_step(&tree, Machine::export, |machine, context| {
        let stops_kafka = machine.tree().contains_key(LANE);
        assert!(!stops_kafka || machine.occupant() == Occupant::Millstream, "{context}");
        machine.export().unwrap();
        machine.restart(1);
        assert_equal(&machine.tree(), &exported, context);
    });
    assert!(owners.iter().all(|count| *count >= 20), "{owners:?}");

    let of_partitions = |mut tree: Tree| {
        tree.retain(|name, _| {
            name.split('/').nth(3).is_some_and(|it| it.ends_with("-0") || it.ends_with("-1"))
        });
        tree
    };
    let expected = of_partitions(exported.clone());
    crash_at_each_step(&tree, Machine::export, |machine, context| {
        let is_undone = machine.occupant() == Occupant::Millstream;
        machine.start().unwrap();
        machine.restart(1);
        let names = Vec::from_iter(machine.tree().into_keys());
        assert!(!is_undone || names.iter().any(|name| name == LANE), "{context}");
        assert!(names.iter().any(|name| name.contains("/a/metadata/")), "{context}");
        assert!(!names.iter().any(|name| name.contains("kafka_clean")), "{context}");
        machine.export().unwrap();
        assert_equal(&of_partitions(machine.tree()), &expected, context);
    });
}
