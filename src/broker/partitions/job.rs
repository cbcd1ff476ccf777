//! Jobs: work that is too slow for a shard's event loop. Each job is a pure function with its
//! inputs, and runs on a worker thread.

use super::coordinator_log::{self, LoadedBatches};
use super::dead_letters::{LetterBatch, LetterOrder};
use super::questions::{Ask, AskError, FoundRecord};
use super::schema_check::{BatchRejection, SchemaCheck};
use super::topics::{TopicEntry, Topics};
use super::view::ShardView;
use crate::io::MemoryRange;
use crate::log::{CompactionStep, CompactionWork, FoundBatch, Ranges, TimestampTarget};
use crate::mirror::copy::{BatchComparison, SourceBatches};
use crate::record::{
    Batch, BatchHeader, Codec, Compression, DecompressError, HEADER_BYTES, Invalid, Rules,
    SECTION_BYTES_MAX, SkimError, Skimmer, SubjectIndex, TimestampType, Validated, decompress,
    recompress, validate, validate_with_schemas,
};
use crate::store::{Destination, Reply};
use crate::types::{ConnectionId, ShardId, Timestamp, TopicPartition};

/// Records up to this size are decompressed inline.
pub(crate) const SMALL_BYTES: usize = 64 << 10;
/// A batch of at most [`SMALL_BYTES`] is validated inline while it expands by at most this factor,
/// to at most [`VALIDATED_INLINE_BYTES_MAX`]. A job costs a copy and two wake-ups, and the workers
/// have only some of the processors. The factor keeps a request's time in proportion to its size.
const VALIDATED_INLINE_EXPANSION_MAX: usize = 32;
const VALIDATED_INLINE_BYTES_MAX: usize = 512 << 10;
/// Limit on the uncompressed size of a batch that is recompressed, since the whole batch is then
/// held in memory. If twice the maximum batch size is larger, that is the limit instead. Kafka has
/// no such limit.
const RECOMPRESSED_BYTES_MAX: usize = 16 << 20;

#[derive(Debug)]
pub struct Job {
    pub id: TopicPartition,
    /// The destination of the result.
    pub reply: Reply,
    work: Work,
}

#[derive(Debug)]
enum Work {
    FindRecord(FoundBatch),
    Prepare {
        connection: ConnectionId,
        bytes: MemoryRange,
        rules: Rules,
        compression: Option<Compression>,
        schemas: Option<SchemaCheck>,
    },
    LoadedBatches(Vec<u8>),
    Compact(Box<CompactionStep>),
    Letters(Box<LetterOrder>),
    Compare(Vec<u8>, SourceBatches),
}

/// A validated batch in its topic's compression.
#[derive(Debug)]
pub struct Prepared {
    pub header: BatchHeader,
    /// The batch without its header.
    pub body: MemoryRange,
}

impl Prepared {
    /// Converts the batch into an [`Ask::Append`] for partition `id`.
    pub fn into_ask(self, topics: &Topics, id: TopicPartition, now: Timestamp) -> Ask {
        let log_append_time = topics.by_id(id.topic).and_then(|entry| entry.log_append_time(now));
        Ask::Append { header: Box::new(self.header), body: self.body, log_append_time }
    }
}

/// The result of a job.
#[derive(Debug)]
pub enum JobResult {
    /// The result of a search by timestamp.
    Found(Result<Option<FoundRecord>, AskError>),
    /// The batch has no matching record. The search continues with this target.
    NotInBatch(TimestampTarget),
    LoadedBatches(LoadedBatches),
    /// A batch to be appended.
    Prepared {
        /// The connection that sent the batch.
        connection: ConnectionId,
        prepared: Result<Prepared, BatchRejection>,
        /// The job's [`Job::working_bytes_max`].
        working_bytes_max: usize,
    },
    /// A batch has an unknown schema id. Its job runs again after [`Job::renew_subjects`].
    AwaitsSchemas(Box<Job>),
    /// The result of one step of a compaction.
    Compacted(Box<CompactionWork>),
    /// A batch of dead letters; `None` if their records are damaged.
    Letters(Option<Box<LetterBatch>>),
    Compared(BatchComparison),
}

impl Job {
    /// Creates a job that searches a batch for the first record at or after a timestamp.
    pub fn find_record(id: TopicPartition, reply: Reply, found: FoundBatch) -> Self {
        Self { id, reply, work: Work::FindRecord(found) }
    }

    /// Creates a job that validates a batch and converts it to the topic's compression.
    pub fn prepare(
        (connection, id): (ConnectionId, TopicPartition),
        reply: Reply,
        bytes: MemoryRange,
        rules: Rules,
        entry: &TopicEntry,
        view: &ShardView,
    ) -> Self {
        let (compression, schemas) = (entry.compression(), SchemaCheck::of(entry, view));
        Self { id, reply, work: Work::Prepare { connection, bytes, rules, compression, schemas } }
    }

    /// Gives the job the registry's latest ids. `is_current` is false if it has failed to catch up.
    pub fn renew_subjects(&mut self, index: SubjectIndex, is_current: bool) {
        if let Work::Prepare { schemas: Some(check), .. } = &mut self.work {
            check.renew(index, is_current);
        }
    }

    /// Creates a job that decodes a coordinator's records from the batches in `bytes`.
    pub fn load_batches(id: TopicPartition, reply: Reply, bytes: Vec<u8>) -> Self {
        Self { id, reply, work: Work::LoadedBatches(bytes) }
    }

    /// Creates a job that runs one compaction step for a partition of `shard`. No request waits for
    /// its result.
    pub fn compact(id: TopicPartition, shard: ShardId, step: Box<CompactionStep>) -> Self {
        let reply = Reply::new(shard, Destination::Compaction, 0);
        Self { id, reply, work: Work::Compact(step) }
    }

    pub fn compose_letters(reply: Reply, order: Box<LetterOrder>) -> Self {
        Self { id: order.key.partition, reply, work: Work::Letters(order) }
    }

    /// Creates a job that compares copied batches with those of their source.
    pub fn compare_batches(
        id: TopicPartition,
        reply: Reply,
        ours: Vec<u8>,
        theirs: SourceBatches,
    ) -> Self {
        Self { id, reply, work: Work::Compare(ours, theirs) }
    }

    /// Whether a client's batch should be prepared by a job: it is large and must be decompressed
    /// or compressed.
    pub fn is_needed_for(bytes: &[u8], rules: &Rules, compression: Option<Compression>) -> bool {
        if bytes.len() <= SMALL_BYTES / 8 {
            return false;
        }
        let Ok(header) = BatchHeader::decode(bytes) else { return false };
        let codec = header.attributes.codec().unwrap_or(Codec::None);
        let changes = compression.is_some_and(|compression| compression.codec() != codec);
        changes || (codec != Codec::None && bytes.len() > SMALL_BYTES && rules.looks_into(&header))
    }

    /// The largest decompressed size at which a client's batch of `bytes` needs no job.
    #[inline]
    pub(crate) fn inline_bytes_max(bytes: usize) -> usize {
        (bytes * VALIDATED_INLINE_EXPANSION_MAX).clamp(SMALL_BYTES, VALIDATED_INLINE_BYTES_MAX)
    }

    /// Maximum memory that the job needs in addition to its input: the decompressed records and the
    /// output batch.
    pub fn working_bytes_max(&self) -> usize {
        let Work::Prepare { bytes, rules, compression: Some(_), .. } = &self.work else { return 0 };
        let codec = BatchHeader::decode(bytes).ok().map(|header| header.attributes.codec());
        let plain = codec == Some(Ok(Codec::None));
        rules.bytes_max + if plain { 0 } else { recompressed_bytes_max(rules) }
    }

    /// True if running the job inline is cheaper than using a worker.
    pub fn is_small(&self) -> bool {
        match &self.work {
            Work::FindRecord(found) => {
                let header = &found.header;
                let append_time =
                    header.attributes.timestamp_type() == TimestampType::LogAppendTime;
                let plain = header.attributes.codec() == Ok(Codec::None);
                append_time || (plain && header.total_bytes() <= SMALL_BYTES)
            }
            Work::Prepare { .. } | Work::Compact(_) | Work::Letters(_) | Work::Compare(..) => false,
            Work::LoadedBatches(bytes) => coordinator_log::is_small(bytes),
        }
    }

    pub fn run(self) -> JobResult {
        let working_bytes_max = self.working_bytes_max();
        match self.work {
            Work::FindRecord(found) => match find_record(&found) {
                Ok(None) => JobResult::NotInBatch(found.next_target()),
                result => JobResult::Found(result),
            },
            Work::LoadedBatches(bytes) => {
                JobResult::LoadedBatches(coordinator_log::load_batches(&bytes))
            }
            Work::Prepare { connection, ref bytes, rules, compression, ref schemas } => {
                let prepared =
                    match (prepare(bytes, &rules, compression, schemas.as_ref()), schemas) {
                        (Err(Invalid::SchemaId), Some(check)) => match check.rejection(bytes) {
                            Some(rejection) => Err(rejection),
                            None => return JobResult::AwaitsSchemas(Box::new(self)),
                        },
                        (result, _) => result.map_err(BatchRejection::Invalid),
                    };
                JobResult::Prepared { connection, prepared, working_bytes_max }
            }
            Work::Letters(order) => JobResult::Letters(order.compose().map(Box::new)),
            Work::Compare(ours, theirs) => JobResult::Compared(BatchComparison::of(&ours, theirs)),
            Work::Compact(step) => JobResult::Compacted(Box::new(step.run())),
        }
    }
}

fn prepare(
    bytes: &MemoryRange,
    rules: &Rules,
    compression: Option<Compression>,
    schemas: Option<&SchemaCheck>,
) -> Result<Prepared, Invalid> {
    let validated = match schemas {
        Some(check) => validate_with_schemas(bytes, rules, &check.rules())?,
        None => validate(bytes, rules)?,
    };
    match compression {
        Some(compression) if validated.header.attributes.codec() != Ok(compression.codec()) => {
            recompressed(&validated, rules, compression)
        }
        _ => {
            let body = bytes.slice(HEADER_BYTES..bytes.len());
            Ok(Prepared { header: validated.header, body })
        }
    }
}

/// Converts a validated batch to another codec.
///
/// # Errors
/// Fails if the records cannot be decompressed, or are too large uncompressed or in the new codec.
pub(crate) fn recompressed(
    validated: &Validated<'_>,
    rules: &Rules,
    compression: Compression,
) -> Result<Prepared, Invalid> {
    let (header, stored) = (&validated.header, validated.stored_section);
    let codec = header.attributes.codec().map_err(|_| Invalid::UnknownCodec)?;
    let section_bytes_max = rules.section_bytes_max.min(recompressed_bytes_max(rules));
    let mut scratch = Vec::new();
    let section = match codec {
        Codec::None => stored,
        _ => {
            decompress(codec, stored, section_bytes_max, &mut scratch)?;
            &scratch
        }
    };
    let mut out = Vec::new();
    let header =
        recompress(header, section, compression, &mut out).map_err(|_| Invalid::TooLarge)?;
    if out.len() > rules.bytes_max {
        return Err(Invalid::TooLarge);
    }
    Ok(Prepared { header, body: MemoryRange::copy_of(&out[HEADER_BYTES..]) })
}

/// Maximum uncompressed size of a batch that is recompressed.
fn recompressed_bytes_max(rules: &Rules) -> usize {
    RECOMPRESSED_BYTES_MAX.max(rules.bytes_max.saturating_mul(2))
}

fn find_record(found: &FoundBatch) -> Result<Option<FoundRecord>, AskError> {
    let header = &found.header;
    let record =
        |offset, timestamp| FoundRecord { offset, timestamp, leader_epoch: header.leader_epoch };
    let first = header.base_offset.max(found.log_start);
    let is_append_time = header.attributes.timestamp_type() == TimestampType::LogAppendTime;
    let append_time = is_append_time.then_some(header.max_timestamp);
    let has_gaps = header.record_count <= header.last_offset_delta;
    if is_append_time && !has_gaps {
        return Ok(Some(record(first, header.max_timestamp)));
    }
    let bytes = joined(&found.bytes);
    let batch = Batch::first(&bytes).map_err(|_| AskError::Storage)?;
    let records = Skimmer::new(header, batch.stored_section(), SECTION_BYTES_MAX);
    let mut best: Option<FoundRecord> = None;
    for candidate in records.map_err(|_| AskError::Storage)? {
        let (offset, timestamp) = match candidate {
            Ok(it) => (it.offset, append_time.unwrap_or(it.timestamp)),
            // The batch is too large to decompress. Return its first offset: that may be too early,
            // but it skips no matching record.
            Err(SkimError::Decompress(DecompressError::TooLarge)) => {
                return Ok(Some(record(first, append_time.unwrap_or(header.base_timestamp))));
            }
            Err(_) => return Err(AskError::Storage),
        };
        let is_match = timestamp >= found.timestamp && offset >= first;
        if is_match && best.is_none_or(|it| timestamp > it.timestamp) {
            best = Some(record(offset, timestamp));
            if !found.wants_largest || timestamp >= header.max_timestamp {
                break;
            }
        }
    }
    Ok(best)
}

fn joined(ranges: &Ranges) -> Vec<u8> {
    ranges.iter().flat_map(|range| range.iter().copied()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{BatchBuilder, BatchOptions, NewRecord};
    use crate::types::Offset;

    #[test]
    fn an_append_time_does_not_match_offsets_that_compaction_has_removed() {
        let (mut builder, timestamp) =
            (BatchBuilder::new(BatchOptions::default()), Timestamp::new(5));
        builder.append(&NewRecord { timestamp, key: None, value: None, headers: &[] }).unwrap();
        builder.extend_to(Offset::new(3)).unwrap();
        let mut bytes = Vec::new();
        let mut header = builder.finish(&mut bytes).unwrap();
        header.attributes = header.attributes.with_timestamp_type(TimestampType::LogAppendTime);
        let offsets = [0, 1].map(Offset::new).map(|log_start| {
            let bytes = [MemoryRange::copy_of(&bytes)].into_iter().collect();
            let found = FoundBatch { header, bytes, timestamp, wants_largest: false, log_start };
            find_record(&found).unwrap().map(|record| record.offset.get())
        });
        assert_eq!(offsets, [Some(0), None]);
    }
}
