//! Everything that the consumers of share groups have sent and received. Times are on the clients'
//! clock.

use core::fmt;
use std::collections::BTreeMap;

use super::{LeaderTerm, ShareCounts, ShareGroupPlan, SharePlan, SourcePartition};
use crate::model::Key;

/// The type of an acknowledgement, with Kafka's numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ShareVerdict {
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

impl ShareVerdict {
    pub(super) const ALL: [Self; 5] =
        [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew];

    /// Whether the acknowledgement ends the delivery of its record for good.
    pub(crate) fn is_final(self) -> bool {
        matches!(self, Self::Accept | Self::Reject)
    }
}

/// A request and its response, with regard to one partition.
#[derive(Clone, Copy)]
pub(crate) struct Exchange {
    pub(crate) consumer: u32,
    pub(crate) sent: u64,
    pub(crate) received: u64,
    /// Set if the request went to the newest leader. A deposed one may answer with old state.
    pub(crate) is_current: bool,
    /// The newest leadership, if it had the request and lasted until the response.
    pub(crate) term: Option<LeaderTerm>,
}

impl Exchange {
    pub(crate) fn has_term_of(&self, other: &Self) -> bool {
        self.term.is_some() && self.term == other.term
    }

    /// Whether this request's leader must know the effect of `earlier`.
    pub(crate) fn follows(&self, earlier: &Self) -> bool {
        self.is_current && self.sent >= earlier.received
    }
}

/// A short form, since a violation lists all exchanges of its record.
impl fmt::Debug for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "consumer {} from {} to {} ns", self.consumer, self.sent, self.received)?;
        match self.term {
            Some(term) => write!(f, " at {term}"),
            None if self.is_current => write!(f, " during a change of the leader"),
            None => write!(f, " at a deposed leader"),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct SeenDelivery {
    pub(crate) exchange: Exchange,
    pub(crate) count: i16,
}

/// An acknowledgement that a leader has answered without an error.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmation {
    pub(crate) exchange: Exchange,
    pub(crate) verdict: ShareVerdict,
    /// The delivery count with which the consumer got the record.
    pub(crate) count: i16,
    /// Set if the consumer certainly held the record. Otherwise the acknowledgement may have had no
    /// effect: a leader confirms any acknowledgement below the start offset.
    pub(crate) was_held: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RecordHistory {
    pub(crate) deliveries: Vec<SeenDelivery>,
    /// All acknowledgements that were sent, with or without a response.
    pub(crate) attempts: Vec<ShareVerdict>,
    pub(crate) confirmations: Vec<Confirmation>,
    pub(crate) has_dead_letter: bool,
}

impl RecordHistory {
    /// Whether an acknowledgement with `verdict` has certainly taken effect.
    pub(crate) fn is_certainly(&self, verdict: ShareVerdict) -> bool {
        self.confirmations.iter().any(|it| it.verdict == verdict && it.was_held)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SharePartitionHistory {
    pub(crate) records: BTreeMap<i64, RecordHistory>,
    /// Each rise of the stored start offset, with the time at which a client learned of it.
    pub(crate) starts: Vec<(i64, u64)>,
    /// The times at which unanswered fetches were sent and given up. Each may have acquired
    /// records.
    pub(crate) lost_fetches: Vec<(u64, u64)>,
}

impl SharePartitionHistory {
    /// The highest start offset that was known at `time`, or -1.
    pub(crate) fn start_at(&self, time: u64) -> i64 {
        let known = self.starts.partition_point(|(_, at)| *at <= time);
        self.starts[..known].last().map_or(-1, |(start, _)| *start)
    }

    pub(crate) fn start(&self) -> i64 {
        self.start_at(u64::MAX)
    }

    /// When a client first saw a start offset after `offset`.
    pub(crate) fn passed_at(&self, offset: i64) -> u64 {
        let index = self.starts.partition_point(|(start, _)| *start <= offset);
        self.starts.get(index).map_or(u64::MAX, |(_, at)| *at)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct ShareGroupHistory {
    pub(crate) plan: ShareGroupPlan,
    pub(crate) partitions: BTreeMap<Key, SharePartitionHistory>,
}

/// The clients' knowledge of all share groups. Clients name a group by its index.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShareModel {
    pub(crate) groups: Vec<ShareGroupHistory>,
    pub(crate) sources: BTreeMap<Key, SourcePartition>,
    /// Set once the settings of the groups are confirmed.
    pub(crate) is_set_up: bool,
    /// The offsets up to which the partitions of the dead letter topic have been read.
    pub(crate) letters_read: BTreeMap<Key, i64>,
    /// When each consumer last closed or lost a session.
    pub(crate) sessions_ended: BTreeMap<u32, u64>,
    pub(crate) counts: ShareCounts,
}

impl ShareModel {
    pub(crate) fn new(plan: &SharePlan) -> Self {
        let group = |plan| ShareGroupHistory { plan, partitions: BTreeMap::new() };
        Self { groups: plan.groups.iter().cloned().map(group).collect(), ..Self::default() }
    }

    pub(crate) fn term(&self, key: Key) -> Option<LeaderTerm> {
        self.sources.get(&key)?.term
    }

    pub(crate) fn partition(&mut self, group: usize, key: Key) -> &mut SharePartitionHistory {
        self.groups[group].partitions.entry(key).or_default()
    }

    pub(crate) fn record(&mut self, group: usize, key: Key, offset: i64) -> &mut RecordHistory {
        self.partition(group, key).records.entry(offset).or_default()
    }

    /// Names a share partition in a message.
    pub(crate) fn name(&self, group: usize, key: Key) -> String {
        let topic = self.sources.get(&key).map_or("?", |source| &source.topic);
        format!("{topic}-{} in group {}", key.1, self.groups[group].plan.name)
    }
}
