//! Every record of a share group ends accepted, rejected or over its delivery limit, unless the log
//! has dropped it. After the faults, the start offset passes all records.

use super::kept::may_be_gone_elsewhere;
use super::{Contents, dead_letters, delivered};
use crate::client::FLEETING;
use crate::model::{Identity, Key, Model};
use crate::shares::{ShareGroupHistory, ShareVerdict};

/// How long a broker may still work on a fetch after its consumer has given it up, on the clients'
/// clock. A node of a cluster may be paused or cut off for that long.
const LINGER_NANOS: u64 = 10_000_000;
const CLUSTER_LINGER_NANOS: u64 = 140_000_000;

/// Whether the group's isolation level lets it have `record`.
fn is_for(model: &Model, group: &ShareGroupHistory, record: Identity) -> bool {
    !group.plan.reads_committed || model.transactions.is_visible(record)
}

/// Checks that the start offsets have passed all known records, and that all dead letters are read.
pub(crate) fn check_end(model: &Model) -> Result<(), String> {
    let shares = &model.shares;
    if !shares.groups.is_empty() && !shares.is_set_up {
        return Err("the share groups have no settings".to_owned());
    }
    for (index, group) in shares.groups.iter().enumerate() {
        for (key, source) in &shares.sources {
            let is_read = &*source.topic != FLEETING && group.plan.topics.contains(&&*source.topic);
            let Some(known) = model.partitions.get(key).filter(|_| is_read) else { continue };
            let history = group.partitions.get(key);
            let start = history.map_or(-1, |it| it.start());
            let from = start.max(source.log_start);
            let mut left = known.acknowledged.range(from..).chain(known.shown.range(from..));
            let is_due = |it| is_for(model, group, it) && !delivered::is_removable(model, it);
            if let Some((offset, _)) = left.find(|(_, record)| is_due(**record)) {
                let (name, end) = (shares.name(index, *key), source.end());
                let first = history.and_then(|it| it.records.get(offset));
                return Err(format!(
                    "{name} stays at {start} of {end}; offset {offset}: {first:?}"
                ));
            }
        }
    }
    dead_letters::check_read(model)
}

/// Whether the record at `offset` may have reached the delivery limit. Each unanswered fetch may
/// have delivered it once.
pub(super) fn may_be_exhausted(model: &Model, group: usize, key: Key, offset: i64) -> bool {
    let group = &model.shares.groups[group];
    let Some(history) = group.partitions.get(&key) else { return false };
    let linger = if model.cluster.is_some() { CLUSTER_LINGER_NANOS } else { LINGER_NANOS };
    let passed_at = history.passed_at(offset);
    let unseen_since = |since: u64| {
        let lost = history.lost_fetches.iter();
        lost.filter(|(sent, given_up)| *sent <= passed_at && given_up + linger >= since).count()
    };
    let seen = history.records.get(&offset).into_iter().flat_map(|record| &record.deliveries);
    seen.map(|delivery| (delivery.count as usize, delivery.exchange.sent))
        .chain([(0, model.shares.sources[&key].committed_at(offset))])
        .any(|(count, since)| count + unseen_since(since) >= group.plan.deliveries_max as usize)
}

/// The offsets of the final logs that a group must have settled.
pub(super) fn passed(model: &Model, logs: &Contents, group: usize) -> Vec<(Key, i64)> {
    let (group, mut all) = (&model.shares.groups[group], Vec::new());
    for (key, history) in group.partitions.iter().filter(|it| !model.deleted.contains(&it.0.0)) {
        let Some(log) = logs.get(key) else { continue };
        let records = log.range(model.shares.sources[key].log_start..);
        let records = records.take_while(|(offset, _)| **offset < history.start());
        let due = records.filter(|(offset, record)| {
            is_for(model, group, **record) && !may_be_gone_elsewhere(model, logs, key, **offset)
        });
        all.extend(due.map(|(offset, _)| (*key, *offset)));
    }
    all
}

/// Checks that no start offset has passed a record of the final logs without a reason.
pub(crate) fn check(model: &Model, logs: &Contents) -> Result<(), String> {
    for (index, group) in model.shares.groups.iter().enumerate() {
        for (key, offset) in passed(model, logs, index) {
            let record = group.partitions[&key].records.get(&offset);
            let attempts = record.map_or(&[][..], |record| &record.attempts);
            if !attempts.iter().copied().any(ShareVerdict::is_final)
                && !may_be_exhausted(model, index, key, offset)
            {
                let name = model.shares.name(index, key);
                return Err(format!("{name} has passed over offset {offset}: {record:?}"));
            }
        }
    }
    Ok(())
}
