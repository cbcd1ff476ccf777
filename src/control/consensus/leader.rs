//! The leader: tracks the replicas' progress, advances the high watermark, and checks that it still
//! has a majority.

use core::time::Duration;
use std::collections::BTreeMap;

use super::batches::{BatchSequence, kraft_version_record, leader_change, voters_record};
use super::calls::CallPurpose;
use super::fetch_service::ReplicaFetch;
use super::layout::ElectionState;
use super::voter_changes::{LeaderProgress, VoterChangeStep, VoterChanges, not_leader};
use super::voters::{ReplicaKey, VoterSet, is_loopback};
use super::{Quorum, QuorumEvent, QuorumRole};
use crate::planted::{Bug, planted};
use crate::record::Batch;
use crate::types::{Instant, NodeId};

/// An observer is forgotten after this time without a fetch, as in Kafka.
pub(super) const OBSERVER_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of replicas that the leader tracks. Further observers can fetch, but
/// `DescribeQuorum` does not list them.
const OBSERVERS_MAX: usize = 4096;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QuorumReplica {
    /// The offset up to which the replica's log is synced and matches the leader's.
    pub(super) end: Option<i64>,
    pub(super) heard_at: Instant,
    pub(super) caught_up_at: Option<Instant>,
    /// The time of the replica's previous fetch, and the leader's log end at that time.
    previous_fetch: Option<(Instant, i64)>,
    /// Whether the replica's last fetch reported a high watermark. A replica that is repairing its
    /// log reports none, and cannot vote.
    pub(super) knows_high_watermark: bool,
}

#[derive(Debug, Default)]
pub(super) struct QuorumLeadership {
    /// The offset of the epoch's first record.
    epoch_start: i64,
    since: Instant,
    /// Known once a record of this epoch is committed.
    pub(super) high_watermark: Option<i64>,
    /// Set once `QuorumEvent::Elected` has been emitted.
    pub(super) is_announced: bool,
    pub(super) replicas: BTreeMap<ReplicaKey, QuorumReplica>,
    pub(super) parked: Vec<ReplicaFetch>,
    pub(super) changes: VoterChanges,
}

impl QuorumLeadership {
    pub(super) fn end_of(&self, key: ReplicaKey) -> Option<i64> {
        self.replicas.get(&key)?.end
    }

    pub(super) fn heard_at(&self, key: ReplicaKey) -> Option<Instant> {
        self.replicas.get(&key).map(|replica| replica.heard_at)
    }
}

impl Quorum {
    pub(super) fn leadership(&self) -> Option<&QuorumLeadership> {
        if let QuorumRole::Leader(leadership) = &self.role { Some(leadership) } else { None }
    }

    pub(super) fn leadership_mut(&mut self) -> Option<&mut QuorumLeadership> {
        if let QuorumRole::Leader(leadership) = &mut self.role { Some(leadership) } else { None }
    }

    pub(super) fn become_leader(&mut self, granted: &[NodeId]) {
        let node = self.own.key.node;
        self.set_election(ElectionState { leader: Some(node), ..self.election });
        let (epoch_start, since) = (self.log.end(), self.clock.now());
        let leadership = QuorumLeadership { epoch_start, since, ..QuorumLeadership::default() };
        self.enter(QuorumRole::Leader(Box::new(leadership)));
        self.problems.clear();
        let mut records = vec![leader_change(node, &self.voter_ids(), granted)];
        // The snapshot at offset 0 is not replicated, so its voters go into the log.
        if let [(0, voters)] = self.log.voter_sets() {
            records.extend([kraft_version_record(), voters_record(voters)]);
        }
        self.append_own(&self.next_batches().control(&records));
    }

    pub(super) fn append_own(&mut self, built: &BatchSequence) {
        let is_appended = Batch::first(&built.bytes).is_ok_and(|batch| self.append_batch(&batch));
        assert!(is_appended, "the leader's own batch continues its log");
    }

    /// Ends a leadership: responds to the fetches and voter changes that were waiting on it. Call
    /// after the role has changed.
    pub(super) fn leave_office(&mut self, leadership: QuorumLeadership) {
        if leadership.is_announced {
            self.events.push_back(QuorumEvent::Resigned);
        }
        for fetch in &leadership.parked {
            self.answer_fetch(fetch);
        }
        for request in leadership.changes.into_requests() {
            self.answer_change(request, Err(not_leader()));
        }
    }

    /// Records a replica's fetch in this epoch. `end` is the fetch offset, or `None` if the
    /// replica's log is not known to match the leader's up to there.
    pub(super) fn heard_from(&mut self, key: ReplicaKey, end: Option<i64>, high_watermark: i64) {
        let (now, log_end) = (self.clock.now(), self.log.end());
        let voter = self.voters().keys().find(|voter| voter.names(key));
        let Some(QuorumLeadership { replicas, .. }) = self.leadership_mut() else { return };
        if voter.is_none() && !replicas.contains_key(&key) {
            replicas.retain(|_, replica| now.since(replica.heard_at) < OBSERVER_TIMEOUT);
            if key.node.get() < 0 || replicas.len() >= OBSERVERS_MAX {
                return;
            }
        }
        let replica = replicas.entry(voter.unwrap_or(key)).or_default();
        let reached = [Some((now, log_end)), replica.previous_fetch].into_iter().flatten();
        let reached = reached.filter(|(_, target)| end >= Some(*target)).map(|(at, _)| at).max();
        *replica = QuorumReplica {
            end,
            heard_at: now,
            caught_up_at: replica.caught_up_at.max(reached),
            previous_fetch: Some((now, log_end)),
            knows_high_watermark: high_watermark >= 0,
        };
    }

    /// Advances the high watermark to the offset that a majority has synced, but only once the
    /// majority has synced a record of the current epoch (Raft, 5.4.2).
    pub(super) fn update_high_watermark(&mut self) {
        let Some(leadership) = self.leadership() else { return };
        let own_end = if planted(Bug::QuorumCommitsUnsynced) {
            self.log.end()
        } else {
            self.storage.synced()
        };
        let end_of = |key: ReplicaKey| {
            if key.names(self.own.key) { Some(own_end) } else { leadership.end_of(key) }
        };
        let reached = if planted(Bug::QuorumCountsRemovedLeader) {
            self.voters().with(self.own.entry()).reached(end_of)
        } else {
            self.voters().reached(end_of)
        };
        let is_of_epoch =
            |end: &i64| *end > leadership.epoch_start || planted(Bug::QuorumCommitsOldEpoch);
        let Some(reached) = reached.flatten().filter(is_of_epoch) else { return };
        self.commits.raise(reached);
        if let QuorumRole::Leader(leadership) = &mut self.role {
            leadership.high_watermark = self.commits.high_watermark;
        }
    }

    pub(super) fn lead(&mut self) {
        if let QuorumRole::Leader(leadership) = &mut self.role
            && !leadership.is_announced
            && self.commits.delivered == self.log.end()
        {
            leadership.is_announced = true;
            self.report_leader(self.own.key.node);
            self.events.push_back(QuorumEvent::Elected);
        }
        let own = self.voters().iter().find(|entry| entry.key == self.own.key);
        if own.is_some_and(|entry| self.own.is_outdated(entry)) && self.may_change_voters() {
            self.append_voters(&self.voters().with(self.own.entry()));
        }
        self.advance_voter_changes();
        self.answer_parked_fetches();
        self.announce_epoch();
        if let Some(reason) = self.reason_to_resign() {
            self.resign(reason);
        }
    }

    pub(super) fn report_leader(&mut self, leader: NodeId) {
        let epoch = self.election.epoch;
        if self.reported_epoch.replace(epoch) != Some(epoch) {
            self.inform(format!("node {leader} leads the metadata quorum in epoch {epoch}"));
        }
    }

    pub(super) fn are_voters_committed(&self) -> bool {
        self.log.voter_sets().last().is_none_or(|(end, _)| *end <= self.commits.known())
    }

    fn reason_to_resign(&mut self) -> Option<&'static str> {
        let (leadership, own) = (self.leadership()?, self.own.key);
        if !self.voters().contains(own) && self.are_voters_committed() {
            return Some("it was removed from the voters");
        }
        if !self.is_fit_to_lead() {
            return Some("it does not support the cluster's feature levels");
        }
        let heard_at = self.voters().reached(|key| match leadership.heard_at(key) {
            _ if key.names(own) => self.clock.now(),
            heard_at => heard_at.unwrap_or(leadership.since),
        })?;
        let patience = self.own.settings.fetch_timeout * 3 / 2 + self.own.retry_step();
        let is_alone = self.voters().is_only(own);
        if !is_alone
            && self.clock.is_due(heard_at.after(patience))
            && !planted(Bug::QuorumNeverResigns)
        {
            return Some("a majority of the voters has stopped fetching");
        }
        // A sole voter has no successor, so it keeps leading on a disk that is merely slow.
        let is_refused = self.storage.retry_at().is_some();
        let busy_since = self.storage.busy_since().filter(|_| is_refused || !is_alone)?;
        self.clock.is_due(busy_since.after(patience)).then_some("it cannot write the metadata log")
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
        if let Some(own) = self.own.address().filter(is_loopback)
            && self.other_voters(|_| true).iter().any(|(_, at)| !is_loopback(at))
        {
            self.warn(format!(
                "this voter advertises {own}, which voters on other machines cannot reach: add the \
                 controller listener to advertised.listeners, and restart it"
            ));
        }
    }

    fn advance_voter_changes(&mut self) {
        let (may_change, high_watermark) = (self.may_change_voters(), self.commits.high_watermark);
        let QuorumRole::Leader(leadership) = &mut self.role else { return };
        let (own, replicas, log_end) = (&self.own, &leadership.replicas, self.log.end());
        let voters = own.voters_in(&self.log);
        let leader = LeaderProgress { own, voters, replicas, may_change, log_end, high_watermark };
        for step in leadership.changes.advance(&leader, &mut self.clock) {
            match step {
                VoterChangeStep::Probe(key, at) => {
                    self.call(CallPurpose::ProbeVoter(key), at, |it| it.own.probe_call(key));
                }
                VoterChangeStep::Append(voters) => {
                    self.append_voters(&voters);
                    self.advance_voter_changes();
                }
                VoterChangeStep::Respond(to, result) => self.answer_change(to, result),
            }
        }
    }
}
