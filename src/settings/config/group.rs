//! Group settings: per-group overrides on top of the broker's defaults.

use core::time::Duration;
use std::collections::BTreeMap;

use super::alteration::fitting;
use super::broker::BrokerSettings;
use super::definition::Definition;
use super::definitions;
use super::error::{Place, SettingError};
use super::iso_duration;
use super::layers::Layers;
use super::reader::{Found, Reader};
use super::topic::{check_each, inherited};

/// Group settings whose range the broker limits. For example, `consumer.session.timeout.ms` must
/// lie between `group.consumer.min.session.timeout.ms` and `group.consumer.max.session.timeout.ms`.
pub(super) const RANGED: &[&str] = &[
    "consumer.session.timeout.ms",
    "consumer.heartbeat.interval.ms",
    "consumer.assignment.interval.ms",
    "share.session.timeout.ms",
    "share.heartbeat.interval.ms",
    "share.assignment.interval.ms",
    "share.record.lock.duration.ms",
    "share.delivery.count.limit",
    "share.partition.max.record.locks",
    "streams.session.timeout.ms",
    "streams.heartbeat.interval.ms",
    "streams.assignment.interval.ms",
];

/// The group types whose session timeout must exceed the heartbeat interval.
pub(super) const WITH_SESSIONS: &[&str] = &["consumer", "share", "streams"];

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// Settings common to consumer, share and streams groups.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberSettings {
    /// How long the group keeps a member that sends no heartbeats.
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    /// The shortest time between two assignments.
    pub assignment_interval: Duration,
}

/// Where a share group starts in a partition for which it has no state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetReset {
    /// At the first record.
    Earliest,
    /// After the last record.
    Latest,
    /// At the first record that is at most this old.
    ByDuration(Duration),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareGroupSettings {
    pub members: MemberSettings,
    /// How long a delivered record is locked for its consumer.
    pub record_lock: Duration,
    /// Maximum number of delivery attempts per record.
    pub deliveries_max: u32,
    /// Maximum number of locked records per partition.
    pub record_locks_max: u32,
    pub offset_reset: OffsetReset,
    /// Whether records of open transactions are withheld.
    pub read_committed: bool,
    /// Whether a consumer may renew its lock on a record.
    pub renewable: bool,
    /// Whether the group names a topic for dead letters. See [`dead_letter_topic`].
    pub has_dead_letter_topic: bool,
    /// Whether a dead letter has the key and value of its record.
    pub copies_dead_letters: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamsGroupSettings {
    pub members: MemberSettings,
    /// How long a new group waits for more members.
    pub initial_rebalance_delay: Duration,
    /// Number of standby replicas per task.
    pub standby_replicas: u32,
}

/// A group's resolved settings, for every group type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupSettings {
    pub consumer: MemberSettings,
    pub share: ShareGroupSettings,
    pub streams: StreamsGroupSettings,
}

impl GroupSettings {
    /// Validates a group's overrides and resolves them against the broker's settings, as Kafka does
    /// when they are altered.
    ///
    /// # Errors
    ///
    /// Returns the first unknown or invalid setting (`INVALID_CONFIG`).
    pub fn resolve(
        overrides: &BTreeMap<String, String>,
        broker: &BrokerSettings,
    ) -> Result<Self, SettingError> {
        Self::over(broker.layers(), overrides)
    }

    /// Resolves a group's stored overrides, dropping any that conflict with the current broker
    /// settings. The others are kept, because without them the group could lose its dead letters.
    pub fn resolve_fitting(overrides: &BTreeMap<String, String>, broker: &BrokerSettings) -> Self {
        Self::resolve(overrides, broker).unwrap_or_else(|_| {
            let kept = fitting(overrides, |kept| Self::resolve(kept, broker).is_ok());
            Self::resolve(&kept, broker).unwrap_or(broker.group_defaults)
        })
    }

    pub(super) fn over(
        layers: &Layers,
        overrides: &BTreeMap<String, String>,
    ) -> Result<Self, SettingError> {
        check_each(overrides, definitions::group_setting, definitions::nearest_group_setting)?;
        let value = |definition: &'static Definition| value_of(layers, overrides, definition);
        let reader = Reader::new(definitions::group_setting, &value);
        check_ranges(&reader, layers)?;
        check_sessions(&reader)?;
        let standby_replicas = reader.whole("streams.num.standby.replicas")?;
        let share = share(&reader)?;
        let share = ShareGroupSettings {
            record_lock: layers.record_lock.unwrap_or(share.record_lock),
            ..share
        };
        Ok(Self {
            consumer: members(&reader, "consumer")?,
            share,
            streams: StreamsGroupSettings {
                members: members(&reader, "streams")?,
                initial_rebalance_delay: reader.millis("streams.initial.rebalance.delay.ms")?,
                standby_replicas,
            },
        })
    }
}

/// The topic for dead letters that a group's overrides name. It is not a field of
/// [`GroupSettings`], so that those stay cheap to copy.
pub fn dead_letter_topic(overrides: &BTreeMap<String, String>) -> Option<&str> {
    overrides.get(DEAD_LETTER_TOPIC).map(|name| name.trim()).filter(|name| !name.is_empty())
}

/// Looks up a group setting: the override, else the broker's value, else the default.
pub(super) fn value_of(
    layers: &Layers,
    overrides: &BTreeMap<String, String>,
    definition: &'static Definition,
) -> Option<Found> {
    let own = overrides.get(definition.name).map(|text| Found {
        name: definition.name,
        text: text.clone(),
        place: Place::Request,
    });
    own.or_else(|| inherited(layers, definition))
}

fn check_ranges(reader: &Reader<'_>, layers: &Layers) -> Result<(), SettingError> {
    let broker_value = |definition: &'static Definition| layers.found(definition);
    let broker = Reader::new(definitions::broker_setting, &broker_value);
    for name in RANGED {
        let (kind, setting) = name.split_once('.').expect("the kind of group before the setting");
        let least = format!("group.{kind}.min.{setting}");
        let from: i64 = broker.whole(&least)?;
        if reader.whole::<i64>(name)? < from {
            let problem = format!("expected at least {least}, which is {from}");
            return Err(reader.refuse_against(name, (&broker, &least), problem));
        }
        check_most(reader, name, &broker, &format!("group.{kind}.max.{setting}"))?;
    }
    let most = "group.streams.max.standby.replicas";
    check_most(reader, "streams.num.standby.replicas", &broker, most)
}

fn check_most(
    reader: &Reader<'_>,
    name: &str,
    broker: &Reader<'_>,
    most: &str,
) -> Result<(), SettingError> {
    let to: i64 = broker.whole(most)?;
    if reader.whole::<i64>(name)? <= to {
        return Ok(());
    }
    let problem = format!("expected at most {most}, which is {to}");
    Err(reader.refuse_against(name, (broker, most), problem))
}

fn check_sessions(reader: &Reader<'_>) -> Result<(), SettingError> {
    for kind in WITH_SESSIONS {
        let (session, heartbeat) = (session_name(kind), heartbeat_name(kind));
        let interval: i64 = reader.whole(&heartbeat)?;
        if reader.whole::<i64>(&session)? <= interval {
            let problem = format!("expected more than {heartbeat}, which is {interval}");
            return Err(reader.refuse_pair(&session, &heartbeat, problem));
        }
    }
    Ok(())
}

fn session_name(kind: &str) -> String {
    format!("{kind}.session.timeout.ms")
}

fn heartbeat_name(kind: &str) -> String {
    format!("{kind}.heartbeat.interval.ms")
}

fn members(reader: &Reader<'_>, kind: &str) -> Result<MemberSettings, SettingError> {
    Ok(MemberSettings {
        session_timeout: reader.millis(&session_name(kind))?,
        heartbeat_interval: reader.millis(&heartbeat_name(kind))?,
        assignment_interval: reader.millis(&format!("{kind}.assignment.interval.ms"))?,
    })
}

fn share(reader: &Reader<'_>) -> Result<ShareGroupSettings, SettingError> {
    let reset = reader.text("share.auto.offset.reset")?;
    let duration = reset.strip_prefix("by_duration:").and_then(iso_duration::parse);
    let dead_letter_topic = reader.text(DEAD_LETTER_TOPIC)?;
    if dead_letter_topic.starts_with("__") {
        let problem = "expected a name that does not start with __, which marks internal topics";
        return Err(reader.refuse(DEAD_LETTER_TOPIC, problem.to_owned()));
    }
    Ok(ShareGroupSettings {
        members: members(reader, "share")?,
        record_lock: reader.millis("share.record.lock.duration.ms")?,
        deliveries_max: reader.whole("share.delivery.count.limit")?,
        record_locks_max: reader.whole("share.partition.max.record.locks")?,
        offset_reset: match duration {
            Some(duration) => OffsetReset::ByDuration(duration),
            None if reset == "earliest" => OffsetReset::Earliest,
            None => OffsetReset::Latest,
        },
        read_committed: reader.text("share.isolation.level")? == "read_committed",
        renewable: reader.boolean("share.renew.acknowledge.enable")?,
        has_dead_letter_topic: !dead_letter_topic.is_empty(),
        copies_dead_letters: reader.boolean("errors.deadletterqueue.copy.record.enable")?,
    })
}
