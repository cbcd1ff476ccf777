//! The cluster's state about its bucket. It is stored as settings of a resource that no client can
//! name, which Kafka and earlier releases carry along unread.

use super::{Image, MetadataRecord, resource_type};
use crate::types::Uuid;

/// The stamps by which the cluster proves that it owns the prefix.
pub const BUCKET_OWNER: &str = "millstream.bucket.owner";
/// Followed by a broker's id: a checksum of its prefix, and how many of its shards have matched their
/// logs with the manifests there.
pub const BUCKET_MATCHED: &str = "millstream.bucket.matched.";
/// Followed by a broker's id: whether it has a full disk, or waits for a renewal despite one.
pub const BUCKET_FULL: &str = "millstream.bucket.full.";
/// Followed by a broker's id: where it last ran as a part of the prefix's owner.
pub const BUCKET_PLACE: &str = "millstream.bucket.place.";
/// Set in a read-only copy, to the folder of the cluster whose records it reads.
pub const BUCKET_SOURCE: &str = "millstream.bucket.source";

impl Image {
    pub fn bucket_setting(&self, name: &str) -> Option<&str> {
        self.settings(resource_type::BUCKET, "")?.get(name).map(String::as_str)
    }

    /// The settings whose names begin with `prefix`, each with the rest of its name.
    pub fn bucket_settings<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        let all = self.settings(resource_type::BUCKET, "").into_iter();
        let later = all.flat_map(move |all| all.range(prefix.to_owned()..));
        later.map_while(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }

    /// See [`BUCKET_SOURCE`].
    pub fn bucket_source(&self) -> Option<Uuid> {
        self.bucket_setting(BUCKET_SOURCE)?.parse().ok()
    }
}

impl MetadataRecord {
    pub fn bucket_setting(name: &str, value: String) -> Self {
        Self::setting(resource_type::BUCKET, "", name, Some(&value))
    }
}
