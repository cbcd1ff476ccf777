//! The first requests on a connection to another node. They get the peer's API versions and check
//! that the peer is the expected node.
//!
//! ApiVersions v5 carries the expected cluster and node (KIP-1242). Kafka 4.3 lacks that version,
//! so a Kafka peer is checked with two other requests: DescribeConfigs, which succeeds only for the
//! peer's own node id, and DescribeCluster. A mirror's source is checked with Metadata, which every
//! broker serves to every client.

use std::sync::Arc;

use super::{Lane, Peer, PeerIdentity, ServedVersions};
use crate::config::MirrorSource;
use crate::protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use crate::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use crate::protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use crate::protocol::{ApiKey, Array, Call, ErrorCode, Message as _};

/// The client software name of a node.
pub const NODE_SOFTWARE: &str = "millstream";
/// The client id and the software name that a source sees.
pub(super) const MIRROR_CLIENT: &str = "millstream-mirror";
/// Prefix of a pseudo-feature in ApiVersions, followed by the name of the inter-broker listener. A
/// broker lists it when another node connects to a different listener.
pub const LISTENER_HINT: &str = "millstream.inter.broker.listener.";

/// The ApiVersions version that every KRaft release of Kafka supports.
const PLAIN_VERSION: i16 = 3;
const IDENTITY_VERSION: i16 = 5;
const DESCRIBE_CONFIGS_VERSION: i16 = 4;
const BROKER_RESOURCE: i8 = 4;

/// The result of checking the peer's identity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PeerCheck {
    Unchecked,
    Verified,
    /// The peer is the wrong node. Requests are sent anyway, because they name their intended
    /// recipient and the peer will reject them.
    Mismatched,
}

#[derive(Debug)]
pub(super) enum HandshakeStep {
    Ask(Call),
    Done(ServedVersions, PeerCheck),
    WrongNode,
    /// The peer is the expected broker, but serves inter-broker traffic on the named listener.
    OtherListener(String),
}

#[derive(Debug)]
pub(super) struct Handshake {
    lane: Lane,
    expected: Option<PeerIdentity>,
    source: Option<Arc<MirrorSource>>,
    /// The request in flight.
    pub(super) asked: (ApiKey, i16),
    served: ServedVersions,
    check: PeerCheck,
}

fn versions_call(expected: Option<PeerIdentity>) -> Call {
    let version = if expected.is_some() { IDENTITY_VERSION } else { PLAIN_VERSION };
    let request = ApiVersionsRequest {
        client_software_name: NODE_SOFTWARE,
        client_software_version: env!("CARGO_PKG_VERSION"),
        cluster_id: expected.as_ref().map(|it| it.cluster.as_str()),
        node_id: expected.map_or(-1, |it| it.node.get()),
    };
    Call::new(version..=version, &request)
}

fn source_versions_call(version: i16) -> Call {
    let request = ApiVersionsRequest {
        client_software_name: MIRROR_CLIENT,
        client_software_version: env!("CARGO_PKG_VERSION"),
        ..Default::default()
    };
    Call::new(version..=version, &request)
}

fn node_call(expected: PeerIdentity) -> Call {
    let (node, keys) = (expected.node.to_string(), ["node.id"]);
    let resources = [DescribeConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: &node,
        configuration_keys: Some(Array::new(&keys)),
    }];
    let request =
        DescribeConfigsRequest { resources: Array::new(&resources), ..Default::default() };
    Call::new(DESCRIBE_CONFIGS_VERSION..=DESCRIBE_CONFIGS_VERSION, &request)
}

impl Handshake {
    /// Returns the handshake and its first request.
    pub(super) fn begin(lane: Lane, peer: &Peer) -> (Self, Call) {
        let (expected, source) = (peer.identity, peer.source.clone());
        let call = if source.is_some() {
            source_versions_call(PLAIN_VERSION)
        } else {
            versions_call(expected)
        };
        let asked = (call.api(), call.newest().0);
        (
            Self {
                lane,
                expected,
                source,
                asked,
                served: ServedVersions::default(),
                check: PeerCheck::Unchecked,
            },
            call,
        )
    }

    /// Handles the response to the request in flight. Returns `None` if the peer does not speak the
    /// protocol.
    pub(super) fn answered(&mut self, body: &[u8]) -> Option<HandshakeStep> {
        let step = match self.asked {
            (ApiKey::ApiVersions, version) => self.versions_answered(body, version)?,
            (ApiKey::DescribeConfigs, version) => {
                let response = DescribeConfigsResponse::decode(body, version).ok()?;
                self.node_answered(response.results.iter().next()?.error_code)
            }
            (ApiKey::Metadata, version) => {
                let found = MetadataResponse::decode(body, version).ok()?.cluster_id;
                match self.source.as_ref()?.cluster_id.as_str() {
                    expected if expected.is_empty() || expected == found? => self.done(),
                    _ => HandshakeStep::WrongNode,
                }
            }
            (_, version) => {
                let response = DescribeClusterResponse::decode(body, version).ok()?;
                let is_own = response.cluster_id == self.expected?.cluster.as_str();
                match response.error_code == 0 && !is_own {
                    true => HandshakeStep::WrongNode,
                    false => self.done(),
                }
            }
        };
        if let HandshakeStep::Ask(call) = &step {
            self.asked = (call.api(), call.newest().0);
        }
        Some(step)
    }

    fn versions_answered(&mut self, body: &[u8], version: i16) -> Option<HandshakeStep> {
        // Read only the error code, which comes first in every version. Decoding the whole body
        // could fail, because an UNSUPPORTED_VERSION response is always encoded as version 0.
        let error = ErrorCode::from_code(i16::from_be_bytes(*body.first_chunk()?))?;
        let names_peer = version == IDENTITY_VERSION;
        match error {
            ErrorCode::None => {}
            ErrorCode::UnsupportedVersion if self.source.is_some() && version > 0 => {
                return Some(HandshakeStep::Ask(source_versions_call(0)));
            }
            ErrorCode::UnsupportedVersion if names_peer => {
                return Some(HandshakeStep::Ask(versions_call(None)));
            }
            ErrorCode::RebootstrapRequired if names_peer && self.lane.names_addressee() => {
                self.check = PeerCheck::Mismatched;
                return Some(HandshakeStep::Ask(versions_call(None)));
            }
            ErrorCode::RebootstrapRequired if names_peer => return Some(HandshakeStep::WrongNode),
            _ => return None,
        }
        let response = ApiVersionsResponse::decode(body, version).ok()?;
        let keys = response.api_keys.iter();
        self.served = keys.map(|it| (it.api_key, it.min_version..=it.max_version)).collect();
        if self.source.is_some() {
            // Version 0 would list all topics.
            let version = (1..=*ApiKey::Metadata.versions().end())
                .rfind(|it| self.serves(ApiKey::Metadata, *it))?;
            let request = MetadataRequest { topics: Some(Array::new(&[])), ..Default::default() };
            return Some(HandshakeStep::Ask(Call::new(version..=version, &request)));
        }
        if names_peer {
            self.check = PeerCheck::Verified;
            let mut features = response.supported_features.iter();
            let hint = features.find_map(|it| it.name.strip_prefix(LISTENER_HINT));
            return Some(match hint.filter(|_| self.lane.needs_inter_broker_listener()) {
                Some(listener) => HandshakeStep::OtherListener(listener.to_owned()),
                None => self.done(),
            });
        }
        let can_ask = self.serves(ApiKey::DescribeConfigs, DESCRIBE_CONFIGS_VERSION);
        Some(match self.expected.filter(|_| can_ask && !self.lane.names_addressee()) {
            Some(expected) => HandshakeStep::Ask(node_call(expected)),
            None => self.done(),
        })
    }

    /// Handles the response to the DescribeConfigs request that checks the peer's node id.
    /// INVALID_REQUEST means the wrong node. Other errors, such as a missing permission, leave the
    /// peer unchecked.
    fn node_answered(&mut self, error_code: i16) -> HandshakeStep {
        if error_code == ErrorCode::InvalidRequest.code() {
            return HandshakeStep::WrongNode;
        }
        if error_code == 0 {
            self.check = PeerCheck::Verified;
        }
        // Only brokers serve Metadata, and only brokers need DescribeCluster to check their cluster
        // id. A controller's cluster id is checked by the quorum's Fetch requests.
        let is_broker = self.served.of(ApiKey::Metadata).is_some();
        match is_broker && self.serves(ApiKey::DescribeCluster, 0) {
            true => HandshakeStep::Ask(Call::new(0..=0, &DescribeClusterRequest::default())),
            false => self.done(),
        }
    }

    fn serves(&self, api: ApiKey, version: i16) -> bool {
        self.served.of(api).is_some_and(|versions| versions.contains(&version))
    }

    fn done(&mut self) -> HandshakeStep {
        HandshakeStep::Done(core::mem::take(&mut self.served), self.check)
    }
}
