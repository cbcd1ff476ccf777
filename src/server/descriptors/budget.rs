//! Divides `ulimit -n` into shares whose sum is at most the limit.

use rustix::process::{Resource, getrlimit};

use crate::shard::ShardConfig;
use crate::slots::Slots;

/// Standard streams, the lock, signals and the ports' event loops.
const PROCESS_DESCRIPTORS: usize = 16;
/// For files and sockets that are open only briefly: key stores, the audit log, name lookups.
const SPARE_DESCRIPTORS: usize = 16;
/// A core's driver, its waker and its scheduling statistics.
const CORE_DESCRIPTORS: usize = 4;
/// A disk's threads open up to two files each for a request by path, and two for freeing.
const DEVICE_DESCRIPTORS: usize = 10;
/// The registry's connections to brokers, and the pipes to its workers.
const REGISTRY_DESCRIPTORS: usize = 16;
/// One connection for each thread that calls the bucket.
const BUCKET_CONNECTIONS_MAX: usize = 88;
const CACHE_FILES_MAX: usize = 8192;
/// With many cores, files get more than their quarter: this many for each write-ahead log, whose
/// newest file must stay open.
const FILES_PER_LOG_WANTED: usize = 4;
const FILES_PER_LOG_MIN: usize = 2;
const DEVICE_FILES_MIN: usize = 4;
/// Under a low limit, files get less than their quarter so that this many clients can connect. Too
/// few files only slow the broker down, but too few connections lock clients out.
const CLIENTS_WANTED: usize = 512;
const CLIENTS_MIN: usize = 8;

/// The soft limit of this process.
pub(crate) fn descriptor_limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    // A descriptor is a signed 32-bit number.
    limit.min(i32::MAX as u64) as usize
}

pub(crate) fn admin_connections(limit: usize) -> usize {
    (limit / 16).clamp(4, 64)
}

pub(crate) fn registry_connections(limit: usize) -> usize {
    (limit / 8).clamp(8, 4096)
}

/// The deleted files of one disk that may wait to be freed gradually.
pub(crate) fn freeing_files(limit: usize) -> usize {
    (limit / 128).clamp(1, 64)
}

/// The parts of a node that need descriptors.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DescriptorUsers {
    /// The listening sockets and the process's own descriptors, including inherited ones.
    pub(super) permanent: usize,
    pub(super) cores: usize,
    pub(super) devices: usize,
    pub(super) has_registry: bool,
    pub(super) has_bucket: bool,
}

impl DescriptorUsers {
    pub(crate) fn of(config: &ShardConfig, listening_sockets: usize, devices: usize) -> Self {
        let open = std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
        Self {
            permanent: open.max(listening_sockets + PROCESS_DESCRIPTORS),
            cores: config.shards.into(),
            devices,
            has_registry: config.settings.operation.registry_address.is_some(),
            has_bucket: config.settings.tiering.is_some(),
        }
    }

    /// The descriptors that neither connections to Kafka's listeners nor files of shards may take.
    fn set_aside(self, limit: usize) -> usize {
        // Each port accepts one more connection before it closes another.
        let admin = admin_connections(limit) + 1;
        let registry = registry_connections(limit) + 1 + REGISTRY_DESCRIPTORS;
        let bucket = BUCKET_CONNECTIONS_MAX.min(limit / 8) + cache_files(limit);
        self.permanent
            + SPARE_DESCRIPTORS
            + self.cores * CORE_DESCRIPTORS
            + self.devices * (DEVICE_DESCRIPTORS + freeing_files(limit))
            + admin
            + if self.has_registry { registry } else { 0 }
            + if self.has_bucket { bucket } else { 0 }
    }
}

fn cache_files(limit: usize) -> usize {
    (limit / 16).min(CACHE_FILES_MAX)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DescriptorBudget {
    /// The connections of clients. [`Slots`] adds those that are kept for nodes.
    pub(crate) clients: usize,
    /// The files that shards have open on each disk.
    pub(crate) device_files: usize,
    /// The files in the cache of tiered storage.
    pub(crate) cache_files: usize,
}

impl DescriptorBudget {
    /// `None` if the limit is too low for the node to work.
    pub(crate) fn divide(limit: usize, users: DescriptorUsers) -> Option<Self> {
        let rest = limit.checked_sub(users.set_aside(limit))?;
        let beside_clients = rest.saturating_sub(Slots::descriptors_for(CLIENTS_WANTED));
        let for_logs = |each: usize| (each * users.cores * users.devices).min(rest / 2);
        let files_min = for_logs(FILES_PER_LOG_MIN).max(rest / 8);
        let files = beside_clients.clamp(files_min, for_logs(FILES_PER_LOG_WANTED).max(rest / 4));
        let device_files = (files / users.devices).max(DEVICE_FILES_MIN);
        let clients = Slots::clients_within(rest.checked_sub(device_files * users.devices)?);
        let budget = Self { clients, device_files, cache_files: cache_files(limit) };
        (clients >= CLIENTS_MIN).then_some(budget)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(
        cores: usize,
        devices: usize,
        has_registry: bool,
        has_bucket: bool,
    ) -> DescriptorUsers {
        let permanent = PROCESS_DESCRIPTORS + cores;
        DescriptorUsers { permanent, cores, devices, has_registry, has_bucket }
    }

    #[test]
    fn the_shares_add_up_to_at_most_the_limit() {
        let nodes =
            [users(1, 1, false, false), users(8, 3, true, false), users(64, 12, true, true)];
        for users in nodes {
            for limit in (0..3000).chain([65_536, 1 << 20, i32::MAX as usize]) {
                let Some(budget) = DescriptorBudget::divide(limit, users) else {
                    assert!(limit < 1024, "{limit} {users:?}");
                    continue;
                };
                let shared =
                    Slots::descriptors_for(budget.clients) + budget.device_files * users.devices;
                assert!(shared + users.set_aside(limit) <= limit, "{limit} {users:?}");
            }
        }
    }

    #[test]
    fn a_limit_of_1024_is_enough_for_500_clients() {
        let nodes =
            [users(32, 2, false, false), users(8, 1, true, false), users(8, 1, false, true)];
        for users in nodes {
            let budget = DescriptorBudget::divide(1024, users).unwrap();
            assert!(budget.clients >= 500 && budget.device_files >= 32, "{budget:?} {users:?}");
        }
    }
}
