//! Requests that wait for others: for partitions of other shards, for a commit, for more data, for
//! the controller.

use std::collections::BTreeSet;

use slab::Slab;

use super::add_offsets_to_txn::AddOffsetsToTxn;
use super::alter_client_quotas::AlterClientQuotas;
use super::alter_configs::AlterConfigs;
use super::alter_replica_log_dirs::AlterReplicaLogDirs;
use super::coordinator_call::CoordinatorCall;
use super::create_partitions::CreatePartitions;
use super::create_topics::CreateTopics;
use super::delete_records::DeleteRecords;
use super::delete_topics::DeleteTopics;
use super::describe_log_dirs::DescribeLogDirs;
use super::describe_producers::DescribeProducers;
use super::fetch::Fetch;
use super::find_coordinator::FindCoordinator;
use super::follower_fetch::FollowerFetch;
use super::init_producer_id::InitProducerId;
use super::list_offsets::ListOffsets;
use super::metadata::Metadata;
use super::offset_for_leader_epoch::OffsetForLeaderEpoch;
use super::produce::Produce;
use super::streams_group_heartbeat::StreamsGroupHeartbeat;
use super::update_features::UpdateFeatures;
use crate::connection::Turn;
use crate::metrics::{Stamps, Times};
use crate::partitions::OperationId;
use crate::protocol::ApiKey;
use crate::types::{ConnectionId, Instant};

/// What an operation is about. One variant per API that waits.
#[derive(Debug)]
pub enum Kind {
    Produce(Produce),
    Fetch(Box<Fetch>),
    FollowerFetch(Box<FollowerFetch>),
    ListOffsets(Box<ListOffsets>),
    OffsetForLeaderEpoch(Box<OffsetForLeaderEpoch>),
    DeleteRecords(Box<DeleteRecords>),
    /// Metadata that creates topics.
    Metadata(Box<Metadata>),
    CreateTopics(Box<CreateTopics>),
    DeleteTopics(Box<DeleteTopics>),
    CreatePartitions(Box<CreatePartitions>),
    /// AlterConfigs and IncrementalAlterConfigs.
    AlterConfigs(Box<AlterConfigs>),
    AlterClientQuotas(Box<AlterClientQuotas>),
    AlterReplicaLogDirs(Box<AlterReplicaLogDirs>),
    UpdateFeatures(Box<UpdateFeatures>),
    DescribeLogDirs(Box<DescribeLogDirs>),
    DescribeProducers(Box<DescribeProducers>),
    InitProducerId(InitProducerId),
    /// FindCoordinator that creates the coordinators' topic.
    FindCoordinator(Box<FindCoordinator>),
    /// StreamsGroupHeartbeat that creates the application's topics.
    StreamsGroupHeartbeat(Box<StreamsGroupHeartbeat>),
    /// AddOffsetsToTxn that creates the topic of the groups.
    AddOffsetsToTxn(Box<AddOffsetsToTxn>),
    /// Any request to coordinators.
    Coordinator(Box<CoordinatorCall>),
}

impl Kind {
    /// The partitions that it is about, where they are many.
    pub fn partitions(&self) -> usize {
        match self {
            Self::Produce(produce) => produce.partitions(),
            Self::Fetch(fetch) => fetch.partitions(),
            _ => 0,
        }
    }

    /// About the memory that the operation takes: that of its parts, of which a small request can
    /// have many. None for what waits for the controller, which has a copy of all that was asked.
    pub fn memory_bytes(&self) -> Option<usize> {
        Some(match self {
            Self::Produce(produce) => produce.memory_bytes(),
            Self::Fetch(fetch) => fetch.memory_bytes(),
            // Its session bounds it.
            Self::FollowerFetch(_) => 0,
            Self::ListOffsets(list) => list.memory_bytes(),
            Self::OffsetForLeaderEpoch(epochs) => epochs.memory_bytes(),
            Self::Coordinator(call) => call.memory_bytes(),
            Self::DeleteRecords(delete) => delete.memory_bytes(),
            Self::DescribeLogDirs(directories) => directories.memory_bytes(),
            Self::DescribeProducers(producers) => producers.memory_bytes(),
            Self::Metadata(_) | Self::CreateTopics(_) | Self::DeleteTopics(_) => return None,
            Self::CreatePartitions(_) | Self::AlterConfigs(_) => return None,
            Self::AlterClientQuotas(_) | Self::UpdateFeatures(_) => return None,
            Self::AddOffsetsToTxn(_) => return None,
            Self::InitProducerId(_) | Self::FindCoordinator(_) => return None,
            Self::AlterReplicaLogDirs(_) | Self::StreamsGroupHeartbeat(_) => return None,
        })
    }
}

/// A request under way.
#[derive(Debug)]
pub struct Operation {
    /// Where it came from.
    pub connection: ConnectionId,
    /// What was asked.
    pub api: ApiKey,
    /// How far it has come, and when.
    pub stamps: Stamps,
    /// The bytes of the request.
    pub bytes: usize,
    /// Its place among the connection's requests.
    pub turn: Turn,
    /// Given back with the response.
    pub correlation_id: i32,
    /// The version of request and response.
    pub version: i16,
    pub memory_bytes: usize,
    /// When it must be answered at the latest.
    pub deadline: Option<Instant>,
    pub kind: Kind,
}

impl Operation {
    /// Where its time went, if its answer is ready now.
    pub fn times(&self, now: Instant) -> Times {
        let wait = match &self.kind {
            Kind::Fetch(fetch) => fetch.waited_nanos(),
            Kind::FollowerFetch(_) => u64::MAX,
            // Members wait for each other.
            _ if matches!(self.api, ApiKey::JoinGroup | ApiKey::SyncGroup) => u64::MAX,
            _ => 0,
        };
        self.stamps.times(now, wait)
    }
}

/// The operations of a shard.
#[derive(Debug, Default)]
pub struct Operations {
    slots: Slab<(u32, Operation)>,
    /// Counts what was ever inserted, so that a slot's next operation has another id.
    generation: u32,
    deadlines: BTreeSet<(Instant, OperationId)>,
}

impl Operations {
    /// The id that [`Operations::insert`] will give next.
    pub fn next_id(&self) -> OperationId {
        let slot = self.slots.vacant_key() as u64;
        u64::from(self.generation) << 32 | slot
    }

    /// Adds an operation under [`Operations::next_id`].
    pub fn insert(&mut self, operation: Operation) -> OperationId {
        let id = self.next_id();
        if let Some(deadline) = operation.deadline {
            self.deadlines.insert((deadline, id));
        }
        self.slots.insert((self.generation, operation));
        self.generation = self.generation.wrapping_add(1);
        id
    }

    fn slot(&self, id: OperationId) -> Option<usize> {
        let slot = (id & u64::from(u32::MAX)) as usize;
        let (generation, _) = self.slots.get(slot)?;
        (u64::from(*generation) == id >> 32).then_some(slot)
    }

    pub fn remove(&mut self, id: OperationId) -> Option<Operation> {
        let slot = self.slot(id)?;
        let (_, operation) = self.slots.remove(slot);
        if let Some(deadline) = operation.deadline {
            self.deadlines.remove(&(deadline, id));
        }
        Some(operation)
    }

    /// An operation, to be changed in place.
    pub fn get_mut(&mut self, id: OperationId) -> Option<&mut Operation> {
        let slot = self.slot(id)?;
        Some(&mut self.slots[slot].1)
    }

    /// Sets or moves an operation's deadline.
    pub fn set_deadline(&mut self, id: OperationId, deadline: Option<Instant>) {
        let Some(slot) = self.slot(id) else { return };
        let operation = &mut self.slots[slot].1;
        if let Some(before) = operation.deadline.take() {
            self.deadlines.remove(&(before, id));
        }
        operation.deadline = deadline;
        self.deadlines.extend(deadline.map(|deadline| (deadline, id)));
    }

    /// The next deadline.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// An operation whose time has come.
    pub fn due(&mut self, now: Instant) -> Option<OperationId> {
        let (deadline, id) = self.deadlines.first().copied()?;
        if deadline > now {
            return None;
        }
        self.deadlines.pop_first();
        let slot = self.slot(id).expect("deadlines go with their operations");
        self.slots[slot].1.deadline = None;
        Some(id)
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }
}
