//! Warns if the settings disagree with the voters in the log. Editing the settings does not change
//! the voters.

use super::QuorumAction;
use super::clock::QuorumClock;
use super::local::LocalReplica;
use super::log::MetadataLog;
use super::voters::VoterSet;
use crate::types::{Instant, NodeId};

#[derive(Debug, Default)]
pub(super) struct VoterListWatch {
    /// The voters that were last seen in the log.
    voters: Vec<NodeId>,
    /// When to compare the voters with the settings; `None` once they have been compared.
    compare_at: Option<Instant>,
    /// Set if the quorum is new or its voters have changed since startup. More voters may then be
    /// about to join, so the warning is delayed.
    is_changing: bool,
}

fn lacking(voters: &VoterSet, among: &VoterSet) -> VoterSet {
    VoterSet::new(voters.iter().filter(|it| among.get(it.key.node).is_none()).cloned())
}

fn problem(own: &LocalReplica, voters: &VoterSet, has_leader: bool) -> Option<String> {
    let (listed, node) = (&own.static_voters, own.key.node);
    if !own.settings.is_controller {
        return voters.contains(own.key).then(|| {
            format!(
                "node {node} is still a voter, but does not vote without the controller role: run \
                 `millstream cluster remove-voter {node}`, or add controller to process.roles"
            )
        });
    }
    let (unlisted, absent) = (lacking(voters, listed), lacking(listed, voters));
    if listed.is_empty() || (unlisted.is_empty() && absent.is_empty()) {
        return None;
    }
    let mut text = format!(
        "controller.quorum.voters lists {listed}, but the voters are {voters}: the setting only \
         finds the cluster, and a change of it is ignored. Correct the setting, or"
    );
    let remove = format!(" remove each of {unlisted} with `millstream cluster remove-voter ID`");
    let add = format!(
        " start each of {absent}, and run `millstream cluster add-voter ID` if it does not join \
         by itself"
    );
    text += &match (unlisted.is_empty(), absent.is_empty()) {
        (false, false) => format!("{add}, and{remove}"),
        (false, true) => remove,
        (true, _) => add,
    };
    if !has_leader {
        text += ". That needs a leader: if most voters are lost for good, see `millstream cluster \
                 recover --help`";
    }
    Some(text)
}

impl VoterListWatch {
    pub(super) fn new(own: &LocalReplica, log: &MetadataLog, now: Instant) -> Self {
        let voters = own.voters_in(log).keys().map(|key| key.node).collect();
        let compare_at = Some(now.after(own.settings.fetch_timeout * 2));
        Self { voters, compare_at, is_changing: log.last() == log.start() }
    }

    /// Warns once per voter set if the set still differs from the settings after a grace period.
    pub(super) fn watch(
        &mut self,
        own: &LocalReplica,
        log: &MetadataLog,
        has_leader: bool,
        is_caught_up: bool,
        clock: &mut QuorumClock,
    ) -> Option<QuorumAction> {
        if !own.voters_in(log).keys().map(|key| key.node).eq(self.voters.iter().copied()) {
            *self = Self { is_changing: true, ..Self::new(own, log, clock.now()) };
        }
        let at = self.compare_at.take()?;
        let text = problem(own, &log.voter_sets().last()?.1, has_leader)?;
        let is_due = (is_caught_up && !self.is_changing) || clock.is_due(at);
        self.compare_at = (!is_due).then_some(at);
        is_due.then_some(QuorumAction::Warn(text))
    }
}
