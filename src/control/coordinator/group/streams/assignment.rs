//! Recomputes the task assignment when members or topics change.

use std::sync::Arc;

use super::assignor::{self, Assignee, Part, Work};
use super::{Change, Configuration, GroupEpoch, StreamsGroup};
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{GroupError, Refused};

impl StreamsGroup {
    /// Derives the task and partition counts of the group's topology from the existing topics. The
    /// result is cached until the metadata image changes.
    pub(super) fn configure(&mut self, turn: &Turn<'_>) -> Result<Arc<Configuration>, Refused> {
        let image = &turn.cluster.image;
        if let Some((at, configuration)) = &self.configured
            && *at == image.at
        {
            return Ok(Arc::clone(configuration));
        }
        // A damaged log may lack the topology. A rejoining member sends it again.
        let topology = self.topology.as_ref().ok_or_else(|| {
            let message = "The group has lost its topology. The member must rejoin.".to_owned();
            Refused::new(GroupError::FencedMemberEpoch, message)
        })?;
        let mut configuration = Configuration::of(topology, image)?;
        configuration.metadata_hash = turn.cluster.hash_of(topology.topics().into_iter());
        let configuration = Arc::new(configuration);
        self.configured = Some((image.at, Arc::clone(&configuration)));
        Ok(configuration)
    }

    /// Bumps the group epoch if a member or another input of the assignment has changed.
    pub(super) fn follow(
        &mut self,
        turn: &Turn<'_>,
        draft: &mut Draft,
        configuration: &Configuration,
        is_changed: bool,
    ) {
        let topology_epoch = self.topology.as_ref().map_or(-1, |topology| topology.epoch);
        let next = GroupEpoch {
            epoch: self.epoch() + 1,
            metadata_hash: configuration.metadata_hash,
            ready_epoch: if configuration.is_ready() { topology_epoch } else { -1 },
            standby_replicas: Some(turn.settings.of(&self.id).streams.standby_replicas),
        };
        let is_same = |known: GroupEpoch| GroupEpoch { epoch: next.epoch, ..known } == next;
        if is_changed || !self.epoch.is_some_and(is_same) {
            self.change(draft, Change::Epoch(Some(next)));
        }
    }

    /// Computes the first assignment when the initial rebalance delay ends.
    pub(crate) fn gathered(&mut self, turn: &Turn<'_>, draft: &mut Draft) {
        if self.roster.is_empty() {
            return;
        }
        // Members learn of topology errors from their heartbeat responses.
        let Ok(configuration) = self.configure(turn) else { return };
        self.follow(turn, draft, &configuration, false);
        self.assign_if_due(turn, draft, &configuration);
    }

    /// Computes the target assignment, unless it is up to date with the group epoch. Returns a
    /// status message if the assignment is delayed.
    pub(super) fn assign_if_due(
        &mut self,
        turn: &Turn<'_>,
        draft: &mut Draft,
        configuration: &Configuration,
    ) -> Option<&'static str> {
        let interval = turn.settings.of(&self.id).streams.members.assignment_interval;
        if turn.timers.is_set(&self.gathering()) {
            return Some("Tasks are assigned after the initial rebalance delay.");
        } else if self.roster.target_epoch() >= self.epoch() {
            return None;
        } else if self.roster.has_just_assigned(turn.now.timestamp, interval) {
            return Some("Tasks are assigned again after the assignment interval.");
        }
        let members = self.roster.members.iter().map(|(id, member)| Assignee {
            process: &member.process_id,
            has: self.roster.target(id),
        });
        let topology = self.topology.as_ref();
        let is_ready = configuration.is_ready();
        let parts = configuration.tasks.iter().filter(|_| is_ready).map(|(id, tasks)| {
            let subtopology = topology.and_then(|topology| topology.subtopologies.get(id));
            let is_stateful = subtopology.is_some_and(|it| !it.changelogs.is_empty());
            Part { subtopology: id, tasks: *tasks, is_stateful }
        });
        let standby_replicas = turn.settings.of(&self.id).streams.standby_replicas as usize;
        let (members, parts) = (members.collect(), parts.collect());
        let assigned = assignor::assign(&Work { members, parts, standby_replicas });
        self.retarget(draft, turn.now.timestamp, assigned);
        None
    }
}
