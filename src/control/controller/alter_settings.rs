//! Alters the settings of topics, brokers, groups and client metrics subscriptions.

use core::fmt;
use std::collections::BTreeMap;

use super::setting_authors::{authors_after, without_authors};
use super::{
    Answer, Batch, Decision, LEVEL_TOO_LOW, Policy, TOO_LARGE, mirroring, own_settings,
    replica_defaults, schemas_topic, tiering,
};
use crate::config::{
    self, ClientMetricsSettings, Definition, Effect, GroupSettings, Operation, TopicSettings,
    altered_list, check_alterable, dead_letter_topic,
};
use crate::metadata::{
    DEAD_LETTERS_LEVEL, ELIGIBLE_LEADERS_VERSION, IN_SYNC_MIN_SETTING, Image, InvalidTopicName,
    MILLSTREAM_REPLICATION, MetadataRecord, SHARE_VERSION, put, resource_type, shown_setting,
    tally, validate_topic_name,
};
use crate::types::{NodeId, Requester};

/// A requested change to one setting.
#[derive(Clone, PartialEq, Eq)]
pub struct SettingChange {
    pub name: String,
    /// `None` if the request has an unknown operation code.
    pub operation: Option<Operation>,
    /// The new value, or the list items to append or subtract.
    pub value: Option<String>,
}

impl fmt::Debug for SettingChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, operation, value } = self;
        let value = value.as_deref().map(|value| shown_setting(name, value));
        f.debug_tuple("SettingChange").field(name).field(operation).field(&value).finish()
    }
}

/// Requested changes to the settings of one resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alteration {
    /// Kafka's resource type code.
    pub resource_type: i8,
    /// The resource's name.
    pub resource: String,
    pub changes: Vec<SettingChange>,
    /// If set, settings that are not in `changes` revert to their defaults.
    pub replaces: bool,
    /// The client, if an authorizer has checked it.
    pub author: Option<Requester>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AlterSettingsError {
    #[error("{0}")]
    Request(String),
    /// A setting's value is invalid.
    #[error("{0}")]
    Setting(String),
    #[error("{0}")]
    TopicName(InvalidTopicName),
    #[error("the topic {0} does not exist")]
    UnknownTopic(String),
    #[error("{TOO_LARGE}")]
    TooLarge,
}

type Settings = BTreeMap<String, String>;

/// Maximum number of resources in one request. Validation resolves all settings of each resource,
/// so without this limit an 8 MiB request could stall other clients. Kafka likewise allows 10,000
/// changes per request.
const RESOURCES_MAX: usize = 10_000;
/// Maximum length of a value, as in Kafka: a response could not encode a longer string.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;

pub(super) fn decide(
    image: &Image,
    policy: &Policy<'_>,
    alterations: &[Alteration],
    validate_only: bool,
) -> Decision {
    let named = tally::of(alterations.iter().map(|it| (it.resource_type, it.resource.as_str())));
    let mut batch = Batch::new();
    let mut results = Vec::new();
    for (index, alteration) in alterations.iter().enumerate() {
        let Alteration { resource_type, resource, .. } = alteration;
        let result = if index >= RESOURCES_MAX {
            Err(AlterSettingsError::TooLarge)
        } else if named[&(*resource_type, resource.as_str())] > 1 {
            Err(request("the request names this resource twice"))
        } else {
            alter(image, policy, alteration)
        };
        results.push(result.and_then(|(before, after)| {
            let mut records = difference((*resource_type, resource), &before, &after);
            records.extend(replica_defaults::note_choice(image, alteration));
            let fits = batch.add(records);
            fits.then_some(()).ok_or(AlterSettingsError::TooLarge)
        }));
    }
    let mut records = if validate_only { Vec::new() } else { batch.records };
    records.splice(..0, mirroring::note_moved_topics(image, &records));
    Decision { records, answer: Answer::Altered(results) }
}

fn request(reason: impl Into<String>) -> AlterSettingsError {
    AlterSettingsError::Request(reason.into())
}

/// The settings of a resource before and after an alteration.
fn alter(
    image: &Image,
    policy: &Policy<'_>,
    alteration: &Alteration,
) -> Result<(Settings, Settings), AlterSettingsError> {
    check_resource(image, policy, alteration)?;
    check_changes(alteration)?;
    let stored = stored_settings(image, alteration)?;
    let before = without_authors(alteration.resource_type, &stored);
    let mut after = if alteration.replaces { Settings::new() } else { before.clone() };
    for change in &alteration.changes {
        let value = value_after(alteration.resource_type, change, after.get(&change.name))?;
        put(&mut after, &change.name, value);
    }
    mirroring::review(image, policy, alteration, (&before, &mut after))
        .map_err(AlterSettingsError::Setting)?;
    check_settings(image, policy, alteration, (&before, &after))?;
    let new = after.iter().filter(|(name, value)| before.get(*name) != Some(value));
    own_settings::check(image, policy, new).map_err(AlterSettingsError::Setting)?;
    let authors = authors_after(image, policy, alteration, (&stored, &after));
    if authors.iter().any(|(_, text)| text.len() > VALUE_BYTES_MAX) {
        return Err(request("a setting for dead letters, or the principal's name, is too long"));
    }
    after.extend(authors);
    Ok((stored, after))
}

fn check_resource(
    image: &Image,
    policy: &Policy<'_>,
    alteration: &Alteration,
) -> Result<(), AlterSettingsError> {
    let name = alteration.resource.as_str();
    match alteration.resource_type {
        resource_type::TOPIC | resource_type::GROUP | resource_type::CLIENT_METRICS
            if name.is_empty() =>
        {
            Err(request("only brokers have settings for all: give a name"))
        }
        resource_type::TOPIC => validate_topic_name(name).map_err(AlterSettingsError::TopicName),
        resource_type::BROKER if name.is_empty() => Ok(()),
        resource_type::BROKER_LOGGER if alteration.replaces => {
            Err(request("levels of loggers are not replaced as a whole"))
        }
        resource_type::BROKER | resource_type::BROKER_LOGGER => match name.parse::<i32>() {
            Ok(node) if image.is_member => {
                let id = NodeId::new(node);
                let is_known = id == policy.broker
                    || image.brokers.contains_key(&id)
                    || image.controllers.contains_key(&id)
                    || image.settings(resource_type::BROKER, name).is_some();
                let unknown = || request(format!("no node with the id {name} is registered"));
                (is_known && id.to_string() == name).then_some(()).ok_or_else(unknown)
            }
            Ok(node) if node == policy.broker.get() => Ok(()),
            Ok(_) => Err(request(format!("this is broker {}: ask broker {name}", policy.broker))),
            Err(_) => Err(request(format!("a broker's id is a whole number, not {name:?}"))),
        },
        resource_type::GROUP | resource_type::CLIENT_METRICS => Ok(()),
        other => Err(request(format!("resources of type {other} have no settings"))),
    }
}

fn check_changes(alteration: &Alteration) -> Result<(), AlterSettingsError> {
    let mut named = std::collections::BTreeSet::new();
    for SettingChange { name, operation, value } in &alteration.changes {
        if !named.insert(name) {
            return Err(request(format!("the request alters {name} twice")));
        }
        match operation {
            None => return Err(request(format!("{name}: there is no such operation"))),
            Some(Operation::Delete) => {}
            Some(_) if value.is_none() => {
                return Err(request(format!("{name}: the value is missing")));
            }
            Some(_) => {}
        }
    }
    match alteration.changes.first() {
        Some(change) if alteration.resource_type == resource_type::BROKER_LOGGER => {
            let reason =
                format!("there is no logger {}: set the broker's log.level instead", change.name);
            Err(AlterSettingsError::Setting(reason))
        }
        _ => Ok(()),
    }
}

fn stored_settings(image: &Image, alteration: &Alteration) -> Result<Settings, AlterSettingsError> {
    let Alteration { resource_type, resource, .. } = alteration;
    if *resource_type == resource_type::TOPIC {
        let topic = image.topic_named(resource);
        let unknown = || AlterSettingsError::UnknownTopic(resource.clone());
        return Ok((*topic.ok_or_else(unknown)?.settings).clone());
    }
    Ok(image.settings(*resource_type, resource).map(|own| (**own).clone()).unwrap_or_default())
}

fn definition(resource_type: i8, name: &str) -> Option<&'static Definition> {
    match resource_type {
        resource_type::TOPIC => config::topic_setting(name),
        resource_type::BROKER => config::broker_setting(name),
        resource_type::GROUP => config::group_setting(name),
        resource_type::CLIENT_METRICS => {
            config::client_metrics_settings().iter().find(|definition| definition.name == name)
        }
        _ => None,
    }
}

/// If the record sets a setting or quota that has no effect, returns its name and the reason.
pub fn without_effect(record: &MetadataRecord) -> Option<(&'static str, &'static str)> {
    let definition = match record {
        MetadataRecord::Setting { resource_type, name, value: Some(_), .. } => {
            definition(*resource_type, name)?
        }
        MetadataRecord::Quota { entity, name, value: Some(_) } => {
            config::quota(name, entity.contains_key("ip"))?
        }
        _ => return None,
    };
    match definition.effect {
        Effect::NoEffect(reason) => Some((definition.name, reason)),
        Effect::Effective | Effect::Refused { .. } => None,
    }
}

fn value_after(
    resource_type: i8,
    change: &SettingChange,
    current: Option<&String>,
) -> Result<Option<String>, AlterSettingsError> {
    let operation = change.operation.expect("checked before");
    let value = change.value.clone().unwrap_or_default();
    match operation {
        Operation::Delete => return Ok(None),
        Operation::Set => return Ok(Some(value)),
        Operation::Append | Operation::Subtract => {}
    }
    // As in Kafka, only topic and broker settings support append and subtract.
    let has_lists = matches!(resource_type, resource_type::TOPIC | resource_type::BROKER);
    let definition = definition(resource_type, &change.name).filter(|_| has_lists);
    let list = altered_list(definition, current.map(String::as_str), operation, &value);
    let refused = |reason: &str| AlterSettingsError::Setting(format!("{}: {reason}", change.name));
    let list = list.ok_or_else(|| refused("only lists can be appended to or subtracted from"))?;
    if list.len() > VALUE_BYTES_MAX {
        return Err(refused("the value would be longer than 32767 bytes"));
    }
    Ok(Some(list))
}

/// Returns `after` without the unchanged settings that were already invalid in `before`. Another
/// release may have stored them. Brokers skip them, so they must not block a change.
fn in_effect((before, after): (&Settings, &Settings), fit: impl Fn(&Settings) -> bool) -> Settings {
    let mut after = after.clone();
    if before.is_empty() || fit(before) {
        return after;
    }
    let mut kept = Settings::new();
    // A setting may be valid only beside a later one, so each is tried twice.
    for (name, value) in before.iter().chain(before) {
        if kept.insert(name.clone(), value.clone()).is_none() && !fit(&kept) {
            kept.remove(name);
        }
    }
    after.retain(|name, value| kept.contains_key(name) || before.get(name) != Some(value));
    after
}

/// Validates the settings that would be in effect for the resource. As in Kafka, an invalid broker
/// setting is reported as an invalid request.
fn check_settings(
    image: &Image,
    policy: &Policy<'_>,
    alteration: &Alteration,
    (before, after): (&Settings, &Settings),
) -> Result<(), AlterSettingsError> {
    match alteration.resource_type {
        resource_type::TOPIC => {
            let fit = |it: &Settings| TopicSettings::resolve(it, policy.settings).is_ok();
            let after = &in_effect((before, after), fit);
            schemas_topic::check_policy(image, policy, &alteration.resource, (Some(before), after))
                .and_then(|()| tiering::check_topic(image, policy, [before, after]))
                .map_err(AlterSettingsError::Setting)
        }
        resource_type::GROUP => {
            let check = |it: &Settings| GroupSettings::resolve(it, policy.settings).map(drop);
            check(&in_effect((before, after), |it| check(it).is_ok()))
                .map_err(|error| AlterSettingsError::Setting(error.to_string()))?;
            let named =
                dead_letter_topic(after).filter(|it| Some(*it) != dead_letter_topic(before));
            match named.is_some() && image.feature_level(SHARE_VERSION) < DEAD_LETTERS_LEVEL {
                true => Err(AlterSettingsError::Setting(LEVEL_TOO_LOW.to_owned())),
                false => Ok(()),
            }
        }
        resource_type::CLIENT_METRICS => {
            let after =
                &in_effect((before, after), |it| ClientMetricsSettings::resolve(it).is_ok());
            let error = ClientMetricsSettings::resolve(after).err();
            error.map_or(Ok(()), |error| match error.name.as_str() {
                "match" => Err(AlterSettingsError::Setting(error.to_string())),
                _ => Err(request(error.to_string())),
            })
        }
        resource_type::BROKER => check_broker(image, policy, &alteration.resource, (before, after)),
        _ => Ok(()),
    }
}

fn check_broker(
    image: &Image,
    policy: &Policy<'_>,
    resource: &str,
    (before, after): (&Settings, &Settings),
) -> Result<(), AlterSettingsError> {
    let is_pinned = image.feature_level(ELIGIBLE_LEADERS_VERSION) > 0
        && before.get(IN_SYNC_MIN_SETTING) != after.get(IN_SYNC_MIN_SETTING);
    if is_pinned && after.contains_key(IN_SYNC_MIN_SETTING) != resource.is_empty() {
        return Err(AlterSettingsError::Setting(format!(
            "while {ELIGIBLE_LEADERS_VERSION} is 1, {IN_SYNC_MIN_SETTING} must be set for all \
             brokers, and for no single one"
        )));
    }
    let mut after = after.clone();
    let other_node = resource.parse().ok().map(NodeId::new).filter(|id| *id != policy.broker);
    if let Some(id) = other_node {
        let broker = image.brokers.get(&id);
        if broker.is_some_and(|it| !it.features.contains_key(MILLSTREAM_REPLICATION)) {
            // A Kafka broker checks its own settings before it forwards them.
            return Ok(());
        }
        // The paths of another node are not known here.
        after.remove("cordoned.log.dirs");
    }
    let after = &after;
    let mut changed = after.clone();
    changed.retain(|name, value| before.get(name) != Some(value));
    check_alterable(&changed, resource.is_empty()).map_err(|error| request(error.to_string()))?;
    let (own, none) = (policy.broker.to_string(), Settings::new());
    let other = if resource.is_empty() { own.as_str() } else { "" };
    let other = image.settings(resource_type::BROKER, other).map_or(&none, |settings| settings);
    let (altered, other) = ((before, after), (other, other));
    let (for_all, for_this) = if resource.is_empty() { (altered, other) } else { (other, altered) };
    let check = |for_all: &Settings, for_this: &Settings| {
        let altered = policy.settings.altered(for_all, for_this);
        altered.map(drop).map_err(|errors| request(errors.to_string()))
    };
    let fit_for_all = |it: &Settings| check(it, &none).is_ok();
    let beneath = in_effect((for_all.0, for_all.0), fit_for_all);
    let for_this = &in_effect(for_this, |it| check(&beneath, it).is_ok());
    let for_all = &in_effect(for_all, fit_for_all);
    // Check the cluster-wide values alone too: a broker's overrides could mask errors in them.
    check(for_all, &none)?;
    check(for_all, for_this)
}

pub(super) fn difference(
    (resource_type, resource): (i8, &str),
    before: &Settings,
    after: &Settings,
) -> Vec<MetadataRecord> {
    let record = |name, value| MetadataRecord::setting(resource_type, resource, name, value);
    let gone = before.keys().filter(|name| !after.contains_key(*name));
    let set = after.iter().filter(|(name, value)| before.get(*name) != Some(value));
    let gone = gone.map(|name| record(name.as_str(), None));
    gone.chain(set.map(|(name, value)| record(name, Some(value)))).collect()
}
