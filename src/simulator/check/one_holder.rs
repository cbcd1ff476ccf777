//! Within a leadership, a record belongs to the consumer that acquired it until that consumer
//! acknowledges it, loses its session, or lets the lock expire.

use crate::shares::{RecordHistory, SeenDelivery};

/// Checks that no other consumer has had the record from the delivery `own` up to `held_until`.
///
/// A consumer learns late that its session is lost. So call this only when a response proves that
/// the session has lasted until `held_until`.
pub(crate) fn check(
    history: &RecordHistory,
    own: &SeenDelivery,
    held_until: u64,
    log_start_moves: bool,
) -> Result<(), String> {
    let holder = own.exchange.consumer;
    let rival = history.deliveries.iter().find(|it| {
        it.exchange.has_term_of(&own.exchange)
            && it.count > own.count
            && it.exchange.received < held_until
    });
    if let Some(rival) = rival {
        let rival = rival.exchange.consumer;
        return Err(format!("goes to consumer {rival} while {holder} holds it to {held_until}"));
    }
    // The log start may take the start offset past a held record, and then any acknowledgement of
    // that record is confirmed.
    let rival = history.confirmations.iter().filter(|_| !log_start_moves).find(|it| {
        it.exchange.has_term_of(&own.exchange)
            && it.exchange.consumer != holder
            && it.exchange.follows(&own.exchange)
            && it.exchange.received < held_until
    });
    rival.map_or(Ok(()), |it| {
        let rival = it.exchange.consumer;
        Err(format!("is acknowledged by consumer {rival} while {holder} holds it to {held_until}"))
    })
}
