//! Counts a lane's disk work for the [`DiskGauge`](crate::store::DiskGauge).

use crate::store::DiskWork;
use crate::store::disk_work::STRAINS;
use crate::types::Instant;

#[derive(Debug, Default)]
pub(crate) struct LaneMeter {
    work: DiskWork,
    /// Overlapping waits count once.
    counted_until: [Instant; 2],
}

impl LaneMeter {
    /// Counts a commit, which is a write and a flush.
    #[inline]
    pub(super) fn committed(&mut self, bytes: usize, begun: Instant, now: Instant) {
        self.work.operations += 2;
        self.work.commits += 1;
        self.work.log_bytes += bytes as u64;
        self.waited(begun, now);
    }

    /// Counts a segment's write of `bytes`, or its sync with 0.
    pub(super) fn wrote_segment(&mut self, bytes: u64) {
        self.work.operations += 1;
        self.work.segment_bytes += bytes;
    }

    pub(super) fn took_large_batch(&mut self, bytes: usize) {
        self.work.large_batch_bytes += bytes as u64;
    }

    pub(super) fn maintained(&mut self, bytes: usize) {
        self.work.maintenance_bytes += bytes as u64;
    }

    pub(super) fn round_begun(&mut self) {
        self.work.rounds += 1;
    }

    pub(super) fn skipped_log(&mut self, bytes: usize) {
        self.work.unlogged_bytes += bytes as u64;
    }

    /// Counts the time for which a commit or a round has run. It need not have ended.
    #[inline]
    pub(super) fn waited(&mut self, begun: Instant, now: Instant) {
        let wait = now.since(begun);
        for kind in (0..STRAINS.len()).take_while(|kind| wait >= STRAINS[*kind].0) {
            let counted = std::mem::replace(&mut self.counted_until[kind], now);
            self.work.waited[kind] += now.since(begun.max(counted));
            self.work.longest_wait = self.work.longest_wait.max(wait);
        }
    }

    pub(super) fn take(&mut self) -> DiskWork {
        std::mem::take(&mut self.work)
    }
}
