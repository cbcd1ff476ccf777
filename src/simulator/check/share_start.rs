//! The stored start offset of a share partition never goes back, and never passes the high
//! watermark.

use crate::model::{Key, Model};

/// Records a start offset from a response. `asked_at` is the time of the request, or `None` if a
/// deposed coordinator may have answered it.
pub(crate) fn observe(
    model: &mut Model,
    (group, key): (usize, Key),
    start: i64,
    asked_at: Option<u64>,
    now: u64,
) {
    if model.deleted.contains(&key.0) {
        return;
    }
    let end = model.shares.sources.get(&key).map_or(0, |source| source.end());
    let history = model.shares.partition(group, key);
    let least = asked_at.map_or(-1, |time| history.start_at(time));
    if start > history.start() {
        history.starts.push((start, now));
    }
    if !(least..=end).contains(&start) {
        let name = model.shares.name(group, key);
        model.broken("share_start", format!("{name} starts at {start}, not from {least} to {end}"));
    }
}
