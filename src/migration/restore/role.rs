//! The relation of a restored cluster to the prefix: its new owner, or a copy that only reads it.

use super::RestorePlan;
use super::objects::Objects;
use crate::metadata::{BUCKET_OWNER, BUCKET_SOURCE, MetadataRecord};
use crate::prng::Prng;
use crate::tier::{
    BucketOwner, ClusterKeys, ObjectStore, ObjectVersion, OwnerStamps, Precondition,
};
use crate::types::{ClusterId, Uuid};

#[derive(Clone, Copy, Debug)]
pub enum RestoredRole {
    Owner(OwnerStamps),
    /// With a cluster id of its own, its nodes cannot join the source by mistake.
    ReadOnlyCopy(ClusterId),
}

impl RestoredRole {
    pub fn new(is_read_only: bool, seed: u64) -> Self {
        let mut prng = Prng::new(seed);
        match is_read_only {
            true => Self::ReadOnlyCopy(Uuid::from_random(|| prng.next_u64()).into()),
            false => Self::Owner(OwnerStamps::first(&mut prng).renewed(&mut prng)),
        }
    }

    pub(super) fn cluster_id(self, source: ClusterId) -> ClusterId {
        match self {
            Self::Owner(_) => source,
            Self::ReadOnlyCopy(own) => own,
        }
    }

    pub(super) fn record(self, source: ClusterId) -> MetadataRecord {
        match self {
            Self::Owner(stamps) => MetadataRecord::bucket_setting(BUCKET_OWNER, stamps.to_string()),
            Self::ReadOnlyCopy(_) => {
                MetadataRecord::bucket_setting(BUCKET_SOURCE, source.digest().to_string())
            }
        }
    }
}

impl Objects<'_> {
    pub(super) fn owner(
        self,
        keys: ClusterKeys,
    ) -> Result<Option<(BucketOwner, ObjectVersion)>, String> {
        let key = keys.owner();
        let object = self.0.get(&key).map_err(|error| format!("cannot read {key}: {error}"))?;
        let decoded = object.map(|(bytes, version)| Ok((BucketOwner::decode(&bytes)?, version)));
        decoded.transpose().map_err(|what: String| format!("the object {key} {what}: delete it"))
    }

    fn replace_owner(
        self,
        keys: ClusterKeys,
        owner: BucketOwner,
        version: Option<ObjectVersion>,
    ) -> Result<(), String> {
        let (key, unchanged) =
            (keys.owner(), version.map_or(Precondition::Absent, Precondition::Unchanged));
        let written = self.0.put(&key, owner.encode(), unchanged);
        written.map(drop).map_err(|error| format!("cannot write {key}: {error}"))
    }
}

impl RestorePlan {
    /// Makes the restored cluster the owner. This is a restore's first change of the bucket.
    ///
    /// # Errors
    ///
    /// The store fails, or the lost cluster or another restore has written since the plan was read.
    pub fn take_prefix(&self, store: &dyn ObjectStore, stamps: OwnerStamps) -> Result<(), String> {
        let (keys, version) =
            (ClusterKeys(self.cluster_id.digest()), self.owner.clone().map(|it| it.1));
        Objects(store).replace_owner(keys, BucketOwner::released(stamps.current), version)
    }

    /// Notes that the restored broker has stopped, so that its next start does not wait.
    ///
    /// # Errors
    ///
    /// The store fails, or another cluster has taken the prefix.
    pub fn release_prefix(
        &self,
        store: &dyn ObjectStore,
        stamps: OwnerStamps,
    ) -> Result<(), String> {
        let (objects, keys) = (Objects(store), ClusterKeys(self.cluster_id.digest()));
        let own =
            objects.owner(keys)?.filter(|(it, _)| it.stamp.has_incarnation_of(stamps.current));
        let (owner, version) = own.ok_or("another cluster has claimed the bucket meanwhile")?;
        // A failure only costs that wait, and the broker's last renewal may still be arriving.
        _ = objects.replace_owner(keys, BucketOwner::released(owner.stamp), Some(version));
        Ok(())
    }
}
