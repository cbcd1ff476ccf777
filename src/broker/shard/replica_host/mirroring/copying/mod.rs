//! Hosts a [`MirrorCopier`] for each mirror: tells it which partitions this shard leads, and
//! carries out its calls, reads and appends.

mod inspecting;
mod port;
mod sharing;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::inspecting::Inspector;
use self::port::{CopyPort, local_log};
use self::sharing::CopyDemand;
pub(in crate::shard) use self::sharing::CopyLedger;
use super::{MirrorContext, MirrorPart};
use crate::config::{MirrorState, TopicMirror};
use crate::io::DiskResult;
use crate::mirror::MirrorReport;
use crate::mirror::copy::{CopiedTopic, CopyTask, CopyTerms, MirrorCopier, SourceResult};
use crate::partitions::{Answer, JobResult, PartitionService, ShardView};
use crate::types::{Instant, Now, TopicPartition, Uuid};

#[derive(Debug, Default)]
pub(super) struct Copying {
    copiers: BTreeMap<Arc<str>, MirrorCopier>,
    inspector: Inspector,
    last_token: u64,
    demand: CopyDemand,
}

fn task_of(mirror: MirrorState, topic: &TopicMirror, partition: i32) -> CopyTask {
    let is_held = mirror == MirrorState::Paused || topic.stopped.contains_key(&partition);
    match topic.state {
        MirrorState::Switching => CopyTask::Switch { is_reported: topic.has_reset(partition) },
        MirrorState::Draining | MirrorState::Switched => CopyTask::Idle,
        MirrorState::Copying if !is_held && !topic.wants_recopy => CopyTask::Copy,
        MirrorState::Copying | MirrorState::Paused => CopyTask::Watch,
    }
}

impl Copying {
    /// Follows the leaders, the shards and the settings of a topic's partitions.
    pub(super) fn topic_changed(&mut self, now: Now, view: &ShardView, topic: Uuid) {
        let entry = view.topics.by_id(topic).filter(|it| it.settings.is_mirrored());
        let mirrored = entry.and_then(|it| Some((it, it.settings.mirror.as_deref()?)));
        let is_led = |id: TopicPartition| {
            view.placement.owner(id) == view.shard
                && view.image.partition(id).is_some_and(|it| it.leader == view.identity.node)
        };
        for (name, copier) in &mut self.copiers {
            let own =
                mirrored.filter(|(_, it)| it.name == *name).zip(view.settings.mirrors.get(name));
            copier.keep_only(topic, &|id| own.is_some() && is_led(id));
            let Some(((entry, mirror), settings)) = own else { continue };
            let cleanup = &entry.settings.cleanup;
            let copied = Arc::new(CopiedTopic {
                name: entry.topic.name.clone(),
                source_id: mirror.source_topic,
                since: mirror.since,
                tombstones_last: cleanup.compact.then_some(if settings.skips_gaps {
                    core::time::Duration::MAX
                } else {
                    cleanup.delete_retention
                }),
            });
            for (id, state) in entry.topic.states().filter(|it| is_led(it.0)) {
                copier.lead(
                    now,
                    id,
                    &copied,
                    state.leader_epoch,
                    task_of(settings.state, mirror, id.partition.get()),
                );
            }
        }
    }

    /// Takes a response together with its buffer.
    pub(super) fn responded(
        &mut self,
        ctx: &mut MirrorContext<'_>,
        token: u64,
        result: SourceResult,
    ) {
        let Self { copiers, inspector, last_token, .. } = self;
        if let Some((mirror, copier)) = copiers.iter_mut().find(|(_, it)| it.awaits(token)) {
            copier.answered(
                ctx.now,
                token,
                result,
                &mut CopyPort { ctx, mirror, inspector, last_token },
            );
        }
    }

    pub(super) fn disk_answered(
        &mut self,
        ctx: &mut MirrorContext<'_>,
        token: u32,
        result: DiskResult,
    ) {
        self.inspector.file_read(ctx, token as usize, result);
    }
}

impl MirrorPart for Copying {
    fn metadata_changed(&mut self, ctx: &mut MirrorContext<'_>, topics: &[Uuid]) {
        let ShardView { settings, image, .. } = ctx.view;
        self.copiers.retain(|name, _| settings.mirrors.contains_key(name));
        for (name, mirror) in &settings.mirrors {
            let terms = CopyTerms {
                bytes_per_second: mirror.bytes_per_second,
                truncation_wait: mirror.truncation_wait,
                skips_gaps: mirror.skips_gaps,
                watch_interval: mirror.offsets_interval,
            };
            let copier = self
                .copiers
                .entry(name.clone())
                .or_insert_with(|| MirrorCopier::new(ctx.now, terms));
            copier.set_terms(terms);
            if topics.iter().any(|it| image.topic(*it).is_none()) {
                copier.keep_counters(|it| image.topic_named(it).is_some());
            }
        }
        topics.iter().for_each(|it| self.topic_changed(ctx.now, ctx.view, *it));
    }

    fn tick(&mut self, ctx: &mut MirrorContext<'_>) {
        let Self { copiers, inspector, last_token, demand } = self;
        inspector.begin_reads(ctx);
        while let Some((order, result)) = inspector.next_result() {
            let mirror = &order.mirror;
            if let Some(copier) = copiers.get_mut(mirror) {
                copier.inspected(
                    ctx.now,
                    (order.id, order.token),
                    result,
                    &mut CopyPort { ctx, mirror, inspector, last_token },
                );
            }
        }
        let (now, active) = (ctx.now, copiers.values().filter(|it| it.has_partitions()).count());
        for (mirror, copier) in &mut *copiers {
            copier.note_commits(now, &mut CopyPort { ctx, mirror, inspector, last_token });
        }
        for (mirror, copier) in copiers.iter_mut().filter(|(_, it)| it.wants_tick(now.instant)) {
            let share = demand.share(ctx, active.max(1));
            copier.tick(now, &share, &mut CopyPort { ctx, mirror, inspector, last_token });
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let reads = self.inspector.has_work().then_some(Instant::new(0));
        self.copiers.values().filter_map(MirrorCopier::deadline).chain(reads).min()
    }

    fn answered(&mut self, ctx: &mut MirrorContext<'_>, key: u64, answer: Answer) {
        self.inspector.found(ctx, key as usize, answer);
    }

    fn computed(&mut self, _: &mut MirrorContext<'_>, key: u64, result: JobResult) {
        let JobResult::Compared(comparison) = result else {
            unreachable!("a comparison has given {result:?}")
        };
        self.inspector.compared(key as usize, comparison);
    }

    fn report(
        &self,
        now: Now,
        view: &ShardView,
        service: &PartitionService,
        report: &mut MirrorReport,
    ) {
        let Some(copier) = self.copiers.get(&report.name) else { return };
        let log_of = |id| {
            let newest = service.partition(service.store().slot(id)?).log.checkpoint().largest;
            Some((local_log(view, service.store(), id)?, newest.map(|it| it.0)))
        };
        copier.report(now, log_of, report);
    }
}
