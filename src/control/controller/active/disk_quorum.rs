//! Keeps the members of open [disk quorums](PartitionState::disk_quorum), and elects by their logs.
//! `tests/election` checks this rule in all orders of events.
//!
//! A commit waits for the memory of each in-sync replica, and a disk holds a prefix of what its
//! memory had. So a member's log agrees with all records that were committed while it was in sync,
//! though it may end before them. The election begins with the member that was in sync last, and
//! takes an earlier one only if that one's log continues it. The last committed record is on the
//! disk of some reporting member, and all members before that one were in sync at its commit. The
//! election therefore reaches that record, and never drops it again.

use super::ActiveController;
use super::election::PartitionRules;
use super::replica_log::{ReplicaLog, ReportedLogs};
use crate::metadata::{Broker, NO_LEADER, PARTIAL_EPOCH, PartitionState};
use crate::planted::{Bug, planted};
use crate::types::{NodeId, Uuid};

/// Whether the replicas for which `is_heard` holds must have all committed records between them:
/// one is eligible, or they meet each majority of the members.
pub(super) fn suffice(state: &PartitionState, is_heard: impl Fn(NodeId) -> bool) -> bool {
    let heard = state.disk_quorum.iter().filter(|it| **it != NO_LEADER && is_heard(**it)).count();
    2 * heard >= state.disk_quorum.len()
        || state.eligible_leaders.iter().any(|it| is_heard(*it))
        || heard > 0 && planted(Bug::ElectByOneLog)
}

fn log_of<'a>(logs: &ReportedLogs<'a>, replica: NodeId) -> Option<&'a ReplicaLog> {
    logs.iter().find(|(sender, _)| *sender == replica).map(|(_, log)| *log)
}

pub(super) fn are_enough(state: &PartitionState, logs: &ReportedLogs<'_>) -> bool {
    suffice(state, |replica| log_of(logs, replica).is_some())
}

/// The replica that has all committed records on its disk; `None` if the logs cannot tell.
pub(super) fn complete_member(state: &PartitionState, logs: &ReportedLogs<'_>) -> Option<NodeId> {
    are_enough(state, logs).then_some(())?;
    let ranked = state.eligible_leaders.iter().chain(&state.disk_quorum);
    let best = ranked.filter_map(|it| Some((*it, log_of(logs, *it)?))).reduce(|best, next| {
        let is_better = next.1.continues(best.1) && !planted(Bug::ElectLastInSync)
            || next.1.end > best.1.end && planted(Bug::ControllerElectsLongestLog);
        if is_better { next } else { best }
    });
    best.map(|(replica, _)| replica)
}

/// Closes the disk quorum at the election of `state.leader`, whose log is on its disk. Other members
/// with the same log are as complete.
pub(super) fn close_by_election(state: &mut PartitionState, logs: &ReportedLogs<'_>) {
    let mut members = core::mem::take(&mut state.disk_quorum);
    let elected = log_of(logs, state.leader).filter(|_| !state.is_recovering);
    members.retain(|it| {
        *it != state.leader && log_of(logs, *it).zip(elected).is_some_and(|(a, b)| a.ends_with(b))
    });
    members.sort_unstable();
    state.eligible_leaders = members;
}

/// Stops counting on a replica's disk. Its place stays, since the majority was one of all places.
pub(super) fn strike_member(state: &mut PartitionState, broker: NodeId) {
    for member in state.disk_quorum.iter_mut().filter(|it| **it == broker) {
        *member = if planted(Bug::ControllerAsksEmptiedDisk) { broker } else { NO_LEADER };
    }
}

/// Whether a registering broker has a directory that may lack records that were synced to it. One
/// that is absent may only not be mounted. It reports no log, and counts again when it is back.
fn may_have_lost(before: Option<&Broker>, broker: &Broker, directory: Uuid) -> bool {
    // A registration without the directory has raised the epoch without a trace on it.
    let is_vouched_for = before.is_some_and(|it| {
        it.epoch == broker.epoch || broker.epoch.get() >= 0 && !it.has_online_directory(directory)
    });
    broker.has_online_directory(directory) && !is_vouched_for && broker.epoch != PARTIAL_EPOCH
}

impl PartitionRules<'_> {
    /// Puts the members in the order in which they were last in sync.
    pub(super) fn order_disk_quorum(&self, state: &mut PartitionState) {
        // Such a leader would commit without regard to the members.
        if state.has_open_disk_quorum()
            && state.leader != NO_LEADER
            && !self.reports_logs(state.leader)
        {
            state.disk_quorum.clear();
            state.eligible_leaders.clear();
        }
        // The sort is stable, so the members that have just left stay before the earlier ones.
        state.disk_quorum.sort_by_key(|it| !state.in_sync_replicas.contains(it));
    }
}

impl ActiveController {
    /// Notes in all open disk quorums that a fenced broker has restarted. Call before its
    /// registration is stored.
    ///
    /// A clean stop has written all that was in memory. Only a run that has registered can stop
    /// cleanly, so an earlier crash has been noted already.
    pub(super) fn restart_in_disk_quorums(&mut self, broker: &Broker, has_crashed: bool) {
        let stays_eligible = !has_crashed || planted(Bug::EligibleAfterRestart);
        let states = self.head().topics().flat_map(|topic| topic.states());
        let open =
            states.filter(|(_, it)| it.has_open_disk_quorum() && it.replicas.contains(&broker.id));
        let before = self.head().brokers.get(&broker.id).cloned();
        for (id, mut state) in Vec::from_iter(open.map(|(id, it)| (id, it.clone()))) {
            state.eligible_leaders.retain(|it| *it != broker.id || stays_eligible);
            if may_have_lost(before.as_ref(), broker, state.directory_of(broker.id)) {
                strike_member(&mut state, broker.id);
            }
            self.write_partition(id, &state);
        }
    }
}
