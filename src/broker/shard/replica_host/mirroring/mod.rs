//! Hosts the machines of mirroring. Each part works through a [`MirrorContext`], and never calls
//! another part.

mod changes;
mod context;
mod copying;
mod links;
mod relay;
mod rounds;

use std::collections::BTreeSet;

use self::changes::ChangeQueue;
use self::context::{MirrorContext, SourceAnswer};
pub(in crate::shard) use self::copying::CopyLedger;
use self::copying::Copying;
use self::links::SourceLinks;
use self::relay::SourceRelay;
use self::rounds::{CatalogSync, OffsetSync};
use super::ReplicaHost;
use crate::controller;
use crate::io::DiskResult;
use crate::metrics::Metrics;
use crate::mirror::MirrorReport;
use crate::partitions::{Answer, JobResult, PartitionService, ShardView};
use crate::peers::Completion;
use crate::protocol::{ApiKey, CallResult};
use crate::request::RelayOrder;
use crate::store::{Reply, Store};
use crate::types::{CollectTree as _, Instant, Now, TopicPartition, Uuid};

/// The `Owner::Outside` of the reads of [`Copying`].
pub(in crate::shard) const MIRROR_DISK: u32 = 9;

/// A part gets inputs only while its shard runs. Results may arrive after their mirror is gone.
trait MirrorPart {
    /// Called at the start, and after each image. `topics` are new, changed or deleted. After a
    /// change of the broker's settings, and so of any mirror, they are all topics.
    fn metadata_changed(&mut self, _ctx: &mut MirrorContext<'_>, _topics: &[Uuid]) {}

    /// Called in every turn of a cluster with a mirror, before the commit. Without work to do, its
    /// time must not depend on the number of partitions.
    fn tick(&mut self, _ctx: &mut MirrorContext<'_>) {}

    fn deadline(&self) -> Option<Instant> {
        None
    }

    /// Ends a call to a source. Each call ends exactly once, and never during `call_source`.
    fn source_answered(&mut self, _ctx: &mut MirrorContext<'_>, _answer: &SourceAnswer<'_>) {}

    /// Takes the answer to a question with [`MirrorContext::reply`].
    fn answered(&mut self, _ctx: &mut MirrorContext<'_>, _key: u64, _answer: Answer) {}

    /// Takes the answer to a command with [`MirrorContext::reply`].
    fn commanded(&mut self, _ctx: &mut MirrorContext<'_>, _key: u64, _answer: controller::Answer) {}

    /// Takes the result of a job with [`MirrorContext::reply`].
    fn computed(&mut self, _ctx: &mut MirrorContext<'_>, _key: u64, _result: JobResult) {}

    /// Adds the figures of the mirror `report.name`.
    fn report(&self, _: Now, _: &ShardView, _: &PartitionService, _report: &mut MirrorReport) {}
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PartName {
    Copying,
    Catalog,
    Offsets,
    Relay,
    /// It is last, so that it sends the others' changes in the same turn.
    Changes,
}

impl PartName {
    const ALL: [Self; 5] =
        [Self::Copying, Self::Catalog, Self::Offsets, Self::Relay, Self::Changes];
}

#[derive(Debug, Default)]
struct MirrorParts {
    copying: Copying,
    catalog: CatalogSync,
    offsets: OffsetSync,
    relay: SourceRelay,
    changes: ChangeQueue,
}

impl MirrorParts {
    fn all(&self) -> [&dyn MirrorPart; 5] {
        [&self.copying, &self.catalog, &self.offsets, &self.relay, &self.changes]
    }

    fn named(&mut self, name: PartName) -> &mut dyn MirrorPart {
        match name {
            PartName::Copying => &mut self.copying,
            PartName::Catalog => &mut self.catalog,
            PartName::Offsets => &mut self.offsets,
            PartName::Relay => &mut self.relay,
            PartName::Changes => &mut self.changes,
        }
    }
}

/// A shard has this state from its first mirror on.
#[derive(Debug, Default)]
pub(in crate::shard) struct Mirroring {
    parts: MirrorParts,
    links: SourceLinks,
    /// The changes that [`ChangeQueue`] takes in its next tick.
    requested: Vec<controller::MirrorChange>,
}

impl Mirroring {
    pub(in crate::shard) fn deadline(&self) -> Option<Instant> {
        let requested = self.requested.first().map(|_| Instant::new(0));
        self.parts.all().into_iter().filter_map(|it| it.deadline()).chain(requested).min()
    }

    /// Exchanges this shard's use of memory and rates with the other shards.
    pub(in crate::shard) fn review(
        &mut self,
        now: Instant,
        shard: (&ShardView, &Store),
        metrics: &Metrics,
        ledger: &mut CopyLedger,
    ) {
        let produce = metrics.apis().find(|(key, _)| *key == ApiKey::Produce.key());
        self.parts.copying.review(now, shard, produce.map_or(0, |(_, it)| it.requests), ledger);
    }

    /// Call after partitions have changed their shard.
    pub(in crate::shard) fn partitions_moved(
        &mut self,
        now: Now,
        view: &ShardView,
        moved: &[TopicPartition],
    ) {
        for topic in moved.iter().map(|it| it.topic).collect_tree::<BTreeSet<_>>() {
            self.parts.copying.topic_changed(now, view, topic);
        }
    }

    /// The next relayed response for the shard to deliver.
    pub(in crate::shard) fn next_answer(&mut self) -> Option<(Reply, Answer)> {
        self.parts.relay.next_answer()
    }

    pub(in crate::shard) fn reports(
        &self,
        now: Now,
        view: &ShardView,
        service: &PartitionService,
    ) -> Vec<MirrorReport> {
        let reports = view.settings.mirrors.keys().map(|name| {
            let problems = self.links.problems(now.instant, name);
            let mut report = MirrorReport { name: name.clone(), problems, ..Default::default() };
            for part in self.parts.all() {
                part.report(now, view, service, &mut report);
            }
            report
        });
        reports.collect()
    }
}

/// Routes a shard's inputs to the parts.
pub(in crate::shard) struct MirrorHost<'a> {
    parts: &'a mut MirrorParts,
    ctx: MirrorContext<'a>,
}

impl<'a> MirrorHost<'a> {
    /// `None` unless the shard runs and has had a mirror. A write during the shutdown could come
    /// after the final checkpoint.
    pub(in crate::shard) fn of(host: ReplicaHost<'a>, now: Now) -> Option<Self> {
        let ReplicaHost { following, view, service, peers, node, effects } = host;
        view.is_running().then_some(())?;
        if !view.settings.mirrors.is_empty() {
            following.mirroring.get_or_insert_default();
        }
        let Mirroring { parts, links, requested } = following.mirroring.as_deref_mut()?;
        let part = PartName::Copying;
        let ctx =
            MirrorContext { now, view, service, effects, peers, node, links, requested, part };
        Some(Self { parts, ctx })
    }

    fn part(&mut self, name: PartName) -> (&mut dyn MirrorPart, &mut MirrorContext<'a>) {
        self.ctx.part = name;
        (self.parts.named(name), &mut self.ctx)
    }

    fn copying(&mut self) -> (&mut Copying, &mut MirrorContext<'a>) {
        self.ctx.part = PartName::Copying;
        (&mut self.parts.copying, &mut self.ctx)
    }

    pub(in crate::shard) fn metadata_changed(&mut self, topics: &[Uuid]) {
        self.ctx.renew_links();
        for name in PartName::ALL {
            let (part, ctx) = self.part(name);
            part.metadata_changed(ctx, topics);
        }
    }

    pub(in crate::shard) fn tick(&mut self) {
        for name in PartName::ALL {
            let (part, ctx) = self.part(name);
            part.tick(ctx);
        }
    }

    pub(in crate::shard) fn source_answered(&mut self, completion: Completion) {
        let Some((name, answer)) = self.ctx.end_call(&completion) else { return };
        if name == PartName::Copying {
            let (token, (copying, ctx)) = (answer.token, self.copying());
            return copying.responded(ctx, token, completion.into_frame());
        }
        let (part, ctx) = self.part(name);
        part.source_answered(ctx, &answer);
    }

    /// Ends a call on `Lane::Mirrors`.
    pub(in crate::shard) fn controller_answered(&mut self, token: u64, result: CallResult<'_>) {
        self.ctx.part = PartName::Changes;
        self.parts.changes.controller_answered(&mut self.ctx, token, result);
    }

    pub(in crate::shard) fn answered(&mut self, reply: Reply, answer: Answer) {
        let (part, ctx) = self.part(PartName::ALL[reply.item as usize]);
        part.answered(ctx, reply.key, answer);
    }

    pub(in crate::shard) fn commanded(&mut self, reply: Reply, answer: controller::Answer) {
        let (part, ctx) = self.part(PartName::ALL[reply.item as usize]);
        part.commanded(ctx, reply.key, answer);
    }

    pub(in crate::shard) fn computed(&mut self, reply: Reply, result: JobResult) {
        let (part, ctx) = self.part(PartName::ALL[reply.item as usize]);
        part.computed(ctx, reply.key, result);
    }

    pub(in crate::shard) fn disk_answered(&mut self, token: u32, result: DiskResult) {
        let (copying, ctx) = self.copying();
        copying.disk_answered(ctx, token, result);
    }

    pub(in crate::shard) fn relay(&mut self, order: RelayOrder) {
        self.ctx.part = PartName::Relay;
        self.parts.relay.begin(&mut self.ctx, order);
    }
}
