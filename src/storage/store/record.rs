//! Encodes and decodes a partition's checkpoint record (`schema/internal/checkpoint.fbs`).

use flatbuffers::FlatBufferBuilder;

use crate::formats::checkpoint as format;
use crate::log::{AbortedTransaction, LeaderEpochs, LogCheckpoint, Place};
use crate::partition::{EndedTransaction, Partition, ProducerBatch, ProducerEntry, Producers};
use crate::planted::{Bug, planted};
use crate::types::{
    LeaderEpoch, Now, Offset, PartitionIndex, PartitionSequence, Position, ProducerEpoch,
    ProducerId, Timestamp, TopicPartition, Uuid,
};

/// Maximum batches decoded per producer. Bounds the work for an invalid record, which is then
/// rejected.
const BATCHES_READ_MAX: usize = 16;
/// Exclusive limit for decoded offsets, positions and sequences, so that adding to them later
/// cannot overflow.
const NUMBERS_BELOW: u64 = 1 << 62;

/// The state of one partition in a checkpoint.
#[derive(Clone, Debug, Default)]
pub struct PartitionRecord {
    pub id: TopicPartition,
    /// Id of the log directory that holds the partition.
    pub log_directory: Uuid,
    /// Sequence of the last change that this state includes.
    pub sequence: PartitionSequence,
    /// Sequence number of the last truncation. Recovery ignores write-ahead log entries before it.
    pub truncation_sequence: PartitionSequence,
    pub high_watermark: Offset,
    pub log: LogCheckpoint,
    pub epochs: LeaderEpochs,
    pub producers: Producers,
    /// The transactions aborted in segments that are not sealed.
    pub aborted: Vec<AbortedTransaction>,
    /// The first offset that compaction has not scanned.
    pub first_dirty_offset: Offset,
}

/// Encodes a partition's current state as a checkpoint record. `log` supplies the progress of its
/// log, and `sequence` the number of the last change included.
pub(super) fn encode(
    builder: &mut FlatBufferBuilder<'_>,
    partition: &Partition,
    log: &LogCheckpoint,
    sequence: PartitionSequence,
) -> Vec<u8> {
    let state = RecordedState {
        id: partition.id,
        log_directory: partition.log.log_directory().id,
        sequence,
        truncation_sequence: partition.truncation_sequence,
        high_watermark: partition.replica.has_peers().then(|| partition.high_watermark().offset),
        log,
        epochs: &partition.epochs,
        producers: &partition.producers,
        aborted: partition.log.recently_aborted(log.synced.segment_base_offset),
        first_dirty_offset: partition.first_dirty_offset,
    };
    state.encode(builder)
}

impl PartitionRecord {
    /// Encodes the record for a checkpoint that is written while no broker runs.
    pub fn encode(&self) -> Vec<u8> {
        let state = RecordedState {
            id: self.id,
            log_directory: self.log_directory,
            sequence: self.sequence,
            truncation_sequence: self.truncation_sequence,
            high_watermark: Some(self.high_watermark),
            log: &self.log,
            epochs: &self.epochs,
            producers: &self.producers,
            aborted: &self.aborted,
            first_dirty_offset: self.first_dirty_offset,
        };
        state.encode(&mut FlatBufferBuilder::new())
    }
}

/// The fields of a [`PartitionRecord`], borrowed.
struct RecordedState<'a> {
    id: TopicPartition,
    log_directory: Uuid,
    sequence: PartitionSequence,
    truncation_sequence: PartitionSequence,
    /// `None` if the partition has no other replicas.
    high_watermark: Option<Offset>,
    log: &'a LogCheckpoint,
    epochs: &'a LeaderEpochs,
    producers: &'a Producers,
    aborted: &'a [AbortedTransaction],
    first_dirty_offset: Offset,
}

impl RecordedState<'_> {
    fn encode(&self, builder: &mut FlatBufferBuilder<'_>) -> Vec<u8> {
        let Self { log, aborted, .. } = *self;
        builder.reset();
        let producers = self.producers.sorted().into_iter();
        let producers: Vec<_> =
            producers.map(|(id, entry)| encode_producer(builder, id, entry)).collect();
        let producers = builder.create_vector(&producers);
        let epochs = self.epochs.entries().iter();
        let epochs: Vec<_> =
            epochs.map(|(epoch, start)| format::Epoch::new(epoch.get(), start.get())).collect();
        let epochs = builder.create_vector(&epochs);
        let aborted = (!aborted.is_empty())
            .then(|| builder.create_vector_from_iter(aborted.iter().map(encode_aborted)));
        let ended = self.producers.ended_transactions();
        let ended: Vec<_> = ended
            .map(|it| format::EndedTransaction::new(it.first_offset.get(), it.marker_offset.get()))
            .collect();
        let ended = (!ended.is_empty()).then(|| builder.create_vector(&ended));
        let resets = self.producers.resets();
        let resets = (!resets.is_empty())
            .then(|| builder.create_vector_from_iter(resets.iter().map(|it| it.get())));
        let (timestamp, offset) = log.largest.unwrap_or((Timestamp::NONE, Offset::new(-1)));
        let record = format::Partition::create(
            builder,
            &format::PartitionArgs {
                topic: Some(&id_of(self.id.topic)),
                partition: self.id.partition.get(),
                log_directory: Some(&id_of(self.log_directory)),
                sequence: self.sequence.get(),
                segment_base_offset: log.synced.segment_base_offset.get(),
                synced_position: log.synced.position.get(),
                largest_timestamp: timestamp.get(),
                largest_timestamp_offset: offset.get(),
                end_offset: log.end_offset.get(),
                log_start_offset: log.start_offset.get(),
                logged_segment_base_offset: log.logged.segment_base_offset.get(),
                logged_position: log.logged.position.get(),
                epochs: Some(epochs),
                producers: Some(producers),
                first_dirty_offset: self.first_dirty_offset.get(),
                first_timestamp: log.first_timestamp.unwrap_or(Timestamp::NONE).get(),
                aborted,
                ended,
                resets,
                high_watermark: self.high_watermark.map_or(-1, Offset::get),
                truncation_sequence: self.truncation_sequence.get(),
            },
        );
        builder.finish(record, None);
        builder.finished_data().to_vec()
    }
}

/// An upper bound for the encoded size of a partition's state, if it had `producers` more producers
/// and `aborted` more aborted transactions.
pub(super) fn bytes_max(partition: &Partition, producers: usize, aborted: usize) -> usize {
    const TABLE_BYTES_MAX: usize = 320;
    let tables = 1 + partition.producers.len() + producers;
    let structs = partition.log.recently_aborted(Offset::ZERO).len()
        + aborted
        + partition.producers.resets().len()
        + partition.epochs.entries().len()
        + partition.producers.ended_transactions().count();
    tables * TABLE_BYTES_MAX + structs * size_of::<format::AbortedTransaction>()
}

fn id_of(id: Uuid) -> format::Id {
    let (high, low) = id.halves();
    format::Id::new(high, low)
}

fn encode_producer<'b>(
    builder: &mut FlatBufferBuilder<'b>,
    id: ProducerId,
    entry: &ProducerEntry,
) -> flatbuffers::WIPOffset<format::Producer<'b>> {
    let batches: Vec<_> = entry
        .batches
        .iter()
        .map(|batch| {
            format::ProducerBatch::new(
                batch.first_sequence,
                batch.last_sequence,
                batch.last_offset.get(),
                batch.timestamp.get(),
            )
        })
        .collect();
    let batches = builder.create_vector(&batches);
    format::Producer::create(
        builder,
        &format::ProducerArgs {
            producer_id: id.get(),
            producer_epoch: entry.epoch.get(),
            last_timestamp: entry.last_timestamp.get(),
            seen: entry.seen.get(),
            batches: Some(batches),
            coordinator_epoch: entry.coordinator_epoch,
            starts_at_zero: entry.starts_at_zero,
            transaction_first_offset: entry.transaction_first_offset.map_or(-1, Offset::get),
            last_marker_offset: entry.last_marker_offset.map_or(-1, Offset::get),
        },
    )
}

/// Decodes a checkpoint record; `None` if it is invalid. A producer without a last write time gets
/// `now`.
pub(super) fn decode(bytes: &[u8], now: Now) -> Option<PartitionRecord> {
    // The FlatBuffers verifier's limit of a million tables also bounds the number of producers.
    let record = flatbuffers::root::<format::Partition<'_>>(bytes).ok()?;
    let topic = record.topic()?;
    let directory = record.log_directory()?;
    if !is_possible(&record) {
        return None;
    }
    let producers = decode_producers(&record, now)?;
    let aborted: Vec<_> = record.aborted().into_iter().flatten().map(decode_aborted).collect();
    if !AbortedTransaction::are_possible(&aborted) {
        return None;
    }
    let epochs =
        record.epochs().into_iter().flatten().map(|epoch| {
            (LeaderEpoch::new(epoch.leader_epoch()), Offset::new(epoch.start_offset()))
        });
    let timestamp = Timestamp::new(record.largest_timestamp());
    let synced = Place {
        segment_base_offset: Offset::new(record.segment_base_offset()),
        position: Position::new(record.synced_position()),
    };
    Some(PartitionRecord {
        id: TopicPartition {
            topic: Uuid::from_halves(topic.high(), topic.low()),
            partition: PartitionIndex::new(record.partition()),
        },
        log_directory: Uuid::from_halves(directory.high(), directory.low()),
        sequence: PartitionSequence::new(record.sequence()),
        truncation_sequence: PartitionSequence::new(record.truncation_sequence()),
        high_watermark: optional(record.high_watermark())
            .unwrap_or(Offset::new(record.end_offset())),
        log: LogCheckpoint {
            synced,
            logged: Place {
                segment_base_offset: Offset::new(record.logged_segment_base_offset()),
                position: Position::new(record.logged_position()),
            },
            start_offset: Offset::new(record.log_start_offset()),
            end_offset: Offset::new(record.end_offset()),
            first_timestamp: Timestamp::new(record.first_timestamp()).known(),
            largest: timestamp.known().zip(Some(Offset::new(record.largest_timestamp_offset()))),
        },
        epochs: epochs.collect(),
        producers,
        aborted,
        first_dirty_offset: Offset::new(record.first_dirty_offset().clamp(0, record.end_offset())),
    })
}

fn decode_producers(record: &format::Partition<'_>, now: Now) -> Option<Producers> {
    let mut producers = Producers::default();
    for producer in record.producers().into_iter().flatten() {
        let batches = producer.batches().into_iter().flatten().map(|batch| ProducerBatch {
            first_sequence: batch.first_sequence(),
            last_sequence: batch.last_sequence(),
            last_offset: Offset::new(batch.last_offset()),
            timestamp: Timestamp::new(batch.timestamp()),
            checksum: None,
            is_committed: false,
        });
        let entry = ProducerEntry {
            seen: Timestamp::new(producer.seen()).known().unwrap_or(now.trusted),
            epoch: ProducerEpoch::new(producer.producer_epoch()),
            last_timestamp: Timestamp::new(producer.last_timestamp()),
            batches: batches.take(BATCHES_READ_MAX).collect(),
            coordinator_epoch: producer.coordinator_epoch(),
            starts_at_zero: producer.starts_at_zero(),
            transaction_first_offset: optional(producer.transaction_first_offset())
                .filter(|_| !planted(Bug::ForgetOpenTransactions)),
            last_marker_offset: optional(producer.last_marker_offset()),
        };
        producers.restore(ProducerId::new(producer.producer_id()), entry).ok()?;
    }
    for ended in record.ended().into_iter().flatten() {
        producers.restore_ended(EndedTransaction {
            first_offset: optional(ended.first_offset())?,
            marker_offset: optional(ended.marker_offset())?,
        });
    }
    for reset in record.resets().into_iter().flatten() {
        producers.restore_reset(optional(reset).filter(|_| reset < record.end_offset())?);
    }
    Some(producers)
}

fn optional(offset: i64) -> Option<Offset> {
    (offset >= 0).then(|| Offset::new(offset))
}

fn encode_aborted(aborted: &AbortedTransaction) -> format::AbortedTransaction {
    format::AbortedTransaction::new(
        aborted.producer_id.get(),
        aborted.first_offset.get(),
        aborted.marker_offset.get(),
        aborted.last_stable_offset.get(),
    )
}

fn decode_aborted(aborted: &format::AbortedTransaction) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: ProducerId::new(aborted.producer_id()),
        first_offset: Offset::new(aborted.first_offset()),
        marker_offset: Offset::new(aborted.marker_offset()),
        last_stable_offset: Offset::new(aborted.last_stable_offset()),
    }
}

/// Whether a record's offsets, sequences and epochs are in range and consistent.
fn is_possible(record: &format::Partition<'_>) -> bool {
    let (base, end) = (record.segment_base_offset(), record.end_offset());
    let starts = [base, record.log_start_offset()];
    let epochs: Vec<_> = record.epochs().into_iter().flatten().collect();
    let ascend = |pair: &[&format::Epoch]| {
        pair[0].leader_epoch() < pair[1].leader_epoch()
            && pair[0].start_offset() < pair[1].start_offset()
    };
    starts.iter().all(|start| (0..=end).contains(start))
        && [end.cast_unsigned(), record.sequence(), record.synced_position()]
            .iter()
            .all(|number| *number < NUMBERS_BELOW)
        && record.high_watermark() <= end
        && record.truncation_sequence() <= record.sequence()
        && epochs.windows(2).all(ascend)
}
