//! `--set-env`: settings whose values are in environment variables.

use super::{ServeArgs, ServeError};
use crate::config::shown_argument;

/// Returns `args` with each `--set-env` as a `--set` before the others.
pub(super) fn with_variables(args: &ServeArgs) -> Result<ServeArgs, ServeError> {
    let mut set = Vec::new();
    for text in &args.set_env {
        let read = |(name, variable)| Some(format!("{name}={}", std::env::var(variable).ok()?));
        set.push(text.split_once('=').and_then(read).ok_or_else(|| {
            ServeError::Request(format!(
                "--set-env {}: expected NAME=VARIABLE, with an environment variable that is set",
                shown_argument(text)
            ))
        })?);
    }
    set.extend_from_slice(&args.set);
    Ok(ServeArgs { set, ..args.clone() })
}
