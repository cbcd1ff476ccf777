//! Decides which clients may commit a streams group's offsets.

use super::{Role, StreamsGroup, Task};
use crate::coordinator::group::{CommitRequest, GroupError};

impl StreamsGroup {
    /// Accepts an offset commit from a member (see [`super::Roster::check_commit`]), or from any
    /// client if the group is empty.
    pub(crate) fn check_commit(&self, request: &CommitRequest) -> Result<(), GroupError> {
        if request.generation < 0 && self.roster.is_empty() {
            return Ok(());
        }
        self.roster.member(&request.member_id).ok_or(GroupError::UnknownMemberId)?;
        if !request.knows_epochs {
            return Err(GroupError::UnsupportedVersion);
        }
        self.roster.check_commit(request, |topic, partition| {
            let subtopology = self.readers.get(&topic.name)?;
            Some(Task::new(Role::Active, subtopology, partition.get()))
        })
    }
}
