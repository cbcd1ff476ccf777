//! Runs a workload against a cluster: threads that drive [`Generator`]s, and the calling thread,
//! which prepares them, answers what only the whole cluster can answer, and gathers what happened.

mod clock;
mod driver;
mod gathering;
mod preparation;
mod processes;
mod socket;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use self::clock::Clock;
use self::driver::{Addresses, Command, Driver, News};
use self::gathering::Gathering;
use self::preparation::{Member, PATIENCE, identity, learn, members, transactional_ids};
pub use self::processes::BrokerProcesses;
use super::{ClientError, Cluster, OffsetAt, Patience, TopicInfo, offsets};
use crate::load::report::{Moment, Part};
use crate::load::{Action, Arrivals, Generator, Pace, Rules, Topology, Window, Workload};
use crate::prng::Prng;
use crate::record::Producer as Identity;
use crate::types::Instant;

/// Connections are made in the time before the first record is due.
const CONNECTING: Duration = Duration::from_millis(100);
/// Last answers are awaited for so long behind the end.
const DRAIN_MAX: Duration = Duration::from_secs(30);
/// Consumers that get nothing for so long behind the end have everything.
const SILENCE: Duration = Duration::from_secs(3);
/// The cluster is asked for what drivers want at most so often.
const ASK_EVERY: Duration = Duration::from_millis(200);

/// Threads that generate load.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Threads {
    /// How many.
    pub count: usize,
    /// The cores that they stay on, in turn; empty to let the system choose.
    pub cpus: Vec<usize>,
}

/// Whether to go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flow {
    /// Until the time is over.
    GoOn,
    /// No: the last answers are awaited.
    Stop,
}

/// Runs a workload over topics that exist. `watch` is given every second that is over, in order;
/// those behind the duration hold late answers.
///
/// # Errors
/// The cluster does not answer at the start. What fails later is counted, and the run goes on.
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
    let (members, behind) = members(cluster, &mut infos, workload)?;
    let clock = Clock::new();
    let seed = clock.now().get();
    let ids = transactional_ids(workload, seed);
    let identify = |producer| identity(cluster, workload, ids.get(producer), PATIENCE);
    let identities = (0..workload.producers).map(identify).collect::<Result<_, _>>()?;
    let (topology, addresses) = learn(cluster, &infos, workload, &ids)?;
    let brokers = BrokerProcesses::find(addresses.values());
    // A whole millisecond: some records say in such only when they were due.
    let start = clock.now().after(CONNECTING).get() / 1_000_000 * 1_000_000;
    let start = Instant::new(start);
    let from = start.after(workload.warm_up);
    let window = Window { from, until: from.after(workload.duration) };
    let cast = Cast { identities, transactional_ids: ids, members, seed, topics: infos.len() };
    let count = threads.count.clamp(1, cast.identities.len().max(cast.members.len()).max(1));
    let (news_sender, news) = channel();
    let rules = Arc::new(Rules::new(workload, window, seed));
    let topology = Arc::new(topology);
    let (mut commands, mut handles, mut consumers) = (Vec::new(), Vec::new(), BTreeMap::new());
    for index in 0..count {
        let (sender, own_commands) = channel();
        commands.push(sender);
        let generator = cast.generator((index, count), workload, &rules, &topology, start);
        for (place, member) in cast.members.iter().skip(index).step_by(count).enumerate() {
            consumers.insert((index, place), member.topic);
        }
        let driver = Driver {
            generator,
            addresses: addresses.clone(),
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

/// Who takes part.
struct Cast {
    /// Of each producer.
    identities: Vec<Identity>,
    transactional_ids: Vec<String>,
    members: Vec<Member>,
    seed: u64,
    topics: usize,
}

impl Cast {
    /// The part of one thread among several.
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

/// A run under way, seen from the thread that leads it.
struct Run<'a> {
    cluster: &'a mut Cluster,
    workload: &'a Workload,
    topics: Vec<TopicInfo>,
    transactional_ids: Vec<String>,
    /// The topic of each consumer, by thread and place there.
    consumers: BTreeMap<(usize, usize), usize>,
    commands: Vec<Sender<Command>>,
    news: Receiver<(usize, News)>,
    clock: Clock,
    /// What drivers want and have not got yet. It is tried again and again.
    wishes: Vec<(usize, Action)>,
    tried_at: Instant,
    /// Records that consumers wait for before they begin; zero once they have.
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
                // What lies there from before is not awaited.
                let awaits = self.workload.groups > 0 && self.workload.producers > 0;
                let has_all = !awaits || is_silent;
                let has_backlog = self.workload.backlog_bytes > 0;
                let since = if has_backlog { last_consumed_at.max(stopped_at) } else { stopped_at };
                if idle == self.commands.len() && has_all || now.since(since) > DRAIN_MAX {
                    is_over = true;
                    self.tell_all(|| Command::End);
                }
            }
            self.fulfil_wishes(now);
            match self.news.recv_timeout(Duration::from_millis(50)) {
                Ok((_, News::Ended)) => ended += 1,
                Ok((_, News::Idle)) => idle += 1,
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
                // A thread failed, which its end tells.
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

    /// Lets consumers begin that wait for a backlog, if this says so.
    fn consume_when(&mut self, is_there: bool) {
        if is_there && self.backlog > 0.0 {
            self.backlog = 0.0;
            self.tell_all(|| Command::Consume);
        }
    }

    fn tell_all(&self, command: impl Fn() -> Command) {
        // A thread that has failed says so at its end.
        self.commands.iter().for_each(|commands| drop(commands.send(command())));
    }

    fn wish(&mut self, driver: usize, action: Action) {
        // Leaders are learnt for all.
        let driver = if action == Action::LearnTopology { 0 } else { driver };
        if !self.wishes.contains(&(driver, action)) {
            self.wishes.push((driver, action));
        }
    }

    fn fulfil_wishes(&mut self, now: Instant) {
        if now.since(self.tried_at) < ASK_EVERY {
            return;
        }
        self.tried_at = now;
        let mut wishes = core::mem::take(&mut self.wishes);
        wishes.retain(|(driver, action)| self.help(*driver, *action).is_err());
        self.wishes.append(&mut wishes);
    }

    /// Does for a driver what only the whole cluster can answer.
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
            Action::Connect { .. } | Action::Disconnect { .. } | Action::Write { .. } => {
                return Ok(());
            }
        };
        drop(self.commands[driver].send(command));
        Ok(())
    }
}
