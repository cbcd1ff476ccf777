//! A group's list of the partitions that have state at a share coordinator.
//!
//! A partition is listed before its state is created, and a topic stays listed until its state is
//! deleted. So no state is lost track of when a coordinator stops in between.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Change, ShareGroup};
use crate::coordinator::group::consumer::Partitions;
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::timers::Timer;
use crate::coordinator::group::turn::Turn;
use crate::metadata::Image;
use crate::types::{CollectTree as _, TopicPartition, Uuid};

/// The delay before deleted topics leave the catalog, and between attempts if the append fails.
const PRUNE_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct StateCatalog {
    /// Partitions that may have state. They are not assigned.
    pub(super) initializing: Partitions,
    /// Partitions that have state. Initializing one again would discard its progress.
    pub(super) initialized: Partitions,
    /// Topics whose partitions may still have state.
    pub(super) deleting: BTreeSet<Uuid>,
    /// The names of all listed topics.
    pub(super) names: BTreeMap<Uuid, Arc<str>>,
}

impl StateCatalog {
    /// Lists partitions whose state is about to be created or replaced.
    pub(super) fn begin_initialization(
        &mut self,
        partitions: impl Iterator<Item = TopicPartition>,
        image: &Image,
    ) {
        for partition in partitions {
            // After an unfinished deletion, the topic's other partitions may still have state.
            if self.deleting.remove(&partition.topic)
                && let Some(topic) = image.topic(partition.topic)
            {
                self.initializing.extend(topic.states().map(|(other, _)| other));
            }
            if !self.initialized.contains(&partition) {
                self.initializing.insert(partition);
            }
        }
    }

    /// Marks `topics` as being deleted, and returns their partitions that may have state.
    pub(super) fn begin_deletion(&mut self, topics: &BTreeSet<Uuid>, image: &Image) -> Partitions {
        let is_meant = |partition: &TopicPartition| topics.contains(&partition.topic);
        let mut partitions: Partitions = self.initialized.extract_if(.., is_meant).collect_tree();
        partitions.extend(self.initializing.extract_if(.., is_meant));
        // The record of an earlier attempt does not say which partitions had state.
        for topic in self.deleting.intersection(topics).filter_map(|id| image.topic(*id)) {
            partitions.extend(topic.states().map(|(partition, _)| partition));
        }
        self.deleting.extend(topics);
        partitions.retain(|partition| image.partition(*partition).is_some());
        partitions
    }
}

impl ShareGroup {
    /// Records a change of the catalog, and drops deleted topics from it. The share coordinators
    /// delete the state of those topics themselves.
    pub(super) fn edit_catalog<T>(
        &mut self,
        image: &Image,
        draft: &mut Draft,
        edit: impl FnOnce(&mut StateCatalog) -> T,
    ) -> T {
        let mut catalog = self.catalog.as_deref().cloned().unwrap_or_default();
        let result = edit(&mut catalog);
        let mut names = BTreeMap::new();
        let mut exists = |id: Uuid| {
            image.topic(id).map(|topic| names.insert(id, Arc::clone(&topic.name))).is_some()
        };
        catalog.initializing.retain(|partition| exists(partition.topic));
        catalog.initialized.retain(|partition| exists(partition.topic));
        catalog.deleting.retain(|topic| exists(*topic));
        catalog.names = names;
        self.change(draft, Change::Catalog(Some(Arc::new(catalog))));
        result
    }

    pub(super) fn is_initialized(&self, partition: &TopicPartition) -> bool {
        self.catalog.as_ref().is_some_and(|catalog| catalog.initialized.contains(partition))
    }

    /// Sets the timer for [`Self::prune`] if a listed topic `is_deleted`.
    pub(crate) fn prune_soon(&self, turn: &mut Turn<'_>, is_deleted: impl Fn(Uuid, &str) -> bool) {
        let mut topics = self.catalog.iter().flat_map(|catalog| &catalog.names);
        if topics.any(|(id, name)| is_deleted(*id, name)) {
            turn.set_timer(Timer::Prune(Arc::clone(&self.id)), PRUNE_DELAY);
        }
    }

    pub(crate) fn prune(&mut self, image: &Image, draft: &mut Draft) {
        let mut topics = self.catalog.iter().flat_map(|catalog| catalog.names.keys());
        if topics.any(|id| image.topic(*id).is_none()) {
            self.edit_catalog(image, draft, |_| ());
        }
    }
}
