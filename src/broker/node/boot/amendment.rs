//! Resets the partitions whose data the operator has given up: partitions on a replaced disk and
//! partitions with a `set-aside` file. Each restarts as an empty replica with the next replica
//! generation.
//!
//! No write-ahead log is open yet, so a metadata snapshot makes the change durable. The operator's
//! marker files are removed only after that snapshot, so a crash before their removal just repeats
//! the change.

use std::sync::Arc;

use super::Boot;
use crate::log::Finding;
use crate::membership::GivenUp;
use crate::metadata::{
    DirectoryState, Image, JournalEntry, LogIndex, MetadataRecord, PartitionState, RESTORED_EPOCH,
};
use crate::prng::Prng;
use crate::store::{MissingRecords, Sources};
use crate::trace::Event;
use crate::types::{BrokerEpoch, LeaderEpoch, Offset, TopicPartition, Uuid};

/// Builds the record that resets a replica to empty in `log_directory`.
fn begun_anew(image: &Image, id: TopicPartition, log_directory: Uuid) -> MetadataRecord {
    let before = image.partition(id).expect("the image named it");
    // On a standalone broker, raise the leader epoch, so that clients notice that their offsets are
    // no longer valid.
    let raise = i32::from(!image.is_member);
    let state = PartitionState {
        log_directory,
        next_log_directory: None,
        replica_generation: before.replica_generation + 1,
        leader_epoch: LeaderEpoch::new(before.leader_epoch.get() + raise),
        ..before.clone()
    };
    MetadataRecord::Partition { topic: id.topic, partition: id.partition, state }
}

impl Boot {
    /// Updates the metadata image so that partitions whose data the operator has given up restart
    /// empty. Startup then continues with moving stray files aside.
    pub(super) fn amend_image(&mut self, prng: &mut Prng, image: Arc<Image>, sources: Sources) {
        let (mut records, mut epoch) = (Vec::new(), BrokerEpoch::new(-1));
        for (partition, _) in self.survey.findings.iter().filter(|it| it.1 == Finding::GivenUp) {
            let state = image.partition(partition.id).expect("the image named it");
            records.push(begun_anew(&image, partition.id, state.log_directory));
            // Register as restored from a backup. Otherwise the controller could elect the emptied
            // replica as the last ISR member, and its followers would delete their records.
            if state.replicas.len() > 1 {
                epoch = RESTORED_EPOCH;
            }
        }
        let replacements = self.others.replacements();
        for (old, new) in &replacements {
            let before = records.len();
            let states = image.topics().flat_map(|topic| topic.states());
            let lost = states.filter(|(_, state)| state.log_directory == *old);
            records.extend(lost.map(|(id, _)| begun_anew(&image, id, new.id)));
            let (directory, partitions) = (new.path.clone(), records.len() - before);
            self.log(Event::DirectoryReplaced { directory, partitions });
        }
        if records.is_empty() && replacements.is_empty() {
            return self.clear_strays(prng, image, sources);
        }
        let replicas = records.iter().filter_map(|record| match record {
            &MetadataRecord::Partition { topic, partition, .. } => {
                Some(TopicPartition { topic, partition })
            }
            _ => None,
        });
        let own = image.brokers.get(&self.node);
        self.given_up = own.map(|it| GivenUp { replicas: replicas.collect(), epoch: it.epoch });
        records.extend(self.cuts_of(&image, &records));
        records.extend(self.amended_broker(prng, &image, &replacements, epoch));
        if !replacements.is_empty() {
            // The other directories are whole. The controller learns the rest from `given_up`.
            self.missing = self.missing.max(MissingRecords::Offline);
        }
        let image = self.apply_before_recovery(&image, records);
        self.amended = Some((Arc::clone(&image), sources));
        self.begin_journal(image);
    }

    /// The records that move groups back to offset 0 in the partitions that `resets` empty. In a
    /// cluster, the controller decides that.
    fn cuts_of(&self, image: &Image, resets: &[MetadataRecord]) -> Vec<MetadataRecord> {
        let cut = |reset: &MetadataRecord| {
            let MetadataRecord::Partition { topic, partition, state } = reset else { return None };
            let id = TopicPartition { topic: *topic, partition: *partition };
            image.log_cut_record(id, state.leader_epoch, Offset::ZERO, self.replayed_at)
        };
        resets.iter().filter(|_| !image.is_member).filter_map(cut).collect()
    }

    /// Applies `records` to the metadata image. No write-ahead log is open yet, so the change
    /// becomes durable only with the next snapshot.
    fn apply_before_recovery(&self, image: &Image, records: Vec<MetadataRecord>) -> Arc<Image> {
        let at = LogIndex { term: self.term, index: image.at.index + 1 };
        let image = image.apply(&JournalEntry { at, records });
        Arc::new(image.expect("the records change what the image has"))
    }

    fn amended_broker(
        &self,
        prng: &mut Prng,
        image: &Image,
        replacements: &[(Uuid, DirectoryState)],
        epoch: BrokerEpoch,
    ) -> Option<MetadataRecord> {
        let mut broker = image.brokers.get(&self.node)?.clone();
        for directory in &mut broker.log_directories {
            if let Some((_, new)) = replacements.iter().find(|(old, _)| *old == directory.id) {
                directory.clone_from(new);
            }
        }
        if image.is_member {
            // Store a new incarnation id now. The controller then learns that these replicas may
            // have lost records, even if this run ends before the broker registers.
            if broker.epoch != RESTORED_EPOCH {
                broker.epoch = epoch;
            }
            broker.incarnation = Uuid::from_random(|| prng.next_u64());
        }
        Some(MetadataRecord::Broker(broker))
    }
}
