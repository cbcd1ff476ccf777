//! Log events as data. The shards emit them, and the runtime formats and writes them.

use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use crate::types::{ClientFault, PartitionIndex};

/// A client that the broker disconnects.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DisconnectedClient {
    pub fault: ClientFault,
    /// A description of the problem and its remedy.
    pub problem: String,
    pub peer: SocketAddr,
    /// The client id; empty if the client has not sent one.
    pub client: String,
    /// The API key and version of the request, if its header could be read.
    pub request: Option<(i16, i16)>,
}

/// Log events of the transaction coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionEvent {
    /// `__transaction_state` cannot be created.
    NoTopic {
        problem: String,
    },
    /// A partition of `__transaction_state` cannot be read; loading is retried.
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
    /// A partition rejected a transaction marker, because it has seen a newer epoch of the producer
    /// or of the coordinator.
    MarkerFenced {
        transactional_id: String,
        partition: String,
    },
    MemoryFull,
}

/// Log events of the share coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareStateEvent {
    /// `__share_group_state` cannot be created.
    NoTopic {
        problem: String,
    },
    /// A partition of `__share_group_state` cannot be read; loading is retried.
    NotLoaded {
        partition: PartitionIndex,
        problem: String,
    },
    RecordsIgnored {
        partition: PartitionIndex,
        problem: String,
    },
}

/// An event that the driver writes to the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A change of this node's role in the cluster, or a decision of the controller.
    Cluster(String),
    /// A problem between nodes, with its remedy.
    ClusterProblem(String),
    /// The text may quote a source.
    MirrorProblem(String),
    MirrorNews(String),
    /// A failure of tiered storage, or something unexpected in the bucket.
    BucketProblem(String),
    /// The broker disconnects a client for the reason in [`ClientFault`].
    ClientDisconnected(Box<DisconnectedClient>),
    /// A topic that a client needs cannot be created on demand.
    TopicNotCreated {
        topic: String,
        problem: String,
    },
    /// A share group's dead letters cannot be written.
    NoDeadLetters {
        group: String,
        topic: String,
        problem: String,
        /// Number of records that are archived without letters; 0 if the write is retried.
        dropped: u64,
    },
    /// A share group's setting for dead letters has no effect.
    DeadLetterSettingIgnored {
        group: String,
        problem: String,
    },
    /// A connection was closed because its address has reached the connection limit.
    TooManyConnections {
        address: IpAddr,
    },
    /// New connections are waiting because of `max.connections` or `max.connection.creation.rate`.
    ConnectionsWait,
    /// Producers have been waiting for a second, because `memory.bytes` is used up.
    ProducersWaitForMemory,
    /// Part of a partition's log cannot be read.
    LogDamaged {
        /// The partition's directory.
        directory: String,
        problem: String,
    },
    /// Compaction of a partition failed.
    NotCompacted {
        /// The partition's directory.
        directory: String,
        problem: String,
        /// If false, compaction is not retried until the broker restarts.
        again: bool,
    },
    /// A partition has moved to another log directory.
    Moved {
        /// The partition's old directory.
        from: String,
        /// The partition's new directory.
        to: String,
    },
    /// Moving a partition to another log directory failed; the move is retried.
    NotMoved {
        /// The partition's directory.
        directory: String,
        /// The target log directory.
        to: String,
        problem: String,
    },
    /// The state of some groups cannot be read. Their clients get errors rather than stale state.
    GroupsLost {
        /// The affected partition of `__consumer_offsets`.
        partition: PartitionIndex,
        problem: String,
    },
    /// Invalid group records were skipped.
    GroupRecordsIgnored {
        /// The affected partition of `__consumer_offsets`.
        partition: PartitionIndex,
        /// Identifies the records and their defect.
        problem: String,
    },
    /// `__consumer_offsets` could not be created.
    NoOffsetsTopic {
        problem: String,
    },
    Transactions(TransactionEvent),
    ShareStates(ShareStateEvent),
    /// Some dynamic settings conflict with the broker's current configuration and are ignored.
    AlterationsUnused {
        problem: String,
    },
    /// A directory that belongs to no known topic was renamed; its files are kept.
    StrayDirectory {
        from: String,
        to: String,
    },
    /// Segments that the broker did not write were moved out of a partition's directory.
    StraySegments {
        from: String,
        to: String,
    },
    /// The operator has declared that a log directory's disk was replaced.
    DirectoryReplaced {
        directory: String,
        /// The number of partitions that restart empty.
        partitions: usize,
    },
    /// A client changed a setting that has no effect.
    SettingWithoutEffect {
        name: &'static str,
        reason: &'static str,
    },
    /// The shard has recovered its partitions from disk.
    Recovered {
        /// The number of partitions that the shard owns.
        partitions: usize,
    },
    /// The wall clock jumped forward. Age-based deletion waits an hour before it uses the new time.
    ClockSetForward {
        by: Duration,
    },
    /// The broker accepts connections.
    Serving,
    /// The broker is shutting down: it finishes pending work and flushes all data.
    Stopping,
    /// A log directory is missing or has failed. Its partitions stay offline until a restart finds
    /// it healthy.
    DirectoryOffline {
        /// The log directory.
        directory: String,
        partitions: usize,
        problem: String,
    },
    /// The device of a log directory has no space left for produced records.
    DeviceFull {
        /// The log directory.
        directory: String,
        free_bytes: u64,
    },
    /// The device has space again.
    DeviceHasSpace {
        /// The log directory.
        directory: String,
        free_bytes: u64,
    },
}
