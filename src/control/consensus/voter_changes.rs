//! The leader adds, removes and updates voters (KIP-853), one change at a time. A voter set takes
//! effect as soon as it is appended, so the leader appends it only if a majority of the new voters
//! is fetching and could commit it.

use core::time::Duration;
use std::collections::BTreeMap;

use super::clock::QuorumClock;
use super::leader::QuorumReplica;
use super::local::LocalReplica;
use super::requests::QuorumRequest;
use super::voters::{QuorumVoter, ReplicaKey, VoterSet, owned_endpoints};
use crate::config::Endpoint;
use crate::protocol::ErrorCode;
use crate::protocol::messages::add_raft_voter::AddRaftVoterRequest;
use crate::protocol::messages::remove_raft_voter::RemoveRaftVoterRequest;
use crate::protocol::messages::update_raft_voter::UpdateRaftVoterRequest;
use crate::types::{Address, Instant, Uuid};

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

    fn apply(&self, voters: &VoterSet) -> Result<VoterSet, ChangeObstacle> {
        match self {
            Self::Add(new) => {
                let ReplicaKey { node, directory } = new.key;
                match voters.keys().find(|key| key.node == node || key.directory == directory) {
                    Some(key) => {
                        Err(Refused(ErrorCode::DuplicateVoter, format!("{key} is already a voter")))
                    }
                    None => Ok(voters.with(new.clone())),
                }
            }
            Self::Remove(key) | Self::Update(QuorumVoter { key, .. }) if !voters.contains(*key) => {
                Err(Refused(ErrorCode::VoterNotFound, format!("{key} is not a voter")))
            }
            Self::Remove(key) if voters.is_only(*key) => Err(Refused(
                ErrorCode::InvalidRequest,
                format!("node {} is the only voter: add another one first", key.node),
            )),
            Self::Remove(key) => Ok(voters.without(key.node)),
            Self::Update(voter) => Ok(voters.with(voter.clone())),
        }
    }
}

/// A decoded `AddRaftVoter`, `RemoveRaftVoter` or `UpdateRaftVoter` request.
pub(super) struct VoterRequest<'a> {
    pub(super) cluster_id: Option<&'a str>,
    /// The leader's epoch, if the request names it.
    pub(super) epoch: Option<i32>,
    change: VoterChange,
    waits_for_commit: bool,
    timeout: Option<Duration>,
}

impl<'a> VoterRequest<'a> {
    fn new(cluster_id: Option<&'a str>, change: VoterChange) -> Self {
        Self { cluster_id, epoch: None, change, waits_for_commit: true, timeout: None }
    }

    pub(super) fn add(request: &AddRaftVoterRequest<'a>) -> Self {
        let key = ReplicaKey::new(request.voter_id, request.voter_directory_id);
        // Assume `kraft.version` 1: any replica that fetches with a directory id supports it.
        let change = VoterChange::Add(QuorumVoter::new(key, owned_endpoints!(request.listeners)));
        let millis = u64::try_from(request.timeout_ms).ok().filter(|millis| *millis > 0);
        let timeout = millis.map(Duration::from_millis);
        let waits_for_commit = request.ack_when_committed;
        Self { waits_for_commit, timeout, ..Self::new(request.cluster_id, change) }
    }

    pub(super) fn remove(request: &RemoveRaftVoterRequest<'a>) -> Self {
        let key = ReplicaKey::new(request.voter_id, request.voter_directory_id);
        Self::new(request.cluster_id, VoterChange::Remove(key))
    }

    pub(super) fn update(request: &UpdateRaftVoterRequest<'a>) -> Self {
        let versions = request.k_raft_version_feature;
        let change = VoterChange::Update(QuorumVoter {
            key: ReplicaKey::new(request.voter_id, request.voter_directory_id),
            endpoints: owned_endpoints!(request.listeners),
            kraft_versions: (versions.min_supported_version, versions.max_supported_version),
        });
        let epoch = Some(request.current_leader_epoch);
        // Respond before the commit: a Kafka voter does not fetch until it has this response.
        Self { epoch, waits_for_commit: false, ..Self::new(request.cluster_id, change) }
    }
}

#[derive(Debug)]
struct PendingVoterChange {
    request: QuorumRequest,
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
pub(super) enum ChangeObstacle {
    Refused(ErrorCode, String),
    /// A temporary obstacle that may clear before the request expires.
    Waiting(String),
}

use ChangeObstacle::{Refused, Waiting};

pub(super) fn not_leader() -> ChangeObstacle {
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

/// The leader's state that decides whether a change may proceed.
pub(super) struct LeaderProgress<'a> {
    pub(super) own: &'a LocalReplica,
    pub(super) voters: &'a VoterSet,
    pub(super) replicas: &'a BTreeMap<ReplicaKey, QuorumReplica>,
    /// Whether the previous change and a record of this epoch are committed.
    pub(super) may_change: bool,
    pub(super) log_end: i64,
    pub(super) high_watermark: Option<i64>,
}

#[derive(Debug)]
pub(super) enum VoterChangeStep {
    /// Check that this voter is reachable, and pass the result to [`VoterChanges::probed`].
    Probe(ReplicaKey, Address),
    /// Append this voter set, and call [`VoterChanges::advance`] again before any other input.
    Append(VoterSet),
    Respond(QuorumRequest, Result<(), ChangeObstacle>),
}

/// The changes that one leadership has accepted and not yet responded to, oldest first.
#[derive(Debug, Default)]
pub(super) struct VoterChanges {
    pending: Vec<PendingVoterChange>,
    /// Index of the change whose voter set the leader is appending.
    appending: Option<usize>,
}

impl VoterChanges {
    pub(super) fn queue(
        &mut self,
        now: Instant,
        timeout_max: Duration,
        request: QuorumRequest,
        VoterRequest { change, waits_for_commit, timeout, .. }: VoterRequest<'_>,
    ) -> Result<(), ChangeObstacle> {
        if self.pending.len() >= PENDING_CHANGES_MAX {
            return Err(Waiting("too many voter changes are pending".to_owned()));
        }
        change.entry().map_or(Ok(()), check_entry)?;
        self.pending.push(PendingVoterChange {
            request,
            change,
            waits_for_commit,
            received_at: now,
            expires_at: now.after(timeout.map_or(timeout_max, |it| it.min(timeout_max))),
            probe: None,
            appended: None,
        });
        Ok(())
    }

    pub(super) fn abandon(&mut self, request: u64) {
        self.pending.retain(|pending| pending.request.id != request);
    }

    pub(super) fn into_requests(self) -> impl Iterator<Item = QuorumRequest> {
        self.pending.into_iter().map(|pending| pending.request)
    }

    pub(super) fn probed(&mut self, key: ReplicaKey, at: &Address, outcome: &Result<(), String>) {
        let is_there = |it: &Endpoint| it.host == at.host && it.port == at.port;
        let is_probed = |it: &QuorumVoter| it.key == key && it.endpoints.iter().any(is_there);
        for pending in self.pending.iter_mut().filter(|it| it.change.entry().is_some_and(is_probed))
        {
            pending.probe = Some(outcome.clone());
        }
    }

    /// Advances each change as far as possible. An append is the last step: it outdates `leader`.
    pub(super) fn advance(
        &mut self,
        leader: &LeaderProgress<'_>,
        clock: &mut QuorumClock,
    ) -> Vec<VoterChangeStep> {
        let (mut steps, mut index) = (Vec::new(), 0);
        if let Some(appended) = self.appending.take() {
            (index, self.pending[appended].appended) = (appended, Some(leader.log_end));
        }
        while let Some(pending) = self.pending.get(index) {
            match pending.advance(leader, clock.now(), &mut steps) {
                Ok(Some(voters)) => {
                    self.appending = Some(index);
                    steps.push(VoterChangeStep::Append(voters));
                    break;
                }
                Err(Waiting(_)) if !clock.is_due(pending.expires_at) => index += 1,
                result => {
                    let request = self.pending.remove(index).request;
                    steps.push(VoterChangeStep::Respond(request, result.map(drop)));
                }
            }
        }
        steps
    }
}

impl PendingVoterChange {
    /// Returns the voter set to append, or `None` if the change is complete.
    fn advance(
        &self,
        leader: &LeaderProgress<'_>,
        now: Instant,
        steps: &mut Vec<VoterChangeStep>,
    ) -> Result<Option<VoterSet>, ChangeObstacle> {
        if self.waits_for_commit && leader.high_watermark < self.appended {
            return Err(Waiting(
                "the change is not committed yet; it may still take effect".into(),
            ));
        }
        if self.appended.is_some() {
            return Ok(None);
        }
        if !leader.may_change || !leader.voters.contains(leader.own.key) {
            return Err(Waiting("an election or voter change is not committed yet".into()));
        }
        let voters = self.change.apply(leader.voters)?;
        if voters == *leader.voters {
            return Ok(None);
        }
        self.check_reachable(leader.own, steps)?;
        self.check_available(leader, now, &voters)?;
        Ok(Some(voters))
    }

    /// Checks with a probe that the leader can reach the voter at its address. Otherwise a voter
    /// that can fetch but cannot be connected to would go unnoticed until the next election.
    fn check_reachable(
        &self,
        own: &LocalReplica,
        steps: &mut Vec<VoterChangeStep>,
    ) -> Result<(), ChangeObstacle> {
        let Some(QuorumVoter { key, endpoints, .. }) = self.change.entry() else { return Ok(()) };
        let address = own.address_among(endpoints).expect("the entry was checked");
        match &self.probe {
            Some(Ok(())) => Ok(()),
            Some(Err(problem)) => Err(Refused(
                ErrorCode::RequestTimedOut,
                format!(
                    "the leader cannot reach {key} at {address}: {problem}. Check that it runs \
                     with the controller role, and its advertised.listeners"
                ),
            )),
            None => {
                steps.push(VoterChangeStep::Probe(*key, address.clone()));
                Err(Waiting(format!("{key} does not answer at {address}")))
            }
        }
    }

    fn check_available(
        &self,
        leader: &LeaderProgress<'_>,
        now: Instant,
        voters: &VoterSet,
    ) -> Result<(), ChangeObstacle> {
        let is_recent = |at| now.since(at) <= leader.own.settings.fetch_timeout;
        let is_ready = |key: ReplicaKey| {
            key == leader.own.key
                || leader.replicas.get(&key).is_some_and(|replica| {
                    replica.heard_at >= self.received_at
                        && replica.knows_high_watermark
                        && replica.caught_up_at.is_some_and(is_recent)
                })
        };
        match &self.change {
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
