//! Decides the changes of mirrors and of their topics: `transitions` those that clients ask for, and
//! `changes` those of brokers.

mod acl_copies;
mod changes;
mod moved_topics;
mod producer_ids;
mod transitions;

use std::collections::BTreeMap;

pub use self::acl_copies::FollowingAcls;
pub(super) use self::acl_copies::is_copied_acl;
pub(super) use self::changes::decide;
pub use self::changes::{MirrorChange, MirrorRefusal};
pub(super) use self::moved_topics::note_moved_topics;
pub use self::producer_ids::{SKIPPED_PRODUCER_IDS_END, skips_producer_ids};
pub use self::transitions::drop_repeated_marks;
pub(super) use self::transitions::{review, review_new_topic};
use crate::config::{StoredMirror, TopicMirror};
use crate::metadata::{
    FeatureRanges, Image, MILLSTREAM_REPLICATION, MIRRORING_LEVEL, resource_type,
};
use crate::types::NodeId;

type Settings = BTreeMap<String, String>;

const NO_DELETION: &str = "a new copy deletes the topic, and delete.topic.enable is false";

/// Reads the image, because the settings of a controller without the broker role have no mirrors.
fn stored_mirror<'a>(image: &'a Image, name: &'a str) -> Option<StoredMirror<'a>> {
    StoredMirror::named(image.settings(resource_type::BROKER, "")?, name)
}

/// The program of a node that knows no mirrors.
fn unaware_program(features: &FeatureRanges) -> Option<&'static str> {
    match features.get(MILLSTREAM_REPLICATION) {
        Some((_, level)) => (*level < MIRRORING_LEVEL).then_some("an earlier release"),
        None => Some("Apache Kafka"),
    }
}

/// Refuses the registration of a node that knows no mirrors, while the cluster has one.
pub(super) fn check_node(image: &Image, features: &FeatureRanges) -> Result<(), String> {
    let mirror =
        image.settings(resource_type::BROKER, "").and_then(|it| StoredMirror::all(it).next());
    match mirror.zip(unaware_program(features)) {
        Some((StoredMirror { name, .. }, program)) => Err(format!(
            "it runs {program}, which would allow writes to the topics of mirror {name}: run this \
             release on it, or switch the topics and run `millstream mirror delete {name}`"
        )),
        None => Ok(()),
    }
}

/// The reason why `node` cannot become a voter yet. The quorum does not know a node's release, so a
/// cluster with a mirror waits for the node's registration.
pub fn voter_objection(image: &Image, node: NodeId) -> Option<&'static str> {
    StoredMirror::all(image.settings(resource_type::BROKER, "")?).next()?;
    let is_aware =
        image.controllers.get(&node).is_some_and(|it| unaware_program(&it.features).is_none());
    (!is_aware).then_some(
        "the cluster has a mirror, and this node has not registered as a controller that knows \
         mirrors: if it runs Apache Kafka or an earlier release, upgrade it",
    )
}

/// A topic whose logs may have a reset.
fn former_copy(image: &Image) -> Option<&str> {
    image.topics().find(|it| it.settings.contains_key(TopicMirror::NAME)).map(|it| &*it.name)
}

/// Like [`check_node`], and refuses an earlier release also after the last mirror is deleted. It
/// ignores resets, and counts a producer's age from the replication of its batch, so no wait helps.
pub(super) fn check_broker(image: &Image, features: &FeatureRanges) -> Result<(), String> {
    check_node(image, features)?;
    let earlier = features.get(MILLSTREAM_REPLICATION).filter(|it| it.1 < MIRRORING_LEVEL);
    match earlier.and_then(|_| former_copy(image)) {
        Some(topic) => Err(format!(
            "it runs an earlier release, which would drop new records of the formerly mirrored \
             topic {topic} as duplicates: run this release on it, or delete the setting \
             mirror.name of that topic once its copied records have expired"
        )),
        None => Ok(()),
    }
}

/// A warning about a Kafka broker. It ignores resets too, but the way back to Kafka stays open.
pub(super) fn ignored_reset(image: &Image, features: &FeatureRanges) -> Option<String> {
    let (program, topic) = (unaware_program(features)?, former_copy(image)?);
    Some(format!(
        "runs {program}, which may drop new records of formerly mirrored topics such as {topic} as \
         duplicates: give it none of their replicas for producer.id.expiration.ms after their switch"
    ))
}
