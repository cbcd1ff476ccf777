//! Keeps clients out until the bucket is probed, so that no topic is tiered on an unfit store.

use super::Pump;
use crate::clock;
use crate::config::asks_for_tiering;
use crate::shard::{Exit, Stage};
use crate::tier::ClusterKeys;
use crate::trace::Event;
use crate::workers::Done;

impl Pump {
    /// Whether the core may listen for clients now. If the probe is still running,
    /// [`Done::BucketProbed`] follows. An unfit store ends the start.
    pub(super) fn passes_bucket_probe(&mut self) -> bool {
        let Some(bucket) = &self.core.bucket else { return true };
        if self.core.shard.stage() == Stage::Stopping {
            return false;
        }
        let (image, bell) = (self.core.shard.image(), self.core.door.bell());
        // Tiered topics serve their local records even if the bucket fails.
        // A read-only copy writes nothing, not even the probe.
        if image.bucket_source().is_some()
            || image.topics().any(|topic| asks_for_tiering(&topic.settings))
        {
            return true;
        }
        let folder = ClusterKeys(image.cluster_id.digest()).folder();
        match bucket.admission(folder, move || bell.ring(Done::BucketProbed)) {
            Some(Err(problem)) => {
                let problem = format!("remote.log.storage.url cannot be used: {problem}");
                self.log.write(clock::instant(), Event::BucketProblem(problem.clone()));
                self.exit = Some(Exit::Failed(problem));
                false
            }
            verdict => verdict.is_some(),
        }
    }
}
