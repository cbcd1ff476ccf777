//! A simulated broker: runs its shards and turns their effects into events.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::balancing::SimLoads;
use super::disks::Disks;
use crate::balance::ThreadTimes;
use crate::check::memory::ReplayedTails;
use crate::config::{BrokerSettings, Compression, Endpoint};
use crate::connection::{Outbox, Piece};
use crate::io::simulated::SimDisk;
use crate::io::{DiskRequest, FileName};
use crate::partitions::Job;
use crate::prng::Prng;
use crate::request::Identity;
use crate::shard::{
    Effect, Exit, Input, LimitUse, LoginCheck, Message, PoolLedger, Shard, ShardConfig,
    TransferredConnection,
};
use crate::store::{CompactionLimits, DiskPace, DiskRates, DiskShortage, Owner, StoreConfig};
use crate::types::{ConnectionId, NodeId, Now, ShardId};
use crate::wal::WalLimits;

/// The listener that all clients use.
pub(super) const LISTENER: &str = "PLAINTEXT";

/// An effect of a shard that the simulator carries out after a simulated delay.
#[derive(Debug)]
pub(super) enum Wish {
    /// A disk request in flight, identified by `number`.
    Disk {
        shard: u16,
        owner: u32,
        token: u32,
        number: u64,
        nanos: u64,
        commit: bool,
    },
    Message {
        from: u16,
        to: u16,
        message: Message,
    },
    /// A job for a worker thread.
    Job {
        shard: u16,
        job: Box<Job>,
    },
    /// A SASL token to check.
    Login {
        shard: u16,
        check: Box<LoginCheck>,
    },
    /// Bytes for a client.
    Bytes {
        connection: u64,
        bytes: Vec<u8>,
    },
    Close {
        connection: u64,
    },
    /// Reading from a connection resumes.
    Resume {
        connection: u64,
    },
    /// A connection moves to the shard `to`.
    HandOver {
        connection: u64,
        to: u16,
        state: Box<TransferredConnection>,
    },
    /// The CPU times that a shard has requested.
    CpuTime {
        shard: u16,
        times: ThreadTimes,
    },
    /// The shard starts accepting connections.
    Listen {
        shard: u16,
    },
    /// The shard has stopped.
    Exit {
        shard: u16,
        exit: Exit,
    },
    /// Any other effect. Only the cluster simulation handles these.
    Other(Effect),
}

/// On average, one in `LATE_TURN_EVERY` event loop turns is treated as having exceeded its time
/// budget.
const LATE_TURN_EVERY: u64 = 7;
/// A shard's memory for requests.
const REQUEST_MEMORY_BYTES: usize = 128 << 10;
/// Request memory in runs that recompress batches: enough for several batches at a time.
const RECOMPRESSION_MEMORY_BYTES: usize = 256 << 20;

/// The limits of a write-ahead log, and the memory for tails.
fn log_limits(prng: &mut Prng) -> (WalLimits, usize) {
    let mut wal = WalLimits {
        bytes_max: 256 << 10 << prng.below(3),
        first_file_bytes: 64 << 10,
        file_bytes_max: 128 << 10,
        commit_bytes_max: 8 << 10 << prng.below(3),
    };
    let tail_bytes_max: usize = 128 << 10 << prng.below(4);
    // As in a real broker, the write-ahead log must be small enough to be replayed into memory.
    wal.bytes_max = wal.bytes_max.min((tail_bytes_max as u64 / 2).max(4 * wal.first_file_bytes));
    (wal, tail_bytes_max)
}

/// Shard configurations with limits so small that runs reach them often.
pub(super) fn shard_configs(
    shards: u16,
    prng: &mut Prng,
    settings: &Arc<BrokerSettings>,
) -> Vec<ShardConfig> {
    let mut log_directories = settings.log_directories.iter().map(|path| FileName::new(path));
    let root = log_directories.next().expect("the first");
    let log_directories: Vec<FileName> = log_directories.collect();
    let (wal, tail_bytes_max) = log_limits(prng);
    let map_bytes_max = tail_bytes_max / 64;
    let checkpoint_bytes = 16 << 10 << prng.below(4);
    // Appends of this size or more wait for a round: all in some runs, none in others.
    let sync_bytes = 256 << (2 * prng.below(6));
    // Some starts have no lanes, and recover those of the start before.
    let has_lanes = log_directories.is_empty() || prng.percent(85);
    let recompresses = settings.topic_defaults.compression != Compression::Producer;
    let request_memory_bytes =
        if recompresses { RECOMPRESSION_MEMORY_BYTES } else { REQUEST_MEMORY_BYTES };
    (0..shards)
        .map(|shard| ShardConfig {
            shard: ShardId::new(shard),
            shards,
            settings: Arc::clone(settings),
            identity: Identity {
                node: NodeId::new(1),
                endpoints: vec![Endpoint {
                    name: LISTENER.to_owned(),
                    host: "sim".to_owned(),
                    port: 9092,
                }],
                rack: None,
                ..Default::default()
            },
            root: root.clone(),
            log_directories: log_directories.clone(),
            last_run: None,
            is_short_of_space: false,
            seed: prng.next_u64(),
            secrets: Default::default(),
            request_memory_bytes,
            balance: None,
            // A third shard is on a NUMA node of its own.
            numa_nodes: (0..shards).map(|shard| shard / 2).collect(),
            store: StoreConfig {
                wal_parent: root.join("wal"),
                wal_id: 0,
                shard: ShardId::new(shard),
                wal,
                shards,
                batch_bytes_max: 1 << 20,
                lane_spare_bytes: has_lanes.then_some(512 << 10),
                sync_bytes,
                background_piece_bytes: wal.commit_bytes_max / 2,
                tail_bytes_max,
                checkpoint_bytes,
                first_checkpoint_bytes: checkpoint_bytes.min(wal.first_file_bytes),
                checkpoint_interval: core::time::Duration::from_millis(20),
                reserve_bytes: 256 << 10,
                producer_expiry: settings.storage.producer_id_expiry,
                retention_interval: core::time::Duration::from_millis(25),
                compaction: CompactionLimits {
                    enabled: true,
                    map_bytes_max,
                    bytes_per_second: u64::MAX,
                    backoff: core::time::Duration::from_millis(10),
                },
            },
        })
        .collect()
}

/// Stands in for the disk's budget, whose rates suit no simulated disk. Any pace must be safe, and so
/// must any change of it. Half of the runs of a shard have no shortage.
fn drawn_pace(run: u64, now: Now) -> DiskPace {
    use core::num::NonZeroU64;

    use DiskShortage::{Bytes, Nothing, Operations};
    if run.is_multiple_of(2) {
        return DiskPace::default();
    }
    let mut prng = Prng::new(run ^ (now.instant.get() >> 25));
    let shortage = [Nothing, Bytes, Bytes, Operations][prng.below(4) as usize];
    let gap = core::time::Duration::from_micros(30 << prng.below(7));
    let maintenance_bytes_per_second = NonZeroU64::new(prng.below(2) << 20);
    let wants_few_logs = shortage != Nothing;
    // The simulated disk still syncs each file, but rounds are planned as on XFS.
    let shares_syncs = shortage != Nothing && prng.below(2) == 0;
    let rates = DiskRates {
        bytes_per_second: 1 << (20 + prng.below(10)),
        operations_per_second: 2000 << prng.below(6),
    };
    let assumed = (prng.below(2) == 0).then_some(rates);
    DiskPace {
        shortage,
        assumed,
        used: DiskRates::default(),
        load: rates.bytes_per_second,
        gap,
        wants_few_logs,
        shares_syncs,
        operations_per_second: assumed.and_then(|it| NonZeroU64::new(it.operations_per_second)),
        background_bytes_per_second: assumed.and_then(|it| NonZeroU64::new(it.bytes_per_second)),
        maintenance_bytes_per_second,
    }
}

/// A running broker.
#[derive(Debug)]
pub(super) struct SimBroker {
    pub(super) shards: Vec<Option<Shard>>,
    /// The shard that serves each connection.
    pub(super) homes: BTreeMap<u64, u16>,
    /// The connections whose clients take their responses themselves, each with the rest of its
    /// response as that was built.
    pub(super) unread: BTreeMap<u64, Vec<u8>>,
    /// `None` keeps each shard at its shares.
    pools: Option<PoolLedger>,
    pub(super) loads: SimLoads,
    pub(super) replayed: Vec<ReplayedTails>,
    effects: Vec<Effect>,
    flushes: Vec<ConnectionId>,
}

impl SimBroker {
    pub(super) fn new(configs: Vec<ShardConfig>) -> Self {
        Self {
            pools: None,
            loads: SimLoads::new(configs[0].seed, configs.len()),
            replayed: vec![ReplayedTails::default(); configs.len()],
            shards: configs.into_iter().map(|config| Some(Shard::new(config))).collect(),
            homes: BTreeMap::new(),
            unread: BTreeMap::new(),
            effects: Vec::new(),
            flushes: Vec::new(),
        }
    }

    /// With an `interval`, the shards review their limits that often.
    pub(super) fn borrowing(self, interval: Option<core::time::Duration>) -> Self {
        Self { pools: interval.map(PoolLedger::new), ..self }
    }

    pub(super) fn shard(&mut self, shard: u16) -> Option<&mut Shard> {
        self.shards.get_mut(usize::from(shard))?.as_mut()
    }

    /// Number of partition transfers between shards.
    pub(super) fn partition_transfers(&self) -> u64 {
        self.shards.iter().flatten().map(|shard| shard.metrics().partition_transfers).sum()
    }

    /// Passes an input to a shard, and then collects the bytes that the shard has for clients.
    pub(super) fn handle(
        &mut self,
        now: Now,
        shard: u16,
        input: Input,
        disks: &Disks,
        wishes: &mut Vec<Wish>,
    ) {
        let Some(running) = self.shard(shard) else { return };
        running.handle(now, input);
        self.flush(now, shard, disks, wishes);
    }

    /// Ends a shard's event loop turn and collects all its effects.
    pub(super) fn end_turn(
        &mut self,
        now: Now,
        shard: u16,
        disks: &mut Disks,
        wishes: &mut Vec<Wish>,
    ) {
        if let Some(running) = self.shard(shard) {
            let run = running.store().wal().id();
            running
                .store_mut()
                .pace_disks(now.instant, &mut |device, _| drawn_pace(run ^ device, now));
        }
        if let (Some(Some(running)), Some(pools)) =
            (self.shards.get_mut(usize::from(shard)), &mut self.pools)
            && running.is_pool_review_due(now.instant)
        {
            running.review_pools(now, pools);
        }
        self.handle(now, shard, Input::TurnEnded, disks, wishes);
        let mut effects = std::mem::take(&mut self.effects);
        let others = self.shards.iter().flatten().filter(|it| it.id().get() != shard);
        let others = others.map(Shard::limit_use).fold(LimitUse::default(), LimitUse::plus);
        if let Some(running) = self.shard(shard) {
            running.share_limits(now, others);
            running.take_effects(&mut effects);
            // Simulate heavy load: tell the shard that this event loop turn ran out of time, so
            // that it defers requests to its backlog.
            if now.instant.get() % LATE_TURN_EVERY == 1 {
                running.turn_is_late();
            }
        }
        for effect in effects.drain(..) {
            self.effect(now, shard, effect, disks, wishes);
        }
        self.effects = effects;
    }

    fn effect(
        &mut self,
        now: Now,
        shard: u16,
        effect: Effect,
        disks: &mut Disks,
        wishes: &mut Vec<Wish>,
    ) {
        match effect {
            Effect::Close(connection) => {
                self.homes.remove(&connection.get());
                wishes.push(Wish::Close { connection: connection.get() });
            }
            Effect::HandOver { connection, to, state } => {
                self.homes.remove(&connection.get());
                wishes.push(Wish::HandOver { connection: connection.get(), to: to.get(), state });
            }
            Effect::MeasureCpu => {
                let running = self.shards[usize::from(shard)].as_mut().expect("it asks");
                wishes
                    .push(Wish::CpuTime { shard, times: self.loads.measure(now.instant, running) });
            }
            Effect::Resume(connection) => {
                wishes.push(Wish::Resume { connection: connection.get() });
            }
            Effect::Disk(DiskRequest { owner, token, op }) => {
                let is_wal = matches!(Owner::decode(owner), Owner::Wal | Owner::Lane(_));
                let commit = is_wal && SimDisk::is_commit(&op);
                let (number, nanos) = disks.submit(op);
                wishes.push(Wish::Disk { shard, owner, token, number, nanos, commit });
            }
            Effect::Send { to, message } => {
                wishes.push(Wish::Message { from: shard, to: to.get(), message });
            }
            Effect::Compute(job) => wishes.push(Wish::Job { shard, job }),
            Effect::CheckLogin(check) => wishes.push(Wish::Login { shard, check }),
            Effect::Listen => wishes.push(Wish::Listen { shard }),
            Effect::Exit(exit) => wishes.push(Wish::Exit { shard, exit }),
            other => wishes.push(Wish::Other(other)),
        }
    }

    fn flush(&mut self, now: Now, shard: u16, disks: &Disks, wishes: &mut Vec<Wish>) {
        let mut flushes = std::mem::take(&mut self.flushes);
        while let Some(Some(running)) = self.shards.get_mut(usize::from(shard)) {
            running.take_flushes(&mut flushes);
            if flushes.is_empty() {
                break;
            }
            for connection in flushes.drain(..) {
                let outbox = running.outbox(connection);
                let Some(bytes) = outbox.map(|outbox| content(outbox, disks)) else { continue };
                if let Some(rest) = self.unread.get_mut(&connection.get()) {
                    if rest.is_empty() {
                        *rest = bytes;
                    }
                    continue;
                }
                let sent = Input::Sent { connection, bytes: bytes.len() as u64 };
                running.handle(now, sent);
                wishes.push(Wish::Bytes { connection: connection.get(), bytes });
            }
        }
        self.flushes = flushes;
    }
}

/// The bytes in the outbox, including those of file ranges.
pub(super) fn content(outbox: &Outbox, disks: &Disks) -> Vec<u8> {
    let mut bytes = Vec::new();
    for piece in outbox.pieces() {
        match piece {
            Piece::Bytes(piece) => bytes.extend_from_slice(piece),
            Piece::File { file, position, len } => {
                bytes.extend_from_slice(&disks.peek(file, position, len));
            }
        }
    }
    bytes
}
