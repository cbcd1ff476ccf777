//! Offsets that a mirror copies from another cluster. The checks and the append are one step, so no
//! member can join, and no topic can begin its switch, between them.
//!
//! The record of a copied offset says that a mirror wrote it, so any coordinator knows that it may
//! lower it. A client's commit replaces that record, and is then the group's own progress.

use core::cmp::Ordering;
use std::sync::Arc;

use super::append::{OffsetChange, Purpose};
use super::cuts::commit_time;
use super::kind::{Group, Kind};
use super::offsets::Committed;
use super::turn::Turn;
use super::{Effect, GroupError, Groups, ReplyId, Response};
use crate::config::{MirrorState, TopicMirror};
use crate::metadata::Image;
use crate::types::{LeaderEpoch, Now, Offset, TopicPartition};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetCopy {
    pub group: Arc<str>,
    /// The offsets of one topic are adjacent.
    pub offsets: Vec<CopiedOffset>,
    /// If set, nothing is written.
    pub only_compares: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopiedOffset {
    pub id: TopicPartition,
    pub offset: Offset,
    /// The source has accepted it, so `offset.metadata.max.bytes` does not apply.
    pub metadata: String,
    pub lowers: OffsetLowering,
}

/// The higher offsets here that a copied offset replaces.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetLowering {
    /// The source's offset may belong to a recreated topic.
    Nothing,
    /// Those that a mirror has written.
    Copies,
    /// Also a client's commit, since the source's offset was seen to fall.
    All,
}

/// The result of a comparison; empty after a commit.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ComparedOffsets {
    /// The offsets that a commit would write, and all that lower any other.
    pub differing: Vec<CopiedOffset>,
    /// Whether the group keeps a higher offset of its own.
    pub is_ahead: bool,
    /// Whether a higher copied offset stays because of [`OffsetLowering::Nothing`].
    pub has_waiting_fall: bool,
    /// The partitions that are left out, because the group's members here read their topic.
    pub in_use: Vec<TopicPartition>,
}

impl CopiedOffset {
    fn replaces(&self, held: Option<&Committed>) -> bool {
        held.is_none_or(|held| match self.offset.cmp(&held.offset) {
            Ordering::Greater => true,
            // An equal offset becomes a copy. Earlier releases and restores do not mark theirs.
            Ordering::Equal => self.metadata != held.metadata || !held.is_copied,
            Ordering::Less => match self.lowers {
                OffsetLowering::Nothing => false,
                OffsetLowering::Copies => held.is_copied,
                OffsetLowering::All => true,
            },
        })
    }
}

impl Groups {
    #[cold]
    pub(super) fn copy_offsets(
        &mut self,
        now: Now,
        copy: OffsetCopy,
        reply: ReplyId,
        out: &mut Vec<Effect>,
    ) {
        let OffsetCopy { group: id, offsets, only_compares } = copy;
        let (groups, mut turn) = self.split(now, out);
        let group = groups.entry(id.clone()).or_insert_with(|| Group::new(id.clone()));
        let result = match check_copy(group) {
            Ok(()) if only_compares => Ok(compare(group, &turn.cluster.image, offsets)),
            Ok(()) => match copied_changes(group, &turn, &offsets) {
                Ok(changes) if !changes.is_empty() => {
                    changes
                        .iter()
                        .for_each(|it| group.offsets.begin(&it.topic, it.partition, false));
                    return turn.append(changes, Vec::new(), Purpose::Copy { reply: Some(reply) });
                }
                result => result.map(|_| ComparedOffsets::default()),
            },
            Err(error) => Err(error),
        };
        turn.respond(reply, Response::CopyOffsets(result));
        self.drop_if_vacant(&id);
    }
}

fn check_copy(group: &Group) -> Result<(), GroupError> {
    match &group.kind {
        _ if group.deleting => Err(GroupError::CoordinatorLoadInProgress),
        Kind::Share(_) => Err(GroupError::IsShareGroup),
        Kind::Classic(classic) if !classic.members.is_empty() && !classic.of_consumers() => {
            Err(GroupError::NonEmptyGroup)
        }
        _ if group.changing.is_some() => Err(GroupError::RebalanceInProgress),
        _ => Ok(()),
    }
}

/// Members own the offsets of the topics that they subscribe to, and only those, as for OffsetDelete.
fn is_read_here(group: &Group, topic: &str) -> bool {
    group.kind.members_count() > 0 && group.kind.is_subscribed(topic)
}

fn compare(group: &Group, image: &Image, mut offsets: Vec<CopiedOffset>) -> ComparedOffsets {
    let (mut is_ahead, mut has_waiting_fall, mut in_use) = (false, false, Vec::new());
    offsets.retain(|it| {
        let Some(topic) = image.topic(it.id.topic) else { return false };
        if is_read_here(group, &topic.name) {
            in_use.push(it.id);
            return false;
        }
        let held = group.offsets.get(&topic.name, it.id.partition);
        let held = held.map(|held| held.after_cuts(image, &topic.name, it.id.partition));
        let held = held.as_deref();
        let replaces = it.replaces(held);
        if let Some(kept) = held.filter(|held| !replaces && held.offset > it.offset) {
            is_ahead |= !kept.is_copied;
            has_waiting_fall |= kept.is_copied;
        }
        replaces || it.lowers == OffsetLowering::All
    });
    ComparedOffsets { differing: offsets, is_ahead, has_waiting_fall, in_use }
}

fn copied_changes(
    group: &Group,
    turn: &Turn<'_>,
    offsets: &[CopiedOffset],
) -> Result<Vec<OffsetChange>, GroupError> {
    let mut changes = Vec::new();
    for offsets in offsets.chunk_by(|one, next| one.id.topic == next.id.topic) {
        // If this shard's image disagrees with the sender's, the next round decides anew.
        let outdated = GroupError::CoordinatorLoadInProgress;
        let topic = turn.cluster.image.topic(offsets[0].id.topic).ok_or(outdated)?;
        let copy = TopicMirror::read(&topic.settings).ok_or(outdated)?;
        if is_read_here(group, &topic.name) {
            return Err(GroupError::RebalanceInProgress);
        }
        for offset in offsets {
            let partition = offset.id.partition;
            if copy.state != MirrorState::Copying || copy.stopped.contains_key(&partition.get()) {
                return Err(outdated);
            }
            // A commit in flight or in a transaction may be the higher one.
            if group.offsets.may_change(&topic.name, partition) {
                return Err(GroupError::CoordinatorNotAvailable);
            }
            let (image, held) = (&turn.cluster.image, group.offsets.get(&topic.name, partition));
            let held = held.map(|held| held.after_cuts(image, &topic.name, partition));
            if !offset.replaces(held.as_deref()) {
                continue;
            }
            let value = Some(Committed {
                offset: offset.offset,
                leader_epoch: LeaderEpoch::UNKNOWN,
                metadata: offset.metadata.clone(),
                commit_timestamp: commit_time(image, &topic.name, partition, turn.now.timestamp),
                expire_timestamp: None,
                topic_id: topic.id,
                is_copied: true,
            });
            let (group, topic) = (group.id.clone(), topic.name.to_string());
            changes.push(OffsetChange { group, topic, partition, value });
        }
    }
    Ok(changes)
}
