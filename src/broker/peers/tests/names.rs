//! Tests of calls to a host name, in a network of scripted nodes.

use super::*;
use crate::connection::Piece;
use crate::protocol::messages::api_versions::{ApiVersionsRequest, SupportedFeatureKey};
use crate::protocol::messages::describe_cluster::DescribeClusterResponse;
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResponse, DescribeConfigsResult,
};
use crate::protocol::{ErrorCode, Message as _, RequestHeader};

const FETCHER: Lane = Lane::Fetcher(NodeId::new(3));
const CLUSTER: &str = "own";
const BROKERS_PORT: u16 = 9094;

/// The host at `10.0.0.n`. A node responds to a call with `n` as the error code.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Host {
    Millstream(i32),
    /// Node 3, which redirects brokers to `BROKERS_PORT`.
    Rolled,
    Kafka(i32, &'static str),
    Refusing,
    Silent,
}

#[derive(Default)]
struct Network {
    peers: Peers,
    now: Instant,
    hosts: BTreeMap<u8, Host>,
    sockets: BTreeMap<ConnectionId, SocketAddr>,
    connects: Vec<SocketAddr>,
    lookups: usize,
    problems: Vec<String>,
    /// If set, calls are read but get no response.
    parks: bool,
}

fn number(address: SocketAddr) -> u8 {
    let SocketAddr::V4(address) = address else { panic!("{address}") };
    address.ip().octets()[3]
}

fn versions(
    host: Host,
    port: u16,
    request: &ApiVersionsRequest<'_>,
    header: &RequestHeader<'_>,
    out: &mut Writer,
) {
    let apis =
        [ApiKey::Heartbeat, ApiKey::Metadata, ApiKey::DescribeConfigs, ApiKey::DescribeCluster];
    let keys = apis.map(|api| ApiVersion { api_key: api.key(), min_version: 0, max_version: 4 });
    let name = &format!("{LISTENER_HINT}BROKERS");
    let hint = (host == Host::Rolled && port != BROKERS_PORT).then_some(SupportedFeatureKey {
        name,
        min_version: 1,
        max_version: 1,
    });
    let (error, version) = match (host, header.request_api_version) {
        (Host::Kafka(..), 5) => (ErrorCode::UnsupportedVersion, 0),
        (Host::Millstream(node), 5) if request.node_id != node => {
            (ErrorCode::RebootstrapRequired, 5)
        }
        (_, version) => (ErrorCode::None, version),
    };
    let response = ApiVersionsResponse {
        error_code: error.code(),
        api_keys: Array::new(&keys),
        supported_features: Array::new(hint.as_slice()),
        ..Default::default()
    };
    write_response(out, header.correlation_id, version, &response).unwrap();
}

impl Network {
    fn new(hosts: &[(u8, Host)]) -> Self {
        Self { hosts: hosts.iter().copied().collect(), ..Self::default() }
    }

    fn begin(&mut self, lane: Lane) {
        self.begin_expecting(lane, 3);
    }

    fn begin_expecting(&mut self, lane: Lane, node: i32) {
        let identity =
            PeerIdentity { cluster: ClusterId::parse(CLUSTER).unwrap(), node: NodeId::new(node) };
        let to = Peer { address: address("three"), identity: Some(identity), ..Peer::default() };
        let call = Call::new(0..=0, &HeartbeatRequest::default());
        self.peers.call(self.now, lane, to, call, SECOND, 0);
        self.run();
    }

    fn results(&mut self) -> Vec<Result<i16, CallFailure>> {
        outcomes(&mut self.peers).into_iter().map(|(_, result)| result).collect()
    }

    fn call(&mut self, lane: Lane) -> Vec<Result<i16, CallFailure>> {
        self.begin(lane);
        self.results()
    }

    /// Delivers a lookup result with the addresses `10.0.0.n` for each `n` in `hosts`. An empty
    /// `hosts` simulates a failed lookup.
    fn resolve(&mut self, hosts: &[u8]) {
        let found: Vec<SocketAddr> = hosts.iter().map(|it| ([10, 0, 0, *it], 0).into()).collect();
        let result = if found.is_empty() { Err("no response".to_owned()) } else { Ok(found) };
        self.peers.resolved(self.now, &NameLookup { host: "three".to_owned(), result });
        self.run();
    }

    fn wait(&mut self, seconds: u32) {
        self.now = self.now.after(SECOND * seconds);
        self.peers.tick(self.now);
        self.run();
    }

    fn run(&mut self) {
        while !self.peers.effects.is_empty() || !self.peers.flushes.is_empty() {
            for effect in std::mem::take(&mut self.peers.effects) {
                match effect {
                    PeerEffect::Resolve(_) => self.lookups += 1,
                    PeerEffect::Connect(connection, to) => self.connect(connection, to),
                    PeerEffect::Close(connection) => drop(self.sockets.remove(&connection)),
                    PeerEffect::Problem(text) => self.problems.push(text),
                }
            }
            std::mem::take(&mut self.peers.flushes).into_iter().for_each(|it| self.serve(it));
        }
    }

    fn connect(&mut self, connection: ConnectionId, to: SocketAddr) {
        self.connects.push(to);
        match self.hosts.get(&number(to)) {
            None => return self.peers.failed(self.now, connection, CallFailure::Unreachable),
            Some(Host::Refusing) => {
                return self.peers.failed(self.now, connection, CallFailure::Refused);
            }
            Some(Host::Silent) => {}
            Some(_) => self.peers.connected(self.now, connection),
        }
        self.sockets.insert(connection, to);
    }

    fn serve(&mut self, connection: ConnectionId) {
        let piece = self.peers.outbox(connection).and_then(|outbox| outbox.pieces().next());
        let Some(Piece::Bytes(frame)) = piece else { return };
        let (frame, at, mut out) = (frame.to_vec(), self.sockets[&connection], Writer::default());
        self.peers.sent(connection, frame.len() as u64);
        let (header, body) = RequestHeader::split_frame(&frame[4..]).unwrap();
        let (id, version) = (header.correlation_id, header.request_api_version);
        match (header.api().unwrap(), self.hosts[&number(at)]) {
            (ApiKey::ApiVersions, host) => {
                let request = ApiVersionsRequest::decode(body, version).unwrap();
                versions(host, at.port(), &request, &header, &mut out);
            }
            (ApiKey::DescribeConfigs, Host::Kafka(node, _)) => {
                let asked = DescribeConfigsRequest::decode(body, version).unwrap().resources;
                let is_own = asked.iter().all(|it| it.resource_name == node.to_string());
                let error_code = if is_own { 0 } else { ErrorCode::InvalidRequest.code() };
                let results = [DescribeConfigsResult { error_code, ..Default::default() }];
                let response =
                    DescribeConfigsResponse { results: Array::new(&results), ..Default::default() };
                write_response(&mut out, id, version, &response).unwrap();
            }
            (ApiKey::DescribeCluster, Host::Kafka(_, cluster_id)) => {
                let response = DescribeClusterResponse { cluster_id, ..Default::default() };
                write_response(&mut out, id, version, &response).unwrap();
            }
            _ if self.parks => return,
            _ => {
                let response =
                    HeartbeatResponse { error_code: number(at).into(), ..Default::default() };
                write_response(&mut out, id, version, &response).unwrap();
            }
        }
        self.peers.space(connection).unwrap()[..out.len()].copy_from_slice(out.bytes());
        self.peers.received(self.now, connection, out.len(), |node, listener| {
            assert_eq!((node.get(), listener), (3, "BROKERS"));
            Some(Address { port: BROKERS_PORT, ..address("three") })
        });
    }
}

#[test]
fn a_slow_lookup_and_a_slow_connect_outlive_their_calls() {
    let mut network = Network::new(&[(3, Host::Silent)]);
    network.begin(FETCHER);
    network.wait(2);
    network.begin(FETCHER);
    network.resolve(&[3]);
    network.wait(2);
    assert_eq!(network.results(), [Err(CallFailure::Unreachable), Err(CallFailure::TimedOut)]);
    network.hosts.insert(3, Host::Millstream(3));
    network.peers.connected(network.now, *network.sockets.keys().next().unwrap());
    assert_eq!(network.call(FETCHER), [Ok(3)]);
    assert_eq!((network.lookups, network.connects.len()), (1, 1));
}

#[test]
fn an_attempt_that_stays_silent_is_given_up() {
    let mut network = Network::new(&[(3, Host::Silent)]);
    network.resolve(&[3]);
    network.begin(FETCHER);
    network.wait(1);
    assert_eq!((network.results().len(), network.sockets.len()), (1, 1));
    network.wait(4);
    assert_eq!((network.sockets.len(), network.peers.deadline()), (0, None));
}

#[test]
fn new_connections_use_the_last_address_while_the_name_server_is_down() {
    let mut network = Network::new(&[(3, Host::Millstream(3))]);
    network.resolve(&[3]);
    for lane in 0..3 {
        network.wait(40);
        assert_eq!(network.call(Lane::Markers(lane)), [Ok(3)]);
        network.resolve(&[]);
    }
    assert_eq!((network.lookups, network.problems.len(), network.sockets.len()), (3, 1, 3));
}

#[test]
fn no_call_reaches_another_node_or_cluster() {
    let right = [Host::Millstream(3), Host::Kafka(3, CLUSTER)];
    let wrong = [Host::Millstream(2), Host::Kafka(2, CLUSTER), Host::Kafka(3, "other")];
    for (right, wrong) in right.into_iter().flat_map(|right| wrong.map(|wrong| (right, wrong))) {
        let mut network = Network::new(&[(2, wrong), (3, right)]);
        network.resolve(&[2]);
        assert_eq!(network.call(Lane::Heartbeat), [Err(CallFailure::WrongNode)], "{wrong:?}");
        assert!(network.problems[0].contains("another node answers at 10.0.0.2:9092"));
        network.resolve(&[3]);
        assert_eq!(network.call(Lane::Heartbeat), [Ok(3)]);
        // A wrong DNS record breaks neither the open connection nor new ones.
        network.resolve(&[2]);
        assert_eq!(network.sockets.len(), 1);
        assert_eq!(network.call(FETCHER), [Ok(3)]);
    }
}

#[test]
fn a_wrong_record_does_not_replace_an_address_that_was_never_used() {
    let mut network = Network::new(&[(2, Host::Millstream(2)), (3, Host::Millstream(3))]);
    for records in [&[3][..], &[2], &[]] {
        network.resolve(records);
    }
    assert_eq!(network.call(Lane::Heartbeat), [Ok(3)]);
}

#[test]
fn a_call_of_the_quorum_is_sent_to_another_node_but_leaves_no_connection() {
    let mut network = Network::new(&[(2, Host::Millstream(2)), (3, Host::Millstream(3))]);
    network.resolve(&[2, 3]);
    assert_eq!((network.call(Lane::Quorum(0)), network.sockets.len()), (vec![Ok(2)], 0));
    assert_eq!((network.call(Lane::Quorum(0)), network.sockets.len()), (vec![Ok(3)], 1));
}

/// A wrong record leads the name of node 3 to the leader, node 2, and the quorum follows it there.
/// Then the record is corrected, and node 3 becomes the leader.
#[test]
fn the_quorum_reconnects_when_it_expects_another_node_at_a_name() {
    let answering = |bug| {
        crate::planted::plant(bug);
        let mut network = Network::new(&[(2, Host::Millstream(2)), (3, Host::Millstream(3))]);
        network.resolve(&[2]);
        network.begin_expecting(Lane::Quorum(0), 2);
        assert_eq!(network.results(), [Ok(2)]);
        network.resolve(&[3]);
        network.call(Lane::Quorum(0))
    };
    assert_eq!(answering(Some(Bug::QuorumKeepsWrongPeer)), [Ok(2)]);
    assert_eq!(answering(None), [Ok(3)]);
}

#[test]
fn an_unchecked_connection_ends_when_its_name_moves() {
    let mut network = Network::new(&[(2, Host::Kafka(2, CLUSTER)), (3, Host::Kafka(3, CLUSTER))]);
    network.resolve(&[2]);
    assert_eq!(network.call(Lane::Quorum(0)), [Ok(2)]);
    network.resolve(&[3]);
    assert_eq!(network.call(Lane::Quorum(0)), [Ok(3)]);
}

#[test]
fn a_name_that_moves_is_followed() {
    let mut network = Network::new(&[(3, Host::Millstream(3)), (4, Host::Millstream(3))]);
    network.resolve(&[3]);
    assert_eq!(network.call(Lane::Markers(0)), [Ok(3)]);
    network.wait(10);
    network.hosts.insert(3, Host::Silent);
    network.begin(FETCHER);
    network.resolve(&[4]);
    assert_eq!(network.results(), [Ok(4)]);
    assert_eq!(network.call(Lane::Markers(0)), [Ok(4)]);
}

#[test]
fn a_refusal_is_reported_only_if_the_node_can_be_at_no_address() {
    for (other, failure) in [
        (None, CallFailure::Refused),
        (Some(Host::Refusing), CallFailure::Refused),
        (Some(Host::Silent), CallFailure::Unreachable),
        (Some(Host::Millstream(2)), CallFailure::WrongNode),
    ] {
        let mut network = Network::new(&[(3, Host::Refusing)]);
        network.hosts.extend(other.map(|host| (2, host)));
        network.resolve(&[2, 3]);
        network.begin(Lane::Probe(0));
        if let Some(silent) = network.sockets.keys().next() {
            network.peers.failed(network.now, *silent, CallFailure::TimedOut);
            network.run();
        }
        assert_eq!((network.results(), network.connects.len()), (vec![Err(failure)], 2));
    }
}

#[test]
fn brokers_follow_the_hint_to_another_listener() {
    let mut network = Network::new(&[(3, Host::Rolled)]);
    network.resolve(&[3]);
    for lane in [FETCHER, Lane::Markers(0), Lane::Verification(0), Lane::Probe(0)] {
        assert_eq!(network.call(lane), [Ok(3)]);
    }
    let ports: Vec<_> = network.sockets.values().map(SocketAddr::port).collect();
    assert_eq!(ports, [BROKERS_PORT, BROKERS_PORT, BROKERS_PORT, 9092]);
}

#[test]
fn a_parked_call_keeps_its_connection_until_another_is_ready() {
    let mut network = Network::new(&[(3, Host::Millstream(3))]);
    network.resolve(&[3]);
    network.parks = true;
    network.begin(FETCHER);
    network.hosts.insert(3, Host::Refusing);
    for _ in 0..3 {
        assert!(!network.peers.clear_lane(network.now, FETCHER));
        network.run();
    }
    assert_eq!((network.results(), network.connects.len()), (vec![], 2));
    network.hosts.insert(3, Host::Millstream(3));
    network.now = network.now.after(SECOND / 2);
    assert!(!network.peers.clear_lane(network.now, FETCHER));
    network.run();
    assert!(network.peers.clear_lane(network.now, FETCHER));
    network.parks = false;
    assert_eq!(network.call(FETCHER), [Err(CallFailure::Closed), Ok(3)]);
    assert_eq!((network.sockets.len(), network.connects.len()), (1, 3));
}
