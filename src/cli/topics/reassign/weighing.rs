//! Measures the sizes or the write rates of partitions, for `topics reassign --by`.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Instant;

use clap::ValueEnum;

use crate::cli::table::Table;
use crate::cli::{CliError, moves, units};
use crate::client::groups::NamedPartition;
use crate::client::placement::PartitionWeights;
use crate::client::reassignments::ReplicaMove;
use crate::client::visibility::all_topics;
use crate::client::{Cluster, PartitionInfo, TopicInfo, log_directories};

/// Retention and compaction hide the growth of a partition between two samples, so a rate is taken
/// from several.
const SAMPLES: u32 = 5;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum Measure {
    /// The number of replicas of each topic
    Count,
    /// The bytes on disk
    Bytes,
    /// The bytes written per second, measured for five seconds
    Load,
}

/// The weight and the replicas of every partition of a cluster.
pub(super) struct Scale {
    measure: Measure,
    weights: BTreeMap<NamedPartition, u64>,
    partitions: BTreeMap<NamedPartition, PartitionInfo>,
}

impl Measure {
    /// Returns `None` if partitions are counted.
    pub(super) fn weigh(self, cluster: &mut Cluster) -> Result<Option<Scale>, CliError> {
        let weights = match self {
            Self::Count => return Ok(None),
            Self::Bytes => sizes(cluster)?,
            Self::Load => rates(cluster)?,
        };
        let topics = all_topics(cluster)?;
        let partitions = moves::by_name(moves::settled(cluster, topics)?);
        Ok(Some(Scale { measure: self, weights, partitions }))
    }
}

/// The size of each partition's largest replica.
fn sizes(cluster: &mut Cluster) -> Result<BTreeMap<NamedPartition, u64>, CliError> {
    let mut sizes = BTreeMap::new();
    let directories = log_directories::describe(cluster, |_, _| ())?;
    for replica in directories.into_iter().flat_map(|it| it.replicas) {
        let size: &mut u64 = sizes.entry((replica.topic, replica.partition)).or_default();
        *size = replica.size_bytes.max(0).unsigned_abs().max(*size);
    }
    Ok(sizes)
}

fn rates(cluster: &mut Cluster) -> Result<BTreeMap<NamedPartition, u64>, CliError> {
    let (mut before, begun) = (sizes(cluster)?, Instant::now());
    let mut growth: BTreeMap<NamedPartition, u64> = BTreeMap::new();
    for _ in 0..SAMPLES {
        thread::sleep(SAMPLE_INTERVAL);
        let now = sizes(cluster)?;
        for (partition, earlier) in before {
            let grown = now.get(&partition).map_or(0, |size| size.saturating_sub(earlier));
            *growth.entry(partition).or_default() += grown;
        }
        before = now;
    }
    let millis = begun.elapsed().as_millis() as u64;
    growth.values_mut().for_each(|bytes| *bytes = *bytes * 1000 / millis);
    Ok(growth)
}

impl Scale {
    /// The weights for a plan that moves only the partitions of `topics`.
    pub(super) fn weights_of(&self, topics: &[TopicInfo]) -> PartitionWeights {
        let selected = moves::by_name(topics.to_vec());
        let others = self.partitions.iter().filter(|(name, _)| !selected.contains_key(name));
        PartitionWeights {
            of_partitions: self.weights.clone(),
            fixed: self.totals(others.map(|(name, info)| (name, &info.replicas))),
            weighs_leaders: self.measure == Measure::Load,
        }
    }

    fn totals<'a>(
        &self,
        replicas: impl Iterator<Item = (&'a NamedPartition, &'a Vec<i32>)>,
    ) -> BTreeMap<i32, u64> {
        let mut totals = BTreeMap::new();
        for (partition, nodes) in replicas {
            for node in nodes {
                *totals.entry(*node).or_default() += self.weights.get(partition).unwrap_or(&0);
            }
        }
        totals
    }

    /// Shows each broker's weight before and after the moves.
    pub(super) fn table(&self, targets: &BTreeSet<i32>, moves: &[ReplicaMove]) -> String {
        let mut replicas = BTreeMap::new();
        replicas.extend(self.partitions.iter().map(|(name, info)| (name, &info.replicas)));
        let before = self.totals(replicas.clone().into_iter());
        replicas.extend(moves.iter().map(|it| (&it.partition, &it.to)));
        let after = self.totals(replicas.into_iter());
        let unit = if self.measure == Measure::Load { "/s" } else { "" };
        let (mut table, mut nodes) = (Table::new(&["BROKER", "NOW", "PLANNED"]), targets.clone());
        nodes.extend(before.keys());
        for node in nodes {
            let shown = |totals: &BTreeMap<i32, u64>| {
                units::bytes(totals.get(&node).copied().unwrap_or(0)) + unit
            };
            table.row(vec![node.to_string(), shown(&before), shown(&after)]);
        }
        table.render(0) + "\n"
    }
}
