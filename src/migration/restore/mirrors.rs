//! Pauses the mirrors of a restored cluster, and drops the state that its logs no longer support.

use super::RestorePlan;
use crate::config::{
    MirrorState, StoredMirror, TopicMirror, asks_for_tiering, is_mirror_setting, mirror_setting,
};
use crate::metadata::{MetadataRecord, SCHEMAS_TOPIC, resource_type};

impl RestorePlan {
    pub fn mirrors(&self) -> impl Iterator<Item = StoredMirror<'_>> {
        self.image
            .settings(resource_type::BROKER, "")
            .into_iter()
            .flat_map(|it| StoredMirror::all(it))
    }

    /// Whether `_schemas` gets its uploaded records, instead of those of its own backup.
    pub fn has_tiered_schemas(&self) -> bool {
        let topic = self.topic_named(SCHEMAS_TOPIC);
        topic.is_some_and(|(it, set)| asks_for_tiering(set) || it.replaced_settings.is_some())
    }

    pub(super) fn mirror_records(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::from_iter(self.mirrors().map(|it| {
            let name = mirror_setting(it.name, StoredMirror::STATE);
            MetadataRecord::setting(
                resource_type::BROKER,
                "",
                &name,
                Some(MirrorState::Paused.name()),
            )
        }));
        for topic in self.image.topics().filter(|it| self.topic_named(&it.name).is_some()) {
            // The first start writes the schemas as a producer, and then marks their topic again.
            let is_filled = *topic.name == *SCHEMAS_TOPIC && !self.has_tiered_schemas();
            let is_dropped = |name: &&String| match TopicMirror::base_name(name) {
                // A reset may not have been uploaded, and the restored records may be the only ones.
                TopicMirror::RESET | TopicMirror::RECOPY => true,
                other => is_filled && is_mirror_setting(other),
            };
            let dropped = topic.settings.keys().filter(is_dropped);
            records
                .extend(dropped.map(|it| {
                    MetadataRecord::setting(resource_type::TOPIC, &topic.name, it, None)
                }));
        }
        records
    }
}
