//! A target with a real group coordinator, and a source of any release, for the tests of rounds.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{RoundWork, SyncAnswer, SyncFacts, SyncOutput, SyncRounds, TargetTopics};
use crate::config::{BrokerSettings, Machine, MirrorSettings, Sources, TopicMirror};
use crate::controller::MirrorChange;
use crate::coordinator::group::{self, Effect, Groups, ReplyId, SettingsOfGroups};
use crate::coordinator::share::ShareCall;
use crate::metadata::{
    Image, JournalEntry, LogIndex, MetadataRecord, OFFSETS_TOPIC, PartitionState, Topic,
    resource_type,
};
use crate::mirror::MirrorReport;
use crate::prng::Prng;
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use crate::protocol::{ApiKey, Array, CallResponse, ErrorCode, Message, Writer};
use crate::types::{Address, Instant, NodeId, Now, Offset, PartitionIndex, Timestamp, Uuid};

pub(crate) const SOURCE_ID: Uuid = Uuid::from_halves(7, 7);
const ROUND_TRIP: Duration = Duration::from_millis(80);

pub(crate) trait ScriptedSource {
    fn newest_version(&self, api: ApiKey) -> i16;
    fn respond(&mut self, api: ApiKey, version: i16, request: &[u8]) -> Vec<u8>;
    /// Tells whether the next request goes to the bootstrap address or to the listed broker.
    fn addressed(&mut self, _is_bootstrap: bool) {}
}

pub(crate) fn encoded<'a>(message: &impl Message<'a>, version: i16) -> Vec<u8> {
    let mut writer = Writer::default();
    message.encode(version, &mut writer).unwrap();
    writer.into_bytes()
}

/// The response of a single broker whose topics all have the id `topic_id`, and one partition with
/// three replicas.
pub(crate) fn metadata_response(
    version: i16,
    request: &[u8],
    names: &[&str],
    topic_id: Uuid,
) -> Vec<u8> {
    assert!(!MetadataRequest::decode(request, version).unwrap().allow_auto_topic_creation);
    let replica_nodes = Array::new(&[0, 1, 2]);
    let partitions = [MetadataResponsePartition { replica_nodes, ..Default::default() }];
    let brokers = [MetadataResponseBroker::default()];
    let (brokers, partitions) = (Array::new(&brokers), Array::new(&partitions));
    let topic = |&name| MetadataResponseTopic {
        name: Some(name),
        topic_id,
        partitions,
        ..Default::default()
    };
    let topics = Vec::from_iter(names.iter().map(topic));
    encoded(
        &MetadataResponse { brokers, topics: Array::new(&topics), ..Default::default() },
        version,
    )
}

type ParsedTopics = BTreeMap<Arc<str>, (Arc<Topic>, Option<TopicMirror>)>;

impl TargetTopics for ParsedTopics {
    fn named(&self, name: &str) -> Option<(&Topic, Option<&TopicMirror>)> {
        self.get(name).map(|(topic, copy)| (&**topic, copy.as_ref()))
    }
}

pub(crate) struct RoundFixture<W: RoundWork, S> {
    pub(crate) source: S,
    pub(crate) now: Now,
    pub(crate) image: Arc<Image>,
    /// The high watermark of every partition.
    pub(crate) end: Result<Offset, ErrorCode>,
    /// The requests to the controller, which ignores them.
    pub(crate) changes: Vec<MirrorChange>,
    pub(crate) appends: usize,
    /// The start offsets that share coordinators were asked to store.
    pub(crate) share_starts: Vec<i64>,
    rounds: SyncRounds<W>,
    mirror: Arc<MirrorSettings>,
    topics: ParsedTopics,
    groups: Groups,
}

fn coordinator(image: &Arc<Image>) -> Groups {
    let machine = Machine { memory_bytes: 1 << 30, cores: 1 };
    let sources = Sources { file: None, overrides: &[], machine, strict: true };
    let broker = BrokerSettings::resolve(&sources).unwrap().settings;
    let settings = group::Settings {
        classic: broker.classic_groups,
        consumer: Arc::new(broker.consumer_groups),
        streams: broker.streams_groups,
        share: broker.share_groups,
        groups: SettingsOfGroups { defaults: broker.group_defaults, own: Arc::default() },
        offsets: broker.offsets,
    };
    Groups::new(settings, Arc::clone(image), Prng::new(1))
}

impl<W: RoundWork, S: ScriptedSource> RoundFixture<W, S> {
    /// The mirror `m` has the further `settings`, and the topic `t`.
    pub(crate) fn new(source: S, settings: &[(&str, &str)]) -> Self {
        let settings = [("bootstrap.servers", "source:1")].iter().chain(settings);
        let settings =
            settings.map(|(key, value)| (format!("mirror.m.{key}"), (*value).to_owned()));
        let image = Arc::new(Image::new(Uuid::ZERO));
        let mut fixture = Self {
            source,
            now: Now::new(Instant::new(0), Timestamp::new(0)),
            groups: coordinator(&image),
            image,
            end: Ok(Offset::new(100)),
            changes: Vec::new(),
            appends: 0,
            share_starts: Vec::new(),
            rounds: SyncRounds::default(),
            mirror: MirrorSettings::read_all(&settings.collect()).remove("m").unwrap(),
            topics: BTreeMap::new(),
        };
        fixture.with_groups(Groups::loaded);
        fixture.create(OFFSETS_TOPIC);
        fixture.create("t");
        fixture.set(TopicMirror::NAME, "m");
        fixture.set(TopicMirror::STATE, "copying");
        fixture.set(TopicMirror::SOURCE_TOPIC, &SOURCE_ID.to_string());
        fixture
    }

    pub(crate) fn create(&mut self, name: &str) {
        let (id, partition) = (Uuid::from_halves(1, self.image.at.index), PartitionIndex::new(0));
        let state = PartitionState { leader: NodeId::new(0), ..Default::default() };
        let partition = MetadataRecord::Partition { topic: id, partition, state };
        self.apply(vec![MetadataRecord::Topic { id, name: name.to_owned() }, partition]);
    }

    /// Sets a setting of the topic `t`.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.apply(vec![MetadataRecord::setting(resource_type::TOPIC, "t", name, Some(value))]);
    }

    fn apply(&mut self, records: Vec<MetadataRecord>) {
        let at = LogIndex { term: 1, index: self.image.at.index + 1 };
        self.image = Arc::new(self.image.apply(&JournalEntry { at, records }).unwrap());
        let parsed =
            |it: &Arc<Topic>| (it.name.clone(), (it.clone(), TopicMirror::read(&it.settings)));
        self.topics = self.image.topics().map(parsed).collect();
        self.groups.metadata_changed(&self.image, true);
        let all = Vec::from_iter(self.image.topics().map(|it| it.id));
        self.feed(|it, facts| it.metadata_changed(facts, &all));
    }

    /// Forgets all that the rounds have seen, as a broker does that restarts or takes over.
    pub(crate) fn restart_rounds(&mut self) {
        self.rounds = SyncRounds::default();
        self.apply(Vec::new());
    }

    fn feed(&mut self, input: impl FnOnce(&mut SyncRounds<W>, &SyncFacts<'_>)) {
        let Self { now, image, topics, mirror, rounds, .. } = self;
        let (node, any_source) = (NodeId::new(0), &Address { port: 1, ..Address::default() });
        let source_brokers = &BTreeMap::from([(node, Address::default())]);
        input(
            rounds,
            &SyncFacts {
                now: *now,
                node,
                image,
                topics,
                mirror,
                any_source,
                source_brokers,
                allows_without_acl: false,
            },
        );
    }

    fn with_groups(
        &mut self,
        input: impl FnOnce(&mut Groups, Now, &mut Vec<Effect>),
    ) -> Option<group::Response> {
        let mut out = Vec::new();
        input(&mut self.groups, self.now, &mut out);
        loop {
            match out.pop()? {
                Effect::Respond { response, .. } => return Some(response),
                Effect::Append { id, .. } => {
                    self.appends += 1;
                    self.groups.appended(self.now, id, Ok(()), &mut out);
                }
                Effect::AskShareState(question) => {
                    let ShareCall::Initialize { start_offset, .. } = question.1.call else {
                        unreachable!("{question:?}")
                    };
                    self.share_starts.push(start_offset.get());
                    self.groups.share_state_answered(self.now, &question.0, Ok(()), &mut out);
                }
            }
        }
    }

    pub(crate) fn ask(&mut self, request: group::Request) -> Option<group::Response> {
        self.with_groups(|it, now, out| it.handle(now, request, ReplyId(0), out))
    }

    /// Moves the clock, and runs only the coordinator's timers.
    pub(crate) fn skip(&mut self, time: Duration) {
        let timestamp = Timestamp::new(self.now.timestamp.get() + time.as_millis() as i64);
        self.now = Now::new(self.now.instant.after(time), timestamp);
        self.with_groups(Groups::tick);
    }

    pub(crate) fn run_seconds(&mut self, seconds: u64) -> MirrorReport {
        let until = self.now.instant.after(Duration::from_secs(seconds));
        while let Some(due) = self.rounds.deadline().filter(|it| *it < until) {
            self.skip(due.since(self.now.instant));
            self.feed(SyncRounds::tick);
            self.answer_outputs();
        }
        self.skip(until.since(self.now.instant));
        let mut report = MirrorReport::default();
        self.rounds.report(self.now.instant, &mut report);
        report
    }

    fn answer_outputs(&mut self) {
        let outputs = self.rounds.take_outputs();
        if outputs.iter().any(|it| matches!(it, SyncOutput::Call { .. })) {
            self.skip(ROUND_TRIP);
        }
        for output in outputs {
            let body;
            let (token, answer) = match output {
                SyncOutput::Call { to, call, token } => {
                    self.source.addressed(to != Address::default());
                    let (version, request) =
                        call.newest_of(&(0..=self.source.newest_version(call.api()))).unwrap();
                    body = self.source.respond(call.api(), version, request);
                    (token, SyncAnswer::Source(Ok(CallResponse { version, body: &body })))
                }
                SyncOutput::AskEnd { token, .. } => (token, SyncAnswer::End(self.end)),
                SyncOutput::AskGroups { request, token, .. } => {
                    (token, SyncAnswer::Groups(Box::new(self.ask(*request).unwrap())))
                }
                SyncOutput::Change(change) => {
                    self.changes.push(change);
                    continue;
                }
                SyncOutput::CreateOffsetsTopic | SyncOutput::Problem(_) => continue,
            };
            self.feed(|it, facts| it.answered(facts, token, answer));
        }
    }
}
