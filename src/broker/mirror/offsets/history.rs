//! The source's offsets in earlier rounds. They show how long a transaction has kept an offset
//! pending, and which offsets have fallen, so that even a client's commit here is lowered.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::fetching::{FetchedOffsets, SourceOffsetRow};
use super::{MEMORY_BYTES_MAX, OffsetRound, TOO_MANY, coordinator_of, fail_group};
use crate::config::{MirrorState, StopCause, TopicMirror};
use crate::coordinator::group::{CopiedOffset, OffsetLowering};
use crate::mirror::rounds::SyncFacts;
use crate::protocol::ErrorCode;
use crate::types::{Instant, Offset, PartitionIndex, TopicPartition, Uuid};

/// The estimated memory of a group without its name, and of an offset.
const GROUP_BYTES: usize = 1024;
const OFFSET_BYTES: usize = 128;
/// A deleted group is remembered for this long: operators delete a group to start it over.
const DELETED_GROUP_LASTS: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Default)]
struct SeenOffset {
    offset: i64,
    /// Set from a fall until the coordinator has dealt with it.
    has_fallen: bool,
    /// The start of the last round in which no transaction had the offset pending.
    stable_at: Option<Instant>,
    /// Until then, the offset may belong to a recreated topic.
    doubted_until: Instant,
    /// Until then, the same holds for a fall that has happened before the offset was first read.
    unchecked_until: Instant,
}

#[derive(Debug, Default)]
struct SeenGroup {
    offsets: BTreeMap<TopicPartition, SeenOffset>,
    /// The number of offsets in the last response, including those of other topics.
    rows: usize,
    /// The start of the last round that listed the group.
    listed_at: Option<Instant>,
    /// Set once its coordinator has shown that the unlisted group has no offsets.
    is_deleted: bool,
}

#[derive(Debug, Default)]
pub(super) struct OffsetHistory {
    groups: BTreeMap<Arc<str>, SeenGroup>,
    bytes: usize,
}

/// Whether the topic's unstopped partitions get offsets.
pub(super) fn takes_offsets(copy: &TopicMirror) -> bool {
    let concerns_topic = |cause| {
        copy.source_topic == Uuid::ZERO
            || matches!(cause, StopCause::OtherCluster | StopCause::Recreated | StopCause::Missing)
    };
    copy.state == MirrorState::Copying
        && !copy.wants_recopy
        && !copy.stopped.values().any(|it| concerns_topic(it.cause))
}

impl OffsetHistory {
    /// Returns the group with its expected number of offsets, once in each round.
    pub(super) fn listed(
        &mut self,
        round: &mut OffsetRound,
        name: &str,
    ) -> Option<(Arc<str>, usize)> {
        if self.bytes > MEMORY_BYTES_MAX && !self.groups.contains_key(name) {
            round.fail(TOO_MANY);
            return None;
        }
        let entry = self.groups.entry(name.into());
        let name = Arc::clone(entry.key());
        let group = entry.or_insert_with(|| {
            self.bytes += GROUP_BYTES + name.len();
            SeenGroup::default()
        });
        group.is_deleted = false;
        (group.listed_at.replace(round.began) != Some(round.began)).then_some((name, group.rows))
    }

    /// Returns the groups that the round since `began` has missed, and forgets those that no longer
    /// matter.
    pub(super) fn unlisted(&mut self, facts: &SyncFacts<'_>, began: Instant) -> Vec<Arc<str>> {
        let lasts =
            if self.bytes > MEMORY_BYTES_MAX / 2 { Duration::ZERO } else { DELETED_GROUP_LASTS };
        let mut unlisted = Vec::new();
        self.groups.retain(|name, group| {
            let is_kept = match group.listed_at {
                Some(at) if at == began => return true,
                Some(at) if group.is_deleted => {
                    began.since(at) < lasts && !group.offsets.is_empty()
                }
                _ => facts.mirror.takes_group(name),
            };
            let is_kept =
                is_kept && coordinator_of(facts, name).is_some_and(|it| it.1 == facts.node);
            if !is_kept {
                self.bytes -= GROUP_BYTES + name.len() + group.offsets.len() * OFFSET_BYTES;
            } else if !group.is_deleted {
                unlisted.push(Arc::clone(name));
            }
            is_kept
        });
        unlisted
    }

    /// Returns the offsets to copy, and whether the source has withheld some as pending.
    pub(super) fn read(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut OffsetRound,
        fetched: FetchedOffsets<'_, '_>,
    ) -> (Vec<CopiedOffset>, bool) {
        let FetchedOffsets { group: name, rows, is_stable } = fetched;
        let group = self.groups.get_mut(name).expect("no group is forgotten while it is read");
        self.bytes -= group.offsets.len() * OFFSET_BYTES;
        let room = MEMORY_BYTES_MAX.saturating_sub(self.bytes) / OFFSET_BYTES;
        let (mut offsets, mut has_pending, mut current) = (Vec::new(), false, ("", None));
        group.rows = 0;
        for row in rows {
            group.rows += 1;
            if current.0 != row.topic {
                current = (row.topic, facts.copy_named(row.topic).filter(|it| takes_offsets(it.1)));
            }
            let Some((topic, copy)) = current.1 else { continue };
            let exists = usize::try_from(row.partition).is_ok_and(|it| it < topic.partitions.len());
            if !exists || copy.stopped.contains_key(&row.partition) {
                continue;
            }
            let id =
                TopicPartition { topic: topic.id, partition: PartitionIndex::new(row.partition) };
            match ErrorCode::from_code(row.error_code) {
                Some(ErrorCode::None) if row.offset < 0 => {}
                Some(ErrorCode::None) => {
                    let is_full = group.offsets.len() >= room && !group.offsets.contains_key(&id);
                    if is_full || offsets.len() >= MEMORY_BYTES_MAX / OFFSET_BYTES {
                        round.fail(TOO_MANY);
                        break;
                    }
                    let seen =
                        group.offsets.entry(id).or_insert_with(|| SeenOffset::new(facts, copy));
                    if seen.update(facts, round, (name, copy), row, is_stable) {
                        let (offset, metadata) = (Offset::new(row.offset), row.metadata.to_owned());
                        let lowers = seen.lowers(facts.now.instant);
                        offsets.push(CopiedOffset { id, offset, metadata, lowers });
                    }
                }
                Some(ErrorCode::UnstableOffsetCommit) if is_stable => has_pending = true,
                _ => fail_group(round, name, row.error_code),
            }
        }
        if group.offsets.len() > group.rows {
            group.offsets.retain(|id, _| facts.image.topic(id.topic).is_some());
        }
        group.is_deleted = group.rows == 0 && group.listed_at != Some(round.began);
        self.bytes += group.offsets.len() * OFFSET_BYTES;
        (offsets, has_pending)
    }

    pub(super) fn forget_falls(&mut self, group: &str, falls: &[TopicPartition]) {
        for id in falls {
            if let Some(seen) = self.groups.get_mut(group).and_then(|it| it.offsets.get_mut(id)) {
                seen.has_fallen = false;
            }
        }
    }
}

impl SeenOffset {
    fn new(facts: &SyncFacts<'_>, copy: &TopicMirror) -> Self {
        let doubt = (copy.source_topic == Uuid::ZERO).then(|| facts.end_of_doubt());
        Self { unchecked_until: doubt.unwrap_or_default(), ..Self::default() }
    }

    fn lowers(&self, now: Instant) -> OffsetLowering {
        if self.has_fallen {
            OffsetLowering::All
        } else if now < self.unchecked_until {
            OffsetLowering::Nothing
        } else {
            OffsetLowering::Copies
        }
    }

    /// Returns whether the row is to be copied.
    fn update(
        &mut self,
        facts: &SyncFacts<'_>,
        round: &mut OffsetRound,
        (group, copy): (&str, &TopicMirror),
        row: SourceOffsetRow<'_>,
        is_stable: bool,
    ) -> bool {
        let hold_back = |round: &mut OffsetRound, known, reason: &str| {
            let (group, topic) = (group.escape_debug(), row.topic);
            round.hold_back(
                known,
                format_args!("offsets of group {group} for topic {topic} {reason}"),
            );
        };
        match self.stable_at {
            _ if is_stable => self.stable_at = Some(round.began),
            Some(at) if at == round.began => return false,
            known => hold_back(round, known, "are pending in an open transaction at the source"),
        }
        if row.offset < core::mem::replace(&mut self.offset, row.offset) {
            self.has_fallen = true;
            if copy.source_topic == Uuid::ZERO {
                self.doubted_until = facts.end_of_doubt();
            }
        }
        let is_doubted = facts.now.instant < self.doubted_until;
        if is_doubted {
            hold_back(round, None, "have fallen, and wait for a check of the records");
        }
        !is_doubted
    }
}
