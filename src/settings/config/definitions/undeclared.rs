//! Names that appear in Kafka configuration files although Kafka 4.3 does not define them: settings
//! of older versions, of Kafka 4.4, and of components that parse their own settings.

use super::reasons::{JAVA, ONE_THREAD_PER_CORE, TIER_PLUGINS};
use crate::config::definition::Effect::{self, Effective, NoEffect};

const BROKER_IDS: Effect = NoEffect("node.id sets the broker's id");
const JMX: Effect = NoEffect("metrics are not reported by JMX");
const MESSAGE_FORMAT: Effect = NoEffect("there is one message format; Kafka 4 dropped the setting");
const OLD_ADDRESS: Effect = NoEffect("replaced by listeners and advertised.listeners");
const OLD_SECRET: Effect = NoEffect("replaced by delegation.token.secret.key");
const OLD_TIMESTAMPS: Effect = NoEffect("replaced by log.message.timestamp.before.max.ms");
const REPLACED: Effect = NoEffect("Kafka 4 dropped the setting");
const STICKY: Effect = NoEffect("streams groups always use the sticky assignor, without racks");
const UNVERIFIED: Effect =
    NoEffect("a token's audience and issuer are checked if their expected values are set");
const WARM_UP: Effect = NoEffect("streams groups have no warm-up tasks");
const ZOOKEEPER: Effect = NoEffect("there is no ZooKeeper; Kafka 4 dropped the setting");

/// Exact names, sorted.
pub(super) static NAMES: &[(&str, Effect)] = &[
    ("advertised.host.name", OLD_ADDRESS),
    ("advertised.port", OLD_ADDRESS),
    ("auto.include.jmx.reporter", JMX),
    ("broker.id.generation.enable", BROKER_IDS),
    ("control.plane.listener.name", REPLACED),
    ("controlled.shutdown.max.retries", REPLACED),
    ("controlled.shutdown.retry.backoff.ms", REPLACED),
    ("delegation.token.master.key", OLD_SECRET),
    ("eligible.leader.replicas.enable", REPLACED),
    ("group.consumer.assignor.offload.enable", ONE_THREAD_PER_CORE),
    ("group.coordinator.new.enable", REPLACED),
    ("group.share.assignor.offload.enable", ONE_THREAD_PER_CORE),
    ("group.share.dlq.manager.class.name", JAVA),
    ("group.streams.acceptable.recovery.lag", WARM_UP),
    ("group.streams.assignor.offload.enable", ONE_THREAD_PER_CORE),
    ("group.streams.assignors", STICKY),
    ("group.streams.max.warmup.replicas", WARM_UP),
    ("group.streams.min.task.offset.interval.ms", WARM_UP),
    ("group.streams.num.warmup.replicas", WARM_UP),
    ("group.streams.rack.aware.assignment.tags", STICKY),
    ("group.streams.task.offset.interval.ms", WARM_UP),
    ("group.streams.topology.description.plugin.class", JAVA),
    ("host.name", OLD_ADDRESS),
    ("inter.broker.protocol.version", REPLACED),
    ("leader.imbalance.per.broker.percentage", REPLACED),
    ("log.message.downconversion.enable", MESSAGE_FORMAT),
    ("log.message.format.version", MESSAGE_FORMAT),
    ("log.message.timestamp.difference.max.ms", OLD_TIMESTAMPS),
    ("metadata.log.segment.min.bytes", REPLACED),
    ("metrics.jmx.exclude", JMX),
    ("metrics.jmx.include", JMX),
    ("offsets.commit.required.acks", REPLACED),
    ("port", OLD_ADDRESS),
    ("reserved.broker.max.id", BROKER_IDS),
    ("sasl.oauthbearer.allow.unverified.audience", UNVERIFIED),
    ("sasl.oauthbearer.allow.unverified.issuer", UNVERIFIED),
];

/// Name prefixes, sorted.
pub(super) static PREFIXES: &[(&str, Effect)] = &[
    ("config.providers.", Effective),
    ("password.encoder.", ZOOKEEPER),
    ("rlmm.config.", TIER_PLUGINS),
    ("rsm.config.", TIER_PLUGINS),
    ("zookeeper.", ZOOKEEPER),
];

/// The effect of a name without a definition; `None` if the name is not recognized.
pub(super) fn effect(name: &str) -> Option<Effect> {
    let named = NAMES.iter().find(|(known, _)| *known == name);
    let prefixed = || PREFIXES.iter().find(|(prefix, _)| name.starts_with(prefix));
    named.or_else(prefixed).map(|(_, effect)| *effect)
}
