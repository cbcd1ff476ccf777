//! A copier's figures.

use std::collections::BTreeSet;

use super::partition::CopyStage;
use super::{FAILURES_REPORTED, LocalLog, MirrorCopier};
use crate::mirror::{CopyReport, MirrorReport};
use crate::types::{Now, Timestamp, TopicPartition};

const PROBLEMS_MAX: usize = 20;

impl MirrorCopier {
    /// `log_of` also gives the timestamp of a log's newest record, if that is in memory.
    pub fn report(
        &self,
        now: Now,
        log_of: impl Fn(TopicPartition) -> Option<(LocalLog, Option<Timestamp>)>,
        report: &mut MirrorReport,
    ) {
        let mut problems = BTreeSet::new();
        for (id, copy) in &self.partitions {
            let name = &copy.topic.name;
            match (copy.stage, copy.setback) {
                _ if problems.len() == PROBLEMS_MAX => {}
                (CopyStage::Stopping(_), _) => {
                    problems.insert(format!(
                        "cannot copy topic {name}: the controller has yet to record a stop"
                    ));
                }
                (_, Some(setback)) if copy.failures >= FAILURES_REPORTED => {
                    problems.insert(format!("cannot copy topic {name}: {setback}"));
                }
                _ => {}
            }
            let Some((log, newest)) = log_of(*id) else { continue };
            let session_at =
                self.brokers.by_node.get(&copy.leader.0).map(|it| it.session.confirmed_at);
            let source = copy.bounds(session_at.unwrap_or_default());
            let is_checked = matches!(copy.stage, CopyStage::Fetching(_));
            let lag = match source.filter(|it| is_checked && it.end <= log.high_watermark) {
                Some(reached) => now.instant.since(reached.at),
                None => copy.lag(now, log.high_watermark, newest),
            };
            report.partitions.push(CopyReport {
                topic: name.clone(),
                partition: id.partition.get(),
                log_start: log.start,
                high_watermark: log.high_watermark,
                // A response may have batches above its high watermark.
                source: source
                    .map(|it| (it.start, if is_checked { it.end.max(log.end) } else { it.end })),
                source_age: source.map(|it| now.instant.since(it.at)),
                lag,
                open_transactions: log.open_transactions,
                is_checked,
            });
        }
        report.problems.extend(problems);
        report.bytes.clone_from(&self.copied_bytes);
    }

    /// Drops the counters of deleted topics.
    pub fn keep_counters(&mut self, exists: impl Fn(&str) -> bool) {
        self.copied_bytes.retain(|name, _| exists(name));
    }
}
