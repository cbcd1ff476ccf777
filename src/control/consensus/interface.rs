//! The quorum's public interface: its configuration, inputs and output events.

use core::fmt;
use core::net::IpAddr;
use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use super::batches::BatchSequence;
use super::calls::{QuorumCalls, QuorumLane};
use super::clock::QuorumClock;
use super::commits::CommitProgress;
use super::founding::FoundingState;
use super::joining::{VoterFitness, VoterStanding};
use super::layout::ElectionState;
use super::local::LocalReplica;
use super::log::{LogPoint, MetadataLog};
use super::recovery::QuorumRecovery;
use super::storage::{QuorumStorage, StorageOutcome};
use super::voter_list::VoterListWatch;
use super::{Quorum, QuorumPhase, QuorumRole};
use crate::config::{ClusterSettings, Endpoint};
use crate::io::{DiskError, DiskOp, DiskResult, FileName};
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
    pub fn new(now: Now, mut config: QuorumConfig) -> Self {
        let (mut prng, inherited) = (Prng::new(config.seed), config.inherited.take());
        let own = LocalReplica::new(config, Uuid::from_random(|| prng.next_u64()));
        let settings = &own.settings;
        let reserve_bytes = (settings.snapshot_bytes / 8).clamp(32 << 10, 2 << 20);
        let recovery = Box::new(QuorumRecovery::new());
        let first = recovery.request(&own.root).map(|op| QuorumEvent::Disk { token: 0, op });
        Self {
            storage: QuorumStorage::new(own.root.clone(), reserve_bytes),
            commits: CommitProgress::new(settings.snapshot_bytes, settings.snapshot_interval),
            calls: QuorumCalls::new(settings.request_timeout, own.fetch_wait(), own.retry_step()),
            founding: FoundingState::new(inherited),
            standing: VoterStanding::default(),
            voter_list: VoterListWatch::default(),
            own,
            prng,
            clock: QuorumClock::new(now),
            phase: QuorumPhase::Loading(recovery),
            role: QuorumRole::Unattached(now.instant),
            election: ElectionState::default(),
            log: MetadataLog::default(),
            bootstrap_records: Vec::new(),
            last_leader: None,
            problems: BTreeMap::new(),
            reported_epoch: None,
            clock_warning_epoch: None,
            registered_controllers: Vec::new(),
            events: VecDeque::from_iter(first),
            held: Vec::new(),
        }
    }

    pub fn next_event(&mut self) -> Option<QuorumEvent> {
        self.events.pop_front()
    }

    /// When to call [`Quorum::tick`] next. A tick is due immediately after any input.
    pub fn deadline(&self) -> Option<Instant> {
        self.clock.wake_at
    }

    /// The current leader: this node, or the node that it follows.
    pub fn leader(&self) -> Option<(NodeId, Address)> {
        match &self.role {
            QuorumRole::Leader(_) => Some((self.own.key.node, self.own.address()?)),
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
        self.own.cluster_id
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
        &self.bootstrap_records
    }

    /// Answers [`QuorumEvent::Formatted`] by failing. Drops the queued events, which may already
    /// include the writes that found a cluster.
    pub fn refuse_bootstrap_records(&mut self, reason: String) {
        self.events.clear();
        self.fail(reason);
    }

    /// Declares that the node already has data of a cluster. If the metadata log is missing, the
    /// node then fetches it or fails, but never founds a new cluster. Call this before any other
    /// input.
    pub fn forbid_founding(&mut self) {
        self.founding.forbid();
    }

    /// Sets `default.replication.factor`, as a hint of how many nodes the cluster will have.
    pub fn set_replication_factor(&mut self, factor: usize) {
        self.founding.set_replication_factor(factor);
    }

    /// The controller that this node expects at an address.
    pub fn controller_at(&self, address: &Address) -> Option<NodeId> {
        let leader = self.leader().filter(|(_, at)| at == address).map(|(node, _)| node);
        leader.or_else(|| {
            let mut there =
                self.voters().iter().filter(|it| self.own.addresses_of(it).contains(address));
            there.next().filter(|_| there.next().is_none()).map(|it| it.key.node)
        })
    }

    /// Whether each call should open a new connection. True if the only known controller is a name
    /// with a single address: that may be a load balancer, and new connections reach the different
    /// nodes behind it.
    pub fn is_sampling_names(&self) -> bool {
        self.leader_id() < 0 && self.voters().is_empty() && self.founding.has_one_name(&self.own)
    }

    /// Records the result of a DNS lookup. The caller must report the addresses before connecting
    /// to them, and must resolve the configured names regularly while there is no leader.
    pub fn resolved(&mut self, now: Now, host: &str, ips: Vec<IpAddr>) {
        let servers = &self.own.settings.bootstrap_servers;
        if servers.iter().any(|at| at.host == host) {
            self.clock.begin_input(now);
            let outdated = self.founding.resolved(servers, now.instant, host, ips);
            self.problems.retain(|at, _| !outdated.contains(at));
        }
    }

    /// Declares that the files were restored from a backup. Call this before any input.
    pub fn distrust_log(&mut self) {
        self.standing.distrust_log();
    }

    /// While `is_held` is set, the node does not add itself as a new voter. Without this, a node
    /// that exits because its broker registration is rejected would leave a dead voter in the
    /// quorum.
    pub fn hold_joining(&mut self, is_held: bool) {
        self.standing.hold(is_held);
    }

    /// Updates the facts from the committed metadata. Call this before any other input, and after
    /// each event with committed records.
    pub fn set_fitness(&mut self, fitness: VoterFitness) {
        let warning = self.standing.set_fitness(&self.own, fitness);
        self.carry_out(warning);
        self.clock.changed();
    }

    /// Whether this node supports all feature levels in the committed metadata that it has seen.
    /// After a restart, it may see an unsupported level only after winning an election, and then
    /// resigns.
    pub fn is_fit_to_lead(&self) -> bool {
        self.standing.is_fit_to_lead()
    }

    /// Writes `records` as the snapshot of the metadata at `end`, which must be the end offset of
    /// an emitted event. The epoch is taken from the log.
    ///
    /// # Panics
    ///
    /// If `end` is not the end of a committed batch.
    pub fn write_snapshot(&mut self, now: Now, end: Offset, _epoch: i32, records: Vec<Vec<u8>>) {
        self.clock.begin_input(now);
        if matches!(self.phase, QuorumPhase::Running) {
            self.commits.write_snapshot(&self.log, &mut self.storage, end.get(), records);
        }
    }

    /// Appends one batch. Does nothing once this node has resigned.
    pub fn append(&mut self, now: Now, records: &[Vec<u8>]) {
        self.clock.begin_input(now);
        if self.is_leader() && !records.is_empty() {
            self.append_own(&self.next_batches().data(records));
        }
    }

    pub(super) fn next_batches(&self) -> BatchSequence {
        let next = LogPoint { epoch: self.election.epoch, end: self.log.end() };
        BatchSequence::new(next, self.clock.timestamp())
    }

    /// Handles the result of a disk request. The token is unused, since only one request is in
    /// flight at a time.
    pub fn disk_answered(&mut self, now: Now, _token: u32, result: DiskResult) {
        self.clock.begin_input(now);
        if !self.storage.is_in_flight() {
            return self.continue_loading(result);
        }
        let Some(outcome) = self.storage.answered(now.instant, result) else { return };
        let directory = self.storage.directory.clone();
        let delayed = |error| {
            format!("could not write the metadata log in {directory}: {error}; trying again")
        };
        match outcome {
            StorageOutcome::SnapshotWritten => {
                self.commits.snapshot_written(&mut self.log, &mut self.storage, now.instant)
            }
            StorageOutcome::SnapshotFailed(error) => {
                self.commits.snapshot_failed(&mut self.clock);
                self.warn(format!("could not write a metadata snapshot in {directory}: {error}"));
            }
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

    /// Since when a write of the metadata log has been in flight.
    pub fn awaits_disk_since(&self) -> Option<Instant> {
        self.storage.in_flight_since()
    }

    /// Resigns because this node's disk is slow, if a majority of the voters are other nodes that
    /// are sound and keep up. Returns whether it has resigned.
    pub fn give_way(&mut self, now: Now, is_sound: impl Fn(NodeId) -> bool) -> bool {
        let Some(leadership) = self.leadership().filter(|it| it.is_announced) else { return false };
        let is_recent = |at| now.instant.since(at) < self.own.settings.fetch_timeout / 2;
        let has_successors = self.voters().has_majority(|key| {
            let replica = leadership.replicas.get(&key).filter(|it| it.knows_high_watermark);
            is_sound(key.node) && replica.is_some_and(|it| it.caught_up_at.is_some_and(is_recent))
        });
        if has_successors {
            self.clock.begin_input(now);
            self.resign("its disk is slow");
        }
        has_successors
    }

    /// Resigns, finishes pending writes, and then emits [`QuorumEvent::Stopped`].
    pub fn stop(&mut self, now: Now) {
        self.clock.begin_input(now);
        if matches!(self.phase, QuorumPhase::Stopping(_)) {
            return;
        }
        if matches!(self.phase, QuorumPhase::Ended) {
            return self.events.push_back(QuorumEvent::Stopped);
        }
        let mut until = now.instant;
        if self.leadership().is_some() {
            self.resign("it is stopping");
            until = self.clock.after(FAREWELL_TIME);
        }
        if matches!(self.phase, QuorumPhase::Running) {
            self.commits.mark_committed(&mut self.storage, now.instant);
        }
        self.phase = QuorumPhase::Stopping(until);
    }

    /// Issues the writes and calls that result from the inputs since the last tick, and handles
    /// timers.
    pub fn tick(&mut self, now: Now) {
        while self.clock.wake_at.is_some_and(|at| at <= now.instant) {
            self.clock.begin_tick(now);
            match self.phase {
                QuorumPhase::Discovering(_) => self.discover(),
                QuorumPhase::Preparing if self.storage.is_settled() => self.begin_running(),
                QuorumPhase::Running => self.run(),
                QuorumPhase::Ended => return,
                _ => {}
            }
            if self.clock.wake_at.is_none_or(|at| at > now.instant) {
                self.flush();
            }
        }
    }

    fn run(&mut self) {
        if let Some(reason) =
            self.founding.callers.stop_reason.take_if(|_| self.storage.is_settled())
        {
            return self.fail(reason);
        }
        self.update_high_watermark();
        self.commits.deliver(&self.log, &mut self.storage, &mut self.clock, &mut self.events);
        self.keep_standing();
        match self.role {
            QuorumRole::Leader(_) => self.lead(),
            QuorumRole::Follower(_) => self.follow(),
            _ => {
                self.campaign();
                self.seek_leader();
            }
        }
        let (has_leader, is_caught_up) = (self.leader_id() >= 0, self.is_caught_up());
        let warning =
            self.voter_list.watch(&self.own, &self.log, has_leader, is_caught_up, &mut self.clock);
        self.carry_out(warning);
    }

    fn flush(&mut self) {
        if let Some(op) = self.storage.next_request(self.clock.now()) {
            self.events.push_back(QuorumEvent::Disk { token: 0, op });
        }
        if let Some(at) = self.storage.retry_at() {
            self.clock.wake(at);
        }
        if !self.storage.is_storing_election() {
            self.events.extend(self.held.drain(..));
        }
        if let QuorumPhase::Stopping(until) = self.phase
            && (self.clock.is_due(until) || !self.calls.is_busy(QuorumLane::Change))
            && !self.storage.is_in_flight()
        {
            self.phase = QuorumPhase::Ended;
            self.events.push_back(QuorumEvent::Stopped);
        }
    }
}
