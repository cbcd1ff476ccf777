//! An operator puts earlier versions of manifests back, as a versioned bucket allows.

use std::collections::BTreeMap;

use super::MILLISECOND;
use crate::bucket::SimBucket;
use crate::metadata::Image;
use crate::plan::{Feature, Plan};
use crate::prng::Prng;
use crate::tier::{ClusterKeys, ObjectStore, Precondition};
use crate::types::{LeaderEpoch, Offset, TopicPartition};

const PAUSE_NANOS_MAX: u64 = 1500 * MILLISECOND;

#[derive(Debug)]
struct ManifestCopy {
    bytes: Vec<u8>,
    start: Offset,
    end: Offset,
    /// The leader epoch of the last record.
    last_epoch: Option<LeaderEpoch>,
}

#[derive(Debug)]
pub(super) struct OldManifests {
    prng: Prng,
    is_on: bool,
    /// An election may lose uploaded records.
    loses_records: bool,
    copies: BTreeMap<TopicPartition, ManifestCopy>,
}

impl OldManifests {
    pub(super) fn new(plan: Plan) -> Self {
        let is_on = plan.has(Feature::OldManifests);
        let loses_records = plan.has(Feature::UncleanElections) || plan.has(Feature::MemoryAcks);
        Self { prng: plan.details(0x01d3), is_on, loses_records, copies: BTreeMap::new() }
    }

    /// The time until the operator's next visit, if there is one.
    pub(super) fn next_visit(&mut self, winding_down: bool) -> Option<u64> {
        (self.is_on && !winding_down).then(|| self.prng.below(PAUSE_NANOS_MAX))
    }

    /// Copies a partition's manifest, or puts the copy back and returns the end offsets before and
    /// after.
    pub(super) fn visit(
        &mut self,
        store: &SimBucket,
        image: &Image,
        id: TopicPartition,
    ) -> Option<(Offset, Offset)> {
        let key = &ClusterKeys(image.cluster_id.digest()).partition(id).manifest();
        let root = store.root(key)?;
        let (start, end) = (root.start, root.end);
        let epoch_before = |end: Offset| root.epochs.epoch_at(Offset::new(end.get() - 1));
        // A version with a lower log start names objects that are deleted for good.
        let copy = match self.copies.remove(&id).filter(|it| it.start == start) {
            Some(old) if old.end < end && self.prng.percent(40) => {
                // The manual forbids a version with records that an election has lost.
                let is_replaced =
                    old.last_epoch.is_some_and(|it| Some(it) != epoch_before(old.end));
                if self.loses_records && is_replaced {
                    return None;
                }
                store.put(key, old.bytes, Precondition::None).expect("it has no condition");
                return Some((end, old.end));
            }
            Some(old) => old,
            None => ManifestCopy {
                bytes: store.objects.borrow()[key].0.clone(),
                start,
                end,
                last_epoch: epoch_before(end),
            },
        };
        self.copies.insert(id, copy);
        None
    }
}
