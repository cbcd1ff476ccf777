//! A transaction has one outcome: its producer, all its partitions and its consumer group agree on
//! whether it committed or aborted.

use super::{isolated, one_owner};
use crate::model::Model;
use crate::transactions::TransactionNumber;

/// Records evidence that a transaction is committed or aborted, and checks it against earlier
/// evidence.
pub(crate) fn observe(
    model: &mut Model,
    number: TransactionNumber,
    committed: bool,
    evidence: impl FnOnce() -> String,
) {
    let transaction = &mut model.transactions.all[number];
    if transaction.outcome.as_ref().is_some_and(|(known, _)| *known == committed) {
        return;
    }
    let evidence = evidence();
    let earlier = transaction.outcome.replace((committed, evidence.clone()));
    let counts = &mut model.transactions.counts;
    if committed {
        counts.committed += 1;
        counts.copied += transaction.copies.len() as u64;
    } else {
        counts.aborted += 1;
    }
    let results = [
        ("isolated", isolated::check(transaction)),
        ("one_owner", one_owner::check(transaction)),
        ("atomic", earlier.map_or(Ok(()), |(_, earlier)| Err(earlier))),
    ];
    let (id, producer) = (transaction.id, transaction.producer);
    for (property, result) in results {
        if let Err(objection) = result {
            let name = format!("transaction {number} of {id} {producer:?}");
            model.broken(property, format!("{name}: {evidence}, but {objection}"));
        }
    }
}
