//! A shard's knowledge of itself, its broker and its cluster.

use std::sync::Arc;

use super::Topics;
use crate::balance::Placement;
use crate::config::{BrokerSettings, Endpoint};
use crate::metadata::Image;
use crate::peers::ServedVersions;
use crate::record::SubjectIndex;
use crate::replication::Successors;
use crate::tier::BrokerPlace;
use crate::types::{Address, Instant, NodeId, Offset, ShardId};

/// This broker's node id, endpoints and rack.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Identity {
    pub node: NodeId,
    /// The advertised endpoint of each listener.
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<String>,
    /// The endpoints at which other nodes reach this node's controller.
    pub controller_endpoints: Vec<Endpoint>,
    /// The address at which this process reaches its own controller listener.
    pub own_controller: Option<Address>,
    /// `None` in a node that is only a controller, and in the broker that a restore runs: its
    /// directory belongs to the place of its first real start.
    pub place: Option<BrokerPlace>,
}

/// Cluster state that is not part of the metadata image. The first shard reports it to all shards.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterView {
    /// False for a standalone broker.
    pub is_member: bool,
    /// The active controller.
    pub controller: Option<(NodeId, Address)>,
    /// The versions of the controller that last answered this node; `None` before that.
    pub controller_versions: Option<ServedVersions>,
    /// After this time the controller may have fenced this broker. `None` for a standalone broker.
    pub session_until: Option<Instant>,
    /// All shards have applied the metadata log up to this offset.
    pub applied: Offset,
    /// The broker has begun its controlled shutdown.
    pub is_leaving: bool,
    /// False while a voter is Kafka or an earlier release, or has not registered.
    pub voters_know_disk_quorums: bool,
}

impl ClusterView {
    pub fn new(is_member: bool) -> Self {
        Self { is_member, session_until: is_member.then_some(Instant::new(0)), ..Self::default() }
    }
}

/// The state that all hosts and handlers read. Only the shard changes it, so it is constant while
/// one of them runs.
#[derive(Debug)]
pub struct ShardView {
    pub shard: ShardId,
    pub shards: u16,
    pub placement: Placement,
    pub identity: Identity,
    pub settings: Arc<BrokerSettings>,
    /// The image that this shard has applied last.
    pub image: Arc<Image>,
    pub cluster: ClusterView,
    /// The topics with their settings resolved.
    pub topics: Topics,
    /// Leaders that are newer than `image`.
    pub successors: Successors,
    /// The schema ids that this node's registry has published last.
    pub subjects: SubjectIndex,
    /// Set once the shard accepts connections. It stays set during the shutdown.
    pub serving: bool,
    pub stopping: bool,
}

impl ShardView {
    /// Returns the address of a broker's `inter.broker.listener.name` listener. If the broker has
    /// none, returns the address of its first listener; the handshake there redirects to the right
    /// listener.
    pub(crate) fn broker_address(&self, node: NodeId) -> Option<Address> {
        let listener = &self.settings.cluster.as_ref()?.inter_broker_listener;
        let broker = self.image.brokers.get(&node)?;
        let endpoint = broker.endpoint(listener).or(broker.endpoints.first())?;
        Some(Address { host: endpoint.host.clone(), port: endpoint.port })
    }

    #[inline]
    pub(crate) fn is_running(&self) -> bool {
        self.serving && !self.stopping
    }

    /// See [`Shard::is_kept_for_brokers`](crate::shard::Shard::is_kept_for_brokers).
    pub(crate) fn is_kept_for_brokers(&self, listener: &str) -> bool {
        self.settings.cluster.as_ref().is_some_and(|it| it.inter_broker_listener == listener)
            && self.settings.listeners.len() > 1
            && self.image.brokers.len() > 1
    }
}
