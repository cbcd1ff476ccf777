//! Dispatches requests, timers and append results to groups.

use core::time::Duration;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::append::Purpose;
use super::classic::ClassicGroup;
use super::expiration::Tombstones;
use super::kind::{Group, Kind};
use super::offsets::Offsets;
use super::share::SHARE;
use super::streams::STREAMS;
use super::timers::Timer;
use super::turn::Turn;
use super::{
    AppendFailure, CommitRequest, DeleteOffsetsRequest, DescribedGroup, Effect, FetchGroup,
    FetchedGroup, GroupError, GroupState, Groups, ListRequest, ListedGroup, NEXT_TURN, Rebalance,
    Refused, ReplyId, Request, Response, TransactionalProducer, expiration,
};
use crate::planted::{Bug, planted};
use crate::types::Now;

/// How long a timer is postponed while the group's changes are being appended.
const CHANGING_WAIT: Duration = Duration::from_millis(100);

impl Groups {
    /// Borrows the groups separately from the shared state that they use.
    pub(super) fn split<'a>(
        &'a mut self,
        now: Now,
        out: &'a mut Vec<Effect>,
    ) -> (&'a mut BTreeMap<Arc<str>, Group>, Turn<'a>) {
        let Self { settings, cluster, prng, groups, timers, appends, .. } = self;
        (groups, Turn { now, settings, cluster, prng, timers, appends, out })
    }

    /// Looks up a group. Fails with `missing` if it does not exist, and with a retriable error if
    /// it is being deleted.
    pub(super) fn find<'a>(
        &'a mut self,
        now: Now,
        id: &str,
        out: &'a mut Vec<Effect>,
        missing: GroupError,
    ) -> (Result<&'a mut Group, GroupError>, Turn<'a>) {
        let (groups, turn) = self.split(now, out);
        let group = match groups.get_mut(id) {
            None => Err(missing),
            Some(group) if group.deleting => Err(GroupError::CoordinatorLoadInProgress),
            Some(group) => Ok(group),
        };
        (group, turn)
    }

    pub(super) fn serve(
        &mut self,
        now: Now,
        request: Request,
        reply: ReplyId,
        out: &mut Vec<Effect>,
    ) {
        let response = match request {
            Request::Join(_)
            | Request::Sync(_)
            | Request::Heartbeat(_)
            | Request::Leave(_)
            | Request::ConsumerHeartbeat(_)
            | Request::ScreenedHeartbeat(..)
            | Request::StreamsHeartbeat(_)
            | Request::ShareHeartbeat(_)
            | Request::ChangeShareState { .. } => {
                return self.serve_member(now, request, reply, out);
            }
            Request::Commit(request) => return self.commit(now, request, None, reply, out),
            Request::CommitInTransaction(request, producer) => {
                // Every version of TxnOffsetCommit may carry a member epoch.
                let request = CommitRequest { knows_epochs: true, ..request };
                return self.commit(now, request, Some(producer), reply, out);
            }
            Request::DeleteOffsets(request) => {
                return self.delete_offsets(now, request, reply, out);
            }
            Request::CopyOffsets(copy) => return self.copy_offsets(now, copy, reply, out),
            Request::Delete { groups } => return self.delete_groups(now, groups, reply, out),
            Request::Fetch(request) => {
                let stable = request.require_stable && !planted(Bug::IgnoreRequireStable);
                let groups = request.groups.into_iter();
                Response::Fetch(groups.map(|group| self.fetch(group, stable)).collect())
            }
            Request::Describe { groups } => {
                Response::Describe(groups.into_iter().map(|group| self.describe(group)).collect())
            }
            Request::DescribeConsumers { groups } => {
                let (image, assignors) = (&self.cluster.image, &self.settings.consumer.assignors);
                Response::DescribeConsumers(self.describe_all(groups, "consumer", |kind| {
                    let Kind::Consumer(group) = kind else { return None };
                    Some(group.described(image, assignors))
                }))
            }
            Request::DescribeStreams { groups } => {
                Response::DescribeStreams(self.describe_all(groups, STREAMS, |kind| {
                    let Kind::Streams(group) = kind else { return None };
                    Some(group.described(&self.cluster.image))
                }))
            }
            Request::DescribeShares { groups } => {
                Response::DescribeShares(self.describe_all(groups, SHARE, |kind| {
                    let Kind::Share(group) = kind else { return None };
                    Some(group.described(&self.cluster.image))
                }))
            }
            Request::SharePartitions { group } => {
                Response::SharePartitions(Ok(match self.visible(&group).as_deref() {
                    Some(Kind::Share(group)) => group.initialized_topics(&self.cluster.image),
                    _ => Vec::new(),
                }))
            }
            Request::List(request) => {
                let visible = self.groups.values().filter(|group| group.is_visible());
                let listed = visible.map(Group::listed).filter(|group| request.wants(group));
                Response::List(Ok(listed.collect()))
            }
        };
        out.push(Effect::Respond { reply, response });
    }

    fn commit(
        &mut self,
        now: Now,
        request: CommitRequest,
        producer: Option<TransactionalProducer>,
        reply: ReplyId,
        out: &mut Vec<Effect>,
    ) {
        let is_full = producer.is_some() && self.pending.is_full();
        let (groups, mut turn) = self.split(now, out);
        let id: Arc<str> = request.group.as_str().into();
        let group = match groups.get_mut(&id) {
            _ if is_full => Err(GroupError::CoordinatorNotAvailable),
            Some(group) if !group.deleting => Ok(group),
            Some(_) => Err(GroupError::CoordinatorLoadInProgress),
            None if request.generation < 0 => {
                Ok(groups.entry(id.clone()).or_insert_with(|| Group::new(id.clone())))
            }
            None => Err(GroupError::GroupIdNotFound),
        };
        match group {
            Ok(group) => group.commit(&mut turn, request, producer, reply),
            Err(error) => turn.respond(reply, Response::Commit(request.answered(Err(error)))),
        }
        self.drop_if_vacant(&id);
    }

    fn fetch(&self, request: FetchGroup, require_stable: bool) -> FetchedGroup {
        let image = &self.cluster.image;
        let FetchGroup { group: id, member_id, member_epoch, topics } = request;
        let topics = match self.groups.get(&*id) {
            Some(group) => group.check_fetch(member_id.as_deref(), member_epoch).map(|()| {
                let all = || group.offsets.fetch_all(image, require_stable);
                topics.map_or_else(all, |topics| group.offsets.fetch(image, topics, require_stable))
            }),
            None => Ok(Offsets::default().fetch(image, topics.unwrap_or_default(), require_stable)),
        };
        FetchedGroup { group: id, topics }
    }

    fn delete_offsets(
        &mut self,
        now: Now,
        request: DeleteOffsetsRequest,
        reply: ReplyId,
        out: &mut Vec<Effect>,
    ) {
        let missing = GroupError::GroupIdNotFound;
        let (group, mut turn) = self.find(now, &request.group, out, missing);
        match group {
            Ok(group) => group.delete_offsets(&mut turn, request, reply),
            Err(error) => turn.respond(reply, Response::DeleteOffsets(Err(error))),
        }
    }

    fn describe(&self, id: String) -> DescribedGroup {
        let kind = self.visible(&id);
        let message = match kind.as_deref() {
            Some(Kind::Classic(group)) => return group.described(),
            Some(_) => format!("Group {id} is not a classic group."),
            None => format!("Group {id} not found."),
        };
        DescribedGroup::without_group(id, GroupError::GroupIdNotFound, Some(message))
    }

    /// Describes groups of one kind.
    fn describe_all<T>(
        &self,
        ids: Vec<String>,
        name: &str,
        describe: impl Fn(&Kind) -> Option<T>,
    ) -> Vec<(String, Result<T, Refused>)> {
        let described = ids.into_iter().map(|id| {
            let kind = self.visible(&id);
            let described = kind.as_deref().and_then(&describe).ok_or_else(|| match &kind {
                Some(_) => Refused::not_of_kind(name, &id),
                None => Refused::not_found("Group", &id),
            });
            (id, described)
        });
        described.collect()
    }

    /// The durable membership state of a group, if clients can see the group.
    fn visible(&self, id: &str) -> Option<Cow<'_, Kind>> {
        self.groups.get(id).filter(|group| group.is_visible()).map(Group::shown_kind)
    }

    fn delete_groups(&mut self, now: Now, ids: Vec<String>, reply: ReplyId, out: &mut Vec<Effect>) {
        let mut offsets = Tombstones::default();
        let (mut results, mut groups, mut tombstones) = (Vec::new(), Vec::new(), Vec::new());
        for id in ids {
            let (group, mut turn) = self.find(now, &id, out, GroupError::GroupIdNotFound);
            let result = group.and_then(|group| match group.kind.state() {
                _ if !group.is_visible() => Err(GroupError::GroupIdNotFound),
                _ if matches!(group.kind, Kind::Share(_)) => Err(GroupError::IsShareGroup),
                _ if group.changing.is_some() => Err(GroupError::CoordinatorLoadInProgress),
                GroupState::Empty => Ok(group),
                _ => Err(GroupError::NonEmptyGroup),
            });
            let result = result.map(|group| {
                group.deleting = true;
                offsets.offsets(&mut turn, group.forget_all());
                tombstones.extend(group.kind.tombstones(&group.id));
                groups.push(group.id.clone());
            });
            results.push((id, result));
        }
        let (_, mut turn) = self.split(now, out);
        match groups.is_empty() {
            true => turn.respond(reply, Response::Delete(results)),
            false => {
                let purpose = Purpose::DeleteGroups { reply: Some(reply), groups, results };
                turn.append(offsets.into_changes(), tombstones, purpose);
            }
        }
    }

    /// Completes the operation that caused an append, or reports the failure to the waiting
    /// requests.
    pub(super) fn finish(
        &mut self,
        now: Now,
        purpose: Purpose,
        result: Result<(), AppendFailure>,
        out: &mut Vec<Effect>,
    ) {
        let (groups, mut turn) = self.split(now, out);
        match purpose {
            Purpose::Empty => {}
            Purpose::Forget { groups: ids } => self.end_deletion(now, &ids, result, out),
            mut purpose @ (Purpose::Commit { .. }
            | Purpose::Copy { .. }
            | Purpose::DeleteOffsets { .. }) => {
                turn.answer(&mut purpose, result);
            }
            Purpose::DeleteGroups { reply, groups: ids, mut results } => {
                for (id, answer) in &mut results {
                    // Fail the deletion if offsets remain: an earlier append with some of its
                    // tombstones failed.
                    let holds = groups.get(&**id).is_some_and(|group| !group.offsets.is_empty());
                    if result.is_ok() && answer.is_ok() && holds {
                        *answer = Err(GroupError::CoordinatorNotAvailable);
                    }
                }
                let groups = Vec::new();
                turn.answer(&mut Purpose::DeleteGroups { reply, groups, results }, result);
                self.end_deletion(now, &ids, result, out);
            }
            Purpose::Assign { group, generation, assignments } => {
                // The group may have been converted to the consumer protocol meanwhile.
                if let Some(group) = groups.get_mut(&group).and_then(Group::classic) {
                    group.assigned(&mut turn, generation, &assignments, result);
                }
            }
            Purpose::Replace(replacement) => {
                let group = replacement.group.clone();
                let again = match groups.get_mut(&group).and_then(Group::classic) {
                    Some(group) => group.replaced(&mut turn, *replacement, result),
                    None => vec![(replacement.request, replacement.reply)],
                };
                for (request, reply) in again {
                    self.serve_member(now, Request::Join(request), reply, out);
                }
            }
            Purpose::Change { group } => self.members_changed(now, &group, result, out),
        }
    }

    /// Fails the requests whose append has timed out, as Kafka does. The append still takes effect
    /// if it becomes durable later.
    pub(super) fn answer_late(&mut self, now: Now, out: &mut Vec<Effect>) {
        let timeout = self.settings.offsets.commit_timeout;
        while let Some(append) = self.appends.take_late(now.instant, timeout) {
            let answer = append.purpose.answer(Err(AppendFailure::Unavailable));
            let mut respond = |(reply, response)| out.push(Effect::Respond { reply, response });
            answer.map(&mut respond);
            if let Purpose::Change { group } = &append.purpose
                && let Some(group) = self.groups.get_mut(group)
            {
                group.refuse_held(GroupError::CoordinatorNotAvailable).for_each(respond);
            }
        }
    }

    fn end_deletion(
        &mut self,
        now: Now,
        ids: &[Arc<str>],
        result: Result<(), AppendFailure>,
        out: &mut Vec<Effect>,
    ) {
        for id in ids {
            let (groups, mut turn) = self.split(now, out);
            let group = groups.get_mut(id).expect("deleted once at a time");
            group.deleting = false;
            // Offsets that were committed during the deletion keep the group alive.
            if result.is_ok() {
                group.kind.stop_timers(&mut turn);
                group.kind = Kind::Classic(ClassicGroup::new(Arc::clone(id)));
                group.forgotten();
            }
            self.drop_if_vacant(id);
        }
    }

    pub(super) fn drop_if_vacant(&mut self, id: &str) {
        if self.groups.get(id).is_some_and(Group::is_vacant) {
            self.groups.remove(id);
        }
    }

    pub(super) fn fire(&mut self, now: Now, timer: &Timer, out: &mut Vec<Effect>) {
        let (Timer::Join(id)
        | Timer::Sync(id)
        | Timer::Member(id, _)
        | Timer::Progress(id, _)
        | Timer::Resolve(id)
        | Timer::Prune(id)) = timer
        else {
            return self.expire(now, out);
        };
        if planted(Bug::KeepDeadMembers) && matches!(timer, Timer::Member(..)) {
            return;
        }
        let (groups, mut turn) = self.split(now, out);
        let group = groups.get_mut(id).expect("timers end with their group");
        // Postpone the timer: a heartbeat that would reset it may be queued behind the append.
        if group.changing.is_some() {
            return turn.set_timer(timer.clone(), CHANGING_WAIT);
        }
        let before = group.kind.rebalances_begun();
        group.timer_due(&mut turn, timer);
        if group.kind.rebalances_begun() > before {
            self.rebalances.add(id, Rebalance::by_timer(now, timer));
        }
        self.drop_if_vacant(id);
    }

    fn expire(&mut self, now: Now, out: &mut Vec<Effect>) {
        let after = self.expired_until.take();
        let (groups, mut turn) = self.split(now, out);
        let next = expiration::expire(groups, &mut turn, after);
        let wait = match &next {
            Some(_) => NEXT_TURN,
            None => turn.settings.offsets.retention_check_interval,
        };
        turn.set_timer(Timer::Expiration, wait);
        self.expired_until = next;
    }

    /// Call when another broker takes over or this one stops. Responds to all waiting requests with
    /// [`GroupError::NotCoordinator`]. Appends in flight need not be reported any more.
    pub fn unload(self, out: &mut Vec<Effect>) {
        let error = GroupError::NotCoordinator;
        let mut respond = |reply, response| out.push(Effect::Respond { reply, response });
        for mut group in self.groups.into_values() {
            group.refuse_held(error).for_each(|(reply, response)| respond(reply, response));
            if let Kind::Classic(group) = &mut group.kind {
                group.refuse_waiting(error, &mut respond);
            }
        }
        for mut purpose in self.appends.into_purposes() {
            if let Some((reply, response)) = purpose.answer(Err(AppendFailure::NotLeader)) {
                respond(reply, response);
            } else if let Purpose::Replace(replacement) = purpose {
                respond(replacement.reply, Request::Join(replacement.request).refused(error));
            }
        }
    }
}

impl Group {
    /// Rejects the requests that wait for the group's changes or for the share coordinators.
    fn refuse_held(&mut self, error: GroupError) -> impl Iterator<Item = (ReplyId, Response)> {
        let changing = self.changing.iter_mut().flat_map(move |it| it.refuse(error));
        changing.chain(self.state_job.iter_mut().flat_map(move |job| job.refuse(error)))
    }
}

impl ListRequest {
    fn wants(&self, group: &ListedGroup) -> bool {
        let has = |names: &[String], name: &str| {
            names.is_empty() || names.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
        };
        has(&self.states, group.state.name()) && has(&self.types, group.kind)
    }
}
