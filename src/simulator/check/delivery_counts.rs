//! The delivery count of a record stays within the group's limit. It rises with each delivery of
//! one leadership, and no later leader forgets the count of a confirmed release.

use std::collections::BTreeMap;

use crate::shares::{RecordHistory, SeenDelivery, ShareVerdict};

/// `history` does not have `delivery` yet. `sessions_ended` has the last end of a session of each
/// consumer.
pub(crate) fn check(
    history: &RecordHistory,
    delivery: &SeenDelivery,
    deliveries_max: i16,
    sessions_ended: &BTreeMap<u32, u64>,
) -> Result<(), String> {
    let SeenDelivery { exchange, count } = delivery;
    if !(1..=deliveries_max).contains(count) {
        return Err(format!("has the count {count}, and the limit is {deliveries_max}"));
    }
    // A leader reloads its state when a group returns after all its sessions have ended, since the
    // offsets may have been altered. That drops the locks of those sessions, with their counts.
    let mut of_term = history.deliveries.iter().filter(|it| {
        let ended = sessions_ended.get(&it.exchange.consumer);
        exchange.has_term_of(&it.exchange) && ended.is_none_or(|at| *at < it.exchange.received)
    });
    // Responses to different consumers may overtake each other.
    let earlier = of_term
        .find(|it| it.count == *count || (it.count > *count && exchange.follows(&it.exchange)));
    if let Some(earlier) = earlier {
        return Err(format!("has the count {count} after {} from the same leader", earlier.count));
    }
    let mut releases =
        history.confirmations.iter().filter(|it| it.verdict == ShareVerdict::Release);
    match releases.find(|it| it.count >= *count && exchange.follows(&it.exchange)) {
        Some(it) => Err(format!("has the count {count} after a release at {}", it.count)),
        None => Ok(()),
    }
}
