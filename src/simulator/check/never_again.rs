//! A share group never gets a record again after its acceptance or rejection was confirmed, or
//! after the start offset has passed it.

use crate::shares::{RecordHistory, SeenDelivery};

/// `start` is the start offset that was known when the fetch was sent.
pub(crate) fn check(
    history: &RecordHistory,
    delivery: &SeenDelivery,
    (offset, start): (i64, i64),
) -> Result<(), String> {
    let exchange = &delivery.exchange;
    if exchange.is_current && offset < start {
        return Err(format!("is delivered below the start offset {start}"));
    }
    let mut finals = history.confirmations.iter().filter(|it| it.verdict.is_final());
    let earlier = finals.find(|it| {
        let has_later_count = exchange.has_term_of(&it.exchange) && delivery.count > it.count;
        exchange.follows(&it.exchange) || (it.was_held && has_later_count)
    });
    earlier.map_or(Ok(()), |it| Err(format!("is delivered after a confirmed {:?}", it.verdict)))
}
