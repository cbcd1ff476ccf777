//! Finds the local id of a topic that a response of the source names.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::CopiedTopic;
use crate::types::Uuid;

#[derive(Debug, Default)]
pub(super) struct TopicNames {
    by_name: BTreeMap<Arc<str>, Uuid>,
    by_source_id: BTreeMap<Uuid, Uuid>,
}

impl TopicNames {
    pub(super) fn add(&mut self, topic: &CopiedTopic, local_id: Uuid) {
        self.by_name.insert(topic.name.clone(), local_id);
        self.by_source_id.insert(topic.source_id, local_id);
    }

    /// A newer topic may have taken the name or the id at the source, and keeps it.
    pub(super) fn remove(&mut self, topic: &CopiedTopic, local_id: Uuid) {
        if self.by_name.get(&topic.name) == Some(&local_id) {
            self.by_name.remove(&topic.name);
        }
        if self.by_source_id.get(&topic.source_id) == Some(&local_id) {
            self.by_source_id.remove(&topic.source_id);
        }
    }

    /// Goes by the name only if the response has no id.
    pub(super) fn find(&self, name: &str, source_id: Uuid) -> Option<Uuid> {
        if source_id == Uuid::ZERO {
            self.by_name.get(name).copied()
        } else {
            self.with_source_id(source_id)
        }
    }

    pub(super) fn with_source_id(&self, source_id: Uuid) -> Option<Uuid> {
        self.by_source_id.get(&source_id).copied()
    }
}
