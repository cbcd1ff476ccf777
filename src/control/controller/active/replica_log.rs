//! What a replica reports about its log, and which of several logs should lead.

use core::cmp::Reverse;

use crate::types::{LeaderEpoch, NodeId, Offset};

/// The end of a prefix of a log: the epoch of its last record, if that is known, and its end offset.
/// Two logs that have the same position are equal up to it.
type LogPosition = (Option<LeaderEpoch>, Offset);

/// The extent of a replica's log, all of which is on its disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplicaLog {
    pub start: Offset,
    pub end: Offset,
    /// A crash may have set it back.
    pub high_watermark: Offset,
    /// Each leader epoch with its start offset, ascending.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The replica has been in sync since its broker started, so it is not from an old snapshot.
    pub was_in_sync: bool,
}

impl ReplicaLog {
    fn position(&self, end: Offset) -> LogPosition {
        let begun = self.epochs.iter().rfind(|(_, start)| *start < end);
        // A log that retention has emptied still knows the epoch of its last record.
        let is_emptied = self.start == self.end && self.end > Offset::ZERO;
        (begun.or(self.epochs.last().filter(|_| is_emptied)).map(|(epoch, _)| *epoch), end)
    }

    fn last(&self) -> LogPosition {
        self.position(self.end)
    }

    /// Records that one of the two logs has deleted cannot be compared, and count as equal.
    fn contains(&self, (epoch, end): LogPosition) -> bool {
        end <= self.start || end <= self.end && (epoch.is_none() || self.position(end).0 == epoch)
    }

    /// Whether this log has all records of `other` and more.
    pub(super) fn continues(&self, other: &Self) -> bool {
        let is_later = self.last().0 >= other.last().0 || other.end <= self.start;
        self.end > other.end && is_later && self.contains(other.last())
    }

    /// Whether this log continues `other`, and has no record that `other` has deleted.
    fn extends(&self, other: &Self) -> bool {
        self.continues(other) && self.start >= other.start && self.last().0 >= other.last().0
    }

    /// Whether both logs end with the same record, and this one has none that `other` has deleted.
    pub(super) fn ends_with(&self, other: &Self) -> bool {
        self.last() == other.last() && self.start >= other.start
    }
}

/// The reported logs of one partition, in the order of its replicas.
pub(super) type ReportedLogs<'a> = [(NodeId, &'a ReplicaLog)];

/// Of the replicas `among`, the one that is least likely to lack committed records. Of equal logs,
/// the first wins.
///
/// The last record's epoch alone can mislead: a deposed leader may hold an uncommitted record of a
/// later epoch than all committed ones (figure 8 of the Raft paper). So the latest position that
/// any replica knows as committed comes first.
pub(super) fn most_complete(logs: &ReportedLogs<'_>, among: &[NodeId]) -> Option<NodeId> {
    // A log that has begun again at its leader's log start offset knows no epoch.
    let has_epochs = logs.iter().all(|(_, log)| log.last().0.is_some() || log.end == Offset::ZERO);
    let rank = |(epoch, end): LogPosition| (epoch.filter(|_| has_epochs), end);
    let positions = logs.iter().map(|(_, log)| log.position(log.high_watermark));
    let committed = positions.max_by_key(|position| rank(*position))?;
    let candidates = logs.iter().filter(|(replica, _)| among.contains(replica));
    let best =
        candidates.min_by_key(|(_, log)| Reverse((log.contains(committed), rank(log.last()))));
    best.map(|(replica, _)| *replica)
}

/// The replica that leads instead of `trusted`, which should have all committed records. Only a log
/// that extends it may take its place, so the choice cuts nothing from it, whether or not the trust
/// is right.
pub(super) fn longest_extension(logs: &ReportedLogs<'_>, trusted: NodeId) -> Option<NodeId> {
    let (_, base) = logs.iter().find(|(replica, _)| *replica == trusted)?;
    let longer = logs.iter().filter(|(_, log)| log.extends(base)).map(|(replica, _)| *replica);
    most_complete(logs, &Vec::from_iter(longer))
}
