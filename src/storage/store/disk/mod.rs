//! Divides a disk among the shards that write to it. Performs no I/O.

mod overhead;
mod rates;

use core::num::NonZeroU64;
use core::time::Duration;

use self::overhead::{Counts, Overhead};
use self::rates::AssumedRates;
pub use self::rates::{DiskRates, UNKNOWN_DISK};
use crate::config::DiskShortage;
use crate::types::{Instant, ShardId};

/// The time over which the work on a disk is summed.
pub const WINDOW: Duration = Duration::from_millis(200);
/// The part of a disk's rates that the shards plan with, since their work varies within a window.
const PLANNED_PERCENT: u64 = 90;
/// The load is a moving average over this time, so a burst is noticed within a few milliseconds.
const LOAD_TIME: Duration = Duration::from_millis(30);
/// A load above this part of the disk's bytes is written once. Written twice, it would not fit a
/// disk that falls to half its rate.
const HEAVY_LOAD_SHARE: u64 = 4;
/// How long the rounds of a heavy load gather batches at least.
const HEAVY_GAP: Duration = Duration::from_millis(12);
/// Background work always gets this part of the disk's bytes.
const BACKGROUND_SHARE_MIN: u64 = 16;
/// The bytes a second of a shard's maintenance while it yields. It also takes the shard's processor.
const YIELDING_BYTES_MAX: u64 = 4 << 20;
/// Maintenance has no limit once no batch has come for this long.
const IDLE: Duration = Duration::from_secs(2);
/// How long a load stays packed after operations were short. It may be calm only for that reason.
const PACKED_TIME: Duration = Duration::from_secs(80);

/// The work of one shard on one disk since its last report.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskWork {
    /// The writes and flushes that the shard has begun.
    pub(super) operations: u64,
    /// The bytes that the disk has taken for logs and segments.
    pub(super) written_bytes: u64,
    /// The part of them that fills new log files.
    pub(super) zero_bytes: u64,
    pub(super) appended_bytes: u64,
    /// The cost of the requests of compaction, scrubbing and moves.
    pub(super) maintenance_bytes: u64,
    /// Set if such a request waits for credit.
    pub(super) holds_maintenance: bool,
    /// Set while maintenance yields to a latency objective.
    pub(super) yields: bool,
    /// Set while a heavy load's rounds sync no segments.
    pub logs_whole: bool,
    /// The time covered by commits and rounds that took long.
    pub(super) waited: Duration,
}

impl DiskWork {
    /// The work of a shard that was too busy to collect its disk results in time.
    #[must_use]
    pub fn without_waits(self) -> Self {
        Self { waited: Duration::ZERO, ..self }
    }

    fn add(&mut self, other: &Self) {
        self.operations += other.operations;
        self.written_bytes += other.written_bytes;
        self.zero_bytes += other.zero_bytes;
        self.appended_bytes += other.appended_bytes;
        self.maintenance_bytes += other.maintenance_bytes;
        self.holds_maintenance |= other.holds_maintenance;
        self.waited += other.waited;
    }
}

/// How one shard writes to one disk. The default limits nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskPace {
    pub shortage: DiskShortage,
    /// What the disk is assumed to take, and what all shards have lately used of it.
    pub assumed: Option<DiskRates>,
    pub used: DiskRates,
    /// The time from one round's beginning for which the next gathers batches at least.
    pub gap: Duration,
    /// Set while more write-ahead logs would only make the disk's writes smaller.
    pub wants_few_logs: bool,
    /// Set by the driver if it can serve the syncs of many segments with one flush.
    pub shares_syncs: bool,
    /// The shard's part of the disk's operations.
    pub operations_per_second: Option<NonZeroU64>,
    /// The shard's part of the bytes that clients leave, for segment writes that no client awaits.
    pub background_bytes_per_second: Option<NonZeroU64>,
    /// The bytes a second that all shards append.
    pub load: u64,
    /// Limits the shard's compaction, scrubbing and moves, even if it has no commits.
    pub maintenance_bytes_per_second: Option<NonZeroU64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ShardUse {
    window: DiskWork,
    /// The operations and the bytes of maintenance a second in the last window.
    operations: u64,
    maintenance_bytes: u64,
}

/// A shard may take what the others have left of `whole`, and an equal part in any case.
fn share_of(whole: u64, used_by_others: u64, shards: u64) -> u64 {
    whole.saturating_sub(used_by_others).max(whole / shards.max(1))
}

/// The budget of one disk, which all shards share.
///
/// A disk has a limit on its bytes a second and one on its operations. The two are independent,
/// as those of a cloud volume are. Each shard [reports](Self::report) its work every few
/// milliseconds, and gets its [`DiskPace`]. Nothing is tried out: the pace follows from the rates
/// and from the present load.
///
/// | load | shortage | batches |
/// |---|---|---|
/// | above a quarter of the disk's bytes | bytes | wait for rounds, and are written once |
/// | else, most of the disk's operations | operations | are logged, in as few commits as the disk needs |
/// | else | nothing | are logged at once |
#[derive(Debug, Default)]
pub struct DiskBudget {
    /// The shortage that the operator has set.
    fixed: Option<DiskShortage>,
    rates: AssumedRates,
    overhead: Overhead,
    shards: Vec<ShardUse>,
    window_begun: Option<Instant>,
    /// The rates of the last window.
    used: DiskRates,
    maintenance_bytes: u64,
    /// The shards with operations and those with maintenance, in the last window or in this one.
    writing: u64,
    maintaining: u64,
    /// All work since the start.
    total: DiskWork,
    /// The appended bytes a second.
    load: u64,
    reported_at: Instant,
    heavy_until: Option<Instant>,
    loaded_until: Instant,
    packed_until: Instant,
}

impl DiskBudget {
    pub fn new(fixed: Option<DiskShortage>) -> Self {
        Self { fixed, ..Self::default() }
    }

    /// Takes the disk's rates from a measurement or from the settings.
    pub fn know(&mut self, rates: DiskRates) {
        self.rates = AssumedRates::known(rates);
    }

    /// The bytes and the operations of all shards so far. A measurement counts them as its own.
    pub fn total(&self) -> (u64, u64) {
        (self.total.written_bytes, self.total.operations)
    }

    /// The bytes with which all shards have filled new log files so far.
    pub fn zero_bytes(&self) -> u64 {
        self.total.zero_bytes
    }

    /// Takes the number of writes that the device has completed so far, about once in a [`WINDOW`].
    /// Without it, an operation counts as one write.
    pub fn count_device_writes(&mut self, device_writes: u64) {
        let bytes = self.total.written_bytes + self.total.maintenance_bytes;
        self.overhead.follow(Counts { device_writes, operations: self.total.operations, bytes });
    }

    /// Takes a shard's work, and returns how it writes from now on.
    pub fn report(&mut self, now: Instant, shard: ShardId, work: &DiskWork) -> DiskPace {
        self.shards.resize(self.shards.len().max(shard.index() + 1), Default::default());
        let ShardUse { window, operations, .. } = &mut self.shards[shard.index()];
        self.writing += u64::from(work.operations > 0 && window.operations + *operations == 0);
        window.add(work);
        self.total.add(work);
        let time = now.since(now.min(*self.window_begun.get_or_insert(now)));
        // A window lasts until the disk responds, so that one stall never strains three.
        let is_stalled = || self.shards.iter().any(|it| !it.window.waited.is_zero());
        if time >= WINDOW && (work.written_bytes > 0 || !is_stalled()) {
            self.end_window(now, time);
        }
        self.follow_load(now, work);
        let limited = match self.fixed {
            Some(DiskShortage::Nothing) => DiskPace::default(),
            _ => self.pace(now, shard),
        };
        DiskPace {
            maintenance_bytes_per_second: self.allowance(now, shard, work.yields),
            ..limited
        }
    }

    fn end_window(&mut self, now: Instant, time: Duration) {
        let (mut bytes, mut waited) = (0, Duration::ZERO);
        (self.window_begun, self.writing, self.maintaining) = (Some(now), 0, 0);
        for ShardUse { window, operations, maintenance_bytes } in &mut self.shards {
            let work = std::mem::take(window);
            *operations = self.overhead.writes_of(per_second(work.operations, time));
            *maintenance_bytes = per_second(work.maintenance_bytes, time);
            bytes += work.written_bytes + work.maintenance_bytes;
            // Shards wait at the same time, so their waits do not add up.
            waited = waited.max(work.waited);
            self.writing += u64::from(*operations > 0);
            self.maintaining += u64::from(work.maintenance_bytes > 0 || work.holds_maintenance);
        }
        self.used = DiskRates {
            bytes_per_second: per_second(bytes, time),
            operations_per_second: self.shards.iter().map(|it| it.operations).sum(),
        };
        self.maintenance_bytes = self.shards.iter().map(|it| it.maintenance_bytes).sum();
        self.rates.follow(self.used, self.maintenance_bytes, time, waited);
    }

    fn follow_load(&mut self, now: Instant, &DiskWork { appended_bytes, waited, .. }: &DiskWork) {
        let elapsed = now.since(self.reported_at.min(now));
        self.reported_at = self.reported_at.max(now);
        let kept = u128::from(self.load) * LOAD_TIME.as_nanos() / 1_000_000_000;
        self.load = per_second(kept as u64 + appended_bytes, LOAD_TIME + elapsed);
        // Producers that wait for a long round append nothing, but their load is not over.
        let is_held_up =
            !waited.is_zero() && self.heavy_until.is_some_and(|it| now < it.after(elapsed));
        if is_held_up || self.load > self.rates.current().bytes_per_second / HEAVY_LOAD_SHARE {
            self.heavy_until = Some(now.after(WINDOW));
        }
        if appended_bytes > 0 {
            self.loaded_until = now.after(IDLE);
        }
    }

    fn pace(&mut self, now: Instant, shard: ShardId) -> DiskPace {
        let (assumed, is_heavy) = (self.rates.current(), Some(now) < self.heavy_until);
        let operations = assumed.operations_per_second * PLANNED_PERCENT / 100;
        let shortage = self.fixed.unwrap_or(match self.used.operations_per_second {
            _ if is_heavy => DiskShortage::Bytes,
            used if used > operations * 3 / 4 => DiskShortage::Operations,
            _ => DiskShortage::Nothing,
        });
        if shortage == DiskShortage::Operations {
            self.packed_until = now.after(PACKED_TIME);
        }
        let others = self.used.operations_per_second - self.shards[shard.index()].operations;
        let own = share_of(operations, others, self.writing);
        // A load stays heavy through a pause, but what follows a burst need not gather.
        let is_loaded = self.load > assumed.bytes_per_second / (HEAVY_LOAD_SHARE + 1);
        DiskPace {
            shortage,
            assumed: Some(assumed),
            used: self.used,
            load: self.load,
            gap: if is_heavy && is_loaded { HEAVY_GAP } else { Duration::ZERO },
            wants_few_logs: shortage != DiskShortage::Nothing || now < self.packed_until,
            shares_syncs: false,
            operations_per_second: NonZeroU64::new(self.overhead.operations_of(own).max(1)),
            background_bytes_per_second: NonZeroU64::new(self.bytes_left(1) / self.writing.max(1)),
            maintenance_bytes_per_second: None,
        }
    }

    /// The bytes a second that remain for background work if each appended byte is written `copies` times.
    fn bytes_left(&self, copies: u64) -> u64 {
        let planned = self.rates.current().bytes_per_second / 100 * PLANNED_PERCENT;
        // Padding and the file system's journal add about an eighth to the load.
        planned.saturating_sub(copies * self.load + self.load / 8).max(self.bytes_left_min())
    }

    fn bytes_left_min(&self) -> u64 {
        self.rates.current().bytes_per_second / BACKGROUND_SHARE_MIN
    }

    /// Maintenance has no deadline, so it leaves half of the remaining bytes to a rise of the load.
    fn allowance(&self, now: Instant, shard: ShardId, yields: bool) -> Option<NonZeroU64> {
        let copies = if Some(now) < self.heavy_until { 1 } else { 2 };
        let others = self.maintenance_bytes - self.shards[shard.index()].maintenance_bytes;
        let share = |whole: u64| share_of(whole, others, self.maintaining);
        let own = match yields {
            true => share(self.bytes_left_min()).min(YIELDING_BYTES_MAX),
            false => share((self.bytes_left(copies) / 2).max(self.bytes_left_min())),
        };
        NonZeroU64::new(own.max(1)).filter(|_| now < self.loaded_until)
    }
}

fn per_second(count: u64, time: Duration) -> u64 {
    (u128::from(count) * 1_000_000_000 / time.as_nanos().max(1)) as u64
}
