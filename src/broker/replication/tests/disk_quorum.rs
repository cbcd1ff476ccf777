//! Commits by a majority of disks, and the changes of that rule. Broker 1 leads.

use super::*;
use crate::metadata::DiskQuorumChange::{self, Close, Keep, Open};
use crate::metadata::PartitionState;
use crate::planted::Bug;

const LOG_END: i64 = 100;

struct Led {
    leadership: Leadership,
    millis: u64,
    durable_end: i64,
    high_watermark: i64,
}

fn nodes(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

impl Led {
    fn new(replicas: i32, in_sync: &[i32], members: &[i32], in_sync_min: usize) -> Self {
        let state = PartitionState {
            replicas: (1..=replicas).map(NodeId::new).collect(),
            in_sync_replicas: nodes(in_sync),
            disk_quorum: nodes(members),
            leader: NodeId::new(1),
            ..PartitionState::default()
        };
        let mut leadership = Leadership::new(at(0), &state, Offset::new(10));
        leadership.policy =
            LeaderPolicy { in_sync_min, allows_disk_quorum: true, ..LeaderPolicy::default() };
        Self { leadership, millis: 0, durable_end: 0, high_watermark: 0 }
    }

    fn of_three() -> Self {
        Self::new(3, &[1, 2, 3], &[1, 2, 3], 2)
    }

    /// Returns the high watermark after an input.
    fn with(&mut self, input: impl FnOnce(&mut Leadership, &LeaderFacts<'_>)) -> i64 {
        let facts = LeaderFacts {
            now: at(self.millis),
            image: &image(),
            lag_max: Duration::from_secs(1),
            log_start: Offset::ZERO,
            log_end: Offset::new(LOG_END),
            durable_end: Offset::new(self.durable_end),
            high_watermark: Offset::new(self.high_watermark),
            lacks_space: false,
        };
        input(&mut self.leadership, &facts);
        self.leadership.review_disk_quorum(&facts);
        let (terms, replicated) = self.leadership.replicated(&facts);
        let end = replicated.min(facts.durable_end).max(terms.quorum_end.unwrap_or_default());
        self.high_watermark = self.high_watermark.max(end.get());
        self.high_watermark
    }

    fn fetch(&mut self, node: i32, received: i64, durable: i64) -> i64 {
        let position = FetchPosition { durable: Some(Offset::new(durable)), ..position(received) };
        self.with(|it, facts| it.fetched(facts, broker(node), &position))
    }

    fn sync(&mut self, end: i64) -> i64 {
        self.durable_end = end;
        self.with(|_, _| ())
    }

    fn proposed(&self) -> Option<(Vec<i32>, DiskQuorumChange)> {
        let proposal = self.leadership.proposal.as_ref()?;
        Some((proposal.members.iter().map(|it| it.node.get()).collect(), proposal.disk_quorum))
    }

    fn learn(&mut self, in_sync: &[i32], members: &[i32]) -> i64 {
        self.with(|it, facts| {
            it.commit(facts.now, it.partition_epoch + 1, &nodes(in_sync), &nodes(members));
        })
    }
}

#[test]
fn a_commit_needs_all_memories_and_any_two_disks() {
    let mut led = Led::of_three();
    assert_eq!([led.sync(50), led.fetch(2, 50, 50), led.fetch(3, 40, 0)], [0, 0, 40]);
    assert_eq!([led.fetch(2, 90, 90), led.fetch(3, 90, 0), led.fetch(3, 90, 70)], [40, 50, 70]);
    assert_eq!((led.sync(100), led.proposed()), (90, None));
}

#[test]
fn five_replicas_need_three_disks_or_their_minimum() {
    for (in_sync_min, expected) in [(1, 30), (3, 30), (4, 20), (5, 10)] {
        let all = [1, 2, 3, 4, 5];
        let mut led = Led::new(5, &all, &all, in_sync_min);
        (2..=5).for_each(|node| _ = led.fetch(node, 100, 10 * i64::from(node)));
        assert_eq!(led.sync(10), expected, "{in_sync_min}");
    }
}

#[test]
fn all_disks_count_until_the_controller_has_stored_the_members() {
    let mut led = Led::new(3, &[1, 2, 3], &[], 2);
    assert_eq!([led.sync(50), led.fetch(2, 50, 50), led.fetch(3, 50, 20)], [0, 0, 20]);
    assert_eq!(led.proposed(), Some((vec![1, 2, 3], Open)));
    assert_eq!(led.learn(&[1, 2, 3], &[1, 2, 3]), 50);
}

#[test]
fn the_quorum_closes_only_once_the_slowest_disk_has_all_commits() {
    let mut led = Led::of_three();
    assert_eq!([led.sync(50), led.fetch(2, 50, 50), led.fetch(3, 50, 20)], [0, 0, 50]);
    led.leadership.policy.allows_disk_quorum = false;
    assert_eq!([led.sync(90), led.fetch(2, 90, 90), led.fetch(3, 90, 49)], [50; 3]);
    assert_eq!(led.proposed(), None);
    assert_eq!((led.fetch(3, 90, 60), led.proposed()), (60, Some((vec![1, 2, 3], Close))));
    led.leadership.policy.allows_disk_quorum = true;
    assert_eq!(led.sync(100), 60, "the controller may have closed it");
}

#[test]
fn a_leader_that_is_left_alone_commits_only_after_the_controller_knows() {
    let mut led = Led::new(3, &[1], &[1, 2, 3], 1);
    assert_eq!((led.sync(9), led.proposed()), (0, None), "an earlier leader may have committed 10");
    assert_eq!((led.sync(50), led.proposed()), (0, Some((vec![1], Close))));
    assert_eq!(led.learn(&[1], &[]), 50);
    crate::planted::plant(Some(Bug::CommitAloneInDiskQuorum));
    assert_eq!(Led::new(3, &[1], &[1, 2, 3], 1).sync(50), 50, "the planted bug commits");
    crate::planted::plant(None);
}

#[test]
fn below_the_minimum_the_members_stay_until_one_is_stuck() {
    let mut led = Led::new(3, &[1], &[1, 2, 3], 2);
    assert_eq!((led.sync(50), led.proposed()), (0, None));
    for (millis, offset) in [(0, 4), (1000, 5), (2000, 5), (3000, 5)] {
        assert_eq!(led.proposed(), None);
        led.millis = millis;
        assert_eq!(led.fetch(2, offset, offset), 0);
    }
    assert_eq!(led.proposed(), Some((vec![1], Close)));
}

#[test]
fn members_that_cannot_elect_without_the_leader_do_not_stay() {
    let mut led = Led::new(3, &[1], &[1, 2, -1], 2);
    assert_eq!((led.sync(50), led.proposed()), (0, Some((vec![1], Close))));
}

#[test]
fn a_replica_joins_from_its_disk_and_opens_the_quorum_with_that() {
    let mut led = Led::new(3, &[1, 2], &[], 2);
    assert_eq!([led.sync(50), led.fetch(2, 50, 50), led.fetch(3, 50, 49)], [0, 50, 50]);
    assert_eq!(led.proposed(), None);
    led.fetch(3, 50, 50);
    assert_eq!(led.proposed(), Some((vec![1, 2, 3], Open)));
}

#[test]
fn a_follower_whose_disk_hangs_lags_although_it_has_received_all() {
    let mut led = Led::of_three();
    led.sync(LOG_END);
    for millis in [0, 1000, 1001] {
        assert_eq!(led.proposed(), None);
        led.millis = millis;
        assert_eq!([led.fetch(2, LOG_END, LOG_END), led.fetch(3, LOG_END, 20)][1], LOG_END);
        led.with(|it, facts| it.check_lag(facts, at(millis + 250)));
    }
    assert_eq!(led.proposed(), Some((vec![1, 2], Close)));
}

#[test]
fn a_deletion_waits_for_a_fenced_member() {
    let mut image = image();
    image.brokers.get_mut(&NodeId::new(3)).unwrap().is_fenced = true;
    let mut led = Led::new(3, &[1, 2], &[1, 2, 3], 2);
    let position = FetchPosition { log_start: Offset::new(5), ..position(5) };
    led.with(|it, facts| it.fetched(facts, broker(2), &position));
    assert!(!led.leadership.have_deleted(&image, Offset::new(5)));
    led.learn(&[1, 2], &[]);
    assert!(led.leadership.have_deleted(&image, Offset::new(5)));
}

#[test]
fn a_handover_leaves_the_members_as_they_are() {
    let mut led = Led::of_three();
    [2, 3].into_iter().for_each(|node| _ = led.fetch(node, LOG_END, LOG_END));
    led.with(|it, facts| _ = it.hand_over(facts, facts.log_end, false));
    assert_eq!(led.proposed(), Some((vec![2, 3], Keep)));
}
