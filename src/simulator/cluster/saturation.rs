//! Gives a saturated fetch connection room to catch up. With the smallest responses, a connection may
//! carry no more than the producers send, and no broker could then bring its replicas back in sync.

use std::collections::BTreeMap;

use super::MILLISECOND;
use crate::check::partitions_in;
use crate::metadata::Image;
use crate::types::{NodeId, Offset, TopicPartition};

/// A lagging replica that has not advanced for this long is stuck or starved.
const ADVANCES_WITHIN_NANOS: u64 = 5000 * MILLISECOND;
/// The factor by which producers pause longer while their load is eased.
const EASED_PAUSES: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Saturation {
    /// The end of each replica that is out of sync, and when a check first saw it.
    ends: BTreeMap<(TopicPartition, NodeId), (Option<Offset>, u64)>,
    is_eased: bool,
}

impl Saturation {
    pub(super) fn producer_pause_factor(&self) -> u64 {
        if self.is_eased { EASED_PAUSES } else { 1 }
    }

    /// Eases the load once, if replicas are out of sync and each of them keeps advancing.
    pub(super) fn try_to_ease(&mut self, now: u64) -> bool {
        let advances = |(_, since): &(_, u64)| now < since + ADVANCES_WITHIN_NANOS;
        let eases = !self.is_eased && !self.ends.is_empty() && self.ends.values().all(advances);
        self.is_eased |= eases;
        eases
    }

    /// `end_of` returns the end of a node's replica, if that node has it.
    pub(super) fn watch(
        &mut self,
        now: u64,
        image: &Image,
        end_of: impl Fn(TopicPartition, NodeId) -> Option<Offset>,
    ) {
        let before = std::mem::take(&mut self.ends);
        for (id, state) in partitions_in(image) {
            for node in state.replicas.iter().filter(|it| !state.in_sync_replicas.contains(it)) {
                // A replica that is between two shards has not moved.
                let seen = before.get(&(id, *node)).copied();
                let end = end_of(id, *node).or(seen.and_then(|(end, _)| end));
                let entry = seen.filter(|(seen, _)| *seen == end).unwrap_or((end, now));
                self.ends.insert((id, *node), entry);
            }
        }
    }
}
