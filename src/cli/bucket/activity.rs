//! Finds out whether a cluster uses a prefix.

use std::thread;

use crate::tier::{
    BucketError, BucketOwner, ClusterKeys, Heartbeat, ObjectStore, ObjectVersion,
    silence_of_stopped,
};

/// The two objects that a running owner rewrites.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Activity {
    pub(super) owner: Option<(Vec<u8>, ObjectVersion)>,
    pub(super) heartbeat: Option<(Vec<u8>, ObjectVersion)>,
}

impl Activity {
    pub(super) fn read(store: &dyn ObjectStore, keys: ClusterKeys) -> Result<Self, BucketError> {
        Ok(Self { owner: store.get(&keys.owner())?, heartbeat: store.get(&keys.heartbeat())? })
    }

    /// Waits until a running owner would have changed one of the objects, and tells whether it has.
    pub(super) fn goes_on(
        &self,
        store: &dyn ObjectStore,
        keys: ClusterKeys,
    ) -> Result<bool, BucketError> {
        let owner = self.owner.as_ref().and_then(|(bytes, _)| BucketOwner::decode(bytes).ok());
        let beat = self.heartbeat.as_ref().and_then(|(bytes, _)| Heartbeat::decode(bytes).ok());
        // An owner without a controller renews no stamp, but may still write heartbeats.
        let period = owner.map(|owner| owner.period).max(beat.map(|beat| beat.interval));
        let wait = silence_of_stopped(period.unwrap_or_default());
        eprintln!("watching the bucket for {} s, to see that no cluster uses it", wait.as_secs());
        thread::sleep(wait);
        Ok(Self::read(store, keys)? != *self)
    }
}
