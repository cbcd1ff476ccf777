//! `ShareGroupHeartbeat` and the timers of a share group.

use std::sync::Arc;

use super::assignor::{self, Pools};
use super::{Change, SHARE, ShareGroup, ShareHeartbeatRequest, ShareMember};
use crate::coordinator::group::consumer::{GroupEpoch, LEAVE_EPOCH, Partitions};
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::kind::{Group, Kind};
use crate::coordinator::group::ownership::Ownership;
use crate::coordinator::group::timers::Timer;
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{ConsumerHeartbeat, GroupError, Refused};
use crate::metadata::Image;
use crate::types::{CollectTree as _, TopicPartition};

impl Group {
    pub(crate) fn share_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        request: &ShareHeartbeatRequest,
    ) -> Result<ConsumerHeartbeat, Refused> {
        if request.epoch == LEAVE_EPOCH {
            let (group, member_id) = (self.share_group("Group")?, request.member_id.clone());
            group.expel(turn, draft, &group.roster.identify(&group.id, &member_id)?);
            return Ok(ConsumerHeartbeat { member_id, epoch: LEAVE_EPOCH, ..Default::default() });
        }
        if request.epoch == 0 {
            self.create_share_group(draft);
        }
        let is_idle = self.state_job.is_none();
        let group = self.share_group("Share group")?;
        group.admit(turn, request)?;
        let id: Arc<str> = request.member_id.as_str().into();
        let is_changed = group.subscribe(draft, &id, request);
        let may_initialize = is_idle && turn.now.instant >= group.initialize_from;
        let uninitialized = group.review(turn, draft, is_changed, may_initialize);
        group.assign_if_due(turn, draft);
        let response = group.reconcile(turn, draft, &id, request, is_changed);
        if !uninitialized.is_empty() {
            self.state_job = Some(group.initialize(turn, draft, uninitialized));
        }
        Ok(response)
    }

    /// The membership state, if this is a share group. `subject` is for [`Refused::not_found`].
    pub(super) fn share_group(&mut self, subject: &str) -> Result<&mut ShareGroup, Refused> {
        let is_vacant = self.is_vacant();
        match &mut self.kind {
            Kind::Share(group) => Ok(group),
            _ if is_vacant => Err(Refused::not_found(subject, &self.id)),
            _ => Err(Refused::not_of_kind(SHARE, &self.id)),
        }
    }
}

impl ShareGroup {
    /// Validates the member's identity and epoch. The previous epoch is accepted too, because the
    /// response with the current one may have been lost.
    fn admit(&self, turn: &Turn<'_>, request: &ShareHeartbeatRequest) -> Result<(), Refused> {
        let (id, told) = (request.member_id.as_str(), request.epoch);
        self.roster.check_room(SHARE, id, turn.settings.share.members_max)?;
        if told != 0 && self.roster.member(id).is_none() {
            return Err(Refused::unknown_member(&self.id, id));
        }
        let Ownership { epoch, previous_epoch, .. } = *self.roster.ownership(id);
        let (relation, detail) = match told {
            _ if told == 0 || told == epoch => return Ok(()),
            _ if told > epoch => ("greater", String::new()),
            _ if told == previous_epoch => return Ok(()),
            _ => (
                "smaller",
                format!(", and it does not match the previous member epoch ({previous_epoch})"),
            ),
        };
        let message = format!(
            "The share group member has a {relation} member epoch ({told}) than the one known by \
             the group coordinator ({epoch}){detail}. The member must abandon all its partitions \
             and rejoin."
        );
        Err(Refused::new(GroupError::FencedMemberEpoch, message))
    }

    /// Stores the member's details. Returns whether its topics have changed.
    fn subscribe(
        &mut self,
        draft: &mut Draft,
        id: &Arc<str>,
        request: &ShareHeartbeatRequest,
    ) -> bool {
        let before = self.roster.member(id).cloned().unwrap_or_default();
        let topics = request.topics.as_ref().map(|it| Arc::new(it.iter().cloned().collect_tree()));
        let after = ShareMember {
            rack_id: request.rack_id.clone().or_else(|| before.rack_id.clone()),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            topics: topics.unwrap_or_else(|| Arc::clone(&before.topics)),
        };
        let is_changed = after.topics != before.topics;
        if after != *before {
            self.change(draft, Change::Member(Arc::clone(id), Some(Arc::new(after))));
        }
        is_changed
    }

    /// Bumps the group epoch if the assignment is outdated. If `may_initialize` is set, returns the
    /// subscribed partitions that have no state yet.
    fn review(
        &mut self,
        turn: &Turn<'_>,
        draft: &mut Draft,
        is_changed: bool,
        may_initialize: bool,
    ) -> Vec<TopicPartition> {
        let image = &turn.cluster.image;
        if self.settled_at == Some(image.at) {
            return Vec::new();
        }
        let names = self.subscribed_topics();
        let metadata_hash = turn.cluster.hash_of(names.iter().copied());
        let topics = names.iter().filter_map(|name| image.topic_named(name));
        let partitions = topics.flat_map(|topic| topic.states().map(|(partition, _)| partition));
        let (initialized, mut missing): (Vec<_>, Vec<_>) =
            partitions.partition(|partition| self.is_initialized(partition));
        let targets = self.roster.targets.values();
        let assigned: Partitions = targets.flat_map(|it| it.iter().copied()).collect_tree();
        let is_assigned = initialized.iter().all(|partition| assigned.contains(partition));
        let is_settled = is_assigned && missing.is_empty();
        if !may_initialize {
            missing.clear();
        }
        // The group epoch becomes the state epoch. A retry needs a higher one, so that a late
        // request of the earlier attempt cannot reset a partition that is in use by then.
        let was_tried = |it| self.catalog.as_ref().is_some_and(|c| c.initializing.contains(it));
        if is_changed
            || metadata_hash != self.epoch.map_or(0, |epoch| epoch.metadata_hash)
            || (!is_assigned && self.roster.target_epoch() >= self.epoch())
            || missing.iter().any(was_tried)
        {
            self.bump_epoch(draft, metadata_hash);
        }
        self.settled_at = is_settled.then_some(image.at);
        missing
    }

    fn bump_epoch(&mut self, draft: &mut Draft, metadata_hash: i64) {
        let epoch = self.epoch() + 1;
        self.change(draft, Change::Epoch(Some(GroupEpoch { epoch, metadata_hash })));
    }

    /// Computes the target assignment, unless it is up to date with the group epoch or the
    /// assignment interval has not yet passed.
    fn assign_if_due(&mut self, turn: &Turn<'_>, draft: &mut Draft) {
        let interval = turn.settings.of(&self.id).share.members.assignment_interval;
        if self.roster.target_epoch() >= self.epoch()
            || self.roster.has_just_assigned(turn.now.timestamp, interval)
        {
            return;
        }
        let before: Vec<_> = self.roster.members.keys().map(|id| self.roster.target(id)).collect();
        let before: Vec<&Partitions> = before.iter().map(|target| &**target).collect();
        let targets = assignor::assign(&self.pools(&turn.cluster.image), &before);
        self.retarget(draft, turn.now.timestamp, targets);
    }

    /// The assignor's input: the initialized partitions of the subscribed topics.
    fn pools(&self, image: &Image) -> Pools {
        let mut pools = Pools::new();
        for name in self.subscribed_topics() {
            let Some(topic) = image.topic_named(name) else { continue };
            let members = self.roster.members.values().enumerate();
            let subscribers = members.filter(|(_, member)| member.topics.contains(name));
            let pool = pools.entry(subscribers.map(|(index, _)| index).collect()).or_default();
            pool.extend(topic.states().map(|(it, _)| it).filter(|it| self.is_initialized(it)));
        }
        pools
    }

    /// Gives the member its target assignment, renews its session and builds the response.
    fn reconcile(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        id: &Arc<str>,
        request: &ShareHeartbeatRequest,
        is_changed: bool,
    ) -> ConsumerHeartbeat {
        let (before, epoch) = (self.roster.ownership(id), self.roster.target_epoch());
        let mut is_shown = request.topics.is_some();
        if is_changed || before.epoch != epoch {
            let (member, target) = (&self.roster.members[id], self.roster.target(id));
            let wanted = target.iter().filter(|partition| {
                let topic = turn.cluster.image.topic(partition.topic);
                topic.is_some_and(|topic| member.topics.contains(&*topic.name))
            });
            let assigned = wanted.map(|partition| (*partition, 0)).collect_tree();
            let previous_epoch =
                if before.epoch == epoch { before.previous_epoch } else { before.epoch };
            let after = Ownership { epoch, previous_epoch, assigned, ..Ownership::default() };
            is_shown |= after.assigned != before.assigned;
            if after != *before {
                self.change(draft, Change::Ownership(Arc::clone(id), Some(Arc::new(after))));
            }
        }
        // A member in its previous epoch has missed the response with its current assignment.
        is_shown |= request.epoch != before.epoch;
        let settings = turn.settings.of(&self.id).share.members;
        turn.set_timer(Timer::session(&self.id, id), settings.session_timeout);
        let assignment = || self.roster.ownership(id).assigned.keys().copied().collect();
        ConsumerHeartbeat {
            member_id: request.member_id.clone(),
            epoch,
            heartbeat_interval: settings.heartbeat_interval,
            assignment: is_shown.then(assignment),
        }
    }

    pub(crate) fn expel(&mut self, turn: &mut Turn<'_>, draft: &mut Draft, id: &Arc<str>) {
        turn.forget_member(&self.id, id);
        self.delete_member(draft, id);
        let metadata_hash = turn.cluster.hash_of(self.subscribed_topics().into_iter());
        self.bump_epoch(draft, metadata_hash);
    }

    /// Restarts the sessions of all members, and looks for deleted topics.
    pub(crate) fn start_timers(&self, turn: &mut Turn<'_>) {
        let session = turn.settings.of(&self.id).share.members.session_timeout;
        self.roster.start_timers(turn, &self.id, |_| (session, session));
        let cluster = turn.cluster;
        self.prune_soon(turn, |id, _| cluster.image.topic(id).is_none());
    }

    pub(crate) fn stop_timers(&self, turn: &mut Turn<'_>) {
        turn.timers.cancel(&Timer::Prune(Arc::clone(&self.id)));
        self.roster.stop_timers(turn, &self.id);
    }
}
