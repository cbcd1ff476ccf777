//! Measures the network to another broker, with the listener and the credentials of replication.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use millstream_security::connector::Connector;

use super::timing::{STREAMS, latency, noise, per_second, saturate};
use super::{SelfTestLimits, Speed, TestedNode};
use crate::security::Security;
use crate::types::Address;

const PAYLOAD_BYTES: usize = 1 << 20;

/// Sends bytes on one connection, and waits until the peer has confirmed them.
pub type PayloadSender = Box<dyn FnMut(&[u8]) -> Result<(), String> + Send>;
/// Takes the peer's id and address, and the connector unless the listener is plaintext.
type ConnectToPeer = fn(i32, &str, Option<Arc<Connector>>) -> Result<PayloadSender, String>;

static CONNECT: OnceLock<ConnectToPeer> = OnceLock::new();

/// Provides the Kafka client, which this crate does not depend on.
pub fn connect_by(connect: ConnectToPeer) {
    CONNECT.get_or_init(|| connect);
}

fn address_of(node: &TestedNode, peer: i32) -> Option<String> {
    let listener = &node.settings.cluster.as_ref()?.inter_broker_listener;
    let broker = node.image.brokers.values().find(|it| it.id.get() == peer)?;
    let endpoint = broker.endpoint(listener).or(broker.endpoints.first())?;
    Some(Address { host: endpoint.host.clone(), port: endpoint.port }.to_string())
}

pub(super) fn measure(
    node: &TestedNode,
    security: &Security,
    peer: i32,
    limits: SelfTestLimits,
) -> Result<Speed, String> {
    let address = address_of(node, peer).ok_or("the node's metadata has no such broker")?;
    if security.is_connector_closed(false) {
        return Err("the node cannot load its settings for connections to brokers".to_owned());
    }
    let connect = CONNECT.get().ok_or("the node is still starting")?;
    let open = |_| {
        let mut send = connect(peer, &address, security.connector(false))?;
        // An address that now belongs to another node is refused here, before any load.
        send(&[]).map(|()| send)
    };
    let mut senders = (0..STREAMS).map(open).collect::<Result<Vec<_>, String>>()?;
    let (payload, quarter) = (noise(PAYLOAD_BYTES), limits.duration() / 4);
    let speed = latency(quarter, |_| senders[0](&[]))?;
    let begun = Instant::now();
    let count = saturate(&mut senders, quarter * 3, u64::MAX, |send, _| send(&payload))?;
    Ok(Speed { write_bytes_per_second: per_second(count * PAYLOAD_BYTES as u64, begun), ..speed })
}
