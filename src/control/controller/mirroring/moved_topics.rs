//! Remembers that an application has moved, when its topic stops showing that.
//!
//! The settings `mirror.*` of a switched topic keep the copied ACLs of groups from being revoked. That
//! evidence goes with the topic, with its `mirror.name`, or with a pattern that no longer takes it.
//! The same decision therefore adds the topic to `mirror.NAME.moved.topics`. A listed topic that is a
//! copy again has come back, and does not count.

use std::collections::{BTreeMap, BTreeSet};

use super::stored_mirror;
use crate::config::MirrorState::{Copying, Draining, Paused, Switched, Switching};
use crate::config::{
    MirrorSettings, StoredMirror, TopicMirror, mirror_setting, split_mirror_setting,
};
use crate::metadata::{Image, MetadataRecord, Topic, resource_type};

/// Further names are left out. Any one of them keeps the ACLs of all groups.
const LIST_BYTES_MAX: usize = 16 << 10;

/// A switched topic that the pattern does not take stems from a deleted mirror of the same name.
pub(super) fn has_moved(topic: &Topic, mirror: &MirrorSettings) -> bool {
    matches!(TopicMirror::state_of(&topic.settings), Some(Switching | Switched))
        && *topic.settings[TopicMirror::NAME] == *mirror.name
        && mirror.takes_topic(&topic.name)
}

pub(super) fn is_copy_of(topic: &Topic, mirror: &str) -> bool {
    matches!(TopicMirror::state_of(&topic.settings), Some(Copying | Paused | Draining))
        && topic.settings[TopicMirror::NAME] == mirror
}

/// The topics whose marks `record` removes or devalues.
fn unmarked<'a>(image: &'a Image, record: &MetadataRecord) -> Vec<&'a Topic> {
    let topics = match record {
        MetadataRecord::TopicRemoval { id } => Vec::from_iter(image.topic(*id)),
        MetadataRecord::Setting {
            resource_type: resource_type::TOPIC,
            resource,
            name,
            value: None,
        } if name == TopicMirror::NAME => Vec::from_iter(image.topic_named(resource)),
        MetadataRecord::Setting { resource_type: resource_type::BROKER, name, .. } => {
            let Some((mirror, "topics")) = split_mirror_setting(name) else { return Vec::new() };
            let is_own =
                |it: &Topic| it.settings.get(TopicMirror::NAME).is_some_and(|it| it == mirror);
            image.topics().filter(|it| is_own(it)).collect()
        }
        _ => Vec::new(),
    };
    topics.into_iter().map(|it| &**it).collect()
}

/// The records that have to accompany `records`.
pub(in crate::controller) fn note_moved_topics(
    image: &Image,
    records: &[MetadataRecord],
) -> Vec<MetadataRecord> {
    let mut by_mirror = BTreeMap::<&str, Vec<&Topic>>::new();
    for topic in records.iter().flat_map(|it| unmarked(image, it)) {
        if let Some(mirror) = topic.settings.get(TopicMirror::NAME) {
            by_mirror.entry(mirror).or_default().push(topic);
        }
    }
    by_mirror.retain(|name, _| {
        let bootstrap = mirror_setting(name, StoredMirror::BOOTSTRAP);
        let deletion = MetadataRecord::setting(resource_type::BROKER, "", &bootstrap, None);
        stored_mirror(image, name).is_some_and(StoredMirror::copies_acls)
            && !records.contains(&deletion)
    });
    by_mirror.into_iter().filter_map(|(name, topics)| new_list(image, name, &topics)).collect()
}

/// `None` if the list stays as it is.
fn new_list(image: &Image, name: &str, unmarked: &[&Topic]) -> Option<MetadataRecord> {
    let mirror =
        MirrorSettings::read_all(image.settings(resource_type::BROKER, "")?).remove(name)?;
    let mut before = BTreeSet::new();
    before.extend(stored_mirror(image, name)?.moved_topics());
    let mut after = before.clone();
    after.retain(|it| !image.topic_named(it).is_some_and(|it| is_copy_of(it, name)));
    let mut bytes = after.iter().map(|it| it.len() + 1).sum::<usize>();
    for topic in unmarked.iter().filter(|it| has_moved(it, &mirror)) {
        if bytes < LIST_BYTES_MAX && after.insert(&*topic.name) {
            bytes += topic.name.len() + 1;
        }
    }
    let list = Vec::from_iter(after.iter().copied()).join(",");
    let setting = mirror_setting(name, StoredMirror::MOVED_TOPICS);
    let value = Some(&*list).filter(|it| !it.is_empty());
    (after != before).then(|| MetadataRecord::setting(resource_type::BROKER, "", &setting, value))
}
