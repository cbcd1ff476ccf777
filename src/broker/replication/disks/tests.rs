//! Three brokers with modelled disks, in steps of a millisecond.

use super::DiskCondition::{Hung, Slow, Sound};
use super::*;
use crate::io::{AnsweringDisk, DiskOp, FileName};
use crate::replication::tests::{at, broker, image, partition};

const DIRECTORY: Uuid = Uuid::from_halves(7, 7);

#[derive(Clone, Copy, Debug)]
enum ModelSpeed {
    Millis(u64),
    /// This many writes complete at once in each 100 ms, and the next one waits for the rest.
    Throttled(u64),
    StalledUntil(u64),
    /// The disk works only in the first 70 ms of each period, which is enough for a whole probe.
    Pulsing {
        period: u64,
        stalls_opens: bool,
    },
}
use ModelSpeed::{Millis, Pulsing, StalledUntil, Throttled};

#[derive(Default)]
struct ModelBroker {
    meter: WaitMeter,
    judge: DiskJudge,
    conditions: DiskConditions,
    durable_at: u64,
    probing: Option<(u64, u32, DiskOp)>,
    files: Option<AnsweringDisk>,
    /// The current 100 ms, and the writes in them.
    slice: (u64, u64),
}

impl ModelBroker {
    fn write(&mut self, now: u64, speed: ModelSpeed) -> u64 {
        self.slice = (now / 100, if self.slice.0 == now / 100 { self.slice.1 + 1 } else { 1 });
        match speed {
            Millis(millis) => now + millis,
            Throttled(writes) if self.slice.1 > writes => (now + 1).next_multiple_of(100),
            Throttled(_) => now + 1,
            StalledUntil(end) => end.max(now + 1),
            Pulsing { period, .. } if now % period >= 70 => now.next_multiple_of(period),
            Pulsing { .. } => now + 1,
        }
    }
}

#[derive(Default)]
struct ModelCluster {
    brokers: [ModelBroker; 3],
    now: u64,
    is_idle: bool,
    is_disabled: bool,
    /// The first broker runs only once in this many milliseconds.
    starved_millis: u64,
    reports: usize,
}

impl ModelCluster {
    /// Returns the verdicts on the first broker's disk that the second one sees, without repeats.
    fn run(&mut self, seconds: u64, own: ModelSpeed, others: ModelSpeed) -> Vec<DiskCondition> {
        let (image, directories) = (image(), [(DIRECTORY, FileName::new("/data"))]);
        let mut seen = Vec::new();
        for _ in 0..seconds * 1000 {
            self.now += 1;
            let facts = [1, 2, 3].map(|node| JudgeFacts {
                now: at(self.now),
                own: broker(node),
                image: &image,
                directories: &directories,
                is_enabled: !self.is_disabled,
                hung_after: Duration::from_secs(27),
            });
            if self.now.is_multiple_of(self.starved_millis.max(1)) {
                self.turn(0, own, &facts);
            }
            (1..3).for_each(|index| self.turn(index, others, &facts));
            let condition = self.brokers[1].conditions.of(NodeId::new(1), DIRECTORY);
            seen.push(if condition.gives_way() { condition } else { Sound });
        }
        seen.dedup();
        seen
    }

    fn turn(&mut self, index: usize, speed: ModelSpeed, facts: &[JudgeFacts<'_>; 3]) {
        let (it, now, own) = (&mut self.brokers[index], self.now, &facts[index]);
        if let Some((_, token, op)) = it.probing.take_if(|it| it.0 <= now) {
            let result = it.files.get_or_insert_with(|| AnsweringDisk::new(1 << 30)).answer(op);
            it.judge.disk_answered(own, token, result);
        }
        if let Some(waits) = it.meter.check(own.now, |_| now < it.durable_at) {
            it.judge.take_waits(own, &waits);
        }
        if it.durable_at <= now && !self.is_idle && now.is_multiple_of(2) {
            it.durable_at = it.write(now, speed);
            let append = AwaitedAppend { id: partition(0), end: None, is_delayed: false };
            it.meter.awaits(own.now, DIRECTORY, append);
        }
        if it.judge.deadline().is_some_and(|due| due <= own.now) {
            it.judge.tick(own);
        }
        while let Some(output) = self.brokers[index].judge.next_output() {
            let it = &mut self.brokers[index];
            match output {
                JudgeOutput::Disk(token, op) => {
                    let is_cached = matches!(speed, Pulsing { stalls_opens: false, .. })
                        && matches!(op, DiskOp::Open { .. });
                    let done_at = if is_cached { now + 1 } else { it.write(now, speed) };
                    it.probing = Some((done_at, token, op));
                }
                JudgeOutput::Publish(conditions) => it.conditions = conditions,
                JudgeOutput::Report(to, report) => {
                    assert_eq!(DiskReport::parse(&report.text()).as_ref(), Some(&report));
                    let to = to.get() as usize - 1;
                    self.brokers[to].judge.take_report(&facts[to], report);
                    self.reports += 1;
                }
                JudgeOutput::Log(_) => {}
            }
        }
    }
}

const QUICK: ModelSpeed = Millis(1);

#[test]
fn a_slow_disk_gives_way_until_it_heals_whether_busy_or_idle() {
    for speed in [Throttled(20), Throttled(4), Millis(15), Millis(249)] {
        for is_idle in [false, true] {
            let mut cluster = ModelCluster::default();
            assert_eq!((cluster.run(5, QUICK, QUICK), cluster.reports), (vec![Sound], 0));
            assert_eq!(cluster.run(6, speed, QUICK), [Sound, Slow], "{speed:?}");
            cluster.is_idle = is_idle;
            assert_eq!(cluster.run(60, speed, QUICK), [Slow], "{speed:?}");
            assert_eq!(cluster.run(10, QUICK, QUICK), [Slow, Sound], "{speed:?}");
            cluster.is_idle = true;
            cluster.run(20, QUICK, QUICK);
            assert!(cluster.brokers.iter().all(|it| it.judge.deadline().is_none()));
        }
    }
}

#[test]
fn a_disk_that_is_quick_between_its_stalls_gives_way() {
    for (period, stalls_opens) in [(320, false), (470, false), (1020, false), (1020, true)] {
        let speed = Pulsing { period, stalls_opens };
        let mut cluster = ModelCluster::default();
        cluster.run(5, QUICK, QUICK);
        assert_eq!(cluster.run(12, speed, QUICK), [Sound, Slow], "{speed:?}");
        assert_eq!(cluster.run(60, speed, QUICK), [Slow], "{speed:?}");
        assert_eq!(cluster.run(20, QUICK, QUICK), [Slow, Sound], "{speed:?}");
        assert_eq!(cluster.run(60, speed, speed), [Sound], "{speed:?}");
    }
}

#[test]
fn equally_slow_disks_stay() {
    let mut cluster = ModelCluster::default();
    for speed in [QUICK, Millis(50), QUICK, Throttled(4), QUICK, StalledUntil(58_000)] {
        assert_eq!(cluster.run(10, speed, speed), [Sound], "{speed:?}");
    }
}

#[test]
fn the_bottleneck_among_saturated_disks_stays() {
    // The load is 50 writes in 100 ms, so only the first disk makes appends wait.
    let mut cluster = ModelCluster::default();
    assert_eq!(cluster.run(60, Throttled(40), Throttled(51)), [Sound]);
    assert_eq!(cluster.brokers[1].conditions.worst_of(NodeId::new(1)), DiskCondition::Suspect);
}

#[test]
fn a_short_stall_and_a_starved_process_are_not_slow_disks() {
    let mut cluster = ModelCluster::default();
    cluster.run(5, QUICK, QUICK);
    assert_eq!(cluster.run(10, StalledUntil(7_400), QUICK), [Sound]);
    cluster.starved_millis = 80;
    assert_eq!(cluster.run(20, QUICK, QUICK), [Sound]);
}

#[test]
fn an_intended_delay_is_not_a_wait_for_the_disk_but_a_stall_is() {
    let longest_wait = |is_delayed, durable_at| {
        let mut meter = WaitMeter::default();
        meter.awaits(at(0), DIRECTORY, AwaitedAppend { id: partition(0), end: None, is_delayed });
        let windows = (1..5_000).filter_map(|now| meter.check(at(now), |_| now < durable_at));
        windows.flatten().map(|(_, waits)| waits.at_most().as_millis()).max()
    };
    assert_eq!(longest_wait(false, 25), Some(25));
    assert_eq!(longest_wait(true, 25), None);
    assert_eq!(longest_wait(true, 3_000), Some(3_000));
}

#[test]
fn each_relapse_keeps_a_disk_away_for_longer() {
    let mut cluster = ModelCluster::default();
    let absences = [(); 4].map(|()| {
        assert_eq!(cluster.run(8, Millis(50), QUICK), [Sound, Slow]);
        (0..100).take_while(|_| cluster.run(1, QUICK, QUICK) == [Slow]).count()
    });
    assert!(absences.is_sorted() && absences[0] < 10 && absences[3] >= 40, "{absences:?}");
}

#[test]
fn the_setting_ends_a_verdict_but_a_hung_disk_still_gives_way() {
    let mut cluster = ModelCluster::default();
    cluster.run(6, Millis(50), QUICK);
    cluster.is_disabled = true;
    assert_eq!(cluster.run(14, Millis(50), QUICK), [Slow, Sound]);
    assert_eq!(cluster.run(26, StalledUntil(50_000), QUICK), [Sound]);
    assert_eq!(cluster.run(7, StalledUntil(50_000), QUICK), [Sound, Hung, Sound]);
}

#[test]
fn a_report_keeps_its_spelling_and_may_have_unknown_words() {
    let text = format!("node=1 epoch=10 asks=1 wait=5 trial=6 probed=7 probe=8 {DIRECTORY}=2");
    let report = DiskReport::parse(&format!("later=1 {text} word x=y")).unwrap();
    assert_eq!((report.text(), report.directories[&DIRECTORY]), (text, Slow));
    for text in ["", "node=1", "node=-1 epoch=1", "node=99999999999 epoch=1"] {
        assert_eq!(DiskReport::parse(text), None);
    }
}

#[test]
fn a_disk_that_keeps_pausing_is_named_for_a_minute_and_does_not_give_way() {
    let mut cluster = ModelCluster::default();
    let pausing = |it: &ModelCluster| {
        it.brokers.each_ref().map(|b| b.judge.is_pausing(at(it.now), DIRECTORY))
    };
    for pauses in 1..=3 {
        assert_eq!(cluster.run(3, StalledUntil(cluster.now + 200), QUICK), [Sound]);
        assert_eq!(pausing(&cluster), [pauses == 3, false, false]);
    }
    cluster.run(60, QUICK, QUICK);
    assert_eq!(pausing(&cluster), [false; 3]);
}
