//! The gauge, on a model of a disk with limits on its bytes and its operations.

use super::DiskShortage::{Bytes, Nothing, Operations};
use super::*;
use crate::prng::Prng;

const WINDOW: Duration = Duration::from_millis(200);
const FULL_SPEED: u64 = 1 << 40;

#[derive(Default)]
struct ModelDisk {
    gauge: DiskGauge,
    now: Instant,
    pace: DiskPace,
    /// Set if many cores commit alone, until the gauge asks for few logs.
    has_many_logs: bool,
    /// Set if the disk is always busy, but answers each request within milliseconds.
    is_prompt: bool,
}

impl ModelDisk {
    /// Offers a load in kB/s to a disk with limits in kB/s and operations a second. Returns the
    /// percentage of the time in which the gauge said `expected`.
    fn run(&mut self, seconds: u64, load: u64, limits: (u64, u64), expected: DiskShortage) -> u64 {
        let mut hits = 0;
        for _ in 0..5 * seconds {
            let (copies, kb_per_operation) = match self.pace.shortage {
                Nothing if self.has_many_logs && !self.pace.wants_few_logs => (2, 15),
                Nothing => (2, 60),
                Bytes => (1, 40),
                Operations => (2, 300),
            };
            let rate = load.min(limits.0 / copies).min(limits.1 * kb_per_operation);
            let (bytes, wait) = (rate * 200, if rate < load { WINDOW / 2 } else { Duration::ZERO });
            let work = DiskWork {
                operations: (rate / kb_per_operation).div_ceil(5),
                rounds: 4,
                log_bytes: bytes * (copies - 1),
                segment_bytes: bytes,
                unlogged_bytes: bytes * (2 - copies),
                waited: if self.is_prompt { [2 * wait, Duration::ZERO] } else { [wait; 2] },
                longest_wait: wait / 2,
                ..DiskWork::default()
            };
            self.report(WINDOW, &work);
            hits += u64::from(self.pace.shortage == expected);
        }
        hits * 20 / seconds
    }

    fn report(&mut self, after: Duration, work: &DiskWork) {
        self.now = self.now.after(after);
        self.pace = self.gauge.report(self.now, ShardId::FIRST, work);
    }
}

#[test]
fn the_gauge_finds_what_a_disk_is_short_of_and_lets_go_once_it_recovers() {
    for (load, limits, shortage) in [
        (FULL_SPEED, (60_000, 3000), Bytes),
        (FULL_SPEED, (12_000, 3000), Bytes),
        (45_000, (60_000, 3000), Bytes),
        (FULL_SPEED, (60_000, 300), Operations),
        (3000, (60_000, 40), Operations),
        (FULL_SPEED, (600_000, 5000), Nothing),
        (20_000, (60_000, 3000), Nothing),
    ] {
        let mut disk = ModelDisk { is_prompt: shortage == Nothing, ..ModelDisk::default() };
        let share = disk.run(120, load, limits, shortage);
        assert!(share >= 85, "{load} kB/s on {limits:?}: {shortage:?} for {share} % of the time");
        disk.run(8, 1000, (600_000, 5000), Nothing);
        assert_eq!(
            disk.pace,
            DiskPace {
                wants_few_logs: shortage == Operations && load == FULL_SPEED,
                ..DiskPace::default()
            }
        );
        disk.run(80, 1000, (600_000, 5000), Nothing);
        assert_eq!(disk.pace, DiskPace::default());
    }
}

#[test]
fn the_gauge_follows_a_disk_whose_limit_changes() {
    let mut disk = ModelDisk::default();
    for (operations, shortage) in [(3000, Bytes), (300, Operations), (3000, Bytes)] {
        assert!(disk.run(1000, FULL_SPEED, (60_000, operations), shortage) >= 90, "{operations}");
    }
}

#[test]
fn a_dip_does_not_end_writing_once_for_long() {
    for (before_seconds, dip) in (30..33).flat_map(|it| [(it, 20_000), (it, 5000)]) {
        let mut disk = ModelDisk::default();
        disk.run(before_seconds, FULL_SPEED, (60_000, 3000), Bytes);
        disk.run(1, FULL_SPEED, (dip, 3000), Bytes);
        assert!(disk.run(10, FULL_SPEED, (60_000, 3000), Bytes) >= 80, "{dip}");
    }
}

#[test]
fn one_stall_changes_nothing_however_long_it_is() {
    let mut disk = ModelDisk::default();
    let stalled = DiskWork { waited: [WINDOW; 2], longest_wait: WINDOW, ..DiskWork::default() };
    for operations in [1, 0, 0, 0, 0, 0, 0, 1] {
        disk.report(WINDOW, &DiskWork { operations, ..stalled });
        assert_eq!(disk.pace, DiskPace::default());
    }
}

#[test]
fn many_logs_on_a_disk_with_thousands_of_operations_are_packed_and_stay_so() {
    let mut disk = ModelDisk { has_many_logs: true, ..ModelDisk::default() };
    assert!(disk.run(20, FULL_SPEED, (2_000_000, 3000), Operations) >= 80);
    disk.run(30, 150_000, (2_000_000, 3000), Nothing);
    assert_eq!(disk.pace, DiskPace { wants_few_logs: true, ..DiskPace::default() });
}

#[test]
fn a_light_load_of_small_commits_is_gathered_on_a_disk_that_runs_out_of_operations() {
    for load in [5_000_000, 9_000_000, 15_000_000] {
        let (mut disk, mut stalled_windows) = (ModelDisk::default(), 0);
        for _ in 0..300 {
            // The disk takes 300 commits in a window, and the clients send enough batches for 400.
            let wanted = (WINDOW.as_micros() / disk.pace.gap.as_micros().max(500)) as u64;
            let commits = wanted.min(300);
            let wait = if wanted > commits { WINDOW / 4 } else { Duration::ZERO };
            let work = DiskWork {
                operations: 2 * commits,
                commits,
                rounds: commits as u32,
                log_bytes: load / 5 + 4000 * commits,
                waited: [wait; 2],
                longest_wait: wait / 2,
                ..DiskWork::default()
            };
            disk.report(WINDOW, &work);
            stalled_windows += u32::from(wanted > commits);
        }
        assert!(stalled_windows <= 5, "{load} B/s: {stalled_windows} of 300 windows stalled");
        // Rare stalls of a disk that has recovered keep the gap open, but not the shortage.
        for window in 0..600 {
            let wait = if window % 10 == 0 { WINDOW / 4 } else { Duration::ZERO };
            let (log_bytes, segment_bytes) = (load / 5, load / 5);
            let work = DiskWork {
                operations: 200,
                rounds: 100,
                log_bytes,
                segment_bytes,
                ..DiskWork::default()
            };
            disk.report(WINDOW, &DiskWork { waited: [wait; 2], longest_wait: wait, ..work });
        }
        assert_eq!(disk.pace.shortage, Nothing);
    }
}

#[test]
fn a_limit_in_bytes_is_rarely_tested_again() {
    let mut disk = ModelDisk { has_many_logs: true, ..ModelDisk::default() };
    assert!(disk.run(3, FULL_SPEED, (60_000, 3000), Operations) > 0);
    assert_eq!(disk.run(70, FULL_SPEED, (60_000, 3000), Bytes), 100);
    assert_eq!(disk.run(320, FULL_SPEED, (60_000, 3000), Bytes), 99);
}

#[test]
fn a_busy_disk_that_answers_promptly_is_not_short_of_operations() {
    let mut disk = ModelDisk { is_prompt: true, ..ModelDisk::default() };
    assert_eq!(disk.run(10, FULL_SPEED, (600_000, 500), Operations), 0);
}

#[test]
fn a_trial_waits_for_rounds_that_outlast_its_windows() {
    let mut disk = ModelDisk::default();
    for _ in 0..10 {
        disk.report(WINDOW, &logging());
    }
    assert_eq!(disk.run(10, FULL_SPEED, (60_000, 3000), Bytes), 100);
}

/// A strained window in which all batches are logged, and no round begins.
fn logging() -> DiskWork {
    let (log_bytes, segment_bytes) = (6_000_000, 6_000_000);
    DiskWork {
        operations: 100,
        log_bytes,
        segment_bytes,
        waited: [WINDOW; 2],
        ..DiskWork::default()
    }
}

#[test]
fn a_shortage_that_is_set_holds_under_any_load() {
    for shortage in [Nothing, Bytes, Operations] {
        let mut disk = ModelDisk { gauge: DiskGauge::new(Some(shortage)), ..ModelDisk::default() };
        for load in [FULL_SPEED, 1000] {
            assert_eq!(disk.run(30, load, (60_000, 3000), shortage), 100);
        }
        assert!(disk.pace.gap < Duration::from_micros(1));
    }
}

#[test]
fn a_steady_load_is_logged_again_soon_after_its_disk_was_slow() {
    let mut disk = ModelDisk::default();
    disk.run(20, 100_000, (600_000, 5000), Nothing);
    assert!(disk.run(5, 100_000, (120_000, 5000), Bytes) > 0);
    disk.run(6, 100_000, (600_000, 5000), Nothing);
    assert_eq!(disk.run(60, 100_000, (600_000, 5000), Nothing), 100);
}

#[test]
fn a_prompt_disk_that_is_short_of_bytes_writes_once_but_not_for_a_busy_start() {
    let mut disk = ModelDisk { is_prompt: true, ..ModelDisk::default() };
    assert_eq!(disk.run(2, FULL_SPEED, (500_000, 50_000), Nothing), 100);
    assert!(disk.run(120, FULL_SPEED, (500_000, 50_000), Bytes) >= 95);
}

#[test]
fn a_stall_at_the_start_does_not_keep_a_busy_disk_from_logging() {
    let mut disk = ModelDisk::default();
    assert!(disk.run(2, FULL_SPEED, (200_000, 5000), Bytes) > 0);
    disk.is_prompt = true;
    disk.run(6, FULL_SPEED, (600_000, 5000), Nothing);
    assert!(disk.run(60, FULL_SPEED, (600_000, 5000), Nothing) >= 90);
}

#[test]
fn a_trial_that_carries_less_on_a_busy_disk_is_lost_although_its_waits_are_shorter() {
    let mut disk = ModelDisk::default();
    (0..3).for_each(|_| disk.report(WINDOW, &logging()));
    assert_eq!(disk.pace.shortage, Bytes);
    disk.is_prompt = true;
    disk.run(1, FULL_SPEED, (600_000, 500), Nothing);
    assert_eq!(disk.pace.shortage, Nothing);
}

/// A strained window with these megabytes a second.
fn stalling(operations: u64, [logged, unlogged, segments]: [u64; 3]) -> DiskWork {
    let [log_bytes, unlogged_bytes, segment_bytes] =
        [logged, unlogged, segments].map(|rate| rate * 200_000);
    DiskWork { operations, rounds: 2, log_bytes, unlogged_bytes, segment_bytes, ..logging() }
}

#[test]
fn a_slow_start_does_not_pass_for_the_limit_in_bytes() {
    let mut disk = ModelDisk::default();
    // The creation of files takes most of the disk's operations, and is not counted.
    (0..3).for_each(|_| disk.report(WINDOW, &stalling(10, [12, 0, 0])));
    assert!(disk.run(30, FULL_SPEED, (600_000, 300), Operations) >= 95);
}

#[test]
fn the_segment_writes_of_logged_batches_do_not_win_a_trial_of_writing_once() {
    let mut disk = ModelDisk::default();
    let periods = [([2, 0, 0], Operations), ([22, 0, 1], Bytes), ([0, 3, 17], Operations)];
    for (rates, expected) in periods {
        (0..3).for_each(|_| disk.report(WINDOW, &stalling(60, rates)));
        assert_eq!(disk.pace.shortage, expected);
    }
    assert_eq!(disk.run(30, FULL_SPEED, (600_000, 300), Bytes), 0, "the trial is repeated");
}

/// Just after packing, the checkpoints of the other cores still take most of the disk's operations.
#[test]
fn a_trial_that_wrote_less_than_half_the_bytes_is_not_soon_repeated() {
    let mut disk = ModelDisk::default();
    let periods = [([2, 0, 0], Operations), ([10, 0, 10], Bytes), ([1, 6, 6], Operations)];
    for (rates, expected) in periods {
        (0..3).for_each(|_| disk.report(WINDOW, &stalling(60, rates)));
        assert_eq!(disk.pace.shortage, expected);
    }
    assert_eq!(disk.run(30, FULL_SPEED, (600_000, 300), Bytes), 0);
}

#[test]
fn a_trial_that_lost_to_a_dip_in_the_load_is_soon_repeated() {
    let mut disk = ModelDisk::default();
    let dip = stalling(300, [1, 20, 20]).without_waits();
    let logged = DiskWork { longest_wait: WINDOW / 4, ..stalling(60, [30, 0, 30]) };
    let periods = [stalling(60, [2, 0, 0]), logged, dip];
    for (work, expected) in periods.iter().zip([Operations, Bytes, Operations]) {
        (0..3).for_each(|_| disk.report(WINDOW, work));
        assert_eq!(disk.pace.shortage, expected);
    }
    assert!(disk.run(30, FULL_SPEED, (60_000, 3000), Bytes) >= 60);
}

#[test]
fn a_trial_of_writing_once_outlasts_the_backlog_of_logged_batches() {
    for backlog_windows in [3, 20] {
        let mut disk = ModelDisk::default();
        assert!(disk.run(30, FULL_SPEED, (60_000, 300), Operations) > 0);
        // The disk now has operations to spare. Its bytes go to the segments of logged batches first.
        let mut logged = (0..500).map(|_| {
            disk.report(WINDOW, &stalling(60, [30, 0, 30]));
            disk.pace.shortage
        });
        assert!(logged.any(|it| it == Bytes));
        (0..backlog_windows).for_each(|_| disk.report(WINDOW, &stalling(300, [1, 4, 55])));
        assert_eq!(disk.run(4, FULL_SPEED, (60_000, 3000), Bytes), 100, "{backlog_windows}");
    }
}

/// A start, a stall or another program can make the first measurements say anything.
#[test]
fn no_misleading_start_keeps_the_gauge_wrong() {
    let mut wrong = Vec::new();
    for (load, limits, is_prompt, shortage) in [
        (FULL_SPEED, (60_000, 3000), false, Bytes),
        (FULL_SPEED, (12_000, 3000), false, Bytes),
        (45_000, (60_000, 3000), false, Bytes),
        (FULL_SPEED, (500_000, 50_000), true, Bytes),
        (FULL_SPEED, (60_000, 300), false, Operations),
        (FULL_SPEED, (600_000, 300), false, Operations),
        (FULL_SPEED, (600_000, 1000), false, Operations),
        (FULL_SPEED, (2_000_000, 3000), false, Operations),
        (FULL_SPEED, (600_000, 5000), true, Nothing),
        (20_000, (60_000, 3000), false, Nothing),
    ] {
        let stays_wrong = |seed: &u64| {
            let (mut disk, mut prng) = (ModelDisk::default(), Prng::new(*seed));
            for _ in 0..=prng.below(4) {
                disk.is_prompt = prng.percent(25);
                let limits = (5000 << prng.below(9), 50 << prng.below(9));
                disk.run(1, FULL_SPEED, limits, shortage);
            }
            disk.is_prompt = is_prompt;
            // Three of the longest pauses between trials.
            disk.run(240, load, limits, shortage);
            disk.run(80, load, limits, shortage) < 90
        };
        let seeds = Vec::from_iter((0..30).filter(stays_wrong));
        wrong.extend(seeds.first().map(|seed| (load, limits, *seed, seeds.len())));
    }
    assert!(wrong.is_empty(), "load, limits, first seed, seeds: {wrong:?}");
}

#[test]
fn large_batches_cause_a_trial_only_if_they_stay_logged() {
    for (later, expected) in [([3, 100, 100], Nothing), ([50, 0, 50], Bytes)] {
        let mut disk = ModelDisk::default();
        for rates in [[50, 10, 30]; 6].into_iter().chain([later; 6]) {
            assert_eq!(disk.pace.shortage, Nothing);
            let large_batch_bytes = (rates[0] + rates[1]) * 190_000;
            disk.report(WINDOW, &DiskWork { large_batch_bytes, ..stalling(100, rates) });
        }
        assert_eq!(disk.pace.shortage, expected);
    }
}

#[test]
fn large_batches_that_stall_a_disk_sync_together_instead_of_being_logged() {
    let mut disk = ModelDisk::default();
    let shortages = [(); 300].map(|()| {
        // Partitions that sync alone take smaller writes, and the file system's journal more bytes.
        let (operations, rate) = if disk.pace.shortage == Bytes { (40, 29) } else { (70, 27) };
        let work = stalling(operations, [1, rate, rate]);
        disk.report(WINDOW, &DiskWork { large_batch_bytes: work.unlogged_bytes, ..work });
        disk.pace.shortage
    });
    let windows = |shortage| shortages.iter().filter(|it| **it == shortage).count();
    assert!(windows(Operations) == 0 && windows(Bytes) > 270, "{shortages:?}");
}

impl ModelDisk {
    /// Logs 30 MB/s for a window, while `shards` other shards move partitions as fast as they may. The
    /// disk is strained if those take more than `spare` MB/s. Returns their MB/s.
    fn run_beside_moves(&mut self, shards: u16, spare: u64) -> u64 {
        let allowed = self.pace.maintenance_bytes_per_second.map_or(u64::MAX, |it| it.get());
        let each = allowed.min(400_000_000 / u64::from(shards));
        for shard in 1..=shards {
            let work = DiskWork { maintenance_bytes: each / 5, ..DiskWork::default() };
            self.gauge.report(self.now, ShardId::new(shard), &work);
        }
        let (moved, work) =
            (each * u64::from(shards) / 1_000_000, DiskWork { commits: 20, ..logging() });
        self.report(WINDOW, &if moved > spare { work } else { work.without_waits() });
        moved
    }
}

#[test]
fn the_moves_of_all_shards_take_what_a_disk_can_spare_and_cause_no_shortage() {
    for shards in [1, 16] {
        let mut disk = ModelDisk::default();
        let rates = [(); 500].map(|()| {
            assert_eq!(disk.pace.shortage, Nothing);
            disk.run_beside_moves(shards, 40)
        });
        assert!(rates.iter().filter(|it| **it > 40).count() < rates.len() / 10, "{rates:?}");
        assert!(rates.iter().all(|it| *it >= 20), "{rates:?}");
        assert_eq!([(); 101].map(|()| disk.run_beside_moves(shards, 400))[100], 400);
        assert_eq!(disk.pace, DiskPace::default());
    }
}

#[test]
fn moves_neither_starve_on_a_disk_at_its_limit_nor_hide_its_shortage() {
    let mut disk = ModelDisk::default();
    assert_eq!([(); 9].map(|()| disk.run_beside_moves(4, 0))[8], 16);
    assert_eq!(disk.pace.shortage, Bytes);
    disk.report(10 * WINDOW, &DiskWork::default());
    assert_eq!(disk.pace.maintenance_bytes_per_second, None, "the producers have left");
}

#[test]
fn a_stall_now_and_then_does_not_slow_a_move() {
    let mut disk = ModelDisk::default();
    for window in 0..100 {
        assert_eq!(disk.run_beside_moves(1, if window % 10 == 0 { 0 } else { 400 }), 400);
    }
}
