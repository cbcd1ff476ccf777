//! Actions that a shard asks its driver to perform.

use core::fmt::Display;
use core::net::SocketAddr;

use crate::audit::AuditBatch;
use crate::io::DiskRequest;
use crate::partitions::Job;
use crate::peers::{DialTarget, PeerEffect, Peers};
use crate::request::{FigureOrder, PushedMetrics};
use crate::tier::BucketOp;
use crate::trace::Event;
use crate::types::{ConnectionId, ShardId, Timestamp};

use super::balancing::{BalanceMessage, TransferredConnection};
use super::logins::LoginCheck;
use super::message::Message;
use super::trials::SecurityTrial;

/// An action for the driver, the event loop that performs the shard's I/O. The driver executes
/// effects in order, but may execute sends earlier.
#[derive(Debug)]
pub enum Effect {
    /// Open a connection, and secure it as `target` requires. [`Effect::Close`] may follow before the attempt has completed.
    Connect {
        connection: ConnectionId,
        address: SocketAddr,
        target: Box<DialTarget>,
    },
    /// Check a client's SASL token off the core.
    CheckLogin(Box<LoginCheck>),
    /// Try a client's change of TLS or SASL off the core.
    Try {
        connection: ConnectionId,
        trial: Box<SecurityTrial>,
    },
    /// Write events to the audit log.
    Audit(Box<AuditBatch>),
    /// Resolve a host name. Every shard gets the result, as
    /// [`Input::Resolved`](super::Input::Resolved).
    Resolve(String),
    /// Close a connection. No further input for it follows.
    Close(ConnectionId),
    /// Read from a connection again.
    Resume(ConnectionId),
    /// Give a connection's socket to another shard, which gets [`Input::Adopted`](super::Input::Adopted).
    HandOver {
        connection: ConnectionId,
        to: ShardId,
        state: Box<TransferredConnection>,
    },
    /// Measure the thread's CPU time and reply with [`Input::CpuTime`](super::Input::CpuTime).
    MeasureCpu,
    Disk(DiskRequest),
    /// Send a request to the bucket, and reply with [`Input::Bucket`](super::Input::Bucket).
    Bucket {
        token: u64,
        op: Box<BucketOp>,
    },
    /// Send a message to another shard.
    Send {
        to: ShardId,
        message: Message,
    },
    /// Run a job on a worker thread; the result returns as an input.
    Compute(Box<Job>),
    /// Let the schema registry catch up, call [`Job::renew_subjects`], and run the job.
    AwaitSchemas(Box<Job>),
    /// The result of the oldest [`Input::LookUp`](super::Input::LookUp). An entry is `None` if the
    /// record is missing or has no timestamp.
    Timestamps(Vec<Option<Timestamp>>),
    /// Publish the metrics that a client has pushed.
    ClientMetrics(Box<PushedMetrics>),
    /// Gather figures of all shards, and reply with [`Input::Figures`](super::Input::Figures).
    Figures(Box<FigureOrder>),
    Log(Event),
    /// Accept connections on the controller listeners from now on; only the first shard has them.
    ListenForNodes,
    /// Accept connections on the other listeners from now on.
    Listen,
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

/// The outputs that the driver has not taken yet. All parts of a shard write to this one queue, so
/// their effects keep their order.
#[derive(Debug)]
pub(super) struct Effects {
    queue: Vec<Effect>,
    /// Disk requests of the current input. They are moved to `queue` after its other effects.
    pub(super) disk_requests: Vec<DiskRequest>,
    /// Connections with new bytes to send.
    pub(super) flushes: Vec<ConnectionId>,
    shards: u16,
}

impl Effects {
    pub(super) fn new(shards: u16) -> Self {
        Self { queue: Vec::new(), disk_requests: Vec::new(), flushes: Vec::new(), shards }
    }

    #[inline]
    pub(super) fn push(&mut self, effect: Effect) {
        self.queue.push(effect);
    }

    #[inline]
    pub(super) fn extend(&mut self, effects: impl Iterator<Item = Effect>) {
        self.queue.extend(effects);
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.queue)
    }

    pub(super) fn rest(&mut self) {
        self.queue.shrink_to_fit();
    }

    pub(super) fn log(&mut self, event: Event) {
        self.push(Effect::Log(event));
    }

    pub(super) fn fail(&mut self, reason: impl Display) {
        self.push(Effect::Exit(Exit::Failed(reason.to_string())));
    }

    pub(super) fn send(&mut self, to: ShardId, message: Message) {
        self.push(Effect::Send { to, message });
    }

    pub(super) fn send_balance(&mut self, to: ShardId, message: BalanceMessage) {
        self.send(to, Message::Balance(Box::new(message)));
    }

    /// Sends a message to every shard, including this one.
    pub(super) fn send_to_all(&mut self, message: impl Fn() -> Message) {
        for shard in (0..self.shards).map(ShardId::new) {
            self.send(shard, message());
        }
    }

    pub(super) fn send_to_others(&mut self, own: ShardId, message: impl Fn() -> Message) {
        for shard in (0..self.shards).map(ShardId::new).filter(|shard| *shard != own) {
            self.send(shard, message());
        }
    }

    #[inline]
    pub(super) fn submit_disk_requests(&mut self) {
        if !self.disk_requests.is_empty() {
            self.queue.extend(self.disk_requests.drain(..).map(Effect::Disk));
        }
    }

    /// Queues the outputs of the connections to other nodes.
    pub(super) fn take_from_peers(&mut self, peers: &mut Peers) {
        self.flushes.append(&mut peers.flushes);
        if !peers.messages.is_empty() {
            for (to, message) in peers.messages.drain(..) {
                self.send(to, Message::Delegation(Box::new(message)));
            }
        }
        if peers.effects.is_empty() {
            return;
        }
        let effects = std::mem::take(&mut peers.effects);
        self.queue.extend(effects.into_iter().map(|effect| match effect {
            PeerEffect::Resolve(host) => Effect::Resolve(host),
            PeerEffect::Connect(connection, address) => {
                Effect::Connect { connection, address, target: Box::new(peers.target(connection)) }
            }
            PeerEffect::Close(connection) => Effect::Close(connection),
            PeerEffect::Problem(text) => Effect::Log(Event::ClusterProblem(text)),
        }));
    }

    #[inline]
    pub(super) fn move_into(&mut self, out: &mut Vec<Effect>) {
        out.append(&mut self.queue);
    }
}
