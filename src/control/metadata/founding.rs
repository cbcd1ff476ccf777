//! The defaults that a cluster has got at its founding. A later release changes none of them, so
//! that an upgrade weakens nothing.
//!
//! They are no altered settings, which would override the nodes' files. They are stored beside the
//! bucket's state, where Kafka and earlier releases carry them along unread.

use std::borrow::Cow;

use super::{Image, resource_type};
use crate::config::BrokerSettings;

/// Stored if `ack.durability` is `quorum` by default.
const DISK_QUORUMS: &str = "millstream.founded.with.disk.quorums";

/// Gives the first image of a new cluster this release's defaults.
pub fn with_new_defaults(mut image: Image) -> Image {
    let set = image.set(resource_type::BUCKET, "", DISK_QUORUMS, Some("true"));
    set.expect("only a topic has to exist for its settings");
    image
}

/// A node's settings with the cluster's defaults. Borrowed if they have those already.
pub fn complete_defaults<'a>(
    image: &Image,
    settings: &'a BrokerSettings,
) -> Cow<'a, BrokerSettings> {
    match image.bucket_setting(DISK_QUORUMS) {
        Some(_) => settings.with_disk_quorums_by_default(),
        None => Cow::Borrowed(settings),
    }
}
