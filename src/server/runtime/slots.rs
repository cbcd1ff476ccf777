//! The connections that all cores together may have.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Other nodes may exceed the limit by one part in this many, so that clients cannot keep them out.
const NODES_SHARE: usize = 16;

/// Counts connections against one limit. The kernel hands them to cores by a hash, so a fixed share for
/// each core would be used up at one while others have room.
#[derive(Debug)]
pub(super) struct Slots {
    max: usize,
    used: AtomicUsize,
}

impl Slots {
    pub(super) fn new(max: usize) -> Self {
        Self { max, used: AtomicUsize::new(0) }
    }

    /// Takes a slot, if one is free.
    pub(super) fn take(&self, is_for_node: bool) -> bool {
        let max = self.max + if is_for_node { self.max / NODES_SHARE } else { 0 };
        let next = |used| (used < max).then_some(used + 1);
        self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }

    pub(super) fn give_back(&self) {
        self.used.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_have_a_few_slots_when_clients_have_taken_all() {
        let slots = Slots::new(32);
        let taken = |is_for_node| (0..100).filter(|_| slots.take(is_for_node)).count();
        assert_eq!((taken(false), taken(true)), (32, 2));
    }

    #[test]
    fn any_core_may_use_every_slot() {
        let slots = Slots::new(3);
        assert!((0..3).all(|_| slots.take(false)));
        assert!(!slots.take(false));
        slots.give_back();
        assert!(slots.take(false) && !slots.take(false));
    }
}
