//! Feature levels (KIP-584): the protocol and record versions that the whole cluster agrees on.

use super::{Answer, Decision};
use crate::config::dead_letter_topic;
use crate::metadata::{
    DEAD_LETTERS_LEVEL, ELIGIBLE_LEADERS_VERSION, FEATURES, Feature, Image, KRAFT_VERSION,
    METADATA_VERSION, MILLSTREAM_REPLICATION, MetadataRecord, SHARE_VERSION, known_features,
    metadata_level, resource_type, tally,
};
use crate::types::NodeId;

/// Why a group cannot have a dead letter topic below [`DEAD_LETTERS_LEVEL`].
pub const LEVEL_TOO_LOW: &str = "errors.deadletterqueue.topic.name needs share.version=2: run \
                                 `millstream cluster set-feature share.version=2`";

/// A requested change of a feature's level.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FeatureUpdate {
    pub name: String,
    /// The new level; 0 disables the feature.
    pub level: i16,
    /// Whether a downgrade is allowed; `None` if the request has an unknown upgrade type.
    pub downgrade: Option<bool>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FeatureUpdateError {
    #[error("the request names the feature {0} twice")]
    Duplicate(String),
    #[error("this release does not know the feature {0}")]
    Unknown(String),
    /// The level cannot be set; holds the reason.
    #[error("{0}")]
    Level(String),
    #[error("{name} is at level {present}: a lower one needs a request for a downgrade")]
    Downgrade { name: String, present: i16 },
    #[error("the feature {0} cannot be disabled")]
    Required(String),
    #[error("unknown upgrade type for the feature {0}")]
    Kind(String),
}

/// Returns records that set each feature without a level to its default level, at the startup of a
/// standalone broker. A cluster instead gets its levels at bootstrap, and afterwards only through
/// `UpdateFeatures`.
pub(super) fn missing(image: &Image, starting: NodeId) -> impl Iterator<Item = MetadataRecord> {
    let is_supported = image.brokers.keys().all(|broker| *broker == starting);
    let missing =
        FEATURES.iter().filter(move |it| is_supported && !image.features.contains_key(it.name));
    missing.map(|feature| MetadataRecord::Feature {
        name: feature.name.to_owned(),
        level: feature.default_level(),
    })
}

/// Decides an `UpdateFeatures` request: applies all updates, or none if any is invalid. `voters`
/// are the other controllers, which must support the new levels too.
pub(super) fn decide(
    image: &Image,
    voters: &[NodeId],
    updates: &[FeatureUpdate],
    validate_only: bool,
) -> Decision {
    let named = tally::of(updates.iter().map(|it| it.name.as_str()));
    let judge = |update: &FeatureUpdate| {
        let FeatureUpdate { name, level, .. } = update;
        if named[name.as_str()] > 1 {
            return Err(FeatureUpdateError::Duplicate(name.clone()));
        }
        check(image, update)?;
        let Some(reason) = obstacle_in_cluster(image, voters, updates, update) else {
            return Ok(());
        };
        Err(FeatureUpdateError::Level(format!("cannot set {name} to {level}: {reason}")))
    };
    let results: Vec<_> = updates.iter().map(judge).collect();
    let mut records = Vec::new();
    if !validate_only && results.iter().all(Result::is_ok) {
        let changed = updates
            .iter()
            .filter(|update| image.features.get(&update.name).copied() != Some(update.level))
            .filter(|update| !image.is_member || image.feature_level(&update.name) != update.level);
        records.extend(changed.map(|update| MetadataRecord::Feature {
            name: update.name.clone(),
            level: update.level,
        }));
    }
    Decision { records, answer: Answer::FeaturesUpdated(results) }
}

fn check(image: &Image, update: &FeatureUpdate) -> Result<(), FeatureUpdateError> {
    let name = &update.name;
    let feature = known_features(image.is_member).find(|feature| feature.name == *name);
    let feature = feature.ok_or_else(|| FeatureUpdateError::Unknown(name.clone()))?;
    let downgrade = update.downgrade.ok_or_else(|| FeatureUpdateError::Kind(name.clone()))?;
    if update.level == 0 && feature.level_min > 0 {
        return Err(FeatureUpdateError::Required(name.clone()));
    }
    if !(feature.level_min..=feature.level_max).contains(&update.level) {
        let (Feature { level_min, level_max, .. }, level) = (feature, update.level);
        let reason = format!("{name} has no level {level}: expected {level_min} to {level_max}");
        return Err(FeatureUpdateError::Level(reason));
    }
    let present = image.feature_level(name);
    // Below `HOST_RANGES`, no record of a standalone broker depends on the level.
    let binds = image.is_member || present >= metadata_level::HOST_RANGES;
    if name == METADATA_VERSION && binds && metadata_level::loses_metadata(present, update.level) {
        let level = update.level;
        let reason = format!("cannot set {name} to {level}: the downgrade might delete metadata");
        return Err(FeatureUpdateError::Level(reason));
    }
    if update.level < present && !downgrade {
        return Err(FeatureUpdateError::Downgrade { name: name.clone(), present });
    }
    let ends_letters =
        name == SHARE_VERSION && present >= DEAD_LETTERS_LEVEL && update.level < DEAD_LETTERS_LEVEL;
    if ends_letters && let Some(group) = group_with_dead_letters(image) {
        return Err(FeatureUpdateError::Level(format!(
            "cannot set {name} to {}: group {group} has a dead letter topic. Run `millstream configs \
             delete --group {group} errors.deadletterqueue.topic.name` first",
            update.level
        )));
    }
    Ok(())
}

fn group_with_dead_letters(image: &Image) -> Option<&str> {
    image.resources(resource_type::GROUP).find(|group| {
        image
            .settings(resource_type::GROUP, group)
            .is_some_and(|it| dead_letter_topic(it).is_some())
    })
}

/// Checks a feature level that this node supports against the rest of the cluster. Returns the
/// reason if the level cannot be set.
fn obstacle_in_cluster(
    image: &Image,
    voters: &[NodeId],
    updates: &[FeatureUpdate],
    update: &FeatureUpdate,
) -> Option<String> {
    let (name, level) = (update.name.as_str(), update.level);
    let present = image.feature_level(name);
    if !image.is_member || level == present {
        return None;
    }
    let metadata = image.feature_level(METADATA_VERSION);
    let next_metadata =
        updates.iter().find(|it| it.name == METADATA_VERSION).map_or(metadata, |it| it.level);
    match name {
        KRAFT_VERSION | MILLSTREAM_REPLICATION => return Some("its level is fixed".to_owned()),
        ELIGIBLE_LEADERS_VERSION if next_metadata < metadata_level::ELIGIBLE_LEADERS => {
            return Some("it needs metadata.version 4.0-IV1 or later".to_owned());
        }
        _ => {}
    }
    let brokers = image.brokers.values().map(|it| ("broker", it.id, Some(&it.features)));
    let voters = voters.iter().filter(|_| metadata >= metadata_level::CONTROLLERS);
    let voters =
        voters.map(|id| ("controller", *id, image.controllers.get(id).map(|it| &it.features)));
    brokers.chain(voters).find_map(|(role, id, features)| {
        let Some(features) = features else {
            return Some(format!("{role} {id} has not registered yet: start it"));
        };
        let (min, max) = features.get(name).copied().unwrap_or_default();
        let is_supported = (min..=max).contains(&level);
        (!is_supported)
            .then(|| format!("{role} {id} supports {min} to {max}: upgrade or remove it"))
    })
}
