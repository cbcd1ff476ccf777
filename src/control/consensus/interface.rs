//! The quorum's public interface: its configuration, inputs and output events.

use core::fmt;
use core::time::Duration;
use std::collections::VecDeque;

use super::batches::BatchSequence;
use super::calls::{QuorumCalls, QuorumLane};
use super::commits::CommitProgress;
use super::founding::FoundingState;
use super::joining::VoterStanding;
use super::layout::ElectionState;
use super::log::{LogPoint, MetadataLog};
use super::recovery::QuorumRecovery;
use super::storage::{QuorumStorage, StorageOutcome};
use super::voter_list::VoterListWatch;
use super::voters::{KRAFT_VERSIONS, QuorumVoter, ReplicaKey, VoterSet, endpoint};
use super::{Quorum, QuorumPhase, QuorumRole};
use crate::config::{ClusterSettings, Endpoint};
use crate::io::{DiskError, DiskOp, DiskResult, FileName};
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::protocol::Call;
use crate::trace::Event;
use crate::types::{Address, ClusterId, Instant, NodeId, Now, Offset, Uuid};

/// How long a stopping leader waits for the voters to confirm its resignation.
const FAREWELL_TIME: Duration = Duration::from_millis(200);

/// The metadata of a standalone broker, which becomes the first snapshot of its cluster.
#[derive(Clone)]
pub struct InheritedImage {
    pub end: Offset,
    pub epoch: i32,
    pub records: Vec<Vec<u8>>,
}

/// Leaves out the records, which may be credentials.
impl fmt::Debug for InheritedImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InheritedImage").field("end", &self.end).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug)]
pub struct QuorumConfig {
    pub node: NodeId,
    /// The id of the log directory `root`.
    pub directory_id: Uuid,
    /// The cluster id from `meta.properties`, if there is one.
    pub cluster_id: Option<ClusterId>,
    /// The log directory that holds `__cluster_metadata-0`.
    pub root: FileName,
    pub settings: ClusterSettings,
    /// The advertised controller listeners.
    pub endpoints: Vec<Endpoint>,
    pub seed: u64,
    /// A standalone broker's metadata to found the cluster with. Ignored if the metadata log
    /// exists.
    pub inherited: Option<InheritedImage>,
}

pub enum QuorumEvent {
    /// Send a request to another node. Each pair of `lane` and `address` is one connection, with at
    /// most one call in flight.
    Call {
        lane: u8,
        token: u64,
        address: Address,
        call: Call,
        timeout: Duration,
    },
    Respond {
        request: u64,
        frame: Vec<u8>,
    },
    /// The request is malformed and gets no response: close its connection.
    Malformed {
        request: u64,
    },
    Disk {
        token: u32,
        op: DiskOp,
    },
    /// The disk is full and the log's reserve is used up. Repeated until the write succeeds.
    OutOfSpace,
    /// Store this id, then call [`Quorum::cluster_id_stored`]. The quorum writes nothing until
    /// then.
    ClusterId(ClusterId),
    /// The records of a snapshot, which replace all records emitted so far.
    Snapshot {
        end: Offset,
        epoch: i32,
        records: Vec<Vec<u8>>,
    },
    /// One or more whole batches that are committed, and synced on this node.
    Committed {
        end: Offset,
        epoch: i32,
        records: Vec<Vec<u8>>,
    },
    /// This node has become the leader, and all records in its log have been emitted as committed.
    Elected,
    /// This node no longer leads. Its uncommitted records may or may not be committed later.
    Resigned,
    /// This controller has an empty log, and [`Quorum::bootstrap_records`] may become the first
    /// metadata. Precedes the quorum's first write, so the node can still refuse those records.
    Formatted,
    /// Asks for [`Quorum::write_snapshot`]; repeated until that is called.
    WantsSnapshot,
    Log(Event),
    Failed(String),
    Stopped,
}

/// Leaves out records, frames and file contents, which may hold credentials.
impl fmt::Debug for QuorumEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Call { address, call, .. } => write!(f, "Call({:?}, {address:?})", call.api()),
            Self::Respond { request, .. } => write!(f, "Respond({request})"),
            Self::Malformed { request } => write!(f, "Malformed({request})"),
            Self::Disk { token, .. } => write!(f, "Disk({token})"),
            Self::ClusterId(id) => write!(f, "ClusterId({id})"),
            Self::Snapshot { end, epoch, .. } => write!(f, "Snapshot({end}, {epoch})"),
            Self::Committed { end, epoch, .. } => write!(f, "Committed({end}, {epoch})"),
            Self::Elected => f.write_str("Elected"),
            Self::Resigned => f.write_str("Resigned"),
            Self::WantsSnapshot => f.write_str("WantsSnapshot"),
            Self::Log(event) => write!(f, "Log({event:?})"),
            Self::Failed(reason) => write!(f, "Failed({reason:?})"),
            Self::Formatted => f.write_str("Formatted"),
            Self::OutOfSpace => f.write_str("OutOfSpace"),
            Self::Stopped => f.write_str("Stopped"),
        }
    }
}

impl Quorum {
    /// Creates the quorum and starts reading the metadata log.
    pub fn new(now: Now, config: QuorumConfig) -> Self {
        let QuorumConfig { node, settings, mut endpoints, root, .. } = config;
        let listener = settings.controller_listener_names.first().map_or("", String::as_str);
        let static_voters = VoterSet::new(settings.voters.iter().map(|(node, at)| QuorumVoter {
            key: ReplicaKey { node: *node, directory: Uuid::ZERO },
            endpoints: vec![endpoint(listener, &at.host, at.port)],
            kraft_versions: (0, 0),
        }));
        // Configurations with `controller.quorum.voters` rarely advertise the controller listener.
        // Use the address in that list, which the other voters are known to reach.
        if let Some(listed) = static_voters.get(node).filter(|_| settings.voters.len() > 1) {
            endpoints.retain(|at| at.name != listener);
            endpoints.insert(0, listed.endpoints[0].clone());
        }
        let key = ReplicaKey { node, directory: config.directory_id };
        let mut prng = Prng::new(config.seed);
        let reserve_bytes = (settings.snapshot_bytes / 8).clamp(32 << 10, 2 << 20);
        let recovery = Box::new(QuorumRecovery::new());
        let first = recovery.request(&root).map(|op| QuorumEvent::Disk { token: 0, op });
        Self {
            own: QuorumVoter { key, endpoints, kraft_versions: KRAFT_VERSIONS },
            cluster_id: config.cluster_id,
            storage: QuorumStorage::new(root.clone(), reserve_bytes),
            root,
            founding: FoundingState::new(config.inherited),
            standing: VoterStanding::new(Uuid::from_random(|| prng.next_u64())),
            fitness: None,
            voter_list: VoterListWatch::default(),
            settings,
            prng,
            now,
            wake_at: None,
            report_at: now.instant.after(Duration::from_secs(1)),
            phase: QuorumPhase::Loading(recovery),
            role: QuorumRole::Unattached(now.instant),
            election: ElectionState::default(),
            log: MetadataLog::default(),
            static_voters,
            registered_controllers: Vec::new(),
            commits: CommitProgress::default(),
            calls: QuorumCalls::default(),
            events: VecDeque::from_iter(first),
            held: Vec::new(),
        }
    }

    pub fn next_event(&mut self) -> Option<QuorumEvent> {
        self.events.pop_front()
    }

    /// When to call [`Quorum::tick`] next. A tick is due immediately after any input.
    pub fn deadline(&self) -> Option<Instant> {
        self.wake_at
    }

    /// The current leader: this node, or the node that it follows.
    pub fn leader(&self) -> Option<(NodeId, Address)> {
        match &self.role {
            QuorumRole::Leader(_) => Some((self.own.key.node, self.own_address()?)),
            QuorumRole::Follower(contact) => Some((self.election.leader?, contact.address.clone())),
            _ => None,
        }
    }

    /// True from [`QuorumEvent::Elected`] to [`QuorumEvent::Resigned`].
    pub fn is_leader(&self) -> bool {
        self.leadership().is_some_and(|leadership| leadership.is_announced)
    }

    /// Whether the latest voter set contains this node with its current directory id.
    pub fn is_voter(&self) -> bool {
        (self.log.end() > 0 || self.kraft_version() > 0) && self.voters().contains(self.own.key)
    }

    /// Whether all records up to the leader's last reported high watermark have been emitted in
    /// events.
    pub fn is_caught_up(&self) -> bool {
        let follows = matches!(&self.role, QuorumRole::Follower(contact) if contact.is_caught_up);
        self.is_leader() || (follows && self.commits.high_watermark <= Some(self.commits.delivered))
    }

    pub fn epoch(&self) -> i32 {
        self.election.epoch
    }

    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    pub fn voter_ids(&self) -> Vec<NodeId> {
        self.voters().keys().map(|key| key.node).collect()
    }

    /// 1 if the voters are stored in the log, 0 in a static quorum.
    pub fn kraft_version(&self) -> i16 {
        i16::from(!self.log.voter_sets().is_empty())
    }

    /// The metadata log's high watermark. `None` until a leader has committed a record of its own
    /// epoch.
    pub fn high_watermark(&self) -> Option<Offset> {
        self.commits.high_watermark.map(Offset::new)
    }

    pub fn log_end(&self) -> Offset {
        Offset::new(self.log.end())
    }

    /// The cluster's initial records from Kafka's `storage format`, if any.
    pub fn bootstrap_records(&self) -> &[Vec<u8>] {
        &self.founding.bootstrap_records
    }

    /// Answers [`QuorumEvent::Formatted`] by failing. Drops the queued events, which may already
    /// include the writes that found a cluster.
    pub fn refuse_bootstrap_records(&mut self, reason: String) {
        self.events.clear();
        self.fail(reason);
    }

    pub(super) fn begin_input(&mut self, now: Now) {
        self.now = now;
        self.changed();
    }

    /// Appends one batch. Does nothing once this node has resigned.
    pub fn append(&mut self, now: Now, records: &[Vec<u8>]) {
        self.begin_input(now);
        if self.is_leader() && !records.is_empty() {
            self.append_own(&self.next_batches().data(records));
        }
    }

    pub(super) fn next_batches(&self) -> BatchSequence {
        let next = LogPoint { epoch: self.election.epoch, end: self.log.end() };
        BatchSequence::new(next, self.now.timestamp)
    }

    /// Handles the result of a disk request. The token is unused, since only one request is in
    /// flight at a time.
    pub fn disk_answered(&mut self, now: Now, _token: u32, result: DiskResult) {
        self.begin_input(now);
        if !self.storage.is_in_flight() {
            return self.continue_loading(result);
        }
        let Some(outcome) = self.storage.answered(now.instant, result) else { return };
        let directory = self.storage.directory.clone();
        let delayed = |error| {
            format!("could not write the metadata log in {directory}: {error}; trying again")
        };
        match outcome {
            StorageOutcome::SnapshotWritten => self.snapshot_written(),
            StorageOutcome::SnapshotFailed(error) => self.snapshot_failed(error),
            StorageOutcome::MarkFailed(error) => self.warn(format!(
                "could not store the committed offset of {directory}: {error}; damage to the \
                 newest records may go unnoticed"
            )),
            StorageOutcome::Delayed(error) => self.warn(delayed(error)),
            StorageOutcome::OutOfSpace => {
                self.warn(delayed(DiskError::Full));
                self.events.push_back(QuorumEvent::OutOfSpace);
            }
            StorageOutcome::Broken(error) => {
                self.fail(format!("could not write the metadata log in {directory}: {error}"));
            }
        }
    }

    /// Resigns, finishes pending writes, and then emits [`QuorumEvent::Stopped`].
    pub fn stop(&mut self, now: Now) {
        self.begin_input(now);
        if matches!(self.phase, QuorumPhase::Stopping(_)) {
            return;
        }
        if matches!(self.phase, QuorumPhase::Ended) {
            return self.events.push_back(QuorumEvent::Stopped);
        }
        let mut until = now.instant;
        if self.leadership().is_some() {
            self.resign("it is stopping");
            until = self.after(FAREWELL_TIME);
        }
        if matches!(self.phase, QuorumPhase::Running) {
            self.mark_committed();
        }
        self.phase = QuorumPhase::Stopping(until);
    }

    /// Issues the writes and calls that result from the inputs since the last tick, and handles
    /// timers.
    pub fn tick(&mut self, now: Now) {
        while self.wake_at.is_some_and(|at| at <= now.instant) {
            (self.now, self.wake_at) = (now, None);
            match self.phase {
                QuorumPhase::Discovering(_) => self.discover(),
                QuorumPhase::Preparing if self.storage.is_settled() => self.begin_running(),
                QuorumPhase::Running => self.run(),
                QuorumPhase::Ended => return,
                _ => {}
            }
            if self.wake_at.is_none_or(|at| at > now.instant) {
                self.flush();
            }
        }
    }

    fn run(&mut self) {
        self.update_high_watermark();
        self.deliver();
        self.keep_standing();
        match self.role {
            QuorumRole::Leader(_) => self.lead(),
            QuorumRole::Follower(_) => self.follow(),
            _ => {
                self.campaign();
                self.seek_leader();
            }
        }
        self.watch_voter_list();
    }

    fn flush(&mut self) {
        if let Some(op) = self.storage.next_request(self.now.instant) {
            self.events.push_back(QuorumEvent::Disk { token: 0, op });
        }
        if let Some(at) = self.storage.retry_at() {
            self.wake(at);
        }
        if !self.storage.is_storing_election() {
            self.events.extend(self.held.drain(..));
        }
        if let QuorumPhase::Stopping(until) = self.phase
            && (self.is_due(until) || !self.calls.is_busy(QuorumLane::Change))
            && !self.storage.is_in_flight()
        {
            self.phase = QuorumPhase::Ended;
            self.events.push_back(QuorumEvent::Stopped);
        }
    }

    /// Emits a call or response. While the election state is being written to disk, the message is
    /// held back, so that no peer learns of an epoch or vote that a power cut could undo.
    pub(super) fn send(&mut self, message: QuorumEvent) {
        if self.storage.is_storing_election() && !planted(Bug::QuorumVoteNotStored) {
            self.held.push(message);
        } else {
            self.events.extend(self.held.drain(..));
            self.events.push_back(message);
        }
    }
}
