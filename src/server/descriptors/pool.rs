//! The open files of one disk.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once, RwLock, Weak};
use std::thread;
use std::time::Duration;

use super::paths::FilePaths;
use super::reopenable::PooledFile;
use super::{FileUse, Permit, PermitCount, ReopenableFile, lock};
use crate::blocking::{OpenedDescriptor, open_descriptor, perform};
use crate::clock;
use crate::file::{Closer, Failure, RuntimeFile};
use crate::io::{DiskDone, DiskError, DiskOp, DiskResult, FileHandle, OpenMode};
use crate::store::Owner;

/// The wait for a request to end, while requests use all descriptors.
const BUSY_PAUSE: Duration = Duration::from_millis(1);
/// The wait after the kernel has refused a descriptor, if there is no idle file to close.
const REFUSED_PAUSE: Duration = Duration::from_millis(20);
const COMPLAINT_NANOS: u64 = 60_000_000_000;
/// A search goes round this often: a file has at most two chances.
const SEARCH_ROUNDS: usize = 3;
/// The dropped files that a queue may have beyond the number of open ones.
const DROPPED_SLACK: usize = 64;

/// Files of one class cannot take the part of a pool that belongs to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FileClass {
    /// Write-ahead logs, the metadata log and reserves. Every acknowledgement waits for them.
    Commits,
    /// Segments that are open for writing.
    Writes,
    /// Segments that are open for reading.
    Reads,
}

impl FileClass {
    const ALL: [Self; 3] = [Self::Commits, Self::Writes, Self::Reads];

    pub(crate) fn of(owner: Owner, mode: OpenMode) -> Self {
        match (owner, mode) {
            (_, OpenMode::ReadOnly | OpenMode::DirectReadOnly) => Self::Reads,
            (Owner::Wal | Owner::Lane(_) | Owner::Space(_) | Owner::Outside(_), _) => Self::Commits,
            _ => Self::Writes,
        }
    }

    /// The class that has to close a file in a full pool. The classes are entitled to 4, 2 and 1
    /// sevenths, and may use what the others leave.
    fn fullest(open: [usize; 3]) -> Self {
        let fullest = Self::ALL.into_iter().max_by_key(|it| open[*it as usize] << *it as usize);
        fullest.expect("there are classes")
    }
}

/// Performs the blocking requests of one disk, and keeps at most `max` of its files open.
///
/// All methods may block, and run on the disk's worker threads. To open a file in a full pool, a
/// worker first closes an idle one that has not been used lately (the clock algorithm). If requests
/// use all of them, it waits. That wait ends, because a descriptor is borrowed only for a call to the
/// kernel, and never by a request that is still queued for a worker.
///
/// A closed file is reopened by its path, so every rename and removal passes through here. A file
/// that is both closed and removed gives its remaining holders [`DiskError::NotFound`].
#[derive(Debug)]
pub(crate) struct FilePool {
    max: usize,
    closer: Closer,
    /// The descriptors of each class, including those that wait for the closing thread.
    open: [PermitCount; 3],
    /// The open files of each class, in the order in which the search visits them. Dropped files
    /// stay until it does.
    queues: Mutex<[VecDeque<Weak<PooledFile>>; 3]>,
    paths: Mutex<FilePaths>,
    /// Renames and removals share this lock until `paths` is up to date. A thread that has it alone
    /// knows that no path is stale.
    renaming: RwLock<()>,
}

impl FilePool {
    pub(crate) fn new(max: usize, closer: Closer) -> Self {
        assert!(max > 0, "a request needs one descriptor");
        let (open, queues, paths, renaming) = Default::default();
        Self { max, closer, open, queues, paths, renaming }
    }

    /// Performs a request that [`perform`] accepts. A file in it must be borrowed already.
    pub(crate) fn perform(&self, owner: Owner, op: &DiskOp) -> DiskResult {
        match op {
            DiskOp::Open { path, mode, create } => {
                self.open(Path::new(&**path), *mode, *create, FileClass::of(owner, *mode))
            }
            DiskOp::Rename { from, to } => {
                let _shared = self.renaming.read().expect("no thread panics with it");
                let done = perform(op, &self.closer)?;
                lock(&self.paths).renamed(Path::new(&**from), Path::new(&**to));
                Ok(done)
            }
            DiskOp::Remove { path } | DiskOp::RemoveDirectory { path } => self.patiently(|| {
                let _shared = self.renaming.read().expect("no thread panics with it");
                let done = perform(op, &self.closer)?;
                lock(&self.paths).removed(Path::new(&**path));
                Ok(done)
            }),
            _ => self.patiently(|| perform(op, &self.closer)),
        }
    }

    fn open(&self, path: &Path, mode: OpenMode, create: bool, class: FileClass) -> DiskResult {
        let permit = self.wait_for_permit(class);
        let opened = self.patiently(|| open_descriptor(path, mode, create))?;
        let len = opened.len;
        let file = Arc::new(PooledFile {
            path: lock(&self.paths).follow(path),
            mode,
            class,
            device: self.closer.device(),
            identity: opened.identity,
            failure: Failure::default(),
            state: Mutex::default(),
        });
        let mut state = file.state();
        (state.open, state.chances) = (Some(self.handle(opened, permit)), 1);
        drop(state);
        self.enqueue(&file);
        Ok(DiskDone::Opened { file: FileHandle::new(ReopenableFile(file)), len })
    }

    fn handle(&self, opened: OpenedDescriptor, permit: Permit) -> FileHandle {
        let closer = self.closer.clone();
        RuntimeFile::counted(opened.descriptor, closer, opened.file_system, Some(permit))
    }

    /// Borrows a file's descriptor, and reopens the file if it is closed.
    ///
    /// # Errors
    ///
    /// The file cannot be reopened, or the request is a sync and an earlier one has failed.
    pub(crate) fn borrow(
        &self,
        handle: &FileHandle,
        usage: FileUse,
    ) -> Result<FileHandle, DiskError> {
        let Some(ReopenableFile(file)) = handle.downcast() else { return Ok(handle.clone()) };
        let mut state = file.state();
        if let Some(error) = state.failed_sync.filter(|_| usage == FileUse::Sync) {
            // A caller that hears of a full disk writes its bytes again, and needs a real sync then.
            state.failed_sync.take_if(|error| *error == DiskError::Full);
            return Err(error);
        }
        if state.open.is_none() {
            let permit = self.wait_for_permit(file.class);
            let opened = self.patiently(|| {
                reopen(file).or_else(|_| {
                    // A rename or removal may not have reached `paths` yet.
                    let _alone = self.renaming.write().expect("no thread panics with it");
                    reopen(file)
                })
            })?;
            state.open = Some(self.handle(opened, permit));
            self.enqueue(file);
        }
        Ok(state.lend(usage, file.mode).expect("open, and without a failed sync"))
    }

    fn enqueue(&self, file: &Arc<PooledFile>) {
        let (class, mut queues) = (file.class as usize, lock(&self.queues));
        if queues[class].len() > 2 * self.open[class].get() + DROPPED_SLACK {
            queues[class].retain(|it| it.strong_count() > 0);
        }
        queues[class].push_back(Arc::downgrade(file));
    }

    pub(super) fn open_counts(&self) -> [usize; 3] {
        self.open.each_ref().map(PermitCount::get)
    }

    fn wait_for_permit(&self, class: FileClass) -> Permit {
        static TOLD: Once = Once::new();
        loop {
            // Only the holder of this lock raises a count.
            let queues = lock(&self.queues);
            let open = self.open_counts();
            let others = open.iter().sum::<usize>() - open[class as usize];
            if let Some(permit) = self.open[class as usize].take(self.max.saturating_sub(others)) {
                return permit;
            }
            drop(queues);
            TOLD.call_once(|| {
                tracing::info!(
                    target: "millstream::runtime::descriptors",
                    open_files = self.max,
                    "idle files are closed and reopened: a higher `ulimit -n` would be faster"
                );
            });
            if !self.close_one(FileClass::fullest(open)) && !self.close_one(class) {
                thread::sleep(BUSY_PAUSE);
            }
        }
    }

    /// Closes an idle file of a class. Returns whether there was one.
    fn close_one(&self, class: FileClass) -> bool {
        let Some(file) = self.take_idle(class) else { return false };
        let is_closed = file.close_if_idle();
        if !is_closed {
            self.enqueue(&file);
        }
        is_closed
    }

    fn take_idle(&self, class: FileClass) -> Option<Arc<PooledFile>> {
        let queue = &mut lock(&self.queues)[class as usize];
        for _ in 0..SEARCH_ROUNDS * queue.len() {
            let queued = queue.pop_front()?;
            let Some(file) = queued.upgrade() else { continue };
            let is_due = file.state.try_lock().is_ok_and(|mut state| {
                let had_chance = state.chances > 0;
                state.chances = state.chances.saturating_sub(1);
                !had_chance && state.is_idle()
            });
            if is_due {
                return Some(file);
            }
            queue.push_back(queued);
        }
        None
    }

    /// Closes an idle segment, because the kernel has refused a descriptor. Returns whether there
    /// was one.
    pub(crate) fn give_way(&self) -> bool {
        self.close_one(FileClass::Reads) || self.close_one(FileClass::Writes)
    }

    /// Repeats a call until the kernel grants its descriptors. The budget does not prevent a
    /// refusal if the whole system has run out, or if the limit was lowered after the start.
    ///
    /// Only opening fails in this way, so no write or sync is repeated.
    fn patiently<T>(&self, call: impl Fn() -> Result<T, DiskError>) -> Result<T, DiskError> {
        loop {
            match call() {
                Err(DiskError::TooManyOpenFiles) => complain(),
                result => return result,
            }
            if !self.give_way() && !self.close_one(FileClass::Commits) {
                thread::sleep(REFUSED_PAUSE);
            }
        }
    }
}

/// Opens a file again, and makes sure that it is the same file.
fn reopen(file: &PooledFile) -> Result<OpenedDescriptor, DiskError> {
    let path = file.current_path().ok_or(DiskError::NotFound)?;
    let opened = open_descriptor(&path, file.mode, false)?;
    // A new file may have got both the name and the inode number of a removed one.
    let is_same = opened.identity == file.identity && file.current_path().is_some();
    if is_same { Ok(opened) } else { Err(DiskError::NotFound) }
}

fn complain() {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let now = clock::instant().get();
    let postpone = |next| (now >= next).then_some(now + COMPLAINT_NANOS);
    if NEXT.try_update(Ordering::Relaxed, Ordering::Relaxed, postpone).is_ok() {
        tracing::warn!(
            target: "millstream::runtime::descriptors",
            "too many open files, so disk work waits: raise `ulimit -n` or fs.file-max"
        );
    }
}
