//! `ConsumerGroupHeartbeat`, except for leaving: identifies the member, updates its subscription
//! and reconciles its assignment.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{
    AWAY_EPOCH, Change, ConsumerGroup, LEAVE_EPOCH, Ownership, Partitions, Subscription,
    expressions,
};
use crate::config::Assignor;
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::ownership::{MemberState, Step};
use crate::coordinator::group::timers::Timer;
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{
    ConsumerHeartbeat, ConsumerHeartbeatRequest, GroupError, Refused, Settings, TopicScreen,
};
use crate::planted::{Bug, planted};
use crate::types::{CollectTree as _, TopicPartition, Uuid};

/// Maximum number of regular expressions per group. Limits memory, because each stores the names of
/// all topics that it matches.
const EXPRESSIONS_MAX: usize = 100;

/// How a heartbeat has changed a member's subscription.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Interest {
    /// The member's subscription has changed.
    pub(super) changed: bool,
    /// The subscription has changed, and its topics can be assigned now. False while a new regular
    /// expression has yet to be matched against the topics.
    pub(super) is_known: bool,
}

impl ConsumerHeartbeatRequest {
    /// Validates the fields that do not depend on the group's state.
    pub(crate) fn check(&self, settings: &Settings) -> Result<(), Refused> {
        let is_blank = |text: &Option<String>| text.as_deref() == Some("");
        let needs_id = self.makes_member_id || self.epoch > 0 || self.epoch == LEAVE_EPOCH;
        let message = match self.epoch {
            _ if needs_id && self.member_id.is_empty() => "MemberId can't be empty.",
            _ if self.group.is_empty() => "GroupId can't be empty.",
            _ if is_blank(&self.instance_id) => "InstanceId can't be empty.",
            _ if is_blank(&self.rack_id) => "RackId can't be empty.",
            0 if self.rebalance_timeout.is_none() => {
                "RebalanceTimeoutMs must be provided in first request."
            }
            0 if self.owned.as_ref().is_none_or(|owned| !owned.is_empty()) => {
                "TopicPartitions must be empty when (re-)joining."
            }
            0 if self.topics.is_none() && self.expression.is_none() => {
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when \
                 (re-)joining."
            }
            AWAY_EPOCH if self.instance_id.is_none() => "InstanceId can't be null.",
            ..AWAY_EPOCH => "MemberEpoch is invalid.",
            _ => return self.check_assignor(settings),
        };
        Err(Refused::new(GroupError::InvalidRequest, message.to_owned()))
    }

    fn check_assignor(&self, settings: &Settings) -> Result<(), Refused> {
        let known = &settings.consumer.assignors;
        let Some(name) = &self.assignor else { return Ok(()) };
        if known.iter().any(|assignor| assignor.name() == name) {
            return Ok(());
        }
        let known: Vec<&str> = known.iter().map(|assignor| assignor.name()).collect();
        let message = format!(
            "ServerAssignor {name} is not supported. Supported assignors: {}.",
            known.join(", ")
        );
        Err(Refused::new(GroupError::UnsupportedAssignor, message))
    }

    /// Whether this is a full heartbeat with all fields set. A member sends one when it joins, or
    /// when the last response may have been lost.
    fn is_full(&self) -> bool {
        let has_topics = self.topics.is_some() || self.expression.is_some();
        self.epoch == 0 || (self.rebalance_timeout.is_some() && has_topics && self.owned.is_some())
    }
}

impl ConsumerGroup {
    /// Validates the request's regular expression, unless the group already uses it.
    pub(crate) fn check_expression(
        group: Option<&Self>,
        request: &ConsumerHeartbeatRequest,
    ) -> Result<(), Refused> {
        let is_known = |expression: &&str| {
            group.is_some_and(|group| group.counts.expressions.contains_key(*expression))
        };
        match request.expression.as_deref().filter(|it| !it.is_empty() && !is_known(it)) {
            Some(_) if group.is_some_and(|it| it.counts.expressions.len() >= EXPRESSIONS_MAX) => {
                let message = format!(
                    "The group has {EXPRESSIONS_MAX} regular expressions already: use one of them."
                );
                Err(Refused::new(GroupError::InvalidRegularExpression, message))
            }
            Some(expression) => expressions::check(expression),
            None => Ok(()),
        }
    }

    pub(crate) fn heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        request: &ConsumerHeartbeatRequest,
        screen: Option<&TopicScreen>,
    ) -> Result<ConsumerHeartbeat, Refused> {
        let id: Arc<str> = match request.member_id.as_str() {
            "" => Uuid::from_random(|| turn.prng.next_u64()).to_string().into(),
            id => id.into(),
        };
        self.check_room(turn, &id)?;
        self.admit(turn, draft, &id, request)?;
        let before = self.roster.ownership(&id);
        let subscription = self.subscription_after(&id, request);
        // The permissions of a member without an expression must not decide what others match.
        let may_resolve = screen.is_none() || subscription.expression.is_some();
        let interest = self.subscribe(draft, &id, subscription);
        if may_resolve {
            self.resolve_if_due(turn, screen);
        }
        self.follow_metadata(turn, draft, interest.is_known);
        self.assign_if_due(turn, draft);
        let reported: Option<Partitions> =
            request.owned.as_ref().map(|owned| owned.iter().copied().collect_tree());
        self.reconcile(turn, draft, &id, interest.changed, reported.as_ref());
        let settings = turn.settings.of(&self.id).consumer;
        turn.set_timer(Timer::session(&self.id, &id), settings.session_timeout);
        let after = self.roster.ownership(&id);
        let shown = request.is_full() || after.assigned != before.assigned;
        Ok(ConsumerHeartbeat {
            member_id: id.as_ref().to_owned(),
            epoch: after.epoch,
            heartbeat_interval: settings.heartbeat_interval,
            assignment: shown.then(|| after.assigned.keys().copied().collect()),
        })
    }

    pub(super) fn check_room(&self, turn: &Turn<'_>, id: &str) -> Result<(), Refused> {
        self.roster.check_room("consumer", id, turn.settings.consumer.members_max)
    }

    /// Validates the member's identity and epoch. A static member that returns under a new member
    /// id replaces its old entry.
    fn admit(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        id: &Arc<str>,
        request: &ConsumerHeartbeatRequest,
    ) -> Result<(), Refused> {
        let joins = request.epoch == 0;
        let Some(name) = &request.instance_id else {
            return match self.roster.member(id) {
                Some(_) => self.check_epoch(id, request),
                None if joins => Ok(()),
                None => Err(Refused::unknown_member(&self.id, id)),
            };
        };
        match self.with_instance(name).cloned() {
            None if joins => Ok(()),
            Some(owner) if joins => {
                let is_classic = self.roster.member(&owner).is_some_and(|it| it.classic.is_some());
                // Unlike Kafka, let the instance id's owner join again: its first response may have
                // been lost.
                let may_replace =
                    owner == *id || is_classic || self.roster.ownership(&owner).epoch == AWAY_EPOCH;
                if !may_replace {
                    let message = format!(
                        "Static member {id} with instance id {name} cannot join the group because \
                         the instance id is owned by {owner} member."
                    );
                    return Err(Refused::new(GroupError::UnreleasedInstanceId, message));
                }
                self.replace(turn, draft, &owner, id);
                Ok(())
            }
            _ => {
                self.check_instance(id, name)?;
                self.check_epoch(id, request)
            }
        }
    }

    /// Checks that the instance id `name` belongs to the member `id`.
    pub(super) fn check_instance(&self, id: &str, name: &str) -> Result<(), Refused> {
        let Some(owner) = self.with_instance(name) else {
            let message = format!("Instance id {name} is unknown.");
            return Err(Refused::new(GroupError::UnknownMemberId, message));
        };
        if **owner == *id {
            return Ok(());
        }
        let message =
            format!("Static member {id} with instance id {name} was fenced by member {owner}.");
        Err(Refused::new(GroupError::FencedInstanceId, message))
    }

    fn check_epoch(&self, id: &str, request: &ConsumerHeartbeatRequest) -> Result<(), Refused> {
        self.roster.check_epoch("consumer", id, request.epoch, |known| {
            let has = |it| known.assigned.contains_key(it);
            request.owned.as_ref().is_some_and(|owned| owned.iter().all(has))
        })
    }

    /// Gives a static member a new member id. The member keeps its assignment.
    pub(super) fn replace(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        old: &Arc<str>,
        new: &Arc<str>,
    ) {
        turn.forget_member(&self.id, old);
        let subscription = self.roster.member(old).cloned();
        let target = self.roster.target(old);
        let ownership =
            Ownership { epoch: 0, previous_epoch: 0, ..(*self.roster.ownership(old)).clone() };
        self.delete_member(draft, old);
        self.change(draft, Change::Member(new.clone(), subscription));
        self.change(draft, Change::Target(new.clone(), Some(target)));
        self.change(draft, Change::Ownership(new.clone(), Some(Arc::new(ownership))));
    }

    /// The member's subscription after the heartbeat. Omitted fields keep their previous values.
    fn subscription_after(&self, id: &str, request: &ConsumerHeartbeatRequest) -> Subscription {
        let before = self.roster.member(id).map(|before| (**before).clone()).unwrap_or_default();
        let topics = request.topics.as_ref().map(|topics| topics.iter().cloned().collect_tree());
        Subscription {
            instance_id: request.instance_id.clone().or(before.instance_id),
            rack_id: request.rack_id.clone().or(before.rack_id),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            rebalance_timeout: request.rebalance_timeout.unwrap_or(before.rebalance_timeout),
            topics: topics.map_or(before.topics, |topics: BTreeSet<String>| Arc::new(topics)),
            expression: match request.expression.as_deref() {
                Some("") => None,
                Some(expression) => Some(expression.into()),
                None => before.expression,
            },
            assignor: request.assignor.as_deref().and_then(Assignor::named).or(before.assignor),
            classic: None,
        }
    }

    /// Stores a member's new subscription.
    pub(super) fn subscribe(
        &mut self,
        draft: &mut Draft,
        id: &Arc<str>,
        after: Subscription,
    ) -> Interest {
        let before = self.roster.member(id).cloned();
        let topics = before.as_ref().map(|before| before.topics.clone()).unwrap_or_default();
        let old = before.as_ref().and_then(|before| before.expression.clone());
        let new = after.expression.clone();
        let (by_name, by_expression) = (topics != after.topics, old != new);
        if before.as_deref() != Some(&after) {
            self.change(draft, Change::Member(id.clone(), Some(Arc::new(after))));
        }
        if by_expression {
            self.forget_expression(draft, old.as_ref());
        }
        let is_resolved = new.is_none_or(|it| self.expressions.contains_key(&it));
        Interest {
            changed: by_name || by_expression,
            is_known: by_name || (by_expression && is_resolved),
        }
    }

    /// Deletes the stored topic matches of a regular expression if no member subscribes with it any
    /// more.
    pub(super) fn forget_expression(&mut self, draft: &mut Draft, expression: Option<&Arc<str>>) {
        let unused = expression.filter(|it| !self.counts.expressions.contains_key(*it));
        if let Some(expression) = unused.filter(|it| self.expressions.contains_key(*it)) {
            self.change(draft, Change::Expression(Arc::clone(expression), None));
        }
    }

    /// Moves a member one step towards its target assignment.
    pub(super) fn reconcile(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        id: &Arc<str>,
        changed: bool,
        reported: Option<&Partitions>,
    ) {
        let (before, target_epoch) = (self.roster.ownership(id), self.roster.target_epoch());
        if !changed && before.is_at(target_epoch) {
            return;
        }
        let (member, target) = (Arc::clone(&self.roster.members[id]), self.roster.target(id));
        let image = &turn.cluster.image;
        let wants = |partition: &TopicPartition| {
            image.topic(partition.topic).is_some_and(|it| self.wants(&member, &it.name))
        };
        let step = Step {
            target_epoch,
            target: &target,
            wants: &wants,
            changed,
            reported,
            is_free: &|it| {
                planted(Bug::AssignTaken)
                    || self.counts.owners.get(it).is_none_or(|owner| owner == id)
            },
        };
        let after = before.next(&step);
        if after == *before {
            return;
        }
        // For classic members, `classic_members.rs` manages the rebalance timeout.
        if member.classic.is_none() {
            match after.state {
                MemberState::Revoking => {
                    turn.set_timer(Timer::progress(&self.id, id), member.rebalance_timeout);
                }
                _ => turn.timers.cancel(&Timer::progress(&self.id, id)),
            }
        }
        self.change(draft, Change::Ownership(id.clone(), Some(Arc::new(after))));
    }

    fn wants(&self, member: &Subscription, topic: &str) -> bool {
        let resolved = member.expression.as_ref().and_then(|it| self.expressions.get(it));
        member.topics.contains(topic) || resolved.is_some_and(|it| it.topics.contains(topic))
    }
}
