//! The changes of mirrors by clients and by brokers.

use super::*;
use crate::acl::{Acl, AclEffect, AclOperation, AclPattern, AclResource};
use crate::config::{CopyEnd, MirrorState, MirrorStop, StopCause, TopicMirror};
use crate::controller::{MirrorChange, drop_repeated_marks, voter_objection};
use crate::metadata::{ControllerNode, SCHEMAS_LEVEL, Topic};
use crate::types::{LeaderEpoch, ProducerId};

const MIRROR: &str = "mirror.m.bootstrap.servers=a:1";
const STOP: MirrorStop =
    MirrorStop { cause: StopCause::Truncated, at: Offset::new(1 << 40), source: Offset::new(5) };

fn creation(topic: &str, partitions: i32, replaces: Option<Uuid>) -> MirrorChange {
    let settings =
        [("cleanup.policy", "delete"), ("min.insync.replicas", "9"), ("mirror.recopy", "true")];
    MirrorChange::Create {
        mirror: "m".into(),
        topic: topic.to_owned(),
        source_topic: Uuid::from_halves(8, 8),
        partitions,
        replicas: 0,
        settings: settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        since: Timestamp::new(1),
        replaces,
    }
}

fn reset(id: TopicPartition, leader_epoch: LeaderEpoch) -> MirrorChange {
    MirrorChange::Reset { id, leader_epoch, at: Timestamp::new(2), end: None }
}

impl ControlBench {
    /// Three brokers, with the mirror `m` and its topic `t`.
    fn mirroring(partitions: i32, more: &[&str]) -> Self {
        let mut bench = Self::with_brokers(3, more);
        bench.alter("", MIRROR).unwrap();
        assert_eq!(bench.request(1, vec![creation("t", partitions, None)]), "");
        bench
    }

    /// Sets each `name=value` and deletes each `name`. The resource is a topic, a broker's id, or empty.
    fn alter(&mut self, resource: &str, changes: &str) -> Result<(), String> {
        let changes = changes.split(' ').map(|text| {
            let (name, value) = text.split_once('=').map_or((text, None), |it| (it.0, Some(it.1)));
            let operation = Some(value.map_or(Operation::Delete, |_| Operation::Set));
            SettingChange { name: name.into(), operation, value: value.map(Into::into) }
        });
        let is_topic = resource.contains(char::is_alphabetic);
        let mut alteration = Alteration {
            resource_type: if is_topic { resource_type::TOPIC } else { resource_type::BROKER },
            resource: resource.into(),
            changes: changes.collect(),
            replaces: false,
            author: None,
        };
        drop_repeated_marks(self.controller.head(), &mut alteration);
        let command =
            Command::AlterSettings { alterations: vec![alteration], validate_only: false };
        assert!(!format!("{command:?}").contains("hunter2"));
        let Answer::Altered(mut all) = self.controller.command(&self.settings, &command) else {
            panic!()
        };
        all.remove(0).map_err(|error| error.to_string())
    }

    #[track_caller]
    fn refuses(&mut self, resource: &str, changes: &str, words: &str) {
        let error = self.alter(resource, changes).expect_err(changes);
        assert!(error.contains(words) && !error.contains("hunter2"), "{changes}: {error}");
    }

    /// Returns the reasons of the refusals.
    fn request(&mut self, sender: i32, changes: Vec<MirrorChange>) -> String {
        let command = Command::ChangeMirrors { sender: NodeId::new(sender), changes };
        let Answer::MirrorsChanged(all) = self.controller.command(&self.settings, &command) else {
            panic!()
        };
        all.into_iter().map(|(_, reason)| reason).collect()
    }

    /// Each sender reports all partitions of `t`, also those that it does not lead. Returns the
    /// number of new records.
    fn report_all(
        &mut self,
        senders: &[i32],
        change: fn(TopicPartition, LeaderEpoch) -> MirrorChange,
    ) -> i64 {
        let before = self.controller.next_offset;
        for sender in senders {
            let changes =
                self.named("t").states().map(|(id, it)| change(id, it.leader_epoch)).collect();
            assert_eq!(self.request(*sender, changes), "");
        }
        self.controller.next_offset.get() - before.get()
    }

    fn named(&self, topic: &str) -> &Topic {
        self.controller.head().topic_named(topic).unwrap()
    }

    fn copy(&self) -> TopicMirror {
        TopicMirror::read(&self.named("t").settings).unwrap()
    }
}

#[test]
fn ten_thousand_partitions_stop_and_switch_in_few_records() {
    let mut bench = ControlBench::mirroring(10_000, &[]);
    let stop = |id, leader_epoch| MirrorChange::Stop { id, leader_epoch, stop: STOP };
    assert!(bench.report_all(&[1, 2, 3], stop) < 30);
    assert_eq!(bench.copy().stopped.values().filter(|it| **it == STOP).count(), 10_000);
    assert_eq!(bench.report_all(&[1], stop) + bench.report_all(&[1], reset), 0);
    bench.refuses("t", "mirror.stopped.1", "cannot be changed");
    bench.alter("t", "mirror.stopped").unwrap();
    assert!(bench.copy().stopped.is_empty());
    bench.report_all(&[1], stop);
    bench.alter("", "mirror.m.state=paused").unwrap();
    bench.alter("t", "mirror.state=switching").unwrap();
    assert!(bench.report_all(&[1, 2, 2], reset) < 6);
    assert_eq!(bench.report_all(&[3], |id, it| reset(id, LeaderEpoch::new(it.get() - 1))), 0);
    bench.commit();
    bench.fail_over(&[]);
    assert_eq!(bench.copy().state, MirrorState::Switching);
    bench.report_all(&[3], reset);
    let copy = bench.copy();
    assert_eq!((copy.state, copy.since.get()), (MirrorState::Switched, 2));
    assert!(copy.stopped.is_empty() && copy.reset.is_empty());
}

#[test]
fn the_resets_of_a_switch_are_stored_until_the_topic_is_a_copy_again() {
    const END: CopyEnd =
        CopyEnd { leader_epoch: LeaderEpoch::new(7), offset: Offset::new(1 << 40) };
    let mut bench = ControlBench::mirroring(10_000, &[]);
    bench.alter("t", "mirror.state=switching").unwrap();
    let at_end = |id, leader_epoch| MirrorChange::Reset {
        id,
        leader_epoch,
        at: Timestamp::new(2),
        end: Some(END),
    };
    assert!(bench.report_all(&[1, 2, 3], at_end) < 30);
    bench.refuses("t", "mirror.copy.ends=0:1:1", "only brokers");
    bench.alter("t", "mirror.state=draining").unwrap();
    assert_eq!(bench.copy().copy_ends.values().filter(|it| **it == END).count(), 10_000);
    bench.alter("t", "mirror.state=paused").unwrap();
    assert!(bench.copy().copy_ends.is_empty());
}

#[test]
fn a_switch_skips_the_copied_producer_ids_but_none_that_a_client_has_made_up() {
    let mut bench = ControlBench::mirroring(1, &[]);
    let id = bench.named("t").states().next().unwrap().0;
    let skip = |bench: &mut ControlBench, highest| {
        let highest = ProducerId::new(highest);
        assert_eq!(bench.request(1, vec![MirrorChange::SkipProducerIds { id, highest }]), "");
        let first = TopicMirror::first_producer(&bench.named("t").settings);
        (first.get(), bench.controller.head().next_producer_id.get())
    };
    assert_eq!(skip(&mut bench, 5000), (0, 0));
    bench.alter("t", "mirror.state=switching").unwrap();
    for highest in [5000, 7, i64::MAX, -1] {
        assert_eq!(skip(&mut bench, highest), (6000, 6000));
    }
    bench.refuses("t", "mirror.first.producer.id=9000", "only brokers");
}

#[test]
fn no_client_makes_a_copy_writable_without_its_resets() {
    let mut bench = ControlBench::mirroring(3, &[]);
    for state in ["paused", "copying", "switching"] {
        bench.alter("t", &format!("mirror.state={state}")).unwrap();
        for change in
            ["mirror.state=switched", "mirror.state=draining", "mirror.state", "mirror.name"]
        {
            bench.refuses("t", change, "cannot become");
        }
        for change in ["mirror.name=n", "mirror.source.topic.id", "mirror.since.ms=9"] {
            bench.refuses("t", change, "cannot be changed");
        }
        bench.refuses("t", "mirror.reset=0,1", "only brokers");
        bench.refuses("", "mirror.m.bootstrap.servers", "still mirrored");
    }
    bench.refuses("t", "mirror.state=copying", "cannot become");
    bench.report_all(&[1, 2, 3], reset);
    bench.alter("t", "mirror.state=switching").unwrap();
    bench.refuses("t", "mirror.state=copying", "is switched");
    bench.alter("t", "mirror.name").unwrap();
    bench.alter("t", "mirror.name=m mirror.state=switched").unwrap();
    assert_eq!(
        Vec::from_iter(bench.named("t").settings.keys()),
        ["cleanup.policy", "min.insync.replicas"]
    );
    bench.refuses("t", "mirror.name=m mirror.state=copying", "never adopts");
    assert!(bench.request(1, vec![creation("t", 1, None)]).contains("never adopts"));
    bench.refuses("t", "mirror.name=n mirror.state=draining", "no mirror n");
    for end in [MirrorState::Switched, MirrorState::Paused] {
        bench.alter("t", "mirror.name=m mirror.state=draining").unwrap();
        bench.alter("t", &format!("mirror.state={}", end.name())).unwrap();
        assert_eq!(bench.copy().state, end);
    }
}

#[test]
fn a_topic_is_replaced_only_on_request_and_only_with_a_successor() {
    let mut bench = ControlBench::mirroring(1, &[]);
    let old = bench.named("t").id;
    assert_eq!(bench.request(1, vec![creation("t", 2, Some(old))]), "");
    bench.alter("t", "mirror.recopy=true").unwrap();
    assert_eq!(bench.request(1, vec![creation("t", 2, None)]), "");
    assert!(bench.request(1, vec![creation("t", -1, Some(old))]).contains("partitions"));
    assert_eq!(bench.named("t").id, old);
    let growth = MirrorChange::Update { topic: old, partitions: 5, settings: BTreeMap::new() };
    assert_eq!(bench.request(1, vec![creation("t", 2, Some(old)), growth]), "");
    let new = bench.named("t").id;
    assert!(new != old && bench.named("t").partitions.len() == 2 && !bench.copy().wants_recopy);
    bench.alter("t", "mirror.recopy=true").unwrap();
    bench.alter("t", "mirror.state=switching").unwrap();
    bench.refuses("t", "mirror.recopy=true", "switch has begun");
    bench.request(1, vec![creation("t", 2, Some(new))]);
    assert_eq!(bench.named("t").id, new);
}

#[test]
fn copies_get_the_targets_replication_and_follow_only_while_copying() {
    let more = ["default.replication.factor=2", "schema.registry.listen=127.0.0.1:4"];
    let mut bench = ControlBench::mirroring(1, &more);
    assert_eq!(bench.request(1, vec![creation("_schemas", 1, None)]), "");
    assert_eq!(["t", "_schemas"].map(|it| bench.named(it).partitions[0].replicas.len()), [2, 3]);
    let safety = ["cleanup.policy", "min.insync.replicas", "unclean.leader.election.enable"];
    assert_eq!(safety.map(|it| &bench.named("_schemas").settings[it]), ["compact", "2", "false"]);
    assert!(bench.request(1, vec![creation("__consumer_offsets", 1, None)]).contains("internal"));
    let topic = bench.named("t").id;
    let update = |partitions, age: &str| {
        let settings = [("retention.ms".to_owned(), age.to_owned())].into();
        MirrorChange::Update { topic, partitions, settings }
    };
    assert!(bench.request(1, vec![update(2, "x")]).contains("retention.ms"));
    assert_eq!(bench.request(1, vec![update(1, "7")]), "");
    bench.alter("t", "mirror.state=switching").unwrap();
    bench.alter("", "mirror.m.state=switched").unwrap();
    assert_eq!(bench.request(1, vec![update(3, "8"), creation("late", 1, None)]), "");
    let (topic, count) = (bench.named("t"), bench.controller.head().topic_count());
    assert_eq!((topic.partitions.len(), &*topic.settings["retention.ms"], count), (2, "7", 2));
}

#[test]
fn a_copy_is_as_safe_as_its_source_and_as_a_new_topic_as_far_as_the_brokers_allow() {
    let one: &[&str] = &["default.replication.factor=1"];
    for (brokers, more, (source_replicas, source_in_sync), expected) in [
        (3, one, (3, "2"), (3, Some("2"))),
        (3, one, (1, "2"), (1, None)),
        (3, one, (2, "x"), (2, None)),
        (3, &[], (1, "1"), (3, Some("2"))),
        (5, &[], (4, "1"), (4, Some("2"))),
        (5, &[], (5, "3"), (5, Some("3"))),
        (2, &[], (5, "3"), (2, Some("2"))),
        (1, &[], (3, "2"), (1, None)),
    ] {
        let (mut bench, mut change) =
            (ControlBench::with_brokers(brokers, more), creation("t", 1, None));
        bench.alter("", MIRROR).unwrap();
        let MirrorChange::Create { replicas, settings, .. } = &mut change else { panic!() };
        *replicas = source_replicas;
        settings.insert("min.insync.replicas".to_owned(), source_in_sync.to_owned());
        assert_eq!(bench.request(1, vec![change]), "");
        let topic = bench.named("t");
        let in_sync = topic.settings.get("min.insync.replicas").map(String::as_str);
        assert_eq!((topic.partitions[0].replicas.len(), in_sync), expected, "{brokers} {more:?}");
    }
}

#[test]
fn a_new_route_needs_the_secrets_again() {
    const SECRET: &str = "mirror.m.sasl.password=hunter2";
    let mut bench = ControlBench::with_brokers(1, &[]);
    bench.refuses("", SECRET, "no mirror m");
    bench.refuses("1", MIRROR, "whole cluster");
    bench.refuses("", &format!("{MIRROR} mirror.m.source.cluster.id={CLUSTER}"), "own id");
    bench.alter("", &format!("{MIRROR} {SECRET}")).unwrap();
    bench.alter("", &format!("{MIRROR} mirror.m.topics=a.* mirror.m.state=paused")).unwrap();
    for change in [
        "bootstrap.servers=b:1",
        "sasl.mechanism=PLAIN",
        "security.protocol=SASL_SSL",
        "security.protocol",
        "ssl.endpoint.identification.algorithm=",
        "ssl.truststore.certificates=x",
        "sasl.oauthbearer.token.endpoint.url=https://b/",
        "sasl.jaas.config=x",
    ] {
        bench.refuses("", &format!("mirror.m.{change}"), "needs the secrets again");
        bench.alter("", &format!("mirror.m.{change} {SECRET}")).unwrap();
    }
    assert!(!format!("{:?}", bench.controller).contains("hunter2"));
    bench.alter("", "mirror.m.bootstrap.servers").unwrap();
    assert!(!format!("{:?}", bench.controller.head()).contains("mirror."));
}

#[test]
fn mirrors_exclude_kafka_and_earlier_releases() {
    for (level, program) in [(None, "Apache Kafka"), (Some(SCHEMAS_LEVEL), "an earlier release")] {
        let mut bench = ControlBench::with_brokers(1, &[]);
        let mut other = bench.process(2);
        other.features.remove(MILLSTREAM_REPLICATION);
        other.features.extend(level.map(|it| (MILLSTREAM_REPLICATION.to_owned(), (0, it))));
        bench.alter("", MIRROR).unwrap();
        assert!(bench.register(&other).unwrap_err().to_string().contains(program));
        let Broker { id, endpoints, features, .. } = other.clone();
        let node = ControllerNode { id, endpoints, features, ..ControllerNode::default() };
        assert!(
            bench.controller.register_controller(&node).unwrap_err().to_string().contains(program)
        );
        assert!(voter_objection(bench.controller.head(), id).is_some());
        let upgraded = ControllerNode { features: bench.process(2).features, ..node };
        bench.controller.register_controller(&upgraded).unwrap();
        assert_eq!(voter_objection(bench.controller.head(), id), None);
        bench.alter("", "mirror.m.bootstrap.servers").unwrap();
        bench.register(&other).unwrap();
        bench.refuses("", MIRROR, program);
    }
}

#[test]
fn a_switched_topic_keeps_out_an_earlier_release_but_not_kafka() {
    let mut bench = ControlBench::mirroring(1, &[]);
    bench.alter("t", "mirror.state=switching").unwrap();
    bench.report_all(&[1, 2, 3], reset);
    bench.alter("", "mirror.m.bootstrap.servers").unwrap();
    let mut other = bench.process(4);
    other.features.insert(MILLSTREAM_REPLICATION.to_owned(), (0, SCHEMAS_LEVEL));
    assert!(bench.register(&other).unwrap_err().to_string().contains("duplicates"));
    other.features.remove(MILLSTREAM_REPLICATION);
    bench.controller.take_events();
    bench.register(&other).unwrap();
    assert!(format!("{:?}", bench.controller.take_events()).contains("duplicates"));
}

#[test]
fn acls_are_copied_on_request_and_never_without_their_denials() {
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let mut bench = ControlBench::mirroring(1, &[authorizer]);
    for (setting, denied, count) in
        [("false", "User:eve", 0), ("true", "eve", 0), ("true", "User:eve", 2)]
    {
        bench.alter("", &format!("mirror.m.acls={setting}")).unwrap();
        let acls = [
            (AclResource::Topic, denied, AclEffect::Deny),
            (AclResource::Topic, "User:*", AclEffect::Allow),
            (AclResource::Cluster, "User:*", AclEffect::Allow),
        ];
        let acls = acls.map(|(resource, principal, effect)| {
            let (name, principal, host) = ("kafka-cluster".into(), principal.into(), "*".into());
            Acl {
                resource,
                pattern: AclPattern::Literal,
                name,
                principal,
                host,
                operation: AclOperation::All,
                effect,
            }
        });
        bench.request(1, vec![MirrorChange::Acls { mirror: "m".into(), acls: acls.into() }]);
        assert_eq!(bench.controller.head().carried.acls().iter().count(), count);
    }
}
