//! The records that change a metadata image. The journal and the metadata log each have their own
//! encoding of them: `journal.rs` and `kafka/`.

use std::collections::BTreeMap;

use super::kafka::CarriedRecord;
use super::node::{Broker, ControllerNode};
use super::quota::{QuotaEntity, QuotaValue};
use crate::config::Endpoint;
use crate::types::{LeaderEpoch, NodeId, PartitionIndex, ProducerId, Uuid};

/// One change to the metadata.
#[derive(Clone, PartialEq, Eq)]
pub enum MetadataRecord {
    /// Creates a topic. Separate records add its partitions.
    Topic {
        id: Uuid,
        name: String,
    },
    /// Adds a partition or replaces its state.
    Partition {
        topic: Uuid,
        partition: PartitionIndex,
        state: PartitionState,
    },
    TopicRemoval {
        id: Uuid,
    },
    /// Sets a resource's setting, or removes it if `value` is `None`.
    Setting {
        /// Kafka's resource type code.
        resource_type: i8,
        /// The resource's name.
        resource: String,
        name: String,
        value: Option<String>,
    },
    /// Allocates all producer ids below `next`.
    ProducerIds {
        next: ProducerId,
    },
    Broker(Broker),
    /// Bumps the leader epoch of every partition that `leader` leads.
    LeaderEpochs {
        leader: NodeId,
    },
    /// Sets an entity's quota, or removes it if `value` is `None`.
    Quota {
        entity: QuotaEntity,
        name: String,
        value: Option<QuotaValue>,
    },
    /// Sets a feature's level.
    Feature {
        name: String,
        /// 0 disables the feature.
        level: i16,
    },
    /// The broker has joined a cluster.
    Joined,
    BrokerRemoval {
        id: NodeId,
    },
    /// Replaces all registered controllers. This record is applied in memory only, and is never
    /// written to disk.
    Controllers(BTreeMap<NodeId, ControllerNode>),
    /// Stores or removes a record of a kind that keeps Kafka's encoding, such as an ACL.
    Carried(CarriedRecord),
}

impl MetadataRecord {
    /// Upper bound of the record's encoded size in a journal entry.
    pub fn bytes_max(&self) -> usize {
        // Overhead of tables, ids and numbers, and of string lengths and terminators.
        const FIXED: usize = 192;
        const QUOTA_PART: usize = 64;
        const DIRECTORY: usize = 64;
        const ENDPOINT: usize = 64;
        FIXED
            + match self {
                Self::Topic { name, .. } | Self::Feature { name, .. } => name.len(),
                Self::Partition { state, .. } => {
                    let PartitionState { replicas, in_sync_replicas, .. } = state;
                    size_of_val(&**replicas) + size_of_val(&**in_sync_replicas)
                }
                Self::Setting { resource, name, value, .. } => {
                    resource.len() + name.len() + value.as_ref().map_or(0, String::len)
                }
                Self::Broker(Broker { endpoints, rack, log_directories, .. }) => {
                    let paths = log_directories.iter().map(|it| DIRECTORY + it.path.len());
                    // Count each host twice, since the first one is also written to a separate
                    // field.
                    let hosts = endpoints
                        .iter()
                        .map(|Endpoint { name, host, .. }| ENDPOINT + name.len() + 2 * host.len());
                    let rack = rack.as_ref().map_or(0, String::len);
                    hosts.sum::<usize>() + rack + paths.sum::<usize>()
                }
                Self::Quota { entity, name, .. } => {
                    let parts = entity.iter().map(|(kind, name)| {
                        QUOTA_PART + kind.len() + name.as_ref().map_or(0, String::len)
                    });
                    name.len() + parts.sum::<usize>()
                }
                Self::Carried(record) => record.bytes().len(),
                Self::TopicRemoval { .. }
                | Self::ProducerIds { .. }
                | Self::Joined
                | Self::BrokerRemoval { .. }
                | Self::Controllers(_)
                | Self::LeaderEpochs { .. } => 0,
            }
    }

    pub fn setting(resource_type: i8, of: &str, name: &str, value: Option<&str>) -> Self {
        let (resource, name, value) = (of.to_owned(), name.to_owned(), value.map(str::to_owned));
        Self::Setting { resource_type, resource, name, value }
    }
}

pub const NO_LEADER: NodeId = NodeId::new(-1);

/// The metadata of one partition. The journal stores only the fields from `replicas` through
/// `move_epoch`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionState {
    /// The brokers that have a replica, the preferred leader first.
    pub replicas: Vec<NodeId>,
    pub in_sync_replicas: Vec<NodeId>,
    /// The leader; -1 when there is none.
    pub leader: NodeId,
    /// Raised at each change of leader.
    pub leader_epoch: LeaderEpoch,
    /// Raised at every change of the partition's state (KIP-497).
    pub partition_epoch: i32,
    /// The id of the log directory that holds this node's replica. Zero if the node has no replica,
    /// and always zero in an image built from the cluster's metadata log.
    pub log_directory: Uuid,
    /// The log directory that this node's replica is being moved to.
    pub next_log_directory: Option<Uuid>,
    /// Raised whenever this node drops its replica, so that data left from the dropped replica is
    /// not mistaken for a later replica's.
    pub replica_generation: u32,
    /// Raised whenever a move between this node's log directories begins or ends.
    pub move_epoch: i32,
    /// The replicas that the current reassignment adds. They are also in `replicas`.
    pub adding_replicas: Vec<NodeId>,
    /// The replicas that the current reassignment removes when it completes.
    pub removing_replicas: Vec<NodeId>,
    /// Replicas that are not in sync but have every committed record (KIP-966).
    pub eligible_leaders: Vec<NodeId>,
    /// The replica that leads or led last, and then the [witnesses](Self::witnesses). Empty while
    /// the partition has a leader and no witness.
    pub last_known_eligible: Vec<NodeId>,
    /// The leader was elected uncleanly and has not reported its recovery yet (KIP-704).
    pub is_recovering: bool,
    /// The log directory of each replica, as its broker has reported it (KIP-858).
    pub directories: Vec<Uuid>,
    /// Empty while each in-sync or eligible replica has all committed records on its disk. Otherwise
    /// the disk quorum is *open*: they have them in memory, and each record is on the disks of a
    /// majority of these members. Those that were in sync last come first. A member that has lost
    /// its disk is replaced by [`NO_LEADER`].
    pub disk_quorum: Vec<NodeId>,
}

impl PartitionState {
    /// The replicas that have not been in sync since a leader was elected that may lack committed
    /// records. They cut none to follow it. An unclean election ends that.
    pub fn witnesses(&self) -> &[NodeId] {
        self.last_known_eligible.get(1..).unwrap_or_default()
    }

    /// Makes witnesses of all replicas but the last leader, so that the next election compares logs.
    /// Call only for a partition without a leader.
    pub fn doubt_all_replicas(&mut self) {
        let Some(&last) = self.last_known_eligible.first() else { return };
        self.last_known_eligible.truncate(1);
        self.last_known_eligible.extend(self.replicas.iter().filter(|it| **it != last));
    }

    pub fn has_open_disk_quorum(&self) -> bool {
        !self.disk_quorum.is_empty()
    }

    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// The directory of a broker's replica according to the controller; zero if unknown.
    pub fn directory_of(&self, broker: NodeId) -> Uuid {
        let mut pairs = self.replicas.iter().zip(&self.directories);
        pairs.find(|(replica, _)| **replica == broker).map_or(Uuid::ZERO, |(_, id)| *id)
    }
}

/// The position of an image. A broker's local image counts the runs of the node and the entries of
/// its journal. The cluster image has the quorum's epoch and an offset of the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct LogIndex {
    pub term: u64,
    /// The first journal entry has index 1.
    pub index: u64,
}

/// What a leader's proposal does to the [disk quorum](PartitionState::disk_quorum).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DiskQuorumChange {
    /// Each proposed in-sync replica has all committed records on its disk.
    #[default]
    Close,
    Keep,
    /// The proposed in-sync replicas become the members. A majority have them on their disks.
    Open,
}

impl DiskQuorumChange {
    /// The inverse of `as i8`.
    pub fn from_code(code: i8) -> Option<Self> {
        [Self::Close, Self::Keep, Self::Open].into_iter().find(|it| *it as i8 == code)
    }

    pub fn applied(self, members: &[NodeId], in_sync: &[NodeId]) -> Vec<NodeId> {
        match self {
            Self::Close => Vec::new(),
            Self::Keep => members.to_vec(),
            Self::Open => in_sync.to_vec(),
        }
    }
}
