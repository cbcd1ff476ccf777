//! The internal topics that store coordinator state, one partition per coordinator. They are
//! created on first use.

use super::context::Context;
use crate::config::BrokerSettings;
use crate::controller::{Allowance, Answer, Command, CreateTopicError, NewTopic};
use crate::metadata::{Image, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use crate::partitions::Topics;
use crate::record::coordinator_partition;
use crate::trace::{Event, ShareStateEvent, TransactionEvent};
use crate::types::{PartitionIndex, TopicPartition};

/// Upper limit on the default replication factor, which is otherwise the number of brokers.
const REPLICAS_MAX: usize = 3;
/// Upper limit on the default `min.insync.replicas`, which is otherwise the replication factor.
const IN_SYNC_REPLICAS_MAX: i16 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CoordinatorKind {
    Groups,
    Transactions,
    ShareStates,
}

impl CoordinatorKind {
    pub(crate) const ALL: [Self; 3] = [Self::Groups, Self::Transactions, Self::ShareStates];

    pub fn topic_name(self) -> &'static str {
        match self {
            Self::Groups => OFFSETS_TOPIC,
            Self::Transactions => TRANSACTIONS_TOPIC,
            Self::ShareStates => SHARE_STATE_TOPIC,
        }
    }

    /// Returns the partition of a group, a transactional id or a share partition, or `None` if the
    /// topic does not exist.
    pub fn partition_of(self, topics: &Topics, key: &str) -> Option<TopicPartition> {
        let topic = &topics.by_name(self.topic_name())?.topic;
        let partition = coordinator_partition(key, topic.partitions.len() as i32);
        Some(TopicPartition { topic: topic.id, partition })
    }

    /// Returns the internal topic's partitions for which this broker is the leader.
    pub(crate) fn partitions<'a>(
        self,
        ctx: &Context<'a>,
    ) -> impl Iterator<Item = TopicPartition> + use<'a> {
        let node = ctx.view.identity.node;
        ctx.view.topics.by_name(self.topic_name()).into_iter().flat_map(move |entry| {
            let all = (0..).map(PartitionIndex::new).zip(&entry.topic.partitions);
            let led = all.filter(move |(_, state)| state.leader == node);
            led.map(|(partition, _)| TopicPartition { topic: entry.topic.id, partition })
        })
    }

    fn new_topic(self, broker: &BrokerSettings, image: &Image) -> NewTopic {
        let (offsets, states, shares) =
            (&broker.offsets, &broker.transactions, &broker.share_coordinator);
        let (partitions, replicas, segment_bytes) = match self {
            Self::Groups => {
                (offsets.partitions, offsets.replication_factor, offsets.segment_bytes_max)
            }
            Self::Transactions => {
                (states.partitions, states.replication_factor, states.segment_bytes_max)
            }
            Self::ShareStates => {
                (shares.partitions, shares.replication_factor, shares.segment_bytes_max)
            }
        };
        // If no replication factor is set, leave it to a Millstream controller, which raises it as
        // brokers join.
        let grows = replicas.is_none() && image.has_millstream_controller();
        let replicas = replicas.unwrap_or(image.brokers.len().min(REPLICAS_MAX) as i16);
        let setting = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
        let compression = if self == Self::Transactions { "uncompressed" } else { "producer" };
        let cleanup = if self == Self::ShareStates { "delete" } else { "compact" };
        let mut settings = vec![
            setting("cleanup.policy", cleanup),
            setting("compression.type", compression),
            setting("segment.bytes", &segment_bytes.to_string()),
        ];
        let in_sync = |configured: Option<i32>| {
            let in_sync = configured.unwrap_or(replicas.min(IN_SYNC_REPLICAS_MAX).into());
            setting("min.insync.replicas", &in_sync.to_string())
        };
        match self {
            Self::Groups => {}
            Self::Transactions => {
                settings.push(in_sync(states.in_sync_replicas_min));
                if image.is_member {
                    settings.push(setting("unclean.leader.election.enable", "false"));
                }
            }
            // Only the coordinator knows which records are still needed.
            Self::ShareStates => {
                settings
                    .extend([in_sync(shares.in_sync_replicas_min), setting("retention.ms", "-1")]);
            }
        }
        let name = self.topic_name().to_owned();
        NewTopic {
            name,
            partitions,
            replication_factor: if grows { -1 } else { replicas },
            assignments: Vec::new(),
            settings,
        }
    }

    /// The command that creates the topic. Pass its answer to [`Self::created`].
    pub(crate) fn creation(self, broker: &BrokerSettings, image: &Image) -> Command {
        let topics = vec![self.new_topic(broker, image)];
        Command::CreateTopics { topics, validate_only: false, allowance: Allowance::UNLIMITED }
    }

    /// Checks the controller's answer to the creation of the topic. On failure, logs the reason and
    /// returns it.
    pub(crate) fn created(self, answer: Answer, log: &mut Vec<Event>) -> Result<(), String> {
        let Answer::Created(results) = answer else {
            unreachable!("a creation was answered by {answer:?}")
        };
        match results.into_iter().next().expect("one topic was asked for") {
            // `Exists` means that a concurrent request created the topic.
            Ok(_) | Err(CreateTopicError::Exists(_)) => Ok(()),
            Err(error) => {
                let problem = error.to_string();
                log.push(match self {
                    Self::Groups => Event::NoOffsetsTopic { problem },
                    Self::Transactions => {
                        Event::Transactions(TransactionEvent::NoTopic { problem })
                    }
                    Self::ShareStates => Event::ShareStates(ShareStateEvent::NoTopic { problem }),
                });
                Err(error.to_string())
            }
        }
    }
}

impl Context<'_> {
    pub(crate) fn partition_of_group(&self, group: &str) -> Option<TopicPartition> {
        CoordinatorKind::Groups.partition_of(&self.view.topics, group)
    }

    /// Asks the controller to create the topic. Pass the answer to
    /// [`CoordinatorKind::created`].
    pub(crate) fn create_coordinator_topic(&mut self, kind: CoordinatorKind) {
        self.command(kind.creation(&self.view.settings, self.image));
    }
}
