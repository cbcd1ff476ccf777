//! The journal file, which records acknowledged writes so that a later run can check them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::cli::CliError;
use crate::verification::Written;

/// The record of a `verify` run: how far each producer's writes were acknowledged.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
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

    /// Returns one producer number for each transactional writer. Such a writer has two numbers,
    /// one per partition, and this is the lower one.
    pub(super) fn transactional(&self) -> impl Iterator<Item = u32> {
        self.producers.iter().filter_map(|(producer, written)| written.twin.map(|_| *producer))
    }

    /// Replaces the journal file atomically. The previous file stays intact on failure.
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
    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        let text =
            fs::read_to_string(path).map_err(|error| CliError::io(path.display(), &error))?;
        serde_json::from_str(&text).map_err(|error| {
            let path = path.display();
            failure!("{path} was not written by `verify --journal`: {error}")
        })
    }
}
