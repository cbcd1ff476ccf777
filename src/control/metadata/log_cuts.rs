//! The points at which partitions have given up records and continued from an earlier offset.
//!
//! After such a cut, new records get offsets that groups have already passed. The coordinators
//! therefore move each position from before a cut back to it. The cuts are stored like the state of
//! the bucket, so Kafka and earlier releases carry them along unread.

use std::collections::BTreeMap;

use super::{
    Broker, Image, MILLSTREAM_LOG_REPORTS, MILLSTREAM_TIERING, MetadataRecord, NO_LEADER,
    refill_name, resource_type,
};
use crate::config::{MirrorState, TopicMirror, asks_for_tiering};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicPartition, Uuid};

/// Its settings have the name `TOPIC_ID:PARTITION` and the value `EPOCH:OFFSET:TIME,...`.
const RESOURCE: &str = "millstream.log.cuts";
const CUTS_PER_PARTITION_MAX: usize = 8;
/// By how much a coordinator's clock may be ahead of the controller's.
const CLOCK_MARGIN_MS: i64 = 60_000;
/// Keeps a deletion of topics within one entry of the journal. The next one removes the rest.
const REMOVALS_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogCut {
    /// The leaders from this epoch on continue the shorter log.
    pub epoch: LeaderEpoch,
    /// The end of the shorter log.
    pub offset: Offset,
    /// Commits up to this time count as older than the cut. It is later than the cut itself, so a
    /// coordinator that knows the cut gives its commits a time after this one.
    pub until: Timestamp,
}

impl LogCut {
    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(':');
        Some(Self {
            epoch: LeaderEpoch::new(fields.next()?.parse().ok()?),
            offset: Offset::new(fields.next()?.parse().ok()?),
            until: Timestamp::new(fields.next()?.parse().ok()?),
        })
    }
}

fn name_of(id: TopicPartition) -> String {
    format!("{}:{}", id.topic, id.partition.get())
}

impl Image {
    /// Unlike [`Image::settings`], this allocates nothing, since every commit of an offset calls it.
    fn stored_cuts(&self) -> Option<&BTreeMap<String, String>> {
        let all = self.all_settings().iter();
        let mut hidden = all.take_while(|((kind, _), _)| *kind <= resource_type::BUCKET);
        hidden.find(|((_, resource), _)| resource == RESOURCE).map(|(_, cuts)| &**cuts)
    }

    /// A partition's cuts, the oldest first. Later cuts have higher offsets.
    pub fn log_cuts(&self, id: TopicPartition) -> Vec<LogCut> {
        let stored = self.stored_cuts().and_then(|cuts| cuts.get(&name_of(id)));
        stored.map_or_else(Vec::new, |text| text.split(',').filter_map(LogCut::parse).collect())
    }

    pub fn log_cuts_named(&self, topic: &str, partition: PartitionIndex) -> Vec<LogCut> {
        let topic = self.stored_cuts().and_then(|_| self.topic_named(topic));
        topic.map_or_else(Vec::new, |it| self.log_cuts(TopicPartition { topic: it.id, partition }))
    }

    /// The record which says that a partition continues at `offset` from `epoch` on.
    ///
    /// `None` if a mirror copies the records again. An emptied log of a tiered topic continues after
    /// the bucket's records, so its record only asks the leader for the offset.
    pub fn log_cut_record(
        &self,
        id: TopicPartition,
        epoch: LeaderEpoch,
        offset: Offset,
        now: Timestamp,
    ) -> Option<MetadataRecord> {
        let settings = &self.topic(id.topic)?.settings;
        let mirror = TopicMirror::read(settings);
        if mirror.is_some_and(|it| matches!(it.state, MirrorState::Copying | MirrorState::Paused)) {
            return None;
        }
        if offset > Offset::ZERO || !asks_for_tiering(settings) {
            return Some(self.known_cut_record(id, epoch, offset, now));
        }
        let is_reported = self.bucket_source().is_none()
            && [MILLSTREAM_LOG_REPORTS, MILLSTREAM_TIERING].iter().all(|it| self.all_have(it))
            // A controller of an earlier release would ignore the report, and groups would wait for good.
            && self.controllers.values().all(|it| it.features.contains_key(MILLSTREAM_LOG_REPORTS));
        is_reported.then(|| MetadataRecord::bucket_setting(&refill_name(id), epoch.to_string()))
    }

    /// Whether a partition's leader is yet to report a cut. Groups must not begin to read meanwhile.
    pub fn awaits_cut(&self, id: TopicPartition) -> bool {
        self.topic(id.topic).is_some_and(|topic| asks_for_tiering(&topic.settings))
            && self.partition(id).is_some_and(|state| state.leader != NO_LEADER)
            && self.refill_epoch(id).is_some()
    }

    fn all_have(&self, feature: &str) -> bool {
        let has = |broker: &Broker| broker.features.contains_key(feature);
        !self.is_member || self.brokers.values().all(has)
    }

    /// The record of a cut whose offset is final.
    pub fn known_cut_record(
        &self,
        id: TopicPartition,
        epoch: LeaderEpoch,
        offset: Offset,
        now: Timestamp,
    ) -> MetadataRecord {
        let mut cuts = self.log_cuts(id);
        // The commits since the last cut may have a time just after that cut's.
        let earliest = cuts.last().map_or(i64::MIN, |last| last.until.get().saturating_add(1));
        // Kafka and earlier releases stamp a commit with their clock, so a margin would undo it.
        let margin = if self.all_have(MILLSTREAM_LOG_REPORTS) { CLOCK_MARGIN_MS } else { 0 };
        let until = Timestamp::new(now.get().saturating_add(margin).max(earliest));
        cuts.retain(|earlier| earlier.offset < offset);
        cuts.push(LogCut { epoch, offset, until });
        if cuts.len() > CUTS_PER_PARTITION_MAX {
            // Merging the oldest two can repeat records, but skips none.
            let oldest = cuts.remove(0);
            cuts[0].offset = oldest.offset;
        }
        let text =
            |it: &LogCut| format!("{}:{}:{}", it.epoch.get(), it.offset.get(), it.until.get());
        let value = Vec::from_iter(cuts.iter().map(text)).join(",");
        MetadataRecord::setting(resource_type::BUCKET, RESOURCE, &name_of(id), Some(&value))
    }

    /// The records that remove the cuts of the topics about to be deleted, and of all that are gone.
    pub fn log_cut_removals(&self, is_deleted: impl Fn(Uuid) -> bool) -> Vec<MetadataRecord> {
        let is_obsolete = |name: &&String| {
            let topic = name.split_once(':').and_then(|(topic, _)| topic.parse::<Uuid>().ok());
            topic.is_some_and(|topic| is_deleted(topic) || self.topic(topic).is_none())
        };
        let names = self.stored_cuts().into_iter().flat_map(BTreeMap::keys).filter(is_obsolete);
        let removal =
            |name: &String| MetadataRecord::setting(resource_type::BUCKET, RESOURCE, name, None);
        names.take(REMOVALS_MAX).map(removal).collect()
    }
}

#[cfg(test)]
impl Image {
    /// This image after a cut.
    pub(crate) fn with_cut(&self, id: TopicPartition, epoch: i32, offset: i64, now: i64) -> Self {
        let (epoch, offset) = (LeaderEpoch::new(epoch), Offset::new(offset));
        let mut image = self.clone();
        let record = self.log_cut_record(id, epoch, offset, Timestamp::new(now));
        record.iter().for_each(|record| image.apply_record(record).unwrap());
        image
    }

    /// An image with the topic `t`, and that topic's partition.
    pub(crate) fn with_one_partition() -> (Self, TopicPartition) {
        let id =
            TopicPartition { topic: Uuid::from_halves(1, 2), partition: PartitionIndex::new(0) };
        let mut image = Self::new(Uuid::ZERO);
        image.add_topic(id.topic, "t").unwrap();
        image.set_partition(id.topic, id.partition, &Default::default()).unwrap();
        (image, id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TIERED_TOPIC;

    fn steps(image: &Image, id: TopicPartition) -> Vec<(i32, i64)> {
        image.log_cuts(id).iter().map(|it| (it.epoch.get(), it.offset.get())).collect()
    }

    #[test]
    fn a_deeper_cut_replaces_earlier_ones_and_the_oldest_are_merged() {
        let (image, id) = Image::with_one_partition();
        let image = image.with_cut(id, 2, 10, 500).with_cut(id, 4, 30, 0).with_cut(id, 6, 20, 0);
        assert_eq!(steps(&image, id), [(2, 10), (6, 20)]);
        let cuts = image.log_cuts(id);
        assert!(cuts[0].until < cuts[1].until, "although the clock went back");
        let image =
            (7..14).fold(image, |it, epoch| it.with_cut(id, epoch, 100 * i64::from(epoch), 0));
        assert_eq!(steps(&image, id)[..2], [(6, 10), (7, 700)]);
        assert_eq!(steps(&image, id).len(), CUTS_PER_PARTITION_MAX);
    }

    #[test]
    fn a_cut_has_no_margin_beside_a_coordinator_that_does_not_know_it() {
        let (mut image, id) = Image::with_one_partition();
        let until = |image: &Image| image.with_cut(id, 2, 5, 1000).log_cuts(id)[0].until.get();
        image.is_member = true;
        assert_eq!(until(&image), 1000 + CLOCK_MARGIN_MS);
        image.brokers.insert(crate::types::NodeId::new(1), Broker::default());
        assert_eq!(until(&image), 1000);
    }

    #[test]
    fn the_cut_of_an_emptied_tiered_log_waits_for_its_leader() {
        let (mut image, id) = Image::with_one_partition();
        image.set(resource_type::TOPIC, "t", TIERED_TOPIC, Some("true")).unwrap();
        let image = image.with_cut(id, 2, 5, 0).with_cut(id, 4, 0, 0);
        assert_eq!(steps(&image, id), [(2, 5)]);
        assert_eq!(image.refill_epoch(id), Some(LeaderEpoch::new(4)));
    }
}
