//! Failed log directories. Their partitions are offline for the rest of this run; all other
//! partitions continue.
//!
//! An offline partition's data that is only in memory and in the write-ahead log is written to an
//! archive, a separate write-ahead log that the next startup reads. A long outage therefore ties up
//! neither memory nor this shard's log.

use std::collections::VecDeque;

use super::directories::FIRST;
use super::{Owner, PartitionSource, Store, StoreEvent, StoreFault};
use crate::io::{DiskError, DiskOp, DiskQueue, DiskResult};
use crate::log::Unsynced;
use crate::planted::{Bug, planted};
use crate::types::{Lsn, Now, PartitionSequence, Uuid};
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

#[derive(Debug, Default)]
pub(super) struct Offline {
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
    pub(super) fn is_settled(&self) -> bool {
        self.closing.is_empty() && self.waiting.is_empty() && self.under_way.is_none()
    }

    /// Whether an archive is on its way to the disk.
    pub(super) fn is_archiving(&self) -> bool {
        !self.is_settled() && !self.is_refused
    }
}

impl Kept {
    fn bytes(&self) -> u64 {
        let payloads = self.entries.iter().flat_map(|entry| &entry.payload);
        payloads.map(|payload| payload.len() as u64).sum()
    }

    /// Adds a partition's state and its unsynced bytes from memory to the archive. With these,
    /// recovery needs none of the partition's earlier write-ahead log entries.
    fn take(&mut self, store: &mut Store, slot: u32) {
        self.slots.push(slot);
        self.records.push(store.record_of(slot));
        let partition = &store.partitions[slot as usize];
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
        source.entries.sort_by_key(place);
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

impl Store {
    /// Takes a failed log directory and its partitions offline.
    ///
    /// # Errors
    ///
    /// The first log directory failed, or the process has too many open files. The broker cannot
    /// continue.
    pub(super) fn directory_failed(
        &mut self,
        index: usize,
        error: DiskError,
    ) -> Result<(), StoreFault> {
        let directory = self.directories.place(index).clone();
        // Both cases are fatal: the first directory holds the checkpoints, and the limit on
        // open files affects every directory, not only this one.
        if index == FIRST || error == DiskError::TooManyOpenFiles {
            return Err(StoreFault::Log(directory.path, error));
        }
        if self.directories.set_offline(index) {
            self.events.push(StoreEvent::DirectoryFailed(directory, error));
            self.take_offline(index);
        }
        Ok(())
    }

    /// Takes a log directory offline after another shard reported its failure.
    pub fn set_offline(&mut self, id: Uuid, now: Now) {
        let Some(index) = self.log_directory(id).map(|directory| directory.index) else { return };
        if self.directories.set_offline(index) {
            self.take_offline(index);
            self.continue_checkpoint(now);
        }
    }

    fn take_offline(&mut self, index: usize) {
        self.close_lane(index);
        self.plan_lanes();
        self.give_move_up_to(index);
        let inside = self.slots.values().copied().filter(|slot| {
            // Skip a partition whose move has a complete copy in another directory. It may continue
            // there; `Store::end_move` decides.
            let is_inside = self.partitions[*slot as usize].log.log_directory().index == index;
            is_inside && !self.moves.is_deciding(*slot)
        });
        let mut inside: Vec<u32> = inside.collect();
        inside.sort_unstable();
        inside.into_iter().for_each(|slot| self.take_partition_offline(slot));
        self.continue_leaving();
    }

    pub(super) fn take_partition_offline(&mut self, slot: u32) {
        self.retire(slot);
        self.offline.closing.push((slot, self.lane_of(slot).wal.last_lsn()));
    }

    /// Archives the data from previous runs of partitions whose log directory is unavailable.
    pub fn keep(&mut self, sources: impl Iterator<Item = PartitionSource>) {
        let mut kept = Kept::default();
        for source in sources {
            self.may_have_lost = true;
            kept.take_source(source);
        }
        if !kept.records.is_empty() || !kept.entries.is_empty() {
            self.offline.waiting.push_back(kept);
            self.next_archive();
        }
    }

    /// Whether all data of offline partitions is durably archived.
    pub fn is_kept(&self) -> bool {
        self.offline.is_settled()
    }

    /// Writes all newly offline partitions to one archive, once none of them has requests in
    /// flight.
    pub(super) fn continue_offline(&mut self) {
        let is_closed = |(slot, lsn): &(u32, Lsn)| {
            self.lane_of(*slot).has_settled(*lsn) && self.outstanding(*slot) == 0
        };
        if self.offline.closing.is_empty() || !self.offline.closing.iter().all(is_closed) {
            return;
        }
        let mut kept = Kept::default();
        for (slot, _) in std::mem::take(&mut self.offline.closing) {
            kept.take(self, slot);
        }
        self.offline.waiting.push_back(kept);
        self.next_archive();
    }

    fn next_archive(&mut self) {
        if self.offline.under_way.is_some() || self.offline.is_refused {
            return;
        }
        let Some(mut kept) = self.offline.waiting.pop_front() else { return };
        let spare_bytes = self.directories.space(FIRST, &mut self.requests).0.spare_bytes();
        if self.recovered && spare_bytes < kept.bytes() {
            // The archive does not fit, so retry later. Writing it now would fill the device, and
            // appends to healthy partitions would be refused.
            self.offline.is_refused = true;
            return self.offline.waiting.push_front(kept);
        }
        if planted(Bug::ForgetOffline) {
            (kept.records, kept.entries) = Default::default();
        }
        self.offline.archives += 1;
        // Derive the archive's id from the write-ahead log's. That id is random, so adding a
        // counter is very unlikely to give an id that another shard uses.
        let wal_id = self.config.wal_id.wrapping_add(self.offline.archives);
        let (records, entries) = (kept.records.clone(), kept.entries.clone());
        let archive = Archive::new(wal_id, &self.config.wal_parent, records, entries);
        self.offline.under_way = Some((archive, kept));
        self.continue_archive();
    }

    fn continue_archive(&mut self) {
        let (archive, _) = self.offline.under_way.as_mut().expect("one is under way");
        if let Some(op) = archive.ask() {
            let owner = Owner::Archive.encode();
            return DiskQueue::new(owner, &mut self.requests).push(TOKEN_ARCHIVE, op);
        }
        let (_, kept) = self.offline.under_way.take().expect("just seen");
        for slot in kept.slots {
            self.checkpointer.removed(slot);
            self.drop_partition(slot);
        }
        self.next_archive();
    }

    pub(super) fn archive_completed(
        &mut self,
        token: u32,
        result: DiskResult,
    ) -> Result<(), StoreFault> {
        if token == TOKEN_GIVEN_UP {
            return Ok(());
        }
        let (archive, _) = self.offline.under_way.as_mut().expect("it asked");
        match archive.completed(result) {
            Ok(()) => self.continue_archive(),
            // The device is full: retry when it has space. During startup the error is fatal
            // instead, because waiting would make the broker hang without a message.
            Err(DiskError::Full) if self.recovered => {
                let (archive, kept) = self.offline.under_way.take().expect("just seen");
                self.offline.waiting.push_front(kept);
                self.offline.is_refused = true;
                let remove = DiskOp::RemoveDirectory { path: archive.unfinished() };
                let owner = Owner::Archive.encode();
                DiskQueue::new(owner, &mut self.requests).push(TOKEN_GIVEN_UP, remove);
            }
            Err(error) => return Err(StoreFault::Wal(error)),
        }
        Ok(())
    }

    /// Retries a refused archive, now that the first log directory may have room.
    pub(super) fn retry_archive(&mut self) {
        self.offline.is_refused = false;
        self.next_archive();
    }
}
