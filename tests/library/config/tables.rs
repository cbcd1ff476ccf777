//! The tables contain every setting of Kafka, with Kafka's definition.

use std::collections::BTreeSet;

use millstream::config::{
    Allowed, Definition, Update, address_quotas, broker_settings, broker_throttles,
    client_metrics_settings, client_quotas, group_settings, mirror_settings, mirror_topic_settings,
    topic_settings,
};

use super::facts::{kind_name, rows};

const SETTINGS: &str = include_str!("../../config/kafka-4.3.1/settings.tsv");

/// Settings that Kafka does not have.
const OWN: &[&str] = &[
    "ack.durability",
    "admin.allowed.hosts",
    "admin.listen",
    "admin.login.enable",
    "admin.login.token",
    "admin.ssl.enable",
    "allow.everyone.if.no.acl.found",
    "audit.log.allowed",
    "audit.log.bytes",
    "audit.log.file",
    "authorizer.mode",
    "checkpoint.bytes",
    "checkpoint.interval.ms",
    "confluent.key.schema.validation",
    "confluent.value.schema.validation",
    "console.administration.enable",
    "console.changes.enable",
    "console.enable",
    "console.records.enable",
    "console.schema.registry.url",
    "console.schema.registry.user.info",
    "core.balancing.enable",
    "cores",
    "disk.bottleneck",
    "disk.bytes.per.second",
    "disk.operations.per.second",
    "disk.reserve.bytes",
    "fetch.cold.pacing.enable",
    "io.driver",
    "latency.objectives",
    "log.format",
    "log.level",
    "maintenance.enable",
    "memory.bytes",
    "produce.validation",
    "remote.log.cache.bytes",
    "remote.log.storage.access.key.id",
    "remote.log.storage.ca.file",
    "remote.log.storage.credentials.file",
    "remote.log.storage.encryption",
    "remote.log.storage.encryption.kms.key.id",
    "remote.log.storage.endpoint",
    "remote.log.storage.host.id",
    "remote.log.storage.instance.credentials.enable",
    "remote.log.storage.proxy",
    "remote.log.storage.region",
    "remote.log.storage.secret.access.key",
    "remote.log.storage.url",
    "remote.log.topic.delete.delay.ms",
    "remote.log.upload.interval.max.ms",
    "replica.balancing",
    "replica.balancing.base.bytes",
    "replica.balancing.bytes.per.second",
    "replica.balancing.interval.ms",
    "replica.balancing.replace.delay.ms",
    "replica.fetch.connections",
    "replica.slow.give.way.enable",
    "sasl.jaas.file",
    "schema.registry.listen",
    "scrub.bytes.per.second",
    "scrub.interval.ms",
    "security.downgrade.enable",
    "coordinator.skip.damaged.enable",
    "shard.cpus",
    "socket.send.zero.copy.enable",
    "super.users",
    "transactional.id.expiration.min.ms",
    "wal.bytes.max",
    "wal.commit.bytes.max",
    "wal.file.bytes",
    "wal.lanes.enable",
    "worker.cpus",
];

/// Settings that Kafka has from 4.4 on.
pub(super) const OF_KAFKA_4_4: &[&str] = &[
    "errors.deadletterqueue.auto.create.topics.enable",
    "errors.deadletterqueue.copy.record.enable",
    "errors.deadletterqueue.group.enable",
    "errors.deadletterqueue.topic.name",
    "errors.deadletterqueue.topic.name.prefix",
    "log.remote.copy.lag.bytes",
    "log.remote.copy.lag.ms",
    "max.decompressed.message.bytes",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
];

/// Defaults that differ from Kafka's, so that a broker starts without a configuration file.
const OWN_DEFAULTS: &[(&str, &str)] = &[
    ("controller.listener.names", "CONTROLLER"),
    ("controller.quorum.auto.join.enable", "true"),
    ("log.dir", "millstream-data"),
    ("node.id", "1"),
    ("process.roles", "broker,controller"),
];

fn table(resource: &str) -> Vec<&'static Definition> {
    match resource {
        "broker" => broker_settings().collect(),
        "broker-quota" => broker_throttles().iter().collect(),
        "topic" => topic_settings().collect(),
        "mirror" => mirror_settings().chain(mirror_topic_settings()).collect(),
        "group" => group_settings().iter().collect(),
        "client-metrics" => client_metrics_settings().iter().collect(),
        "user-quota" => client_quotas().iter().collect(),
        "ip-quota" => address_quotas().iter().collect(),
        other => panic!("{other}"),
    }
}

#[test]
fn every_setting_of_kafka_is_there_as_kafka_has_it() {
    let mut known = BTreeSet::new();
    for row in rows(SETTINGS) {
        let [resource, name, kind, default, allowed, update, visibility, synonyms] = row[..] else {
            panic!("{row:?}")
        };
        known.insert((resource, name));
        let found = table(resource).into_iter().find(|definition| definition.name == name);
        let ours = found.unwrap_or_else(|| panic!("{resource} {name} is missing"));
        assert_eq!(kind_name(ours.kind), kind, "{name}");
        assert_eq!(default_text(ours), expected_default(name, default), "{name}");
        assert_eq!(allowed_text(ours), allowed, "{name}");
        assert_eq!(ours.internal, visibility == "internal", "{name}");
        if resource == "broker" {
            assert_eq!(update_name(ours.update), update, "{name}");
        } else {
            let inherited: Vec<&str> = ours.inherited.iter().map(|from| from.name).collect();
            assert_eq!(inherited.join(","), synonyms, "{name}");
        }
    }
    for resource in ["broker", "broker-quota", "topic", "group", "client-metrics", "ip-quota"] {
        for definition in table(resource) {
            let is_kafkas = known.contains(&(resource, definition.name));
            let is_added = [OWN, OF_KAFKA_4_4].iter().any(|it| it.contains(&definition.name));
            assert_ne!(is_kafkas, is_added, "{}", definition.name);
        }
    }
}

#[test]
fn the_manual_keeps_each_own_topic_setting_from_mirror_maker() {
    let page = include_str!("../../../docs/mirroring.md");
    let (_, list) = page.split_once("config.properties.exclude=").unwrap();
    let excluded: Vec<&str> = list.split("\n\n").next().unwrap().split([',', ' ']).collect();
    for Definition { name, .. } in topic_settings().filter(|it| OWN.contains(&it.name)) {
        assert!(excluded.contains(name), "{name}");
    }
}

#[test]
fn names_are_there_once_and_documented() {
    for resource in ["broker", "topic", "group", "mirror"] {
        let mut names = BTreeSet::new();
        for Definition { name, documentation, .. } in table(resource) {
            assert!(names.insert(*name), "{name} twice");
            assert!(documentation.ends_with('.') && documentation.len() > 10, "{name}");
            assert!(!documentation.trim_end_matches('.').contains(". "), "{name}: one sentence");
        }
    }
}

#[test]
fn what_is_inherited_exists_and_defaults_alike() {
    for definition in topic_settings().chain(group_settings()) {
        let Some(last) = definition.inherited.last() else { continue };
        let broker = broker_settings().find(|broker| broker.name == last.name).unwrap();
        let default = broker.default.unwrap();
        let inherited = match default.parse::<i64>() {
            Ok(number) => (number * last.factor).to_string(),
            Err(_) => default.to_owned(),
        };
        assert_eq!(Some(inherited.as_str()), definition.default, "{}", definition.name);
    }
}

fn update_name(update: Update) -> &'static str {
    match update {
        Update::ReadOnly => "read-only",
        Update::PerBroker => "per-broker",
        Update::ClusterWide => "cluster-wide",
        Update::Dynamic => "dynamic",
    }
}

fn default_text(definition: &Definition) -> String {
    definition.default.map_or_else(|| "null".to_owned(), |text| format!("={text}"))
}

fn expected_default(name: &str, default: &str) -> String {
    let own = OWN_DEFAULTS.iter().find(|(known, _)| *known == name);
    own.map_or_else(|| default.to_owned(), |(_, text)| format!("={text}"))
}

/// The valid values in Kafka's notation, which cannot express that list items must not be empty.
fn allowed_text(definition: &Definition) -> String {
    let range = |from: i64, to: i64| match to {
        i64::MAX => format!("[{from},...]"),
        _ => format!("[{from},...,{to}]"),
    };
    match definition.allowed {
        Allowed::Any => match definition.name {
            "authorizer.class.name" => "non-null string".to_owned(),
            "controller.quorum.bootstrap.servers" | "controller.quorum.voters" => {
                "non-empty list".to_owned()
            }
            _ => String::new(),
        },
        Allowed::Whole { from, to } => range(from, to),
        Allowed::WholeOr { from, to, or } => format!("{} or {or}", range(from, to)),
        Allowed::Number { from, to } => format!("[{from},...,{to}]"),
        Allowed::OneOf(texts) | Allowed::SomeOf(texts) | Allowed::SomeOfOrNone(texts) => {
            format!("[{}]", texts.join(", "))
        }
        Allowed::OneOfAnyCase(texts) => format!("(case insensitive) [{}]", texts.join(", ")),
        Allowed::Items | Allowed::ItemsOrNone => String::new(),
        Allowed::NotEmpty => "non-empty string".to_owned(),
        Allowed::ThrottledReplicas => {
            "[partitionId]:[brokerId],[partitionId]:[brokerId],...".to_owned()
        }
        Allowed::OffsetReset => "[latest, earliest, by_duration:PnDTnHnMn.nS]".to_owned(),
    }
}
