//! Disks that pause again and again, as SSDs do. Commits by a disk quorum then leave replicas
//! behind, whose records a crash can take.

use super::MILLISECOND;
use crate::prng::Prng;

#[derive(Clone, Copy, Debug)]
pub(super) struct DiskPauses {
    period_nanos: u64,
    pause_nanos: u64,
}

impl DiskPauses {
    pub(super) fn draw(prng: &mut Prng) -> Self {
        let pause_nanos = (10 + prng.below(140)) * MILLISECOND;
        Self { period_nanos: pause_nanos * 2 + prng.below(600 * MILLISECOND), pause_nanos }
    }

    /// How long a request that is made at `now` waits.
    pub(super) fn delay_nanos(self, now: u64) -> u64 {
        self.pause_nanos.saturating_sub(now % self.period_nanos)
    }
}
