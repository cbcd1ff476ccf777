//! The error type of `millstream serve`.

use std::io;

use crate::config::{PropertiesError, SettingErrors};
use crate::runtime::StartError;

/// The reason why a broker failed to start or to keep running.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The configuration file could not be read.
    #[error("--config {0}: {1}")]
    File(String, io::Error),
    /// The configuration file could not be parsed.
    #[error(transparent)]
    Properties(#[from] PropertiesError),
    /// One or more settings are invalid.
    #[error(transparent)]
    Settings(#[from] SettingErrors),
    /// The options cannot be honored. The message includes the remedy.
    #[error("{0}")]
    Request(String),
    /// Signal handlers could not be installed.
    #[error("signals cannot be waited for: {0}")]
    Signals(io::Error),
    /// The broker itself failed.
    #[error(transparent)]
    Broker(#[from] StartError),
    /// The error has already been logged.
    #[error("the log says why")]
    Logged,
}

impl From<ServeError> for crate::cli::CliError {
    fn from(error: ServeError) -> Self {
        match error {
            ServeError::Logged => Self::Logged,
            error => Self::Message(error.to_string()),
        }
    }
}
