//! Tables of all known settings: Kafka 4.3's, those of Kafka 4.4 that take effect, and
//! Millstream's own.

mod authorization;
mod compaction;
mod group;
mod groups;
mod identity;
mod metrics;
mod mirror;
mod network;
mod own;
mod quorum;
mod quotas;
mod reasons;
mod replicas;
mod sasl;
mod share_groups;
mod storage;
mod streams_groups;
mod tiered;
mod tls;
mod topic;
mod topics;
mod transactions;
mod undeclared;

use super::definition::{Definition, Effect, Inherited};
use super::mirror::{TopicMirror, split_mirror_setting};
use super::nearest::nearest;

static BROKER_TABLES: &[&[Definition]] = &[
    own::BROKER_ROWS,
    identity::ROWS,
    quorum::ROWS,
    topics::ROWS,
    storage::ROWS,
    storage::FLUSH_ROWS,
    compaction::ROWS,
    replicas::ROWS,
    network::ROWS,
    groups::ROWS,
    share_groups::ROWS,
    streams_groups::ROWS,
    transactions::ROWS,
    tiered::ROWS,
    tls::ROWS,
    sasl::ROWS,
    sasl::OAUTH_ROWS,
    authorization::ROWS,
    metrics::ROWS,
];

/// Groups of synonymous broker settings, in order of precedence. A dynamic value for one of them
/// hides the static values of the whole group.
static SYNONYMS: &[&[&str]] = &[
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
];

pub const SASL_MECHANISMS: &[&str] =
    &["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "GSSAPI"];

/// Settings that can be given for any SASL mechanism: `listener.name.<listener>.<mechanism>.<setting>`.
static MECHANISM_SETTINGS: &[&str] = &[
    "sasl.jaas.config",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.server.callback.handler.class",
    "connections.max.reauth.ms",
];

/// All broker settings except [`broker_throttles`].
pub fn broker_settings() -> impl Iterator<Item = &'static Definition> {
    BROKER_TABLES.iter().flat_map(|table| table.iter())
}

/// The broker's throttle rate settings. Kafka's DescribeConfigs lists them only when they are set.
pub fn broker_throttles() -> &'static [Definition] {
    quotas::BROKER_ROWS
}

pub fn topic_settings() -> impl Iterator<Item = &'static Definition> {
    own::TOPIC_ROWS.iter().chain(topic::ROWS)
}

/// The settings of a mirror, under names such as `mirror.NAME.topics`.
pub fn mirror_settings() -> impl Iterator<Item = &'static Definition> {
    mirror::OWN_ROWS.iter().chain(mirror::CLIENT_ROWS)
}

/// The settings that a mirror's topics have in addition to [`topic_settings`].
pub fn mirror_topic_settings() -> &'static [Definition] {
    mirror::TOPIC_ROWS
}

pub(super) fn mirror_key(key: &str) -> Option<&'static Definition> {
    mirror_settings().find(|it| it.name.strip_prefix(mirror::ANY_MIRROR) == Some(key))
}

pub(super) fn mirror_client_property(key: &str) -> Option<&'static Definition> {
    mirror::CLIENT_ROWS.iter().find(|it| it.name.strip_prefix(mirror::ANY_MIRROR) == Some(key))
}

pub(super) fn of_mirror(name: &str) -> Option<&'static Definition> {
    mirror_key(split_mirror_setting(name)?.1)
}

pub(super) fn of_mirrored_topic(name: &str) -> Option<&'static Definition> {
    let name = TopicMirror::base_name(name);
    mirror::TOPIC_ROWS.iter().find(|definition| definition.name == name)
}

pub fn group_settings() -> &'static [Definition] {
    group::ROWS
}

/// The settings of client metrics subscriptions.
pub fn client_metrics_settings() -> &'static [Definition] {
    quotas::CLIENT_METRICS_ROWS
}

/// The quotas of users and clients.
pub fn client_quotas() -> &'static [Definition] {
    quotas::CLIENT_ROWS
}

pub fn address_quotas() -> &'static [Definition] {
    quotas::ADDRESS_ROWS
}

/// Looks up a broker setting. `listener.name.<listener>.<setting>` resolves to `<setting>`.
pub fn broker_setting(name: &str) -> Option<&'static Definition> {
    let plain = of_listener(name).unwrap_or(name);
    let mut all = broker_settings().chain(broker_throttles());
    all.find(|definition| definition.name == plain).or_else(|| of_mirror(name))
}

pub fn topic_setting(name: &str) -> Option<&'static Definition> {
    topic_settings().find(|definition| definition.name == name).or_else(|| of_mirrored_topic(name))
}

pub fn group_setting(name: &str) -> Option<&'static Definition> {
    group_settings().iter().find(|definition| definition.name == name)
}

/// Names and name prefixes that are recognized although they have no definition.
pub fn undeclared_broker_settings() -> impl Iterator<Item = (&'static str, Effect)> {
    undeclared::NAMES.iter().chain(undeclared::PREFIXES).copied()
}

/// The effect of a broker setting without a definition; `None` if the name is not recognized.
pub(super) fn undeclared_effect(name: &str) -> Option<Effect> {
    undeclared::effect(name)
}

/// Suggests a broker setting for an unknown name.
pub(super) fn nearest_broker_setting(name: &str) -> Option<&'static str> {
    // The most likely mistake is a topic setting in the broker's configuration file, so first
    // suggest the broker setting that supplies its default.
    let of_topic = topic_setting(name).and_then(|definition| definition.inherited.first());
    of_topic
        .map(|inherited| inherited.name)
        .or_else(|| nearest(name, broker_settings().map(|definition| definition.name)))
}

/// Suggests a topic setting for an unknown name.
pub(super) fn nearest_topic_setting(name: &str) -> Option<&'static str> {
    let inherits = |definition: &&Definition| {
        definition.inherited.iter().any(|Inherited { name: broker, .. }| *broker == name)
    };
    topic_settings()
        .find(inherits)
        .map(|definition| definition.name)
        .or_else(|| nearest(name, topic_settings().map(|definition| definition.name)))
}

/// Suggests a group setting for an unknown name.
pub(super) fn nearest_group_setting(name: &str) -> Option<&'static str> {
    nearest(name, group_settings().iter().map(|definition| definition.name))
}

/// The names under which a broker setting's value is looked up, in order.
pub(super) fn synonyms(name: &str) -> Vec<&str> {
    if let Some(setting) = of_listener(name) {
        return vec![name, setting];
    }
    match hidden_by(name) {
        [] => vec![name],
        names => names.to_vec(),
    }
}

/// The settings whose static values are ignored while `name` has a dynamic value.
pub(super) fn hidden_by(name: &str) -> &'static [&'static str] {
    match name {
        // As in Kafka, a dynamic flush interval overrides a static scheduler interval, but not the
        // other way round.
        "log.flush.interval.ms" => &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
        _ => SYNONYMS.iter().find(|names| names.contains(&name)).copied().unwrap_or_default(),
    }
}

/// Extracts `<setting>` from `listener.name.<listener>.[<mechanism>.]<setting>`.
fn of_listener(name: &str) -> Option<&str> {
    let (_, setting) = name.strip_prefix("listener.name.")?.split_once('.')?;
    let of_mechanism = MECHANISM_SETTINGS.iter().find(|known| setting.ends_with(*known));
    let (first, rest) = setting.split_once('.').unwrap_or_default();
    let has_mechanism = SASL_MECHANISMS.iter().any(|known| known.to_ascii_lowercase() == first);
    Some(of_mechanism.unwrap_or(if has_mechanism { &rest } else { &setting }))
}
