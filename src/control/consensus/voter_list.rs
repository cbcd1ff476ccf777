//! Warns if the settings disagree with the voters in the log. Editing the settings does not change
//! the voters.

use super::Quorum;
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

impl Quorum {
    pub(super) fn note_voters(&mut self, is_changing: bool) {
        let compare_at = Some(self.now.instant.after(self.settings.fetch_timeout * 2));
        self.voter_list = VoterListWatch { voters: self.voter_ids(), compare_at, is_changing };
    }

    /// Warns once per voter set if the set still differs from the settings after a grace period.
    pub(super) fn watch_voter_list(&mut self) {
        if !self.voters().keys().map(|key| key.node).eq(self.voter_list.voters.iter().copied()) {
            self.note_voters(true);
        }
        let Some(at) = self.voter_list.compare_at else { return };
        let Some(text) = self.voter_list_problem() else {
            self.voter_list.compare_at = None;
            return;
        };
        if (self.is_caught_up() && !self.voter_list.is_changing) || self.is_due(at) {
            self.voter_list.compare_at = None;
            self.warn(text);
        }
    }

    fn voter_list_problem(&self) -> Option<String> {
        let (listed, (_, voters)) = (&self.static_voters, self.log.voter_sets().last()?);
        let node = self.own.key.node;
        if !self.settings.is_controller {
            return voters.contains(self.own.key).then(|| {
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
        let remove =
            format!(" remove each of {unlisted} with `millstream cluster remove-voter ID`");
        let add = format!(
            " start each of {absent}, and run `millstream cluster add-voter ID` if it does not join \
             by itself"
        );
        text += &match (unlisted.is_empty(), absent.is_empty()) {
            (false, false) => format!("{add}, and{remove}"),
            (false, true) => remove,
            (true, _) => add,
        };
        if self.leader_id() < 0 {
            text += ". That needs a leader: if most voters are lost for good, see `millstream cluster \
                     recover --help`";
        }
        Some(text)
    }
}
