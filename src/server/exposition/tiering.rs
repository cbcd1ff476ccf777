//! Metrics of tiered storage.

use std::sync::Arc;

use super::{Page, bounded};
use crate::metrics::TierMetrics;
use crate::observer::CoreReport;

pub(super) fn write(page: &mut Page, sum: &TierMetrics, reports: &[Arc<CoreReport>]) {
    for (name, help, value) in [
        ("uploaded_bytes", "Bytes of segments uploaded to the bucket.", sum.uploaded_bytes),
        ("read_bytes", "Bytes of uploaded segments read for clients.", sum.read_bytes),
        ("failures", "Requests to the bucket that have failed.", sum.failures),
    ] {
        page.single(&format!("millstream_tiered_{name}_total"), help, value);
    }
    let partitions = reports.iter().flat_map(|report| &report.shard.partitions);
    let topics = partitions.filter_map(|it| Some((&*it.topic.name, it.tier?)));
    let topics = bounded(topics, |sum, it| {
        sum.uploaded_bytes += it.uploaded_bytes;
        sum.upload_lag = sum.upload_lag.max(it.upload_lag);
    });
    let topics = || topics.iter().map(|(name, it)| (format!("{{topic=\"{name}\"}}"), it));
    let name = "millstream_topic_tiered_bytes";
    page.head(name, "gauge", "Bytes in the bucket of a topic's partitions that are led here.");
    topics().for_each(|(labels, it)| page.sample(name, &labels, it.uploaded_bytes));
    let name = "millstream_topic_upload_lag_seconds";
    page.head(name, "gauge", "How long the oldest record that is not uploaded has waited.");
    topics().for_each(|(labels, it)| page.sample(name, &labels, it.upload_lag.as_secs_f64()));
}
