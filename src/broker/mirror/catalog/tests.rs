use core::mem::take;
use std::collections::BTreeMap;

use super::{CatalogCopier, CopiedSettings, SourceSetting, as_version_1, mirrored_acls};
use crate::acl::{Acl, AclEffect, AclOperation, AclPattern, AclResource};
use crate::config::{MirrorSettings, TopicMirror};
use crate::controller::MirrorChange;
use crate::mirror::rounds::fixture::{
    RoundFixture, SOURCE_ID, ScriptedSource, encoded, metadata_response,
};
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult,
};
use crate::protocol::{ApiKey, Array, ErrorCode, Message as _};
use crate::types::Uuid;

/// Version 0: the topic `u` has `cleanup.policy=compact`.
const OLD_SETTINGS: &[u8] = b"\0\0\0\0\0\0\0\x01\0\0\xff\xff\x02\0\x01u\0\0\0\x01\
    \0\x0ecleanup.policy\0\x07compact\0\0\0";
/// Version 0: all topics allow `User:a` to read, and deny it to `User:b`.
const OLD_ACLS: &[u8] = b"\0\0\0\0\0\0\xff\xff\0\0\0\x01\x02\0\x01*\0\0\0\x02\
    \0\x06User:a\0\x01*\x03\x03\0\x06User:b\0\x01*\x03\x02";

/// Its topics are compacted, and its ACLs are unreadable unless it is Kafka 0.11.
#[derive(Default)]
struct TopicSource {
    topics: Vec<String>,
    topic_id: Uuid,
    is_kafka_0_11: bool,
    settings_error: i16,
    whole_descriptions: usize,
    /// The topics get this id while their settings are read.
    next_id: Option<Uuid>,
}

impl ScriptedSource for TopicSource {
    fn newest_version(&self, api: ApiKey) -> i16 {
        match api {
            _ if !self.is_kafka_0_11 => i16::MAX,
            ApiKey::Metadata => 4,
            _ => 0,
        }
    }

    fn respond(&mut self, api: ApiKey, version: i16, request: &[u8]) -> Vec<u8> {
        match (api, version) {
            (ApiKey::Metadata, _) => {
                let names = Vec::from_iter(self.topics.iter().map(String::as_str));
                metadata_response(version, request, &names, self.topic_id)
            }
            (ApiKey::DescribeAcls, 0) => OLD_ACLS.to_vec(),
            (ApiKey::DescribeConfigs, 0) => {
                assert_eq!(request, b"\0\0\0\x01\x02\0\x01u\xff\xff\xff\xff");
                OLD_SETTINGS.to_vec()
            }
            (ApiKey::DescribeConfigs, _) => {
                self.topic_id = self.next_id.unwrap_or(self.topic_id);
                let configs = [("cleanup.policy", "compact"), ("min.insync.replicas", "2")];
                let configs = configs.map(|(name, value)| DescribeConfigsResourceResult {
                    name,
                    value: Some(value),
                    ..Default::default()
                });
                let asked = DescribeConfigsRequest::decode(request, version).unwrap().resources;
                self.whole_descriptions +=
                    asked.iter().filter(|it| it.configuration_keys.is_none()).count();
                let results = Vec::from_iter(asked.iter().map(|it| DescribeConfigsResult {
                    error_code: self.settings_error,
                    resource_name: it.resource_name,
                    configs: Array::new(&configs),
                    ..Default::default()
                }));
                encoded(
                    &DescribeConfigsResponse {
                        results: Array::new(&results),
                        ..Default::default()
                    },
                    version,
                )
            }
            _ => Vec::new(),
        }
    }
}

type CatalogFixture = RoundFixture<CatalogCopier, TopicSource>;

impl CatalogFixture {
    fn of(topics: &str, settings: &[(&str, &str)]) -> Self {
        let topics = topics.split(' ').map(str::to_owned).collect();
        Self::new(TopicSource { topics, topic_id: SOURCE_ID, ..Default::default() }, settings)
    }

    fn requests_in(&mut self, seconds: u64) -> String {
        self.run_seconds(seconds);
        let mut shown = Vec::from_iter(take(&mut self.changes).into_iter().map(|it| match it {
            MirrorChange::Create { topic, replaces: None, settings, .. } => {
                format!("create {topic} {}", settings["cleanup.policy"])
            }
            MirrorChange::Create { topic, .. } => format!("replace {topic}"),
            MirrorChange::Acls { acls, .. } => {
                format!("{} {} {}", acls.len(), acls[0].effect.name(), acls[0].name)
            }
            _ => "update".to_owned(),
        }));
        shown.dedup();
        shown.join(", ")
    }
}

fn translated(rows: &str) -> CopiedSettings {
    let rows = rows.split(' ').map(|it| it.split_once('=').unwrap());
    let rows = Vec::from_iter(rows.map(|(name, value)| SourceSetting {
        name,
        value: Some(value),
        is_own: true,
    }));
    CopiedSettings::of(&rows).unwrap()
}

#[test]
fn odd_values_never_become_ones_that_delete_more() {
    let forever = &*i64::MAX.to_string();
    for (rows, name, value, notes) in [
        ("retention.ms=5", "retention.ms", "5", 0),
        ("retention.ms=-3600000", "retention.ms", "-1", 1),
        ("retention.ms=18446744073709551615", "retention.ms", forever, 1),
        ("retention.bytes=infinite", "retention.bytes", "-1", 1),
        ("cleanup.policy=archive", "retention.ms", "-1", 2),
        ("delete.retention.ms=-1", "delete.retention.ms", forever, 1),
        ("min.compaction.lag.ms=9 max.compaction.lag.ms=2", "max.compaction.lag.ms", "9", 0),
        ("segment.bytes=100", "segment.bytes", "1048576", 1),
        ("segment.bytes=8589934592", "segment.bytes", "2147483647", 1),
        ("message.timestamp.difference.max.ms=7", "message.timestamp.before.max.ms", "7", 0),
        ("mirror.name=other", "message.timestamp.after.max.ms", forever, 0),
        ("redpanda.remote.read=true flush.ms=2 min.insync.replicas=2", "retention.bytes", "-1", 2),
    ] {
        let copied = translated(&format!("{rows} cleanup.policy=delete retention.ms=1"));
        assert_eq!((&*copied.values[name], copied.notes.len()), (value, notes), "{rows}");
        assert!(!copied.values.contains_key("min.insync.replicas"));
    }
    assert_eq!(translated("cleanup.policy=delete").values["retention.ms"], "-1");
    assert_eq!(CopiedSettings::of(&[]), None);
}

#[test]
fn patterns_become_literal_acls_of_mirrored_names() {
    use {AclEffect::*, AclPattern::*, AclResource::*};
    let acl = |(effect, resource, pattern, name): (_, _, _, &str)| {
        let [name, principal, host] = [name, "User:a", "*"].map(str::to_owned);
        Acl { resource, pattern, name, principal, host, operation: AclOperation::Read, effect }
    };
    let source = [
        (Allow, Topic, Literal, "*"),
        (Allow, Topic, Literal, "own"),
        (Deny, Topic, Prefixed, "b"),
        (Allow, Group, Literal, "*"),
        (Deny, Group, Literal, "later"),
        (Allow, TransactionalId, Prefixed, "a"),
    ];
    let settings = [("mirror.m.bootstrap.servers", "source:1"), ("mirror.m.groups", "[^x]*")];
    let mirrors =
        MirrorSettings::read_all(&BTreeMap::from(settings.map(|it| (it.0.into(), it.1.into()))));
    let expected = [
        (Deny, Topic, "bb"),
        (Deny, Group, "later"),
        (Allow, Topic, "a"),
        (Allow, Topic, "bb"),
        (Allow, Group, "g"),
        (Allow, Group, "later"),
    ];
    let expected = expected.map(|(effect, resource, name)| acl((effect, resource, Literal, name)));
    assert_eq!(
        mirrored_acls(&source.map(acl), &mirrors["m"], &["a", "bb"], &["g", "x", "*", ""]),
        expected
    );
}

#[test]
fn a_topic_is_created_only_with_its_settings_and_under_a_free_name() {
    let mut it = CatalogFixture::of("u own __transaction_state a/b", &[("topics", ".*")]);
    it.create("own");
    it.source.settings_error = ErrorCode::TopicAuthorizationFailed.code();
    assert_eq!(it.requests_in(2), "");
    let report = it.run_seconds(0);
    assert!(
        report.problems[0].contains("DESCRIBE_CONFIGS") && report.skipped[0].contains("topic own")
    );
    it.source.settings_error = 0;
    assert_eq!(it.requests_in(10), "create u compact");
    assert_eq!(it.run_seconds(0).topics_age, None, "the controller has done nothing");
}

#[test]
fn a_new_copy_asks_for_the_sources_replication_and_an_old_one_with_less_is_named() {
    let mut it = CatalogFixture::of("t u", &[]);
    let report = it.run_seconds(5);
    let note = "topic t: the replication factor is 0 here, and 3 at the source";
    assert_eq!(report.skipped.last().unwrap(), note);
    let asked = |change: &MirrorChange| match change {
        MirrorChange::Create { replicas, settings, .. } => {
            (Some(*replicas), settings.get("min.insync.replicas").cloned())
        }
        MirrorChange::Update { settings, .. } => {
            (None, settings.get("min.insync.replicas").cloned())
        }
        other => panic!("{other:?}"),
    };
    let asked = Vec::from_iter(it.changes[..2].iter().map(asked));
    assert_eq!(asked, [(None, None), (Some(3), Some("2".to_owned()))]);
}

#[test]
fn a_round_is_complete_once_the_image_has_its_changes() {
    let mut it = CatalogFixture::of("t u", &[("state", "switched")]);
    assert_eq!(it.requests_in(1), "update");
    translated("cleanup.policy=compact")
        .values
        .iter()
        .for_each(|(name, value)| it.set(name, value));
    assert!(it.run_seconds(1).topics_age.is_some());
    assert_eq!(it.requests_in(70), "");
}

#[test]
fn a_topic_that_is_recreated_during_a_round_changes_nothing_until_a_recopy() {
    let mut it = CatalogFixture::of("t", &[]);
    it.source.next_id = Some(Uuid::from_halves(8, 8));
    assert_eq!(it.requests_in(40), "");
    let topics = take(&mut it.source.topics);
    it.set(TopicMirror::RECOPY, "true");
    assert_eq!(it.requests_in(2), "");
    assert!(it.run_seconds(0).problems[0].contains("the source lacks it"));
    it.source.topics = topics;
    assert_eq!(it.requests_in(3), "replace t");
}

#[test]
fn without_topic_ids_a_change_waits_for_the_checks_of_the_records() {
    for (stopped, expected) in [("", "update"), ("0:truncated:9:0", "")] {
        let mut it = CatalogFixture::of("t", &[]);
        it.set(TopicMirror::SOURCE_TOPIC, "");
        assert_eq!(it.requests_in(35), "");
        it.set(TopicMirror::STOPPED, stopped);
        assert_eq!(it.requests_in(35), expected);
    }
}

#[test]
fn a_topic_and_its_grants_wait_for_its_denials() {
    let mut it = CatalogFixture::of("u", &[("acls", "true")]);
    assert_eq!(it.requests_in(2), "");
    it.source.is_kafka_0_11 = true;
    // The source lacks the topic of the copy `t`, which gets its denial all the same.
    assert_eq!(it.requests_in(20), ["1 DENY t, 1 DENY u"; 3].join(", "));
}

#[test]
fn refused_topics_hold_up_no_others_and_many_topics_are_seldom_described_whole() {
    let mut it =
        CatalogFixture::of(&Vec::from_iter((0..600).map(|it| it.to_string())).join(" "), &[]);
    assert_eq!(it.requests_in(19).matches("create").count(), 2 * 600);
    assert_eq!(it.source.whole_descriptions, 600);
}

#[test]
fn kafka_0_11_is_asked_in_version_0() {
    let mut it = CatalogFixture::of("u", &[]);
    it.source.is_kafka_0_11 = true;
    assert_eq!(it.requests_in(1), "create u compact");
    for (api, body) in [(ApiKey::DescribeConfigs, OLD_SETTINGS), (ApiKey::DescribeAcls, OLD_ACLS)] {
        assert!((0..body.len()).all(|cut| as_version_1(api, &body[..cut]).is_none()));
    }
}
