//! Chooses the replicas and `min.insync.replicas` of a topic that is created without them.
//!
//! Such a topic gets one replica for each broker, up to three. A broker that is down counts, so
//! that a restart does not decide a topic's safety for good. With three replicas, the topic also
//! gets `min.insync.replicas=2`. Whatever an operator has set wins, and a cluster that has come
//! from Kafka keeps Kafka's defaults.
//!
//! Two facts that the other metadata does not show are stored beside the bucket's state, where no
//! client sees them, and where Kafka and earlier releases carry them along unread.

use std::collections::BTreeMap;

use super::placement::internal_topics;
use super::striping::Striping;
use super::{Alteration, Answer, Decision};
use crate::config::{BrokerSettings, Operation};
use crate::metadata::{
    ELIGIBLE_LEADERS_VERSION, FeatureRanges, IN_SYNC_MIN_SETTING, Image, METADATA_VERSION,
    MILLSTREAM_REPLICATION, MetadataRecord, metadata_level, resource_type,
};

/// The most replicas that a topic gets unless an operator asks for more.
const DEFAULT_REPLICAS: usize = 3;
const DEFAULT_IN_SYNC: &str = "2";

/// Stored once a controller of Millstream has taken over from one of Kafka.
const FROM_KAFKA: &str = "millstream.came.from.kafka";
/// Stored once an operator has set `min.insync.replicas=1` for all brokers. The setting itself does
/// not show that, because the first controller stores the same value by default.
const ONE_IN_SYNC_CHOSEN: &str = "millstream.one.in.sync.chosen";

/// The defaults for the topics of one command.
pub(super) struct ReplicaDefaults<'a> {
    settings: &'a BrokerSettings,
    /// The replicas that the brokers allow by default; `None` on a standalone broker.
    possible: Option<usize>,
    /// Whether ordinary topics get `possible` replicas, instead of `default.replication.factor`.
    follows_brokers: bool,
    /// Whether those topics get `min.insync.replicas` too.
    sets_in_sync: bool,
}

impl<'a> ReplicaDefaults<'a> {
    pub(super) fn of(image: &Image, settings: &'a BrokerSettings) -> Self {
        let possible =
            image.is_member.then(|| Striping::new(image).brokers().clamp(1, DEFAULT_REPLICAS));
        let follows_brokers =
            !settings.is_set("default.replication.factor") && !has_fact(image, FROM_KAFKA);
        let sets_in_sync = follows_brokers
            && possible == Some(DEFAULT_REPLICAS)
            && !is_in_sync_chosen(image, settings);
        Self { settings, possible, follows_brokers, sets_in_sync }
    }

    /// For an internal topic, its configured replication factor, if any.
    fn internal(&self, topic: &str) -> Option<Option<i16>> {
        internal_topics(self.settings).into_iter().find(|it| it.0 == topic).map(|it| it.1)
    }

    pub(super) fn factor(&self, topic: &str) -> i16 {
        match (self.possible, self.internal(topic)) {
            (Some(possible), Some(configured)) => configured.unwrap_or(possible as i16),
            (Some(possible), None) if self.follows_brokers => possible as i16,
            _ => self.settings.topic_creation.replication_factor,
        }
    }

    /// Completes the settings of a topic that has got its replicas from [`Self::factor`].
    pub(super) fn add_settings(&self, topic: &str, settings: &mut BTreeMap<String, String>) {
        if self.sets_in_sync && self.internal(topic).is_none() {
            settings.entry(IN_SYNC_MIN_SETTING.into()).or_insert_with(|| DEFAULT_IN_SYNC.into());
        }
    }
}

/// Whether an operator has set `min.insync.replicas` for the cluster, for a broker, or in this
/// node's file.
fn is_in_sync_chosen(image: &Image, settings: &BrokerSettings) -> bool {
    let is_stored_by_default = |resource: &str, value: &str| {
        resource.is_empty()
            && value == "1"
            && image.feature_level(ELIGIBLE_LEADERS_VERSION) > 0
            && !has_fact(image, ONE_IN_SYNC_CHOSEN)
    };
    let is_stored = image.resources(resource_type::BROKER).any(|resource| {
        let stored = image.settings(resource_type::BROKER, resource);
        let value = stored.and_then(|it| it.get(IN_SYNC_MIN_SETTING));
        value.is_some_and(|value| !is_stored_by_default(resource, value))
    });
    let none = BTreeMap::new();
    is_stored || settings.altered_fitting(&none, &none).is_set(IN_SYNC_MIN_SETTING)
}

fn has_fact(image: &Image, name: &str) -> bool {
    image.bucket_setting(name).is_some()
}

fn new_fact(image: &Image, name: &str) -> Option<MetadataRecord> {
    (!has_fact(image, name)).then(|| MetadataRecord::bucket_setting(name, "true".to_owned()))
}

/// The record to store with a valid alteration, if that sets `min.insync.replicas=1` for all brokers.
pub(super) fn note_choice(image: &Image, alteration: &Alteration) -> Option<MetadataRecord> {
    let is_for_all =
        alteration.resource_type == resource_type::BROKER && alteration.resource.is_empty();
    let sets_one = alteration.changes.iter().any(|change| {
        change.name == IN_SYNC_MIN_SETTING
            && change.operation == Some(Operation::Set)
            && change.value.as_deref() == Some("1")
    });
    new_fact(image, ONE_IN_SYNC_CHOSEN).filter(|_| is_for_all && sets_one)
}

/// Notes that the cluster comes from Kafka. The first of Millstream's controllers to be elected
/// always finds the registration of the Kafka controller that has led before it, or else a
/// `metadata.version` from before controllers registered, which no cluster of Millstream starts with.
pub(super) fn note_origin(image: &Image) -> Decision {
    let is_kafka = |it: &FeatureRanges| !it.is_empty() && !it.contains_key(MILLSTREAM_REPLICATION);
    let is_from_kafka = image.controllers.values().any(|it| is_kafka(&it.features))
        || (1..metadata_level::CONTROLLERS).contains(&image.feature_level(METADATA_VERSION));
    let records = Vec::from_iter(new_fact(image, FROM_KAFKA).filter(|_| is_from_kafka));
    Decision { records, answer: Answer::Started }
}
