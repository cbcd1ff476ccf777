//! A partition's manifest: the list of its uploaded segments, and the only truth about them.

use core::ops::Range;
use core::time::Duration;
use std::collections::BTreeSet;

use flatbuffers::FlatBufferBuilder;

use super::envelope::{self, DAMAGED};
use super::{PagedSegments, SegmentName, UploadedSegment};
use crate::formats::tier as format;
use crate::log::{LeaderEpochs, RetentionLimits};
use crate::types::{LeaderEpoch, Offset, Timestamp};

const MAGIC: u64 = u64::from_le_bytes(*b"MILLMANI");
/// The format version of pages, and of a root that has some.
pub(super) const PAGED_VERSION: u32 = 11;
/// Exclusive limit for decoded offsets and counters, so that adding to them cannot overflow.
pub(super) const NUMBERS_BELOW: u64 = 1 << 61;
/// Exclusive limit for a segment's size: its index has positions of 32 bits.
pub(super) const SEGMENT_BYTES_BELOW: u64 = 1 << 32;
/// The default of `message.timestamp.after.max.ms`.
const PRODUCER_AHEAD_MILLIS: i64 = 3_600_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RemoteSegment {
    pub name: SegmentName,
    /// No record from this offset on is read from the segment.
    pub end_offset: Offset,
    pub bytes: u64,
    /// Negative if the segment has records without a timestamp.
    pub first_timestamp: Timestamp,
    /// Negative if no record has a timestamp. In old uploads, also if no batch header has one.
    pub largest_timestamp: Timestamp,
    pub uploaded_at: Timestamp,
}

impl RemoteSegment {
    /// Stands for segments that were lost together with their page. Reads of it fail. It
    /// has the times of `model`.
    pub(super) fn placeholder(offsets: Range<Offset>, model: &Self) -> Self {
        let name = SegmentName { base_offset: offsets.start, random: 0, ..model.name };
        Self { name, end_offset: offsets.end, bytes: 1, ..*model }
    }

    /// Whether the entry stands for lost segments. No batch fits in one byte.
    pub fn is_placeholder(&self) -> bool {
        (self.bytes, self.name.random) == (1, 0)
    }

    /// The time of the newest record. Records without a timestamp age from their upload.
    fn newest_time(&self) -> Timestamp {
        match self.first_timestamp.known().and(self.largest_timestamp.known()) {
            Some(largest) => largest,
            None => self.largest_timestamp.max(self.uploaded_at),
        }
    }

    /// Whether a record may have a timestamp of at least `since`. If the batch headers had none but
    /// the first record has, only the upload bounds them, give or take a producer's clock.
    pub fn may_reach(&self, since: Timestamp) -> bool {
        let bound = self.largest_timestamp.known().or_else(|| {
            let upload = self.uploaded_at.get().saturating_add(PRODUCER_AHEAD_MILLIS);
            Some(self.first_timestamp.known()?.max(Timestamp::new(upload)))
        });
        bound >= Some(since)
    }

    pub(super) fn is_possible(&self) -> bool {
        (Offset::ZERO..self.end_offset).contains(&self.name.base_offset)
            && self.bytes < SEGMENT_BYTES_BELOW
    }
}

/// Applies retention to a manifest's segments, from the oldest on.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetentionScan {
    horizon: Option<Timestamp>,
    excess_bytes: Option<u64>,
}

impl RetentionScan {
    pub(super) fn expires(&mut self, segment: &RemoteSegment) -> bool {
        self.excess_bytes = self.excess_bytes.and_then(|it| it.checked_sub(segment.bytes));
        self.excess_bytes.is_some() || Some(segment.newest_time()) < self.horizon
    }
}

/// While `paged` is set, this is only the root, and methods that list or change segments see only
/// the newest ones. [`Manifest::whole`] adds the others.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Manifest {
    /// Rises with each write.
    pub number: u64,
    /// The epoch of the leader that may write, and a random number that it chose.
    pub leader_epoch: LeaderEpoch,
    pub writer: u64,
    /// The log start offset.
    pub start: Offset,
    /// Uploads continue here. No record before it is needed from a local log.
    pub end: Offset,
    /// The segments before `segments`.
    pub paged: Option<PagedSegments>,
    /// Ascending, and always with the newest one. Offsets between two segments have no records.
    pub segments: Vec<RemoteSegment>,
    pub epochs: LeaderEpochs,
    /// Segments with records that the log lacks or contradicts. They are not read.
    pub set_aside: Vec<RemoteSegment>,
    /// Set while tiering is turned off for the topic.
    pub is_closed: bool,
    /// Counts the times that the topic has been tiered; 0 if a release before format 16 wrote it.
    pub activation: u64,
    /// The log end offset when the topic became tiered, if it had several replicas. Each had applied
    /// retention by itself, so a later leader's log may begin anywhere up to here.
    pub untiered_end: Option<Offset>,
}

impl Manifest {
    /// Drops all segments, and continues at `start`.
    pub(super) fn restart(&mut self, start: Offset, is_closed: bool) {
        let Self { number, leader_epoch, writer, .. } = *self;
        *self =
            Self { number, leader_epoch, writer, start, end: start, is_closed, ..Self::default() };
    }

    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|it| it.bytes).chain(self.paged.map(|it| it.bytes)).sum()
    }

    /// The segments that end after `offset`.
    pub fn segments_after(&self, offset: Offset) -> &[RemoteSegment] {
        &self.segments[self.segments.partition_point(|it| it.end_offset <= offset)..]
    }

    /// The segments whose objects must stay.
    pub fn names(&self) -> BTreeSet<SegmentName> {
        self.segments.iter().chain(&self.set_aside).map(|segment| segment.name).collect()
    }

    pub(super) fn append(&mut self, uploaded: &UploadedSegment, now: Timestamp) {
        let segment = uploaded.segment.filter(|segment| segment.end_offset > self.start);
        self.segments.extend(segment.map(|it| RemoteSegment { uploaded_at: now, ..it }));
        for (epoch, offset) in uploaded.epochs.entries() {
            self.epochs.assign(*epoch, *offset);
        }
        self.end = uploaded.end;
    }

    pub(super) fn raise_start(&mut self, start: Offset) {
        (self.start, self.end) = (self.start.max(start), self.end.max(start));
        self.segments.retain(|segment| segment.end_offset > start);
        self.epochs.truncate_start(self.start);
    }

    /// `local_bytes` is the size of the records after `end`.
    pub(super) fn retention(
        &self,
        limits: &RetentionLimits,
        local_bytes: u64,
        now: Timestamp,
    ) -> RetentionScan {
        let age_max = limits.age_max.and_then(|age| i64::try_from(age.as_millis()).ok());
        RetentionScan {
            horizon: age_max.map(|age| Timestamp::new(now.get().saturating_sub(age))),
            excess_bytes: limits
                .bytes_max
                .and_then(|max| (self.bytes() + local_bytes).checked_sub(max)),
        }
    }

    /// The log start offset after retention. A root with pages judges only its oldest segment.
    pub fn expired(&self, limits: &RetentionLimits, local_bytes: u64, now: Timestamp) -> Offset {
        let mut retention = self.retention(limits, local_bytes, now);
        let oldest = self.paged.as_ref().map(|it| core::slice::from_ref(&it.oldest));
        let expired =
            oldest.unwrap_or(&self.segments).iter().take_while(|it| retention.expires(it));
        expired.last().map_or(self.start, |it| it.end_offset)
    }

    /// Drops the set-aside segments that are below the log start and older than `age_max`. A size
    /// limit or a trim alone says nothing about records that are not in the log.
    pub(super) fn expire_set_aside(&mut self, age_max: Option<Duration>, now: Timestamp) {
        let Some(age) = age_max.and_then(|age| i64::try_from(age.as_millis()).ok()) else { return };
        let horizon = Timestamp::new(now.get().saturating_sub(age));
        self.set_aside.retain(|it| {
            it.end_offset > self.start || it.largest_timestamp.max(it.uploaded_at) >= horizon
        });
    }

    /// The first offset at which a local log lacks or contradicts the uploaded records, if any.
    pub(super) fn divergence(
        &self,
        (start, end): (Offset, Offset),
        epochs: &LeaderEpochs,
    ) -> Option<Offset> {
        let differs = |offset: &Offset| {
            let both = self.epochs.epoch_at(*offset).zip(epochs.epoch_at(*offset));
            both.is_some_and(|(uploaded, local)| uploaded != local)
        };
        // Two logs that agree on a record's epoch agree on all earlier records.
        let last = self.segments.last().map(|it| it.end_offset.plus(-1)).filter(|it| *it >= start);
        if self.end <= end && !last.as_ref().is_some_and(differs) {
            return None;
        }
        let changes =
            self.epochs.entries().iter().chain(epochs.entries()).map(|it| it.1.max(start));
        Some(changes.filter(differs).fold(end.min(self.end), Offset::min))
    }

    /// Whether a cut at `offset` needs the whole manifest: it would leave the root no segment.
    pub(super) fn cut_needs_pages(&self, offset: Offset) -> bool {
        let first = self.segments.first().map(|it| it.name.base_offset.max(self.paged_end()));
        self.paged.is_some() && first >= Some(offset)
    }

    /// Gives up the records from `offset` on. Their segments are set aside. Returns the number of
    /// segments that are no longer served at all.
    pub(super) fn cut(&mut self, offset: Offset) -> usize {
        assert!(!self.cut_needs_pages(offset), "the manifest is whole");
        let is_lost = |it: &mut RemoteSegment| it.name.base_offset.max(self.start) >= offset;
        let lost: Vec<_> = self.segments.extract_if(.., is_lost).collect();
        if let Some(last) = self.segments.last_mut().filter(|it| it.end_offset > offset) {
            self.set_aside.push(*last);
            last.end_offset = offset;
        }
        (self.start, self.end) = (self.start.min(offset), offset);
        self.epochs.truncate_end(offset);
        self.set_aside.extend_from_slice(&lost);
        self.set_aside.retain(|it| !it.is_placeholder());
        lost.len()
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut builder = FlatBufferBuilder::new();
        let [segments, set_aside] = [&self.segments, &self.set_aside]
            .map(|list| Some(builder.create_vector_from_iter(list.iter().map(encode_segment))));
        let epochs = Some(builder.create_vector(&encode_epochs(&self.epochs)));
        let paged = self.paged.map(PagedSegments::encode);
        let arguments = format::ManifestArgs {
            number: self.number,
            leader_epoch: self.leader_epoch.get(),
            writer: self.writer,
            start_offset: self.start.get(),
            end_offset: self.end.get(),
            segments,
            epochs,
            set_aside,
            is_closed: self.is_closed,
            paged: paged.as_ref(),
            activation: self.activation,
            untiered_end_offset: self.untiered_end.map_or(-1, Offset::get),
        };
        let table = format::Manifest::create(&mut builder, &arguments);
        builder.finish(table, None);
        match paged {
            Some(_) => envelope::seal_as(PAGED_VERSION, MAGIC, builder.finished_data()),
            None => envelope::seal(MAGIC, builder.finished_data()),
        }
    }

    /// # Errors
    ///
    /// The object is damaged or has an unknown version. The text continues a sentence about it.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let body = envelope::open(MAGIC, bytes)?;
        let table = flatbuffers::root::<format::Manifest<'_>>(body).map_err(|_| DAMAGED)?;
        let [segments, set_aside] = [table.segments(), table.set_aside()]
            .map(|list| list.map(|it| it.iter().map(decode_segment).collect()).unwrap_or_default());
        let manifest = Self {
            number: table.number(),
            leader_epoch: LeaderEpoch::new(table.leader_epoch()),
            writer: table.writer(),
            start: Offset::new(table.start_offset()),
            end: Offset::new(table.end_offset()),
            paged: table.paged().map(PagedSegments::decode),
            segments,
            epochs: decode_epochs(table.epochs().into_iter().flatten()),
            set_aside,
            is_closed: table.is_closed(),
            activation: table.activation(),
            untiered_end: Some(table.untiered_end_offset()).filter(|it| *it >= 0).map(Offset::new),
        };
        if manifest.is_possible() { Ok(manifest) } else { Err(DAMAGED.to_owned()) }
    }

    fn is_possible(&self) -> bool {
        let fits = |it: &RemoteSegment| {
            it.is_possible() && (self.start.plus(1)..=self.end).contains(&it.end_offset)
        };
        let precedes = |paged: PagedSegments| {
            fits(&paged.oldest)
                && paged.bytes < NUMBERS_BELOW
                && paged.oldest.end_offset <= paged.newest.end
                && self.segments.first().is_some_and(|it| paged.newest.end < it.end_offset)
        };
        (Offset::ZERO..=self.end).contains(&self.start)
            && self.end.get().cast_unsigned().max(self.number) < NUMBERS_BELOW
            && self.segments.iter().all(fits)
            && self.paged.is_none_or(precedes)
            && self.segments.is_sorted_by(|a, b| a.end_offset < b.end_offset)
    }
}

pub(super) fn encode_epochs(epochs: &LeaderEpochs) -> Vec<format::Epoch> {
    let entries = epochs.entries().iter();
    entries.map(|(epoch, start)| format::Epoch::new(epoch.get(), start.get())).collect()
}

pub(super) fn decode_epochs<'a>(entries: impl Iterator<Item = &'a format::Epoch>) -> LeaderEpochs {
    let mut epochs = LeaderEpochs::default();
    for entry in entries {
        epochs.assign(LeaderEpoch::new(entry.leader_epoch()), Offset::new(entry.start_offset()));
    }
    epochs
}

pub(super) fn encode_segment(segment: &RemoteSegment) -> format::Segment {
    format::Segment::new(
        segment.name.base_offset.get(),
        segment.name.leader_epoch.get(),
        segment.name.random,
        segment.end_offset.get(),
        segment.bytes,
        segment.first_timestamp.get(),
        segment.largest_timestamp.get(),
        segment.uploaded_at.get(),
    )
}

pub(super) fn decode_segment(segment: &format::Segment) -> RemoteSegment {
    RemoteSegment {
        name: SegmentName {
            base_offset: Offset::new(segment.base_offset()),
            leader_epoch: LeaderEpoch::new(segment.leader_epoch()),
            random: segment.random(),
        },
        end_offset: Offset::new(segment.end_offset()),
        bytes: segment.bytes(),
        first_timestamp: Timestamp::new(segment.first_timestamp()),
        largest_timestamp: Timestamp::new(segment.largest_timestamp()),
        uploaded_at: Timestamp::new(segment.uploaded_at()),
    }
}
