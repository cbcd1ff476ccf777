//! Refuses dynamic settings while the cluster has a node that does not know them: Kafka, or an earlier
//! release. Such a node would drop them, or refuse later changes of the same topic.

use super::Policy;
use crate::config::{BALANCING, MAINTENANCE, OBJECTIVES, TIERED_TOPIC};
use crate::metadata::{FeatureRanges, Image, MILLSTREAM_REPLICATION, TIERING_LEVEL, UPKEEP_LEVEL};

/// Checks that these settings may get these values now.
pub(super) fn check<'a>(
    image: &Image,
    policy: &Policy<'_>,
    settings: impl Iterator<Item = (&'a String, &'a String)>,
) -> Result<(), String> {
    let is_own = |(name, value): &(&String, &String)| match name.as_str() {
        // It may have been turned on before such a node joined.
        BALANCING => *value != "off",
        TIERED_TOPIC => value.trim().eq_ignore_ascii_case("true"),
        name => [OBJECTIVES, MAINTENANCE].contains(&name) || name.starts_with(BALANCING),
    };
    let level_of = |name: &str| if name == TIERED_TOPIC { TIERING_LEVEL } else { UPKEEP_LEVEL };
    let newest = settings.filter(is_own).min_by_key(|(name, _)| -level_of(name));
    let Some((name, _)) = newest.filter(|_| image.is_member) else { return Ok(()) };
    let obstacle = |features: &FeatureRanges| match features.get(MILLSTREAM_REPLICATION) {
        Some((_, level_max)) if *level_max >= level_of(name) => None,
        Some(_) => Some(("an earlier release", "upgrade")),
        None => (!features.is_empty()).then_some(("Apache Kafka", "migration")),
    };
    // A controller's registration outlasts the node, so only voters count.
    let voters = image.controllers.values().filter(|it| policy.voters.contains(&it.id));
    let voters = voters.map(|it| (it.id, &it.features));
    let mut nodes = image.brokers.values().map(|it| (it.id, &it.features)).chain(voters);
    match nodes.find_map(|(id, features)| Some((id, obstacle(features)?))) {
        Some((id, (program, change))) => Err(format!(
            "{name} cannot be set while node {id} runs {program}, which does not have this setting: \
             finish the {change} first"
        )),
        None => Ok(()),
    }
}
