//! Computes a consumer group's position and lag in each partition.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::groups::{Group, NamedPartition};
use crate::client::{
    ClientError, Cluster, OffsetAt, TOPICS_PER_REQUEST, grouped, offsets_of_topics, timestamps,
};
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
        Ok(Self::of_groups(cluster, &[(group, committed)], ages_max, progress)?.remove(0))
    }

    /// Like [`Self::all`], for many groups. A partition that several of them read is asked about once.
    ///
    /// # Errors
    ///
    /// Fails if a broker does not respond.
    pub fn of_groups(
        cluster: &mut Cluster,
        groups: &[(&Group, &BTreeMap<NamedPartition, Offset>)],
        ages_max: usize,
        progress: &mut dyn FnMut(usize, usize),
    ) -> Result<Vec<Vec<Self>>, ClientError> {
        let (mut positions, mut counts) = (Vec::new(), Vec::new());
        for (group, committed) in groups {
            let assigned = group.members.iter().flat_map(|member| &member.partitions);
            let partitions: BTreeSet<&NamedPartition> = committed.keys().chain(assigned).collect();
            counts.push(partitions.len());
            positions.extend(partitions.into_iter().map(|partition| Self {
                partition: partition.clone(),
                committed: committed.get(partition).copied(),
                extent: None,
                age_nanos: None,
            }));
        }
        let extents = extents(cluster, positions.iter().map(|it| it.partition.clone()), progress)?;
        positions.iter_mut().for_each(|it| it.extent = extents.get(&it.partition).copied());
        pass_open_transactions(cluster, &mut positions)?;
        let mut by_lag: Vec<&Self> = positions.iter().collect();
        by_lag.cold_sort_by_key(|it| core::cmp::Reverse(it.lag()));
        let unread = by_lag.into_iter().filter_map(Self::first_unread);
        let ages = ages_by_offset(cluster, unread.take(ages_max))?;
        for position in &mut positions {
            let age = position.first_unread().and_then(|it| ages.get(&it).copied());
            position.age_nanos = age.or((position.lag() == Some(0)).then_some(0));
        }
        let mut positions = positions.into_iter();
        Ok(counts.into_iter().map(|count| positions.by_ref().take(count).collect()).collect())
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
    let names = Vec::from_iter(topics.keys().map(String::as_str));
    let mut extents = BTreeMap::new();
    for (at, some) in names.chunks(TOPICS_PER_REQUEST).enumerate() {
        progress(at * TOPICS_PER_REQUEST, names.len());
        let is_deleted = |it: &ClientError| it.code() == Some(ErrorCode::UnknownTopicOrPartition);
        let found = cluster.topics_named(some)?.into_iter();
        let found = found.filter(|it| !it.as_ref().is_err_and(is_deleted));
        let mut found = found.collect::<Result<Vec<_>, _>>()?;
        let led = Vec::from_iter(found.iter().enumerate().flat_map(|(at, topic)| {
            let led = topics[&topic.name].iter().filter(|index| topic.leader(**index) >= 0);
            led.map(move |index| (at, *index))
        }));
        let mut at = |at| offsets_of_topics(cluster, &mut found, &led, at, cluster.patience());
        let (starts, ends) = (at(OffsetAt::Start)?, at(OffsetAt::End)?);
        for ((topic, index), start) in starts {
            let end = ends.get(&(topic, index)).copied().unwrap_or(start);
            extents.insert((found[topic].name.clone(), index), (start, end));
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
    for position in positions.iter_mut().filter(|it| it.lag().is_some_and(|lag| lag < 0)) {
        if let Some((&(start, end), committed)) =
            whole.get(&position.partition).zip(position.committed)
        {
            position.extent = Some((start, end.min(committed)));
        }
    }
    Ok(())
}

/// Returns the age of the record at one offset of each partition, in nanoseconds.
///
/// # Errors
///
/// Fails if a leader does not respond.
pub fn ages(
    cluster: &mut Cluster,
    records: impl Iterator<Item = (NamedPartition, Offset)>,
) -> Result<BTreeMap<NamedPartition, u64>, ClientError> {
    let ages = ages_by_offset(cluster, records)?.into_iter();
    Ok(ages.map(|((partition, _), age)| (partition, age)).collect())
}

fn ages_by_offset(
    cluster: &mut Cluster,
    records: impl Iterator<Item = (NamedPartition, Offset)>,
) -> Result<BTreeMap<(NamedPartition, Offset), u64>, ClientError> {
    let wanted = grouped(records.map(|((topic, index), at)| (topic, (index, at))));
    let topics = cluster.topics_named(&Vec::from_iter(wanted.keys().map(String::as_str)))?;
    let topics = topics.into_iter().collect::<Result<Vec<_>, _>>()?;
    let records = wanted.values().enumerate().flat_map(|(topic, records)| {
        records.iter().map(move |(index, offset)| ((topic, *index), *offset))
    });
    let now = super::timestamp::now().get().unsigned_abs();
    let written = timestamps(cluster, &topics, records)?.into_iter();
    let ages = written.filter_map(|(((topic, index), offset), timestamp)| {
        let age = now.saturating_sub(u64::try_from(timestamp.get()).ok()?);
        Some((((topics[topic].name.clone(), index), offset), age.saturating_mul(1_000_000)))
    });
    Ok(ages.collect())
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
