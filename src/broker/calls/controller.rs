//! Requests that a broker sends to the active controller on behalf of its clients. The functions
//! that decode the responses return `None` if the call must be retried.

use core::net::IpAddr;
use core::time::Duration;
use std::collections::BTreeMap;

use crate::config::BrokerSettings;
use crate::controller::{Answer, CreateTopicError, CreatedTopic, NewTopic, PRODUCER_IDS_PER_BLOCK};
use crate::metadata::Image;
use crate::partitions::is_internal;
use crate::protocol::messages::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use crate::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use crate::protocol::messages::envelope::{
    DefaultPrincipalData, EnvelopeRequest, EnvelopeResponse,
};
use crate::protocol::{Array, Call, CallResponse, ErrorCode, Message as _, Writer};
use crate::types::{CollectTree as _, NodeId, ProducerId};

pub(crate) const NO_CONTROLLER: &str =
    "the cluster has no active controller: a majority of the voters has to be running";

const CONTROLLER_IS_LATE: &str = "the controller has not answered yet: if this lasts, check that a majority of the voters is running";

/// Timeout for a controller call that a client's request waits for. It is short because responses
/// leave a connection in order: while one request waits, all later responses wait too.
pub(crate) const BRIEF_PATIENCE: Duration = Duration::from_millis(500);

/// Builds an Envelope call that forwards a client's request, including its header, to the
/// controller.
pub(crate) fn envelope(request_data: &[u8], client: IpAddr) -> Call {
    let mut principal = Writer::default();
    principal.encoded(&0_i16.to_be_bytes());
    let anonymous =
        DefaultPrincipalData { r#type: "User", name: "ANONYMOUS", token_authenticated: false };
    anonymous.encode(0, &mut principal).expect("the names are short");
    let client_host_address: &[u8] = match client {
        IpAddr::V4(address) => &address.octets(),
        IpAddr::V6(address) => &address.octets(),
    };
    let request_principal = Some(principal.bytes());
    Call::new(0..=0, &EnvelopeRequest { request_data, request_principal, client_host_address })
}

/// Extracts the response frame for the client.
///
/// # Errors
///
/// Fails if the controller rejected the envelope itself.
pub(crate) fn open_envelope(response: CallResponse<'_>) -> Result<Vec<u8>, ErrorCode> {
    let response: EnvelopeResponse<'_> =
        response.decode().map_err(|_| ErrorCode::CorruptMessage)?;
    match (response.error_code, response.response_data) {
        (0, Some(data)) => Ok([&(data.len() as u32).to_be_bytes(), data].concat()),
        (code, _) => Err(ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)),
    }
}

/// Builds a CreateTopics call. Defaults set explicitly on this broker override the controller's.
pub(crate) fn create_topics(topics: &[NewTopic], settings: &BrokerSettings) -> Call {
    let configs: Vec<Vec<_>> = topics
        .iter()
        .map(|topic| {
            topic
                .settings
                .iter()
                .map(|(name, value)| CreatableTopicConfig { name, value: value.as_deref() })
                .collect()
        })
        .collect();
    let defaults = settings.topic_creation;
    let topics: Vec<_> = topics
        .iter()
        .zip(&configs)
        .map(|(topic, configs)| CreatableTopic {
            name: &topic.name,
            num_partitions: match topic.partitions {
                -1 if settings.is_set("num.partitions") => defaults.partitions,
                partitions => partitions,
            },
            replication_factor: match topic.replication_factor {
                -1 if settings.is_set("default.replication.factor")
                    && !is_internal(&topic.name) =>
                {
                    defaults.replication_factor
                }
                factor => factor,
            },
            configs: Array::new(configs),
            ..Default::default()
        })
        .collect();
    Call::new(7..=7, &CreateTopicsRequest { topics: Array::new(&topics), ..Default::default() })
}

pub(crate) fn created(topics: &[NewTopic], response: CallResponse<'_>) -> Option<Answer> {
    let response: CreateTopicsResponse<'_> = response.decode().ok()?;
    let results: BTreeMap<_, _> = response.topics.iter().map(|it| (it.name, it)).collect_tree();
    let result = |NewTopic { name, .. }: &NewTopic| {
        let result = results.get(name.as_str())?;
        Some(match ErrorCode::from_code(result.error_code) {
            Some(ErrorCode::None) => Ok(CreatedTopic {
                id: result.topic_id,
                name: name.clone(),
                partitions: result.num_partitions,
                replication_factor: result.replication_factor,
                settings: BTreeMap::new(),
            }),
            Some(ErrorCode::NotController) => return None,
            Some(ErrorCode::TopicAlreadyExists) => Err(CreateTopicError::Exists(name.clone())),
            _ => Err(CreateTopicError::Remote {
                code: result.error_code,
                message: result.error_message.unwrap_or_default().to_owned(),
            }),
        })
    };
    topics.iter().map(result).collect::<Option<_>>().map(Answer::Created)
}

/// Returns the result of a topic creation that no controller responded to in time: an error for
/// each topic.
pub(crate) fn not_created(topics: &[NewTopic], has_controller: bool) -> Answer {
    let error = CreateTopicError::Remote {
        code: ErrorCode::NotController.code(),
        message: if has_controller { CONTROLLER_IS_LATE } else { NO_CONTROLLER }.to_owned(),
    };
    Answer::Created(vec![Err(error); topics.len()])
}

pub(crate) fn allocate_producer_ids(image: &Image, node: NodeId) -> Call {
    let broker_epoch = image.brokers.get(&node).map_or(-1, |own| own.epoch.get());
    Call::new(0..=0, &AllocateProducerIdsRequest { broker_id: node.get(), broker_epoch })
}

pub(crate) fn first_producer_id(response: CallResponse<'_>) -> Option<ProducerId> {
    let block: AllocateProducerIdsResponse = response.decode().ok()?;
    let is_whole = block.error_code == 0
        && i64::from(block.producer_id_len) >= PRODUCER_IDS_PER_BLOCK
        && (0..i64::MAX - PRODUCER_IDS_PER_BLOCK).contains(&block.producer_id_start);
    is_whole.then_some(ProducerId::new(block.producer_id_start))
}
