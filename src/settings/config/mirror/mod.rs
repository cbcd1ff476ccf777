//! A mirror is the cluster-wide dynamic settings `mirror.NAME.KEY`. Its topics have settings
//! `mirror.*` of their own.
//!
//! The controller checks new values strictly. Reading stored ones never fails, so that a mirror
//! cannot vanish and its topics cannot become writable.

mod checks;
mod pattern;
mod source;
#[cfg(test)]
mod tests;
mod topic;

use core::str::FromStr;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

pub use self::checks::{check_mirror, check_mirror_value, unrepeated_secret};
use self::pattern::MirrorPattern;
pub use self::source::{MirrorSource, WITHHELD_SECRET};
pub use self::topic::{CopyEnd, MirrorStop, StopCause, TopicMirror};
use super::definitions;

type Settings = BTreeMap<String, String>;

const PREFIX: &str = "mirror.";
const NAME_BYTES_MAX: usize = 64;
/// Each cluster has its own topics of these names.
const INTERNAL_TOPICS: [&str; 4] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"];
/// The beginnings of the names of topics that a vendor's cluster writes for itself: its metrics,
/// licence, audit log and balancer state. They mean nothing elsewhere, and are never quiet.
const VENDOR_PREFIXES: [&str; 7] = [
    "__",
    "_confluent-",
    "_confluent_",
    "confluent-audit-log-events",
    "_redpanda.",
    "_redpanda_",
    "strimzi.cruisecontrol.",
];
/// ksqlDB is an application. These topics have its queries and their state.
const KSQL_PREFIX: &str = "_confluent-ksql-";

/// The state of a topic. A whole mirror is `Copying`, `Paused` or `Switched`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MirrorState {
    Copying,
    Paused,
    /// The leaders abort open transactions and append their resets.
    Switching,
    Switched,
    /// The topic is about to become a copy. It refuses records, takes markers, and is not fetched.
    Draining,
}

impl MirrorState {
    pub const ALL: [Self; 5] =
        [Self::Copying, Self::Paused, Self::Switching, Self::Switched, Self::Draining];

    pub fn name(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Paused => "paused",
            Self::Switching => "switching",
            Self::Switched => "switched",
            Self::Draining => "draining",
        }
    }
}

impl FromStr for MirrorState {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|it| it.name() == text.trim());
        found.ok_or("expected copying, paused, switching, switched or draining")
    }
}

/// The full name of a mirror's setting.
pub fn mirror_setting(name: &str, key: &str) -> String {
    format!("{PREFIX}{name}.{key}")
}

/// Whether a setting of a topic or a broker has the prefix that is reserved for mirrors.
pub fn is_mirror_setting(setting: &str) -> bool {
    setting.starts_with(PREFIX)
}

pub fn is_mirror_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it))
}

/// The inverse of [`mirror_setting`]. The key may be unknown.
pub fn split_mirror_setting(setting: &str) -> Option<(&str, &str)> {
    setting.strip_prefix(PREFIX)?.split_once('.').filter(|(name, _)| is_mirror_name(name))
}

/// Whether a mirror accepts this property of Kafka's clients.
pub fn is_mirror_client_property(key: &str) -> bool {
    definitions::mirror_client_property(key).is_some()
}

pub fn can_be_mirrored(topic: &str) -> bool {
    !INTERNAL_TOPICS.contains(&topic)
}

fn is_vendor_topic(topic: &str) -> bool {
    VENDOR_PREFIXES.iter().any(|it| topic.starts_with(it)) && !topic.starts_with(KSQL_PREFIX)
}

/// The entries whose names begin with `prefix`, without it.
fn with_prefix<'a>(
    all: &'a Settings,
    prefix: &str,
) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
    let prefix = prefix.to_owned();
    let rest = all.range(prefix.clone()..);
    rest.map_while(move |(name, value)| Some((name.strip_prefix(&prefix)?, value.as_str())))
}

/// The unparsed settings of one mirror among the cluster-wide settings.
#[derive(Clone, Copy)]
pub struct StoredMirror<'a> {
    pub name: &'a str,
    all: &'a Settings,
}

impl<'a> StoredMirror<'a> {
    /// A mirror exists while it has this key.
    pub const BOOTSTRAP: &'static str = "bootstrap.servers";
    pub const STATE: &'static str = "state";
    pub const MOVED_TOPICS: &'static str = "moved.topics";

    pub fn all(all: &'a Settings) -> impl Iterator<Item = Self> {
        let keys = with_prefix(all, PREFIX).filter_map(|(rest, _)| rest.split_once('.'));
        keys.filter(|(name, key)| *key == Self::BOOTSTRAP && is_mirror_name(name))
            .map(move |(name, _)| Self { name, all })
    }

    pub fn named(all: &'a Settings, name: &'a str) -> Option<Self> {
        Some(Self { name, all })
            .filter(|it| is_mirror_name(name) && it.given(Self::BOOTSTRAP).is_some())
    }

    pub fn state(self) -> MirrorState {
        self.value(Self::STATE).unwrap_or(MirrorState::Paused)
    }

    pub fn copies_acls(self) -> bool {
        self.given("acls").is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    pub fn cluster_id(self) -> &'a str {
        self.given("source.cluster.id").unwrap_or_default()
    }

    /// The switched topics that no longer show their switch.
    pub fn moved_topics(self) -> impl Iterator<Item = &'a str> {
        let names = self.given(Self::MOVED_TOPICS).unwrap_or_default().split(',');
        names.map(str::trim).filter(|it| !it.is_empty())
    }

    /// The key of a secret that a restore has not brought back.
    pub fn lost_secret(self) -> Option<&'a str> {
        self.entries().find(|(_, value)| *value == WITHHELD_SECRET).map(|(key, _)| key)
    }

    fn entries(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        with_prefix(self.all, &mirror_setting(self.name, ""))
    }

    fn given(self, key: &str) -> Option<&'a str> {
        self.all.get(&mirror_setting(self.name, key)).map(|it| it.trim())
    }

    /// The given value or the default; `None` if it is malformed.
    fn value<T: FromStr>(self, key: &str) -> Option<T> {
        self.given(key).or_else(|| definitions::mirror_key(key)?.default)?.parse().ok()
    }

    fn millis(self, key: &str) -> Duration {
        let default = || definitions::mirror_key(key)?.default?.parse().ok();
        let millis: u32 = self.value(key).or_else(default).expect("each duration has a default");
        Duration::from_millis(millis.into())
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorSettings {
    pub name: Arc<str>,
    pub source: Arc<MirrorSource>,
    pub state: MirrorState,
    pub copies_acls: bool,
    /// The limit of each broker.
    pub bytes_per_second: Option<u64>,
    pub offsets_interval: Duration,
    pub topics_interval: Duration,
    pub truncation_wait: Duration,
    pub skips_gaps: bool,
    topics: Option<MirrorPattern>,
    groups: Option<MirrorPattern>,
}

impl MirrorSettings {
    /// Reads all mirrors from the cluster-wide settings. Secrets may be absent.
    pub fn read_all(all: &Settings) -> BTreeMap<Arc<str>, Arc<Self>> {
        Self::read_again(all, &BTreeMap::new())
    }

    /// Takes the unchanged patterns from `earlier`, instead of compiling them.
    pub(super) fn read_again(
        all: &Settings,
        earlier: &BTreeMap<Arc<str>, Arc<Self>>,
    ) -> BTreeMap<Arc<str>, Arc<Self>> {
        let mut mirrors = BTreeMap::new();
        for stored in StoredMirror::all(all) {
            let mirror = Self::read(stored, earlier.get(stored.name).map(Arc::as_ref));
            mirrors.insert(Arc::clone(&mirror.name), Arc::new(mirror));
        }
        mirrors
    }

    fn read(stored: StoredMirror<'_>, earlier: Option<&Self>) -> Self {
        let pattern = |key| {
            let text = stored.given(key)?;
            let mut known = earlier.into_iter().flat_map(|it| it.topics.iter().chain(&it.groups));
            Some(
                known
                    .find(|it| it.text() == text)
                    .cloned()
                    .unwrap_or_else(|| MirrorPattern::new(text)),
            )
        };
        Self {
            name: stored.name.into(),
            source: Arc::new(MirrorSource::read(stored)),
            state: stored.state(),
            copies_acls: stored.copies_acls(),
            bytes_per_second: stored.value("bytes.per.second").filter(|it| *it > 0),
            offsets_interval: stored.millis("offsets.interval.ms"),
            topics_interval: stored.millis("topics.interval.ms"),
            truncation_wait: stored.millis("truncation.wait.ms"),
            skips_gaps: stored
                .given("skip.gaps")
                .is_some_and(|it| it.trim().eq_ignore_ascii_case("true")),
            topics: pattern("topics"),
            groups: pattern("groups"),
        }
    }

    /// Whether the name fits the mirror's pattern. The mirror's state does not matter.
    pub fn takes_topic(&self, topic: &str) -> bool {
        match &self.topics {
            Some(pattern) => can_be_mirrored(topic) && pattern.matches(topic),
            None => !is_vendor_topic(topic),
        }
    }

    pub fn takes_group(&self, group: &str) -> bool {
        self.groups.as_ref().is_none_or(|it| it.matches(group))
    }

    /// `None` for the default.
    pub fn topics_pattern(&self) -> Option<&str> {
        self.topics.as_ref().map(MirrorPattern::text)
    }

    /// `None` for the default.
    pub fn groups_pattern(&self) -> Option<&str> {
        self.groups.as_ref().map(MirrorPattern::text)
    }
}
