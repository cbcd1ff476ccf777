//! The store of `file:///DIRECTORY`: one file for each object. The nodes of a cluster share it through
//! a network file system with working locks.

use core::hash::{Hash as _, Hasher as _};
use core::ops::Range;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::hash::DefaultHasher;
use std::io::{self, BufWriter, ErrorKind, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::pieces::pieces;
use crate::record::crc32c;
use crate::tier::{BucketError, ObjectStore, ObjectVersion, ObjectWriter, Precondition};

/// Bytes of an upload between two syncs. A commit on the same disk waits for all unsynced bytes.
const SYNC_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct DirectoryStore {
    root: PathBuf,
}

fn failure(path: &Path, error: &io::Error) -> BucketError {
    BucketError::Failed(format!("{}: {error}", path.display()))
}

fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).mode(0o600);
    options
}

fn version_of(bytes: &[u8]) -> ObjectVersion {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    ObjectVersion(hasher.finish().to_string())
}

impl DirectoryStore {
    pub(crate) fn new(root: &str) -> Self {
        Self { root: root.into() }
    }

    /// Runs `action` on a key's path. A missing file is `None`, but a missing root is an error: it
    /// may be a file system that is not mounted.
    fn at<T>(
        &self,
        key: &str,
        action: impl FnOnce(&Path) -> io::Result<T>,
    ) -> Result<Option<T>, BucketError> {
        let path = self.root.join(key);
        match action(&path) {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                fs::metadata(&self.root).map(|_| None).map_err(|error| failure(&self.root, &error))
            }
            Err(error) => Err(failure(&path, &error)),
        }
    }

    /// Creates the folders of a key below the root, durably.
    fn create_folders(&self, key: &str) -> Result<PathBuf, BucketError> {
        let mut path = self.root.clone();
        for name in key.split('/') {
            if path != self.root {
                match DirBuilder::new().mode(0o700).create(&path) {
                    Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
                    created => created.and_then(|()| sync_parent(&path)),
                }
                .map_err(|error| failure(&path, &error))?;
            }
            path.push(name);
        }
        Ok(path)
    }

    /// Locks one of ten files in the key's top folder, which is never removed. Its name must be the
    /// same in every release.
    fn lock(&self, key: &str) -> io::Result<File> {
        let top = key.split_once('/').map_or("", |(top, _)| top);
        let stripe = crc32c(key.as_bytes()) % 10;
        let path = self.root.join(top).join(format!(".lock{stripe}"));
        let file = private_file().open(path)?;
        file.lock().map(|()| file)
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().expect("it is below the root"))?.sync_all()
}

impl ObjectStore for DirectoryStore {
    fn get(&self, key: &str) -> Result<Option<(Vec<u8>, ObjectVersion)>, BucketError> {
        self.at(key, |path| {
            let bytes = fs::read(path)?;
            let version = version_of(&bytes);
            Ok((bytes, version))
        })
    }

    fn stream(
        &self,
        key: &str,
        range: Range<u64>,
        take: &mut dyn FnMut(Vec<u8>),
    ) -> Result<bool, BucketError> {
        let read = self.at(key, |path| {
            let (mut file, len) = (File::open(path)?, range.end - range.start);
            file.seek(SeekFrom::Start(range.start))?;
            pieces(file, len).try_for_each(|piece| piece.map(&mut *take))
        });
        read.map(|found| found.is_some())
    }

    fn put(
        &self,
        key: &str,
        bytes: Vec<u8>,
        precondition: Precondition,
    ) -> Result<ObjectVersion, BucketError> {
        let path = self.create_folders(key)?;
        let _lock = self.lock(key).map_err(|error| failure(&path, &error))?;
        let current = || Ok::<_, BucketError>(self.get(key)?.map(|(_, version)| version));
        let holds = match precondition {
            Precondition::None => true,
            Precondition::Absent => current()?.is_none(),
            Precondition::Unchanged(version) => current()? == Some(version),
        };
        holds.then_some(()).ok_or(BucketError::Conflict)?;
        let replace = || {
            let temporary = self.root.join(format!("{key}.tmp"));
            let mut file = private_file().truncate(true).open(&temporary)?;
            file.write_all(&bytes)?;
            file.sync_data()?;
            fs::rename(&temporary, &path)?;
            sync_parent(&path)
        };
        replace().map(|()| version_of(&bytes)).map_err(|error| failure(&path, &error))
    }

    fn create(&self, key: &str) -> Result<Box<dyn ObjectWriter + '_>, BucketError> {
        let path = self.create_folders(key)?;
        let file = private_file().open(&path).map_err(|error| failure(&path, &error))?;
        let file = BufWriter::with_capacity(SYNC_BYTES, file);
        Ok(Box::new(FileWriter { file, path, unsynced: 0, is_finished: false }))
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, BucketError> {
        let name = |entry: io::Result<fs::DirEntry>| {
            let entry = entry?;
            let slash = if entry.file_type()?.is_dir() { "/" } else { "" };
            Ok(format!("{}{slash}", entry.file_name().to_string_lossy()))
        };
        let names: Option<Vec<_>> =
            self.at(folder, |path| fs::read_dir(path)?.map(name).collect())?;
        Ok(names.unwrap_or_default())
    }

    fn delete(&self, keys: &[String]) -> Result<(), BucketError> {
        for key in keys {
            self.at(key, |path| fs::remove_file(path))?;
            // As in S3, a folder exists only while it has objects.
            let folders = Path::new(key).ancestors().skip(1).filter(|it| it.parent().is_some());
            let _ = folders.map(|folder| self.root.join(folder)).try_for_each(fs::remove_dir);
        }
        Ok(())
    }
}

/// Writes under the final name: no manifest names the object before it is complete.
struct FileWriter {
    file: BufWriter<File>,
    path: PathBuf,
    unsynced: usize,
    is_finished: bool,
}

impl FileWriter {
    fn sync(&mut self) -> io::Result<()> {
        self.unsynced = 0;
        self.file.flush()?;
        self.file.get_ref().sync_data()
    }
}

impl ObjectWriter for FileWriter {
    fn write(&mut self, bytes: &[u8]) -> Result<(), BucketError> {
        self.unsynced += bytes.len();
        let is_due = self.unsynced >= SYNC_BYTES;
        let written =
            self.file.write_all(bytes).and_then(|()| if is_due { self.sync() } else { Ok(()) });
        written.map_err(|error| failure(&self.path, &error))
    }

    fn finish(mut self: Box<Self>) -> Result<(), BucketError> {
        let synced = self.sync().and_then(|()| sync_parent(&self.path));
        self.is_finished = synced.is_ok();
        synced.map_err(|error| failure(&self.path, &error))
    }
}

impl Drop for FileWriter {
    fn drop(&mut self) {
        if !self.is_finished {
            // If this fails too, the leader's next sweep finds the file.
            let _ = fs::remove_file(&self.path);
        }
    }
}
