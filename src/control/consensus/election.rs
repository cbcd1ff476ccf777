//! Changes of role and epoch, pre-votes (KIP-996) and votes.
//!
//! Kafka before 4.0 has no pre-vote, and would read one as a vote. Such a voter's fetch response
//! stands in for its pre-vote: it counts as granted if the voter follows no leader.

use core::time::Duration;
use std::collections::BTreeMap;

use super::calls::{CallPurpose, SentCall, decoded};
use super::founding::callers::{CallKind, ClusterCall};
use super::layout::{ElectionState, METADATA_TOPIC};
use super::log::LogPoint;
use super::requests::{QuorumRequest, election_response, metadata_partition, only};
use super::voters::{ReplicaKey, address};
use super::{Quorum, QuorumRole, generations};
use crate::planted::{Bug, planted};
use crate::protocol::messages::vote::{self, VoteRequest, VoteResponse};
use crate::protocol::{Array, CallFailure, CallResult, ErrorCode};
use crate::types::{Address, CollectTree as _, Instant, NodeId, Uuid};

/// How long a voter delays its own candidacy after granting a pre-vote, in multiples of the retry
/// back-off.
const DEFERENCE_TURNS: u32 = 5;

/// The first version of `Vote` that can carry a pre-vote.
pub(super) const PRE_VOTE_VERSION: i16 = 2;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum VoteAnswer {
    Absent,
    Rejected,
    /// The voter runs, but serves no version with pre-votes.
    Unsupported,
    Granted,
}

/// One round of pre-votes or votes.
#[derive(Debug)]
pub(super) struct Ballot {
    answers: BTreeMap<NodeId, VoteAnswer>,
    ends_at: Instant,
}

impl Ballot {
    fn answer(&self, voter: ReplicaKey) -> Option<VoteAnswer> {
        self.answers.get(&voter.node).copied()
    }
}

impl Quorum {
    pub(super) fn enter(&mut self, role: QuorumRole) {
        self.calls.role_changed();
        self.clock.changed();
        let previous = core::mem::replace(&mut self.role, role);
        if matches!(previous, QuorumRole::Leader(_) | QuorumRole::Follower(_)) {
            self.clock.report_at =
                self.clock.report_at.max(self.clock.now().after(self.own.settings.fetch_timeout));
        }
        if let QuorumRole::Leader(leadership) = previous {
            self.leave_office(*leadership);
        }
    }

    pub(super) fn set_election(&mut self, state: ElectionState) {
        assert!(state.epoch >= self.election.epoch, "the quorum's epoch never falls");
        if state != self.election {
            self.election = state;
            let is_static = self.kraft_version() == 0 && !self.own.static_voters.is_empty();
            self.storage.store_election(if is_static {
                state.encode_static()
            } else {
                state.encode()
            });
        }
    }

    fn random_time(&mut self, limit: Duration) -> Duration {
        limit / 1024 * self.prng.below(1024) as u32
    }

    pub(super) fn election_deadline(&mut self) -> Instant {
        let timeout = self.own.settings.election_timeout;
        let extra = self.random_time(timeout);
        self.clock.after(timeout + extra)
    }

    /// This node's position among the voters other than the leader, ordered by node id. Determines
    /// how soon it runs for election.
    pub(super) fn rank(&self) -> u32 {
        let nodes = self.voters().keys().map(|key| key.node);
        nodes
            .filter(|node| *node < self.own.key.node && Some(*node) != self.election.leader)
            .count() as u32
    }

    /// When the voter at position `turn` should run for election. Each position adds a delay, so
    /// that voters that lose their leader at the same moment do not split the vote.
    pub(super) fn turn_at(&self, turn: u32) -> Instant {
        let delay = self.own.retry_step() * turn;
        self.clock.now().after(delay.min(self.own.settings.election_backoff_max))
    }

    pub(super) fn lose_leader(&mut self) {
        self.enter(QuorumRole::Unattached(self.turn_at(self.rank())));
    }

    /// Adopts the epoch and leader that a peer reports, if they are new to this node. A peer's
    /// report does not make this node follow a leader that it has lost contact with: that takes a
    /// response from the leader itself.
    pub(super) fn observe(&mut self, epoch: i32, leader: i32, address: Option<Address>) {
        if epoch < self.election.epoch {
            return;
        }
        if epoch > self.election.epoch {
            // A candidate that cannot win must not keep postponing this node's candidacy.
            let election_at = match self.role {
                QuorumRole::Unattached(at) => at.max(self.turn_at(DEFERENCE_TURNS)),
                _ => self.election_deadline(),
            };
            self.set_election(ElectionState::new(epoch));
            self.enter(QuorumRole::Unattached(election_at));
        }
        let leader = NodeId::new(leader);
        if leader.get() < 0 || self.leader_id() >= 0 {
            return;
        }
        let address =
            address.or_else(|| self.own.address_among(&self.voters().get(leader)?.endpoints));
        let Some(address) = address.filter(|at| Some(at) != self.own.address().as_ref()) else {
            return;
        };
        if self.election.leader.is_none() {
            self.become_follower(leader, address, false);
        } else {
            self.last_leader = Some(address);
        }
    }

    /// Whether this node may run for election. A removed voter still runs while its removal may be
    /// uncommitted, because it may be the only node whose log is recent enough to win. A node with
    /// an empty log does not run, because it cannot know yet whether the voters come from the
    /// settings or the log.
    fn may_stand(&self) -> bool {
        let own = self.own.key;
        let is_voter = match self.log.voter_sets() {
            [] => self.log.end() > 0 && self.own.static_voters.contains(own),
            [.., (_, before), (end, _)] if *end > self.commits.known() && before.contains(own) => {
                true
            }
            [.., (_, latest)] => latest.contains(own),
        };
        is_voter
            && self.standing.may_vote(&self.own)
            && self.is_fit_to_lead()
            && self.storage.is_settled()
            && self.election.epoch < i32::MAX
    }

    fn new_ballot(&mut self) -> Ballot {
        let own = self.voters().contains(self.own.key).then_some(self.own.key.node);
        let answers = own.map(|node| (node, VoteAnswer::Granted)).into_iter().collect_tree();
        Ballot { answers, ends_at: self.election_deadline() }
    }

    pub(super) fn campaign(&mut self) {
        let (ballot, is_pre_vote) = match &self.role {
            QuorumRole::Prospective(ballot) => (ballot, true),
            QuorumRole::Candidate(ballot) => (ballot, false),
            &QuorumRole::Unattached(at) => {
                if self.may_stand() && self.clock.is_due(at) {
                    let ballot = self.new_ballot();
                    self.enter(QuorumRole::Prospective(ballot));
                }
                return;
            }
            _ => return,
        };
        let is_granted = |key| ballot.answer(key) == Some(VoteAnswer::Granted);
        if self.voters().has_majority(is_granted) {
            if is_pre_vote {
                return self.become_candidate();
            }
            let granted = self.voters().keys().filter(|key| is_granted(*key));
            let granted: Vec<_> = granted.map(|key| key.node).collect();
            return self.become_leader(&granted);
        }
        // Retry rejected pre-votes: the voter may not have noticed the loss of the leader yet.
        let settled = if is_pre_vote { VoteAnswer::Granted } else { VoteAnswer::Rejected };
        let open = self.other_voters(|key| ballot.answer(key) < Some(settled));
        if self.clock.is_due(ballot.ends_at) {
            return self.enter(QuorumRole::Unattached(self.clock.now()));
        }
        let LogPoint { epoch, end } = self.log.last();
        let candidacy = vote::PartitionData {
            replica_epoch: self.election.epoch,
            replica_directory_id: self.own.key.directory,
            last_offset_epoch: epoch,
            last_offset: end,
            pre_vote: is_pre_vote,
            ..Default::default()
        };
        let oldest = if is_pre_vote { PRE_VOTE_VERSION } else { 0 };
        for (voter, address) in open {
            let call = |it: &Self| it.own.vote_call(voter, candidacy, oldest..=PRE_VOTE_VERSION);
            self.call(CallPurpose::Vote(voter.node), address, call);
        }
    }

    fn become_candidate(&mut self) {
        let state = ElectionState::new(self.election.epoch + 1);
        self.set_election(ElectionState { voted: Some(self.own.key), ..state });
        let ballot = self.new_ballot();
        self.enter(QuorumRole::Candidate(ballot));
    }

    pub(super) fn vote_answered(&mut self, call: &SentCall, voter: NodeId, result: CallResult<'_>) {
        let lacks_pre_vote = matches!(result, Err(CallFailure::Unsupported))
            && matches!(self.role, QuorumRole::Prospective(_));
        let mut answer = if lacks_pre_vote { VoteAnswer::Unsupported } else { VoteAnswer::Absent };
        if let Ok(response) = decoded::<VoteResponse<'_>>(result)
            && let Some(partition) = metadata_partition!(response)
            && !self.ends_as_superseded(&call.address, partition.leader_epoch)
            && partition.error_code != ErrorCode::InvalidVoterKey.code()
        {
            let hint =
                only(response.node_endpoints).and_then(|at| address(at.host, at.port.into()));
            self.observe(partition.leader_epoch, partition.leader_id, hint);
            let is_granted = partition.vote_granted && partition.error_code == 0;
            answer = if is_granted { VoteAnswer::Granted } else { VoteAnswer::Rejected };
        }
        // Ignore calls from an earlier role: pre-vote and vote responses look the same.
        if (call.is_current || planted(Bug::QuorumCountsPreVotes))
            && let QuorumRole::Prospective(ballot) | QuorumRole::Candidate(ballot) = &mut self.role
        {
            let known = ballot.answers.entry(voter).or_insert(answer);
            *known = answer.max(*known);
            self.end_split_vote();
        }
    }

    /// Handles a refused fetch, whose response names `leader`, as the pre-vote of a voter without
    /// pre-votes. A voter that names itself has resigned.
    pub(super) fn infer_pre_vote(&mut self, call: &SentCall, leader: i32) {
        let mut voters = self.other_voters(|_| true).into_iter();
        let Some((voter, _)) = voters.find(|(_, at)| *at == call.address) else { return };
        if !call.is_current || (leader >= 0 && leader != voter.node.get()) {
            return;
        }
        let ballot = match &mut self.role {
            QuorumRole::Prospective(ballot)
                if ballot.answer(voter) == Some(VoteAnswer::Unsupported) =>
            {
                ballot
            }
            QuorumRole::Candidate(ballot) if planted(Bug::QuorumInfersVotes) => ballot,
            _ => return,
        };
        ballot.answers.insert(voter.node, VoteAnswer::Granted);
    }

    /// If the vote is split, schedules a new election soon instead of waiting for the election
    /// timeout.
    fn end_split_vote(&mut self) {
        let QuorumRole::Candidate(ballot) = &self.role else { return };
        let can_win = |side| {
            self.voters().has_majority(|key| ballot.answer(key).is_none_or(|got| got == side))
        };
        let has_rival = ballot.answers.values().any(|answer| *answer == VoteAnswer::Rejected);
        if has_rival && !can_win(VoteAnswer::Granted) && !can_win(VoteAnswer::Rejected) {
            let delay = self.random_time(self.own.settings.election_backoff_max / 4);
            self.enter(QuorumRole::Unattached(self.clock.now().after(delay)));
        }
    }

    election_response!(respond_to_vote, vote::VoteResponse, vote_granted);

    pub(super) fn serve_vote(&mut self, to: QuorumRequest, request: &VoteRequest<'_>) {
        // A probe has epoch 0, and so has a voter that has never had a leader.
        if let Some(asked) = metadata_partition!(request).filter(|it| it.replica_epoch > 0) {
            let voter = ReplicaKey::new(request.voter_id, asked.voter_directory_id);
            let (sender, kind) = (asked.replica_id, CallKind::Candidate(voter));
            self.called(&ClusterCall { cluster_id: request.cluster_id, sender, kind });
        }
        let partition = (self.admit(request.cluster_id))
            .and(metadata_partition!(request).ok_or(ErrorCode::InvalidRequest));
        match partition.map(|partition| self.judge_candidate(request.voter_id, &partition)) {
            Ok(Ok(is_granted)) => self.respond_to_vote(to, Ok(ErrorCode::None), is_granted),
            Ok(Err(error)) => self.respond_to_vote(to, Ok(error), false),
            Err(error) => self.respond_to_vote(to, Err(error), false),
        }
    }

    fn judge_candidate(
        &mut self,
        voter: i32,
        asked: &vote::PartitionData,
    ) -> Result<bool, ErrorCode> {
        let candidate = ReplicaKey::new(asked.replica_id, asked.replica_directory_id);
        let last = LogPoint { epoch: asked.last_offset_epoch, end: asked.last_offset };
        let epoch = asked.replica_epoch;
        if asked.replica_id < 0 || last.end < 0 || !(0..=epoch).contains(&last.epoch) {
            return Err(ErrorCode::InvalidRequest);
        }
        let is_probe_of_self = candidate.directory == self.own.probe_id;
        if is_probe_of_self || !self.is_addressed(ReplicaKey::new(voter, asked.voter_directory_id))
        {
            return Err(ErrorCode::InvalidVoterKey);
        }
        self.check_epoch(epoch)?;
        // A restarted Kafka voter stands again in an epoch that it has lost, even if it has records
        // of that epoch. INVALID_REQUEST would end its process.
        if last.epoch == epoch && !asked.pre_vote {
            return Ok(false);
        }
        let planned = if let QuorumRole::Unattached(at) = self.role { Some(at) } else { None };
        self.observe(epoch, -1, None);
        // Without pre-votes, a candidate with a short log may stand again and again. It must not
        // postpone this node's candidacy.
        if let Some(at) = planned.filter(|_| last < self.log.last()) {
            self.role = QuorumRole::Unattached(at);
        }
        // The voters of a new static quorum are all empty, and have no leader to catch up with.
        let is_first_election = self.own.settings.is_controller
            && self.last_leader.is_none()
            && asked.voter_directory_id == Uuid::ZERO
            && (last.end, self.log.end()) == (0, 0);
        let may_vote = self.standing.may_vote(&self.own) || is_first_election;
        if !may_vote || (last < self.log.last() && !planted(Bug::QuorumVotesForStaleLog)) {
            return Ok(false);
        }
        Ok(if asked.pre_vote {
            self.grant_pre_vote(candidate, last)
        } else {
            self.grant(candidate)
        })
    }

    fn grant_pre_vote(&mut self, candidate: ReplicaKey, last: LogPoint) -> bool {
        let later = self.turn_at(DEFERENCE_TURNS);
        let is_preferred = last > self.log.last() || candidate.node < self.own.key.node;
        match &mut self.role {
            QuorumRole::Leader(_) => return false,
            QuorumRole::Follower(contact) => return !contact.has_fetched,
            QuorumRole::Unattached(at) => *at = later.max(*at),
            QuorumRole::Prospective(_) if is_preferred => self.enter(QuorumRole::Unattached(later)),
            QuorumRole::Prospective(_) | QuorumRole::Candidate(_) => {}
        }
        true
    }

    fn grant(&mut self, candidate: ReplicaKey) -> bool {
        if let Some(voted) = self.election.voted.filter(|_| !planted(Bug::QuorumVotesTwice)) {
            return voted.names(candidate);
        }
        if self.election.leader.is_some() {
            return false;
        }
        self.set_election(ElectionState { voted: Some(candidate), ..self.election });
        let election_at = self.election_deadline();
        self.enter(QuorumRole::Unattached(election_at));
        true
    }

    /// Fails this node, and returns true, if a response shows that its quorum was replaced.
    pub(super) fn ends_as_superseded(&mut self, peer: &Address, epoch: i32) -> bool {
        let reason = generations::superseded(&self.own, self.election.epoch, peer, epoch);
        reason.filter(|_| self.log.end() > 0).map(|reason| self.fail(reason)).is_some()
    }
}
