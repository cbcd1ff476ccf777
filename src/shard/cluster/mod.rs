//! A shard's part in a cluster.

mod calls;

use super::Shard;
use crate::types::{Instant, Now};

impl Shard {
    pub(super) fn tick_cluster(&mut self, now: Now) {
        self.peers.tick(now.instant);
        self.complete_calls(now);
        self.tick_replication(now);
    }

    pub(super) fn cluster_deadline(&self) -> Option<Instant> {
        self.peers.deadline().into_iter().chain(self.replication_deadline()).min()
    }
}
