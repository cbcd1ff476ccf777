//! Writes kernel settings, and keeps the log from which they are restored.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::files;
use crate::cli::CliError;
use crate::cli::check::{KernelChange, Tunable};

const DIRECTORY: &str = "run/millstream-tune";
const LOG: &str = "changes.json";

/// The changes since the machine booted, oldest first. A reboot resets the settings and renumbers
/// disks and interrupts, so a log of an earlier boot is ignored.
#[derive(Serialize, Deserialize)]
pub(super) struct UndoLog {
    boot_id: String,
    pub(super) changes: Vec<KernelChange>,
}

impl UndoLog {
    fn path(root: &Path) -> PathBuf {
        root.join(DIRECTORY).join(LOG)
    }

    pub(super) fn load(root: &Path) -> Result<Self, CliError> {
        let boot_id = current(&root.join("proc/sys/kernel/random/boot_id")).unwrap_or_default();
        let (path, empty) = (Self::path(root), Self { boot_id, changes: Vec::new() });
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(empty),
            read => read.map_err(|error| CliError::io(path.display(), &error))?,
        };
        let log: Self = serde_json::from_slice(&bytes).map_err(|error| {
            let path = path.display();
            failure!("{path} is damaged: {error}; delete it, and reboot to get the old values back")
        })?;
        Ok(if log.boot_id == empty.boot_id { log } else { empty })
    }

    pub(super) fn save(&self, root: &Path) -> Result<(), CliError> {
        let path = Self::path(root);
        let saved = match self.changes.is_empty() {
            true => files::remove(&path),
            false => serde_json::to_vec_pretty(self)
                .map_err(io::Error::from)
                .and_then(|bytes| files::replace(&path, &bytes)),
        };
        saved.map_err(|error| CliError::io(path.display(), &error))
    }

    /// Returns the value that `path` had before the changes that led to `value`. Returns `None` if
    /// `value` is not the result of a logged change.
    pub(super) fn original<'a>(&'a self, path: &Path, value: &str) -> Option<&'a str> {
        let newest_first = self.changes.iter().rev().filter(|change| change.path == path);
        newest_first.fold(None, |found, change| match change.to == found.unwrap_or(value) {
            true => Some(change.from.as_str()),
            false => found,
        })
    }
}

/// Keeps other runs of `tune --execute` out until the file is closed.
pub(super) fn lock(root: &Path) -> Result<File, CliError> {
    let path = root.join(DIRECTORY).join("lock");
    let file = files::create(&path, 0o600).map_err(|error| files::refusal(&path, &error))?;
    file.try_lock().map_err(|error| match error {
        fs::TryLockError::WouldBlock => failure!("another `millstream tune --execute` is running"),
        fs::TryLockError::Error(error) => CliError::io(path.display(), &error),
    })?;
    Ok(file)
}

pub(super) fn current(path: &Path) -> Option<String> {
    Tunable::read(path.to_owned()).map(|tunable| tunable.value)
}

/// Writes the new value and reads it back.
pub(super) fn apply(change: &KernelChange) -> io::Result<()> {
    let mut file = File::options().write(true).truncate(true).open(&change.path)?;
    // The kernel parses each write on its own, so the line must not be split.
    file.write_all(format!("{}\n", change.to).as_bytes())?;
    match current(&change.path).unwrap_or_default() {
        value if value == change.to => Ok(()),
        value => Err(io::Error::other(format!("the value is {value:?} after the write"))),
    }
}
