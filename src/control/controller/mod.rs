//! Decides metadata changes: turns a command and the current metadata image into records and a
//! response. This module changes no state; the records take effect once they are committed and
//! applied.
//!
//! A standalone broker calls [`decide`] directly. In a cluster, [`ActiveController`] calls it.

mod active;
mod alter_quotas;
mod alter_settings;
mod bucket_swap;
mod bucket_verdicts;
mod create_partitions;
mod create_topics;
mod delete_topics;
mod features;
mod maintenance;
mod mirroring;
mod move_partitions;
mod own_settings;
mod placement;
mod reachability;
mod replica_defaults;
pub mod schemas_topic;
mod security;
pub mod setting_authors;
mod start;
mod striping;
#[cfg(test)]
mod tests;
mod tiering;

use crate::config::BrokerSettings;
use crate::metadata::{Image, MetadataRecord};
use crate::prng::Prng;
use crate::types::{NodeId, ProducerId, TopicPartition, Uuid};

pub use self::active::{
    ActiveController, BrokerBeat, BrokerStanding, ControlError, ElectionKind, InSyncProposal,
    NOT_CONTROLLER, PartitionUsage, ProbeResult, ReplicaLog, UsageReport, check_reassignment,
};
pub use self::alter_quotas::{QUOTA_ENTITY_TYPES, QuotaAlteration};
pub use self::alter_settings::{AlterSettingsError, Alteration, SettingChange, without_effect};
pub use self::bucket_swap::BucketSwap;
pub use self::create_partitions::{CreatePartitionsError, NewPartitions};
pub use self::create_topics::{CreateTopicError, CreatedTopic, METADATA_LOG, NewTopic};
pub use self::delete_topics::{DeleteTopicError, DeletedTopic, TopicReference};
pub use self::features::{FeatureUpdate, FeatureUpdateError, LEVEL_TOO_LOW};
pub use self::mirroring::{
    FollowingAcls, MirrorChange, MirrorRefusal, SKIPPED_PRODUCER_IDS_END, drop_repeated_marks,
    skips_producer_ids, voter_objection,
};
pub use self::move_partitions::{MovePartitionError, PartitionMoves};
pub use self::placement::{Candidate, DirectoryChooser, InvalidAssignment};
pub use self::reachability::Reachability;
pub use self::security::{
    AclFilter, AclPatternFilter, AclSelector, CredentialChange, CredentialOutcome, DelegationToken,
    NewCredential, NewToken, SecretBytes, SecurityAnswer, SecurityCommand, SecurityRefusal,
    TokenChange, TokenSweep, check_new_acl, token_hmac,
};
pub use crate::metadata::{FEATURES, Feature, GROUP_VERSION, STREAMS_VERSION, supported_features};

/// Number of producer ids that a shard is given at a time. Kafka gives its brokers blocks of the
/// same size.
pub const PRODUCER_IDS_PER_BLOCK: i64 = 1000;

/// The number of partitions that a client may still create or delete (KIP-599). An operation is
/// accepted as long as this is not negative, even if the operation then overdraws it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Allowance(i64);

/// A client has used up its [`Allowance`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the client has created and deleted as many partitions as its quota \
     controller_mutation_rate allows: wait as long as the answer says"
)]
pub struct Exhausted;

impl Allowance {
    pub const UNLIMITED: Self = Self(i64::MAX);

    /// Allows `partitions` changes. A negative value rejects every change.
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

/// A request to the controller. With `validate_only`, it is checked but not applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    CreateTopics {
        topics: Vec<NewTopic>,
        validate_only: bool,
        allowance: Allowance,
    },
    DeleteTopics {
        topics: Vec<TopicReference>,
        allowance: Allowance,
    },
    CreatePartitions {
        topics: Vec<NewPartitions>,
        validate_only: bool,
        allowance: Allowance,
    },
    AlterSettings {
        alterations: Vec<Alteration>,
        validate_only: bool,
    },
    AlterQuotas {
        alterations: Vec<QuotaAlteration>,
        validate_only: bool,
    },
    /// Changes feature levels. Either all updates are applied or none.
    UpdateFeatures {
        updates: Vec<FeatureUpdate>,
        validate_only: bool,
    },
    /// Changes ACLs, SCRAM credentials or delegation tokens.
    Security(SecurityCommand),
    /// Moves partitions to other log directories of the broker.
    MovePartitions {
        moves: Vec<PartitionMoves>,
    },
    /// Completes a move after the partition has been fully copied to the target log directory.
    EndMove {
        id: TopicPartition,
        log_directory: Uuid,
        /// The partition's `move_epoch` when the copy finished. If it has changed since, the copy
        /// belongs to an outdated move.
        move_epoch: i32,
    },
    AllocateProducerIds,
    SwapBucketSetting(Box<BucketSwap>),
    ChangeMirrors {
        sender: NodeId,
        changes: Vec<MirrorChange>,
    },
    StartBroker {
        /// The broker's registration. Its epoch is zero; the controller assigns the next one.
        broker: crate::metadata::Broker,
        /// The broker did not shut down cleanly, so its partitions may have lost their last
        /// records.
        unclean: bool,
    },
    /// This node has become the active controller of a cluster.
    StartController,
    /// A log directory of the broker has failed.
    SetOffline {
        log_directory: Uuid,
    },
}

/// The response to a [`Command`]. Results are in the order of the command's items.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// Response to [`Command::CreateTopics`].
    Created(Vec<Result<CreatedTopic, CreateTopicError>>),
    /// Response to [`Command::DeleteTopics`].
    Deleted(Vec<Result<DeletedTopic, DeleteTopicError>>),
    /// Response to [`Command::CreatePartitions`]: the number of partitions added to each topic.
    PartitionsCreated(Vec<Result<usize, CreatePartitionsError>>),
    /// Response to [`Command::AlterSettings`].
    Altered(Vec<Result<(), AlterSettingsError>>),
    /// Response to [`Command::AlterQuotas`], with a message for each rejected entity.
    QuotasAltered(Vec<Result<(), String>>),
    /// Response to [`Command::UpdateFeatures`]. If any result is an error, no update was applied.
    FeaturesUpdated(Vec<Result<(), FeatureUpdateError>>),
    /// Response to [`Command::Security`]. After an error, nothing was changed.
    Security(Result<SecurityAnswer, SecurityRefusal>),
    /// Response to [`Command::MovePartitions`], with one result per partition.
    Moving(Vec<Result<(), MovePartitionError>>),
    /// Response to [`Command::EndMove`].
    MoveEnded,
    /// Response to [`Command::AllocateProducerIds`]: the first id of the block.
    ProducerIds(ProducerId),
    /// Response to [`Command::SwapBucketSetting`]. The metadata shows the outcome.
    Swapped,
    /// Response to [`Command::ChangeMirrors`].
    MirrorsChanged(Vec<MirrorRefusal>),
    /// Response to [`Command::StartBroker`] and [`Command::StartController`].
    Started,
    /// Response to [`Command::SetOffline`].
    Offline,
}

/// The outcome of a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decision {
    /// The records to commit; empty if nothing changes.
    pub records: Vec<MetadataRecord>,
    /// The response to send once the records are applied everywhere.
    pub answer: Answer,
}

/// The inputs that the controller's decisions need besides the metadata image.
pub struct Policy<'a> {
    /// The broker's settings, which supply the defaults for topics and groups.
    pub settings: &'a BrokerSettings,
    /// This node's id. On a standalone broker, all partitions are placed here.
    pub broker: NodeId,
    /// The voters of the quorum; empty on a standalone broker.
    pub voters: &'a [NodeId],
    /// This node's log directories that accept new partitions, in configuration order.
    pub log_directories: Vec<Candidate>,
}

/// The records of one command, which become one journal entry, or in a cluster one batch of the
/// metadata log. The size is limited because the write-ahead log grows its files to fit the largest
/// entry and never shrinks them.
#[derive(Debug)]
struct Batch {
    records: Vec<MetadataRecord>,
    bytes_left: usize,
}

/// Maximum size of one command's records, the same as Kafka's limit for a batch of its metadata
/// log. Creating 10,000 topics with one partition each takes half of this size.
const ENTRY_BYTES_MAX: usize = 8 << 20;
/// Error message for a request that exceeds [`ENTRY_BYTES_MAX`].
const TOO_LARGE: &str = "the request changes too much metadata at once: use several requests";

impl Batch {
    fn new() -> Self {
        Self { records: Vec::new(), bytes_left: ENTRY_BYTES_MAX }
    }

    /// Adds all of the records, or adds none and returns `false` if they do not fit.
    fn add(&mut self, records: Vec<MetadataRecord>) -> bool {
        let bytes = records.iter().map(MetadataRecord::bytes_max).sum();
        let Some(left) = self.bytes_left.checked_sub(bytes) else { return false };
        self.bytes_left = left;
        self.records.extend(records);
        true
    }
}

pub fn decide(image: &Image, policy: &Policy<'_>, prng: &mut Prng, command: &Command) -> Decision {
    let mut decision = dispatch(image, policy, prng, command);
    bucket_verdicts::prepend(image, policy.settings, &mut decision.records);
    decision
}

fn dispatch(image: &Image, policy: &Policy<'_>, prng: &mut Prng, command: &Command) -> Decision {
    match command {
        Command::CreateTopics { topics, validate_only, allowance } => {
            create_topics::decide(image, policy, prng, topics, *validate_only, *allowance)
        }
        Command::DeleteTopics { topics, allowance } => {
            delete_topics::decide(image, policy, topics, *allowance)
        }
        Command::CreatePartitions { topics, validate_only, allowance } => {
            let topics = (create_partitions::GrowthOrigin::Client, &topics[..]);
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
        Command::Security(command) => {
            security::decide(image, &policy.settings.security.tokens, prng, command)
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
        Command::SwapBucketSetting(swap) => {
            let records = swap.decide(image, policy.broker);
            Decision { records, answer: Answer::Swapped }
        }
        Command::ChangeMirrors { sender, changes } => {
            mirroring::decide(image, policy, prng, (*sender, changes))
        }
        Command::StartBroker { broker, unclean } => start::decide(image, broker, *unclean),
        Command::StartController => replica_defaults::note_origin(image),
        Command::SetOffline { log_directory } => {
            let records = offline(image, policy.broker, *log_directory);
            Decision { records, answer: Answer::Offline }
        }
    }
}

/// Returns the record that marks a log directory offline, or no record if the directory is already
/// offline or does not belong to the broker.
fn offline(image: &Image, broker: NodeId, log_directory: Uuid) -> Vec<MetadataRecord> {
    let Some(mut broker) = image.brokers.get(&broker).cloned() else { return Vec::new() };
    let mut directories = broker.log_directories.iter_mut();
    let found = directories.find(|it| it.id == log_directory && it.is_online);
    let Some(directory) = found else { return Vec::new() };
    directory.is_online = false;
    vec![MetadataRecord::Broker(broker)]
}
