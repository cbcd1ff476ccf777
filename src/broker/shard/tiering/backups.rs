//! Gathers the metadata, the committed offsets and the schemas that a shard backs up.

use super::schema_copy::{SCHEMAS_BACKUP_DISK, SchemaCopy, SchemaPieceRead, SchemaTenure};
use super::{Recipient, TieringHost};
use crate::config::{WITHHELD_SECRET, asks_for_tiering, broker_setting, is_mirror_setting};
use crate::coordinator::group::Groups;
use crate::io::{DiskQueue, DiskResult};
use crate::metadata::{
    BUCKET_DELETED, FEATURES, FOUNDED_WITH_DISK_QUORUMS, IN_SYNC_MIN_SETTING, Image, JournalEntry,
    LogIndex, MetadataRecord, SCHEMAS_TOPIC, Topic, resource_type,
};
use crate::partition::Partition;
use crate::partitions::{Answer, Ask, Topics};
use crate::store::Owner;
use crate::tier::{
    BackedUpOffsets, BackupRound, BucketResult, ClusterBackup, RestoreFence, SchemaBackupStep,
    SchemaBackupWriter, SchemaLeadership, SchemaLogFacts,
};
use crate::trace::Event;
use crate::types::{ShardId, TopicPartition, Uuid};

impl TieringHost<'_> {
    pub(super) fn run_backup(&mut self) {
        let deadline = self.tiering.backup.as_ref().and_then(|it| it.deadline());
        if deadline.is_none_or(|due| due > self.now.instant) {
            return;
        }
        let round = self.backup_round();
        self.tiering.backup_clock.round_begun(&round, self.now.instant);
        self.begin_schemas();
        self.note_backup_begun(round.metadata.is_some() && self.is_owner());
        if !self.is_owner() {
            let writer = self.tiering.backup.as_mut().expect("it is due");
            writer.begin(BackupRound::default(), self.now, self.settings.interval);
            return;
        }
        let writer = self.tiering.backup.as_mut().expect("it is due");
        match writer.begin(round, self.now, self.settings.interval) {
            Some(op) => self.ask_bucket(Recipient::Backup, op),
            None => self.note_backup_completed(),
        }
    }

    pub(super) fn backup_answered(&mut self, result: BucketResult) {
        let writer = self.tiering.backup.as_mut().expect("it has asked");
        let image = &self.view.image;
        let unknown = |bytes: &[u8]| unknown_topics(bytes, image);
        match writer.completed(
            result,
            self.now.timestamp,
            image.producer_id_before_jumps(),
            unknown,
        ) {
            Ok(Some(op)) => self.ask_bucket(Recipient::Backup, op),
            Ok(None) => self.note_backup_completed(),
            Err(problem) => self.effects.log(Event::BucketProblem(problem)),
        }
    }

    fn backup_round(&mut self) -> BackupRound {
        let (image, store) = (&self.view.image, self.service.store());
        if !self.view.is_running()
            || !store.has_session(self.now.instant)
            || self.tiering.doubts_prefix()
            || self.is_read_only()
        {
            return BackupRound::default();
        }
        let has_heartbeat = self.acts_for_cluster();
        self.tiering.has_backups |= self.tiering.ownership.has_claimed()
            || image.topics().any(|topic| asks_for_tiering(&topic.settings));
        // Neither an empty cluster with a lost one's id nor an old disk may bury newer backups.
        let trust = &self.tiering.trust;
        if !self.tiering.has_backups || trust.is_starting() || trust.is_behind() {
            return BackupRound { has_heartbeat, ..BackupRound::default() };
        }
        let metadata = has_heartbeat.then(|| {
            let cached = &mut self.tiering.encoded_metadata;
            let encode = || (image.at, backup_of(image, &self.view.topics).encode());
            cached.take_if(|(at, _)| *at != image.at);
            cached.get_or_insert_with(encode).1.clone()
        });
        let loaded = self.coordinators.loaded();
        let offsets = loaded.map(|(id, it)| (id, BackedUpOffsets::encode_all(offsets_of(it))));
        let has_registry = self.view.shard == ShardId::FIRST
            && self.view.settings.operation.registry_address.is_some();
        BackupRound { has_heartbeat, metadata, has_registry, offsets: offsets.collect() }
    }

    /// `None` unless this shard leads `_schemas`, and has to back it up.
    fn led_schemas(&self) -> Option<(SchemaTenure, &Partition)> {
        let topic = self.view.image.topic_named(SCHEMAS_TOPIC)?;
        let (id, _) = topic.states().next()?;
        let partition = self.service.partition(self.service.store().slot(id)?);
        let (incarnation, epoch) = (self.tiering.ownership.incarnation(), partition.leader_epoch);
        let leadership = SchemaLeadership { topic: topic.id, incarnation, epoch };
        let is_wanted = self.tiering.has_backups && !asks_for_tiering(&topic.settings);
        (is_wanted && partition.is_leader())
            .then_some(((leadership, partition.generation), partition))
    }

    fn may_back_up_schemas(&self, tenure: SchemaTenure) -> bool {
        let trust = &self.tiering.trust;
        self.led_schemas().is_some_and(|(led, it)| led == tenure && !it.replica.is_catching_up())
            && self.is_current()
            && self.may_change_bucket()
            && !(trust.is_behind() || self.tiering.doubts_prefix())
    }

    fn begin_schemas(&mut self) {
        let led = self.led_schemas().map(|(tenure, partition)| {
            let facts = SchemaLogFacts {
                now: self.now.timestamp,
                next_producer_id: self.view.image.producer_id_before_jumps(),
                start: partition.log_start(),
                first_dirty: partition.first_dirty_offset,
                last_stable: partition.last_stable().offset,
                end: partition.end().offset,
            };
            (tenure, facts)
        });
        self.tiering.backup_clock.schemas_begun(led.is_some(), self.now.instant);
        if self.tiering.schema_copy.as_ref().is_some_and(|it| it.is_running) {
            return;
        }
        self.tiering.schema_copy.take_if(|it| led.is_none_or(|(tenure, _)| tenure != it.tenure));
        let Some((tenure, facts)) = led.filter(|it| self.may_back_up_schemas(it.0)) else { return };
        let keys = self.keys();
        let copy = self.tiering.schema_copy.get_or_insert_with(|| {
            let writer = SchemaBackupWriter::new(keys, tenure.0, self.prng.fork());
            let read = SchemaPieceRead::default();
            Box::new(SchemaCopy { tenure, writer, is_running: false, read })
        });
        let step = copy.writer.begin(facts);
        self.take_schema_step(step);
    }

    fn schema_copy(&mut self) -> &mut SchemaCopy {
        self.tiering.schema_copy.as_mut().expect("a round has begun")
    }

    fn take_schema_step(&mut self, step: SchemaBackupStep) {
        let copy = self.schema_copy();
        (copy.is_running, copy.read) = Default::default();
        let (tenure, notice) = (copy.tenure, copy.writer.take_notice());
        notice.into_iter().for_each(|it| self.effects.log(Event::BucketProblem(it)));
        match step {
            _ if !self.may_back_up_schemas(tenure) => {}
            SchemaBackupStep::Ask(op) => {
                self.schema_copy().is_running = true;
                self.ask_bucket(Recipient::Schemas, op);
            }
            SchemaBackupStep::Read { offset, bytes_max } => {
                self.schema_copy().is_running = true;
                let id = TopicPartition { topic: tenure.0.topic, ..TopicPartition::default() };
                let read = Ask::own_read(offset, bytes_max, true, true);
                self.ask_log(Recipient::Schemas, |partitions, to| partitions.serve(id, read, to));
            }
            SchemaBackupStep::Done => self.tiering.backup_clock.schemas_completed(self.now.instant),
            SchemaBackupStep::Failed(cause) => {
                let problem = format!("cannot back up {SCHEMAS_TOPIC}: {cause}");
                self.effects.log(Event::BucketProblem(problem));
            }
        }
    }

    pub(super) fn schema_bucket_answered(&mut self, result: BucketResult) {
        let step = self.schema_copy().writer.completed(result);
        self.take_schema_step(step);
    }

    pub(super) fn schema_log_answered(&mut self, answer: Answer) {
        let Answer::Read(Ok(read)) = answer else {
            let cause = format!("its log cannot be read: {answer:?}");
            return self.take_schema_step(SchemaBackupStep::Failed(cause));
        };
        self.schema_copy().read = SchemaPieceRead::of(read);
        self.gather_schemas();
    }

    pub(in crate::shard) fn schema_file_read(&mut self, result: DiskResult) {
        match self.schema_copy().read.file_read(result) {
            Ok(()) => self.gather_schemas(),
            Err(cause) => self.take_schema_step(SchemaBackupStep::Failed(cause)),
        }
    }

    fn gather_schemas(&mut self) {
        let SchemaCopy { writer, read, .. } = self.schema_copy();
        if let Some(op) = read.advance() {
            let owner = Owner::Outside(SCHEMAS_BACKUP_DISK).encode();
            return DiskQueue::new(owner, &mut self.effects.disk_requests).push(0, op);
        }
        let step = writer.log_read(&read.bytes, &read.aborted);
        self.take_schema_step(step);
    }
}

/// Whether the cluster has a topic, or remembers its deletion.
pub(super) fn has_or_had(image: &Image, topic: Uuid) -> bool {
    image.topic(topic).is_some()
        || image.removed.contains(&topic)
        || image.bucket_deletion(topic).is_some()
}

/// The tiered topics of a backup that `image` neither has nor has deleted; `None` if the backup is
/// damaged.
fn unknown_topics(backup: &[u8], image: &Image) -> Option<Vec<Uuid>> {
    let entry = JournalEntry::decode(&ClusterBackup::decode(backup).ok()?.entry)?;
    let earlier = Image::new(image.cluster_id).apply(&entry).ok()?;
    // Only a restore or a recovery reaches the backup's id, and then an operator chose the metadata.
    if image.producer_id_before_jumps() >= earlier.next_producer_id {
        return Some(Vec::new());
    }
    let tiered = earlier.topics().filter(|it| asks_for_tiering(&it.settings)).map(|it| it.id);
    Some(tiered.filter(|id| !has_or_had(image, *id)).collect())
}

pub(super) fn offsets_of(groups: &Groups) -> impl Iterator<Item = BackedUpOffsets> {
    groups.report(usize::MAX).into_iter().flat_map(|report| {
        report.committed.into_iter().map(move |(topic, offsets)| BackedUpOffsets {
            group: report.id.to_string(),
            topic,
            offsets,
        })
    })
}

/// A tiered topic's retention as settings of its own. It may come from the brokers' files, which are
/// lost with them.
fn retention_of(topic: &Topic, topics: &Topics) -> Option<[MetadataRecord; 2]> {
    let entry = topics.by_id(topic.id).filter(|_| asks_for_tiering(&topic.settings))?;
    let cleanup = entry.settings.cleanup;
    let limits = [
        ("retention.ms", cleanup.retention.map(|age| age.as_millis().min(i64::MAX as u128))),
        ("retention.bytes", cleanup.retention_bytes.map(u128::from)),
    ];
    Some(limits.map(|(name, limit)| MetadataRecord::Setting {
        resource_type: resource_type::TOPIC,
        resource: topic.name.to_string(),
        name: name.to_owned(),
        value: Some(limit.filter(|_| cleanup.delete).map_or("-1".to_owned(), |it| it.to_string())),
    }))
}

/// A replicated topic's `min.insync.replicas` as a setting of its own, if it comes from the brokers'
/// files. Only a cluster without eligible leader replicas takes it from there.
fn in_sync_min_of(topic: &Topic, image: &Image, topics: &Topics) -> Option<MetadataRecord> {
    let least = topics.by_id(topic.id)?.settings.in_sync_replicas_min;
    let mut stored = image.settings(resource_type::BROKER, "").into_iter().chain([&topic.settings]);
    let is_lost = least > 1
        && topic.partitions.first()?.replicas.len() > 1
        && !stored.any(|settings| settings.contains_key(IN_SYNC_MIN_SETTING));
    is_lost.then(|| {
        let value = least.to_string();
        MetadataRecord::setting(
            resource_type::TOPIC,
            &topic.name,
            IN_SYNC_MIN_SETTING,
            Some(&value),
        )
    })
}

fn backup_of(image: &Image, topics: &Topics) -> ClusterBackup {
    let mut records = image.records();
    records.retain(is_backed_up);
    records.extend(withheld_secrets(image));
    records.extend(image.topics().filter_map(|topic| in_sync_min_of(topic, image, topics)));
    records.extend(image.topics().filter_map(|topic| retention_of(topic, topics)).flatten());
    let RestoreFence(next) = RestoreFence::beyond(image.next_producer_id);
    records.push(MetadataRecord::ProducerIds { next });
    let shape = |topic: &Topic| {
        let first = topic.partitions.first();
        let replicas =
            first.map_or(0, |it| it.replicas.len().saturating_sub(it.removing_replicas.len()));
        let replicas = replicas.max(image.former_replicas(topic.id).unwrap_or(0));
        (topic.partitions.len() as u32, replicas as u32)
    };
    ClusterBackup {
        cluster_id: image.cluster_id.to_string(),
        entry: JournalEntry { at: LogIndex { term: 1, index: 1 }, records }.encode(),
        shapes: image.topics().map(|topic| shape(topic)).collect(),
    }
}

/// A placeholder for each secret of a mirror.
fn withheld_secrets(image: &Image) -> impl Iterator<Item = MetadataRecord> {
    let names = image.settings(resource_type::BROKER, "").into_iter().flat_map(|it| it.keys());
    names
        .filter(|name| {
            is_mirror_setting(name) && broker_setting(name).is_some_and(|it| it.is_sensitive())
        })
        .map(|name| MetadataRecord::setting(resource_type::BROKER, "", name, Some(WITHHELD_SECRET)))
}

/// Leaves out secrets, and everything about single nodes.
fn is_backed_up(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::Topic { .. } | MetadataRecord::Quota { .. } => true,
        MetadataRecord::Feature { name, .. } => FEATURES.iter().any(|it| it.name == name),
        MetadataRecord::Carried(carried) => carried.kind_name() == "acl",
        MetadataRecord::Setting {
            resource_type: resource_type::BROKER, resource, name, ..
        } => resource.is_empty() && broker_setting(name).is_some_and(|it| !it.is_sensitive()),
        // The restored cluster has to remove the folders that still wait, and keeps its defaults.
        MetadataRecord::Setting { resource_type: resource_type::BUCKET, name, .. } => {
            name.starts_with(BUCKET_DELETED) || name == FOUNDED_WITH_DISK_QUORUMS
        }
        MetadataRecord::Setting { resource_type: kind, .. } => {
            [resource_type::TOPIC, resource_type::GROUP, resource_type::CLIENT_METRICS]
                .contains(kind)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{BrokerSettings, Durability, Machine, Sources};
    use crate::metadata::{
        PartitionState, complete_defaults, with_former_defaults, with_new_defaults,
    };
    use crate::types::{NodeId, PartitionIndex};

    #[test]
    fn a_backup_has_the_replicas_that_topics_should_have_and_the_minimum_of_the_file() {
        let (mut records, ids) = (Vec::new(), [1, 2].map(|half| Uuid::from_halves(half, half)));
        let nodes = |count| Vec::from_iter((0..count).map(NodeId::new));
        for (id, name, replicas, removing) in [(ids[0], "moving", 4, 1), (ids[1], "restored", 1, 0)]
        {
            let (replicas, removing_replicas) = (nodes(replicas), nodes(removing));
            let state = PartitionState { replicas, removing_replicas, ..PartitionState::default() };
            let partition = PartitionIndex::new(0);
            records.push(MetadataRecord::Topic { id, name: name.to_owned() });
            records.push(MetadataRecord::Partition { topic: id, partition, state });
        }
        records.push(MetadataRecord::former_replicas(ids[1], Some(3)));
        let (empty, at) = (Image::new(Uuid::ZERO), LogIndex { term: 1, index: 1 });
        let image = empty.apply(&JournalEntry { at, records }).unwrap();
        let machine = Machine { memory_bytes: 1 << 30, cores: 2 };
        let overrides = &["min.insync.replicas=2"];
        let sources = Sources { file: None, overrides, machine, strict: true };
        let mut topics = Topics::default();
        topics.update(&image, &ids, &BrokerSettings::resolve(&sources).unwrap().settings.into());

        let backup = backup_of(&image, &topics);
        assert_eq!(backup.shapes, [(1, 3), (1, 3)]);
        let restored = empty.apply(&JournalEntry::decode(&backup.entry).unwrap()).unwrap();
        assert_eq!(restored.topic_named("moving").unwrap().settings[IN_SYNC_MIN_SETTING], "2");
    }

    #[test]
    fn a_restored_cluster_keeps_its_default_durability() {
        let machine = Machine { memory_bytes: 1 << 30, cores: 2 };
        let sources = Sources { file: None, overrides: &[], machine, strict: true };
        let settings = BrokerSettings::resolve(&sources).unwrap().settings;
        let empty = Image::new(Uuid::ZERO);
        for (lost, durability) in [
            (empty.clone(), Durability::Disk),
            (with_new_defaults(empty.clone()), Durability::Quorum),
        ] {
            let backup = backup_of(&lost, &Topics::default());
            let restored = empty.apply(&JournalEntry::decode(&backup.entry).unwrap()).unwrap();
            let founded = with_new_defaults(with_former_defaults(restored));
            assert_eq!(
                complete_defaults(&founded, &settings).topic_defaults.durability,
                durability
            );
        }
    }
}
