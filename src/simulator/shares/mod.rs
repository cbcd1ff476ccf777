//! Runs with share groups: their settings, and the clients' model of the groups.

mod counts;
mod history;
mod sources;

use core::time::Duration;

pub use self::counts::ShareCounts;
pub(crate) use self::history::{
    Confirmation, Exchange, RecordHistory, SeenDelivery, ShareGroupHistory, ShareModel,
    ShareVerdict,
};
pub(crate) use self::sources::{LeaderTerm, SourcePartition};

use crate::client::{FLEETING, TOPICS};
use crate::config::BrokerSettings;
use crate::plan::{Feature, Plan};
use crate::prng::Prng;
use crate::settings::loses_memory;

/// The dead letter topic of all groups.
pub(crate) const DEAD_LETTERS: &str = "dlq.all";
/// The members' session timeout, on the clients' clock.
pub(crate) const MEMBER_SESSION_MILLIS: u64 = 50;

/// A share group of a run.
#[derive(Clone, Debug)]
pub(crate) struct ShareGroupPlan {
    pub(crate) name: &'static str,
    pub(crate) topics: Vec<&'static str>,
    pub(crate) consumers: u64,
    pub(crate) reads_committed: bool,
    pub(crate) deliveries_max: i16,
    pub(crate) has_dead_letters: bool,
    /// Whether dead letters have the key and value of their record.
    pub(crate) copies_records: bool,
}

impl ShareGroupPlan {
    fn new(name: &'static str, consumers: u64, prng: &mut Prng) -> Self {
        let others = [TOPICS[0], FLEETING].into_iter().filter(|_| prng.percent(30));
        Self {
            name,
            topics: others.chain([TOPICS[1]]).collect(),
            consumers,
            reads_committed: prng.percent(60),
            deliveries_max: [2, 3, 5, 5][prng.below(4) as usize],
            has_dead_letters: prng.percent(40),
            copies_records: prng.percent(60),
        }
    }

    /// The group's dynamic settings.
    pub(crate) fn settings(&self) -> Vec<(&'static str, String)> {
        let level = if self.reads_committed { "read_committed" } else { "read_uncommitted" };
        let mut settings = vec![
            ("share.auto.offset.reset", "earliest".to_owned()),
            ("share.isolation.level", level.to_owned()),
            ("share.delivery.count.limit", self.deliveries_max.to_string()),
        ];
        if self.has_dead_letters {
            settings.extend([
                ("errors.deadletterqueue.topic.name", DEAD_LETTERS.to_owned()),
                ("errors.deadletterqueue.copy.record.enable", self.copies_records.to_string()),
            ]);
        }
        settings
    }
}

/// The share groups of a run, with the broker settings for them.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharePlan {
    pub(crate) groups: Vec<ShareGroupPlan>,
    pub(crate) settings: Vec<String>,
    record_lock: Option<Duration>,
}

impl SharePlan {
    /// Empty unless the run has share groups. Broker time runs `pace` times faster than client time.
    pub(crate) fn new(plan: Plan, pace: u64) -> Self {
        if !plan.has(Feature::ShareGroups) {
            return Self::default();
        }
        let prng = &mut Prng::new(plan.seed ^ 0x5a4e);
        let mut groups = vec![ShareGroupPlan::new("queue", 2 + prng.below(2), prng)];
        if prng.percent(20) {
            groups.push(ShareGroupPlan::new("jobs", 1, prng));
        }
        // Other readers get records from memory, which a power cut of such a run may take back.
        groups.iter_mut().for_each(|group| group.reads_committed |= loses_memory(plan));
        let durations = [
            ("group.share.session.timeout.ms", MEMBER_SESSION_MILLIS),
            ("group.share.min.session.timeout.ms", 1),
            ("group.share.heartbeat.interval.ms", 8),
            ("group.share.min.heartbeat.interval.ms", 1),
            ("group.share.assignment.interval.ms", 5 * prng.below(2)),
            ("group.share.initialize.retry.interval.ms", 10),
            ("share.coordinator.state.topic.prune.interval.ms", 15),
            ("share.coordinator.cold.partition.snapshot.interval.ms", 60),
            ("share.coordinator.write.timeout.ms", 15 << (2 * prng.below(2))),
        ];
        let updates = [0, 3, 20, 500][prng.below(4) as usize];
        let mut settings = vec![
            "offsets.topic.num.partitions=2".to_owned(),
            "share.coordinator.state.topic.num.partitions=2".to_owned(),
            "group.share.partition.max.record.locks=100".to_owned(),
            format!("share.coordinator.snapshot.update.records.per.snapshot={updates}"),
        ];
        settings.extend(durations.map(|(name, millis)| format!("{name}={}", millis * pace)));
        let record_lock = Some(Duration::from_millis((10 << prng.below(3)) * pace));
        Self { groups, settings, record_lock }
    }

    /// Shortens the record locks below the minimum for users, so that they expire between faults.
    pub(crate) fn shorten_locks(&self, settings: BrokerSettings) -> BrokerSettings {
        let Some(lock) = self.record_lock else { return settings };
        let mut shortened = settings.with_record_lock(lock);
        shortened.transactions.first_producer_epoch = settings.transactions.first_producer_epoch;
        shortened
    }
}
