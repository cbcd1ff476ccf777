//! Finds out whether a restore has replaced this cluster.

use core::time::Duration;

use super::RestoreFence;
use crate::tier::{BucketDone, BucketOp, BucketResult, ClusterKeys};
use crate::types::{Instant, ProducerId};

/// Reads the [`RestoreFence`] in each task interval.
#[derive(Debug, Default)]
pub struct FenceWatch {
    /// `None` before [`FenceWatch::begin`], and while a request is pending.
    due: Option<Instant>,
    has_looked: bool,
    /// `None` until the fence was read.
    is_replaced: Option<bool>,
}

impl FenceWatch {
    pub fn begin(&mut self, due: Instant) {
        self.due = Some(due);
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Whether the first request has ended, perhaps with a failure.
    pub fn has_looked(&self) -> bool {
        self.has_looked
    }

    pub fn is_replaced(&self) -> bool {
        self.is_replaced == Some(true)
    }

    pub fn has_passed(&self) -> bool {
        self.is_replaced == Some(false)
    }

    pub fn hurry(&mut self) {
        self.due = self.due.and(Some(Instant::new(0)));
    }

    pub fn next(&mut self, keys: ClusterKeys, now: Instant) -> Option<BucketOp> {
        self.due.take_if(|due| *due <= now).map(|_| BucketOp::Get { key: keys.fence() })
    }

    /// A failed request or a damaged object leaves the verdict as it is. The backups report both.
    pub fn completed(
        &mut self,
        result: BucketResult,
        next_producer_id: ProducerId,
        now: Instant,
        interval: Duration,
    ) {
        (self.due, self.has_looked) = (Some(now.after(interval)), true);
        let Ok(BucketDone::Object(object)) = result else { return };
        if let Ok(fence) = object.map(|(bytes, _)| RestoreFence::decode(&bytes)).transpose() {
            self.is_replaced = Some(fence > Some(RestoreFence(next_producer_id)));
        }
    }
}
