//! Metrics of the delivery to share groups.

use std::sync::Arc;

use super::{Page, escaped};
use crate::metrics::Metrics;
use crate::observer::CoreReport;
use crate::shard::SharePartitionReport;

/// Limit on the share partitions that get their own samples.
const SHARE_PARTITIONS_MAX: usize = 5000;
/// Indexed by Kafka's number of the type.
const ACKNOWLEDGE_TYPES: [&str; 5] = ["gap", "accept", "release", "reject", "renew"];

impl Page {
    pub(super) fn share_delivery(&mut self, reports: &[Arc<CoreReport>], sum: &Metrics) {
        let shards = || reports.iter().map(|report| &report.shard.shares);
        let sessions: usize = shards().map(|shares| shares.sessions).sum();
        self.single("millstream_share_sessions", "gauge", "Open share sessions.", sessions);
        let partitions: Vec<_> = shards().flat_map(|shares| &shares.partitions).collect();
        let help = "Share partitions that are loaded at this leader.";
        self.single("millstream_share_partitions", "gauge", help, partitions.len());
        let counts = &sum.shares;
        for (name, help, value) in [
            ("acquired_records", "Records delivered to share consumers.", counts.acquired),
            ("redelivered_records", "Deliveries with a count above 1.", counts.redelivered),
            ("expired_locks", "Records whose lock has expired.", counts.locks_expired),
        ] {
            self.single(&format!("millstream_share_{name}_total"), "counter", help, value);
        }
        let name = "millstream_share_acknowledged_records_total";
        self.head(name, "counter", "Records that share consumers have acknowledged.");
        for (kind, count) in ACKNOWLEDGE_TYPES.into_iter().zip(counts.acknowledged) {
            self.sample(name, &format!("{{type=\"{kind}\"}}"), count);
        }
        self.share_partitions(&partitions[..partitions.len().min(SHARE_PARTITIONS_MAX)]);
    }

    fn share_partitions(&mut self, partitions: &[&SharePartitionReport]) {
        let labels =
            |SharePartitionReport { group, name: (topic, index), .. }: &SharePartitionReport| {
                let (group, topic) = (escaped(group), &topic.name);
                format!("{{group=\"{group}\",topic=\"{topic}\",partition=\"{index}\"}}")
            };
        let all: Vec<_> = partitions.iter().map(|it| (labels(it), *it)).collect();
        let name = "millstream_share_partition_in_flight_records";
        self.head(name, "gauge", "Records that the members of a share group hold.");
        all.iter().for_each(|(labels, it)| self.sample(name, labels, it.in_flight));
        let name = "millstream_share_partition_redelivered_records_total";
        self.head(name, "counter", "Redeliveries since the share partition was loaded.");
        all.iter().for_each(|(labels, it)| self.sample(name, labels, it.redelivered));
        let name = "millstream_share_partition_start_offset";
        self.head(name, "gauge", "The first offset whose delivery has not ended.");
        all.iter().for_each(|(labels, it)| self.sample(name, labels, it.start_offset));
    }
}
