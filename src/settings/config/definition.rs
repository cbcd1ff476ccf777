//! The definition of a setting, and the constructors used in the settings tables.

/// The type of a setting's value, as DescribeConfigs reports it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// `true` or `false`, case-insensitive.
    Boolean,
    Text,
    /// A 32-bit integer.
    Int,
    /// A 16-bit integer.
    Short,
    /// A 64-bit integer.
    Long,
    /// A floating-point number.
    Double,
    /// Comma-separated strings.
    List,
    /// The name of a Java class.
    Class,
    /// A string that is never displayed.
    Password,
}

impl Kind {
    /// The range of an integer kind; `None` for other kinds.
    pub(super) fn whole_range(self) -> Option<(i64, i64)> {
        match self {
            Self::Short => Some((i16::MIN.into(), i16::MAX.into())),
            Self::Int => Some((i32::MIN.into(), i32::MAX.into())),
            Self::Long => Some((i64::MIN, i64::MAX)),
            _ => None,
        }
    }
}

/// A constraint on a setting's value, in addition to its type.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Allowed {
    Any,
    /// Integers in an inclusive range.
    Whole {
        from: i64,
        to: i64,
    },
    /// Integers in an inclusive range, or the single value `or`.
    WholeOr {
        from: i64,
        to: i64,
        or: i64,
    },
    /// Floating-point numbers in an inclusive range.
    Number {
        from: f64,
        to: f64,
    },
    /// One of the listed strings.
    OneOf(&'static [&'static str]),
    /// One of the listed strings, case-insensitive.
    OneOfAnyCase(&'static [&'static str]),
    /// A non-empty list of non-empty items.
    Items,
    /// A possibly empty list of non-empty items.
    ItemsOrNone,
    /// A non-empty subset of the listed items.
    SomeOf(&'static [&'static str]),
    /// A possibly empty subset of the listed items.
    SomeOfOrNone(&'static [&'static str]),
    /// A non-empty string.
    NotEmpty,
    /// A list of `partition:broker`, or `*`.
    ThrottledReplicas,
    /// `earliest`, `latest` or `by_duration:` with a duration such as `PT1H`.
    OffsetReset,
}

impl Allowed {
    /// Whether the value is a list with set semantics, in which duplicates are ignored.
    pub(super) fn is_set(self) -> bool {
        matches!(self, Self::Items | Self::ItemsOrNone | Self::SomeOf(_) | Self::SomeOfOrNone(_))
    }
}

/// When a setting may change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Update {
    /// Only with a restart.
    ReadOnly,
    /// At runtime, per broker only.
    PerBroker,
    /// At runtime, per broker or cluster-wide.
    ClusterWide,
    /// At any time: settings of topics, groups and clients.
    Dynamic,
}

/// Whether Millstream implements a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// The setting works as documented.
    Effective,
    /// The setting is accepted, stored and described, but ignored for the given reason. Settings
    /// that protect something or change the meaning of other settings must use [`Effect::Refused`]
    /// instead.
    NoEffect(&'static str),
    /// The feature is not implemented, and ignoring the setting would silently serve clients
    /// without it. Only the `harmless` values are accepted; others are rejected with the message
    /// `way_out`.
    Refused { harmless: &'static [&'static str], way_out: &'static str },
}

impl Effect {
    /// The error message for a rejected value; `None` if the value is accepted.
    pub(super) fn refusal(self, value: &str) -> Option<&'static str> {
        match self {
            Self::Refused { harmless, way_out } if !harmless.contains(&value) => Some(way_out),
            _ => None,
        }
    }
}

/// A broker setting that supplies the default of a topic or group setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Inherited {
    pub name: &'static str,
    /// Multiplier that converts the broker's value from hours or minutes to milliseconds.
    pub factor: i64,
}

/// The definition of one setting.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Definition {
    pub name: &'static str,
    pub kind: Kind,
    /// The default as text; `None` if it is null or computed at startup.
    pub default: Option<&'static str>,
    pub allowed: Allowed,
    pub update: Update,
    pub effect: Effect,
    /// A one-sentence description.
    pub documentation: &'static str,
    /// For topic and group settings: the broker settings that supply the default. The first one
    /// that is set wins.
    pub inherited: &'static [Inherited],
    /// If true, DescribeConfigs lists the setting only when it is set, as in Kafka.
    pub internal: bool,
}

impl Definition {
    /// Whether the value is a secret that must never be displayed.
    pub fn is_sensitive(&self) -> bool {
        self.kind == Kind::Password
    }

    pub(super) const fn internal(mut self) -> Self {
        self.internal = true;
        self
    }
}

/// Defines a broker setting.
pub(super) const fn row(
    name: &'static str,
    kind: Kind,
    default: Option<&'static str>,
    allowed: Allowed,
    update: Update,
    effect: Effect,
    documentation: &'static str,
) -> Definition {
    let (inherited, internal) = (&[], false);
    Definition { name, kind, default, allowed, update, effect, documentation, inherited, internal }
}

/// Defines a topic, group or client setting, with the broker settings it defaults to.
pub(super) const fn inheriting(
    name: &'static str,
    kind: Kind,
    default: Option<&'static str>,
    allowed: Allowed,
    inherited: &'static [Inherited],
    effect: Effect,
    documentation: &'static str,
) -> Definition {
    let (update, internal) = (Update::Dynamic, false);
    Definition { name, kind, default, allowed, update, effect, documentation, inherited, internal }
}

/// Allows integers of at least `from`.
pub(super) const fn from(from: i64) -> Allowed {
    Allowed::Whole { from, to: i64::MAX }
}

/// Allows integers in an inclusive range.
pub(super) const fn between(from: i64, to: i64) -> Allowed {
    Allowed::Whole { from, to }
}

/// Inherits a broker setting without unit conversion.
pub(super) const fn same(name: &'static str) -> Inherited {
    Inherited { name, factor: 1 }
}

/// Inherits a broker setting in minutes, converted to milliseconds.
pub(super) const fn minutes(name: &'static str) -> Inherited {
    Inherited { name, factor: 60_000 }
}

/// Inherits a broker setting in hours, converted to milliseconds.
pub(super) const fn hours(name: &'static str) -> Inherited {
    Inherited { name, factor: 3_600_000 }
}

pub(super) const INT_MAX: Option<&str> = Some("2147483647");
pub(super) const LONG_MAX: Option<&str> = Some("9223372036854775807");

pub(super) const CLEANUP_POLICIES: Allowed = Allowed::SomeOfOrNone(&["compact", "delete"]);
pub(super) const CODECS: Allowed =
    Allowed::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]);
pub(super) const DURABILITIES: Allowed = Allowed::OneOf(&["disk", "quorum", "memory"]);
pub(super) const GZIP_LEVELS: Allowed = Allowed::WholeOr { from: 1, to: 9, or: -1 };
pub(super) const TIMESTAMP_TYPES: Allowed = Allowed::OneOf(&["CreateTime", "LogAppendTime"]);
