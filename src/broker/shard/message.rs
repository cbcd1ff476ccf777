//! Messages between the shards of one broker. Nothing else crosses cores.

use std::net::IpAddr;
use std::sync::Arc;

use super::balancing::BalanceMessage;
use super::objectives::DeliveryNote;
use super::replica_host::DiskNews;
use crate::controller;
use crate::io::DiskError;
use crate::log::Recall;
use crate::metadata::Image;
use crate::node::{EarlierLog, FoundDirectory};
use crate::partitions::delivery::DeliveryQuestion;
use crate::partitions::{Answer, Ask, CoordinatorQuestion, FollowerWake};
use crate::peers::DelegationMessage;
use crate::quota::{Usage, Verdict};
use crate::replication::{RelayMessage, Successor};
use crate::request::ClusterView;
use crate::store::{MissingRecords, Reply, Sources};
use crate::types::{ConnectionId, Instant, Lsn, NodeId, TopicPartition, Uuid};
use crate::wal::Replayed;

#[derive(Debug)]
pub enum Message {
    /// A request about a partition that the receiving shard owns.
    Ask {
        id: TopicPartition,
        ask: Ask,
        /// The destination of the answer.
        reply: Reply,
    },
    /// A request for the receiving shard's coordinator layer.
    AskHost(CoordinatorQuestion),
    /// A request for a share session or a share partition of the receiving shard.
    Delivery(Box<DeliveryQuestion>),
    /// The answer to a request that the receiving shard sent.
    Answer {
        reply: Reply,
        answer: Answer,
    },
    /// A partition that one of the receiver's fetches waits on has new data.
    Readable {
        fetch: u64,
    },
    /// The sender takes these chunks of its tails back from the receiver's responses.
    Recall(Arc<Recall>),
    /// A partition has changed, and a follower's fetch session on the receiving shard is waiting
    /// for that.
    Followed(FollowerWake),
    /// Traffic of a shared connection to this leader.
    Relay(NodeId, Box<RelayMessage>),
    Delegation(Box<DelegationMessage>),
    /// A command for the controller, which runs on the first shard.
    Command {
        /// The destination of the answer, if one is wanted.
        reply: Option<Reply>,
        command: controller::Command,
    },
    /// The controller's answer, sent once every shard has applied the decision.
    Commanded {
        reply: Reply,
        answer: controller::Answer,
    },
    Image {
        image: Arc<Image>,
        /// The topics that were created, changed or deleted.
        changed: Arc<[Uuid]>,
    },
    /// The sender has applied an image.
    ImageApplied {
        /// Index of the image's last entry.
        index: u64,
    },
    /// Replay these write-ahead logs of previous runs.
    Replay {
        logs: Vec<EarlierLog>,
    },
    /// The contents of the replayed logs.
    Replayed {
        /// Each log with its id. Only a lane may be unreadable.
        logs: Vec<(u64, Result<Replayed, DiskError>)>,
    },
    /// Recover the partitions that the receiver owns.
    Recover {
        /// The image that the partitions belong to.
        image: Arc<Image>,
        /// The partitions' data from the write-ahead logs of previous runs.
        sources: Box<Sources>,
        /// For each write-ahead log of an earlier run, its id and the position up to which its
        /// entries were trusted.
        fences: Arc<[(u64, Lsn)]>,
        /// The usable log directories, starting with the one that holds the checkpoints.
        directories: Arc<[FoundDirectory]>,
    },
    /// The sender has recovered its partitions, and its write-ahead log is open.
    Recovered {
        missing: MissingRecords,
    },
    Cluster(Box<ClusterView>),
    Balance(Box<BalanceMessage>),
    /// The sender's disk has stalled (true) or recovered (false).
    DiskStalled(bool),
    /// To the first shard, at most once a second: the sender has taken offsets in a transaction.
    CoordinatorUsed,
    /// To the first shard of a stopping broker, once: the followers have the sender's records of `acks=1`.
    Replicated,
    Disks(Box<DiskNews>),
    /// The controller has elected these leaders in place of this node.
    Succeeded(Box<[Successor]>),
    /// A log directory has started or stopped rejecting appends for lack of space. The first shard
    /// collects these reports, and sends the result to the others.
    DirectoryFull {
        id: Uuid,
        is_full: bool,
    },
    /// The sender has delivered records of the receiver's partitions.
    Delivered(Box<DeliveryNote>),
    /// A latency objective burns on the sender: background work yields until this instant.
    Yield(Instant),
    /// Shut down. A cluster node has already left its cluster by now.
    Stop,
    /// Accept connections.
    Serve,
    /// The sender no longer needs the write-ahead logs of previous runs.
    Drained,
    /// A log directory has failed on the sender.
    DirectoryFailed {
        id: Uuid,
    },
    /// To the first shard, which passes it on: the sender's quota usage since its last report.
    CollectUsage(Usage),
    CollectedUsage(Arc<super::quota_hub::CollectedUsage>),
    /// Quota usage on other shards.
    Used {
        usage: Usage,
    },
    /// A client has connected to the sender. Sent only if connections are limited.
    Connected {
        connection: ConnectionId,
        /// The client's address.
        address: IpAddr,
        /// The connection predates the limits and is already being served.
        is_served: bool,
    },
    /// The first shard's verdict on a connection of the receiver.
    Admitted {
        connection: ConnectionId,
        verdict: Verdict,
    },
    /// A connection that was reported to the receiver has closed.
    Disconnected {
        connection: ConnectionId,
        /// The client's address.
        address: IpAddr,
    },
    /// To the first shard, which stops last: the sender has stopped.
    Stopped,
}
