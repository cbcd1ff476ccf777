//! The addresses, directories and disks of a peer's nodes. They stay the same across a restart.

use std::fs;
use std::path::PathBuf;

use serde::Deserialize;

use crate::Result;
use crate::broker::{Broker, free_address};
use crate::disk::{DiskModel, MemoryDisk};
use crate::turn::Turn;

/// How many nodes and log directories a peer has.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Layout {
    /// The size of the cluster; none for a standalone broker.
    nodes: Option<usize>,
    /// Log directories per node; `None` means one.
    log_dirs: Option<usize>,
}

pub(crate) struct Node {
    pub(crate) id: usize,
    pub(crate) address: String,
    /// The address of its controller listener; none for a standalone broker.
    pub(crate) controller: Option<String>,
    /// Holds all of the node's files.
    pub(crate) directory: PathBuf,
    pub(crate) log_dirs: Vec<String>,
}

impl Node {
    /// The log directory with this number, counted from 1.
    pub(crate) fn log_dir(&self, number: usize) -> Result<&str> {
        let found = number.checked_sub(1).and_then(|index| self.log_dirs.get(index));
        Ok(found.ok_or_else(|| format!("the peer has no log directory {number}"))?)
    }
}

/// The resources of a peer for one turn. Must be dropped after the broker.
pub(crate) struct Site {
    /// The turn's directory, as an absolute path.
    pub(crate) directory: PathBuf,
    pub(crate) nodes: Vec<Node>,
    /// One for each log directory in the order of the nodes, if the workload has a `disk`.
    pub(crate) disks: Vec<MemoryDisk>,
}

impl Site {
    pub(crate) fn new(turn: &Turn, layout: Layout, model: Option<DiskModel>) -> Result<Self> {
        let directory = fs::canonicalize(&turn.directory)?;
        let mut site = Self { directory, nodes: Vec::new(), disks: Vec::new() };
        for id in 1..=layout.nodes.unwrap_or(1) {
            let directory = site.directory.join(format!("node-{id}"));
            let mut log_dirs = Vec::new();
            for number in 1..=layout.log_dirs.unwrap_or(1) {
                let disk = directory.join(format!("disk-{number}"));
                fs::create_dir_all(&disk)?;
                if let Some(model) = model {
                    site.disks.push(MemoryDisk::over(&disk, model, turn.file_system)?);
                }
                log_dirs.push(disk.join("data").display().to_string());
            }
            let controller = layout.nodes.map(|_| free_address());
            site.nodes.push(Node { id, address: free_address(), controller, directory, log_dirs });
        }
        Ok(site)
    }

    /// Applies the limits of the disks. Until then, the preparation runs at full speed.
    pub(crate) fn limit(&self, broker: &Broker) -> Result<()> {
        for disk in &self.disks {
            broker.pids().try_for_each(|pid| disk.device.admit(pid))?;
            disk.apply_limits()?;
        }
        Ok(())
    }
}
