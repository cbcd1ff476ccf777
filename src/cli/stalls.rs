//! Prints why reassignments make no progress.

use super::json::Json;
use crate::insight::copy_meter::CopyMeter;
pub(super) use crate::insight::stalls::{is_lasting, old_messages, reasons};
use crate::migration::Obstacle;

/// Describes the moves: by their progress, or by the `reasons` for its lack. `count` says how many
/// partitions move.
pub(super) fn progress(count: &str, meter: &CopyMeter, reasons: &[Obstacle]) -> String {
    let list = super::migrate::list_obstacles(reasons);
    match reasons.is_empty() || meter.advances() {
        true => format!("{count} moving, {meter}\n{list}"),
        false => format!("{count} moving, without progress:\n{list}"),
    }
}

pub(super) fn json(reasons: &[Obstacle]) -> Json {
    Json::list(reasons.iter().map(Json::text))
}
