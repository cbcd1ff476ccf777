//! Answers the questions of other threads about a core's state, and passes on those of its shard.

use std::sync::Arc;

use super::Pump;
use crate::observer::{CoreReport, CoreView, Question};
use crate::request::FigureOrder;
use crate::shard::{Input, ReportScope};
use crate::types::Now;
use crate::workers::Done;

impl Pump {
    pub(super) fn answer_questions(&mut self, now: Now) {
        if self.core.shard.placement().version().is_none() {
            // Answer later: partitions are moving between shards. The observer would discard a
            // report built now, and building it would slow the move.
            return;
        }
        let mut full = None;
        while let Ok(question) = self.core.questions.try_recv() {
            // Send errors are ignored, because the observer may have timed out.
            match question {
                Question::Stage(answer) => drop(answer.send(self.core.shard.stage())),
                Question::Report(scope @ ReportScope::All, answer) => {
                    // Build one report for all queries of this turn.
                    let report = full.get_or_insert_with(|| self.report(now, &scope));
                    drop(answer.send(Arc::clone(report)));
                }
                Question::Report(scope, answer) => drop(answer.send(self.report(now, &scope))),
                Question::Read(read) => {
                    read(CoreView {
                        shard: &mut self.core.shard,
                        now,
                        busy_nanos: self.turns.sum_nanos(),
                    });
                }
                Question::Timestamps(records, answer) => {
                    self.lookups.push_back(answer);
                    self.core.shard.handle(now, Input::LookUp(records));
                }
            }
        }
    }

    fn report(&mut self, now: Now, scope: &ReportScope) -> Arc<CoreReport> {
        Arc::new(CoreReport {
            shard: self.core.shard.report_on(now, scope),
            turns: self.turns.clone(),
            sent: self.sending.counts,
            messages: self.core.mesh.messages,
            wakeups: self.core.mesh.wakeups,
            shared_syncs: self.shared_syncs,
            read_failures: self.read_failures,
            bucket_failures: self.core.bucket.iter().flat_map(|it| it.failures()).collect(),
            security: Arc::clone(&self.core.security),
        })
    }

    pub(super) fn order_figures(&self, order: FigureOrder) {
        let reply = order.reply;
        if self.core.figures.try_send((order, self.core.door.bell())).is_err() {
            self.core.door.bell().ring(Done::ForShard(Input::Figures { reply, document: None }));
        }
    }
}
