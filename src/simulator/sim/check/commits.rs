//! What a group has committed is what one of its members sent, and never goes back.

use std::collections::BTreeMap;

use crate::protocol::ErrorCode;
use crate::sim::model::GroupModel;

/// Errors by which a group says that it takes nothing of a commit. After any other one it may have.
const REFUSALS: [ErrorCode; 6] = [
    ErrorCode::UnknownMemberId,
    ErrorCode::IllegalGeneration,
    ErrorCode::RebalanceInProgress,
    ErrorCode::FencedMemberEpoch,
    ErrorCode::StaleMemberEpoch,
    ErrorCode::GroupIdNotFound,
];

/// A member sends a commit: from here on its offsets may be shown, answered or not.
pub(in crate::sim) fn sent(group: &mut GroupModel, offsets: &BTreeMap<i32, i64>) {
    for (partition, offset) in offsets {
        *group.sent.entry((*partition, *offset)).or_default() += 1;
    }
}

/// A commit was answered. One that was refused is as if it had not been sent.
pub(in crate::sim) fn answered(group: &mut GroupModel, partition: i32, offset: i64, error: i16) {
    if REFUSALS.iter().any(|refusal| refusal.code() == error) {
        *group.sent.get_mut(&(partition, offset)).expect("it was sent") -= 1;
    }
}

/// An offset was acknowledged or shown as committed, in answer to a request that was sent when the
/// group was known to be at `known`.
pub(in crate::sim) fn check(
    group: &mut GroupModel,
    partition: i32,
    offset: i64,
    known: Option<&i64>,
) -> Result<(), String> {
    if let Some(known) = known.filter(|known| offset < **known) {
        return Err(format!(
            "partition {partition}: {offset} is committed, and {known} was before"
        ));
    }
    if offset < 0 {
        // Nothing is: no offset expires in the time of a run.
        return Ok(());
    }
    if group.sent.get(&(partition, offset)).is_none_or(|count| *count == 0) {
        return Err(format!("partition {partition}: {offset} is committed, and nobody sent that"));
    }
    let committed = group.committed.entry(partition).or_default();
    *committed = offset.max(*committed);
    Ok(())
}
