//! Runs a workload against a cluster. Driver threads each run a [`Generator`]. The calling thread
//! coordinates: it prepares the drivers, performs their cluster lookups and merges their
//! measurements.

mod clock;
mod driver;
mod gathering;
mod preparation;
mod processes;
mod securing;
mod sharing;
mod socket;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use self::clock::Clock;
use self::driver::{Addresses, Command, Driver, News};
use self::gathering::Gathering;
use self::preparation::{PATIENCE, PreparedMember, identity, learn, members, transactional_ids};
pub use self::processes::BrokerProcesses;
use self::sharing::ShareTeams;
use super::{ClientError, Cluster, OffsetAt, Patience, TopicInfo, offsets};
use crate::config::SecurityProtocol;
use crate::load::report::{Moment, Part};
use crate::load::{Action, Arrivals, Generator, Pace, Rules, Topology, Window, Workload};
use crate::prng::Prng;
use crate::record::Producer as Identity;
use crate::types::Instant;

/// Time allowed for connecting before the first record is due.
const CONNECTING: Duration = Duration::from_millis(100);
/// Further time for each connection with a TLS handshake or a login.
const SECURING: Duration = Duration::from_millis(5);
/// Maximum wait for outstanding responses after the run has stopped.
const DRAIN_MAX: Duration = Duration::from_secs(30);
/// After the run has stopped, consumers count as finished once they receive nothing for this long.
const SILENCE: Duration = Duration::from_secs(3);
/// Minimum interval between rounds of cluster lookups for the drivers.
const ASK_EVERY: Duration = Duration::from_millis(200);

/// The number and placement of the load threads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Threads {
    pub count: usize,
    /// Cores to pin the threads to, assigned round-robin. Empty means no pinning.
    pub cpus: Vec<usize>,
}

/// Returned by the `watch` callback to continue or stop the run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flow {
    /// Continue until the duration has passed.
    GoOn,
    /// Stop generating load and wait for outstanding responses.
    Stop,
}

/// Runs a workload on existing topics. The callback `watch` receives the figures of each second, in
/// order. It is also called for the seconds after the workload's duration, in which outstanding
/// responses arrive.
///
/// # Errors
///
/// Fails if the cluster does not respond during setup, or denies a login or a request at any time.
/// Other failures are counted, and the run continues.
pub fn run(
    cluster: &mut Cluster,
    topics: &[String],
    workload: &Workload,
    threads: &Threads,
    watch: &mut dyn FnMut(&Moment) -> Flow,
) -> Result<Part, ClientError> {
    let mut infos = Vec::new();
    for name in topics {
        infos.push(cluster.await_topic(name, false, Patience::new(PATIENCE))?);
    }
    let mut teams = ShareTeams::default();
    let prepared = teams.prepare(cluster, &mut infos, workload, Clock::new().now().get());
    let part = prepared.and_then(|()| drive(cluster, infos, &mut teams, workload, threads, watch));
    teams.remove(cluster);
    part
}

fn drive(
    cluster: &mut Cluster,
    mut infos: Vec<TopicInfo>,
    teams: &mut ShareTeams,
    workload: &Workload,
    threads: &Threads,
    watch: &mut dyn FnMut(&Moment) -> Flow,
) -> Result<Part, ClientError> {
    let (members, behind) = members(cluster, &mut infos, workload)?;
    let (readers, behind) = (members.len() + teams.consumers_len(), behind + teams.backlog());
    let clock = Clock::new();
    let seed = clock.now().get();
    let ids = transactional_ids(workload, seed);
    let identify = |producer| identity(cluster, workload, ids.get(producer), PATIENCE);
    let identities = (0..workload.producers).map(identify).collect::<Result<_, _>>()?;
    let (topology, addresses) = learn(cluster, &infos, workload, &ids)?;
    let brokers = BrokerProcesses::find(addresses.values().map(|address| &address.socket));
    let connections = (workload.producers + readers) * addresses.len();
    // Start on a whole millisecond, since some records carry their due time only in milliseconds.
    let start = clock.now().after(time_to_connect(cluster, connections));
    let start = Instant::new(start.get() / 1_000_000 * 1_000_000);
    let from = start.after(workload.warm_up);
    let window = Window { from, until: from.after(workload.duration) };
    let cast = Cast { identities, transactional_ids: ids, members, seed, topics: infos.len() };
    let count = threads.count.clamp(1, cast.identities.len().max(readers).max(1));
    let (news_sender, news) = channel();
    let rules = Arc::new(Rules::new(workload, window, seed));
    let topology = Arc::new(topology);
    let (mut commands, mut handles, mut consumers) = (Vec::new(), Vec::new(), BTreeMap::new());
    for index in 0..count {
        let (sender, own_commands) = channel();
        commands.push(sender);
        let mut generator = cast.generator((index, count), workload, &rules, &topology, start);
        teams.add_to(&mut generator, (index, count));
        for (place, member) in cast.members.iter().skip(index).step_by(count).enumerate() {
            consumers.insert((index, place), member.topic);
        }
        let driver = Driver {
            generator,
            addresses: addresses.clone(),
            connector: Arc::clone(cluster.connector()),
            clock,
            window,
            commands: own_commands,
            news: news_sender.clone(),
            index,
            cpu: threads.cpus.get(index % threads.cpus.len().max(1)).copied(),
        };
        handles.push(thread::spawn(move || driver.run()));
    }
    drop(news_sender);
    let run = Run {
        cluster,
        workload,
        topics: infos,
        transactional_ids: cast.transactional_ids,
        consumers,
        teams,
        commands,
        news,
        clock,
        wishes: Vec::new(),
        tried_at: clock.now(),
        backlog: workload.backlog_bytes as f64 / rules.record_bytes(),
        gathering: Gathering::new((count, workload.groups), behind, brokers, workload.duration),
    };
    run.lead(window, handles, watch)
}

fn time_to_connect(cluster: &Cluster, connections: usize) -> Duration {
    match cluster.connector().protocol {
        SecurityProtocol::Plaintext => CONNECTING,
        _ => CONNECTING + SECURING.mul_f64(connections as f64),
    }
}

/// The producers and consumers of a run.
struct Cast {
    /// The identity of each producer.
    identities: Vec<Identity>,
    transactional_ids: Vec<String>,
    members: Vec<PreparedMember>,
    seed: u64,
    topics: usize,
}

impl Cast {
    /// Builds the generator of thread `index` of `count`, with its share of the producers and
    /// consumers.
    fn generator(
        &self,
        (index, count): (usize, usize),
        workload: &Workload,
        rules: &Arc<Rules>,
        topology: &Arc<Topology>,
        start: Instant,
    ) -> Generator {
        let producers = (index..self.identities.len()).step_by(count);
        let mut prng = Prng::new(self.seed ^ index as u64);
        let arrivals = match workload.pace {
            Pace::Unlimited => None,
            Pace::Rate(rate) => {
                let share = producers.len() as f64 / self.identities.len().max(1) as f64;
                let phase = index as f64 / count as f64;
                Some(Arrivals::new(rate.scaled(share), start, phase, prng.fork()))
            }
        };
        let (rules, topology) = (Arc::clone(rules), Arc::clone(topology));
        let mut generator = Generator::new(rules, topology, start, arrivals, prng.next_u64());
        for producer in producers {
            let (topic, first) = (producer % self.topics, producer / self.topics);
            generator.add_producer(topic, self.identities[producer], first);
            if let Some(id) = self.transactional_ids.get(producer) {
                generator.make_transactional(id);
            }
        }
        if workload.backlog_bytes > 0 {
            generator.hold_consumers();
        }
        for member in self.members.iter().skip(index).step_by(count) {
            generator.add_consumer(member.topic, &member.partitions);
        }
        generator
    }
}

/// The coordinating thread's state during a run.
struct Run<'a> {
    cluster: &'a mut Cluster,
    workload: &'a Workload,
    topics: Vec<TopicInfo>,
    transactional_ids: Vec<String>,
    /// Topic index of each consumer, keyed by driver and by the consumer's index in that driver.
    consumers: BTreeMap<(usize, usize), usize>,
    teams: &'a mut ShareTeams,
    commands: Vec<Sender<Command>>,
    news: Receiver<(usize, News)>,
    clock: Clock,
    /// Pending lookups, each with the requesting driver. They are retried until they succeed.
    wishes: Vec<(usize, Action)>,
    tried_at: Instant,
    /// Number of records that must accumulate before consumers start. Zero once they have started.
    backlog: f64,
    gathering: Gathering,
}

impl Run<'_> {
    fn lead(
        mut self,
        window: Window,
        handles: Vec<JoinHandle<std::io::Result<()>>>,
        watch: &mut dyn FnMut(&Moment) -> Flow,
    ) -> Result<Part, ClientError> {
        let (mut stopped_at, mut ended, mut idle) = (None, 0, 0);
        let (mut last_consumed_at, mut is_over) = (self.clock.now(), false);
        while ended < self.commands.len() {
            let now = self.clock.now();
            if stopped_at.is_none() && now >= window.until {
                stopped_at = Some(now);
                self.tell_all(|| Command::Stop);
                self.consume_when(true);
            }
            if let Some(stopped_at) = stopped_at.filter(|_| !is_over) {
                let is_silent = now.since(last_consumed_at.max(stopped_at)) > SILENCE;
                // Wait for consumers only if this run produced records for them to read.
                let awaits = self.workload.groups > 0 && self.workload.producers > 0;
                let has_all = !awaits || is_silent;
                let has_backlog = self.workload.backlog_bytes > 0;
                let since = if has_backlog { last_consumed_at.max(stopped_at) } else { stopped_at };
                if idle == self.commands.len() && has_all || now.since(since) > DRAIN_MAX {
                    is_over = true;
                    self.tell_all(|| Command::End);
                }
            }
            // An early return closes the channels, which ends the drivers.
            self.fulfil_wishes(now)?;
            match self.news.recv_timeout(Duration::from_millis(50)) {
                Ok((_, News::Ended)) => ended += 1,
                // Consumers can read the last records only from now on.
                Ok((_, News::Idle)) => (idle, last_consumed_at) = (idle + 1, self.clock.now()),
                Ok((_, News::Rejected(error))) => return Err(error),
                Ok((driver, News::Wants(action))) => self.wish(driver, action),
                Ok((_, News::Second { second, observed, cpu })) => {
                    if observed.consumed.records > 0 {
                        last_consumed_at = now;
                    }
                    self.gathering.add(second, &observed, cpu);
                    while let Some(moment) = self.gathering.next(false) {
                        let is_there = moment.behind as f64 >= self.backlog;
                        if watch(moment) == Flow::Stop && stopped_at.is_none() {
                            stopped_at = Some(now);
                            self.commands.iter().for_each(|it| drop(it.send(Command::Stop)));
                        }
                        self.consume_when(is_there || stopped_at.is_some());
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                // A thread has failed, and joining it below returns the error.
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        while let Some(moment) = self.gathering.next(true) {
            watch(moment);
        }
        for handle in handles {
            let failed =
                |error| ClientError::Invalid(format!("a thread of the generator: {error}"));
            handle.join().expect("a driver does not panic").map_err(failed)?;
        }
        let until = stopped_at.map_or(window.until, |stopped_at| stopped_at.min(window.until));
        let mut part = self.gathering.finish(until.since(window.from));
        if let Pace::Rate(rate) = self.workload.pace {
            part.offered_per_second = Some(rate.to);
        }
        Ok(part)
    }

    /// Starts the consumers that are waiting for a backlog, if `is_there` says that the backlog has
    /// accumulated.
    fn consume_when(&mut self, is_there: bool) {
        if is_there && self.backlog > 0.0 {
            self.backlog = 0.0;
            self.tell_all(|| Command::Consume);
        }
    }

    fn tell_all(&self, command: impl Fn() -> Command) {
        // Ignore send errors: a failed thread reports its error when it is joined.
        self.commands.iter().for_each(|commands| drop(commands.send(command())));
    }

    fn wish(&mut self, driver: usize, action: Action) {
        // One topology refresh serves all drivers, so merge their requests.
        let driver = if action == Action::LearnTopology { 0 } else { driver };
        if !self.wishes.contains(&(driver, action)) {
            self.wishes.push((driver, action));
        }
    }

    fn fulfil_wishes(&mut self, now: Instant) -> Result<(), ClientError> {
        if now.since(self.tried_at) < ASK_EVERY {
            return Ok(());
        }
        self.tried_at = now;
        for (driver, action) in core::mem::take(&mut self.wishes) {
            match self.help(driver, action) {
                Ok(()) => {}
                Err(error) if error.is_denial() => return Err(error),
                Err(_) => self.wishes.push((driver, action)),
            }
        }
        Ok(())
    }

    /// Performs a cluster lookup for a driver and sends it the result.
    fn help(&mut self, driver: usize, action: Action) -> Result<(), ClientError> {
        let command = match action {
            Action::LearnTopology => {
                self.cluster.ask_elsewhere();
                for topic in &mut self.topics {
                    topic.update(self.cluster.topic(&topic.name, false)?);
                }
                let (topology, addresses): (_, Addresses) =
                    learn(self.cluster, &self.topics, self.workload, &self.transactional_ids)?;
                let topology = Arc::new(topology);
                self.tell_all(|| Command::Topology(Arc::clone(&topology), addresses.clone()));
                return Ok(());
            }
            Action::Identify { producer } => {
                let id = self.transactional_ids.get(driver + producer * self.commands.len());
                let identity = identity(self.cluster, self.workload, id, Duration::ZERO)?;
                Command::Identify { producer, identity }
            }
            Action::Locate { consumer, partition } => {
                let topic = &mut self.topics[self.consumers[&(driver, consumer)]];
                let once = Patience::new(Duration::ZERO);
                let found = offsets(self.cluster, topic, &[partition], OffsetAt::End, once)?;
                Command::Seek { consumer, partition, position: found[&partition] }
            }
            Action::PrepareShareGroups { team, passes } => {
                self.teams.create(self.cluster, team, passes)?;
                Command::ShareGroups { team, passes }
            }
            Action::Denied { api, code } => {
                return Err(ClientError::refused(format!("{api} failed"), code, None).during(api));
            }
            Action::Connect { .. } | Action::Disconnect { .. } | Action::Write { .. } => {
                return Ok(());
            }
        };
        drop(self.commands[driver].send(command));
        Ok(())
    }
}
