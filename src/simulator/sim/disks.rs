//! The disks of one machine: one for each log directory, and all lose power together.

use std::collections::BTreeMap;

use crate::io::simulated::{DiskCounts, SimDisk, disk_of};
use crate::io::{DiskDone, DiskError, DiskOp, DiskResult, EntryKind, FileHandle, FileName};
use crate::prng::Prng;

/// What a request takes that is about none of the disks that are there.
const ELSEWHERE_NANOS: u64 = 10_000;

/// What a program sees where a disk should be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Absence {
    /// No such directory.
    Gone,
    /// The empty one that it is mounted on.
    Unmounted,
}

#[derive(Debug)]
pub(super) struct Disks {
    disks: Vec<(String, SimDisk)>,
    absent: BTreeMap<usize, Absence>,
    /// The answers to requests that are about none of the disks that are there.
    elsewhere: BTreeMap<u64, DiskResult>,
    next_elsewhere: u64,
    /// Something was written where a disk should be.
    trespass: Option<String>,
    /// How many requests each had failed when the broker began to start.
    failed_before: Vec<u64>,
}

impl Disks {
    /// An empty disk of `capacity` bytes for each of these directories.
    pub(super) fn new(roots: &[String], capacity: u64, prng: &mut Prng) -> Self {
        let disk = |(number, root): (usize, &String)| {
            (root.clone(), SimDisk::new(number, root, capacity, prng.fork()))
        };
        Self {
            disks: roots.iter().enumerate().map(disk).collect(),
            absent: BTreeMap::new(),
            elsewhere: BTreeMap::new(),
            next_elsewhere: 0,
            trespass: None,
            failed_before: vec![0; roots.len()],
        }
    }

    /// A broker begins to start.
    pub(super) fn begin_life(&mut self) {
        self.failed_before = self.disks.iter().map(|(_, disk)| disk.counts.syncs_failed).collect();
    }

    /// Whether a disk has done everything that it was asked for since.
    pub(super) fn is_sound(&self, number: usize) -> bool {
        let failed = self.disks[number].1.counts.syncs_failed > self.failed_before[number];
        !failed && !self.absent.contains_key(&number)
    }

    /// The number of the disk with this directory.
    pub(super) fn number_of_root(&self, root: &str) -> Option<usize> {
        self.disks.iter().position(|(own, _)| own == root)
    }

    /// A disk is not there, until it is plugged in again.
    pub(super) fn unplug(&mut self, number: usize, absence: Absence) {
        self.absent.insert(number, absence);
    }

    pub(super) fn absent(&self) -> Vec<usize> {
        self.absent.keys().copied().collect()
    }

    pub(super) fn plug(&mut self, number: usize) {
        self.absent.remove(&number);
    }

    /// What was written where a disk should be.
    pub(super) fn trespass(&mut self) -> Option<String> {
        self.trespass.take()
    }

    /// The answer of the place where a disk should be.
    fn answer_absent(&mut self, absence: Absence, op: &DiskOp) -> DiskResult {
        match op {
            DiskOp::List { .. } if absence == Absence::Unmounted => {
                Ok(DiskDone::Listed(Vec::new()))
            }
            DiskOp::List { .. } | DiskOp::ReadFile { .. } | DiskOp::FreeSpace { .. } => {
                Err(DiskError::NotFound)
            }
            op => {
                self.trespass = Some(format!("{op:?}"));
                Err(DiskError::NotFound)
            }
        }
    }

    fn all(&mut self) -> impl Iterator<Item = &mut SimDisk> {
        self.disks.iter_mut().map(|(_, disk)| disk)
    }

    pub(super) fn disk(&mut self, number: usize) -> &mut SimDisk {
        &mut self.disks[number].1
    }

    pub(super) fn len(&self) -> usize {
        self.disks.len()
    }

    /// The disk that a request is for: none for the directory that all are mounted in.
    fn number_of(&self, op: &DiskOp) -> Option<usize> {
        let path = match op {
            DiskOp::Write { file, .. }
            | DiskOp::Read { file, .. }
            | DiskOp::Sync { file }
            | DiskOp::Allocate { file, .. }
            | DiskOp::SetLength { file, .. } => return Some(disk_of(file)),
            DiskOp::Open { path, .. }
            | DiskOp::ReadFile { path, .. }
            | DiskOp::WriteFile { path, .. }
            | DiskOp::WriteAt { path, .. }
            | DiskOp::Rename { from: path, .. }
            | DiskOp::Remove { path }
            | DiskOp::CreateDirectory { path }
            | DiskOp::RemoveDirectory { path }
            | DiskOp::SyncDirectory { path }
            | DiskOp::List { path }
            | DiskOp::Lock { path }
            | DiskOp::FreeSpace { path } => path,
        };
        let inside = |(root, _): &(String, SimDisk)| {
            path.strip_prefix(root.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.disks.iter().position(inside)
    }

    /// Takes a request on; answers its number and how long it will take, in nanoseconds.
    pub(super) fn submit(&mut self, op: DiskOp) -> (u64, u64) {
        let count = self.disks.len() as u64 + 1;
        let disk = self.number_of(&op);
        let absence = disk.and_then(|disk| self.absent.get(&disk).copied());
        if let (Some(disk), None) = (disk, absence) {
            let (number, nanos) = self.disks[disk].1.submit(op);
            return (number * count + disk as u64, nanos);
        }
        let answer = absence.map_or(Ok(DiskDone::Done), |absence| self.answer_absent(absence, &op));
        self.next_elsewhere += 1;
        self.elsewhere.insert(self.next_elsewhere, answer);
        (self.next_elsewhere * count + count - 1, ELSEWHERE_NANOS)
    }

    /// Carries a request out.
    ///
    /// # Errors
    /// As its disk would.
    pub(super) fn complete(&mut self, number: u64) -> DiskResult {
        let count = self.disks.len() as u64 + 1;
        match self.disks.get_mut((number % count) as usize) {
            Some((_, disk)) => disk.complete(number / count),
            None => self.elsewhere.remove(&(number / count)).expect("submitted"),
        }
    }

    fn perform(&mut self, op: DiskOp) -> DiskDone {
        let (number, _) = self.submit(op);
        self.complete(number).expect("no fault hits a backup")
    }

    /// Creates an empty file durably, as an operator does.
    pub(super) fn touch(&mut self, directory: &str, name: &str) {
        let path = FileName::new(directory);
        self.perform(DiskOp::WriteFile { path: path.join(name), bytes: Vec::new() });
        self.perform(DiskOp::SyncDirectory { path });
    }

    /// The answer to a request of the operator, if it succeeds.
    pub(super) fn attempt(&mut self, op: DiskOp) -> Option<DiskDone> {
        let (number, _) = self.submit(op);
        self.complete(number).ok()
    }

    /// Copies a directory with all that it holds to other disks, as a backup does.
    pub(super) fn copy_to(&mut self, target: &mut Self, directory: &FileName) {
        let DiskDone::Listed(entries) = self.perform(DiskOp::List { path: directory.clone() })
        else {
            unreachable!("a listing")
        };
        for entry in entries {
            let path = directory.join(&entry.name);
            if entry.kind == EntryKind::Directory {
                target.perform(DiskOp::CreateDirectory { path: path.clone() });
                self.copy_to(target, &path);
            } else if let DiskDone::Bytes(bytes) =
                self.perform(DiskOp::ReadFile { path: path.clone(), bytes_max: u64::MAX })
            {
                target.perform(DiskOp::WriteFile { path, bytes });
            }
        }
        target.perform(DiskOp::SyncDirectory { path: directory.clone() });
    }

    /// A part of a file as a reader sees it now.
    pub(super) fn peek(&self, file: &FileHandle, position: u64, len: u64) -> Vec<u8> {
        self.disks[disk_of(file)].1.peek(file, position, len)
    }

    /// Puts index files of other content beside some segments. Answers beside how many.
    pub(super) fn plant_indexes(&mut self, prng: &mut Prng) -> u64 {
        self.all().map(|disk| disk.plant_indexes(prng)).sum()
    }

    /// The process that asked is gone.
    pub(super) fn abandon(&mut self) {
        self.all().for_each(SimDisk::abandon);
    }

    /// All of them need space for what is written, wherever it goes.
    pub(super) fn copy_on_write(&mut self) {
        self.all().for_each(SimDisk::copy_on_write);
    }

    /// The power goes.
    pub(super) fn cut(&mut self) {
        self.all().for_each(SimDisk::cut);
    }

    /// Nothing is refused any more.
    pub(super) fn stop_failing(&mut self) {
        self.all().for_each(SimDisk::stop_failing);
    }

    /// All of them work again and are as large as at first.
    pub(super) fn mend(&mut self, capacity: u64) {
        self.stop_failing();
        self.all().for_each(|disk| disk.set_capacity(capacity));
    }

    /// What has happened to all of them.
    pub(super) fn counts(&self) -> DiskCounts {
        let mut counts = DiskCounts::default();
        self.disks.iter().for_each(|(_, disk)| counts.add(&disk.counts));
        counts
    }
}
