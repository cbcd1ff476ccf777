//! `StreamsGroupHeartbeat`, except for leaving: identifies the member, resolves the topology and
//! reconciles the member's tasks.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{
    Change, Configuration, Profile, Role, STREAMS, StreamsGroup, StreamsHeartbeat,
    StreamsHeartbeatRequest, StreamsStatus, Task,
};
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::ownership::{MemberState, Step};
use crate::coordinator::group::timers::Timer;
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{GroupError, Refused};
use crate::planted::{Bug, planted};
use crate::types::CollectTree as _;

impl StreamsHeartbeatRequest {
    /// Validates the fields that do not depend on the group's state.
    pub(crate) fn check(&self) -> Result<(), Refused> {
        let joins = self.epoch == 0;
        let topology = self.topology.as_ref();
        let mut subtopologies = topology.into_iter().flat_map(|it| it.subtopologies.values());
        let is_blank = |text: &str| text.trim().is_empty();
        let roles = [&self.active, &self.standby, &self.warmup];
        let said = roles.iter().filter(|tasks| tasks.is_some()).count();
        let may_join = |place: usize| roles[place].as_ref().is_some_and(Vec::is_empty);
        let out_of_range = format!("MemberEpoch {} is not possible: -2 is the least.", self.epoch);
        let faults = [
            (
                subtopologies.any(|it| !it.source_expressions.is_empty()),
                "Source topics cannot be chosen by patterns yet: name them.",
            ),
            (is_blank(&self.member_id), "MemberId can't be empty."),
            (is_blank(&self.group), "GroupId can't be empty."),
            (self.instance_id.as_deref().is_some_and(is_blank), "InstanceId can't be empty."),
            (self.rack_id.as_deref().is_some_and(is_blank), "RackId can't be empty."),
            (
                joins && self.rebalance_timeout.is_none(),
                "RebalanceTimeoutMs must be provided in first request.",
            ),
            (joins && !may_join(0), "ActiveTasks must be empty when (re-)joining."),
            (joins && !may_join(1), "StandbyTasks must be empty when (re-)joining."),
            (joins && !may_join(2), "WarmupTasks must be empty when (re-)joining."),
            (joins && topology.is_none(), "Topology must be non-null when (re-)joining."),
            (self.epoch == -2 && self.instance_id.is_none(), "InstanceId can't be null."),
            (self.epoch < -2, &out_of_range),
            (!matches!(said, 0 | 3), "If one task-type is non-null, all must be non-null."),
            (!joins && topology.is_some(), "Topology can only be provided when (re-)joining."),
        ];
        match faults.into_iter().find(|(is_fault, _)| *is_fault) {
            Some((_, fault)) => Err(Refused::new(GroupError::InvalidRequest, fault.to_owned())),
            None => topology.map_or(Ok(()), |topology| topology.check()),
        }
    }

    /// The tasks that the member reports as owned; `None` if the request omits them.
    fn tasks(&self) -> Option<impl Iterator<Item = Task>> {
        let lists = [
            (Role::Active, self.active.as_ref()?),
            (Role::Standby, self.standby.as_ref()?),
            (Role::Warmup, self.warmup.as_ref()?),
        ];
        Some(lists.into_iter().flat_map(|(role, lists)| {
            lists.iter().flat_map(move |of| {
                of.partitions.iter().map(move |it| Task::new(role, &of.subtopology, *it))
            })
        }))
    }
}

impl StreamsGroup {
    pub(crate) fn heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        request: &StreamsHeartbeatRequest,
    ) -> Result<StreamsHeartbeat, Refused> {
        let id: Arc<str> = request.member_id.as_str().into();
        let replaced = self.check_instance(request)?;
        self.admit(turn, replaced.as_ref().unwrap_or(&id), request)?;
        if let Some(old) = &replaced {
            self.replace(draft, old, &id);
        }
        let (was_empty, before) = (self.roster.is_empty(), self.roster.ownership(&id));
        let is_changed = self.take_profile(draft, &id, request);
        let mut statuses = self.take_topology(draft, &id, request);
        let configuration = self.configure(turn)?;
        check_tasks(&configuration, request)?;
        if let Some(old) = &replaced {
            turn.forget_member(&self.id, old);
        }
        self.follow(turn, draft, &configuration, is_changed);
        let settings = turn.settings.of(&self.id).streams;
        if was_empty
            && !settings.initial_rebalance_delay.is_zero()
            && !turn.timers.is_set(&self.gathering())
        {
            turn.set_timer(self.gathering(), settings.initial_rebalance_delay);
        }
        if let Some(reason) = self.assign_if_due(turn, draft, &configuration) {
            statuses.push((StreamsStatus::AssignmentDelayed, reason.to_owned()));
        }
        // Ignore reported tasks that the member does not own.
        let reported: Option<BTreeSet<Task>> = request
            .tasks()
            .map(|tasks| tasks.filter(|task| before.since(task).is_some()).collect_tree());
        self.reconcile(turn, draft, &id, reported.as_ref());
        turn.set_timer(Timer::session(&self.id, &id), settings.members.session_timeout);
        if request.shutdown {
            self.shutdown_by.get_or_insert_with(|| Arc::clone(&id));
        }
        statuses.extend(configuration.problem.clone());
        statuses.extend(self.shutdown_by.as_ref().map(|by| shutdown(by)));
        let after = self.roster.ownership(&id);
        let has_new = request.epoch == 0 || after.assigned != before.assigned;
        if has_new && self.roster.members[&id].endpoint.is_some() {
            self.endpoint_epoch += 1;
        }
        // Resend the tasks if the member reports different ones, since a response may have been
        // lost. Kafka does not resend; it removes a member that missed a revocation after the
        // rebalance timeout.
        let differs = reported.is_some_and(|has| !has.iter().eq(after.assigned.keys()));
        let knows_endpoints = self.endpoint_epoch == request.endpoint_epoch;
        Ok(StreamsHeartbeat {
            member_id: request.member_id.clone(),
            epoch: after.epoch,
            heartbeat_interval: settings.members.heartbeat_interval,
            statuses,
            tasks: (has_new || differs).then(|| after.assigned.keys().collect()),
            endpoint_epoch: self.endpoint_epoch,
            endpoints: (!knows_endpoints).then(|| self.endpoints(&turn.cluster.image)),
            missing_topics: configuration.missing.clone(),
        })
    }

    /// Validates membership, group size, topology and member epoch.
    fn admit(
        &self,
        turn: &Turn<'_>,
        id: &str,
        request: &StreamsHeartbeatRequest,
    ) -> Result<(), Refused> {
        let (is_member, most) =
            (self.roster.member(id).is_some(), turn.settings.streams.members_max);
        if !is_member && request.epoch != 0 {
            return Err(Refused::unknown_member(&self.id, id));
        } else if !is_member && self.roster.len() >= most {
            let message = format!("The group has as many members as it may: {most}.");
            return Err(Refused::new(GroupError::GroupMaxSizeReached, message));
        }
        if let (Some(known), Some(topology)) = (&self.topology, &request.topology)
            && topology.epoch >= known.epoch
            && topology != known
        {
            let message = "Topology updates are not supported yet.".to_owned();
            return Err(Refused::new(GroupError::InvalidRequest, message));
        }
        self.roster.check_epoch(STREAMS, id, request.epoch, |known| {
            let mut tasks = request.tasks();
            tasks.as_mut().is_some_and(|tasks| tasks.all(|it| known.assigned.contains_key(&it)))
        })
    }

    /// Updates the member's metadata from a heartbeat; omitted fields keep their previous values.
    /// Returns true if the change needs a new assignment.
    fn take_profile(
        &mut self,
        draft: &mut Draft,
        id: &Arc<str>,
        request: &StreamsHeartbeatRequest,
    ) -> bool {
        let known = self.roster.member(id);
        let before = known.map(|before| (**before).clone()).unwrap_or_default();
        let topology = request.topology.as_ref();
        let after = Profile {
            instance_id: request.instance_id.clone().or(before.instance_id),
            rack_id: request.rack_id.clone().or(before.rack_id),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            rebalance_timeout: request.rebalance_timeout.unwrap_or(before.rebalance_timeout),
            topology_epoch: topology.map_or(before.topology_epoch, |topology| topology.epoch),
            process_id: request.process_id.clone().unwrap_or(before.process_id),
            endpoint: request.endpoint.clone().or(before.endpoint.filter(|_| request.epoch != 0)),
            client_tags: request.client_tags.clone().unwrap_or(before.client_tags),
        };
        if known.is_some_and(|known| **known == after) {
            return false;
        }
        let rebalances = known.is_none_or(|known| after.rebalances_after(known));
        self.change(draft, Change::Member(Arc::clone(id), Some(Arc::new(after))));
        rebalances
    }

    /// Adopts the request's topology if the group has none. Returns a `StaleTopology` status if the
    /// member's topology is older than the group's.
    fn take_topology(
        &mut self,
        draft: &mut Draft,
        id: &str,
        request: &StreamsHeartbeatRequest,
    ) -> Vec<(StreamsStatus, String)> {
        if let (None, Some(topology)) = (&self.topology, &request.topology) {
            self.change(draft, Change::Topology(Some(Arc::clone(topology))));
        }
        let has = self.roster.members[id].topology_epoch;
        let newest = self.topology.as_ref().map_or(has, |topology| topology.epoch);
        let stale = (has < newest).then(|| {
            let detail = format!(
                "The member has topology {has} of its application, and the group has {newest}."
            );
            (StreamsStatus::StaleTopology, detail)
        });
        stale.into_iter().collect()
    }

    /// Moves a member one step towards its target assignment.
    fn reconcile(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        id: &Arc<str>,
        reported: Option<&BTreeSet<Task>>,
    ) {
        let (before, target_epoch) = (self.roster.ownership(id), self.roster.target_epoch());
        if before.is_at(target_epoch) {
            return;
        }
        let (member, target) = (Arc::clone(&self.roster.members[id]), self.roster.target(id));
        let shares = |other: &str| {
            self.roster.member(other).is_some_and(|it| it.process_id == member.process_id)
        };
        let after = before.next(&Step {
            target_epoch,
            target: &target,
            wants: &|_| true,
            changed: false,
            reported,
            is_free: &|it| planted(Bug::AssignTaken) || self.holders.is_free(it, id, shares),
        });
        if after == *before {
            return;
        }
        let progress = Timer::progress(&self.id, id);
        match after.state {
            MemberState::Revoking => turn.set_timer(progress, member.rebalance_timeout),
            _ => turn.timers.cancel(&progress),
        }
        self.change(draft, Change::Ownership(Arc::clone(id), Some(Arc::new(after))));
    }
}

/// Checks that all tasks reported by the member exist. Skipped while the topology is not ready.
fn check_tasks(
    configuration: &Configuration,
    request: &StreamsHeartbeatRequest,
) -> Result<(), Refused> {
    let mut tasks = request.tasks().into_iter().flatten().filter(|_| configuration.is_ready());
    let Some(Task { id, .. }) = tasks.find(|task| !configuration.has(&task.id)) else {
        return Ok(());
    };
    let message = match configuration.tasks.get(&id.subtopology) {
        None => format!("There is no subtopology {}.", id.subtopology),
        Some(count) => format!(
            "There is no task {} of subtopology {}, which has {count}.",
            id.partition, id.subtopology
        ),
    };
    Err(Refused::new(GroupError::InvalidRequest, message))
}

fn shutdown(by: &str) -> (StreamsStatus, String) {
    let detail =
        format!("Member {by} has met an error after which it wants the whole application to end.");
    (StreamsStatus::ShutdownApplication, detail)
}
