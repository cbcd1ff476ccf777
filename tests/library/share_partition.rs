//! The state machine of a share partition, with a log and a share coordinator that are only lists.

use core::time::Duration;
use std::collections::BTreeMap;

use millstream::coordinator::share::{DeliveryState, ShareState, StateBatch};
use millstream::log::{BatchRun, BatchRuns};
use millstream::partitions::delivery::AcknowledgeType::{self, Accept, Reject, Release, Renew};
use millstream::partitions::delivery::{
    Acknowledgement, DeadCause, DeliveryRules, Demand, ShareHolder, SharePartition,
};
use millstream::prng::Prng;
use millstream::protocol::ErrorCode;
use millstream::types::{Instant, LeaderEpoch, Offset};

const LOCK: Duration = Duration::from_secs(30);
const RULES: DeliveryRules = DeliveryRules {
    lock: LOCK,
    deliveries_max: 5,
    locks_max: 100,
    is_renewable: true,
    has_dead_letters: false,
};

/// First offset, last offset and delivery count.
type Acquired = (i64, i64, i16);

struct Leader {
    machine: SharePartition,
    /// The first offset and the end of each batch, and whether it is aborted.
    log: Vec<(i64, i64, bool)>,
    stored_start: i64,
    stored: BTreeMap<i64, (i16, DeliveryState)>,
    writing: Option<ShareState>,
    now: Instant,
}

fn holder(member: &str, session: u64) -> ShareHolder {
    ShareHolder { member: member.into(), session }
}

fn restored(start: i64, batches: Vec<StateBatch>, rules: DeliveryRules) -> SharePartition {
    let (leader_epoch, start_offset) = (LeaderEpoch::new(0), Offset::new(start));
    let state = ShareState {
        state_epoch: 1,
        leader_epoch,
        start_offset,
        delivery_complete_count: -1,
        batches,
    };
    SharePartition::new(state, rules, Instant::new(0))
}

impl Leader {
    fn new(rules: DeliveryRules, log: Vec<(i64, i64, bool)>) -> Self {
        let (machine, now) = (restored(0, Vec::new(), rules), Instant::new(0));
        Self { machine, log, stored_start: 0, stored: BTreeMap::new(), writing: None, now }
    }

    fn of_batches(rules: DeliveryRules, batches: i64, records: i64) -> Self {
        Self::new(rules, (0..batches).map(|it| (it * records, (it + 1) * records, false)).collect())
    }

    fn end(&self) -> i64 {
        self.log.last().unwrap().1
    }

    fn fetch(&mut self, member: &str, records_max: i64, is_record_limit: bool) -> Vec<Acquired> {
        let demand = Demand {
            holder: holder(member, 2),
            records_max,
            is_record_limit,
            batch_size: 500,
            bytes_max: u64::MAX,
            first_whole: true,
        };
        let selection = self.machine.select(&demand, Offset::new(self.end()));
        let mut found = BatchRuns::default();
        for wanted in selection.wanted(&demand) {
            let from = wanted.first.get();
            let batches = || self.log.iter().filter(|batch| batch.1 > from);
            let first = batches().next().unwrap().0.max(from);
            let end = wanted.end.get().min(first + wanted.count);
            for &(first, end, is_aborted) in batches().take_while(|batch| batch.0 < end) {
                if end > found.reached.get() {
                    found.reached = Offset::new(end);
                    found.runs.push(BatchRun::new(Offset::new(first), found.reached, is_aborted));
                }
            }
            found.reached = found.reached.max(Offset::new(end));
        }
        let ranges = self.machine.acquire(&demand, &selection, &found, self.now);
        ranges.iter().map(|it| (it.first.get(), it.last.get(), it.delivery_count)).collect()
    }

    fn ack(&mut self, member: &str, first: i64, last: i64, kind: AcknowledgeType) -> ErrorCode {
        let batch = Acknowledgement { first, last, types: [kind].into_iter().collect() };
        let result = self.machine.acknowledge(member, &[batch], self.now);
        result.map_or_else(|failure| failure.code, |_| ErrorCode::None)
    }

    fn begin_write(&mut self) {
        let write = self.machine.take_write(LeaderEpoch::new(0), self.now);
        assert!(write.is_none() || self.writing.is_none(), "one write at a time");
        self.writing = self.writing.take().or(write);
    }

    fn end_write(&mut self, is_stored: bool) {
        let Some(write) = self.writing.take() else { return };
        if is_stored {
            assert!(write.start_offset.get() >= self.stored_start);
            self.stored_start = write.start_offset.get();
            for batch in write.batches {
                for offset in batch.first_offset.get()..=batch.last_offset.get() {
                    let new = (batch.delivery_count, batch.state);
                    let old = self.stored.insert(offset, new);
                    assert!(old < Some(new), "the coordinator would ignore {new:?} after {old:?}");
                }
            }
        }
        self.machine.written(is_stored, self.now);
    }

    fn commit(&mut self) {
        self.begin_write();
        self.end_write(true);
    }

    fn pass(&mut self, time: Duration) -> u64 {
        self.now = self.now.after(time);
        self.machine.expire(self.now)
    }

    fn restart(&mut self) {
        let batches = self.stored.range(self.stored_start..).map(|(offset, (count, state))| {
            let offset = Offset::new(*offset);
            StateBatch {
                first_offset: offset,
                last_offset: offset,
                state: *state,
                delivery_count: *count,
            }
        });
        self.machine = restored(self.stored_start, batches.collect(), self.machine.rules);
        self.writing = None;
    }

    fn start(&self) -> i64 {
        self.machine.start_offset().get()
    }
}

#[test]
fn deliveries_shrink_from_half_of_the_limit_on() {
    let mut leader = Leader::of_batches(RULES, 1, 16);
    let mut deliveries = Vec::new();
    for _ in 0..7 {
        let [(first, last, count)] = leader.fetch("a", 500, false)[..] else { panic!() };
        deliveries.push((first, last, count));
        assert_eq!(leader.ack("a", first, last, Release), ErrorCode::None);
        leader.commit();
    }
    let whole = [(0, 15, 1), (0, 15, 2), (0, 15, 3)];
    assert_eq!(deliveries, [&whole[..], &[(0, 7, 4), (0, 0, 5), (1, 1, 5), (2, 2, 5)]].concat());
    assert_eq!((leader.start(), leader.stored[&2]), (3, (5, DeliveryState::Archived)));
}

#[test]
fn acknowledgements_make_room_at_once_but_only_up_to_twice_the_limit() {
    let mut leader = Leader::of_batches(RULES, 30, 10);
    assert_eq!(leader.fetch("a", 500, false), [(0, 99, 1)]);
    leader.ack("a", 1, 99, Accept);
    assert_eq!(leader.fetch("b", 500, false), []);
    leader.ack("a", 0, 0, Accept);
    assert_eq!(leader.fetch("b", 500, false), [(100, 199, 1)]);
    leader.ack("b", 100, 199, Accept);
    assert_eq!((leader.fetch("a", 500, false), leader.start()), (vec![], 0));
    leader.begin_write();
    let write = leader.writing.as_ref().unwrap();
    assert_eq!((write.batches.len(), write.delivery_complete_count), (1, 200));
    leader.end_write(true);
    assert_eq!((leader.fetch("a", 500, false), leader.start()), (vec![(200, 299, 1)], 200));
}

#[test]
fn a_failed_write_returns_records_to_their_holder_while_the_lock_lasts() {
    let mut leader = Leader::of_batches(RULES, 1, 4);
    leader.fetch("a", 500, false);
    leader.pass(LOCK / 2);
    assert_eq!(leader.ack("a", 0, 1, Renew), ErrorCode::None);
    assert_eq!(leader.ack("a", 0, 3, Accept), ErrorCode::None);
    assert_eq!(leader.ack("a", 0, 3, Accept), ErrorCode::InvalidRecordState);
    leader.begin_write();
    assert_eq!(leader.pass(LOCK / 2), 0);
    leader.end_write(false);
    assert_eq!((leader.machine.held_records(), leader.fetch("b", 9, false)), (2, vec![(2, 3, 2)]));
    assert_eq!(leader.machine.deadline(), Some(leader.now.after(LOCK / 2)));
    assert_eq!(leader.pass(LOCK / 2), 2);
}

#[test]
fn a_late_acknowledgement_waits_until_the_start_offset_after_it_is_stored() {
    let mut leader = Leader::of_batches(DeliveryRules { deliveries_max: 1, ..RULES }, 1, 4);
    leader.fetch("a", 500, false);
    assert!(!leader.machine.store_start_after(0..=3));
    assert_eq!(leader.pass(LOCK), 4);
    leader.begin_write();
    leader.end_write(false);
    assert_eq!((leader.machine.start_offset().get(), leader.stored.len()), (4, 0));
    assert_eq!(leader.ack("a", 0, 3, Accept), ErrorCode::None);
    assert!(leader.machine.store_start_after(0..=3));
    leader.commit();
    assert_eq!(leader.stored_start, 4);
    assert!(!leader.machine.store_start_after(0..=3));
}

#[test]
fn the_end_of_an_earlier_session_releases_nothing_of_a_later_one() {
    let mut leader = Leader::of_batches(RULES, 1, 4);
    leader.fetch("a", 500, false);
    assert!(!leader.machine.release(&holder("a", 1)) && !leader.machine.release(&holder("b", 2)));
    assert!(leader.machine.release(&holder("a", 3)));
}

#[test]
fn only_writes_current_locks_and_recent_dead_letters_prevent_a_reload() {
    let mut leader = Leader::of_batches(DeliveryRules { has_dead_letters: true, ..RULES }, 1, 4);
    let may_reload = |it: &Leader, first_session| it.machine.may_reload(first_session, it.now);
    leader.fetch("a", 500, false);
    assert!(!may_reload(&leader, 2) && may_reload(&leader, 3));
    leader.ack("a", 0, 0, Reject);
    leader.pass(LOCK / 3);
    assert!(!may_reload(&leader, 3));
    leader.commit();
    assert!(!may_reload(&leader, 3));
    leader.pass(LOCK / 3);
    assert!(may_reload(&leader, 3));
}

#[test]
fn dead_records_hold_the_start_offset_until_their_letters_are_written() {
    let rules = DeliveryRules { deliveries_max: 2, has_dead_letters: true, ..RULES };
    let mut leader = Leader::of_batches(rules, 1, 2);
    let dead = |leader: &mut Leader| -> Vec<_> {
        leader.machine.take_dead().iter().map(|it| (it.first.get(), it.cause)).collect()
    };
    leader.fetch("a", 500, false);
    leader.ack("a", 0, 0, Reject);
    leader.pass(LOCK);
    assert_eq!(dead(&mut leader), [], "the state is stored first");
    leader.commit();
    assert_eq!(dead(&mut leader), [(0, DeadCause::Rejected)]);
    assert_eq!(leader.fetch("a", 500, false), [(1, 1, 2)]);
    leader.pass(LOCK);
    leader.commit();
    leader.restart();
    assert_eq!(dead(&mut leader), [(0, DeadCause::Rejected), (1, DeadCause::Exhausted)]);
    leader.machine.follow_log_start(Offset::new(5), leader.now);
    assert_eq!(leader.start(), 0);
    leader.machine.archived(Offset::new(0), Offset::new(1));
    leader.commit();
    assert_eq!(leader.start(), 5);
}

/// Members that act at random, and what they know about each offset.
struct Members {
    leader: Leader,
    dice: Prng,
    /// The member and the expiry of each delivery that is neither acknowledged nor expired.
    held: BTreeMap<i64, (&'static str, Instant)>,
    /// The last delivery count since the last restart.
    counts: BTreeMap<i64, i16>,
    /// The highest delivery count of each offset that a member has ever seen.
    delivered: BTreeMap<i64, i16>,
    /// The offsets that a member has ever accepted or rejected.
    finished: BTreeMap<i64, AcknowledgeType>,
}

impl Members {
    fn new(seed: u64) -> Self {
        let (mut dice, mut log, mut end) = (Prng::new(seed), Vec::new(), 0);
        while end < 300 {
            let first = end + if dice.percent(15) { dice.below(80) as i64 } else { 0 };
            end = first + 1 + dice.below(12) as i64;
            log.push((first, end, dice.percent(15)));
        }
        let rules =
            DeliveryRules { deliveries_max: 2 + dice.below(5) as i16, locks_max: 40, ..RULES };
        let (held, counts, delivered, finished) = Default::default();
        Self { leader: Leader::new(rules, log), dice, held, counts, delivered, finished }
    }

    fn fetch(&mut self, member: &'static str) {
        let (records_max, is_limit) = (1 + self.dice.below(30) as i64, self.dice.percent(50));
        let ranges = self.leader.fetch(member, records_max, is_limit);
        assert!(!is_limit || ranges.iter().map(|it| it.1 - it.0 + 1).sum::<i64>() <= records_max);
        for (offset, count) in ranges.iter().flat_map(|it| (it.0..=it.1).map(|at| (at, it.2))) {
            let leader = &self.leader;
            assert!(!leader.log.iter().any(|it| it.2 && (it.0..it.1).contains(&offset)));
            assert!(offset >= leader.stored_start && count <= leader.machine.rules.deliveries_max);
            assert!(leader.stored.get(&offset).is_none_or(|it| it.1 == DeliveryState::Available));
            assert_eq!(self.held.insert(offset, (member, leader.now.after(LOCK))), None);
            assert!(self.counts.insert(offset, count).is_none_or(|before| before + 1 == count));
            let highest = self.delivered.entry(offset).or_default();
            *highest = count.max(*highest);
        }
    }

    fn acknowledge(&mut self, kinds: &[AcknowledgeType]) {
        let index = self.dice.below(self.held.len() as u64 + 1) as usize;
        let Some((&first, &(member, _))) = self.held.iter().nth(index) else { return };
        let own = (first..).take_while(|at| self.held.get(at).is_some_and(|it| it.0 == member));
        let last = own.take(1 + self.dice.below(15) as usize).last().unwrap();
        let kind = kinds[self.dice.below(kinds.len() as u64) as usize];
        assert_eq!(self.leader.ack("x", first, last, kind), ErrorCode::InvalidRecordState);
        assert_eq!(self.leader.ack(member, first, last, kind), ErrorCode::None);
        for offset in first..=last {
            match kind {
                Renew => self.held.insert(offset, (member, self.leader.now.after(LOCK))),
                _ => self.held.remove(&offset),
            };
            self.finished.extend(matches!(kind, Accept | Reject).then_some((offset, kind)));
        }
    }

    fn step(&mut self, has_faults: bool) {
        let start = self.leader.start();
        match self.dice.below(100) {
            0..25 => {
                let member = ["a", "b", "c"][self.dice.below(3) as usize];
                self.fetch(member);
            }
            25..60 => self.acknowledge(&[Accept, Accept, Release, Release, Reject, Renew]),
            60..75 => self.leader.begin_write(),
            75..90 => self.leader.end_write(!has_faults || self.dice.percent(80)),
            90..99 => {
                self.leader.pass(LOCK / 3);
                self.held.retain(|_, (_, expires)| *expires > self.leader.now);
            }
            _ if has_faults => {
                self.leader.restart();
                self.held.clear();
                return self.counts.clear();
            }
            _ => {}
        }
        assert!(self.leader.start() >= start);
        assert!(self.held.keys().all(|offset| *offset >= self.leader.start()));
    }
}

#[test]
fn every_record_has_one_holder_at_a_time_and_ends_finished_or_exhausted() {
    for seed in 0..100 {
        let mut members = Members::new(seed);
        let steps = (0..50_000).find(|step| {
            members.step(*step < 600);
            members.leader.stored_start == members.leader.end()
        });
        assert!(steps.is_some(), "seed {seed} is stuck at offset {}", members.leader.start());
        let limit = members.leader.machine.rules.deliveries_max;
        for offset in members.leader.log.iter().filter(|it| !it.2).flat_map(|it| it.0..it.1) {
            let is_exhausted = members.delivered.get(&offset) == Some(&limit);
            assert!(is_exhausted || members.finished.contains_key(&offset), "{seed}: {offset}");
        }
    }
}
