//! Reads the bucket of a lost cluster.

use std::collections::BTreeSet;

use super::RestoredPartition;
use crate::tier::{
    BackupName, ClusterKeys, FolderSurvey, Manifest, ObjectStore, PartitionKeys, SegmentName,
};
use crate::types::{ClusterId, Timestamp};

/// A store whose errors are sentences for the operator.
#[derive(Clone, Copy)]
pub(super) struct Objects<'a>(pub(super) &'a dyn ObjectStore);

impl Objects<'_> {
    pub(super) fn list(self, folder: &str) -> Result<Vec<String>, String> {
        self.0.list(folder).map_err(|error| format!("cannot list the bucket: {error}"))
    }

    /// `remedy` says what the operator can do if the object is damaged.
    pub(super) fn read<T>(
        self,
        key: &str,
        remedy: &str,
        decode: impl FnOnce(&[u8]) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let object = self.0.get(key).map_err(|error| format!("cannot read {key}: {error}"))?;
        let decoded = object.map(|(bytes, _)| decode(&bytes));
        decoded.transpose().map_err(|what| format!("the object {key} {what}: {remedy}"))
    }

    /// Reads a partition's manifest, checks it against the folder, and if it `adopts`, adds the
    /// segments that continue it.
    pub(super) fn partition(
        self,
        keys: &PartitionKeys,
        adopts: bool,
        now: Timestamp,
    ) -> Result<RestoredPartition, String> {
        const REMEDY: &str = "put it back, or move its folder away to give up the records";
        let (key, folder) = (keys.manifest(), keys.folder());
        let manifest = self.read(&key, REMEDY, Manifest::decode)?;
        let manifest = manifest.map(|root| root.whole(self.0, keys)).transpose();
        let manifest = manifest.map_err(|error| format!("cannot read {folder}: {error}"))?;
        let names = self.list(&folder)?;
        if manifest.is_none() && names.iter().any(|name| SegmentName::of_object(name).is_some()) {
            return Err(format!("the object {key} is missing: {REMEDY}"));
        }
        let found: BTreeSet<_> = names.iter().map(|name| format!("{folder}{name}")).collect();
        let stored = manifest.as_ref().map(Manifest::names).unwrap_or_default();
        let (mut manifest, mut adopted_segments) = (manifest.filter(|it| !it.is_closed), 0);
        if let Some(manifest) = manifest.as_mut().filter(|_| adopts) {
            let survey = FolderSurvey::run(self.0, keys, &names, manifest, now);
            let survey = survey.map_err(|error| format!("cannot read {folder}: {error}"))?;
            adopted_segments = manifest.adopt(&survey);
            let epochs = manifest.segments.last().map(|it| it.name.leader_epoch);
            manifest.leader_epoch = manifest.leader_epoch.max(epochs.unwrap_or_default());
        }
        let segments = manifest.iter().flat_map(|it| &it.segments).map(|it| it.name);
        let missing: Vec<_> = segments
            .filter(|it| !keys.segment(*it).iter().all(|key| found.contains(key)))
            .collect();
        let (missing_segments, first_missing) =
            (missing.len(), missing.first().map(|it| it.base_offset));
        let end = manifest.as_ref().map(|it| it.end).unwrap_or_default();
        let is_later = |it: &SegmentName| {
            it.base_offset >= end
                && !stored.contains(it)
                && keys.segment(*it).iter().all(|key| found.contains(key))
        };
        let later: BTreeSet<_> =
            names.iter().filter_map(|it| SegmentName::of_object(it)).filter(is_later).collect();
        Ok(RestoredPartition {
            manifest,
            missing_segments,
            first_missing,
            adopted_segments,
            later_segments: later.len(),
        })
    }

    /// Writes a manifest with its adopted segments, unless a broker has changed it since the plan.
    pub(super) fn extend(self, keys: &PartitionKeys, manifest: &Manifest) -> Result<(), String> {
        let key = keys.manifest();
        let object = self.0.get(&key).map_err(|error| format!("cannot read {key}: {error}"))?;
        let is_planned =
            |bytes: &[u8]| Manifest::decode(bytes).is_ok_and(|it| it.number == manifest.number);
        let version = object.filter(|(bytes, _)| is_planned(bytes)).map(|(_, version)| version);
        manifest.replace(self.0, keys, version)
    }

    /// Finds the cluster with this id, or the only one.
    pub(super) fn cluster(
        self,
        id: Option<ClusterId>,
    ) -> Result<(ClusterKeys, Vec<BackupName>), String> {
        let folders = self.list("")?;
        let ids = folders.iter().filter_map(|name| name.strip_suffix('/')?.parse().ok());
        let mut found = Vec::new();
        for keys in ids.filter(|it| id.is_none_or(|id| id.digest() == *it)).map(ClusterKeys) {
            let backups = BackupName::all_of(&self.list(&keys.backups())?);
            found.extend((!backups.is_empty()).then_some((keys, backups)));
        }
        if found.len() > 1 {
            let ids: Vec<_> = found.iter().map(|(keys, _)| keys.0.to_string()).collect();
            return Err(format!("choose a cluster with --cluster-id: {}", ids.join(", ")));
        }
        let what = id.map_or("any cluster".to_owned(), |id| format!("cluster {id}"));
        found
            .pop()
            .ok_or(format!("the bucket has no backup of {what}: check remote.log.storage.url"))
    }
}
