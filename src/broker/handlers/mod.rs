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

use crate::partitions::Answer;
use crate::protocol::{ApiKey, ErrorCode, RequestHeader};
use crate::record::Invalid;
use crate::types::{ClientFault, ConnectionId, Instant};

pub use self::access::{Access, PendingWrites, Subject};
pub use self::api_versions::Software;
pub use self::context::{ClusterView, Context, Frame, Handled, Identity, Mutations, Responder};
pub use self::coordinator_topics::CoordinatorKind;
pub use self::operation::{Kind, Operation, Operations};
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

/// How a waiting request goes on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Settled {
    Waiting,
    Responded,
    /// It is done, and there is no response.
    Silent,
    /// It has failed with this error and gets no response: disconnect the client.
    Unacknowledged(ErrorCode),
}

impl Operation {
    /// When the operation has to look again by itself.
    pub fn due(kind: &Kind) -> Option<Instant> {
        match kind {
            Kind::Fetch(fetch) => fetch.deadline(),
            Kind::FollowerFetch(fetch) => Some(fetch.deadline()),
            Kind::Produce(produce) => produce.deadline(),
            Kind::DeleteRecords(delete) => delete.deadline(),
            Kind::InitProducerId(init) => init.deadline,
            _ => None,
        }
    }

    /// Takes a partition's answer.
    pub fn answered(&mut self, ctx: &mut Context<'_>, item: u32, answer: Answer) -> Settled {
        let correlation_id = self.correlation_id;
        if let Answer::Appended(Ok(appended)) = &answer {
            let stamps = &mut self.stamps;
            stamps.appended = stamps.appended.max(appended.at.0);
            stamps.durable = stamps.durable.max(appended.at.1);
            stamps.checkpoint_until = stamps.checkpoint_until.max(appended.checkpoint_until);
        }
        let done = match &mut self.kind {
            Kind::Produce(produce) => produce.answered(item, answer, self.version),
            Kind::Fetch(fetch) => fetch.answered(ctx, item, answer) == fetch::Progress::Done,
            Kind::FollowerFetch(fetch) => fetch.answered(ctx, item, answer),
            Kind::ListOffsets(list) => list.answered(item, answer),
            Kind::OffsetForLeaderEpoch(epochs) => epochs.answered(item, answer),
            Kind::Coordinator(call) => call.answered(item, answer),
            Kind::DeleteRecords(delete) => delete.answered(ctx, item, answer),
            Kind::DescribeLogDirs(directories) => directories.answered(item, answer),
            Kind::DescribeProducers(producers) => producers.answered(item, answer),
            other => unreachable!("{other:?} asks no partition"),
        };
        if !done {
            return Settled::Waiting;
        }
        match &mut self.kind {
            Kind::Produce(produce) => {
                return settle_produce(produce, ctx, correlation_id, self.version);
            }
            Kind::Fetch(fetch) => fetch.respond(ctx, correlation_id),
            Kind::FollowerFetch(fetch) => fetch.respond(ctx, correlation_id, self.version),
            Kind::ListOffsets(list) => list.respond(ctx.responder, correlation_id),
            Kind::OffsetForLeaderEpoch(epochs) => epochs.respond(ctx.responder, correlation_id),
            Kind::Coordinator(call) => {
                if let Some(next) = call.respond(ctx) {
                    self.kind = next;
                    return Settled::Waiting;
                }
            }
            Kind::DeleteRecords(delete) => delete.respond(ctx.responder, correlation_id),
            Kind::DescribeLogDirs(directories) => directories.respond(ctx, correlation_id),
            Kind::DescribeProducers(producers) => {
                producers.respond(ctx.responder, correlation_id);
            }
            other => unreachable!("{other:?} asks no partition"),
        }
        Settled::Responded
    }

    /// Takes the controller's answer. Metadata then responds in [`Operation::look_again`].
    pub fn commanded(
        &mut self,
        ctx: &mut Context<'_>,
        answer: crate::controller::Answer,
    ) -> Settled {
        let correlation_id = self.correlation_id;
        match &mut self.kind {
            Kind::Metadata(metadata) => {
                metadata.commanded(ctx, answer);
                return Settled::Waiting;
            }
            Kind::CreateTopics(create) => create.commanded(ctx, answer, correlation_id),
            Kind::DeleteTopics(delete) => delete.commanded(ctx, answer, correlation_id),
            Kind::CreatePartitions(create) => create.commanded(ctx, answer, correlation_id),
            Kind::AlterConfigs(alter) => alter.commanded(ctx, answer, correlation_id),
            Kind::AlterClientQuotas(alter) => alter.commanded(ctx, answer, correlation_id),
            Kind::AlterReplicaLogDirs(alter) => alter.commanded(ctx, answer, correlation_id),
            Kind::UpdateFeatures(update) => update.commanded(ctx, answer, correlation_id),
            Kind::InitProducerId(init) => init.commanded(ctx, answer, correlation_id),
            Kind::FindCoordinator(find) => find.commanded(ctx, answer, correlation_id),
            Kind::AddOffsetsToTxn(add) => {
                if let Some(next) = add.commanded(ctx, answer) {
                    self.kind = next;
                    return Settled::Waiting;
                }
            }
            Kind::StreamsGroupHeartbeat(beat) => beat.commanded(ctx, answer),
            other => unreachable!("{other:?} asks no controller"),
        }
        Settled::Responded
    }

    /// A partition that the operation watches has more to show, or its time has come.
    pub fn look_again(&mut self, ctx: &mut Context<'_>) -> Settled {
        match &mut self.kind {
            Kind::Fetch(fetch) => match fetch.look_again(ctx) {
                fetch::Progress::Done => fetch.respond(ctx, self.correlation_id),
                fetch::Progress::Waiting => return Settled::Waiting,
            },
            Kind::FollowerFetch(fetch) => match fetch.look_again(ctx) {
                true => fetch.respond(ctx, self.correlation_id, self.version),
                false => return Settled::Waiting,
            },
            Kind::Produce(produce) => {
                produce.time_out();
                produce.respond(ctx, self.correlation_id, self.version);
            }
            Kind::DeleteRecords(delete) => delete.respond(ctx.responder, self.correlation_id),
            Kind::InitProducerId(init) => init.time_out(ctx, self.correlation_id),
            Kind::Metadata(metadata) => metadata.query.respond(ctx, self.correlation_id),
            _ => return Settled::Waiting,
        }
        Settled::Responded
    }

    /// A job has found a batch invalid.
    pub fn refused(&mut self, ctx: &mut Context<'_>, item: u32, invalid: Invalid) -> Settled {
        self.stamps.prepared = ctx.now.instant;
        let Kind::Produce(produce) = &mut self.kind else {
            unreachable!("only a produce has batches prepared")
        };
        if !produce.refused(item, invalid) {
            return Settled::Waiting;
        }
        settle_produce(produce, ctx, self.correlation_id, self.version)
    }

    /// Nobody waits for the response any more.
    pub fn abandon(&mut self, ctx: &mut Context<'_>) {
        match &mut self.kind {
            Kind::Fetch(fetch) => fetch.unwatch(ctx),
            Kind::FollowerFetch(fetch) => fetch.abandon(ctx),
            _ => {}
        }
    }
}

fn settle_produce(
    produce: &produce::Produce,
    ctx: &mut Context<'_>,
    correlation_id: i32,
    version: i16,
) -> Settled {
    if !produce.is_silent() {
        produce.respond(ctx, correlation_id, version);
        return Settled::Responded;
    }
    produce.first_error().map_or(Settled::Silent, Settled::Unacknowledged)
}
