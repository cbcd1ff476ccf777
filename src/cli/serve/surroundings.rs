//! Gives config providers access to environment variables and files.

use std::env::{self, VarError};
use std::path::Path;

use crate::config::Surroundings;

/// The real environment and file system of this process.
pub(in crate::cli) struct Process;

impl Surroundings for Process {
    fn variable(&self, name: &str) -> Result<String, String> {
        env::var(name).map_err(|error| match error {
            VarError::NotPresent => "the environment variable is not set".to_owned(),
            VarError::NotUnicode(_) => "the environment variable is not UTF-8".to_owned(),
        })
    }

    fn file(&self, path: &Path) -> Result<Vec<u8>, String> {
        std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))
    }
}
