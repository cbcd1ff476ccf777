//! `millstream cluster dev`.

use core::time::Duration;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Instant;
use std::{env, io, thread};

use clap::Args;
use rustix::process::{Pid, Signal, kill_process};

use crate::cli::output::print;
use crate::cli::serve::PORT_STEP;
use crate::cli::signals::Signals;
use crate::cli::table::Table;
use crate::cli::{CliError, units};
use crate::client::{ClientError, Cluster, quorum};

const PAUSE: Duration = Duration::from_millis(50);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// If startup takes longer than this, the command prints a notice.
const SLOW_START: Duration = Duration::from_secs(10);
/// Number of nodes that are also controllers. Any further nodes are brokers only.
const VOTERS_MAX: usize = 3;
const LOG_LINES_SHOWN: usize = 5;

/// Run a cluster on this machine, for development and tests
///
/// Each node is a process with one core that listens on 127.0.0.1. Topics get up to three replicas. Kill
/// a node to see a failover. The data is kept for the next run; Ctrl-C stops all nodes.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream cluster dev
  millstream cluster dev --nodes 5 --data /tmp/five --set num.partitions=6")]
pub(super) struct DevArgs {
    /// Number of nodes; the first three are also controllers
    #[arg(long, short, value_name = "N", default_value_t = 3,
        value_parser = clap::value_parser!(u16).range(1..=32))]
    nodes: u16,
    /// The directory for the data, settings and logs of the nodes
    #[arg(long, short, value_name = "DIR", default_value = "millstream-dev")]
    data: PathBuf,
    /// The first node's port for clients; the next two are its controller and admin port. Each further
    /// node adds 100
    #[arg(long, short, value_name = "PORT", default_value_t = 9092,
        value_parser = clap::value_parser!(u16).range(1..=62_000))]
    port: u16,
    /// A setting of all nodes; may be given several times
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = units::setting)]
    set: Vec<(String, String)>,
}

/// The ports of a node. The discriminant is the offset from the node's first port.
#[derive(Clone, Copy)]
enum DevPort {
    Clients,
    Controller,
    Admin,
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
    let mut nodes = DevNodes(Vec::new());
    for node in 1..=args.nodes {
        let child = args.spawn(node).map_err(|error| CliError::io(args.data.display(), &error))?;
        nodes.0.push((node, child));
    }
    let (mut is_ready, mut is_slow) = (false, false);
    while !signals.asked_to_end() {
        match nodes.reap() {
            Some((node, status)) if !is_ready || nodes.0.is_empty() => {
                let log = last_lines(&args.path(node, ".log"));
                return Err(CliError::Message(format!("node {node} ended ({status}):\n{log}")));
            }
            Some((node, status)) => eprintln!(
                "node {node} ended ({status}); start it again with `millstream serve --config {}`",
                args.path(node, ".properties").display()
            ),
            None if is_ready => {}
            // After `SLOW_START`, require only the brokers and not a full set of voters: a voter
            // that the user has removed never rejoins.
            None if args.is_ready(!is_slow).unwrap_or(false) => {
                is_ready = true;
                print(args.greeting(&nodes, begun.elapsed()))?;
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
            return Err(CliError::Message(format!(
                "{} has the data of more than {}: raise --nodes, or choose another directory with --data",
                self.data.display(),
                units::count(self.nodes.into(), "node")
            )));
        }
        // Check that the ports are free: another broker there would pass for one of our nodes.
        for address in [DevPort::Clients, DevPort::Controller].map(|it| self.addresses(it)).concat()
        {
            TcpListener::bind(&address).map_err(|error| {
                CliError::Message(format!(
                    "cannot listen on {address}: {error}; choose other ports with --port"
                ))
            })?;
        }
        Ok(())
    }

    fn properties(&self, node: u16) -> io::Result<String> {
        let (voters, mut roles) = (self.voters(), "broker");
        let mut listeners = format!("PLAINTEXT://{}", self.address(node, DevPort::Clients));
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
        lines.extend(self.set.iter().map(|(name, value)| format!("{name}={value}")));
        Ok(lines.join("\n").replace('\\', "\\\\") + "\n")
    }

    fn spawn(&self, node: u16) -> io::Result<Child> {
        fs::create_dir_all(&self.data)?;
        let file = self.path(node, ".properties");
        fs::write(&file, self.properties(node)?)?;
        let log = File::options().create(true).append(true).open(self.path(node, ".log"))?;
        let mut command = Command::new(env::current_exe()?);
        command.args(["serve", "--strict", "--stop-with-parent", "--config"]).arg(file);
        // Give the node its own process group, so that Ctrl-C reaches only this process, which then
        // stops the node with SIGTERM.
        command.process_group(0).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()
    }

    /// Returns true if every node sees all brokers. If `awaits_voters` is set, all controllers must
    /// also have become voters.
    fn is_ready(&self, awaits_voters: bool) -> Result<bool, ClientError> {
        for address in self.addresses(DevPort::Clients) {
            let mut cluster = Cluster::new(&address)?;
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

    fn greeting(&self, nodes: &DevNodes, took: Duration) -> String {
        let mut table = Table::new(&["NODE", "CLIENTS", "ADMIN PORT", "PROCESS", "LOG"]);
        for (node, child) in &nodes.0 {
            let [clients, admin] =
                [DevPort::Clients, DevPort::Admin].map(|it| self.address(*node, it));
            let log = self.path(*node, ".log").display().to_string();
            table.row(vec![node.to_string(), clients, admin, child.id().to_string(), log]);
        }
        let lines = [
            format!(
                "Millstream {}, a cluster of {}: started in {} ms",
                env!("CARGO_PKG_VERSION"),
                units::count(self.nodes.into(), "node"),
                took.as_millis()
            ),
            table.render(2) + "Try next, in another terminal:",
            format!("  export MILLSTREAM_BOOTSTRAP={}", self.addresses(DevPort::Clients).join(",")),
            "  millstream cluster status --watch".to_owned(),
            "  millstream verify --duration 30     and kill a node meanwhile".to_owned(),
            format!("  millstream top --admin {}", self.addresses(DevPort::Admin).join(",")),
            "Ctrl-C or SIGTERM stops it.\n".to_owned(),
        ];
        lines.join("\n")
    }
}
