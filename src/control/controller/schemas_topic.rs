//! The settings of `_schemas`, and its protection while Millstream's schema registry is on. Without
//! that registry it is an ordinary topic, which another registry may own.

use std::collections::BTreeMap;

use super::{NewTopic, Policy};
use crate::config::{BrokerSettings, TopicSettings};
use crate::metadata::{IN_SYNC_MIN_SETTING, Image, MILLSTREAM_REGISTRY, SCHEMAS_TOPIC};

const POLICY: &str = "cleanup.policy";
/// Set on the topic, so that the brokers' defaults for other topics do not apply.
const SETTINGS: [(&str, &str); 5] = [
    (POLICY, "compact"),
    ("delete.retention.ms", "86400000"),
    ("max.message.bytes", "8388608"),
    ("segment.bytes", "67108864"),
    ("unclean.leader.election.enable", "false"),
];

/// Whether `topic` is `_schemas`, and any node of the cluster runs the registry.
pub fn is_guarded(image: &Image, settings: &BrokerSettings, topic: &str) -> bool {
    let of_brokers = image.brokers.values().map(|it| &it.features);
    let mut features = of_brokers.chain(image.controllers.values().map(|it| &it.features));
    topic == SCHEMAS_TOPIC
        && (settings.operation.registry_address.is_some()
            || image.is_member && features.any(|it| it.contains_key(MILLSTREAM_REGISTRY)))
}

pub fn new_topic(replication_factor: i16) -> NewTopic {
    let in_sync = (IN_SYNC_MIN_SETTING, if replication_factor > 1 { "2" } else { "1" });
    let settings = SETTINGS.into_iter().chain([in_sync]);
    NewTopic {
        name: SCHEMAS_TOPIC.to_owned(),
        partitions: 1,
        replication_factor,
        assignments: Vec::new(),
        settings: settings.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).collect(),
    }
}

/// Refuses a new or altered `cleanup.policy` under which schemas could expire. `before` is `None`
/// for a new topic.
pub(super) fn check_policy(
    image: &Image,
    policy: &Policy<'_>,
    topic: &str,
    (before, after): (Option<&BTreeMap<String, String>>, &BTreeMap<String, String>),
) -> Result<(), String> {
    if !is_guarded(image, policy.settings, topic)
        || before.is_some_and(|before| before.get(POLICY) == after.get(POLICY))
    {
        return Ok(());
    }
    let cleanup = TopicSettings::resolve_fitting(after, policy.settings).cleanup;
    if after.contains_key(POLICY) && cleanup.compact && !cleanup.delete {
        return Ok(());
    }
    Err(format!("{SCHEMAS_TOPIC} holds the schema registry, and needs {POLICY}=compact"))
}
