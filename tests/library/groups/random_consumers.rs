//! Randomized runs with consumers of both protocols in one group. They revoke partitions as real
//! clients do, while responses get lost, members die, topics come and go, appends fail and the
//! broker restarts. No two members ever use the same partition, and an owner's commit fails only
//! if an append fails or times out. Once the faults stop, every partition has an owner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millstream::coordinator::group::{
    AppendFailure, CommitPartition, CommitRequest, CommitTopic, ConsumerHeartbeat,
    ConsumerHeartbeatRequest, GroupError, GroupState, Groups, HeartbeatRequest, JoinRequest,
    Joined, LeaveRequest, LeavingMember, ReplyId, Request, Response, SyncRequest,
};
use millstream::prng::Prng;
use millstream::protocol::Message as _;
use millstream::protocol::messages::consumer_protocol::ConsumerProtocolAssignment;
use millstream::types::{LeaderEpoch, Offset, PartitionIndex, TopicPartition, Uuid};

use super::life::{Life, settings};
use super::steps;

const GROUP: &str = "g";
const STEPS: usize = 600;

type Partitions = BTreeSet<TopicPartition>;

/// The next request of a classic client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Next {
    Join,
    Sync,
    Beat,
}

#[derive(Clone, Debug)]
struct Client {
    is_classic: bool,
    /// Subscribes by regular expression instead of by name; only in the consumer protocol.
    by_expression: bool,
    member_id: String,
    instance_id: Option<String>,
    /// Epoch or generation.
    epoch: i32,
    next: Next,
    /// The partitions that the client uses.
    has: Partitions,
    /// Set if the last response may have been lost, so that the client sends a full heartbeat.
    is_unsure: bool,
    waits: Option<ReplyId>,
    /// The members to assign to, if this client leads a classic group.
    members: Vec<String>,
    /// The total partition count that the client last saw.
    partitions: usize,
}

/// The state of the world when a commit was sent.
#[derive(Debug)]
struct SentCommit {
    /// No other commit has this offset.
    offset: i64,
    /// Whether the client was a member; `None` if a pending append may have been changing that.
    is_member: Option<bool>,
    faults: u32,
}

struct World {
    prng: Prng,
    life: Life,
    clients: Vec<Client>,
    asked: BTreeMap<ReplyId, Request>,
    commits: BTreeMap<ReplyId, SentCommit>,
    last_offset: i64,
    /// Number of restarts and of failures of appends so far.
    faults: u32,
    /// The last time at which no append was pending.
    idle_millis: u64,
    born: u32,
    /// Instance ids that no client currently uses.
    names: Vec<String>,
}

pub fn live(seed: u64) {
    println!("seed {seed}");
    let mut settings = settings();
    settings.classic.session_timeout_min = Duration::ZERO;
    let mut world = World {
        prng: Prng::new(seed),
        life: Life::new(settings, seed),
        clients: Vec::new(),
        asked: BTreeMap::new(),
        commits: BTreeMap::new(),
        last_offset: 0,
        faults: 0,
        idle_millis: 0,
        born: 0,
        names: vec!["i".to_owned(), "j".to_owned()],
    };
    world.life.topic("t", 4);
    world.life.topic("u", 3);
    (0..3).for_each(|_| world.bear());
    for _ in 0..STEPS {
        world.step();
        world.look();
        if world.prng.percent(5) {
            world.compare_with_log();
        }
    }
    world.calm_down();
}

impl World {
    fn bear(&mut self) {
        self.born += 1;
        let is_classic = self.prng.percent(40);
        let instance_id = if self.prng.percent(40) { self.names.pop() } else { None };
        self.clients.push(Client {
            is_classic,
            by_expression: self.prng.percent(30),
            member_id: if is_classic { String::new() } else { format!("m{}", self.born) },
            instance_id,
            epoch: 0,
            next: Next::Join,
            has: Partitions::new(),
            is_unsure: true,
            waits: None,
            members: Vec::new(),
            partitions: 0,
        });
    }

    fn step(&mut self) {
        match self.prng.below(100) {
            0..60 => self.act(),
            60..75 => self.durable(),
            75..92 => {
                let millis = self.prng.below(3000);
                self.life.wait(millis, |_| ());
            }
            92 => self.fail(),
            93 => self.restart(),
            94 if self.clients.len() < 6 => self.bear(),
            95 | 96 if self.clients.len() > 1 => self.end_one(),
            97 => {
                let count =
                    self.life.cluster.image.topic_named("t").map_or(0, |it| it.partitions.len());
                self.life.topic("t", count as i32 + 1);
            }
            98 => self.life.topics_deleted(&["u"]),
            _ => self.life.topic("u", 3),
        }
        self.take_answers();
    }

    /// A random client sends its next request, or sometimes a commit.
    fn act(&mut self) {
        let Some(index) = self.prng.below(self.clients.len() as u64 + 1).checked_sub(1) else {
            return;
        };
        let partitions = self.partitions();
        let client = &mut self.clients[index as usize];
        if client.waits.is_some() {
            return;
        }
        // A classic leader rejoins when the partition count changes.
        if client.next == Next::Beat
            && !client.members.is_empty()
            && client.partitions != partitions
        {
            client.rejoin();
        }
        client.partitions = partitions;
        let client = client.clone();
        let request = match client.is_classic {
            false if client.epoch > 0 && self.prng.percent(10) => return self.commit(&client),
            false => Request::ConsumerHeartbeat(heartbeat(&client)),
            true => classic_request(&client, &self.life.cluster.image.clone()),
        };
        let reply = self.life.ask(request.clone());
        self.asked.insert(reply, request);
        self.clients[index as usize].waits = Some(reply);
    }

    fn partitions(&self) -> usize {
        self.life.cluster.image.topics().map(|topic| topic.partitions.len()).sum()
    }

    /// Commits an offset for a partition that the client owns.
    fn commit(&mut self, client: &Client) {
        let Some(partition) = client.has.first() else { return };
        let Some(topic) = self.life.cluster.image.topic(partition.topic).cloned() else { return };
        self.last_offset += 1;
        let offset = CommitPartition {
            partition: partition.partition,
            offset: Offset::new(self.last_offset),
            leader_epoch: LeaderEpoch::UNKNOWN,
            metadata: None,
        };
        let topics = vec![CommitTopic {
            name: topic.name.to_string(),
            id: topic.id,
            partitions: vec![offset],
        }];
        let request = Request::Commit(CommitRequest {
            group: GROUP.to_owned(),
            generation: client.epoch,
            knows_epochs: true,
            member_id: client.member_id.clone(),
            instance_id: None,
            retention: None,
            topics,
        });
        let is_settled = self.life.appends.is_empty();
        let is_member = is_settled.then(|| self.members().1.contains(&client.member_id));
        let reply = self.life.ask(request.clone());
        self.asked.insert(reply, request);
        let sent = SentCommit { offset: self.last_offset, is_member, faults: self.faults };
        self.commits.insert(reply, sent);
    }

    /// An owner's commit is never stale, even if the owner has missed a new epoch (KIP-1251).
    fn check_commit(&self, sent: &SentCommit, result: Result<(), GroupError>) {
        let is_right = match result {
            Ok(()) => sent.is_member != Some(false) && self.life.committed.contains(&sent.offset),
            Err(GroupError::CoordinatorNotAvailable | GroupError::NotCoordinator) => {
                let pending = Duration::from_millis(self.life.millis - self.idle_millis);
                self.faults > sent.faults || pending >= self.life.settings.offsets.commit_timeout
            }
            Err(GroupError::UnknownMemberId | GroupError::GroupIdNotFound) => {
                sent.is_member != Some(true)
            }
            Err(_) => false,
        };
        assert!(is_right, "{sent:?} got {result:?}");
    }

    fn durable(&mut self) {
        if !self.life.appends.is_empty() {
            self.life.commit();
        }
    }

    fn fail(&mut self) {
        self.faults += 1;
        let count = self.life.appends.len() as u64;
        if self.prng.percent(50) {
            self.life.fail_all();
        } else if count > 0 {
            let which = self.prng.below(count) as usize;
            self.life.fail(which, AppendFailure::Unavailable);
        }
    }

    fn restart(&mut self) {
        self.faults += 1;
        self.life.restart();
        self.take_answers();
        assert!(self.asked.is_empty(), "never answered: {:?}", self.asked);
    }

    /// A client leaves the group, or dies without leaving.
    fn end_one(&mut self) {
        let index = self.prng.below(self.clients.len() as u64) as usize;
        let client = self.clients.swap_remove(index);
        self.names.extend(client.instance_id.clone());
        if self.prng.percent(50) || client.member_id.is_empty() {
            return;
        }
        let request = match client.is_classic {
            true => {
                let Client { member_id, instance_id, .. } = client;
                let members = vec![LeavingMember { member_id, instance_id, reason: None }];
                Request::Leave(LeaveRequest { group: GROUP.to_owned(), members })
            }
            false => {
                let mut beat = heartbeat(&client);
                beat.epoch = if client.instance_id.is_some() { -2 } else { -1 };
                Request::ConsumerHeartbeat(beat)
            }
        };
        let reply = self.life.ask(request.clone());
        self.asked.insert(reply, request);
    }

    fn take_answers(&mut self) {
        for (reply, response) in std::mem::take(&mut self.life.answers) {
            let request = self.asked.remove(&reply).expect("answered once");
            if let Some(sent) = self.commits.remove(&reply) {
                let Response::Commit(topics) = response else { panic!("{response:?}") };
                self.check_commit(&sent, topics[0].partitions[0].1);
                continue;
            }
            let Some(client) = self.clients.iter_mut().find(|it| it.waits == Some(reply)) else {
                continue;
            };
            client.waits = None;
            if self.prng.percent(5) {
                client.lose_answer();
                continue;
            }
            match (request, response) {
                (Request::ConsumerHeartbeat(_), Response::ConsumerHeartbeat(answer)) => {
                    client.told(answer.map_err(|refused| refused.error));
                }
                (Request::Join(_), Response::Join(answer)) => client.joined(answer),
                (Request::Sync(_), Response::Sync(answer)) => {
                    let image = &self.life.cluster.image;
                    let has = answer.map(|synced| assigned(&synced.assignment, image));
                    client.synced(has);
                }
                (Request::Heartbeat(_), Response::Heartbeat(answer)) => client.beaten(answer),
                (request, response) => panic!("{request:?} is answered by {response:?}"),
            }
        }
        if self.life.appends.is_empty() {
            self.idle_millis = self.life.millis;
        }
    }

    /// The group's state and member ids, as recorded in its log.
    fn members(&mut self) -> (GroupState, BTreeSet<String>) {
        members(&mut self.life.groups)
    }

    fn look(&mut self) {
        let (_, members) = self.members();
        let mut used = BTreeMap::new();
        for client in self.clients.iter().filter(|client| members.contains(&client.member_id)) {
            for partition in &client.has {
                if let Some(other) = used.insert(*partition, &client.member_id) {
                    panic!("{other} and {} have {partition:?}", client.member_id);
                }
            }
        }
    }

    /// Asserts that replaying the log yields the current state.
    fn compare_with_log(&mut self) {
        if self.life.appends.is_empty() {
            if self.prng.percent(50) {
                self.life.compact();
            }
            let image = Arc::clone(&self.life.cluster.image);
            let mut again = Groups::new(self.life.settings.clone(), image, Prng::new(0));
            self.life.replay_into(&mut again);
            again.loaded(self.life.now(), &mut Vec::new());
            if let Some(described) = described(&mut self.life.groups) {
                assert_eq!(self::described(&mut again), Some(described), "after a start");
            }
        }
    }

    /// Runs all clients for a while without faults.
    fn calm_down(&mut self) {
        self.life.topic("u", 3);
        if self.clients.is_empty() {
            self.bear();
        }
        let finish = |life: &mut Life| {
            while !life.appends.is_empty() {
                life.commit();
            }
        };
        for _ in 0..2000 {
            self.act();
            finish(&mut self.life);
            self.life.wait(100, finish);
            self.take_answers();
            self.look();
        }
        self.compare_with_log();
        let (state, members) = self.members();
        let ids: BTreeSet<_> = self.clients.iter().map(|client| client.member_id.clone()).collect();
        assert_eq!((state, members), (GroupState::Stable, ids));
        let has: usize = self.clients.iter().map(|client| client.has.len()).sum();
        assert_eq!(has, self.partitions(), "{:?}", self.clients);
        if self.clients.iter().any(|client| !client.is_classic) {
            let sizes = self.clients.iter().map(|client| client.has.len());
            let (most, least) = (sizes.clone().max().unwrap(), sizes.min().unwrap());
            assert!(most - least <= 1, "{:?}", self.clients);
        }
        for owner in self.clients.clone().iter().filter(|it| !it.is_classic && !it.has.is_empty()) {
            self.commit(owner);
            finish(&mut self.life);
            self.take_answers();
            assert!(self.life.committed.contains(&self.last_offset), "{owner:?}");
        }
        assert!(self.commits.is_empty(), "never answered: {:?}", self.commits);
    }
}

/// The group's state and member ids, for either protocol.
fn members(groups: &mut Groups) -> (GroupState, BTreeSet<String>) {
    let described = ask(groups, Request::DescribeConsumers { groups: vec![GROUP.to_owned()] });
    if let Response::DescribeConsumers(mut described) = described
        && let (_, Ok(described)) = described.remove(0)
    {
        let ids = described.members.into_iter().map(|member| member.member_id);
        return (described.state, ids.collect());
    }
    let described = ask(groups, Request::Describe { groups: vec![GROUP.to_owned()] });
    let Response::Describe(mut described) = described else { panic!() };
    let described = described.remove(0);
    (described.state, described.members.into_iter().map(|member| member.member_id).collect())
}

fn described(groups: &mut Groups) -> Option<String> {
    let described = ask(groups, Request::DescribeConsumers { groups: vec![GROUP.to_owned()] });
    let Response::DescribeConsumers(mut described) = described else { panic!() };
    described.remove(0).1.ok().map(|described| format!("{described:?}"))
}

fn ask(groups: &mut Groups, request: Request) -> Response {
    let mut out = Vec::new();
    groups.handle(Life::START, request, ReplyId(u64::MAX), &mut out);
    match out.pop() {
        Some(millstream::coordinator::group::Effect::Respond { response, .. }) => response,
        other => panic!("{other:?}"),
    }
}

fn heartbeat(client: &Client) -> ConsumerHeartbeatRequest {
    let says_all = client.is_unsure || client.epoch == 0;
    let (topics, expression) = match client.by_expression {
        true => (None, Some("t|u".to_owned())),
        false => (Some(vec!["t".to_owned(), "u".to_owned()]), None),
    };
    ConsumerHeartbeatRequest {
        group: GROUP.to_owned(),
        member_id: client.member_id.clone(),
        epoch: client.epoch,
        instance_id: client.instance_id.clone(),
        rack_id: None,
        client_id: "client".to_owned(),
        client_host: "/10.0.0.1".to_owned(),
        rebalance_timeout: says_all.then_some(Duration::from_secs(60)),
        topics: topics.filter(|_| says_all),
        expression: expression.filter(|_| says_all),
        assignor: None,
        owned: Some(client.has.iter().copied().collect()),
        makes_member_id: true,
    }
}

fn classic_request(client: &Client, image: &millstream::metadata::Image) -> Request {
    let (group, member_id, generation) = (GROUP.to_owned(), client.member_id.clone(), client.epoch);
    let instance_id = client.instance_id.clone();
    match client.next {
        Next::Join => Request::Join(JoinRequest {
            group,
            member_id,
            instance_id,
            client_id: "client".to_owned(),
            client_host: "/10.0.0.1".to_owned(),
            session_timeout: Duration::from_secs(45),
            rebalance_timeout: Duration::from_secs(60),
            protocol_type: "consumer".to_owned(),
            protocols: vec![("range".to_owned(), steps::subscription(&["t", "u"]))],
            reason: None,
            takes_member_id: true,
            can_skip_assignment: false,
        }),
        Next::Sync => Request::Sync(SyncRequest {
            group,
            generation,
            member_id,
            instance_id,
            protocol_type: None,
            protocol: None,
            assignments: assignments(&client.members, image),
        }),
        Next::Beat => {
            Request::Heartbeat(HeartbeatRequest { group, generation, member_id, instance_id })
        }
    }
}

/// A classic leader's assignment: partitions go to the members round-robin.
fn assignments(
    members: &[String],
    image: &millstream::metadata::Image,
) -> Vec<(String, Arc<[u8]>)> {
    let mut places = vec![Vec::new(); members.len()];
    let all = image.topics().flat_map(|topic| {
        (0..topic.partitions.len()).map(|index| format!("{}/{index}", topic.name))
    });
    if !members.is_empty() {
        all.enumerate().for_each(|(index, place)| places[index % members.len()].push(place));
    }
    let bytes = |places: &Vec<String>| -> Arc<[u8]> {
        [&[0, 0], &steps::partitions(&places.join("+"))[..], &(-1i32).to_be_bytes()].concat().into()
    };
    members.iter().cloned().zip(places.iter().map(bytes)).collect()
}

fn assigned(bytes: &[u8], image: &millstream::metadata::Image) -> Partitions {
    if bytes.is_empty() {
        return Partitions::new();
    }
    let assignment = ConsumerProtocolAssignment::decode(&bytes[2..], 0).unwrap();
    let topics = assignment.assigned_partitions.iter();
    let partitions = topics.flat_map(|named| {
        let topic = image.topic_named(named.topic).map_or(Uuid::ZERO, |topic| topic.id);
        let indexes = named.partitions.iter().map(PartitionIndex::new);
        indexes.map(move |partition| TopicPartition { topic, partition })
    });
    partitions.filter(|partition| partition.topic != Uuid::ZERO).collect()
}

impl Client {
    fn lose_answer(&mut self) {
        self.is_unsure = true;
        // A classic client rejoins if its JoinGroup or SyncGroup fails.
        if self.is_classic && self.next != Next::Beat {
            self.rejoin();
        }
    }

    /// Revokes all partitions before rejoining, as clients with the range assignor do.
    fn rejoin(&mut self) {
        self.has.clear();
        self.next = Next::Join;
    }

    fn told(&mut self, answer: Result<ConsumerHeartbeat, GroupError>) {
        match answer {
            Ok(beat) => {
                self.epoch = beat.epoch;
                self.is_unsure = false;
                if let Some(assignment) = beat.assignment {
                    self.has = assignment.into_iter().collect();
                }
            }
            Err(GroupError::FencedMemberEpoch | GroupError::UnknownMemberId) => {
                self.has.clear();
                self.epoch = 0;
            }
            Err(GroupError::GroupIdNotFound) => {
                self.has.clear();
                self.epoch = 0;
            }
            Err(_) => self.is_unsure = true,
        }
    }

    fn joined(&mut self, answer: Result<Joined, millstream::coordinator::group::JoinRefused>) {
        match answer {
            Ok(joined) => {
                self.member_id.clone_from(&joined.member_id);
                self.epoch = joined.generation;
                self.members = joined.members.into_iter().map(|member| member.member_id).collect();
                self.next = Next::Sync;
            }
            Err(refused) if refused.error == GroupError::MemberIdRequired => {
                self.member_id = refused.member_id;
            }
            Err(refused) if refused.error == GroupError::UnknownMemberId => self.member_id.clear(),
            Err(_) => {}
        }
    }

    fn synced(&mut self, answer: Result<Partitions, GroupError>) {
        match answer {
            Ok(has) => {
                self.has = has;
                self.next = Next::Beat;
            }
            Err(error) => self.refused(error),
        }
    }

    fn beaten(&mut self, answer: Result<(), GroupError>) {
        match answer {
            Ok(()) | Err(GroupError::CoordinatorNotAvailable | GroupError::NotCoordinator) => {}
            Err(error) => self.refused(error),
        }
    }

    fn refused(&mut self, error: GroupError) {
        if error == GroupError::UnknownMemberId {
            self.member_id.clear();
        }
        self.rejoin();
    }
}
