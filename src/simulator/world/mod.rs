//! The simulation of a single node: a broker, its disks, clients, and a clock that jumps from event
//! to event. Everything is determined by the plan.

mod foreign;
mod hang;
mod lives;
mod network;
mod replicas;
mod security;
mod slow_readers;
#[cfg(test)]
mod tests;
mod transactions;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::broker::{SimBroker, Wish, shard_configs};
use super::client::{
    Admin, Client, Consumer, Deleter, Member, Mover, PeriodicClient, Producer, share_clients,
};
use super::disks::Disks;
use super::faults::{Fault, Planned};
use super::model::{Cleanup, Model};
use super::report::{RunReport, Violation};
use super::security::{AccessHistory, mechanism};
use super::settings::{cleanup, compression, directories, loses_memory, members, modes, settings};
use super::shares::{ShareModel, SharePlan};
use super::{balancing, check};
use crate::balance::ThreadTimes;
use crate::config::BrokerSettings;
use crate::io::simulated::Rot;
use crate::partitions::Job;
use crate::plan::{Feature, Plan};
use crate::prng::Prng;
use crate::record::crc32c;
use crate::shard::{Effect, Exit, Input, LoginCheck, Message, TransferredConnection};
use crate::size::RunSize;
use crate::types::{Instant, NodeId, Now, ShardId, Timestamp};

/// Time limit for all clients to finish after the last fault. Also the limit for a broker to stop
/// and start again.
const FINISH_NANOS: u64 = 30_000_000_000;
/// Maximum delay from a shard's input to the end of its event loop turn. Inputs that arrive
/// meanwhile share that turn.
const TURN_NANOS_MAX: u64 = 60_000;
/// Event limit that detects livelock; more than any terminating run needs.
const EVENTS_MAX: u64 = 1_500_000;
pub(super) const CAPACITY: u64 = 256 << 20;
/// Number of simulated events between two checks of all partitions. Such a check costs more than
/// most events.
const CHECKED_EVENTS: u64 = 100;
/// The time that a response takes to its client.
const RESPONSE_NANOS: u64 = 50_000;
/// The wall clock at the start of a run.
pub(super) const EPOCH_MILLIS: i64 = 1_700_000_000_000;
/// How far the wall clock jumps forward: longer than records are retained.
const AHEAD_MILLIS: i64 = 30 * 86_400_000;
/// In runs with a clock jump, the time from the broker's start until its wall clock jumps forward.
const RIGHT_NANOS: u64 = 5_000_000;

/// A scheduled event.
#[derive(Debug)]
enum Event {
    Disk { life: u32, shard: u16, owner: u32, token: u32, number: u64, commit: bool },
    Message { life: u32, from: u16, to: u16, message: Message },
    Job { life: u32, shard: u16, job: Box<Job> },
    Login { life: u32, shard: u16, check: Box<LoginCheck> },
    Adopt { life: u32, shard: u16, connection: u64, state: Box<TransferredConnection> },
    CpuTime { life: u32, shard: u16, times: ThreadTimes },
    TurnEnd { life: u32, shard: u16 },
    ToBroker { connection: u64 },
    ToClient { connection: u64, bytes: Vec<u8> },
    Connect { client: usize },
    Closed { connection: u64 },
    Wake { client: usize },
    Fault,
    HangStep,
    SlowReaders { life: u32 },
    Cut { life: u32 },
    Replicas { life: u32 },
    EndSlow { disk: usize },
    EndFull { disk: usize },
    Start,
}

impl Event {
    /// The event's contribution to the trace hash. Equal hashes show that two runs of a seed are
    /// identical, including the bytes sent to clients.
    fn digest(&self) -> u64 {
        match self {
            Self::Disk { shard, owner, token, number, .. } => {
                number.rotate_left(40)
                    ^ u64::from(*shard)
                    ^ u64::from(owner ^ token.rotate_left(16))
            }
            Self::ToClient { connection, bytes } => connection << 32 | u64::from(crc32c(bytes)),
            Self::ToBroker { connection } | Self::Closed { connection } => !connection,
            Self::Connect { client } | Self::Wake { client } => 1 << 20 | *client as u64,
            Self::Message { from, to, .. } => 2 << 40 | u64::from(*from) << 16 | u64::from(*to),
            _ => 3,
        }
    }
}

/// The parameters of a single-node run.
#[derive(Clone, Debug)]
pub struct RunConfig {
    pub plan: Plan,
    /// The faults, in order.
    pub faults: Vec<Planned>,
    /// The numbers of non-transactional producers and consumers.
    pub producers: u32,
    pub consumers: u32,
}

impl RunConfig {
    /// The faults, replaced by milder ones if they would lose records that were acknowledged from
    /// memory.
    fn planned(&self) -> VecDeque<Planned> {
        let mut planned: VecDeque<Planned> = self.faults.iter().copied().collect();
        if self.plan.has(Feature::MemoryAcks) && !loses_memory(self.plan) {
            planned.iter_mut().for_each(|planned| planned.fault = planned.fault.sparing_memory());
        }
        planned
    }
}

/// The network state of a connection.
#[derive(Debug)]
struct Link {
    client: usize,
    to_broker: VecDeque<u8>,
    /// Set while the broker does not read from the connection.
    asleep: bool,
    delivering: bool,
}

pub(super) struct World {
    config: RunConfig,
    prng: Prng,
    now: u64,
    sequence: u64,
    events: BTreeMap<(u64, u64), Event>,
    disks: Disks,
    broker: Option<SimBroker>,
    /// Identifies the current broker process, so that events for earlier processes are dropped.
    life: u32,
    shards: u16,
    listening: Vec<bool>,
    exits: u16,
    /// When each shard's current event loop turn ends.
    turn_at: Vec<Option<u64>>,
    commits_on_way: u32,
    cut_at_commit: bool,
    /// The pending power cut, for the report.
    coming: Option<Fault>,
    recovery_steps: Option<u32>,
    /// The damaged metadata snapshot, if any.
    rot: Option<Rot>,
    foreign: foreign::ForeignSegments,
    hangs: hang::Hangs,
    slow_readers: slow_readers::SlowReaders,
    /// Number of requests that a full disk had refused before the broker last started.
    refused_before: u64,
    stopping: bool,
    /// When the broker last served.
    served: u64,
    /// When the broker last started.
    started: u64,
    clients: Vec<Client>,
    /// Each client's connection.
    connections: Vec<Option<u64>>,
    /// When each client is woken.
    wake_at: Vec<Option<u64>>,
    links: BTreeMap<u64, Link>,
    next_connection: u64,
    model: Model,
    replicas: replicas::Replicas,
    planned: VecDeque<Planned>,
    winding_down: bool,
    settings: Arc<BrokerSettings>,
    report: RunReport,
    wishes: Vec<Wish>,
}

impl World {
    pub(super) fn new(config: RunConfig) -> Self {
        let (plan, mut prng) = (config.plan, Prng::new(config.plan.seed));
        let directories = directories(plan);
        let mut disks = Disks::new(&directories, CAPACITY, &mut prng);
        if plan.has(Feature::CopyOnWrite) {
            disks.copy_on_write();
        }
        let (cleanup, for_cleanup) = cleanup(plan);
        let (members, for_members) = members(plan);
        let mut others = [for_cleanup, for_members, security::settings(plan)].concat();
        others.extend(modes(plan));
        others.extend(plan.size.map(|size| format!("num.partitions={}", size.total_shards())));
        let compression = compression(plan);
        others.extend(compression.map(|codec| format!("compression.type={codec}")));
        let share_plan = SharePlan::new(plan, 1);
        others.extend_from_slice(&share_plan.settings);
        let settings = share_plan.shorten_locks(settings(&mut prng, &directories, &others));
        let shares = ShareModel::new(&share_plan);
        let mut world = Self {
            planned: config.planned(),
            config,
            prng,
            now: 1,
            sequence: 0,
            events: BTreeMap::new(),
            disks,
            broker: None,
            life: 0,
            shards: 1,
            listening: Vec::new(),
            exits: 0,
            turn_at: Vec::new(),
            commits_on_way: 0,
            cut_at_commit: false,
            coming: None,
            recovery_steps: None,
            rot: None,
            foreign: foreign::ForeignSegments::default(),
            hangs: hang::Hangs::default(),
            slow_readers: slow_readers::SlowReaders::default(),
            refused_before: 0,
            stopping: false,
            served: 0,
            started: 0,
            clients: Vec::new(),
            connections: Vec::new(),
            wake_at: Vec::new(),
            links: BTreeMap::new(),
            next_connection: 1,
            model: Model {
                cleanup,
                shares,
                recompresses: compression.is_some(),
                has_careless_producers: plan.has(Feature::CarelessProducers),
                ..Model::default()
            },
            replicas: replicas::Replicas::default(),
            winding_down: false,
            settings: Arc::new(settings),
            report: RunReport::default(),
            wishes: Vec::new(),
        };
        world.make_clients(members, directories);
        world.start();
        world.plan_next_fault();
        world
    }

    fn make_clients(&mut self, members: Vec<(&'static str, bool)>, directories: Vec<String>) {
        for index in 0..self.config.producers {
            let idempotent = self.prng.percent(75);
            let segment_bytes = self.settings.topic_defaults.segments.bytes_max;
            let client = Producer::new(index, idempotent, segment_bytes, &mut self.view());
            self.add_client(Client::Producer(Box::new(client)));
        }
        for _ in 0..self.config.consumers {
            let client = Consumer::new(&mut self.view());
            self.add_client(Client::Consumer(Box::new(client)));
        }
        self.add_client(Client::Periodic(PeriodicClient::new(Admin::default())));
        if matches!(self.model.cleanup, Cleanup::Deletion | Cleanup::CompactionAndDeletion) {
            let client = Deleter::new(&mut self.view());
            self.add_client(Client::Deleter(PeriodicClient::new(client)));
        }
        for (group, is_classic) in members {
            self.model.groups.entry(group).or_default();
            let client = Member::new(self.clients.len() as u32, group, is_classic);
            self.add_client(Client::Member(Box::new(client)));
        }
        if directories.len() > 1 {
            self.add_client(Client::Periodic(PeriodicClient::new(Mover::new(directories))));
        }
        self.model.transactions.producers_expire = self.config.plan.has(Feature::ProducerExpiry);
        if self.config.plan.has(Feature::Transactions) {
            self.make_transactional_clients();
        }
        if self.config.plan.has(Feature::Security) {
            self.secure();
        }
        share_clients(&self.model, &mut self.prng).into_iter().for_each(|it| self.add_client(it));
        if self.config.plan.has(Feature::HungDisk) {
            self.make_hang_clients();
        }
    }

    fn add_client(&mut self, client: Client) {
        let index = self.clients.len();
        self.clients.push(client);
        self.connections.push(None);
        self.wake_at.push(None);
        self.after(1_000_000, Event::Connect { client: index });
    }

    fn after(&mut self, nanos: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + nanos, self.sequence), event);
    }

    /// The broker's clocks. In some runs the wall clock jumps forward while the broker runs; a
    /// restart corrects it.
    fn clock(&self) -> Now {
        let is_wrong =
            self.config.plan.has(Feature::ClockJumps) && self.now > self.started + RIGHT_NANOS;
        let ahead_millis = if is_wrong { AHEAD_MILLIS } else { 0 };
        let millis = EPOCH_MILLIS + (self.now / 1_000_000) as i64 + ahead_millis;
        Now::new(Instant::new(self.now), Timestamp::new(millis))
    }

    /// Runs the simulation to its end.
    pub(super) fn run(mut self) -> Result<RunReport, Violation> {
        self.run_clients()?;
        self.finish()
    }

    /// Runs until all faults are over and all clients are done.
    fn run_clients(&mut self) -> Result<(), Violation> {
        let mut deadline = None;
        loop {
            let Some(((time, _), event)) = self.events.pop_first() else {
                return Err(self.unfinished("nothing happens any more"));
            };
            self.now = self.now.max(time);
            self.report.events += 1;
            self.report.note(time);
            self.report.note(event.digest());
            self.happen(event)?;
            if self.report.events
                > EVENTS_MAX * self.config.plan.size.map_or(1, RunSize::event_factor)
            {
                return Err(self.unfinished("events follow each other without an end"));
            }
            if let Some(violation) = self.model.violation.take() {
                return Err(violation);
            }
            check::memory::check(self.broker.as_mut()).map_err(Violation::of("memory"))?;
            self.check_directories()?;
            if self.planned.is_empty() && !self.winding_down && self.is_serving() {
                self.wind_down();
                deadline = Some(self.now + FINISH_NANOS);
            }
            if self.winding_down && self.is_serving() && self.has_offline() {
                self.stop();
            }
            if let Some(deadline) = deadline {
                self.await_transactions(self.now + FINISH_NANOS - deadline)?;
            }
            if self.winding_down && self.is_finished() {
                return Ok(());
            }
            if self.is_serving() {
                self.served = self.now;
            } else if self.now - self.served > FINISH_NANOS {
                let phase = if self.stopping { "stop" } else { "start" };
                let what = format!("the broker does not {phase}: {:?}", self.listening);
                return Err(self.unfinished(&what));
            }
            if deadline.is_some_and(|deadline| self.now > deadline) {
                return Err(self.unfinished("not everything finished after the faults had stopped"));
            }
        }
    }

    /// Builds the violation for a run that does not finish. If only a consumer group is unfinished,
    /// the violated property is `processed`. It is `settled` if a share group is, and otherwise
    /// `finish`.
    fn unfinished(&self, what: &str) -> Violation {
        if let Err(lag) = check::settled::check_end(&self.model)
            && self.winding_down
            && self.is_serving()
        {
            return Violation::of("settled")(format!("{what}: {lag}"));
        }
        let is_done = |client: &Client| matches!(client, Client::Member(_)) || client.is_done();
        match check::processed::check_end(&self.model) {
            Err(what) if self.is_serving() && self.clients.iter().all(is_done) => {
                Violation::of("processed")(what)
            }
            _ => Violation::of("finish")(what.to_owned()),
        }
    }

    fn check_directories(&mut self) -> Result<(), Violation> {
        if let Some(what) = self.disks.trespass() {
            let message = format!("where no disk is mounted, the broker asks for {what}");
            return Err(Violation { property: "mounts", message });
        }
        if self.report.events.is_multiple_of(CHECKED_EVENTS) && self.is_serving() {
            let shards = self.broker.iter().flat_map(|broker| broker.shards.iter().flatten());
            for shard in shards {
                check::online::check(shard, &self.disks).map_err(Violation::of("online"))?;
            }
        }
        Ok(())
    }

    fn is_serving(&self) -> bool {
        self.broker.is_some() && self.listening.iter().all(|listening| *listening) && !self.stopping
    }

    fn wind_down(&mut self) {
        self.winding_down = true;
        self.disks.mend(CAPACITY);
        self.restore_snapshot();
    }

    fn is_finished(&mut self) -> bool {
        self.is_serving()
            && self.clients.iter().all(Client::is_done)
            && !self.has_moves()
            && !self.readers_hoard()
            && self.replicas_are_equal()
            && check::processed::check_end(&self.model).is_ok()
            && check::settled::check_end(&self.model).is_ok()
            && (!self.config.plan.has(Feature::MemoryAcks) || self.is_all_on_disk())
    }

    /// Whether all appends are durable. Records acknowledged from memory must reach the disk
    /// without further requests.
    fn is_all_on_disk(&mut self) -> bool {
        let now = self.clock();
        let mut shards =
            self.broker.iter_mut().flat_map(|broker| broker.shards.iter_mut().flatten());
        shards.all(|shard| shard.report(now).waiting_appends == 0)
    }

    /// Runs the final checks: the logs hold all records that were acknowledged or returned to
    /// consumers, and a restart changes nothing.
    fn finish(mut self) -> Result<RunReport, Violation> {
        self.count_cleanup();
        self.report.count_clients(&self.model);
        self.report.disk = self.disks.counts();
        let (before, starts) = self.read_all()?;
        self.check_foreign_segments().map_err(Violation::of("recovery"))?;
        let (again, starts_again) = self.read_all()?;
        check::recovery::check(&before, &again).map_err(Violation::of("recovery"))?;
        if starts != starts_again {
            return Err(Violation::of("recovery")("a log starts elsewhere".to_owned()));
        }
        check::truncated::check(&self.replicas.removed, &before)
            .map_err(Violation::of("truncated"))?;
        check::promises(&self.model, &before, &starts)?;
        if self.model.cleanup.compacts() {
            let expired = check::kept::check_order(&self.model, &before);
            self.report.expired = expired.map_err(Violation::of("deleted"))?;
        }
        for (key, log) in &before {
            self.report.trace ^= (log.len() as u64).wrapping_mul(key.1 as u64 + 1);
        }
        Ok(self.report)
    }

    fn read_all(&mut self) -> Result<(check::Contents, check::kept::Starts), Violation> {
        let compacts = self.model.cleanup.compacts();
        let (mut logs, starts) = check::contents::read(
            &mut self.disks,
            self.settings.clone(),
            &mut self.prng,
            compacts,
        )?;
        check::refused::check_and_remove(&self.model, &mut logs)
            .map_err(Violation::of("refused"))?;
        Ok((logs, starts))
    }

    fn happen(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Disk { life, shard, owner, token, number, commit } if life == self.life => {
                self.commits_on_way -= u32::from(commit);
                let result = self.disks.complete_at(number, self.clock().timestamp);
                self.give(shard, Input::Disk { owner, token, result });
                self.count_recovery_step();
                self.count_truncation_step();
            }
            Event::Message { life, from, to, message } if life == self.life => {
                self.give(to, Input::Message { from: ShardId::new(from), message });
            }
            Event::Job { life, shard, job } if life == self.life => {
                let (id, reply) = (job.id, job.reply);
                self.give(shard, Input::Computed { id, reply, result: job.run() });
            }
            Event::Login { life, shard, check } if life == self.life => {
                self.give(shard, mechanism::answer(&check));
            }
            Event::Adopt { life, shard, connection, state } if life == self.life => {
                self.adopt(shard, connection, state);
            }
            Event::CpuTime { life, shard, times } if life == self.life => {
                self.give(shard, Input::CpuTime(times));
            }
            Event::TurnEnd { life, shard } if life == self.life => self.end_turn(shard)?,
            Event::ToBroker { connection } => self.deliver(connection),
            Event::ToClient { connection, bytes } => self.deliver_back(connection, &bytes),
            Event::Connect { client } => self.connect(client),
            Event::Closed { connection } => self.link_lost(connection),
            Event::Wake { client } => self.wake(client),
            Event::Fault if self.readers_hoard() => self.after(1_000_000, Event::Fault),
            Event::Fault if !self.hangs_instead() => self.next_fault(),
            Event::HangStep => self.step_hang()?,
            Event::SlowReaders { life } if life == self.life => self.step_slow_readers()?,
            Event::Cut { life } if life == self.life => self.cut(),
            Event::Replicas { life } if life == self.life => self.replicas_act()?,
            Event::EndSlow { disk } => self.disks.disk(disk).faults.slow = 0,
            Event::EndFull { disk } => self.disks.disk(disk).set_capacity(CAPACITY),
            Event::Start if self.broker.is_none() => self.start(),
            _ => {}
        }
        Ok(())
    }

    fn start(&mut self) {
        self.life += 1;
        self.started = self.now;
        self.model.access.iter_mut().for_each(|it| it.process_started(0, self.now));
        self.disks.begin_life();
        self.refused_before = self.disks.counts().refused_full;
        let drawn = 1 + self.prng.below(3) as u16;
        self.shards = self.config.plan.size.map_or(drawn, |size| size.shards);
        let mut configs = shard_configs(self.shards, &mut self.prng, &self.settings);
        for config in &mut configs {
            config.balance = balancing::config(self.config.plan);
            config.is_short_of_space = self.config.plan.has(Feature::TightStarts);
        }
        let interval = self
            .config
            .plan
            .has(Feature::Borrowing)
            .then_some(core::time::Duration::from_millis(1));
        self.broker = Some(SimBroker::new(configs).borrowing(interval));
        self.expect_replicas();
        self.expect_hangs();
        self.expect_slow_readers();
        self.listening = vec![false; usize::from(self.shards)];
        self.turn_at = vec![None; usize::from(self.shards)];
        self.exits = 0;
        self.commits_on_way = 0;
        self.stopping = false;
        for shard in 0..self.shards {
            self.give(shard, Input::Start);
        }
    }

    /// Passes an input to a shard. The shard's event loop turn ends slightly later, so that several
    /// inputs can share a turn.
    fn give(&mut self, shard: u16, input: Input) {
        let now = self.clock();
        let Some(broker) = &mut self.broker else { return };
        let mut wishes = std::mem::take(&mut self.wishes);
        broker.handle(now, shard, input, &self.disks, &mut wishes);
        self.show_access(shard, AccessHistory::observe);
        self.grant(&mut wishes);
        self.wishes = wishes;
        self.plan_turn_end(shard);
    }

    fn plan_turn_end(&mut self, shard: u16) {
        let planned = self.turn_at[usize::from(shard)];
        if planned.is_none_or(|at| at > self.now + TURN_NANOS_MAX) {
            let nanos = self.prng.below(TURN_NANOS_MAX);
            self.plan_turn(shard, self.now + nanos);
        }
    }

    /// Schedules the end of a shard's event loop turn at `at`, unless an earlier end is scheduled.
    fn plan_turn(&mut self, shard: u16, at: u64) {
        let planned = &mut self.turn_at[usize::from(shard)];
        if planned.is_none_or(|planned| at < planned) {
            *planned = Some(at);
            let (life, nanos) = (self.life, at - self.now);
            self.after(nanos, Event::TurnEnd { life, shard });
        }
    }

    fn end_turn(&mut self, shard: u16) -> Result<(), Violation> {
        if self.turn_at[usize::from(shard)] != Some(self.now) {
            // Ignore this stale event: the event loop turn was rescheduled to an earlier time.
            return Ok(());
        }
        let now = self.clock();
        self.turn_at[usize::from(shard)] = None;
        let Some(broker) = &mut self.broker else { return Ok(()) };
        let mut wishes = std::mem::take(&mut self.wishes);
        broker.end_turn(now, shard, &mut self.disks, &mut wishes);
        let deadline = broker.shard(shard).and_then(|shard| shard.deadline());
        if let Some(shard) = broker.shard(shard) {
            self.model.shares.observe(NodeId::new(1), self.life, shard, self.now);
        }
        self.show_access(shard, AccessHistory::observe);
        let exits = self.grant(&mut wishes);
        self.wishes = wishes;
        for (shard, exit) in exits {
            // Ignore the exits of other shards once the broker is gone.
            if self.broker.is_some() {
                self.exited(shard, exit)?;
            }
        }
        if let Some(deadline) = deadline
            && self.broker.is_some()
        {
            let nanos = deadline.get().saturating_sub(self.now).clamp(1, 10_000_000_000);
            self.plan_turn(shard, self.now + nanos);
        }
        Ok(())
    }

    fn grant(&mut self, wishes: &mut Vec<Wish>) -> Vec<(u16, Exit)> {
        let life = self.life;
        let mut exits = Vec::new();
        for wish in wishes.drain(..) {
            match wish {
                Wish::Disk { shard, owner, token, number, nanos, commit } => {
                    self.commits_on_way += u32::from(commit);
                    if commit && self.cut_at_commit {
                        self.cut_at_commit = false;
                        let within = self.prng.below(nanos);
                        self.after(within, Event::Cut { life });
                    }
                    let event = Event::Disk { life, shard, owner, token, number, commit };
                    self.plan_completion(number, nanos, event);
                }
                Wish::Message { from, to, message } => {
                    // The same delay for all messages keeps them in order, as the real queues do.
                    self.after(20_000, Event::Message { life, from, to, message });
                }
                Wish::Job { shard, job } => {
                    let nanos = self.prng.below(2_000_000);
                    self.after(nanos, Event::Job { life, shard, job });
                }
                Wish::Bytes { connection, bytes } => {
                    self.after(RESPONSE_NANOS, Event::ToClient { connection, bytes });
                }
                Wish::Close { connection } => self.after(60_000, Event::Closed { connection }),
                Wish::Resume { connection } => self.resume(connection),
                Wish::HandOver { connection, to: shard, state } => {
                    self.after(20_000, Event::Adopt { life, shard, connection, state });
                }
                Wish::CpuTime { shard, times } => {
                    self.after(0, Event::CpuTime { life, shard, times })
                }
                Wish::Listen { shard } => {
                    self.replicas_connect();
                    self.listening[usize::from(shard)] = true;
                    self.show_access(shard, AccessHistory::listens);
                }
                Wish::Exit { shard, exit } => exits.push((shard, exit)),
                Wish::Other(Effect::Log(event)) => self.note_stray(&event),
                Wish::Login { shard, check } => {
                    let nanos = self.prng.below(1_000_000);
                    self.after(nanos, Event::Login { life, shard, check });
                }
                Wish::Other(_) => {}
            }
        }
        exits
    }
}
