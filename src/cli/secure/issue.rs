//! `millstream secure issue` and `renew`.

use std::path::PathBuf;

use clap::Args;

use super::directory::{create_public, create_secret, replace_secret};
use super::plan::{ClusterPlan, NODE_KEY_STORE, NodePort};
use super::settings::{ADMIN_USER, NODE_USER};
use super::{IssuingOptions, SecureDirectory};
use crate::cli::CliError;
use crate::cli::output::print;

/// X.509 allows 64 characters in a common name.
const NAME_BYTES_MAX: usize = 64;

/// Issue a client certificate, as a login for the admin port and the listener INTERNAL
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  millstream secure issue prometheus --days 90")]
pub(super) struct IssueArgs {
    /// The user; ACLs call it User:NAME
    #[arg(value_name = "NAME", value_parser = user_name)]
    name: String,
    #[command(flatten)]
    issuing: IssuingOptions,
}

/// Replace the keys and certificates of all nodes, or of some clients
///
/// A running node takes its new node.pem within seconds. The old certificates stay valid until they
/// expire.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream secure renew
  millstream secure renew --client prometheus")]
pub(super) struct RenewArgs {
    /// Renew this client's certificate instead of the nodes'; may be given several times
    #[arg(long, value_name = "NAME", value_parser = user_name)]
    client: Vec<String>,
    #[command(flatten)]
    issuing: IssuingOptions,
}

/// Accepts names that need no escape in a subject or a file name.
fn user_name(text: &str) -> Result<String, String> {
    if text == NODE_USER {
        return Err("this is the super user of the nodes; use `secure add-node`".to_owned());
    }
    if text == ADMIN_USER {
        return Err(
            "this is a super user, whose certificate no ACL could withdraw: choose another name"
                .to_owned(),
        );
    }
    let is_plain = text.chars().all(|it| it.is_ascii_alphanumeric() || "._@-".contains(it));
    if !is_plain || !(1..=NAME_BYTES_MAX).contains(&text.len()) {
        return Err(format!("expected up to {NAME_BYTES_MAX} letters, digits and . _ @ -"));
    }
    Ok(text.to_owned())
}

fn client_file(directory: &SecureDirectory, name: &str, extension: &str) -> PathBuf {
    directory.root.join(format!("clients/{name}.{extension}"))
}

pub(super) fn run(IssueArgs { name, issuing }: &IssueArgs) -> Result<(), CliError> {
    let directory = SecureDirectory::open(&issuing.dir)?;
    let plan = ClusterPlan::read(&directory.root)?;
    let [store, properties] = ["pem", "properties"].map(|it| client_file(&directory, name, it));
    if store.exists() {
        bail!(
            "{} exists: replace it with `millstream secure renew --client {name}`",
            store.display()
        );
    }
    create_secret(&store, &directory.issue(name, &[], issuing.days)?)?;
    let [bootstrap, admin] = [NodePort::Internal, NodePort::Admin].map(|it| plan.addresses(it));
    create_public(&properties, &directory.certificate_properties(&bootstrap, &admin, &store))?;
    print(format!(
        "Wrote the key and certificate of User:{name} to {}.\n\
         Once ACLs allow it something, connect with --command-config {}\n",
        store.display(),
        properties.display()
    ))
}

pub(super) fn renew(RenewArgs { client, issuing }: &RenewArgs) -> Result<(), CliError> {
    let directory = SecureDirectory::open(&issuing.dir)?;
    for name in client {
        let store = client_file(&directory, name, "pem");
        if !store.exists() {
            bail!(
                "there is no {}: create it with `millstream secure issue {name}`",
                store.display()
            );
        }
        replace_secret(&store, &directory.issue(name, &[], issuing.days)?)?;
        print(format!("Renewed {}.\n", store.display()))?;
    }
    if !client.is_empty() {
        return Ok(());
    }
    let (root, plan) = (&directory.root, ClusterPlan::read(&directory.root)?);
    for node in &plan.nodes {
        let store = node.directory(root).join(NODE_KEY_STORE);
        replace_secret(&store, &directory.issue_node(&node.host, issuing.days)?)?;
        let installed = plan.home(node, root).join(NODE_KEY_STORE);
        let advice = match node.is_local() && installed == store {
            true => String::new(),
            false => format!(": copy it to {} on {}", installed.display(), node.host),
        };
        print(format!("Renewed {}{advice}\n", store.display()))?;
    }
    print("Running nodes take the new files without a restart.\n")
}
