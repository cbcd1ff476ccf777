//! Ends transactions. An open transaction blocks every `read_committed` consumer, so the records
//! that end it may use the write-ahead log's reserve on a full device.

use super::append::AppendClass;
use super::{Batch, Marker, Outcome, Reply, Store};
use crate::io::MemoryRange;
use crate::types::Now;

/// Maximum open transactions that each reserve write-ahead log room for a whole commit. The markers
/// of further transactions are assumed to share commits.
const LONE_MARKERS_MAX: usize = 256;
const MARKERS_PER_BLOCK: usize = 16;

impl Store {
    /// Appends a marker, or queues it until there is room.
    pub fn end_transaction(
        &mut self,
        slot: u32,
        marker: Marker,
        reply: Reply,
        now: Now,
    ) -> Outcome {
        let (header, body) = marker.batch(now.timestamp);
        let batch = Batch { header: &header, body: &body, log_append_time: None };
        let kept = || MemoryRange::copy_of(&body);
        self.append_or_queue_as(&AppendClass::Marker(marker), slot, &batch, kept, Some(reply), now)
    }

    /// As [`Store::append_or_queue`], for a coordinator's record that ends an open transaction.
    pub fn append_decision(
        &mut self,
        slot: u32,
        batch: &Batch<'_>,
        body: &MemoryRange,
        reply: Reply,
        now: Now,
    ) -> Outcome {
        self.append_or_queue_as(
            &AppendClass::Decision,
            slot,
            batch,
            || body.clone(),
            Some(reply),
            now,
        )
    }
}

/// The write-ahead log room that the markers of `open` transactions need, in units of a commit with
/// one block.
pub(super) fn marker_reserve(open: usize) -> usize {
    open.min(LONE_MARKERS_MAX) + open / MARKERS_PER_BLOCK
}
