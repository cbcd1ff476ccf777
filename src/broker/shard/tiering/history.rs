//! Feeds the [`HistoryWriter`] the positions of this shard's groups and the ends of its tiered leaders.

use core::time::Duration;

use super::backups::offsets_of;
use super::{Recipient, TieringHost, partitions_of};
use crate::config::asks_for_tiering;
use crate::coordinator::share::ShareStates;
use crate::metadata::{BUCKET_OWNER, Image, OFFSETS_TOPIC};
use crate::record::crc32c;
use crate::tier::{
    BackedUpOffsets, BucketResult, HistoryRound, HistoryWriter, LeaderEnd, OffsetsVersion,
    OwnerStamps, VersionName,
};
use crate::trace::Event;
use crate::types::{Instant, Offset, TopicPartition};

/// More shards than this begin their rounds together, so that the driver can merge their listings.
const UNALIGNED_SHARDS_MAX: u16 = 8;

impl TieringHost<'_> {
    pub(super) fn run_history(&mut self) {
        let deadline = self.tiering.history.as_ref().and_then(HistoryWriter::deadline);
        if deadline.is_none_or(|due| due > self.now.instant) {
            return;
        }
        let (round, mut pause) = (self.history_round(), self.settings.interval);
        if self.view.shards > UNALIGNED_SHARDS_MAX {
            let late = self.now.instant.since(Instant::default()).as_nanos() % pause.as_nanos();
            pause -= Duration::from_nanos(late as u64);
        }
        let writer = self.tiering.history.as_mut().expect("it is due");
        if let Some(op) = writer.begin(round, self.now, pause) {
            self.ask_bucket(Recipient::History, op);
        }
    }

    pub(super) fn history_answered(&mut self, result: BucketResult) {
        let mut writer = self.tiering.history.take().expect("it has asked");
        let backed_up = writer.backed_up_topics();
        let leaders = || {
            let has_topics = backed_up.is_some_and(|it| it == topics_checksum(&self.view.image));
            let partitions = self.tiering.leaders.keys().filter_map(|id| self.end_of(*id));
            partitions.chain(has_topics.then(LeaderEnd::of_topic_list)).collect()
        };
        let next = writer.completed(result, &leaders);
        self.tiering.history = Some(writer);
        match next {
            Ok(op) => op.into_iter().for_each(|op| self.ask_bucket(Recipient::History, op)),
            Err(problem) => self.effects.log(Event::BucketProblem(problem)),
        }
    }

    pub(super) fn note_backup_begun(&mut self, has_metadata: bool) {
        let topics = has_metadata.then(|| topics_checksum(&self.view.image));
        self.tiering.history.iter_mut().for_each(|writer| writer.backup_begun(topics));
    }

    pub(super) fn note_backup_completed(&mut self) {
        self.tiering.backup_clock.round_completed(self.now.instant);
        self.tiering.history.iter_mut().for_each(HistoryWriter::backup_completed);
    }

    pub(super) fn mark_if_new(&mut self, id: TopicPartition) {
        if let Some((leader, writer)) = self.end_of(id).zip(self.tiering.history.as_mut()) {
            writer.leader_added(&leader, self.now.instant);
        }
    }

    /// Whether this shard's offsets and logs are known to be the cluster's current ones.
    pub(super) fn is_current(&self) -> bool {
        let trust = &self.tiering.trust;
        self.view.is_running()
            && self.service.store().has_session(self.now.instant)
            && !(trust.is_starting() || trust.is_replaced())
    }

    fn history_round(&self) -> Option<HistoryRound> {
        let (image, trust) = (&self.view.image, &self.tiering.trust);
        // A leader of format 10 writes no marks, so no version would qualify.
        let is_wanted = self.tiering.has_backups && image.bucket_has_format_11();
        if !is_wanted || !self.is_current() || !self.may_change_bucket() || trust.is_behind() {
            return None;
        }
        let folder = self.keys().history(image.topic_named(OFFSETS_TOPIC)?.id);
        let offsets = self.coordinators.loaded().map(|(id, groups)| {
            let all =
                offsets_of(groups).filter_map(|it| Some((image.topic_named(&it.topic)?.id, it)));
            (id.partition, OffsetsVersion(all.collect()))
        });
        let shares = self.coordinators.loaded().map(|(id, states)| {
            (VersionName::share_partition(id.partition), share_starts_of(states, image))
        });
        let topics = image.topics().filter(|it| asks_for_tiering(&it.settings));
        let marked = topics.flat_map(|it| partitions_of(it)).chain([LeaderEnd::of_topic_list().id]);
        let stamps = image.bucket_setting(BUCKET_OWNER).and_then(OwnerStamps::parse);
        Some(HistoryRound {
            folder,
            offsets: offsets.chain(shares).collect(),
            tiered: self.acts_for_cluster().then(|| marked.collect()),
            owner_key: self.view.cluster.is_member.then(|| self.keys().owner()),
            stamp: stamps.map(|stamps| stamps.current),
        })
    }

    /// `None` unless this shard leads the partition, with a log that agrees with the bucket.
    fn end_of(&self, id: TopicPartition) -> Option<LeaderEnd> {
        let slot = self.hosted_slot(id).filter(|_| self.is_current())?;
        let (hosted, partition) = (&self.tiering.leaders[&id], self.service.partition(slot));
        let is_doubted = hosted.held_until.or(hosted.checking_until).is_some()
            || hosted.machine.conflict().is_some();
        let end = partition.end().offset;
        (partition.settings.tiering.is_on() && !is_doubted).then(|| LeaderEnd {
            id,
            leader_epoch: partition.leader_epoch,
            end,
            last_segment: partition.log.segment_of(Offset::new(end.get() - 1)).unwrap_or(end),
            uploaded_end: partition.tier.extent.uploaded_end,
        })
    }
}

/// Changes with all that a restore has to know about the places of results.
fn topics_checksum(image: &Image) -> u32 {
    let mut bytes = Vec::new();
    for topic in image.topics() {
        bytes.extend(topic.id.bytes());
        bytes.extend(topic.partitions.len().to_le_bytes());
        bytes.push(asks_for_tiering(&topic.settings).into());
    }
    crc32c(&bytes)
}

fn share_starts_of(states: &ShareStates, image: &Image) -> OffsetsVersion {
    let starts = Vec::from_iter(states.start_offsets());
    let by_topic = starts.chunk_by(|(one, _), (other, _)| {
        one.group == other.group && one.partition.topic == other.partition.topic
    });
    let entries = by_topic.filter_map(|starts| {
        let (key, _) = starts[0];
        let topic = image.topic(key.partition.topic)?;
        let offsets = starts.iter().map(|(key, start)| (key.partition.partition, *start)).collect();
        let (group, name) = (key.group.to_string(), topic.name.to_string());
        Some((topic.id, BackedUpOffsets { group, topic: name, offsets }))
    });
    OffsetsVersion(entries.collect())
}
