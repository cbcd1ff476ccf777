//! Computes a consumer group's position and lag in each partition.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::groups::{Group, NamedPartition};
use crate::client::{ClientError, Cluster, OffsetAt, grouped, offsets, timestamps};
use crate::protocol::ErrorCode;
use crate::types::{ColdSort as _, Offset};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Position {
    pub partition: NamedPartition,
    pub committed: Option<Offset>,
    /// Start and end offsets of the log, or `None` while the partition has no leader.
    pub extent: Option<(Offset, Offset)>,
    /// Age of the first unread record.
    pub age_nanos: Option<u64>,
}

impl Position {
    /// Returns a position for each partition that is assigned or has a committed offset. An age costs
    /// a fetch, so only the `ages_max` partitions with the greatest lag get one.
    ///
    /// # Errors
    ///
    /// Fails if a broker does not respond.
    pub fn all(
        cluster: &mut Cluster,
        group: &Group,
        committed: &BTreeMap<NamedPartition, Offset>,
        ages_max: usize,
        progress: &mut dyn FnMut(usize, usize),
    ) -> Result<Vec<Self>, ClientError> {
        let assigned = group.members.iter().flat_map(|member| member.partitions.iter().cloned());
        let partitions: BTreeSet<NamedPartition> =
            committed.keys().cloned().chain(assigned).collect();
        let extents = extents(cluster, partitions.iter().cloned(), progress)?;
        let position = |partition: NamedPartition| Self {
            committed: committed.get(&partition).copied(),
            extent: extents.get(&partition).copied(),
            age_nanos: None,
            partition,
        };
        let mut positions: Vec<Self> = partitions.into_iter().map(position).collect();
        pass_open_transactions(cluster, &mut positions)?;
        let mut by_lag: Vec<&Self> = positions.iter().collect();
        by_lag.cold_sort_by_key(|it| core::cmp::Reverse(it.lag()));
        let ages = ages(cluster, by_lag.into_iter().filter_map(Self::first_unread).take(ages_max))?;
        for position in &mut positions {
            let is_at_end = position.lag() == Some(0);
            position.age_nanos = ages.get(&position.partition).copied().or(is_at_end.then_some(0));
        }
        Ok(positions)
    }

    /// Returns the number of unread records. The lag is negative if the committed offset is beyond
    /// the end of the log, as after a truncation or a re-created topic.
    pub fn lag(&self) -> Option<i64> {
        let (committed, (start, end)) = self.committed.zip(self.extent)?;
        Some(if committed > end { end.get() - committed.get() } else { committed.lag(start, end) })
    }

    /// Returns the offset of the first unread record, skipping records that retention has deleted.
    pub fn first_unread(&self) -> Option<(NamedPartition, Offset)> {
        let (committed, (start, _)) = self.committed.zip(self.extent)?;
        (self.lag()? > 0).then(|| (self.partition.clone(), committed.max(start)))
    }
}

/// Returns the start and end offsets of the partitions. Deleted and leaderless partitions are
/// omitted. `progress` gets the number of finished topics and of all topics.
///
/// # Errors
///
/// Fails if a leader does not respond.
pub fn extents(
    cluster: &mut Cluster,
    partitions: impl IntoIterator<Item = NamedPartition>,
    progress: &mut dyn FnMut(usize, usize),
) -> Result<BTreeMap<NamedPartition, (Offset, Offset)>, ClientError> {
    let mut topics: BTreeMap<String, BTreeSet<i32>> = BTreeMap::new();
    for (topic, index) in partitions {
        topics.entry(topic).or_default().insert(index);
    }
    let count = topics.len();
    let mut extents = BTreeMap::new();
    for (at, (name, wanted)) in topics.into_iter().enumerate() {
        progress(at, count);
        let mut topic = match cluster.topic(&name, false) {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => continue,
            other => other?,
        };
        let led = topic.partitions.iter().filter(|info| info.leader >= 0).map(|info| info.index);
        let led: Vec<i32> = led.filter(|index| wanted.contains(index)).collect();
        let mut at = |at| offsets(cluster, &mut topic, &led, at, cluster.patience());
        let (starts, ends) = (at(OffsetAt::Start)?, at(OffsetAt::End)?);
        for (index, start) in starts {
            let end = ends.get(&index).copied().unwrap_or(start);
            extents.insert((name.clone(), index), (start, end));
        }
    }
    Ok(extents)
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
    let whole = extents(&mut cluster, beyond.map(|it| it.partition.clone()), &mut |_, _| ())?;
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
///
/// # Errors
///
/// Fails if a leader does not respond.
pub fn ages(
    cluster: &mut Cluster,
    records: impl Iterator<Item = (NamedPartition, Offset)>,
) -> Result<BTreeMap<NamedPartition, u64>, ClientError> {
    let topics = grouped(records.into_iter().map(|((topic, index), at)| (topic, (index, at))));
    let now = super::timestamp::now().get().unsigned_abs();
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
