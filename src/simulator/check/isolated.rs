//! A `read_committed` reader sees no record of an open or aborted transaction, and every record of
//! a committed one.

use core::ops::Range;
use std::collections::BTreeSet;

use super::atomic;
use crate::mirrors::{BatchRole, CommittedLog, SeenBatch};
use crate::model::{Identity, Key, Model};
use crate::protocol::messages::fetch::PartitionData;
use crate::record::Batches;
use crate::transactions::KnownTransaction;

pub(super) fn check(transaction: &KnownTransaction) -> Result<(), String> {
    if transaction.is_committed() && !transaction.may_commit {
        return Err("its producer has not asked to commit".to_owned());
    }
    Ok(())
}

/// Records that a reader received `record`. `is_hidden` is set if the list of aborted transactions
/// covers it.
pub(crate) fn received(
    model: &mut Model,
    key: Key,
    offset: i64,
    record: Identity,
    is_hidden: bool,
) {
    let Some(number) = model.transactions.of_record.get(&record) else { return };
    let verb = if is_hidden { "hidden" } else { "shown" };
    atomic::observe(model, *number, !is_hidden, || format!("offset {offset} of {key:?} is {verb}"));
}

/// Checks that a reader skipped no acknowledged record in `range` without reason. `shown` lists the
/// offsets that the reader saw, in ascending order. A skipped record counts as evidence that its
/// transaction aborted. Records that compaction may have removed are ignored.
pub(crate) fn passed(model: &mut Model, key: Key, range: Range<i64>, shown: &[i64]) {
    let Some(partition) = model.partitions.get(&key) else { return };
    let missing = partition.acknowledged.range(range).filter(|(offset, record)| {
        shown.binary_search(offset).is_err() && !record.shares_key() && !record.is_tombstone()
    });
    let missing: Vec<_> = missing.map(|(offset, record)| (*offset, *record)).collect();
    for (offset, record) in missing {
        let evidence = || format!("offset {offset} of {key:?} is missing");
        match model.transactions.of_record.get(&record) {
            Some(number) => atomic::observe(model, *number, false, evidence),
            None => model.broken("isolated", evidence()),
        }
    }
}

/// Filters a response from a mirror's target as a consumer does. Returns the number of hidden batches.
pub(crate) fn check_copy(
    log: &CommittedLog,
    data: &PartitionData<'_>,
    batches: &[u8],
) -> Result<u64, String> {
    let listed = data.aborted_transactions.into_iter().flatten();
    let mut listed: BTreeSet<_> = listed.map(|it| (it.first_offset, it.producer_id)).collect();
    let (mut aborting, mut hidden) = (BTreeSet::new(), 0);
    for batch in Batches::new(batches) {
        let batch = SeenBatch::new(&batch)?;
        let (header, producer) = (&batch.header, batch.header.producer_id.get());
        log.original_of(&batch, true).ok_or_else(|| format!("{batch:?} is not committed"))?;
        let begun = listed.extract_if(..=(header.last_offset().get(), i64::MAX), |_| true);
        aborting.extend(begun.map(|(_, producer)| producer));
        match batch.role {
            BatchRole::Abort => _ = aborting.remove(&producer),
            BatchRole::Records
                if header.attributes.is_transactional() && header.record_count > 0 =>
            {
                let shown =
                    if aborting.contains(&producer) { BatchRole::Abort } else { BatchRole::Commit };
                let marker = log.marker_of(header).map(|it| it.role);
                if marker != Some(shown) {
                    return Err(format!(
                        "{header:?} is read as {shown:?}, and its marker is {marker:?}"
                    ));
                }
                hidden += u64::from(shown == BatchRole::Abort);
            }
            _ => {}
        }
    }
    Ok(hidden)
}
