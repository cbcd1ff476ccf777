//! Keeps the newest backup of `_schemas` up to date. It works in rounds, makes one request at a time,
//! and holds one piece in memory.

use std::collections::BTreeSet;

use super::{
    FORMAT, PIECE_MAGIC, SCHEMA_INDEX, SchemaIndex, SchemaLeadership, SchemaPiece,
    schema_backup_numbers,
};
use crate::log::AbortedTransaction;
use crate::prng::Prng;
use crate::record::Batches;
use crate::tier::purge::DELETIONS_MAX;
use crate::tier::{
    BucketDone, BucketError, BucketOp, BucketResult, ClusterKeys, ObjectVersion, Precondition,
    RestoreFence, envelope,
};
use crate::types::{Offset, ProducerId, Timestamp};

/// A larger batch is a piece of its own.
const PIECE_BYTES: u64 = 1 << 20;
/// The log is copied anew when its pieces have doubled, and have then grown by this many.
const SPARE_PIECES: usize = 64;
/// An unchanged log is compared with the bucket once in this many rounds.
const ROUNDS_PER_CHECK: u32 = 120;

/// The state of the leader at the beginning of a round.
#[derive(Clone, Copy, Debug, Default)]
pub struct SchemaLogFacts {
    pub now: Timestamp,
    pub next_producer_id: ProducerId,
    pub start: Offset,
    /// Compaction may have dropped tombstones before this offset.
    pub first_dirty: Offset,
    pub last_stable: Offset,
    pub end: Offset,
}

#[derive(Debug)]
pub enum SchemaBackupStep {
    /// The result goes to [`SchemaBackupWriter::completed`].
    Ask(BucketOp),
    /// Committed batches, the first one whole, for [`SchemaBackupWriter::log_read`].
    Read { offset: Offset, bytes_max: u64 },
    /// The round is complete.
    Done,
    /// The round has ended for this reason.
    Failed(String),
}

#[derive(Debug, Default)]
enum SchemaTask {
    #[default]
    PassFence,
    ListBackups,
    GetIndex,
    ReadLastBatch(SchemaIndex, ObjectVersion),
    ListPieces(SchemaIndex, ObjectVersion),
    ReadPiece,
    /// With the end and the checksum of its last batch.
    PutPiece(SchemaPiece, Offset, u32),
    PutIndex,
    Delete,
}

/// The next index. It outlasts a failed round, so that a retry repeats no finished piece.
#[derive(Debug)]
struct IndexDraft {
    index: SchemaIndex,
    precondition: Precondition,
    /// The pieces that were listed before this index was written, and that it lacks. No index can
    /// name them after that write, because it breaks the precondition of their writers.
    leftovers: BTreeSet<SchemaPiece>,
}

/// Serves one leadership. Its host may abandon a round between two steps.
#[derive(Debug)]
pub struct SchemaBackupWriter {
    keys: ClusterKeys,
    leadership: SchemaLeadership,
    prng: Prng,
    facts: SchemaLogFacts,
    task: SchemaTask,
    /// The number of the newest backup, or that of the draft.
    number: u32,
    /// The last index that the log was found to continue.
    matched: Option<SchemaIndex>,
    draft: Option<IndexDraft>,
    /// The end of the backup, if the last round was complete.
    settled_end: Option<Offset>,
    rounds: u32,
    notice: Option<String>,
}

impl SchemaBackupWriter {
    pub fn new(keys: ClusterKeys, leadership: SchemaLeadership, prng: Prng) -> Self {
        Self {
            keys,
            leadership,
            prng,
            facts: SchemaLogFacts::default(),
            task: SchemaTask::default(),
            number: 0,
            matched: None,
            draft: None,
            settled_end: None,
            rounds: 0,
            notice: None,
        }
    }

    /// A problem for the log, which does not stop the round.
    pub fn take_notice(&mut self) -> Option<String> {
        self.notice.take()
    }

    pub fn begin(&mut self, facts: SchemaLogFacts) -> SchemaBackupStep {
        (self.facts, self.rounds) = (facts, (self.rounds + 1) % ROUNDS_PER_CHECK);
        let is_unchanged = self.settled_end >= Some(facts.last_stable) && self.rounds > 0;
        // An empty log must not hide the newest backup behind an empty one.
        if is_unchanged || facts.last_stable <= facts.start {
            return SchemaBackupStep::Done;
        }
        self.settled_end = None;
        self.draft.take_if(|it| it.index.end < facts.start);
        self.ask(SchemaTask::PassFence, BucketOp::Get { key: self.keys.fence() })
    }

    pub fn completed(&mut self, result: BucketResult) -> SchemaBackupStep {
        let next_id = self.facts.next_producer_id;
        let result = match self.task {
            SchemaTask::PassFence => RestoreFence::pass(result, self.keys, next_id),
            _ => result,
        };
        match (core::mem::take(&mut self.task), result) {
            (_, Err(error)) => {
                self.draft.take_if(|_| error == BucketError::Conflict);
                SchemaBackupStep::Failed(error.to_string())
            }
            (SchemaTask::PassFence, _) if self.draft.is_some() => self.copy(),
            (SchemaTask::PassFence, _) => {
                self.ask(SchemaTask::ListBackups, BucketOp::List { folder: self.keys.schemas() })
            }
            (SchemaTask::ListBackups, Ok(BucketDone::Names(names))) => {
                self.number = schema_backup_numbers(&names).pop().unwrap_or(0);
                self.ask(SchemaTask::GetIndex, BucketOp::Get { key: self.key(SCHEMA_INDEX) })
            }
            (SchemaTask::GetIndex, Ok(BucketDone::Object(None))) => self.begin_next("has no index"),
            (SchemaTask::GetIndex, Ok(BucketDone::Object(Some((bytes, version))))) => {
                match SchemaIndex::decode(&bytes) {
                    Ok(index) => self.compare(index, version),
                    Err(what) => self.begin_next(&format!("has an index that {what}")),
                }
            }
            (SchemaTask::ListPieces(index, version), Ok(BucketDone::Names(names))) => {
                self.update(index, version, &names)
            }
            (SchemaTask::PutPiece(piece, end, crc), _) => {
                let index = &mut self.draft.as_mut().expect("it has the piece").index;
                index.pieces.push(piece);
                (index.end, index.last_crc) = (end, crc);
                self.copy()
            }
            (SchemaTask::PutIndex, _) => self.index_written(),
            (SchemaTask::Delete, _) => SchemaBackupStep::Done,
            (task, Ok(done)) => unreachable!("{task:?} is not answered by {done:?}"),
        }
    }

    pub fn log_read(&mut self, bytes: &[u8], aborted: &[AbortedTransaction]) -> SchemaBackupStep {
        if let SchemaTask::ReadLastBatch(index, version) = core::mem::take(&mut self.task) {
            let found = Batches::new(bytes).next().map(|batch| *batch.header());
            return match found.map(|it| (it.next_offset(), it.crc)) {
                Some(it) if it == (index.end, index.last_crc) => self.list_pieces(index, version),
                _ => self.begin_next("ends with a batch that the log lacks"),
            };
        }
        let start = self.draft.as_ref().expect("it has asked for a piece").index.end;
        let (mut body, mut end, mut crc) = (Vec::with_capacity(bytes.len()), start, 0);
        for batch in Batches::new(bytes) {
            let header = batch.header();
            // The checksum does not cover the base offset.
            let is_in_place = (end..self.facts.end).contains(&header.last_offset());
            if !is_in_place || !batch.checksum_holds() {
                break;
            }
            (end, crc) = (header.next_offset(), header.crc);
            if !header.attributes.is_control() && !aborted.iter().any(|it| it.contains(header)) {
                body.extend_from_slice(batch.bytes());
            }
        }
        if end == start {
            return SchemaBackupStep::Failed(format!(
                "the log has no intact batch at offset {end}"
            ));
        }
        let piece =
            SchemaPiece { start: start.get().cast_unsigned(), random: self.prng.next_u64() };
        let bytes = envelope::seal_as(FORMAT, PIECE_MAGIC, &body);
        let put = BucketOp::Put { key: self.key(piece), bytes, precondition: Precondition::None };
        self.ask(SchemaTask::PutPiece(piece, end, crc), put)
    }

    /// Finds out whether the log continues the newest backup.
    fn compare(&mut self, index: SchemaIndex, version: ObjectVersion) -> SchemaBackupStep {
        let (own, other, facts) = (self.leadership, index.writer, self.facts);
        if other.topic != own.topic {
            self.begin_next("is of another topic of that name")
        } else if other.incarnation == own.incarnation && other.epoch > own.epoch {
            SchemaBackupStep::Failed("a later leader has written the backup".to_owned())
        } else if self.matched.as_ref() == Some(&index) {
            self.list_pieces(index, version)
        } else if index.end > facts.end || index.end <= facts.start {
            self.begin_next("ends with a batch that the log lacks")
        } else if index.end > facts.last_stable {
            // The batch cannot be read until this leader's high watermark has passed it.
            SchemaBackupStep::Done
        } else {
            let offset = Offset::new(index.end.get() - 1);
            self.task = SchemaTask::ReadLastBatch(index, version);
            SchemaBackupStep::Read { offset, bytes_max: 1 }
        }
    }

    fn list_pieces(&mut self, index: SchemaIndex, version: ObjectVersion) -> SchemaBackupStep {
        self.matched = Some(index.clone());
        self.ask(SchemaTask::ListPieces(index, version), BucketOp::List { folder: self.key("") })
    }

    /// Extends or replaces the pieces of a backup that the log continues.
    fn update(
        &mut self,
        mut index: SchemaIndex,
        version: ObjectVersion,
        names: &[String],
    ) -> SchemaBackupStep {
        let SchemaLogFacts { start, first_dirty, last_stable, .. } = self.facts;
        let mut leftovers: BTreeSet<_> =
            names.iter().filter_map(|name| SchemaPiece::parse(name)).collect();
        let missing = index.pieces.iter().find(|piece| !leftovers.contains(piece)).copied();
        if let Some(key) = missing.map(|piece| self.key(piece)) {
            self.notice = Some(format!("the object {key} is missing, so _schemas is copied again"));
        } else if index.end >= last_stable {
            self.settled_end = Some(index.end);
            return SchemaBackupStep::Done;
        }
        let is_scattered = index.pieces.len() >= 2 * index.copied_pieces as usize + SPARE_PIECES;
        if missing.is_some() || is_scattered || index.end < start.max(first_dirty) {
            if index.start < start {
                return self.begin_next("has records from before the start of the log");
            }
            index = self.empty_index();
        }
        index.pieces.iter().for_each(|piece| _ = leftovers.remove(piece));
        let precondition = Precondition::Unchanged(version);
        self.draft = Some(IndexDraft { index, precondition, leftovers });
        self.copy()
    }

    /// Begins the next backup. `doubt` continues a sentence about the newest one.
    fn begin_next(&mut self, doubt: &str) -> SchemaBackupStep {
        self.notice = (self.number > 0).then(|| {
            format!("a new backup of _schemas begins, and {} stays: it {doubt}", self.key(""))
        });
        self.number = self.number.saturating_add(1);
        let (index, leftovers) = (self.empty_index(), BTreeSet::new());
        self.draft = Some(IndexDraft { index, precondition: Precondition::Absent, leftovers });
        self.copy()
    }

    fn empty_index(&self) -> SchemaIndex {
        SchemaIndex { start: self.facts.start, end: self.facts.start, ..SchemaIndex::default() }
    }

    /// Reads the draft's next piece, or writes its index after the last one.
    fn copy(&mut self) -> SchemaBackupStep {
        let key = self.key(SCHEMA_INDEX);
        let IndexDraft { index, precondition, .. } = self.draft.as_mut().expect("one was begun");
        if index.end < self.facts.last_stable {
            self.task = SchemaTask::ReadPiece;
            return SchemaBackupStep::Read { offset: index.end, bytes_max: PIECE_BYTES };
        }
        (index.writer, index.written_at) = (self.leadership, self.facts.now);
        if index.copied_pieces == 0 {
            index.copied_pieces = index.pieces.len() as u32;
        }
        let put = BucketOp::Put { key, bytes: index.encode(), precondition: precondition.clone() };
        self.ask(SchemaTask::PutIndex, put)
    }

    fn index_written(&mut self) -> SchemaBackupStep {
        let IndexDraft { index, leftovers, .. } = self.draft.take().expect("it was written");
        (self.settled_end, self.matched) = (Some(index.end), Some(index));
        // The next change of the backup finds the remaining leftovers again.
        let keys: Vec<_> = leftovers.iter().take(DELETIONS_MAX).map(|it| self.key(it)).collect();
        match keys.is_empty() {
            true => SchemaBackupStep::Done,
            false => self.ask(SchemaTask::Delete, BucketOp::Delete { keys }),
        }
    }

    fn ask(&mut self, task: SchemaTask, op: BucketOp) -> SchemaBackupStep {
        self.task = task;
        SchemaBackupStep::Ask(op)
    }

    fn key(&self, name: impl core::fmt::Display) -> String {
        format!("{}{name}", self.keys.schema_backup(self.number))
    }
}
