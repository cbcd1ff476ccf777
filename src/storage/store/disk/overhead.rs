//! The writes that a device takes for each operation that the shards count. The file system adds
//! those of its journal, and their number depends on its kind, its options and the age of a file.

/// A device splits larger writes. The pieces are sequential, so they are no overhead.
const PIECE_BYTES: u64 = 128 << 10;
/// Added to both counts, so that a few writes of another program mean little.
const NEUTRAL_OPERATIONS: u64 = 32;
/// A journal adds no more. The device also counts the writes of other programs, which may have
/// limits of their own.
const PERCENT_MAX: u64 = 200;

/// Counts since the start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counts {
    pub(super) device_writes: u64,
    pub(super) operations: u64,
    pub(super) bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Overhead {
    last: Option<Counts>,
    /// Recent sums, in which each reading halves the earlier ones.
    device_writes: u64,
    operations: u64,
}

impl Overhead {
    pub(super) fn follow(&mut self, counts: Counts) {
        let last = self.last.replace(counts).unwrap_or(counts);
        let pieces = (counts.bytes - last.bytes) / PIECE_BYTES;
        self.operations = self.operations / 2 + (counts.operations - last.operations).max(pieces);
        self.device_writes =
            self.device_writes / 2 + counts.device_writes.saturating_sub(last.device_writes);
    }

    fn percent(&self) -> u64 {
        let writes = (self.device_writes + NEUTRAL_OPERATIONS).saturating_mul(100);
        (writes / (self.operations + NEUTRAL_OPERATIONS)).clamp(100, PERCENT_MAX)
    }

    /// What the shards' `operations` cost the device.
    pub(super) fn writes_of(&self, operations: u64) -> u64 {
        operations * self.percent() / 100
    }

    /// The operations that the shards may count for `writes` of the device.
    pub(super) fn operations_of(&self, writes: u64) -> u64 {
        writes * 100 / self.percent()
    }
}
