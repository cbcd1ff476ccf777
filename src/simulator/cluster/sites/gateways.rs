//! Joins the networks of the sites. A connection to another site consists of one connection in each
//! network, and the gateways pass its packets on unchanged.

use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeMap;

use crate::cluster::ClusterWorld;
use crate::cluster::network::{SimPacket, SocketId, SocketUser};

/// The gateway's number among the hosts of each network.
pub(in crate::cluster) const GATEWAY: usize = 62;

pub(in crate::cluster) fn public_address(site: usize, node: usize) -> SocketAddr {
    ([172, 16, site as u8, node as u8], 0).into()
}

/// The inverse of [`public_address`].
pub(in crate::cluster) fn public_node_at(address: SocketAddr) -> Option<(usize, usize)> {
    let IpAddr::V4(ip) = address.ip() else { return None };
    let [172, 16, site, node] = ip.octets() else { return None };
    Some((site.into(), node.into()))
}

#[derive(Debug, Default)]
pub(super) struct SiteGateways {
    /// For each gateway's socket, the other gateway's. Both come with their sites.
    twins: BTreeMap<(usize, SocketId), (usize, SocketId)>,
}

impl SiteGateways {
    pub(super) fn pass_on(&mut self, sites: &mut [ClusterWorld<'_>], from: usize) {
        for (socket, packet) in std::mem::take(&mut sites[from].network.leaving) {
            match (packet, self.twins.get(&(from, socket)).copied()) {
                (SimPacket::Connect, _) => self.connect(sites, from, socket),
                (packet, Some((to, twin))) => {
                    // The story needs a request to describe its response.
                    let mut requests =
                        std::mem::take(&mut sites[from].network.sockets[socket ^ 1].requests);
                    sites[to].network.sockets[twin].requests.append(&mut requests);
                    sites[to].transmit(twin, packet);
                }
                (SimPacket::Bytes(_), None) => sites[from].transmit(socket, SimPacket::Close),
                (_, None) => {}
            }
        }
    }

    fn connect(&mut self, sites: &mut [ClusterWorld<'_>], from: usize, socket: SocketId) {
        let address = sites[from].network.sockets[socket].dialed.expect("a node has dialed");
        let (to, node) = public_node_at(address).expect("it has led to the gateway");
        let twin = sites[to].connect((GATEWAY, SocketUser::Gateway), node, address.port());
        self.twins.extend([((from, socket), (to, twin)), ((to, twin), (from, socket))]);
    }

    /// Closes all connections to and from a site.
    pub(super) fn disconnect(&mut self, sites: &mut [ClusterWorld<'_>], gone: usize) {
        for ((site, socket), _) in
            self.twins.extract_if(.., |one, other| one.0 == gone || other.0 == gone)
        {
            sites[site].transmit(socket, SimPacket::Close);
        }
    }
}
