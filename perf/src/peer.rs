//! The brokers that are compared, and how each is started.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

use crate::broker::Broker;
use crate::site::{Layout, Node, Site};
use crate::{Result, kafka, nats};

/// A broker program with its settings, as defined in `peers.toml`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Peer {
    program: Program,
    /// A Millstream binary to run instead of this build.
    #[serde(skip)]
    pub(crate) binary: Option<PathBuf>,
    #[serde(default)]
    settings: Vec<String>,
    #[serde(default)]
    cpus: Vec<usize>,
    /// Not for NATS.
    #[serde(default)]
    pub(crate) layout: Layout,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Program {
    Millstream,
    Kafka,
    Nats,
}

/// The directory in which other brokers are installed.
pub(crate) fn cache() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../.cache/perf")
}

impl Peer {
    /// Finds NAME, or NAME@BINARY, in `peers.toml`.
    pub(crate) fn find(text: &str) -> Result<Self> {
        let peers: BTreeMap<String, Self> = crate::read_definitions("peers.toml")?;
        let (name, binary) =
            text.split_once('@').map_or((text, None), |(name, path)| (name, Some(path.into())));
        let known = || peers.keys().cloned().collect::<Vec<_>>().join(", ");
        let peer =
            peers.get(name).ok_or_else(|| format!("no peer {name}: there are {}", known()))?;
        if binary.is_some() && peer.program != Program::Millstream {
            return Err(format!("{text}: only Millstream comes as a binary").into());
        }
        Ok(Self { binary, ..peer.clone() })
    }

    /// Uses `binary` for this peer, if the peer is Millstream and has no binary yet.
    pub(crate) fn or_binary(self, binary: Option<&Path>) -> Self {
        let binary = binary.filter(|_| self.program == Program::Millstream).map(Path::to_owned);
        Self { binary: self.binary.clone().or(binary), ..self }
    }

    /// Starts all nodes on the site's existing data, if any. Does not wait until they are ready.
    pub(crate) fn start(&self, site: &Site, settings: &[String]) -> Result<Broker> {
        let settings = [&self.settings[..], settings].concat();
        let mut nodes = site.nodes.iter().map(|node| -> Result<Broker> {
            let Node { directory, address, .. } = node;
            let command = match self.program {
                Program::Kafka => kafka::serve(site, node, &settings)?,
                Program::Nats => nats::serve(&directory.join("nats"), address, &settings)?,
                Program::Millstream => self.serve(site, node, &settings)?,
            };
            Broker::start(command, address, &self.cpus, &directory.join("log"))
        });
        let mut broker = nodes.next().ok_or("a peer needs at least one node")??;
        for node in nodes {
            broker.add_node(node?);
        }
        Ok(broker)
    }

    /// The command that runs a node of Millstream.
    fn serve(&self, site: &Site, node: &Node, settings: &[String]) -> Result<Command> {
        let this = std::env::current_exe()?;
        let mut command = Command::new(self.binary.as_ref().unwrap_or(&this));
        command.args(["serve", "--listen", &node.address]);
        command.args(["--set", &format!("log.dirs={}", node.log_dirs.join(","))]);
        if let Some(controller) = &node.controller {
            let all: Vec<&str> =
                site.nodes.iter().filter_map(|it| it.controller.as_deref()).collect();
            command.args(["--node-id", &node.id.to_string(), "--controller-listen", controller]);
            command.args(["--join", &all.join(",")]);
        }
        command.args(settings.iter().flat_map(|setting| ["--set", setting]));
        Ok(command)
    }

    pub(crate) fn is_kafka(&self) -> bool {
        self.program == Program::Kafka
    }

    /// NATS needs its own generator, since it does not speak Kafka's protocol.
    pub(crate) fn is_nats(&self) -> bool {
        self.program == Program::Nats
    }

    /// The cores to pin the generator to; empty for all.
    pub(crate) fn cpus_of_generator(&self) -> Result<Vec<usize>> {
        let cores = std::thread::available_parallelism()?.get();
        Ok((0..cores).filter(|cpu| !self.cpus.is_empty() && !self.cpus.contains(cpu)).collect())
    }
}
