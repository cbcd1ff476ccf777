//! Decides the changes that brokers request for their mirrors.
//!
//! A broker repeats a request until its image shows the change. A request that is already fulfilled,
//! or that an election or an operator has made obsolete, therefore changes nothing and is no error.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::acl_copies::{FollowingAcls, id_prefix};
use super::{NO_DELETION, Settings, producer_ids, stored_mirror};
use crate::acl::{Acl, AclEffect, AclResource};
use crate::config::MirrorState::{Copying, Draining, Paused, Switched, Switching};
use crate::config::{
    CopyEnd, MirrorSettings, MirrorStop, Operation, TopicMirror, can_be_mirrored, is_mirror_setting,
};
use crate::controller::create_partitions::{self, GrowthOrigin};
use crate::controller::placement::{INTERNAL_REPLICAS, PARTITIONS_MAX};
use crate::controller::replica_defaults::ReplicaDefaults;
use crate::controller::striping::Striping;
use crate::controller::{
    Allowance, Alteration, Answer, Batch, Decision, NewPartitions, NewTopic, Policy, SettingChange,
    TOO_LARGE, alter_settings, check_new_acl, create_topics, schemas_topic, security,
};
use crate::metadata::{
    IN_SYNC_MIN_SETTING, Image, JournalEntry, LogIndex, MetadataRecord, SCHEMAS_TOPIC, Topic,
    resource_type,
};
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::types::{LeaderEpoch, NodeId, ProducerId, Timestamp, TopicPartition, Uuid};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MirrorChange {
    /// Creates a copy with up to 10,000 partitions. Updates add the others.
    Create {
        mirror: Arc<str>,
        topic: String,
        source_topic: Uuid,
        partitions: i32,
        /// The number of replicas at the source, or 0 if it is unknown.
        replicas: i16,
        /// Here `min.insync.replicas` is the source's, and only a lower bound.
        settings: Settings,
        since: Timestamp,
        /// The topic of this name to delete in the same step. It must want a recopy.
        replaces: Option<Uuid>,
    },
    /// Adds partitions to a topic that is copying, and sets these settings. Its other settings stay.
    /// Of the settings `mirror.*`, this and a creation take only [`TopicMirror::SCHEMAS_TOPIC`].
    Update {
        topic: Uuid,
        partitions: i32,
        settings: Settings,
    },
    Stop {
        id: TopicPartition,
        leader_epoch: LeaderEpoch,
        stop: MirrorStop,
    },
    /// The partition is about to be reset, and knows producers up to the id `highest`.
    SkipProducerIds {
        id: TopicPartition,
        highest: ProducerId,
    },
    /// The partition's reset is committed.
    Reset {
        id: TopicPartition,
        leader_epoch: LeaderEpoch,
        at: Timestamp,
        /// `None` from an earlier release.
        end: Option<CopyEnd>,
    },
    /// Creates the missing ACLs, in this order.
    Acls {
        mirror: Arc<str>,
        acls: Vec<Acl>,
    },
    /// Deletes those of the ACLs that are [`FollowingAcls`] of the mirror.
    RevokedAcls {
        mirror: Arc<str>,
        acls: Vec<Acl>,
    },
}

/// The index of a refused change, and the reason.
pub type MirrorRefusal = (usize, String);

pub(in crate::controller) fn decide(
    image: &Image,
    policy: &Policy<'_>,
    prng: &mut Prng,
    (sender, changes): (NodeId, &[MirrorChange]),
) -> Decision {
    let mut draft =
        MirrorDraft { image, policy, prng, changes, batch: Batch::new(), refusals: Vec::new() };
    draft.add(producer_ids::decide(image, changes), &[]);
    draft.mark_partitions(sender);
    draft.update_topics();
    draft.create_acls();
    draft.revoke_acls();
    // This is last, because the other records may refer to a topic that it replaces.
    draft.create_topics();
    Decision { records: draft.batch.records, answer: Answer::MirrorsChanged(draft.refusals) }
}

/// A topic with the stops and resets of one request, so that each setting gets only one record.
struct MarkedTopic<'a> {
    topic: &'a Topic,
    mirror: TopicMirror,
    settings: Settings,
    /// The index of the topic's first change.
    index: usize,
}

impl MarkedTopic<'_> {
    fn stop(&mut self, partition: i32, stop: MirrorStop) {
        if !matches!(self.mirror.state, Switched | Draining)
            && self.mirror.stopped.insert(partition, stop).is_none()
        {
            TopicMirror::append(&mut self.settings, TopicMirror::STOPPED, &stop.item(partition));
        }
    }

    fn reset(&mut self, partition: i32, at: Timestamp, end: Option<CopyEnd>) {
        if self.mirror.state != Switching || !self.mirror.reset.insert(partition) {
            return;
        }
        if let Some(end) = end {
            TopicMirror::append(&mut self.settings, TopicMirror::COPY_ENDS, &end.item(partition));
        }
        let is_last = self.mirror.reset.len() >= self.topic.partitions.len();
        if !is_last && !planted(Bug::MirrorSwitchesAtFirstReset) {
            return TopicMirror::append(
                &mut self.settings,
                TopicMirror::RESET,
                &partition.to_string(),
            );
        }
        self.mirror.state = Switched;
        TopicMirror::remove(&mut self.settings, &[TopicMirror::RESET, TopicMirror::STOPPED]);
        self.settings.insert(TopicMirror::STATE.to_owned(), Switched.name().to_owned());
        self.settings.insert(TopicMirror::SINCE.to_owned(), at.get().to_string());
    }
}

/// The record for the [`TopicMirror::SCHEMAS_TOPIC`] of a change. An empty value removes it.
fn schemas_mark(topic: &str, settings: &Settings) -> Option<MetadataRecord> {
    let name = TopicMirror::SCHEMAS_TOPIC;
    let id = Some(settings.get(name)?.as_str()).filter(|it| it.parse::<Uuid>().is_ok());
    Some(MetadataRecord::setting(resource_type::TOPIC, topic, name, id))
}

/// The records that make a new topic a copy.
fn new_marks(creation: &MirrorChange) -> Vec<MetadataRecord> {
    let MirrorChange::Create { mirror, topic, source_topic, settings, since, .. } = creation else {
        unreachable!("{creation:?} creates no topic")
    };
    let marks = [
        (TopicMirror::NAME, mirror.to_string()),
        (TopicMirror::SOURCE_TOPIC, source_topic.to_string()),
        (TopicMirror::STATE, Copying.name().to_owned()),
        (TopicMirror::SINCE, since.get().to_string()),
    ];
    let marks = marks.map(|(name, value)| {
        MetadataRecord::setting(resource_type::TOPIC, topic, name, Some(&value))
    });
    marks.into_iter().chain(schemas_mark(topic, settings)).collect()
}

/// The decision on one request, while it is being made.
struct MirrorDraft<'a> {
    image: &'a Image,
    policy: &'a Policy<'a>,
    prng: &'a mut Prng,
    changes: &'a [MirrorChange],
    batch: Batch,
    refusals: Vec<MirrorRefusal>,
}

impl MirrorDraft<'_> {
    /// Adds the records for the changes at `indexes`, or refuses these changes.
    fn add(&mut self, records: Vec<MetadataRecord>, indexes: &[usize]) {
        if !self.batch.add(records) {
            self.refusals.extend(indexes.iter().map(|index| (*index, TOO_LARGE.to_owned())));
        }
    }

    fn note_failures<T>(&mut self, results: &[Result<T, impl ToString>], indexes: &[usize]) {
        for (index, result) in indexes.iter().zip(results) {
            self.refusals.extend(result.as_ref().err().map(|it| (*index, it.to_string())));
        }
    }

    fn mark_partitions(&mut self, sender: NodeId) {
        let (image, mut topics) = (self.image, BTreeMap::new());
        for (index, change) in self.changes.iter().enumerate() {
            let (MirrorChange::Stop { id, leader_epoch, .. }
            | MirrorChange::Reset { id, leader_epoch, .. }) = change
            else {
                continue;
            };
            if image
                .partition(*id)
                .is_none_or(|it| (it.leader, it.leader_epoch) != (sender, *leader_epoch))
            {
                continue;
            }
            let marked = topics.entry(id.topic).or_insert_with(|| {
                let topic = image.topic(id.topic)?;
                let mirror = TopicMirror::read(&topic.settings)?;
                Some(MarkedTopic {
                    topic,
                    mirror,
                    settings: Settings::clone(&topic.settings),
                    index,
                })
            });
            match (marked, change) {
                (Some(topic), MirrorChange::Stop { stop, .. }) => {
                    topic.stop(id.partition.get(), *stop)
                }
                (Some(topic), MirrorChange::Reset { at, end, .. }) => {
                    topic.reset(id.partition.get(), *at, *end)
                }
                _ => {}
            }
        }
        for MarkedTopic { topic, settings, index, .. } in topics.into_values().flatten() {
            let resource = (resource_type::TOPIC, &*topic.name);
            self.add(alter_settings::difference(resource, &topic.settings, &settings), &[index]);
        }
    }

    /// The settings of the source that a copy gets.
    fn taken(&self, topic: &str, settings: &Settings) -> Vec<(String, Option<String>)> {
        let is_guarded = schemas_topic::is_guarded(self.image, self.policy.settings, topic);
        let is_own = |name: &str| match name {
            IN_SYNC_MIN_SETTING | "unclean.leader.election.enable" => true,
            "cleanup.policy" => is_guarded,
            _ => is_mirror_setting(name),
        };
        let taken = settings.iter().filter(|(name, _)| !is_own(name));
        taken.map(|(name, value)| (name.clone(), Some(value.clone()))).collect()
    }

    /// New partitions and settings are decided apart, so that a refusal of one does not stop the other.
    fn update_topics(&mut self) {
        let Self { image, policy, .. } = *self;
        let is_copying = |topic: &&Arc<Topic>| {
            TopicMirror::state_of(&topic.settings) == Some(Copying)
                && stored_mirror(image, &topic.settings[TopicMirror::NAME])
                    .is_some_and(|it| it.state() != Paused)
        };
        let (mut altered, mut alterations, mut grown, mut growths) =
            (vec![], vec![], vec![], vec![]);
        for (index, change) in self.changes.iter().enumerate() {
            let MirrorChange::Update { topic, partitions, settings } = change else { continue };
            let Some(topic) = image.topic(*topic).filter(is_copying) else { continue };
            let mark = schemas_mark(&topic.name, settings);
            self.add(Vec::from_iter(mark), &[index]);
            let set =
                |(name, value)| SettingChange { name, operation: Some(Operation::Set), value };
            altered.push(index);
            alterations.push(Alteration {
                resource_type: resource_type::TOPIC,
                resource: topic.name.to_string(),
                changes: self.taken(&topic.name, settings).into_iter().map(set).collect(),
                replaces: false,
                author: None,
            });
            let present = topic.partitions.len() as i32;
            if *partitions > present {
                let count = present.saturating_add(PARTITIONS_MAX).min(*partitions);
                grown.push(index);
                growths.push(NewPartitions {
                    topic: topic.name.to_string(),
                    count,
                    assignments: None,
                });
            }
        }
        if altered.is_empty() {
            return;
        }
        let growths = (GrowthOrigin::Mirror, &growths[..]);
        let growth = create_partitions::decide(
            image,
            policy,
            self.prng,
            growths,
            false,
            Allowance::UNLIMITED,
        );
        let alteration = alter_settings::decide(image, policy, &alterations, false);
        for (Decision { records, answer }, indexes) in [(alteration, altered), (growth, grown)] {
            match answer {
                Answer::Altered(results) => self.note_failures(&results, &indexes),
                Answer::PartitionsCreated(results) => self.note_failures(&results, &indexes),
                other => unreachable!("an update was answered by {other:?}"),
            }
            self.add(records, &indexes);
        }
    }

    fn create_acls(&mut self) {
        let (image, security) = (self.image, &self.policy.settings.security);
        let problem = |acl: &Acl| match acl.resource {
            _ if security.authorizer.is_none() => {
                Some("this cluster has no authorizer: set authorizer.class.name on all nodes")
            }
            AclResource::Topic | AclResource::Group => {
                check_new_acl(image, acl).err().map(|it| it.message)
            }
            _ => Some("only the ACLs of topics and groups are copied"),
        };
        let mut seen = BTreeSet::new();
        for (index, change) in self.changes.iter().enumerate() {
            let MirrorChange::Acls { mirror, acls } = change else { continue };
            let stored = stored_mirror(image, mirror);
            let Some(stored) = stored.filter(|it| it.copies_acls() && it.state() != Paused) else {
                continue;
            };
            // Without one of the denials, the grants would allow more than they do at the source.
            let denies = |acl: &&Acl| acl.effect == AclEffect::Deny;
            let lost_denial = acls.iter().filter(denies).find_map(problem);
            let safe = acls.iter().filter(|it| lost_denial.is_none() || denies(it));
            let missing = safe.filter(|it| {
                problem(it).is_none()
                    && image.carried.acls().id_of(it).is_none()
                    && seen.insert(*it)
            });
            let (prefix, mut batch) = (id_prefix(mirror, stored.cluster_id()), Batch::new());
            let result = Vec::from_iter(missing).into_iter().try_for_each(|acl| {
                security::store_acl(
                    &mut batch,
                    Uuid::from_halves(prefix, self.prng.next_u64()),
                    acl,
                )
            });
            match result {
                Ok(()) => self.add(batch.records, &[index]),
                Err(refusal) => self.refusals.push((index, refusal.message.to_owned())),
            }
            let reason =
                lost_denial.map(|it| format!("a DENY cannot be copied, and so no ALLOW is: {it}"));
            let reason = reason.or_else(|| acls.iter().find_map(problem).map(str::to_owned));
            self.refusals.extend(reason.map(|it| (index, it)));
        }
    }

    fn revoke_acls(&mut self) {
        let (image, mut removed) = (self.image, BTreeSet::new());
        let Some(settings) = image.settings(resource_type::BROKER, "") else { return };
        let mut mirrors = None;
        for (index, change) in self.changes.iter().enumerate() {
            let MirrorChange::RevokedAcls { mirror, acls } = change else { continue };
            let mirror =
                mirrors.get_or_insert_with(|| MirrorSettings::read_all(settings)).get(mirror);
            let Some(mirror) = mirror.filter(|it| it.copies_acls && it.state != Paused) else {
                continue;
            };
            let (following, mut batch) = (FollowingAcls::of(image, mirror), Batch::new());
            let stored = acls.iter().filter_map(|it| Some((image.carried.acls().id_of(it)?, it)));
            let mut due = stored.filter(|(id, acl)| following.has(*id, acl) && removed.insert(*id));
            match due.try_for_each(|(id, _)| security::remove_acl(&mut batch, id)) {
                Ok(()) => self.add(batch.records, &[index]),
                Err(refusal) => self.refusals.push((index, refusal.message.to_owned())),
            }
        }
    }

    /// Whether a creation is due. An existing topic of this name may then be deleted.
    fn admits(
        &self,
        mirror: &str,
        topic: &str,
        replaces: Option<Uuid>,
    ) -> Result<bool, &'static str> {
        let state = stored_mirror(self.image, mirror).map_or(Paused, |it| it.state());
        if !can_be_mirrored(topic) {
            return Err("an internal topic cannot be mirrored");
        }
        let Some(existing) = self.image.topic_named(topic) else {
            return Ok(state == Copying || state == Switched && replaces.is_some());
        };
        let copy = TopicMirror::read(&existing.settings).filter(|it| *it.name == *mirror);
        let copy = copy.ok_or("a topic of this name exists here, and a mirror never adopts one")?;
        let is_due = state != Paused
            && replaces == Some(existing.id)
            && copy.wants_recopy
            && !matches!(copy.state, Switching | Switched);
        if is_due && !self.policy.settings.topic_creation.deletion {
            return Err(NO_DELETION);
        }
        Ok(is_due)
    }

    fn new_topic(&self, name: &str, partitions: i32, settings: &Settings) -> NewTopic {
        let mut topic = match name {
            SCHEMAS_TOPIC => {
                let replicas = Striping::new(self.image).brokers().clamp(1, INTERNAL_REPLICAS);
                schemas_topic::new_topic(replicas as i16)
            }
            _ => NewTopic { name: name.to_owned(), replication_factor: -1, ..NewTopic::default() },
        };
        // A count of -1 would stand for the default.
        topic.partitions = partitions.clamp(0, PARTITIONS_MAX);
        topic.settings.extend(self.taken(name, settings));
        topic
    }

    /// Raises the replicas and `min.insync.replicas` of a new copy to those of the source, as far as
    /// the brokers allow. It never lowers those that a new topic gets here.
    fn match_source(
        &self,
        topic: &mut NewTopic,
        defaults: &ReplicaDefaults<'_>,
        (replicas, settings): (i16, &Settings),
    ) {
        let (mut factor, mut own) = (topic.replication_factor, Settings::new());
        own.extend(topic.settings.drain(..).filter_map(|(name, value)| Some((name, value?))));
        if factor == -1 {
            factor = defaults.factor(&topic.name);
            defaults.add_settings(&topic.name, &mut own);
        }
        let brokers = i16::try_from(Striping::new(self.image).brokers()).unwrap_or(i16::MAX);
        let possible = replicas.min(brokers);
        topic.replication_factor = factor.max(possible);
        let in_sync = |all: &Settings| all.get(IN_SYNC_MIN_SETTING)?.trim().parse::<i64>().ok();
        let wanted = in_sync(settings).unwrap_or(1).min(possible.into());
        let inherited = i64::from(self.policy.settings.topic_defaults.in_sync_replicas_min);
        if wanted > in_sync(&own).unwrap_or(inherited) {
            own.insert(IN_SYNC_MIN_SETTING.to_owned(), wanted.to_string());
        }
        topic.settings.extend(own.into_iter().map(|(name, value)| (name, Some(value))));
    }

    fn create_topics(&mut self) {
        let image = self.image;
        let defaults = ReplicaDefaults::of(image, self.policy.settings);
        let (mut indexes, mut topics) = (Vec::new(), Vec::new());
        for (index, change) in self.changes.iter().enumerate() {
            let MirrorChange::Create {
                mirror,
                topic,
                partitions,
                replicas,
                settings,
                replaces,
                ..
            } = change
            else {
                continue;
            };
            let admitted = self.admits(mirror, topic, *replaces);
            self.refusals.extend(admitted.err().map(|it| (index, it.to_owned())));
            if admitted == Ok(true) {
                indexes.push(index);
                let mut new = self.new_topic(topic, *partitions, settings);
                self.match_source(&mut new, &defaults, (*replicas, settings));
                topics.push(new);
            }
        }
        if topics.is_empty() {
            return;
        }
        let removal =
            |name: &str| Some(MetadataRecord::TopicRemoval { id: image.topic_named(name)?.id });
        let at = LogIndex { index: image.at.index + 1, ..image.at };
        let records = topics.iter().filter_map(|it| removal(&it.name)).collect();
        let cleared = image.apply(&JournalEntry { at, records }).expect("a removal always applies");
        let decision = create_topics::decide(
            &cleared,
            self.policy,
            self.prng,
            &topics,
            false,
            Allowance::UNLIMITED,
        );
        let Answer::Created(results) = decision.answer else {
            unreachable!("it has created topics")
        };
        // A topic is deleted only if its successor is created.
        let mut records =
            Vec::from_iter(results.iter().flatten().filter_map(|it| removal(&it.name)));
        records.extend(decision.records);
        let created = results.iter().zip(&indexes).filter(|it| it.0.is_ok());
        records.extend(created.flat_map(|(_, index)| new_marks(&self.changes[*index])));
        self.note_failures(&results, &indexes);
        self.add(records, &indexes);
    }
}
