//! The resets in a partition's log. Equal producer ids before and after a reset belong to producers
//! of different clusters.

use core::ops::Range;

use super::{Gaps, Marker, Producers};
use crate::planted::{Bug, planted};
use crate::record::{BatchHeader, producer_reset};
use crate::types::{Offset, ProducerId, Timestamp};

/// Each switch adds one reset. The limit guards against a source that sends nothing else.
const RESETS_MAX: usize = 64;
/// Bounds the work of one turn.
const ABORTS_AT_ONCE: usize = 256;

impl Producers {
    #[cold]
    pub(super) fn reset(&mut self, offset: Offset) {
        self.restore_reset(offset);
        if planted(Bug::MirrorKeepsProducers) {
            return;
        }
        (self.entries, self.refused) = Default::default();
        self.gaps = Gaps::default();
        if let Some(transactions) = &mut self.transactions {
            transactions.reset();
        }
    }

    /// The highest id below `end` among the producers that a reset would forget.
    pub fn highest_id_below(&self, end: ProducerId) -> Option<ProducerId> {
        self.entries.keys().copied().filter(|it| *it < end).max()
    }

    /// Whether each of the log's last `offsets` is the latest marker of a producer.
    pub fn has_only_markers(&self, offsets: Range<Offset>) -> bool {
        let count = offsets.end.get().abs_diff(offsets.start.get());
        let markers =
            self.entries.values().filter(|it| it.last_marker_offset >= Some(offsets.start));
        count <= self.entries.len() as u64 && markers.count() as u64 == count
    }

    /// The offsets of the latest resets, ascending. Kafka's snapshots do not have them.
    pub fn resets(&self) -> &[Offset] {
        &self.resets
    }

    /// Restores one of the [`Producers::resets`] from a checkpoint.
    pub fn restore_reset(&mut self, offset: Offset) {
        if self.resets.len() == RESETS_MAX {
            self.resets.remove(0);
        }
        self.resets.push(offset);
    }

    /// The next batches that end a copy whose log ends at `end`: abort markers while transactions
    /// are open, and then the reset.
    pub fn closing_batches(&self, mut end: Offset, timestamp: Timestamp) -> Vec<u8> {
        let mut bytes = Vec::new();
        let open = self.open_transactions().filter(|_| !planted(Bug::MirrorLeavesTransactionsOpen));
        for (count, (producer_id, entry)) in open.enumerate() {
            if count == ABORTS_AT_ONCE {
                return bytes;
            }
            let marker = Marker {
                producer_id,
                producer_epoch: entry.epoch,
                committed: false,
                coordinator_epoch: entry.coordinator_epoch.max(0),
                transaction_version: 0,
            };
            let (header, body) = marker.batch(timestamp);
            bytes.extend(BatchHeader { base_offset: end, ..header }.encode());
            bytes.extend(body);
            end = end.plus(1);
        }
        bytes.extend(producer_reset(end, timestamp));
        bytes
    }
}
