//! Reads the history of the committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use super::objects::Objects;
use crate::tier::{ClusterKeys, EndMarks, HistoryListing, OffsetsVersion, VersionName};
use crate::types::{PartitionIndex, Uuid};

#[derive(Debug, Default)]
pub(super) struct StoredHistory {
    /// Unset in a bucket of format 10.
    pub(super) exists: bool,
    /// The intact versions by the partition in their names, oldest first.
    versions: BTreeMap<PartitionIndex, Vec<(VersionName, OffsetsVersion)>>,
    pub(super) marks: EndMarks,
    /// `marks` without those of releases before format 16.
    pub(super) confirmed_marks: EndMarks,
    /// A sentence about each object that was passed over.
    pub(super) damaged: BTreeSet<String>,
}

impl StoredHistory {
    /// Call this before reading the manifests. A running cluster drops versions as its marks advance,
    /// and marks as its manifests advance, so only this order finds objects that fit together.
    pub(super) fn read(
        objects: Objects<'_>,
        keys: ClusterKeys,
        offsets_topic: Option<Uuid>,
    ) -> Result<Self, String> {
        let Some(topic) = offsets_topic else { return Ok(Self::default()) };
        let folder = keys.history(topic);
        let listing = HistoryListing::of(objects.list(&folder)?);
        let exists = !listing.versions.is_empty() || !listing.marks.is_empty();
        let mut history = Self { exists, ..Self::default() };
        for name in listing.versions.into_values().flatten() {
            let found =
                history.intact(objects, &format!("{folder}{name}"), OffsetsVersion::decode)?;
            history.versions.entry(name.partition).or_default().extend(found.map(|it| (name, it)));
        }
        for name in listing.marks {
            let found = history.intact(objects, &format!("{folder}{name}"), EndMarks::decode)?;
            let found = found.unwrap_or_default();
            history.marks.merge(&found);
            if HistoryListing::has_confirmed_marks(&name) {
                history.confirmed_marks.merge(&found);
            }
        }
        Ok(history)
    }

    /// Passes over a damaged object, since its absence only makes the restore go further back.
    fn intact<T>(
        &mut self,
        objects: Objects<'_>,
        key: &str,
        decode: fn(&[u8]) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let decoded = objects.read(key, "", |bytes| Ok(decode(bytes)))?.transpose();
        Ok(decoded.unwrap_or_else(|what| {
            self.damaged.insert(format!("the object {key} {what}"));
            None
        }))
    }

    /// The newest version up to `number`, of each coordinator.
    pub(super) fn up_to(&self, number: u64) -> Vec<&(VersionName, OffsetsVersion)> {
        let all = self.versions.values();
        all.filter_map(|it| it.iter().rfind(|(name, _)| name.number <= number)).collect()
    }

    pub(super) fn newest(&self) -> Vec<&(VersionName, OffsetsVersion)> {
        self.up_to(u64::MAX)
    }
}
