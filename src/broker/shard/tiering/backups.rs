//! Gathers the metadata and the committed offsets that a shard backs up.

use super::{Recipient, TieringHost};
use crate::config::{asks_for_tiering, broker_setting};
use crate::coordinator::group::Groups;
use crate::metadata::{
    FEATURES, Image, JournalEntry, LogIndex, MetadataRecord, Topic, resource_type,
};
use crate::partitions::Topics;
use crate::tier::{BackedUpOffsets, BackupRound, BucketResult, ClusterBackup, RestoreFence};
use crate::trace::Event;
use crate::types::Uuid;

impl TieringHost<'_> {
    pub(super) fn run_backup(&mut self) {
        let deadline = self.tiering.backup.as_ref().and_then(|it| it.deadline());
        if deadline.is_none_or(|due| due > self.now.instant) {
            return;
        }
        let round = self.backup_round();
        self.tiering.backup_clock.round_begun(&round, self.now.instant);
        if !self.is_owner() {
            let writer = self.tiering.backup.as_mut().expect("it is due");
            writer.begin(BackupRound::default(), self.now, self.settings.interval);
            return;
        }
        let writer = self.tiering.backup.as_mut().expect("it is due");
        match writer.begin(round, self.now, self.settings.interval) {
            Some(op) => self.ask_bucket(Recipient::Backup, op),
            None => self.tiering.backup_clock.round_completed(self.now.instant),
        }
    }

    pub(super) fn backup_answered(&mut self, result: BucketResult) {
        let writer = self.tiering.backup.as_mut().expect("it has asked");
        let image = &self.view.image;
        let unknown = |bytes: &[u8]| unknown_topics(bytes, image);
        match writer.completed(result, self.now.timestamp, image.next_producer_id, unknown) {
            Ok(Some(op)) => self.ask_bucket(Recipient::Backup, op),
            Ok(None) => self.tiering.backup_clock.round_completed(self.now.instant),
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
        self.tiering.has_backups |= image.topics().any(|topic| asks_for_tiering(&topic.settings));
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
        BackupRound { has_heartbeat, metadata, offsets: offsets.collect() }
    }
}

/// The tiered topics of a backup that `image` neither has nor has deleted; `None` if the backup is
/// damaged.
fn unknown_topics(backup: &[u8], image: &Image) -> Option<Vec<Uuid>> {
    let entry = JournalEntry::decode(&ClusterBackup::decode(backup).ok()?.entry)?;
    let earlier = Image::new(image.cluster_id).apply(&entry).ok()?;
    // Only a restore or a recovery reaches the backup's id, and then an operator chose the metadata.
    if image.next_producer_id >= earlier.next_producer_id {
        return Some(Vec::new());
    }
    let tiered = earlier.topics().filter(|it| asks_for_tiering(&it.settings)).map(|it| it.id);
    Some(tiered.filter(|id| image.topic(*id).is_none() && !image.removed.contains(id)).collect())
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

fn backup_of(image: &Image, topics: &Topics) -> ClusterBackup {
    let mut records = image.records();
    records.retain(is_backed_up);
    records.extend(image.topics().filter_map(|topic| retention_of(topic, topics)).flatten());
    let RestoreFence(next) = RestoreFence::beyond(image.next_producer_id);
    records.push(MetadataRecord::ProducerIds { next });
    let shape = |topic: &Topic| {
        let replicas = topic.partitions.first().map_or(0, |state| state.replicas.len());
        (topic.partitions.len() as u32, replicas as u32)
    };
    ClusterBackup {
        cluster_id: image.cluster_id.to_string(),
        entry: JournalEntry { at: LogIndex { term: 1, index: 1 }, records }.encode(),
        shapes: image.topics().map(|topic| shape(topic)).collect(),
    }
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
        MetadataRecord::Setting { resource_type: kind, .. } => {
            [resource_type::TOPIC, resource_type::GROUP, resource_type::CLIENT_METRICS]
                .contains(kind)
        }
        _ => false,
    }
}
