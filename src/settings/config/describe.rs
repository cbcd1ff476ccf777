//! The content of DescribeConfigs responses, as in Kafka 4.3: each setting's value, source and
//! synonyms.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::broker::BrokerSettings;
use super::definition::{Definition, Effect, Kind, Update};
use super::definitions;
use super::group;
use super::layers::Layers;
use super::mirror::is_mirror_setting;
use super::secrecy::{described_value, is_name};
use super::topic;
use super::value::Value;

/// Prefix of the note that explains, in a setting's documentation, why the setting has no effect.
pub const NO_EFFECT: &str = "No effect here: ";
/// The dynamic broker setting that keeps leaderships away from a broker.
pub const MAINTENANCE: &str = "maintenance.enable";
/// A read-only broker setting that reports the Millstream version.
pub const VERSION: &str = "millstream.version";

/// The source of a value, in descending order of precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Source {
    /// A topic override.
    Topic,
    /// A group override.
    Group,
    /// A setting of a client metrics subscription.
    ClientMetrics,
    /// A dynamic value for this broker.
    DynamicBroker,
    /// A dynamic cluster-wide default.
    DynamicDefault,
    /// The configuration file or the command line.
    Static,
    /// The built-in default.
    Default,
}

/// A setting's value from one source, whether or not that value takes effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Synonym {
    /// The setting's name in that source.
    pub name: String,
    /// `None` if the value is sensitive.
    pub value: Option<String>,
    pub source: Source,
}

/// One entry of a DescribeConfigs response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Described {
    pub name: String,
    /// `None` if the value is null or sensitive.
    pub value: Option<String>,
    pub source: Source,
    /// Whether a change requires a restart.
    pub read_only: bool,
    /// Whether the value is withheld as a secret.
    pub sensitive: bool,
    /// `None` if the setting is unknown.
    pub kind: Option<Kind>,
    /// The values from all sources, in descending order of precedence.
    pub synonyms: Vec<Synonym>,
    /// `None` if the setting is unknown.
    pub documentation: Option<Cow<'static, str>>,
}

/// Describes the broker settings whose names pass the `wanted` filter.
pub fn describe_broker(settings: &BrokerSettings, wanted: impl Fn(&str) -> bool) -> Vec<Described> {
    let layers = settings.layers();
    let mut names = BTreeSet::new();
    names.extend(definitions::broker_settings().filter(|row| !row.internal).map(|row| row.name));
    let is_listed = |name: &&str| layers.fixed(name).is_none_or(|value| is_name(name, value));
    names.extend(layers.effective().map(|(name, _)| name).filter(is_listed));
    let settings =
        names.into_iter().filter(|name| wanted(name)).map(|name| of_broker(layers, name));
    settings.chain(wanted(VERSION).then(version)).collect()
}

fn version() -> Described {
    Described {
        name: VERSION.to_owned(),
        value: Some(env!("CARGO_PKG_VERSION").to_owned()),
        source: Source::Default,
        read_only: true,
        sensitive: false,
        kind: Some(Kind::Text),
        synonyms: Vec::new(),
        documentation: Some(Cow::Borrowed("The version of Millstream that runs on this broker.")),
    }
}

/// Describes the dynamic cluster-wide defaults whose names pass the `wanted` filter.
pub fn describe_broker_defaults(
    settings: &BrokerSettings,
    wanted: impl Fn(&str) -> bool,
) -> Vec<Described> {
    let layers = settings.layers();
    let names = layers.for_all().keys().filter(|name| wanted(name));
    names
        .map(|name| {
            let mut described = of_broker(layers, name);
            described.synonyms.retain(|synonym| synonym.source == Source::DynamicDefault);
            if !described.sensitive {
                described.value = layers.for_all().get(name).cloned();
            }
            described.source = Source::DynamicDefault;
            described
        })
        .collect()
}

/// Describes the topic settings whose names pass the `wanted` filter.
pub fn describe_topic(
    settings: &BrokerSettings,
    overrides: &BTreeMap<String, String>,
    wanted: impl Fn(&str) -> bool,
) -> Vec<Described> {
    let layers = settings.layers();
    let describe = |definition: &'static Definition| {
        let found = topic::value_of(layers, overrides, definition);
        let mut value = found.map(|found| canonical(definition, &found.text));
        let mut synonyms = own(overrides, definition, Source::Topic);
        if definition.name == "ack.durability"
            && let Some(flush) = flush_as_durability(layers, overrides)
        {
            if synonyms.is_empty() {
                value = Some("disk".to_owned());
            }
            synonyms.push(flush);
        }
        let inherited = definition.inherited.first();
        synonyms.extend(inherited.into_iter().flat_map(|from| of_layers(layers, from.name)));
        known(definition, value, synonyms)
    };
    let all = definitions::topic_settings().filter(|definition| is_shown(definition, overrides));
    let marks = overrides.iter().filter_map(|(name, value)| {
        let definition = definitions::of_mirrored_topic(name)?;
        let synonym =
            Synonym { name: name.clone(), value: Some(value.clone()), source: Source::Topic };
        let described = known(definition, Some(value.clone()), vec![synonym]);
        // A request for a list gets all of its pieces.
        (wanted(name) || wanted(definition.name))
            .then(|| Described { name: name.clone(), ..described })
    });
    all.filter(|definition| wanted(definition.name)).map(describe).chain(marks).collect()
}

/// Describes the group settings whose names pass the `wanted` filter.
pub fn describe_group(
    settings: &BrokerSettings,
    overrides: &BTreeMap<String, String>,
    wanted: impl Fn(&str) -> bool,
) -> Vec<Described> {
    let layers = settings.layers();
    let describe = |definition: &'static Definition| {
        let found = group::value_of(layers, overrides, definition);
        let value = found.map(|found| canonical(definition, &found.text));
        let mut synonyms = own(overrides, definition, Source::Group);
        match definition.inherited.first() {
            Some(from) => synonyms.extend(of_layers(layers, from.name)),
            None => synonyms.extend(default_synonym(definition.name, definition.default)),
        }
        known(definition, value, synonyms)
    };
    let all = definitions::group_settings().iter();
    all.filter(|definition| wanted(definition.name)).map(describe).collect()
}

/// Describes the client metrics settings whose names pass the `wanted` filter.
pub fn describe_client_metrics(
    overrides: &BTreeMap<String, String>,
    wanted: impl Fn(&str) -> bool,
) -> Vec<Described> {
    let describe = |definition: &'static Definition| {
        let text = overrides.get(definition.name).map(String::as_str).or(definition.default);
        let value = text.map(|text| canonical(definition, text));
        known(definition, value, own(overrides, definition, Source::ClientMetrics))
    };
    let all = definitions::client_metrics_settings().iter();
    all.filter(|definition| wanted(definition.name)).map(describe).collect()
}

fn is_shown(definition: &Definition, overrides: &BTreeMap<String, String>) -> bool {
    !definition.internal || overrides.contains_key(definition.name)
}

fn known(definition: &Definition, value: Option<String>, synonyms: Vec<Synonym>) -> Described {
    let sensitive = definition.is_sensitive();
    let documentation = match definition.effect {
        Effect::Effective | Effect::Refused { .. } => Cow::Borrowed(definition.documentation),
        Effect::NoEffect(reason) => {
            Cow::Owned(format!("{} {NO_EFFECT}{reason}", definition.documentation))
        }
    };
    Described {
        name: definition.name.to_owned(),
        value: value.filter(|_| !sensitive),
        source: synonyms.first().map_or(Source::Default, |synonym| synonym.source),
        read_only: definition.update == Update::ReadOnly,
        sensitive,
        kind: Some(definition.kind),
        synonyms,
        documentation: Some(documentation),
    }
}

/// Describes a broker setting, known or not. Per-listener settings are reported as read-only, and
/// unknown settings as sensitive, because they may hold secrets.
fn of_broker(layers: &Layers, name: &str) -> Described {
    let synonyms = of_layers(layers, name);
    let mut described = match definitions::broker_setting(name) {
        Some(definition) if definition.name == name => {
            let value = layers.text(definition).map(|text| canonical(definition, text));
            known(definition, value, synonyms)
        }
        Some(definition) => {
            let value = layers.given(name).map(|given| given.text.clone());
            let described = known(definition, value, synonyms);
            Described { name: name.to_owned(), read_only: !is_mirror_setting(name), ..described }
        }
        None => Described {
            name: name.to_owned(),
            value: None,
            source: synonyms.first().map_or(Source::Default, |synonym| synonym.source),
            read_only: true,
            sensitive: true,
            kind: None,
            synonyms,
            documentation: None,
        },
    };
    if let Some(value) = described.value.take() {
        described.value = described_value(value);
        described.sensitive |= described.value.is_none();
    }
    described
}

/// Lists the values of the broker setting `name` and of its synonyms from every source, in order of
/// precedence. As in Kafka, entries before the first one called `name` are omitted, even if one of
/// them is the effective value.
fn of_layers(layers: &Layers, name: &str) -> Vec<Synonym> {
    let names = definitions::synonyms(name);
    let mut synonyms = Vec::new();
    let mut add = |source: Source, text: &dyn Fn(&str) -> Option<String>| {
        for name in &names {
            let Some(value) = text(name) else { continue };
            let shown = definitions::broker_setting(name).is_some_and(|row| !row.is_sensitive());
            let value = shown.then_some(value).and_then(described_value);
            synonyms.push(Synonym { name: (*name).to_owned(), value, source });
        }
    };
    add(Source::DynamicBroker, &|name| layers.for_this().get(name).cloned());
    add(Source::DynamicDefault, &|name| layers.for_all().get(name).cloned());
    add(Source::Static, &|name| layers.fixed(name).map(str::to_owned));
    add(Source::Default, &|name| {
        let definition = definitions::broker_settings().find(|row| row.name == name)?;
        layers.default_of(definition).map(str::to_owned)
    });
    let own = synonyms.iter().position(|synonym| synonym.name == name);
    synonyms.drain(..own.unwrap_or(synonyms.len()));
    synonyms
}

/// The override of a topic, group or subscription, if any, in Kafka's canonical form.
fn own(
    overrides: &BTreeMap<String, String>,
    definition: &Definition,
    source: Source,
) -> Vec<Synonym> {
    let text = overrides.get(definition.name);
    let synonym = text.map(|text| Synonym {
        name: definition.name.to_owned(),
        value: Some(canonical(definition, text)),
        source,
    });
    synonym.into_iter().collect()
}

fn default_synonym(name: &str, default: Option<&str>) -> Option<Synonym> {
    let value = Some(default?.to_owned());
    Some(Synonym { name: name.to_owned(), value, source: Source::Default })
}

/// Returns the effective `flush.messages` value, from the topic or the broker, if it is 1. That
/// value implies `ack.durability=disk`, so it is listed as a synonym of `ack.durability`.
fn flush_as_durability(layers: &Layers, overrides: &BTreeMap<String, String>) -> Option<Synonym> {
    let definition = definitions::topic_setting("flush.messages").expect("a topic setting");
    let mut given = own(overrides, definition, Source::Topic);
    given.extend(of_layers(layers, "log.flush.interval.messages"));
    let is_one = |text: &str| canonical(definition, text) == "1";
    given.into_iter().next().filter(|counts| counts.value.as_deref().is_some_and(is_one))
}

/// Formats a value as Kafka displays it. Text that no longer parses is returned unchanged.
fn canonical(definition: &Definition, text: &str) -> String {
    Value::parse(definition, text).map_or_else(|_| text.to_owned(), |value| value.to_string())
}
