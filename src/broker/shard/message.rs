//! What shards of one broker tell each other. Nothing else crosses cores.

use std::net::IpAddr;
use std::sync::Arc;

use super::balancing::BalanceMessage;
use crate::controller;
use crate::handlers::ClusterView;
use crate::io::FileName;
use crate::metadata::Image;
use crate::node::FoundDirectory;
use crate::partitions::{Answer, Ask, CoordinatorQuestion, FollowerWake};
use crate::quota::{Usage, Verdict};
use crate::store::{Reply, Sources};
use crate::types::{ConnectionId, Lsn, TopicPartition, Uuid};
use crate::wal::Replayed;

/// A message.
#[derive(Debug)]
pub enum Message {
    /// A question about a partition of the receiver.
    Ask {
        id: TopicPartition,
        /// The question.
        ask: Ask,
        /// Who wants the answer.
        reply: Reply,
    },
    /// A question for the receiver's host of coordinators.
    AskHost(CoordinatorQuestion),
    /// The answer to a question of the receiver.
    Answer {
        /// Who asked.
        reply: Reply,
        answer: Answer,
    },
    /// A partition that a fetch of the receiver watches has more to show.
    Readable {
        fetch: u64,
    },
    /// A partition has changed that a follower's session at the receiver waits for.
    Followed(FollowerWake),
    /// For the controller, which is with the first shard.
    Command {
        /// Who wants the answer, if anybody does.
        reply: Option<Reply>,
        command: controller::Command,
    },
    /// The controller's answer, once every shard knows what was decided.
    Commanded {
        /// Who asked.
        reply: Reply,
        answer: controller::Answer,
    },
    Image {
        image: Arc<Image>,
        /// The topics that are new, changed or gone.
        changed: Arc<[Uuid]>,
    },
    /// The sender lives by this image.
    ImageApplied {
        /// Its last entry.
        index: u64,
    },
    /// Read these write-ahead logs of earlier lives.
    Replay {
        /// Their ids and directories.
        directories: Vec<(u64, FileName)>,
    },
    /// What they held.
    Replayed {
        /// Each by its id.
        logs: Vec<(u64, Replayed)>,
    },
    /// Bring back the partitions that the receiver owns.
    Recover {
        /// The image that the partitions belong to.
        image: Arc<Image>,
        /// What earlier lives left of them.
        sources: Box<Sources>,
        /// How far each earlier write-ahead log was believed.
        fences: Arc<[(u64, Lsn)]>,
        /// The log directories, the first one first.
        directories: Arc<[FoundDirectory]>,
    },
    /// The sender has its partitions back, and its write-ahead log is open.
    Recovered {
        has_lost_records: bool,
    },
    Cluster(Box<ClusterView>),
    Balance(Box<BalanceMessage>),
    /// The sender's disk has stalled, or responds again.
    DiskStalled(bool),
    /// A log directory refuses the sender's appends for lack of space, or takes them again.
    DirectoryFull {
        id: Uuid,
        is_full: bool,
    },
    /// Finish and end. A node has left its cluster before.
    Stop,
    /// Accept connections.
    Serve,
    /// The sender needs nothing of earlier lives any more.
    Drained,
    /// A log directory has failed the sender.
    DirectoryFailed {
        /// The directory's id.
        id: Uuid,
    },
    /// What clients with quotas have used at the sender since it last said so.
    Used {
        /// By whom.
        usage: Usage,
    },
    /// A client has connected to the sender, where connections are limited.
    Connected {
        connection: ConnectionId,
        /// The client's address.
        address: IpAddr,
        /// It is served already: it was there before the limits.
        is_served: bool,
    },
    /// What becomes of a connection of the receiver.
    Admitted {
        connection: ConnectionId,
        verdict: Verdict,
    },
    /// A connection has ended of which the receiver was told.
    Disconnected {
        connection: ConnectionId,
        /// The client's address.
        address: IpAddr,
    },
    /// The receiver is the last: everyone else has stopped.
    Stopped,
}
