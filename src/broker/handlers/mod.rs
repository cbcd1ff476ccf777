//! One file per API: what a request means, which partitions or who else has to be asked, and what
//! the response is. Only here do domain errors become Kafka codes.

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

use core::net::SocketAddr;
use std::sync::Arc;

use crate::protocol::{ApiKey, RequestHeader};
use crate::types::{ClientFault, ConnectionId};

pub use self::access::{Access, PendingWrites, Subject};
pub use self::api_versions::Software;
pub use self::context::{ClusterView, Context, Frame, Handled, Identity, Mutations, Responder};
pub use self::coordinator_topics::CoordinatorKind;
pub use self::operation::{Kind, Operation, Operations, Settled};
pub use self::shared_responses::{LARGE_RESPONSE_BYTES, SharedResponses};
pub use self::table::{access, is_of_data_path, supported_versions};
pub use self::telemetry::{PushedMetrics, Subscriptions};

/// Only records are large. A request of anything else that is longer would be about more topics,
/// partitions or settings than a core can look at without keeping others waiting; Kafka has the one
/// limit for all, `socket.request.max.bytes`.
const BODY_BYTES_MAX: usize = 8 << 20;

/// What a request's header says.
#[derive(Clone, Copy, Debug)]
pub struct Asked<'a> {
    pub api: ApiKey,
    /// The version of request and response.
    pub version: i16,
    /// Given back with the response.
    pub correlation_id: i32,
    /// What the client calls itself.
    pub client_id: Option<&'a str>,
}

impl<'a> Asked<'a> {
    /// The header of a frame, and the request behind it.
    ///
    /// # Errors
    /// Why the client is to be disconnected.
    pub fn split(frame: &'a [u8]) -> Result<(Self, &'a [u8]), (ClientFault, &'static str)> {
        let Ok((header, body)) = RequestHeader::split_frame(frame) else {
            return Err((ClientFault::Malformed, "a request without a header"));
        };
        let api = header.api().ok_or((ClientFault::Unsupported, "a request of an unknown API"))?;
        if api != ApiKey::Produce && body.len() > BODY_BYTES_MAX {
            return Err((ClientFault::TooLarge, "a request other than Produce above 8 MiB"));
        }
        let (version, correlation_id) = (header.request_api_version, header.correlation_id);
        Ok((Self { api, version, correlation_id, client_id: header.client_id }, body))
    }
}

/// Where a request comes from.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    pub connection: ConnectionId,
    /// The client's address.
    pub peer: SocketAddr,
    /// The name of the listener that the client connected to.
    pub listener: &'a Arc<str>,
    /// What the client runs, as far as it has said so.
    pub software: Option<&'a Software>,
}

/// Handles a request of a client.
pub fn handle(
    ctx: &mut Context<'_>,
    asked: &Asked<'_>,
    body: &[u8],
    origin: Origin<'_>,
) -> Handled {
    let Asked { api, version, correlation_id, client_id } = *asked;
    let Origin { connection, peer, listener, software } = origin;
    let frame =
        Frame { correlation_id, version, client_id, connection, peer, listener, software, body };
    match table::handler(api, version) {
        Ok(handler) => handler(ctx, &frame),
        Err(true) if api == ApiKey::ApiVersions => api_versions::unsupported(ctx, &frame),
        Err(_) => Handled::Refuse(ClientFault::Unsupported, "the API is not supported"),
    }
}
