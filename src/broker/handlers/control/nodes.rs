//! BrokerRegistration, BrokerHeartbeat, ControllerRegistration and AllocateProducerIds.

use super::InOffice;
use crate::config::Endpoint;
use crate::controller::{BrokerBeat, ControlError, PRODUCER_IDS_PER_BLOCK};
use crate::metadata::{Broker, ControllerNode, DirectoryState};
use crate::protocol::messages::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use crate::protocol::messages::broker_heartbeat::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse,
};
use crate::protocol::messages::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use crate::protocol::messages::controller_registration::{
    ControllerRegistrationRequest, ControllerRegistrationResponse,
};
use crate::request::context::{Context, Frame, Handled};
use crate::request::control_error::{code_and_message, error_code};
use crate::types::{
    BrokerEpoch, CollectTree as _, NodeId, Offset, PartitionIndex, ProducerId, TopicPartition,
};

fn endpoint(name: &str, host: &str, port: u16) -> Endpoint {
    Endpoint { name: name.to_owned(), host: host.to_owned(), port }
}

pub(crate) fn register_broker(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    let request = decode!(frame, BrokerRegistrationRequest, "a BrokerRegistration");
    let features = request.features.iter();
    let features = features
        .map(|it| (it.name.to_owned(), (it.min_supported_version, it.max_supported_version)));
    let given_up = request.millstream_given_up.iter().next();
    let previous_epoch =
        given_up.map_or(request.previous_broker_epoch, |it| it.previous_broker_epoch);
    let given_up = given_up.iter().flat_map(|it| it.partitions).map(|it| TopicPartition {
        topic: it.topic_id,
        partition: PartitionIndex::new(it.partition_index),
    });
    let given_up = Vec::from_iter(given_up);
    let broker = Broker {
        id: NodeId::new(request.broker_id),
        incarnation: request.incarnation_id,
        epoch: BrokerEpoch::new(previous_epoch),
        endpoints: request.listeners.iter().map(|it| endpoint(it.name, it.host, it.port)).collect(),
        rack: request.rack.map(str::to_owned),
        log_directories: request.log_dirs.iter().map(DirectoryState::online).collect(),
        features: features.collect_tree(),
        security_protocols: request.listeners.iter().map(|it| it.security_protocol).collect(),
        ..Broker::default()
    };
    let result = controller.and_then(|controller| {
        if request.is_migrating_zk_broker {
            return Err(ControlError::UnknownBroker);
        }
        controller.register_broker(ctx.now, frame.connection, request.cluster_id, broker, &given_up)
    });
    ctx.respond(&BrokerRegistrationResponse {
        error_code: error_code(&result),
        broker_epoch: result.map_or(-1, BrokerEpoch::get),
        ..Default::default()
    })
}

pub(crate) fn heartbeat(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    let request = decode!(frame, BrokerHeartbeatRequest, "a BrokerHeartbeat");
    let beat = BrokerBeat {
        broker: NodeId::new(request.broker_id),
        epoch: BrokerEpoch::new(request.broker_epoch),
        last_applied: Offset::new(request.current_metadata_offset),
        wants_fence: request.want_fence,
        wants_shutdown: request.want_shut_down,
        offline_directories: Vec::from_iter(request.offline_log_dirs),
        cordoned_directories: request.cordoned_log_dirs.map(Vec::from_iter),
    };
    let result = controller
        .and_then(|it| it.heartbeat(ctx.now, &ctx.view.settings, frame.connection, &beat));
    let response = match result {
        Ok(standing) => BrokerHeartbeatResponse {
            is_caught_up: standing.is_caught_up,
            is_fenced: standing.is_fenced,
            should_shut_down: standing.may_shut_down,
            ..Default::default()
        },
        Err(_) => BrokerHeartbeatResponse { error_code: error_code(&result), ..Default::default() },
    };
    ctx.respond(&response)
}

pub(crate) fn register_controller(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    let request = decode!(frame, ControllerRegistrationRequest, "a ControllerRegistration");
    let features = request.features.iter();
    let features = features
        .map(|it| (it.name.to_owned(), (it.min_supported_version, it.max_supported_version)));
    let node = ControllerNode {
        id: NodeId::new(request.controller_id),
        incarnation: request.incarnation_id,
        endpoints: request.listeners.iter().map(|it| endpoint(it.name, it.host, it.port)).collect(),
        security_protocols: request.listeners.iter().map(|it| it.security_protocol).collect(),
        features: features.collect_tree(),
    };
    let (error_code, message) =
        code_and_message(&controller.and_then(|it| it.register_controller(&node)));
    let error_message = message.as_deref();
    ctx.respond(&ControllerRegistrationResponse { error_code, error_message, ..Default::default() })
}

pub(crate) fn allocate_producer_ids(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    controller: InOffice<'_>,
) -> Handled {
    let request = decode!(frame, AllocateProducerIdsRequest, "an AllocateProducerIds");
    let (broker, epoch) = (NodeId::new(request.broker_id), BrokerEpoch::new(request.broker_epoch));
    let result = controller.and_then(|it| it.allocate_producer_ids(broker, epoch));
    ctx.respond(&AllocateProducerIdsResponse {
        error_code: error_code(&result),
        producer_id_len: if result.is_ok() { PRODUCER_IDS_PER_BLOCK as i32 } else { 0 },
        producer_id_start: result.map_or(0, ProducerId::get),
        ..Default::default()
    })
}
