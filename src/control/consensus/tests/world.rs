//! Quorum nodes with simulated disks, a simulated network and one clock.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::checks::QuorumLedger;
use super::node::{NodeRun, QuorumNode, ROOT, address_of, ms, settings};
use super::old_voters::{PeerRelease, granted_pre_vote};
use crate::config::ClusterSettings;
use crate::consensus::voters::endpoint;
use crate::consensus::{Quorum, QuorumConfig, QuorumEvent};
use crate::io::{DiskOp, FileName};
use crate::prng::Prng;
use crate::protocol::{ApiKey, Call, CallFailure, CallResponse, Message, ResponseHeader};
use crate::record::Batch;
use crate::trace::Event;
use crate::types::{Address, ClusterId, Instant, NodeId, Now, Offset, Timestamp};

#[derive(Debug)]
enum Delivery {
    Disk { number: u64, is_sync: bool },
    ClusterId(ClusterId),
    Request(u64, Call, Option<i16>),
    Response(u64, Result<Vec<u8>, CallFailure>),
}

#[derive(Debug)]
struct OpenCall {
    /// The calling node's index, run (`life`) and token; `None` for an admin tool.
    from: Option<(usize, u64, u64)>,
    to: Option<usize>,
    call: Call,
    version: i16,
    is_being_served: bool,
}

#[derive(Debug)]
pub(super) struct QuorumWorld {
    pub(super) now: Instant,
    pub(super) prng: Prng,
    pub(super) nodes: Vec<QuorumNode>,
    pub(super) ledger: QuorumLedger,
    /// Pairs of sender and receiver whose messages are dropped.
    pub(super) blocked: BTreeSet<(usize, usize)>,
    pub(super) loss_percent: u64,
    pub(super) delay_percent: u64,
    /// The probability that a node crashes soon after a vote, an election or a fetched snapshot.
    pub(super) ambush_percent: u64,
    pub(super) tool_responses: BTreeMap<u64, Result<Vec<u8>, CallFailure>>,
    pub(super) ticks: u64,
    /// The first call seen for each API, which tests use as a sample request.
    pub(super) samples: BTreeMap<ApiKey, Call>,
    agenda: BTreeMap<(Instant, u64), (usize, u64, Delivery)>,
    calls: BTreeMap<u64, OpenCall>,
    next_number: u64,
}

impl QuorumWorld {
    /// Creates controllers that all list each other, followed by brokers. No node is started.
    pub(super) fn new(seed: u64, controllers: usize, brokers: usize) -> Self {
        let mut prng = Prng::new(seed);
        let mut named = settings();
        if seed.is_multiple_of(2) {
            named.bootstrap_servers = (0..controllers).map(address_of).collect();
        } else {
            let voter = |index| (NodeId::new(index as i32), address_of(index));
            named.voters = (0..controllers).map(voter).collect();
        }
        let node = |index| {
            let settings = ClusterSettings { is_controller: index < controllers, ..named.clone() };
            QuorumNode::new(index, settings, &mut prng)
        };
        Self {
            now: Instant::new(0),
            nodes: (0..controllers + brokers).map(node).collect(),
            prng,
            ledger: QuorumLedger::default(),
            blocked: BTreeSet::new(),
            loss_percent: 0,
            delay_percent: 0,
            ambush_percent: 0,
            tool_responses: BTreeMap::new(),
            ticks: 0,
            samples: BTreeMap::new(),
            agenda: BTreeMap::new(),
            calls: BTreeMap::new(),
            next_number: 0,
        }
    }

    /// A node's clock. The wall clocks of different nodes are days apart.
    pub(super) fn clock(&self, index: usize) -> Now {
        let millis = 1_700_000_000_000 + self.now.get() / 1_000_000 - index as u64 * 100_000_000;
        Now::new(self.now, Timestamp::new(millis as i64))
    }

    pub(super) fn quorum(&mut self, index: usize) -> &mut Quorum {
        self.nodes[index].quorum.as_mut().expect("the node runs")
    }

    pub(super) fn start(&mut self, index: usize) {
        let now = self.clock(index);
        let node = &mut self.nodes[index];
        if node.quorum.is_some() {
            return;
        }
        let Address { host, port } = node.advertised.as_ref().unwrap_or(&node.address);
        let own = node.settings.is_controller.then(|| endpoint("CONTROLLER", host, *port));
        let config = QuorumConfig {
            node: node.key.node,
            directory_id: node.key.directory,
            cluster_id: node.cluster_id,
            root: FileName::new(ROOT),
            settings: node.settings.clone(),
            endpoints: own.into_iter().collect(),
            seed: self.prng.next_u64(),
            inherited: node.inherited.clone(),
        };
        (node.quorum, node.is_off, node.failure) = (Some(Quorum::new(now, config)), false, None);
        node.life += 1;
        self.drain(index);
    }

    pub(super) fn start_all(&mut self) {
        (0..self.nodes.len()).for_each(|index| self.start(index));
    }

    pub(super) fn stop(&mut self, index: usize) {
        let now = self.clock(index);
        if let Some(quorum) = &mut self.nodes[index].quorum {
            quorum.stop(now);
        }
    }

    /// Kills the node's process. Its connections are closed, as the kernel would close them.
    pub(super) fn kill(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        (node.quorum, node.run) = (None, NodeRun::default());
        node.life += 1;
        node.disk.abandon();
        self.calls.retain(|_, call| call.from.is_none_or(|(from, ..)| from != index));
        let is_closed = |call: &OpenCall| call.to == Some(index) && call.is_being_served;
        let closed = self.calls.iter().filter(|(_, call)| is_closed(call) && !node.is_off);
        for id in closed.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.respond(index, id, Err(CallFailure::Closed));
        }
    }

    pub(super) fn cut_power(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.disk.cut();
        (node.is_off, node.promises.unsynced) = (true, None);
        self.kill(index);
    }

    pub(super) fn replace_disk(&mut self, index: usize) {
        self.kill(index);
        let QuorumNode { life, release, ref settings, .. } = self.nodes[index];
        self.nodes[index] =
            QuorumNode { release, ..QuorumNode::new(index, settings.clone(), &mut self.prng) };
        (self.nodes[index].life, self.nodes[index].promises.is_incomplete) = (life, true);
    }

    /// The elected node with the highest epoch.
    pub(super) fn leader(&self) -> Option<usize> {
        let elected = (0..self.nodes.len()).filter(|index| self.nodes[*index].run.is_elected);
        elected.max_by_key(|index| self.nodes[*index].quorum.as_ref().map(Quorum::epoch))
    }

    /// Appends a batch on each node that considers itself the leader.
    pub(super) fn append(&mut self) {
        for index in 0..self.nodes.len() {
            if self.nodes[index].run.is_elected {
                let (now, prng) = (self.clock(index), &mut self.prng);
                let records: Vec<_> = (0..=prng.below(3))
                    .map(|_| prng.next_u64().to_be_bytes().repeat(1 + prng.below(30) as usize))
                    .collect();
                self.quorum(index).append(now, &records);
            }
        }
    }

    fn schedule(&mut self, after: Duration, index: usize, delivery: Delivery) {
        self.next_number += 1;
        let entry = (index, self.nodes[index].life, delivery);
        self.agenda.insert((self.now.after(after), self.next_number), entry);
    }

    fn transmit(&mut self, from: usize, to: usize, delivery: Delivery) {
        if !self.blocked.contains(&(from, to)) && !self.prng.percent(self.loss_percent) {
            let spread = if self.prng.percent(self.delay_percent) { 400_000 } else { 400 };
            let latency = Duration::from_micros(50 + self.prng.below(spread));
            self.schedule(latency, to, delivery);
        }
    }

    fn open(&mut self, from: Option<(usize, u64, u64)>, to: Option<usize>, call: Call) -> u64 {
        self.next_number += 1;
        let id = self.next_number;
        self.samples.entry(call.api()).or_insert_with(|| call.clone());
        let sender = from.map(|(index, ..)| index);
        let [own, other] =
            [sender, to].map(|at| at.map_or(PeerRelease::Current, |at| self.nodes[at].release));
        let version = own.min(other).version_of(&call);
        if let Some(sender) = sender.filter(|_| own.version_of(&call).is_none()) {
            // An old voter stands without asking, so its pre-votes succeed without a message.
            self.schedule(ms(0), sender, Delivery::Response(id, Ok(granted_pre_vote())));
        } else if let Some(to) = to {
            self.transmit(
                sender.unwrap_or(usize::MAX),
                to,
                Delivery::Request(id, call.clone(), version),
            );
        }
        let version = version.unwrap_or(call.newest().0);
        self.calls.insert(id, OpenCall { from, to, call, version, is_being_served: false });
        id
    }

    /// Sends a request as an admin tool. The response arrives in `tool_responses`.
    pub(super) fn submit(&mut self, to: usize, call: Call) -> u64 {
        self.open(None, Some(to), call)
    }

    fn respond(&mut self, index: usize, id: u64, result: Result<Vec<u8>, CallFailure>) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        call.is_being_served = false;
        match call.from {
            Some((from, ..)) => self.transmit(index, from, Delivery::Response(id, result)),
            None => drop(self.tool_responses.insert(id, result)),
        }
    }

    fn deliver(&mut self, index: usize, life: u64, delivery: Delivery) {
        let (now, node) = (self.clock(index), &mut self.nodes[index]);
        let Some(quorum) = &mut node.quorum else {
            if let (Delivery::Request(id, ..), false) = (delivery, node.is_off) {
                self.respond(index, id, Err(CallFailure::Refused));
            }
            return;
        };
        match delivery {
            Delivery::Request(id, _, None) => {
                return self.respond(index, id, Err(CallFailure::Unsupported));
            }
            Delivery::Request(id, call, Some(version)) => {
                let (_, body) = call.newest_of(&(version..=version)).unwrap();
                quorum.request_on(now, (id, ""), call.api(), version, 7, body);
                node.run.needed_at = self.now;
                self.calls.entry(id).and_modify(|call| call.is_being_served = true);
            }
            _ if life != node.life => return,
            Delivery::Disk { number, is_sync } => {
                let result = node.disk.complete(number);
                node.promises.unsynced.take_if(|_| is_sync && result.is_ok());
                quorum.disk_answered(now, 0, result);
            }
            Delivery::ClusterId(id) => {
                node.cluster_id = Some(id);
                quorum.cluster_id_stored(now);
            }
            Delivery::Response(id, result) => {
                let Some(OpenCall { from: Some((.., token)), to, version, .. }) =
                    self.calls.remove(&id)
                else {
                    return;
                };
                let response = result.as_ref().map(|body| CallResponse { version, body });
                quorum.answered(now, token, response.map_err(|failure| *failure));
                let server = to.filter(|_| result.is_err());
                if let Some(server) = server.and_then(|to| self.nodes[to].quorum.as_mut()) {
                    server.abandon(id);
                }
            }
        }
        self.drain(index);
    }

    fn drain(&mut self, index: usize) {
        while let Some(event) = self.nodes[index].quorum.as_mut().and_then(Quorum::next_event) {
            self.handle(index, event);
            match &mut self.nodes[index].run.fuse {
                Some(0) if self.prng.percent(50) => self.kill(index),
                Some(0) => self.cut_power(index),
                Some(left) => *left -= 1,
                None => {}
            }
        }
    }

    fn ambush(&mut self, index: usize) {
        if self.prng.percent(self.ambush_percent) {
            self.nodes[index].run.fuse = Some(self.prng.below(8));
        }
    }

    fn handle(&mut self, index: usize, event: QuorumEvent) {
        let (now, node) = (self.clock(index), &mut self.nodes[index]);
        self.ledger.check_event(node, &event);
        match event {
            QuorumEvent::Call { token, address, call, timeout, .. } => {
                let from = Some((index, node.life, token));
                let is_there =
                    |it: &QuorumNode| it.address == address || it.alias.as_ref() == Some(&address);
                let to = self.nodes.iter().position(is_there);
                let id = self.open(from, to, call);
                let unknown = (ms(1), CallFailure::Unreachable);
                let (after, failure) = to.map_or(unknown, |_| (timeout, CallFailure::TimedOut));
                self.schedule(after, index, Delivery::Response(id, Err(failure)));
            }
            QuorumEvent::Respond { request, frame } => {
                let Some(OpenCall { call, version, .. }) = self.calls.get(&request) else { return };
                let version = call.api().response_header_version(*version);
                let (_, body) = ResponseHeader::decode_prefix(&frame[4..], version).unwrap();
                if self.ledger.note_granted_vote(node, call, body) {
                    self.ambush(index);
                }
                self.respond(index, request, Ok(body.to_vec()));
            }
            QuorumEvent::Malformed { .. } => panic!("a request was malformed"),
            QuorumEvent::Disk { op, .. } => {
                if let DiskOp::Write { bytes, .. } = &op {
                    let base = Batch::first(bytes).unwrap().header().base_offset;
                    node.promises.unsynced.get_or_insert(base.get());
                }
                let is_sync = matches!(op, DiskOp::Sync { .. });
                let is_durable =
                    matches!(op, DiskOp::SyncDirectory { .. } | DiskOp::WriteFile { .. });
                node.syncs += u64::from(is_sync || is_durable);
                let (number, nanos) = node.disk.submit(op);
                self.schedule(
                    Duration::from_nanos(nanos),
                    index,
                    Delivery::Disk { number, is_sync },
                );
            }
            QuorumEvent::ClusterId(id) => self.schedule(ms(1), index, Delivery::ClusterId(id)),
            QuorumEvent::Formatted => {}
            QuorumEvent::WantsSnapshot => {
                let NodeRun { applied, checksum, .. } = node.run;
                let records = vec![checksum.to_be_bytes().to_vec(), vec![0; 400]];
                let end = Offset::new(applied.end);
                self.quorum(index).write_snapshot(now, end, applied.epoch, records);
            }
            QuorumEvent::Log(Event::Cluster(text) | Event::ClusterProblem(text)) => {
                node.messages.push(format!("{} ms: {text}", self.now.get() / 1_000_000));
                if text.starts_with("fetched") || text.starts_with("the voters of") {
                    self.ambush(index);
                }
            }
            QuorumEvent::Failed(reason) => {
                node.failure = Some(reason);
                self.kill(index);
            }
            QuorumEvent::Stopped => self.kill(index),
            _ => {}
        }
    }

    /// Runs the next event. Returns false if no event is due by `limit`.
    fn step(&mut self, limit: Instant) -> bool {
        let deadlines = self.nodes.iter().enumerate().filter_map(|(index, node)| {
            // Delay each tick slightly, as a real event loop does, so that several inputs may share
            // one tick.
            let at = node.quorum.as_ref()?.deadline()?.after(Duration::from_micros(20));
            Some((at.max(node.run.paused_until), Some(index)))
        });
        let next = deadlines.chain(self.agenda.keys().next().map(|(at, _)| (*at, None))).min();
        let Some((at, ticking)) = next.filter(|(at, _)| *at <= limit) else {
            self.now = limit;
            return false;
        };
        self.now = self.now.max(at);
        if let Some(index) = ticking {
            let now = self.clock(index);
            self.ticks += 1;
            self.quorum(index).tick(now);
            self.ledger.check_node(&mut self.nodes[index], self.now);
            self.drain(index);
        } else if let Some(((_, number), (index, life, delivery))) = self.agenda.pop_first() {
            match self.nodes[index].run.paused_until {
                until if until <= self.now => self.deliver(index, life, delivery),
                until => drop(self.agenda.insert((until, number), (index, life, delivery))),
            }
        }
        true
    }

    pub(super) fn run(&mut self, time: Duration) {
        let limit = self.now.after(time);
        while self.step(limit) {}
    }

    #[track_caller]
    pub(super) fn run_until(&mut self, time: Duration, is_done: impl Fn(&Self) -> bool) {
        let limit = self.now.after(time);
        while !is_done(self) {
            assert!(self.step(limit), "no progress within {time:?}\n{}", self.describe());
        }
    }

    /// Whether all running nodes have caught up with one leader, and all auto-joining controllers
    /// have become voters.
    pub(super) fn is_settled(&self) -> bool {
        let Some(leader) = self.leader().and_then(|index| self.nodes[index].running()) else {
            return false;
        };
        self.nodes.iter().all(|node| {
            let Some(quorum) = &node.quorum else { return true };
            let joins = node.settings.is_controller && node.settings.auto_join;
            node.run.applied == leader.log.last()
                && quorum.leader_id() == leader.leader_id()
                && !quorum.standing.needs_repair()
                && quorum.storage.busy_since().is_none()
                && (!joins || quorum.standing.was_voter())
        })
    }

    /// Waits for a leader, and for all nodes to apply a new batch.
    #[track_caller]
    pub(super) fn settle(&mut self, time: Duration) {
        self.run_until(time, Self::is_settled);
        self.append();
        self.run_until(time, Self::is_settled);
    }

    fn describe(&self) -> String {
        let describe = |node: &QuorumNode| {
            let state = node.quorum.as_ref().map(|quorum| {
                let (election, role, last) = (quorum.election, &quorum.role, quorum.log.last());
                format!("{election:?} {role:?} {last:?} {} {:?}", quorum.voters(), quorum.standing)
            });
            let said = &node.messages[node.messages.len().saturating_sub(4)..];
            format!("{}: {state:?} {:?} {said:#?}\n", node.key, node.failure)
        };
        self.nodes.iter().map(describe).collect()
    }
}
