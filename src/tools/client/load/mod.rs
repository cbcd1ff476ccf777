//! Runs a workload against a cluster. Driver threads each run a [`Generator`]. The calling thread
//! coordinates: it prepares the drivers, performs their cluster lookups and merges their
//! measurements.

mod audit;
mod clock;
mod driver;
mod gathering;
mod membership;
mod preparation;
mod processes;
mod securing;
mod sharing;
mod socket;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use self::audit::Audit;
pub use self::clock::Clock;
use self::driver::{Addresses, Command, Driver, News, second_of};
use self::gathering::Gathering;
use self::membership::Groups;
pub use self::membership::REBALANCE;
use self::preparation::{PATIENCE, PreparedMember, identity, learn, members, transactional_ids};
pub use self::processes::BrokerProcesses;
use self::sharing::ShareTeams;
use super::{ClientError, Cluster, OffsetAt, Patience, TopicInfo, offsets};
use crate::config::SecurityProtocol;
use crate::load::report::{Moment, Part};
use crate::load::{Action, Arrivals, Generator, Rules, Topology, Window, Workload};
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
/// The limit of that silence while records are missing, which allows for a change of leaders.
const SILENCE_BEHIND: Duration = Duration::from_secs(15);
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

/// A workload, and where it runs.
#[derive(Debug)]
pub struct LoadSetup<'a> {
    /// Topics that exist.
    pub topics: &'a [String],
    /// Set if no other client writes to the topics.
    pub owns_topics: bool,
    pub workload: &'a Workload,
    pub threads: &'a Threads,
    /// Loads that run together share a clock.
    pub clock: Clock,
    /// Whether to measure the brokers on this machine. One of several loads is enough for that.
    pub measures_brokers: bool,
    /// Each increase makes one member of each group leave and join again.
    pub rebalances: Arc<AtomicUsize>,
}

/// Is called when a load is ready, with the time that it needs to connect. Returns the start of
/// the warm-up, not much earlier than that time before it.
pub type AwaitStart<'a> = dyn FnMut(Duration) -> Result<Instant, ClientError> + 'a;

/// Runs a workload. The callback `watch` receives the figures of each second, in order. It is also
/// called for the seconds after the workload's duration, in which outstanding responses arrive.
///
/// # Errors
///
/// Fails if the cluster does not respond during setup, or denies a login or a request at any time.
/// Other failures are counted, and the run continues.
pub fn run(
    cluster: &mut Cluster,
    setup: &LoadSetup<'_>,
    start: &mut AwaitStart<'_>,
    watch: &mut dyn FnMut(&Moment) -> Flow,
) -> Result<Part, ClientError> {
    let mut infos = Vec::new();
    for name in setup.topics {
        infos.push(cluster.await_topic(name, false, Patience::new(PATIENCE))?);
    }
    let (mut teams, mut groups) = (ShareTeams::default(), Groups::default());
    let prepared = teams.prepare(cluster, &mut infos, setup.workload, setup.clock.now().get());
    let part = prepared
        .and_then(|()| drive(cluster, infos, (&mut teams, &mut groups), setup, start, watch));
    teams.remove(cluster);
    groups.remove(cluster);
    part
}

fn drive(
    cluster: &mut Cluster,
    mut infos: Vec<TopicInfo>,
    (teams, groups): (&mut ShareTeams, &mut Groups),
    setup: &LoadSetup<'_>,
    start: &mut AwaitStart<'_>,
    watch: &mut dyn FnMut(&Moment) -> Flow,
) -> Result<Part, ClientError> {
    let &LoadSetup { workload, threads, clock, .. } = setup;
    let (mut members, behind) = members(cluster, &mut infos, workload)?;
    let (readers, behind) = (members.len() + teams.consumers_len(), behind + teams.backlog());
    let seed = clock.now().get();
    let ids = transactional_ids(workload, seed);
    let identify = |producer| identity(cluster, workload, ids.get(producer), PATIENCE);
    let identities = (0..workload.producers).map(identify).collect::<Result<_, _>>()?;
    let count = threads.count.clamp(1, workload.producers.max(readers).max(1));
    let (commands, receivers): (Vec<_>, Vec<_>) = (0..count).map(|_| channel()).unzip();
    if workload.is_scenario() {
        groups.form(cluster, setup, &mut members, &commands, seed)?;
    }
    let audit = Audit::begin(cluster, &infos, setup);
    let (topology, addresses) = learn(cluster, &infos, workload, &ids)?;
    let sockets = addresses.values().map(|address| &address.socket);
    let brokers = setup.measures_brokers.then(|| BrokerProcesses::find(sockets));
    let rules = Rules::new(workload, seed);
    let start = start(time_to_connect(cluster, (workload.producers + readers) * addresses.len()))?;
    // Start on a whole millisecond, since some records carry their due time only in milliseconds.
    let start = Instant::new(start.get() / 1_000_000 * 1_000_000);
    let (rules, topology) = (Arc::new(rules.starting_at(workload, start)), Arc::new(topology));
    let (window, first_second) = (rules.window(), second_of(clock.now(), rules.window()));
    let cast = Cast { identities, transactional_ids: ids, members, seed, topics: infos.len() };
    let (news_sender, news) = channel();
    let mut handles = Vec::new();
    for (index, commands) in receivers.into_iter().enumerate() {
        let mut generator = cast.generator((index, count), workload, &rules, &topology, start);
        teams.add_to(&mut generator, (index, count));
        let driver = Driver {
            generator,
            addresses: addresses.clone(),
            connector: Arc::clone(cluster.connector()),
            clock,
            window,
            first_second,
            commands,
            news: news_sender.clone(),
            index,
            cpu: threads.cpus.get(index % threads.cpus.len().max(1)).copied(),
        };
        handles.push(thread::spawn(move || driver.run()));
    }
    drop(news_sender);
    groups.begin();
    let mut run = Run {
        cluster,
        workload,
        topics: infos,
        cast,
        teams,
        groups,
        audit,
        commands,
        news,
        clock,
        wishes: Vec::new(),
        tried_at: clock.now(),
        backlog: workload.backlog_bytes as f64 / rules.record_bytes(),
        gathering: Gathering::new(workload, &rules, count, behind, brokers.unwrap_or_default()),
    };
    let stopped_at = run.lead(window, watch);
    run.finish(handles, stopped_at.map(|at| at.min(window.until).since(window.from)))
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
        let arrivals = workload.steps().map(|steps| {
            let share = producers.len() as f64 / self.identities.len().max(1) as f64;
            let steps = steps.iter().map(|(at, rate)| (start.after(*at), rate.scaled(share)));
            let (together, phase) =
                (workload.batch_records.unwrap_or(1.0), index as f64 / count as f64);
            Arrivals::in_steps(steps.collect(), together, phase, prng.fork())
        });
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
    cast: Cast,
    groups: &'a Groups,
    audit: Audit,
    teams: &'a mut ShareTeams,
    commands: Vec<Sender<Command>>,
    news: Receiver<(usize, News)>,
    clock: Clock,
    /// Pending lookups, each with the requesting driver. They are retried until they succeed.
    wishes: Vec<(usize, Action)>,
    tried_at: Instant,
    /// Number of records that must accumulate before consumers start. Zero once they have started.
    backlog: f64,
    gathering: Gathering<'a>,
}

impl Run<'_> {
    /// Serves the drivers until they have ended. Returns the time at which the load stopped.
    fn lead(
        &mut self,
        window: Window,
        watch: &mut dyn FnMut(&Moment) -> Flow,
    ) -> Result<Instant, ClientError> {
        let (mut stopped_at, mut ended, mut idle, mut idle_in) = (None, 0, 0, i64::MAX);
        let (mut last_consumed_at, mut is_over) = (self.clock.now(), false);
        let mut has_heard_all = true;
        while ended < self.commands.len() {
            let now = self.clock.now();
            if stopped_at.is_none() && now >= window.until {
                stopped_at = Some(now);
                self.tell_all(|| Command::Stop);
                self.consume_when(true);
            }
            // A slow lookup leaves reports in the channel, which may show that the consumers go on.
            if let Some(stopped_at) = stopped_at.filter(|_| !is_over && has_heard_all) {
                let silence = if self.gathering.missing() > 0 { SILENCE_BEHIND } else { SILENCE };
                let is_silent = now.since(last_consumed_at.max(stopped_at)) > silence;
                // Wait for consumers only if this run produced records for them to read.
                let awaits = self.workload.groups > 0 && self.workload.producers > 0;
                let has_all = !awaits || is_silent || self.gathering.has_all_of(idle_in);
                let has_backlog = (idle == self.commands.len() || self.workload.builds_backlog())
                    && self.gathering.missing() > 0;
                let since = if has_backlog { last_consumed_at.max(stopped_at) } else { stopped_at };
                if idle == self.commands.len() && has_all || now.since(since) > DRAIN_MAX {
                    is_over = true;
                    self.tell_all(|| Command::End);
                }
            }
            if has_heard_all && !is_over {
                self.fulfil_wishes(now)?;
            }
            self.groups.check()?;
            let waiting = self.news.try_recv();
            has_heard_all = waiting.is_err();
            match waiting.or_else(|_| self.news.recv_timeout(Duration::from_millis(50))) {
                Ok((_, News::Ended(tallies))) => {
                    ended += 1;
                    self.audit.add(tallies);
                }
                // Consumers can read the last records only from now on.
                Ok((_, News::Idle)) => {
                    (idle, last_consumed_at) = (idle + 1, self.clock.now());
                    idle_in = second_of(last_consumed_at, window);
                }
                Ok((_, News::Rejected(error))) => return Err(error),
                Ok((driver, News::Wants(action))) => self.wish(driver, action),
                Ok((driver, News::Second { second, observed, times })) => {
                    if observed.consumed.records > 0 {
                        last_consumed_at = now;
                    }
                    self.gathering.add(driver, second, &observed, times);
                    while let Some(moment) = self.gathering.next(false) {
                        let is_there = moment.behind as f64 >= self.backlog;
                        if watch(&moment) == Flow::Stop && stopped_at.is_none() {
                            stopped_at = Some(now);
                            self.commands.iter().for_each(|it| drop(it.send(Command::Stop)));
                        }
                        self.consume_when(is_there || stopped_at.is_some());
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                // A thread has failed, and joining it returns the error.
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        while let Some(moment) = self.gathering.next(true) {
            watch(&moment);
        }
        Ok(stopped_at.unwrap_or(window.until))
    }

    fn finish(
        self,
        handles: Vec<JoinHandle<std::io::Result<()>>>,
        measured: Result<Duration, ClientError>,
    ) -> Result<Part, ClientError> {
        self.tell_all(|| Command::Stop);
        self.tell_all(|| Command::End);
        for handle in handles {
            let failed =
                |error| ClientError::Invalid(format!("a thread of the generator: {error}"));
            handle.join().expect("a driver does not panic").map_err(failed)?;
        }
        let mut part = self.gathering.finish(measured?, self.groups.figures());
        self.audit.conclude(self.cluster, self.workload, &mut part);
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
                    learn(self.cluster, &self.topics, self.workload, &self.cast.transactional_ids)?;
                let topology = Arc::new(topology);
                self.tell_all(|| Command::Topology(Arc::clone(&topology), addresses.clone()));
                return Ok(());
            }
            Action::Identify { producer } => {
                let id = self.cast.transactional_ids.get(driver + producer * self.commands.len());
                let identity = identity(self.cluster, self.workload, id, Duration::ZERO)?;
                Command::Identify { producer, identity }
            }
            Action::Locate { consumer, partition } => {
                let member = &self.cast.members[driver + consumer * self.commands.len()];
                let topic = &mut self.topics[member.topic];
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
