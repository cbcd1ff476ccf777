//! Computes a group's committed offsets and lag.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use super::leaders::Leaders;
use super::queue::Queue;
use super::{extents, with_remedy};
use crate::cli::CliError;
use crate::cli::json::Json;
use crate::client::groups::{Group, NamedPartition, committed, describe};
use crate::client::{ClientError, Cluster, timestamps};
use crate::types::Offset;

/// A consumer group and its position in each partition that is assigned to a member or has a
/// committed offset.
pub(super) struct Standing {
    pub(super) id: String,
    pub(super) group: Group,
    positions: Vec<Position>,
    /// A share group has these instead of positions.
    queues: Vec<Queue>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Position {
    partition: NamedPartition,
    committed: Option<Offset>,
    /// Start and end offsets of the log, or `None` while the partition has no leader.
    extent: Option<(Offset, Offset)>,
    /// Age of the first unread record.
    age_nanos: Option<u64>,
}

impl Position {
    /// Returns the number of unread records. The lag is negative if the committed offset is beyond
    /// the end of the log, as after a truncation or a re-created topic.
    fn lag(&self) -> Option<i64> {
        let (committed, (start, end)) = self.committed.zip(self.extent)?;
        Some(if committed > end { end.get() - committed.get() } else { committed.lag(start, end) })
    }

    /// Returns the offset of the first unread record, skipping records that retention has deleted.
    fn first_unread(&self) -> Option<(NamedPartition, Offset)> {
        let (committed, (start, _)) = self.committed.zip(self.extent)?;
        (self.lag()? > 0).then(|| (self.partition.clone(), committed.max(start)))
    }
}

impl Standing {
    /// Queries the group's coordinator and the leaders of its partitions.
    ///
    /// # Errors
    ///
    /// Fails if the group does not exist or a broker does not respond.
    pub(super) fn of(
        cluster: &mut Cluster,
        id: &str,
        leaders: &mut Leaders<'_>,
    ) -> Result<Self, CliError> {
        let group = describe(cluster, id).map_err(|error| with_remedy(id, error))?;
        if group.is_share {
            let queues = Queue::all(cluster, id, &group, leaders)?;
            return Ok(Self { id: id.to_owned(), group, positions: Vec::new(), queues });
        }
        let committed = committed(cluster, id).map_err(|error| with_remedy(id, error))?;
        if group.state == "Dead" && committed.is_empty() {
            let words = "`millstream groups list` shows those that exist";
            return Err(CliError::Message(format!("there is no group {id}; {words}")));
        }
        let assigned = group.members.iter().flat_map(|member| member.partitions.iter().cloned());
        let partitions: BTreeSet<NamedPartition> =
            committed.keys().cloned().chain(assigned).collect();
        let extents = extents(cluster, partitions.iter().cloned())?;
        let position = |partition: NamedPartition| Position {
            committed: committed.get(&partition).copied(),
            extent: extents.get(&partition).copied(),
            age_nanos: None,
            partition,
        };
        let mut positions: Vec<Position> = partitions.into_iter().map(position).collect();
        pass_open_transactions(cluster, &mut positions)?;
        let ages = ages(cluster, positions.iter().filter_map(Position::first_unread))?;
        for position in &mut positions {
            let is_at_end = position.lag() == Some(0);
            position.age_nanos = ages.get(&position.partition).copied().or(is_at_end.then_some(0));
        }
        Ok(Self { id: id.to_owned(), group, positions, queues: Vec::new() })
    }

    /// Returns the total lag and the age in nanoseconds of the oldest unread record. Both are
    /// `None` if the group has no committed offsets.
    pub(super) fn lag(&self) -> (Option<i64>, Option<u64>) {
        let lags = self.positions.iter().filter_map(Position::lag);
        let lags = lags.chain(self.queues.iter().filter_map(Queue::lag));
        let total = lags.map(|lag| lag.max(0)).reduce(i64::saturating_add);
        let ages = self.positions.iter().map(|position| position.age_nanos);
        (total, ages.chain(self.queues.iter().map(|queue| queue.age_nanos)).flatten().max())
    }

    /// Returns one table row per partition.
    pub(super) fn rows(&self) -> impl Iterator<Item = Vec<(String, Json)>> {
        self.queues.iter().map(|queue| queue.row(&self.group)).chain(self.positions.iter().map(
            |position| {
                let partition = &position.partition;
                let owner =
                    self.group.members.iter().find(|member| member.partitions.contains(partition));
                let offset = |offset: Option<Offset>| Json::from(offset.map(|offset| offset.get()));
                [
                    ("topic", Json::text(&partition.0)),
                    ("partition", partition.1.into()),
                    ("committed", offset(position.committed)),
                    ("end", offset(position.extent.map(|(_, end)| end))),
                    ("lag", position.lag().into()),
                    ("lag_seconds", position.age_nanos.map_or(Json::Null, Json::Nanos)),
                    ("member", owner.map_or(Json::Null, |member| Json::text(&member.id))),
                    ("host", owner.map_or(Json::Null, |member| Json::text(&member.host))),
                ]
                .map(|(name, value)| (name.to_owned(), value))
                .into()
            },
        ))
    }

    /// Returns a warning, with a remedy, for each committed offset beyond the end of its log.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let beyond = self.positions.iter().filter(|it| it.lag().is_some_and(|lag| lag < 0));
        beyond.filter_map(|position| {
            let (committed, (_, end)) = position.committed.zip(position.extent)?;
            let ((topic, index), id) = (&position.partition, &self.id);
            Some(format!(
                "{topic} partition {index}: group {id} has committed offset {committed}, beyond the \
                 end of the log at {end}; its consumers will follow auto.offset.reset, unless you \
                 choose a place: `millstream groups reset-offsets {id} --topic {topic}:{index} --to \
                 end --execute`"
            ))
        })
    }
}

/// Corrects negative lags that open transactions cause. With `read_committed`, a partition appears
/// to end at its last stable offset. A committed offset between that and the high watermark is
/// valid, so its lag becomes zero.
fn pass_open_transactions(
    cluster: &Cluster,
    positions: &mut [Position],
) -> Result<(), ClientError> {
    if !cluster.reads_committed() {
        return Ok(());
    }
    let mut cluster = cluster.apart();
    cluster.set_read_committed(false);
    let beyond = positions.iter().filter(|it| it.lag().is_some_and(|lag| lag < 0));
    let whole = extents(&mut cluster, beyond.map(|it| it.partition.clone()))?;
    for position in positions {
        if let Some((&(start, end), committed)) =
            whole.get(&position.partition).zip(position.committed)
        {
            position.extent = Some((start, end.min(committed)));
        }
    }
    Ok(())
}

/// Returns the ages of the records at these offsets, in nanoseconds.
pub(super) fn ages(
    cluster: &mut Cluster,
    records: impl Iterator<Item = (NamedPartition, Offset)>,
) -> Result<BTreeMap<NamedPartition, u64>, ClientError> {
    let mut topics: BTreeMap<String, Vec<(i32, Offset)>> = BTreeMap::new();
    for ((topic, index), offset) in records {
        topics.entry(topic).or_default().push((index, offset));
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    let mut ages = BTreeMap::new();
    for (name, positions) in topics {
        let topic = cluster.topic(&name, false)?;
        let written = timestamps(cluster, &topic, positions)?;
        ages.extend(written.into_iter().filter_map(|(index, timestamp)| {
            let written = u64::try_from(timestamp.get()).ok()?;
            let age = now.saturating_sub(written).saturating_mul(1_000_000);
            Some(((name.clone(), index), age))
        }));
    }
    Ok(ages)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_counts_what_is_left_to_read() {
        let position = |committed, start, end| Position {
            partition: ("t".to_owned(), 0),
            committed: Some(Offset::new(committed)),
            extent: Some((Offset::new(start), Offset::new(end))),
            age_nanos: None,
        };
        for (committed, start, end, lag, first) in [
            (3, 0, 10, 7, Some(3)),
            // Retention has deleted records that the group had not read.
            (3, 8, 10, 2, Some(8)),
            (10, 0, 10, 0, None),
            (12, 0, 10, -2, None),
        ] {
            let position = position(committed, start, end);
            assert_eq!(position.lag(), Some(lag));
            assert_eq!(position.first_unread().map(|(_, offset)| offset.get()), first);
        }
    }
}
