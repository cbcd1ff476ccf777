//! The same offset of the metadata log yields the same metadata image on every node, also after a
//! restart or when the image is loaded from a snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::metadata::Image;
use crate::types::NodeId;

#[derive(Debug, Default)]
pub(crate) struct ImageHistory {
    by_offset: BTreeMap<u64, Arc<Image>>,
    checked: BTreeMap<NodeId, Arc<Image>>,
}

/// The name of the first part in which two metadata images differ, or `None` if they are equal.
pub(super) fn difference(one: &Image, other: &Image) -> Option<&'static str> {
    // Do not compare `kraft.version`. Each node takes it from its own quorum state instead of the
    // metadata records, so it may differ at the same offset.
    let is_replayed = |(name, _): &(&String, &i16)| *name != "kraft.version";
    let [features, other_features] = [one, other].map(|it| it.features.iter().filter(is_replayed));
    let parts = [
        ("cluster id", one.cluster_id == other.cluster_id),
        ("brokers", one.brokers == other.brokers),
        ("controllers", one.controllers == other.controllers),
        ("topics", one.topics().eq(other.topics())),
        ("settings", one.all_settings() == other.all_settings()),
        ("ACLs and credentials", one.carried == other.carried),
        ("producer ids", one.next_producer_id == other.next_producer_id),
        ("features", features.eq(other_features)),
    ];
    parts.into_iter().find(|(_, is_equal)| !is_equal).map(|(name, _)| name)
}

impl ImageHistory {
    pub(crate) fn newest(&self) -> Option<&Arc<Image>> {
        self.by_offset.values().next_back()
    }

    pub(crate) fn check(&mut self, node: NodeId, image: &Arc<Image>) -> Result<(), String> {
        if self.checked.insert(node, Arc::clone(image)).is_some_and(|it| Arc::ptr_eq(&it, image)) {
            return Ok(());
        }
        let offset = image.at.index;
        match difference(self.by_offset.entry(offset).or_insert_with(|| Arc::clone(image)), image) {
            Some(part) => Err(format!("node {node} differs in the {part} at offset {offset}")),
            None => Ok(()),
        }
    }
}
