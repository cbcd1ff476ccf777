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
    MILLSTREAM_REPLICATION, MetadataRecord, OFFSETS_TOPIC, metadata_level, resource_type,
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
    /// The `min.insync.replicas` that those topics get too.
    in_sync: Option<String>,
}

impl<'a> ReplicaDefaults<'a> {
    pub(super) fn of(image: &Image, settings: &'a BrokerSettings) -> Self {
        let possible =
            image.is_member.then(|| Striping::new(image).brokers().clamp(1, DEFAULT_REPLICAS));
        let follows_brokers =
            !settings.is_set("default.replication.factor") && !has_fact(image, FROM_KAFKA);
        let sets_in_sync =
            follows_brokers && possible == Some(DEFAULT_REPLICAS) && !is_in_sync_stored(image);
        let in_sync = sets_in_sync.then(|| in_sync_of_file(settings)).flatten();
        Self { settings, possible, follows_brokers, in_sync }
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
        // The offsets of a transaction must be as safe as its records. The other internal topics
        // have minimums of their own.
        let follows_brokers =
            self.internal(topic).is_none_or(|factor| topic == OFFSETS_TOPIC && factor.is_none());
        if let Some(in_sync) = self.in_sync.as_ref().filter(|_| follows_brokers) {
            settings.entry(IN_SYNC_MIN_SETTING.into()).or_insert_with(|| in_sync.clone());
        }
    }
}

/// The minimum to store unless this node's file asks for 1. A higher one of the file is stored too,
/// since the 1 that the first controller has stored by default would override the file.
fn in_sync_of_file(settings: &BrokerSettings) -> Option<String> {
    let none = BTreeMap::new();
    let of_file = settings.altered_fitting(&none, &none);
    match of_file.is_set(IN_SYNC_MIN_SETTING) {
        true => Some(of_file.topic_defaults.in_sync_replicas_min)
            .filter(|it| *it > 1)
            .map(|it| it.to_string()),
        false => Some(DEFAULT_IN_SYNC.to_owned()),
    }
}

/// Whether an operator has set `min.insync.replicas` for the cluster or for a broker.
fn is_in_sync_stored(image: &Image) -> bool {
    let is_stored_by_default = |resource: &str, value: &str| {
        resource.is_empty()
            && value == "1"
            && image.feature_level(ELIGIBLE_LEADERS_VERSION) > 0
            && !has_fact(image, ONE_IN_SYNC_CHOSEN)
    };
    image.resources(resource_type::BROKER).any(|resource| {
        let stored = image.settings(resource_type::BROKER, resource);
        let value = stored.and_then(|it| it.get(IN_SYNC_MIN_SETTING));
        value.is_some_and(|value| !is_stored_by_default(resource, value))
    })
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
