//! Tracks the transactions in a partition's segments, and verifies the transaction indexes against
//! them.

use core::ops::RangeInclusive;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::FileLengths;
use super::segments::verdict;
use crate::cli::json::Json;
use crate::coordinator::transaction::TransactionMetadata;
use crate::log::{AbortedTransaction, FileKind, file_name};
use crate::partition::Producers;
use crate::record::{Batch, EndTransactionMarker};
use crate::types::{Instant, Now, Offset, ProducerId, Timestamp};

/// An abort marker in a segment.
#[derive(Debug)]
struct AbortMarker {
    producer: ProducerId,
    /// The range in which the transaction's first offset must lie. The exact offset is unknown,
    /// because the first records may have been deleted.
    first_offsets: RangeInclusive<Offset>,
    has_records: bool,
}

/// The transactions of one partition.
#[derive(Debug, Default)]
pub(super) struct TransactionScan {
    /// First offset of each open transaction.
    open: BTreeMap<ProducerId, Offset>,
    last_markers: BTreeMap<ProducerId, Offset>,
    commits: usize,
    aborts: BTreeMap<Offset, AbortMarker>,
    end_offset: Offset,
    indexed: Vec<AbortedTransaction>,
    damaged_indexes: Vec<String>,
}

/// Returns `Some(true)` for a commit marker, `Some(false)` for an abort marker, and `None` for any
/// other batch.
pub(super) fn commits(batch: &Batch<'_>) -> Option<bool> {
    if !batch.header().attributes.is_control() {
        return None;
    }
    let mut scratch = Vec::new();
    let record = batch.records(0, &mut scratch).ok()?.next()?.ok()?;
    Some(EndTransactionMarker::from_record(&record)?.committed)
}

/// Returns the name and contents of each file of the given kind.
fn contents(
    directory: &Path,
    files: &FileLengths,
    kind: FileKind,
) -> impl Iterator<Item = (String, Option<Vec<u8>>)> {
    files.iter().filter(move |((_, of), _)| *of == kind).map(move |((base, _), _)| {
        let name = file_name(*base, kind);
        let bytes = fs::read(directory.join(&name)).ok();
        (name, bytes)
    })
}

impl TransactionScan {
    /// Reads the partition's transaction indexes.
    pub(super) fn new(directory: &Path, files: &FileLengths) -> Self {
        let mut scan = Self::default();
        for (name, bytes) in contents(directory, files, FileKind::TransactionIndex) {
            match bytes.and_then(|bytes| AbortedTransaction::parse_index(&bytes)) {
                Some(entries) => scan.indexed.extend(entries),
                None => scan.damaged_indexes.push(name),
            }
        }
        scan
    }

    /// Processes a batch. Must be called for every batch of the partition, in order.
    pub(super) fn take(&mut self, batch: &Batch<'_>) {
        let header = batch.header();
        let (producer, offset) = (header.producer_id, header.base_offset);
        self.end_offset = header.next_offset();
        let Some(commits) = commits(batch) else {
            // Ignore empty batches: compaction leaves them behind for transactions that have ended.
            if header.attributes.is_transactional() && header.record_count > 0 {
                self.open.entry(producer).or_insert(offset);
            }
            return;
        };
        let first = self.open.remove(&producer);
        let previous = self.last_markers.insert(producer, header.next_offset());
        if commits {
            self.commits += 1;
        } else {
            let first_offsets = previous.unwrap_or_default()..=first.unwrap_or(offset);
            let has_records = first.is_some();
            self.aborts.insert(offset, AbortMarker { producer, first_offsets, has_records });
        }
    }

    /// Compares the transaction index entries with the abort markers and describes the result. A
    /// marker at or after offset `unsealed` needs no entry yet, because the entries of the active
    /// segment are kept in checkpoints.
    fn check_index(&self, unsealed: Offset) -> String {
        let mut unindexed: BTreeMap<_, _> = self.aborts.iter().collect();
        let (mut good, mut bad) = (0, 0);
        for entry in self.indexed.iter().filter(|entry| entry.marker_offset < self.end_offset) {
            let holds = unindexed.remove(&entry.marker_offset).is_some_and(|it| {
                it.producer == entry.producer_id && it.first_offsets.contains(&entry.first_offset)
            });
            *(if holds { &mut good } else { &mut bad }) += 1;
        }
        let mut verdict = verdict((good, bad));
        let missing =
            unindexed.iter().filter(|(at, it)| ***at < unsealed && it.has_records).count();
        if missing > 0 {
            verdict += &format!(", {missing} missing");
        }
        self.damaged_indexes.iter().for_each(|name| verdict += &format!(", {name} is damaged"));
        verdict
    }

    /// Returns a JSON summary of the transactions, or null if the partition has none.
    pub(super) fn json(&self, unsealed: Offset) -> Json {
        let has_index = !self.indexed.is_empty() || !self.damaged_indexes.is_empty();
        if self.open.is_empty() && self.last_markers.is_empty() && !has_index {
            return Json::Null;
        }
        let open = self.open.iter().map(|(id, first)| {
            Json::object([("producer_id", id.get().into()), ("first_offset", first.get().into())])
        });
        Json::object([
            ("commit_markers", self.commits.into()),
            ("abort_markers", self.aborts.len().into()),
            ("index", Json::Text(self.check_index(unsealed))),
            ("open", Json::list(open)),
        ])
    }

    pub(super) fn index_entries(&self) -> Json {
        Json::list(self.indexed.iter().map(|entry| {
            Json::object([
                ("producer_id", entry.producer_id.get().into()),
                ("first_offset", entry.first_offset.get().into()),
                ("marker_offset", entry.marker_offset.get().into()),
                ("last_stable_offset", entry.last_stable_offset.get().into()),
            ])
        }))
    }
}

/// Lists the producers in each producer snapshot file.
pub(super) fn snapshots(directory: &Path, files: &FileLengths) -> Json {
    let (now, mut rows) = (Now::new(Instant::new(0), Timestamp::NONE), Vec::new());
    for (name, bytes) in contents(directory, files, FileKind::ProducerSnapshot) {
        let Some(producers) = bytes.and_then(|bytes| Producers::from_snapshot(&bytes, now)) else {
            rows.push(Json::object([("file", Json::Text(name)), ("fault", Json::text("damaged"))]));
            continue;
        };
        rows.extend(producers.sorted().into_iter().map(|(id, it)| {
            Json::object([
                ("file", Json::text(&name)),
                ("producer_id", id.get().into()),
                ("epoch", i32::from(it.epoch.get()).into()),
                ("coordinator_epoch", it.coordinator_epoch.into()),
                ("transaction_first_offset", it.transaction_first_offset.map(Offset::get).into()),
            ])
        }));
    }
    Json::List(rows)
}

/// Decodes a record of `__transaction_state` as the coordinator does.
pub(super) fn state(key: &[u8], value: Option<&[u8]>) -> Option<Vec<(String, Json)>> {
    let (id, it) = TransactionMetadata::decode(key, value).ok()??;
    let mut partitions = Vec::new();
    for (topic, indexes) in it.partitions.by_topic() {
        partitions.extend(indexes.iter().map(|index| format!("{topic}:{index}")));
    }
    Some(Json::fields([
        ("transactional_id", Json::text(id)),
        ("state", Json::text(it.status.name())),
        ("producer_id", it.producer.id.get().into()),
        ("epoch", i32::from(it.producer.epoch.get()).into()),
        ("partitions", Json::Text(partitions.join(" "))),
    ]))
}
