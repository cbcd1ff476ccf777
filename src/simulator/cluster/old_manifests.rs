//! An operator puts earlier versions of manifests back, as a versioned bucket allows.

use std::collections::BTreeMap;

use super::MILLISECOND;
use crate::bucket::SimBucket;
use crate::metadata::Image;
use crate::plan::{Feature, Plan};
use crate::prng::Prng;
use crate::tier::{ClusterKeys, ObjectStore, Precondition};
use crate::types::{Offset, TopicPartition};

const PAUSE_NANOS_MAX: u64 = 1500 * MILLISECOND;

#[derive(Debug)]
struct ManifestCopy {
    bytes: Vec<u8>,
    start: Offset,
    end: Offset,
}

#[derive(Debug)]
pub(super) struct OldManifests {
    prng: Prng,
    is_on: bool,
    copies: BTreeMap<TopicPartition, ManifestCopy>,
}

impl OldManifests {
    pub(super) fn new(plan: Plan) -> Self {
        let is_on = plan.has(Feature::OldManifests);
        Self { prng: plan.details(0x01d3), is_on, copies: BTreeMap::new() }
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
        let keys = ClusterKeys(image.cluster_id.digest()).partition(id);
        let key = &keys.manifest();
        let root = store.root(key)?;
        let (start, end) = (root.start, root.end);
        // A version with a lower log start names objects that are deleted for good.
        let copy = match self.copies.remove(&id).filter(|it| it.start == start) {
            Some(old) if old.end != end && self.prng.percent(40) => {
                let live = root.page_keys(store, &keys).expect("the store does not fail");
                store.put(key, old.bytes, Precondition::None).expect("it has no condition");
                let pages =
                    store.root(key)?.page_keys(store, &keys).expect("the store does not fail");
                // Only pages that the replaced root no longer named can have been deleted rightly.
                let gone = pages.into_iter().filter(|page| !live.contains(page));
                store.old_pages.borrow_mut().extend(gone);
                return Some((end, old.end));
            }
            Some(old) => old,
            None => ManifestCopy { bytes: store.objects.borrow()[key].0.clone(), start, end },
        };
        self.copies.insert(id, copy);
        None
    }
}
