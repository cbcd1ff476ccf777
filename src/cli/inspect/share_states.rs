//! Decodes the records of `__share_group_state`.

use crate::cli::json::Json;
use crate::coordinator::share::{ShareRecord, StateBatch};

/// Decodes one record. All types of record have the same fields.
pub(super) fn state(key: &[u8], value: Option<&[u8]>) -> Option<Vec<(String, Json)>> {
    let (key, stored) = ShareRecord::decode(key, value).ok()??;
    let (kind, state_epoch, state) = match &stored {
        ShareRecord::Snapshot { state, .. } => ("snapshot", Some(state.state_epoch), Some(state)),
        ShareRecord::Update { change, .. } => ("update", None, Some(change)),
        ShareRecord::Tombstone => ("tombstone", None, None),
    };
    let batches: Vec<String> = state.iter().flat_map(|it| &it.batches).map(describe).collect();
    Some(Json::fields([
        ("group", Json::text(&key.group)),
        ("topic_id", Json::text(key.partition.topic)),
        ("partition", key.partition.partition.get().into()),
        ("type", Json::text(kind)),
        ("state_epoch", state_epoch.into()),
        ("leader_epoch", state.map(|it| it.leader_epoch.get()).into()),
        ("start_offset", state.map(|it| it.start_offset.get()).into()),
        ("batches", Json::Text(batches.join(" "))),
    ]))
}

/// Formats a batch as `FIRST-LAST:STATE:DELIVERIES`.
fn describe(batch: &StateBatch) -> String {
    let StateBatch { first_offset, last_offset, state, delivery_count } = batch;
    format!("{first_offset}-{last_offset}:{state:?}:{delivery_count}")
}
