//! Keeps tiered topics and brokers without tiered storage apart. Such a broker would take its local
//! segments for the whole log.

use std::collections::BTreeMap;

use super::Policy;
use crate::config::{TIERED_TOPIC, TIERING_SYSTEM, TopicSettings, asks_for_tiering};
use crate::metadata::{
    BUCKET_OWNER, Broker, FORMAT_11_LEVEL, Image, MILLSTREAM_REPLICATION, MILLSTREAM_TIERING,
};

/// Checks all settings that a topic is about to get in place of `before`.
pub(super) fn check_topic(
    image: &Image,
    policy: &Policy<'_>,
    [before, after]: [&BTreeMap<String, String>; 2],
) -> Result<(), String> {
    let resolved = TopicSettings::resolve(after, policy.settings).map_err(|it| it.to_string())?;
    if asks_for_tiering(after) {
        resolved.tiering.check_lag(resolved.cleanup, after)?;
    }
    match [before, after].map(asks_for_tiering) {
        [false, false] => return Ok(()),
        [true, _] => return resolved.check_tiering(true),
        [false, true] => resolved.check_tiering(false)?,
    }
    if image.bucket_source().is_some() {
        return Err(format!(
            "{TIERED_TOPIC} cannot be set, because this cluster is a read-only copy and uploads nothing"
        ));
    }
    if !image.is_member {
        return policy.settings.tiering.as_ref().map(drop).ok_or_else(|| {
            format!(
                "{TIERED_TOPIC} needs tiered storage, which is off: restart the broker with \
                 {TIERING_SYSTEM}=true and remote.log.storage.url"
            )
        });
    }
    // A standalone broker that founds a cluster is registered without any feature at first.
    match image.brokers.values().find(|it| !it.features.is_empty() && !has_tiering(it)) {
        Some(broker) => Err(format!("{TIERED_TOPIC} cannot be set, because {}", lack(broker))),
        None => Ok(()),
    }
}

/// Checks that a broker can serve the cluster's tiered topics. Topics that only Kafka's plugins
/// tier do not count: no broker of such a cluster has the feature.
pub(super) fn check_broker(image: &Image, broker: &Broker) -> Result<(), String> {
    let level = broker.features.get(MILLSTREAM_REPLICATION).map(|range| range.1);
    let is_guarded =
        image.bucket_setting(BUCKET_OWNER).is_some() || image.bucket_source().is_some();
    if is_guarded && has_tiering(broker) && level < Some(FORMAT_11_LEVEL) {
        return Err(format!(
            "broker {} runs an earlier release, which ignores the owner of the bucket: upgrade it",
            broker.id
        ));
    }
    if has_tiering(broker) || !image.brokers.values().any(has_tiering) {
        return Ok(());
    }
    match image.topics().find(|topic| asks_for_tiering(&topic.settings)) {
        Some(topic) => Err(format!("topic {} is tiered, but {}", topic.name, lack(broker))),
        None => Ok(()),
    }
}

fn has_tiering(broker: &Broker) -> bool {
    broker.features.contains_key(MILLSTREAM_TIERING)
}

fn lack(broker: &Broker) -> String {
    let id = broker.id;
    match broker.features.contains_key(MILLSTREAM_REPLICATION) {
        true => format!(
            "broker {id} has no tiered storage: start it with {TIERING_SYSTEM}=true and \
             remote.log.storage.url"
        ),
        false => format!("broker {id} runs Apache Kafka, which cannot read Millstream's bucket"),
    }
}
