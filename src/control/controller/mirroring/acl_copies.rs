//! Tells the ACLs that a mirror has copied from those that clients have created.
//!
//! The id of a copy says which mirror has made it, and from which cluster. The id is a part of
//! Kafka's own record, so it passes through every release and every backup. All other ids are UUIDs
//! of version 4, and those of copies have version 8.

use core::hash::Hasher as _;

use twox_hash::XxHash64;

use crate::acl::{Acl, AclResource};
use crate::config::MirrorState::{Copying, Paused, Switched, Switching};
use crate::config::{MirrorSettings, TopicMirror};
use crate::metadata::{Image, Topic};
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
}

impl<'a> FollowingAcls<'a> {
    pub fn of(image: &'a Image, mirror: &'a MirrorSettings) -> Self {
        let has_moved = |topic: &Topic| {
            matches!(TopicMirror::state_of(&topic.settings), Some(Switching | Switched))
                && *topic.settings[TopicMirror::NAME] == *mirror.name
                && mirror.takes_topic(&topic.name)
        };
        Self {
            image,
            mirror: &mirror.name,
            id_prefix: id_prefix(&mirror.name, &mirror.source.cluster_id),
            has_groups: !image.topics().any(|it| has_moved(it)),
        }
    }

    /// `id` is the one under which the image has `acl`.
    pub fn has(&self, id: Uuid, acl: &Acl) -> bool {
        match acl.resource {
            _ if id.halves().0 != self.id_prefix => false,
            AclResource::Topic => self.image.topic_named(&acl.name).is_none_or(|topic| {
                matches!(TopicMirror::state_of(&topic.settings), Some(Copying | Paused))
                    && topic.settings[TopicMirror::NAME] == self.mirror
            }),
            _ => self.has_groups,
        }
    }
}
