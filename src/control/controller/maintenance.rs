//! Maintenance mode: a broker keeps its replicas in sync, but leads only where no other broker can.

use crate::config::MAINTENANCE;
use crate::metadata::{Image, resource_type};
use crate::types::NodeId;

pub(super) fn is_in_maintenance(image: &Image, broker: NodeId) -> bool {
    let settings = image.settings(resource_type::BROKER, &broker.to_string());
    let value = settings.and_then(|settings| settings.get(MAINTENANCE));
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Returns the first of the `candidates` that is not in maintenance, or else the first.
pub(super) fn choose_leader(
    image: &Image,
    mut candidates: impl Iterator<Item = NodeId> + Clone,
) -> Option<NodeId> {
    candidates.clone().find(|it| !is_in_maintenance(image, *it)).or_else(|| candidates.next())
}
