//! The Kafka client behind the commands. It uses blocking sockets and works with any Kafka broker.
//!
//! [`Cluster`] tracks brokers and leaders, [`Producer`] and [`Fetcher`] write and read records, and
//! [`admin`] and its sibling modules send administrative requests. The client shares only the codec
//! with the broker.

pub mod acls;
pub mod admin;
pub mod capture;
mod cluster;
pub mod configs;
mod connection;
mod coordinator;
mod denial;
mod failure;
pub mod features;
mod fetcher;
mod group_description;
pub mod groups;
pub mod host;
pub mod load;
pub mod log_directories;
mod login;
mod member;
mod mismatch;
pub mod nodes;
mod notice;
mod offsets;
mod partitioner;
mod patience;
pub mod placement;
mod producer;
pub mod queries;
pub mod quorum;
pub mod quotas;
mod read_history;
pub mod reassignments;
mod relay;
mod share_consumer;
pub mod share_groups;
mod timestamps;
mod tls;
pub mod transactions;
mod transactor;
pub mod users;
pub mod visibility;
mod waiting;

pub use self::cluster::{
    Cluster, IndexedPartition, OWN_ADDRESS, PartitionInfo, TOPICS_PER_REQUEST, TopicInfo,
    shared_addresses,
};
pub use self::connection::{Answer, Connection};
pub use self::failure::ClientError;
pub use self::fetcher::{FetchLimits, Fetcher, Flow, Progress, Span, header_at, old_format};
pub use self::member::Member;
pub use self::mismatch::speaks_tls;
pub use self::notice::silence_notices;
pub use self::offsets::{OffsetAt, offsets, offsets_of_topics};
pub use self::partitioner::Partitioner;
pub use self::patience::Patience;
pub use self::producer::{Acks, OutgoingRecord, Producer, ProducerOptions, Sent};
pub use self::share_consumer::{SHARE_RECORDS, ShareConsumer, ShareDelivery, SharePoll};
pub use self::timestamps::timestamps;
pub use self::tls::{TlsSession, host_of, tls_failure};
pub use self::transactor::TransactionOptions;
pub use crate::load::grouped;
