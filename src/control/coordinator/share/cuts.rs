//! Cuts a share partition's state when its partition has given up records ([`LogCut`]).
//!
//! The state is older than a cut if no leader has read it since the cut's epoch. The first such read
//! stores the shorter state together with the new epoch, so each cut is applied once.

use super::entry::ShareEntry;
use super::request::{DeliveryState, ShareFailure, ShareState, StateBatch};
use crate::metadata::{Image, LogCut, NO_LEADER, PartitionState};
use crate::protocol::ErrorCode;
use crate::types::{LeaderEpoch, TopicPartition};

const IMAGE_BEHIND: ShareFailure = ShareFailure::constant(
    ErrorCode::CoordinatorLoadInProgress,
    "The share coordinator has not learned of the partition's election yet.",
);

/// Refuses a leader that may have been elected with a cut that `image` lacks. Only the election of a
/// partition without a leader can have a cut.
pub(super) fn check_election_known(
    image: &Image,
    (id, partition): (TopicPartition, &PartitionState),
    reader: LeaderEpoch,
) -> Result<(), ShareFailure> {
    let known = partition.leader_epoch.get().saturating_add((partition.leader != NO_LEADER).into());
    let is_behind = image.is_member && reader.get() > known;
    if is_behind || image.awaits_cut(id) { Err(IMAGE_BEHIND) } else { Ok(()) }
}

impl ShareEntry {
    /// The state for a leader of epoch `reader`, if a cut shortens it.
    pub(super) fn cut_state(&self, cuts: &[LogCut], reader: LeaderEpoch) -> Option<ShareState> {
        let end = cuts.iter().find(|it| self.leader_fence < it.epoch && it.epoch <= reader)?.offset;
        let state = &self.state;
        if state.start_offset <= end && state.batches.iter().all(|it| it.last_offset < end) {
            return None;
        }
        let kept = state.batches.iter().filter(|it| it.first_offset < end);
        let clip =
            |it: &StateBatch| StateBatch { last_offset: it.last_offset.min(end.plus(-1)), ..*it };
        let batches: Vec<_> = kept.map(clip).collect();
        let complete = batches
            .iter()
            .filter(|it| matches!(it.state, DeliveryState::Acknowledged | DeliveryState::Archived))
            .map(|it| it.last_offset.get().abs_diff(it.first_offset.get()).saturating_add(1))
            .fold(0, u64::saturating_add);
        Some(ShareState {
            start_offset: state.start_offset.min(end),
            delivery_complete_count: i32::try_from(complete).unwrap_or(i32::MAX),
            batches,
            ..*state
        })
    }
}
