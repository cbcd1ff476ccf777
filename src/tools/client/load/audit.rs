//! Reads the end offsets before and after a run, and holds them against its acknowledgements.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use super::LoadSetup;
use super::preparation::{PATIENCE, own_partitions};
use crate::client::{ClientError, Cluster, OffsetAt, Patience, TopicInfo, offsets};
use crate::load::report::Part;
use crate::load::{Fault, Integrity, OffsetTally, Workload};

/// With `acks=1`, the high watermark follows the acknowledgements only after a dead follower has
/// left the in-sync replicas: by default after up to 45 s.
const REPLICATION_MAX: Duration = Duration::from_secs(50);
/// A new leader may report an older high watermark for a moment.
const SETTLING: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);

type Ends = BTreeMap<(usize, i32), i64>;

#[derive(Debug)]
pub(super) struct Audit {
    topics: Vec<TopicInfo>,
    owns_topics: bool,
    /// `None` if the run gets no acknowledgements.
    before: Option<Result<Ends, ClientError>>,
    tallies: BTreeMap<(usize, i32), OffsetTally>,
}

impl Audit {
    pub(super) fn begin(
        cluster: &mut Cluster,
        topics: &[TopicInfo],
        setup: &LoadSetup<'_>,
    ) -> Self {
        let (mut topics, workload) = (topics.to_vec(), setup.workload);
        let is_acknowledged = workload.producers > 0 && workload.acks != 0;
        let before = is_acknowledged.then(|| ends(cluster, &mut topics, workload));
        Self { topics, owns_topics: setup.owns_topics, before, tallies: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, tallies: BTreeMap<(usize, i32), OffsetTally>) {
        for (partition, tally) in tallies {
            self.tallies.entry(partition).or_default().add(tally);
        }
    }

    pub(super) fn conclude(mut self, cluster: &Cluster, workload: &Workload, part: &mut Part) {
        // Without acknowledgements, the lookup still shows that the leaders answer.
        let is_acknowledged = self.before.is_some();
        let before = self.before.take().unwrap_or(Ok(Ends::new()));
        let is_alone = self.owns_topics
            && workload.transactions.is_none()
            && !part.errors.contains_key(&Fault::GivenUp.to_string());
        // The connections from before the run may be dead.
        let mut cluster = cluster.apart();
        cluster.set_timeout(PATIENCE.min(cluster.timeout()));
        match before.and_then(|before| self.compare(&mut cluster, workload, &before, is_alone)) {
            Ok(found) => part.integrity = is_acknowledged.then_some(found),
            Err(error) => part.gaps.push(format!("no check for lost records: {}", error.cause())),
        }
    }

    fn compare(
        &mut self,
        cluster: &mut Cluster,
        workload: &Workload,
        before: &Ends,
        is_alone: bool,
    ) -> Result<Integrity, ClientError> {
        let has_followers =
            self.topics.iter().flat_map(|it| &it.partitions).any(|it| it.replicas.len() > 1);
        let patience = Patience::new(if workload.acks == 1 && has_followers {
            REPLICATION_MAX
        } else {
            SETTLING
        });
        loop {
            let mut found = Integrity::default();
            for (key, end) in ends(cluster, &mut self.topics, workload)? {
                let Some((start, tally)) = before.get(&key).zip(self.tallies.get(&key)) else {
                    continue;
                };
                let topic = &self.topics[key.0];
                let name = || format!("{}-{} on node {}", topic.name, key.1, topic.leader(key.1));
                found.add(&Integrity::of(name, *tally, &(*start..end), is_alone));
            }
            if found.lost == 0 || patience.left().is_none() {
                return Ok(found);
            }
            thread::sleep(PAUSE);
        }
    }
}

fn ends(
    cluster: &mut Cluster,
    topics: &mut [TopicInfo],
    workload: &Workload,
) -> Result<Ends, ClientError> {
    let mut ends = Ends::new();
    for (index, topic) in topics.iter_mut().enumerate() {
        let (partitions, patience) = (own_partitions(topic, workload), cluster.patience());
        let found = offsets(cluster, topic, &partitions, OffsetAt::End, patience)?;
        ends.extend(found.into_iter().map(|(partition, end)| ((index, partition), end.get())));
    }
    Ok(ends)
}
