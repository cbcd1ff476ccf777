//! A disk's budget, on a model of a disk with limits on its bytes and its operations.

use super::DiskShortage::{Bytes, Nothing, Operations};
use super::*;

const MB: u64 = 1_000_000;
const REPORT: Duration = Duration::from_millis(10);
const REPORTS_PER_SECOND: u64 = 100;

fn rates(megabytes: u64, operations_per_second: u64) -> DiskRates {
    DiskRates { bytes_per_second: megabytes * MB, operations_per_second }
}

struct Disk {
    budget: DiskBudget,
    now: Instant,
}

impl Disk {
    fn known(rates: DiskRates) -> Self {
        let mut it = Self::unknown(None);
        it.budget.know(rates);
        it
    }

    fn unknown(fixed: Option<DiskShortage>) -> Self {
        Self { budget: DiskBudget::new(fixed), now: Instant::new(1 << 50) }
    }

    /// Each of `shards` reports an equal part of `load` MB/s, which the disk takes at the rates
    /// `taken`, with long waits for a percentage of the time. Returns the first shard's pace.
    fn run(
        &mut self,
        millis: u64,
        shards: u16,
        load: u64,
        taken: DiskRates,
        waits: u32,
    ) -> DiskPace {
        let part = |rate: u64| rate / REPORTS_PER_SECOND / u64::from(shards);
        let work = DiskWork {
            operations: part(taken.operations_per_second),
            written_bytes: part(taken.bytes_per_second),
            appended_bytes: part(load * MB),
            waited: REPORT / 100 * waits,
            ..DiskWork::default()
        };
        let mut pace = DiskPace::default();
        for _ in 0..millis * REPORTS_PER_SECOND / 1000 {
            self.now = self.now.after(REPORT);
            for shard in (0..shards).rev() {
                pace = self.budget.report(self.now, ShardId::new(shard), &work);
            }
        }
        pace
    }

    fn calm(&mut self, millis: u64, load: u64) -> DiskPace {
        self.run(millis, 1, load, rates(load, 100), 0)
    }
}

#[test]
fn each_burst_is_written_once_from_its_second_report_on_and_needs_no_wait_for_that() {
    for megabytes in [20, 60, 125, 200, 3000] {
        let mut disk = Disk::known(rates(megabytes, 3000));
        for _ in 0..3 {
            assert_eq!(disk.calm(12_000, megabytes * 15 / 100).shortage, Nothing);
            assert_eq!(disk.calm(20, megabytes * 3 / 4).shortage, Bytes);
            assert_eq!(disk.calm(8000, megabytes * 3 / 4).shortage, Bytes);
        }
    }
}

#[test]
fn a_disk_that_is_not_known_yet_is_taken_for_a_slow_one() {
    let mut disk = Disk::unknown(None);
    assert_eq!(disk.calm(1000, 45).shortage, Bytes);
    disk.budget.know(rates(2000, 50_000));
    assert_eq!(disk.calm(300, 45).shortage, Nothing);
}

#[test]
fn the_shards_divide_the_operations_and_one_takes_what_the_others_leave() {
    for (shards, used, own) in [(1, 2700, 2700), (9, 2700, 300), (9, 900, 1900)] {
        let pace = Disk::known(rates(100, 3000)).run(1000, shards, 9, rates(18, used), 0);
        assert_eq!(pace.operations_per_second.unwrap().get(), own);
        assert_eq!(pace.shortage, if used > 2000 { Operations } else { Nothing });
        assert_eq!(pace.wants_few_logs, used > 2000);
    }
}

#[test]
fn the_writes_that_a_file_system_adds_come_out_of_the_operations() {
    let (mut disk, mut device_writes) = (Disk::known(rates(1000, 3000)), 7_000_000);
    // Returns the operations that the shard may begin in a second, and the writes in use.
    let mut run = |taken: DiskRates, writes_per_second: u64| {
        let mut pace = DiskPace::default();
        for _ in 0..15 {
            device_writes += writes_per_second / 5;
            pace = disk.run(200, 1, 9, taken, 0);
            disk.budget.count_device_writes(device_writes);
        }
        (pace.operations_per_second.unwrap().get(), pace.used.operations_per_second)
    };
    let (allowed, used) = run(rates(18, 1400), 2800);
    assert!((1350..1400).contains(&allowed) && (2700..=2800).contains(&used), "{allowed} {used}");
    assert_eq!(run(rates(18, 1400), 700), (2700, 1400), "merged writes earn nothing");
    assert_eq!(run(rates(200, 100), 1500).0, 2700, "the pieces of large writes cost nothing");
    assert_eq!(run(rates(1, 100), 50_000).0, 1350, "other programs take half at most");
}

#[test]
fn maintenance_gets_half_of_what_the_load_leaves_and_no_limit_without_producers() {
    let mut disk = Disk::known(rates(160, 3000));
    let mut left =
        |load| disk.calm(3000, load).maintenance_bytes_per_second.map(|it| it.get() / MB);
    assert_eq!([8, 100, 150, 0].map(&mut left), [Some(63), Some(15), Some(10), None]);
}

#[test]
fn shards_divide_the_allowance_and_keep_little_of_it_while_they_yield() {
    let total = |shards: u16, yields: bool| {
        let mut disk = Disk::known(rates(160, 3000));
        let work = DiskWork {
            appended_bytes: 1,
            maintenance_bytes: MB,
            holds_maintenance: true,
            yields,
            ..DiskWork::default()
        };
        let mut pace = DiskPace::default();
        for report in 0..50 * shards {
            disk.now = disk.now.after(REPORT / u32::from(shards));
            pace = disk.budget.report(disk.now, ShardId::new(report % shards), &work);
        }
        (pace.maintenance_bytes_per_second.unwrap().get() * u64::from(shards) + MB / 2) / MB
    };
    assert_eq!([1, 2, 192].map(|shards| total(shards, false)), [72; 3]);
    assert_eq!([1, 2, 192].map(|shards| total(shards, true)), [4, 8, 10]);
}

#[test]
fn a_job_takes_what_slower_jobs_leave_and_its_cached_reads_prove_nothing_of_the_disk() {
    let (mut disk, mut pace) = (Disk::known(rates(160, 3000)), DiskPace::default());
    for _ in 0..50 {
        disk.now = disk.now.after(REPORT);
        for (shard, maintenance_bytes) in [(2, MB / 100), (1, MB / 100), (0, 8 * MB)] {
            let work = DiskWork { appended_bytes: 1, maintenance_bytes, ..DiskWork::default() };
            pace = disk.budget.report(disk.now, ShardId::new(shard), &work);
        }
    }
    assert!((69..=70).contains(&(pace.maintenance_bytes_per_second.unwrap().get() / MB)));
    assert_eq!(pace.assumed, Some(rates(160, 3000)));
}

#[test]
fn one_stall_changes_nothing_however_long_it_is() {
    let mut disk = Disk::known(rates(500, 20_000));
    for millis in [200, 400, 5000] {
        disk.calm(1000, 50);
        disk.run(millis, 1, 0, DiskRates::default(), 100);
        assert_eq!(disk.calm(400, 50).assumed, Some(rates(500, 20_000)));
    }
}

#[test]
fn a_saturated_disk_lowers_its_bytes_and_remembers_that_at_the_next_burst() {
    let mut disk = Disk::known(rates(2000, 50_000));
    let pace = disk.run(1000, 1, 50, rates(100, 2000), 90);
    assert_eq!((pace.shortage, pace.assumed.unwrap().operations_per_second), (Bytes, 50_000));
    assert!((90..110).contains(&(pace.assumed.unwrap().bytes_per_second / MB)), "{pace:?}");
    assert_eq!(disk.calm(60_000, 15).shortage, Nothing);
    assert_eq!(disk.calm(30, 75).shortage, Bytes);
    assert_eq!(disk.calm(600_000, 1).assumed, Some(rates(2000, 50_000)));
}

#[test]
fn operations_fall_only_if_the_bytes_fall_further_and_soon_recover() {
    let operations = |pace: DiskPace| pace.assumed.unwrap().operations_per_second;
    let mut disk = Disk::known(rates(2000, 50_000));
    assert_eq!(operations(disk.run(2000, 1, 56, rates(112, 300), 100)), 50_000);
    assert!((290..310).contains(&operations(disk.run(1000, 1, 5, rates(5, 300), 100))));
    assert_eq!(operations(disk.calm(40_000, 1)), 50_000);
}

#[test]
fn a_disk_that_takes_hardly_any_bytes_from_the_start_is_short_of_operations() {
    let mut disk = Disk::unknown(None);
    let operations = |pace: DiskPace| pace.assumed.unwrap().operations_per_second;
    assert!((290..310).contains(&operations(disk.run(1000, 1, 5, rates(5, 300), 100))));
    // Long waits that remain at a lower pace are the disk's latency.
    assert!(operations(disk.run(5000, 1, 5, rates(5, 200), 100)) >= 290);
}

#[test]
fn slow_commits_of_a_light_load_leave_the_operations() {
    let pace = Disk::known(rates(125, 3000)).run(3000, 1, 1, rates(2, 100), 100);
    assert_eq!(pace.assumed.unwrap().operations_per_second, 3000);
}

#[test]
fn uneven_windows_do_not_leave_the_operations_at_the_lowest_one() {
    let mut disk = Disk::known(rates(150, 3000));
    disk.run(2000, 1, 50, rates(100, 3000), 100);
    for (megabytes, operations) in [(50, 1000), (30, 5000), (20, 800), (10, 5000)] {
        disk.run(800, 1, megabytes, rates(megabytes, operations), 100);
    }
    let assumed = disk.calm(10, 1).assumed.unwrap();
    assert!((2000..3000).contains(&assumed.operations_per_second), "{assumed:?}");
}

#[test]
fn operations_that_a_disk_takes_without_waits_raise_its_figure_up_to_the_known_one() {
    let mut disk = Disk::known(rates(2000, 3000));
    disk.run(2000, 1, 56, rates(112, 300), 100);
    disk.run(1000, 1, 5, rates(5, 300), 100);
    let mut after = |taken| disk.run(400, 1, 5, rates(10, taken), 0).assumed.unwrap();
    assert!((1450..1550).contains(&after(2000).operations_per_second));
    assert!((2950..=3000).contains(&after(9000).operations_per_second));
}

#[test]
fn a_disk_with_long_latencies_that_keeps_up_keeps_its_rates() {
    let pace = Disk::known(rates(200, 300)).run(60_000, 1, 5, rates(10, 100), 40);
    assert_eq!((pace.shortage, pace.assumed), (Nothing, Some(rates(200, 300))));
}

#[test]
fn the_operator_s_bottleneck_holds_under_any_load() {
    for fixed in [Nothing, Bytes, Operations] {
        let mut disk = Disk::unknown(Some(fixed));
        let (light, heavy) = (disk.calm(1000, 1), disk.calm(1000, 90));
        assert_eq!([light.shortage, heavy.shortage], [fixed; 2]);
        assert!(light.gap.is_zero());
        assert_eq!(heavy.operations_per_second.is_none(), fixed == Nothing);
        assert!(heavy.maintenance_bytes_per_second.is_some());
    }
}
