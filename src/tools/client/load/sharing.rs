//! The share groups of a run. Their consumers get their partitions directly and send no heartbeats,
//! so each group is created by setting its start offsets.

use std::collections::BTreeMap;

use super::preparation::{PATIENCE, own_partitions};
use crate::client::groups::{self, NamedPartition};
use crate::client::{ClientError, Cluster, OffsetAt, Patience, TopicInfo, offsets, share_groups};
use crate::load::{Generator, ShareTeam, Workload};
use crate::types::{CollectTree as _, Offset};

#[derive(Debug)]
struct PreparedTeam {
    team: ShareTeam,
    starts: BTreeMap<NamedPartition, Offset>,
    /// The partitions of each consumer.
    consumers: Vec<Vec<i32>>,
    /// The number of passes whose groups exist.
    passes: usize,
}

/// The teams of a run; none without share consumers.
#[derive(Debug, Default)]
pub(super) struct ShareTeams {
    teams: Vec<PreparedTeam>,
    reads_committed: bool,
    repeats: bool,
}

impl ShareTeams {
    /// Creates the first groups of all teams.
    pub(super) fn prepare(
        &mut self,
        cluster: &mut Cluster,
        topics: &mut [TopicInfo],
        workload: &Workload,
        seed: u64,
    ) -> Result<(), ClientError> {
        if workload.share_records.is_none() {
            return Ok(());
        }
        (self.reads_committed, self.repeats) =
            (workload.transactions.is_some(), workload.repeats());
        let topics_len = topics.len();
        for (topic, info) in topics.iter_mut().enumerate() {
            let partitions = own_partitions(info, workload);
            let mut at = |at| offsets(cluster, info, &partitions, at, Patience::new(PATIENCE));
            let mut ends = at(OffsetAt::End)?;
            let starts = if workload.from_beginning { at(OffsetAt::Start)? } else { ends.clone() };
            ends.retain(|index, end| starts[index] < *end);
            let named = |(index, start)| ((info.name.clone(), index), start);
            let starts: BTreeMap<_, _> = starts.into_iter().map(named).collect_tree();
            let count = (topic..workload.consumers).step_by(topics_len).len().max(1);
            for _ in 0..workload.groups {
                let name = format!("millstream-bench-{seed:x}-{}", self.teams.len());
                let team = ShareTeam { name, topic, ends: ends.clone() };
                let (starts, consumers) = (starts.clone(), spread(&partitions, count));
                self.teams.push(PreparedTeam { team, starts, consumers, passes: 0 });
            }
        }
        let passes = if self.repeats { 1 + ShareTeam::PASSES_AHEAD } else { 1 };
        (0..self.teams.len()).try_for_each(|team| self.create(cluster, team, passes))
    }

    /// Creates the missing groups of a team's first `passes` passes.
    pub(super) fn create(
        &mut self,
        cluster: &mut Cluster,
        team: usize,
        passes: usize,
    ) -> Result<(), ClientError> {
        let of = &mut self.teams[team];
        while of.passes < passes {
            let id = of.team.group_id(of.passes);
            share_groups::create_temporary(cluster, &id, &of.starts, self.reads_committed)?;
            of.passes += 1;
        }
        Ok(())
    }

    /// Deletes all groups. A failure only causes a warning, since the measurement is complete.
    pub(super) fn remove(&self, cluster: &mut Cluster) {
        let ids = self.teams.iter().flat_map(|of| (0..of.passes).map(|it| of.team.group_id(it)));
        for id in ids {
            let reset = || share_groups::set_read_committed(&mut cluster.apart(), &id, false);
            let is_reset = if self.reads_committed { reset() } else { Ok(()) };
            if let Err(error) = is_reset.and(groups::delete(cluster, &id)) {
                eprintln!("millstream: {error}; `millstream groups list` shows the groups left");
                return;
            }
        }
    }

    pub(super) fn consumers_len(&self) -> usize {
        self.teams.iter().map(|of| of.consumers.len()).sum()
    }

    /// Returns the number of records from before the run that the teams will read.
    pub(super) fn backlog(&self) -> i64 {
        let of_team = |of: &PreparedTeam| -> i64 {
            let starts = of.starts.iter();
            starts
                .filter_map(|((_, at), start)| Some(of.team.ends.get(at)?.get() - start.get()))
                .sum()
        };
        self.teams.iter().map(of_team).sum()
    }

    /// Gives the generator of thread `index` of `count` its share of the consumers.
    pub(super) fn add_to(&self, generator: &mut Generator, (index, count): (usize, usize)) {
        let teams = self.teams.iter().enumerate();
        let all = teams.flat_map(|(at, of)| of.consumers.iter().map(move |it| (at, of, it)));
        for (consumer, (team, of, partitions)) in all.enumerate() {
            if (if self.repeats { team } else { consumer }) % count == index {
                generator.add_share_consumer(team, &of.team, partitions.clone());
            }
        }
    }
}

/// Assigns partitions to `count` consumers, so that each partition has a consumer and each consumer
/// a partition.
fn spread(partitions: &[i32], count: usize) -> Vec<Vec<i32>> {
    let own = |consumer: usize| {
        partitions.iter().skip(consumer % partitions.len().max(1)).step_by(count).copied().collect()
    };
    (0..count).map(own).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumers_share_partitions_only_if_there_are_too_few() {
        assert_eq!(spread(&[0, 1, 2], 2), [vec![0, 2], vec![1]]);
        assert_eq!(spread(&[0, 1], 3), [[0], [1], [0]]);
    }
}
