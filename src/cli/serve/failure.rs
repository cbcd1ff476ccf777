//! The error type of `millstream serve`.

use core::fmt;
use std::io;

use crate::config::{PropertiesError, SettingErrors};
use crate::runtime::StartError;

/// The reason why a broker failed to start or to keep running.
#[derive(Debug)]
pub enum ServeError {
    /// The configuration file could not be read.
    File(String, io::Error),
    /// The configuration file could not be parsed.
    Properties(PropertiesError),
    /// One or more settings are invalid.
    Settings(SettingErrors),
    /// The options cannot be honored. The message includes the remedy.
    Request(String),
    /// Signal handlers could not be installed.
    Signals(io::Error),
    /// The broker itself failed.
    Broker(StartError),
    /// The error has already been logged.
    Logged,
}

impl fmt::Display for ServeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path, error) => write!(f, "--config {path}: {error}"),
            Self::Properties(error) => write!(f, "{error}"),
            Self::Settings(errors) => write!(f, "{errors}"),
            Self::Request(what) => f.write_str(what),
            Self::Signals(error) => write!(f, "signals cannot be waited for: {error}"),
            Self::Broker(error) => write!(f, "{error}"),
            Self::Logged => f.write_str("the log says why"),
        }
    }
}

impl core::error::Error for ServeError {}

impl From<PropertiesError> for ServeError {
    fn from(error: PropertiesError) -> Self {
        Self::Properties(error)
    }
}

impl From<SettingErrors> for ServeError {
    fn from(errors: SettingErrors) -> Self {
        Self::Settings(errors)
    }
}

impl From<StartError> for ServeError {
    fn from(error: StartError) -> Self {
        Self::Broker(error)
    }
}

impl From<ServeError> for crate::cli::CliError {
    fn from(error: ServeError) -> Self {
        match error {
            ServeError::Logged => Self::Logged,
            error => Self::Message(error.to_string()),
        }
    }
}
