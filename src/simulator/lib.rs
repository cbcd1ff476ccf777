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
mod mirrors;
mod model;
mod plan;
mod report;
mod security;
mod settings;
mod shares;
mod size;
#[cfg(test)]
mod tests;
mod transactions;
mod world;

use millstream_base::{acl, io, planted, record, trace};
use millstream_broker::{balance, connection, partitions, peers, replication, request, shard};
use millstream_control::{consensus, metadata};
use millstream_settings::config;
use millstream_storage::{log, partition, store, tier, wal};
use millstream_wire::{prng, protocol, types};

pub use crate::io::simulated::{DiskCounts, DiskFaults, SimDisk};
pub use cluster::{
    CallResult, CensusRows, ClusterCounts, ClusterFault, ClusterFaultKind, CommandCall,
    CommandExit, CommandProcess, MirrorFault, MirrorFaultKind, Narrator, ProductParts,
    cluster_faults, mirror_faults, run_cluster, run_mirrored, take_census,
};
pub use faults::{Fault, Planned};
pub use mirrors::MirrorCounts;
pub use plan::{Feature, Plan, RunKind};
pub use report::{Phase, RunReport, Violation};
pub use security::SecurityCounts;
pub use shares::ShareCounts;
pub use size::RunSize;
pub use transactions::TransactionCounts;
pub use world::RunConfig;

use crate::prng::Prng;

pub fn config_of(plan: Plan, faults: u32) -> RunConfig {
    let mut prng = Prng::new(plan.seed ^ 0x5eed);
    let faults = plan.size.map_or(faults, |_| faults.min(size::FAULTS_MAX));
    let faults = faults::draw(&mut prng, faults);
    let (producers, consumers) = (1 + prng.below(4) as u32, 1 + prng.below(2) as u32);
    if plan.has(Feature::Transactions) {
        // With `ack.durability=memory`, power cuts may lose non-transactional records and fail the
        // checks. Such runs therefore get no non-transactional producers or consumers.
        let plain = u32::from(!plan.has(Feature::MemoryAcks));
        let producers = if plan.has(Feature::ProducerExpiry) { 0 } else { producers % 2 * plain };
        return RunConfig { plan, faults, producers, consumers: plain };
    }
    let producers = plan.size.map_or(producers, |_| size::PRODUCERS);
    RunConfig { plan, faults, producers, consumers }
}

/// Runs a single-node simulation to its end.
///
/// # Errors
///
/// Returns the first violated property.
pub fn run(config: RunConfig) -> Result<RunReport, Violation> {
    world::World::new(config).run()
}
