//! The memory that a broker needs in all, so that a start can tell whether its machine has it.

use super::BrokerSettings;

/// Code, threads, the admin port and a small image. An idle broker has 9 MiB of anonymous memory.
const PROCESS_BYTES: u64 = 16 << 20;
/// A core's own state and caches, and its smallest write-ahead log during a replay.
const CORE_BYTES: u64 = 10 << 20;
/// The buffers of a busy write-ahead log. Each core has one log on each disk.
const LOG_BYTES: u64 = 6 << 20;

/// The memory of a broker under load, as a function of its cores.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryNeed {
    shared_bytes: u64,
    core_bytes: u64,
}

impl MemoryNeed {
    /// Transactional ids, share groups, compaction and followers have limits that grow with
    /// `memory.bytes`. The default leaves half as much again for them. An operator who sets the
    /// value knows which of them are in use.
    pub fn of(settings: &BrokerSettings) -> Self {
        let bytes = settings.storage.memory_bytes as u64;
        let beside = if settings.is_set("memory.bytes") { 0 } else { bytes / 2 };
        Self {
            shared_bytes: PROCESS_BYTES + bytes + beside,
            core_bytes: CORE_BYTES + LOG_BYTES * settings.log_directories.len() as u64,
        }
    }

    pub fn bytes(self, cores: u16) -> u64 {
        self.shared_bytes + self.core_bytes * u64::from(cores)
    }

    /// The most cores for which `bytes` are enough. With 0 the broker cannot run.
    pub fn cores_within(self, bytes: u64) -> u16 {
        let cores = bytes.saturating_sub(self.shared_bytes) / self.core_bytes;
        cores.try_into().unwrap_or(u16::MAX)
    }
}
