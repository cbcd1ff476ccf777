//! The connection limit shared by all cores.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Incoming connections from other nodes may exceed the connection limit by 1/16, so that clients
/// cannot lock those nodes out.
const NODES_SHARE: usize = 16;
/// Outgoing connections may exceed the limit by 1/8.
const OUTGOING_SHARE: usize = 8;

/// Counts the connections of all cores against one limit. The kernel distributes connections by
/// hash, so fixed per-core shares would run out on one core while others have room.
#[derive(Debug)]
pub(super) struct Slots {
    max: usize,
    used: AtomicUsize,
    /// Outgoing connections beyond `max`. They are counted separately, so that they do not use up
    /// the extra allowance for incoming connections from other nodes.
    reserve_used: AtomicUsize,
}

/// An outgoing connection's share of the connection limit. Taken before the socket is created, and
/// released on drop.
#[derive(Debug)]
pub(super) struct OutgoingSlot {
    slots: Arc<Slots>,
    is_of_reserve: bool,
}

impl Drop for OutgoingSlot {
    fn drop(&mut self) {
        let Slots { used, reserve_used, .. } = &*self.slots;
        let counter = if self.is_of_reserve { reserve_used } else { used };
        counter.fetch_sub(1, Ordering::Relaxed);
    }
}

fn count_up(counter: &AtomicUsize, max: usize) -> bool {
    let next = |used| (used < max).then_some(used + 1);
    counter.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
}

impl Slots {
    pub(super) fn new(max: usize) -> Self {
        Self { max, used: AtomicUsize::new(0), reserve_used: AtomicUsize::new(0) }
    }

    /// The most descriptors that connections take if `clients` is their limit.
    pub(super) fn descriptors_for(clients: usize) -> usize {
        clients + clients / NODES_SHARE + clients / OUTGOING_SHARE
    }

    /// A limit with which all connections fit into `descriptors`.
    pub(super) fn clients_within(descriptors: usize) -> usize {
        descriptors * NODES_SHARE / Self::descriptors_for(NODES_SHARE)
    }

    /// Counts an incoming connection. Returns false if the limit is reached.
    pub(super) fn take(&self, is_for_node: bool) -> bool {
        let max = self.max + if is_for_node { self.max / NODES_SHARE } else { 0 };
        count_up(&self.used, max)
    }

    pub(super) fn take_outgoing(self: &Arc<Self>) -> Option<OutgoingSlot> {
        let is_of_reserve = !count_up(&self.used, self.max);
        let is_taken = !is_of_reserve || count_up(&self.reserve_used, self.max / OUTGOING_SHARE);
        is_taken.then(|| OutgoingSlot { slots: Arc::clone(self), is_of_reserve })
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
    fn outgoing_connections_count_and_clients_cannot_keep_them_out() {
        let slots = Arc::new(Slots::new(32));
        let taken = |is_for_node| (0..100).filter(|_| slots.take(is_for_node)).count();
        let open = |count| (0..count).filter_map(|_| slots.take_outgoing()).collect::<Vec<_>>();
        let early = open(10);
        assert_eq!(taken(false), 22);
        let late = open(100);
        assert_eq!((late.len(), taken(true)), (4, 2));
        drop((early, late));
        assert_eq!((taken(false), open(100).len()), (8, 4));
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
