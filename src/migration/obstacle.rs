//! The reasons why a node or a cluster cannot change between Kafka and Millstream.

use core::fmt;

use crate::io::DiskError;
use crate::types::Offset;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ObstacleKind {
    ZooKeeper,
    Release,
    Feature,
    Setting,
    TieredTopic,
    OldMessageFormat,
    /// A log directory is missing, belongs to another node, or has unexpected content.
    Directory,
    Damage,
    /// A node runs on the directories.
    InUse,
    /// The node has not stopped cleanly.
    UncleanStop,
    Disk,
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
            Self::OldMessageFormat => "old_message_format",
            Self::Directory => "directory",
            Self::Damage => "damage",
            Self::InUse => "in_use",
            Self::UncleanStop => "unclean_stop",
            Self::Disk => "disk",
            Self::Health => "health",
            Self::Availability => "availability",
        }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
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
        let cure = "upgrade to Kafka 3.9, and migrate the cluster to KRaft with Kafka's own steps";
        Self::new(ObstacleKind::ZooKeeper, problem, cure)
    }

    pub fn tiered_topic(topic: &str) -> Self {
        Self::new(
            ObstacleKind::TieredTopic,
            format!(
                "topic {topic} uses tiered storage, and Kafka and Millstream cannot read each other's"
            ),
            format!(
                "copy its records to a topic without tiered storage, or give up the remote \
                 ones with `kafka-configs.sh --alter --topic {topic} --add-config \
                 remote.storage.enable=false,remote.log.delete.on.disable=true`"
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
        let end = end.map_or("OFFSET".to_owned(), |end| end.to_string());
        Self::new(
            ObstacleKind::OldMessageFormat,
            format!(
                "{topic}-{partition} has messages of format {format}, from before Kafka 0.11, \
                 {place}"
            ),
            format!(
                "while Kafka runs, produce the records that you need again, then delete all \
                 segments with old messages by `millstream topics trim {topic} --partition \
                 {partition} --before {end} --execute`; a compacted topic needs \
                 cleanup.policy=compact,delete for that"
            ),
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

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.problem, self.cure)
    }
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
