//! The newest positions of consumer groups and share groups, and the groups that would skip records
//! with the positions of the plan.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::history::StoredHistory;
use super::moment::named;
use super::objects::Objects;
use super::{INTERNAL_TOPICS, RestorePlan, RestoredPartition, RestoredTopic};
use crate::config::asks_for_tiering;
use crate::metadata::{Image, SCHEMAS_TOPIC, SHARE_GROUPS_LEVEL, SHARE_VERSION};
use crate::tier::BackedUpOffsets;
use crate::types::Offset;

fn start_of(topics: &[RestoredTopic], (name, index): &(String, i32)) -> Offset {
    let topic = named(topics, name).expect("only restored topics have offsets");
    topic.partitions[*index as usize].start()
}

impl RestorePlan {
    /// Reads the newest committed offsets. `newest` is the image of a backup after the chosen one.
    pub(super) fn read_offsets(
        &mut self,
        objects: Objects<'_>,
        folder: &str,
        history: &StoredHistory,
        newest: Option<&Image>,
    ) -> Result<(), String> {
        const REMEDY: &str =
            "put it back, or delete it to give up the newest offsets of its groups";
        // The newest version stands in for a missing backup.
        let mut backups: BTreeMap<String, Vec<BackedUpOffsets>> = BTreeMap::new();
        for (name, version) in history.newest().into_iter().filter(|it| !it.0.has_share_groups()) {
            let entries = version.0.iter().map(|(_, entry)| entry.clone());
            backups.insert(name.partition.to_string(), entries.collect());
        }
        for name in objects.list(folder)?.into_iter().filter(|name| name.parse::<u32>().is_ok()) {
            let all =
                objects.read(&format!("{folder}{name}"), REMEDY, BackedUpOffsets::decode_all)?;
            backups.extend(all.map(|all| (name, all)));
        }
        self.missing_offsets = self.missing_offsets.saturating_sub(backups.len());
        for entry in backups.into_values().flatten() {
            let Some(restored) = named(&self.topics, &entry.topic) else { continue };
            // These offsets are the newest, and may belong to a later topic of this name.
            let current = newest.and_then(|image| image.topic_named(&entry.topic));
            if current.is_none_or(|it| it.id == restored.id) {
                self.add_positions(&entry);
            }
        }
        Ok(())
    }

    /// Takes the newest start offsets of share groups. Call it after [`Self::read_offsets`].
    pub(super) fn take_share_starts(&mut self, history: &StoredHistory) {
        if self.image.feature_level(SHARE_VERSION) < SHARE_GROUPS_LEVEL {
            return;
        }
        for (_, version) in history.newest().into_iter().filter(|it| it.0.has_share_groups()) {
            self.missing_share_partitions = self.missing_share_partitions.saturating_sub(1);
            for (id, entry) in &version.0 {
                // An id may have changed its type between two backups. Share consumers then get an
                // error, and skip nothing.
                let is_taken = self.offsets.contains_key(&entry.group)
                    && !self.share_groups.contains(&entry.group);
                if !is_taken && named(&self.topics, &entry.topic).is_some_and(|it| it.id == *id) {
                    self.share_groups.insert(entry.group.clone());
                    self.add_positions(entry);
                }
            }
        }
    }

    fn add_positions(&mut self, BackedUpOffsets { group, topic, offsets }: &BackedUpOffsets) {
        let restored = named(&self.topics, topic).expect("only restored topics get offsets");
        for (partition, offset) in offsets {
            let restored = restored.partitions.get(partition.get() as usize);
            let Some(end) = restored.map(RestoredPartition::end) else { continue };
            self.lowered += usize::from(*offset > end);
            let of_group = self.offsets.entry(group.clone()).or_default();
            of_group.insert((topic.clone(), partition.get()), end.min(*offset));
        }
    }

    /// Gives each group a position in all partitions of the topics that it is known to read. Its
    /// first commit there may have been lost, and `auto.offset.reset` could then skip to the end.
    pub(super) fn complete_positions(&mut self, history: &StoredHistory) {
        let mut readers = BTreeSet::new();
        for (group, offsets) in &self.offsets {
            readers.extend(offsets.keys().map(|(topic, _)| (group.clone(), topic.clone())));
        }
        // A version may have reached the bucket, and the backup of the newest offsets not.
        for (_, version) in history.newest().into_iter().filter(|it| !it.0.has_share_groups()) {
            for (id, entry) in &version.0 {
                if named(&self.topics, &entry.topic).is_some_and(|topic| topic.id == *id) {
                    readers.insert((entry.group.clone(), entry.topic.clone()));
                }
            }
        }
        for (group, name) in readers {
            let topic = named(&self.topics, &name).expect("only restored topics have readers");
            let offsets = self.offsets.entry(group.clone()).or_default();
            for (index, partition) in (0..).zip(&topic.partitions) {
                if let Entry::Vacant(position) = offsets.entry((name.clone(), index)) {
                    position.insert(partition.start());
                    let records = self.without_position.entry(group.clone()).or_default();
                    *records =
                        records.saturating_add(partition.end().get() - partition.start().get());
                }
            }
        }
        self.without_position.retain(|_, records| *records > 0);
    }

    /// A consistent moment keeps the results in tiered topics, and nothing keeps those in others.
    pub(super) fn find_incomplete_topics(&mut self, newest: Option<&Image>) {
        let chosen = self.topics.iter().filter_map(|topic| self.image.topic(topic.id));
        let topics = chosen.chain(newest.into_iter().flat_map(Image::topics));
        let incomplete = topics
            .filter(|topic| self.moment.is_none() || !asks_for_tiering(&topic.settings))
            .map(|topic| topic.name.to_string())
            .filter(|name| name != SCHEMAS_TOPIC && !INTERNAL_TOPICS.contains(&name.as_str()));
        self.incomplete_topics = incomplete.collect();
    }

    /// The groups that may have lost results. The bucket does not tell where a group writes, so these
    /// are all groups that have consumed restored records while another topic may be incomplete.
    pub fn groups_that_may_skip(&self) -> Vec<&str> {
        let may_skip = |(partition, offset): (&(String, i32), &Offset)| {
            *offset > start_of(&self.topics, partition)
                && (self.missing_evidence.is_some()
                    || self.incomplete_topics.iter().any(|other| *other != partition.0))
        };
        let groups = self.offsets.iter().filter(|(_, offsets)| offsets.iter().any(may_skip));
        groups.map(|(group, _)| group.as_str()).collect()
    }

    /// Sends a group back to the start of its partitions. Returns false if it has no positions.
    pub fn rewind_to_start(&mut self, group: &str) -> bool {
        let Some(offsets) = self.offsets.get_mut(group) else { return false };
        for (partition, offset) in offsets {
            *offset = start_of(&self.topics, partition);
        }
        if let Some(moment) = &mut self.moment {
            moment.repeated.remove(group);
            moment.from_start.remove(group);
        }
        self.without_position.remove(group);
        self.rewound.insert(group.to_owned());
        true
    }
}
