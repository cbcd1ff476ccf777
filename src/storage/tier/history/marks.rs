//! The evidence of where the tiered partitions ended after a version of the offsets was taken.

use std::collections::BTreeMap;

use flatbuffers::FlatBufferBuilder;

use super::FORMAT;
use crate::formats::history as format;
use crate::log::LeaderEpochs;
use crate::tier::envelope::{self, DAMAGED};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, TopicPartition, Uuid};

const MAGIC: u64 = u64::from_le_bytes(*b"MILLENDS");
/// Maximum marks that a shard keeps for one partition.
pub(super) const MARKS_MAX: usize = 8;

/// The current state of a tiered partition at its leader.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaderEnd {
    pub id: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    /// The log end offset, which includes open transactions and records that are not replicated.
    pub end: Offset,
    /// The base offset of the segment with the last record.
    pub last_segment: Offset,
    pub uploaded_end: Offset,
}

impl LeaderEnd {
    /// Stands for the list of topics. Its mark says that the backup of the metadata has all
    /// partitions that existed at that number. No topic has this id, so earlier releases ignore it.
    pub fn of_topic_list() -> Self {
        Self::default()
    }
}

/// A partition's log end offset after all versions up to `number` were taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EndMark {
    pub number: u64,
    pub leader_epoch: LeaderEpoch,
    pub end: Offset,
    pub is_uploaded: bool,
}

impl EndMark {
    /// Whether a log with this end and these epochs has the records before the mark. Records of a
    /// later epoch have only taken their offsets, as after an earlier restore.
    fn is_within(&self, end: Offset, epochs: &LeaderEpochs) -> bool {
        let last = Offset::new(self.end.get().saturating_sub(1));
        self.end <= end && (self.is_uploaded || epochs.epoch_at(last) <= Some(self.leader_epoch))
    }

    /// Whether a restore that could use `other` would always prefer this mark.
    pub(super) fn supersedes(&self, other: &Self) -> bool {
        self.number > other.number
            && self.leader_epoch >= other.leader_epoch
            && (self.is_uploaded || self.end <= other.end)
    }

    /// The number up to which this mark holds, given all marks of its partition. Later versions may
    /// have results at a leader that has continued the log, and that this one did not know of.
    pub(super) fn trusted_number(&self, all: &[Self]) -> u64 {
        let later =
            all.iter().filter(|it| it.leader_epoch > self.leader_epoch && it.end >= self.end);
        later.map(|it| it.number).fold(self.number, u64::min)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EndMarks(pub BTreeMap<TopicPartition, Vec<EndMark>>);

impl EndMarks {
    /// Adds the state of a leader that has seen `number`. Returns whether the marks have changed.
    pub(super) fn note(&mut self, number: u64, leader: &LeaderEnd) -> bool {
        let LeaderEnd { id, leader_epoch, end, last_segment, uploaded_end } = *leader;
        let marks = self.0.entry(id).or_default();
        let before = marks.clone();
        marks.retain(|it| it.end <= end);
        if marks.last().is_none_or(|last| last.number < number || last.leader_epoch != leader_epoch)
        {
            // A segment is uploaded whole, so only its last mark matters. During a backlog the
            // oldest marks stay, because the uploads reach them first.
            let is_full = marks.len() >= MARKS_MAX;
            let previous_epoch = marks.iter().nth_back(1).map(|it| it.leader_epoch);
            marks.pop_if(|last| {
                let is_pending = !last.is_uploaded && last.end > uploaded_end;
                // The first mark of an epoch limits those of the leader before.
                let is_first = previous_epoch != Some(last.leader_epoch);
                is_full || last.end == end || (is_pending && !is_first && last.end > last_segment)
            });
            let is_uploaded = before.iter().any(|it| it.end == end && it.is_uploaded);
            marks.push(EndMark { number, leader_epoch, end, is_uploaded });
        }
        if let Some(at) = marks.iter().rposition(|it| it.end <= uploaded_end) {
            marks[at].is_uploaded = true;
            marks.drain(..at);
        }
        *marks != before
    }

    /// The highest number whose results are all in a log with this end and these epochs; 0 if none.
    pub fn covered(&self, id: TopicPartition, end: Offset, epochs: &LeaderEpochs) -> u64 {
        let within = self.of(id).iter().filter(|it| it.is_within(end, epochs));
        within.map(|it| it.trusted_number(self.of(id))).max().unwrap_or(0)
    }

    pub(super) fn of(&self, id: TopicPartition) -> &[EndMark] {
        self.0.get(&id).map_or(&[], Vec::as_slice)
    }

    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(id, marks)| self.0.entry(*id).or_default().extend(marks));
    }

    pub fn encode(&self) -> Vec<u8> {
        let (mut builder, mut all) = (FlatBufferBuilder::new(), Vec::new());
        for (id, marks) in &self.0 {
            let (topic, index) = (format::TopicId::new(&id.topic.bytes()), id.partition.get());
            all.extend(marks.iter().map(|it| {
                let (epoch, end) = (it.leader_epoch.get(), it.end.get());
                format::EndMark::new(&topic, index, epoch, it.number, end, it.is_uploaded.into())
            }));
        }
        let marks = Some(builder.create_vector(&all));
        let table = format::EndMarks::create(&mut builder, &format::EndMarksArgs { marks });
        builder.finish(table, None);
        envelope::seal_as(FORMAT, MAGIC, builder.finished_data())
    }

    /// # Errors
    ///
    /// The object is damaged or has an unknown version. The text continues a sentence about it.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let body = envelope::open(MAGIC, bytes)?;
        let table = flatbuffers::root::<format::EndMarks<'_>>(body).map_err(|_| DAMAGED)?;
        let mut all = Self::default();
        for it in table.marks().ok_or(DAMAGED)? {
            let topic = Uuid::from_bytes(it.topic().0);
            let id = TopicPartition { topic, partition: PartitionIndex::new(it.partition()) };
            all.0.entry(id).or_default().push(EndMark {
                number: it.number(),
                leader_epoch: LeaderEpoch::new(it.leader_epoch()),
                end: Offset::new(it.end_offset()),
                is_uploaded: it.is_uploaded() == 1,
            });
        }
        Ok(all)
    }
}
