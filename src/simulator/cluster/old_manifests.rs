//! An operator puts earlier versions of manifests back, as a versioned bucket allows.

use std::collections::BTreeMap;

use super::{ClusterEvent, ClusterWorld, MILLISECOND};
use crate::check::partitions_in;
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
}

impl ClusterWorld<'_> {
    pub(super) fn plan_old_manifests(&mut self) {
        if self.old_manifests.is_on && !self.winding_down {
            let nanos = self.old_manifests.prng.below(PAUSE_NANOS_MAX);
            self.after(nanos, ClusterEvent::OldManifests);
        }
    }

    pub(super) fn visit_manifests(&mut self) {
        self.plan_old_manifests();
        let Some(image) = self.model.image() else { return };
        for (id, _) in partitions_in(&image) {
            let key = ClusterKeys(image.cluster_id.digest()).partition(id).manifest();
            self.copy_or_put_back(id, &key);
        }
    }

    fn copy_or_put_back(&mut self, id: TopicPartition, key: &str) {
        let (store, OldManifests { prng, copies, .. }) =
            (&self.bucket.store, &mut self.old_manifests);
        let Some((start, end)) = store.root(key).map(|it| (it.start, it.end)) else { return };
        // A version with a lower log start names objects that are deleted for good.
        match copies.remove(&id).filter(|it| it.start == start) {
            Some(old) if old.end < end && prng.percent(40) => {
                store.put(key, old.bytes, Precondition::None).expect("it has no condition");
                self.report.cluster.old_manifests += 1;
                self.tell(|world| {
                    let name = world.name_of(id);
                    format!("MISTAKE the manifest of {name} goes back from {end} to {}", old.end)
                });
            }
            Some(old) => _ = copies.insert(id, old),
            None => {
                let bytes = store.objects.borrow()[key].0.clone();
                copies.insert(id, ManifestCopy { bytes, start, end });
            }
        }
    }
}
