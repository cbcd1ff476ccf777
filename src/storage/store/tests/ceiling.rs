//! The gap between rounds, on a model of a disk that stalls once its allowance is used up.

use super::*;

const WINDOW: Duration = Duration::from_millis(200);
const STALL: Duration = Duration::from_millis(30);
/// The operations that an idle disk saves up.
const CREDIT_MAX: u64 = 150;
/// Rounds at this gap use up 3,000 operations a second.
const GAP_AT_LIMIT: Duration = Duration::from_millis(10);

struct ThrottledDisk {
    gauge: DiskGauge,
    now: Instant,
    /// Operations a second.
    limit: u64,
    credit: u64,
    operations_per_round: u64,
    stall: Duration,
    /// The syncs of a window that are shared, and so never reach the disk.
    spared_operations: u64,
}

impl ThrottledDisk {
    fn new() -> Self {
        let gauge = DiskGauge::new(Some(DiskShortage::Bytes));
        Self {
            gauge,
            now: Instant::default(),
            limit: 3000,
            credit: 0,
            operations_per_round: 30,
            stall: STALL,
            spared_operations: 0,
        }
    }

    /// A disk whose limit the gauge has found.
    fn known() -> Self {
        let mut disk = Self::new();
        disk.run(10);
        assert!(disk.gap() > GAP_AT_LIMIT);
        disk
    }

    fn gap(&self) -> Duration {
        self.gauge.pace().gap
    }

    /// Returns the number of windows with a stall.
    fn run(&mut self, seconds: u32) -> usize {
        (0..5 * seconds).filter(|_| self.window(false)).count()
    }

    #[track_caller]
    fn assert_gap_is_gone_after(&mut self, seconds: u32) {
        self.run(seconds);
        assert!(self.gap() < GAP_AT_LIMIT / 100, "{:?}", self.gap());
    }

    /// Returns whether the window had a stall.
    fn window(&mut self, has_accident: bool) -> bool {
        let gap = self.gap().as_micros().max(1000) as u64;
        let wanted = self.operations_per_round * WINDOW.as_micros() as u64 / gap;
        let allowed = self.credit + self.limit / 5;
        let (operations, stalls) = (wanted.min(allowed), has_accident || wanted > allowed);
        self.credit = (allowed - operations).min(CREDIT_MAX);
        let wait = if stalls { self.stall } else { Duration::ZERO };
        let work = DiskWork {
            operations: operations + self.spared_operations,
            spared_operations: self.spared_operations,
            rounds: 2,
            waited: [2 * wait; 2],
            longest_wait: wait,
            ..DiskWork::default()
        };
        self.now = self.now.after(WINDOW);
        self.gauge.report(self.now, ShardId::FIRST, &work);
        stalls
    }
}

#[test]
fn a_steady_load_stays_just_below_the_rate_at_which_its_disk_stalls() {
    let (mut disk, mut stalls) = (ThrottledDisk::known(), 0);
    for _ in 0..400 {
        stalls += disk.run(1);
        assert!(disk.gap() < GAP_AT_LIMIT * 13 / 10, "{:?}", disk.gap());
    }
    assert!(stalls <= 30, "{stalls} of 2,000 windows stalled");
}

#[test]
fn the_gap_follows_the_load_without_a_stall() {
    let mut disk = ThrottledDisk::known();
    disk.operations_per_round = 6;
    assert_eq!(disk.run(10), 0);
    assert!(disk.gap() < GAP_AT_LIMIT * 13 / 50, "{:?}", disk.gap());
    for operations in 7..=30 {
        disk.operations_per_round = operations;
        assert_eq!(disk.run(1), 0, "{operations}");
    }
}

#[test]
fn shared_syncs_do_not_count_against_the_ceiling() {
    let mut disk = ThrottledDisk::known();
    disk.spared_operations = 500;
    assert_eq!(disk.run(10), 0);
    assert!(disk.gap() < GAP_AT_LIMIT * 11 / 10, "{:?}", disk.gap());
}

#[test]
fn single_accidents_leave_the_gap_and_do_not_add_up() {
    let mut disk = ThrottledDisk::known();
    for _ in 0..11 {
        assert_eq!(disk.run(6), 0);
        let gap = disk.gap();
        disk.operations_per_round = 28;
        disk.window(true);
        disk.operations_per_round = 30;
        assert_eq!(disk.gap(), gap);
        assert!(gap < GAP_AT_LIMIT * 12 / 10, "{gap:?}");
    }
}

#[test]
fn waits_that_are_too_short_for_a_strain_correct_a_ceiling_that_is_too_high() {
    let mut disk = ThrottledDisk::known();
    (disk.limit, disk.stall) = (2800, Duration::from_millis(13));
    assert!(disk.run(10) > 0);
    assert_eq!(disk.run(30), 0);
}

#[test]
fn a_lowered_limit_is_found() {
    let mut disk = ThrottledDisk::known();
    disk.limit = 1500;
    assert!(disk.run(20) > 0);
    assert_eq!(disk.run(30), 0);
}

#[test]
fn the_gap_never_outgrows_the_stall_that_it_avoids() {
    let mut disk = ThrottledDisk::known();
    (disk.limit, disk.operations_per_round) = (1_000_000, 300);
    let gaps = (0..50).map(|_| {
        disk.window(false);
        disk.gap()
    });
    assert_eq!(gaps.max(), Some(STALL));
    assert!(disk.gap() < GAP_AT_LIMIT / 100, "a gap that does not help is kept");
}

#[test]
fn a_crawling_disk_loses_its_gap_soon_after_it_recovers() {
    let mut disk = ThrottledDisk { limit: 200, operations_per_round: 2, ..ThrottledDisk::new() };
    assert!(disk.run(60) > 0);
    disk.limit = 1_000_000;
    disk.assert_gap_is_gone_after(8);
}

#[test]
fn a_raised_limit_is_found() {
    let mut disk = ThrottledDisk::known();
    disk.limit = 1_000_000;
    disk.assert_gap_is_gone_after(90);
}

#[test]
fn stalls_below_the_ceiling_refute_it_instead_of_lowering_it() {
    for calm_windows in 1..4 {
        let mut disk = ThrottledDisk::known();
        disk.limit = 1_000_000;
        // The load dips, and the gap has not followed yet.
        disk.operations_per_round = 28;
        disk.window(true);
        (0..calm_windows).for_each(|_| assert!(!disk.window(false)));
        disk.operations_per_round = 20;
        disk.window(true);
        disk.operations_per_round = 34;
        disk.assert_gap_is_gone_after(8);
    }
}

#[test]
fn one_slow_spell_sets_no_ceiling() {
    let mut disk = ThrottledDisk { limit: 2000, ..ThrottledDisk::new() };
    (0..3).for_each(|_| assert!(disk.window(false)));
    disk.limit = 1_000_000;
    disk.assert_gap_is_gone_after(8);
}
