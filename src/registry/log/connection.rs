//! A registry's connection to a broker: within the process to its own, and with the node's
//! inter-broker credentials to another.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millstream_broker::calls::{REGISTRY_GREETING_KIND, REGISTRY_TOPIC_KIND};
use millstream_tools::client::{Answer, ClientError, Connection};

use super::{LogError, RESPONSE_TIMEOUT};
use crate::config::SecurityProtocol;
use crate::metadata::{Broker, SCHEMAS_TOPIC};
use crate::protocol::messages::describe_node::{DescribeNodeRequest, DescribeNodeResponse};
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use crate::protocol::{Array, ErrorCode, Request};
use crate::runtime::{Observer, RegistryLink, SchemasWhereabouts};
use crate::types::{Address, NodeId};

/// The special timestamps of ListOffsets.
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
const CREATION_WAIT: Duration = Duration::from_secs(8);
/// How often a pending request looks for a new leader.
const LEADER_CHECK: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct NodeConnection {
    connection: Connection,
    node: NodeId,
    link: Arc<RegistryLink>,
    /// Set unless the broker has shown on this very connection that it honors conditional appends.
    obstacle: Option<String>,
}

impl NodeConnection {
    fn new(observer: &Observer, connection: Connection, node: NodeId) -> Self {
        Self { connection, node, link: Arc::clone(observer.registry_link()), obstacle: None }
    }

    pub(super) fn open(
        observer: &Observer,
        cluster: &SchemasWhereabouts,
        node: NodeId,
    ) -> Result<Self, LogError> {
        let settings = observer.security().settings();
        let Some(membership) = settings.cluster.as_ref().filter(|_| node != settings.node_id)
        else {
            let socket = observer.registry_link().connect();
            let socket =
                socket.map_err(|it| LogError::NoLeader(format!("cannot reach this node: {it}")))?;
            let connection = Connection::in_process(socket, RESPONSE_TIMEOUT)?;
            return Ok(Self::new(observer, connection, node));
        };
        let Some(broker) =
            cluster.brokers.iter().find(|it| it.id == node && !it.endpoints.is_empty())
        else {
            return Err(LogError::NoLeader(format!("{SCHEMAS_TOPIC} has no leader")));
        };
        let place_of = |name: &str| broker.endpoints.iter().position(|it| it.name == name);
        let known = place_of(&membership.inter_broker_listener)
            .filter(|_| membership.knows_inter_broker_listener);
        // A node that is only a controller may not know the listener. Any other one names it.
        let mut tried = known.map_or(0..broker.endpoints.len(), |at| at..at + 1);
        let (at, (first, listener)) = loop {
            let at = tried.next().expect("the last attempt ends the loop");
            match Self::greet(observer, broker, at) {
                Ok((_, None)) | Err(_) if !tried.is_empty() => {}
                greeted => break (at, greeted?),
            }
        };
        let other = listener.and_then(|name| place_of(&name)).filter(|other| *other != at);
        let second = other.and_then(|at| Self::greet(observer, broker, at).ok());
        Ok(second.map_or(first, |it| it.0))
    }

    /// Connects to the endpoint number `at`. Also returns the broker's inter-broker listener.
    fn greet(
        observer: &Observer,
        broker: &Broker,
        at: usize,
    ) -> Result<(Self, Option<String>), LogError> {
        let (endpoint, node) = (&broker.endpoints[at], broker.id);
        let address = Address { host: endpoint.host.clone(), port: endpoint.port }.to_string();
        let protocol =
            broker.security_protocols.get(at).and_then(|it| SecurityProtocol::from_code(*it));
        // Without credentials for brokers, those for controllers are tried.
        let mut connectors =
            [false, true].into_iter().filter_map(|it| observer.security().connector(it));
        let connection = match connectors.find(|it| Some(it.protocol) == protocol) {
            Some(connector) => Connection::open_secured(&address, connector, RESPONSE_TIMEOUT)?,
            None => Connection::open(&address, RESPONSE_TIMEOUT)?,
        };
        let mut this = Self::new(observer, connection, node);
        let what = format!("broker {node} takes no changes of schemas");
        this.obstacle = Some(match this.ask(REGISTRY_GREETING_KIND, Duration::ZERO, &what) {
            Ok(listener) => return Ok((this, serde_json::from_slice(&listener).ok())),
            Err(error) if error.is_retriable() => return Err(error.into()),
            Err(error) if error.is_denial() => {
                format!("{what}: it runs an earlier release, or denies this node CLUSTER_ACTION")
            }
            Err(_) => format!(
                "{what}, because it runs Apache Kafka or an earlier release: upgrade it, or let \
                 another broker lead {SCHEMAS_TOPIC}"
            ),
        });
        Ok((this, None))
    }

    /// Sends a request for which the broker may wait up to `wait`. An election ends the wait,
    /// since a leader that is cut off never responds.
    pub(super) fn call<'a>(
        &mut self,
        request: &impl Request<'a>,
        wait: Duration,
    ) -> Result<Answer, ClientError> {
        let leader = || {
            let cluster = self.link.whereabouts(Duration::ZERO, |_| true)?;
            Some(cluster.topic.as_ref()?.partitions.first()?.leader)
        };
        let (until, had_topic) = (Instant::now() + wait + RESPONSE_TIMEOUT, leader().is_some());
        let keeps_waiting =
            || Instant::now() < until && (!had_topic || leader() == Some(self.node));
        self.connection.call_while(request, LEADER_CHECK, keeps_waiting)
    }

    fn ask(&mut self, kind: i8, wait: Duration, what: &str) -> Result<Vec<u8>, ClientError> {
        let request = DescribeNodeRequest { node_id: self.node.get(), kind, ..Default::default() };
        let answer = self.call(&request, wait)?;
        let response: DescribeNodeResponse<'_> = answer.decode()?;
        match response.error_code {
            0 => Ok(response.document.to_vec()),
            code => Err(ClientError::refused(what, code, response.error_message)),
        }
    }

    pub(super) fn check_takes_changes(&self) -> Result<(), LogError> {
        self.obstacle.clone().map_or(Ok(()), |it| Err(LogError::Failed(it)))
    }

    pub(super) fn create_topic(&mut self) -> Result<(), LogError> {
        self.check_takes_changes()?;
        self.ask(REGISTRY_TOPIC_KIND, CREATION_WAIT, &format!("cannot create {SCHEMAS_TOPIC}"))?;
        Ok(())
    }

    pub(super) fn list_offset(
        &mut self,
        timestamp: i64,
        current_leader_epoch: i32,
    ) -> Result<i64, ClientError> {
        let partitions =
            [ListOffsetsPartition { partition_index: 0, current_leader_epoch, timestamp }];
        let topics =
            [ListOffsetsTopic { name: SCHEMAS_TOPIC, partitions: Array::new(&partitions) }];
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: Array::new(&topics),
            ..Default::default()
        };
        let answer = self.call(&request, Duration::ZERO)?;
        let response: ListOffsetsResponse<'_> = answer.decode()?;
        let found = response.topics.iter().flat_map(|it| it.partitions).next();
        let (code, offset) = found.map_or((-1, 0), |it| (it.error_code, it.offset));
        answer.check(code, || format!("cannot read {SCHEMAS_TOPIC}"))?;
        Ok(offset)
    }

    pub(super) fn lacks_topic(&mut self) -> bool {
        self.list_offset(LATEST, -1)
            .is_err_and(|it| it.code() == Some(ErrorCode::UnknownTopicOrPartition))
    }
}
