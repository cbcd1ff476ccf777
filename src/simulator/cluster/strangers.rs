//! Strangers are further clusters with the id and the bucket of the run's cluster, the owner. Each is
//! a world of its own, which borrows the bucket while it runs.

use std::sync::Arc;

use super::nodes::Crash;
use super::{ClusterEvent, ClusterWorld, MILLISECOND, ShardPlace};
use crate::check::stranger::{self, LocalStarts};
use crate::io::FileName;
use crate::metadata::Image;
use crate::plan::{Feature, Plan};
use crate::prng::Prng;
use crate::tier::{ClusterKeys, MANIFEST};

/// How long a stranger runs after its first request to the bucket. It outlasts the wait for a
/// heartbeat.
const LIFE_NANOS: u64 = 2500 * MILLISECOND;
/// A stranger that has made no request to the bucket after this time runs as if it had.
const START_NANOS_MAX: u64 = 5000 * MILLISECOND;
const STEP_NANOS: u64 = 2 * MILLISECOND;
const RETRY_NANOS: u64 = 50 * MILLISECOND;
/// Copied disks may know the stamp of the next renewal, but not of the one after it.
const RENEWALS_UNTIL_BEHIND: u64 = 2;
/// The other properties need the cluster's history, which a stranger's model lacks.
const PROPERTIES: [&str; 4] = ["stranger", "rests", "serving", "recovery"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StrangerKind {
    /// It starts from copies of all disks, once those are behind the bucket.
    OldDisks,
    /// It starts from copies of all disks at once.
    FreshCopy,
    /// It has only the cluster's id.
    Empty,
    /// It is empty, and finds a prefix without an owner, as format 10 leaves it.
    EmptyOnUnowned,
}

impl StrangerKind {
    pub(super) const ALL: [Self; 4] =
        [Self::OldDisks, Self::FreshCopy, Self::Empty, Self::EmptyOnUnowned];

    fn is_copy(self) -> bool {
        matches!(self, Self::OldDisks | Self::FreshCopy)
    }
}

struct Stranger<'a> {
    kind: StrangerKind,
    world: ClusterWorld<'a>,
    /// The owner's count of renewals at which the stranger is behind.
    behind_at: u64,
    /// When it started, by the owner's clock.
    started: Option<u64>,
}

pub(super) struct Strangers<'a> {
    plan: Plan,
    prng: Prng,
    planned: Vec<StrangerKind>,
    current: Option<Box<Stranger<'a>>>,
}

impl Strangers<'_> {
    pub(super) fn new(plan: Plan) -> Self {
        use StrangerKind::{Empty, EmptyOnUnowned, FreshCopy, OldDisks};
        let mut prng = plan.details(0x57a9);
        let second = [FreshCopy, FreshCopy, Empty, EmptyOnUnowned][prng.below(4) as usize];
        let kinds = [(Feature::SecondCluster, second), (Feature::OldDisks, OldDisks)];
        let planned = kinds.into_iter().filter(|it| plan.has(it.0)).map(|it| it.1).collect();
        Self { plan, prng, planned, current: None }
    }

    pub(super) fn are_gone(&self) -> bool {
        self.planned.is_empty() && self.current.is_none()
    }
}

impl<'a> ClusterWorld<'a> {
    pub(super) fn plan_stranger(&mut self) {
        if !self.strangers.are_gone() {
            let nanos = self.strangers.prng.below(5000 * MILLISECOND);
            self.after(nanos, ClusterEvent::Stranger);
        }
    }

    pub(super) fn step_stranger(&mut self) {
        let Some(mut stranger) = self.strangers.current.take().or_else(|| self.make_stranger())
        else {
            return self.after(RETRY_NANOS, ClusterEvent::Stranger);
        };
        let is_behind = self.bucket.renewals >= stranger.behind_at;
        let next = match stranger.started {
            None if is_behind || stranger.kind == StrangerKind::FreshCopy => {
                self.start_stranger(&mut stranger)
            }
            None => Some(RETRY_NANOS),
            Some(started) => (self.now < started + LIFE_NANOS).then(|| {
                self.lend_bucket(&mut stranger.world, STEP_NANOS);
                STEP_NANOS
            }),
        };
        if let Some(nanos) = next {
            self.strangers.current = Some(stranger);
            return self.after(nanos, ClusterEvent::Stranger);
        }
        self.tell(|_| "REPAIRED the stranger is gone".to_owned());
        let has_looked = stranger.world.bucket.owner_reads > 0;
        self.report.cluster.strangers[stranger.kind as usize] += u64::from(has_looked);
        self.plan_stranger();
    }

    /// `None` until the prefix is in use, and while a disk that has to be copied may be faulty.
    fn make_stranger(&mut self) -> Option<Box<Stranger<'a>>> {
        let is_used = self.bucket.store.objects.borrow().keys().any(|key| key.ends_with(MANIFEST));
        let image = self.model.image().filter(|_| is_used && self.bucket.renewals > 0)?;
        let may_copy = self.open_faults == 0
            && self.seen.rotten_segment.is_none()
            && self.seen.may_refuse_start.is_none()
            && self.nodes.iter().all(|node| node.has_sound_disks());
        let kind = self.strangers.planned.pop_if(|kind| match kind {
            // A prefix without an owner is free if it has only the folders of deleted topics.
            StrangerKind::EmptyOnUnowned => image.topics().any(|topic| {
                let folder = ClusterKeys(image.cluster_id.digest()).topic(topic.id);
                self.bucket.store.objects.borrow().keys().any(|key| key.starts_with(&folder))
            }),
            _ => may_copy || !kind.is_copy(),
        })?;
        let mut world = Self::new(self.strangers.plan, Vec::new(), None);
        world.prng = self.strangers.prng.fork();
        let mut behind_at = 0;
        if kind.is_copy() {
            self.copy_into(&mut world);
            behind_at = self.bucket.renewals + RENEWALS_UNTIL_BEHIND;
        } else {
            world.take_id_of(&image);
        }
        if kind == StrangerKind::OldDisks {
            behind_at += self.strangers.prng.below(3) * self.strangers.prng.below(10);
        }
        Some(Box::new(Stranger { kind, world, behind_at, started: None }))
    }

    fn copy_into(&mut self, world: &mut Self) {
        self.tell(|_| "MISTAKE all disks are copied".to_owned());
        for (node, copy) in self.nodes.iter_mut().zip(&mut world.nodes) {
            copy.settings = Arc::clone(&node.settings);
            for directory in &self.layout.directories {
                node.disks.copy_to(&mut copy.disks, &FileName::new(directory));
            }
        }
        world.as_stranger = Some(self.seen.local_starts.clone());
    }

    fn take_id_of(&mut self, image: &Image) {
        for (index, node) in self.nodes.iter_mut().enumerate() {
            let mut settings = self.layout.settings(index, false);
            settings.cluster.as_mut().expect("it is a member").cluster_id = Some(image.cluster_id);
            node.settings = Arc::new(settings);
        }
        self.as_stranger = Some(LocalStarts::new());
    }

    /// Returns the time until the stranger's next step, or `None` if it has run to its end.
    fn start_stranger(&mut self, stranger: &mut Stranger<'a>) -> Option<u64> {
        let Stranger { kind, world, started, .. } = stranger;
        // If the owner's time stands still, the stranger sees the bucket of a stopped cluster.
        let is_alone = match kind {
            StrangerKind::EmptyOnUnowned => true,
            _ => self.strangers.prng.percent(50),
        };
        let company = if is_alone { "alone" } else { "beside the owner" };
        self.tell(|_| format!("MISTAKE a stranger of the kind {kind:?} runs {company}"));
        (world.now, *started) = (self.now, Some(self.now));
        (0..world.nodes.len()).for_each(|node| world.after(0, ClusterEvent::Start(node)));
        world.make_writing_clients();
        let key = ClusterKeys(self.model.image()?.cluster_id.digest()).owner();
        let hidden = (*kind == StrangerKind::EmptyOnUnowned)
            .then(|| self.bucket.store.objects.borrow_mut().remove_entry(&key));
        // A start takes none of the owner's time: a real one can be shorter than a renewal period.
        while world.bucket.owner_reads == 0 && world.now < self.now + START_NANOS_MAX {
            self.lend_bucket(world, STEP_NANOS);
        }
        let crash = Crash { cuts_power: world.prng.percent(50), down_nanos: MILLISECOND };
        let victim = world.prng.below(world.nodes.len() as u64) as usize;
        world.nodes[victim].doom = Some((world.prng.below(3000), crash));
        if !is_alone {
            return Some(STEP_NANOS);
        }
        self.lend_bucket(world, LIFE_NANOS);
        self.bucket.store.objects.borrow_mut().extend(hidden.flatten());
        None
    }

    /// Runs a stranger for `nanos` of its own time.
    fn lend_bucket(&mut self, world: &mut Self, nanos: u64) {
        core::mem::swap(&mut self.bucket.store, &mut world.bucket.store);
        world.narrator = self.narrator.take();
        let end = world.now + nanos;
        while self.model.violation.is_none()
            && let Some(entry) = world.events.first_entry().filter(|it| it.key().0 <= end)
        {
            let ((time, _), event) = entry.remove_entry();
            world.now = time;
            self.report.note(time);
            world.happen(event);
            if let Some(it) = world.model.violation.take()
                && PROPERTIES.contains(&it.property)
            {
                self.model.broken(it.property, format!("in a stranger, {}", it.message));
            }
        }
        world.now = end;
        self.narrator = world.narrator.take();
        core::mem::swap(&mut self.bucket.store, &mut world.bucket.store);
    }

    /// Inspects a shard of this world, which is a stranger.
    pub(super) fn watch_stranger(&mut self, place: ShardPlace) {
        let node = &self.nodes[place.node];
        let (Some(shard), Some(starts)) = (node.shard(place.shard), &self.as_stranger) else {
            return;
        };
        for replica in shard.store().partitions() {
            let result = stranger::check_replica(starts, replica);
            let result =
                result.map_err(|it| format!("{place} {it} of {}", self.name_of(replica.id)));
            self.model.judge("stranger", result);
        }
        if place.shard == 0 && node.is_serving() {
            self.publish_unless_older(Arc::clone(shard.cluster_image().unwrap_or(shard.image())));
        }
    }
}
