//! How a controller maintains its own voter entry: it adds itself, replaces the entry of a lost
//! disk, reports new endpoints, and abstains from voting while its log may be incomplete.

use core::time::Duration;
use std::collections::BTreeMap;

use super::QuorumAction::{self, Fail, Inform, Pause, SetFlag, Warn};
use super::calls::{CallPurpose, SentCall, decoded, error_of, millis};
use super::election::PRE_VOTE_VERSION;
use super::layout::{REPAIR_FILE, VOTER_FILE};
use super::local::LocalReplica;
use super::requests::metadata_partition;
use super::voters::{KRAFT_VERSIONS, QuorumVoter, ReplicaKey, VoterSet, wire_endpoints};
use crate::planted::{Bug, planted};
use crate::protocol::messages::add_raft_voter::{self, AddRaftVoterRequest, AddRaftVoterResponse};
use crate::protocol::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use crate::protocol::messages::update_raft_voter::{
    self, UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};
use crate::protocol::messages::vote::VoteResponse;
use crate::protocol::{Array, Call, CallResult, ErrorCode};
use crate::types::{Address, NodeId, Offset};

/// The facts from the committed metadata that decide whether this node may become a voter or lead.
/// The quorum does not decode metadata records, so its caller supplies them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VoterFitness {
    /// End offset of the records that these facts are based on.
    pub end: Offset,
    /// A feature level of the cluster that this release does not support, such as
    /// `share.version=3`.
    pub lacking_feature: Option<(String, i16)>,
    /// For each registered controller, whether it runs Millstream rather than Kafka. `None` turns
    /// off the check that keeps this node from becoming a voter under a Kafka leader.
    pub is_millstream: Option<BTreeMap<NodeId, bool>>,
}

#[derive(Debug, Default)]
pub(super) struct VoterStanding {
    /// True if this node has ever been a voter. A former voter was removed on purpose, so it does
    /// not add itself again.
    was_voter: bool,
    /// Set while the log may lack records that this node has acknowledged. The node must not vote
    /// then, because it could elect a leader without those records.
    needs_repair: bool,
    is_restored: bool,
    is_held: bool,
    /// True while this node's directory may be a copy of another running voter's directory.
    may_be_copy: bool,
    /// The voter entry with this node's id, if a probe of its address did not reach that voter.
    absent_namesake: Option<ReplicaKey>,
    has_reported_observer: bool,
    /// `None` until it is first set; the node then counts as fit to vote and lead.
    fitness: Option<VoterFitness>,
    /// After `millstream cluster recover`: the controllers that this node must still ask, before it
    /// leads, whether they were recovered too.
    possible_rivals: Vec<Address>,
}

/// The state of a follower that has caught up with its leader and has synced its log.
pub(super) struct SyncedFollower<'a> {
    pub(super) leader: Option<NodeId>,
    pub(super) leader_address: &'a Address,
    pub(super) epoch: i32,
    /// End offset of the records that were emitted as committed.
    pub(super) delivered: i64,
    /// The latest voter set in the log, if it is committed.
    pub(super) voters: Option<&'a VoterSet>,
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

fn add_call(own: &LocalReplica) -> Call {
    use add_raft_voter::Listener;
    let listeners = wire_endpoints!(Listener, own.endpoints);
    let cluster_id = own.cluster_text();
    let request = AddRaftVoterRequest {
        cluster_id: Some(&cluster_id),
        timeout_ms: millis(own.settings.request_timeout * 3 / 2),
        voter_id: own.key.node.get(),
        voter_directory_id: own.key.directory,
        listeners: Array::new(&listeners),
        ack_when_committed: true,
    };
    Call::new(0..=1, &request)
}

fn remove_call(own: &LocalReplica, voter: ReplicaKey) -> Call {
    let cluster_id = own.cluster_text();
    let request = RemoveRaftVoterRequest {
        cluster_id: Some(&cluster_id),
        voter_id: voter.node.get(),
        voter_directory_id: voter.directory,
    };
    Call::new(0..=0, &request)
}

fn update_call(own: &LocalReplica, epoch: i32) -> Call {
    use update_raft_voter::{KRaftVersionFeature, Listener};
    let listeners = wire_endpoints!(Listener, own.endpoints);
    let cluster_id = own.cluster_text();
    let request = UpdateRaftVoterRequest {
        cluster_id: Some(&cluster_id),
        current_leader_epoch: epoch,
        voter_id: own.key.node.get(),
        voter_directory_id: own.key.directory,
        listeners: Array::new(&listeners),
        k_raft_version_feature: KRaftVersionFeature {
            min_supported_version: KRAFT_VERSIONS.0,
            max_supported_version: KRAFT_VERSIONS.1,
        },
    };
    Call::new(0..=0, &request)
}

/// Checks whether another process runs as the voter with this node's id.
pub(super) fn probe_namesake(own: &LocalReplica, voters: &VoterSet) -> Option<QuorumAction> {
    let QuorumVoter { key, endpoints, .. } = voters.get(own.key.node)?;
    let address = own.address_among(endpoints)?;
    Some(QuorumAction::Call(CallPurpose::ProbeNamesake(*key), address, own.probe_call(*key)))
}

impl VoterStanding {
    /// Adopts the marker files that were found at startup.
    pub(super) fn load(&mut self, has_file: impl Fn(&str) -> bool) {
        (self.was_voter, self.needs_repair) = (has_file(VOTER_FILE), has_file(REPAIR_FILE));
    }

    pub(super) fn distrust_log(&mut self) {
        self.is_restored = true;
    }

    pub(super) fn hold(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    pub(super) fn was_voter(&self) -> bool {
        self.was_voter
    }

    pub(super) fn needs_repair(&self) -> bool {
        self.needs_repair
    }

    pub(super) fn may_be_copy(&self) -> bool {
        self.may_be_copy
    }

    /// Keeps a controller that was restored from a backup from voting until it has caught up,
    /// provided that the other voters form a majority. In a quorum of two it must vote, or no
    /// leader could be elected; that is safe because the other voter has every committed record.
    pub(super) fn repair_restored_log(
        &mut self,
        own: &LocalReplica,
        voters: &VoterSet,
    ) -> Vec<QuorumAction> {
        let peers = own.configured_peers();
        let others_have_majority = match voters.others(own.key).count() {
            // The backup may date from before the other voters joined.
            0 => peers.iter().any(|peer| *peer != peers[0]),
            others => others > 1,
        };
        if self.is_restored && own.settings.is_controller && others_have_majority {
            let text =
                "this node was restored from a backup: it does not vote until it has caught up";
            return vec![Inform(text.to_owned()), self.begin_repair()];
        }
        Vec::new()
    }

    /// Accepts the log after `millstream cluster recover`: the operator has declared it
    /// authoritative, even if records are missing.
    pub(super) fn trust_recovered_log(&mut self, own: &LocalReplica) -> Vec<QuorumAction> {
        self.possible_rivals = own.configured_peers();
        let node = own.key.node;
        let text = format!("node {node} was recovered as the only voter of the metadata quorum");
        self.end_repair().into_iter().chain([Inform(text)]).collect()
    }

    pub(super) fn possible_rivals(&self) -> &[Address] {
        &self.possible_rivals
    }

    pub(super) fn dismiss_rival(&mut self, address: &Address) {
        self.possible_rivals.retain(|at| at != address);
    }

    pub(super) fn may_vote(&self, own: &LocalReplica) -> bool {
        let Self { needs_repair, may_be_copy, possible_rivals, .. } = self;
        own.settings.is_controller && !needs_repair && !may_be_copy && possible_rivals.is_empty()
    }

    pub(super) fn begin_repair(&mut self) -> QuorumAction {
        self.needs_repair = true;
        SetFlag(REPAIR_FILE, true)
    }

    fn end_repair(&mut self) -> Option<QuorumAction> {
        core::mem::take(&mut self.needs_repair).then_some(SetFlag(REPAIR_FILE, false))
    }

    /// Sets `may_be_copy` if this voter starts at an address other than the one in the voter set.
    /// The node has then either moved, or runs on a copy of another running voter's disk.
    pub(super) fn suspect_copy(&mut self, own: &LocalReplica, voters: &VoterSet) {
        let listed = voters.iter().find(|it| it.key == own.key && !voters.is_only(own.key));
        let listed = listed.and_then(|voter| own.address_among(&voter.endpoints));
        self.may_be_copy = listed.is_some() && listed != own.address();
    }

    pub(super) fn namesake_probed(
        &mut self,
        own: &LocalReplica,
        address: &Address,
        key: ReplicaKey,
        result: CallResult<'_>,
    ) -> Option<QuorumAction> {
        let (node, root) = (key.node, &own.root);
        if probe_outcome(result).is_err() {
            (self.may_be_copy, self.absent_namesake) = (false, Some(key));
            None
        } else if key == own.key {
            Some(Fail(format!(
                "{root} is a copy of the directory of node {node}, which is running at {address}: \
                 start this node with its own node.id and an empty directory"
            )))
        } else {
            Some(Fail(format!(
                "node.id {node} is already in use by the controller at {address}: start this node \
                 with another node.id and an empty directory"
            )))
        }
    }

    pub(super) fn remember_being_voter(&mut self) -> Option<QuorumAction> {
        (!core::mem::replace(&mut self.was_voter, true)).then_some(SetFlag(VOTER_FILE, true))
    }

    /// Ends a repair, or else takes the next step towards a correct entry among the voters.
    pub(super) fn caught_up(
        &mut self,
        own: &LocalReplica,
        follower: &SyncedFollower<'_>,
    ) -> Option<QuorumAction> {
        if self.needs_repair {
            return self.end_repair();
        }
        let voters = follower.voters.filter(|_| own.settings.is_controller)?;
        let ask =
            |purpose, call| QuorumAction::Call(purpose, follower.leader_address.clone(), call);
        let is_removed = self.was_voter && !planted(Bug::QuorumRejoinsAfterRemoval);
        let change = match voters.get(own.key.node) {
            Some(entry) if entry.key.names(own.key) => {
                let update = || ask(CallPurpose::UpdateSelf, update_call(own, follower.epoch));
                return own.is_outdated(entry).then(update);
            }
            Some(entry) if self.absent_namesake != Some(entry.key) => {
                return probe_namesake(own, voters);
            }
            _ if is_removed || !own.settings.auto_join => return self.report_observer(own, voters),
            Some(entry) => ask(CallPurpose::RemoveNamesake, remove_call(own, entry.key)),
            None if self.is_held => return None,
            None => ask(CallPurpose::AddSelf, add_call(own)),
        };
        self.permit(own.key.node, follower, change)
    }

    fn report_observer(&mut self, own: &LocalReplica, voters: &VoterSet) -> Option<QuorumAction> {
        if core::mem::replace(&mut self.has_reported_observer, true) {
            return None;
        }
        let node = own.key.node;
        let add = format!("`millstream cluster add-voter {node}`");
        Some(match voters.get(node).map(|entry| entry.key) {
            Some(listed) => Warn(format!(
                "the voters include {listed}, but this node has another directory and cannot vote: \
                 run `millstream cluster remove-voter {node}`, then {add}"
            )),
            None => Inform(format!("node {node} is not a voter; {add} makes it one")),
        })
    }

    pub(super) fn change_answered(
        &mut self,
        node: NodeId,
        call: SentCall,
        result: CallResult<'_>,
    ) -> Vec<QuorumAction> {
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
        self.absent_namesake = None;
        let Ok((code, message)) = outcome else { return Vec::new() };
        match error_of(code) {
            ErrorCode::None if call.purpose == CallPurpose::AddSelf => {
                Vec::from_iter(self.remember_being_voter())
            }
            ErrorCode::None
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::VoterNotFound
            | ErrorCode::DuplicateVoter => Vec::new(),
            error => {
                let reason = message.unwrap_or(error.name());
                let text = format!("could not register node {node} as a voter: {reason}");
                vec![Pause(call, Duration::from_secs(1)), Warn(text)]
            }
        }
    }

    pub(super) fn set_fitness(
        &mut self,
        own: &LocalReplica,
        fitness: VoterFitness,
    ) -> Option<QuorumAction> {
        let known = self.fitness.as_ref().and_then(|it| it.lacking_feature.as_ref());
        let lacking = fitness.lacking_feature.as_ref().filter(|it| Some(*it) != known);
        let warning = lacking.filter(|_| own.settings.is_controller).map(|(name, level)| {
            Warn(format!(
                "the cluster has {name}={level}, which this release does not support: node {} does \
                 not lead the metadata quorum, and does not make itself a voter. Lower the level \
                 with `kafka-features.sh downgrade` under a controller that supports it",
                own.key.node
            ))
        });
        self.fitness = Some(fitness);
        warning
    }

    pub(super) fn is_fit_to_lead(&self) -> bool {
        self.fitness.as_ref().is_none_or(|it| it.lacking_feature.is_none())
    }

    /// Returns `change` if this node may add itself to the voters. By default it does not if a
    /// Kafka controller leads: the operator may just be trying Millstream out, and stopping this
    /// node could then cost the quorum its majority.
    fn permit(
        &mut self,
        node: NodeId,
        follower: &SyncedFollower<'_>,
        change: QuorumAction,
    ) -> Option<QuorumAction> {
        let Some(fitness) = &self.fitness else { return Some(change) };
        if fitness.end.get() < follower.delivered || !self.is_fit_to_lead() {
            return None;
        }
        let (Some(is_millstream), Some(leader)) = (&fitness.is_millstream, follower.leader) else {
            return Some(change);
        };
        // A new leader may not have registered yet.
        if *is_millstream.get(&leader)? {
            return Some(change);
        }
        (!core::mem::replace(&mut self.has_reported_observer, true)).then(|| {
            Warn(format!(
                "node {node} stays an observer, since node {leader}, a Kafka controller, leads the \
                 metadata quorum. Set process.roles=broker. To make it a voter all the same, run \
                 `millstream cluster add-voter {node}`"
            ))
        })
    }
}
