//! The members of a classic group, with an index by instance id and counts of the joining members
//! and of each protocol's supporters.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::coordinator::group::{GroupError, JoinRequest, ReplyId};
use crate::metadata::tally;

/// Name and metadata of each protocol, the preferred one first.
pub(crate) type Protocols = Vec<(String, Arc<[u8]>)>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Member {
    pub(crate) id: Arc<str>,
    pub(crate) instance_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) session_timeout: Duration,
    pub(crate) rebalance_timeout: Duration,
    pub(crate) assignment: Arc<[u8]>,
    /// The member has not been part of a generation yet, so it sends no heartbeats.
    pub(crate) is_new: bool,
    /// The member's `SyncGroup`, if it is waiting for the leader's assignment.
    pub(crate) sync: Option<ReplyId>,
    pub(crate) protocols: Protocols,
    join: Option<ReplyId>,
}

impl Member {
    pub(crate) fn joining(id: Arc<str>, request: &JoinRequest) -> Self {
        Self {
            id,
            instance_id: request.instance_id.clone(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            session_timeout: request.session_timeout,
            rebalance_timeout: request.rebalance_timeout,
            is_new: true,
            ..Self::recorded(&request.protocols)
        }
    }

    /// Creates a member with only its protocols set. The caller fills in the other fields.
    pub(crate) fn recorded(protocols: &Protocols) -> Self {
        Self { protocols: distinct(protocols), ..Self::default() }
    }

    /// The member's metadata for a protocol; empty if the member does not support it.
    pub(crate) fn metadata(&self, protocol: Option<&str>) -> Arc<[u8]> {
        let known = self.protocols.iter().find(|(name, _)| Some(name.as_str()) == protocol);
        known.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    /// Whether the request has the member's current protocols and metadata.
    pub(crate) fn matches(&self, request: &JoinRequest) -> bool {
        self.protocols == distinct(&request.protocols)
    }

    /// Whether the member's `JoinGroup` is waiting for the next generation.
    pub(crate) fn is_joining(&self) -> bool {
        self.join.is_some()
    }
}

/// Removes duplicate protocols, keeping the first of each name as Kafka does.
fn distinct(protocols: &Protocols) -> Protocols {
    let mut seen = BTreeSet::new();
    protocols.iter().filter(|(name, _)| seen.insert(name)).cloned().collect()
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Members {
    by_id: BTreeMap<Arc<str>, Member>,
    by_instance: BTreeMap<String, Arc<str>>,
    /// The number of members that support each protocol.
    supported: BTreeMap<String, usize>,
    joining: usize,
}

impl Members {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn joining(&self) -> usize {
        self.joining
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.by_id.values()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        self.by_id.values_mut()
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Member> {
        self.by_id.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: &str) -> Option<&mut Member> {
        self.by_id.get_mut(id)
    }

    pub(crate) fn with_instance(&self, instance_id: &str) -> Option<&Arc<str>> {
        self.by_instance.get(instance_id)
    }

    /// Checks that the member exists and still owns `instance_id`, if one is given.
    pub(crate) fn check(&self, id: &str, instance_id: Option<&str>) -> Result<(), GroupError> {
        if let Some(instance_id) = instance_id {
            match self.with_instance(instance_id) {
                None => return Err(GroupError::UnknownMemberId),
                Some(owner) if **owner != *id => return Err(GroupError::FencedInstanceId),
                Some(_) => {}
            }
        }
        self.get(id).map(|_| ()).ok_or(GroupError::UnknownMemberId)
    }

    pub(crate) fn add(&mut self, member: Member) {
        member.protocols.iter().for_each(|(name, _)| tally::add(&mut self.supported, name));
        self.joining += usize::from(member.is_joining());
        if let Some(instance_id) = &member.instance_id {
            self.by_instance.insert(instance_id.clone(), member.id.clone());
        }
        let before = self.by_id.insert(member.id.clone(), member);
        assert!(before.is_none(), "member ids are unique");
    }

    pub(crate) fn remove(&mut self, id: &str) -> Option<Member> {
        let member = self.by_id.remove(id)?;
        member.protocols.iter().for_each(|(name, _)| tally::take(&mut self.supported, name));
        self.joining -= usize::from(member.is_joining());
        if let Some(instance_id) = &member.instance_id
            && self.by_instance.get(instance_id) == Some(&member.id)
        {
            self.by_instance.remove(instance_id);
        }
        Some(member)
    }

    /// Updates a member from its new `JoinGroup` and parks that request. Returns the previously
    /// parked request, if any.
    pub(crate) fn join(
        &mut self,
        id: &str,
        request: &JoinRequest,
        reply: ReplyId,
    ) -> Option<ReplyId> {
        let mut member = self.remove(id).expect("the caller has found the member");
        let before = member.join.replace(reply);
        member.session_timeout = request.session_timeout;
        member.rebalance_timeout = request.rebalance_timeout;
        member.protocols = distinct(&request.protocols);
        self.add(member);
        before
    }

    /// Takes a member's parked `JoinGroup`. The caller must respond to it.
    pub(crate) fn take_join(&mut self, id: &str) -> Option<ReplyId> {
        let reply = self.by_id.get_mut(id)?.join.take();
        self.joining -= usize::from(reply.is_some());
        reply
    }

    /// Whether at least one of `protocols` is supported by every member.
    pub(crate) fn supports(&self, protocols: &Protocols) -> bool {
        let count = |name| self.supported.get(name).copied().unwrap_or_default();
        protocols.iter().any(|(name, _)| count(name) == self.len())
    }

    /// The protocol that all members support and most of them prefer, with ties broken by name.
    /// `None` if there are no members.
    pub(crate) fn voted_protocol(&self) -> Option<String> {
        // Members that were loaded from a corrupt record may share no protocol.
        let votes = tally::of(self.iter().filter_map(|member| {
            let mut names = member.protocols.iter().map(|(name, _)| name.as_str());
            names.find(|name| self.supported[*name] == self.len())
        }));
        let most = votes.values().copied().max()?;
        votes.into_iter().find(|(_, count)| *count == most).map(|(name, _)| name.to_owned())
    }

    /// The largest rebalance timeout of any member.
    pub(crate) fn rebalance_timeout(&self) -> Duration {
        self.iter().map(|member| member.rebalance_timeout).max().unwrap_or_default()
    }
}
