//! Appends on a full device. Clients' records are refused; groups and transactions continue by
//! using the reserves.

use core::time::Duration;

use super::append::{AppendClass, Lack, with_carried};
use super::{AppendError, Batch, DirectorySpace, Outcome, Owner, Reply, Store};
use crate::io::DiskQueue;
use crate::types::{Instant, Now, Uuid};
use crate::wal::Urgency;

/// How long the write-ahead log counts as full after it refused an append. Only another append can
/// show whether it has room again, and clients retry within this time.
const LOG_FULL_FOR: Duration = Duration::from_secs(1);

impl Store {
    /// The log directories that refuse clients' records. A full write-ahead log affects all that
    /// log to it.
    pub fn refusing_directories(&self, now: Instant) -> impl Iterator<Item = Uuid> {
        let refuses = move |it: &DirectorySpace<'_>| {
            let lane = &self.lanes[self.lanes.of_directory(it.directory.index)];
            let lacks_space = lane.lacks_space || self.lanes.first.lacks_space;
            it.is_full || lacks_space || now < lane.is_full_until
        };
        self.directories().filter(refuses).map(|it| it.directory.id)
    }

    /// Handles an append while the device is full. The append succeeds or is refused at once. It
    /// never waits for space, because it would block all appends queued after it.
    pub(super) fn append_to_full_device(
        &mut self,
        class: &AppendClass,
        slot: u32,
        batch: &Batch<'_>,
        reply: Option<Reply>,
        now: Now,
    ) -> Outcome {
        let (header, partition) = (batch.header, &self.partitions[slot as usize]);
        let (bytes, is_marker) = (header.total_bytes(), header.attributes.is_control());
        let may_borrow = is_marker || partition.settings.is_internal;
        let ends_transaction = matches!(class, AppendClass::Decision)
            || is_marker && partition.producers.has_open_transaction(header.producer_id);
        let lane = partition.lane;
        let is_admitted = !self.lanes[lane].wal.is_refused()
            && match ends_transaction {
                true => self.lanes[lane].wal.has_room(with_carried(bytes), Urgency::MakesRoom),
                false => may_borrow && self.borrow_reserve(slot, bytes),
            };
        if !is_admitted {
            let partition = &mut self.partitions[slot as usize];
            if matches!(class, AppendClass::Ordinary) {
                partition.producers.refused(header, now);
                partition.replica.has_refused_leader_only |=
                    reply.is_some_and(Reply::is_leader_only);
            }
            if !self.directories.space_of(partition.log.log_directory()).is_full() {
                self.lanes[lane].is_full_until = now.instant.after(LOG_FULL_FOR);
            }
            return Outcome::Answered(Err(AppendError::StorageFull));
        }
        // Proceed even if no memory can be freed. A transaction must be able to end, and on a full
        // device checkpoints may never free memory.
        self.make_memory(slot, bytes);
        let bypasses = self.bypass.has(slot);
        if !bypasses {
            self.lanes[lane].wal.keep_together(with_carried(bytes), Urgency::MakesRoom);
        }
        let outcome = self.append_in_room(class, slot, batch, reply, bypasses, now);
        let log = &mut self.partitions[slot as usize].log;
        log.limit_reservations();
        if !ends_transaction && !log.has_reserved(0) {
            log.reserve(&mut DiskQueue::new(Owner::Log(slot).encode(), &mut self.requests));
        }
        outcome
    }

    /// Tries to borrow `bytes` from the device's reserve. Does not use the write-ahead log room
    /// that is reserved for transaction markers.
    fn borrow_reserve(&mut self, slot: u32, bytes: usize) -> bool {
        let lack = self.lane_of_mut(slot).lacks(with_carried(bytes));
        let lack = lack.or_else(|| (!self.make_memory(slot, bytes)).then_some(Lack::Memory));
        if lack > Some(Lack::Commit) {
            self.checkpointer.hurry();
        }
        let lacks_space = self.lane_of(slot).lacks_space;
        let log = &self.partitions[slot as usize].log;
        let space = self.directories.space_of(log.log_directory());
        // Admit the batch only if its segment can get the disk space. A batch that cannot be
        // written to its segment would block every checkpoint, and shutdown.
        let has_space = log.has_reserved(bytes as u64) || !log.is_starved() && space.has_reserve();
        lack.is_none() && !lacks_space && has_space && space.lend(slot, bytes as u64)
    }
}
