//! Once InitProducerId has succeeded, no earlier producer of the transactional id can commit.

use crate::transactions::{KnownId, KnownTransaction, TransactionModel, TransactionNumber};

/// Records the success of an InitProducerId request that was first sent at `sent`.
pub(crate) fn initialized(id: &mut KnownId, sent: u64) {
    id.fenced_before = id.fenced_before.max(sent);
}

/// Records a commit request from a producer that was initialized at `since`. Only the transaction's
/// first commit request decides whether it counts as fenced. That request may have succeeded even
/// if the producer was fenced before a retry.
pub(crate) fn commit_sent(model: &mut TransactionModel, number: TransactionNumber, since: u64) {
    let transaction = &mut model.all[number];
    if !std::mem::replace(&mut transaction.may_commit, true) {
        transaction.is_fenced = since < model.ids[transaction.id].fenced_before;
        model.counts.fenced += u64::from(transaction.is_fenced);
    }
}

pub(super) fn check(transaction: &KnownTransaction) -> Result<(), String> {
    if transaction.is_committed() && transaction.is_fenced {
        return Err("a newer producer had the transactional id".to_owned());
    }
    Ok(())
}
