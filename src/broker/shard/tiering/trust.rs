//! Tracks whether this shard's state agrees with the bucket, and bars producers where it does not.
//!
//! A broker cannot tell from its disk that the disk is from a backup, or that its cluster was
//! replaced. After a start, producers therefore wait for the bucket's first answer, for a short time.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::{Recipient, Tiering, TieringHost};
use crate::config::{TierMode, asks_for_tiering};
use crate::store::AppendBarrier;
use crate::tier::{BackupWriter, BucketResult, FenceWatch, TierConflict};
use crate::trace::Event;
use crate::types::{Instant, Offset, TopicPartition, Uuid};

/// Producers wait for a first answer at most this many times `remote.fetch.max.wait.ms`.
const FETCH_WAITS: u32 = 10;
const REPLACED: &str = "`millstream restore` has replaced this cluster, so it takes no writes: stop \
    it. To give up the restored cluster instead, see \"Restore a lost cluster\" in the manual";

#[derive(Debug, Default)]
pub(super) struct BucketTrust {
    fence: FenceWatch,
    /// Set until the fence and the manifests of the first leaders are read, or this time has come.
    starting_until: Option<Instant>,
    /// The log end offsets at the start, of the tiered replicas that were not compared since.
    from_disk: BTreeMap<TopicPartition, Offset>,
    /// The leaders whose producers wait for the comparison.
    checking: BTreeSet<TopicPartition>,
    conflicts: BTreeMap<TopicPartition, TierConflict>,
    has_found_manifest: bool,
}

impl BucketTrust {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.fence.deadline().into_iter().chain(self.starting_until).min()
    }

    pub(super) fn is_starting(&self) -> bool {
        self.starting_until.is_some()
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.fence.is_replaced()
    }

    pub(super) fn look_at_fence(&mut self) {
        self.fence.hurry();
    }

    pub(super) fn has_passed_fence(&self) -> bool {
        self.fence.has_passed()
    }

    /// Whether a log is older than the bucket. The metadata and the offsets may then be older too.
    pub(super) fn is_behind(&self) -> bool {
        self.conflicts.values().any(|it| matches!(it, TierConflict::Behind { .. }))
    }

    pub(super) fn is_behind_in(&self, topic: Uuid) -> bool {
        let mut all = self.conflicts.iter();
        all.any(|(id, it)| id.topic == topic && matches!(it, TierConflict::Behind { .. }))
    }
}

impl Tiering {
    /// Whether a leader misses its folder and none has found one, as with a mistyped prefix. An owner
    /// recognizes its prefix by the stamp instead.
    pub(super) fn doubts_prefix(&self) -> bool {
        !self.ownership.has_claimed()
            && !self.trust.has_found_manifest
            && !self.trust.conflicts.is_empty()
    }

    /// The gravest disagreement with the bucket that needs an operator, with its remedy.
    pub(in crate::shard) fn obstacle(&self) -> Option<String> {
        let conflict = || {
            let all = self.trust.conflicts.iter();
            let (id, _) = all.min_by_key(|(_, it)| !matches!(it, TierConflict::Behind { .. }))?;
            self.leaders.get(id)?.machine.describe_conflict()
        };
        let replaced = self.trust.is_replaced().then(|| REPLACED.to_owned());
        // The remedy of a conflict changes the manifest, so it is not for another cluster's prefix.
        let conflict = || conflict().filter(|_| self.ownership.has_no_other_owner());
        replaced
            .or_else(conflict)
            .or_else(|| self.ownership.obstacle.clone())
            .or_else(|| self.backup.as_ref().and_then(BackupWriter::obstacle))
    }
}

impl TieringHost<'_> {
    fn check_wait(&self) -> Duration {
        FETCH_WAITS * self.settings.fetch_wait_max
    }

    pub(super) fn begin_checks(&mut self) {
        let (image, now, wait) = (&self.view.image, self.now.instant, self.check_wait());
        // A node that is only a controller has no local image to compare.
        if self.view.cluster.is_member && !image.brokers.contains_key(&self.view.identity.node) {
            return;
        }
        if self.is_read_only() {
            return;
        }
        let has_tiered_topic = image.topics().any(|topic| asks_for_tiering(&topic.settings));
        let tiered =
            self.service.store().partitions().filter(|it| it.settings.tiering != TierMode::Off);
        let trust = &mut self.tiering.trust;
        trust.from_disk = tiered.map(|it| (it.id, it.end().offset)).collect();
        trust.starting_until = has_tiered_topic.then(|| now.after(wait));
        trust.fence.begin(if has_tiered_topic { now } else { self.tiering.quiet_until });
        self.run_checks();
    }

    pub(super) fn run_checks(&mut self) {
        let (keys, now) = (self.keys(), self.now.instant);
        if let Some(op) = self.tiering.trust.fence.next(keys, now) {
            self.ask_bucket(Recipient::Fence, op);
        }
        let is_replaced = self.is_replaced();
        let Tiering { trust, ownership, .. } = &mut *self.tiering;
        let has_looked = trust.fence.has_looked() && ownership.has_looked();
        trust.starting_until.take_if(|it| *it <= now || (has_looked && trust.checking.is_empty()));
        self.service.store_mut().bar_all(match is_replaced {
            true => Some(AppendBarrier::Replaced),
            false => (trust.is_starting() && !has_looked).then_some(AppendBarrier::Checking),
        });
    }

    pub(super) fn fence_answered(&mut self, result: BucketResult) {
        let (fence, next) =
            (&mut self.tiering.trust.fence, self.view.image.producer_id_before_jumps());
        fence.completed(result, next, self.now.instant, self.settings.interval);
        if fence.is_replaced() {
            self.effects.log(Event::BucketProblem(REPLACED.to_owned()));
        }
        self.run_checks();
    }

    /// Until when the producers of a new leader wait for the comparison. `None` if its log was
    /// compared in this run, or has followed another leader's since the start.
    pub(super) fn check_limit(&self, id: TopicPartition, log_end: Offset) -> Option<Instant> {
        let is_from_disk = self.tiering.trust.from_disk.get(&id) == Some(&log_end);
        is_from_disk.then(|| self.now.instant.after(self.check_wait()))
    }

    /// Applies the findings of a partition's machine, or forgets them if the machine is gone.
    pub(super) fn note_findings(&mut self, id: TopicPartition) {
        let (Tiering { trust, leaders, .. }, now) = (&mut *self.tiering, self.now.instant);
        trust.checking.remove(&id);
        trust.conflicts.remove(&id);
        let Some(hosted) = leaders.get_mut(&id) else {
            return self.service.store_mut().bar(id, None);
        };
        let (machine, conflict) = (&hosted.machine, hosted.machine.conflict());
        hosted.checking_until.take_if(|until| machine.has_looked() || *until <= now);
        trust.checking.extend(hosted.checking_until.map(|_| id));
        trust.conflicts.extend(conflict.map(|it| (id, it)));
        trust.has_found_manifest |= machine.has_found_manifest();
        let barrier = if let Some(TierConflict::Behind { .. }) = conflict {
            // The next leader epoch must not open the partition for a moment.
            let store = self.service.store();
            trust.from_disk.extend(store.slot(id).map(|it| (id, store.partition(it).end().offset)));
            Some(AppendBarrier::BehindBucket)
        } else {
            hosted.checking_until.or(hosted.held_until).map(|_| AppendBarrier::Checking)
        };
        if machine.claimed_manifest().is_some() {
            trust.from_disk.remove(&id);
        }
        self.service.store_mut().bar(id, barrier);
    }
}
