//! What a shard wants of the world.

use core::net::SocketAddr;

use crate::handlers::PushedMetrics;
use crate::io::DiskRequest;
use crate::partitions::Job;
use crate::trace::Event;
use crate::types::{ConnectionId, ShardId, Timestamp};

use super::balancing::TransferredConnection;
use super::message::Message;

/// An effect. The driver carries effects out in order; sends it may carry out earlier.
#[derive(Debug)]
pub enum Effect {
    /// Open a connection. [`Effect::Close`] may come before the answer.
    Connect { connection: ConnectionId, address: SocketAddr },
    /// Look a host name up. Every shard gets the result, as [`Input::Resolved`](super::Input::Resolved).
    Resolve(String),
    /// Close a connection; nothing more is heard of it.
    Close(ConnectionId),
    /// Read from a connection again.
    Resume(ConnectionId),
    /// Give a connection's socket to another shard, which gets [`Input::Adopted`](super::Input::Adopted).
    HandOver { connection: ConnectionId, to: ShardId, state: Box<TransferredConnection> },
    /// Answer with [`Input::CpuTime`](super::Input::CpuTime).
    MeasureCpu,
    /// Ask the disk.
    Disk(DiskRequest),
    /// Tell another shard.
    Send { to: ShardId, message: Message },
    /// Compute off this core; the result comes back as an input.
    Compute(Box<Job>),
    /// Answer the oldest [`Input::LookUp`](super::Input::LookUp): none for records that are not
    /// there or have no timestamp.
    Timestamps(Vec<Option<Timestamp>>),
    /// Show a client's metrics to those who watch the broker.
    ClientMetrics(Box<PushedMetrics>),
    /// Write a line into the log.
    Log(Event),
    /// Accept connections on the controller listeners from now on; only the first shard has them.
    ListenForNodes,
    /// Accept connections on the other listeners from now on.
    Listen,
    /// Accept no connections any more.
    StopListening,
    /// This shard is done; with a reason, the whole process is.
    Exit(Exit),
}

/// Why a shard ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Exit {
    /// It was asked to, and everything is on disk.
    Stopped,
    /// It cannot go on. The process must end at once, without acknowledging anything more.
    Failed(String),
}
