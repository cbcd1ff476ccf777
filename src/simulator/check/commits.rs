//! A group's committed offset was sent by one of its members, and never decreases.

use std::collections::BTreeMap;

use crate::model::GroupModel;
use crate::protocol::ErrorCode;

/// Errors that guarantee that a commit was rejected. After any other error it may have been
/// applied.
const REFUSALS: [ErrorCode; 6] = [
    ErrorCode::UnknownMemberId,
    ErrorCode::IllegalGeneration,
    ErrorCode::RebalanceInProgress,
    ErrorCode::FencedMemberEpoch,
    ErrorCode::StaleMemberEpoch,
    ErrorCode::GroupIdNotFound,
];

/// Records a sent commit. From now on its offsets may be visible, even without a response.
pub(crate) fn sent(group: &mut GroupModel, offsets: &BTreeMap<i32, i64>) {
    for (partition, offset) in offsets {
        *group.sent.entry((*partition, *offset)).or_default() += 1;
    }
}

/// Records the response to a commit. A rejected commit counts as never sent.
pub(crate) fn answered(group: &mut GroupModel, partition: i32, offset: i64, error: i16) {
    if REFUSALS.iter().any(|refusal| refusal.code() == error) {
        *group.sent.get_mut(&(partition, offset)).expect("it was sent") -= 1;
    }
}

/// Checks an offset that was acknowledged or fetched as committed. `known` is the group's committed
/// offset at the time the request was sent.
pub(crate) fn check(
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
        // A negative offset means that nothing was ever committed, because offsets do not expire
        // within a run.
        return Ok(());
    }
    if group.sent.get(&(partition, offset)).is_none_or(|count| *count == 0) {
        return Err(format!("partition {partition}: {offset} is committed, and nobody sent that"));
    }
    let committed = group.committed.entry(partition).or_default();
    *committed = offset.max(*committed);
    Ok(())
}
