//! Decides changes of the cluster: a command and the image give records and an answer. Nothing is
//! changed here; the records become true once they are decided and applied.
//!
//! [`decide`] alone serves a standalone broker. In a cluster, [`ActiveController`] uses it.

mod active;
mod alter_quotas;
mod alter_settings;
mod create_partitions;
mod create_topics;
mod delete_topics;
mod features;
mod move_partitions;
mod placement;
mod reachability;
mod start;
mod striping;
#[cfg(test)]
mod tests;

use core::fmt;

use crate::config::BrokerSettings;
use crate::metadata::{Image, MetadataRecord};
use crate::prng::Prng;
use crate::types::{NodeId, ProducerId, TopicPartition, Uuid};

pub use self::active::{
    ActiveController, BrokerBeat, BrokerStanding, ControlError, ElectionKind, InSyncProposal,
    NOT_CONTROLLER, ProbeResult, check_reassignment,
};
pub use self::alter_quotas::{QUOTA_ENTITY_TYPES, QuotaAlteration};
pub use self::alter_settings::{AlterSettingsError, Alteration, SettingChange, without_effect};
pub use self::create_partitions::{CreatePartitionsError, NewPartitions};
pub use self::create_topics::{CreateTopicError, CreatedTopic, METADATA_LOG, NewTopic};
pub use self::delete_topics::{DeleteTopicError, DeletedTopic, TopicReference};
pub use self::features::{FeatureUpdate, FeatureUpdateError};
pub use self::move_partitions::{MovePartitionError, PartitionMoves};
pub use self::placement::{Candidate, DirectoryChooser, InvalidAssignment};
pub use self::reachability::Reachability;
pub use crate::metadata::{FEATURES, Feature, GROUP_VERSION, STREAMS_VERSION, supported_features};

/// Producer ids handed to a shard at a time, as Kafka hands them to brokers.
pub const PRODUCER_IDS_PER_BLOCK: i64 = 1000;

/// How many partitions a client may create and delete (KIP-599). What begins before it is used up is
/// done to its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Allowance(i64);

/// A client has used up its [`Allowance`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Exhausted;

impl Allowance {
    /// As many as anybody wants.
    pub const UNLIMITED: Self = Self(i64::MAX);

    /// So many; below zero, none.
    pub fn new(partitions: i64) -> Self {
        Self(partitions)
    }

    fn take(&mut self, partitions: usize) -> Result<(), Exhausted> {
        if self.0 < 0 {
            return Err(Exhausted);
        }
        self.0 -= i64::try_from(partitions).unwrap_or(i64::MAX);
        Ok(())
    }
}

impl fmt::Display for Exhausted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "the client has created and deleted as many partitions as its quota \
             controller_mutation_rate allows: wait as long as the answer says",
        )
    }
}

/// What may be asked of the controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    CreateTopics {
        topics: Vec<NewTopic>,
        /// Only say what would happen.
        validate_only: bool,
        /// What the client may change.
        allowance: Allowance,
    },
    DeleteTopics {
        topics: Vec<TopicReference>,
        /// What the client may change.
        allowance: Allowance,
    },
    /// Add partitions to topics.
    CreatePartitions {
        topics: Vec<NewPartitions>,
        /// Only say what would happen.
        validate_only: bool,
        /// What the client may change.
        allowance: Allowance,
    },
    AlterSettings {
        /// Resource by resource.
        alterations: Vec<Alteration>,
        /// Only say what would happen.
        validate_only: bool,
    },
    AlterQuotas {
        /// Entity by entity.
        alterations: Vec<QuotaAlteration>,
        /// Only say what would happen.
        validate_only: bool,
    },
    /// Move features to other levels: all of them or none.
    UpdateFeatures {
        updates: Vec<FeatureUpdate>,
        /// Only say what would happen.
        validate_only: bool,
    },
    /// Move partitions to other log directories of the broker.
    MovePartitions { moves: Vec<PartitionMoves> },
    /// All of a partition is in the log directory that it is being moved to.
    EndMove {
        id: TopicPartition,
        log_directory: Uuid,
        /// The partition's move epoch when this was so: another move may have begun since.
        move_epoch: i32,
    },
    /// Hand out a block of producer ids.
    AllocateProducerIds,
    StartBroker {
        /// The broker, with an epoch of zero.
        broker: crate::metadata::Broker,
        /// It did not stop cleanly: what it leads may have lost a tail.
        unclean: bool,
    },
    /// A log directory of the broker has failed.
    SetOffline {
        /// The directory's id.
        log_directory: Uuid,
    },
}

/// The answer to a command, topic by topic in the order of the command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// To [`Command::CreateTopics`].
    Created(Vec<Result<CreatedTopic, CreateTopicError>>),
    /// To [`Command::DeleteTopics`].
    Deleted(Vec<Result<DeletedTopic, DeleteTopicError>>),
    /// To [`Command::CreatePartitions`]: how many each topic got.
    PartitionsCreated(Vec<Result<usize, CreatePartitionsError>>),
    /// To [`Command::AlterSettings`].
    Altered(Vec<Result<(), AlterSettingsError>>),
    /// To [`Command::AlterQuotas`]: what is wrong with the request, if anything.
    QuotasAltered(Vec<Result<(), String>>),
    /// To [`Command::UpdateFeatures`]. One that could be done was not if another could not.
    FeaturesUpdated(Vec<Result<(), FeatureUpdateError>>),
    /// To [`Command::MovePartitions`], partition by partition.
    Moving(Vec<Result<(), MovePartitionError>>),
    /// To [`Command::EndMove`].
    MoveEnded,
    /// To [`Command::AllocateProducerIds`]: the first of a block.
    ProducerIds(ProducerId),
    /// To [`Command::StartBroker`].
    Started,
    /// To [`Command::SetOffline`].
    Offline,
}

/// What was decided.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decision {
    /// What becomes true; nothing if empty.
    pub records: Vec<MetadataRecord>,
    /// The answer, to be given once the records are applied everywhere.
    pub answer: Answer,
}

/// What the controller has to know beside the image.
pub struct Policy<'a> {
    /// The settings of the broker, under which all others are.
    pub settings: &'a BrokerSettings,
    /// This node. A standalone broker gets all partitions.
    pub broker: NodeId,
    /// Its log directories that take new partitions, in the order in which they were named.
    pub log_directories: Vec<Candidate>,
}

/// Records of one command. They become one entry of the metadata log; however large it is, the
/// write-ahead log makes files that hold it, and never smaller ones again.
#[derive(Debug)]
struct Batch {
    records: Vec<MetadataRecord>,
    bytes_left: usize,
}

/// As in Kafka, a batch of its metadata log: 10,000 topics with a partition each take half of it.
const ENTRY_BYTES_MAX: usize = 8 << 20;
/// What a client is told whose request does not fit.
const TOO_LARGE: &str = "the request changes more than one entry of the metadata log can hold: use \
                         several requests";

impl Batch {
    fn new() -> Self {
        Self { records: Vec::new(), bytes_left: ENTRY_BYTES_MAX }
    }

    /// Adds records that belong together, or none of them; `false` when they do not fit.
    fn add(&mut self, records: Vec<MetadataRecord>) -> bool {
        let bytes = records.iter().map(MetadataRecord::bytes_max).sum();
        let Some(left) = self.bytes_left.checked_sub(bytes) else { return false };
        self.bytes_left = left;
        self.records.extend(records);
        true
    }
}

pub fn decide(image: &Image, policy: &Policy<'_>, prng: &mut Prng, command: &Command) -> Decision {
    match command {
        Command::CreateTopics { topics, validate_only, allowance } => {
            create_topics::decide(image, policy, prng, topics, *validate_only, *allowance)
        }
        Command::DeleteTopics { topics, allowance } => {
            delete_topics::decide(image, policy, topics, *allowance)
        }
        Command::CreatePartitions { topics, validate_only, allowance } => {
            create_partitions::decide(image, policy, prng, topics, *validate_only, *allowance)
        }
        Command::AlterSettings { alterations, validate_only } => {
            alter_settings::decide(image, policy, alterations, *validate_only)
        }
        Command::AlterQuotas { alterations, validate_only } => {
            alter_quotas::decide(image, alterations, *validate_only)
        }
        Command::UpdateFeatures { updates, validate_only } => {
            features::decide(image, &[], updates, *validate_only)
        }
        Command::MovePartitions { moves } => move_partitions::decide(image, policy, moves),
        Command::EndMove { id, log_directory, move_epoch } => {
            let end = (*log_directory, *move_epoch);
            let records = move_partitions::end(image, policy.broker, *id, end);
            Decision { records: records.into_iter().collect(), answer: Answer::MoveEnded }
        }
        Command::AllocateProducerIds => {
            let first = image.next_producer_id;
            let next = ProducerId::new(first.get() + PRODUCER_IDS_PER_BLOCK);
            let records = vec![MetadataRecord::ProducerIds { next }];
            Decision { records, answer: Answer::ProducerIds(first) }
        }
        Command::StartBroker { broker, unclean } => start::decide(image, broker, *unclean),
        Command::SetOffline { log_directory } => {
            let records = offline(image, policy.broker, *log_directory);
            Decision { records, answer: Answer::Offline }
        }
    }
}

/// A broker whose log directory is offline; nothing where that is known, or another broker's.
fn offline(image: &Image, broker: NodeId, log_directory: Uuid) -> Vec<MetadataRecord> {
    let Some(mut broker) = image.brokers.get(&broker).cloned() else { return Vec::new() };
    let mut directories = broker.log_directories.iter_mut();
    let found = directories.find(|it| it.id == log_directory && it.is_online);
    let Some(directory) = found else { return Vec::new() };
    directory.is_online = false;
    vec![MetadataRecord::Broker(broker)]
}
