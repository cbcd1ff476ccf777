//! Failed log directories. Their partitions are offline for the rest of this run; all other
//! partitions continue.
//!
//! An offline partition's data that is only in memory and in the write-ahead log is written to an
//! archive, a separate write-ahead log that the next startup reads. A long outage therefore ties up
//! neither memory nor this shard's log.

use std::collections::VecDeque;

use crate::io::{DiskError, DiskOp, DiskResult};
use crate::log::Unsynced;
use crate::planted::{Bug, planted};
use crate::store::output::Outputs;
use crate::store::table::PartitionTable;
use crate::store::{Owner, PartitionSource, StoreConfig, StoreFault};
use crate::types::{ColdSort as _, Lsn, PartitionSequence};
use crate::wal::{Archive, ArchivedEntry, EntryKind, EntryMeta, ReplayedEntry};

const TOKEN_ARCHIVE: u32 = 0;
const TOKEN_GIVEN_UP: u32 = 1;

/// The contents of one archive.
#[derive(Debug, Default)]
struct Kept {
    records: Vec<Vec<u8>>,
    entries: VecDeque<ArchivedEntry>,
    /// Partitions that stay in the store until the archive is durable.
    slots: Vec<u32>,
}

impl Kept {
    fn bytes(&self) -> u64 {
        let payloads = self.entries.iter().flat_map(|entry| &entry.payload);
        payloads.map(|payload| payload.len() as u64).sum()
    }

    /// Adds a partition's state and its unsynced bytes from memory to the archive. With these,
    /// recovery needs none of the partition's earlier write-ahead log entries.
    fn take(&mut self, slot: u32, table: &mut PartitionTable) {
        self.slots.push(slot);
        self.records.push(table.record_of(slot));
        let partition = &table[slot];
        let entry = |Unsynced { place, bytes, is_batch }| {
            // Older write-ahead logs may hold some of these bytes too, and recovery must not replay
            // later bytes before earlier ones. So these entries get the lowest sequence numbers
            // that are valid after the last truncation, and are replayed first.
            let (kind, sequence) =
                if is_batch { (EntryKind::Append, 1) } else { (EntryKind::Carry, 0) };
            let meta = EntryMeta {
                kind,
                partition: partition.id,
                sequence: PartitionSequence::new(partition.truncation_sequence.get() + sequence),
                segment_base_offset: place.segment_base_offset,
                position: place.position,
            };
            ArchivedEntry { meta, payload: bytes.to_vec() }
        };
        self.entries.extend(partition.log.unsynced().into_iter().map(entry));
    }

    /// Adds a partition's data from previous runs to the archive. Duplicate entries are dropped.
    /// They occur after an interrupted startup, which leaves both an archive and the write-ahead
    /// logs that it was made from.
    fn take_source(&mut self, mut source: PartitionSource) {
        let place = |it: &ReplayedEntry| {
            let EntryMeta { sequence, kind, segment_base_offset, position, .. } = it.meta;
            (sequence, kind as u8, segment_base_offset, position, it.payload.len())
        };
        source.entries.cold_sort_by_key(place);
        source.entries.dedup_by_key(|it| place(it));
        self.records.extend(source.record_bytes);
        self.entries.extend(
            source
                .entries
                .into_iter()
                .map(|entry| ArchivedEntry { meta: entry.meta, payload: vec![entry.payload] }),
        );
    }
}

#[derive(Debug, Default)]
pub(crate) struct Offline {
    /// Offline partitions that cannot be archived until their requests in flight have completed and
    /// the write-ahead log is durable up to the given LSN.
    closing: Vec<(u32, Lsn)>,
    /// Archives waiting to be written.
    waiting: VecDeque<Kept>,
    /// Set if the first waiting archive did not fit on the device.
    is_refused: bool,
    under_way: Option<(Archive, Kept)>,
    archives: u64,
}

impl Offline {
    /// Whether all data of offline partitions has been archived.
    pub(crate) fn is_settled(&self) -> bool {
        self.closing.is_empty() && self.waiting.is_empty() && self.under_way.is_none()
    }

    /// Whether an archive is on its way to the disk.
    pub(crate) fn is_archiving(&self) -> bool {
        !self.is_settled() && !self.is_refused
    }

    /// Adds a partition that has gone offline. `lsn` is the last entry of its write-ahead log.
    pub(crate) fn close(&mut self, slot: u32, lsn: Lsn) {
        self.closing.push((slot, lsn));
    }

    pub(crate) fn closing(&self) -> &[(u32, Lsn)] {
        &self.closing
    }

    /// Queues one archive for all closing partitions. None of them may have requests in flight.
    pub(crate) fn keep_closed(&mut self, table: &mut PartitionTable) {
        let mut kept = Kept::default();
        self.closing.drain(..).for_each(|(slot, _)| kept.take(slot, table));
        self.waiting.push_back(kept);
    }

    /// Queues an archive of data from previous runs. Returns whether there is any.
    pub(crate) fn keep(&mut self, sources: impl Iterator<Item = PartitionSource>) -> bool {
        let mut kept = Kept::default();
        sources.for_each(|source| kept.take_source(source));
        let has_data = !kept.records.is_empty() || !kept.entries.is_empty();
        self.waiting.extend(has_data.then_some(kept));
        has_data
    }

    /// Begins the next archive, if the first log directory's `spare_bytes` allow it.
    pub(crate) fn next_archive(
        &mut self,
        spare_bytes: u64,
        is_recovered: bool,
        config: &StoreConfig,
        out: &mut Outputs,
    ) {
        if self.under_way.is_some() || self.is_refused {
            return;
        }
        let Some(mut kept) = self.waiting.pop_front() else { return };
        if is_recovered && spare_bytes < kept.bytes() {
            // The archive does not fit, so retry later. Writing it now would fill the device, and
            // appends to healthy partitions would be refused.
            self.is_refused = true;
            return self.waiting.push_front(kept);
        }
        if planted(Bug::ForgetOffline) {
            (kept.records, kept.entries) = Default::default();
        }
        self.archives += 1;
        // Derive the archive's id from the write-ahead log's. That id is random, so adding a
        // counter is very unlikely to give an id that another shard uses.
        let wal_id = config.wal_id.wrapping_add(self.archives);
        let (records, entries) = (kept.records.clone(), kept.entries.clone());
        let mut archive = Archive::new(wal_id, &config.wal_parent, records, entries);
        out.queue(Owner::Archive).push(TOKEN_ARCHIVE, archive.ask().expect("nothing is written"));
        self.under_way = Some((archive, kept));
    }

    /// Handles a disk result. Once an archive is durable, returns the partitions that it keeps.
    pub(crate) fn completed(
        &mut self,
        token: u32,
        result: DiskResult,
        is_recovered: bool,
        out: &mut Outputs,
    ) -> Result<Option<Vec<u32>>, StoreFault> {
        if token == TOKEN_GIVEN_UP {
            return Ok(None);
        }
        let (archive, _) = self.under_way.as_mut().expect("it asked");
        match archive.completed(result) {
            Ok(()) => match archive.ask() {
                Some(op) => out.queue(Owner::Archive).push(TOKEN_ARCHIVE, op),
                None => return Ok(self.under_way.take().map(|(_, kept)| kept.slots)),
            },
            // The device is full: retry when it has space. During startup the error is fatal
            // instead, because waiting would make the broker hang without a message.
            Err(DiskError::Full) if is_recovered => {
                let (archive, kept) = self.under_way.take().expect("just seen");
                self.waiting.push_front(kept);
                self.is_refused = true;
                let remove = DiskOp::RemoveDirectory { path: archive.unfinished() };
                out.queue(Owner::Archive).push(TOKEN_GIVEN_UP, remove);
            }
            Err(error) => return Err(StoreFault::Wal(error)),
        }
        Ok(None)
    }

    /// Allows a refused archive again, now that the first log directory may have room.
    pub(crate) fn retry(&mut self) {
        self.is_refused = false;
    }
}
