//! Online conversion between group protocols: members migrate one by one while the group keeps
//! consuming. A classic group is upgraded when the first consumer protocol member joins, and
//! downgraded when the last one leaves. `group.consumer.migration.policy` sets which directions are
//! allowed.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::classic::{ClassicGroup, Member};
use super::consumer::{ClassicMember, ConsumerGroup, Partitions, Subscription};
use super::draft::{Draft, KindChange};
use super::kind::{Group, Kind};
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use super::turn::Turn;
use super::{GroupError, GroupState, JoinRequest, Refused, embedded};

/// A classic member converted to the consumer protocol: its id, subscription and partitions.
pub(super) type Converted = (Arc<str>, Subscription, Partitions);

impl Group {
    /// Converts a classic group to the consumer protocol, because a member joins with that
    /// protocol.
    pub(super) fn upgrade(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
    ) -> Result<(), Refused> {
        let Kind::Classic(classic) = &mut self.kind else { return Ok(()) };
        let members = match classic.state {
            GroupState::Empty => Vec::new(),
            _ => converted(classic, turn).map_err(|reason| {
                let message = format!(
                    "Cannot upgrade classic group {} to consumer group because {reason}.",
                    self.id
                );
                Refused::new(GroupError::GroupIdNotFound, message)
            })?,
        };
        classic.dissolve(turn, draft);
        let generation = classic.generation;
        self.become_kind(draft, Kind::Consumer(ConsumerGroup::new(Arc::clone(&self.id))));
        let Kind::Consumer(consumer) = &mut self.kind else { unreachable!("it is one now") };
        if !members.is_empty() {
            consumer.adopt(draft, generation, members);
        }
        consumer.start_timers(turn);
        Ok(())
    }

    fn become_kind(&mut self, draft: &mut Draft, kind: Kind) {
        let before = core::mem::replace(&mut self.kind, kind);
        draft.undo.push(KindChange::Kind(Box::new(before)));
    }

    /// Converts a consumer group to a classic group if all members other than those in `leaving`
    /// use the classic protocol. Returns true if the group was converted.
    pub(super) fn downgrade_without(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        leaving: &BTreeSet<Arc<str>>,
    ) -> bool {
        let Kind::Consumer(consumer) = &self.kind else { return false };
        let members = consumer.roster.members.iter().filter(|(id, _)| !leaving.contains(*id));
        let members = members.map(|(id, member)| Some((id, member.classic.as_ref()?)));
        let members: Option<Vec<_>> = members.collect();
        let members = members.filter(|stay| !stay.is_empty() && may_downgrade(turn, stay.len()));
        let Some(members) = members else { return false };
        let members = members.into_iter().map(|(id, said)| consumer.as_classic(turn, id, said));
        let members = members.collect();
        self.downgrade(turn, draft, members);
        true
    }

    /// Converts the group to a classic group if `request`, a static member's classic `JoinGroup`,
    /// replaces the last member that uses the consumer protocol. Returns true if the group was
    /// converted. The caller must then serve the request again, so that the new member takes over
    /// the old member's assignment.
    pub(super) fn downgrade_for(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        request: &JoinRequest,
    ) -> bool {
        let Kind::Consumer(consumer) = &self.kind else { return false };
        let name = request.instance_id.as_deref().filter(|_| request.member_id.is_empty());
        let owner = name.and_then(|name| consumer.with_instance(name));
        let said = ClassicMember::of(request);
        let speaks = |id: &Arc<str>, member: &Subscription| match &member.classic {
            Some(said) => Some(said.clone()),
            None => (Some(id) == owner).then(|| said.clone()),
        };
        let is_replaced =
            owner.and_then(|id| consumer.roster.member(id)).is_some_and(|it| it.classic.is_none());
        if !is_replaced || !may_downgrade(turn, consumer.roster.len()) || !consumer.takes(request) {
            return false;
        }
        let members =
            consumer.roster.members.iter().map(|(id, member)| Some((id, speaks(id, member)?)));
        let Some(members) = members.collect::<Option<Vec<_>>>() else { return false };
        let members = members.iter().map(|(id, said)| consumer.as_classic(turn, id, said));
        let members = members.collect();
        self.downgrade(turn, draft, members);
        true
    }

    /// Converts an empty group to a classic group, because a member joins with that protocol or
    /// a share group is deleted.
    pub(super) fn downgrade_empty(&mut self, turn: &mut Turn<'_>, draft: &mut Draft) {
        self.kind.stop_timers(turn);
        let tombstones = self.kind.tombstones(&self.id);
        tombstones.into_iter().for_each(|record| draft.add(record, None));
        self.become_kind(draft, Kind::Classic(ClassicGroup::new(Arc::clone(&self.id))));
    }

    /// Converts an empty classic group to a streams group. No other group can be converted.
    pub(super) fn become_streams(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
    ) -> Result<(), Refused> {
        match &mut self.kind {
            Kind::Streams(_) => return Ok(()),
            Kind::Classic(group) if group.state == GroupState::Empty => group.dissolve(turn, draft),
            _ => return Err(Refused::not_of_kind("streams", &self.id)),
        }
        self.become_kind(draft, Kind::Streams(StreamsGroup::new(Arc::clone(&self.id))));
        Ok(())
    }

    /// Makes this a share group if its id is unused. No existing group can be converted.
    pub(super) fn create_share_group(&mut self, draft: &mut Draft) {
        if self.is_vacant() {
            self.become_kind(draft, Kind::Share(ShareGroup::new(Arc::clone(&self.id))));
        }
    }

    fn downgrade(&mut self, turn: &mut Turn<'_>, draft: &mut Draft, members: Vec<Member>) {
        let Kind::Consumer(consumer) = &mut self.kind else {
            unreachable!("the caller has looked")
        };
        consumer.stop_timers(turn);
        let generation = consumer.epoch();
        consumer.tombstones().into_iter().for_each(|record| draft.add(record, None));
        let mut classic = ClassicGroup::new(Arc::clone(&self.id));
        classic.adopt(turn.now, generation, members);
        // The new classic group has no leader, so it must rebalance. After a crash, the missing
        // leader in this record triggers that rebalance too.
        draft.add(classic.record(), None);
        draft.rebalances = true;
        classic.start_timers(turn);
        self.become_kind(draft, Kind::Classic(classic));
    }
}

fn may_downgrade(turn: &Turn<'_>, members: usize) -> bool {
    turn.settings.consumer.downgrade && members <= turn.settings.classic.members_max
}

/// Converts the members of a classic group to the consumer protocol.
///
/// # Errors
///
/// The reason why the group cannot be upgraded.
fn converted(classic: &ClassicGroup, turn: &Turn<'_>) -> Result<Vec<Converted>, &'static str> {
    if !turn.settings.consumer.upgrade {
        return Err("online upgrade is disabled");
    }
    if !classic.of_consumers() {
        return Err("the group does not use the consumer embedded protocol");
    }
    if classic.members.len() > turn.settings.consumer.members_max {
        return Err("the group size exceeds the consumer group maximum size");
    }
    let image = &turn.cluster.image;
    let mut taken = Partitions::new();
    let convert = |member: &Member| {
        let malformed = |_| "the embedded consumer protocol is malformed";
        let first = member.protocols.first().map(|(name, _)| name.as_str());
        let metadata = member.metadata(classic.protocol.as_deref().or(first));
        let said = embedded::Subscription::decode(&metadata).map_err(malformed)?;
        let assigned = embedded::assigned(&member.assignment, image).map_err(malformed)?;
        let mut has = assigned.ok_or(
            "an unsupported custom assignor is in use. Please refer to the documentation or switch \
             to a default assignor before re-attempting the upgrade",
        )?;
        // The classic leader may have assigned a partition to two members; only the first keeps it.
        has.retain(|partition| taken.insert(*partition));
        let subscription = Subscription {
            instance_id: member.instance_id.clone(),
            rack_id: said.rack_id.map(str::to_owned),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout: member.rebalance_timeout,
            topics: Arc::new(said.topics),
            expression: None,
            assignor: None,
            classic: Some(ClassicMember {
                session_timeout: member.session_timeout,
                protocols: member.protocols.clone(),
            }),
        };
        Ok((Arc::clone(&member.id), subscription, has))
    };
    classic.members.iter().map(convert).collect()
}
