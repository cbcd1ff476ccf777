//! Hosts the rounds that copy topics, settings, ACLs and group offsets. They run on the last
//! shard, since the first one has the node's other duties.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::MirrorPart;
use super::context::{MirrorContext, SourceAnswer};
use crate::config::TopicMirror;
use crate::controller;
use crate::metadata::Topic;
use crate::mirror::MirrorReport;
use crate::mirror::catalog::CatalogCopier;
use crate::mirror::offsets::OffsetCopier;
use crate::mirror::rounds::{
    RoundWork, SyncAnswer, SyncFacts, SyncOutput, SyncRounds, TargetTopics,
};
use crate::partitions::{Answer, CoordinatorRequest, PartitionService, ShardView, Topics};
use crate::request::CoordinatorKind;
use crate::trace::Event;
use crate::types::{Instant, Now, Uuid};

const CALL_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) type CatalogSync = RoundHost<CatalogCopier>;
pub(super) type OffsetSync = RoundHost<OffsetCopier>;

impl TargetTopics for Topics {
    fn named(&self, name: &str) -> Option<(&Topic, Option<&TopicMirror>)> {
        self.by_name(name).map(|it| (&*it.topic, it.settings.mirror.as_deref()))
    }
}

#[derive(Debug, Default)]
pub(super) struct RoundHost<W: RoundWork> {
    /// The rounds of each mirror, by a number that is the upper half of their tokens.
    mirrors: BTreeMap<u32, (Arc<str>, SyncRounds<W>)>,
    last_number: u32,
    is_creating_offsets_topic: bool,
}

impl<W: RoundWork> RoundHost<W> {
    /// Passes an input to the rounds of a mirror, if it still exists, and executes their outputs.
    fn feed(
        &mut self,
        ctx: &mut MirrorContext<'_>,
        number: u32,
        input: impl FnOnce(&mut SyncRounds<W>, &SyncFacts<'_>),
    ) {
        let Some((name, rounds)) = self.mirrors.get_mut(&number) else { return };
        let view = ctx.view;
        // An answer can arrive while the shard applies the image that deletes the mirror.
        let Some(mirror) = view.settings.mirrors.get(name) else { return };
        let authorizer = view.settings.security.authorizer.as_ref();
        let facts = SyncFacts {
            now: ctx.now,
            node: view.identity.node,
            image: &view.image,
            topics: &view.topics,
            mirror,
            any_source: &ctx.any_source_address(name).unwrap_or_default(),
            source_brokers: ctx.source_brokers(name).expect("a hosted mirror has a link"),
            allows_without_acl: authorizer.is_some_and(|it| it.policy.allows_without_acl),
        };
        input(rounds, &facts);
        let name = Arc::clone(name);
        for output in rounds.take_outputs() {
            self.execute(ctx, &name, number, output);
        }
    }

    fn execute(
        &mut self,
        ctx: &mut MirrorContext<'_>,
        mirror: &str,
        number: u32,
        output: SyncOutput,
    ) {
        let key = |token: u32| (u64::from(number) << 32) | u64::from(token);
        let mut ask = |id, request, token| {
            let reply = ctx.reply(key(token));
            ctx.service.outbound().ask_host(id, request, reply);
        };
        match output {
            SyncOutput::AskEnd { id, token } => ask(id, CoordinatorRequest::EndOffset, token),
            SyncOutput::AskGroups { id, request, token } => {
                ask(id, CoordinatorRequest::Groups(request), token)
            }
            SyncOutput::Call { to, call, token } => {
                ctx.call_source(mirror, (0, &to), call, CALL_TIMEOUT, key(token))
            }
            SyncOutput::Change(change) => ctx.request_change(change),
            SyncOutput::CreateOffsetsTopic if self.is_creating_offsets_topic => {}
            SyncOutput::CreateOffsetsTopic => {
                self.is_creating_offsets_topic = true;
                let command = CoordinatorKind::Groups.creation(&ctx.view.settings, &ctx.view.image);
                let reply = ctx.reply(0);
                ctx.service.outbound().commands.push((reply, command));
            }
            SyncOutput::Problem(problem) => ctx.effects.log(Event::MirrorProblem(problem)),
        }
    }

    fn deliver(&mut self, ctx: &mut MirrorContext<'_>, key: u64, answer: SyncAnswer<'_>) {
        self.feed(ctx, (key >> 32) as u32, |it, facts| it.answered(facts, key as u32, answer));
    }
}

impl<W: RoundWork> MirrorPart for RoundHost<W> {
    fn metadata_changed(&mut self, ctx: &mut MirrorContext<'_>, topics: &[Uuid]) {
        let view = ctx.view;
        if view.shard.get() + 1 != view.shards || !W::runs_on(&view.image, view.identity.node) {
            return self.mirrors.clear();
        }
        self.mirrors.retain(|_, (name, _)| view.settings.mirrors.contains_key(name));
        for name in view.settings.mirrors.keys() {
            if let Some((&number, _)) = self.mirrors.iter().find(|(_, it)| it.0 == *name) {
                self.feed(ctx, number, |it, facts| it.metadata_changed(facts, topics));
                continue;
            }
            self.last_number += 1;
            self.mirrors.insert(self.last_number, (Arc::clone(name), SyncRounds::default()));
            let all = Vec::from_iter(view.image.topics().map(|it| it.id));
            self.feed(ctx, self.last_number, |it, facts| it.metadata_changed(facts, &all));
        }
    }

    fn tick(&mut self, ctx: &mut MirrorContext<'_>) {
        let now = ctx.now.instant;
        let due =
            self.mirrors.iter().filter(|(_, (_, it))| it.deadline().is_some_and(|at| at <= now));
        for number in Vec::from_iter(due.map(|(number, _)| *number)) {
            self.feed(ctx, number, SyncRounds::tick);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.mirrors.values().filter_map(|(_, it)| it.deadline()).min()
    }

    fn source_answered(&mut self, ctx: &mut MirrorContext<'_>, answer: &SourceAnswer<'_>) {
        self.deliver(ctx, answer.token, SyncAnswer::Source(answer.result));
    }

    fn answered(&mut self, ctx: &mut MirrorContext<'_>, key: u64, answer: Answer) {
        match answer {
            Answer::EndOffset(end) => self.deliver(ctx, key, SyncAnswer::End(end)),
            Answer::Group(response) => self.deliver(ctx, key, SyncAnswer::Groups(response)),
            answer => unreachable!("a round was answered by {answer:?}"),
        }
    }

    fn commanded(&mut self, ctx: &mut MirrorContext<'_>, _key: u64, answer: controller::Answer) {
        self.is_creating_offsets_topic = false;
        // A failure is logged, and the next round asks again.
        _ = CoordinatorKind::Groups.created(answer, &mut ctx.service.outbound().events);
    }

    fn report(&self, now: Now, _: &ShardView, _: &PartitionService, report: &mut MirrorReport) {
        if let Some((_, rounds)) = self.mirrors.values().find(|(name, _)| *name == report.name) {
            rounds.report(now.instant, report);
        }
    }
}
