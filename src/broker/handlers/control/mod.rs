//! The controller listener: requests of other nodes, forwarded requests of clients, and tools that
//! were started with `--bootstrap-controller`. The host serves Envelope and the quorum's APIs.

mod error;
mod nodes;
mod not_controller;
mod partitions;

use core::ops::RangeInclusive;

pub(super) use self::error::{code_and_message, error_code};
use super::context::{Context, Frame, Handled};
use super::operation::Kind;
use super::pending::Step;
use super::{
    Asked, Origin, alter_partition_reassignments, api_versions, describe_configs, elect_leaders,
    list_partition_reassignments, table, unregister_broker,
};
use crate::consensus::Quorum;
use crate::controller::{ActiveController, ControlError};
use crate::protocol::ApiKey;
use crate::types::ClientFault;

/// The controller, or [`ControlError::NotController`].
type InOffice<'a> = Result<&'a mut ActiveController, ControlError>;

/// Sent by nodes only, and served in all versions.
const NODE_APIS: [ApiKey; 7] = [
    ApiKey::AlterPartition,
    ApiKey::Envelope,
    ApiKey::BrokerRegistration,
    ApiKey::BrokerHeartbeat,
    ApiKey::AllocateProducerIds,
    ApiKey::ControllerRegistration,
    ApiKey::AssignReplicasToDirs,
];

/// Requests of clients that only the active controller can answer.
const ADMIN_APIS: [ApiKey; 11] = [
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::AlterConfigs,
    ApiKey::CreatePartitions,
    ApiKey::ElectLeaders,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::AlterPartitionReassignments,
    ApiKey::ListPartitionReassignments,
    ApiKey::AlterClientQuotas,
    ApiKey::UpdateFeatures,
    ApiKey::UnregisterBroker,
];

/// Requests of clients that every node answers itself.
const LOCAL_APIS: [ApiKey; 8] = [
    ApiKey::ApiVersions,
    ApiKey::DescribeAcls,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::DescribeConfigs,
    ApiKey::CreateDelegationToken,
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
];

/// Whether a broker of a cluster sends a client's request on to the active controller.
pub fn is_forwarded(api: ApiKey) -> bool {
    ADMIN_APIS.contains(&api)
        || matches!(api, ApiKey::DescribeQuorum | ApiKey::AddRaftVoter | ApiKey::RemoveRaftVoter)
}

/// Standby controllers list the same: a Kafka broker that misses an API gives up for good.
fn served() -> impl Iterator<Item = (ApiKey, RangeInclusive<i16>)> {
    let of_clients =
        table::served().filter(|(api, _)| ADMIN_APIS.contains(api) || LOCAL_APIS.contains(api));
    let of_nodes = NODE_APIS.into_iter().map(|api| (api, api.versions()));
    of_nodes
        .chain(of_clients.map(|(api, it)| (api, it.clone())))
        .chain(Quorum::APIS.iter().cloned())
}

/// Handles a request at once. `ctx.image` is the controller's head, or without a controller the
/// committed cluster image. The response must be held until the controller's records are committed.
pub fn serve(
    ctx: &mut Context<'_>,
    controller: Option<&mut ActiveController>,
    asked: &Asked<'_>,
    body: &[u8],
    origin: Origin<'_>,
) -> Handled {
    const UNSUPPORTED: Handled = Handled::Refuse(
        ClientFault::Unsupported,
        "a controller listener does not serve this API or version: clients connect to brokers",
    );
    let Asked { api, version, correlation_id, client_id } = *asked;
    let Origin { connection, peer, listener, software } = origin;
    let frame =
        &Frame { correlation_id, version, client_id, connection, peer, listener, software, body };
    if api == ApiKey::ApiVersions {
        return api_versions::list(ctx, frame, served());
    }
    if !served().any(|(served, versions)| served == api && versions.contains(&version)) {
        return UNSUPPORTED;
    }
    match (api, controller.ok_or(ControlError::NotController)) {
        (ApiKey::BrokerRegistration, it) => nodes::register_broker(ctx, frame, it),
        (ApiKey::BrokerHeartbeat, it) => nodes::heartbeat(ctx, frame, it),
        (ApiKey::ControllerRegistration, it) => nodes::register_controller(ctx, frame, it),
        (ApiKey::AllocateProducerIds, it) => nodes::allocate_producer_ids(ctx, frame, it),
        (ApiKey::AlterPartition, it) => partitions::alter(ctx, frame, it),
        (ApiKey::AssignReplicasToDirs, it) => partitions::assign_directories(ctx, frame, it),
        (ApiKey::UnregisterBroker, it) => {
            unregister_broker::serve(ctx, frame, |id| it?.unregister_broker(id))
        }
        (ApiKey::DescribeConfigs, _) => describe_configs::handle_on_controller(ctx, frame),
        _ if LOCAL_APIS.contains(&api) => as_on_a_broker(ctx, frame, api),
        _ if !ADMIN_APIS.contains(&api) => UNSUPPORTED,
        (_, Err(_)) => not_controller::respond(ctx, frame, api)
            .unwrap_or(Handled::Close("a request to the controller that cannot be decoded")),
        (ApiKey::ElectLeaders, Ok(it)) => {
            elect_leaders::serve(ctx, frame, |id, kind| it.elect(id, kind))
        }
        (ApiKey::AlterPartitionReassignments, Ok(it)) => {
            alter_partition_reassignments::serve(ctx, frame, |id, to, may| it.reassign(id, to, may))
        }
        (ApiKey::ListPartitionReassignments, Ok(_)) => {
            list_partition_reassignments::handle(ctx, frame)
        }
        (_, Ok(it)) => command(ctx, frame, api, it),
    }
}

fn as_on_a_broker(ctx: &mut Context<'_>, frame: &Frame<'_>, api: ApiKey) -> Handled {
    table::handler(api, frame.version).expect("the versions are the table's")(ctx, frame)
}

/// Lets the standalone broker's handler make the command and the response.
fn command(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    api: ApiKey,
    controller: &mut ActiveController,
) -> Handled {
    let mut pending = match as_on_a_broker(ctx, frame, api) {
        Handled::Pending(Kind::Other(pending)) => pending,
        other => return other,
    };
    let (_, command) = ctx.outbound.commands.pop().expect("the handler waits for its command");
    let answer = controller.command(ctx.settings, &command);
    match pending.commanded(ctx, answer, frame.correlation_id) {
        Step::Responded => Handled::Responded,
        _ => unreachable!("{pending:?} needs more than the controller"),
    }
}
