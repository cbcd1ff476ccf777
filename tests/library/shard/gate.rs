//! Every served API has a row, and no route serves a request that its row does not allow.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use millstream::acl::{AclOperation, AclResource, Permission};
use millstream::consensus::Quorum;
use millstream::gate::{self, ListenerKind};
use millstream::protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use millstream::protocol::messages::envelope::{EnvelopeRequest, EnvelopeResponse};
use millstream::protocol::{ApiKey, ErrorCode};
use millstream::types::ClientFault;

use super::node::{Node, decode};
use super::world::frame;

const LISTENERS: [(&str, ListenerKind); 2] =
    [("PLAINTEXT", ListenerKind::Broker), ("CONTROLLER", ListenerKind::Controller)];

fn rows(listener: ListenerKind) -> BTreeMap<ApiKey, RangeInclusive<i16>> {
    gate::served(listener).collect()
}

/// Every API in each version that is defined, and in the versions next to those.
fn apis_and_versions() -> impl Iterator<Item = (ApiKey, i16)> {
    ApiKey::all().flat_map(|api| {
        (api.versions().start() - 1..=api.versions().end() + 1).map(move |version| (api, version))
    })
}

/// A request without a length and without a body. The gate judges it by its header; past the gate it
/// is malformed or gets a response, but is never unsupported.
fn header(api: ApiKey, version: i16) -> Vec<u8> {
    let (correlation_id, no_client_id) = (1_i32.to_be_bytes(), (-1_i16).to_be_bytes());
    let no_tags: &[u8] = if api.request_header_version(version) >= 2 { &[0] } else { &[] };
    [&api.key().to_be_bytes()[..], &version.to_be_bytes(), &correlation_id, &no_client_id, no_tags]
        .concat()
}

fn is_refused(node: &mut Node, listener: &str, api: ApiKey, version: i16) -> bool {
    let refused =
        |node: &Node| node.shard.metrics().disconnected[ClientFault::Unsupported as usize];
    let (before, header) = (refused(node), header(api, version));
    let client =
        node.client_at(listener, &[&(header.len() as u32).to_be_bytes()[..], &header].concat());
    node.settle();
    let is_refused = refused(node) > before;
    assert!(!is_refused || !node.is_connected(client));
    is_refused
}

#[test]
fn listeners_advertise_their_rows() {
    let mut node = Node::member();
    for (name, listener) in LISTENERS {
        let client = node.client_at(name, &frame(0, &ApiVersionsRequest::default()));
        node.settle();
        let response: ApiVersionsResponse<'_> = decode(node.responses(client)[0], 0);
        let advertised = response.api_keys.iter().map(|it| (it.api_key, it.max_version));
        let rows = rows(listener)
            .into_iter()
            .filter(|(api, _)| !api.is_own())
            .map(|(api, versions)| (api.key(), *versions.end()));
        assert_eq!(Vec::from_iter(advertised), Vec::from_iter(rows), "{name}");
    }
}

#[test]
fn the_apis_of_nodes_have_rows_with_all_their_versions() {
    let rows = rows(ListenerKind::Controller);
    for (api, versions) in Quorum::APIS {
        assert_eq!(rows.get(api), Some(versions), "{api}");
    }
    for (api, versions) in rows.iter().filter(|it| gate::supported_versions(*it.0).is_none()) {
        assert_eq!(*versions, api.versions(), "{api}");
    }
    for api in ApiKey::all().filter(|api| gate::is_forwarded(*api)) {
        assert_eq!(rows.get(&api), gate::supported_versions(api), "{api}");
    }
}

/// Covers the local, forwarded, controller and quorum routes, and the Envelope itself.
#[test]
fn a_request_is_served_if_and_only_if_its_row_allows_it() {
    let nodes = [(Node::standalone(), &LISTENERS[..1]), (Node::member(), &LISTENERS[..])];
    for (mut node, listeners) in nodes {
        for &(name, listener) in listeners {
            let rows = rows(listener);
            for (api, version) in apis_and_versions() {
                let is_allowed = api == ApiKey::ApiVersions
                    || rows.get(&api).is_some_and(|it| it.contains(&version));
                let is_refused = is_refused(&mut node, name, api, version);
                assert_eq!(is_refused, !is_allowed, "{api} version {version} at {name}");
            }
        }
    }
}

#[test]
fn a_request_in_an_envelope_passes_the_gate_too() {
    let (mut node, rows) = (Node::member(), rows(ListenerKind::Controller));
    for (api, version) in apis_and_versions() {
        let request_data = &header(api, version);
        let request_principal = Some(&b"\0\0\x05User\x04bob\0\0"[..]);
        let client_host_address = &[127, 0, 0, 1];
        let envelope =
            frame(0, &EnvelopeRequest { request_data, request_principal, client_host_address });
        let client = node.client_at("CONTROLLER", &envelope);
        node.pass_until(1000, |node| !node.responses(client).is_empty());
        let response: EnvelopeResponse<'_> = decode(node.responses(client)[0], 0);
        let is_allowed = gate::is_forwarded(api) && rows[&api].contains(&version);
        let is_refused = response.error_code == ErrorCode::UnsupportedVersion.code();
        assert_eq!(is_refused, !is_allowed, "{api} version {version}");
    }
}

#[test]
fn each_row_has_a_permission_that_exists_in_kafka_or_is_known_to_be_open() {
    const OPEN: [ApiKey; 8] = [
        ApiKey::SaslHandshake,
        ApiKey::SaslAuthenticate,
        ApiKey::ApiVersions,
        ApiKey::CreateDelegationToken,
        ApiKey::RenewDelegationToken,
        ApiKey::ExpireDelegationToken,
        ApiKey::GetTelemetrySubscriptions,
        ApiKey::PushTelemetry,
    ];
    for (_, listener) in LISTENERS {
        for api in rows(listener).into_keys() {
            let permission = gate::permission(api, listener);
            let is_open = OPEN.contains(&api)
                || (api, listener) == (ApiKey::DescribeCluster, ListenerKind::Broker);
            assert_eq!(permission.is_none(), is_open, "{api} at {listener:?}");
            if let Some(Permission { operation, resource }) = permission {
                assert_ne!(resource.operation_bits() & 1 << operation as i32, 0, "{api}");
            }
        }
    }
}

#[test]
fn the_apis_of_nodes_need_cluster_action_and_forwarded_ones_keep_their_permission() {
    let of_nodes =
        Permission { operation: AclOperation::ClusterAction, resource: AclResource::Cluster };
    for api in rows(ListenerKind::Controller).into_keys() {
        let permission = gate::permission(api, ListenerKind::Controller);
        if api == ApiKey::Fetch || gate::supported_versions(api).is_none() {
            assert_eq!(permission, Some(of_nodes), "{api}");
        } else if gate::is_forwarded(api) {
            assert_eq!(permission, gate::permission(api, ListenerKind::Broker), "{api}");
        }
    }
}
