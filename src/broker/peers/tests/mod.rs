mod names;

use super::*;
use crate::protocol::messages::api_versions::{ApiVersion, ApiVersionsResponse};
use crate::protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use crate::protocol::{ApiKey, Array, Writer, write_response};

const NOW: Instant = Instant::new(0);
const SECOND: Duration = Duration::from_secs(1);
const CONNECTION: ConnectionId = ConnectionId::new(FIRST_CONNECTION);

fn address(host: &str) -> Address {
    Address { host: host.to_owned(), port: 9092 }
}

/// Returns peers with one connection that carries one call per range in `ranges`. The other node
/// serves versions 0 to 2.
fn calling(ranges: &[core::ops::RangeInclusive<i16>]) -> Peers {
    let mut peers = Peers::default();
    for (token, versions) in (0..).zip(ranges) {
        let call = Call::new(versions.clone(), &HeartbeatRequest::default());
        let to = Peer { address: address("10.0.0.1"), identity: None, ..Peer::default() };
        peers.call(NOW, Lane::InSync, to, call, SECOND, token);
    }
    assert_eq!(
        std::mem::take(&mut peers.effects),
        [PeerEffect::Connect(CONNECTION, ([10, 0, 0, 1], 9092).into())]
    );
    peers.connected(NOW, CONNECTION);
    let keys = [ApiVersion { api_key: ApiKey::Heartbeat.key(), min_version: 0, max_version: 2 }];
    let mut writer = Writer::default();
    let response = ApiVersionsResponse { api_keys: Array::new(&keys), ..Default::default() };
    write_response(&mut writer, 0, 3, &response).unwrap();
    receive(&mut peers, writer.bytes(), usize::MAX);
    peers
}

fn receive(peers: &mut Peers, mut bytes: &[u8], piece: usize) {
    while let Some(space) = peers.space(CONNECTION).filter(|_| !bytes.is_empty()) {
        let next = bytes.split_off(..piece.min(space.len()).min(bytes.len())).unwrap();
        space[..next.len()].copy_from_slice(next);
        peers.received(NOW, CONNECTION, next.len(), |_, _| None);
    }
}

fn outcomes(peers: &mut Peers) -> Vec<(u64, Result<i16, CallFailure>)> {
    let code = |it: CallResponse<'_>| it.decode::<HeartbeatResponse>().unwrap().error_code;
    std::iter::from_fn(|| peers.next_completion())
        .map(|it| (it.token, it.result().map(code)))
        .collect()
}

fn responses(all: &[(i32, i16, i16)]) -> Vec<u8> {
    let mut writer = Writer::default();
    for &(correlation, version, error_code) in all {
        let response = HeartbeatResponse { error_code, ..Default::default() };
        write_response(&mut writer, correlation, version, &response).unwrap();
    }
    writer.into_bytes()
}

#[test]
fn calls_use_the_newest_shared_version_however_the_bytes_arrive() {
    for piece in 1..30 {
        let mut peers = calling(&[0..=4, 3..=4, 0..=0]);
        receive(&mut peers, &responses(&[(1, 2, 7), (2, 0, 9)]), piece);
        assert_eq!(
            outcomes(&mut peers),
            [(1, Err(CallFailure::Unsupported)), (0, Ok(7)), (2, Ok(9))]
        );
    }
}

#[test]
fn a_timeout_fails_each_call_of_the_connection_once() {
    let mut peers = calling(&[0..=4, 0..=4]);
    assert_eq!(peers.deadline(), Some(NOW.after(SECOND)));
    peers.tick(NOW.after(SECOND));
    peers.failed(NOW, CONNECTION, CallFailure::Closed);
    assert_eq!(peers.effects, [PeerEffect::Close(CONNECTION)]);
    assert_eq!(outcomes(&mut peers), [0, 1].map(|token| (token, Err(CallFailure::TimedOut))));
    assert_eq!(peers.deadline(), None);
}

#[test]
fn a_peer_that_breaks_the_protocol_is_disconnected() {
    for bytes in [&b"HTTP/1.1 400"[..], &[0xff; 8], &[0; 8], &responses(&[(5, 2, 0)])] {
        let mut peers = calling(core::slice::from_ref(&(0..=4)));
        receive(&mut peers, bytes, usize::MAX);
        assert_eq!(outcomes(&mut peers), [(0, Err(CallFailure::Unsupported))]);
        assert_eq!(peers.effects, [PeerEffect::Close(CONNECTION)]);
    }
}

#[test]
fn an_address_of_a_shared_name_is_secured_by_that_name() {
    let mut peers = Peers { servers: vec![address("one"), address("all")], ..Peers::default() };
    for (host, numbers) in [("one", &[1][..]), ("all", &[2, 3]), ("other", &[3, 4])] {
        let found = numbers.iter().map(|last| ([10, 0, 0, *last], 0).into()).collect();
        peers.resolved(NOW, &NameLookup { host: host.to_owned(), result: Ok(found) });
    }
    for (ip, name) in [("10.0.0.1", "10.0.0.1"), ("10.0.0.3", "all"), ("10.0.0.4", "10.0.0.4")] {
        let call = Call::new(0..=0, &HeartbeatRequest::default());
        let to = Peer { address: address(ip), ..Peer::default() };
        peers.call(NOW, Lane::Quorum(0), to, call, SECOND, 0);
        let Some(PeerEffect::Connect(connection, _)) = peers.effects.pop() else { panic!("{ip}") };
        assert_eq!(peers.target(connection), DialTarget::Controller { host: name.to_owned() });
    }
}

#[test]
fn an_announced_length_allocates_nothing() {
    let mut peers = calling(core::slice::from_ref(&(0..=4)));
    receive(&mut peers, &(100_i32 << 20).to_be_bytes(), usize::MAX);
    assert!(peers.space(CONNECTION).unwrap().len() < 8192);
}

#[test]
fn delegated_calls_share_a_connection_and_a_cancelled_one_ends_at_its_delegate() {
    let mut shards = [(); 20].map(|()| Peers::default());
    let deliver = |shards: &mut [Peers; 20]| {
        for from in (0..20).map(ShardId::new) {
            for (to, message) in std::mem::take(&mut shards[from.index()].messages) {
                shards[to.index()].take_message(NOW, from, message);
            }
        }
    };
    let to = Peer { address: address("10.0.0.1"), identity: None, ..Peer::default() };
    for (token, peers) in (0..).zip(&mut shards) {
        peers.delegate_among(20);
        let call = Call::new(0..=0, &HeartbeatRequest::default());
        peers.call(NOW, Lane::Usage, to.clone(), call, SECOND, token);
    }
    deliver(&mut shards);
    assert_eq!(shards.iter().map(|it| it.channels.len()).sum::<usize>(), 1);
    shards[7].hang_up(|_, _| true);
    assert!(shards.iter().all(|it| it.pending(Lane::Usage, &to.address) == 1));
    deliver(&mut shards);
    assert!(shards[0].channels.is_empty() && shards[0].next_completion().is_none());
    deliver(&mut shards);
    for (token, peers) in (0..).zip(&mut shards) {
        let ended = peers.next_completion().unwrap();
        assert_eq!((ended.token, ended.result().err()), (token, Some(CallFailure::Closed)));
    }
}
