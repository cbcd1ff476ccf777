//! Plays a scenario. Each line is a step, and the indented lines below it are its expected results.
//! `play` returns the text with the actual results, so a passing scenario is returned unchanged.
//!
//! - `join CLIENT` with `as=ID` `instance=NAME` `session=S` `rebalance=S` `type=TYPE`
//!   `protocols=NAME:TOPIC+TOPIC,...`, `has=T/0+T/1`, `direct` (before version 4), `skip` (version
//!   9)
//! - `sync ID GENERATION` with `ID:ASSIGNMENT` ... (opaque text, or `T/0+T/1`), `protocol=NAME`,
//!   `instance=NAME`
//! - `beat ID GENERATION`, `leave ID ...` (`/NAME` for an instance), `commit ID GENERATION
//!   TOPIC/PARTITION=OFFSET[:NOTE] ...` (`-` for no member), `keep=S`; `fetch TOPIC/PARTITION ...`
//!   or `fetch all`; `forget TOPIC/PARTITION ...`; `describe`, `list`, `delete`
//! - `wait SECONDS`, `clock SECONDS` (sets the wall clock ahead or back), `hold` (appends stay
//!   pending), `durable` (commits the oldest append), `fail [WHY]`, `pass`, `restart`, `max
//!   MEMBERS`, `topics gone NAME`, `topic NAME PARTITIONS`, `in GROUP` (the group of the following
//!   steps), `policy NAME` (`group.consumer.migration.policy`), `standbys COUNT`
//!   (`group.streams.num.standby.replicas`)
//! - `commit ... producer=ID` (in a transaction), `marker ID commit|abort`, `fetch ... stable=no`
//! - for the consumer protocol see `consumers.rs`, for streams groups `streams.rs`, and for share
//!   groups `shares.rs`

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream::coordinator::group::{
    AppendFailure, CommitPartition, CommitRequest, CommitTopic, DeleteOffsetsRequest, FetchGroup,
    FetchRequest, FetchTopic, HeartbeatRequest, JoinRequest, LeaveRequest, LeavingMember,
    ListRequest, Request, Response, SyncRequest, TransactionalProducer,
};
use millstream::types::{LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, Uuid};

use super::consumers;
use super::life::{Life, settings};
use super::shares;
use super::show::{Names, show};
use super::streams;

pub fn play(text: &str) -> String {
    let mut stage = Stage {
        life: Life::new(settings(), 1),
        names: Names::default(),
        asked: BTreeMap::new(),
        group: "g".to_owned(),
        hold: false,
        epochs: BTreeMap::new(),
        calls: Vec::new(),
    };
    let mut played = String::new();
    for line in text.lines().filter(|line| !line.starts_with("  ")) {
        println!("{line}");
        played.push_str(line);
        played.push('\n');
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        for came in stage.step(line) {
            println!("  {came}");
            played.push_str(&format!("  {came}\n"));
        }
    }
    played
}

struct Stage {
    life: Life,
    names: Names,
    /// The label of each request that awaits its response, by reply id.
    asked: BTreeMap<u64, String>,
    group: String,
    hold: bool,
    /// The latest epoch that each consumer-protocol member has received.
    epochs: BTreeMap<String, i32>,
    /// Calls to share coordinators that have been shown and await their `answer` step.
    calls: Vec<shares::SentCall>,
}

/// The arguments of a step: positional words, and `name=value` pairs.
pub struct Words<'a> {
    pub plain: Vec<&'a str>,
    named: BTreeMap<&'a str, &'a str>,
}

impl<'a> Words<'a> {
    fn of(line: &'a str) -> Self {
        let (mut plain, mut named) = (Vec::new(), BTreeMap::new());
        for word in line.split(' ').skip(1) {
            match word.split_once('=') {
                Some((name, value)) if !name.contains('/') => drop(named.insert(name, value)),
                _ => plain.push(word),
            }
        }
        Self { plain, named }
    }

    fn seconds(&self, name: &str, default: u64) -> Duration {
        Duration::from_secs(self.named.get(name).map_or(default, |text| text.parse().unwrap()))
    }

    pub fn text(&self, name: &str) -> Option<String> {
        self.named.get(name).map(|&text| text.to_owned())
    }

    pub fn has(&self, word: &str) -> bool {
        self.plain.contains(&word)
    }
}

impl Stage {
    fn step(&mut self, line: &str) -> Vec<String> {
        let words = Words::of(line);
        let verb = line.split(' ').next().unwrap();
        match verb {
            "wait" => {
                let hold = self.hold;
                let millis = (words.plain[0].parse::<f64>().unwrap() * 1000.0) as u64;
                self.life.wait(millis, |life| {
                    if !hold {
                        finish(life)
                    }
                });
            }
            "clock" => self.life.ahead_millis += words.plain[0].parse::<i64>().unwrap() * 1000,
            "hold" => self.hold = true,
            "pass" => self.hold = false,
            "durable" => self.life.commit(),
            "fail" => self.life.fail(0, failure(words.plain.first().copied())),
            "marker" => {
                let producer = ProducerId::new(words.plain[0].parse().unwrap());
                self.life.end_transaction(producer, words.has("commit"));
            }
            "restart" => self.life.restart(),
            "max" => {
                self.life.settings.classic.members_max = words.plain[0].parse().unwrap();
                self.life.settings.share.members_max = self.life.settings.classic.members_max;
                self.life.restart();
            }
            "topic" => self.life.topic(words.plain[0], words.plain[1].parse().unwrap()),
            "policy" => self.set_policy(words.plain[0]),
            "standbys" => {
                let count = words.plain[0].parse().unwrap();
                self.life.settings.groups.defaults.streams.standby_replicas = count;
                self.life.groups.configure(self.life.settings.clone());
            }
            "answer" => shares::answer(&mut self.life, &mut self.calls, &words),
            "topics" => self.life.topics_deleted(&words.plain[1..]),
            "in" => self.group = words.plain[0].replace('-', ""),
            _ => {
                let request = self.request(verb, &words);
                let who = words.plain.first().filter(|_| matches!(verb, "join" | "sync"));
                let who = who.map(|who| format!("{verb} {who}: ")).unwrap_or_default();
                // The response may be produced during the call.
                let reply = self.life.ask(request);
                self.asked.insert(reply.0, who);
            }
        }
        if !self.hold {
            finish(&mut self.life);
        }
        self.results()
    }

    /// The responses and the calls to share coordinators since the last step.
    fn results(&mut self) -> Vec<String> {
        let mut came = Vec::new();
        for (reply, response) in std::mem::take(&mut self.life.answers) {
            match &response {
                Response::ConsumerHeartbeat(Ok(beat)) | Response::ShareHeartbeat(Ok(beat)) => {
                    self.epochs.insert(beat.member_id.clone(), beat.epoch);
                }
                Response::StreamsHeartbeat(Ok(beat)) => {
                    self.epochs.insert(beat.member_id.clone(), beat.epoch);
                }
                _ => {}
            }
            let who = self.asked.remove(&reply.0).expect("each request is answered once");
            let lines = show(&mut self.names, &self.life.cluster, &response);
            came.extend(lines.into_iter().map(|line| format!("{who}{line}")));
        }
        came.extend(self.life.calls.iter().map(|it| shares::show_call(&self.life.cluster, &it.1)));
        self.calls.extend(self.life.calls.drain(..));
        came
    }

    fn request(&self, verb: &str, words: &Words<'_>) -> Request {
        let group = self.group.clone();
        let first = words.plain.first().copied().unwrap_or_default();
        let member_id = if first == "-" { String::new() } else { self.names.id(first) };
        let instance_id = words.text("instance");
        let generation = || words.plain[1].parse().unwrap();
        match verb {
            "join" => Request::Join(self.join(words)),
            "sync" => Request::Sync(SyncRequest {
                group,
                generation: generation(),
                member_id,
                instance_id,
                protocol_type: words.text("type"),
                protocol: words.text("protocol"),
                assignments: words.plain[2..].iter().map(|word| self.assignment(word)).collect(),
            }),
            "beat" => {
                let generation = generation();
                Request::Heartbeat(HeartbeatRequest { group, generation, member_id, instance_id })
            }
            "consumer" => Request::ConsumerHeartbeat(consumers::heartbeat(
                group,
                &self.names,
                &self.life.cluster,
                words,
                &self.epochs,
            )),
            "streams" => {
                let beat = streams::heartbeat(group, words, &self.epochs);
                Request::StreamsHeartbeat(Box::new(beat))
            }
            "share" => Request::ShareHeartbeat(shares::heartbeat(group, words, &self.epochs)),
            "reset" | "drop" | "purge" => shares::change(group, verb, words, &self.life.cluster),
            "initialized" => Request::SharePartitions { group },
            "leave" => {
                let members = words.plain.iter().map(|word| self.leaving(word)).collect();
                Request::Leave(LeaveRequest { group, members })
            }
            "commit" => commit_request(group, member_id, words),
            "fetch" => {
                let topics = (!words.has("all"))
                    .then(|| words.plain.iter().map(|word| fetch(word, words)).collect());
                let member_epoch =
                    words.named.get("epoch").map_or(-1, |text| text.parse().unwrap());
                let member_id = words.text("as").map(|name| self.names.id(&name));
                let groups = vec![FetchGroup { group, member_id, member_epoch, topics }];
                let require_stable = words.text("stable").is_none();
                Request::Fetch(FetchRequest { groups, require_stable })
            }
            "forget" => {
                let places = words.plain.iter().map(|word| place(word));
                let topics = places.map(|(topic, index)| (topic, vec![index])).collect();
                Request::DeleteOffsets(DeleteOffsetsRequest { group, topics })
            }
            _ => about(vec![group], verb, words),
        }
    }

    fn join(&self, words: &Words<'_>) -> JoinRequest {
        let protocols = words.named.get("protocols").copied().unwrap_or("range:t");
        let protocols = protocols.split(',').filter(|text| !text.is_empty());
        JoinRequest {
            group: self.group.clone(),
            member_id: self.names.id(words.named.get("as").copied().unwrap_or_default()),
            instance_id: words.text("instance"),
            client_id: words.plain[0].to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            session_timeout: words.seconds("session", 10),
            rebalance_timeout: words.seconds("rebalance", 60),
            protocol_type: words.text("type").unwrap_or("consumer".to_owned()),
            protocols: protocols
                .map(protocol)
                .map(|protocol| match words.named.get("has") {
                    Some(owned) => with_owned(protocol, owned),
                    None => protocol,
                })
                .collect(),
            reason: None,
            takes_member_id: !words.has("direct"),
            can_skip_assignment: words.has("skip"),
        }
    }

    fn set_policy(&mut self, policy: &str) {
        let consumer = std::sync::Arc::make_mut(&mut self.life.settings.consumer);
        consumer.upgrade = matches!(policy, "upgrade" | "bidirectional");
        consumer.downgrade = matches!(policy, "downgrade" | "bidirectional");
        self.life.groups.configure(self.life.settings.clone());
    }

    fn assignment(&self, word: &str) -> (String, Arc<[u8]>) {
        let (id, assignment) = word.split_once(':').unwrap();
        // Partition lists are encoded as a consumer would; any other text is opaque.
        let bytes = match assignment.contains('/') {
            true => [&[0, 0], &partitions(assignment)[..], &(-1i32).to_be_bytes()].concat(),
            false => assignment.as_bytes().to_vec(),
        };
        (self.names.id(id), bytes.into())
    }

    fn leaving(&self, word: &str) -> LeavingMember {
        let (id, instance) = match word.split_once('/') {
            Some((id, instance)) => (id, Some(instance.to_owned())),
            None => (word, None),
        };
        LeavingMember { member_id: self.names.id(id), instance_id: instance, reason: None }
    }
}

fn commit_request(group: String, member_id: String, words: &Words<'_>) -> Request {
    let offsets = words.plain[2..].iter().filter(|word| **word != "old");
    let request = CommitRequest {
        group,
        generation: words.plain[1].parse().unwrap(),
        knows_epochs: !words.has("old"),
        member_id,
        instance_id: words.text("instance"),
        retention: words.text("keep").map(|text| seconds(&text)),
        topics: offsets.map(|word| commit(word, words)).collect(),
    };
    let Some(id) = words.text("producer") else { return Request::Commit(request) };
    let (id, epoch) = (ProducerId::new(id.parse().unwrap()), ProducerEpoch::new(0));
    Request::CommitInTransaction(request, TransactionalProducer { id, epoch })
}

/// Builds an administrative request about groups.
fn about(groups: Vec<String>, verb: &str, words: &Words<'_>) -> Request {
    match verb {
        "describe" => Request::Describe { groups },
        "members" => Request::DescribeConsumers { groups },
        "tasks" => Request::DescribeStreams { groups },
        "sharers" => Request::DescribeShares { groups },
        "delete" => Request::Delete { groups },
        "list" => {
            let words = |name| words.text(name).into_iter().collect();
            Request::List(ListRequest { states: words("state"), types: words("type") })
        }
        _ => panic!("there is no step {verb}"),
    }
}

fn finish(life: &mut Life) {
    while !life.appends.is_empty() {
        life.commit();
    }
}

fn failure(why: Option<&str>) -> AppendFailure {
    match why {
        None => AppendFailure::Unavailable,
        Some("leader") => AppendFailure::NotLeader,
        Some("large") => AppendFailure::TooLarge,
        Some("fenced") => AppendFailure::FencedProducer,
        Some("ended") => AppendFailure::NotInTransaction,
        Some(other) => panic!("no append fails for {other}"),
    }
}

/// Encodes `range:t+u` as an assignor name and a version 0 subscription without user data.
fn protocol(word: &str) -> (String, Arc<[u8]>) {
    let (name, topics) = word.split_once(':').unwrap();
    let topics: Vec<&str> = topics.split('+').filter(|topic| !topic.is_empty()).collect();
    (name.to_owned(), subscription(&topics))
}

/// Upgrades a subscription to version 1, which lists the owned partitions.
fn with_owned((name, metadata): (String, Arc<[u8]>), owned: &str) -> (String, Arc<[u8]>) {
    let mut bytes = metadata.to_vec();
    bytes[1] = 1;
    bytes.extend(partitions(owned));
    (name, bytes.into())
}

/// Encodes `t/0+t/1` as in subscriptions and assignments, with one topic entry per partition.
pub fn partitions(text: &str) -> Vec<u8> {
    let places: Vec<_> = text.split('+').filter(|it| it.contains('/')).map(place).collect();
    let mut bytes = (places.len() as i32).to_be_bytes().to_vec();
    for (topic, partition) in places {
        bytes.extend((topic.len() as i16).to_be_bytes());
        bytes.extend(topic.as_bytes());
        bytes.extend(1i32.to_be_bytes());
        bytes.extend(partition.get().to_be_bytes());
    }
    bytes
}

pub fn subscription(topics: &[&str]) -> Arc<[u8]> {
    let mut bytes = vec![0, 0];
    bytes.extend((topics.len() as i32).to_be_bytes());
    for topic in topics {
        bytes.extend((topic.len() as i16).to_be_bytes());
        bytes.extend(topic.as_bytes());
    }
    bytes.extend((-1i32).to_be_bytes());
    bytes.into()
}

fn place(word: &str) -> (String, PartitionIndex) {
    let (topic, partition) = word.split_once('/').unwrap();
    (topic.to_owned(), PartitionIndex::new(partition.parse().unwrap()))
}

/// The topic id of a step: `id=1` selects the id with that number.
fn topic_id(words: &Words<'_>) -> Uuid {
    Uuid::from_halves(0, words.named.get("id").map_or(0, |text| text.parse().unwrap()))
}

fn commit(word: &str, words: &Words<'_>) -> CommitTopic {
    let (target, offset) = word.split_once('=').unwrap();
    let (name, partition) = place(target);
    let (offset, note) = match offset.split_once(':') {
        Some((offset, note)) => (offset, Some(note.to_owned())),
        None => (offset, None),
    };
    let offset = Offset::new(offset.parse().unwrap());
    let leader_epoch = LeaderEpoch::UNKNOWN;
    let partitions = vec![CommitPartition { partition, offset, leader_epoch, metadata: note }];
    CommitTopic { name, id: topic_id(words), partitions }
}

fn fetch(word: &str, words: &Words<'_>) -> FetchTopic {
    let (name, partition) = place(word);
    FetchTopic { name, id: topic_id(words), partitions: vec![partition] }
}

fn seconds(text: &str) -> Duration {
    Duration::from_secs(text.parse().unwrap())
}
