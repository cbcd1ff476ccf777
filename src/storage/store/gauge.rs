//! Finds out what a disk is short of, from the work of all shards on it. Performs no I/O.
//!
//! A disk that keeps producers waiting does not say whether bytes or operations are its limit. The
//! gauge therefore tries the other way of writing for a moment, and keeps it if the disk then takes
//! more records.

use core::num::NonZeroU64;
use core::time::Duration;

use super::allowance::MaintenanceAllowance;
use super::ceiling::OperationsCeiling;
use super::disk_work::{DiskRates, DiskWork, STRAINS, exceeds};
use crate::config::DiskShortage;
use crate::types::{Instant, ShardId};

const WINDOW: Duration = Duration::from_millis(200);
const WINDOW_MAX: Duration = Duration::from_secs(2);
/// Consecutive strained windows before a decision. A single stall, however long, spans fewer.
const WINDOWS_PER_PERIOD: u32 = 3;
/// Consecutive periods before a trial on a disk that is busy, but answers promptly or takes large batches.
const PROMPT_PERIODS: u32 = 4;
/// A disk with fewer operations a second under strain may be short of them.
const FEW_OPERATIONS: u64 = 600;
/// No disk is taken to be short of bytes while it carries fewer bytes of records a second.
const FEW_BYTES: u64 = 4_000_000;
/// The time until the next trial. It doubles with each trial.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(80);
/// How long the rates of logging are trusted: at first, and once they were measured again after that
/// time. The first exceeds a pause, so that other trials get their turn.
const TRUST_MIN: Duration = Duration::from_secs(90);
const TRUST_MAX: Duration = Duration::from_secs(600);
/// Operations of this mean size leave logging nothing to save.
const LARGE_OPERATION_BYTES: u64 = 96 << 10;
/// Operations below this mean size do not show how many bytes a disk could take.
const SMALL_OPERATION_BYTES: u64 = 40 << 10;
/// The strain that a trial waits for if it may be a passing one.
const PATIENCE: Duration = Duration::from_secs(2);
const GAP_MIN: Duration = Duration::from_micros(500);
const GAP_MAX: Duration = Duration::from_millis(50);
/// Calm windows after which a shortage ends although the load is as high as at its beginning.
const CALM_WINDOWS_MAX: u32 = 150;

/// A driver that [shares syncs](DiskPace::shares_syncs) does so from this many at once.
///
/// A shared sync costs two operations, and one for each index file that has changed. Those files
/// outweigh the few syncs of a disk that is short of operations.
pub const fn shared_syncs_min(shortage: DiskShortage) -> usize {
    match shortage {
        DiskShortage::Bytes => 4,
        DiskShortage::Nothing | DiskShortage::Operations => 32,
    }
}

/// How all shards write to one disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskPace {
    pub shortage: DiskShortage,
    /// During a shortage: the time from one round's beginning for which the next gathers batches.
    pub gap: Duration,
    /// Set while more write-ahead logs would only make the disk's writes smaller.
    pub wants_few_logs: bool,
    /// Set by the driver if it can serve the syncs of many segments with one flush.
    pub shares_syncs: bool,
    /// Limits each shard's compaction, scrubbing and moves, even if that shard has no commits.
    pub maintenance_bytes_per_second: Option<NonZeroU64>,
}

/// A way of writing, and the rates with it.
type MeasuredWay = (DiskShortage, DiskRates);

/// Consecutive strained windows, or those of a trial.
#[derive(Debug, Default)]
struct StrainPeriod {
    windows: u32,
    work: DiskWork,
    time: Duration,
}

#[derive(Debug, Default)]
pub struct DiskGauge {
    /// The shortage that the operator has set. Only the gap then follows the disk.
    fixed: Option<DiskShortage>,
    pace: DiskPace,
    allowance: MaintenanceAllowance,
    ceiling: OperationsCeiling,
    /// When a shard last reported an operation or a wait.
    used_at: Instant,
    /// The current window's work, by shard.
    window: Vec<DiskWork>,
    window_begun: Instant,
    period: StrainPeriod,
    calm_windows: u32,
    /// Consecutive windows in which the gap has shrunk.
    shrinks: u32,
    /// Calm windows since the last one with hardly any load.
    loaded_windows: u32,
    /// During a trial: the previous shortage, and the rates with it.
    rival: Option<MeasuredWay>,
    /// The rates with which the disk was last strained without a shortage.
    plain: DiskRates,
    /// The disk may change, and `plain` may be from a stall.
    plain_expires: Instant,
    /// The recent mean of the bytes of records a second that the disk has carried without a shortage
    /// and without long waits.
    carried: u64,
    /// The number of consecutive periods.
    periods: u32,
    /// Busy windows of writing once since the last long waits, minus the other windows. A disk that
    /// is always busy never ends its shortage by being calm.
    prompt_windows: u32,
    next_trial: Instant,
    pause: Duration,
    /// A disk that was short of operations may be calm only because its load has been packed onto
    /// one core. It wants few logs until this time, or for as long as it then has long waits.
    packed_until: Instant,
}

impl DiskGauge {
    pub fn new(fixed: Option<DiskShortage>) -> Self {
        let pace = DiskPace { shortage: fixed.unwrap_or_default(), ..DiskPace::default() };
        Self { fixed, pace, ..Self::default() }
    }

    pub fn pace(&self) -> DiskPace {
        self.pace
    }

    /// Takes a shard's work, and returns how to write from now on.
    pub fn report(&mut self, now: Instant, shard: ShardId, work: &DiskWork) -> DiskPace {
        self.window.resize(self.window.len().max(shard.index() + 1), DiskWork::default());
        self.window[shard.index()].add(work);
        let time = now.since(self.window_begun.min(now));
        if work.operations > 0 || !work.longest_wait.is_zero() {
            self.used_at = now;
        }
        if time >= WINDOW && work.operations > 0 && !self.awaits_rounds(time) {
            self.end_window(now, time);
        } else if now >= self.used_at.after(WINDOW_MAX) {
            // A disk without producers ends no window.
            (self.allowance, self.pace.maintenance_bytes_per_second) = Default::default();
        }
        self.pace
    }

    fn end_window(&mut self, now: Instant, time: Duration) {
        let (mut all, mut is_strained, mut maintaining) = (DiskWork::default(), false, 0);
        for one in self.window.drain(..) {
            // Shards commit and wait at the same time, so neither adds up.
            let waited = [0, 1].map(|kind| all.waited[kind].max(one.waited[kind]));
            let commits = all.commits.max(one.commits);
            all.add(&one);
            (all.waited, all.commits) = (waited, commits);
            let mut kinds = one.waited.iter().zip(STRAINS);
            is_strained |= kinds.any(|(waited, (_, percent))| *waited >= time / 100 * percent);
            maintaining += u64::from(one.maintenance_bytes > 0 || one.holds_maintenance);
        }
        self.window_begun = now;
        let rates = DiskRates::of(&all, time);
        // Maintenance gives way before a strain counts as a shortage.
        let may_pass = is_strained && self.allowance.strained(rates) && self.rival.is_none();
        if self.fixed.is_none() && !may_pass {
            self.continue_period(now, is_strained, &all, time);
        }
        if is_strained {
            self.strained(now, &all, rates)
        } else {
            self.allowance.calm((time.as_millis() / WINDOW.as_millis()) as u64);
            self.calm(now, &all, time)
        }
        if self.pace.shortage == DiskShortage::Operations
            && self.rival.is_none()
            && rates.record_bytes >= FEW_BYTES
        {
            self.packed_until = now.after(PAUSE_MAX);
        }
        self.pace.wants_few_logs =
            self.pace.shortage != DiskShortage::Nothing || now < self.packed_until;
        self.pace.maintenance_bytes_per_second = self.allowance.share(maintaining);
    }

    /// Whether the window is extended until a shard has finished a round in it. With a deep backlog
    /// one round outlasts a whole period, which would then measure only the previous decision.
    fn awaits_rounds(&self, time: Duration) -> bool {
        self.pace.shortage != DiskShortage::Nothing
            && time < WINDOW_MAX
            && self.window.iter().all(|it| it.rounds < 2)
    }

    fn continue_period(
        &mut self,
        now: Instant,
        is_strained: bool,
        work: &DiskWork,
        time: Duration,
    ) {
        let window = DiskRates::of(work, time);
        if self.pace.shortage == DiskShortage::Nothing && !window.has_long_waits {
            self.carried = (7 * self.carried + window.record_bytes) / 8;
        }
        self.prompt_windows = match self.pace.shortage {
            DiskShortage::Bytes if !window.has_long_waits => {
                self.prompt_windows.saturating_add_signed(if window.is_busy { 1 } else { -1 })
            }
            _ => 0,
        };
        // A trial runs to its end. The disk may be calm only because rounds hold the clients back.
        if !is_strained && self.rival.is_none() && !self.may_be_over(now, window) {
            (self.period, self.periods) = (StrainPeriod::default(), 0);
            return;
        }
        if self.works_off_backlog(window) {
            self.period = StrainPeriod::default();
        }
        self.period.windows += 1;
        // The first window still has the writes of the previous decision.
        if self.period.windows > 1 {
            self.period.work.add(work);
            self.period.time += time;
        }
        if self.period.windows == WINDOWS_PER_PERIOD {
            let StrainPeriod { work, time, .. } = std::mem::take(&mut self.period);
            let rates = DiskRates::of(&work, time);
            self.periods = self.periods.saturating_add(1);
            let keeps_up = |(_, before): &mut (_, DiskRates)| {
                !is_strained
                    && before.has_long_waits
                    && !exceeds(before.record_bytes, rates.record_bytes, 5)
            };
            if self.rival.take_if(keeps_up).is_none() {
                let (rival, tried) = (self.rival, (self.pace.shortage, rates));
                self.pace.shortage = self.decide(now, rates);
                if self.rival.is_none() {
                    self.plan_next_trial(now, rival.unwrap_or(tried), tried);
                }
            }
        }
    }

    /// Whether a trial of writing once spends the disk's bytes on the segments of logged batches. It
    /// would lose by that, and so would each later trial, since logging builds the backlog up again.
    fn works_off_backlog(&self, window: DiskRates) -> bool {
        self.pace.shortage == DiskShortage::Bytes
            && exceeds(window.bytes, window.appended_bytes, 150)
            && self.rival.is_some_and(|(_, before)| !exceeds(before.bytes, window.bytes, 25))
    }

    /// Adjusts the pause if writing once has just lost.
    fn plan_next_trial(&mut self, now: Instant, kept: MeasuredWay, tried: MeasuredWay) {
        use DiskShortage::{Bytes, Operations};
        match (kept, tried) {
            _ if self.pace.shortage == Bytes => {}
            // Each such trial all but stops the producers. A disk that stalls on less than half the
            // bytes is not short of bytes. A disk that wrote as many bytes as before may only have been
            // busy with the segments of logged batches.
            ((Operations, logged), (Bytes, once))
                if once.has_long_waits && exceeds(logged.bytes, once.bytes, 100)
                    || exceeds(logged.appended_bytes, once.appended_bytes, 250)
                        && exceeds(logged.bytes, once.bytes, 25) =>
            {
                self.pause = self.pause.max(PAUSE_MAX / 4);
                self.extend_pause(now);
            }
            // A dip in the load may have made writing once look bad, so check at once.
            ((Bytes, _), (_, rates)) if rates.has_long_waits => self.next_trial = now,
            _ => {}
        }
    }

    /// Whether the shortage may be left over from a start, a stall, or logs that are now packed.
    /// Rounds cost latency, and look like strain themselves.
    fn may_be_over(&self, now: Instant, rates: DiskRates) -> bool {
        let was_carried = !exceeds(rates.record_bytes, self.carried, 20);
        match self.pace.shortage {
            _ if rates.record_bytes < FEW_BYTES => false,
            DiskShortage::Nothing => false,
            DiskShortage::Bytes => {
                !self.plain.has_long_waits
                    || was_carried
                    || self.prompt_windows >= PROMPT_PERIODS * WINDOWS_PER_PERIOD
            }
            // A trial would only stall the disk again. The shortage also ends once the gap is gone.
            DiskShortage::Operations if self.plain.stalls_on_small_commits && !rates.is_busy => {
                now >= self.plain_expires
            }
            DiskShortage::Operations => {
                !rates.has_long_waits && exceeds(self.plain.operations, rates.operations, 100)
            }
        }
    }

    fn strained(&mut self, now: Instant, work: &DiskWork, rates: DiskRates) {
        // The gap never grows past a wait that producers have anyway.
        let (gap, wait) = (self.pace.gap, work.longest_wait.min(GAP_MAX));
        let is_relapse = self.calm_windows > 0 && !gap.is_zero() && self.rival.is_none();
        // A crawling disk gets no ceiling, because the long gap would outlast its recovery.
        let is_accident = is_relapse
            && rates.stalls
            && rates.device_operations >= FEW_OPERATIONS
            && self.ceiling.stalled(now, rates.device_operations, wait);
        (self.calm_windows, self.shrinks) = (0, 0);
        self.pace.gap = match self.pace.shortage {
            DiskShortage::Nothing => Duration::ZERO,
            _ if is_accident => gap,
            _ => (gap + gap / 4).clamp(wait / 4, wait).max(gap - gap / 16),
        };
    }

    /// Shortens the gap ever faster, so that it stays close to what a steady load needs, and yet is
    /// gone some seconds after the disk has recovered, unless a ceiling holds it.
    fn calm(&mut self, now: Instant, work: &DiskWork, time: Duration) {
        let DiskRates { record_bytes: rate, device_operations, .. } = DiskRates::of(work, time);
        self.loaded_windows =
            if rate < FEW_BYTES { 0 } else { self.loaded_windows.saturating_add(1) };
        if self.pace.shortage == DiskShortage::Nothing {
            self.pace.gap = Duration::ZERO;
            if self.loaded_windows >= WINDOWS_PER_PERIOD {
                // The disk has shown that it carries this load, so a short strain is an accident.
                self.next_trial = self.next_trial.max(now.after(PATIENCE));
            }
            return;
        }
        if !work.waited[1].is_zero() {
            self.ceiling.correct(device_operations);
        }
        let gap_min = self.ceiling.calm(now, device_operations, self.pace.gap);
        for _ in 0..(time.as_millis() / WINDOW.as_millis()).min(100) {
            self.calm_windows = self.calm_windows.saturating_add(1);
            self.shrinks = (self.shrinks + 1).min(100);
            self.pace.gap -= self.pace.gap * self.shrinks / 100;
        }
        if self.pace.gap < gap_min && self.rival.is_none() {
            (self.pace.gap, self.shrinks) = (gap_min, 0);
        }
        let would_strain = self.pace.shortage == DiskShortage::Bytes
            && exceeds(rate, self.plain.record_bytes, 10)
            && self.calm_windows < CALM_WINDOWS_MAX;
        if self.pace.gap < GAP_MIN && !would_strain && self.rival.is_none() && self.fixed.is_none()
        {
            (self.pace, self.loaded_windows) = (DiskPace::default(), 0);
            (self.next_trial, self.pause) = (Instant::new(0), Duration::ZERO);
        }
    }

    fn decide(&mut self, now: Instant, rates: DiskRates) -> DiskShortage {
        use DiskShortage::{Bytes, Nothing, Operations};
        let (current, rival) = (self.pace.shortage, self.rival.take());
        let has_few_operations = rates.operations < FEW_OPERATIONS;
        if current == Nothing {
            self.measured_plain(now, rates, TRUST_MIN);
        }
        if rates.has_long_waits && now < self.packed_until {
            self.packed_until = now.after(PAUSE_MAX);
        }
        // A checkpoint's large writes must not make a crawling disk look loaded.
        let load = if current == Operations && rival.is_none() {
            rates.appended_bytes
        } else {
            rates.record_bytes
        };
        if load < FEW_BYTES {
            if current == Operations {
                // The catching up after a stall must not pass for a heavy load.
                self.next_trial = self.next_trial.max(now.after(PATIENCE));
            }
            return if has_few_operations { Operations } else { Nothing };
        }
        let is_suspect = self.suspects_operations(rates);
        let may_lack_operations =
            is_suspect && rates.bytes < rates.operations * LARGE_OPERATION_BYTES;
        let is_outdated = now >= self.plain_expires;
        // Large batches are logged only at first. They are then written once without a shortage, and
        // save operations by syncing together. Logging them would cost bytes too.
        let is_large = rates.has_large_batches;
        let may_settle = !rates.has_long_waits || is_large;
        let (tried, best) = match (rival, current) {
            (Some((Nothing, plain)), Bytes) if is_suspect && !is_large && !rates.beats(plain) => {
                (Operations, (Nothing, plain))
            }
            (Some((Nothing, _)), Bytes) if may_lack_operations => (Operations, (Bytes, rates)),
            (None, _) if now < self.next_trial => return current,
            // A trial would take the saved padding for lost records.
            (None | Some((Operations, _)), Nothing)
                if rates.stalls_on_small_commits && !has_few_operations =>
            {
                return Operations;
            }
            (Some(rival), _) => return self.end_trial(now, rival, rates),
            (None, Nothing) if may_settle && self.periods < PROMPT_PERIODS => return current,
            (None, _) if self.may_be_over(now, rates) => (Nothing, (current, rates)),
            (None, Operations) if is_outdated && !rates.has_long_waits => {
                (Nothing, (current, rates))
            }
            (None, Nothing | Operations) if rates.yield_permille() < 900 => {
                (Bytes, (current, rates))
            }
            (None, Nothing) if may_lack_operations && is_large => (Bytes, (current, rates)),
            (None, Nothing | Bytes) if may_lack_operations => (Operations, (current, rates)),
            (None, Bytes) if is_outdated && rates.has_long_waits => (Operations, (current, rates)),
            (None, _) if current == Nothing || rates.beats(self.plain) => return current,
            (None, _) => (Nothing, (current, rates)),
        };
        // The other way's gap could hold the clients back for the whole trial.
        (self.rival, self.pace.gap) = (Some(best), self.pace.gap / 4);
        if rival.is_none() {
            self.extend_pause(now);
        }
        tried
    }

    /// Whether operations may be the limit. A disk that answers promptly gains nothing from saving
    /// them, since it is idle between rounds.
    fn suspects_operations(&self, rates: DiskRates) -> bool {
        let (plain, has_few) = (self.plain, rates.operations < FEW_OPERATIONS);
        // Few operations always leave a doubt, because `plain` may be from a stall.
        if has_few || self.pace.shortage != DiskShortage::Bytes {
            return rates.has_long_waits && has_few;
        }
        // A disk that is short of bytes takes about as many in either way, and no more in large writes.
        let may_spare_bytes = exceeds(plain.bytes, rates.bytes, 40)
            || exceeds(rates.bytes, plain.bytes, 100)
            || plain.bytes < plain.operations * SMALL_OPERATION_BYTES;
        let spares_operations = exceeds(plain.operations, rates.operations, 40);
        plain.has_long_waits && rates.has_long_waits && may_spare_bytes && !spares_operations
    }

    fn end_trial(&mut self, now: Instant, rival: MeasuredWay, rates: DiskRates) -> DiskShortage {
        use DiskShortage::{Bytes, Nothing, Operations};
        let ((previous, before), tried) = (rival, self.pace.shortage);
        match (previous, tried) {
            // Large writes have now shown the disk's limit in bytes.
            (Bytes, Operations) if rates.has_long_waits => {
                let was_outdated = now >= self.plain_expires;
                self.measured_plain(now, rates, if was_outdated { TRUST_MAX } else { TRUST_MIN });
            }
            // This disk no longer sets the rate. Another replica's may, during a trial of its own.
            (Nothing, Bytes)
                if before.has_long_waits && !rates.has_long_waits && !rates.is_busy =>
            {
                self.next_trial = now.after(PAUSE_MIN);
                return tried;
            }
            (Bytes, Nothing) if rates.has_long_waits => self.carried -= self.carried / 8,
            _ => {}
        }
        if before.beats(rates) {
            // Such a trial costs throughput and latency.
            self.extend_pause(now);
            return previous;
        }
        let wins_tie = match (previous, tried) {
            // A load that was logged anyway gains later, from fewer cores and rarer checkpoints.
            (Nothing, Operations) => before.yield_permille() < 800,
            // Logging buys no latency on a disk with long waits.
            (Nothing, Bytes) => before.has_long_waits,
            (Bytes, Nothing) => !rates.has_long_waits,
            _ => tried == Nothing,
        };
        if wins_tie || rates.beats(before) { tried } else { previous }
    }

    fn measured_plain(&mut self, now: Instant, rates: DiskRates, trust: Duration) {
        (self.plain, self.plain_expires) = (rates, now.after(trust));
    }

    fn extend_pause(&mut self, now: Instant) {
        self.pause = (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        self.next_trial = now.after(self.pause);
    }
}
