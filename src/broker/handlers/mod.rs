//! The request handlers, one file per API. Each decodes its request, asks partitions, coordinators
//! or the controller, and writes the response. Only this module maps internal errors to Kafka error
//! codes.

mod access;
mod acls;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod api_versions;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod context;
pub mod control;
mod coordinator_call;
mod coordinator_topics;
mod create_partitions;
mod create_topics;
mod delegation_tokens;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
mod error;
mod fetch;
mod find_coordinator;
mod follower_fetch;
mod gate;
mod heartbeat;
mod init_producer_id;
mod join_group;
mod leader_hints;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod operation;
mod pending;
mod permission;
mod produce;
mod raft_voters;
mod replicas;
mod shared_responses;
mod streams_group_describe;
mod streams_group_heartbeat;
mod sync_group;
mod table;
mod telemetry;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod write_txn_markers;

pub use self::access::{Access, PendingWrites, Subject};
pub use self::context::Software;
pub use self::context::{ClusterView, Context, Frame, Handled, Identity, Mutations, Responder};
pub use self::coordinator_topics::CoordinatorKind;
pub use self::gate::{Asked, Gate, Party, Refusal, Session};
pub use self::operation::{Kind, Operation, Operations, Settled};
pub use self::permission::{AclOperation, AclResource, Permission};
pub use self::shared_responses::{LARGE_RESPONSE_BYTES, SharedResponses};
pub use self::table::{
    Handler, ListenerKind, Route, access, is_forwarded, is_of_data_path, permission, served,
    supported_versions,
};
pub use self::telemetry::{PushedMetrics, Subscriptions};
