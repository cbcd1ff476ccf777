//! The defaults that a cluster has got at its founding. Neither a later release nor a restore from
//! the bucket changes them, so that nothing is weakened unasked.
//!
//! They are no altered settings, which would override the nodes' files. They are stored beside the
//! bucket's state, where Kafka and earlier releases carry them along unread.

use std::borrow::Cow;

use super::{Image, resource_type};
use crate::config::BrokerSettings;

/// `true` if `ack.durability` is `quorum` by default.
pub const FOUNDED_WITH_DISK_QUORUMS: &str = "millstream.founded.with.disk.quorums";

fn with_defaults(mut image: Image, has_disk_quorums: bool) -> Image {
    if image.bucket_setting(FOUNDED_WITH_DISK_QUORUMS).is_none() {
        let value = has_disk_quorums.to_string();
        let set = image.set(resource_type::BUCKET, "", FOUNDED_WITH_DISK_QUORUMS, Some(&value));
        set.expect("only a topic has to exist for its settings");
    }
    image
}

/// Gives the first image of a new cluster this release's defaults, unless it was restored.
pub fn with_new_defaults(image: Image) -> Image {
    with_defaults(image, true)
}

/// Keeps the defaults of the cluster that has written a backup, also if this image founds another.
pub fn with_former_defaults(backup: Image) -> Image {
    with_defaults(backup, false)
}

/// A node's settings with the cluster's defaults. Borrowed if they have those already.
pub fn complete_defaults<'a>(
    image: &Image,
    settings: &'a BrokerSettings,
) -> Cow<'a, BrokerSettings> {
    match image.bucket_setting(FOUNDED_WITH_DISK_QUORUMS) {
        Some("true") => settings.with_disk_quorums_by_default(),
        _ => Cow::Borrowed(settings),
    }
}
