//! The figures of share partitions that Kafka's protocol lacks. Only a partition's leader has them,
//! and a Millstream broker shows them on its admin port.

use std::collections::BTreeSet;

use crate::cli::admin_port::{AdminAccess, admin_address};
use crate::cli::{Bootstrap, CliError};
use crate::client::Cluster;
use crate::runtime::SharePartitionStatus;

/// Asks each admin port at most once.
#[derive(Debug)]
pub(super) struct Leaders<'a> {
    bootstrap: &'a Bootstrap,
    /// The value of `--admin`.
    admin: Option<&'a str>,
    asked: BTreeSet<i32>,
    figures: Vec<SharePartitionStatus>,
}

impl<'a> Leaders<'a> {
    pub(super) fn new(bootstrap: &'a Bootstrap, admin: Option<&'a str>) -> Self {
        Self { bootstrap, admin, asked: BTreeSet::new(), figures: Vec::new() }
    }

    /// Returns the figures known after asking `node`. The admin ports that the user has named are
    /// asked instead of all nodes, and only their failures are reported.
    pub(super) fn ask(
        &mut self,
        cluster: &mut Cluster,
        node: i32,
    ) -> Result<&[SharePartitionStatus], CliError> {
        let is_first = self.asked.is_empty();
        if !self.asked.insert(node) {
            return Ok(&self.figures);
        }
        let access = AdminAccess::beside(self.bootstrap, self.admin)?;
        let named = access.named_ports();
        for port in named.iter().filter(|_| is_first) {
            match port.status() {
                Ok(status) => self.figures.extend(status.share_partitions),
                Err(error) => eprintln!("millstream: {error}"),
            }
        }
        if named.is_empty()
            && let Some(address) = admin_address(cluster, node)
            && let Ok(status) = access.found_port(&address).status()
        {
            self.figures.extend(status.share_partitions);
        }
        Ok(&self.figures)
    }
}
