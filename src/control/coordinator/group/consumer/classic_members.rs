//! Serves the members of a consumer protocol group (KIP-848) whose clients use the classic
//! protocol.
//!
//! These clients send `JoinGroup`, `SyncGroup` and `Heartbeat` as usual, but never wait for other
//! members. `JoinGroup` returns the member's epoch as the generation, and `SyncGroup` returns its
//! current assignment. When a member's assignment should change, the heartbeat response tells it to
//! rejoin.

use std::sync::Arc;

use super::{ClassicMember, ConsumerGroup, Subscription};
use crate::coordinator::group::classic::{CONSUMER, Member};
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::ownership::MemberState;
use crate::coordinator::group::timers::Timer;
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{
    GroupError, HeartbeatRequest, JoinRefused, JoinRequest, Joined, SyncRequest, Synced, embedded,
};
use crate::types::{CollectTree as _, Uuid};

impl ConsumerGroup {
    /// Handles `JoinGroup` without waiting for other members. A client without a member id is given
    /// one first.
    pub(crate) fn join(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        request: &JoinRequest,
    ) -> Result<Joined, JoinRefused> {
        let is_new = request.member_id.is_empty();
        let id: Arc<str> = match is_new {
            true => Uuid::from_random(|| turn.prng.next_u64()).to_string().into(),
            false => request.member_id.as_str().into(),
        };
        let told = |error| JoinRefused { error, member_id: request.member_id.clone() };
        let migrates = turn.settings.consumer.upgrade || turn.settings.consumer.downgrade;
        if migrates {
            self.check_room(turn, &id).map_err(|refused| told(refused.error))?;
        }
        if !migrates || !self.takes(request) {
            return Err(told(GroupError::InconsistentGroupProtocol));
        }
        if is_new && request.instance_id.is_none() && request.takes_member_id {
            let (error, member_id) = (GroupError::MemberIdRequired, id.as_ref().to_owned());
            return Err(JoinRefused { error, member_id });
        }
        let (name, metadata) = request.protocols.first().expect("a consumer has a protocol");
        let Ok(said) = embedded::Subscription::decode(metadata) else {
            return Err(told(GroupError::InconsistentGroupProtocol));
        };
        if let Some(name) = &request.instance_id {
            match self.with_instance(name).cloned() {
                Some(owner) if is_new => self.replace(turn, draft, &owner, &id),
                None if is_new => {}
                _ => self.check_instance(&id, name).map_err(|refused| told(refused.error))?,
            }
        }
        let before = self.roster.member(&id).map(|before| (**before).clone()).unwrap_or_default();
        let after = Subscription {
            instance_id: request.instance_id.clone().or(before.instance_id),
            rack_id: said.rack_id.map(str::to_owned).or(before.rack_id),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            rebalance_timeout: request.rebalance_timeout,
            topics: Arc::new(said.topics.clone()),
            expression: None,
            assignor: before.assignor,
            classic: Some(ClassicMember::of(request)),
        };
        let interest = self.subscribe(draft, &id, after);
        self.follow_metadata(turn, draft, interest.changed);
        self.assign_if_due(turn, draft);
        let owned = said.owned(&turn.cluster.image);
        self.reconcile(turn, draft, &id, interest.changed, Some(&owned));
        turn.set_timer(Timer::session(&self.id, &id), request.session_timeout);
        turn.set_timer(Timer::progress(&self.id, &id), request.rebalance_timeout);
        Ok(Joined {
            generation: self.roster.ownership(&id).epoch,
            protocol_type: Some(CONSUMER.to_owned()),
            protocol: Some(name.clone()),
            leader: String::new(),
            member_id: id.as_ref().to_owned(),
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Whether the request is from a consumer and has a protocol that all classic members support.
    pub(crate) fn takes(&self, request: &JoinRequest) -> bool {
        let classic: Vec<_> =
            self.roster.members.values().filter_map(|it| it.classic.as_ref()).collect();
        let is_shared = |name: &String| {
            classic.iter().all(|member| member.protocols.iter().any(|(known, _)| known == name))
        };
        request.protocol_type == CONSUMER
            && request.protocols.iter().any(|(name, _)| is_shared(name))
    }

    /// Handles `SyncGroup`: returns the member's current assignment.
    pub(crate) fn sync(
        &self,
        turn: &mut Turn<'_>,
        request: &SyncRequest,
    ) -> Result<Synced, GroupError> {
        let (id, instance_id) = (request.member_id.as_str(), request.instance_id.as_deref());
        let (id, member) = self.classic_member(id, instance_id, request.generation)?;
        let (name, metadata) = member.protocols.first().ok_or(GroupError::UnknownMemberId)?;
        let differs = |theirs: &Option<String>, ours: &str| {
            theirs.as_ref().is_some_and(|theirs| theirs != ours)
        };
        if differs(&request.protocol_type, CONSUMER) || differs(&request.protocol, name) {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        let ownership = self.roster.ownership(&id);
        // Make an outdated member rejoin, unless it is revoking: it then rejoins by itself
        // afterwards.
        if self.roster.target_epoch() > ownership.epoch && ownership.state != MemberState::Revoking
        {
            self.expect_join(turn, &id);
            return Err(GroupError::RebalanceInProgress);
        }
        turn.timers.cancel(&Timer::progress(&self.id, &id));
        turn.set_timer(Timer::session(&self.id, &id), member.session_timeout);
        let version = embedded::Subscription::decode(metadata).map_or(0, |said| said.version);
        let partitions = ownership.assigned.keys().copied().collect_tree();
        Ok(Synced {
            protocol_type: request.protocol_type.clone(),
            protocol: request.protocol.clone(),
            assignment: embedded::assignment(&partitions, version, &turn.cluster.image).into(),
        })
    }

    /// Handles `Heartbeat`. Returns `RebalanceInProgress` if the member must rejoin.
    pub(crate) fn beat(
        &self,
        turn: &mut Turn<'_>,
        request: &HeartbeatRequest,
    ) -> Result<(), GroupError> {
        let (id, instance_id) = (request.member_id.as_str(), request.instance_id.as_deref());
        let (id, member) = self.classic_member(id, instance_id, request.generation)?;
        turn.set_timer(Timer::session(&self.id, &id), member.session_timeout);
        let ownership = self.roster.ownership(&id);
        let has_next = match ownership.state {
            MemberState::Stable => false,
            MemberState::Revoking => true,
            MemberState::Waiting => !self.is_waiting(&id),
        };
        if has_next || ownership.epoch < self.roster.target_epoch() {
            self.expect_join(turn, &id);
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    fn classic_member(
        &self,
        id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(Arc<str>, &ClassicMember), GroupError> {
        let id = self.identify(id, instance_id).map_err(|refused| refused.error)?;
        let member = self.roster.member(&id).and_then(|member| member.classic.as_ref());
        let member = member.ok_or(GroupError::UnknownMemberId)?;
        match self.roster.ownership(&id).epoch == generation {
            true => Ok((id, member)),
            false => Err(GroupError::IllegalGeneration),
        }
    }

    /// Starts the timer within which the member must rejoin, set to its rebalance timeout, unless
    /// that timer is already running.
    fn expect_join(&self, turn: &mut Turn<'_>, id: &Arc<str>) {
        let timer = Timer::progress(&self.id, id);
        if !turn.timers.is_set(&timer) {
            turn.set_timer(timer, self.roster.members[id].rebalance_timeout);
        }
    }

    /// Whether other members still own part of this member's target assignment.
    fn is_waiting(&self, id: &str) -> bool {
        let ownership = self.roster.ownership(id);
        let target = self.roster.target(id);
        let missing = target.iter().filter(|it| !ownership.assigned.contains_key(it));
        missing.into_iter().any(|it| self.counts.owners.contains_key(it))
    }

    /// Converts a member for use in a classic group. Its target assignment becomes its assignment
    /// there.
    pub(crate) fn as_classic(
        &self,
        turn: &Turn<'_>,
        id: &Arc<str>,
        said: &ClassicMember,
    ) -> Member {
        let member = &self.roster.members[id];
        let metadata = said.protocols.first().map(|(_, metadata)| &**metadata).unwrap_or_default();
        let version = embedded::Subscription::decode(metadata).map_or(0, |said| said.version);
        let image = &turn.cluster.image;
        let mut classic = Member::recorded(&said.protocols);
        classic.id = Arc::clone(id);
        classic.instance_id.clone_from(&member.instance_id);
        classic.client_id.clone_from(&member.client_id);
        classic.client_host.clone_from(&member.client_host);
        classic.session_timeout = said.session_timeout;
        classic.rebalance_timeout = member.rebalance_timeout;
        classic.assignment = embedded::assignment(&self.roster.target(id), version, image).into();
        classic
    }
}

impl ClassicMember {
    pub(crate) fn of(request: &JoinRequest) -> Self {
        let (session_timeout, protocols) = (request.session_timeout, request.protocols.clone());
        Self { session_timeout, protocols }
    }
}
