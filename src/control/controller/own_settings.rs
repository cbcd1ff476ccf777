//! Refuses dynamic settings while the cluster has a node that does not know them: Kafka, or an earlier
//! release. Such a node would drop them, or refuse later changes of the same topic.

use super::Policy;
use crate::config::{
    BALANCING, LatencyObjective, MAINTENANCE, OBJECTIVES, SCHEMA_VALIDATION, TIERED_TOPIC,
};
use crate::metadata::{
    DELIVERY_LEVEL, FeatureRanges, Image, METADATA_VERSION, MILLSTREAM_REPLICATION, SCHEMAS_LEVEL,
    TIERING_LEVEL, UPKEEP_LEVEL, metadata_level,
};

/// Settings that a node has if it supports the `metadata.version` of Kafka 4.4.
const OF_KAFKA_4_4: [&str; 5] = [
    "log.remote.copy.lag.bytes",
    "log.remote.copy.lag.ms",
    "max.decompressed.message.bytes",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
];

/// Checks that these settings may get these values now.
pub(super) fn check<'a>(
    image: &Image,
    policy: &Policy<'_>,
    settings: impl Iterator<Item = (&'a String, &'a String)>,
) -> Result<(), String> {
    settings.filter(|_| image.is_member).try_for_each(|(name, value)| {
        needed_level(name, value).map_or(Ok(()), |needed| check_nodes(image, policy, name, needed))
    })
}

/// The feature and the level by which a node shows that it knows a setting.
fn needed_level(name: &str, value: &str) -> Option<(&'static str, i16)> {
    let upkeep = (MILLSTREAM_REPLICATION, UPKEEP_LEVEL);
    match name {
        // It may have been turned on before such a node joined.
        BALANCING => (value != "off").then_some(upkeep),
        TIERED_TOPIC => value
            .trim()
            .eq_ignore_ascii_case("true")
            .then_some((MILLSTREAM_REPLICATION, TIERING_LEVEL)),
        OBJECTIVES if LatencyObjective::lists_delivery(value) => {
            Some((MILLSTREAM_REPLICATION, DELIVERY_LEVEL))
        }
        OBJECTIVES | MAINTENANCE => Some(upkeep),
        _ if SCHEMA_VALIDATION.contains(&name) => Some((MILLSTREAM_REPLICATION, SCHEMAS_LEVEL)),
        _ if name.starts_with(BALANCING) => Some(upkeep),
        _ => OF_KAFKA_4_4.contains(&name).then_some((METADATA_VERSION, metadata_level::KAFKA_4_4)),
    }
}

pub(super) fn check_nodes(
    image: &Image,
    policy: &Policy<'_>,
    name: &str,
    (feature, level): (&str, i16),
) -> Result<(), String> {
    let obstacle = |features: &FeatureRanges| match features.get(feature) {
        Some((_, level_max)) if *level_max >= level => None,
        Some(_) => Some(("an earlier release", "upgrade")),
        None => (!features.is_empty()).then_some(("Apache Kafka", "migration")),
    };
    let is_delivery = (feature, level) == (MILLSTREAM_REPLICATION, DELIVERY_LEVEL);
    let lack = if is_delivery { "delivery objectives" } else { "this setting" };
    // A controller's registration outlasts the node, so only voters count.
    let voters = image.controllers.values().filter(|it| policy.voters.contains(&it.id));
    let voters = voters.map(|it| (it.id, &it.features));
    let mut nodes = image.brokers.values().map(|it| (it.id, &it.features)).chain(voters);
    match nodes.find_map(|(id, features)| Some((id, obstacle(features)?))) {
        Some((id, (program, change))) => Err(format!(
            "{name} cannot be set while node {id} runs {program}, which does not have {lack}: \
             finish the {change} first"
        )),
        None => Ok(()),
    }
}
