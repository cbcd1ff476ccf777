//! A replica's role, high watermark and waiting fetches. "Durable" refers to the local disk only. A
//! record is final once it is below the high watermark, which also waits for the other in-sync
//! replicas. With an open disk quorum, other disks can take the place of the local one.

use super::{LogEnd, Waiter, Waiting};
use crate::log::ReadEnd;
use crate::types::{Instant, LeaderEpoch, NodeId, Offset, ShardId};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ReplicaRole {
    /// The partition of a standalone broker.
    #[default]
    Standalone,
    Leader(LeaderTerms),
    /// Any replica in a cluster that is not the leader, including while the partition has no
    /// leader.
    Follower,
}

/// The conditions under which a leader serves clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LeaderTerms {
    /// The log end offset at the election. An earlier leader may have exposed records up to here.
    pub epoch_start: Offset,
    pub elected_at: Instant,
    /// Set if fewer replicas are in sync than `min.insync.replicas` requires.
    pub lacks_in_sync: bool,
    /// Set if this leader has no follower from which it would learn that it has been replaced.
    /// Appends then require this broker to have a live session with the controller.
    pub needs_session: bool,
    /// Set if the broker has lost its controller session and cannot commit records. Another leader
    /// has probably been elected.
    pub is_stranded: bool,
    pub handover: Option<HandoverBar>,
    /// While the disk quorum is open: the end of the records that are committed without this disk.
    pub quorum_end: Option<Offset>,
}

/// The appends that a leader refuses while it hands the partition over.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandoverBar {
    AllAppends,
    /// Those with `acks=1`. A producer with `acks=0` would not send a refused batch again.
    LeaderOnlyAppends,
}

#[derive(Debug, Default)]
pub struct Replica {
    pub role: ReplicaRole,
    /// Set if the broker is serving and its metadata lists all replicas of the partition as in
    /// sync.
    pub are_all_in_sync: bool,
    /// Set once the replica has been empty or in sync since startup. Until then its data may come
    /// from an old backup.
    pub is_current: bool,
    /// Set once the replica has been in sync with a leader since startup.
    pub was_in_sync: bool,
    /// Set for an in-sync member of an open disk quorum. It may fetch ahead of its disk.
    pub is_in_disk_quorum: bool,
    /// The leader that this replica follows, with its epoch, until that has no more records for it.
    pub followed: Option<(NodeId, LeaderEpoch)>,
    /// The last leader epoch without a leader in which the log was reported to the controller.
    pub reported_in: Option<LeaderEpoch>,
    /// Set if the replica's log directory is full. A leader then hands the partition over, and a
    /// follower reports the condition to its leader.
    pub lacks_space: bool,
    /// Set if, as leader, this replica refused an `acks=0` or `acks=1` batch for lack of space.
    pub has_refused_leader_only: bool,
    /// A follower that has reached this offset has the last batch that was appended with `acks=1`.
    pub acks_one_end: Offset,
    /// Set while follower fetches wait for the next change of the log.
    pub is_followed: bool,
    /// Followers wait for the high watermark to pass this offset.
    pub followed_high_watermark: Option<Offset>,
    /// On a leader: the follower that the high watermark waits for.
    pub slowest_follower: Option<NodeId>,
    high_watermark: ReadEnd,
    /// The bytes below the high watermark, counted as in [`LogEnd`].
    visible_bytes: u64,
    /// All other in-sync replicas have the records before this offset; `None` without other replicas.
    replicated: Option<Offset>,
    /// Waiting fetches, keyed by the value of `visible_bytes` that wakes them.
    pub waiting: Waiting,
    /// Waiting `read_committed` fetches, keyed by the last stable offset that they need.
    pub waiting_stable: Waiting,
}

impl Replica {
    /// Creates a replica with its high watermark at `offset`, until the progress of other replicas
    /// is known.
    pub(super) fn new(offset: Offset) -> Self {
        Self {
            high_watermark: ReadEnd { offset, place: None },
            replicated: Some(offset),
            ..Self::default()
        }
    }

    pub fn high_watermark(&self) -> ReadEnd {
        self.high_watermark
    }

    pub fn visible_bytes(&self) -> u64 {
        self.visible_bytes
    }

    pub fn has_peers(&self) -> bool {
        self.replicated.is_some()
    }

    /// Whether the acknowledgement of the batch at `offset` has to wait for other replicas.
    pub fn awaits_peers(&self, offset: Offset) -> bool {
        self.has_peers() && offset >= self.high_watermark.offset
    }

    pub(super) fn set_replicated(&mut self, replicated: Option<Offset>) {
        self.replicated = replicated;
    }

    /// The end of the records that are committed whatever this replica's disk has. `None` if no
    /// commit can do without that disk.
    #[inline]
    pub fn quorum_end(&self) -> Option<Offset> {
        match self.role {
            ReplicaRole::Leader(terms) => terms.quorum_end,
            ReplicaRole::Follower => self.replicated.filter(|_| self.is_in_disk_quorum),
            ReplicaRole::Standalone => None,
        }
    }

    /// Raises the high watermark to the local log end `local`, or only to the offset that the other
    /// in-sync replicas have reached if that is lower.
    #[inline]
    pub(super) fn advance(&mut self, local: LogEnd) {
        self.advance_to(local, self.replicated);
    }

    #[inline]
    pub(super) fn advance_to(&mut self, local: LogEnd, limit: Option<Offset>) {
        let before = self.high_watermark.offset;
        match limit.filter(|limit| *limit < local.offset) {
            None if local.offset >= before => {
                self.high_watermark = ReadEnd { offset: local.offset, place: Some(local.place) };
                self.visible_bytes = local.bytes;
            }
            Some(offset) if offset > before => {
                // The byte position of `offset` is unknown, so estimate it from the average record
                // size. An estimate is good enough for waking fetches.
                let records = |end: Offset| u128::from(end.get().abs_diff(before.get()));
                // Saturate: `local` moves backwards if `ack.durability` changes from `memory` to
                // `disk`.
                let bytes = u128::from(local.bytes.saturating_sub(self.visible_bytes));
                self.visible_bytes +=
                    (bytes * records(offset)).div_ceil(records(local.offset)) as u64;
                self.high_watermark = ReadEnd { offset, place: None };
            }
            _ => {}
        }
    }

    /// Caps the replicated offset and the high watermark at `end`. Only an unclean election lowers
    /// the high watermark.
    pub fn truncate(&mut self, end: Offset) {
        self.replicated = self.replicated.map(|replicated| replicated.min(end));
        self.high_watermark = ReadEnd { offset: self.high_watermark.offset.min(end), place: None };
    }

    /// Resets the replica for an empty log that begins at `start`.
    pub(super) fn begin_anew(&mut self, start: Offset) {
        self.replicated = Some(start);
        self.high_watermark = ReadEnd { offset: start, place: None };
    }

    /// Whether an earlier leader may have reported a higher high watermark (KIP-207).
    pub fn is_catching_up(&self) -> bool {
        matches!(self.role, ReplicaRole::Leader(it) if self.high_watermark.offset < it.epoch_start)
    }

    #[inline]
    pub fn is_stranded(&self) -> bool {
        matches!(self.role, ReplicaRole::Leader(it) if it.is_stranded)
    }

    #[inline]
    pub fn is_watched(&self) -> bool {
        !self.waiting.is_empty()
            || !self.waiting_stable.is_empty()
            || self.followed_high_watermark.is_some()
    }

    /// Moves the fetches that can complete now to `woken`.
    pub fn wake(&mut self, last_stable: Offset, woken: &mut Vec<Waiter>) {
        self.waiting.reached(self.visible_bytes, woken);
        self.waiting_stable.reached(last_stable.get().cast_unsigned(), woken);
    }

    pub fn wake_all(&mut self, woken: &mut Vec<Waiter>) {
        self.waiting.take_all(woken);
        self.waiting_stable.take_all(woken);
    }

    pub fn unwatch(&mut self, shard: ShardId, fetch: u64) {
        self.waiting.remove(shard, fetch);
        self.waiting_stable.remove(shard, fetch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_high_watermark_waits_for_the_disk_and_for_peers_and_never_goes_back() {
        let mut replica = Replica::new(Offset::ZERO);
        let steps = [
            (10, Some(0), 0),
            (10, Some(4), 4),
            (10, Some(2), 4),
            (10, Some(15), 10),
            (20, Some(15), 15),
            (20, None, 20),
        ];
        for (local, replicated, expected) in steps {
            replica.set_replicated(replicated.map(Offset::new));
            replica.advance(LogEnd {
                offset: Offset::new(local),
                bytes: 100 * local as u64,
                ..LogEnd::default()
            });
            assert_eq!(replica.high_watermark().offset.get(), expected);
            assert_eq!(replica.visible_bytes(), 100 * expected as u64);
        }
    }

    #[test]
    fn the_local_end_may_fall_back_from_the_log_end_to_the_durable_end() {
        let mut replica = Replica::new(Offset::ZERO);
        for (replicated, local, bytes) in [(2, 10, 100_000), (4, 9, 900)] {
            replica.set_replicated(Some(Offset::new(replicated)));
            replica.advance(LogEnd { offset: Offset::new(local), bytes, ..LogEnd::default() });
            assert_eq!(replica.high_watermark().offset.get(), replicated);
        }
    }
}
