//! Metrics of share groups: delivery, coordinators and dead letters.

use std::sync::Arc;

use super::{Page, escaped};
use crate::coordinator::share::ShareStateCensus;
use crate::metrics::Metrics;
use crate::observer::CoreReport;
use crate::shard::SharePartitionReport;

/// Limit on the share partitions that get their own samples.
const SHARE_PARTITIONS_MAX: usize = 5000;
/// Indexed by Kafka's number of the type.
const ACKNOWLEDGE_TYPES: [&str; 5] = ["gap", "accept", "release", "reject", "renew"];

pub(super) fn write_delivery(page: &mut Page, reports: &[Arc<CoreReport>], sum: &Metrics) {
    let shards = || reports.iter().map(|report| &report.shard.shares);
    let sessions: usize = shards().map(|shares| shares.sessions).sum();
    page.single("millstream_share_sessions", "Open share sessions.", sessions);
    let partitions: Vec<_> = shards().flat_map(|shares| &shares.partitions).collect();
    let help = "Share partitions that are loaded at this leader.";
    page.single("millstream_share_partitions", help, partitions.len());
    let counts = &sum.shares;
    for (name, help, value) in [
        ("acquired_records", "Records delivered to share consumers.", counts.acquired),
        ("redelivered_records", "Deliveries with a count above 1.", counts.redelivered),
        ("expired_locks", "Records whose lock has expired.", counts.locks_expired),
    ] {
        page.single(&format!("millstream_share_{name}_total"), help, value);
    }
    let samples = ACKNOWLEDGE_TYPES.into_iter().zip(counts.acknowledged);
    let help = "Records that share consumers have acknowledged.";
    page.labeled("millstream_share_acknowledged_records_total", help, "type", samples);
    write_partitions(page, &partitions[..partitions.len().min(SHARE_PARTITIONS_MAX)]);
}

fn write_partitions(page: &mut Page, partitions: &[&SharePartitionReport]) {
    let labels =
        |SharePartitionReport { group, name: (topic, index), .. }: &SharePartitionReport| {
            let (group, topic) = (escaped(group), &topic.name);
            format!("{{group=\"{group}\",topic=\"{topic}\",partition=\"{index}\"}}")
        };
    let all: Vec<_> = partitions.iter().map(|it| (labels(it), *it)).collect();
    let name = "millstream_share_partition_in_flight_records";
    page.head(name, "gauge", "Records that the members of a share group hold.");
    all.iter().for_each(|(labels, it)| page.sample(name, labels, it.in_flight));
    let name = "millstream_share_partition_redelivered_records_total";
    page.head(name, "counter", "Redeliveries since the share partition was loaded.");
    all.iter().for_each(|(labels, it)| page.sample(name, labels, it.redelivered));
    let name = "millstream_share_partition_start_offset";
    page.head(name, "gauge", "The first offset whose delivery has not ended.");
    all.iter().for_each(|(labels, it)| page.sample(name, labels, it.start_offset));
}

pub(super) fn write_states(page: &mut Page, reports: &[Arc<CoreReport>], sum: &Metrics) {
    let all = reports.iter().map(|report| report.shard.share_states);
    let census = all.fold(ShareStateCensus::default(), ShareStateCensus::plus);
    let help = "Share partitions whose state is coordinated here.";
    page.single("millstream_share_state_partitions", help, census.partitions);
    let help = "Memory of the share state that is coordinated here.";
    page.single("millstream_share_state_memory_bytes", help, census.memory_bytes);
    let help = "Records submitted to __share_group_state.";
    page.single("millstream_share_state_records_total", help, sum.share_state_records);
    let help = "Calls to share coordinators that have failed.";
    let failures = sum.share_state_failures;
    page.single("millstream_share_state_failures_total", help, failures);
}

pub(super) fn write_dead_letters(page: &mut Page, sum: &Metrics) {
    let help = "Records written to dead letter topics.";
    page.single("millstream_dead_letters_total", help, sum.dead_letters);
    let help = "Records archived without their dead letter.";
    page.single("millstream_dead_letters_dropped_total", help, sum.dead_letters_dropped);
    let help = "Failed writes of dead letters.";
    page.single("millstream_dead_letter_failures_total", help, sum.dead_letter_failures);
}
