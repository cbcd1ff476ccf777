//! The topic metadata that the groups see.

use std::sync::Arc;

use millstream::metadata::{Image, JournalEntry, LogIndex, MetadataRecord, PartitionState};
use millstream::types::{LeaderEpoch, NodeId, PartitionIndex, TopicPartition, Uuid};

pub struct Cluster {
    pub image: Arc<Image>,
    /// Number of topics ever created; each topic's id is its sequence number.
    created: u64,
    /// The number of replicas of new partitions.
    pub replicas: i32,
}

impl Cluster {
    pub fn new() -> Self {
        Self { image: Arc::new(Image::new(Uuid::ZERO)), created: 0, replicas: 1 }
    }

    /// Creates a topic or adds partitions to it. Returns whether the topic is new.
    pub fn topic(&mut self, name: &str, partitions: i32) -> bool {
        let present = self.image.topic_named(name).cloned();
        let id =
            present.as_ref().map_or_else(|| Uuid::from_halves(0, self.created + 1), |it| it.id);
        let mut records = Vec::new();
        if present.is_none() {
            self.created += 1;
            records.push(MetadataRecord::Topic { id, name: name.to_owned() });
        }
        let first = present.as_ref().map_or(0, |topic| topic.partitions.len() as i32);
        records.extend((first..partitions).map(|index| MetadataRecord::Partition {
            topic: id,
            partition: PartitionIndex::new(index),
            state: PartitionState {
                replicas: (1..=self.replicas).map(NodeId::new).collect(),
                in_sync_replicas: vec![NodeId::new(1)],
                leader: NodeId::new(1),
                leader_epoch: LeaderEpoch::new(0),
                ..PartitionState::default()
            },
        }));
        self.apply(records);
        present.is_none()
    }

    pub fn delete(&mut self, name: &str) {
        if let Some(topic) = self.image.topic_named(name) {
            self.apply(vec![MetadataRecord::TopicRemoval { id: topic.id }]);
        }
    }

    fn apply(&mut self, records: Vec<MetadataRecord>) {
        let LogIndex { term, index } = self.image.at;
        let at = LogIndex { term, index: index + 1 };
        self.image = Arc::new(self.image.apply(&JournalEntry { at, records }).unwrap());
    }

    /// Formats a partition as `t/0`, with `?` as the name of a deleted topic.
    pub fn name(&self, partition: &TopicPartition) -> String {
        let topic = self.image.topic(partition.topic);
        format!("{}/{}", topic.map_or("?", |topic| &*topic.name), partition.partition)
    }

    /// Parses a partition name such as `t/0`.
    pub fn partition(&self, name: &str) -> TopicPartition {
        let (topic, index) = name.split_once('/').unwrap();
        let topic = self.image.topic_named(topic).map_or(Uuid::ZERO, |topic| topic.id);
        TopicPartition { topic, partition: PartitionIndex::new(index.parse().unwrap()) }
    }
}
