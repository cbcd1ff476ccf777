//! Connects the clients of the single-broker simulation to a cluster. Each client sees one
//! connection. Its queued requests are sent to their brokers together (a "wave"), and the responses
//! return in request order. The clients' clocks run [`CLUSTER_PACE`] times slower than the
//! cluster's.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::layout::{CLIENT_PORT, CONTROLLER_PORT, ClusterLayout, endpoint, node_id, node_index};
use super::network::{SocketId, SocketUser, source_address};
use super::routes::{FramedRequest, frames};
use super::saturation::Saturation;
use super::{ClusterEvent, ClusterWorld, MILLISECOND};
use crate::client::{
    Client, Consumer, Deleter, Member, Mover, Operator, OperatorRules, PeriodicClient, Prober,
    Producer, SESSION_MILLIS, View, Visit, Wants, secured_clients, share_clients,
    transactional_clients,
};
use crate::metadata::{Image, NO_LEADER};
use crate::model::{CLUSTER_PACE, Cleanup};
use crate::protocol::ApiKey;
use crate::security::{Entrance, SASL_PORT, VAULT};
use crate::size::PRODUCERS;
use crate::types::{NodeId, TopicPartition};

/// Number of client hosts; more than one, so that a network partition can separate clients.
pub(super) const CLIENT_HOSTS: usize = 2;
const REQUEST_TIMEOUT_NANOS: u64 = 1200 * MILLISECOND;
/// Timeout for a response that carries a group assignment. It is shorter than the session timeout,
/// because a later response could assign partitions that another member already owns.
const ASSIGNMENT_TIMEOUT_NANOS: u64 = SESSION_MILLIS * CLUSTER_PACE * MILLISECOND * 3 / 4;

#[derive(Clone, Copy, Debug)]
struct AwaitedResponse {
    node: usize,
    socket: SocketId,
    /// For a Produce request with `acks=1`: its partition, version and send time.
    unreplicated_produce: Option<(TopicPartition, i16, u64)>,
}

#[derive(Debug)]
pub(super) struct RoutedClient {
    pub(super) client: Client,
    is_connected: bool,
    /// Set once the client has left the run for good.
    pub(super) is_retired: bool,
    /// Requests that wait to be routed to brokers together, as the next wave.
    queued: Vec<u8>,
    wave: VecDeque<AwaitedResponse>,
    /// The open socket to each node.
    sockets: BTreeMap<usize, SocketId>,
    /// The node and port of a client that sends all requests to one node.
    visited: Option<(usize, u16)>,
    metadata: Option<Arc<Image>>,
    /// The broker to which the last batch of each partition was sent.
    leaders: BTreeMap<TopicPartition, NodeId>,
    refresh_at: u64,
    route_at: Option<u64>,
    wake_at: Option<u64>,
}

impl RoutedClient {
    /// The broker to produce to. If the client's metadata has no leader for the partition, the
    /// client refreshes the metadata. If there is still none, the client keeps its previous broker,
    /// so that it never returns to an earlier leader.
    fn leader_of(&mut self, id: TopicPartition, newest: &Arc<Image>, any: NodeId) -> NodeId {
        let leader =
            |image: &Image| Some(image.partition(id)?.leader).filter(|it| *it != NO_LEADER);
        if self.metadata.as_deref().and_then(leader).is_none() {
            self.metadata = Some(Arc::clone(newest));
        }
        let last = self.leaders.entry(id).or_insert(any);
        *last = self.metadata.as_deref().and_then(leader).unwrap_or(*last);
        *last
    }

    /// The longest pause before the client's queued requests are sent. Pauses limit the number of
    /// events in a run.
    fn pause_nanos_max(&self, winding_down: bool, saturation: &Saturation) -> u64 {
        match self.client {
            Client::Consumer(_) | Client::Scripted(_) if winding_down && self.client.is_done() => {
                600 * MILLISECOND
            }
            Client::Producer(_) => 150 * MILLISECOND * saturation.producer_pause_factor(),
            Client::Consumer(_) => 150 * MILLISECOND,
            _ => 30 * MILLISECOND,
        }
    }
}

pub(super) fn operator(layout: &ClusterLayout) -> Client {
    let voters = layout.controllers().filter(|_| layout.changes_voters);
    Client::scripted(Operator::new(OperatorRules {
        brokers: layout.brokers().map(|node| node_id(node).get()).collect(),
        replicas_min: layout.replicas_min,
        has_disk_quorums: layout.has_disk_quorums,
        keeps_topics: layout.site > Some(0),
        voters: voters.map(|it| (node_id(it).get(), endpoint(it, CONTROLLER_PORT))).collect(),
    }))
}

impl ClusterWorld<'_> {
    pub(super) fn make_clients(&mut self) {
        let layout = self.layout.clone();
        let segment_bytes = self.nodes[0].settings.topic_defaults.segments.bytes_max;
        let (view, _) = &mut self.view();
        // Unclean elections lose records, which most clients would report as a violation. Such runs
        // therefore have no consumers and no idempotent producers.
        let is_clean = !layout.elects_uncleanly;
        // Runs with transactions must not lose any record. With `ack.durability=memory`, a crash
        // could lose non-transactional records, so those runs get no non-transactional producer.
        let producers = match layout.has_transactions {
            true => u32::from(!layout.acknowledges_from_memory),
            false => layout.size.map_or(2, |_| PRODUCERS),
        };
        let mut all = Vec::new();
        for index in 0..producers {
            let idempotent = is_clean && view.prng.percent(if index == 0 { 80 } else { 35 });
            let mut producer = Producer::new(index, idempotent, segment_bytes, view);
            if index > 0 && !idempotent && view.prng.percent(85) {
                producer.acks = 1;
            }
            all.push(Client::Producer(Box::new(producer)));
        }
        all.push(operator(&layout));
        if is_clean {
            all.push(Client::Consumer(Box::new(Consumer::new(view))));
            all.push(Client::scripted(Prober::default()));
            if matches!(layout.cleanup, Cleanup::Deletion | Cleanup::CompactionAndDeletion) {
                all.push(Client::Deleter(PeriodicClient::new(Deleter::new(view))));
            }
        }
        for (group, is_classic) in layout.members {
            view.model.groups.entry(group).or_default();
            all.push(Client::Member(Box::new(Member::new(all.len() as u32, group, is_classic))));
        }
        if layout.directories.len() > 1 {
            all.push(Client::Periodic(PeriodicClient::new(Mover::new(layout.directories))));
        }
        if layout.has_transactions {
            all.extend(transactional_clients(view.model, all.len() as u32, view.prng));
        }
        if layout.is_secured {
            all.extend(secured_clients(true, producers > 0));
        }
        all.extend(share_clients(view.model, view.prng));
        all.into_iter().for_each(|client| self.add_client(client));
    }

    /// Replaces clients after a crash has legitimately lost records. Retires the clients that would
    /// report the loss as a violation, and adds a non-idempotent producer in place of an idempotent
    /// one. Disconnects all clients, so that no response about a lost record arrives later.
    pub(super) fn replace_clients_after_loss(&mut self) {
        let mut lacks_producer = false;
        for index in 0..self.clients.len() {
            let routed = &mut self.clients[index];
            let is_idempotent = self.model.idempotent.contains(&(index as u32));
            lacks_producer |= is_idempotent && !routed.is_retired;
            routed.is_retired = is_idempotent
                || matches!(
                    routed.client,
                    Client::Consumer(_) | Client::Member(_) | Client::Deleter(_)
                );
            self.disconnect_client(index);
        }
        self.model.groups.clear();
        if lacks_producer {
            self.add_plain_producer();
        }
    }

    /// Adds only the clients that give a cluster reasons to upload and to delete.
    pub(super) fn make_writing_clients(&mut self) {
        self.add_plain_producer();
        self.add_client(operator(&self.layout));
    }

    pub(super) fn add_plain_producer(&mut self) {
        let segment_bytes = self.nodes[0].settings.topic_defaults.segments.bytes_max;
        let (mut view, clients) = self.view();
        let producer = Producer::new(clients.len() as u32, false, segment_bytes, &mut view);
        self.add_client(Client::Producer(Box::new(producer)));
    }

    pub(super) fn add_client(&mut self, client: Client) {
        self.clients.push(RoutedClient {
            client,
            is_connected: false,
            is_retired: false,
            queued: Vec::new(),
            wave: VecDeque::new(),
            sockets: BTreeMap::new(),
            visited: None,
            metadata: None,
            leaders: BTreeMap::new(),
            refresh_at: 0,
            route_at: None,
            wake_at: None,
        });
        self.plan_routing(self.clients.len() - 1, 100 * MILLISECOND);
    }

    fn view(&mut self) -> (View<'_>, &mut [RoutedClient]) {
        let view = View::new(self.now, &mut self.prng, &mut self.model, self.winding_down);
        (view, &mut self.clients)
    }

    fn with_client(&mut self, index: usize, act: impl FnOnce(&mut Client, &mut View<'_>) -> Wants) {
        let (mut view, clients) = self.view();
        let wants = act(&mut clients[index].client, &mut view);
        if wants.disconnect {
            return self.disconnect_client(index);
        }
        let routed = &mut self.clients[index];
        routed.queued.extend(wants.bytes);
        if let Some(nanos) = wants.wake_after.map(|nanos| nanos * CLUSTER_PACE)
            && routed.wake_at.is_none_or(|planned| self.now + nanos < planned)
        {
            routed.wake_at = Some(self.now + nanos);
            self.after(nanos, ClusterEvent::WakeClient(index));
        }
        let routed = &self.clients[index];
        if routed.route_at.is_none() && !routed.queued.is_empty() {
            let longest = routed.pause_nanos_max(self.winding_down, &self.seen.saturation);
            let nanos = self.prng.below(longest);
            self.plan_routing(index, nanos);
        }
    }

    fn plan_routing(&mut self, index: usize, nanos: u64) {
        self.clients[index].route_at = Some(self.now + nanos);
        self.after(nanos, ClusterEvent::RouteClient(index));
    }

    pub(super) fn wake_client(&mut self, index: usize) {
        let routed = &mut self.clients[index];
        if routed.wake_at.take_if(|at| *at == self.now).is_some() && routed.is_connected {
            self.with_client(index, Client::woken);
        }
    }

    pub(super) fn route_client(&mut self, index: usize) {
        let routed = &mut self.clients[index];
        if routed.route_at.take_if(|at| *at == self.now).is_none() || routed.is_retired {
            return;
        }
        if !std::mem::replace(&mut routed.is_connected, true) {
            self.begin_visit(index);
            self.with_client(index, Client::connected);
        } else if !routed.wave.is_empty() || self.send_wave(index).is_none() {
            self.disconnect_client(index);
        }
    }

    fn host_of(&self, client: usize) -> usize {
        self.nodes.len() + client % CLIENT_HOSTS
    }

    fn begin_visit(&mut self, index: usize) {
        let Some((entrance, _)) = self.clients[index].client.credentials() else { return };
        let last = self.clients[index].visited.map(|(node, _)| node);
        let (node, port) = self.choose_visit(entrance, last);
        let host = source_address(self.host_of(index));
        self.clients[index].visited = Some((node, port));
        self.clients[index].client.arrived(Visit { node, host });
    }

    /// Sends the queued requests. Returns `None` if one of them cannot be routed to a broker.
    fn send_wave(&mut self, index: usize) -> Option<()> {
        if let Some((node, _)) = self.clients[index].visited {
            for frame in frames(&std::mem::take(&mut self.clients[index].queued)) {
                self.send_request(index, node, &FramedRequest::new(frame), frame.to_vec());
            }
            self.plan_routing(index, REQUEST_TIMEOUT_NANOS);
            return Some(());
        }
        let serving = self.layout.brokers().filter(|node| self.nodes[*node].is_serving());
        let serving: Vec<usize> = serving.collect();
        let any = *serving.get(self.prng.below(serving.len().max(1) as u64) as usize)?;
        let newest = self.model.image()?;
        let routed = &mut self.clients[index];
        if routed.refresh_at <= self.now {
            routed.refresh_at = self.now + self.prng.below(400 * MILLISECOND);
            let first = self.nodes[any].shard(0)?;
            let offered = Arc::clone(first.cluster_image().unwrap_or(first.image()));
            // Keep the client's metadata if it is newer, so that it never returns to an old leader
            // (KIP-320).
            let known = routed.metadata.take().filter(|it| it.at.index > offered.at.index);
            routed.metadata = known.or(Some(offered));
        }
        let own = routed.metadata.clone()?;
        // Read from followers only in runs that never move log start offsets. Otherwise each
        // replica could report a different log start offset.
        let reads_followers =
            matches!(routed.client, Client::Consumer(_)) && !self.layout.cleanup.moves_starts();
        let mut timeout = REQUEST_TIMEOUT_NANOS >> self.prng.below(2);
        for frame in frames(&std::mem::take(&mut routed.queued)) {
            let request = FramedRequest::new(frame);
            let route = if let Some(node) = self.clients[index].client.addressee() {
                Some((node, frame.to_vec()))
            } else if request.api == ApiKey::Fetch {
                let follower = (reads_followers && self.prng.percent(25)).then(|| node_id(any));
                request.narrow_fetch(&newest, follower, &mut self.prng)
            } else if let Some(zombie) = self.zombie_for(&request) {
                Some((zombie, frame.to_vec()))
            } else if let Some(id) = request.produced(&newest)
                && !self.layout.elects_uncleanly
            {
                Some((self.clients[index].leader_of(id, &newest, node_id(any)), frame.to_vec()))
            } else {
                let is_fresh = request.is_read() || self.layout.elects_uncleanly;
                let target = request.target(if is_fresh { &newest } else { &own });
                let has_leader = |id: &_| is_fresh || node_index(*id).is_some();
                target.filter(has_leader).map(|id| (id, frame.to_vec()))
            };
            let (target, bytes) = route.unwrap_or_else(|| (node_id(any), frame.to_vec()));
            self.send_request(index, node_index(target)?, &request, bytes);
            if request.is_assigning() {
                timeout = ASSIGNMENT_TIMEOUT_NANOS;
            }
        }
        self.plan_routing(index, timeout);
        Some(())
    }

    /// A fenced broker that still believes it leads the request's partition. A producer with
    /// `acks=1` does not notice the failover, and keeps sending there.
    fn zombie_for(&self, request: &FramedRequest<'_>) -> Option<NodeId> {
        self.seen.fenced.iter().copied().filter(|_| request.is_acks_one()).find(|id| {
            let node = node_index(*id).map(|index| &self.nodes[index]);
            let first = node.filter(|node| node.is_serving()).and_then(|node| node.shard(0));
            first.is_some_and(|first| request.target(first.image()) == Some(*id))
        })
    }

    fn send_request(&mut self, index: usize, node: usize, of: &FramedRequest<'_>, bytes: Vec<u8>) {
        let from = (self.host_of(index), SocketUser::Client(index));
        let port = self.clients[index].visited.map_or(CLIENT_PORT, |(_, port)| port);
        let known = self.clients[index].sockets.get(&node).copied();
        let socket = known.unwrap_or_else(|| self.connect(from, node, port));
        let id = self.model.image().filter(|_| of.is_acks_one()).and_then(|it| of.produced(&it));
        let unreplicated_produce = id.map(|id| (id, of.version, self.now));
        let routed = &mut self.clients[index];
        routed.sockets.insert(node, socket);
        routed.wave.push_back(AwaitedResponse { node, socket, unreplicated_produce });
        self.send(socket, bytes);
    }

    pub(super) fn client_reads(&mut self, index: usize, socket: SocketId) {
        while let Some(awaited) = self.clients[index].wave.front().copied() {
            let received = &mut self.network.sockets[awaited.socket].received;
            let Some(frame) = frames(received).next().map(<[u8]>::to_vec) else { break };
            received.drain(..frame.len());
            let routed = &mut self.clients[index];
            routed.wave.pop_front();
            routed.route_at = routed.route_at.filter(|_| !routed.wave.is_empty());
            let node = &self.nodes[awaited.node];
            if let Some((id, version, sent)) = awaited.unreplicated_produce
                && node.is_serving()
                && node.replica(id).is_some()
                && !self.model.deleted.contains(&id.topic)
            {
                let result =
                    self.seen.duties.check((awaited.node, id), &frame[4..], (version, sent));
                self.model.judge("session", result);
                let tenures = &mut self.slow_disks.tenures;
                let result = tenures.responded((awaited.node, id), &frame[4..], (version, sent));
                self.model.judge("handed_over", result);
            }
            let sent = self.network.sockets[awaited.socket ^ 1].sent_at / CLUSTER_PACE;
            self.model.access.iter_mut().for_each(|history| history.response_sent = sent);
            self.with_client(index, |client, view| client.received(view, &frame));
            if std::mem::take(&mut self.model.site.has_turned_away) {
                return self.retire_client(index);
            }
        }
        if self.network.sockets[socket].has_ended {
            self.disconnect_client(index);
        }
    }

    pub(super) fn retire_client(&mut self, index: usize) {
        self.clients[index].is_retired = true;
        self.disconnect_client(index);
    }

    pub(super) fn disconnect_client(&mut self, index: usize) {
        let routed = &mut self.clients[index];
        (routed.is_connected, routed.refresh_at) = (false, 0);
        routed.queued.clear();
        routed.wave.clear();
        // Let only a producer's requests arrive after the disconnect; sequence numbers make late
        // batches harmless. Drop other requests: a late offset commit would overwrite a newer one.
        let may_arrive_late = matches!(routed.client, Client::Producer(_)) && !routed.is_retired;
        for socket in std::mem::take(&mut routed.sockets).into_values() {
            if !may_arrive_late {
                self.network.drop_unread(socket);
            }
            self.close(socket);
        }
        let (mut view, clients) = self.view();
        clients[index].client.disconnected(&mut view);
        let nanos = self.prng.below(100 * MILLISECOND);
        self.plan_routing(index, nanos);
    }

    /// Chooses the node and port for a client that talks to one node. The client often stays with
    /// its `last` node, so that it is among the first to reach that node after a restart.
    fn choose_visit(&mut self, entrance: Entrance, last: Option<usize>) -> (usize, u16) {
        let (nodes, port): (Vec<usize>, _) = match entrance {
            Entrance::Certificate => (self.layout.brokers().collect(), CLIENT_PORT),
            Entrance::Login => (self.layout.brokers().collect(), SASL_PORT),
            Entrance::Controller => (self.layout.controllers().collect(), CONTROLLER_PORT),
        };
        let image = self.model.image();
        let leader = image.and_then(|it| node_index(it.topic_named(VAULT)?.partitions[0].leader));
        let leader = leader.filter(|it| nodes.contains(it) && self.prng.percent(40));
        let any = nodes[self.prng.below(nodes.len() as u64) as usize];
        (last.filter(|_| self.prng.percent(50)).or(leader).unwrap_or(any), port)
    }
}
