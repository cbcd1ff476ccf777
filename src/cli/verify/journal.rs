//! What was written, in a file that another run can read.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::cli::CliError;
use crate::verification::Written;

/// What producers know, all together.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Journal {
    pub(super) topic: String,
    /// Tells the records from those of other runs.
    pub(super) run: u64,
    pub(super) producers: BTreeMap<u32, Written>,
}

impl Journal {
    pub(super) fn acknowledged(&self) -> u64 {
        self.producers.values().map(|written| written.acknowledged).sum()
    }

    /// The first number of each producer that writes transactions.
    pub(super) fn transactional(&self) -> impl Iterator<Item = u32> {
        self.producers.iter().filter_map(|(producer, written)| written.twin.map(|_| *producer))
    }

    /// Writes it over the one before, which stays whole if this fails.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(super) fn write(&self, path: &Path) -> Result<(), CliError> {
        let mut new = path.as_os_str().to_owned();
        new.push(".new");
        let text = serde_json::to_string(self).expect("names are strings");
        // The machine may lose its power right behind this.
        let written = File::create(&new).and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            file.sync_all()
        });
        written
            .and_then(|()| fs::rename(&new, path))
            .map_err(|error| CliError::io(path.display(), &error))
    }

    /// Reads one.
    ///
    /// # Errors
    /// It is not there, or is no journal.
    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        let text =
            fs::read_to_string(path).map_err(|error| CliError::io(path.display(), &error))?;
        serde_json::from_str(&text).map_err(|error| {
            let path = path.display();
            CliError::Message(format!("{path} was not written by `verify --journal`: {error}"))
        })
    }
}
