//! Moves the cluster's producer ids past those of a copy, before its switch.
//!
//! A reset makes a partition forget the source's producers, but an unclean election or a restore can
//! lose it. A new producer with a copied id would then have its records dropped as duplicates. So:
//!
//! 1. Before a leader appends its reset, it reports the highest producer id that the partition knows.
//! 2. The controller raises its next id and the topic's `mirror.first.producer.id` in one step.
//! 3. Each shard sees that setting before the topic is writable, and drops its stock of lower ids.

use std::collections::BTreeMap;

use super::MirrorChange;
use crate::config::{MirrorState, TopicMirror};
use crate::controller::PRODUCER_IDS_PER_BLOCK;
use crate::metadata::{
    FeatureRanges, Image, MILLSTREAM_LOG_REPORTS, MetadataRecord, resource_type,
};
use crate::types::ProducerId;

/// No cluster hands out such ids. A client has made them up, and must not use up the cluster's.
pub const SKIPPED_PRODUCER_IDS_END: ProducerId = ProducerId::new(1 << 56);

/// Whether every node that may be the controller acts on [`MirrorChange::SkipProducerIds`], so that
/// a switch can wait for it. The release that reports logs does.
pub fn skips_producer_ids(image: &Image) -> bool {
    let is_aware = |features: &FeatureRanges| features.contains_key(MILLSTREAM_LOG_REPORTS);
    let controllers = &image.controllers;
    !image.is_member
        || !controllers.is_empty() && controllers.values().all(|it| is_aware(&it.features))
}

pub(super) fn decide(image: &Image, changes: &[MirrorChange]) -> Vec<MetadataRecord> {
    let mut firsts = BTreeMap::new();
    for change in changes {
        let MirrorChange::SkipProducerIds { id, highest } = change else { continue };
        let Some(topic) = image.topic(id.topic) else { continue };
        // A request that nothing has waited for may come after the switch.
        let is_due = matches!(
            TopicMirror::state_of(&topic.settings),
            Some(MirrorState::Switching | MirrorState::Switched)
        );
        let unskipped = TopicMirror::first_producer(&topic.settings)..SKIPPED_PRODUCER_IDS_END;
        if is_due && unskipped.contains(highest) {
            let first = firsts.entry(&*topic.name).or_insert(0);
            *first =
                ((highest.get() / PRODUCER_IDS_PER_BLOCK + 1) * PRODUCER_IDS_PER_BLOCK).max(*first);
        }
    }
    let next = firsts.values().max().map(|it| ProducerId::new(*it));
    let raise = next.map(|next| image.skip_producer_ids(next)).unwrap_or_default();
    let marks = firsts.into_iter().map(|(topic, first)| {
        let (name, value) = (TopicMirror::FIRST_PRODUCER, first.to_string());
        MetadataRecord::setting(resource_type::TOPIC, topic, name, Some(&value))
    });
    raise.into_iter().chain(marks).collect()
}
