//! `millstream secure`.

use clap::Args;

use super::CliError;

/// Create certificates and settings for a secured cluster
#[derive(Debug, Args)]
pub struct SecureArgs {}

/// # Errors
/// SEAM
pub fn run(_args: &SecureArgs) -> Result<(), CliError> {
    Err(CliError::Message("SEAM".into()))
}
