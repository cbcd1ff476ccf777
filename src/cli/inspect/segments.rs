//! Scans a segment's batches and verifies its indexes against them.

use std::fs::{self, File};
use std::path::Path;

use super::transactions::commits;
use crate::cli::CliError;
use crate::cli::files::read_at;
use crate::cli::json::Json;
use crate::cli::timestamp;
use crate::log::{FileKind, file_name};
use crate::metadata::WithheldRecord;
use crate::record::{Batch, Batches, BatchesEnd};
use crate::types::{Offset, Timestamp};

/// Size of each read from a segment file. A read is enlarged if one batch does not fit.
const WINDOW_BYTES: usize = 8 << 20;
pub(super) const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;
const OFFSET_ENTRY_BYTES: usize = 8;
const TIME_ENTRY_BYTES: usize = 12;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RecordListing {
    Off,
    Whole,
    /// For the metadata log: leaves out the values that may be credentials.
    Metadata,
}

/// The fields of a batch that index entries refer to.
#[derive(Clone, Copy, Debug)]
struct Known {
    position: u64,
    base_offset: Offset,
    last_offset: Offset,
    max_timestamp: Timestamp,
}

/// The result of scanning one segment.
#[derive(Debug, Default)]
pub(super) struct Scan {
    pub(super) base: Offset,
    pub(super) file_bytes: u64,
    believed: u64,
    batches: Vec<Known>,
    records: u64,
    fault: Option<String>,
    offset_index: String,
    time_index: String,
    listed: Vec<Json>,
}

impl Scan {
    /// Scans the whole batches in the first `believed` bytes of a segment.
    pub(super) fn of(
        directory: &Path,
        base: Offset,
        file_bytes: u64,
        believed: u64,
        listing: RecordListing,
        visit: &mut impl FnMut(&Batch<'_>),
    ) -> Result<Self, CliError> {
        let path = directory.join(file_name(base, FileKind::Log));
        let failed = |error| CliError::io(path.display(), &error);
        let file = File::open(&path).map_err(failed)?;
        let mut scan = Self { base, file_bytes, believed, ..Self::default() };
        let (mut position, mut window) = (0, WINDOW_BYTES);
        while position < believed && scan.fault.is_none() {
            let len = usize::try_from(believed - position).unwrap_or(window).min(window);
            let bytes = read_at(&file, position, len).map_err(failed)?;
            let taken = scan.take(&bytes, position, listing, visit);
            position += taken.0;
            // If the read held no whole batch, read more, unless the trusted bytes end mid-batch.
            window = if taken.0 == 0 { taken.1 } else { WINDOW_BYTES };
            if taken.0 == 0 && (taken.1 <= bytes.len() || len < window) {
                break;
            }
        }
        let index = fs::read(directory.join(file_name(base, FileKind::OffsetIndex)));
        scan.offset_index = index.map_or("missing".into(), |it| scan.check_offsets(&it));
        let index = fs::read(directory.join(file_name(base, FileKind::TimeIndex)));
        scan.time_index = index.map_or("missing".into(), |it| scan.check_times(&it));
        Ok(scan)
    }

    /// Processes the whole batches in `bytes`, which were read at file position `at`. Returns the
    /// number of bytes consumed and the number needed for the next batch.
    fn take(
        &mut self,
        bytes: &[u8],
        at: u64,
        listing: RecordListing,
        visit: &mut impl FnMut(&Batch<'_>),
    ) -> (u64, usize) {
        let mut batches = Batches::new(bytes);
        loop {
            let position = at + batches.position() as u64;
            let Some(batch) = batches.next() else { break };
            if !batch.checksum_holds() {
                self.fault = Some(format!("wrong checksum at byte {position}"));
                return (position - at, 0);
            }
            let header = batch.header();
            self.records += u64::from(header.record_count.max(0).unsigned_abs());
            self.batches.push(Known {
                position,
                base_offset: header.base_offset,
                last_offset: header.last_offset(),
                max_timestamp: header.max_timestamp,
            });
            visit(&batch);
            if listing != RecordListing::Off {
                self.list(&batch, listing);
            }
        }
        let taken = batches.position() as u64;
        let needed = match batches.end() {
            Some(BatchesEnd::Partial { bytes_needed }) => bytes_needed,
            Some(BatchesEnd::OldFormat(_) | BatchesEnd::Garbage(_)) => {
                self.fault = Some(format!("no record batch at byte {}", at + taken));
                0
            }
            _ => 0,
        };
        (taken, needed)
    }

    fn list(&mut self, batch: &Batch<'_>, listing: RecordListing) {
        let mut scratch = Vec::new();
        let Ok(records) = batch.records(DECOMPRESSED_BYTES_MAX, &mut scratch) else {
            self.fault =
                Some(format!("records at offset {} are damaged", batch.header().base_offset));
            return;
        };
        let header = batch.header();
        let producer = header.has_producer().then(|| header.producer_id.get());
        let marker = commits(batch).map(|commits| if commits { "commit" } else { "abort" });
        let is_metadata = listing == RecordListing::Metadata && !header.attributes.is_control();
        for record in records.map_while(Result::ok) {
            let time = timestamp::format(record.timestamp);
            let withheld = record.value.filter(|_| is_metadata).and_then(WithheldRecord::of);
            let mut fields = vec![
                ("offset".to_owned(), record.offset.get().into()),
                ("timestamp".to_owned(), Json::Text(time)),
                ("producer_id".to_owned(), producer.into()),
                ("marker".to_owned(), marker.map_or(Json::Null, Json::text)),
                Json::bytes("key", record.key.filter(|_| marker.is_none())),
                Json::bytes(
                    "value",
                    record.value.filter(|_| marker.is_none() && withheld.is_none()),
                ),
            ];
            fields.extend(withheld.map(|it| ("withheld".to_owned(), withheld_json(it))));
            self.listed.push(Json::Object(fields));
        }
    }

    /// Verifies that each offset index entry holds the position and last offset of a batch.
    /// Trailing zeros are preallocated space.
    fn check_offsets(&self, bytes: &[u8]) -> String {
        check_entries(bytes, OFFSET_ENTRY_BYTES, |entry| {
            let (relative, position) = (word(&entry[..4]), u64::from(word(&entry[4..])));
            let found = self.batches.binary_search_by_key(&position, |known| known.position);
            found.is_ok_and(|at| self.relative(self.batches[at].last_offset) == i64::from(relative))
        })
    }

    /// Verifies that each time index entry points into a batch with that maximum timestamp.
    fn check_times(&self, bytes: &[u8]) -> String {
        check_entries(bytes, TIME_ENTRY_BYTES, |entry| {
            let time = i64::from(word(&entry[..4])) << 32 | i64::from(word(&entry[4..8]));
            let relative = i64::from(word(&entry[8..]));
            let behind =
                self.batches.partition_point(|known| self.relative(known.base_offset) <= relative);
            let known = behind.checked_sub(1).map(|at| self.batches[at]);
            known.is_some_and(|known| {
                known.max_timestamp.get() == time && self.relative(known.last_offset) >= relative
            })
        })
    }

    fn relative(&self, offset: Offset) -> i64 {
        offset.get().wrapping_sub(self.base.get())
    }

    /// Returns the offset after the segment's last record.
    pub(super) fn end_offset(&self) -> Offset {
        self.batches.last().map_or(self.base, |known| known.last_offset.plus(1))
    }

    pub(super) fn take_records(&mut self) -> Vec<Json> {
        std::mem::take(&mut self.listed)
    }

    pub(super) fn json(&self) -> Json {
        let max = self.batches.iter().map(|known| known.max_timestamp).max();
        let fault = self.fault.as_ref().map_or(Json::Null, Json::text);
        Json::object([
            ("base_offset", self.base.get().into()),
            ("end_offset", self.end_offset().get().into()),
            ("bytes", self.file_bytes.into()),
            ("believed_bytes", self.believed.into()),
            ("batches", self.batches.len().into()),
            ("records", self.records.into()),
            ("max_timestamp", max.map_or(Json::Null, |max| Json::Text(timestamp::format(max)))),
            ("offset_index", Json::text(&self.offset_index)),
            ("time_index", Json::text(&self.time_index)),
            ("fault", fault),
        ])
    }
}

fn withheld_json(record: WithheldRecord) -> Json {
    Json::object([
        ("type", record.record_type.map(i64::from).into()),
        ("kind", record.kind.map_or(Json::Null, Json::text)),
        ("key", record.key.map_or(Json::Null, Json::Text)),
    ])
}

fn word(bytes: &[u8]) -> u32 {
    u32::from_be_bytes(bytes.try_into().expect("four bytes"))
}

pub(super) fn verdict((good, bad): (usize, usize)) -> String {
    match bad {
        0 => format!("{good} verified"),
        _ => format!("{good} verified, {bad} that do not match the batches"),
    }
}

/// Counts the index entries that hold. An entry of zeros after the first one is padding, and ends
/// the index.
fn check_entries(bytes: &[u8], entry_bytes: usize, holds: impl Fn(&[u8]) -> bool) -> String {
    let entries = bytes.chunks_exact(entry_bytes).enumerate();
    let used = entries.take_while(|(at, entry)| *at == 0 || entry.iter().any(|byte| *byte != 0));
    let good = used.clone().filter(|(_, entry)| holds(entry)).count();
    verdict((good, used.count() - good))
}
