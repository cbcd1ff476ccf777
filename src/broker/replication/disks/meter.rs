//! Times a sample of one shard's appends until they are durable, for each log directory.

use core::time::Duration;

use super::window_end;
use crate::types::{Instant, Offset, TopicPartition, Uuid};

/// A wait is checked after a quarter of its length so far, within these limits.
const STEP_MIN: Duration = Duration::from_millis(2);
const STEP_MAX: Duration = Duration::from_millis(100);
/// Longer waits count as this one, which keeps the sums of their squares in range.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Longer than the store ever delays a write on purpose.
const INTENDED_DELAY_MAX: Duration = Duration::from_secs(1);

/// A mean in which each wait weighs as much as it lasts. It is the wait that a record meets at a
/// random moment, however many quick writes lie between two long ones.
#[derive(Clone, Copy, Debug, Default)]
struct WeightedWait {
    micros: u64,
    squares: u64,
}

impl WeightedWait {
    fn of(wait: Duration) -> Self {
        let micros = wait.min(WAIT_MAX).as_micros() as u64;
        Self { micros, squares: micros * micros }
    }

    fn add(&mut self, other: Self) {
        self.micros = self.micros.saturating_add(other.micros);
        self.squares = self.squares.saturating_add(other.squares);
    }
}

/// Two bounds of the waits for a disk. A process that lacks CPU time notices completions late, so a
/// disk is judged by its lower bound against the upper bounds of its peers.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskWaits {
    proven: WeightedWait,
    elapsed: WeightedWait,
    /// The proven length of the longest wait that has not ended.
    pub(super) pending: Duration,
    /// The proven length of the longest wait that has ended.
    pub(super) longest: Duration,
}

impl DiskWaits {
    pub(super) fn add(&mut self, other: Self) {
        self.proven.add(other.proven);
        self.elapsed.add(other.elapsed);
        self.pending = self.pending.max(other.pending);
        self.longest = self.longest.max(other.longest);
    }

    pub(super) fn total(&self) -> Duration {
        Duration::from_micros(self.elapsed.micros)
    }

    pub(super) fn at_least(&self) -> Duration {
        Duration::from_micros(self.proven.squares / self.proven.micros.max(1))
    }

    pub(super) fn at_most(&self) -> Duration {
        Duration::from_micros(self.elapsed.squares / self.elapsed.micros.max(1))
    }
}

/// Times one wait. Only the time up to a check that finds the wait pending is *proven*, and a late
/// check proves no more than a punctual one.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitTimer {
    begun: Instant,
    checked: Instant,
    pub(super) proven: Duration,
}

impl WaitTimer {
    pub(super) fn new(now: Instant) -> Self {
        Self { begun: now, checked: now, proven: Duration::ZERO }
    }

    #[inline]
    pub(super) fn deadline(&self) -> Instant {
        self.checked.after((self.proven / 4).clamp(STEP_MIN, STEP_MAX))
    }

    #[inline]
    pub(super) fn still_waits(&mut self, now: Instant) {
        let due = self.deadline();
        if due <= now {
            self.proven += due.since(self.checked);
            self.checked = now;
        }
    }

    pub(super) fn read(&self, now: Instant) -> DiskWaits {
        let [proven, elapsed] = [self.proven, now.since(self.begun)].map(WeightedWait::of);
        DiskWaits { proven, elapsed, pending: Duration::ZERO, longest: self.proven }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct AwaitedAppend {
    pub id: TopicPartition,
    /// The offset up to which the log must be durable. `None` stands for all batches that a
    /// follower has fetched, including those that wait for room.
    pub end: Option<Offset>,
    /// Set if the store delays the write on purpose. A short wait then says nothing about the disk,
    /// and would hide a slow peer.
    pub is_delayed: bool,
}

impl AwaitedAppend {
    fn is_due_to_disk(&self, timer: &WaitTimer) -> bool {
        !self.is_delayed || timer.proven >= INTENDED_DELAY_MAX
    }
}

#[derive(Debug)]
struct MeteredDirectory {
    id: Uuid,
    timed: Option<(AwaitedAppend, WaitTimer)>,
    /// The latest append after the timed one. It is timed next, since it may be the last.
    next: Option<AwaitedAppend>,
    waits: Option<DiskWaits>,
}

#[derive(Debug, Default)]
pub struct WaitMeter {
    /// The directories with a wait in this window.
    directories: Vec<MeteredDirectory>,
    window_end: Instant,
    deadline: Option<Instant>,
}

impl WaitMeter {
    /// Notes an append that is not durable yet.
    pub fn awaits(&mut self, now: Instant, directory: Uuid, append: AwaitedAppend) {
        let timer = WaitTimer::new(now);
        let timed = Some((append, timer));
        match self.directories.iter_mut().find(|it| it.id == directory) {
            Some(MeteredDirectory { timed: Some(_), next, .. }) => return *next = Some(append),
            Some(known) => known.timed = timed,
            None => {
                if self.directories.is_empty() {
                    self.window_end = window_end(now);
                }
                let metered = MeteredDirectory { id: directory, timed, next: None, waits: None };
                self.directories.push(metered);
            }
        }
        self.deadline = Some(self.deadline.unwrap_or(self.window_end).min(timer.deadline()));
    }

    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// For how long the directory's timed append has provably waited.
    pub fn pending(&self, directory: Uuid) -> Option<Duration> {
        let (_, timer) = self.directories.iter().find(|it| it.id == directory)?.timed?;
        Some(timer.proven)
    }

    /// Checks the timed appends. Call in each event loop turn. Returns the waits of a window that
    /// has ended.
    #[inline]
    pub fn check(
        &mut self,
        now: Instant,
        is_pending: impl Fn(AwaitedAppend) -> bool,
    ) -> Option<Vec<(Uuid, DiskWaits)>> {
        self.deadline?;
        for MeteredDirectory { timed, next, waits, .. } in &mut self.directories {
            let Some((append, timer)) = timed else { continue };
            if is_pending(*append) {
                timer.still_waits(now);
            } else {
                if append.is_due_to_disk(timer) {
                    waits.get_or_insert_default().add(timer.read(now));
                }
                *timed =
                    next.take().filter(|it| is_pending(*it)).map(|it| (it, WaitTimer::new(now)));
            }
        }
        let ended = (self.window_end <= now).then(|| self.end_window(now));
        let deadlines = self.directories.iter().map(|it| {
            it.timed.map_or(self.window_end, |(_, timer)| timer.deadline().min(self.window_end))
        });
        self.deadline = deadlines.min();
        ended
    }

    #[cold]
    fn end_window(&mut self, now: Instant) -> Vec<(Uuid, DiskWaits)> {
        self.window_end = window_end(now);
        let mut ended = Vec::new();
        self.directories.retain_mut(|it| {
            if let Some((_, timer)) = it.timed.filter(|(it, timer)| it.is_due_to_disk(timer)) {
                let running =
                    DiskWaits { pending: timer.proven, longest: Duration::ZERO, ..timer.read(now) };
                it.waits.get_or_insert_default().add(running);
            }
            ended.extend(it.waits.take().map(|waits| (it.id, waits)));
            it.timed.is_some()
        });
        ended
    }
}
