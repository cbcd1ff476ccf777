//! Converts an image into the records of a metadata log snapshot.

use super::RecordEncoder;
use crate::metadata::feature::KAFKA_4_3_LEVEL;
use crate::metadata::{
    ELIGIBLE_LEADERS_VERSION, FEATURES, IN_SYNC_MIN_SETTING, Image, KRAFT_VERSION,
    METADATA_VERSION, MetadataRecord, NO_LEADER, resource_type,
};
use crate::planted::{Bug, planted};
use crate::types::ColdSort as _;

impl Image {
    /// The record values that rebuild this cluster image from an empty one.
    pub fn kafka_records(&self) -> Vec<Vec<u8>> {
        let mut records = self.records();
        records.retain_mut(|record| match record {
            MetadataRecord::Feature { name, level } => name != KRAFT_VERSION && *level > 0,
            MetadataRecord::TopicRemoval { .. } => false,
            MetadataRecord::Partition { state, .. }
                if planted(Bug::ControllerSnapshotDropsEligible) =>
            {
                state.eligible_leaders.clear();
                true
            }
            _ => true,
        });
        // Kafka needs `metadata.version` before any other record.
        records.cold_sort_by_key(|record| match record {
            MetadataRecord::Feature { name, .. } => u8::from(name != METADATA_VERSION),
            _ => 2,
        });
        let encoder = RecordEncoder::of(self);
        let values = records.iter().filter_map(|record| encoder.record(record));
        let controllers = self.controllers.values().map(RecordEncoder::controller);
        values.chain(controllers).chain(self.kept.values().cloned()).collect()
    }

    /// Converts a standalone broker's image into the records of the first snapshot of the cluster
    /// that it founds. The broker is fenced and leads no partition until it registers.
    pub fn founding_records(&self) -> Vec<Vec<u8>> {
        let mut image = self.clone();
        // A standalone broker writes the records of the default level at lower levels too.
        let level = self.feature_level(METADATA_VERSION).max(KAFKA_4_3_LEVEL);
        image.features.insert(METADATA_VERSION.to_owned(), level);
        for feature in FEATURES {
            image.features.entry(feature.name.to_owned()).or_insert(feature.default_level());
        }
        // Enable KIP-966, or the last in-sync replica could lead again after losing records.
        image.features.insert(ELIGIBLE_LEADERS_VERSION.to_owned(), 1);
        // KIP-966 forbids a per-broker `min.insync.replicas`, so make the value cluster-wide.
        for founder in self.brokers.keys() {
            let own = self.settings(resource_type::BROKER, &founder.to_string());
            if let Some(value) = own.and_then(|it| it.get(IN_SYNC_MIN_SETTING)) {
                let set = image.set(resource_type::BROKER, "", IN_SYNC_MIN_SETTING, Some(value));
                set.expect("only a topic has to exist for its settings");
            }
        }
        for broker in image.brokers.values_mut() {
            broker.is_fenced = true;
        }
        for (id, _) in self.topics().flat_map(|topic| topic.states()) {
            let state = image.partition_mut(id).expect("the copy has the same partitions");
            state.leader = NO_LEADER;
            state.directories = vec![state.log_directory; state.replicas.len()];
        }
        image.kafka_records()
    }
}
