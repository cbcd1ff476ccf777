//! Every setting that is marked as effective changes the resolved settings of a broker or topic.

use millstream::config::{
    Allowed, Definition, Effect, Kind, TopicSettings, broker_settings, topic_settings,
};

use super::facts::{given, map};

/// Sample values for settings where an arbitrary value has no visible effect, with the other
/// settings that they require.
const SAMPLES: &[(&str, &str, &[&str])] = &[
    ("admin.listen", "127.0.0.1:1", &[]),
    ("advertised.listeners", "PLAINTEXT://h:1", &[]),
    ("broker.id", "5", &[]),
    ("shard.cpus", "2-3", &[]),
    ("worker.cpus", "0", &[]),
    (
        "config.providers",
        "env",
        &[
            "config.providers.env.class=\
             org.apache.kafka.common.config.provider.EnvVarConfigProvider",
            "broker.rack=${env:RACK}",
        ],
    ),
    ("controller.listener.names", "PLAINTEXT", &[]),
    ("listener.security.protocol.map", "PLAINTEXT:SSL", &[]),
    ("listeners", "PLAINTEXT://:9093", &[]),
    ("max.connections.per.ip.overrides", "127.0.0.1:5", &[]),
    ("compression.gzip.level", "9", &["compression.type=gzip"]),
    ("compression.lz4.level", "1", &["compression.type=lz4"]),
    ("compression.zstd.level", "1", &["compression.type=zstd"]),
    ("group.consumer.assignors", "range", &[]),
    ("group.coordinator.rebalance.protocols", "classic", &[]),
    ("group.consumer.max.session.timeout.ms", "44999", &[]),
    ("group.consumer.max.heartbeat.interval.ms", "4999", &[]),
    ("group.consumer.max.assignment.interval.ms", "999", &[]),
    ("group.consumer.min.assignment.interval.ms", "1001", &[]),
    ("group.consumer.heartbeat.interval.ms", "6000", &[]),
    ("group.consumer.session.timeout.ms", "50000", &[]),
    ("group.share.max.session.timeout.ms", "44999", &[]),
    ("group.share.max.heartbeat.interval.ms", "4999", &[]),
    ("group.share.max.assignment.interval.ms", "999", &[]),
    ("group.share.min.assignment.interval.ms", "1001", &[]),
    ("group.share.heartbeat.interval.ms", "6000", &[]),
    ("group.share.session.timeout.ms", "50000", &[]),
    (
        "group.share.min.record.lock.duration.ms",
        "30000",
        &["group.share.record.lock.duration.ms=20000"],
    ),
    (
        "group.share.max.record.lock.duration.ms",
        "30000",
        &["group.share.record.lock.duration.ms=40000"],
    ),
    ("group.share.min.delivery.count.limit", "3", &["group.share.delivery.count.limit=2"]),
    ("group.share.max.delivery.count.limit", "5", &["group.share.delivery.count.limit=6"]),
    (
        "group.share.min.partition.max.record.locks",
        "2000",
        &["group.share.partition.max.record.locks=1000"],
    ),
    (
        "group.share.max.partition.max.record.locks",
        "2000",
        &["group.share.partition.max.record.locks=3000"],
    ),
    ("share.coordinator.snapshot.update.records.per.snapshot", "5", &[]),
    ("group.streams.max.session.timeout.ms", "44999", &[]),
    ("group.streams.max.heartbeat.interval.ms", "4999", &[]),
    ("group.streams.max.assignment.interval.ms", "999", &[]),
    ("group.streams.min.assignment.interval.ms", "1001", &[]),
    ("group.streams.heartbeat.interval.ms", "6000", &[]),
    ("group.streams.session.timeout.ms", "50000", &[]),
    ("group.streams.max.standby.replicas", "0", &["group.streams.num.standby.replicas=1"]),
    ("super.users", "User:a", &[AUTHORIZER]),
    ("allow.everyone.if.no.acl.found", "true", &[AUTHORIZER]),
    ("authorizer.mode", "log", &[AUTHORIZER]),
    ("audit.log.allowed", "true", &["audit.log.file=a"]),
    ("sasl.enabled.mechanisms", "PLAIN", &[SASL_NODE]),
    ("connections.max.reauth.ms", "5", &[SASL_NODE]),
    (
        "security.inter.broker.protocol",
        "SSL",
        &["listeners=PLAINTEXT://:1,SSL://:2,CONTROLLER://:3"],
    ),
    ("flush.messages", "1", &[]),
    ("log.flush.interval.messages", "1", &[FROM_MEMORY]),
    ("schema.registry.listen", "localhost:8081", &[]),
    ("memory.bytes", "100000000", &[]),
    ("latency.objectives", "ack.p99<5ms", &[]),
    ("wal.commit.bytes.max", "4096", &[]),
    ("internal.segment.bytes", "100", &[]),
    ("max.decompressed.message.bytes", "100", &[]),
    ("remote.copy.lag.bytes", "100", &[]),
    ("remote.copy.lag.ms", "100", &[]),
    ("cordoned.log.dirs", "/b", &["log.dirs=/a,/b"]),
    ("controller.quorum.voters", "1@h:1", &[]),
    ("controller.quorum.bootstrap.servers", "h:1", &[]),
    (
        "inter.broker.listener.name",
        "B",
        &[
            "listeners=PLAINTEXT://:1,B://:2,CONTROLLER://:3",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,B:PLAINTEXT",
        ],
    ),
    ("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector", &[]),
    ("leader.replication.throttled.replicas", "0:1", &[]),
    ("follower.replication.throttled.replicas", "*", &[]),
    ("remote.log.storage.system.enable", "true", &[BUCKET]),
    ("remote.log.storage.url", "s3://other", &[TIERING, BUCKET]),
    ("remote.log.storage.endpoint", "http://h:1", &[TIERING, BUCKET]),
    ("remote.log.storage.access.key.id", "b", &[TIERING, BUCKET, KEY_ID, SECRET_KEY]),
    ("remote.log.storage.secret.access.key", "b", &[TIERING, BUCKET, KEY_ID]),
];
const FROM_MEMORY: &str = "ack.durability=memory";
const TIERING: &str = "remote.log.storage.system.enable=true";
const BUCKET: &str = "remote.log.storage.url=s3://bucket";
const KEY_ID: &str = "remote.log.storage.access.key.id=a";
const SECRET_KEY: &str = "remote.log.storage.secret.access.key=a";
const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const SASL_NODE: &str = "listeners=SASL_SSL://:9092,CONTROLLER://:9093";
/// Some settings take effect only on a cluster node.
const NODE: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093";

/// A value that differs from the default.
fn sample(definition: &Definition) -> String {
    let default = definition.default.unwrap_or_default();
    let other = |texts: &[&str]| texts.iter().find(|text| **text != default).unwrap().to_string();
    match (definition.allowed, definition.kind) {
        (Allowed::OneOf(texts) | Allowed::OneOfAnyCase(texts), _)
        | (Allowed::SomeOf(texts) | Allowed::SomeOfOrNone(texts), _) => other(texts),
        (_, Kind::Boolean) => other(&["true", "false"]),
        (_, Kind::Double) => "0.25".to_owned(),
        (_, Kind::Int | Kind::Short | Kind::Long) => {
            let number: i64 = default.parse().unwrap_or(5);
            let is_most = number == i64::MAX || number == i64::from(i32::MAX);
            if is_most { (number - 1).to_string() } else { (number + 1).to_string() }
        }
        _ => "other".to_owned(),
    }
}

fn sampled(definition: &Definition) -> (String, &'static [&'static str]) {
    let known = SAMPLES.iter().find(|(name, ..)| *name == definition.name);
    let needed: &[&str] = match definition.name {
        "remote.log.copy.disable" => &["remote.storage.enable=true"],
        "remote.storage.enable" | "remote.log.delete.on.disable" => &[],
        name if name.starts_with("remote.") => &[TIERING, BUCKET],
        name if name.starts_with("local.") => &["remote.storage.enable=true"],
        _ => &[],
    };
    known.map_or_else(
        || (sample(definition), needed),
        |(_, value, beside)| ((*value).to_owned(), *beside),
    )
}

/// A broker's resolved settings as text, without the list of explicitly given settings.
fn amount(overrides: &[&str]) -> String {
    match given(overrides) {
        Ok(settings) => {
            // TLS and SASL settings reach their users by name; `security::` tests their effects.
            let options = settings.security_options("SASL_SSL", None);
            let text = format!("{options:?} {:?} {settings:?}", settings.metadata_log_directory());
            text.split(" layers: ").next().unwrap().to_owned()
        }
        Err(errors) => errors.to_string(),
    }
}

#[test]
fn effective_broker_settings_change_brokers() {
    for definition in broker_settings().filter(|row| row.effect == Effect::Effective) {
        let (value, beside) = sampled(definition);
        let setting = format!("{}={value}", definition.name);
        let beside = &[&[NODE], beside].concat();
        let mut overrides = beside.clone();
        overrides.push(&setting);
        assert_ne!(amount(&overrides), amount(beside), "{setting}");
        let refused = given(&overrides).is_err();
        let is_bound = ["group.consumer.m", "group.share.m", "group.streams.m"]
            .iter()
            .any(|bounds| definition.name.starts_with(bounds));
        let by_others = [
            "broker.id",
            "config.providers",
            "listener.security.protocol.map",
            "controller.listener.names",
        ];
        assert!(!refused || is_bound || by_others.contains(&definition.name), "{setting}");
    }
}

#[test]
fn effective_topic_settings_change_topics() {
    for definition in topic_settings().filter(|row| row.effect == Effect::Effective) {
        let of_broker = (definition.name == "flush.messages").then_some(FROM_MEMORY);
        let broker = given(of_broker.as_slice()).unwrap();
        let (value, beside) = sampled(definition);
        let mut overrides: Vec<_> =
            beside.iter().map(|setting| setting.split_once('=').unwrap()).collect();
        let without = TopicSettings::resolve(&map(&overrides), &broker).unwrap();
        overrides.push((definition.name, &value));
        let with = TopicSettings::resolve(&map(&overrides), &broker).unwrap();
        assert_ne!(with, without, "{}={value}", definition.name);
    }
}
