//! The journal file, which records acknowledged writes so that a later run can check them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::cli::CliError;
use crate::verification::Written;

/// The write progress of all producers of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Journal {
    pub(super) topic: String,
    /// Id that distinguishes this run's records from those of other runs.
    pub(super) run: u64,
    pub(super) producers: BTreeMap<u32, Written>,
}

impl Journal {
    pub(super) fn acknowledged(&self) -> u64 {
        self.producers.values().map(|written| written.acknowledged).sum()
    }

    /// Returns the first of the two producer numbers of each transactional writer.
    pub(super) fn transactional(&self) -> impl Iterator<Item = u32> {
        self.producers.iter().filter_map(|(producer, written)| written.twin.map(|_| *producer))
    }

    /// Replaces the journal file atomically. The previous file stays intact on failure.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub(super) fn write(&self, path: &Path) -> Result<(), CliError> {
        let mut new = path.as_os_str().to_owned();
        new.push(".new");
        let text = serde_json::to_string(self).expect("names are strings");
        // Sync the file, because the test may cut the power right after this.
        let written = File::create(&new).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()
        });
        written
            .and_then(|()| fs::rename(&new, path))
            .map_err(|error| CliError::io(path.display(), &error))
    }

    /// Reads a journal file.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read or is not a journal.
    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        let text =
            fs::read_to_string(path).map_err(|error| CliError::io(path.display(), &error))?;
        serde_json::from_str(&text).map_err(|error| {
            let path = path.display();
            CliError::Message(format!("{path} was not written by `verify --journal`: {error}"))
        })
    }
}
