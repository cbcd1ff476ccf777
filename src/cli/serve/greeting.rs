//! The broker's startup and shutdown messages, as plain text or, with a JSON log, as log events.

use core::time::Duration;
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::net::SocketAddr;

use super::listeners::{self, Open, OpenListeners};
use super::start::Start;
use crate::cli::output::print;
use crate::cli::units;
use crate::config::{BrokerSettings, ClusterSettings, Durability, LogFormat};
use crate::runtime::{DriverChoice, ThreadPlacement};
use crate::types::ColdSort as _;

const REPLICAS: &str = "default.replication.factor";
const SESSION: &str = "broker.session.timeout.ms";
/// Line of the startup banner shown if a machine check was graded slow.
const SLOWER: &str = "  tuning       `millstream check` says what would make this machine faster";

/// How the broker runs on this machine.
pub(super) struct MachineUse {
    pub(super) driver: DriverChoice,
    pub(super) placement: ThreadPlacement,
    /// Set if a check of the machine was graded slow.
    pub(super) is_slow: bool,
}

/// The bound addresses of the admin port and of the schema registry.
#[derive(Clone, Copy)]
pub(super) struct HttpPorts {
    pub(super) admin: Option<SocketAddr>,
    pub(super) schemas: Option<SocketAddr>,
}

impl HttpPorts {
    fn lines(self, settings: &BrokerSettings) -> String {
        let scheme = if settings.admin_has_tls() { "https" } else { "http" };
        let watched = match self.admin {
            Some(admin) => format!("at {scheme}://{admin} with /metrics, /health and /ready"),
            None => "none".to_owned(),
        };
        let mut lines = format!("  admin port   {watched}");
        if let Some(admin) = self.admin.filter(|_| settings.operation.console.is_enabled) {
            let _ = write!(lines, "\n  console      at {scheme}://{}/", browsable(admin));
        }
        if let Some(schemas) = self.schemas {
            let _ = write!(lines, "\n  schemas      at {scheme}://{}", browsable(schemas));
        }
        lines
    }
}

/// The output style of startup and shutdown messages.
#[derive(Clone, Copy, Debug)]
pub(super) enum Voice {
    /// Plain text for an operator.
    Sentences,
    /// Structured log events, used when the log format is JSON.
    Events,
    /// Only the port for clients, which `millstream restore` reads.
    Port,
}

impl Voice {
    pub(super) fn of(start: &Start) -> Self {
        match start.settings.operation.log_format {
            LogFormat::Text => Self::Sentences,
            LogFormat::Json => Self::Events,
        }
    }

    /// Prints a warning about the settings or the machine.
    pub(super) fn notice(self, notice: &str) {
        match self {
            // Ignore write errors: a closed terminal must not stop the broker.
            Self::Sentences | Self::Port => drop(writeln!(io::stderr(), "{notice}")),
            Self::Events => tracing::warn!("{notice}"),
        }
    }

    /// Announces that the broker is serving.
    pub(super) fn greet(
        self,
        start: &Start,
        all: &OpenListeners,
        ports: HttpPorts,
        machine: &MachineUse,
        took: Duration,
    ) {
        let open = &all.for_clients;
        match self {
            Self::Sentences => greeting(start, all, ports, machine, took),
            Self::Port => open.iter().for_each(|open| say(&format!("{}\n", open.port))),
            Self::Events => tracing::info!(
                version = env!("CARGO_PKG_VERSION"),
                node = start.settings.node_id.get(),
                cores = start.cores,
                driver = machine.driver.kind.name(),
                driver_advice = machine.driver.refusal.as_ref().map(tracing::field::display),
                processors = %machine.placement,
                host = open.first().map(|open| &*open.host),
                port = open.first().map(|open| open.port),
                listeners = open.iter().map(Open::to_string).collect::<Vec<_>>().join(","),
                controller = all.for_controller.first().map(tracing::field::display),
                admin = ports.admin.map(tracing::field::display),
                schemas = ports.schemas.map(tracing::field::display),
                directory = start.directories(),
                took_ms = took.as_millis() as u64,
                "serving"
            ),
        }
    }

    pub(super) fn end(self) {
        match self {
            Self::Sentences => say("Stopped: everything is on disk.\n"),
            Self::Events => tracing::info!("stopped"),
            Self::Port => {}
        }
    }

    /// Announces that the broker was stopped during startup, before it served any client.
    pub(super) fn early_end(self) {
        match self {
            Self::Sentences => {
                say("Stopped before it had started: nothing that was acknowledged is lost.\n");
            }
            Self::Events => tracing::info!("stopped before it had started"),
            Self::Port => {}
        }
    }
}

/// A browser cannot open the wildcard address.
fn browsable(admin: SocketAddr) -> String {
    if admin.ip().is_unspecified() {
        format!("localhost:{}", admin.port())
    } else {
        admin.to_string()
    }
}

fn greeting(
    start: &Start,
    all: &OpenListeners,
    ports: HttpPorts,
    machine: &MachineUse,
    took: Duration,
) {
    let (mut text, open) = (String::new(), &all.for_clients);
    let address = listeners::nearest(open);
    let acknowledged = match start.settings.topic_defaults.durability {
        // The default is the cluster's, which this node may not have reached yet.
        _ if start.settings.cluster.is_some() && !start.settings.is_set("ack.durability") => {
            "on disk before they are acknowledged; `millstream topics describe` says on how many"
        }
        Durability::Quorum if start.settings.cluster.is_some() => {
            "on a majority of their disks before they are acknowledged (ack.durability=quorum)"
        }
        Durability::Quorum => "on disk before they are acknowledged (ack.durability=quorum)",
        Durability::Disk => "on disk before they are acknowledged (ack.durability=disk)",
        Durability::Memory => {
            "in memory when they are acknowledged, on disk milliseconds later (ack.durability=memory)"
        }
    };
    let cores = units::count(start.cores.into(), "core");
    let is_secured = !start.settings.security.listeners.is_empty();
    let bootstrap = match address.as_str() {
        _ if is_secured => " --profile admin".to_owned(),
        "127.0.0.1:9092" => String::new(),
        address => format!(" --bootstrap {address}"),
    };
    let lines = [
        format!(
            "Millstream {}, node {}, on {cores}: started in {} ms",
            env!("CARGO_PKG_VERSION"),
            start.settings.node_id,
            took.as_millis()
        ),
        listeners::lines(open),
        cluster_lines(start, all),
        format!("  data         in {}", start.directories()),
        format!("  durability   writes are {acknowledged}"),
        format!("  driver       {}", machine.driver),
        format!("  processors   {}", machine.placement),
        ports.lines(&start.settings),
        if machine.is_slow { SLOWER.to_owned() } else { String::new() },
    ];
    let hints = [
        "Try next, in another terminal:".to_owned(),
        format!("  echo hello | millstream produce greetings{bootstrap}"),
        format!("  millstream consume greetings{bootstrap}"),
        match is_secured {
            true => "  (without a profile of `millstream secure init`, use --bootstrap and --command-config)".to_owned(),
            false => format!("  kafka-console-producer.sh --bootstrap-server {address} --topic greetings"),
        },
        start
            .settings
            .cluster
            .as_ref()
            .map_or_else(String::new, |_| format!("  millstream cluster status{bootstrap}")),
    ];
    let hints = hints.iter().filter(|_| !open.is_empty());
    for line in lines.iter().chain(hints).filter(|line| !line.is_empty()) {
        let _ = writeln!(text, "{line}");
    }
    say(&(text + "Ctrl-C or SIGTERM stops it.\n"));
}

/// Returns the banner line with the node's roles, which is empty for a standalone broker.
fn cluster_lines(start: &Start, open: &OpenListeners) -> String {
    let Some(cluster) = &start.settings.cluster else { return String::new() };
    let Some(endpoint) = open.identity.controller_endpoints.first() else {
        return "  roles        broker".to_owned();
    };
    let roles = if cluster.is_broker { "broker and controller" } else { "controller" };
    let security = &start.settings.security;
    if !security.listeners.is_empty() || security.authorizer.is_some() {
        // A new node needs this node's security settings, which no option of `serve` gives.
        return format!("  roles        {roles}");
    }
    let mut command =
        format!("millstream serve --node-id N --join {}", listeners::address_of(endpoint));
    command.extend(shared_options(start, cluster, open).iter().map(|it| format!(" {it}")));
    // A controller-only node cannot list the brokers' listener names, so the user must add them.
    let rest = if cluster.is_broker { "" } else { " and the --listener-names of the brokers" };
    format!("  roles        {roles}; add a node with `{command}`{rest}")
}

/// Returns the command-line options for settings that must match on all nodes, to complete the
/// suggested `--join` command.
fn shared_options(start: &Start, cluster: &ClusterSettings, open: &OpenListeners) -> Vec<String> {
    let (settings, inter_broker) = (&start.settings, &cluster.inter_broker_listener);
    let mut names: Vec<&str> = open.identity.endpoints.iter().map(|it| it.name.as_str()).collect();
    // Put the inter-broker listener last: the first name gets the client port from `--listen`.
    names.cold_sort_by_key(|name| *name == inter_broker);
    let mut options = Vec::new();
    if !matches!(names[..], [] | ["PLAINTEXT"]) {
        options.push(format!("--listener-names {}", names.join(",")));
    }
    let controller = &cluster.controller_listener_names[0];
    let replicas = settings.topic_creation.replication_factor;
    let session = cluster.session_timeout.as_millis();
    let has_choice = names.len() != 1 && inter_broker != "PLAINTEXT";
    for (is_needed, name, value) in [
        (has_choice, "inter.broker.listener.name", inter_broker.clone()),
        (controller != "CONTROLLER", "controller.listener.names", controller.clone()),
        (settings.is_set(REPLICAS), REPLICAS, replicas.to_string()),
        (settings.is_set(SESSION), SESSION, session.to_string()),
    ] {
        options.extend(is_needed.then(|| format!("--set {name}={value}")));
    }
    options
}

/// Prints to stdout and ignores errors, so that the broker keeps running if stdout is closed.
fn say(text: &str) {
    drop(print(text));
}
