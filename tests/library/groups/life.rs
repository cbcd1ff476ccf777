//! A test harness for groups: the log that a shard would keep for them, and a clock.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use millstream::config::{
    Assignor, BrokerSettings, ClassicGroups, ConsumerGroups, Machine, OffsetSettings, ShareGroups,
    Sources, StreamsGroups,
};
use millstream::coordinator::group::{
    AppendFailure, AppendId, Effect, GroupRecord, Groups, ReplyId, Request, Response, Settings,
    SettingsOfGroups, StateCall,
};
use millstream::coordinator::share::{ShareFailure, ShareRequest};
use millstream::prng::Prng;
use millstream::types::{Instant, Now, ProducerId, Timestamp, TrustedClock, Uuid};

use super::cluster::Cluster;

pub const START_MILLIS: u64 = 1_700_000_000_000;

fn broker_defaults() -> BrokerSettings {
    let machine = Machine { memory_bytes: 1 << 30, cores: 1 };
    let sources = Sources { file: None, overrides: &[], machine, strict: true };
    BrokerSettings::resolve(&sources).unwrap().settings
}

pub fn settings() -> Settings {
    let broker = broker_defaults();
    Settings {
        classic: ClassicGroups {
            session_timeout_min: Duration::from_secs(6),
            session_timeout_max: Duration::from_secs(1800),
            initial_rebalance_delay: Duration::from_secs(3),
            members_max: 1000,
        },
        consumer: Arc::new(ConsumerGroups {
            served: true,
            members_max: 1000,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            expression_interval: Duration::from_secs(600),
            upgrade: true,
            downgrade: true,
        }),
        streams: StreamsGroups { members_max: 1000, served: true },
        share: ShareGroups { members_max: 1000, ..broker.share_groups },
        groups: SettingsOfGroups { defaults: broker.group_defaults, own: Arc::default() },
        offsets: OffsetSettings {
            partitions: 50,
            replication_factor: None,
            segment_bytes_max: 1 << 20,
            retention: Duration::from_secs(7 * 86_400),
            retention_check_interval: Duration::from_secs(600),
            commit_timeout: Duration::from_secs(5),
            metadata_bytes_max: 8,
        },
    }
}

/// The offset in an offset commit record. Keys of that type start with 1, and values with a
/// version.
fn offset_of(record: &GroupRecord) -> Option<i64> {
    let value = record.value.as_ref().filter(|_| record.key.starts_with(&[0, 1]))?;
    Some(i64::from_be_bytes(*value[2..].first_chunk()?))
}

enum Logged {
    Plain(Timestamp, GroupRecord),
    Transactional(ProducerId, GroupRecord),
    Marker { producer: ProducerId, committed: bool },
}

/// The groups of one partition, with their log, clock and metadata.
pub struct Life {
    pub settings: Settings,
    pub cluster: Cluster,
    pub groups: Groups,
    log: Vec<Logged>,
    /// Pending appends, oldest first.
    pub appends: VecDeque<(AppendId, Vec<GroupRecord>)>,
    /// Unanswered calls to share coordinators, oldest first.
    pub calls: VecDeque<(StateCall, ShareRequest)>,
    pub answers: Vec<(ReplyId, Response)>,
    pub millis: u64,
    /// How far the wall clock is ahead of the elapsed time.
    pub ahead_millis: i64,
    clock: TrustedClock,
    /// All offsets that commit records in the log contain.
    pub committed: BTreeSet<i64>,
    prng: Prng,
    replies: u64,
}

impl Life {
    pub const START: Now = Now::new(Instant::new(0), Timestamp::new(START_MILLIS as i64));

    pub fn new(settings: Settings, seed: u64) -> Self {
        let mut prng = Prng::new(seed);
        let cluster = Cluster::new();
        let groups = Groups::new(settings.clone(), Arc::clone(&cluster.image), prng.fork());
        let mut life = Self {
            settings,
            cluster,
            groups,
            log: Vec::new(),
            appends: VecDeque::new(),
            calls: VecDeque::new(),
            answers: Vec::new(),
            millis: 0,
            ahead_millis: 0,
            clock: TrustedClock::default(),
            committed: BTreeSet::new(),
            prng,
            replies: 0,
        };
        life.call(|groups, now, out| groups.loaded(now, out));
        life
    }

    pub fn now(&self) -> Now {
        let timestamp = (START_MILLIS + self.millis) as i64 + self.ahead_millis;
        Now::new(Instant::new(self.millis * 1_000_000), Timestamp::new(timestamp))
    }

    fn call(&mut self, call: impl FnOnce(&mut Groups, Now, &mut Vec<Effect>)) {
        let (mut out, now) = (Vec::new(), self.clock.read(self.now()).0);
        call(&mut self.groups, now, &mut out);
        self.take(out);
    }

    fn take(&mut self, out: Vec<Effect>) {
        for effect in out {
            match effect {
                Effect::Respond { reply, response } => self.answers.push((reply, response)),
                Effect::AskShareState(call) => self.calls.push_back(*call),
                Effect::Append { id, records } => self.appends.push_back((id, records)),
            }
        }
    }

    pub fn ask(&mut self, request: Request) -> ReplyId {
        let reply = ReplyId(self.replies);
        self.replies += 1;
        self.call(|groups, now, out| groups.handle(now, request, reply, out));
        reply
    }

    /// Makes the oldest pending append durable.
    pub fn commit(&mut self) {
        let (id, records) = self.appends.pop_front().expect("an append is under way");
        self.committed.extend(records.iter().filter_map(offset_of));
        let (producer, written) = (self.groups.producer_of(id), self.now().timestamp);
        self.log.extend(records.into_iter().map(|record| match producer {
            Some(producer) => Logged::Transactional(producer.id, record),
            None => Logged::Plain(written, record),
        }));
        self.call(|groups, now, out| groups.appended(now, id, Ok(()), out));
    }

    pub fn answer_call(&mut self, call: &StateCall, result: Result<(), ShareFailure>) {
        self.call(|groups, now, out| groups.share_state_answered(now, call, result, out));
    }

    /// Makes a transaction marker durable, ahead of all pending appends.
    pub fn end_transaction(&mut self, producer: ProducerId, committed: bool) {
        self.log.push(Logged::Marker { producer, committed });
        self.groups.end_transaction(producer, committed);
    }

    pub fn replay_into(&self, groups: &mut Groups) {
        for logged in &self.log {
            match logged {
                Logged::Plain(written, record) => {
                    groups.replay(*written, &record.key, record.value.as_deref()).unwrap()
                }
                Logged::Transactional(producer, GroupRecord { key, value }) => {
                    let written = Self::START.timestamp;
                    groups
                        .replay_in_transaction(*producer, written, key, value.as_deref())
                        .unwrap();
                }
                Logged::Marker { producer, committed } => {
                    groups.end_transaction(*producer, *committed);
                }
            }
        }
    }

    /// Fails the pending append at index `which`, which need not be the oldest.
    pub fn fail(&mut self, which: usize, failure: AppendFailure) {
        let (id, _) = self.appends.remove(which).expect("the append is under way");
        self.call(|groups, now, out| groups.appended(now, id, Err(failure), out));
    }

    /// Fails every append immediately, as on a full disk. The shard does nothing else until no
    /// append is left.
    pub fn fail_all(&mut self) {
        for _ in 0..self.appends.len() as u64 + 2 * self.replies {
            if self.appends.is_empty() {
                return;
            }
            self.fail(0, AppendFailure::Unavailable);
        }
        assert!(self.appends.is_empty(), "each failed append causes another");
    }

    /// Creates a topic or adds partitions to it.
    pub fn topic(&mut self, name: &str, partitions: i32) {
        let is_new = self.cluster.topic(name, partitions);
        self.groups.metadata_changed(&self.cluster.image, is_new);
    }

    pub fn topics_deleted(&mut self, names: &[&str]) {
        names.iter().for_each(|name| self.cluster.delete(name));
        self.groups.metadata_changed(&self.cluster.image, false);
        self.call(|groups, now, out| groups.topics_deleted(now, names, out));
    }

    pub fn forget_missing_topics(&mut self, exists: impl Fn(&str, Uuid) -> bool) {
        self.call(|groups, now, out| groups.forget_missing_topics(now, exists, out));
    }

    /// Advances the clock, and fires each timer when it is due.
    pub fn wait(&mut self, millis: u64, mut after_each: impl FnMut(&mut Self)) {
        let end = self.millis + millis;
        while let Some(due) = self.groups.deadline().map(|at| at.get().div_ceil(1_000_000))
            && due <= end
        {
            self.millis = self.millis.max(due);
            self.call(Groups::tick);
            after_each(self);
        }
        self.millis = end;
    }

    /// Keeps only the last non-transactional record of each key, like a complete compaction.
    pub fn compact(&mut self) {
        let mut seen = BTreeSet::new();
        let mut kept: Vec<_> = std::mem::take(&mut self.log);
        kept.reverse();
        kept.retain(|logged| match logged {
            Logged::Plain(_, record) => seen.insert(record.key.clone()),
            _ => true,
        });
        kept.reverse();
        self.log = kept;
    }

    /// Restarts the coordinator: waiting requests get responses, pending appends are lost, and the
    /// log is compacted and replayed.
    pub fn restart(&mut self) {
        self.compact();
        let image = Arc::clone(&self.cluster.image);
        let mut next = Groups::new(self.settings.clone(), image, self.prng.fork());
        self.replay_into(&mut next);
        let before = std::mem::replace(&mut self.groups, next);
        let mut out = Vec::new();
        before.unload(&mut out);
        self.take(out);
        self.appends.clear();
        self.calls.clear();
        self.call(|groups, now, out| groups.loaded(now, out));
    }
}
