//! Sends the changes that the other parts request: to the active controller, or on a standalone
//! broker to the first shard.

use super::MirrorPart;
use super::context::MirrorContext;
use crate::calls::mirror_changes;
use crate::controller::{Answer, Command, MirrorRefusal};
use crate::mirror::MirrorReport;
use crate::mirror::outbox::ChangeOutbox;
use crate::partitions::{PartitionService, ShardView};
use crate::peers::Lane;
use crate::protocol::CallResult;
use crate::shard::replica_host::own_follower_id;
use crate::trace::Event;
use crate::types::{Instant, Now};

#[derive(Debug, Default)]
pub(super) struct ChangeQueue(ChangeOutbox);

impl ChangeQueue {
    pub(super) fn controller_answered(
        &mut self,
        ctx: &mut MirrorContext<'_>,
        _token: u64,
        result: CallResult<'_>,
    ) {
        match mirror_changes::refusals(result) {
            Ok(refusals) => self.decided(ctx, refusals),
            Err(reason) => self.0.failed(ctx.now.instant, reason, &ctx.view.image),
        }
    }

    fn decided(&mut self, ctx: &mut MirrorContext<'_>, refusals: Vec<MirrorRefusal>) {
        let view = ctx.view;
        if let Some(warning) =
            self.0.decided(ctx.now.instant, refusals, (&view.image, &view.settings))
        {
            ctx.effects.log(Event::MirrorProblem(warning));
        }
    }

    fn send(&mut self, ctx: &mut MirrorContext<'_>) {
        let (now, view, own) = (ctx.now, ctx.view, own_follower_id(ctx.view));
        if !view.cluster.is_member {
            let (reply, changes) = (ctx.reply(0), self.0.begin_request().to_vec());
            let command = Command::ChangeMirrors { sender: own.node, changes };
            ctx.service.outbound().commands.push((reply, command));
        } else if let Some((_, address)) = &view.cluster.controller {
            let call = mirror_changes::call(own.node, own.broker_epoch, self.0.begin_request());
            let timeout = view.settings.replication.socket_timeout;
            ctx.caller().call(now, Lane::Mirrors, address, call, timeout, 0);
        } else {
            self.0.failed(now.instant, "none is active".to_owned(), &view.image);
        }
    }
}

impl MirrorPart for ChangeQueue {
    fn tick(&mut self, ctx: &mut MirrorContext<'_>) {
        for change in std::mem::take(ctx.requested) {
            self.0.push(change, &ctx.view.image);
        }
        if self.0.deadline().is_some_and(|due| due <= ctx.now.instant) {
            self.send(ctx);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.0.deadline()
    }

    fn commanded(&mut self, ctx: &mut MirrorContext<'_>, _key: u64, answer: Answer) {
        let Answer::MirrorsChanged(refusals) = answer else {
            unreachable!("changes of mirrors were answered by {answer:?}")
        };
        self.decided(ctx, refusals);
    }

    fn report(&self, now: Now, _: &ShardView, _: &PartitionService, report: &mut MirrorReport) {
        report.problems.extend(self.0.problems(now.instant, &report.name));
    }
}
