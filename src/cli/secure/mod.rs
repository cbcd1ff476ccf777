//! `millstream secure`.

mod directory;
mod init;
mod inspect;
mod issue;
mod plan;
mod settings;

use std::path::PathBuf;

use clap::{Args, Subcommand};

pub(super) use self::directory::{SecureDirectory, replace_secret};
pub(super) use self::init::quoted;
pub(super) use self::settings::{CLIENTS, INTERNAL, node_security, properties_text};
use super::CliError;
use crate::security::SecurityError;

/// Create certificates and settings for a secured cluster
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream secure init node1 node2 node3
  millstream secure add-node node4
  millstream secure issue prometheus
  millstream secure renew
  millstream secure inspect millstream-secure/node-1/node.pem")]
pub(super) struct SecureArgs {
    #[command(subcommand)]
    action: SecureAction,
}

#[derive(Debug, Subcommand)]
enum SecureAction {
    Init(init::InitArgs),
    AddNode(init::AddNodeArgs),
    Issue(issue::IssueArgs),
    Renew(issue::RenewArgs),
    Inspect(inspect::InspectStoreArgs),
}

/// The options of all commands that issue certificates.
#[derive(Debug, Args)]
struct IssuingOptions {
    /// The directory with the authority and the files of the nodes
    #[arg(long, value_name = "DIR", default_value = "millstream-secure")]
    dir: PathBuf,
    /// Days until the new certificates expire
    #[arg(long, value_name = "N", default_value_t = 730,
        value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
}

fn failed(error: SecurityError) -> CliError {
    CliError::Message(error.0)
}

pub(super) fn run(args: &SecureArgs) -> Result<(), CliError> {
    match &args.action {
        SecureAction::Init(args) => init::run(args),
        SecureAction::AddNode(args) => init::add_node(args),
        SecureAction::Issue(args) => issue::run(args),
        SecureAction::Renew(args) => issue::renew(args),
        SecureAction::Inspect(args) => inspect::run(args),
    }
}
