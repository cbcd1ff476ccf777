//! How a controller maintains its own voter entry: it adds itself, replaces the entry of a lost
//! disk, reports new endpoints, and abstains from voting while its log may be incomplete.

use core::time::Duration;

use super::calls::{CallPurpose, SentCall, decoded, error_of, millis};
use super::election::PRE_VOTE_VERSION;
use super::layout::{REPAIR_FILE, VOTER_FILE};
use super::requests::metadata_partition;
use super::voters::{KRAFT_VERSIONS, QuorumVoter, ReplicaKey, wire_endpoints};
use super::{Quorum, QuorumRole};
use crate::planted::{Bug, planted};
use crate::protocol::messages::add_raft_voter::{self, AddRaftVoterRequest, AddRaftVoterResponse};
use crate::protocol::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use crate::protocol::messages::update_raft_voter::{
    self, UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};
use crate::protocol::messages::vote::{self, VoteResponse};
use crate::protocol::{Array, Call, CallResult, ErrorCode};
use crate::types::{Address, Uuid};

#[derive(Debug, Default)]
pub(super) struct VoterStanding {
    /// True if this node has ever been a voter. A former voter was removed on purpose, so it does
    /// not add itself again.
    pub(super) was_voter: bool,
    /// Set while the log may lack records that this node has acknowledged. The node must not vote
    /// then, because it could elect a leader without those records.
    pub(super) needs_repair: bool,
    pub(super) is_restored: bool,
    is_held: bool,
    /// True while this node's directory may be a copy of another running voter's directory.
    pub(super) may_be_copy: bool,
    /// The voter entry with this node's id, if a probe of its address did not reach that voter.
    absent_namesake: Option<ReplicaKey>,
    /// Random id sent in this process's probes, so that the process recognizes its own probe if the
    /// probed address leads back to itself.
    pub(super) probe_id: Uuid,
    /// The leader's last reported address. Kept because the leader may be missing from this node's
    /// voter set.
    pub(super) last_leader: Option<Address>,
    pub(super) reported_epoch: Option<i32>,
    pub(super) clock_warning_epoch: Option<i32>,
    pub(super) has_reported_observer: bool,
    /// After `millstream cluster recover`: the controllers that this node must still ask, before it
    /// leads, whether they were recovered too.
    pub(super) possible_rivals: Vec<Address>,
}

impl VoterStanding {
    pub(super) fn new(probe_id: Uuid) -> Self {
        Self { probe_id, ..Self::default() }
    }
}

/// Returns `Ok` if a probe reached the intended voter, or else a description of the failure.
pub(super) fn probe_outcome(result: CallResult<'_>) -> Result<(), String> {
    let response: VoteResponse<'_> = decoded(result).map_err(|failure| failure.to_string())?;
    let code = metadata_partition!(response).map_or(response.error_code, |at| at.error_code);
    let lacks_pre_vote = result.is_ok_and(|it| it.version < PRE_VOTE_VERSION);
    match error_of(code) {
        ErrorCode::InvalidRequest if lacks_pre_vote && response.error_code == 0 => Ok(()),
        ErrorCode::None | ErrorCode::FencedLeaderEpoch => Ok(()),
        ErrorCode::InvalidVoterKey => Err("another node answers there".to_owned()),
        other => Err(other.name().to_owned()),
    }
}

impl Quorum {
    /// Declares that the files were restored from a backup. Call this before any input.
    pub fn distrust_log(&mut self) {
        self.standing.is_restored = true;
    }

    /// While `is_held` is set, the node does not add itself as a new voter. Without this, a node
    /// that exits because its broker registration is rejected would leave a dead voter in the
    /// quorum.
    pub fn hold_joining(&mut self, is_held: bool) {
        self.standing.is_held = is_held;
    }

    /// Keeps a controller that was restored from a backup from voting until it has caught up,
    /// provided that the other voters form a majority. In a quorum of two it must vote, or no
    /// leader could be elected; that is safe because the other voter has every committed record.
    pub(super) fn repair_restored_log(&mut self) {
        let peers = self.configured_peers();
        let others_have_majority = match self.voters().others(self.own.key).count() {
            // The backup may date from before the other voters joined.
            0 => peers.iter().any(|peer| *peer != peers[0]),
            others => others > 1,
        };
        if self.standing.is_restored && self.settings.is_controller && others_have_majority {
            let text =
                "this node was restored from a backup: it does not vote until it has caught up";
            self.inform(text.to_owned());
            self.begin_repair();
        }
    }

    /// Accepts the log after `millstream cluster recover`: the operator has declared it
    /// authoritative, even if records are missing.
    pub(super) fn trust_recovered_log(&mut self) {
        if core::mem::take(&mut self.standing.needs_repair) {
            self.storage.set_flag(REPAIR_FILE, false);
        }
        self.standing.possible_rivals = self.configured_peers();
        let node = self.own.key.node;
        self.inform(format!("node {node} was recovered as the only voter of the metadata quorum"));
    }

    pub(super) fn may_vote(&self) -> bool {
        let VoterStanding { needs_repair, may_be_copy, possible_rivals, .. } = &self.standing;
        self.settings.is_controller && !needs_repair && !may_be_copy && possible_rivals.is_empty()
    }

    /// Builds a request that checks whether `voter` runs at an address. It is a pre-vote in epoch
    /// 0, which changes no state and which any other node rejects. Kafka 3.9 reads it as a vote in
    /// epoch 0, which it finds invalid after it has checked the cluster id.
    pub(super) fn probe_call(&self, voter: ReplicaKey) -> Call {
        let replica_directory_id = self.standing.probe_id;
        let probe =
            vote::PartitionData { replica_directory_id, pre_vote: true, ..Default::default() };
        self.vote_call(voter, probe, 1..=PRE_VOTE_VERSION)
    }

    pub(super) fn begin_repair(&mut self) {
        self.standing.needs_repair = true;
        self.storage.set_flag(REPAIR_FILE, true);
    }

    /// Sets `may_be_copy` if this voter starts at an address other than the one in the voter set.
    /// The node has then either moved, or runs on a copy of another running voter's disk.
    pub(super) fn suspect_copy(&mut self) {
        let (voters, own) = (self.voters(), self.own.key);
        let listed = voters.get(own.node).filter(|voter| voter.key == own && !voters.is_only(own));
        let listed = listed.and_then(|voter| self.address_among(&voter.endpoints));
        self.standing.may_be_copy = listed.is_some() && listed != self.own_address();
    }

    fn probe_namesake(&mut self) {
        let Some(voter) = self.voters().get(self.own.key.node) else { return };
        let (key, address) = (voter.key, self.address_among(&voter.endpoints));
        let purpose = CallPurpose::ProbeNamesake(key);
        if let Some(address) = address.filter(|address| self.can_call(purpose, address)) {
            self.call(purpose, address, self.probe_call(key));
        }
    }

    pub(super) fn namesake_probed(
        &mut self,
        call: &SentCall,
        key: ReplicaKey,
        result: CallResult<'_>,
    ) {
        let (node, address, root) = (key.node, &call.address, &self.root);
        if probe_outcome(result).is_err() {
            (self.standing.may_be_copy, self.standing.absent_namesake) = (false, Some(key));
        } else if key == self.own.key {
            self.fail(format!(
                "{root} is a copy of the directory of node {node}, which is running at {address}: \
                 start this node with its own node.id and an empty directory"
            ));
        } else {
            self.fail(format!(
                "node.id {node} is already in use by the controller at {address}: start this node \
                 with another node.id and an empty directory"
            ));
        }
    }

    fn remember_being_voter(&mut self) {
        if !core::mem::replace(&mut self.standing.was_voter, true) {
            self.storage.set_flag(VOTER_FILE, true);
        }
    }

    pub(super) fn keep_standing(&mut self) {
        let (own, known) = (self.own.key, self.commits.known());
        if self.log.voter_sets().iter().any(|(end, voters)| *end <= known && voters.contains(own)) {
            self.remember_being_voter();
        }
        if self.standing.may_be_copy {
            return self.probe_namesake();
        }
        let QuorumRole::Follower(contact) = &self.role else { return };
        if !contact.is_caught_up || !self.storage.is_settled() {
            return;
        }
        let leader = contact.address.clone();
        if core::mem::take(&mut self.standing.needs_repair) {
            self.storage.set_flag(REPAIR_FILE, false);
        } else if self.settings.is_controller
            && self.kraft_version() > 0
            && self.are_voters_committed()
        {
            self.correct_own_entry(leader);
        }
    }

    /// Whether this node's voter entry differs from its current endpoints or supported versions.
    pub(super) fn is_outdated(&self, entry: &QuorumVoter) -> bool {
        let own = &self.own;
        entry.kraft_versions != own.kraft_versions
            || entry.endpoints.len() != own.endpoints.len()
            || entry.endpoints.iter().any(|at| !own.endpoints.contains(at))
    }

    fn correct_own_entry(&mut self, leader: Address) {
        let own = self.own.key;
        let is_removed = self.standing.was_voter && !planted(Bug::QuorumRejoinsAfterRemoval);
        let (purpose, call) = match self.voters().get(own.node) {
            Some(entry) if entry.key.names(own) && !self.is_outdated(entry) => return,
            Some(entry) if entry.key.names(own) => (CallPurpose::UpdateSelf, self.update_call()),
            Some(entry) if self.standing.absent_namesake != Some(entry.key) => {
                return self.probe_namesake();
            }
            _ if is_removed || !self.settings.auto_join => return self.report_observer(),
            Some(entry) => (CallPurpose::RemoveNamesake, self.remove_call(entry.key)),
            None if self.standing.is_held => return,
            None => (CallPurpose::AddSelf, self.add_call()),
        };
        let is_allowed = purpose == CallPurpose::UpdateSelf || self.may_add_itself();
        if is_allowed && self.can_call(purpose, &leader) {
            self.call(purpose, leader, call);
        }
    }

    fn report_observer(&mut self) {
        if core::mem::replace(&mut self.standing.has_reported_observer, true) {
            return;
        }
        let node = self.own.key.node;
        let add = format!("`millstream cluster add-voter {node}`");
        match self.voters().get(node).map(|entry| entry.key) {
            Some(listed) => self.warn(format!(
                "the voters include {listed}, but this node has another directory and cannot vote: \
                 run `millstream cluster remove-voter {node}`, then {add}"
            )),
            None => self.inform(format!("node {node} is not a voter; {add} makes it one")),
        }
    }

    fn add_call(&self) -> Call {
        use add_raft_voter::Listener;
        let listeners = wire_endpoints!(Listener, self.own.endpoints);
        let cluster_id = self.cluster_text();
        let request = AddRaftVoterRequest {
            cluster_id: Some(&cluster_id),
            timeout_ms: millis(self.settings.request_timeout * 3 / 2),
            voter_id: self.own.key.node.get(),
            voter_directory_id: self.own.key.directory,
            listeners: Array::new(&listeners),
            ack_when_committed: true,
        };
        Call::new(0..=1, &request)
    }

    fn remove_call(&self, voter: ReplicaKey) -> Call {
        let cluster_id = self.cluster_text();
        let request = RemoveRaftVoterRequest {
            cluster_id: Some(&cluster_id),
            voter_id: voter.node.get(),
            voter_directory_id: voter.directory,
        };
        Call::new(0..=0, &request)
    }

    fn update_call(&self) -> Call {
        use update_raft_voter::{KRaftVersionFeature, Listener};
        let listeners = wire_endpoints!(Listener, self.own.endpoints);
        let cluster_id = self.cluster_text();
        let request = UpdateRaftVoterRequest {
            cluster_id: Some(&cluster_id),
            current_leader_epoch: self.election.epoch,
            voter_id: self.own.key.node.get(),
            voter_directory_id: self.own.key.directory,
            listeners: Array::new(&listeners),
            k_raft_version_feature: KRaftVersionFeature {
                min_supported_version: KRAFT_VERSIONS.0,
                max_supported_version: KRAFT_VERSIONS.1,
            },
        };
        Call::new(0..=0, &request)
    }

    pub(super) fn own_change_answered(&mut self, call: &SentCall, result: CallResult<'_>) {
        let unreachable = Some("the leader cannot reach the advertised controller listener");
        let outcome = match call.purpose {
            CallPurpose::AddSelf => decoded::<AddRaftVoterResponse<'_>>(result)
                .map(|response| (response.error_code, response.error_message)),
            CallPurpose::RemoveNamesake => decoded::<RemoveRaftVoterResponse<'_>>(result)
                .map(|response| (response.error_code, response.error_message)),
            _ => decoded::<UpdateRaftVoterResponse<'_>>(result)
                .map(|response| (response.error_code, unreachable)),
        };
        // Probe again before the next attempt: another voter with this node id may be back by then.
        self.standing.absent_namesake = None;
        let Ok((code, message)) = outcome else { return };
        match error_of(code) {
            ErrorCode::None if call.purpose == CallPurpose::AddSelf => self.remember_being_voter(),
            ErrorCode::None
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::VoterNotFound
            | ErrorCode::DuplicateVoter => {}
            error => {
                self.pause(call, Duration::from_secs(1));
                let (node, reason) = (self.own.key.node, message.unwrap_or(error.name()));
                self.warn(format!("could not register node {node} as a voter: {reason}"));
            }
        }
    }
}
