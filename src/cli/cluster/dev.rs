//! `millstream cluster dev`.

use core::time::Duration;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Instant;
use std::{env, io, thread};

use clap::Args;
use rustix::process::{Pid, Signal, kill_process};

use crate::cli::output::print;
use crate::cli::secure::{self, CLIENTS, INTERNAL, SecureDirectory};
use crate::cli::serve::PORT_STEP;
use crate::cli::signals::Signals;
use crate::cli::table::Table;
use crate::cli::{CliError, units};
use crate::client::{ClientError, Cluster, quorum};
use crate::security::connector::Connector;

const PAUSE: Duration = Duration::from_millis(50);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// If startup takes longer than this, the command prints a notice.
const SLOW_START: Duration = Duration::from_secs(10);
/// Number of nodes that are also controllers. Any further nodes are brokers only.
const VOTERS_MAX: usize = 3;
const LOG_LINES_SHOWN: usize = 5;
/// Validity of the nodes' certificate, which is issued at each start.
const CERTIFICATE_DAYS: u32 = 365;
const DEFAULT_PORT: u16 = 9092;
const REGISTRY_SETTING: &str = "schema.registry.listen";
/// The port at which serializers look for a schema registry by default.
const REGISTRY_PORT: u16 = 8081;
/// The registry's offset from any other `--port`. The ports just above a node's own stay free for
/// another cluster.
const REGISTRY_OFFSET: u16 = 89;
const KEY_STORE: &str = "node.pem";
const ADMIN_PROPERTIES: &str = "admin.properties";
const CLIENT_PROPERTIES: &str = "client.properties";

/// Run a cluster on this machine, for development and tests
///
/// Each node is a process with one core that listens on 127.0.0.1. Topics get up to three replicas. Kill
/// a node to see a failover. The data is kept for the next run; Ctrl-C stops all nodes.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster dev
  millstream cluster dev --secure
  millstream cluster dev --nodes 5 --data /tmp/five --set num.partitions=6")]
pub(super) struct DevArgs {
    /// Number of nodes; the first three are also controllers
    #[arg(long, short, value_name = "N", default_value_t = 3,
        value_parser = clap::value_parser!(u16).range(1..=32))]
    nodes: u16,
    /// The directory for the data, settings and logs of the nodes
    #[arg(long, short, value_name = "DIR", default_value = "millstream-dev")]
    data: PathBuf,
    /// The first node's port for clients; the next two are its controller and admin port. Its schema
    /// registry is at 8081, or 89 above another PORT. Each further node adds 100
    #[arg(long, short, value_name = "PORT", default_value_t = DEFAULT_PORT,
        value_parser = clap::value_parser!(u16).range(1..=62_000))]
    port: u16,
    /// A setting of all nodes; may be given several times
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = units::setting)]
    set: Vec<(String, String)>,
    /// Run with TLS, logins and ACLs, as `millstream secure init` sets them up. Each node then uses a
    /// fourth port, for replication
    #[arg(long)]
    secure: bool,
    /// Take the authority and the admin's password from this directory of `millstream secure init`
    /// [default: secure in --data, created if it is missing]
    #[arg(long, value_name = "DIR", requires = "secure")]
    secure_dir: Option<PathBuf>,
}

/// The ports of a node. The discriminant is the offset from the node's first port.
#[derive(Clone, Copy)]
enum DevPort {
    Clients,
    Controller,
    Admin,
    /// Only with `--secure`.
    Internal,
}

/// The credentials of a cluster with `--secure`.
struct DevSecurity {
    directory: SecureDirectory,
    /// Logs in as the admin.
    connector: Arc<Connector>,
}

/// The running node processes with their ids. Dropping this value stops them.
struct DevNodes(Vec<(u16, Child)>);

impl DevNodes {
    /// Removes and returns a node whose process has exited, if any.
    fn reap(&mut self) -> Option<(u16, ExitStatus)> {
        let ended = self.0.iter_mut().find_map(|(node, it)| Some((*node, it.try_wait().ok()??)))?;
        self.0.retain(|(node, _)| *node != ended.0);
        Some(ended)
    }
}

impl Drop for DevNodes {
    fn drop(&mut self) {
        for (_, child) in &self.0 {
            // The signal fails only if the node has already exited.
            let _ = kill_process(Pid::from_child(child), Signal::TERM);
        }
        self.0.iter_mut().for_each(|(_, child)| drop(child.wait()));
    }
}

pub(super) fn run(args: &DevArgs) -> Result<(), CliError> {
    let (signals, begun) = (Signals::register()?, Instant::now());
    args.check()?;
    let registries = args.registries()?;
    let security = args.secure.then(|| args.write_credentials()).transpose()?;
    let security = security.as_ref();
    let mut nodes = DevNodes(Vec::new());
    for node in 1..=args.nodes {
        let child = args
            .spawn(node, security, registries.get(usize::from(node - 1)))
            .map_err(|error| CliError::io(args.data.display(), &error))?;
        nodes.0.push((node, child));
    }
    let (mut is_ready, mut is_slow) = (false, false);
    while !signals.asked_to_end() {
        match nodes.reap() {
            Some((node, status)) if !is_ready || nodes.0.is_empty() => {
                let log = last_lines(&args.path(node, ".log"));
                bail!("node {node} ended ({status}):\n{log}");
            }
            Some((node, status)) => eprintln!(
                "node {node} ended ({status}); start it again with `millstream serve --config {}`",
                args.path(node, ".properties").display()
            ),
            None if is_ready => {}
            // After `SLOW_START`, require only the brokers and not a full set of voters: a voter
            // that the user has removed never rejoins.
            None if args.is_ready(!is_slow, security).unwrap_or(false) => {
                is_ready = true;
                print(args.greeting(&nodes, &registries, begun.elapsed()))?;
            }
            None if !is_slow && begun.elapsed() > SLOW_START => {
                is_slow = true;
                eprintln!("still starting; the logs are in {}", args.data.display());
            }
            None => {}
        }
        thread::sleep(PAUSE);
    }
    drop(nodes);
    print(format!("Stopped. The data stays in {}.\n", args.data.display()))
}

fn last_lines(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
}

impl DevArgs {
    fn path(&self, node: u16, extension: &str) -> PathBuf {
        self.data.join(format!("node-{node}{extension}"))
    }

    fn address(&self, node: u16, port: DevPort) -> String {
        format!("{}:{}", Ipv4Addr::LOCALHOST, self.port + PORT_STEP * (node - 1) + port as u16)
    }

    fn addresses(&self, port: DevPort) -> Vec<String> {
        (1..=self.nodes).map(|node| self.address(node, port)).collect()
    }

    fn voters(&self) -> usize {
        VOTERS_MAX.min(self.nodes.into())
    }

    fn check(&self) -> Result<(), CliError> {
        if self.path(self.nodes + 1, "").exists() {
            bail!(
                "{} has the data of more than {}: raise --nodes, or choose another directory with --data",
                self.data.display(),
                units::count(self.nodes.into(), "node")
            );
        }
        // Check that the ports are free: another broker there would pass for one of our nodes.
        let ports = [DevPort::Clients, DevPort::Controller].into_iter();
        let ports = ports.chain(self.secure.then_some(DevPort::Internal));
        for address in ports.flat_map(|it| self.addresses(it)) {
            TcpListener::bind(&address).map_err(|error| {
                failure!("cannot listen on {address}: {error}; choose other ports with --port")
            })?;
        }
        Ok(())
    }

    /// The address of each node's schema registry; none if `--set` turns it off. An address in
    /// `--set` is the first node's. Without one, a busy port is replaced by a free one.
    fn registries(&self) -> Result<Vec<String>, CliError> {
        let given = self.set.iter().rfind(|(name, _)| name == REGISTRY_SETTING);
        let invalid = || failure!("--set {REGISTRY_SETTING}: expected HOST:PORT of the first node");
        let (host, first) = match given.map(|(_, value)| value.trim()) {
            Some("") => return Ok(Vec::new()),
            Some(address) => {
                let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
                let host = if host.is_empty() { "0.0.0.0" } else { host };
                (host, port.parse::<u16>().map_err(|_| invalid())?)
            }
            None if self.port == DEFAULT_PORT => ("127.0.0.1", REGISTRY_PORT),
            None => ("127.0.0.1", self.port + REGISTRY_OFFSET),
        };
        // The probes stay open until all ports are chosen, so that no two nodes get the same one.
        let (mut probes, mut addresses) = (Vec::new(), Vec::new());
        for index in 0..self.nodes {
            let step = if first == 0 { 0 } else { PORT_STEP * index };
            let wanted = format!("{host}:{}", first.checked_add(step).ok_or_else(invalid)?);
            let failed = |error| failure!("the schema registry cannot listen on {wanted}: {error}");
            let probe = match TcpListener::bind(&wanted) {
                Err(error) if given.is_none() => {
                    eprintln!(
                        "{wanted}: {error}: the schema registry of node {} takes another port; \
                         `--set {REGISTRY_SETTING}=` turns it off",
                        index + 1
                    );
                    TcpListener::bind((host, 0))
                }
                bound => bound,
            };
            let probe = probe.map_err(failed)?;
            addresses.push(format!("{host}:{}", probe.local_addr().map_err(failed)?.port()));
            probes.push(probe);
        }
        Ok(addresses)
    }

    /// Writes the nodes' key store and the clients' properties.
    fn write_credentials(&self) -> Result<DevSecurity, CliError> {
        fs::create_dir_all(&self.data)
            .map_err(|error| CliError::io(self.data.display(), &error))?;
        let directory = match &self.secure_dir {
            Some(path) => SecureDirectory::open(path)?,
            None => SecureDirectory::open_or_create(&self.data.join("secure"))?,
        };
        let [clients, admin_ports] =
            [DevPort::Clients, DevPort::Admin].map(|it| self.addresses(it));
        for (name, text) in [
            (KEY_STORE, directory.issue_node("localhost", CERTIFICATE_DAYS)?),
            (ADMIN_PROPERTIES, directory.admin_profile(&clients, &admin_ports)),
            (CLIENT_PROPERTIES, directory.user_properties(&clients)),
        ] {
            secure::replace_secret(&self.data.join(name), &text)?;
        }
        Ok(DevSecurity { connector: Arc::new(directory.admin_connector()?), directory })
    }

    fn properties(
        &self,
        node: u16,
        security: Option<&DevSecurity>,
        registry: Option<&String>,
    ) -> io::Result<String> {
        let (voters, mut roles) = (self.voters(), "broker");
        let [clients, internal] =
            [DevPort::Clients, DevPort::Internal].map(|it| self.address(node, it));
        let mut listeners = match security {
            Some(_) => format!("{CLIENTS}://{clients},{INTERNAL}://{internal}"),
            None => format!("PLAINTEXT://{clients}"),
        };
        if usize::from(node) <= voters {
            roles = "broker,controller";
            listeners += &format!(",CONTROLLER://{}", self.address(node, DevPort::Controller));
        }
        let controllers = self.addresses(DevPort::Controller)[..voters].join(",");
        let mut lines = vec![
            "# Written by `millstream cluster dev` at each start.".to_owned(),
            format!("node.id={node}"),
            format!("process.roles={roles}"),
            format!("listeners={listeners}"),
            format!("controller.quorum.bootstrap.servers={controllers}"),
            format!("log.dirs={}", std::path::absolute(self.path(node, ""))?.display()),
            format!("admin.listen={}", self.address(node, DevPort::Admin)),
            format!("default.replication.factor={voters}"),
            format!("min.insync.replicas={}", voters.div_ceil(2)),
            "cores=1".to_owned(),
            format!("memory.bytes={}", 256 << 20),
        ];
        if let Some(DevSecurity { directory, .. }) = security {
            let key_store = std::path::absolute(self.data.join(KEY_STORE))?;
            let audit_log = std::path::absolute(self.path(node, ".audit.log"))?;
            let (trust_store, password) = (directory.trust_store(), &directory.admin_password);
            lines.extend(secure::node_security(&key_store, &trust_store, &audit_log, password));
        }
        lines.extend(registry.map(|address| format!("{REGISTRY_SETTING}={address}")));
        let shared = self.set.iter().filter(|(name, _)| name != REGISTRY_SETTING);
        lines.extend(shared.map(|(name, value)| format!("{name}={value}")));
        Ok(secure::properties_text(&lines))
    }

    fn spawn(
        &self,
        node: u16,
        security: Option<&DevSecurity>,
        registry: Option<&String>,
    ) -> io::Result<Child> {
        fs::create_dir_all(&self.data)?;
        let file = self.path(node, ".properties");
        let text = self.properties(node, security, registry)?;
        match security {
            Some(_) => secure::replace_secret(&file, &text).map_err(io::Error::other)?,
            None => fs::write(&file, text)?,
        }
        let log = File::options().create(true).append(true).open(self.path(node, ".log"))?;
        let mut command = Command::new(env::current_exe()?);
        command.args(["serve", "--strict", "--stop-with-parent", "--config"]).arg(file);
        // Give the node its own process group, so that Ctrl-C reaches only this process, which then
        // stops the node with SIGTERM.
        command.process_group(0).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()
    }

    /// Returns true if every node sees all brokers. If `awaits_voters` is set, all controllers must
    /// also have become voters.
    fn is_ready(
        &self,
        awaits_voters: bool,
        security: Option<&DevSecurity>,
    ) -> Result<bool, ClientError> {
        for address in self.addresses(DevPort::Clients) {
            let mut cluster = match security {
                Some(security) => Cluster::secured(&address, Arc::clone(&security.connector))?,
                None => Cluster::new(&address)?,
            };
            cluster.set_timeout(PROBE_TIMEOUT);
            if cluster.brokers()?.len() < self.nodes.into() {
                return Ok(false);
            }
            if awaits_voters && quorum::describe(&mut cluster)?.voters.len() < self.voters() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn greeting(&self, nodes: &DevNodes, registries: &[String], took: Duration) -> String {
        let mut table = Table::new(&["NODE", "CLIENTS", "ADMIN PORT", "PROCESS", "LOG"]);
        for (node, child) in &nodes.0 {
            let [clients, admin] =
                [DevPort::Clients, DevPort::Admin].map(|it| self.address(*node, it));
            let log = self.path(*node, ".log").display().to_string();
            table.row(vec![node.to_string(), clients, admin, child.id().to_string(), log]);
        }
        let (export, top) = if self.secure {
            let profile = self.data.join(ADMIN_PROPERTIES);
            let profile = secure::quoted(&std::path::absolute(&profile).unwrap_or(profile));
            let clients = self.data.join(CLIENT_PROPERTIES);
            let users = format!(
                "  millstream users create alice       who connects with {}",
                clients.display()
            );
            (format!("MILLSTREAM_COMMAND_CONFIG={profile}"), format!("  millstream top\n{users}"))
        } else {
            let [clients, admin] =
                [DevPort::Clients, DevPort::Admin].map(|it| self.addresses(it).join(","));
            (format!("MILLSTREAM_BOOTSTRAP={clients}"), format!("  millstream top --admin {admin}"))
        };
        let first = self.address(1, DevPort::Admin);
        let mut console = match self.secure {
            true => {
                format!("The console is at https://{first}/; {ADMIN_PROPERTIES} has the login.")
            }
            false => format!("The console is at http://{first}/"),
        };
        if !registries.is_empty() {
            let scheme = if self.secure { "https" } else { "http" };
            let urls = Vec::from_iter(registries.iter().map(|it| format!("{scheme}://{it}")));
            console += &format!("\nThe schema registry is at {}", urls.join(","));
        }
        let lines = [
            format!(
                "Millstream {}, a cluster of {}: started in {} ms",
                env!("CARGO_PKG_VERSION"),
                units::count(self.nodes.into(), "node"),
                took.as_millis()
            ),
            table.render(2) + &console,
            "Try next, in another terminal:".to_owned(),
            format!("  export {export}"),
            "  millstream cluster status --watch".to_owned(),
            "  millstream verify --duration 30     and kill a node meanwhile".to_owned(),
            top,
            "Ctrl-C or SIGTERM stops it.\n".to_owned(),
        ];
        lines.join("\n")
    }
}
