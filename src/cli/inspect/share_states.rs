//! Decodes the records of `__share_group_state`.

use super::segments::DECOMPRESSED_BYTES_MAX;
use crate::cli::json::Json;
use crate::coordinator::share::{ShareRecord, StateBatch};
use crate::record::Batch;

/// Returns one row for each record of a batch. All rows of intact records have the same fields.
pub(super) fn share_states(batch: &Batch<'_>) -> Vec<Json> {
    let mut scratch = Vec::new();
    let records = batch.records(DECOMPRESSED_BYTES_MAX, &mut scratch).into_iter().flatten();
    let rows = records.map_while(Result::ok).map(|record| {
        let offset = ("offset", record.offset.get().into());
        let Ok(Some((key, stored))) =
            ShareRecord::decode(record.key.unwrap_or_default(), record.value)
        else {
            return Json::object([offset, ("fault", Json::text("damaged, or of an unknown type"))]);
        };
        let (kind, state_epoch, state) = match &stored {
            ShareRecord::Snapshot { state, .. } => {
                ("snapshot", Some(state.state_epoch), Some(state))
            }
            ShareRecord::Update { change, .. } => ("update", None, Some(change)),
            ShareRecord::Tombstone => ("tombstone", None, None),
        };
        let batches: Vec<String> = state.iter().flat_map(|it| &it.batches).map(describe).collect();
        Json::object([
            offset,
            ("group", Json::text(&key.group)),
            ("topic_id", Json::text(key.partition.topic)),
            ("partition", key.partition.partition.get().into()),
            ("type", Json::text(kind)),
            ("state_epoch", state_epoch.into()),
            ("leader_epoch", state.map(|it| it.leader_epoch.get()).into()),
            ("start_offset", state.map(|it| it.start_offset.get()).into()),
            ("batches", Json::Text(batches.join(" "))),
        ])
    });
    rows.collect()
}

/// Formats a batch as `FIRST-LAST:STATE:DELIVERIES`.
fn describe(batch: &StateBatch) -> String {
    let StateBatch { first_offset, last_offset, state, delivery_count } = batch;
    format!("{first_offset}-{last_offset}:{state:?}:{delivery_count}")
}
