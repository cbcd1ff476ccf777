//! A simulated disk that guarantees only what was synced. After a power cut, each unsynced sector
//! may or may not survive, and entries of an unsynced directory may be gone.

mod names;

use std::any::Any;
use std::collections::BTreeMap;

use self::names::{Names, Node};
use crate::io::{
    BLOCK_BYTES, Buffer, DirectoryEntry, DiskDone, DiskError, DiskOp, DiskResult, EntryKind,
    FileHandle, FileName, FreeSpace, MemoryRange, OpenFile, OpenMode,
};
use crate::prng::Prng;
use crate::types::Timestamp;

/// The unit that the device writes atomically.
const SECTOR_BYTES: usize = 512;
const EIO: i32 = 5;
type Sector = [u8; SECTOR_BYTES];

/// The rates at which faults are injected.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskFaults {
    /// Failed syncs per million. The data of a failed sync never becomes durable.
    pub sync_failures: u64,
    /// Failed writes per million.
    pub write_failures: u64,
    /// Percentage of requests that are slow.
    pub slow: u64,
}

/// Event counters for the simulation report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCounts {
    /// Completed requests.
    pub requests: u64,
    /// Power cuts.
    pub cuts: u64,
    /// Sectors that a power cut reverted to older content.
    pub sectors_lost: u64,
    /// Writes that were in flight during a power cut.
    pub writes_torn: u64,
    /// Directory changes that a power cut undid.
    pub names_lost: u64,
    pub syncs_failed: u64,
    /// Requests refused because the disk was full.
    pub refused_full: u64,
    /// Blocks that a power cut turned into garbage while they were being written.
    pub blocks_shorn: u64,
}

impl DiskCounts {
    /// Adds another disk's counts.
    pub fn add(&mut self, other: &Self) {
        self.requests += other.requests;
        self.cuts += other.cuts;
        self.sectors_lost += other.sectors_lost;
        self.writes_torn += other.writes_torn;
        self.names_lost += other.names_lost;
        self.syncs_failed += other.syncs_failed;
        self.refused_full += other.refused_full;
        self.blocks_shorn += other.blocks_shorn;
    }
}

#[derive(Debug)]
struct SimFile {
    disk: usize,
    inode: u64,
    mode: OpenMode,
}

impl OpenFile for SimFile {
    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// The contents that a sector has had since it was last durable.
#[derive(Debug, Clone)]
struct History {
    durable: Sector,
    /// The sector's unsynced contents, oldest first, each with the number of the write that
    /// produced it. Reads see the last one.
    versions: Vec<(u64, Sector)>,
}

#[derive(Debug, Clone, Default)]
struct Inode {
    data: Vec<u8>,
    durable_len: usize,
    dirty: BTreeMap<usize, History>,
    /// Counts writes, so that a sync can tell which writes preceded it.
    writes: u64,
    modified: Timestamp,
    /// Set once the simulator has corrupted the file. Turns off the assertion that bytes are never
    /// read while they are being written, because a repair may do exactly that.
    has_rotted: bool,
    /// The byte position of a bad block. Reads and writes that overlap the block fail, except a
    /// write that overwrites the whole block, which repairs it.
    unreadable: Option<u64>,
}

impl Inode {
    fn sector(&self, index: usize) -> Sector {
        let mut sector = [0; SECTOR_BYTES];
        let start = index * SECTOR_BYTES;
        if start < self.data.len() {
            let end = self.data.len().min(start + SECTOR_BYTES);
            sector[..end - start].copy_from_slice(&self.data[start..end]);
        }
        sector
    }

    fn put(&mut self, index: usize, sector: &Sector) {
        let start = index * SECTOR_BYTES;
        if start < self.data.len() {
            let end = self.data.len().min(start + SECTOR_BYTES);
            self.data[start..end].copy_from_slice(&sector[..end - start]);
        }
    }

    fn write(&mut self, position: usize, bytes: &[u8], durable: bool) {
        self.writes += 1;
        let end = position + bytes.len();
        let (first, last) = (position / SECTOR_BYTES, end.div_ceil(SECTOR_BYTES));
        let volatile = if durable { 0..0 } else { first..last };
        let before: Vec<Sector> = volatile.map(|index| self.sector(index)).collect();
        if end > self.data.len() {
            self.data.resize(end, 0);
        }
        self.data[position..end].copy_from_slice(bytes);
        if durable {
            self.durable_len = self.durable_len.max(end);
            self.dirty.retain(|index, _| !(first..last).contains(index));
            return;
        }
        for (offset, old) in before.into_iter().enumerate() {
            let index = first + offset;
            let new = self.sector(index);
            let history = self
                .dirty
                .entry(index)
                .or_insert_with(|| History { durable: old, versions: Vec::with_capacity(1) });
            history.versions.push((self.writes, new));
        }
    }

    /// Makes the first `count` writes and the length `len` durable.
    fn sync(&mut self, count: u64, len: usize) {
        self.durable_len = len;
        self.dirty.retain(|_, history| {
            let kept = history.versions.partition_point(|(written, _)| *written <= count);
            if kept > 0 {
                history.durable = history.versions[kept - 1].1;
                history.versions.drain(..kept);
            }
            !history.versions.is_empty()
        });
    }

    /// Simulates a power cut. Returns the number of sectors that lost their latest content.
    fn cut(&mut self, prng: &mut Prng) -> u64 {
        let mut lost = 0;
        if self.durable_len != self.data.len() && prng.percent(50) {
            self.data.resize(self.durable_len, 0);
        }
        for (index, history) in std::mem::take(&mut self.dirty) {
            let choice = prng.below(history.versions.len() as u64 + 1) as usize;
            let sector = match choice.checked_sub(1) {
                None => history.durable,
                Some(version) => history.versions[version].1,
            };
            lost += u64::from(choice < history.versions.len());
            self.put(index, &sector);
        }
        self.durable_len = self.data.len();
        lost
    }
}

/// A corrupted file, with its content before and after the corruption.
#[derive(Clone, Debug)]
pub struct Rot {
    pub path: FileName,
    before: Vec<u8>,
    after: Vec<u8>,
}

/// A submitted request that has not completed.
#[derive(Debug)]
struct InFlight {
    op: DiskOp,
    /// For a sync: the file's write count and length when the sync was submitted. The sync does not
    /// make later writes durable.
    covers: (u64, usize),
}

/// A disk with one log directory.
#[derive(Debug)]
pub struct SimDisk {
    /// The disk's index within its machine.
    disk: usize,
    names: Names,
    inodes: BTreeMap<u64, Inode>,
    next_inode: u64,
    in_flight: BTreeMap<u64, InFlight>,
    next_request: u64,
    capacity: u64,
    /// If set, even overwriting existing bytes needs free space.
    copies_on_write: bool,
    /// The current fault rates.
    pub faults: DiskFaults,
    pub counts: DiskCounts,
    /// The wall clock, from which files get their modification times.
    pub clock: Timestamp,
    prng: Prng,
}

impl SimDisk {
    /// Creates an empty disk of `capacity` bytes with the directory `root`; `disk` is its index.
    pub fn new(disk: usize, root: &str, capacity: u64, prng: Prng) -> Self {
        Self {
            disk,
            names: Names::new(root),
            inodes: BTreeMap::new(),
            next_inode: 1,
            in_flight: BTreeMap::new(),
            next_request: 0,
            capacity,
            copies_on_write: false,
            faults: DiskFaults::default(),
            counts: DiskCounts::default(),
            clock: Timestamp::default(),
            prng,
        }
    }

    /// Turns fault injection off.
    pub fn stop_failing(&mut self) {
        self.faults = DiskFaults::default();
    }

    /// Makes overwrites need free space, as on btrfs or any file system with shared blocks.
    pub fn copy_on_write(&mut self) {
        self.copies_on_write = true;
    }

    pub fn set_capacity(&mut self, capacity: u64) {
        self.capacity = capacity;
    }

    /// Bytes in use, in whole blocks.
    pub fn used(&self) -> u64 {
        let blocks = |inode: &Inode| inode.data.len().next_multiple_of(BLOCK_BYTES) as u64;
        self.inodes.values().map(blocks).sum()
    }

    /// Submits a request. Returns its number and its latency in nanoseconds.
    pub fn submit(&mut self, op: DiskOp) -> (u64, u64) {
        let covers = match &op {
            DiskOp::Sync { file } => {
                let inode = &self.inodes[&inode_of(file)];
                (inode.writes, inode.data.len())
            }
            _ => (0, 0),
        };
        let number = self.next_request;
        self.next_request += 1;
        self.in_flight.insert(number, InFlight { op, covers });
        let mut nanos = 10_000 + self.prng.below(200_000);
        if self.prng.percent(self.faults.slow) {
            nanos += self.prng.below(200_000_000);
        }
        (number, nanos)
    }

    /// Whether a request is a commit: a write that is durable when it completes.
    pub fn is_commit(op: &DiskOp) -> bool {
        let DiskOp::Write { file, .. } = op else { return false };
        file.downcast::<SimFile>().is_some_and(|file| file.mode == OpenMode::DirectSync)
    }

    /// Returns the current content of a file range.
    pub fn peek(&self, file: &FileHandle, position: u64, len: u64) -> Vec<u8> {
        self.assert_unchanging(file, position, len);
        let data = &self.inodes[&inode_of(file)].data;
        let start = usize::try_from(position).expect("small files");
        data[start..start + usize::try_from(len).expect("small files")].to_vec()
    }

    /// Asserts that a range read in a read-only mode has no unsynced or in-flight writes.
    fn assert_unchanging(&self, file: &FileHandle, position: u64, len: u64) {
        let SimFile { inode, mode, .. } = file.downcast().expect("a simulated file");
        if !matches!(mode, OpenMode::ReadOnly | OpenMode::DirectReadOnly)
            || self.inodes[inode].has_rotted
        {
            return;
        }
        let (first, end) = (position as usize / SECTOR_BYTES, position + len);
        let sectors = first..(end as usize).div_ceil(SECTOR_BYTES);
        let is_dirty = self.inodes[inode].dirty.range(sectors).next().is_some();
        let is_written = self.in_flight.values().any(|request| match &request.op {
            DiskOp::Write { file, position: from, bytes } => {
                inode_of(file) == *inode && *from < end && position < from + bytes.len() as u64
            }
            _ => false,
        });
        assert!(!is_dirty && !is_written, "read while it may still be written");
    }

    /// Whether a request is still in flight. A power cut discards in-flight requests.
    pub fn is_in_flight(&self, number: u64) -> bool {
        self.in_flight.contains_key(&number)
    }

    /// Executes a submitted request.
    ///
    /// # Errors
    ///
    /// Fails where a real disk would, or by an injected fault.
    pub fn complete(&mut self, number: u64) -> DiskResult {
        let InFlight { op, covers } = self.in_flight.remove(&number).expect("submitted");
        self.counts.requests += 1;
        let failed = match &op {
            DiskOp::Sync { .. } | DiskOp::WriteFile { .. } | DiskOp::SyncDirectory { .. } => {
                self.prng.below(1_000_000) < self.faults.sync_failures
            }
            DiskOp::Write { .. } => self.prng.below(1_000_000) < self.faults.write_failures,
            _ => false,
        };
        if failed {
            self.counts.syncs_failed += 1;
            return Err(self.fail(&op));
        }
        let result = self.perform(op, covers);
        self.counts.refused_full += u64::from(matches!(result, Err(DiskError::Full)));
        result
    }

    /// Injects a failure. The data of a failed sync stays readable, but never becomes durable.
    fn fail(&mut self, op: &DiskOp) -> DiskError {
        if let DiskOp::Sync { file } = op {
            let inode = self.inodes.get_mut(&inode_of(file)).expect("open");
            for history in inode.dirty.values_mut() {
                let durable = history.durable;
                history.versions.iter_mut().for_each(|(_, sector)| *sector = durable);
            }
        }
        DiskError::Other(EIO)
    }

    fn perform(&mut self, op: DiskOp, covers: (u64, usize)) -> DiskResult {
        match op {
            DiskOp::Open { path, mode, create } => self.open(&path, mode, create),
            DiskOp::Write { file, position, bytes } => self.write(&file, position, &bytes),
            DiskOp::Read { file, position, len } => {
                let unreadable = self.inodes[&inode_of(&file)].unreadable;
                match unreadable.is_some_and(|block| overlaps(block, position, len)) {
                    true => Err(DiskError::Other(EIO)),
                    false => Ok(self.read(&file, position, len)),
                }
            }
            DiskOp::Sync { file } => {
                let inode = self.inodes.get_mut(&inode_of(&file)).expect("open");
                inode.sync(covers.0, covers.1);
                Ok(DiskDone::Done)
            }
            DiskOp::Allocate { file, position, len } => {
                let end = usize::try_from(position + len).expect("small files");
                let inode = inode_of(&file);
                self.reserve(inode, end)?;
                let inode = self.inodes.get_mut(&inode).expect("open");
                if end > inode.data.len() {
                    inode.data.resize(end, 0);
                }
                Ok(DiskDone::Done)
            }
            DiskOp::SetLength { file, len } => {
                let inode = self.inodes.get_mut(&inode_of(&file)).expect("open");
                let len = usize::try_from(len).expect("small files");
                inode.data.resize(len, 0);
                inode.modified = self.clock;
                inode.dirty.retain(|index, _| index * SECTOR_BYTES < len);
                Ok(DiskDone::Done)
            }
            DiskOp::ReadFile { path, bytes_max } => self.read_file(&path, bytes_max),
            DiskOp::WriteFile { path, bytes } => self.write_file(&path, &bytes),
            DiskOp::WriteAt { path, position, bytes } => {
                let inode = self.create(&path)?;
                let position = usize::try_from(position).expect("small files");
                self.reserve(inode, position + bytes.len())?;
                self.inodes.get_mut(&inode).expect("created").write(position, &bytes, false);
                Ok(DiskDone::Done)
            }
            DiskOp::Rename { from, to } => self.names.rename(&from, &to).map(|()| DiskDone::Done),
            DiskOp::Remove { path } => self.names.remove(&path).map(|()| DiskDone::Done),
            DiskOp::CreateDirectory { path } => {
                self.names.create_directory(&path).map(|()| DiskDone::Done)
            }
            DiskOp::RemoveDirectory { path } => {
                self.names.remove_directory(&path).map(|()| DiskDone::Done)
            }
            DiskOp::SyncDirectory { path } => self.names.sync(&path).map(|()| DiskDone::Done),
            DiskOp::List { path } => self.list(&path),
            DiskOp::Modified { path } => self.modified(&path),
            DiskOp::Lock { path } => self.open(&path, OpenMode::Buffered, true),
            DiskOp::FreeSpace { .. } => {
                let free_bytes = self.capacity.saturating_sub(self.used());
                // Pretend that even-numbered disks share one device, and odd-numbered disks
                // another.
                let (total_bytes, directory) = (self.capacity, (self.disk as u64 % 2, 0));
                Ok(DiskDone::Free(FreeSpace { free_bytes, total_bytes, directory }))
            }
        }
    }

    fn modified(&self, path: &FileName) -> DiskResult {
        let Some(Node::File(inode)) = self.names.find(path) else {
            return Err(DiskError::NotFound);
        };
        Ok(DiskDone::Modified(self.inodes[&inode].modified))
    }

    fn reserve(&self, inode: u64, end: usize) -> Result<(), DiskError> {
        let held = self.inodes.get(&inode).map_or(0, |inode| inode.data.len());
        let more = end.saturating_sub(held.next_multiple_of(BLOCK_BYTES)) as u64;
        if more > 0 && self.used() + more > self.capacity {
            return Err(DiskError::Full);
        }
        Ok(())
    }

    fn create(&mut self, path: &FileName) -> Result<u64, DiskError> {
        match self.names.find(path) {
            Some(Node::File(inode)) => Ok(inode),
            Some(Node::Directory(_)) => Err(DiskError::Other(21)),
            None => {
                let inode = self.next_inode;
                self.names.create_file(path, inode)?;
                self.next_inode += 1;
                self.inodes.insert(inode, Inode::default());
                Ok(inode)
            }
        }
    }

    fn open(&mut self, path: &FileName, mode: OpenMode, create: bool) -> DiskResult {
        let inode = match self.names.find(path) {
            Some(Node::File(inode)) => inode,
            _ if create => self.create(path)?,
            _ => return Err(DiskError::NotFound),
        };
        let len = self.inodes[&inode].data.len() as u64;
        let file = SimFile { disk: self.disk, inode, mode };
        Ok(DiskDone::Opened { file: FileHandle::new(file), len })
    }

    fn write(&mut self, file: &FileHandle, position: u64, bytes: &MemoryRange) -> DiskResult {
        let SimFile { inode, mode, .. } = file.downcast().expect("a simulated file");
        if matches!(mode, OpenMode::Direct | OpenMode::DirectSync) {
            assert!(position.is_multiple_of(BLOCK_BYTES as u64), "direct writes are aligned");
            assert!(bytes.len().is_multiple_of(BLOCK_BYTES), "direct writes are whole blocks");
        }
        let unreadable = &mut self.inodes.get_mut(inode).expect("open").unreadable;
        let end = position + bytes.len() as u64;
        unreadable.take_if(|block| position <= *block && *block + BLOCK_BYTES as u64 <= end);
        if unreadable.is_some_and(|block| overlaps(block, position, bytes.len())) {
            return Err(DiskError::Other(EIO));
        }
        let position = usize::try_from(position).expect("small files");
        self.reserve(*inode, position + bytes.len())?;
        if self.copies_on_write && self.used() + bytes.len() as u64 > self.capacity {
            return Err(DiskError::Full);
        }
        let durable = *mode == OpenMode::DirectSync;
        let inode = self.inodes.get_mut(inode).expect("open");
        inode.write(position, bytes, durable);
        inode.modified = self.clock;
        Ok(DiskDone::Done)
    }

    fn read(&self, file: &FileHandle, position: u64, len: usize) -> DiskDone {
        self.assert_unchanging(file, position, len as u64);
        let data = &self.inodes[&inode_of(file)].data;
        let start = usize::try_from(position).expect("small files").min(data.len());
        let end = data.len().min(start + len);
        let mut buffer = Buffer::with_capacity(len);
        buffer.extend(&data[start..end]);
        DiskDone::Read(buffer.range(0..end - start))
    }

    fn read_file(&self, path: &FileName, bytes_max: u64) -> DiskResult {
        let Some(Node::File(inode)) = self.names.find(path) else {
            return Err(DiskError::NotFound);
        };
        let data = &self.inodes[&inode].data;
        if data.len() as u64 > bytes_max {
            return Err(DiskError::TooLarge);
        }
        Ok(DiskDone::Bytes(data.clone()))
    }

    fn write_file(&mut self, path: &FileName, bytes: &[u8]) -> DiskResult {
        let inode = self.create(path)?;
        self.reserve(inode, bytes.len())?;
        let inode = self.inodes.get_mut(&inode).expect("created");
        *inode = Inode { data: bytes.to_vec(), durable_len: bytes.len(), ..Inode::default() };
        Ok(DiskDone::Done)
    }

    fn list(&self, path: &FileName) -> DiskResult {
        let entries = self.names.list(path).ok_or(DiskError::NotFound)?;
        let entry = |(name, node): (String, Node)| match node {
            Node::File(inode) => {
                let len = self.inodes[&inode].data.len() as u64;
                DirectoryEntry { name, kind: EntryKind::File, len }
            }
            Node::Directory(_) => DirectoryEntry { name, kind: EntryKind::Directory, len: 0 },
        };
        Ok(DiskDone::Listed(entries.into_iter().map(entry).collect()))
    }

    /// Simulates a process crash: in-flight requests still complete, but their results are dropped.
    pub fn abandon(&mut self) {
        for number in self.in_flight.keys().copied().collect::<Vec<_>>() {
            drop(self.complete(number));
        }
    }

    /// Simulates a power cut: in-flight requests may be partly applied, and unsynced data may be
    /// partly lost.
    pub fn cut(&mut self) {
        self.counts.cuts += 1;
        let mut prng = self.prng.fork();
        for (_, InFlight { op, covers }) in std::mem::take(&mut self.in_flight) {
            self.cut_request(op, covers, &mut prng);
        }
        for inode in self.inodes.values_mut() {
            self.counts.sectors_lost += inode.cut(&mut prng);
        }
        self.counts.names_lost += self.names.cut(&mut prng);
        let live = self.names.inodes();
        self.inodes.retain(|inode, _| live.contains(inode));
    }

    fn cut_request(&mut self, op: DiskOp, covers: (u64, usize), prng: &mut Prng) {
        match op {
            DiskOp::Write { file, position, bytes } => {
                self.counts.writes_torn += 1;
                let position = usize::try_from(position).expect("small files");
                let shorn = prng.percent(10);
                let inode = self.inodes.get_mut(&inode_of(&file)).expect("open");
                for (index, sector) in bytes.chunks(SECTOR_BYTES).enumerate() {
                    if prng.percent(50) {
                        inode.write(position + index * SECTOR_BYTES, sector, true);
                    }
                }
                if shorn && !bytes.is_empty() {
                    // Power failed in the middle of a block write, which also destroys the block's
                    // old content.
                    let block = prng.below((bytes.len() / BLOCK_BYTES).max(1) as u64) as usize;
                    let garbage = vec![0x5a; BLOCK_BYTES.min(bytes.len())];
                    inode.write(position + block * BLOCK_BYTES, &garbage, true);
                    self.counts.blocks_shorn += 1;
                }
            }
            DiskOp::WriteFile { path, bytes } => {
                let Ok(inode) = self.create(&path) else { return };
                let inode = self.inodes.get_mut(&inode).expect("created");
                match prng.below(3) {
                    0 => {}
                    1 => *inode = Inode::default(),
                    _ => {
                        let kept = prng.below(bytes.len() as u64 + 1) as usize;
                        *inode = Inode {
                            data: bytes[..kept].to_vec(),
                            durable_len: kept,
                            ..Inode::default()
                        };
                    }
                }
            }
            // Other operations are atomic: applied fully or not at all.
            other if prng.percent(50) => drop(self.perform(other, covers)),
            _ => {}
        }
    }

    /// Writes bogus index files next to the last segment of some partitions, as a file copy or an
    /// operator might leave behind. Returns the number of affected partitions.
    pub fn plant_indexes(&mut self, prng: &mut Prng) -> u64 {
        let mut last = BTreeMap::new();
        for path in self.names.files() {
            if let Some((directory, name)) = path.rsplit_once('/')
                && let Some(base) = name.strip_suffix(".log")
            {
                last.insert(directory.to_owned(), base.to_owned());
            }
        }
        last.retain(|_, _| prng.percent(50));
        for (directory, base) in &last {
            let (mut offset, mut position, mut timestamp) = (0u32, 0u32, 1_700_000_000_000u64);
            let (mut offsets, mut times) = (Vec::new(), Vec::new());
            for _ in 0..1 + prng.below(20) {
                offset += 1 + prng.below(40) as u32;
                position += 100 + prng.below(4000) as u32;
                timestamp += 1 + prng.below(50);
                offsets.extend([offset.to_be_bytes(), position.to_be_bytes()].concat());
                times.extend([&timestamp.to_be_bytes()[..], &offset.to_be_bytes()[..]].concat());
            }
            for (kind, bytes) in [("index", offsets), ("timeindex", times)] {
                let path = FileName::new(&format!("{directory}/{base}.{kind}"));
                // Ignore errors: on a full disk, a real file copy would fail too.
                drop(self.write_file(&path, &bytes));
            }
        }
        last.len() as u64
    }

    /// Flips one bit of the newest metadata snapshot, if there is one.
    pub fn rot_snapshot(&mut self, prng: &mut Prng) -> Option<Rot> {
        let is_snapshot =
            |path: &FileName| path.contains("/metadata/") && path.ends_with(".snapshot");
        let path = self.names.files().into_iter().filter(is_snapshot).max()?;
        self.rot(path, |data| {
            let at = prng.below(data.len() as u64) as usize;
            data[at] ^= 1 << prng.below(8);
        })
    }

    /// Fills one written sector with noise, in a random file whose path passes `is_meant`.
    pub fn rot_sector(&mut self, is_meant: impl Fn(&str) -> bool, prng: &mut Prng) -> Option<Rot> {
        let mut paths = self.names.files();
        paths.retain(|path| is_meant(path));
        let path = paths.get(prng.below(paths.len().max(1) as u64) as usize)?.clone();
        let written = self.content(&path)?.iter().rposition(|byte| *byte != 0)?;
        let start = prng.below(written as u64 + 1) as usize / SECTOR_BYTES * SECTOR_BYTES;
        self.rot(path, |data| {
            data[start..].iter_mut().take(SECTOR_BYTES).for_each(|it| *it = prng.next_u64() as u8);
        })
    }

    /// Silently corrupts a file by applying `change` to its content.
    pub fn rot(&mut self, path: FileName, change: impl FnOnce(&mut [u8])) -> Option<Rot> {
        let Some(Node::File(inode)) = self.names.find(&path) else { return None };
        let Inode { data, has_rotted, .. } = self.inodes.get_mut(&inode).expect("named");
        let before = data.clone();
        change(data);
        *has_rotted = true;
        Some(Rot { path, before, after: data.clone() })
    }

    pub fn make_unreadable(&mut self, path: &FileName, block: u64) {
        let Some(Node::File(inode)) = self.names.find(path) else { return };
        self.inodes.get_mut(&inode).expect("named").unreadable = Some(block * BLOCK_BYTES as u64);
    }

    fn content(&self, path: &FileName) -> Option<&[u8]> {
        let Some(Node::File(inode)) = self.names.find(path) else { return None };
        Some(&self.inodes[&inode].data)
    }

    /// Whether a corrupted file has its original content again, or has been removed.
    pub fn is_repaired(&self, rot: &Rot) -> bool {
        self.content(&rot.path).is_none_or(|data| data == rot.before)
    }

    /// Restores a corrupted file's original content, unless the file has changed since.
    pub fn restore(&mut self, rot: &Rot) {
        let Some(Node::File(inode)) = self.names.find(&rot.path) else { return };
        let data = &mut self.inodes.get_mut(&inode).expect("named").data;
        if *data == rot.after {
            data.clone_from(&rot.before);
        }
    }
}

fn overlaps(block: u64, position: u64, len: usize) -> bool {
    position < block + BLOCK_BYTES as u64 && block < position + len as u64
}

/// The index of the disk that holds `file`.
pub fn disk_of(file: &FileHandle) -> usize {
    file.downcast::<SimFile>().expect("a simulated file").disk
}

fn inode_of(file: &FileHandle) -> u64 {
    file.downcast::<SimFile>().expect("a simulated file").inode
}
