//! The leader's side of a [disk quorum](crate::metadata::PartitionState::disk_quorum): which disks a
//! commit waits for, and when the controller may be told of other members.
//!
//! The controller elects by the members that it has stored. So a commit satisfies those, the ones
//! of a proposal in flight, and the ones that the leader wants next. A change is proposed only once
//! all earlier commits satisfy it too.

use smallvec::SmallVec;

use super::leader::NO_LIMIT;
use crate::metadata::DiskQuorumChange;
use crate::planted::{Bug, planted};
use crate::types::{NodeId, Offset};

/// A follower that commits wait for, at least for its memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct FollowerDisk {
    pub(super) node: NodeId,
    /// False for one that is about to join.
    pub(super) is_in_sync: bool,
    pub(super) received: Offset,
    pub(super) durable: Offset,
}

/// How far records may be committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CommitLimits {
    /// If the leader's disk has them too.
    pub(super) with_leader: Offset,
    pub(super) without_leader: Offset,
}

impl CommitLimits {
    /// The limits by the disks of all replicas.
    pub(super) fn of_all(followers: &[FollowerDisk]) -> Self {
        let with_leader = followers.iter().map(|it| it.durable).min().unwrap_or(NO_LIMIT);
        Self { with_leader, without_leader: Offset::ZERO }
    }

    /// The limits by the memory of all followers, and by `needed` disks of in-sync members. A replica
    /// that has left does not count, since the controller ranks it behind those that may lack a record.
    pub(super) fn of_quorum(
        followers: &[FollowerDisk],
        leader: NodeId,
        needed: usize,
        is_member: impl Fn(NodeId) -> bool,
    ) -> Self {
        let members = followers.iter().filter(|it| it.is_in_sync && is_member(it.node));
        let mut disks: SmallVec<Offset, 4> = members.map(|it| it.durable).collect();
        disks.sort_unstable_by(|a, b| b.cmp(a));
        let received = followers.iter().map(|it| it.received);
        let received = match planted(Bug::CommitBeforeAllReceived) {
            true => received.max(),
            false => received.min(),
        };
        let limit = |count: usize| match count.checked_sub(1) {
            None => NO_LIMIT,
            Some(at) => disks.get(at).copied().unwrap_or_default(),
        };
        let needed = if planted(Bug::CommitOnOneDisk) { 1 } else { needed };
        let [with_leader, without_leader] = [needed - usize::from(is_member(leader)), needed]
            .map(|count| limit(count).min(received.unwrap_or(NO_LIMIT)));
        Self { with_leader, without_leader }
    }

    /// The limits that the controller relies on if it has stored `members`.
    pub(super) fn of_members(
        followers: &[FollowerDisk],
        leader: NodeId,
        members: &[NodeId],
    ) -> Self {
        if members.is_empty() || followers.is_empty() && planted(Bug::CommitAloneInDiskQuorum) {
            return Self::of_all(followers);
        }
        Self::of_quorum(followers, leader, majority(members.len()), |it| members.contains(&it))
    }

    pub(super) fn and(self, other: Self) -> Self {
        Self {
            with_leader: self.with_leader.min(other.with_leader),
            without_leader: self.without_leader.min(other.without_leader),
        }
    }

    /// Whether the records before `end` are within the limits.
    pub(super) fn cover(self, end: Offset, leader_durable: Offset) -> bool {
        self.with_leader.min(leader_durable).max(self.without_leader) >= end
    }
}

fn majority(replicas: usize) -> usize {
    replicas / 2 + 1
}

/// What decides whether a partition should have an open disk quorum.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuorumFacts {
    pub(super) is_allowed: bool,
    pub(super) replicas: usize,
    pub(super) in_sync_min: usize,
    /// Whether the members could elect without the leader, and none of them is stuck.
    pub(super) are_members_useful: bool,
}

impl QuorumFacts {
    /// The disks that a commit waits for.
    pub(super) fn disks(&self) -> usize {
        majority(self.replicas).max(self.in_sync_min)
    }

    /// The disk quorum to aim at with `in_sync` replicas.
    ///
    /// With too few of them nothing is committed. The members then stay, so that an election can do
    /// without the leader. A stuck one may wait to discard its log, which no member does.
    pub(super) fn wanted(&self, in_sync: usize) -> DiskQuorumChange {
        match self.is_allowed {
            true if in_sync > self.disks() => DiskQuorumChange::Open,
            true if in_sync < self.in_sync_min && self.are_members_useful => DiskQuorumChange::Keep,
            _ => DiskQuorumChange::Close,
        }
    }
}
