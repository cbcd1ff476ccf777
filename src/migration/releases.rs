//! The feature levels that Kafka's releases and Millstream support.

use std::collections::BTreeMap;

use crate::metadata::{
    DEAD_LETTERS_LEVEL, ELIGIBLE_LEADERS_VERSION, GROUP_VERSION, KRAFT_VERSION, METADATA_VERSION,
    SHARE_GROUPS_LEVEL, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION, supported_features,
};
use crate::{Obstacle, ObstacleKind};

/// Each release of Kafka with the highest `metadata.version` that it supports.
const RELEASES: [(i16, &str); 12] = [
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
    (33, "4.4"),
];

/// The levels of the other features, each with the release of Kafka that introduced it.
const FEATURE_RELEASES: [(&str, i16, &str); 7] = [
    (KRAFT_VERSION, 1, "3.9"),
    (GROUP_VERSION, 1, "4.0"),
    (TRANSACTION_VERSION, 1, "4.0"),
    (ELIGIBLE_LEADERS_VERSION, 1, "4.0"),
    (SHARE_VERSION, SHARE_GROUPS_LEVEL, "4.1"),
    (STREAMS_VERSION, 1, "4.2"),
    (SHARE_VERSION, DEAD_LETTERS_LEVEL, "4.4"),
];
const OLDEST_SUPPORTED: &str = "3.7";
/// The export of a standalone broker has at least the `metadata.version` of this release.
const OLDEST_FOR_STANDALONE: &str = "4.3";
const NEWEST: &str = RELEASES[RELEASES.len() - 1].1;

/// The oldest release of Kafka that can run with these feature levels. They are a cluster's if
/// `is_member` is set, and otherwise a standalone broker's.
pub fn oldest_kafka_for(levels: &BTreeMap<String, i16>, is_member: bool) -> &'static str {
    let level = |name: &str| levels.get(name).copied().unwrap_or(0);
    let enabled = FEATURE_RELEASES.into_iter().filter(|(name, from, _)| level(name) >= *from);
    let of_metadata = first_release_with(level(METADATA_VERSION)).unwrap_or(NEWEST);
    let oldest = if is_member { OLDEST_SUPPORTED } else { OLDEST_FOR_STANDALONE };
    enabled.map(|(.., release)| release).fold(of_metadata.max(oldest), Ord::max)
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
        let cure = match *level < min {
            true => format!("while Kafka runs, run `millstream cluster set-feature {name}={min}`"),
            // Only a future Kafka has such a level, so no test can show that a downgrade is safe.
            false => "use a later release of Millstream".to_owned(),
        };
        (*level > 0 && !(min..=max).contains(level))
            .then(|| Obstacle::new(ObstacleKind::Feature, problem, cure))
    };
    levels.iter().filter_map(obstacle).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafka_4_4_is_needed_only_for_its_own_levels() {
        for (metadata, share, is_member, release) in [
            (27, 1, true, "4.1"),
            (27, 1, false, "4.3"),
            (30, 1, true, "4.3"),
            (30, 2, true, "4.4"),
            (30, 2, false, "4.4"),
            (31, 1, true, "4.4"),
            (33, 1, false, "4.4"),
        ] {
            let levels =
                [(METADATA_VERSION.into(), metadata), (SHARE_VERSION.into(), share)].into();
            assert_eq!(oldest_kafka_for(&levels, is_member), release, "{levels:?}");
            assert_eq!(features_beyond_millstream(&levels), []);
        }
    }

    #[test]
    fn an_unknown_level_needs_a_later_release() {
        for name in [METADATA_VERSION, KRAFT_VERSION, GROUP_VERSION] {
            let found = features_beyond_millstream(&[(name.to_owned(), 99)].into());
            assert_eq!(found[0].cure, "use a later release of Millstream");
        }
    }
}
