//! The processes of the simulated nodes: how they start, run their shards' event loop turns, and
//! end.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::layout::{ClusterLayout, node_id};
use super::network::SocketId;
use super::pauses::DiskPauses;
use super::{ClusterEvent, ClusterWorld, MILLISECOND, ShardPlace};
use crate::broker::{SimBroker, Wish, shard_configs};
use crate::config::BrokerSettings;
use crate::disks::Disks;
use crate::model::CLUSTER_PACE;
use crate::partition::Partition;
use crate::prng::Prng;
use crate::security::AccessHistory;
use crate::shard::{Effect, Exit, Input, Shard};
use crate::tier::BrokerPlace;
use crate::types::{Instant, Now, ShardId, Timestamp, TopicPartition};
use crate::world::{CAPACITY, EPOCH_MILLIS};

/// Maximum usual delay from a shard's first queued input to its event loop turn. Inputs that arrive
/// meanwhile are handled in the same turn.
const TURN_NANOS_MAX: u64 = 300_000;
/// Limit on consecutive event loop turns after which a shard's deadline is still in the past. A
/// shard that exceeds it is reported as spinning.
const BUSY_TURNS_MAX: u32 = 500;

#[derive(Debug)]
pub(super) enum ShardArrival {
    Input(Box<Input>),
    Readable(SocketId),
}

/// The simulator's state for one shard: its queued inputs, timer and sockets.
#[derive(Debug, Default)]
pub(super) struct SimCore {
    arrivals: VecDeque<ShardArrival>,
    turn_at: Option<u64>,
    /// The shard's last deadline for which an event loop turn was scheduled.
    timer_at: u64,
    busy_turns: u32,
    pub(super) is_listening: bool,
    /// The shard's sockets, by connection id.
    pub(super) sockets: BTreeMap<u64, SocketId>,
}

/// How a process is killed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Crash {
    pub(super) cuts_power: bool,
    pub(super) down_nanos: u64,
}

#[derive(Debug)]
pub(super) struct SimProcess {
    pub(super) broker: SimBroker,
    pub(super) cores: Vec<SimCore>,
    pub(super) is_standalone: bool,
    pub(super) listens_for_nodes: bool,
    pub(super) disk_requests: u32,
    pub(super) paused_until: u64,
    /// Set once the process was asked to stop: nanoseconds that the node stays down afterwards.
    pub(super) stopping: Option<u64>,
    started: u64,
    /// Number of requests that full disks had refused before the process started.
    refused_before: u64,
}

#[derive(Debug)]
pub(super) struct SimNode {
    pub(super) disks: Disks,
    pub(super) process: Option<SimProcess>,
    pub(super) backup: Option<Disks>,
    pub(super) starts: u32,
    pub(super) has_power: bool,
    pub(super) settings: Arc<BrokerSettings>,
    /// A pending crash, with the number of shard effects to carry out before it happens. The count
    /// continues across a restart of the process.
    pub(super) doom: Option<(u64, Crash)>,
    pub(super) clock_ahead_millis: i64,
    /// No new disk request completes before this time.
    pub(super) stalled_until: u64,
    /// Factor by which disk requests are slower than in a single-node run.
    disk_slowness: u64,
    pauses: Option<DiskPauses>,
}

impl SimNode {
    pub(super) fn new(layout: &ClusterLayout, node: usize, prng: &mut Prng) -> Self {
        Self {
            disks: Disks::new(&layout.directories, CAPACITY, prng),
            process: None,
            backup: None,
            starts: 0,
            has_power: true,
            settings: Arc::new(layout.settings(node, layout.grows_from == Some(node))),
            doom: None,
            clock_ahead_millis: 0,
            stalled_until: 0,
            disk_slowness: 1 << prng.below(if layout.has_slow_replicas { 2 } else { 5 }),
            pauses: (layout.has_disk_quorums && !layout.has_slow_replicas)
                .then(|| DiskPauses::draw(prng)),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.process.as_ref().is_none_or(|process| {
            process.disk_requests == 0 && process.cores.iter().all(|core| core.arrivals.is_empty())
        })
    }

    pub(super) fn is_serving(&self) -> bool {
        self.process.as_ref().is_some_and(|process| {
            process.stopping.is_none() && process.cores.iter().all(|core| core.is_listening)
        })
    }

    pub(super) fn has_sound_disks(&self) -> bool {
        (0..self.disks.len()).all(|disk| self.disks.is_sound(disk))
    }

    pub(super) fn shards(&self) -> impl Iterator<Item = &Shard> {
        self.process.iter().flat_map(|process| process.broker.shards.iter().flatten())
    }

    pub(super) fn shard(&self, shard: u16) -> Option<&Shard> {
        self.process.as_ref()?.broker.shards[usize::from(shard)].as_ref()
    }

    pub(super) fn replica(&self, id: TopicPartition) -> Option<&Partition> {
        self.shards().find_map(|it| Some(it.store().partition(it.store().slot(id)?)))
    }

    /// Whether a replica is in transit between shards, where no check can see it.
    pub(super) fn is_transferring(&self, id: TopicPartition) -> bool {
        self.replica(id).is_none() && self.shards().any(|it| it.placement().route(id).is_none())
    }

    /// The node's clocks. The monotonic clock restarts with each process.
    pub(super) fn clock(&self, now: u64) -> Now {
        let started = self.process.as_ref().map_or(0, |process| process.started);
        let millis = EPOCH_MILLIS + (now / MILLISECOND) as i64 + self.clock_ahead_millis;
        Now::new(Instant::new(now - started), Timestamp::new(millis))
    }
}

impl ClusterWorld<'_> {
    pub(super) fn process_at(&mut self, place: ShardPlace) -> Option<&mut SimProcess> {
        let node = &mut self.nodes[place.node];
        node.process.as_mut().filter(|_| node.starts == place.process)
    }

    pub(super) fn core_at(&mut self, place: ShardPlace) -> Option<&mut SimCore> {
        Some(&mut self.process_at(place)?.cores[usize::from(place.shard)])
    }

    pub(super) fn start(&mut self, index: usize) {
        let drawn = [1, 1, 2, 2, 3, 4][self.prng.below(6) as usize];
        let shards = self.layout.size.map_or(drawn, |size| size.shards);
        let node = &mut self.nodes[index];
        let is_standalone = node.settings.cluster.is_none();
        let mut configs = shard_configs(shards, &mut self.prng, &node.settings);
        for config in &mut configs {
            config.identity = self.layout.identity(index, is_standalone);
            let inode = u64::from(self.as_stranger.is_some());
            let place = |first| BrokerPlace::new(0, inode, b"", first);
            config.identity.place = config.identity.endpoints.first().map(place);
            config.balance = self.layout.balance;
            config.is_short_of_space = self.layout.has_tight_starts;
            config.store.checkpoint_interval *= 2 * CLUSTER_PACE as u32;
            config.store.retention_interval *= CLUSTER_PACE as u32;
            config.store.compaction.backoff *= 2 * CLUSTER_PACE as u32;
        }
        node.disks.begin_life();
        self.names.starts(index);
        self.model
            .access
            .iter_mut()
            .for_each(|it| it.process_started(index, self.now / CLUSTER_PACE));
        (node.starts, node.has_power) = (node.starts + 1, true);
        node.process = Some(SimProcess {
            broker: SimBroker::new(configs).borrowing(self.layout.pool_interval),
            cores: (0..shards).map(|_| SimCore::default()).collect(),
            is_standalone,
            listens_for_nodes: false,
            disk_requests: 0,
            paused_until: 0,
            stopping: None,
            started: self.now,
            refused_before: node.disks.counts().refused_full,
        });
        self.tell(|_| format!("node {} starts with {shards} shards", node_id(index)));
        self.give_all(index, || Input::Start);
        self.retransmit();
    }

    /// Restarts the standalone broker with the settings of a cluster.
    pub(super) fn grow(&mut self, node: usize) {
        // Wait until the standalone broker serves, so that it has data to bring into the cluster.
        if !self.nodes[node].is_serving() {
            return self.after(200 * MILLISECOND, ClusterEvent::Grow(node));
        }
        self.nodes[node].settings = Arc::new(self.layout.settings(node, false));
        self.report.cluster.grown += 1;
        match self.prng.below(3) {
            0 => self.stop(node, MILLISECOND),
            way => self.crash(node, Crash { cuts_power: way == 1, down_nanos: MILLISECOND }),
        }
    }

    pub(super) fn stop(&mut self, node: usize, down_nanos: u64) {
        let was_serving = self.nodes[node].is_serving();
        let Some(process) = &mut self.nodes[node].process else { return };
        if process.stopping.replace(down_nanos).is_none() {
            // A stop during the start is not clean, as in Kafka: `BrokerServer.shutdown` then stores
            // the broker epoch -1.
            if !was_serving {
                self.seen.crashes.crashed(node, self.now);
            }
            self.give_all(node, || Input::Stop);
        }
    }

    /// Ends a node's process, and plans its next start.
    pub(super) fn crash(&mut self, index: usize, crash: Crash) {
        let node = &mut self.nodes[index];
        let truncations = node.shards().map(|shard| shard.store().figures().truncations);
        self.report.cluster.truncations += truncations.sum::<u64>();
        let extras = node.shards().map(|shard| shard.replication_figures().extra_connections);
        self.report.extra_connections += extras.sum::<u64>();
        let Some(process) = node.process.take() else { return };
        self.report.replica_transfers += process.broker.partition_transfers();
        if process.broker.shards.iter().any(Option::is_some) || !node.has_sound_disks() {
            self.seen.crashes.crashed(index, self.now);
        }
        drop(process);
        self.model
            .access
            .iter_mut()
            .for_each(|it| it.process_ended(index, self.now / CLUSTER_PACE));
        // Cut the power after a disk failure too. Writes that the disk dropped stay readable from
        // the cache, so their loss would otherwise never show.
        if crash.cuts_power || !node.has_sound_disks() {
            node.disks.stop_failing();
            node.disks.cut();
        } else {
            node.disks.abandon();
        }
        node.has_power = !crash.cuts_power;
        let how = if crash.cuts_power { "loses power" } else { "ends" };
        self.tell(|_| format!("node {} {how}", node_id(index)));
        self.close_sockets_of(index);
        self.after(crash.down_nanos, ClusterEvent::Start(index));
    }

    fn give_all(&mut self, node: usize, input: fn() -> Input) {
        let process = self.nodes[node].starts;
        for shard in 0..self.nodes[node].shards().count() as u16 {
            self.give(ShardPlace { node, process, shard }, input());
        }
    }

    pub(super) fn give(&mut self, place: ShardPlace, input: Input) {
        self.arrive(place, ShardArrival::Input(Box::new(input)));
    }

    pub(super) fn arrive(&mut self, place: ShardPlace, arrival: ShardArrival) {
        // Now and then a core falls behind the others.
        let nanos_max = if self.prng.percent(1) { 30 * TURN_NANOS_MAX } else { TURN_NANOS_MAX };
        let (now, nanos) = (self.now, self.prng.below(nanos_max));
        let Some(core) = self.core_at(place) else { return };
        core.arrivals.push_back(arrival);
        if core.turn_at.is_none() {
            core.turn_at = Some(now + nanos);
            self.after(nanos, ClusterEvent::Turn(place));
        }
    }

    /// Passes all queued inputs to a shard, and carries out its effects.
    pub(super) fn turn(&mut self, place: ShardPlace) {
        let (now, clock) = (self.now, self.nodes[place.node].clock(self.now));
        let Some(process) = self.process_at(place) else { return };
        let core = &mut process.cores[usize::from(place.shard)];
        if core.turn_at.unwrap_or(core.timer_at) != now {
            return;
        }
        if process.paused_until > now {
            core.turn_at = Some(process.paused_until);
            let nanos = process.paused_until - now;
            return self.after(nanos, ClusterEvent::Turn(place));
        }
        core.turn_at = None;
        let (arrivals, mut wishes) = (std::mem::take(&mut core.arrivals), Vec::new());
        let removed = self.removed_leaders(place);
        for arrival in arrivals {
            self.watch_removed_leaders(place, &removed);
            match arrival {
                ShardArrival::Input(input) => self.handle(place, *input, &mut wishes),
                ShardArrival::Readable(socket) => self.read_socket(place, socket, &mut wishes),
            }
        }
        let SimNode { process: Some(process), disks, .. } = &mut self.nodes[place.node] else {
            unreachable!("inputs do not end a process")
        };
        process.broker.end_turn(clock, place.shard, disks, &mut wishes);
        self.plan_timer(place);
        self.watch_removed_leaders(place, &removed);
        self.watch(place);
        self.show_access(place, AccessHistory::observe);
        for wish in wishes {
            self.count_effect(place.node);
            if self.process_at(place).is_none() {
                break;
            }
            if let Some(meter) = &mut self.meter {
                meter.count_wish(&wish);
            }
            self.grant(place, wish);
        }
    }

    pub(super) fn handle(&mut self, place: ShardPlace, input: Input, wishes: &mut Vec<Wish>) {
        let node = &mut self.nodes[place.node];
        let clock = node.clock(self.now);
        let process = node.process.as_mut().expect("it has its turn");
        process.broker.handle(clock, place.shard, input, &node.disks, wishes);
        self.show_access(place, AccessHistory::observe);
    }

    fn plan_timer(&mut self, place: ShardPlace) {
        let now = self.now;
        let process = self.process_at(place).expect("it has its turn");
        let deadline = process.broker.shard(place.shard).and_then(|shard| shard.deadline());
        let Some(at) = deadline.map(|it| it.get().saturating_add(process.started)) else { return };
        let core = &mut process.cores[usize::from(place.shard)];
        core.busy_turns = if at <= now { core.busy_turns + 1 } else { 0 };
        let (at, is_spinning) = (at.max(now + 10_000), core.busy_turns > BUSY_TURNS_MAX);
        if std::mem::replace(&mut core.timer_at, at) != at {
            self.after(at - now, ClusterEvent::Turn(place));
        }
        if is_spinning {
            self.model.broken("rests", format!("the deadline of {place} stays in the past"));
        }
    }

    fn count_effect(&mut self, node: usize) {
        match self.nodes[node].doom.take() {
            Some((0, crash)) => self.crash(node, crash),
            doom => self.nodes[node].doom = doom.map(|(left, crash)| (left - 1, crash)),
        }
    }

    fn grant(&mut self, place: ShardPlace, wish: Wish) {
        let slowness = self.nodes[place.node].disk_slowness;
        let process = self.process_at(place).expect("the caller has checked");
        let core = &mut process.cores[usize::from(place.shard)];
        match wish {
            Wish::Disk { owner, token, number, nanos, .. } => {
                process.disk_requests += 1;
                let nanos = if nanos < MILLISECOND { nanos * slowness } else { nanos };
                let nanos = nanos + self.nodes[place.node].stalled_until.saturating_sub(self.now);
                let is_healing = self.model.cluster.as_ref().is_some_and(|it| it.is_healing);
                let pauses = self.nodes[place.node].pauses.filter(|_| !is_healing);
                let nanos = nanos + pauses.map_or(0, |it| it.delay_nanos(self.now));
                let disk = self.nodes[place.node].disks.holder_of(number);
                let nanos = nanos + self.slow_disks.delay_nanos(place.node, disk);
                self.after(nanos, ClusterEvent::Disk { place, owner, token, number });
            }
            Wish::Message { from, to, message } => {
                let input = Input::Message { from: ShardId::new(from), message };
                self.give(ShardPlace { shard: to, ..place }, input);
            }
            Wish::Job { job, .. } => self.within(5 * MILLISECOND, ClusterEvent::Job(place, job)),
            Wish::Login { check, .. } => {
                self.within(5 * MILLISECOND, ClusterEvent::Login(place, check))
            }
            Wish::Bytes { connection, bytes } => {
                let Some(socket) = core.sockets.get(&connection).copied() else { return };
                self.send(socket, bytes);
            }
            Wish::Close { connection } => {
                let Some(socket) = core.sockets.remove(&connection) else { return };
                self.close(socket);
            }
            Wish::Resume { connection } => {
                let Some(socket) = core.sockets.get(&connection).copied() else { return };
                self.resume(socket);
            }
            Wish::HandOver { connection, to, state } => {
                let socket = core.sockets.remove(&connection).expect("the shard had it");
                self.hand_over(socket, ShardPlace { shard: to, ..place }, state);
            }
            Wish::CpuTime { times, .. } => self.give(place, Input::CpuTime(times)),
            Wish::Listen { .. } => {
                core.is_listening = true;
                self.show_access(place, AccessHistory::listens);
                self.accept(place.node);
            }
            Wish::Exit { exit, .. } => self.exited(place, exit),
            Wish::Other(effect) => self.carry_out(place, effect),
        }
    }

    fn carry_out(&mut self, place: ShardPlace, effect: Effect) {
        let process = self.process_at(place).expect("the caller has checked");
        match effect {
            Effect::ListenForNodes => {
                process.listens_for_nodes = true;
                self.accept(place.node);
            }
            Effect::StopListening => process.cores[usize::from(place.shard)].is_listening = false,
            Effect::Connect { connection, address, .. } => {
                self.connect_shard(place, connection, address);
            }
            Effect::Log(crate::trace::Event::StraySegments { from, .. })
                if self.nodes[place.node].disks.counts().syncs_failed == 0 =>
            {
                self.model
                    .broken("recovery", format!("{place} set its own segments aside: {from}"));
            }
            Effect::Bucket { token, op } => {
                let (prng, disks) = (&mut self.prng, &mut self.nodes[place.node].disks);
                let (now, is_faulty, sender) = (self.now, !self.winding_down, (place, token));
                for (nanos, event) in self.bucket.ask(now, is_faulty, prng, disks, sender, op) {
                    self.after(nanos, ClusterEvent::Bucket(event));
                }
            }
            Effect::Figures(order) if self.layout.site.is_some() => {
                self.figure_orders.push((place, *order))
            }
            Effect::Resolve(host) => {
                let Some(nanos) = self.names.look_up(place, &host) else { return };
                self.after(nanos, ClusterEvent::Lookup(place, host));
            }
            Effect::Log(event) => self.tell(|_| format!("{place}: {event:?}")),
            _ => {}
        }
    }

    fn exited(&mut self, place: ShardPlace, exit: Exit) {
        self.tell(|_| format!("{place} exits: {exit:?}"));
        let node = &mut self.nodes[place.node];
        let (is_serving, is_sound) = (node.is_serving(), node.has_sound_disks());
        let process = node.process.as_mut().expect("it has its turn");
        let was_full = node.disks.counts().refused_full > process.refused_before;
        let down_nanos = match (&exit, process.stopping) {
            (Exit::Stopped, Some(down_nanos)) => {
                process.broker.shards[usize::from(place.shard)] = None;
                if node.shards().next().is_some() {
                    return;
                }
                down_nanos
            }
            (Exit::Failed(_), _) if !node.disks.is_sound(0) => 100 * MILLISECOND,
            (Exit::Failed(_), _) if !is_serving && (was_full || !is_sound) => 300 * MILLISECOND,
            (Exit::Failed(_), _)
                if !is_serving && self.seen.may_refuse_start == Some(place.node) =>
            {
                self.seen.may_refuse_start = None;
                return self.empty_damaged_node(place.node);
            }
            _ => {
                let property = if is_serving { "serving" } else { "recovery" };
                return self.model.broken(property, format!("{place} ended: {exit:?}"));
            }
        };
        self.crash(place.node, Crash { cuts_power: false, down_nanos });
    }

    pub(super) fn answer_lookup(&mut self, place: ShardPlace, host: String) {
        let lookup = match self.names.answer(&self.layout, place, host) {
            Ok(lookup) => Arc::new(lookup),
            Err(violation) => return self.model.violated(violation),
        };
        for shard in 0..self.process_at(place).map_or(0, |process| process.cores.len() as u16) {
            self.give(ShardPlace { shard, ..place }, Input::Resolved(Arc::clone(&lookup)));
        }
    }
}
