//! Everything that can happen to a shard.

use core::net::SocketAddr;
use std::sync::Arc;

use crate::balance::ThreadTimes;
use crate::io::DiskResult;
use crate::partitions::JobResult;
use crate::peers::NameLookup;
use crate::protocol::CallFailure;
use crate::store::Reply;
use crate::types::{ConnectionId, Offset, ShardId, TopicPartition};

use super::balancing::TransferredConnection;
use super::message::Message;
use super::replica_host::ReplicationInput;

/// An input.
#[derive(Debug)]
pub enum Input {
    /// Begin.
    Start,
    /// A client has connected.
    Opened {
        connection: ConnectionId,
        /// The client's address and port.
        peer: SocketAddr,
        /// The name of the listener that it came through.
        listener: Arc<str>,
    },
    /// Another shard has handed a connection over. It has a new id here.
    Adopted {
        connection: ConnectionId,
        state: Box<TransferredConnection>,
    },
    /// Of this shard's thread, since its start.
    CpuTime(ThreadTimes),
    /// [`Effect::Connect`](super::Effect::Connect) has succeeded.
    Connected(ConnectionId),
    NotConnected {
        connection: ConnectionId,
        failure: CallFailure,
    },
    /// A lookup of any shard has ended.
    Resolved(Arc<NameLookup>),
    /// Bytes have been read into [`Shard::space`](super::Shard::space).
    Received {
        /// From whom.
        connection: ConnectionId,
        bytes: usize,
    },
    /// Bytes of [`Shard::outbox`](super::Shard::outbox) have been sent.
    Sent {
        /// To whom.
        connection: ConnectionId,
        bytes: u64,
    },
    /// The client sends no more. What it sent before is still to be read, and answers may be heard.
    Ended(ConnectionId),
    /// The client has gone, or the connection broke.
    Closed(ConnectionId),
    /// The disk has answered.
    Disk {
        /// The owner in the request.
        owner: u32,
        /// The token in the request.
        token: u32,
        /// The answer.
        result: DiskResult,
    },
    /// Another shard has something to tell.
    Message {
        from: ShardId,
        message: Message,
    },
    /// A job is done.
    Computed {
        id: TopicPartition,
        /// Who wanted it.
        reply: Reply,
        /// What it brought.
        result: JobResult,
    },
    /// Somebody wants to know when the first record at or behind each of these offsets was written.
    LookUp(Vec<(TopicPartition, Offset)>),
    Replication(TopicPartition, ReplicationInput),
    /// All inputs at hand have been given: what arrived together is committed together, and what
    /// has become due is done. Comes at the latest at [`Shard::deadline`](super::Shard::deadline).
    TurnEnded,
    /// Finish what has begun, put everything on disk, and end.
    Stop,
}
