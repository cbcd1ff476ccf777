//! Copies new topics, partition counts, settings and ACLs.
//!
//! Settings are read by name. A round therefore reads a topic's id before and after them, from the
//! same broker, so that the settings of a recreated topic never reach the copy of the old one.

mod acls;
mod changes;
mod descriptions;
mod revocation;
mod schemas;
mod settings;
#[cfg(test)]
mod tests;

use core::mem::take;
use core::time::Duration;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use self::acls::SourceAcls;
pub use self::acls::{acls_digest, may_be_mirrored_acl, mirrored_acls};
use self::changes::{ChangeSequence, is_in_place};
pub use self::descriptions::as_version_1;
use self::descriptions::{SET_ON_TOPIC, acls_call, settings_call, source_acls};
use self::revocation::AclRevocation;
use self::schemas::SourceSchemas;
pub use self::settings::{CopiedSettings, SourceSetting};
use super::MirrorReport;
use super::rounds::source::{ListedSourceTopic, error_name, metadata_call};
use super::rounds::{RoundAge, RoundProgress, RoundWork, SyncAnswer, SyncFacts, SyncRound};
use crate::acl::{AclEffect, AclResource};
use crate::config::{MirrorSettings, MirrorState, TopicMirror, can_be_mirrored};
use crate::controller::MirrorChange;
use crate::metadata::{IN_SYNC_MIN_SETTING, Image, SCHEMAS_TOPIC, validate_topic_name};
use crate::protocol::messages::describe_acls::DescribeAclsResponse;
use crate::protocol::messages::describe_configs::DescribeConfigsResponse;
use crate::protocol::{ApiKey, CallResponse, CallResult, ErrorCode};
use crate::types::{Address, Instant, NodeId, Uuid};

/// A topic's description has about 1.5 KiB.
const TOPICS_PER_CALL: usize = 64;
const CALLS_MAX: usize = 4;
const ITEMS_PER_TURN: usize = 512;
/// The topics and ACLs that may wait for the controller.
const PENDING_ITEMS_MAX: usize = 256;
/// Further changes of topics are left to the next round.
const CHANGES_MAX: usize = 20_000;
/// The settings that are not copied are two thirds of the work, on both sides. With more topics
/// than this, they are read only at the interval below.
const FEW_TOPICS: usize = 500;
const ALL_SETTINGS_INTERVAL: Duration = Duration::from_secs(600);
const SETTINGS_MAX: usize = 1024;
const SETTING_NOTES_MAX: usize = 64;
const GROUP_BYTES_MAX: usize = 64 << 20;
/// The version of Metadata that came with Kafka 2.0.
const KAFKA_2_METADATA: i16 = 6;

type CatalogRound = SyncRound<CatalogWait>;

/// Whether any mirror may create a topic of this name.
pub fn is_copyable_topic(name: &str) -> bool {
    validate_topic_name(name).is_ok() && can_be_mirrored(name)
}

#[derive(Debug)]
pub enum CatalogWait {
    Topics,
    Schemas,
    Settings(BTreeMap<String, TopicErrand>),
    TopicsAgain,
    Acls,
    Groups,
}

#[derive(Clone, Copy, Debug)]
pub struct TopicErrand {
    source: ListedSourceTopic,
    action: TopicAction,
}

#[derive(Clone, Copy, Debug)]
enum TopicAction {
    Create { replaces: Option<Uuid> },
    Update { topic: Uuid, has_source_id: bool },
}

/// The state of one round.
#[derive(Debug, Default)]
struct CatalogPass {
    broker: Address,
    is_before_kafka_2: bool,
    reads_only_needed: bool,
    /// Set while the settings of the source's `_schemas` are read. The topics wait for that.
    awaits_schemas: bool,
    /// Set once all settings are read.
    is_described: bool,
    undescribed: BTreeMap<String, ListedSourceTopic>,
    /// Each note about a setting, with the first of its topics and the number of the others.
    setting_notes: BTreeMap<String, (String, usize)>,
    changes: BTreeMap<String, (ListedSourceTopic, MirrorChange)>,
    doubts: BTreeMap<Uuid, DoubtedUpdate>,
    /// The resources whose changes and ACLs are yet to be requested.
    resources: BTreeSet<(AclResource, String)>,
    group_bytes: usize,
    /// `None` if they are wanted, and not read.
    acls: Option<SourceAcls>,
    pending: Vec<ChangeSequence>,
    revocation: AclRevocation,
}

/// A change at a source without topic ids, which may belong to a recreated topic.
#[derive(Debug)]
struct DoubtedUpdate {
    wanted: (i32, BTreeMap<String, String>),
    until: Instant,
}

#[derive(Debug, Default)]
pub struct CatalogCopier {
    pass: CatalogPass,
    /// The doubts of the previous round.
    doubts: BTreeMap<Uuid, DoubtedUpdate>,
    /// The notes of the last round that read all settings.
    setting_notes: BTreeMap<String, (String, usize)>,
    all_settings_due: Instant,
    schemas: SourceSchemas,
    /// The [`acls_digest`] of the source's ACLs, once their revocations are done.
    followed_acls: Option<u64>,
}

impl RoundWork for CatalogCopier {
    type Wait = CatalogWait;
    const FINDS_TOPICS: bool = true;

    fn runs_on(image: &Image, node: NodeId) -> bool {
        image.brokers.iter().find(|(_, it)| !it.is_fenced).is_some_and(|(id, _)| *id == node)
    }

    fn interval(mirror: &MirrorSettings) -> Duration {
        mirror.topics_interval
    }

    fn has_new_duties(&mut self, facts: &SyncFacts<'_>) -> bool {
        // Nothing checks the records during a pause.
        if facts.mirror.state == MirrorState::Paused {
            *self = Self::default();
        }
        false
    }

    fn begin(&mut self, facts: &SyncFacts<'_>, round: &mut CatalogRound) {
        self.pass = CatalogPass {
            broker: facts.any_source.clone(),
            reads_only_needed: facts.now.instant < self.all_settings_due,
            ..Default::default()
        };
        round.call(facts.any_source, metadata_call(None), CatalogWait::Topics);
    }

    fn answered(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut CatalogRound,
        wait: CatalogWait,
        answer: SyncAnswer<'_>,
    ) {
        let SyncAnswer::Source(result) = answer else { unreachable!("only the source is asked") };
        let mut upgraded = Vec::new();
        match wait {
            CatalogWait::Topics => {
                self.pass.topics_listed(round, result);
                if !self.pass.is_described {
                    let original = self.pass.undescribed.get(SCHEMAS_TOPIC).map(|it| it.id);
                    self.pass.awaits_schemas = !self.schemas.listed(facts, original);
                }
                if self.pass.awaits_schemas {
                    let call = settings_call([SCHEMAS_TOPIC].into_iter(), false, false);
                    round.call(&self.pass.broker, call, CatalogWait::Schemas);
                }
            }
            CatalogWait::Schemas => {
                self.pass.awaits_schemas = false;
                if let Some(response) = round.decoded(result) {
                    self.schemas.described(facts, &response);
                }
            }
            CatalogWait::Settings(asked) => {
                let result = upgrade(ApiKey::DescribeConfigs, result, &mut upgraded);
                self.settings_described(facts, round, asked, result);
            }
            CatalogWait::TopicsAgain => self.pass.topics_listed_again(round, result),
            CatalogWait::Acls => {
                let result = upgrade(ApiKey::DescribeAcls, result, &mut upgraded);
                self.pass.acls_described(facts, round, result);
                let digest = self.pass.acls.as_ref().map(|it| it.digest);
                self.followed_acls.take_if(|it| Some(*it) != digest);
            }
            CatalogWait::Groups => {
                for group in round.listed_groups(result) {
                    self.pass.add_group(facts, round, group.group_id);
                }
            }
        }
    }

    fn advance(&mut self, facts: &SyncFacts<'_>, round: &mut CatalogRound) -> RoundProgress {
        let pass = &mut self.pass;
        if pass.awaits_schemas {
            return RoundProgress::Waits;
        }
        if !pass.undescribed.is_empty() {
            pass.describe_some(facts, round);
        } else if round.in_flight() == 0 && !pass.is_described {
            pass.end_descriptions(facts, round);
            self.name_skipped_settings(round);
        } else if round.in_flight() == 0 {
            let progress = pass.request_some(facts, round);
            if progress == RoundProgress::Ended {
                let followed = pass.acls.as_ref().filter(|_| pass.revocation.is_done);
                self.followed_acls = followed.map(|it| it.digest);
                self.doubts = take(pass).doubts;
            }
            return progress;
        }
        RoundProgress::Waits
    }

    fn report(&self, age: RoundAge, report: &mut MirrorReport) {
        report.leaves_schemas |= self.schemas == SourceSchemas::Left;
        report.followed_acls = self.followed_acls.filter(|_| age.is_complete);
        report.topics_age = age.is_complete.then_some(age.age);
    }
}

fn upgrade<'a>(api: ApiKey, result: CallResult<'a>, buffer: &'a mut Vec<u8>) -> CallResult<'a> {
    let Ok(CallResponse { version: 0, body }) = result else { return result };
    *buffer = as_version_1(api, body).unwrap_or_default();
    Ok(CallResponse { version: 1, body: buffer })
}

fn is_following(copy: &TopicMirror) -> bool {
    matches!(copy.state, MirrorState::Copying | MirrorState::Paused)
}

/// Whether the source's topic is the one that was copied, so that its grants apply to the copy. That
/// holds for a paused or stopped copy too, which a failover may need.
fn is_original(facts: &SyncFacts<'_>, name: &str, source: ListedSourceTopic) -> bool {
    facts.copy_named(name).is_some_and(|(topic, copy)| {
        // Without topic ids, only the check of records shows a recreation, and it needs a running copy.
        let may_be_recreated = copy.source_topic == Uuid::ZERO
            && (copy.state == MirrorState::Paused || !copy.stopped.is_empty());
        is_following(copy)
            && !copy.wants_recopy
            && !may_be_recreated
            && source.error_code == 0
            && source.continues(copy.source_topic, topic.partitions.len())
    })
}

/// Decides whether a topic of the source is created, followed or left alone.
fn action_for(
    facts: &SyncFacts<'_>,
    round: &mut CatalogRound,
    name: &str,
    source: ListedSourceTopic,
) -> Option<TopicAction> {
    let mirror = facts.mirror;
    let action = match facts.copy_named(name) {
        Some((topic, copy)) if copy.wants_recopy => {
            Ok(TopicAction::Create { replaces: Some(topic.id) })
        }
        Some((_, copy)) if copy.state != MirrorState::Copying => return None,
        Some((_, copy)) if !copy.stopped.is_empty() => {
            Err("keeps its settings, since a partition has stopped")
        }
        Some((topic, copy))
            if source.error_code == 0
                && !source.continues(copy.source_topic, topic.partitions.len()) =>
        {
            Err("keeps its settings, since the source has another topic of that name")
        }
        Some((topic, copy)) => Ok(TopicAction::Update {
            topic: topic.id,
            has_source_id: copy.source_topic != Uuid::ZERO,
        }),
        None if mirror.state != MirrorState::Copying => return None,
        None if !is_copyable_topic(name) || !mirror.takes_topic(name) => return None,
        None if facts.topics.named(name).is_some() => {
            Err("is not copied, since it already exists here")
        }
        None => Ok(TopicAction::Create { replaces: None }),
    };
    let action = action.map_err(|reason| round.skip(format_args!("topic {name} {reason}"))).ok()?;
    if source.error_code != 0 {
        round.fail(format_args!(
            "the source lists topic {name} with {}",
            error_name(source.error_code)
        ));
        return None;
    }
    Some(action)
}

impl CatalogCopier {
    fn name_skipped_settings(&mut self, round: &mut CatalogRound) {
        if !self.pass.reads_only_needed {
            self.setting_notes = self.pass.setting_notes.clone();
            self.all_settings_due = round.began.after(ALL_SETTINGS_INTERVAL);
        }
        let current = &self.pass.setting_notes;
        let earlier = self.setting_notes.iter().filter(|it| !current.contains_key(it.0));
        for (note, (topic, others)) in earlier.chain(current) {
            match others {
                0 => round.skip(format_args!("topic {topic}: {note}")),
                _ => round.skip(format_args!("topic {topic} and {others} more: {note}")),
            }
        }
    }

    fn settings_described(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut CatalogRound,
        mut asked: BTreeMap<String, TopicErrand>,
        result: CallResult<'_>,
    ) {
        let Some(response) = round.decoded::<DescribeConfigsResponse<'_>>(result) else {
            return self.pass.undescribed.clear();
        };
        // Most topics have the settings of the one before.
        let (mut previous, mut translated) = (Vec::new(), None);
        for described in response.results.iter().take(TOPICS_PER_CALL) {
            let Some((name, errand)) = asked.remove_entry(described.resource_name) else {
                continue;
            };
            let rows = Vec::from_iter(described.configs.iter().take(SETTINGS_MAX).map(|it| {
                SourceSetting {
                    name: it.name,
                    value: it.value,
                    is_own: it.config_source == SET_ON_TOPIC,
                }
            }));
            if rows != previous {
                translated = CopiedSettings::of(&rows).filter(|_| rows.len() < SETTINGS_MAX);
                previous = rows;
            }
            let cause = match (described.error_code, &translated) {
                (0, Some(settings)) => {
                    self.compare(facts, round, name, errand, settings);
                    continue;
                }
                (0, None) => "it describes none".to_owned(),
                (code, _) if code == ErrorCode::TopicAuthorizationFailed.code() => {
                    "the mirror needs DESCRIBE_CONFIGS on the topic".to_owned()
                }
                (code, _) => error_name(code),
            };
            round.fail(format_args!(
                "cannot read the settings of topic {name} at the source: {cause}"
            ));
        }
        for name in asked.keys() {
            round.fail(format_args!("the source has left out the settings of topic {name}"));
        }
    }

    fn compare(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut CatalogRound,
        name: String,
        errand: TopicErrand,
        copied: &CopiedSettings,
    ) {
        self.pass.add_notes(&name, &copied.notes);
        let TopicErrand { source, action } = errand;
        let partitions = i32::try_from(source.partitions).unwrap_or(i32::MAX);
        let mut settings = Cow::Borrowed(&copied.values);
        if let Some(id) = self.schemas.mark(facts, &name) {
            settings.to_mut().insert(TopicMirror::SCHEMAS_TOPIC.to_owned(), id);
        }
        if let TopicAction::Update { topic, .. } = action {
            let Some(copy) = facts.image.topic(topic) else { return };
            let (here, there) =
                (copy.partitions.first().map_or(0, |it| it.replicas.len()), source.replicas);
            if here < there as usize {
                let note =
                    format!("the replication factor is {here} here, and {there} at the source");
                self.pass.add_notes(&name, &[note]);
            }
            if is_in_place(copy, partitions, &settings) {
                return;
            }
        }
        if self.pass.changes.len() >= CHANGES_MAX {
            return round.fail_silently();
        }
        let mut settings = settings.into_owned();
        if let (TopicAction::Create { .. }, Some(count)) = (action, copied.in_sync_min) {
            settings.insert(IN_SYNC_MIN_SETTING.to_owned(), count.to_string());
        }
        let change = match action {
            TopicAction::Create { replaces } => MirrorChange::Create {
                mirror: facts.mirror.name.clone(),
                topic: name.clone(),
                source_topic: source.id,
                partitions,
                replicas: source.replicas,
                settings,
                since: facts.now.timestamp,
                replaces,
            },
            TopicAction::Update { topic, has_source_id } => {
                if !has_source_id && self.is_doubted(facts, topic, (partitions, settings.clone())) {
                    let reason =
                        "waits for a check of its records, since the source has no topic ids";
                    return round
                        .hold_back(None, format_args!("a change of topic {name} {reason}"));
                }
                MirrorChange::Update { topic, partitions, settings }
            }
        };
        self.pass.changes.insert(name, (source, change));
    }

    fn is_doubted(
        &mut self,
        facts: &SyncFacts<'_>,
        topic: Uuid,
        wanted: (i32, BTreeMap<String, String>),
    ) -> bool {
        let earlier = self.doubts.get(&topic).filter(|it| it.wanted == wanted);
        let until = earlier.map_or(facts.end_of_doubt(), |it| it.until);
        self.pass.doubts.insert(topic, DoubtedUpdate { wanted, until });
        facts.now.instant < until
    }
}

impl CatalogPass {
    fn topics_listed(&mut self, round: &mut CatalogRound, result: CallResult<'_>) {
        self.is_before_kafka_2 = result.is_ok_and(|it| it.version < KAFKA_2_METADATA);
        match round.listed_topics(result) {
            Some(topics) => self.undescribed = topics,
            None => self.is_described = true,
        }
        self.reads_only_needed &= self.undescribed.len() > FEW_TOPICS;
    }

    fn describe_some(&mut self, facts: &SyncFacts<'_>, round: &mut CatalogRound) {
        let mut asked = BTreeMap::new();
        for left in (0..ITEMS_PER_TURN).rev() {
            if round.in_flight() == CALLS_MAX {
                return;
            }
            let Some((name, source)) = self.undescribed.pop_first() else { return };
            if facts.mirror.copies_acls && is_original(facts, &name, source) {
                self.revocation.followed_topics.insert(name.clone());
            }
            if let Some(action) = action_for(facts, round, &name, source) {
                asked.insert(name, TopicErrand { source, action });
            }
            let is_last = left == 0 || self.undescribed.is_empty();
            if asked.len() == TOPICS_PER_CALL || (is_last && !asked.is_empty()) {
                let call = settings_call(
                    asked.keys().map(String::as_str),
                    self.reads_only_needed,
                    self.is_before_kafka_2,
                );
                round.call(&self.broker, call, CatalogWait::Settings(take(&mut asked)));
            }
        }
    }

    fn add_notes(&mut self, topic: &str, notes: &[String]) {
        for note in notes {
            if let Some((_, others)) = self.setting_notes.get_mut(note) {
                *others += 1;
            } else if self.setting_notes.len() < SETTING_NOTES_MAX {
                self.setting_notes.insert(note.clone(), (topic.to_owned(), 0));
            }
        }
    }

    fn end_descriptions(&mut self, facts: &SyncFacts<'_>, round: &mut CatalogRound) {
        self.is_described = true;
        if !self.changes.is_empty() {
            let names = Vec::from_iter(self.changes.keys().map(String::as_str));
            round.call(&self.broker, metadata_call(Some(&names)), CatalogWait::TopicsAgain);
        }
        match facts.mirror.copies_acls {
            true => round.call(&self.broker, acls_call(self.is_before_kafka_2), CatalogWait::Acls),
            false => self.acls = Some(SourceAcls::default()),
        }
    }

    fn topics_listed_again(&mut self, round: &mut CatalogRound, result: CallResult<'_>) {
        let topics = round.listed_topics(result).unwrap_or_default();
        self.changes.retain(|name, (before, _)| {
            let is_same =
                topics.get(name).is_some_and(|it| it.continues(before.id, before.partitions));
            match is_same {
                true => _ = self.resources.insert((AclResource::Topic, name.clone())),
                false => round.fail_silently(),
            }
            is_same
        });
    }

    fn acls_described(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut CatalogRound,
        result: CallResult<'_>,
    ) {
        let Some(response) = round.decoded::<DescribeAclsResponse<'_>>(result) else { return };
        let acls = match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => source_acls(&response),
            Some(ErrorCode::SecurityDisabled) => {
                round.skip("no ACLs are copied, since the source has no authorizer");
                Ok(SourceAcls::default())
            }
            Some(ErrorCode::ClusterAuthorizationFailed) => {
                Err("the mirror needs DESCRIBE on the cluster")
            }
            code => Err(code.unwrap_or(ErrorCode::UnknownServerError).name()),
        };
        match acls {
            Ok(acls) => {
                let names = facts.image.topics().map(|it| &*it.name);
                let copies =
                    names.filter(|it| facts.copy_named(it).is_some_and(|it| is_following(it.1)));
                self.resources.extend(copies.map(|it| (AclResource::Topic, it.to_owned())));
                acls.named_groups().for_each(|it| self.add_group(facts, round, it));
                if acls.has_group_patterns() {
                    round.list_groups(facts, |_| CatalogWait::Groups);
                }
                self.acls = Some(acls);
            }
            Err(cause) => round
                .fail(format_args!("cannot read the source's ACLs, so new topics wait: {cause}")),
        }
    }

    fn add_group(&mut self, facts: &SyncFacts<'_>, round: &mut CatalogRound, group: &str) {
        if self.group_bytes > GROUP_BYTES_MAX {
            round.fail("the source has too many groups for a copy of their ACLs");
        } else if facts.mirror.takes_group(group) {
            self.group_bytes += 2 * size_of::<String>() + group.len();
            self.resources.insert((AclResource::Group, group.to_owned()));
        }
    }

    fn request_some(&mut self, facts: &SyncFacts<'_>, round: &mut CatalogRound) -> RoundProgress {
        self.pending.retain_mut(|it| it.advance(facts, round));
        let (mut pending, mut work) = (self.pending.iter().map(|it| it.items).sum::<usize>(), 0);
        while pending < PENDING_ITEMS_MAX
            && let Some((resource, name)) = self.resources.pop_first()
        {
            let change = (resource == AclResource::Topic).then(|| self.changes.remove(&name));
            let change = change.flatten().map(|(_, change)| change);
            let change = change
                .filter(|it| self.acls.is_some() || matches!(it, MirrorChange::Update { .. }));
            let mut acls = self.acls.as_ref().map(|it| it.of(resource, &name)).unwrap_or_default();
            // A grant for another topic of this name must not open the copy.
            let takes_grants = resource != AclResource::Topic
                || change.is_some()
                || self.revocation.followed_topics.contains(&name);
            acls.retain(|it| takes_grants || it.effect == AclEffect::Deny);
            work += 1 + acls.len();
            let mut sequence = ChangeSequence::new(facts, (resource, name), change, acls);
            if sequence.advance(facts, round) {
                pending += sequence.items;
                self.pending.push(sequence);
            }
            if work >= ITEMS_PER_TURN {
                return RoundProgress::Waits;
            }
        }
        let expires = self.pending.iter().filter_map(|it| it.expires).min();
        match (expires, self.acls.as_ref().filter(|it| it.is_listed)) {
            (Some(expires), _) => RoundProgress::WaitsUntil(expires),
            (None, Some(acls)) => self.revocation.advance(facts, round, acls),
            (None, None) => RoundProgress::Ended,
        }
    }
}
