//! Tells the ACLs that a mirror has copied from those that clients have created.
//!
//! The id of a copy says which mirror has made it, and from which cluster. The id is a part of
//! Kafka's own record, so it passes through every release and every backup. All other ids are UUIDs
//! of version 4, and those of copies have version 8.

use core::hash::Hasher as _;
use std::collections::BTreeSet;

use twox_hash::XxHash64;

use super::moved_topics::{has_moved, is_copy_of};
use super::stored_mirror;
use crate::acl::{Acl, AclResource};
use crate::config::MirrorState::{Copying, Paused};
use crate::config::{MirrorSettings, StoredMirror, TopicMirror};
use crate::metadata::Image;
use crate::types::Uuid;

const VERSION_BITS: u64 = 0xf000;
const COPY_VERSION: u64 = 0x8000;

/// Whether any mirror has made the ACL with this id.
pub(in crate::controller) fn is_copied_acl(id: Uuid) -> bool {
    id.halves().0 & VERSION_BITS == COPY_VERSION
}

/// The first half of the ids of a mirror's copies. A later mirror of the same name but with another
/// source does not inherit them.
pub(super) fn id_prefix(mirror: &str, source_cluster: &str) -> u64 {
    let mut hasher = XxHash64::with_seed(0);
    hasher.write(format!("{mirror}/{source_cluster}").as_bytes());
    (hasher.finish() & !VERSION_BITS) | COPY_VERSION
}

/// The copies that still follow their source, and so may be revoked.
#[derive(Debug)]
pub struct FollowingAcls<'a> {
    image: &'a Image,
    mirror: &'a str,
    id_prefix: u64,
    /// Unset after the first switch. An application that has moved needs its group here, also once
    /// its rights at the source are revoked.
    has_groups: bool,
    /// The switched topics that no longer show their switch. A deleted one may be created again.
    moved_topics: BTreeSet<&'a str>,
}

impl<'a> FollowingAcls<'a> {
    pub fn of(image: &'a Image, mirror: &'a MirrorSettings) -> Self {
        let listed = stored_mirror(image, &mirror.name).into_iter();
        let is_back =
            |it: &str| image.topic_named(it).is_some_and(|it| is_copy_of(it, &mirror.name));
        let mut moved_topics = BTreeSet::new();
        moved_topics.extend(listed.flat_map(StoredMirror::moved_topics).filter(|it| !is_back(it)));
        Self {
            image,
            mirror: &mirror.name,
            id_prefix: id_prefix(&mirror.name, &mirror.source.cluster_id),
            has_groups: moved_topics.is_empty() && !image.topics().any(|it| has_moved(it, mirror)),
            moved_topics,
        }
    }

    /// `id` is the one under which the image has `acl`.
    pub fn has(&self, id: Uuid, acl: &Acl) -> bool {
        match acl.resource {
            _ if id.halves().0 != self.id_prefix => false,
            AclResource::Topic if self.moved_topics.contains(&*acl.name) => false,
            AclResource::Topic => self.image.topic_named(&acl.name).is_none_or(|topic| {
                matches!(TopicMirror::state_of(&topic.settings), Some(Copying | Paused))
                    && topic.settings[TopicMirror::NAME] == self.mirror
            }),
            _ => self.has_groups,
        }
    }
}
