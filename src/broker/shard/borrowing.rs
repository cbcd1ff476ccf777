//! Measures a shard's demand on each pool (`pools.rs`), and applies the resulting limits.

use super::pools::{Pool, PoolEntry, PoolLedger, RecentActivity};
use super::{Connections, LENT_SHARE, ShardConfig, Tiering};
use crate::partitions::{PartitionService, ShardView};
use crate::store::{CHECKPOINTS_PER_LOG, Store};
use crate::types::{Instant, Now};

/// The activity of one event. It takes about half a minute to fade.
const EVENT_ACTIVITY: u64 = 1 << 20;
/// The activity that a running compaction adds in each review. It fades within a few reviews.
const RENEWED_ACTIVITY: u64 = 16;
/// A shard lends no tail memory while its recent appends exceed 1/32 of its share.
const APPENDING_SHARE: u64 = 32;
/// The responses of mirrors' sources take 1/6 of the memory for tails: 1/8 of `memory.bytes`.
const MIRROR_SHARE: u64 = 6;

/// The part of a shard's share of [`Pool::Tails`] that its store leaves to mirrors.
pub(super) fn mirror_share_bytes(view: &ShardView, store: &Store) -> u64 {
    if view.settings.mirrors.is_empty() {
        0
    } else {
        store.tail_share_bytes() as u64 / MIRROR_SHARE
    }
}

#[derive(Debug, Default)]
pub(super) struct Borrowing {
    /// The shard's part of the ledger's sums. Empty before the first review.
    entries: [PoolEntry; Pool::ALL.len()],
    activities: [RecentActivity; Pool::ALL.len()],
    reviewed_at: Instant,
    pub(super) review_at: Instant,
    request_share: u64,
    /// The limit that new requests meet. The ledger has more while earlier ones hold more.
    pub(super) request_target: u64,
    log_share: u64,
    are_logs_shrinking: bool,
    /// The messages that other cores have not handled yet.
    pub(super) queued_bytes: usize,
}

impl Borrowing {
    pub(super) fn new(config: &ShardConfig) -> Self {
        let (request_share, log_share) =
            (config.request_memory_bytes as u64, config.store.wal.bytes_max);
        Self { request_share, request_target: request_share, log_share, ..Self::default() }
    }

    pub(super) fn share(&self, pool: Pool, view: &ShardView, store: &Store) -> u64 {
        let tiering = view.settings.tiering.as_ref();
        match pool {
            Pool::Tails => store.tail_share_bytes() as u64,
            Pool::Requests => self.request_share,
            Pool::Logs => self.log_share,
            Pool::KeyMap => store.key_map_share_bytes() as u64,
            Pool::RemoteIndexes => tiering.map_or(0, |it| it.views_bytes_max(view.shards) as u64),
        }
    }

    /// `None` while the limit is the share.
    pub(super) fn limit(&self, pool: Pool) -> Option<u64> {
        let entry = &self.entries[pool as usize];
        (entry.share > 0).then_some(entry.limit)
    }
}

/// The pools' state, together with the parts of the shard whose limits it sets.
pub(super) struct BorrowingHost<'a> {
    pub(super) borrowing: &'a mut Borrowing,
    pub(super) view: &'a ShardView,
    pub(super) service: &'a mut PartitionService,
    pub(super) connections: &'a mut Connections,
    pub(super) tiering: &'a mut Tiering,
}

impl BorrowingHost<'_> {
    /// Returns whether the request memory has grown.
    pub(super) fn review(&mut self, now: Now, ledger: &mut PoolLedger) -> bool {
        let elapsed = now.instant.since(self.borrowing.reviewed_at);
        self.borrowing.reviewed_at = now.instant;
        self.borrowing.review_at = now.instant.after(ledger.interval);
        let requests_before = self.borrowing.request_target;
        for (pool, all) in Pool::ALL.into_iter().zip(&mut ledger.totals) {
            self.borrowing.activities[pool as usize].fade(elapsed, ledger.interval);
            let (before, entry) = (self.borrowing.entries[pool as usize], self.demand(pool));
            all.replace(before, entry);
            let after = PoolEntry { limit: self.resize(pool, entry, entry.target(*all)), ..entry };
            all.replace(entry, after);
            self.borrowing.entries[pool as usize] = after;
        }
        self.borrowing.request_target > requests_before
    }

    /// The least request memory in which each kind of use stays within its part.
    fn request_bytes_needed(&mut self) -> u64 {
        let in_flight =
            self.service.outbound().lending.lent_bytes().max(self.borrowing.queued_bytes);
        (in_flight.max(self.connections.bytes_needed().div_ceil(LENT_SHARE - 1)) * LENT_SHARE)
            as u64
    }

    /// A larger log would not make checkpoints rarer.
    fn log_bytes_useful(&self) -> u64 {
        self.view.settings.storage.checkpoint_bytes.saturating_mul(CHECKPOINTS_PER_LOG)
    }

    fn demand(&mut self, pool: Pool) -> PoolEntry {
        let store = self.service.store();
        let share = self.borrowing.share(pool, self.view, store);
        let mut activity = self.borrowing.activities[pool as usize];
        let (floor, weight) = match pool {
            // The floor has room for the largest transfer of partitions.
            Pool::Tails => {
                let appended = activity.follow(store.figures().appended_bytes);
                let floor = if appended > share / APPENDING_SHARE { share } else { share / 8 * 5 };
                let used = store.tail_bytes() as u64 + mirror_share_bytes(self.view, store);
                (floor, appended * u64::from(used > share / 2))
            }
            Pool::Requests => {
                let is_short = self.request_bytes_needed() > share / 3;
                // The weights are equal, because clients that hold more deserve no more.
                (share / 2, activity.add(EVENT_ACTIVITY * u64::from(is_short)).min(1))
            }
            Pool::Logs => {
                let logged = activity.follow(store.wals().map(|it| it.written().1).sum());
                let floor = store.logs_bytes_min().clamp(share / 2, share);
                match logged > floor / CHECKPOINTS_PER_LOG {
                    true if share >= self.log_bytes_useful() => (share, 0),
                    is_busy => (floor, logged * u64::from(is_busy)),
                }
            }
            Pool::KeyMap => {
                let short = activity.follow(store.short_compactions() * EVENT_ACTIVITY);
                // A long compaction must not outlast the memory that the next one needs.
                let is_renewed = short > 0 && store.compacting().is_some();
                (share / 2, activity.add(RENEWED_ACTIVITY * u64::from(is_renewed)).min(1))
            }
            Pool::RemoteIndexes => {
                let (requests, bytes) = self.tiering.reader.usage();
                let read = activity.follow(requests.saturating_mul(EVENT_ACTIVITY));
                (share / 2, read * u64::from(bytes as u64 > share / 4))
            }
        };
        self.borrowing.activities[pool as usize] = activity;
        // Busy shards would otherwise pass bytes back and forth, and each change frees or allocates.
        let floor = if weight > 0 { share } else { floor };
        PoolEntry { share, floor, weight, limit: self.borrowing.limit(pool).unwrap_or(share) }
    }

    /// Returns the new limit, which is between the old one and `target`.
    fn resize(&mut self, pool: Pool, entry: PoolEntry, target: u64) -> u64 {
        let useful = self.log_bytes_useful().max(entry.share);
        let (store, most) = (self.service.store_mut(), target.max(entry.limit));
        let for_mirrors = mirror_share_bytes(self.view, store);
        let limit = match pool {
            Pool::Logs if target != entry.limit || self.borrowing.are_logs_shrinking => {
                let target = target.min(useful);
                let limit = store.resize_logs(target, self.view.settings.storage.checkpoint_bytes);
                self.borrowing.are_logs_shrinking = limit > target;
                limit
            }
            Pool::KeyMap => store.resize_key_map(target as usize) as u64,
            Pool::RemoteIndexes => self.tiering.reader.resize_views(target as usize) as u64,
            Pool::Tails
                if target != entry.limit
                    || target != store.tail_bytes_max() as u64 + for_mirrors =>
            {
                store.resize_tails((target - for_mirrors) as usize) as u64 + for_mirrors
            }
            Pool::Requests => {
                let bytes = target as usize;
                self.service.outbound().lending.set_bytes_max(bytes / LENT_SHARE);
                self.connections.set_bytes_max(bytes - bytes / LENT_SHARE);
                self.borrowing.request_target = target;
                self.request_bytes_needed().max(target)
            }
            Pool::Logs | Pool::Tails => target,
        };
        limit.min(most)
    }
}
