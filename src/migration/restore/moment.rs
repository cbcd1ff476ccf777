//! Takes the committed offsets back to a moment whose results are all restored.

use std::collections::{BTreeMap, BTreeSet};

use super::history::StoredHistory;
use super::{RestorePlan, RestoredTopic};
use crate::config::asks_for_tiering;
use crate::log::LeaderEpochs;
use crate::metadata::Image;
use crate::tier::{EndMarks, LeaderEnd, OffsetsVersion, VersionName};
use crate::types::{Offset, PartitionIndex, Timestamp, TopicPartition};

/// The name of what holds the groups back, if the backup of the metadata is older than the offsets.
const UNKNOWN_TOPIC: &str = "a topic that is newer than the backup";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetsChoice {
    Consistent,
    Newest,
}

/// The reason for which results of the restored offsets may be missing in any topic, even in one
/// that the backup does not name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MissingEvidence {
    /// The bucket has no history, or the moment depends on marks of a release before format 16, or
    /// the list of topics has no mark yet.
    ConfirmedMarks,
    /// The marks vouch for the topics of the newest backup of the metadata, and that is damaged.
    NewestTopics,
}

/// The effect of going back to a consistent moment.
#[derive(Debug, Default)]
pub struct RestoredMoment {
    /// The time of the newest version that is used, by its coordinator's clock.
    pub taken_at: Option<Timestamp>,
    /// What rules out the next version: a partition as `TOPIC-INDEX`, or an unknown topic.
    pub held_back_by: Option<String>,
    /// The distance from the newest offsets, summed for each group that goes back.
    pub repeated: BTreeMap<String, i64>,
    /// The groups that go back to the start of a partition, because no usable version has it.
    pub from_start: BTreeSet<String>,
    /// A sentence about each object that was passed over.
    pub damaged: BTreeSet<String>,
}

pub(super) fn named<'a>(topics: &'a [RestoredTopic], name: &str) -> Option<&'a RestoredTopic> {
    topics.binary_search_by(|it| it.name.as_str().cmp(name)).ok().map(|at| &topics[at])
}

impl RestorePlan {
    /// Corrects the newest offsets by their history, if the bucket has one. `newest` is the image of
    /// a backup after the chosen one.
    pub(super) fn apply_history(
        &mut self,
        history: &StoredHistory,
        newest: Option<&Image>,
        choice: OffsetsChoice,
    ) {
        for (_, version) in history.newest() {
            self.drop_offsets_of_namesakes(version);
        }
        if choice == OffsetsChoice::Newest {
            return;
        }
        if !history.exists {
            self.missing_evidence = Some(MissingEvidence::ConfirmedMarks);
            return;
        }
        let least = self.least_covered(&history.marks, newest);
        let number = least.as_ref().map_or(u64::MAX, |(number, _)| *number);
        let versions = history.up_to(number);
        let confirmed = self.least_confirmed(&history.confirmed_marks, newest);
        if versions.iter().any(|(name, _)| name.number > confirmed) {
            self.missing_evidence = Some(MissingEvidence::ConfirmedMarks);
        }
        let moment = self.rewind(&versions);
        let has_later = history.newest().iter().any(|(name, _)| name.number > number);
        let held_back_by = least.filter(|_| has_later).map(|(_, partition)| partition);
        self.moment =
            Some(RestoredMoment { held_back_by, damaged: history.damaged.clone(), ..moment });
    }

    /// Drops the offsets that were committed in another topic with a restored topic's name.
    fn drop_offsets_of_namesakes(&mut self, newest: &OffsetsVersion) {
        for (id, entry) in &newest.0 {
            if named(&self.topics, &entry.topic).is_some_and(|it| it.id != *id)
                && let Some(offsets) = self.offsets.get_mut(&entry.group)
            {
                offsets.retain(|(topic, _), _| *topic != entry.topic);
            }
        }
        self.offsets.retain(|_, offsets| !offsets.is_empty());
    }

    /// The number of [`Self::least_covered`], or 0 if no mark vouches for the list of topics.
    fn least_confirmed(&self, marks: &EndMarks, newest: Option<&Image>) -> u64 {
        let has_list = marks.0.contains_key(&LeaderEnd::of_topic_list().id);
        self.least_covered(marks, newest).filter(|_| has_list).map_or(0, |(number, _)| number)
    }

    /// The highest number whose results are restored in all tiered partitions, and the partition
    /// that decides it. The bucket does not tell where a job writes, so every partition counts.
    fn least_covered(&self, marks: &EndMarks, newest: Option<&Image>) -> Option<(u64, String)> {
        let (mut all, no_epochs) = (Vec::new(), LeaderEpochs::default());
        // The tiered topics by id, with their names and the number of restored partitions.
        let mut shapes: BTreeMap<_, _> =
            self.other_topics.iter().map(|id| (*id, (id.to_string(), 0))).collect();
        for topic in &self.topics {
            let latest = newest.unwrap_or(&self.image).topic(topic.id);
            let is_tiered = latest.is_some_and(|it| asks_for_tiering(&it.settings));
            if !is_tiered && topic.manifests().next().is_none() {
                continue;
            }
            shapes.insert(topic.id, (topic.name.clone(), topic.partitions.len() as i32));
            for (partition, it) in (0..).map(PartitionIndex::new).zip(&topic.partitions) {
                let id = TopicPartition { topic: topic.id, partition };
                let epochs = it.manifest.as_ref().map_or(&no_epochs, |it| &it.epochs);
                all.push((marks.covered(id, it.first_missing.unwrap_or(it.end()), epochs), id));
            }
        }
        // The list's mark vouches for the newest backup, whose further topics may have no folder yet.
        for topic in newest.into_iter().flat_map(Image::topics) {
            if asks_for_tiering(&topic.settings) && self.image.topic(topic.id).is_none() {
                shapes.insert(topic.id, (topic.name.to_string(), 0));
                let first = TopicPartition { topic: topic.id, partition: PartitionIndex::new(0) };
                all.push((marks.covered(first, Offset::ZERO, &no_epochs), first));
            }
        }
        // A partition that is newer than the backup of the metadata gets none of its records back.
        let newer = marks.0.keys().filter(|id| {
            shapes.get(&id.topic).is_some_and(|(_, count)| id.partition.get() >= *count)
        });
        all.extend(newer.map(|id| (marks.covered(*id, Offset::ZERO, &no_epochs), *id)));
        let name = |id: TopicPartition| format!("{}-{}", shapes[&id.topic].0, id.partition);
        let partition = all.into_iter().min().map(|(number, id)| (number, name(id)));
        // Releases before format 16 do not mark the list of topics.
        let list = Some(LeaderEnd::of_topic_list().id).filter(|id| marks.0.contains_key(id));
        let list =
            list.map(|id| (marks.covered(id, Offset::ZERO, &no_epochs), UNKNOWN_TOPIC.to_owned()));
        partition.into_iter().chain(list).min_by_key(|(number, _)| *number)
    }

    /// Only lowers offsets, so a later reset or deletion by an operator stays in effect.
    fn rewind(&mut self, versions: &[&(VersionName, OffsetsVersion)]) -> RestoredMoment {
        let mut earlier = BTreeMap::new();
        for (id, entry) in versions.iter().flat_map(|(_, version)| &version.0) {
            let offsets = entry.offsets.iter();
            earlier.extend(offsets.map(|(index, it)| ((&entry.group, *id, index.get()), *it)));
        }
        let taken_at = versions.iter().map(|(name, _)| name).max().map(|it| it.taken_at);
        let mut moment = RestoredMoment { taken_at, ..RestoredMoment::default() };
        for (group, offsets) in &mut self.offsets {
            for ((name, index), offset) in offsets {
                let topic = named(&self.topics, name).expect("only restored topics have offsets");
                // With no offset or one below the start, `auto.offset.reset` could skip to the end.
                let start = topic.partitions[*index as usize].start();
                let found = earlier.get(&(group, topic.id, *index));
                let safe = found.map_or(start, |it| start.max(*it));
                if safe < *offset {
                    let repeated = moment.repeated.entry(group.clone()).or_default();
                    *repeated = repeated.saturating_add(offset.get() - safe.get());
                    moment.from_start.extend(found.is_none().then(|| group.clone()));
                    *offset = safe;
                }
            }
        }
        moment
    }
}
