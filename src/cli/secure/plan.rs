//! The nodes that `secure init` has set up. The plan is kept for `add-node`, `issue` and `renew`.

use core::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::directory::{self, AUTHORITY_CERTIFICATE, replace_secret};
use super::settings::{CLIENTS, INTERNAL, node_security, properties_text};
use crate::cli::CliError;
use crate::cli::serve::PORT_STEP;
use crate::config::Secret;
use crate::security::rustls::pki_types::ServerName;

const PLAN: &str = "cluster.json";
pub(super) const NODE_KEY_STORE: &str = "node.pem";
pub(super) const NODE_SETTINGS: &str = "server.properties";
const USUAL_PORT: u16 = 9092;
const USUAL_ADMIN_PORT: u16 = 9644;
/// A node uses its port for clients and the next three.
const PORTS_PER_NODE: u16 = 4;
const VOTERS_MAX: usize = 3;
/// The data directory of the packages' systemd unit.
const INSTALLED_DATA: &str = "/var/lib/millstream";
const SERVICE_HOME: &str = "/etc/millstream";
const SERVICE_AUDIT_LOG: &str = "/var/log/millstream/audit.log";

/// The discriminant is the offset from a node's port for clients.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NodePort {
    Clients,
    Controller,
    Internal,
    Admin,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PlannedNode {
    pub(super) id: usize,
    pub(super) host: String,
    port: u16,
}

impl PlannedNode {
    fn port(&self, kind: NodePort) -> u16 {
        match kind {
            NodePort::Admin if self.port == USUAL_PORT => USUAL_ADMIN_PORT,
            _ => self.port.saturating_add(kind as u16),
        }
    }

    fn address(&self, kind: NodePort) -> String {
        join(&self.host, self.port(kind))
    }

    pub(super) fn is_local(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
    }

    /// A name may resolve to another address on its own machine, so a node listens on all.
    fn bound_address(&self, kind: NodePort) -> String {
        let host = match self.host.as_str() {
            "localhost" => "127.0.0.1",
            host if self.is_local() => host,
            host if host.contains(':') => "::",
            _ => "0.0.0.0",
        };
        join(host, self.port(kind))
    }

    pub(super) fn directory(&self, parent: &Path) -> PathBuf {
        parent.join(format!("node-{}", self.id))
    }
}

fn join(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Parses `HOST`, `HOST:PORT` and `[IPV6]:PORT`.
fn split(text: &str) -> Option<(String, Option<u16>)> {
    let is_bare = text.ends_with(']') || text.parse::<Ipv6Addr>().is_ok();
    let (host, port) = match text.rsplit_once(':').filter(|_| !is_bare) {
        Some((host, port)) => (host, Some(port.parse().ok()?)),
        None => (text, None),
    };
    let host = host.trim_start_matches('[').trim_end_matches([']', '.']).to_lowercase();
    let is_wildcard = host.parse().is_ok_and(|it: IpAddr| it.is_unspecified());
    let has_room = port.is_none_or(|port| (1..=u16::MAX - PORTS_PER_NODE).contains(&port));
    (ServerName::try_from(host.as_str()).is_ok() && !is_wildcard && has_room)
        .then_some((host, port))
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct ClusterPlan {
    pub(super) nodes: Vec<PlannedNode>,
    /// The first nodes are controllers too.
    pub(super) voters: usize,
    /// The parent of each node's directory on its host; `None` for the place where it was written.
    pub(super) install_dir: Option<PathBuf>,
    /// The nodes use the paths of the packages' service, which are the same on each host.
    #[serde(default)]
    pub(super) service: bool,
    pub(super) data: Option<PathBuf>,
    /// Further lines for all nodes. They may contain secrets.
    pub(super) settings: Vec<String>,
}

impl ClusterPlan {
    pub(super) fn read(root: &Path) -> Result<Self, CliError> {
        serde_json::from_str(&directory::read(root, PLAN)?)
            .map_err(|error| failure!("{} is damaged: {error}", root.join(PLAN).display()))
    }

    pub(super) fn write(&self, root: &Path) -> Result<(), CliError> {
        let text =
            serde_json::to_string_pretty(self).map_err(|error| failure!("{PLAN}: {error}"))?;
        replace_secret(&root.join(PLAN), &text)
    }

    /// Adds a node for each `HOST[:PORT]`. The first call chooses the controllers.
    pub(super) fn add(&mut self, hosts: &[String]) -> Result<(), CliError> {
        for text in hosts {
            let (host, chosen) = split(text.trim()).ok_or_else(|| {
                failure!(
                    "{text:?} is not HOST or HOST:PORT, with the name or address by which clients \
                     and other nodes reach the node"
                )
            })?;
            if self.service && self.nodes.iter().any(|node| node.host == host) {
                bail!("{host} already has a node, and the service runs only one on each host");
            }
            let is_free = |port: &u16| {
                let neighbours = self.nodes.iter().filter(|node| node.host == host);
                neighbours.into_iter().all(|node| node.port.abs_diff(*port) >= PORTS_PER_NODE)
            };
            let port = match chosen {
                Some(port) => Some(port).filter(is_free),
                None => (USUAL_PORT..60_000).step_by(PORT_STEP.into()).find(is_free),
            };
            let port = port.ok_or_else(|| {
                let problem = "another node has these ports; each needs its own and the next three";
                failure!("{text}: {problem}")
            })?;
            self.nodes.push(PlannedNode { id: self.nodes.len() + 1, host, port });
        }
        if self.voters == 0 {
            self.voters = VOTERS_MAX.min(self.nodes.len());
        }
        Ok(())
    }

    pub(super) fn addresses(&self, kind: NodePort) -> Vec<String> {
        let has_port = |node: &&PlannedNode| kind != NodePort::Controller || node.id <= self.voters;
        self.nodes.iter().filter(has_port).map(|node| node.address(kind)).collect()
    }

    /// The directory of a node on its host.
    pub(super) fn home(&self, node: &PlannedNode, root: &Path) -> PathBuf {
        if self.service {
            return SERVICE_HOME.into();
        }
        node.directory(self.install_dir.as_deref().unwrap_or(root))
    }

    /// The directory for a node's data and audit log, unless the service runs the node.
    pub(super) fn data(&self, node: &PlannedNode, root: &Path) -> PathBuf {
        let installed = self.install_dir.as_ref().map(|_| PathBuf::from(INSTALLED_DATA));
        self.data.clone().or(installed).unwrap_or_else(|| self.home(node, root))
    }

    /// A node's log directory and audit log.
    fn written_paths(&self, node: &PlannedNode, root: &Path) -> (PathBuf, PathBuf) {
        if self.service {
            return (INSTALLED_DATA.into(), SERVICE_AUDIT_LOG.into());
        }
        let (id, data) = (node.id, self.data(node, root));
        (data.join(format!("data-{id}")), data.join(format!("audit-{id}.log")))
    }

    pub(super) fn properties(&self, node: &PlannedNode, root: &Path, password: &Secret) -> String {
        let (id, home) = (node.id, self.home(node, root));
        let (log_directory, audit_log) = self.written_paths(node, root);
        let is_voter = id <= self.voters;
        let mut named = vec![(CLIENTS, NodePort::Clients), (INTERNAL, NodePort::Internal)];
        named.extend(is_voter.then_some(("CONTROLLER", NodePort::Controller)));
        let listeners = |address: fn(&PlannedNode, NodePort) -> String| {
            let all = named.iter().map(|(name, kind)| format!("{name}://{}", address(node, *kind)));
            all.collect::<Vec<_>>().join(",")
        };
        let controllers = self.addresses(NodePort::Controller).join(",");
        let mut lines = vec![
            "# Written by `millstream secure`. This file has the admin's password.".to_owned(),
            format!("node.id={id}"),
            format!("process.roles={}", if is_voter { "broker,controller" } else { "broker" }),
            format!("listeners={}", listeners(PlannedNode::bound_address)),
            format!("advertised.listeners={}", listeners(PlannedNode::address)),
            format!("controller.quorum.bootstrap.servers={controllers}"),
            format!("log.dirs={}", log_directory.display()),
            format!("admin.listen={}", node.bound_address(NodePort::Admin)),
            format!("default.replication.factor={}", self.voters),
            format!("min.insync.replicas={}", self.voters.div_ceil(2)),
        ];
        let (key_store, trust_store) =
            (home.join(NODE_KEY_STORE), home.join(AUTHORITY_CERTIFICATE));
        lines.extend(node_security(&key_store, &trust_store, &audit_log, password));
        if !self.settings.is_empty() {
            lines.push(String::new());
            lines.extend_from_slice(&self.settings);
        }
        properties_text(&lines)
    }
}
