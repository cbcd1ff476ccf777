//! Deletes expired offsets, and then the groups that have none left.

use core::time::Duration;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use super::append::{OffsetChange, Purpose};
use super::commit::RECORD_BYTES;
use super::kind::{Group, Kind};
use super::offsets::{Committed, Offsets};
use super::turn::Turn;
use super::{CoordinatorRecord, GroupState};
use crate::config::{MirrorState, TopicMirror};
use crate::metadata::Image;
use crate::types::{PartitionIndex, Timestamp};

/// Number of offsets and groups scanned per event loop iteration before yielding to other work.
const ITEMS_PER_TURN: usize = 1000;
/// Size at which tombstones are split into a new append. Far below the batch size limit, because an
/// oversized append would be rejected on every retry.
const TOMBSTONE_BYTES: usize = 64 << 10;

/// The start of an offset's retention period.
enum Since {
    /// The time at which the group became empty.
    Empty(Timestamp),
    Commit,
    /// The commit, but no earlier than the time at which the group became empty.
    CommitOrEmpty(Timestamp),
}

impl Group {
    /// Returns the event from which the offsets' retention period counts, or `None` if the group's
    /// offsets cannot expire at present.
    fn unused_since(&self) -> Option<Since> {
        // Kafka counts from the commit in these groups, so a short restart of their members loses
        // the offsets of quiet partitions.
        let Kind::Classic(group) = &self.kind else {
            let emptied = self.kind.is_unused().then_some(self.members_changed);
            return Some(emptied.map_or(Since::Commit, Since::CommitOrEmpty));
        };
        match (group.state, &group.protocol_type) {
            (_, None) => Some(Since::Commit),
            // Records of versions 0 and 1 have no state timestamp.
            (GroupState::Empty, _) => {
                Some(group.state_timestamp.map_or(Since::Commit, Since::Empty))
            }
            (GroupState::Stable, _) if group.of_consumers() && group.subscribed.is_some() => {
                Some(Since::Commit)
            }
            _ => None,
        }
    }

    /// Returns the expired offsets, and a flag that is true if the group has no other offsets.
    fn expired(
        &self,
        image: &Image,
        now: Timestamp,
        retention: Duration,
    ) -> (Vec<(String, PartitionIndex)>, bool) {
        let Some(since) = self.unused_since() else { return (Vec::new(), self.offsets.is_empty()) };
        let retention = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
        let is_over = |committed: &Committed| {
            let start = match since {
                Since::Empty(timestamp) => timestamp,
                Since::Commit => committed.commit_timestamp,
                Since::CommitOrEmpty(timestamp) => committed.commit_timestamp.max(timestamp),
            };
            match committed.expire_timestamp {
                Some(end) => now >= end,
                None => now.get().saturating_sub(start.get()) >= retention,
            }
        };
        // A mirror writes only offsets that change, so their retention begins with the switch.
        let mut mirrors = BTreeMap::new();
        let is_kept_for_mirror = |topic: &str| {
            let copy = image.topic_named(topic).and_then(|it| TopicMirror::read(&it.settings));
            copy.is_some_and(|it| {
                it.state != MirrorState::Switched
                    || now.get().saturating_sub(it.since.get()) < retention
            })
        };
        let expired: Vec<_> = self
            .offsets
            .durable()
            .filter(|(topic, partition, committed)| {
                !self.kind.is_subscribed(topic)
                    && !self.offsets.may_change(topic, *partition)
                    && is_over(committed)
                    && !*mirrors.entry(*topic).or_insert_with(|| is_kept_for_mirror(topic))
            })
            .map(|(topic, partition, _)| (topic.to_owned(), partition))
            .collect();
        let all = expired.len() == self.offsets.places().count();
        (expired, all)
    }
}

/// Collects tombstones and splits them into appends of bounded size.
#[derive(Debug, Default)]
pub(super) struct Tombstones {
    changes: Vec<OffsetChange>,
    groups: Vec<Arc<str>>,
    of_groups: Vec<CoordinatorRecord>,
    bytes: usize,
}

impl Tombstones {
    /// Adds tombstones for offsets.
    pub(super) fn offsets(&mut self, turn: &mut Turn<'_>, changes: Vec<OffsetChange>) {
        for change in changes {
            self.bytes += change.group.len() + change.topic.len() + RECORD_BYTES;
            self.changes.push(change);
            self.append_if_large(turn);
        }
    }

    /// Adds the tombstones of a group that has no offsets left.
    fn group(&mut self, turn: &mut Turn<'_>, group: &mut Group) {
        group.deleting = true;
        self.bytes += group.id.len() + RECORD_BYTES;
        self.groups.push(group.id.clone());
        self.of_groups.extend(group.kind.tombstones(&group.id));
        self.append_if_large(turn);
    }

    fn append_if_large(&mut self, turn: &mut Turn<'_>) {
        if self.bytes >= TOMBSTONE_BYTES {
            core::mem::take(self).append(turn);
        }
    }

    fn append(self, turn: &mut Turn<'_>) {
        let Self { changes, groups, of_groups, .. } = self;
        if !changes.is_empty() || !groups.is_empty() {
            turn.append(changes, of_groups, Purpose::Forget { groups });
        }
    }

    /// Returns the offset tombstones that are not yet appended. Panics if tombstones of a whole
    /// group were added.
    pub(super) fn into_changes(self) -> Vec<OffsetChange> {
        assert!(self.groups.is_empty(), "only offsets were forgotten");
        self.changes
    }
}

/// Deletes expired offsets and groups, starting after the group `after`. Returns the group to
/// resume after, or `None` if the scan is complete.
pub(super) fn expire(
    groups: &mut BTreeMap<Arc<str>, Group>,
    turn: &mut Turn<'_>,
    after: Option<Arc<str>>,
) -> Option<Arc<str>> {
    let start = after.map_or(Bound::Unbounded, Bound::Excluded);
    let (mut looked_at, mut tombstones) = (0, Tombstones::default());
    let mut next = None;
    for (id, group) in groups.range_mut::<Arc<str>, _>((start, Bound::Unbounded)) {
        // As in Kafka, share groups do not expire.
        if group.deleting || group.changing.is_some() || matches!(group.kind, Kind::Share(_)) {
            continue;
        }
        looked_at += 1 + group.offsets.places().count();
        let retention = turn.settings.offsets.retention;
        let (expired, all) = group.expired(&turn.cluster.image, turn.now.trusted, retention);
        tombstones.offsets(turn, group.forget(expired));
        if all && group.kind.is_unused() {
            tombstones.group(turn, group);
        }
        if looked_at >= ITEMS_PER_TURN {
            next = Some(id.clone());
            break;
        }
    }
    tombstones.append(turn);
    next
}

/// Deletes offsets from all groups. Given a group's offsets, `places` returns the partitions to
/// delete.
pub(super) fn forget(
    groups: &mut BTreeMap<Arc<str>, Group>,
    turn: &mut Turn<'_>,
    places: impl Fn(&Offsets) -> Vec<(String, PartitionIndex)>,
) {
    let mut tombstones = Tombstones::default();
    for group in groups.values_mut().filter(|group| !group.deleting) {
        let places = places(&group.offsets);
        tombstones.offsets(turn, group.forget(places));
    }
    tombstones.append(turn);
}
