//! Randomized runs with the threads of a Kafka Streams application. They revoke tasks as real
//! clients do, while responses get lost, threads die, topics come and go, appends fail and the
//! broker restarts. No two threads ever run the same task, and no process has a task twice. Once
//! the faults stop, every task has an owner and the configured number of standbys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millstream::coordinator::group::{
    AppendFailure, GroupError, GroupState, MemberTasks, ReplyId, Request, Response,
    StreamsHeartbeat, StreamsHeartbeatRequest, SubtopologyTasks,
};
use millstream::prng::Prng;

use super::life::{Life, settings};
use super::streams::application;

const GROUP: &str = "g";
const STEPS: usize = 500;
const APPLICATION: &str = "0:t>r,1:~r*c";

/// Tasks as role, subtopology and partition.
type Tasks = BTreeSet<(usize, String, i32)>;

#[derive(Clone, Debug)]
struct Thread {
    id: String,
    process: u64,
    epoch: i32,
    has: Tasks,
    /// An assignment that the thread has received but not applied yet.
    told: Option<Tasks>,
    /// Set if the last response may have been lost, so that the thread reports its tasks.
    is_unsure: bool,
    waits: Option<ReplyId>,
}

struct World {
    prng: Prng,
    life: Life,
    threads: Vec<Thread>,
    born: u32,
}

pub fn live(seed: u64) {
    println!("seed {seed}");
    let mut settings = settings();
    settings.groups.defaults.streams.standby_replicas = (seed % 3) as u32;
    let life = Life::new(settings, seed);
    let mut world = World { prng: Prng::new(seed), life, threads: Vec::new(), born: 0 };
    world.life.topic("t", 3);
    (0..3).for_each(|_| world.bear());
    for _ in 0..STEPS {
        world.step();
        world.check();
    }
    world.calm_down();
}

fn flat(tasks: &MemberTasks) -> Tasks {
    let roles = [&tasks.active, &tasks.standby, &tasks.warmup].into_iter().enumerate();
    let tasks = roles.flat_map(|(role, tasks)| {
        tasks.iter().flat_map(move |of| {
            of.partitions.iter().map(move |it| (role, of.subtopology.to_string(), *it))
        })
    });
    tasks.collect()
}

fn lists(tasks: &Tasks, wanted: usize) -> Vec<SubtopologyTasks> {
    let tasks = tasks.iter().filter(|(role, ..)| *role == wanted);
    let tasks = tasks.map(|(_, subtopology, partition)| SubtopologyTasks {
        subtopology: subtopology.as_str().into(),
        partitions: vec![*partition],
    });
    tasks.collect()
}

impl World {
    fn bear(&mut self) {
        self.born += 1;
        self.threads.push(Thread {
            id: format!("m{}", self.born),
            process: self.prng.below(3),
            epoch: 0,
            has: Tasks::new(),
            told: None,
            is_unsure: true,
            waits: None,
        });
    }

    fn step(&mut self) {
        match self.prng.below(100) {
            0..60 => self.act(),
            60..78 if !self.life.appends.is_empty() => self.life.commit(),
            60..90 => {
                let millis = self.prng.below(2000);
                self.life.wait(millis, |_| ());
            }
            90 if !self.life.appends.is_empty() => self.life.fail(0, AppendFailure::Unavailable),
            91 if self.prng.percent(30) => self.life.fail_all(),
            91 => self.restart(),
            92 | 93 if self.threads.len() < 6 => self.bear(),
            94 if self.threads.len() > 1 => {
                // The thread is killed without leaving the group.
                let index = self.prng.below(self.threads.len() as u64) as usize;
                self.threads.swap_remove(index);
            }
            95 => self.life.topics_deleted(&["t"]),
            _ => self.life.topic("t", 3),
        }
        self.take_answers();
    }

    fn restart(&mut self) {
        self.life.restart();
        self.take_answers();
    }

    /// A random thread applies its new assignment, if any, and sends a heartbeat.
    fn act(&mut self) {
        let index = self.prng.below(self.threads.len() as u64) as usize;
        let thread = &mut self.threads[index];
        if thread.waits.is_some() {
            return;
        }
        if let Some(told) = thread.told.take() {
            // The next heartbeat reports the revoked tasks.
            thread.has = told;
            thread.is_unsure = true;
        }
        let request = request(thread);
        thread.is_unsure = false;
        let reply = self.life.ask(Request::StreamsHeartbeat(Box::new(request)));
        self.threads[index].waits = Some(reply);
    }

    fn take_answers(&mut self) {
        for (reply, response) in std::mem::take(&mut self.life.answers) {
            let Response::StreamsHeartbeat(answer) = response else { panic!("{response:?}") };
            let is_lost = self.prng.percent(5);
            let waiting = self.threads.iter_mut().find(|thread| thread.waits == Some(reply));
            let Some(thread) = waiting else { continue };
            thread.waits = None;
            match answer {
                _ if is_lost => thread.is_unsure = true,
                Ok(beat) => {
                    make_topics(&mut self.life, &beat);
                    thread.epoch = beat.epoch;
                    thread.told = beat.tasks.as_ref().map(flat).or(thread.told.take());
                }
                Err(refused) => {
                    thread.is_unsure = true;
                    if matches!(
                        refused.error,
                        GroupError::UnknownMemberId | GroupError::FencedMemberEpoch
                    ) {
                        // The thread must give up all its tasks and rejoin.
                        (thread.epoch, thread.told) = (0, None);
                        thread.has.clear();
                    } else {
                        let may_retry = matches!(
                            refused.error,
                            GroupError::CoordinatorNotAvailable | GroupError::NotCoordinator
                        );
                        assert!(may_retry, "{refused:?}");
                    }
                }
            }
        }
    }

    /// Checks the tasks of the threads that are current members of the group.
    fn check(&mut self) {
        let (mut active, mut of_process) = (BTreeMap::new(), BTreeMap::new());
        let members = self.members();
        for thread in self.threads.iter().filter(|it| members.contains(&(it.id.clone(), it.epoch)))
        {
            for (role, subtopology, partition) in &thread.has {
                let task = (subtopology, partition);
                if *role == 0 {
                    let before = active.insert(task, &thread.id);
                    assert_eq!(before, None, "{task:?} has two, {}", thread.id);
                }
                let before = of_process.insert((thread.process, task), &thread.id);
                assert_eq!(before, None, "{task:?} is twice in a process, {}", thread.id);
            }
        }
    }

    /// The ids and epochs of members.
    fn members(&mut self) -> BTreeSet<(String, i32)> {
        let (_, members) = self.describe();
        members.into_iter().map(|(id, epoch, _)| (id, epoch)).collect()
    }

    /// The group as recorded in its log.
    fn describe(&mut self) -> (GroupState, Vec<(String, i32, Tasks)>) {
        let reply = self.life.ask(Request::DescribeStreams { groups: vec![GROUP.to_owned()] });
        let answers = &mut self.life.answers;
        let place = answers.iter().position(|(answered, _)| *answered == reply).unwrap();
        let (_, Response::DescribeStreams(described)) = answers.remove(place) else { panic!() };
        let Ok(group) = &described[0].1 else { return (GroupState::Dead, Vec::new()) };
        let members = group.members.iter();
        let members = members.map(|it| (it.member_id.clone(), it.epoch, flat(&it.assigned)));
        (group.state, members.collect())
    }

    /// Sends only heartbeats from now on: the group must become stable, with all tasks assigned.
    fn calm_down(&mut self) {
        self.life.topic("t", 3);
        for _ in 0..60 {
            for _ in 0..self.threads.len() * 8 {
                self.act();
                while !self.life.appends.is_empty() {
                    self.life.commit();
                }
                self.take_answers();
            }
            self.life.wait(2000, |life| {
                while !life.appends.is_empty() {
                    life.commit();
                }
            });
            self.take_answers();
        }
        let (state, members) = self.describe();
        assert_eq!(state, GroupState::Stable, "{members:?}");
        self.life.restart();
        assert_eq!(self.describe(), (state, members.clone()), "the log says something else");
        let processes: BTreeSet<u64> = self.threads.iter().map(|thread| thread.process).collect();
        let copies = self.life.settings.groups.defaults.streams.standby_replicas as usize;
        let count = |name| self.life.cluster.image.topic_named(name).unwrap().partitions.len();
        let tasks = count("t") + count("r");
        let copies = count("r") * copies.min(processes.len() - 1);
        let assigned = |wanted| {
            members.iter().flat_map(|(.., has)| has).filter(|(role, ..)| *role == wanted).count()
        };
        assert_eq!((assigned(0), assigned(1)), (tasks, copies), "{members:?}");
        for thread in &self.threads {
            let member = members.iter().find(|(id, ..)| *id == thread.id).unwrap();
            assert_eq!((thread.epoch, &thread.has), (member.1, &member.2));
        }
    }
}

/// Creates the application's missing internal topics, as the controller would.
fn make_topics(life: &mut Life, beat: &StreamsHeartbeat) {
    for topic in &beat.missing_topics {
        if life.cluster.image.topic_named(&topic.name).is_none() {
            life.topic(&topic.name, topic.partitions);
        }
    }
}

fn request(thread: &Thread) -> StreamsHeartbeatRequest {
    let joins = thread.epoch == 0;
    let says = joins || thread.is_unsure;
    let role = |role| says.then(|| lists(&thread.has, role));
    StreamsHeartbeatRequest {
        group: GROUP.to_owned(),
        member_id: thread.id.clone(),
        epoch: thread.epoch,
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        rebalance_timeout: joins.then_some(Duration::from_secs(60)),
        topology: joins.then(|| application(APPLICATION, 0).into()),
        active: role(0),
        standby: role(1),
        warmup: role(2),
        process_id: joins.then(|| thread.process.to_string()),
        ..StreamsHeartbeatRequest::default()
    }
}
