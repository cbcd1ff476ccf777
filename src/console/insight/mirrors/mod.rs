//! The state of a cluster's mirrors, and the records that a failover would lose. `reading` joins the
//! brokers' documents, and `findings` judges the result.

mod findings;
mod foreign_ids;
mod reading;
#[cfg(test)]
mod tests;

use core::fmt;
use core::time::Duration;
use std::sync::Arc;

pub use self::foreign_ids::ForeignSchemaIds;
use super::units;
use crate::config::{MirrorSettings, MirrorState, MirrorStop, TopicMirror};
pub use crate::runtime::CopyFigures;
use crate::runtime::{SourceRetention, lost_offsets};

/// Its sentences have no control characters.
#[derive(Clone, Debug)]
pub struct MirrorStatus {
    /// Without the client properties.
    pub settings: Arc<MirrorSettings>,
    /// The source's bootstrap servers.
    pub source: String,
    pub topics_pattern: Option<String>,
    pub groups_pattern: Option<String>,
    /// The topics that the client may describe, including switched ones, sorted by name.
    pub topics: Vec<MirroredTopic>,
    /// The other topics. They count in the sums, but their names are never shown.
    pub hidden_topics: Vec<MirroredTopic>,
    /// Every broker has completed a round of group offsets that began at most this long ago.
    pub offsets_age: Option<Duration>,
    /// Like `offsets_age`, but a broker without a complete round counts from its first attempt.
    pub offsets_wait: Option<Duration>,
    /// The time since the start of the last round that found all topics, settings and ACLs in place.
    pub topics_age: Option<Duration>,
    /// The digest of the source's ACLs that the brokers have followed, with all revocations.
    pub followed_acls: Option<u64>,
    /// Set if the source has a `_schemas` of which this cluster has no copy.
    pub leaves_schemas: bool,
    pub skipped: Vec<String>,
    pub problems: Vec<String>,
    /// A sentence for each running broker whose figures are missing.
    pub gaps: Vec<String>,
    /// Set if all brokers that have answered have the same settings for the mirror itself.
    pub is_agreed: bool,
}

#[derive(Clone, Debug)]
pub struct MirroredTopic {
    pub name: String,
    pub id: String,
    /// The topic's own settings, from the broker with the newest metadata.
    pub mirror: TopicMirror,
    /// Like `mirror.state`, but `Paused` for a copying topic of a paused mirror.
    pub state: MirrorState,
    /// Set if all brokers that have answered have this `mirror`.
    pub is_agreed: bool,
    pub retention: SourceRetention,
    /// Since the starts of the brokers.
    pub copied_bytes: u64,
    pub partitions: Vec<MirroredPartition>,
}

#[derive(Clone, Debug)]
pub struct MirroredPartition {
    pub index: i32,
    pub leader: Option<i32>,
    /// `None` after the switch.
    pub stop: Option<MirrorStop>,
    /// `None` after the switch, and if no leader has reported the partition.
    pub figures: Option<CopyFigures>,
}

/// The loss that a failover of some partitions would cause now. `None` means unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MirrorLag {
    /// Known only while the source confirms the ends of all partitions.
    pub records: Option<u64>,
    /// A lower bound, from the source's last answers.
    pub known_records: u64,
    /// The copy has all records that the source had this long ago.
    pub time: Option<Duration>,
    /// A lower bound, from the leaders that have answered.
    pub known_time: Duration,
    /// A transaction counts once for each of its partitions.
    pub open_transactions: Option<u64>,
}

impl MirrorLag {
    const NONE: Self = Self {
        records: Some(0),
        known_records: 0,
        time: Some(Duration::ZERO),
        known_time: Duration::ZERO,
        open_transactions: Some(0),
    };

    pub fn sum(parts: impl IntoIterator<Item = Self>) -> Self {
        let add = |one: Option<u64>, other: Option<u64>| Some(one?.saturating_add(other?));
        parts.into_iter().fold(Self::NONE, |sum, it| Self {
            records: add(sum.records, it.records),
            known_records: sum.known_records.saturating_add(it.known_records),
            time: sum.time.zip(it.time).map(|(one, other)| one.max(other)),
            known_time: sum.known_time.max(it.known_time),
            open_transactions: add(sum.open_transactions, it.open_transactions),
        })
    }

    /// Such as `5`, `at least 5` or `unknown`.
    pub fn records_text(&self) -> String {
        match (self.records, self.known_records) {
            (Some(records), _) => records.to_string(),
            (None, 0) => "unknown".to_owned(),
            (None, known) => format!("at least {known}"),
        }
    }

    pub fn time_text(&self) -> String {
        self.time.map_or("unknown".to_owned(), units::duration)
    }
}

/// Completes "a failover now would lose".
impl fmt::Display for MirrorLag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let records = match (self.records, self.known_records) {
            (Some(0), _) => return write!(f, "0 records, as of {} ago", self.time_text()),
            (Some(records), _) => units::count(records, "record"),
            (None, 0) => "an unknown number of records".to_owned(),
            (None, known) => format!("at least {}", units::count(known, "record")),
        };
        match self.time {
            Some(time) => write!(f, "{records}, from the last {}", units::duration(time)),
            None => write!(f, "{records}, from an unknown period"),
        }
    }
}

impl MirrorStatus {
    pub fn name(&self) -> &str {
        &self.settings.name
    }

    pub fn all_topics(&self) -> impl Iterator<Item = &MirroredTopic> {
        self.topics.iter().chain(&self.hidden_topics)
    }

    /// Whether nothing is left to copy or to switch.
    pub fn is_finished(&self) -> bool {
        self.settings.state == MirrorState::Switched && self.all_topics().all(|it| it.is_switched())
    }

    pub fn lag(&self) -> MirrorLag {
        let sum = MirrorLag::sum(self.all_topics().map(MirroredTopic::lag));
        // A mirror without topics has lost nothing only if it has seen that the source has none.
        match self.all_topics().next().is_none() && !self.is_finished() {
            true => {
                let is_empty = self.topics_age.is_some() && self.problems.is_empty();
                MirrorLag { records: is_empty.then_some(0), time: self.topics_age, ..sum }
            }
            false => sum,
        }
    }

    pub fn stopped_partitions(&self) -> usize {
        self.all_topics().map(MirroredTopic::stopped_partitions).sum()
    }
}

impl MirroredTopic {
    pub fn is_switched(&self) -> bool {
        self.state == MirrorState::Switched
    }

    pub fn lag(&self) -> MirrorLag {
        MirrorLag::sum(self.partitions.iter().map(|it| self.lag_of(it)))
    }

    pub fn lag_of(&self, partition: &MirroredPartition) -> MirrorLag {
        if self.is_switched() {
            return MirrorLag::NONE;
        }
        let figures = partition.figures.as_ref();
        let open_transactions = figures.map(|it| it.open_transactions);
        // A draining topic is still the original.
        if self.state == MirrorState::Draining {
            return MirrorLag { open_transactions, ..MirrorLag::NONE };
        }
        let is_copying = self.state == MirrorState::Copying && partition.stop.is_none();
        let known = figures.and_then(CopyFigures::known_lag_records);
        let lost = partition.stop.as_ref().map(lost_offsets);
        let time = figures.map(|it| Duration::from_millis(it.lag_millis));
        MirrorLag {
            records: known.filter(|_| is_copying && figures.is_some_and(CopyFigures::is_confirmed)),
            known_records: known.max(lost).unwrap_or(0),
            time,
            known_time: time.unwrap_or_default(),
            open_transactions,
        }
    }

    pub fn stopped_partitions(&self) -> usize {
        self.partitions.iter().filter(|it| it.stop.is_some()).count()
    }

    /// `stopped`, or the name of the topic's state.
    pub fn state_of(&self, partition: &MirroredPartition) -> &'static str {
        if partition.stop.is_some() { "stopped" } else { self.state.name() }
    }
}
