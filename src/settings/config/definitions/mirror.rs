//! The settings of mirrors, and those that mark their topics.

use crate::config::definition::{
    Allowed::{self, Any, Items, Number, OneOf, OneOfAnyCase},
    Definition,
    Effect::Effective,
    Kind::{self, Boolean, Double, Int, List, Long, Password, Text},
    Update::{ClusterWide, ReadOnly},
    between, from, row,
};

/// Precedes the key in the name of each definition of a mirror's setting.
pub(super) const ANY_MIRROR: &str = "mirror.NAME.";

const MECHANISMS: Allowed =
    OneOfAnyCase(&["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]);

const fn optional(
    name: &'static str,
    kind: Kind,
    allowed: Allowed,
    text: &'static str,
) -> Definition {
    row(name, kind, None, allowed, ClusterWide, Effective, text)
}

const fn secret(name: &'static str, text: &'static str) -> Definition {
    optional(name, Password, Any, text)
}

/// Any text is valid, so that no broker skips the setting and takes writes. It is described as
/// read-only, so that MirrorMaker 2 does not copy it.
const fn mark(name: &'static str, text: &'static str) -> Definition {
    row(name, Text, None, Any, ReadOnly, Effective, text).internal()
}

#[rustfmt::skip]
pub(super) static OWN_ROWS: &[Definition] = &[
    optional("mirror.NAME.bootstrap.servers", List, Items,
        "The source's brokers, as HOST:PORT; deleting this setting deletes the mirror."),
    optional("mirror.NAME.source.cluster.id", Text, Any,
        "The cluster id that the source must have."),
    optional("mirror.NAME.topics", Text, Any,
        "A regular expression for the whole names of the copied topics; without it, all but \
         the internal topics of Kafka and its vendors."),
    optional("mirror.NAME.groups", Text, Any,
        "A regular expression for the whole names of the groups whose offsets are copied; without \
         it, all groups."),
    row("mirror.NAME.acls", Boolean, Some("false"), Any, ClusterWide, Effective,
        "Whether the ACLs of the mirrored topics and groups are copied."),
    optional("mirror.NAME.moved.topics", List, Items,
        "The switched topics that were deleted, or have lost their mirror.name; the controller sets \
         this, so that their applications keep their ACLs."),
    row("mirror.NAME.bytes.per.second", Long, Some("0"), from(0), ClusterWide, Effective,
        "The rate at which each broker copies records; 0 means no limit."),
    row("mirror.NAME.offsets.interval.ms", Int, Some("5000"), from(10), ClusterWide, Effective,
        "The time between two copies of the groups' offsets."),
    row("mirror.NAME.topics.interval.ms", Int, Some("30000"), from(10), ClusterWide, Effective,
        "The time between two copies of new topics, partition counts, settings and ACLs."),
    row("mirror.NAME.truncation.wait.ms", Int, Some("30000"), from(0), ClusterWide, Effective,
        "How long the source's log may be shorter than its copy before the partition stops."),
    row("mirror.NAME.skip.gaps", Boolean, Some("false"), Any, ClusterWide, Effective,
        "Whether a partition goes on after the source has deleted or compacted records that were \
         not copied."),
    row("mirror.NAME.state", Text, Some("copying"), OneOf(&["copying", "paused", "switched"]),
        ClusterWide, Effective,
        "A paused mirror copies nothing, and a switched one takes no new topics."),
];

/// A client writes these, so none may name a file of the node.
#[rustfmt::skip]
pub(super) static CLIENT_ROWS: &[Definition] = &[
    row("mirror.NAME.security.protocol", Text, Some("PLAINTEXT"),
        OneOfAnyCase(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), ClusterWide, Effective,
        "The protocol of the source's listener."),
    secret("mirror.NAME.ssl.truststore.certificates",
        "The authorities of the source's certificates, as PEM text."),
    secret("mirror.NAME.ssl.keystore.certificate.chain", "The mirror's certificates, as PEM text."),
    secret("mirror.NAME.ssl.keystore.key", "The mirror's private key, as PEM text."),
    secret("mirror.NAME.ssl.key.password", "The password of the mirror's private key."),
    optional("mirror.NAME.ssl.endpoint.identification.algorithm", Text, Any,
        "An empty value turns off the check of the source's host names."),
    optional("mirror.NAME.ssl.enabled.protocols", List, Any, "The permitted versions of TLS."),
    optional("mirror.NAME.ssl.cipher.suites", List, Any, "The permitted cipher suites."),
    optional("mirror.NAME.sasl.mechanism", Text, MECHANISMS, "The mechanism of the login."),
    optional("mirror.NAME.sasl.mechanisms", Text, MECHANISMS,
        "The mechanism, under librdkafka's name."),
    secret("mirror.NAME.sasl.jaas.config", "The login, as a JAAS entry."),
    secret("mirror.NAME.sasl.username", "The user for PLAIN or SCRAM."),
    secret("mirror.NAME.sasl.password", "The password for PLAIN or SCRAM."),
    secret("mirror.NAME.sasl.oauthbearer.token", "A fixed token for OAUTHBEARER."),
    optional("mirror.NAME.sasl.oauthbearer.token.endpoint.url", Text, Any,
        "The https: or http: URL that issues tokens, without a login or a query."),
    secret("mirror.NAME.sasl.oauthbearer.client.credentials.client.id",
        "The client id at the token endpoint."),
    secret("mirror.NAME.sasl.oauthbearer.client.credentials.client.secret",
        "The client secret at the token endpoint."),
    secret("mirror.NAME.sasl.oauthbearer.client.id", "The client id, under librdkafka's name."),
    secret("mirror.NAME.sasl.oauthbearer.client.secret",
        "The client secret, under librdkafka's name."),
    secret("mirror.NAME.sasl.oauthbearer.extensions", "The SASL extensions, as a list of KEY=VALUE."),
    optional("mirror.NAME.sasl.oauthbearer.scope", Text, Any, "The scope of the requested tokens."),
    optional("mirror.NAME.sasl.oauthbearer.header.urlencode", Boolean, Any,
        "Whether the client id and secret are URL-encoded."),
    optional("mirror.NAME.sasl.login.callback.handler.class", Text, Any,
        "One of Kafka's own handlers for OAUTHBEARER."),
    optional("mirror.NAME.sasl.login.connect.timeout.ms", Int, between(0, 600_000),
        "The time limit for connecting to the token endpoint."),
    optional("mirror.NAME.sasl.login.read.timeout.ms", Int, between(0, 600_000),
        "The time limit for the response of the token endpoint."),
    optional("mirror.NAME.sasl.login.refresh.window.factor", Double, Number { from: 0.5, to: 1.0 },
        "The fraction of a token's lifetime after which it is renewed."),
];

#[rustfmt::skip]
pub(super) static TOPIC_ROWS: &[Definition] = &[
    mark("mirror.name", "The mirror that copies the topic, or has copied it."),
    mark("mirror.source.topic.id", "The topic's id at the source."),
    mark("mirror.state",
        "One of copying, paused, switching, switched and draining; only a switched topic takes \
         writes."),
    mark("mirror.since.ms", "The time at which the copy began, or at which the topic was switched."),
    mark("mirror.stopped",
        "The stopped partitions, as PARTITION:CAUSE:LOG_END:SOURCE_OFFSET; a long list continues \
         in mirror.stopped.1 and so on."),
    mark("mirror.reset",
        "The partitions that have finished a running switch; a long list continues in \
         mirror.reset.1 and so on."),
    mark("mirror.recopy", "If true, the mirror deletes the topic and copies it again."),
    mark("mirror.switches",
        "Counts the reversals of the topic; of two sites, the one with the higher count became the \
         copy last."),
    mark("mirror.first.producer.id",
        "The cluster gives new producers no lower id, since the copied records have such ids."),
    mark("mirror.copy.ends",
        "The resets of the last switch, as PARTITION:LEADER_EPOCH:OFFSET; a long list continues in \
         mirror.copy.ends.1 and so on."),
    mark("mirror.schemas.topic.id",
        "The id of this cluster's _schemas, if it has the source's schemas without being this \
         mirror's copy."),
];
