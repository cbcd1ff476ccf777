//! Requests that a broker sends to the active controller on behalf of its clients. The functions
//! that decode the responses return `None` if the call must be retried.

use core::net::IpAddr;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::calls::arrays::{lists_of, nest};
use crate::config::BrokerSettings;
use crate::connection::LENGTH_BYTES;
use crate::controller::{Answer, CreateTopicError, CreatedTopic, NewTopic, PRODUCER_IDS_PER_BLOCK};
use crate::metadata::Image;
use crate::partitions::is_internal;
use crate::protocol::messages::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use crate::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use crate::protocol::messages::describe_quorum::DescribeQuorumResponse;
use crate::protocol::messages::envelope::{
    DefaultPrincipalData, EnvelopeRequest, EnvelopeResponse,
};
use crate::protocol::{
    ApiKey, Array, Call, CallResponse, ErrorCode, Message as _, ResponseHeader, Writer,
    write_request,
};
use crate::trace::Event;
use crate::types::{CollectTree as _, NodeId, Principal, ProducerId, Requester};

pub(crate) const NO_CONTROLLER: &str =
    "the cluster has no active controller: a majority of the voters has to be running";

/// The client's error if the controller refuses the Envelope. As in Kafka, the client does not get
/// the Envelope's own code, which would blame the client for a fault of the cluster's settings.
pub(crate) const ENVELOPE_REFUSED: (ErrorCode, &str) = (
    ErrorCode::UnknownServerError,
    "the controller refuses requests that this broker forwards: the broker's log has the reason",
);

const CONTROLLER_IS_LATE: &str = "the controller has not answered yet: if this lasts, check that a majority of the voters is running";

/// Timeout for a controller call that a client's request waits for. It is short because responses
/// leave a connection in order: while one request waits, all later responses wait too.
pub(crate) const BRIEF_PATIENCE: Duration = Duration::from_millis(500);

/// The version of `DefaultPrincipalData`, which precedes the principal in an Envelope.
const PRINCIPAL_VERSION: i16 = 0;
const CREATE_TOPICS_VERSION: i16 = 7;

/// The client whose request causes the automatic creation of topics.
#[derive(Debug)]
pub(crate) struct CreatingClient {
    pub(crate) requester: Requester,
    pub(crate) client_id: Arc<str>,
}

/// Builds an Envelope call that forwards a client's request, including its header, to the
/// controller.
pub(crate) fn envelope(request_data: &[u8], client: &Requester) -> Call {
    let data = DefaultPrincipalData {
        r#type: client.principal.kind(),
        name: client.principal.name(),
        token_authenticated: client.principal.is_from_token(),
    };
    let mut principal = Writer::default();
    principal.encoded(&PRINCIPAL_VERSION.to_be_bytes());
    // The controller refuses an Envelope without a principal, as it must if the name is too long.
    let is_encoded = data.encode(PRINCIPAL_VERSION, &mut principal).is_ok();
    let request_principal = is_encoded.then(|| principal.bytes());
    let client_host_address: &[u8] = match client.host {
        IpAddr::V4(address) => &address.octets(),
        IpAddr::V6(address) => &address.octets(),
    };
    Call::new(0..=0, &EnvelopeRequest { request_data, request_principal, client_host_address })
}

/// Reads the principal and the address of the client whose request an Envelope carries.
///
/// # Errors
///
/// Returns the error code for the Envelope's response.
pub(crate) fn forwarded_client(envelope: &EnvelopeRequest<'_>) -> Result<Requester, ErrorCode> {
    let data = (envelope.request_principal)
        .and_then(|bytes| bytes.strip_prefix(&PRINCIPAL_VERSION.to_be_bytes()))
        .and_then(|bytes| DefaultPrincipalData::decode(bytes, PRINCIPAL_VERSION).ok())
        .ok_or(ErrorCode::PrincipalDeserializationFailure)?;
    let address = envelope.client_host_address;
    let host = (<[u8; 4]>::try_from(address).map(IpAddr::from))
        .or_else(|_| <[u8; 16]>::try_from(address).map(IpAddr::from))
        .map_err(|_| ErrorCode::InvalidRequest)?;
    let principal = Principal::new(data.r#type, data.name).with_token(data.token_authenticated);
    Ok(Requester { principal, host: host.to_canonical() })
}

/// The warning about a call that the controller has refused for a reason that the operator must fix.
pub(crate) fn refusal_warning(api: ApiKey, code: ErrorCode) -> Event {
    let remedy = match (code, api) {
        (ErrorCode::ClusterAuthorizationFailed, ApiKey::DescribeQuorum) => {
            "allow this broker's principal DESCRIBE on the cluster, or add it to super.users on the \
             controllers; until then, clients may not see their own changes at once"
        }
        (ErrorCode::ClusterAuthorizationFailed, _) => {
            "allow this broker's principal CLUSTER_ACTION on the cluster, or add it to super.users \
             on the controllers"
        }
        (ErrorCode::PrincipalDeserializationFailure, _) => {
            "the controllers must use the default principal.builder.class"
        }
        _ => "the log of the active controller has the reason",
    };
    Event::ClusterProblem(format!("the controller refused {api} ({}): {remedy}", code.name()))
}

/// Whether the controller has denied this broker an AllocateProducerIds or DescribeQuorum call.
pub(crate) fn is_denied(api: ApiKey, response: CallResponse<'_>) -> bool {
    let code = match api {
        ApiKey::DescribeQuorum => {
            response.decode::<DescribeQuorumResponse<'_>>().map(|it| it.error_code)
        }
        _ => response.decode::<AllocateProducerIdsResponse>().map(|it| it.error_code),
    };
    code.is_ok_and(|code| code == ErrorCode::ClusterAuthorizationFailed.code())
}

/// The error of an Envelope that the controller has refused because of this broker or the client's
/// principal. Other errors concern the forwarded request, or ask for a retry.
pub(crate) fn envelope_refusal(response: CallResponse<'_>) -> Option<ErrorCode> {
    let code = response.decode::<EnvelopeResponse<'_>>().ok()?.error_code;
    match ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None
        | ErrorCode::NotController
        | ErrorCode::UnsupportedVersion
        | ErrorCode::InvalidRequest => None,
        code => Some(code),
    }
}

/// The warning about a forwarded request that the controller cannot read. Its client is
/// disconnected, as by Kafka, so that it learns the versions of the present controller.
pub(crate) fn unreadable_request_warning(api: ApiKey, response: CallResponse<'_>) -> Option<Event> {
    let code = ErrorCode::from_code(response.decode::<EnvelopeResponse<'_>>().ok()?.error_code)?;
    matches!(code, ErrorCode::UnsupportedVersion | ErrorCode::InvalidRequest).then(|| {
        Event::ClusterProblem(format!(
            "the controller refused a client's {api} request ({}), perhaps because it runs an \
             older release: the client is disconnected, and can retry in the controller's version",
            code.name()
        ))
    })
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
/// With a `client`, the request goes in an Envelope, so that the controller authorizes that client
/// and not this broker.
pub(crate) fn create_topics(
    topics: &[NewTopic],
    settings: &BrokerSettings,
    client: Option<&CreatingClient>,
) -> Call {
    let configs = lists_of(topics.iter(), |topic| {
        topic
            .settings
            .iter()
            .map(|(name, value)| CreatableTopicConfig { name, value: value.as_deref() })
    });
    let defaults = settings.topic_creation;
    let topics = nest(topics, &configs, |topic, configs| CreatableTopic {
        name: &topic.name,
        num_partitions: match topic.partitions {
            -1 if settings.is_set("num.partitions") => defaults.partitions,
            partitions => partitions,
        },
        replication_factor: match topic.replication_factor {
            -1 if settings.is_set("default.replication.factor") && !is_internal(&topic.name) => {
                defaults.replication_factor
            }
            factor => factor,
        },
        configs,
        ..Default::default()
    });
    let request = CreateTopicsRequest { topics: Array::new(&topics), ..Default::default() };
    let Some(CreatingClient { requester, client_id }) = client else {
        return Call::new(CREATE_TOPICS_VERSION..=CREATE_TOPICS_VERSION, &request);
    };
    let mut frame = Writer::default();
    write_request(&mut frame, 0, Some(client_id), CREATE_TOPICS_VERSION, &request)
        .expect("the client id and the topics came in a request");
    envelope(&frame.bytes()[LENGTH_BYTES..], requester)
}

/// Like [`created`], for the frame that [`open_envelope`] has returned.
pub(crate) fn created_for_client(topics: &[NewTopic], frame: &[u8]) -> Option<Answer> {
    let (api, version) = (ApiKey::CreateTopics, CREATE_TOPICS_VERSION);
    let (_, body) = ResponseHeader::split_frame(&frame[LENGTH_BYTES..], api, version).ok()?;
    created(topics, CallResponse { version, body })
}

/// The result of a topic creation whose Envelope the controller has refused.
pub(crate) fn not_forwarded(topics: &[NewTopic]) -> Answer {
    let (code, message) = (ENVELOPE_REFUSED.0.code(), ENVELOPE_REFUSED.1.to_owned());
    Answer::Created(vec![Err(CreateTopicError::Remote { code, message }); topics.len()])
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
