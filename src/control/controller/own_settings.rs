//! Refuses the dynamic settings that only Millstream has while the cluster has a Kafka node. Kafka
//! would drop them, or refuse later changes of the same topic.

use super::Policy;
use crate::config::{BALANCING, MAINTENANCE, OBJECTIVES};
use crate::metadata::{FeatureRanges, Image, MILLSTREAM_REPLICATION};

/// Checks that the settings of these names may be set now.
pub(super) fn check<'a>(
    image: &Image,
    policy: &Policy<'_>,
    mut names: impl Iterator<Item = &'a String>,
) -> Result<(), String> {
    let is_own = |name: &&String| {
        [OBJECTIVES, MAINTENANCE].contains(&name.as_str()) || name.starts_with(BALANCING)
    };
    let Some(name) = names.find(is_own).filter(|_| image.is_member) else { return Ok(()) };
    let is_kafka = |features: &FeatureRanges| {
        !features.is_empty() && !features.contains_key(MILLSTREAM_REPLICATION)
    };
    // A controller's registration outlasts the node, so only voters count.
    let voters = image.controllers.values().filter(|it| policy.voters.contains(&it.id));
    let voters = voters.map(|it| (it.id, &it.features));
    let mut nodes = image.brokers.values().map(|it| (it.id, &it.features)).chain(voters);
    match nodes.find(|(_, features)| is_kafka(features)) {
        Some((id, _)) => Err(format!(
            "{name} cannot be set while node {id} runs Apache Kafka, which does not have this setting: \
             finish the migration first"
        )),
        None => Ok(()),
    }
}
