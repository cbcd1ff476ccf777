//! Counts open descriptors, whichever thread closes them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of permits that exist.
#[derive(Debug, Default)]
pub(crate) struct PermitCount(Arc<AtomicUsize>);

/// The right to have one descriptor. Drop it after the descriptor is closed.
#[derive(Debug)]
pub(crate) struct Permit(Arc<AtomicUsize>);

impl PermitCount {
    pub(crate) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// A permit, unless `max` exist already.
    pub(crate) fn take(&self, max: usize) -> Option<Permit> {
        let next = |count| (count < max).then_some(count + 1);
        let taken = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
        taken.is_ok().then(|| Permit(Arc::clone(&self.0)))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
