//! Adds entries to the write-ahead logs, and finishes the work that waited for their commits.

use super::append::Lack;
use super::lanes::{Lane, LaneIndex};
use super::{AppendError, Appended, Outcome, Owner, Reply, Store, StoreEvent};
use crate::io::{BLOCK_BYTES, DiskQueue};
use crate::log::Place;
use crate::partition::LogEnd;
use crate::planted::{Bug, planted};
use crate::types::{Lsn, Now};
use crate::wal::{EntryKind, EntryMeta, Logged, Urgency};

/// Work to do once a write-ahead log is durable up to `lsn`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Commit {
    lsn: Lsn,
    slot: u32,
    end: LogEnd,
    pub(super) answer: Option<(Reply, Appended)>,
    /// Set if the entry is a copy of the segment's partial last block, and the partition's segment
    /// writes wait until that copy is durable.
    releases: bool,
}

impl Lane {
    /// Notes that the partition is durable up to `end` once this log is durable up to its last
    /// entry.
    #[inline]
    pub(super) fn await_last(&mut self, slot: u32, end: LogEnd, answer: Option<(Reply, Appended)>) {
        let lsn = self.wal.last_lsn();
        self.commits.push_back(Commit { lsn, slot, end, answer, releases: false });
    }
}

impl Store {
    /// Whether a commit of the partition is pending.
    pub(super) fn awaits_commit_of(&self, slot: u32) -> bool {
        self.lane_of(slot).commits.iter().any(|commit| commit.slot == slot)
    }

    /// Fails a deleted partition's appends without waiting for their commit.
    pub(super) fn drop_commits_of(&mut self, slot: u32) {
        self.lanes[self.partitions[slot as usize].lane].commits.retain(|commit| {
            let answer = commit.answer.filter(|_| commit.slot == slot);
            let refusal = |(reply, _)| StoreEvent::Appended(reply, Err(AppendError::NotHere));
            self.events.extend(answer.map(refusal));
            commit.slot != slot
        });
    }

    /// Adds a batch to the partition's write-ahead log.
    pub(super) fn log_batch(&mut self, slot: u32, place: Place, head: &[u8], body: &[u8]) {
        let partition = &mut self.partitions[slot as usize];
        let meta = EntryMeta {
            kind: EntryKind::Append,
            partition: partition.id,
            sequence: partition.sequence.next(),
            segment_base_offset: place.segment_base_offset,
            position: place.position,
        };
        let wal = &mut self.lanes[partition.lane].wal;
        let logged = wal.append(&meta, head, body, Urgency::Ordinary);
        if partition.is_recorded() {
            self.checkpointer.changed(slot);
        }
        if partition.needed_generation().is_none() {
            wal.add_carried();
        }
        partition.logged(logged.generation, place);
    }

    /// Copies the segment's partial last block into the newest file of the write-ahead log. Set
    /// `holds` if the block's only durable copy is in the segment. Segment writes then wait until
    /// the new copy is durable, so that a torn rewrite of the block loses nothing.
    pub(super) fn carry(&mut self, slot: u32, holds: bool) -> Option<Logged> {
        let partition = &mut self.partitions[slot as usize];
        let Lane { wal, commits, .. } = &mut self.lanes[partition.lane];
        // If the write-ahead log has no room for the copy, the next checkpoint tries again.
        if !wal.has_room(BLOCK_BYTES, Urgency::MakesRoom) {
            return None;
        }
        let (place, bytes) = partition.log.partial_block()?;
        let Place { segment_base_offset, position } = place;
        let meta = EntryMeta {
            kind: EntryKind::Carry,
            partition: partition.id,
            sequence: partition.sequence,
            segment_base_offset,
            position,
        };
        let logged = wal.append(&meta, &[], &bytes, Urgency::MakesRoom);
        if partition.needed_generation().is_none() {
            wal.add_carried();
        }
        partition.carried(logged.generation, place);
        let end = partition.end();
        if holds {
            partition.log.hold();
        }
        commits.push_back(Commit { lsn: logged.lsn, slot, end, answer: None, releases: holds });
        Some(logged)
    }

    /// Acknowledges the appends that a log's latest commit made durable, and makes them visible.
    pub(super) fn wal_committed(&mut self, lane: LaneIndex, now: Now) {
        let durable = self.lanes[lane].wal.durable_lsn();
        while let Some(commit) = self.lanes[lane].commits.pop_front_if(|it| it.lsn <= durable) {
            let Commit { slot, end, answer, releases, .. } = commit;
            let partition = &mut self.partitions[slot as usize];
            let is_online = self.directories.is_online(partition.log.log_directory());
            let releases = releases && !planted(Bug::ForgetRelease);
            if (releases || partition.log.awaits_first_commit()) && is_online {
                let mut queue = DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests);
                partition.log.release(&mut queue);
            }
            partition.set_durable_end(end);
            self.show(slot);
            if let Some((reply, mut appended)) = answer {
                appended.at.1 = now.instant;
                appended.checkpoint_until = self.checkpointer.ran_until(now.instant);
                if let Outcome::Answered(answer) = self.acknowledge(slot, Some(reply), appended) {
                    self.events.push(StoreEvent::Appended(reply, answer));
                }
            }
        }
    }

    /// Whether the first write-ahead log has room for a metadata entry of `bytes`. If not, retry in
    /// a later event loop turn.
    pub fn has_metadata_room(&mut self, bytes: usize) -> bool {
        self.has_urgent_room(LaneIndex::FIRST, bytes)
    }

    pub fn has_full_directory(&self) -> bool {
        !self.directories.all_have_room(u64::MAX, None)
    }

    /// Whether a log has room for an entry of `bytes` that overtakes waiting appends.
    pub(super) fn has_urgent_room(&mut self, lane: LaneIndex, bytes: usize) -> bool {
        // On a full device the entry may use the write-ahead log's reserved room, because the entry
        // may record a deletion that frees disk space.
        let is_device_full = match lane {
            LaneIndex::FIRST => self.directories.are_full(),
            _ => self.directories.is_full(self.lanes[lane].directory),
        };
        let is_full = is_device_full || self.checkpoints_are_in_vain(lane);
        let wal = &mut self.lanes[lane].wal;
        let has_room = wal.has_room(bytes, Urgency::MakesRoom)
            && (is_full || wal.is_starved() || wal.can_carry_after(bytes));
        // Only a checkpoint frees write-ahead log room, and on an idle shard no append would
        // request one.
        if !has_room && !self.lacks_checkpoint(lane) {
            match lane {
                LaneIndex::FIRST => self.wait_for(Lack::Checkpoint, bytes),
                _ => self.wait_for_lane(lane, Lack::Checkpoint, bytes),
            }
        }
        has_room
    }

    /// Logs a metadata entry, which belongs to no partition. It is durable when
    /// [`Wal::durable_lsn`](crate::wal::Wal::durable_lsn) reaches its LSN.
    ///
    /// # Panics
    ///
    /// If there is no room.
    pub fn log_metadata(&mut self, entry: &[u8]) -> Logged {
        let meta = EntryMeta::without_partition(EntryKind::Metadata);
        self.lanes.first.wal.append(&meta, entry, &[], Urgency::MakesRoom)
    }
}
