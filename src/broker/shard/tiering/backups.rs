//! Gathers the metadata and the committed offsets that a shard backs up.

use super::{Recipient, TieringHost};
use crate::config::{asks_for_tiering, broker_setting};
use crate::coordinator::group::Groups;
use crate::metadata::{
    FEATURES, Image, JournalEntry, LogIndex, MetadataRecord, Topic, resource_type,
};
use crate::tier::{BackedUpOffsets, BackupRound, BucketResult, ClusterBackup};
use crate::trace::Event;
use crate::types::ProducerId;

/// The next producer id is rounded up by one to two such steps. It then exceeds the ids that are
/// handed out after the backup, and rarely causes a new one.
const PRODUCER_ID_STEP: i64 = 1 << 30;

impl TieringHost<'_> {
    pub(super) fn run_backup(&mut self) {
        let deadline = self.tiering.backup.as_ref().and_then(|it| it.deadline());
        if deadline.is_none_or(|due| due > self.now.instant) {
            return;
        }
        let round = self.backup_round();
        let writer = self.tiering.backup.as_mut().expect("it is due");
        if let Some(op) = writer.begin(round, self.now, self.settings.interval) {
            self.ask_bucket(Recipient::Backup, op);
        }
    }

    pub(super) fn backup_answered(&mut self, result: BucketResult) {
        let writer = self.tiering.backup.as_mut().expect("it has asked");
        match writer.completed(result, self.now.timestamp) {
            Ok(next) => next.into_iter().for_each(|op| self.ask_bucket(Recipient::Backup, op)),
            Err(problem) => self.effects.log(Event::BucketProblem(problem)),
        }
    }

    fn backup_round(&mut self) -> BackupRound {
        let (image, store) = (&self.parts.image, &self.parts.store);
        // An empty cluster that was formatted with a lost one's id must not bury its backups.
        let has_tiered = image.topics().any(|topic| asks_for_tiering(&topic.settings));
        if !has_tiered || !self.parts.is_running() || !store.has_session(self.now.instant) {
            return BackupRound::default();
        }
        let metadata = self.acts_for_cluster().then(|| {
            let cached = &mut self.tiering.encoded_metadata;
            cached.take_if(|(at, _)| *at != image.at);
            cached.get_or_insert_with(|| (image.at, backup_of(image).encode())).1.clone()
        });
        let offsets = self.coordinators.loaded().map(|(id, groups)| (id, offsets_of(groups)));
        BackupRound { metadata, offsets: offsets.collect() }
    }
}

fn offsets_of(groups: &Groups) -> Vec<u8> {
    BackedUpOffsets::encode_all(groups.report(usize::MAX).into_iter().flat_map(|report| {
        report.committed.into_iter().map(move |(topic, offsets)| BackedUpOffsets {
            group: report.id.to_string(),
            topic,
            offsets,
        })
    }))
}

fn backup_of(image: &Image) -> ClusterBackup {
    let mut records = image.records();
    records.retain(is_backed_up);
    let steps = image.next_producer_id.get() / PRODUCER_ID_STEP + 2;
    let next = ProducerId::new(steps.saturating_mul(PRODUCER_ID_STEP));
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
