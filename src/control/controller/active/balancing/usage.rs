//! The sizes and write rates of partitions, from the reports of their leaders.

use std::collections::BTreeMap;

use crate::config::{BalancingMeasure, BalancingSettings};
use crate::metadata::Image;
use crate::types::{Instant, Map, NodeId, TopicPartition};

/// A peak size loses 1/1000 with each report.
const PEAK_DECAY_DIVISOR: u64 = 1000;
/// A new sample makes up 1/5 of a smoothed write rate.
const RATE_SMOOTHING: u64 = 5;
/// A replica's base weight in bytes per second is this part of its base weight in bytes.
const BASE_RATE_DIVISOR: u64 = 1000;
/// A broker gets replicas only while 1/10 of its disk stays free.
const FREE_SHARE_MIN: u64 = 10;
/// Reported amounts are cut to this, so that their sums cannot overflow.
const BYTES_MAX: u64 = 1 << 42;

/// What one shard of a broker reports about the partitions that it leads.
#[derive(Clone, Debug, Default)]
pub struct UsageReport {
    /// The free and the total bytes of the broker's emptiest disk, if it has measured one.
    pub disk: Option<(u64, u64)>,
    pub partitions: Vec<PartitionUsage>,
}

#[derive(Clone, Copy, Debug)]
pub struct PartitionUsage {
    pub id: TopicPartition,
    pub size_bytes: u64,
    /// Cumulative since the broker opened the replica.
    pub appended_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Measured {
    /// The size before retention last removed a segment. The size itself rises and falls with each
    /// segment, which would keep replicas moving.
    peak_bytes: u64,
    bytes_per_second: Option<u64>,
    reporter: NodeId,
    appended_bytes: u64,
    at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Usage {
    partitions: Map<TopicPartition, Measured>,
    /// The time of each broker's last report, and its disk.
    brokers: BTreeMap<NodeId, (Instant, Option<(u64, u64)>)>,
}

impl Usage {
    pub(super) fn take(
        &mut self,
        now: Instant,
        image: &Image,
        reporter: NodeId,
        report: &UsageReport,
    ) {
        self.brokers.insert(reporter, (now, report.disk));
        for usage in report.partitions.iter().filter(|it| image.leads(reporter, it.id)) {
            let PartitionUsage { id, appended_bytes, .. } = *usage;
            let peak_bytes = usage.size_bytes.min(BYTES_MAX);
            let mut next =
                Measured { peak_bytes, bytes_per_second: None, reporter, appended_bytes, at: now };
            if let Some(last) = self.partitions.get(&id) {
                next.follow(last);
            }
            self.partitions.insert(id, next);
        }
    }

    pub(super) fn forget_deleted(&mut self, image: &Image) {
        self.partitions.retain(|id, _| image.partition(*id).is_some());
        self.brokers.retain(|id, _| image.brokers.contains_key(id));
    }

    pub(super) fn reported_at(&self, broker: NodeId) -> Option<Instant> {
        Some(self.brokers.get(&broker)?.0)
    }

    pub(super) fn size_bytes(&self, id: TopicPartition) -> u64 {
        self.partitions.get(&id).map_or(0, |it| it.peak_bytes)
    }

    /// The cost of one replica to its broker; `None` if it has not been measured yet.
    pub(super) fn weight(&self, id: TopicPartition, settings: &BalancingSettings) -> Option<u64> {
        let measured = self.partitions.get(&id)?;
        Some(match settings.measure? {
            BalancingMeasure::Bytes => measured.peak_bytes + settings.base_bytes,
            BalancingMeasure::Load => {
                measured.bytes_per_second? + settings.base_bytes / BASE_RATE_DIVISOR
            }
        })
    }

    /// Like [`Self::room_bytes`], for moves that only spread a topic. They leave more space free.
    pub(super) fn spreading_room_bytes(&self) -> impl Iterator<Item = (i32, u64)> {
        self.brokers.iter().filter_map(|(id, (_, disk))| {
            disk.map(|(free, total)| (id.get(), free.saturating_sub(total / FREE_SHARE_MIN * 2)))
        })
    }

    /// The bytes that each broker can still take, if it has reported its disks.
    pub(super) fn room_bytes(&self) -> impl Iterator<Item = (i32, u64)> {
        self.brokers.iter().filter_map(|(id, (_, disk))| {
            disk.map(|(free, total)| (id.get(), free.saturating_sub(total / FREE_SHARE_MIN)))
        })
    }

    pub(super) fn has_room(&self, broker: NodeId, bytes: u64) -> bool {
        let disk = self.brokers.get(&broker).and_then(|(_, disk)| *disk);
        disk.is_none_or(|(free, total)| free.saturating_sub(bytes) >= total / FREE_SHARE_MIN)
    }
}

impl Measured {
    /// Smooths a new report with the one before it.
    fn follow(&mut self, last: &Self) {
        let grown = self.appended_bytes.checked_sub(last.appended_bytes);
        let grown = grown.filter(|_| self.reporter == last.reporter);
        let millis = self.at.since(last.at).as_millis() as u64;
        let sample = grown.and_then(|bytes| (bytes.min(BYTES_MAX) * 1000).checked_div(millis));
        self.bytes_per_second = match (last.bytes_per_second, sample.map(|it| it.min(BYTES_MAX))) {
            (Some(rate), Some(sample)) => {
                Some((rate * (RATE_SMOOTHING - 1) + sample) / RATE_SMOOTHING)
            }
            (rate, sample) => rate.or(sample),
        };
        // Only a partition that is written to grows back.
        if self.bytes_per_second != Some(0) {
            let decayed = last.peak_bytes - last.peak_bytes / PEAK_DECAY_DIVISOR;
            self.peak_bytes = self.peak_bytes.max(decayed);
        }
    }
}
