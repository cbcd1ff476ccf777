//! The feature levels that Kafka's releases and Millstream support.

use std::collections::BTreeMap;

use crate::metadata::{
    DEAD_LETTERS_LEVEL, ELIGIBLE_LEADERS_VERSION, GROUP_VERSION, KRAFT_VERSION, METADATA_VERSION,
    SHARE_GROUPS_LEVEL, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION, supported_features,
};
use crate::{Obstacle, ObstacleKind};

/// Each release of Kafka with the highest `metadata.version` that it supports.
const RELEASES: [(i16, &str); 11] = [
    (7, "3.3"),
    (8, "3.4"),
    (11, "3.5"),
    (14, "3.6"),
    (19, "3.7"),
    (20, "3.8"),
    (21, "3.9"),
    (25, "4.0"),
    (27, "4.1"),
    (29, "4.2"),
    (30, "4.3"),
];

/// The release of Kafka that introduced each other feature.
const FEATURE_RELEASES: [(&str, &str); 6] = [
    (KRAFT_VERSION, "3.9"),
    (GROUP_VERSION, "4.0"),
    (TRANSACTION_VERSION, "4.0"),
    (ELIGIBLE_LEADERS_VERSION, "4.0"),
    (SHARE_VERSION, "4.1"),
    (STREAMS_VERSION, "4.2"),
];
const OLDEST_SUPPORTED: &str = "3.7";
const NEWEST: &str = RELEASES[RELEASES.len() - 1].1;

/// The oldest release of Kafka that can run in a cluster with these feature levels. `None` stands
/// for a standalone broker, whose export has the highest levels.
pub fn oldest_kafka_for(levels: Option<&BTreeMap<String, i16>>) -> &'static str {
    let Some(levels) = levels else { return NEWEST };
    let level = |name: &str| levels.get(name).copied().unwrap_or(0);
    let enabled = FEATURE_RELEASES.into_iter().filter(|(name, _)| level(name) > 0);
    let of_metadata = first_release_with(level(METADATA_VERSION)).unwrap_or(NEWEST);
    enabled.map(|(_, release)| release).fold(of_metadata.max(OLDEST_SUPPORTED), Ord::max)
}

/// The first release of Kafka that supports this `metadata.version`; `None` for a later release
/// than those known here.
pub fn first_release_with(metadata_version: i16) -> Option<&'static str> {
    RELEASES.iter().find(|(highest, _)| metadata_version <= *highest).map(|(_, name)| *name)
}

/// The obstacles among a cluster's finalized feature levels for a move to Millstream.
pub fn features_beyond_millstream(levels: &BTreeMap<String, i16>) -> Vec<Obstacle> {
    let supported = supported_features();
    let obstacle = |(name, level): (&String, &i16)| {
        let range = supported.iter().find(|it| it.name == name);
        let (min, max) = range.map_or((0, 0), |it| (it.level_min, it.level_max));
        let problem = format!("{name} has level {level}, and this release supports {min} to {max}");
        let set = format!("while Kafka runs, run `millstream cluster set-feature {name}");
        let later = "use a later release of Millstream";
        let cure = match name.as_str() {
            _ if *level < min => format!("{set}={min}`"),
            // Kafka refuses to lower these, or loses metadata by it.
            METADATA_VERSION | KRAFT_VERSION => later.to_owned(),
            _ => format!("{later}; or, if no client needs that level, {set}={max} --downgrade`"),
        };
        (*level > 0 && !(min..=max).contains(level))
            .then(|| Obstacle::new(ObstacleKind::Feature, problem, cure))
    };
    levels.iter().filter_map(obstacle).collect()
}

/// The obstacles among a cluster's finalized feature levels for a move to Kafka.
pub fn features_beyond_kafka(levels: &BTreeMap<String, i16>) -> Option<Obstacle> {
    let level = levels.get(SHARE_VERSION).filter(|level| **level >= DEAD_LETTERS_LEVEL)?;
    Some(Obstacle::new(
        ObstacleKind::Feature,
        format!("{SHARE_VERSION} has level {level}, which Kafka 4.3 does not support"),
        format!(
            "while the cluster runs, give up dead letters with `millstream cluster set-feature \
             {SHARE_VERSION}={SHARE_GROUPS_LEVEL} --downgrade`"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_downgrade_is_offered_only_if_kafka_can_make_it() {
        for name in [METADATA_VERSION, KRAFT_VERSION, GROUP_VERSION] {
            let found = features_beyond_millstream(&[(name.to_owned(), 99)].into());
            assert_eq!(found[0].cure.contains("downgrade"), name == GROUP_VERSION, "{found:?}");
        }
    }
}
