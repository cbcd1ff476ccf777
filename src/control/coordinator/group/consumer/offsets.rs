//! Decides which clients may commit and fetch a consumer group's offsets.

use super::ConsumerGroup;
use crate::coordinator::group::{CommitRequest, GroupError};
use crate::metadata::Image;
use crate::types::{TopicPartition, Uuid};

impl ConsumerGroup {
    /// Accepts an offset commit from a member (see [`super::Roster::check_commit`]), or from any
    /// client if the group is empty.
    pub(crate) fn check_commit(
        &self,
        image: &Image,
        request: &CommitRequest,
    ) -> Result<(), GroupError> {
        if request.generation < 0 && self.roster.is_empty() {
            return Ok(());
        }
        let id = request.member_id.as_str();
        let member = self.roster.member(id).ok_or(GroupError::UnknownMemberId)?;
        if member.classic.is_none() && !request.knows_epochs {
            return Err(GroupError::UnsupportedVersion);
        }
        let result = self.roster.check_commit(request, |topic, partition| {
            let named = || image.topic_named(&topic.name).map(|topic| topic.id);
            let topic = Some(topic.id).filter(|id| *id != Uuid::ZERO).or_else(named)?;
            Some(TopicPartition { topic, partition })
        });
        result.map_err(|error| self.in_words_of(id, error))
    }

    /// Checks whether the client may fetch offsets.
    pub(crate) fn check_fetch(
        &self,
        id: Option<&str>,
        epoch: i32,
        is_changing: bool,
    ) -> Result<(), GroupError> {
        let result = self.roster.check_fetch(id, epoch, is_changing);
        result.map_err(|error| self.in_words_of(id.unwrap_or_default(), error))
    }

    /// Translates a stale epoch error into the classic protocol's equivalent for classic members.
    fn in_words_of(&self, id: &str, error: GroupError) -> GroupError {
        let is_classic = self.roster.member(id).is_some_and(|member| member.classic.is_some());
        match error {
            GroupError::StaleMemberEpoch if is_classic => GroupError::IllegalGeneration,
            error => error,
        }
    }
}
