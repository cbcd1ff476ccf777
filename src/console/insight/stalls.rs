//! Finds out why reassignments make no progress.

use std::collections::{BTreeMap, BTreeSet};

use super::copy_meter::CopyMeter;
use crate::client::configs::topic_values;
use crate::client::nodes::ClusterStatus;
use crate::client::reassignments::ReplicaMove;
use crate::client::{ClientError, Cluster, OffsetAt, TopicInfo, nodes, offsets, old_format};
use crate::migration::{Obstacle, ObstacleKind};

/// Maximum number of partitions of each topic whose first batch is fetched for a diagnosis.
const PROBES_MAX: usize = 20;

/// The names of the topics that use tiered storage.
fn tiered(cluster: &mut Cluster, topics: &[TopicInfo]) -> Result<Vec<String>, ClientError> {
    let values = topic_values(cluster, topics, "remote.storage.enable")?;
    Ok(values.into_iter().filter(|(_, value)| value == "true").map(|(name, _)| name).collect())
}

/// An obstacle for each of the partitions that begins with messages of format 0 or 1.
///
/// # Errors
///
/// Fails if a broker does not respond.
pub fn old_messages(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    partitions: &[i32],
) -> Result<Vec<Obstacle>, ClientError> {
    let (topic, patience, mut found) = (&mut topic.clone(), cluster.patience(), Vec::new());
    for (partition, start) in offsets(cluster, topic, partitions, OffsetAt::Start, patience)? {
        found.extend(old_format(cluster, topic, partition, start)?.map(|format| {
            let place = format!("from offset {start} on");
            Obstacle::old_message_format((&topic.name, partition), format, &place, None)
        }));
    }
    Ok(found)
}

/// Whether waiting cannot end the move.
pub fn is_lasting(obstacle: &Obstacle) -> bool {
    matches!(obstacle.kind, ObstacleKind::TieredTopic | ObstacleKind::OldMessageFormat)
}

/// The reasons why some of `moves` cannot end, as far as the cluster shows them.
///
/// # Errors
///
/// Fails if a broker does not respond.
pub fn reasons(
    cluster: &Cluster,
    status: &ClusterStatus,
    moves: &[ReplicaMove],
    meter: &CopyMeter,
) -> Result<Vec<Obstacle>, ClientError> {
    let cluster = &mut nodes::impatient(cluster);
    let mut topics = cluster.topics()?;
    let (mut reasons, mut to_millstream) = (BTreeSet::new(), BTreeMap::<&str, Vec<i32>>::new());
    let mut health = |problem: String, cure: &str| {
        reasons.insert(Obstacle::new(ObstacleKind::Health, problem, cure));
    };
    for it in moves {
        let (topic, index) = &it.partition;
        if topics.iter().any(|info| info.name == *topic && info.leader(*index) < 0) {
            health(
                format!("{topic}-{index} has no leader to copy from"),
                "start one of its brokers",
            );
            continue;
        }
        for id in &it.to {
            let node = status.nodes.iter().find(|node| node.id == *id);
            let Some(Ok(details)) = node.map(|node| &node.details) else {
                let problem = format!("the moves may wait for broker {id}, which is down");
                health(
                    problem,
                    "start it, or cancel them with `millstream topics reassign --all --cancel`",
                );
                continue;
            };
            let directories = &details.directories;
            if it.from.contains(id) {
                continue;
            } else if !directories.is_empty()
                && directories.iter().all(|it| !it.is_online || it.is_full())
            {
                health(
                    format!("broker {id} has no log directory with free space"),
                    "free some space there",
                );
            } else if details.version.is_some() && meter.is_stalled(it) {
                to_millstream.entry(topic).or_default().push(*index);
            }
        }
    }
    topics.retain(|topic| to_millstream.contains_key(&*topic.name));
    // Millstream's own tiered topics move like any other.
    let has_kafka =
        status.nodes.iter().any(|it| it.details.as_ref().is_ok_and(|it| it.version.is_none()));
    // A user without DESCRIBE_CONFIGS still gets the other reasons.
    let tiered = match topics.is_empty() || !has_kafka {
        true => Vec::new(),
        false => tiered(cluster, &topics).unwrap_or_default(),
    };
    reasons.extend(tiered.iter().map(|topic| Obstacle::tiered_topic(topic)));
    for topic in topics.iter().filter(|topic| !tiered.contains(&topic.name)) {
        let partitions = &to_millstream[&*topic.name];
        reasons.extend(old_messages(
            cluster,
            topic,
            &partitions[..partitions.len().min(PROBES_MAX)],
        )?);
    }
    Ok(reasons.into_iter().collect())
}
