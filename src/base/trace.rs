//! What is worth a line in a log. The core says it as data; whoever drives it writes the line.

use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use crate::types::{ClientFault, PartitionIndex};

/// A client that the broker disconnects.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DisconnectedClient {
    pub fault: ClientFault,
    /// What is wrong, and what to do about it.
    pub problem: String,
    pub peer: SocketAddr,
    /// The client id; empty if the client has not named itself.
    pub client: String,
    /// The API key and the version of the request, if it has a header.
    pub request: Option<(i16, i16)>,
}

/// What a transaction coordinator reports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionEvent {
    /// `__transaction_state` cannot be created.
    NoTopic {
        problem: String,
    },
    /// A partition of it cannot be read, and is tried again.
    NotLoaded {
        partition: PartitionIndex,
        problem: String,
    },
    RecordsIgnored {
        partition: PartitionIndex,
        problem: String,
    },
    TimedOut {
        transactional_id: String,
        timeout_ms: i32,
    },
    /// A partition has seen a newer epoch of the producer or of the coordinator.
    MarkerFenced {
        transactional_id: String,
        partition: String,
    },
    MemoryFull,
}

/// Something that happened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A change of this node's place in the cluster, or a decision of the controller.
    Cluster(String),
    /// A problem between nodes, and what to do about it.
    ClusterProblem(String),
    /// The broker disconnects a client because of what it sent.
    ClientDisconnected(Box<DisconnectedClient>),
    /// A topic that a client needs cannot be created on demand.
    TopicNotCreated {
        topic: String,
        /// Why.
        problem: String,
    },
    /// An address has as many connections as it may: another one is closed.
    TooManyConnections {
        address: IpAddr,
    },
    /// Clients have connected that are not served yet, because there are as many as may be, or came as
    /// fast as may be.
    ConnectionsWait,
    /// A part of a partition's log cannot be read.
    LogDamaged {
        /// The partition's directory.
        directory: String,
        /// What is wrong.
        problem: String,
    },
    /// A partition's log is not compacted.
    NotCompacted {
        /// The partition's directory.
        directory: String,
        /// Why.
        problem: String,
        /// It is tried again later; else not in this life.
        again: bool,
    },
    /// A partition has moved to another log directory.
    Moved {
        /// The partition's directory before.
        from: String,
        /// Its directory now.
        to: String,
    },
    /// A partition that is to move to another log directory stays where it is; the move is tried again.
    NotMoved {
        /// The partition's directory.
        directory: String,
        /// The log directory that it is to move to.
        to: String,
        /// Why.
        problem: String,
    },
    /// Groups whose state cannot be read: no client is told anything of them, rather than
    /// something old.
    GroupsLost {
        /// Their partition of `__consumer_offsets`.
        partition: PartitionIndex,
        /// Why.
        problem: String,
    },
    /// Records of groups that say nothing, and are passed over.
    GroupRecordsIgnored {
        /// Their partition of `__consumer_offsets`.
        partition: PartitionIndex,
        /// Which, and what is wrong with them.
        problem: String,
    },
    /// Groups have nowhere to be kept.
    NoOffsetsTopic {
        /// Why it cannot be created.
        problem: String,
    },
    Transactions(TransactionEvent),
    /// Some of what was altered while the broker ran fits its configuration no more, and is not used.
    AlterationsUnused {
        /// Why.
        problem: String,
    },
    /// A directory belongs to no topic that is known; its files are kept under another name.
    StrayDirectory {
        from: String,
        to: String,
    },
    /// Segments that the broker did not write were moved out of a partition's directory.
    StraySegments {
        from: String,
        to: String,
    },
    /// The operator has declared a log directory's disk replaced.
    DirectoryReplaced {
        directory: String,
        /// The partitions that begin again, empty.
        partitions: usize,
    },
    /// A client gave a setting a value, which does nothing.
    SettingWithoutEffect {
        /// The setting.
        name: &'static str,
        /// Why it does nothing.
        reason: &'static str,
    },
    /// The shard has its partitions back from disk.
    Recovered {
        /// How many it owns.
        partitions: usize,
    },
    /// Somebody has set the wall clock forward: what is deleted by age waits an hour before it goes by
    /// the new time.
    ClockSetForward {
        by: Duration,
    },
    /// Connections are accepted.
    Serving,
    /// What was begun is finished, and everything brought to disk.
    Stopping,
    /// A log directory is missing or has failed: its partitions are not served until a start finds it
    /// in order.
    DirectoryOffline {
        /// The log directory.
        directory: String,
        partitions: usize,
        /// What is wrong.
        problem: String,
    },
    /// The device of a log directory has no space for what clients send.
    DeviceFull {
        /// The log directory.
        directory: String,
        /// What it has left.
        free_bytes: u64,
    },
    /// The device has space again.
    DeviceHasSpace {
        /// The log directory.
        directory: String,
        free_bytes: u64,
    },
}
