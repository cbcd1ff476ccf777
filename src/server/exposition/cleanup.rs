//! Metrics of compaction and retention.

use std::sync::Arc;

use super::Page;
use crate::metrics::Histogram;
use crate::observer::CoreReport;
use crate::store::Skip;

/// Limit on the partitions listed in `millstream_compaction_skipped`.
const SKIPPED_MAX: usize = 100;

pub(super) fn write(page: &mut Page, reports: &[Arc<CoreReport>]) {
    let mut times = Histogram::default();
    reports.iter().for_each(|report| times.add(&report.shard.cleanup.compaction_time));
    let name = "millstream_compaction_seconds";
    page.head(name, "histogram", "Compactions of a partition that came to their end.");
    page.histogram(name, "", &times);
    let name = "millstream_compaction_running";
    let help = "Whether a partition is being compacted.";
    page.per_core(name, help, reports, |it| u8::from(it.shard.cleanup.compacting.is_some()));
    let skipped = reports.iter().flat_map(|report| &report.shard.cleanup.not_compacted);
    let name = "millstream_compaction_skipped";
    page.head(name, "gauge", "Partitions that should be compacted and are not, and why.");
    for ((topic, partition), skip) in skipped.take(SKIPPED_MAX) {
        let reason = match skip {
            Skip::NoRoom => "no_room",
            Skip::Refused => "refused",
            Skip::Damaged => "damaged",
        };
        let topic = &topic.name;
        let labels = format!("{{topic=\"{topic}\",partition=\"{partition}\",reason=\"{reason}\"}}");
        page.sample(name, &labels, 1);
    }
    let ends = reports.iter().filter_map(|report| report.shard.cleanup.last_compaction);
    let help = "When a compaction last came to its end.";
    page.moment("millstream_compaction_last_timestamp_seconds", help, ends.max());
    let looks = reports.iter().filter_map(|report| report.shard.cleanup.last_retention);
    let help = "When all partitions were last looked at for what is too old.";
    page.moment("millstream_retention_last_timestamp_seconds", help, looks.min());
}
