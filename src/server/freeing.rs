//! Frees large deleted files by truncating them gradually, on a thread for each device. If the
//! file system discards freed blocks, freeing a gigabyte at once stalls commits on that device for
//! tens of milliseconds.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use super::descriptors::{descriptor_limit, freeing_files};

/// Bytes freed per truncation. This is a multiple of the largest page in the page cache, so that no
/// page is truncated in the middle. That would zero the rest of the page, which a socket may still
/// be sending.
const STEP_BYTES: u64 = 2 << 20;
/// The only system page size with which files are freed gradually. With a larger one, pages of the
/// page cache may exceed `STEP_BYTES`.
const PAGE_BYTES: usize = 4096;
/// Magic numbers of the file systems on which files are freed gradually: ext4, XFS and Btrfs.
/// Others, such as FUSE, may report wrong link counts, so a file that still exists could look
/// deleted.
const FILE_SYSTEMS: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];
/// Minimum size of a file that is freed gradually. Smaller files are freed at once.
const FILE_BYTES_MIN: u64 = 8 << 20;
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Files are freed at once if less than 1/10 of the device is free, and also less than
/// `AMPLE_BYTES`. A large disk may run for years with less than a tenth free.
const FREE_SHARE: u64 = 10;
const AMPLE_BYTES: u64 = 4 << 30;
/// The `fcntl` command that chooses the signal for a broken lease. The libc crate does not define
/// it for glibc.
const F_SETSIG: libc::c_int = 10;

/// The queues of the threads, by device number.
static QUEUES: Mutex<BTreeMap<u64, SyncSender<File>>> = Mutex::new(BTreeMap::new());

fn start_thread() -> SyncSender<File> {
    // Further files are freed at once, so that a large deletion holds few descriptors.
    let (sender, receiver) = sync_channel(freeing_files(descriptor_limit()));
    // Ignore a failure to start the thread: queuing then fails, and files are freed at once.
    let _ = thread::Builder::new().name("freeing".to_owned()).spawn(move || run(&receiver));
    sender
}

/// Like [`fs::remove_file`], but the space may be freed later.
pub(super) fn remove_file(path: &Path) -> io::Result<()> {
    unlink_by(path, || fs::remove_file(path))
}

/// Like [`fs::rename`], but the space of a file that it replaces may be freed later. Compaction
/// replaces segments this way.
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    unlink_by(to, || fs::rename(from, to))
}

/// Keeps a large file open while `unlink` removes its name, so that its blocks stay allocated.
fn unlink_by(path: &Path, unlink: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let is_large = fs::symlink_metadata(path).is_ok_and(|it| is_large(&it));
    let file = is_large.then(|| File::open(path).ok()).flatten();
    unlink()?;
    file.into_iter().for_each(|file| close(file.into()));
    Ok(())
}

/// Like [`fs::remove_dir_all`]; does not follow symbolic links either.
pub(super) fn remove_directory(path: &Path) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        let large =
            fs::read_dir(path)?.flatten().filter(|it| it.metadata().is_ok_and(|it| is_large(&it)));
        // Ignore errors here: `remove_dir_all` below reports them.
        large.for_each(|entry| drop(remove_file(&entry.path())));
    }
    fs::remove_dir_all(path)
}

/// Closes a descriptor, which may be the last reference to a deleted file.
pub(super) fn close(descriptor: OwnedFd) {
    if let Some(file) = abandoned(descriptor.into()).filter(may_shrink)
        && let Ok(metadata) = file.metadata()
    {
        let mut queues = QUEUES.lock().expect("no thread panics with it");
        let queue = queues.entry(metadata.dev()).or_insert_with(start_thread).clone();
        // A refused file is closed here, which may block.
        drop(queues);
        drop(queue.try_send(file));
    }
}

fn may_shrink(file: &File) -> bool {
    rustix::param::page_size() == PAGE_BYTES
        && rustix::fs::fstatfs(file).is_ok_and(|it| {
            let bytes = |blocks: u64| blocks.saturating_mul(it.f_bsize as u64);
            FILE_SYSTEMS.contains(&(it.f_type as u32))
                && can_wait(bytes(it.f_bavail), bytes(it.f_blocks))
        })
}

fn can_wait(free_bytes: u64, total_bytes: u64) -> bool {
    free_bytes >= (total_bytes / FREE_SHARE).min(AMPLE_BYTES)
}

fn is_large(metadata: &fs::Metadata) -> bool {
    metadata.is_file() && metadata.len() >= FILE_BYTES_MIN
}

/// Reopens the file for writing, so that it can be truncated. Returns `None` unless the file is
/// large, unlinked and not open elsewhere. The checks protect backups, which may hold a hard link
/// to the file or may still be reading it.
fn abandoned(file: File) -> Option<File> {
    file.metadata().ok().filter(|it| is_large(it) && it.nlink() == 0)?;
    let writable =
        File::options().write(true).open(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()?;
    drop(file);
    // SAFETY: these commands take a number and touch no memory.
    let control = |command, value: libc::c_int| unsafe {
        libc::fcntl(writable.as_raw_fd(), command, value) == 0
    };
    // Test whether the file is open elsewhere by taking a write lease, which the kernel then
    // refuses. Switch the lease's signal to the harmless SIGURG first: the default signal would end
    // this process if another process opened the file during the lease.
    let is_sole = control(F_SETSIG, libc::SIGURG)
        && control(libc::F_SETLEASE, libc::F_WRLCK)
        && control(libc::F_SETLEASE, libc::F_UNLCK);
    is_sole.then_some(writable)
}

fn run(queue: &Receiver<File>) {
    while let Ok(file) = queue.recv() {
        // If truncating fails, dropping the file frees its remaining blocks at once.
        let _ = shrink(&file);
    }
}

/// Truncates a file step by step, pausing so that the device is free at least half of the time.
fn shrink(file: &File) -> io::Result<()> {
    let mut len = file.metadata()?.len();
    while len > 0 && may_shrink(file) {
        let begun = Instant::now();
        len = (len - 1) / STEP_BYTES * STEP_BYTES;
        file.set_len(len)?;
        thread::sleep(begun.elapsed().max(PAUSE_MIN));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_that_is_about_to_fill_gets_its_space_back_at_once() {
        let waits = [(200, 4000), (3, 4000), (3, 20), (1, 20)]
            .map(|(free, total)| can_wait(free << 30, total << 30));
        assert_eq!(waits, [true, false, true, false]);
    }

    #[test]
    fn a_file_is_shrunk_only_when_it_has_no_name_and_no_other_user() {
        let path = std::env::temp_dir().join(format!("millstream-freeing-{}", std::process::id()));
        File::create(&path).unwrap().set_len(FILE_BYTES_MIN).unwrap();
        let [named, shared, last] = [(); 3].map(|()| File::open(&path).unwrap());
        let link = path.with_extension("link");
        fs::hard_link(&path, &link).unwrap();
        fs::remove_file(&path).unwrap();
        assert!(abandoned(named).is_none());
        fs::remove_file(&link).unwrap();
        assert!(abandoned(shared).is_none());
        assert!(abandoned(last).is_some());
    }

    #[test]
    fn a_file_that_a_rename_replaces_is_shrunk() {
        use rustix::fs::{Mode, OFlags};
        let old = std::env::temp_dir().join(format!("millstream-replaced-{}", std::process::id()));
        let new = old.with_extension("swap");
        for path in [&old, &new] {
            File::create(path).unwrap().set_len(FILE_BYTES_MIN).unwrap();
        }
        // A descriptor with `O_PATH` shows the file's length, but does not count as a user.
        let watched = File::from(rustix::fs::open(&old, OFlags::PATH, Mode::empty()).unwrap());
        let expected = if may_shrink(&watched) { 0 } else { FILE_BYTES_MIN };
        rename(&new, &old).unwrap();
        let end = Instant::now() + Duration::from_secs(30);
        while watched.metadata().unwrap().len() != expected && Instant::now() < end {
            thread::sleep(PAUSE_MIN);
        }
        assert_eq!(watched.metadata().unwrap().len(), expected);
        assert_eq!(fs::metadata(&old).unwrap().len(), FILE_BYTES_MIN);
        fs::remove_file(&old).unwrap();
    }
}
