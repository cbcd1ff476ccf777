//! `millstream secure init` and `add-node`.

use std::path::{Path, PathBuf};

use clap::Args;

use super::directory::{
    AUTHORITY_CERTIFICATE, AUTHORITY_KEY, absolute, create_public, create_secret,
};
use super::plan::{ClusterPlan, NODE_KEY_STORE, NODE_SETTINGS, NodePort, PlannedNode};
use super::{IssuingOptions, SecureDirectory};
use crate::cli::client_settings::profile_path;
use crate::cli::output::print;
use crate::cli::{CliError, units};

const ADMIN_PROPERTIES: &str = "admin.properties";
const CLIENT_PROPERTIES: &str = "client.properties";

/// Write an authority, certificates, the settings of each node and an admin's profile
///
/// Nodes know each other by certificates. Clients log in by SCRAM over TLS and may do what ACLs allow.
/// The admin port has TLS and a login, and an audit log is kept. No file is overwritten.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream secure init localhost
  millstream secure init node1 node2 node3 --service --profile production")]
pub(super) struct InitArgs {
    /// The nodes, as clients reach them; the first three are also controllers. By default a node uses
    /// the ports 9092 to 9094 and 9644, with a PORT that one and the next three
    #[arg(required = true, value_name = "HOST[:PORT]", value_delimiter = ',')]
    hosts: Vec<String>,
    #[command(flatten)]
    issuing: IssuingOptions,
    /// Use the paths of the packages' systemd service: /etc/millstream, /var/lib/millstream and
    /// /var/log/millstream
    #[arg(long, conflicts_with_all = ["install_dir", "data"])]
    service: bool,
    /// The directory on the hosts to which you will copy node-1, node-2 and so on [default: the same
    /// path as --dir]
    #[arg(long, value_name = "DIR")]
    install_dir: Option<PathBuf>,
    /// The directory on the hosts for the data and the audit log [default: /var/lib/millstream with
    /// --install-dir, else the node's directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// The name under which the admin's profile is saved
    #[arg(long, value_name = "NAME", default_value = "admin")]
    profile: String,
    /// Save no profile; admin.properties in --dir has the same content
    #[arg(long, conflicts_with = "profile")]
    no_profile: bool,
    /// A setting of all nodes; may be given several times
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = units::setting)]
    set: Vec<(String, String)>,
}

/// Write the certificate and settings of further brokers, with the same authority
///
/// The running nodes need no change.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  millstream secure add-node node4 node5")]
pub(super) struct AddNodeArgs {
    /// The new nodes, as clients reach them
    #[arg(required = true, value_name = "HOST[:PORT]", value_delimiter = ',')]
    hosts: Vec<String>,
    #[command(flatten)]
    issuing: IssuingOptions,
}

pub(super) fn run(args: &InitArgs) -> Result<(), CliError> {
    let mut plan = ClusterPlan {
        install_dir: args.install_dir.as_deref().map(absolute).transpose()?,
        service: args.service,
        data: args.data.as_deref().map(absolute).transpose()?,
        settings: args.set.iter().map(|(name, value)| format!("{name}={value}")).collect(),
        ..ClusterPlan::default()
    };
    plan.add(&args.hosts)?;
    let profile = (!args.no_profile).then(|| profile_path(&args.profile)).transpose()?;
    // A second run in the same directory gets the message about that directory.
    let is_repeated = args.issuing.dir.join(AUTHORITY_KEY).exists();
    if let Some(path) = profile.as_ref().filter(|path| path.exists() && !is_repeated) {
        bail!(
            "the profile {} exists, and nothing is overwritten: choose another name with --profile, \
             or add --no-profile",
            path.display()
        );
    }
    let directory = SecureDirectory::create(&args.issuing.dir)?;
    let root = &directory.root;
    write_nodes(&directory, &plan, &plan.nodes, args.issuing.days)?;
    let bootstrap = plan.addresses(NodePort::Clients);
    let admin = directory.admin_profile(&bootstrap, &plan.addresses(NodePort::Admin));
    create_secret(&root.join(ADMIN_PROPERTIES), &admin)?;
    create_public(&root.join(CLIENT_PROPERTIES), &directory.user_properties(&bootstrap))?;
    let mut lines = vec![
        format!("Wrote to {}:", root.display()),
        format!(
            "  {AUTHORITY_CERTIFICATE:<19}the authority's certificate, which clients must trust"
        ),
        format!("  {AUTHORITY_KEY:<19}the authority's key: keep it secret, and off the nodes"),
        format!("  {:<19}the key, certificate and settings of each node", "node-N/"),
        format!(
            "  {ADMIN_PROPERTIES:<19}the super user's login, also for Kafka's --command-config"
        ),
        format!("  {CLIENT_PROPERTIES:<19}the settings for applications"),
    ];
    let selection = match &profile {
        Some(path) => {
            create_secret(path, &admin)?;
            lines.push(format!("The admin's profile is {}.", path.display()));
            format!("MILLSTREAM_PROFILE={}", quoted(Path::new(&args.profile)))
        }
        None => format!("MILLSTREAM_COMMAND_CONFIG={}", quoted(&root.join(ADMIN_PROPERTIES))),
    };
    lines.extend(start_commands(&plan, &plan.nodes, root));
    lines.extend([
        "Then add a user:".to_owned(),
        format!("  export {selection}"),
        "  millstream cluster status".to_owned(),
        "  millstream users create alice".to_owned(),
        "  millstream acls create --principal alice --producer --topic orders\n".to_owned(),
    ]);
    print(lines.join("\n"))
}

pub(super) fn add_node(args: &AddNodeArgs) -> Result<(), CliError> {
    let directory = SecureDirectory::open(&args.issuing.dir)?;
    let mut plan = ClusterPlan::read(&directory.root)?;
    let known = plan.nodes.len();
    plan.add(&args.hosts)?;
    let added = &plan.nodes[known..];
    write_nodes(&directory, &plan, added, args.issuing.days)?;
    print(start_commands(&plan, added, &directory.root).join("\n") + "\n")
}

fn write_nodes(
    directory: &SecureDirectory,
    plan: &ClusterPlan,
    nodes: &[PlannedNode],
    days: u32,
) -> Result<(), CliError> {
    let SecureDirectory { root, authority, admin_password } = directory;
    for node in nodes {
        let path = node.directory(root);
        create_secret(&path.join(NODE_KEY_STORE), &directory.issue_node(&node.host, days)?)?;
        create_public(&path.join(AUTHORITY_CERTIFICATE), authority.certificate())?;
        create_secret(&path.join(NODE_SETTINGS), &plan.properties(node, root, admin_password))?;
    }
    plan.write(root)
}

fn start_commands(plan: &ClusterPlan, nodes: &[PlannedNode], root: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for node in nodes {
        let (written, home) = (node.directory(root), plan.home(node, root));
        let PlannedNode { id, host, .. } = node;
        if plan.service {
            let (from, to) = (written.display(), home.display());
            lines.extend([
                format!("Copy {from} to {host}, and run there as root:"),
                format!("  install -g millstream -m 640 node-{id}/* {to}"),
                "  systemctl enable --now --no-block millstream".to_owned(),
            ]);
            continue;
        }
        if node.is_local() && written == home {
            lines.push(format!("Start node {id}:"));
        } else {
            let (from, to) = (written.display(), home.display());
            let to = if written == home { "the same path".to_owned() } else { to.to_string() };
            lines.push(format!(
                "Copy {from} to {to} on {host}, for the user that runs the node, and start it:"
            ));
        }
        let data = plan.data(node, root);
        if data != home {
            lines.push(format!("  mkdir -p {}", quoted(&data)));
        }
        lines.push(format!("  millstream serve --config {}", quoted(&home.join(NODE_SETTINGS))));
    }
    lines
}

/// A path as one word for a shell.
pub(in crate::cli) fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.chars().all(|it| it.is_alphanumeric() || "/._-".contains(it)) {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
