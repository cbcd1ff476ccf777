//! Returns a core's freed memory to the kernel once its load has ended. mimalloc does that only
//! while a thread allocates, so each idle core would keep the peak of its last load.

use std::time::Duration;

use crate::types::Instant;

const WINDOW: Duration = Duration::from_secs(1);
/// A core with at most this many turns in a window only runs its timers.
const IDLE_TURNS_MAX: u32 = 30;
/// The work after which a release is worth the page faults of the next load.
const WORK_MIN: Duration = Duration::from_millis(50);

/// Decides when to call [`release_free_memory`].
#[derive(Debug, Default)]
pub(super) struct IdleMemory {
    window_start: Instant,
    turns: u32,
    window_work: Duration,
    /// The work of the busy windows since the last release.
    work: Duration,
}

impl IdleMemory {
    /// Counts a turn. Returns whether to release memory now.
    pub(super) fn turn_took(&mut self, now: Instant, took: Duration) -> bool {
        self.turns += 1;
        self.window_work += took;
        if now.since(self.window_start) < WINDOW {
            return false;
        }
        let is_idle = self.turns <= IDLE_TURNS_MAX && self.window_work < WORK_MIN;
        let releases = is_idle && self.work >= WORK_MIN;
        let work = match is_idle {
            true if releases => Duration::ZERO,
            true => self.work,
            false => self.work + self.window_work,
        };
        *self = Self { window_start: now, work, ..Self::default() };
        releases
    }
}

/// Returns the calling thread's freed memory to the kernel now.
pub(super) fn release_free_memory() {
    // SAFETY: any thread may call it at any time.
    unsafe { libmimalloc_sys::mi_collect(true) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_released_once_after_each_load() {
        let (mut idle, mut now) = (IdleMemory::default(), Instant::new(0));
        let releases = [2, 100, 100, 2, 2, 100, 2].map(|turns| {
            let turn = |_: &u32| {
                now = now.after(WINDOW / turns);
                idle.turn_took(now, Duration::from_millis(1))
            };
            (0..turns).filter(turn).count()
        });
        assert_eq!(releases, [0, 0, 0, 1, 0, 0, 1]);
    }
}
