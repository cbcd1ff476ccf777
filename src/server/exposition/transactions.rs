//! Metrics of transactions, and of partitions whose last stable offset is held back by a
//! transaction.

use core::cmp::Reverse;
use std::sync::Arc;

use super::Page;
use crate::coordinator::transaction::TransactionCensus;
use crate::metrics::Metrics;
use crate::observer::CoreReport;
use crate::shard::UnstablePartition;
use crate::types::ColdSort as _;

/// Limit on the partitions that get their own last stable offset samples. The partitions that have
/// been stalled the longest are chosen.
const UNSTABLE_MAX: usize = 100;

pub(super) fn write(page: &mut Page, reports: &[Arc<CoreReport>], sum: &Metrics) {
    let mut census = TransactionCensus::default();
    reports.iter().for_each(|report| census.add(report.shard.transactions));
    for (name, help, value) in [
        ("transactional_ids", "Transactional ids that are coordinated here.", census.ids),
        ("transactions_open", "Open transactions.", census.open),
        ("transactions_ending", "Transactions whose markers are being written.", census.ending),
        ("transactions_memory_bytes", "Memory of transactional ids.", census.memory_bytes),
    ] {
        page.single(&format!("millstream_{name}"), help, value);
    }
    for (name, help, value) in [
        ("transactions_committed", "Committed transactions.", sum.transactions_committed),
        ("transactions_aborted", "Aborted transactions.", sum.transactions_aborted),
        ("transactions_timed_out", "Aborts by the timeout.", sum.transactions_timed_out),
        ("transactional_ids_expired", "Idle ids removed.", sum.transactional_ids_expired),
        (
            "transactional_ids_expired_early",
            "Idle ids removed to make room for new ones.",
            sum.transactional_ids_expired_early,
        ),
    ] {
        page.single(&format!("millstream_{name}_total"), help, value);
    }
    write_unstable_partitions(page, reports.iter().flat_map(|it| &it.shard.unstable).collect());
}

fn write_unstable_partitions(page: &mut Page, mut unstable: Vec<&UnstablePartition>) {
    let help = "Partitions whose last stable offset has stood still beyond any timeout.";
    let late = unstable.iter().filter(|partition| partition.is_late).count();
    page.single("millstream_partitions_with_late_transactions", help, late);
    unstable.cold_sort_by_key(|partition| Reverse(partition.stalled));
    unstable.truncate(UNSTABLE_MAX);
    let labels = |UnstablePartition { name: (topic, partition), .. }: &UnstablePartition| {
        format!("{{topic=\"{}\",partition=\"{partition}\"}}", topic.name)
    };
    let name = "millstream_last_stable_offset_lag";
    page.head(name, "gauge", "Offsets from the last stable offset to the high watermark.");
    unstable.iter().for_each(|it| page.sample(name, &labels(it), it.lag));
    let name = "millstream_last_stable_offset_stalled_seconds";
    page.head(name, "gauge", "Time since this last stable offset was first reported.");
    unstable.iter().for_each(|it| page.sample(name, &labels(it), it.stalled.as_secs_f64()));
}
