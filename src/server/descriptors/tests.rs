use std::fs;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use super::*;
use crate::file::{Closer, RuntimeFile};
use crate::io::{DiskDone, DiskError, DiskOp, FileHandle, FileName, OpenMode};
use crate::store::Owner;

/// A pool on a directory of its own. It has no closing thread, so dropped files close at once.
struct Bench {
    pool: FilePool,
    directory: PathBuf,
}

impl Bench {
    fn new(name: &str, max: usize) -> Self {
        let own = format!("millstream-pool-{name}-{}", std::process::id());
        let directory = std::env::temp_dir().join(own);
        fs::create_dir_all(directory.join("t-0")).unwrap();
        Self { pool: FilePool::new(max, Closer::new().0), directory }
    }

    fn path(&self, name: &str) -> FileName {
        FileName::new(self.directory.join(name).to_str().unwrap())
    }

    fn perform(&self, op: &DiskOp) {
        self.pool.perform(Owner::Log(0), op).unwrap();
    }

    /// Opens a new file whose content is its name.
    fn open_as(&self, owner: Owner, name: &str, mode: OpenMode) -> FileHandle {
        fs::write(&*self.path(name), name).unwrap();
        let open = DiskOp::Open { path: self.path(name), mode, create: false };
        let Ok(DiskDone::Opened { file, .. }) = self.pool.perform(owner, &open) else { panic!() };
        file
    }

    fn open(&self, name: &str) -> FileHandle {
        self.open_as(Owner::Log(0), name, OpenMode::Buffered)
    }

    fn content(&self, file: &FileHandle) -> Result<String, DiskError> {
        let (open, mut bytes) = (self.pool.borrow(file, FileUse::Read)?, [0; 64]);
        let len = rustix::io::pread(RuntimeFile::of(&open), &mut bytes[..], 0).unwrap();
        Ok(String::from_utf8(bytes[..len].to_vec()).unwrap())
    }

    fn descriptors(&self) -> usize {
        let links = fs::read_dir("/proc/self/fd").unwrap().flatten();
        let targets = links.filter_map(|link| fs::read_link(link.path()).ok());
        targets.filter(|target| target.starts_with(&self.directory)).count()
    }

    /// Gives a file a descriptor that cannot be synced.
    fn break_syncs(file: &FileHandle) {
        let socket = OwnedFd::from(std::os::unix::net::UnixStream::pair().unwrap().0);
        let ReopenableFile(file) = file.downcast().unwrap();
        file.state().open = Some(RuntimeFile::handle(socket, Closer::new().0, Default::default()));
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.directory).unwrap();
    }
}

fn is_open(file: &FileHandle) -> bool {
    ReopenableFile::try_borrow(file, FileUse::Read).is_some()
}

#[test]
fn many_files_share_few_descriptors() {
    let bench = Bench::new("many", 4);
    let files: Vec<_> = (0..50).map(|number| bench.open(&number.to_string())).collect();
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for (number, file) in files.iter().enumerate() {
                    assert_eq!(bench.content(file), Ok(number.to_string()));
                }
            });
        }
    });
    assert!((1..=4).contains(&bench.descriptors()));
    drop(files);
    assert_eq!((bench.descriptors(), bench.pool.open_counts()), (0, [0; 3]));
}

#[test]
fn a_borrowed_descriptor_stays_open() {
    let bench = Bench::new("borrowed", 2);
    let file = bench.open("busy");
    let _borrowed = bench.pool.borrow(&file, FileUse::Read).unwrap();
    let others = ["a", "b", "c"].map(|name| bench.open(name));
    assert!(is_open(&file));
    assert_eq!(others.each_ref().map(is_open), [false, false, true]);
}

#[test]
fn readers_cannot_take_the_parts_of_commits_and_writers() {
    let bench = Bench::new("classes", 14);
    let open = |owner, mode, count| -> Vec<_> {
        (0..count).map(|it| bench.open_as(owner, &format!("{owner:?}{it}"), mode)).collect()
    };
    let _commits = open(Owner::Wal, OpenMode::Buffered, 7);
    let _writes = open(Owner::Log(0), OpenMode::Buffered, 50);
    assert_eq!(bench.pool.open_counts(), [7, 7, 0]);
    let _reads = open(Owner::Read(0), OpenMode::ReadOnly, 50);
    assert_eq!(bench.pool.open_counts(), [7, 4, 3]);
}

#[test]
fn a_closed_file_is_found_after_renames() {
    let bench = Bench::new("renamed", 1);
    let (file, _other) = (bench.open("t-0/a.swap"), bench.open("other"));
    bench.perform(&DiskOp::Rename { from: bench.path("t-0/a.swap"), to: bench.path("t-0/a") });
    bench.perform(&DiskOp::Rename { from: bench.path("t-0"), to: bench.path("t-0-delete") });
    assert!(!is_open(&file));
    assert_eq!(bench.content(&file).as_deref(), Ok("t-0/a.swap"));
}

#[test]
fn another_file_with_the_same_name_is_never_read() {
    let bench = Bench::new("replaced", 1);
    let [removed, replaced, foreign, _] = ["a", "b", "c", "d"].map(|name| bench.open(name));
    // A second link gives the name its old inode number again, as a file system may.
    fs::hard_link(&*bench.path("a"), &*bench.path("link")).unwrap();
    bench.perform(&DiskOp::Remove { path: bench.path("a") });
    fs::rename(&*bench.path("link"), &*bench.path("a")).unwrap();
    bench.perform(&DiskOp::Rename { from: bench.path("d"), to: bench.path("b") });
    fs::write(&*bench.path("e"), "by another program").unwrap();
    fs::rename(&*bench.path("e"), &*bench.path("c")).unwrap();
    for file in [removed, replaced, foreign] {
        assert_eq!(bench.content(&file), Err(DiskError::NotFound));
    }
}

#[test]
fn a_sync_that_fails_at_closing_fails_every_later_sync() {
    let bench = Bench::new("failed", 4);
    let file = bench.open("a");
    Bench::break_syncs(&file);
    drop(bench.pool.borrow(&file, FileUse::Write).unwrap());
    assert!(bench.pool.give_way());
    for _ in 0..2 {
        assert!(ReopenableFile::try_borrow(&file, FileUse::Sync).is_none());
        let error = bench.pool.borrow(&file, FileUse::Sync).unwrap_err();
        assert_eq!(error, DiskError::Other(libc::EINVAL));
        assert_eq!(bench.content(&file).as_deref(), Ok("a"));
    }
}

#[test]
fn only_a_sync_after_the_last_write_spares_the_one_at_closing() {
    let bench = Bench::new("overlap", 4);
    for overlaps in [false, true] {
        let file = bench.open("a");
        Bench::break_syncs(&file);
        let write = bench.pool.borrow(&file, FileUse::Write).ok().filter(|_| overlaps);
        drop((bench.pool.borrow(&file, FileUse::Sync).unwrap(), write));
        assert!(bench.pool.give_way());
        assert_eq!(bench.pool.borrow(&file, FileUse::Sync).is_err(), overlaps);
    }
}
