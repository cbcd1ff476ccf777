//! Compares the state that brokers copy in rounds: topics, settings, ACLs and group offsets.

use std::collections::{BTreeMap, BTreeSet};

use super::super::MirrorScope;
use super::super::group_offsets::list_source_groups;
use super::super::group_positions::{OwnedTopics, PositionKind};
use super::super::logs::{LogBound, bounds, label, partitions_of, topics_by_name};
use super::super::mirrored::{self, is_following};
use crate::acl::Acl;
use crate::cli::CliError;
use crate::client::configs::{self, Resource, Setting};
use crate::client::groups::{self, NamedPartition};
use crate::client::{ClientError, Cluster, TOPICS_PER_REQUEST, acls};
use crate::config::{MirrorSettings, MirrorState};
use crate::insight::mirrors::MirrorStatus;
use crate::mirror::catalog::{
    CopiedSettings, SourceSetting, is_copyable_topic, may_be_mirrored_acl, mirrored_acls,
};
use crate::protocol::ErrorCode;

pub(super) fn topic_differences(
    [source, target]: &mut [Cluster; 2],
    scope: &MirrorScope,
) -> Result<Vec<String>, CliError> {
    let (originals, status) = (topics_by_name(source)?, mirrored::reread(target, scope)?);
    let (copies, mirror) = (mirrored::names(&status, |_| true), &status.settings);
    let present = topics_by_name(target)?;
    let is_due = |name: &&String| {
        (mirror.state != MirrorState::Switched || !present.contains_key(*name))
            && scope.has(name)
            && mirror.takes_topic(name)
            && is_copyable_topic(name)
    };
    let missing = originals.keys().filter(is_due).filter(|it| !copies.contains(*it));
    let mut found = Vec::from_iter(missing.map(|it| format!("{it}: the topic is not mirrored")));
    let followed = status.topics.iter().filter(|it| is_following(it)).map(|it| &*it.name);
    let followed = Vec::from_iter(followed.filter(|name| originals.contains_key(*name)));
    for topic in &status.topics {
        let Some(original) = originals.get(&topic.name) else { continue };
        let (there, here) = (original.partitions.len(), topic.partitions.len());
        found.extend(
            (there > here)
                .then(|| format!("{}: {there} partitions at the source, {here} here", topic.name)),
        );
    }
    for some in followed.chunks(TOPICS_PER_REQUEST) {
        let mut there = configs::describe_topics(source, some)?;
        let mut here = configs::describe_topics(target, some)?;
        for topic in some {
            let [there, here] =
                [&mut there, &mut here].map(|it| it.remove(*topic).unwrap_or_default());
            found.extend(setting_differences(topic, &there, &here)?);
        }
    }
    if mirror.copies_acls {
        found.extend(acl_differences(
            source,
            target,
            mirror,
            &mirrored::names(&status, is_following),
        )?);
    }
    Ok(found)
}

fn setting_differences(
    topic: &str,
    there: &[Setting],
    here: &[Setting],
) -> Result<Vec<String>, CliError> {
    let resource = Resource::Topic(topic.to_owned());
    let there = Vec::from_iter(there.iter().map(|it| SourceSetting {
        name: &it.name,
        value: it.value.as_deref(),
        is_own: it.is_own(&resource),
    }));
    let copied = CopiedSettings::of(&there)
        .ok_or_else(|| failure!("the source describes no settings of {topic}"))?;
    let differences = copied.values.iter().filter_map(|(name, wanted)| {
        let value = here
            .iter()
            .find(|it| it.name == *name)
            .and_then(|it| it.value.as_deref())
            .unwrap_or("not set");
        (value != wanted)
            .then(|| format!("{topic}: {name} is {wanted} at the source, {value} here"))
    });
    Ok(differences.collect())
}

fn acl_differences(
    source: &mut Cluster,
    target: &mut Cluster,
    mirror: &MirrorSettings,
    topics: &BTreeSet<String>,
) -> Result<Vec<String>, ClientError> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let (there, here, listed) = (acls::list(source)?, acls::list(target)?, groups::list(source)?);
    let (names, groups) = (
        Vec::from_iter(topics.iter().map(String::as_str)),
        Vec::from_iter(listed.iter().map(|it| it.id.as_str())),
    );
    let wanted =
        BTreeSet::from_iter(mirrored_acls(&Vec::from_iter(there), mirror, &names, &groups));
    let text = |it: &Acl, state| {
        let (effect, operation, resource) =
            (it.effect.name(), it.operation.name(), it.resource.name());
        format!(
            "ACL {effect} {} from {} {operation} on {resource} {}: {state}",
            it.principal, it.host, it.name
        )
    };
    let revoked = here
        .difference(&wanted)
        .filter(|it| may_be_mirrored_acl(it, mirror, topics))
        .map(|it| text(it, "revoked at the source, or only created here"));
    Ok(wanted.difference(&here).map(|it| text(it, "not copied")).chain(revoked).collect())
}

/// The offsets that the groups had at the source at one moment, and that have not been found here yet.
#[derive(Debug)]
pub(super) struct AwaitedOffsets {
    pub(super) groups: BTreeMap<String, (PositionKind, Vec<(NamedPartition, i64)>)>,
    /// Groups that are in use here, so that some of their offsets are not copied.
    pub(super) skipped: Vec<String>,
}

impl AwaitedOffsets {
    pub(super) fn read(
        [source, target]: &mut [Cluster; 2],
        status: &MirrorStatus,
    ) -> Result<Self, ClientError> {
        let (names, all) = (mirrored::names(status, is_following), topics_by_name(target)?);
        let ends = bounds(
            target,
            &partitions_of(names.iter().filter_map(|it| all.get(it))),
            LogBound::End,
        )?;
        let here =
            BTreeMap::from_iter(groups::list(target)?.into_iter().map(|it| (it.id.clone(), it)));
        let mut awaited = Self { groups: BTreeMap::new(), skipped: Vec::new() };
        for group in list_source_groups(source, &ends)? {
            if !status.settings.takes_group(&group.id) {
                continue;
            }
            let kind = PositionKind::of(&group);
            let committed = kind.at_source(source, &group.id)?.into_iter();
            let mut wanted = Vec::from_iter(
                committed.filter_map(|(at, it)| ends.get(&at).map(|end| (at, it.get().min(*end)))),
            );
            if let Some(here) = here.get(&group.id).filter(|_| !wanted.is_empty()) {
                let (owned, count) = (OwnedTopics::of(target, here, kind)?, wanted.len());
                wanted.retain(|(at, _)| !owned.may_have(&at.0));
                awaited.skipped.extend((wanted.len() < count).then(|| group.id.clone()));
            }
            awaited.groups.extend((!wanted.is_empty()).then_some((group.id, (kind, wanted))));
        }
        Ok(awaited)
    }

    /// A group may advance meanwhile, so a copy is right between the earlier and the present offset.
    pub(super) fn differences(
        &mut self,
        [source, target]: &mut [Cluster; 2],
    ) -> Result<Vec<String>, CliError> {
        let mut found = Vec::new();
        for (group, (kind, wanted)) in self.groups.iter_mut().filter(|it| !it.1.1.is_empty()) {
            let here = match kind.here(target, group) {
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => BTreeMap::new(),
                result => result?,
            };
            let there = kind.at_source(source, group)?;
            wanted.retain(|(at, earlier)| {
                let Some(present) = there.get(at).map(|it| it.get()) else { return false };
                let differs = !here
                    .get(at)
                    .is_some_and(|it| (present.min(*earlier)..=present).contains(&it.get()));
                let copied = here.get(at).map_or("none".to_owned(), ToString::to_string);
                found.extend(differs.then(|| {
                    format!(
                        "group {group}, {}: offset {present} at the source, {copied} here",
                        label(at)
                    )
                }));
                differs
            });
        }
        Ok(found)
    }
}
