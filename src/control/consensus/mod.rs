//! The metadata quorum: Kafka's KRaft protocol (KIP-595, 630, 853, 996) as a state machine that
//! performs no I/O. Metadata records are opaque values here. See `docs/quorum.md`.
//!
//! Inputs update the state and respond to requests. [`Quorum::tick`] then does the work that is due
//! in the current role, and computes the next deadline.

mod announcements;
mod batches;
mod calls;
mod commits;
mod describe;
mod election;
mod fetch_service;
mod fitness;
mod follower;
mod founding;
mod generations;
mod interface;
mod joining;
mod layout;
mod leader;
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
use std::collections::VecDeque;

pub use fitness::VoterFitness;
pub use generations::has_recovery_between;
pub use interface::{InheritedImage, QuorumConfig, QuorumEvent};
pub use layout::{COMMITTED_FILE, KAFKA_BARRIER_FILE, METADATA_DIRECTORY, METADATA_TOPIC};
pub use survivor::{BlockingDisk, SurvivingLog, founding_snapshot};

use crate::config::{ClusterSettings, Endpoint};
use crate::io::FileName;
use crate::prng::Prng;
use crate::trace::Event;
use crate::types::{Address, ClusterId, Instant, NodeId, Now};
use voters::{QuorumVoter, VoterSet};

/// Interval between log messages about a persistent problem.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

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
    /// The entry that this node has, or would have, among the voters.
    own: QuorumVoter,
    cluster_id: Option<ClusterId>,
    root: FileName,
    settings: ClusterSettings,
    prng: Prng,
    now: Now,
    wake_at: Option<Instant>,
    report_at: Instant,
    phase: QuorumPhase,
    role: QuorumRole,
    election: layout::ElectionState,
    log: log::MetadataLog,
    /// `controller.quorum.voters`, used if the log has no voter set (`kraft.version` 0).
    static_voters: VoterSet,
    /// The controllers in the metadata, voters or not.
    registered_controllers: Vec<(NodeId, Vec<Endpoint>)>,
    storage: storage::QuorumStorage,
    commits: commits::CommitProgress,
    calls: calls::QuorumCalls,
    founding: founding::FoundingState,
    standing: joining::VoterStanding,
    /// `None` until [`Quorum::set_fitness`] is called; the node then counts as fit to vote and
    /// lead.
    fitness: Option<VoterFitness>,
    voter_list: voter_list::VoterListWatch,
    events: VecDeque<QuorumEvent>,
    /// Calls and responses that wait until the election state is durable.
    held: Vec<QuorumEvent>,
}

/// Leaves out the metadata log, whose records may be credentials.
impl core::fmt::Debug for Quorum {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut text = f.debug_struct("Quorum");
        text.field("own", &self.own).field("election", &self.election).finish_non_exhaustive()
    }
}

impl Quorum {
    /// The latest voter set in the log, committed or not, or else the static voters.
    fn voters(&self) -> &VoterSet {
        self.log.voter_sets().last().map_or(&self.static_voters, |(_, voters)| voters)
    }

    /// Picks the endpoint of this node's first controller listener name, or else the first
    /// endpoint.
    fn address_among(&self, endpoints: &[Endpoint]) -> Option<Address> {
        let name = self.settings.controller_listener_names.first();
        let at = endpoints.iter().find(|at| Some(&at.name) == name).or(endpoints.first())?;
        Some(Address { host: at.host.clone(), port: at.port })
    }

    fn own_address(&self) -> Option<Address> {
        self.address_among(&self.own.endpoints)
    }

    fn cluster_text(&self) -> String {
        self.cluster_id.map(|id| id.to_string()).unwrap_or_default()
    }

    fn wake(&mut self, at: Instant) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Makes the current or next tick re-evaluate the state.
    fn changed(&mut self) {
        self.wake(self.now.instant);
    }

    /// Whether `at` has been reached. If not, schedules a wake-up for that time.
    fn is_due(&mut self, at: Instant) -> bool {
        if self.now.instant < at {
            self.wake(at);
        }
        self.now.instant >= at
    }

    /// Schedules a wake-up after `duration`, and returns its time. The delay is at least 1 ms,
    /// because `tick` loops for as long as a wake-up is due.
    fn after(&mut self, duration: Duration) -> Instant {
        let at = self.now.instant.after(duration.max(Duration::from_millis(1)));
        self.wake(at);
        at
    }

    fn is_report_due(&mut self) -> bool {
        let is_due = self.is_due(self.report_at);
        if is_due {
            self.report_at = self.after(REPORT_INTERVAL);
        }
        is_due
    }

    fn inform(&mut self, text: String) {
        self.events.push_back(QuorumEvent::Log(Event::Cluster(text)));
    }

    fn warn(&mut self, text: String) {
        self.events.push_back(QuorumEvent::Log(Event::ClusterProblem(text)));
    }

    fn fail(&mut self, reason: String) {
        self.enter(QuorumRole::Unattached(self.now.instant));
        self.phase = QuorumPhase::Ended;
        self.events.push_back(QuorumEvent::Failed(reason));
    }
}

#[cfg(test)]
mod tests;
