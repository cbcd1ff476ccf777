//! A disk with a volatile cache, served as one file of a FUSE file system. Writes become durable at
//! the next flush; a power cut loses a random subset of the sectors written since the last one.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    BackgroundSession, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags,
    Generation, INodeNo, LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry,
    ReplyOpen, ReplyWrite, Request, WriteFlags,
};
use millstream::prng::Prng;
use millstream_testing::broker::text;
use millstream_testing::waiting::eventually;

const NAME: &str = "disk.img";
const SECTOR_BYTES: u64 = 512;
const TTL: Duration = Duration::from_secs(1);

/// The counters of a disk.
#[derive(Clone, Copy, Default, Debug)]
pub struct Counts {
    pub flushes: u64,
    pub written_sectors: u64,
    /// Sectors that were in the cache at power cuts, and how many of them were lost.
    pub volatile_sectors: u64,
    pub lost_sectors: u64,
}

struct State {
    /// The content that reads see.
    present: File,
    /// For each write since the last flush, oldest first: its first sector, and the previous content
    /// of its sectors.
    overwritten: Vec<(u64, Vec<u8>)>,
    powered: bool,
    /// If set, the power fails at the next flush that has something to write.
    fails_at_flush: bool,
    /// A power cut loses or keeps this many aligned sectors together.
    atomic_sectors: u64,
    counts: Counts,
}

impl State {
    fn write(&mut self, offset: u64, data: &[u8]) -> std::io::Result<()> {
        let (first, end) =
            (offset / SECTOR_BYTES, (offset + data.len() as u64).div_ceil(SECTOR_BYTES));
        let mut previous = vec![0; ((end - first) * SECTOR_BYTES) as usize];
        self.present.read_exact_at(&mut previous, first * SECTOR_BYTES)?;
        self.overwritten.push((first, previous));
        self.present.write_all_at(data, offset)?;
        self.counts.written_sectors += data.len() as u64 / SECTOR_BYTES;
        Ok(())
    }

    fn flush(&mut self) {
        self.counts.flushes += 1;
        self.overwritten.clear();
    }

    fn cut(&mut self, prng: &mut Prng) -> std::io::Result<()> {
        (self.powered, self.fails_at_flush) = (false, false);
        // Sometimes nothing survives, sometimes nearly everything.
        let lost_percent = [100, 50, 50, 5][prng.below(4) as usize];
        let mut volatile = BTreeSet::new();
        let mut fates = BTreeMap::new();
        let mut is_lost = |unit| *fates.entry(unit).or_insert_with(|| prng.percent(lost_percent));
        for (first, previous) in std::mem::take(&mut self.overwritten) {
            for (sector, flushed) in (first..).zip(previous.chunks(SECTOR_BYTES as usize)) {
                // Only the oldest write of a sector has replaced its flushed content.
                if volatile.insert(sector) && is_lost(sector / self.atomic_sectors) {
                    self.present.write_all_at(flushed, sector * SECTOR_BYTES)?;
                    self.counts.lost_sectors += 1;
                }
            }
        }
        self.counts.volatile_sectors += volatile.len() as u64;
        Ok(())
    }
}

/// The disk, mounted as a folder with one file.
pub struct Disk {
    state: Arc<Mutex<State>>,
    session: Option<BackgroundSession>,
    folder: PathBuf,
}

impl Disk {
    /// Creates a zero-filled disk under `parent`.
    pub fn new(parent: &Path, bytes: u64) -> Result<Self, String> {
        let present = File::create_new(parent.join("present")).map_err(text)?;
        present.set_len(bytes).map_err(text)?;
        let state = State {
            present,
            overwritten: Vec::new(),
            powered: true,
            fails_at_flush: false,
            atomic_sectors: 1,
            counts: Counts::default(),
        };
        let state = Arc::new(Mutex::new(state));
        let folder = parent.join("fuse");
        std::fs::create_dir(&folder).map_err(text)?;
        let service = Service { state: Arc::clone(&state), bytes };
        let session = fuser::spawn_mount(service, &folder, &Config::default())
            .map_err(|error| format!("a FUSE file system cannot be mounted: {error}"))?;
        Ok(Self { state, session: Some(session), folder })
    }

    /// From now on, a power cut tears writes only at multiples of this size.
    pub fn set_atomic_bytes(&self, bytes: u64) {
        lock(&self.state).atomic_sectors = bytes / SECTOR_BYTES;
    }

    /// The path of the disk image.
    pub fn path(&self) -> PathBuf {
        self.folder.join(NAME)
    }

    /// Cuts the power: each unflushed sector is lost or kept at random, and all further requests
    /// fail.
    pub fn cut(&self, prng: &mut Prng) -> Result<(), String> {
        lock(&self.state).cut(prng).map_err(text)
    }

    /// Cuts the power between a write and its flush. A cut at a random time rarely falls there.
    pub fn tear(&self, prng: &mut Prng) -> Result<(), String> {
        lock(&self.state).fails_at_flush = true;
        eventually(|| lock(&self.state).powered, |powered| !powered);
        self.cut(prng)
    }

    /// Restores the power.
    pub fn power_on(&self) {
        lock(&self.state).powered = true;
    }

    pub fn counts(&self) -> Counts {
        lock(&self.state).counts
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // If the disk is still in use, it stays mounted until this process exits.
        if let Some(session) = self.session.take() {
            let _ = session.umount_and_join();
        }
    }
}

/// Serves a disk to `tests/chaos` until standard input ends. Prints the path of the disk, and
/// responds to the lines `cut`, `tear` and `on` with the number of sectors lost so far.
pub fn serve(folder: &Path, seed: u64) -> Result<(), String> {
    let (disk, mut prng) = (Disk::new(folder, 512 << 20)?, Prng::new(seed));
    println!("{}", disk.path().display());
    for line in std::io::stdin().lines() {
        match line.map_err(text)?.as_str() {
            "cut" => disk.cut(&mut prng)?,
            "tear" => disk.tear(&mut prng)?,
            "on" => disk.power_on(),
            other => return Err(format!("unknown command: {other}")),
        }
        println!("{}", disk.counts().lost_sectors);
    }
    Ok(())
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("no thread panics with the lock")
}

/// Handles the kernel's FUSE requests.
struct Service {
    state: Arc<Mutex<State>>,
    bytes: u64,
}

const FILE: INodeNo = INodeNo(2);

impl Service {
    fn attributes(&self, inode: INodeNo) -> FileAttr {
        let folder = inode == INodeNo::ROOT;
        FileAttr {
            ino: inode,
            size: if folder { 0 } else { self.bytes },
            blocks: if folder { 0 } else { self.bytes / SECTOR_BYTES },
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: if folder { FileType::Directory } else { FileType::RegularFile },
            perm: if folder { 0o700 } else { 0o600 },
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            flags: 0,
            blksize: 4096,
        }
    }
}

impl Filesystem for Service {
    fn lookup(&self, _request: &Request, _parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        if name == NAME {
            reply.entry(&TTL, &self.attributes(FILE), Generation(0));
        } else {
            reply.error(Errno::ENOENT);
        }
    }

    fn getattr(
        &self,
        _request: &Request,
        inode: INodeNo,
        _handle: Option<FileHandle>,
        reply: ReplyAttr,
    ) {
        reply.attr(&TTL, &self.attributes(inode));
    }

    fn open(
        &self,
        _request: &Request,
        _inode: INodeNo,
        _flags: OpenFlags,
        _kills_suid: bool,
        reply: ReplyOpen,
    ) {
        // Bypass the page cache, which would keep lost sectors readable after a cut.
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _request: &Request,
        _inode: INodeNo,
        _handle: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        _owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let state = lock(&self.state);
        let end = (offset + u64::from(size)).min(self.bytes);
        let mut bytes = vec![0; end.saturating_sub(offset) as usize];
        match state.present.read_exact_at(&mut bytes, offset) {
            Ok(()) if state.powered => reply.data(&bytes),
            _ => reply.error(Errno::EIO),
        }
    }

    fn write(
        &self,
        _request: &Request,
        _inode: INodeNo,
        _handle: FileHandle,
        offset: u64,
        data: &[u8],
        _write_flags: WriteFlags,
        _flags: OpenFlags,
        _owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let mut state = lock(&self.state);
        if state.powered && state.write(offset, data).is_ok() {
            reply.written(data.len() as u32);
        } else {
            reply.error(Errno::EIO);
        }
    }

    fn fsync(
        &self,
        _request: &Request,
        _inode: INodeNo,
        _handle: FileHandle,
        _only_data: bool,
        reply: ReplyEmpty,
    ) {
        let mut state = lock(&self.state);
        state.powered &= !state.fails_at_flush || state.overwritten.is_empty();
        if state.powered {
            state.flush();
            reply.ok();
        } else {
            reply.error(Errno::EIO);
        }
    }
}
