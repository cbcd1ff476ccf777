//! Tests of the high watermark and the in-sync replicas.

use super::DiskCondition::{Hung, Slow, Sound, Suspect};
use super::*;
use crate::metadata::PartitionState;
use crate::partition::HandoverBar;
use crate::protocol::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, PartitionResult, TopicResult,
};
use crate::protocol::{Array, CallFailure, CallResponse, ErrorCode, Writer};

/// Test fixture: a partition led by node 1, elected at offset 10, with a maximum follower lag of
/// one second.
struct Led {
    leaderships: Leaderships,
    image: Image,
    millis: u64,
    log_end: i64,
    high_watermark: i64,
    lacks_space: bool,
}

fn state(partition_epoch: i32, in_sync: &[i32]) -> PartitionState {
    PartitionState {
        replicas: (1..=3).map(NodeId::new).collect(),
        in_sync_replicas: in_sync.iter().copied().map(NodeId::new).collect(),
        leader: NodeId::new(1),
        partition_epoch,
        ..PartitionState::default()
    }
}

impl Led {
    fn new(in_sync: &[i32]) -> Self {
        let mut leaderships = Leaderships::default();
        let leadership = Leadership::new(at(0), &state(0, in_sync), Offset::new(10));
        leaderships.by_partition.insert(partition(0), leadership);
        Self {
            leaderships,
            image: image(),
            millis: 0,
            log_end: 10,
            high_watermark: 0,
            lacks_space: false,
        }
    }

    /// Returns the high watermark after an input.
    fn with(&mut self, input: impl FnOnce(&mut Leadership, &LeaderFacts<'_>)) -> i64 {
        let facts = LeaderFacts {
            now: at(self.millis),
            image: &self.image,
            lag_max: Duration::from_secs(1),
            log_start: Offset::ZERO,
            log_end: Offset::new(self.log_end),
            durable_end: Offset::new(self.log_end),
            high_watermark: Offset::new(self.high_watermark),
            lacks_space: self.lacks_space,
        };
        let leadership = self.leaderships.by_partition.get_mut(&partition(0)).unwrap();
        input(leadership, &facts);
        self.high_watermark =
            leadership.replicated(&facts).1.get().clamp(self.high_watermark, self.log_end);
        self.leaderships.collect_proposal(partition(0));
        self.high_watermark
    }

    fn fetch(&mut self, node: i32, offset: i64) -> i64 {
        self.with(|it, facts| it.fetched(facts, broker(node), &position(offset)))
    }

    fn fetch_without_space(&mut self, node: i32, offset: i64) -> i64 {
        let position = FetchPosition { lacks_space: true, ..position(offset) };
        self.with(|it, facts| it.fetched(facts, broker(node), &position))
    }

    fn needing(mut self, in_sync_min: usize) -> Self {
        self.with(|it, _| it.policy.in_sync_min = in_sync_min);
        self
    }

    fn hand_over(&mut self, serves_leader_only: bool) -> Option<Vec<i32>> {
        self.lacks_space = true;
        self.with(|it, facts| _ = it.hand_over(facts, facts.log_end, serves_leader_only));
        self.proposed()
    }

    fn check_at(&mut self, millis: u64) -> i64 {
        self.millis = millis;
        self.with(|it, facts| it.check_lag(facts, at(millis + 250)))
    }

    /// The ISR proposed in the next AlterPartition request.
    fn proposed(&mut self) -> Option<Vec<i32>> {
        let call = self.leaderships.next_call(at(self.millis), broker(1))?;
        let request = AlterPartitionRequest::decode(call.newest().1, 3).unwrap();
        let members = request.topics.iter().next()?.partitions.iter().next()?.new_isr_with_epochs;
        assert!(
            members.iter().all(|it| it.broker_epoch == broker(it.broker_id).broker_epoch.get())
        );
        Some(members.iter().map(|it| it.broker_id).collect())
    }

    fn answer(&mut self, code: ErrorCode, in_sync: &[i32]) -> i64 {
        let (error_code, isr) = (code.code(), Array::new(in_sync));
        let results =
            [PartitionResult { error_code, isr, partition_epoch: 1, ..Default::default() }];
        let topics =
            [TopicResult { topic_id: partition(0).topic, partitions: Array::new(&results) }];
        let mut writer = Writer::new();
        let response = AlterPartitionResponse { topics: Array::new(&topics), ..Default::default() };
        response.encode(3, &mut writer).unwrap();
        self.leaderships
            .answered(at(self.millis), Ok(CallResponse { version: 3, body: writer.bytes() }));
        self.with(|_, _| ())
    }
}

#[test]
fn the_high_watermark_waits_for_every_in_sync_follower() {
    let mut led = Led::new(&[1, 2, 3]);
    assert_eq!([led.fetch(2, 10), led.fetch(3, 7)], [0, 7]);
    assert_eq!([led.fetch(2, 8), led.fetch(3, 10)], [7, 10], "a late request takes nothing back");
}

#[test]
fn a_lagging_follower_counts_until_the_controller_has_removed_it() {
    let mut led = Led::new(&[1, 2, 3]);
    led.fetch(2, 10);
    assert_eq!((led.check_at(1000), led.proposed()), (0, None));
    assert_eq!((led.check_at(1250), led.proposed()), (0, Some(vec![1, 2])));
    led.leaderships.answered(at(1250), Err(CallFailure::Closed));
    assert_eq!((led.check_at(1251), led.proposed()), (0, Some(vec![1, 2])));
    assert_eq!(led.answer(ErrorCode::None, &[1, 2]), 10);
    assert!(!led.leaderships.update(at(1251), partition(0), &state(0, &[1, 2, 3])));
    assert_eq!(led.leaderships.by_partition[&partition(0)].in_sync_count(), 2);
}

#[test]
fn a_follower_stays_in_sync_while_idle_and_while_one_fetch_behind() {
    let mut led = Led::new(&[1, 2]);
    led.fetch(2, 10);
    led.check_at(60_000);
    for millis in (60_250..70_000).step_by(250) {
        led.log_end += 1;
        led.check_at(millis);
        led.fetch(2, led.log_end - 1);
        assert_eq!(led.proposed(), None);
    }
}

#[test]
fn a_joiner_needs_the_epoch_start_and_counts_until_it_is_refused() {
    for (code, high_watermark) in
        [(ErrorCode::IneligibleReplica, 20), (ErrorCode::InvalidUpdateVersion, 10)]
    {
        let mut led = Led::new(&[1, 2]);
        led.log_end = 20;
        assert_eq!((led.fetch(3, 9), led.proposed()), (0, None));
        assert_eq!((led.fetch(3, 10), led.proposed()), (0, Some(vec![1, 2, 3])));
        led.leaderships.update(at(0), partition(0), &state(0, &[1, 2]));
        assert_eq!(led.fetch(2, 20), 10);
        assert_eq!(led.answer(code, &[]), high_watermark);
    }
}

#[test]
fn a_fenced_or_restarted_broker_does_not_join() {
    let changes: [fn(&mut Broker); 3] = [
        |it| it.is_fenced = true,
        |it| it.is_shutting_down = true,
        |it| it.epoch = BrokerEpoch::new(99),
    ];
    for change in changes {
        let mut led = Led::new(&[1]);
        change(led.image.brokers.get_mut(&NodeId::new(3)).unwrap());
        assert_eq!((led.fetch(3, 10), led.proposed()), (10, None));
    }
}

#[test]
fn the_high_watermark_stands_below_the_effective_minimum() {
    let mut led = Led::new(&[1, 2]);
    led.with(|it, _| it.policy.in_sync_min = 5);
    assert_eq!([led.fetch(2, 10), led.fetch(3, 10)], [0, 0]);
    led.proposed();
    assert_eq!(led.answer(ErrorCode::None, &[1, 2, 3]), 10);
}

#[test]
fn a_consumer_is_sent_only_to_an_in_sync_follower_that_has_its_offset() {
    let mut led = Led::new(&[1, 2]);
    led.fetch(2, 8);
    led.fetch(3, 8);
    led.with(|it, facts| {
        let near = |rack, offset| it.follower_in_rack(facts.image, rack, Offset::new(offset));
        assert_eq!(near("2", 8), Some(NodeId::new(2)));
        assert_eq!([near("2", 9), near("3", 0), near("1", 0)], [None; 3]);
    });
}

#[test]
fn a_leader_reports_its_recovery_once() {
    let (mut led, state) =
        (Led::new(&[1]), PartitionState { is_recovering: true, ..state(0, &[1]) });
    for expected in [Some(vec![1]), None] {
        led.with(|it, facts| it.report_start(facts, &state));
        assert_eq!(led.proposed(), expected);
        led.answer(ErrorCode::None, &[1]);
    }
}

#[test]
fn no_clean_election_undoes_an_acknowledged_deletion() {
    let (mut led, log_start) = (Led::new(&[1]), Offset::new(5));
    led.with(|it, facts| {
        it.fetched(&LeaderFacts { log_start, ..*facts }, broker(2), &position(10))
    });
    assert_eq!(led.proposed(), None);
    led.image.brokers.values_mut().skip(1).for_each(|broker| broker.is_fenced = true);
    led.with(|it, facts| {
        assert!(it.have_deleted(facts.image, log_start));
        it.policy.in_sync_min = 2;
        assert!(!it.have_deleted(facts.image, log_start));
    });
}

#[test]
fn a_leader_without_a_session_is_stranded_while_an_in_sync_follower_is_silent() {
    let mut led = Led::new(&[1, 2, 3]);
    let expect = |led: &mut Led, since: Option<u64>, is_stranded: bool| {
        led.with(|it, _| {
            it.check_contact(since.map(at));
            assert_eq!(it.terms().is_stranded, is_stranded, "{since:?}");
        });
    };
    expect(&mut led, None, false);
    led.millis = 500;
    led.fetch(2, 10);
    expect(&mut led, Some(400), true);
    led.fetch(3, 10);
    expect(&mut led, Some(400), false);
    expect(&mut led, Some(600), true);
    expect(&mut led, None, false);
    // No other replica can be elected.
    let mut led = Led::new(&[1]);
    expect(&mut led, Some(600), false);
    // Follower 2 is now proposed for the ISR, so the controller may have admitted and elected it.
    led.fetch(2, 10);
    expect(&mut led, Some(600), true);
}

#[test]
fn a_full_follower_leaves_at_once_if_enough_remain_and_returns_with_space() {
    let mut led = Led::new(&[1, 2, 3]).needing(2);
    led.fetch_without_space(3, 10);
    assert_eq!(led.proposed(), Some(vec![1, 2]));
    led.answer(ErrorCode::None, &[1, 2]);
    led.fetch_without_space(3, 10);
    led.log_end = 20;
    assert_eq!((led.fetch(2, 20), led.proposed()), (20, None));
    led.fetch_without_space(2, 20);
    assert_eq!(led.proposed(), None);
    led.fetch(3, 20);
    assert_eq!(led.proposed(), Some(vec![1, 2, 3]));
}

#[test]
fn a_full_follower_that_has_everything_joins_where_it_holds_nothing_up() {
    for (in_sync_min, lacks_space, offset, joins) in
        [(1, false, 20, false), (2, false, 20, true), (1, true, 20, true), (2, false, 10, false)]
    {
        let mut led = Led::new(&[1]).needing(in_sync_min);
        (led.log_end, led.lacks_space) = (20, lacks_space);
        led.fetch_without_space(2, offset);
        assert_eq!(led.proposed().is_some(), joins, "{in_sync_min} {lacks_space} {offset}");
    }
}

#[test]
fn a_preferred_replica_that_refuses_records_leaves_although_too_few_remain() {
    for (preferred, proposed) in [(1, None), (2, Some(vec![1]))] {
        let mut led = Led::new(&[1, 2]).needing(2);
        let mut state = state(0, &[1, 2]);
        state.replicas.swap(0, preferred - 1);
        led.leaderships.update(at(0), partition(0), &state);
        led.log_end = 20;
        for millis in [0, 10, 1010] {
            assert_eq!(led.proposed(), None);
            led.millis = millis;
            led.fetch_without_space(2, 10);
        }
        assert_eq!(led.proposed(), proposed);
    }
}

#[test]
fn a_full_leader_hands_over_to_followers_that_have_space_and_all_records() {
    let mut led = Led::new(&[1, 2, 3]).needing(2);
    assert_eq!(led.hand_over(true), None, "the followers may be full too");
    led.fetch(2, 10);
    led.fetch(3, 9);
    assert_eq!(led.hand_over(false), None);
    led.fetch(3, 10);
    assert_eq!(led.hand_over(false), Some(vec![2, 3]));

    let mut led = Led::new(&[1, 2, 3]).needing(2);
    led.lacks_space = true;
    led.fetch_without_space(2, 10);
    led.fetch_without_space(3, 10);
    assert_eq!(led.hand_over(true), None, "all are full");
    led.fetch(3, 10);
    assert_eq!((led.hand_over(false), led.hand_over(true)), (None, Some(vec![3])));
}

#[test]
fn a_handover_that_the_controller_does_not_know_blocks_no_other_change() {
    let mut led = Led::new(&[1, 2]);
    led.fetch(2, 10);
    assert_eq!(led.hand_over(false), Some(vec![2]));
    led.answer(ErrorCode::InvalidRequest, &[]);
    assert!(led.leaderships.take_handover_refusal());
    led.millis = 59_000;
    assert_eq!(led.hand_over(false), None);
    led.fetch(3, 10);
    assert_eq!(led.proposed(), Some(vec![1, 2, 3]));
    led.answer(ErrorCode::None, &[1, 2, 3]);
    led.millis = 60_000;
    assert_eq!(led.hand_over(false), Some(vec![2, 3]));
}

impl Led {
    /// All three replicas are in sync and have the whole log.
    fn caught_up() -> Self {
        let mut led = Self::new(&[1, 2, 3]);
        assert_eq!([led.fetch(2, 10), led.fetch(3, 10)], [0, 10]);
        led
    }

    fn review(&mut self, disks: [DiskCondition; 3]) -> Option<Vec<i32>> {
        let disk_of = |node: NodeId| disks[node.get() as usize - 1];
        self.with(|it, facts| _ = it.review_disks(facts, HandoverMode::Drained, disk_of));
        self.proposed()
    }

    fn bar(&self) -> Option<HandoverBar> {
        self.leaderships.by_partition[&partition(0)].terms().handover
    }
}

#[test]
fn a_slow_replica_leaves_enough_sound_copies_and_a_hung_one_leaves_any() {
    for (disks, in_sync_min, expected) in [
        ([Sound, Sound, Slow], 1, Some(vec![1, 2])),
        ([Slow, Sound, Sound], 2, Some(vec![2, 3])),
        ([Sound, Sound, Slow], 3, None),
        ([Slow, Sound, Sound], 3, None),
        ([Sound, Slow, Slow], 1, None),
        ([Slow, Slow, Sound], 1, None),
        ([Sound, Suspect, Slow], 1, None),
        ([Suspect, Sound, Sound], 1, None),
        ([Slow, Slow, Hung], 3, Some(vec![1, 2])),
        ([Hung, Hung, Slow], 1, Some(vec![3])),
        ([Hung, Hung, Hung], 1, None),
    ] {
        let proposed = Led::caught_up().needing(in_sync_min).review(disks);
        assert_eq!(proposed, expected, "{disks:?}, {in_sync_min}");
    }
}

#[test]
fn a_slow_follower_is_awaited_until_it_has_left_and_returns_when_healed_or_needed() {
    for is_needed in [false, true] {
        let mut led = Led::caught_up();
        led.review([Sound, Sound, Slow]);
        led.log_end = 20;
        assert_eq!([led.fetch(2, 20), led.answer(ErrorCode::None, &[1, 2])], [10, 20]);
        led.fetch(3, 20);
        led.log_end = 30;
        assert_eq!((led.fetch(2, 30), led.proposed()), (30, None), "although it had caught up");
        match is_needed {
            true => _ = led.leaderships.update(at(0), partition(0), &state(2, &[1])),
            false => _ = led.review([Sound; 3]),
        }
        led.fetch(3, 30);
        assert!(led.proposed().unwrap().contains(&3));
    }
}

#[test]
fn a_slow_leader_refuses_appends_until_its_handover_is_decided() {
    for refusal in [ErrorCode::IneligibleReplica, ErrorCode::InvalidRequest] {
        let (mut led, disks) = (Led::caught_up(), [Slow, Sound, Sound]);
        led.log_end = 20;
        assert_eq!((led.review(disks), led.bar()), (None, Some(HandoverBar::AllAppends)));
        led.fetch(2, 20);
        assert_eq!(led.proposed(), None, "the controller may elect either follower");
        led.fetch(3, 20);
        assert_eq!(led.proposed(), Some(vec![2, 3]));
        led.millis = 2000;
        assert_eq!((led.review(disks), led.bar()), (None, Some(HandoverBar::LeaderOnlyAppends)));
        led.answer(refusal, &[]);
        led.millis = 11_000;
        assert_eq!((led.review(disks), led.bar()), (None, None));
    }
}

#[test]
fn a_successor_needs_nothing_more_from_a_leader_only_while_that_hands_over() {
    let has_yielded = |led: &Led| {
        led.leaderships.by_partition[&partition(0)].has_yielded_to(NodeId::new(2), false)
    };
    let mut led = Led::caught_up();
    led.log_end = 20;
    led.review([Slow, Sound, Sound]);
    for follower in [2, 3] {
        assert!(!has_yielded(&led));
        led.fetch(follower, 20);
    }
    assert_eq!((led.proposed(), has_yielded(&led)), (Some(vec![2, 3]), true));
    led.answer(ErrorCode::InvalidRequest, &[]);
    assert!(!has_yielded(&led));
}

#[test]
fn a_slow_leader_resumes_if_its_successors_do_not_catch_up() {
    let mut led = Led::caught_up();
    led.log_end = 20;
    for (millis, refuses) in [(0, true), (1999, true), (2000, false), (12_000, true)] {
        led.millis = millis;
        assert_eq!((led.review([Slow, Sound, Sound]), led.bar().is_some()), (None, refuses));
    }
}

#[test]
fn a_hung_leader_is_trapped_once_the_controller_refuses_its_handover() {
    for disk in [Slow, Hung] {
        let mut led = Led::caught_up();
        let is_trapped = |led: &Led| led.leaderships.by_partition[&partition(0)].is_trapped(at(0));
        led.review([disk, Sound, Sound]);
        assert!(!is_trapped(&led));
        led.answer(ErrorCode::InvalidRequest, &[]);
        assert_eq!(is_trapped(&led), disk == Hung);
    }
}

#[test]
fn records_of_an_earlier_epoch_after_the_election_diverge() {
    let state = PartitionState { leader_epoch: LeaderEpoch::new(2), ..state(0, &[1]) };
    let leadership = Leadership::new(at(0), &state, Offset::new(10));
    let divergence = |epoch, offset| {
        let last_epoch = LeaderEpoch::new(epoch);
        leadership.divergence(&FetchPosition { last_epoch, ..position(offset) })
    };
    assert_eq!(divergence(1, 11), Some(Offset::new(10)));
    assert_eq!([divergence(1, 10), divergence(2, 11), divergence(-1, 11)], [None; 3]);
}
