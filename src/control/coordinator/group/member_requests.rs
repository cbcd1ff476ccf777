//! Dispatches the requests of group members, for all protocols.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::classic::refuse;
use super::consumer::{AWAY_EPOCH, ConsumerGroup};
use super::draft::Draft;
use super::kind::{Group, Kind};
use super::timers::Timer;
use super::turn::Turn;
use super::{
    AppendFailure, ConsumerHeartbeat, ConsumerHeartbeatRequest, Effect, GroupError, Groups,
    JoinRefused, JoinRequest, LeaveRequest, Left, Rebalance, Refused, ReplyId, Request, Response,
    StreamsHeartbeat, StreamsHeartbeatRequest, TopicScreen,
};
use crate::types::Now;

impl Groups {
    /// Serves a member's request. Requests that arrive while the group's changes are being appended
    /// are queued, and are later served together with a single append.
    pub(super) fn serve_member(
        &mut self,
        now: Now,
        request: Request,
        reply: ReplyId,
        out: &mut Vec<Effect>,
    ) {
        let id: Arc<str> = request.member_of().into();
        let (groups, mut turn) = self.split(now, out);
        if let Some(refusal) = request.objection(turn.settings) {
            return turn.respond(reply, refusal);
        }
        let is_new_protocol = matches!(
            request,
            Request::ConsumerHeartbeat(_)
                | Request::ScreenedHeartbeat(..)
                | Request::StreamsHeartbeat(_)
                | Request::ShareHeartbeat(_)
                | Request::ChangeShareState { .. }
        );
        match groups.get_mut(&id) {
            Some(group) if group.deleting => {
                let response = request.refused(GroupError::CoordinatorLoadInProgress);
                turn.respond(reply, response);
            }
            Some(Group { changing: Some(changing), .. }) => {
                changing.hold(&mut turn, request, reply);
            }
            Some(Group { kind: Kind::Consumer(_) | Kind::Streams(_) | Kind::Share(_), .. }) => {
                self.serve_members(now, &id, VecDeque::from([(request, reply)]), out);
            }
            _ if is_new_protocol => {
                self.serve_members(now, &id, VecDeque::from([(request, reply)]), out);
            }
            group if matches!(request, Request::Join(_) | Request::Leave(_)) => {
                let classic = group.and_then(Group::classic);
                let is_known =
                    |id: &str| classic.as_ref().is_some_and(|it| it.members.get(id).is_some());
                let rebalance = Rebalance::by_request(now, &request, is_known);
                let before = self.rebalances_begun(&id);
                self.serve_classic(now, request, reply, out);
                if self.rebalances_begun(&id) > before {
                    self.rebalances.add(&id, rebalance);
                }
            }
            _ => self.serve_classic(now, request, reply, out),
        }
    }

    pub(super) fn serve_members(
        &mut self,
        now: Now,
        id: &Arc<str>,
        mut requests: VecDeque<(Request, ReplyId)>,
        out: &mut Vec<Effect>,
    ) {
        let (groups, mut turn) = self.split(now, out);
        let new = || Group::new(Arc::clone(id));
        let group = groups.entry(Arc::clone(id)).or_insert_with(new);
        let (mut draft, mut begun) = (Draft::default(), None);
        group.finish_state_job(&mut turn, &mut draft, &mut requests);
        while !draft.is_full()
            && let Some((request, reply)) = requests.pop_front()
        {
            let Some(request) = group.offer_to_state_job(&mut turn, &mut draft, request, reply)
            else {
                continue;
            };
            let (records, before) = (draft.record_count(), group.kind.rebalances_begun());
            match group.answer_member(&mut turn, &mut draft, &request) {
                Some(response) => {
                    if begun.is_none() && group.kind.rebalances_begun() > before {
                        begun = Some(Rebalance::by_request(now, &request, |_| false));
                    }
                    draft.answers.push((reply, response));
                }
                None => {
                    draft.converts = draft.record_count() > records;
                    requests.push_front((request, reply));
                    break;
                }
            }
        }
        let rest = group.submit(&mut turn, draft, requests);
        begun.into_iter().for_each(|rebalance| self.rebalances.add(id, rebalance));
        self.drop_if_vacant(id);
        for (request, reply) in rest {
            self.serve_member(now, request, reply, out);
        }
    }

    /// Handles the result of appending a group's membership changes, then serves the requests that
    /// were queued meanwhile.
    pub(super) fn members_changed(
        &mut self,
        now: Now,
        id: &Arc<str>,
        result: Result<(), AppendFailure>,
        out: &mut Vec<Effect>,
    ) {
        let (groups, mut turn) = self.split(now, out);
        let group = groups.get_mut(id).expect("a group outlives its writes");
        let held = group.submitted(&mut turn, result);
        group.start_state_job(&mut turn, result);
        self.serve_members(now, id, held, out);
    }

    /// Serves a member's request to a classic or nonexistent group.
    pub(super) fn serve_classic(
        &mut self,
        now: Now,
        request: Request,
        reply: ReplyId,
        out: &mut Vec<Effect>,
    ) {
        if let Request::Join(request) = request {
            return self.join(now, request, reply, out);
        }
        let id = request.member_of();
        let missing =
            if id.is_empty() { GroupError::InvalidGroupId } else { GroupError::UnknownMemberId };
        let (group, mut turn) = self.find(now, id, out, missing);
        let group = group.and_then(|group| group.classic().ok_or(missing));
        let response = match request {
            Request::Sync(request) => match group {
                Ok(group) => return group.sync(&mut turn, request, reply),
                Err(error) => Response::Sync(Err(error)),
            },
            Request::Heartbeat(request) => {
                Response::Heartbeat(group.and_then(|group| group.heartbeat(&mut turn, &request)))
            }
            Request::Leave(request) => {
                let left = match group {
                    Err(GroupError::UnknownMemberId) => Ok(unknown_members(&request)),
                    group => group.map(|group| group.leave(&mut turn, request.members)),
                };
                self.drop_if_vacant(&request.group);
                Response::Leave(left)
            }
            other => unreachable!("{other:?} is not of the classic protocol"),
        };
        out.push(Effect::Respond { reply, response });
    }

    fn join(&mut self, now: Now, request: JoinRequest, reply: ReplyId, out: &mut Vec<Effect>) {
        let (groups, mut turn) = self.split(now, out);
        let id: Arc<str> = request.group.as_str().into();
        let group = match groups.get_mut(&id) {
            Some(group) => group,
            None if !request.member_id.is_empty() => {
                let error = GroupError::UnknownMemberId;
                return refuse(&mut turn, reply, error, &request.member_id);
            }
            None if !request.has_protocols() => {
                let error = GroupError::InconsistentGroupProtocol;
                return refuse(&mut turn, reply, error, "");
            }
            None => groups.entry(id.clone()).or_insert_with(|| Group::new(id)),
        };
        group
            .classic()
            .expect("groups of the other protocol are asked first")
            .join(&mut turn, request, reply);
    }
}

impl Group {
    /// Builds the response to a member's request, to be sent once the changes in `draft` are
    /// durable. Returns `None` if the group is classic or this request has just converted it to
    /// classic; the caller must then serve the request again.
    fn answer_member(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        request: &Request,
    ) -> Option<Response> {
        let screen = match request {
            Request::ScreenedHeartbeat(_, screen) => Some(&**screen),
            _ => None,
        };
        if let Request::ConsumerHeartbeat(request) | Request::ScreenedHeartbeat(request, _) =
            request
        {
            let beat = self.attempt(turn, draft, |group, turn, draft| {
                group.heartbeat(turn, draft, request, screen)
            });
            return Some(Response::ConsumerHeartbeat(beat));
        } else if let Request::StreamsHeartbeat(request) = request {
            let beat = self.attempt(turn, draft, |group, turn, draft| {
                group.streams_heartbeat(turn, draft, request)
            });
            return Some(Response::StreamsHeartbeat(beat.map(Box::new)));
        } else if let Request::ShareHeartbeat(request) = request {
            let beat = self.attempt(turn, draft, |group, turn, draft| {
                group.share_heartbeat(turn, draft, request)
            });
            return Some(Response::ShareHeartbeat(beat));
        }
        let consumer = match &mut self.kind {
            Kind::Classic(_) => return None,
            Kind::Consumer(consumer) => consumer,
            Kind::Streams(streams)
                if matches!(request, Request::Join(_)) && streams.roster.is_empty() =>
            {
                self.downgrade_empty(turn, draft);
                return None;
            }
            Kind::Streams(_) | Kind::Share(_) => return Some(refuse_classic(request)),
        };
        match request {
            Request::Join(_) if consumer.roster.is_empty() => {
                self.downgrade_empty(turn, draft);
                None
            }
            Request::Join(request) => {
                if self.downgrade_for(turn, draft, request) {
                    return None;
                }
                let joined =
                    self.attempt(turn, draft, |group, turn, draft| match &mut group.kind {
                        Kind::Consumer(consumer) => consumer.join(turn, draft, request),
                        _ => unreachable!("it is one"),
                    });
                Some(Response::Join(joined))
            }
            Request::Sync(request) => Some(Response::Sync(consumer.sync(turn, request))),
            Request::Heartbeat(request) => Some(Response::Heartbeat(consumer.beat(turn, request))),
            Request::Leave(request) => {
                let (mut leaving, mut left) = (BTreeSet::new(), unknown_members(request));
                for (member, left) in request.members.iter().zip(&mut left) {
                    left.result = consumer.identify_leaving(member).map(|id| leaving.extend([id]));
                }
                self.expel(turn, draft, &leaving);
                Some(Response::Leave(Ok(left)))
            }
            other => unreachable!("{other:?} is not of a member"),
        }
    }

    /// Handles an expired timer.
    pub(super) fn timer_due(&mut self, turn: &mut Turn<'_>, timer: &Timer) {
        use Timer::{Member, Progress};
        let mut draft = Draft::default();
        match (&mut self.kind, timer) {
            (Kind::Classic(group), Timer::Join(_)) => group.join_timed_out(turn),
            (Kind::Classic(group), Timer::Sync(_)) => group.sync_timed_out(turn),
            (Kind::Classic(group), Member(_, id)) => group.session_ended(turn, id),
            (Kind::Classic(_), timer) => unreachable!("{timer:?} is of the other protocol"),
            (Kind::Consumer(_), Member(_, id) | Progress(_, id)) => {
                self.expel(turn, &mut draft, &BTreeSet::from([Arc::clone(id)]));
            }
            (Kind::Consumer(group), _) => {
                if group.resolve(turn) {
                    group.take_resolved(turn, &mut draft);
                }
            }
            (Kind::Streams(it), Member(_, id) | Progress(_, id)) => it.expel(turn, &mut draft, id),
            (Kind::Streams(group), _) => group.gathered(turn, &mut draft),
            (Kind::Share(group), Member(_, id)) => group.expel(turn, &mut draft, id),
            (Kind::Share(group), _) => group.prune(&turn.cluster.image, &mut draft),
        }
        self.submit(turn, draft, VecDeque::new());
    }

    fn heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        request: &ConsumerHeartbeatRequest,
        screen: Option<&TopicScreen>,
    ) -> Result<ConsumerHeartbeat, Refused> {
        // Validate before converting: a rejected request must not make a classic group rebalance.
        let consumer = match &self.kind {
            Kind::Consumer(consumer) => Some(consumer),
            Kind::Classic(_) | Kind::Streams(_) | Kind::Share(_) => None,
        };
        ConsumerGroup::check_expression(consumer, request)?;
        if request.epoch == 0 {
            self.upgrade(turn, draft)?;
        }
        let consumer = match &mut self.kind {
            Kind::Consumer(consumer) => consumer,
            Kind::Classic(classic) if !classic.exists() && !self.offsets.any_durable() => {
                return Err(Refused::not_found("Consumer group", &self.id));
            }
            _ => return Err(Refused::not_of_kind("consumer", &self.id)),
        };
        if request.epoch >= 0 {
            return consumer.heartbeat(turn, draft, request, screen);
        }
        let id = consumer.identify(&request.member_id, request.instance_id.as_deref())?;
        match request.epoch {
            AWAY_EPOCH => consumer.go_away(turn, draft, &id),
            _ => self.expel(turn, draft, &BTreeSet::from([id])),
        }
        let member_id = request.member_id.clone();
        Ok(ConsumerHeartbeat { member_id, epoch: request.epoch, ..Default::default() })
    }

    fn streams_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        request: &StreamsHeartbeatRequest,
    ) -> Result<StreamsHeartbeat, Refused> {
        let exists = self.kind.exists() || self.offsets.any_durable();
        if request.epoch == 0 {
            self.become_streams(turn, draft)?;
        }
        match &mut self.kind {
            Kind::Streams(group) if request.epoch < 0 => group.leave(turn, draft, request),
            Kind::Streams(group) => group.heartbeat(turn, draft, request),
            _ if exists => Err(Refused::not_of_kind("streams", &self.id)),
            _ => Err(Refused::not_found("Streams group", &self.id)),
        }
    }

    /// Removes members from a consumer group, and downgrades it if only classic members remain.
    fn expel(&mut self, turn: &mut Turn<'_>, draft: &mut Draft, ids: &BTreeSet<Arc<str>>) {
        if ids.is_empty() || self.downgrade_without(turn, draft, ids) {
            return;
        }
        if let Kind::Consumer(consumer) = &mut self.kind {
            consumer.expel(turn, draft, ids);
        }
    }
}

/// The error response to a classic protocol request for a streams or share group.
fn refuse_classic(request: &Request) -> Response {
    match request {
        Request::Join(_) => {
            let (error, member_id) = (GroupError::InconsistentGroupProtocol, String::new());
            Response::Join(Err(JoinRefused { error, member_id }))
        }
        Request::Leave(request) => Response::Leave(Ok(unknown_members(request))),
        other => other.clone().refused(GroupError::UnknownMemberId),
    }
}

fn unknown_members(request: &LeaveRequest) -> Vec<Left> {
    let unknown = request.members.iter().map(|member| Left {
        member_id: member.member_id.clone(),
        instance_id: member.instance_id.clone(),
        result: Err(GroupError::UnknownMemberId),
    });
    unknown.collect()
}
