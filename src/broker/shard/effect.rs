//! Actions that a shard asks its driver to perform.

use core::net::SocketAddr;

use crate::handlers::PushedMetrics;
use crate::io::DiskRequest;
use crate::partitions::Job;
use crate::trace::Event;
use crate::types::{ConnectionId, ShardId, Timestamp};

use super::balancing::TransferredConnection;
use super::message::Message;

/// An action for the driver, the event loop that performs the shard's I/O. The driver executes
/// effects in order, but may execute sends earlier.
#[derive(Debug)]
pub enum Effect {
    /// Open a connection. [`Effect::Close`] may follow before the attempt has completed.
    Connect { connection: ConnectionId, address: SocketAddr },
    /// Resolve a host name. Every shard gets the result, as
    /// [`Input::Resolved`](super::Input::Resolved).
    Resolve(String),
    /// Close a connection. No further input for it follows.
    Close(ConnectionId),
    /// Read from a connection again.
    Resume(ConnectionId),
    /// Give a connection's socket to another shard, which gets [`Input::Adopted`](super::Input::Adopted).
    HandOver { connection: ConnectionId, to: ShardId, state: Box<TransferredConnection> },
    /// Measure the thread's CPU time and reply with [`Input::CpuTime`](super::Input::CpuTime).
    MeasureCpu,
    /// Submit a disk request.
    Disk(DiskRequest),
    /// Send a message to another shard.
    Send { to: ShardId, message: Message },
    /// Run a job on a worker thread; the result returns as an input.
    Compute(Box<Job>),
    /// The result of the oldest [`Input::LookUp`](super::Input::LookUp). An entry is `None` if the
    /// record is missing or has no timestamp.
    Timestamps(Vec<Option<Timestamp>>),
    /// Publish the metrics that a client has pushed.
    ClientMetrics(Box<PushedMetrics>),
    /// Write a log line.
    Log(Event),
    /// Accept connections on the controller listeners from now on; only the first shard has them.
    ListenForNodes,
    /// Accept connections on the other listeners from now on.
    Listen,
    /// Stop accepting connections.
    StopListening,
    /// End this shard, or the whole process if it has failed.
    Exit(Exit),
}

/// The reason for a shard's exit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Exit {
    /// A requested shutdown has completed, and all data is on disk.
    Stopped,
    /// A fatal error. The process must exit at once, without acknowledging anything more.
    Failed(String),
}
