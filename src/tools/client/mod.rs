//! A client for any Kafka broker, over blocking sockets: what the command line speaks.
//!
//! [`Cluster`] knows the brokers and leaders, [`Producer`] and [`Fetcher`] work on one topic, and
//! [`admin`] and its neighbours ask for changes. None of them shares code with the broker except the codec.

pub mod admin;
mod cluster;
pub mod configs;
mod connection;
mod consumer_groups;
mod coordinator;
mod failure;
mod fetcher;
pub mod groups;
pub mod load;
pub mod log_directories;
mod member;
pub mod nodes;
mod notice;
mod offsets;
mod partitioner;
mod patience;
pub mod placement;
mod producer;
pub mod quorum;
pub mod quotas;
pub mod reassignments;
mod streams_groups;
pub mod transactions;
mod transactor;
mod waiting;

pub use self::cluster::{Cluster, PartitionInfo, TopicInfo, shared_addresses};
pub use self::connection::{Answer, Connection};
pub use self::failure::ClientError;
pub use self::fetcher::{Fetcher, Flow, Progress, Span, timestamps};
pub use self::member::Member;
pub use self::offsets::{OffsetAt, offsets};
pub use self::partitioner::Partitioner;
pub use self::patience::Patience;
pub use self::producer::{Acks, OutgoingRecord, Producer, ProducerOptions, Sent};
pub use self::transactor::TransactionOptions;
