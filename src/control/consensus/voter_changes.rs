//! The leader adds, removes and updates voters (KIP-853), one change at a time. A voter set takes
//! effect as soon as it is appended, so the leader appends it only if a majority of the new voters
//! is fetching and could commit it.

use core::time::Duration;

use super::Quorum;
use super::batches::voters_record;
use super::calls::{CallPurpose, SentCall};
use super::joining::probe_outcome;
use super::requests::QuorumRequest;
use super::voters::{
    KRAFT_VERSIONS, QuorumVoter, ReplicaKey, VoterSet, is_loopback, owned_endpoints,
};
use crate::planted::{Bug, planted};
use crate::protocol::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use crate::protocol::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use crate::protocol::messages::update_raft_voter::{
    CurrentLeader, UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};
use crate::protocol::{ApiKey, CallResult, ErrorCode};
use crate::types::{Instant, Uuid};

const PENDING_CHANGES_MAX: usize = 32;
const ENDPOINTS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 255;

#[derive(Debug)]
enum VoterChange {
    Add(QuorumVoter),
    Remove(ReplicaKey),
    Update(QuorumVoter),
}

impl VoterChange {
    fn entry(&self) -> Option<&QuorumVoter> {
        match self {
            Self::Add(voter) | Self::Update(voter) => Some(voter),
            Self::Remove(_) => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct PendingVoterChange {
    pub(super) request: QuorumRequest,
    change: VoterChange,
    waits_for_commit: bool,
    received_at: Instant,
    expires_at: Instant,
    /// The result of probing the voter at its new address; `None` until the probe completes.
    probe: Option<Result<(), String>>,
    /// End offset of the change's record, once it is appended.
    appended: Option<i64>,
}

#[derive(Debug)]
enum ChangeObstacle {
    Refused(ErrorCode, String),
    /// A temporary obstacle that may clear before the request expires.
    Waiting(String),
}

use ChangeObstacle::{Refused, Waiting};

fn not_leader() -> ChangeObstacle {
    Refused(ErrorCode::NotLeaderOrFollower, "this node does not lead the metadata quorum".into())
}

fn check_entry(voter: &QuorumVoter) -> Result<(), ChangeObstacle> {
    let are_usable = voter.endpoints.iter().all(|at| {
        !at.is_wildcard() && at.port != 0 && at.host.len().max(at.name.len()) <= NAME_BYTES_MAX
    });
    let problem = if voter.key.node.get() < 0 || voter.key.directory == Uuid::ZERO {
        "a voter needs a node id and a directory id"
    } else if !are_usable || !(1..=ENDPOINTS_MAX).contains(&voter.endpoints.len()) {
        "a voter needs a controller listener with a host and a port that others can connect to"
    } else if !(voter.kraft_versions.0..=voter.kraft_versions.1).contains(&1) {
        "a voter has to support kraft.version 1"
    } else {
        return Ok(());
    };
    Err(Refused(ErrorCode::InvalidRequest, problem.to_owned()))
}

impl Quorum {
    pub(super) fn serve_add(&mut self, to: QuorumRequest, request: &AddRaftVoterRequest<'_>) {
        // Assume `kraft.version` 1: any replica that fetches with a directory id supports it.
        let change = VoterChange::Add(QuorumVoter {
            key: ReplicaKey::new(request.voter_id, request.voter_directory_id),
            endpoints: owned_endpoints!(request.listeners),
            kraft_versions: KRAFT_VERSIONS,
        });
        let mut pending = self.pending_change(to, change);
        pending.waits_for_commit = request.ack_when_committed;
        if let Ok(millis @ 1..) = u64::try_from(request.timeout_ms) {
            let expires_at = self.now.instant.after(Duration::from_millis(millis));
            pending.expires_at = pending.expires_at.min(expires_at);
        }
        self.queue_change(request.cluster_id, self.election.epoch, pending);
    }

    pub(super) fn serve_remove(&mut self, to: QuorumRequest, request: &RemoveRaftVoterRequest<'_>) {
        let key = ReplicaKey::new(request.voter_id, request.voter_directory_id);
        let pending = self.pending_change(to, VoterChange::Remove(key));
        self.queue_change(request.cluster_id, self.election.epoch, pending);
    }

    pub(super) fn serve_update(&mut self, to: QuorumRequest, request: &UpdateRaftVoterRequest<'_>) {
        let versions = request.k_raft_version_feature;
        let change = VoterChange::Update(QuorumVoter {
            key: ReplicaKey::new(request.voter_id, request.voter_directory_id),
            endpoints: owned_endpoints!(request.listeners),
            kraft_versions: (versions.min_supported_version, versions.max_supported_version),
        });
        // Respond before the commit: a Kafka voter does not fetch until it has this response.
        let pending =
            PendingVoterChange { waits_for_commit: false, ..self.pending_change(to, change) };
        self.queue_change(request.cluster_id, request.current_leader_epoch, pending);
    }

    fn pending_change(&self, request: QuorumRequest, change: VoterChange) -> PendingVoterChange {
        PendingVoterChange {
            request,
            change,
            waits_for_commit: true,
            received_at: self.now.instant,
            expires_at: self.now.instant.after(self.settings.request_timeout * 3 / 2),
            probe: None,
            appended: None,
        }
    }

    fn queue_change(&mut self, cluster_id: Option<&str>, epoch: i32, pending: PendingVoterChange) {
        let queued = self.leadership().map_or(0, |leadership| leadership.changes.len());
        let checked = match self.admit(cluster_id).and(self.check_leads(epoch)) {
            Err(ErrorCode::BrokerNotAvailable | ErrorCode::NotLeaderOrFollower) => {
                Err(not_leader())
            }
            Err(error) => Err(Refused(error, format!("this is cluster {}", self.cluster_text()))),
            Ok(()) if self.kraft_version() == 0 => Err(Refused(
                ErrorCode::UnsupportedVersion,
                "the voters of a static quorum (kraft.version 0) cannot change".to_owned(),
            )),
            Ok(()) if queued >= PENDING_CHANGES_MAX => {
                Err(Waiting("too many voter changes are pending".to_owned()))
            }
            Ok(()) => pending.change.entry().map_or(Ok(()), check_entry),
        };
        match self.leadership_mut() {
            Some(leadership) if checked.is_ok() => {
                leadership.changes.push(pending);
                // Complete the parked fetches, so that live replicas send the new fetches that
                // `check_available` waits for.
                for fetch in core::mem::take(&mut leadership.parked) {
                    self.answer_fetch(&fetch);
                }
            }
            _ => self.answer_change(pending.request, checked),
        }
    }

    pub(super) fn interrupt_change(&mut self, pending: &PendingVoterChange) {
        self.answer_change(pending.request, Err(not_leader()));
    }

    fn answer_change(&mut self, to: QuorumRequest, result: Result<(), ChangeObstacle>) {
        let (error_code, error_message) = match &result {
            Ok(()) => (0, None),
            Err(Refused(error, text)) => (error.code(), Some(text.as_str())),
            Err(Waiting(text)) => (ErrorCode::RequestTimedOut.code(), Some(text.as_str())),
        };
        let throttle_time_ms = 0;
        if to.api == ApiKey::AddRaftVoter {
            self.respond(to, &AddRaftVoterResponse { throttle_time_ms, error_code, error_message });
        } else if to.api == ApiKey::RemoveRaftVoter {
            let response = RemoveRaftVoterResponse { throttle_time_ms, error_code, error_message };
            self.respond(to, &response);
        } else {
            // A Kafka voter ends its process if it receives INVALID_REQUEST.
            let is_fatal = error_code == ErrorCode::InvalidRequest.code();
            let error_code = if is_fatal { ErrorCode::RequestTimedOut.code() } else { error_code };
            let leader = self.leader_for(to);
            let (host, port) =
                leader.as_ref().map_or(("", 0), |(_, at)| (&at.host, at.port.into()));
            let (leader_id, leader_epoch) = (self.leader_id(), self.election.epoch);
            let current_leader = CurrentLeader { leader_id, leader_epoch, host, port };
            let response = UpdateRaftVoterResponse { throttle_time_ms, error_code, current_leader };
            self.respond(to, &response);
        }
    }

    /// Whether a voter change may start. The previous change and a record of this epoch must both
    /// be committed; otherwise an earlier leader's change, unknown to this leader, could still take
    /// effect.
    fn may_change_voters(&self) -> bool {
        self.is_leader()
            && (self.are_voters_committed() || planted(Bug::QuorumOverlapsVoterChanges))
    }

    fn append_voters(&mut self, voters: &VoterSet) {
        self.inform(format!("the voters of the metadata quorum are now {voters}"));

        self.append_own(&self.next_batches().control(&[voters_record(voters)]));
        // Joining voters have their address probed, but the voter that founded the cluster never
        // did.
        if let Some(own) = self.own_address().filter(is_loopback)
            && self.other_voters(|_| true).iter().any(|(_, at)| !is_loopback(at))
        {
            self.warn(format!(
                "this voter advertises {own}, which voters on other machines cannot reach: add the \
                 controller listener to advertised.listeners, and restart it"
            ));
        }
    }

    pub(super) fn advance_voter_changes(&mut self) {
        let own = self.voters().get(self.own.key.node).filter(|entry| entry.key == self.own.key);
        if own.is_some_and(|entry| self.is_outdated(entry)) && self.may_change_voters() {
            self.append_voters(&self.voters().with(self.own.clone()));
        }
        let Some(leadership) = self.leadership_mut() else { return };
        let mut changes = core::mem::take(&mut leadership.changes);
        changes.retain_mut(|pending| {
            let result = self.advance_change(pending);
            let is_waiting = matches!(result, Err(Waiting(_))) && !self.is_due(pending.expires_at);
            if !is_waiting {
                self.answer_change(pending.request, result);
            }
            is_waiting
        });
        self.leadership_mut().expect("a voter change does not end the role").changes = changes;
    }

    fn advance_change(&mut self, pending: &mut PendingVoterChange) -> Result<(), ChangeObstacle> {
        if pending.appended.is_none() {
            if !self.may_change_voters() || !self.voters().contains(self.own.key) {
                return Err(Waiting("an election or voter change is not committed yet".into()));
            }
            let voters = self.changed_voters(&pending.change)?;
            if voters == *self.voters() {
                return Ok(());
            }
            if let Some(voter) = pending.change.entry() {
                self.check_reachable(voter, pending.probe.as_ref())?;
            }
            self.check_available(pending, &voters)?;
            self.append_voters(&voters);
            pending.appended = Some(self.log.end());
        }
        if pending.waits_for_commit && self.commits.high_watermark < pending.appended {
            return Err(Waiting(
                "the change is not committed yet; it may still take effect".into(),
            ));
        }
        Ok(())
    }

    fn changed_voters(&self, change: &VoterChange) -> Result<VoterSet, ChangeObstacle> {
        let voters = self.voters();
        match change {
            VoterChange::Add(new) => {
                let ReplicaKey { node, directory } = new.key;
                match voters.keys().find(|key| key.node == node || key.directory == directory) {
                    Some(key) => {
                        Err(Refused(ErrorCode::DuplicateVoter, format!("{key} is already a voter")))
                    }
                    None => Ok(voters.with(new.clone())),
                }
            }
            VoterChange::Remove(key) | VoterChange::Update(QuorumVoter { key, .. })
                if !voters.contains(*key) =>
            {
                Err(Refused(ErrorCode::VoterNotFound, format!("{key} is not a voter")))
            }
            VoterChange::Remove(key) if voters.is_only(*key) => Err(Refused(
                ErrorCode::InvalidRequest,
                format!("node {} is the only voter: add another one first", key.node),
            )),
            VoterChange::Remove(key) => Ok(voters.without(key.node)),
            VoterChange::Update(voter) => Ok(voters.with(voter.clone())),
        }
    }

    /// Checks with a probe that the leader can reach the voter at its address. Otherwise a voter
    /// that can fetch but cannot be connected to would go unnoticed until the next election.
    fn check_reachable(
        &mut self,
        voter: &QuorumVoter,
        probe: Option<&Result<(), String>>,
    ) -> Result<(), ChangeObstacle> {
        let address = self.address_among(&voter.endpoints).expect("the entry was checked");
        let (key, purpose) = (voter.key, CallPurpose::ProbeVoter(voter.key));
        match probe {
            Some(Ok(())) => Ok(()),
            Some(Err(problem)) => Err(Refused(
                ErrorCode::RequestTimedOut,
                format!(
                    "the leader cannot reach {key} at {address}: {problem}. Check that it runs \
                     with the controller role, and its advertised.listeners"
                ),
            )),
            None => {
                if self.can_call(purpose, &address) {
                    self.call(purpose, address.clone(), self.probe_call(key));
                }
                Err(Waiting(format!("{key} does not answer at {address}")))
            }
        }
    }

    pub(super) fn voter_probed(
        &mut self,
        call: &SentCall,
        key: ReplicaKey,
        result: CallResult<'_>,
    ) {
        self.pause(call, Duration::ZERO);
        let Some(leadership) = self.leadership_mut() else { return };
        let is_probed = |voter: &QuorumVoter| {
            let (host, port) = (&call.address.host, call.address.port);
            voter.key == key && voter.endpoints.iter().any(|at| at.host == *host && at.port == port)
        };
        for pending in &mut leadership.changes {
            if pending.change.entry().is_some_and(is_probed) {
                pending.probe = Some(probe_outcome(result));
            }
        }
    }

    fn check_available(
        &self,
        pending: &PendingVoterChange,
        voters: &VoterSet,
    ) -> Result<(), ChangeObstacle> {
        let leadership = self.leadership().ok_or_else(not_leader)?;
        let is_recent = |at| self.now.instant.since(at) <= self.settings.fetch_timeout;
        let is_ready = |key: ReplicaKey| {
            key == self.own.key
                || leadership.replicas.get(&key).is_some_and(|replica| {
                    replica.heard_at >= pending.received_at
                        && replica.knows_high_watermark
                        && replica.caught_up_at.is_some_and(is_recent)
                })
        };
        match &pending.change {
            VoterChange::Add(voter) if !is_ready(voter.key) => {
                Err(Waiting(format!("{} has not caught up with the metadata log", voter.key)))
            }
            _ if voters.has_majority(is_ready) => Ok(()),
            _ => Err(Waiting(format!(
                "the voters {voters} would have no majority, since {} are down or behind: start or \
                 remove those first",
                VoterSet::new(voters.iter().filter(|voter| !is_ready(voter.key)).cloned())
            ))),
        }
    }
}
