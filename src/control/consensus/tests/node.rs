//! A simulated node: its disk, its settings, and a checksum of the committed records that stands in
//! for the metadata.

use core::time::Duration;

use super::old_voters::PeerRelease;
use crate::config::ClusterSettings;
use crate::consensus::layout::COMMITTED_FILE;
use crate::consensus::log::LogPoint;
use crate::consensus::voters::{ReplicaKey, VoterSet};
use crate::consensus::{InheritedImage, METADATA_DIRECTORY, Quorum, QuorumPhase};
use crate::io::simulated::SimDisk;
use crate::io::{DiskDone, DiskOp, DiskResult, FileName};
use crate::prng::Prng;
use crate::types::{Address, ClusterId, Instant, Uuid};

pub(super) const ROOT: &str = "/data";
pub(super) const DISK_BYTES: u64 = 1 << 30;

pub(super) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(super) fn address_of(index: usize) -> Address {
    Address { host: format!("host{index}"), port: 9093 }
}

pub(super) fn path_of(name: &str) -> FileName {
    let root = FileName::new(ROOT);
    if name == COMMITTED_FILE { root.join(name) } else { root.join(METADATA_DIRECTORY).join(name) }
}

/// Test settings: Kafka's default timeouts, and size limits small enough for frequent snapshots.
pub(super) fn settings() -> ClusterSettings {
    ClusterSettings {
        is_broker: true,
        is_controller: true,
        controller_listeners: Vec::new(),
        controller_listener_names: vec!["CONTROLLER".to_owned()],
        inter_broker_listener: "PLAINTEXT".to_owned(),
        knows_inter_broker_listener: true,
        voters: Vec::new(),
        bootstrap_servers: Vec::new(),
        metadata_log_home: None,
        cluster_id: None,
        auto_join: true,
        election_timeout: ms(1000),
        election_backoff_max: ms(1000),
        fetch_timeout: ms(2000),
        request_timeout: ms(2000),
        retry_backoff: ms(20),
        idle_interval: ms(500),
        snapshot_interval: ms(3_600_000),
        snapshot_bytes: 8000,
        fetch_bytes_max: 1 << 20,
        snapshot_fetch_bytes_max: 300,
        heartbeat_interval: ms(2000),
        session_timeout: ms(9000),
        controlled_shutdown: true,
        farewell: Duration::ZERO,
        founding_wait: Duration::ZERO,
        leader_rebalance: None,
    }
}

/// Test state for one process run of a node; reset when the process ends.
#[derive(Debug, Default)]
pub(super) struct NodeRun {
    pub(super) applied: LogPoint,
    /// Checksum of all records up to `applied`.
    pub(super) checksum: u32,
    pub(super) is_elected: bool,
    pub(super) has_started: bool,
    pub(super) high_watermark: i64,
    pub(super) voters: VoterSet,
    pub(super) snapshot: LogPoint,
    /// The last time that the node received a fetch or was not the leader.
    pub(super) needed_at: Instant,
    pub(super) paused_until: Instant,
    /// The number of events left until the test crashes the node, if a crash is scheduled.
    pub(super) fuse: Option<u64>,
}

/// Test state about one node's disk. Unlike `NodeRun`, it survives restarts.
#[derive(Debug, Default)]
pub(super) struct DiskPromises {
    pub(super) epoch: i32,
    pub(super) acknowledged: LogPoint,
    /// The first offset that was written since the last sync.
    pub(super) unsynced: Option<i64>,
    pub(super) was_voter: bool,
    pub(super) has_rotted: bool,
    /// Set from a data loss until the node has caught up.
    pub(super) is_incomplete: bool,
}

#[derive(Debug)]
pub(super) struct QuorumNode {
    pub(super) key: ReplicaKey,
    pub(super) address: Address,
    /// A second address that leads to the node.
    pub(super) alias: Option<Address>,
    pub(super) advertised: Option<Address>,
    pub(super) settings: ClusterSettings,
    pub(super) release: PeerRelease,
    pub(super) cluster_id: Option<ClusterId>,
    pub(super) inherited: Option<InheritedImage>,
    pub(super) disk: SimDisk,
    pub(super) promises: DiskPromises,
    pub(super) quorum: Option<Quorum>,
    pub(super) run: NodeRun,
    /// Number of the process run. Increases at each start and exit, so that events meant for an
    /// earlier run can be dropped.
    pub(super) life: u64,
    /// The machine has no power, so connections to it time out instead of being refused.
    pub(super) is_off: bool,
    pub(super) syncs: u64,
    pub(super) messages: Vec<String>,
    pub(super) failure: Option<String>,
}

impl QuorumNode {
    pub(super) fn new(index: usize, settings: ClusterSettings, prng: &mut Prng) -> Self {
        Self {
            key: ReplicaKey::new(index as i32, Uuid::from_random(|| prng.next_u64())),
            address: address_of(index),
            alias: None,
            advertised: None,
            settings,
            release: PeerRelease::Current,
            cluster_id: None,
            inherited: None,
            disk: SimDisk::new(index, ROOT, DISK_BYTES, prng.fork()),
            promises: DiskPromises::default(),
            quorum: None,
            run: NodeRun::default(),
            life: 0,
            is_off: false,
            syncs: 0,
            messages: Vec::new(),
            failure: None,
        }
    }

    pub(super) fn running(&self) -> Option<&Quorum> {
        self.quorum.as_ref().filter(|quorum| matches!(quorum.phase, QuorumPhase::Running))
    }

    pub(super) fn has_said(&self, text: &str) -> bool {
        self.messages.iter().any(|message| message.contains(text))
    }

    pub(super) fn perform(&mut self, op: DiskOp) -> DiskResult {
        let (number, _) = self.disk.submit(op);
        self.disk.complete(number)
    }

    pub(super) fn files(&mut self, suffix: &str) -> Vec<String> {
        let Ok(DiskDone::Listed(entries)) = self.perform(DiskOp::List { path: path_of("") }) else {
            return Vec::new();
        };
        entries.into_iter().map(|entry| entry.name).filter(|name| name.ends_with(suffix)).collect()
    }

    pub(super) fn read(&mut self, name: &str) -> Vec<u8> {
        match self.perform(DiskOp::ReadFile { path: path_of(name), bytes_max: DISK_BYTES }) {
            Ok(DiskDone::Bytes(bytes)) => bytes,
            _ => Vec::new(),
        }
    }

    pub(super) fn write(&mut self, name: &str, bytes: Vec<u8>) {
        self.perform(DiskOp::CreateDirectory { path: path_of("") }).unwrap();
        self.perform(DiskOp::WriteFile { path: path_of(name), bytes }).unwrap();
        self.perform(DiskOp::SyncDirectory { path: path_of("") }).unwrap();
        self.perform(DiskOp::SyncDirectory { path: FileName::new(ROOT) }).unwrap();
    }

    /// Simulates bit rot by flipping a bit in a file. Also syncs the committed-offset file, because
    /// the kernel would have written it back long before real bit rot occurs.
    pub(super) fn flip(&mut self, name: &str, position: usize) {
        let mut bytes = self.read(name);
        bytes[position] ^= 1 << (position % 8);
        self.write(name, bytes);
        let marked = self.read(COMMITTED_FILE);
        self.write(COMMITTED_FILE, marked);
        (self.promises.has_rotted, self.promises.is_incomplete) = (true, true);
        self.promises.acknowledged = LogPoint::default();
    }
}
