//! The metadata quorum: Kafka's KRaft protocol (KIP-595, 630, 853, 996) as a state machine that
//! performs no I/O. Metadata records are opaque values here. See `docs/quorum.md`.
//!
//! Inputs update the state and respond to requests. [`Quorum::tick`] then does the work that is due
//! in the current role, and computes the next deadline.
//!
//! [`Quorum`] itself is the algorithm: election, leader and follower. `founding`, `joining`,
//! `calls` and `voter_changes` are machines that own their state and know no `Quorum`. This file
//! routes between the parts.

mod announcements;
mod batches;
mod calls;
mod clock;
mod commits;
mod describe;
mod election;
mod fetch_service;
mod follower;
mod founding;
mod generations;
mod interface;
mod joining;
mod layout;
mod leader;
mod local;
mod log;
mod recovery;
mod requests;
mod start;
mod storage;
mod survivor;
mod voter_changes;
mod voter_list;
mod voters;

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

pub use generations::has_recovery_between;
pub use interface::{InheritedImage, QuorumConfig, QuorumEvent};
pub use joining::VoterFitness;
pub use layout::{COMMITTED_FILE, KAFKA_BARRIER_FILE, METADATA_DIRECTORY, METADATA_TOPIC};
pub use survivor::{BlockingDisk, SurvivingLog, founding_snapshot};

use crate::config::Endpoint;
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::protocol::{Call, CallFailure, CallResult};
use crate::record::Batch;
use crate::trace::Event;
use crate::types::{Address, Instant, NodeId, Now};
use batches::{SnapshotContent, inspect};
use calls::{CallPurpose, SentCall};
use commits::SnapshotFile;
use log::{LogPoint, MetadataLog};
use voters::{ReplicaKey, VoterSet};

/// An output of a machine, which [`Quorum::carry_out`] routes.
#[derive(PartialEq, Eq, Debug)]
enum QuorumAction {
    Inform(String),
    Warn(String),
    Fail(String),
    /// Durably create or remove a marker file.
    SetFlag(&'static str, bool),
    /// Dropped if the connection is not free. The machine repeats it at the next tick.
    Call(CallPurpose, Address, Call),
    /// Delay the next call on this call's connection.
    Pause(SentCall, Duration),
}

#[derive(Debug)]
enum QuorumPhase {
    Loading(Box<recovery::QuorumRecovery>),
    /// The directory is empty, and the node asks the configured controllers which cluster to join.
    Discovering(Box<recovery::QuorumRecovery>),
    StoringClusterId {
        found: Box<recovery::QuorumRecovery>,
        is_founder: bool,
    },
    /// The files are being updated to match the state in memory.
    Preparing,
    Running,
    /// Waits for pending writes and, until the given time, for the voters to confirm a resignation.
    Stopping(Instant),
    /// Stopped or failed.
    Ended,
}

#[derive(Debug)]
enum QuorumRole {
    /// The node has no leader and looks for one. If it is a voter, it starts a pre-vote at the
    /// given time.
    Unattached(Instant),
    Prospective(election::Ballot),
    Candidate(election::Ballot),
    Follower(follower::LeaderContact),
    Leader(Box<leader::QuorumLeadership>),
}

/// One node's part in the metadata quorum: observer, voter or leader.
pub struct Quorum {
    own: local::LocalReplica,
    prng: Prng,
    clock: clock::QuorumClock,
    phase: QuorumPhase,
    role: QuorumRole,
    election: layout::ElectionState,
    log: MetadataLog,
    bootstrap_records: Vec<Vec<u8>>,
    /// The leader's last reported address. Kept because the leader may be missing from this node's
    /// voter set.
    last_leader: Option<Address>,
    /// For each controller, why the last attempt to find the leader through it failed.
    problems: BTreeMap<Address, String>,
    reported_epoch: Option<i32>,
    clock_warning_epoch: Option<i32>,
    /// The controllers in the metadata, voters or not.
    registered_controllers: Vec<(NodeId, Vec<Endpoint>)>,
    storage: storage::QuorumStorage,
    commits: commits::CommitProgress,
    calls: calls::QuorumCalls,
    founding: founding::FoundingState,
    standing: joining::VoterStanding,
    voter_list: voter_list::VoterListWatch,
    events: VecDeque<QuorumEvent>,
    /// Calls and responses that wait until the election state is durable.
    held: Vec<QuorumEvent>,
}

/// Leaves out the metadata log, whose records may be credentials.
impl core::fmt::Debug for Quorum {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut text = f.debug_struct("Quorum");
        text.field("own", &self.own.key).field("election", &self.election).finish_non_exhaustive()
    }
}

impl Quorum {
    fn inform(&mut self, text: String) {
        self.events.push_back(QuorumEvent::Log(Event::Cluster(text)));
    }

    fn warn(&mut self, text: String) {
        self.events.push_back(QuorumEvent::Log(Event::ClusterProblem(text)));
    }

    fn fail(&mut self, reason: String) {
        self.enter(QuorumRole::Unattached(self.clock.now()));
        self.phase = QuorumPhase::Ended;
        self.events.push_back(QuorumEvent::Failed(reason));
    }

    fn voters(&self) -> &VoterSet {
        self.own.voters_in(&self.log)
    }

    /// Returns the other voters for which `is_wanted` holds. A voter with several addresses appears
    /// once per address.
    fn other_voters(&self, is_wanted: impl Fn(ReplicaKey) -> bool) -> Vec<(ReplicaKey, Address)> {
        (self.voters().others(self.own.key))
            .filter(|voter| is_wanted(voter.key))
            .flat_map(|voter| self.own.addresses_of(voter).into_iter().map(|at| (voter.key, at)))
            .collect()
    }

    /// Appends a batch if it is intact and continues the log.
    fn append_batch(&mut self, batch: &Batch<'_>) -> bool {
        let point = LogPoint::after(batch);
        let fits = self.log.is_continued_by(batch) && point.epoch <= self.election.epoch;
        let Some(controls) = inspect(batch).filter(|_| fits) else { return false };
        let position = self.storage.append(batch.bytes(), point.end);
        self.log.push(batch, position, controls.voters);
        self.clock.changed();
        true
    }

    /// Replaces the whole log with a snapshot.
    fn install_snapshot(&mut self, file: SnapshotFile, content: SnapshotContent) {
        self.storage.install_snapshot(file.id, file.bytes.clone());
        self.log = MetadataLog::new(file.id, content.voters);
        self.start_from_snapshot(file.bytes, content.records);
        self.commits.schedule_snapshot(&self.log, self.clock.now());
    }

    /// Adopts the snapshot at the start of the log.
    fn start_from_snapshot(&mut self, bytes: Vec<u8>, records: Vec<Vec<u8>>) {
        let id = self.log.start();
        if id.end > 0 {
            self.commits.start_from(SnapshotFile { id, bytes }, records);
        } else if !records.is_empty() {
            self.bootstrap_records = records;
        }
    }

    /// Emits a call or response. While the election state is being written to disk, the message is
    /// held back, so that no peer learns of an epoch or vote that a power cut could undo.
    fn send(&mut self, message: QuorumEvent) {
        if self.storage.is_storing_election() && !planted(Bug::QuorumVoteNotStored) {
            self.held.push(message);
        } else {
            self.events.extend(self.held.drain(..));
            self.events.push_back(message);
        }
    }

    /// Sends a call, unless its connection is in use or backs off.
    fn call(&mut self, purpose: CallPurpose, to: Address, build: impl FnOnce(&Self) -> Call) {
        if self.calls.is_free(purpose, &to, &mut self.clock) {
            let call = build(self);
            let event = self.calls.open(purpose, to, call);
            self.send(event);
        }
    }

    /// Handles the result of a [`QuorumEvent::Call`].
    pub fn answered(&mut self, now: Now, token: u64, result: CallResult<'_>) {
        self.clock.begin_input(now);
        let Some(call) = self.calls.close(token) else { return };
        if !matches!(self.phase, QuorumPhase::Running | QuorumPhase::Discovering(_)) {
            return;
        }
        if call.is_current {
            self.calls.back_off(now.instant, &call, matches!(result, Err(CallFailure::Closed)));
        }
        let (own, at) = (&self.own, &call.address);
        match call.purpose {
            CallPurpose::Introduction => {
                let voters =
                    matches!(self.phase, QuorumPhase::Running).then(|| own.voters_in(&self.log));
                let action = self.founding.introduced(own, now.instant, voters, at, result);
                self.carry_out(action);
            }
            CallPurpose::Seek | CallPurpose::Fetch => self.fetch_answered(&call, result),
            CallPurpose::FetchSnapshot => self.snapshot_part_answered(&call, result),
            CallPurpose::Vote(voter) => self.vote_answered(&call, voter, result),
            CallPurpose::BeginEpoch => self.begin_epoch_answered(&call, result),
            CallPurpose::EndEpoch => {}
            CallPurpose::ProbeNamesake(key) => {
                let action = self.standing.namesake_probed(own, at, key, result);
                self.carry_out(action);
            }
            CallPurpose::ProbeVoter(key) => {
                self.calls.pause(now.instant, &call, Duration::ZERO);
                if let Some(leadership) = self.leadership_mut() {
                    leadership.changes.probed(key, at, &joining::probe_outcome(result));
                }
            }
            CallPurpose::AddSelf | CallPurpose::RemoveNamesake | CallPurpose::UpdateSelf => {
                let actions = self.standing.change_answered(own.key.node, call, result);
                self.carry_out(actions);
            }
        }
    }

    fn carry_out(&mut self, actions: impl IntoIterator<Item = QuorumAction>) {
        for action in actions {
            match action {
                QuorumAction::Inform(text) => self.inform(text),
                QuorumAction::Warn(text) => self.warn(text),
                QuorumAction::Fail(reason) => self.fail(reason),
                QuorumAction::SetFlag(name, is_set) => self.storage.set_flag(name, is_set),
                QuorumAction::Call(purpose, to, call) => self.call(purpose, to, |_| call),
                QuorumAction::Pause(call, time) => self.calls.pause(self.clock.now(), &call, time),
            }
        }
    }

    fn begin_repair(&mut self) {
        let action = self.standing.begin_repair();
        self.carry_out([action]);
    }

    fn keep_standing(&mut self) {
        let (key, known) = (self.own.key, self.commits.known());
        let mut committed = self.log.voter_sets().iter().filter(|(end, _)| *end <= known);
        if !self.standing.was_voter() && committed.any(|(_, voters)| voters.contains(key)) {
            let action = self.standing.remember_being_voter();
            self.carry_out(action);
        }
        let action = match &self.role {
            _ if self.standing.may_be_copy() => joining::probe_namesake(&self.own, self.voters()),
            QuorumRole::Follower(contact) if contact.is_caught_up && self.storage.is_settled() => {
                let follower = joining::SyncedFollower {
                    leader: self.election.leader,
                    leader_address: &contact.address,
                    epoch: self.election.epoch,
                    delivered: self.commits.delivered,
                    voters: self.log.voters_at(i64::MAX).filter(|_| self.are_voters_committed()),
                };
                self.standing.caught_up(&self.own, &follower)
            }
            _ => None,
        };
        self.carry_out(action);
    }
}

#[cfg(test)]
mod tests;
