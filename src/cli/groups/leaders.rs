//! The figures of share partitions that Kafka's protocol lacks. Only a partition's leader has them,
//! and a Millstream broker shows them on its admin port.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use crate::cli::admin_port::AdminAccess;
use crate::cli::{Bootstrap, CliError};
use crate::client::configs::{self, Resource};
use crate::client::{Cluster, host_of};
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

/// Looks up a node's admin port in its settings. Kafka has no such setting.
fn admin_address(cluster: &mut Cluster, node: i32) -> Option<String> {
    let broker = cluster.brokers().ok()?.get(&node)?.clone();
    let settings = configs::describe(cluster, &Resource::Broker(node)).ok()?;
    let listen = settings.into_iter().find(|it| it.name == "admin.listen")?.value?;
    reachable_at(listen.parse().ok()?, host_of(&broker))
}

/// Returns the address by which a client reaches a port that listens at `listen` on `host`.
fn reachable_at(listen: SocketAddr, host: &str) -> Option<String> {
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    match (listen.ip(), listen.port()) {
        (_, 0) => None,
        (ip, _) if ip.is_loopback() && !is_local => None,
        (ip, _) if !ip.is_unspecified() => Some(listen.to_string()),
        (_, port) if host.contains(':') => Some(format!("[{host}]:{port}")),
        (_, port) => Some(format!("{host}:{port}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loopback_port_of_another_machine_is_not_asked() {
        let at = |listen: &str, host| reachable_at(listen.parse().unwrap(), host);
        assert_eq!(at("127.0.0.1:9644", "node1"), None);
        assert_eq!(at("127.0.0.1:9644", "localhost").unwrap(), "127.0.0.1:9644");
        assert_eq!(at("0.0.0.0:9644", "node1").unwrap(), "node1:9644");
    }
}
