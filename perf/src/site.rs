//! The addresses, directories and disks of a peer's nodes. They stay the same across a restart.

use std::fs;
use std::path::PathBuf;

use serde::Deserialize;

use crate::Result;
use crate::broker::{Broker, free_address};
use crate::file_system::{JournaledFileSystem, LoopMount, isolate_mounts};
use crate::throttle::Throttle;
use crate::turn::Turn;

/// How many nodes and log directories a peer has.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Layout {
    /// The size of the cluster; none for a standalone broker.
    nodes: Option<usize>,
    /// Log directories per node; `None` means one.
    log_dirs: Option<usize>,
    /// If set, each log directory is a loop device of its own that takes writes at this rate.
    pub(crate) disk_bytes_per_second: Option<u64>,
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

/// The resources of a peer for one turn. Must be dropped after the broker.
pub(crate) struct Site {
    /// The turn's directory, as an absolute path.
    pub(crate) directory: PathBuf,
    pub(crate) nodes: Vec<Node>,
    throttle: Option<Throttle>,
    disks: Vec<LoopMount>,
}

impl Site {
    pub(crate) fn new(turn: &Turn, layout: Layout) -> Result<Self> {
        let directory = fs::canonicalize(&turn.directory)?;
        let mut site = Self { directory, nodes: Vec::new(), throttle: None, disks: Vec::new() };
        if let Some(rate) = layout.disk_bytes_per_second {
            isolate_mounts()?;
            site.throttle = Some(Throttle::new(rate)?);
        }
        for id in 1..=layout.nodes.unwrap_or(1) {
            let directory = site.directory.join(format!("node-{id}"));
            let mut log_dirs = Vec::new();
            for number in 1..=layout.log_dirs.unwrap_or(1) {
                let disk = directory.join(format!("disk-{number}"));
                fs::create_dir_all(&disk)?;
                if let Some(throttle) = &site.throttle {
                    let kind = turn.file_system.unwrap_or(JournaledFileSystem::Ext4);
                    site.disks.push(LoopMount::over(&disk, kind)?);
                    throttle.add_device_of(&disk)?;
                }
                log_dirs.push(disk.join("data").display().to_string());
            }
            let controller = layout.nodes.map(|_| free_address());
            site.nodes.push(Node { id, address: free_address(), controller, directory, log_dirs });
        }
        Ok(site)
    }

    /// Subjects the broker to the write limit of the disks, if they have one.
    pub(crate) fn throttle(&self, broker: &Broker) -> Result<()> {
        let Some(throttle) = &self.throttle else { return Ok(()) };
        broker.pids().try_for_each(|pid| throttle.add_process(pid))
    }
}
