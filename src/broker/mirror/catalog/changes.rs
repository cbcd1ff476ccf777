//! Brings the changes of one topic or group to the controller, each after the image shows the one
//! before. So a topic never exists without its denials, and no grant names another topic.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::acl::{Acl, AclEffect, AclResource};
use crate::config::TopicMirror;
use crate::controller::MirrorChange;
use crate::metadata::{SCHEMAS_TOPIC, Topic};
use crate::mirror::rounds::{SyncFacts, SyncOutput, SyncRound};
use crate::types::Instant;

/// After this time a change is left to the next round.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);
const ACLS_PER_CHANGE: usize = 64;

#[derive(Debug)]
pub(super) struct ChangeSequence {
    resource: AclResource,
    name: String,
    changes: VecDeque<MirrorChange>,
    /// Set once the first of `changes` is requested.
    pub(super) expires: Option<Instant>,
    /// The number of topics and ACLs to create or alter.
    pub(super) items: usize,
}

impl ChangeSequence {
    pub(super) fn new(
        facts: &SyncFacts<'_>,
        (resource, name): (AclResource, String),
        change: Option<MirrorChange>,
        acls: BTreeSet<Acl>,
    ) -> Self {
        let missing = acls.into_iter().filter(|it| !has_acl(facts, it));
        let (denials, grants): (Vec<_>, Vec<_>) =
            missing.partition(|it| it.effect == AclEffect::Deny);
        let items = denials.len() + grants.len() + usize::from(change.is_some());
        let create = |acls: &[Acl]| MirrorChange::Acls {
            mirror: facts.mirror.name.clone(),
            acls: acls.to_vec(),
        };
        let [denials, grants] =
            [&denials, &grants].map(|it| it.chunks(ACLS_PER_CHANGE).map(create));
        Self {
            resource,
            name,
            changes: denials.chain(change).chain(grants).collect(),
            expires: None,
            items,
        }
    }

    /// Requests the next change if it is due. Returns whether a change is pending.
    pub(super) fn advance<W>(&mut self, facts: &SyncFacts<'_>, round: &mut SyncRound<W>) -> bool {
        while self.changes.front().is_some_and(|it| is_applied(facts, it)) {
            self.changes.pop_front();
            self.expires = None;
        }
        let (Some(change), name) = (self.changes.front(), &self.name) else { return false };
        let is_topic = self.resource == AclResource::Topic;
        if is_topic && facts.topics.named(name).is_some() && facts.copy_named(name).is_none() {
            // A client has taken the name during this round.
            round.fail_silently();
            return false;
        }
        let Some(expires) = self.expires else {
            self.expires = Some(facts.now.instant.after(CHANGE_TIMEOUT));
            round.push(SyncOutput::Change(change.clone()));
            return true;
        };
        if expires <= facts.now.instant {
            let action = match change {
                MirrorChange::Create { .. } => "created topic",
                MirrorChange::Update { .. } => "updated topic",
                _ if is_topic => "created the ACLs of topic",
                _ => "created the ACLs of group",
            };
            round.fail(format_args!("the controller has not {action} {}", name.escape_debug()));
        }
        facts.now.instant < expires
    }
}

pub(super) fn is_in_place(
    topic: &Topic,
    partitions: i32,
    settings: &BTreeMap<String, String>,
) -> bool {
    // The controller keeps the registry's topic compacted.
    let is_fixed = |own: &str| own == "compact" && *topic.name == *SCHEMAS_TOPIC;
    let is_removal =
        |name: &str, value: &str| name == TopicMirror::SCHEMAS_TOPIC && value.is_empty();
    topic.partitions.len() >= partitions as usize
        && settings.iter().all(|(name, value)| {
            topic
                .settings
                .get(name)
                .map_or(is_removal(name, value), |own| own == value || is_fixed(own))
        })
}

pub(super) fn has_acl(facts: &SyncFacts<'_>, acl: &Acl) -> bool {
    facts.image.carried.acls().id_of(acl).is_some()
}

fn is_applied(facts: &SyncFacts<'_>, change: &MirrorChange) -> bool {
    match change {
        MirrorChange::Create { topic, replaces, .. } => {
            facts.copy_named(topic).is_some_and(|(it, _)| Some(it.id) != *replaces)
        }
        MirrorChange::Update { topic, partitions, settings } => {
            facts.image.topic(*topic).is_some_and(|it| is_in_place(it, *partitions, settings))
        }
        MirrorChange::Acls { acls, .. } => acls.iter().all(|it| has_acl(facts, it)),
        _ => unreachable!("only a partition's leader asks for {change:?}"),
    }
}
