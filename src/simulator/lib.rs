//! The deterministic simulator: runs the real shards on faulty disks and networks, driven by a
//! seed.

mod balancing;
mod broker;
mod bucket;
mod check;
mod client;
mod cluster;
mod disks;
mod faults;
mod model;
mod report;
mod security;
mod settings;
mod shares;
#[cfg(test)]
mod tests;
mod transactions;
mod world;

use millstream_base::{acl, config, io, planted, record, trace};
use millstream_broker::{balance, connection, partitions, peers, request, shard};
use millstream_control::{consensus, metadata};
use millstream_storage::{log, partition, store, tier, wal};
use millstream_wire::{prng, protocol, types};

pub use crate::io::simulated::{DiskCounts, DiskFaults, SimDisk};
pub use cluster::{
    ClusterCounts, ClusterFault, ClusterFaultKind, FIRST_CLUSTER_SEED, Narrator, balances_replicas,
    cluster_faults, is_tiered, run_cluster,
};
pub use faults::{Fault, Planned, plan};
pub use report::{Phase, RunReport, Violation};
pub use security::{SecurityCounts, is_secured};
pub use settings::{has_several_disks, has_transactions};
pub use shares::{ShareCounts, has_share_groups};
pub use transactions::TransactionCounts;
pub use world::{FIRST_REPLICATED_SEED, RunConfig};

use crate::prng::Prng;

pub fn config_of(seed: u64, faults: u32) -> RunConfig {
    let mut prng = Prng::new(seed ^ 0x5eed);
    let faults = plan(&mut prng, faults);
    let (producers, consumers) = (1 + prng.below(4) as u32, 1 + prng.below(2) as u32);
    if has_transactions(seed) {
        // With `ack.durability=memory`, power cuts may lose non-transactional records and fail the
        // checks. Such runs therefore get no non-transactional producers or consumers.
        let plain = u32::from(!settings::acknowledges_from_memory(seed));
        return RunConfig { seed, faults, producers: producers % 2 * plain, consumers: plain };
    }
    RunConfig { seed, faults, producers, consumers }
}

/// Runs a single-node simulation to its end.
///
/// # Errors
///
/// Returns the first violated property.
pub fn run(config: RunConfig) -> Result<RunReport, Violation> {
    world::World::new(config).run()
}
