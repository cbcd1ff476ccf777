//! The cluster's state about its bucket. It is stored as settings of a resource that no client can
//! name, which Kafka and earlier releases carry along unread.

use core::fmt;

use super::{Image, MetadataRecord, resource_type};
use crate::types::{LeaderEpoch, Offset, Timestamp, TopicPartition, Uuid};

/// The stamps by which the cluster proves that it owns the prefix.
pub const BUCKET_OWNER: &str = "millstream.bucket.owner";
/// Followed by a broker's id: a checksum of its prefix, and how many of its shards have matched their
/// logs with the manifests there.
pub const BUCKET_MATCHED: &str = "millstream.bucket.matched.";
/// Followed by a broker's id: whether it has a full disk, or waits for a renewal despite one.
pub const BUCKET_FULL: &str = "millstream.bucket.full.";
/// Followed by a broker's id: where it last ran as a part of the prefix's owner.
pub const BUCKET_PLACE: &str = "millstream.bucket.place.";
/// Followed by the id of a deleted topic whose folder may still exist: its [`BucketDeletion`].
pub const BUCKET_DELETED: &str = "millstream.bucket.deleted.";
/// Followed by `TOPIC_ID:PARTITION`. Set from the moment at which an existing topic becomes tiered
/// until the uploads have passed every offset at which a replica's log may begin. The value is the
/// topic's [`Image::activation`], so a late request cannot change the next mark. From the first upload
/// on, a colon and the end of the uploads follow.
///
/// No uploaded record beyond that end leaves a disk. So a log that begins later has lost its earlier
/// records to retention, and a manifest that ends earlier has lost uploads.
pub const BUCKET_NEW: &str = "millstream.bucket.new.";
/// Followed by a topic's id: see [`Image::activation`].
pub const BUCKET_ACTIVATIONS: &str = "millstream.bucket.activations.";
/// Followed by a topic's id: the [`Image::activation`] that was last turned off, a space, and the
/// value of [`BUCKET_OWNER`] at that moment.
pub const BUCKET_DEACTIVATED: &str = "millstream.bucket.deactivated.";
/// Followed by `TOPIC_ID:PARTITION`: the epoch from which a partition that has lost local records
/// continues after those in the bucket. Its leader sends a [`RefillReport`], and a
/// [`LogCut`](super::LogCut) then takes the setting's place.
pub const BUCKET_REFILL: &str = "millstream.bucket.refill.";
/// The incarnation of this cluster's stamp that a restore or another cluster's claim has replaced.
pub const BUCKET_REPLACED: &str = "millstream.bucket.replaced";
/// Set in a read-only copy, to the folder of the cluster whose records it reads.
pub const BUCKET_SOURCE: &str = "millstream.bucket.source";

/// The state of a deleted topic's objects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BucketDeletion {
    /// No broker has begun their wait yet.
    Undated,
    WaitingSince(Timestamp),
    /// They have records that the deleting cluster never had, so only an operator removes them.
    Kept,
}

impl BucketDeletion {
    fn parse(text: &str) -> Self {
        match text.parse() {
            Ok(millis) => Self::WaitingSince(Timestamp::new(millis)),
            Err(_) if text == "undated" => Self::Undated,
            Err(_) => Self::Kept,
        }
    }
}

impl fmt::Display for BucketDeletion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Undated => f.write_str("undated"),
            Self::WaitingSince(time) => write!(f, "{}", time.get()),
            Self::Kept => f.write_str("kept"),
        }
    }
}

/// See [`BUCKET_NEW`].
pub fn newly_tiered_name(id: TopicPartition) -> String {
    format!("{BUCKET_NEW}{}:{}", id.topic, id.partition)
}

/// The end of the uploads in the partition's mark [`BUCKET_NEW`].
pub fn noted_upload_end(image: &Image, id: TopicPartition) -> Option<Offset> {
    let (_, end) = image.bucket_setting(&newly_tiered_name(id))?.split_once(':')?;
    end.parse().ok().map(Offset::new)
}

/// The value of [`BUCKET_NEW`] for a partition of `topic` whose uploads have reached `end`.
pub fn upload_end_note(image: &Image, topic: Uuid, end: Offset) -> String {
    format!("{}:{}", image.activation(topic), end.get())
}

/// See [`BUCKET_REFILL`].
pub fn refill_name(id: TopicPartition) -> String {
    format!("{BUCKET_REFILL}{}:{}", id.topic, id.partition)
}

/// The offset at which a partition has continued, and its leader's time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RefillReport {
    pub offset: Offset,
    pub at: Timestamp,
}

impl RefillReport {
    pub fn parse(text: &str) -> Option<Self> {
        let (offset, millis) = text.split_once(':')?;
        let offset = Offset::new(offset.parse().ok().filter(|offset| *offset >= 0)?);
        Some(Self { offset, at: Timestamp::new(millis.parse().ok()?) })
    }
}

impl fmt::Display for RefillReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.offset.get(), self.at.get())
    }
}

impl Image {
    /// Begins at 1, and rises each time that tiering is turned on for the existing topic. A manifest
    /// with a lower number is from before tiering was turned off.
    pub fn activation(&self, topic: Uuid) -> u64 {
        let stored = self.bucket_setting(&format!("{BUCKET_ACTIVATIONS}{topic}"));
        stored.and_then(|count| count.parse().ok()).unwrap_or(1)
    }

    /// See [`BUCKET_REFILL`].
    pub fn refill_epoch(&self, id: TopicPartition) -> Option<LeaderEpoch> {
        self.bucket_setting(&refill_name(id))?.parse().ok().map(LeaderEpoch::new)
    }

    pub fn bucket_deletion(&self, topic: Uuid) -> Option<BucketDeletion> {
        self.bucket_setting(&format!("{BUCKET_DELETED}{topic}")).map(BucketDeletion::parse)
    }

    pub fn bucket_deletions(&self) -> impl Iterator<Item = (Uuid, BucketDeletion)> {
        let all = self.bucket_settings(BUCKET_DELETED);
        all.filter_map(|(topic, state)| Some((topic.parse().ok()?, BucketDeletion::parse(state))))
    }

    /// Whether the partition has the mark [`BUCKET_NEW`], and awaits its first upload.
    pub fn is_newly_tiered(&self, id: TopicPartition) -> bool {
        self.bucket_setting(&newly_tiered_name(id)).is_some_and(|mark| !mark.contains(':'))
    }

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

    pub fn bucket_setting_removal(name: &str) -> Self {
        Self::setting(resource_type::BUCKET, "", name, None)
    }
}
