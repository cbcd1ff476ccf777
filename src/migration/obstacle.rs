//! The reasons why a node or a cluster cannot change between Kafka and Millstream.

use crate::io::DiskError;
use crate::metadata::OFFSETS_TOPIC;
use crate::types::Offset;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ObstacleKind {
    ZooKeeper,
    Release,
    Feature,
    Setting,
    TieredTopic,
    Mirror,
    OldMessageFormat,
    /// A log directory is missing, belongs to another node, or has unexpected content.
    Directory,
    Damage,
    /// A node runs on the directories.
    InUse,
    /// The node has not stopped cleanly.
    UncleanStop,
    Disk,
    /// The machine denies a port, io_uring or another resource.
    Machine,
    /// Nodes or replicas are down or lag.
    Health,
    /// Clients would have to wait while a node is stopped.
    Availability,
}

impl ObstacleKind {
    /// The name in JSON output.
    pub fn name(self) -> &'static str {
        match self {
            Self::ZooKeeper => "zookeeper",
            Self::Release => "release",
            Self::Feature => "feature",
            Self::Setting => "setting",
            Self::TieredTopic => "tiered_topic",
            Self::Mirror => "mirror",
            Self::OldMessageFormat => "old_message_format",
            Self::Directory => "directory",
            Self::Damage => "damage",
            Self::InUse => "in_use",
            Self::UncleanStop => "unclean_stop",
            Self::Disk => "disk",
            Self::Machine => "machine",
            Self::Health => "health",
            Self::Availability => "availability",
        }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, thiserror::Error)]
#[error("{problem}: {cure}")]
pub struct Obstacle {
    pub kind: ObstacleKind,
    pub problem: String,
    pub cure: String,
}

impl Obstacle {
    pub fn new(kind: ObstacleKind, problem: impl Into<String>, cure: impl Into<String>) -> Self {
        Self { kind, problem: problem.into(), cure: cure.into() }
    }

    pub fn zookeeper(problem: String) -> Self {
        let cure = "upgrade to Kafka 3.9, and migrate the cluster to KRaft with Kafka's own steps; \
                    or copy it to a new cluster: `millstream migrate plan --by mirror`";
        Self::new(ObstacleKind::ZooKeeper, problem, cure)
    }

    pub fn mirror(name: &str) -> Self {
        Self::new(
            ObstacleKind::Mirror,
            format!(
                "mirror {name} exists: Kafka would not copy, and would take writes to its topics"
            ),
            format!(
                "while Millstream runs, switch its topics with `millstream mirror promote {name}`, \
                 and run `millstream mirror delete {name}`"
            ),
        )
    }

    pub fn tiered_topic(topic: &str) -> Self {
        Self::new(
            ObstacleKind::TieredTopic,
            format!(
                "topic {topic} uses tiered storage, and Kafka and Millstream cannot read each other's"
            ),
            format!(
                "copy its records to a topic with the same retention and without tiered storage, \
                 unless you can do without the remote ones; then, while the cluster runs, delete \
                 those for good with `millstream configs set --topic {topic} \
                 remote.storage.enable=false remote.log.delete.on.disable=true`"
            ),
        )
    }

    /// `place` says where the messages begin. `end` is the offset after their segment, if known.
    pub fn old_message_format(
        (topic, partition): (&str, i32),
        format: u8,
        place: &str,
        end: Option<Offset>,
    ) -> Self {
        Self::new(
            ObstacleKind::OldMessageFormat,
            format!(
                "{topic}-{partition} has messages of format {format}, from before Kafka 0.11, \
                 {place}"
            ),
            old_messages_cure(topic, partition, end),
        )
    }

    pub(crate) fn disk(path: &str, error: DiskError) -> Self {
        let cure = match error {
            DiskError::Permission => "run Millstream as the user that owns Kafka's files",
            DiskError::Full => "free some space on that disk",
            _ => "mount or repair that disk",
        };
        Self::new(ObstacleKind::Disk, format!("{path}: {error}"), cure)
    }

    pub(crate) fn directory(problem: String, cure: impl Into<String>) -> Self {
        Self::new(ObstacleKind::Directory, problem, cure)
    }
}

/// Kafka trims only topics whose policy includes `delete`, and that policy also turns retention on.
/// So retention is off for as long as a compacted topic has that policy.
fn old_messages_cure(topic: &str, partition: i32, end: Option<Offset>) -> String {
    if topic == OFFSETS_TOPIC {
        // Without step 1, the new commits may stay in the active segment for a week. A rebalance
        // replaces the record with a group's members.
        return format!(
            "while Kafka runs: (1) note the topic's settings, and run `millstream configs set \
             --topic {topic} segment.ms=10000 min.cleanable.dirty.ratio=0`; (2) delete the groups \
             that are no longer used, restart a member of each other group, and let those groups \
             commit all their offsets until Kafka has compacted this partition; (3) run \
             `millstream configs delete --topic {topic} segment.ms min.cleanable.dirty.ratio`, and \
             set these two again if the topic had them"
        );
    }
    let unknown = " (where the segments with old messages end; the check of a stopped node names \
                   it, unless it is the partition's present end)";
    let (end, meaning) = end.map_or(("OFFSET".to_owned(), unknown), |it| (it.to_string(), ""));
    let set = format!("millstream configs set --topic {topic}");
    format!(
        "while Kafka runs: (1) produce the records before offset {end}{meaning} again if you need \
         them, but in a compacted topic only those whose key has no later record; (2) if the \
         topic's policy is only compact, note its settings, and run `{set} retention.ms=-1 \
         retention.bytes=-1 cleanup.policy=compact,delete`; (3) delete the old records with \
         `millstream topics trim {topic} --partition {partition} --before {end} --execute`; (4) if \
         you did step 2, first run `{set} cleanup.policy=compact`, then `millstream configs delete \
         --topic {topic} retention.ms retention.bytes`, and set these two again if the topic had them"
    )
}

impl From<Obstacle> for Vec<Obstacle> {
    fn from(obstacle: Obstacle) -> Self {
        vec![obstacle]
    }
}

/// Returns all values, or else all obstacles.
pub(crate) fn all_or_obstacles<T>(
    results: Vec<Result<T, Obstacle>>,
    mut obstacles: Vec<Obstacle>,
) -> Result<Vec<T>, Vec<Obstacle>> {
    let values = results.into_iter().filter_map(|it| it.map_err(|it| obstacles.push(it)).ok());
    let values = values.collect();
    if obstacles.is_empty() { Ok(values) } else { Err(obstacles) }
}
