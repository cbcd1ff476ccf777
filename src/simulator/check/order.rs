//! A producer's records are in the log in the order in which the producer sent them. An idempotent
//! producer's records have no gaps.

use std::collections::BTreeMap;

use super::Contents;
use crate::model::{Cleanup, Identity, Key, Model};

pub(crate) fn check(model: &Model, contents: &Contents) -> Result<(), String> {
    for (key, log) in contents {
        let mut last = BTreeMap::<u32, u64>::new();
        for (offset, identity) in log {
            if may_be_late(model, key, *offset, *identity) {
                continue;
            }
            let next = last.insert(identity.client, identity.number).map(|number| number + 1);
            let whole = model.cleanup == Cleanup::Nothing;
            let idempotent = whole && model.idempotent.contains(&identity.client);
            let in_order = match next {
                Some(next) if idempotent => identity.number == next,
                Some(next) => identity.number >= next,
                None => !idempotent || identity.number == 0,
            };
            if !in_order {
                return Err(format!(
                    "{identity:?} stands in {key:?} at {offset}, where {next:?} should follow"
                ));
            }
        }
    }
    Ok(())
}

/// Whether a record may legitimately be out of order. A request that a non-idempotent producer
/// has given up on may be served after later requests. With one broker, that takes a new connection.
fn may_be_late(model: &Model, key: &Key, offset: i64, record: Identity) -> bool {
    (model.cluster.is_some() || model.abandoned.contains(&(*key, record)))
        && !model.idempotent.contains(&record.client)
        && !model.transactions.of_record.contains_key(&record)
        && model.partitions.get(key).is_none_or(|known| !known.acknowledged.contains_key(&offset))
}
