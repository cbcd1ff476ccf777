//! Turns a shard's counters into its load.

use std::collections::VecDeque;

use super::WHOLE;
use crate::types::Instant;

const NANOS_PER_SECOND: u128 = 1_000_000_000;
/// Number of measurements after which a load counts as steady.
const SAMPLES: usize = 3;
/// Number of consecutive measurements above a limit after which a shard counts as hot (overloaded).
const HOT_SAMPLES: usize = 2;
const HOT_CPU: u32 = 780;
/// The share of time with a commit in flight, in thousandths, at which a shard is hot. A
/// write-ahead log runs one commit at a time, so if it is never idle, each append waits for two
/// commits.
const HOT_LOG: u32 = 950;
/// The CPU use, in thousandths of a core, at which a thread has no capacity left.
const EXHAUSTED_CPU: u32 = 900;

/// The nanoseconds for which a thread has run, and for which it has waited for a processor.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThreadTimes {
    pub running_nanos: u64,
    pub runnable_nanos: u64,
}

/// A shard's load counters, cumulative since startup.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoadCounters {
    pub at: Instant,
    pub thread: ThreadTimes,
    /// Bytes appended plus bytes read.
    pub served_bytes: u64,
    /// The time with a commit in flight.
    pub commit_nanos: u64,
    /// Number of times an append waited for memory or for a write-ahead log file.
    pub shortages: u64,
    /// Set while the disk is the limit. More logs would then only make its writes smaller.
    pub has_disk_shortage: bool,
}

/// The load that a shard reports to the planner. The default value describes an idle shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShardLoad {
    /// Thousandths of the time in which the thread ran (`cpu`) and a commit was in flight (`log`).
    pub cpu: u32,
    pub log: u32,
    /// Thousandths of the time in which the thread waited for a processor.
    pub runnable: u32,
    pub bytes_per_second: u64,
    /// Set if all recent measurements had busy partitions and no shortages.
    pub is_steady: bool,
    pub is_hot: bool,
    /// Set if the shard is short of CPU or space, not merely limited by its write-ahead log.
    pub is_exhausted: bool,
    /// Set by the planner if the shard should keep a heavy load instead of spreading it, because
    /// the machine has no processor to spare.
    pub is_gathering: bool,
    pub has_disk_shortage: bool,
    pub busy_partitions: usize,
    pub has_enough_partitions: bool,
    pub has_enough_connections: bool,
    pub has_enough_sessions: bool,
    /// Set if the shard is short of memory for connections.
    pub lacks_memory: bool,
}

impl ShardLoad {
    /// Returns the sum of both loads.
    #[must_use]
    pub fn with(&self, other: &Self) -> Self {
        Self {
            cpu: self.cpu + other.cpu,
            log: self.log + other.log,
            runnable: self.runnable + other.runnable,
            bytes_per_second: self.bytes_per_second.saturating_add(other.bytes_per_second),
            busy_partitions: self.busy_partitions + other.busy_partitions,
            is_hot: self.is_hot || other.is_hot,
            ..*self
        }
    }

    /// Returns a single measure of how busy the shard is, in thousandths of a core. It combines CPU
    /// use, write-ahead log use and `is_hot`.
    pub fn pressure(&self) -> u32 {
        self.cpu.max(self.log * HOT_CPU / HOT_LOG).max(HOT_CPU * u32::from(self.is_hot))
    }
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    cpu: u32,
    log: u32,
    runnable: u32,
    bytes_per_second: u64,
    is_short: bool,
    is_busy: bool,
}

#[derive(Debug, Default)]
pub struct LoadMeter {
    last: LoadCounters,
    /// Newest first.
    samples: VecDeque<Sample>,
}

impl LoadMeter {
    pub fn measured_at(&self) -> Instant {
        self.last.at
    }

    /// Discards the measurements. Call when the shard gains or loses partitions.
    pub fn reset(&mut self) {
        self.samples.clear();
    }

    /// Records a measurement and returns the shard's load. The returned load rises at once but
    /// falls slowly.
    pub fn measure(&mut self, counters: LoadCounters, busy_partitions: usize) -> ShardLoad {
        let last = std::mem::replace(&mut self.last, counters);
        let nanos = counters.at.since(last.at).as_nanos().max(1);
        let share = |part: u64| (u128::from(part) * u128::from(WHOLE) / nanos).min(WHOLE.into());
        let newest = Sample {
            cpu: share(counters.thread.running_nanos.saturating_sub(last.thread.running_nanos))
                as u32,
            runnable: share(
                counters.thread.runnable_nanos.saturating_sub(last.thread.runnable_nanos),
            ) as u32,
            bytes_per_second: (u128::from(counters.served_bytes - last.served_bytes)
                * NANOS_PER_SECOND
                / nanos) as u64,
            log: match counters.has_disk_shortage {
                true => 0,
                false => share(counters.commit_nanos - last.commit_nanos) as u32,
            },
            is_short: counters.shortages > last.shortages && !counters.has_disk_shortage,
            is_busy: busy_partitions > 0,
        };
        if counters.has_disk_shortage {
            self.samples.iter_mut().for_each(|it| (it.log, it.is_short) = (0, false));
        }
        self.samples.truncate(SAMPLES - 1);
        self.samples.push_front(newest);
        let samples = || self.samples.iter();
        let mean = |of: fn(&Sample) -> u32| samples().map(of).sum::<u32>() / samples().len() as u32;
        let is_hot = |it: &&Sample| it.cpu >= HOT_CPU || it.log >= HOT_LOG || it.is_short;
        let is_exhausted = |it: &&Sample| it.cpu >= EXHAUSTED_CPU || it.is_short;
        ShardLoad {
            runnable: mean(|it| it.runnable),
            bytes_per_second: samples()
                .map(|it| it.bytes_per_second / samples().len() as u64)
                .sum(),
            is_exhausted: samples().take_while(is_exhausted).count() >= HOT_SAMPLES,
            cpu: newest.cpu.max(mean(|it| it.cpu)),
            log: newest.log.max(mean(|it| it.log)),
            is_steady: samples().filter(|it| it.is_busy && !it.is_short).count() == SAMPLES,
            is_hot: samples().take_while(is_hot).count() >= HOT_SAMPLES,
            has_disk_shortage: counters.has_disk_shortage,
            busy_partitions,
            ..ShardLoad::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the load after samples of (CPU share, log share, shortages, busy partitions).
    fn load(samples: &[(u64, u64, u64, usize)]) -> ShardLoad {
        let (mut meter, mut counters) = (LoadMeter::default(), LoadCounters::default());
        let loads = samples.iter().map(|(cpu, log, shortages, busy)| {
            counters = LoadCounters {
                has_disk_shortage: false,
                at: Instant::new(counters.at.get() + 1000),
                thread: ThreadTimes {
                    running_nanos: counters.thread.running_nanos + cpu,
                    runnable_nanos: 0,
                },
                served_bytes: 0,
                commit_nanos: counters.commit_nanos + log,
                shortages: counters.shortages + shortages,
            };
            meter.measure(counters, *busy)
        });
        loads.last().unwrap()
    }

    #[test]
    fn the_beginning_of_a_heavy_load_does_not_look_light() {
        let (idle, light) = ((0, 0, 0, 0), (100, 100, 0, 4));
        assert!(!load(&[idle, idle, light, light]).is_steady);
        assert!(!load(&[light, (100, 100, 1, 4), light]).is_steady);
        assert!(load(&[idle, light, light, light]).is_steady);
        assert_eq!(load(&[light, light, (700, 100, 0, 4)]).cpu, 700);
        assert_eq!(load(&[(700, 100, 0, 4), light, light]).cpu, 300);
    }

    #[test]
    fn a_busy_log_does_not_make_a_shard_hot_while_the_disk_is_the_limit() {
        for has_disk_shortage in [false, true] {
            let mut meter = LoadMeter::default();
            let [_, load] = [1000, 2000].map(|commit_nanos| {
                let at = Instant::new(commit_nanos);
                meter.measure(
                    LoadCounters { at, commit_nanos, has_disk_shortage, ..Default::default() },
                    4,
                )
            });
            assert_eq!(load.is_hot, !has_disk_shortage);
        }
    }

    #[test]
    fn a_shard_is_hot_after_two_measurements_at_any_limit() {
        let light = (100, 100, 0, 4);
        for hot in [(800, 100, 0, 4), (100, 990, 0, 4), (100, 100, 1, 4)] {
            assert!(!load(&[hot, light, hot]).is_hot, "{hot:?}");
            assert!(load(&[light, hot, hot]).is_hot, "{hot:?}");
        }
    }
}
