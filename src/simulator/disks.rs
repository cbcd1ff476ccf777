//! The simulated disks of one machine, one for each log directory. All of them lose power together.

use std::collections::BTreeMap;

use crate::io::simulated::{DiskCounts, SimDisk, disk_of};
use crate::io::{
    DiskDone, DiskError, DiskOp, DiskResult, EntryKind, FileHandle, FileName, OpenMode,
};
use crate::prng::Prng;
use crate::types::Timestamp;

/// Latency of a request whose path is on a missing disk or outside all disks.
const ELSEWHERE_NANOS: u64 = 10_000;

/// How a missing disk appears to the broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Absence {
    /// The directory does not exist.
    Gone,
    /// The directory is an empty mount point.
    Unmounted,
}

#[derive(Debug)]
pub(super) struct Disks {
    disks: Vec<(String, SimDisk)>,
    absent: BTreeMap<usize, Absence>,
    /// The results of pending requests whose path is on a missing disk or outside all disks.
    elsewhere: BTreeMap<u64, DiskResult>,
    next_elsewhere: u64,
    /// An illegal operation on the mount point of a missing disk, if there was one.
    trespass: Option<String>,
    /// Each disk's count of failed syncs and writes when the broker last started.
    failed_before: Vec<u64>,
    /// Set if each disk is a device of its own. Otherwise the third shares the first one's.
    are_apart: bool,
}

impl Disks {
    /// Creates an empty disk of `capacity` bytes for each of the `roots`.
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
            are_apart: roots.len() > 2 && prng.percent(50),
        }
    }

    /// Call when the broker starts, so that `is_sound` ignores earlier disk failures.
    pub(super) fn begin_life(&mut self) {
        self.failed_before = self.disks.iter().map(|(_, disk)| disk.counts.syncs_failed).collect();
    }

    /// Whether a disk is present, and no sync or write has failed on it since the broker started.
    pub(super) fn is_sound(&self, number: usize) -> bool {
        let failed = self.disks[number].1.counts.syncs_failed > self.failed_before[number];
        !failed && !self.absent.contains_key(&number)
    }

    /// The index of the disk that is mounted at `root`.
    pub(super) fn number_of_root(&self, root: &str) -> Option<usize> {
        self.disks.iter().position(|(own, _)| own == root)
    }

    /// Removes a disk until it is plugged in again.
    pub(super) fn unplug(&mut self, number: usize, absence: Absence) {
        self.absent.insert(number, absence);
    }

    pub(super) fn absent(&self) -> Vec<usize> {
        self.absent.keys().copied().collect()
    }

    pub(super) fn plug(&mut self, number: usize) {
        self.absent.remove(&number);
    }

    /// Takes the illegal operation on a missing disk's mount point, if there was one.
    pub(super) fn trespass(&mut self) -> Option<String> {
        self.trespass.take()
    }

    /// The result of an operation on a missing disk.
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

    pub(super) fn device_of(&self, disk: usize) -> usize {
        if self.are_apart { disk } else { disk % 2 }
    }

    pub(super) fn devices(&self) -> usize {
        if self.are_apart { self.len() } else { self.len().min(2) }
    }

    /// The device of a submitted request.
    pub(super) fn device_of_request(&self, number: u64) -> Option<usize> {
        let disk = (number % (self.len() as u64 + 1)) as usize;
        (disk < self.len()).then(|| self.device_of(disk))
    }

    /// The index of the disk that a request targets; `None` for the parent directory of the mount
    /// points.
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
            | DiskOp::Modified { path }
            | DiskOp::Lock { path }
            | DiskOp::FreeSpace { path } => path,
        };
        let inside = |(root, _): &(String, SimDisk)| {
            path.strip_prefix(root.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.disks.iter().position(inside)
    }

    /// Accepts a request. Returns its number and its latency in nanoseconds.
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

    /// The index of the disk that has the request with this number.
    pub(super) fn holder_of(&self, number: u64) -> usize {
        (number % (self.disks.len() as u64 + 1)) as usize
    }

    /// Performs a submitted request.
    ///
    /// # Errors
    ///
    /// Returns the error of the simulated disk.
    pub(super) fn complete(&mut self, number: u64) -> DiskResult {
        let count = self.disks.len() as u64 + 1;
        let mut result = match self.disks.get_mut((number % count) as usize) {
            Some((_, disk)) => disk.complete(number / count),
            None => self.elsewhere.remove(&(number / count)).expect("submitted"),
        };
        if let (Ok(DiskDone::Free(free)), true) = (&mut result, self.are_apart) {
            free.directory.0 = number % count;
        }
        result
    }

    /// As [`Self::complete`], for a broker whose wall clock shows `now`.
    pub(super) fn complete_at(&mut self, number: u64, now: Timestamp) -> DiskResult {
        self.all().for_each(|disk| disk.clock = now);
        self.complete(number)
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

    /// Performs a disk request immediately, on behalf of a simulated operator. Returns `None` if it
    /// fails.
    pub(super) fn attempt(&mut self, op: DiskOp) -> Option<DiskDone> {
        let (number, _) = self.submit(op);
        self.complete(number).ok()
    }

    /// Copies a directory recursively to other disks, as a backup does.
    pub(super) fn copy_to(&mut self, target: &mut Self, directory: &FileName) {
        let now = self.all().map(|disk| disk.clock).max().unwrap_or_default();
        target.all().for_each(|disk| disk.clock = now);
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
                let len = bytes.len() as u64;
                target.perform(DiskOp::WriteFile { path: path.clone(), bytes });
                // This dates the file, from which records without timestamps age.
                let open = DiskOp::Open { path, mode: OpenMode::Buffered, create: false };
                if let DiskDone::Opened { file, .. } = target.perform(open) {
                    target.perform(DiskOp::SetLength { file, len });
                }
            }
        }
        target.perform(DiskOp::SyncDirectory { path: directory.clone() });
    }

    /// Reads the current content of a file range immediately, without a simulated disk request.
    pub(super) fn peek(&self, file: &FileHandle, position: u64, len: u64) -> Vec<u8> {
        self.disks[disk_of(file)].1.peek(file, position, len)
    }

    /// Puts index files with wrong content next to some segments. Returns the number of those
    /// segments.
    pub(super) fn plant_indexes(&mut self, prng: &mut Prng) -> u64 {
        self.all().map(|disk| disk.plant_indexes(prng)).sum()
    }

    /// Completes all requests in flight without reporting them, because the process has died.
    pub(super) fn abandon(&mut self) {
        self.all().for_each(SimDisk::abandon);
    }

    /// Makes all disks copy-on-write, so that overwrites need free space too.
    pub(super) fn copy_on_write(&mut self) {
        self.all().for_each(SimDisk::copy_on_write);
    }

    /// Cuts the power.
    pub(super) fn cut(&mut self) {
        self.all().for_each(SimDisk::cut);
    }

    /// Stops injecting failures.
    pub(super) fn stop_failing(&mut self) {
        self.all().for_each(SimDisk::stop_failing);
    }

    /// Stops injecting failures and resets every disk to `capacity`.
    pub(super) fn mend(&mut self, capacity: u64) {
        self.stop_failing();
        self.all().for_each(|disk| disk.set_capacity(capacity));
    }

    /// The counters of all disks, summed.
    pub(super) fn counts(&self) -> DiskCounts {
        let mut counts = DiskCounts::default();
        self.disks.iter().for_each(|(_, disk)| counts.add(&disk.counts));
        counts
    }
}
