//! Unit tests of the replication state machines.

mod disk_quorum;
mod follower;
mod leader;
mod relay;

use super::*;
use crate::metadata::{Broker, Image};
use crate::protocol::Message as _;
use crate::types::{Instant, PartitionIndex, TopicPartition, Uuid};

pub(super) fn at(millis: u64) -> Instant {
    Instant::new(millis * 1_000_000)
}

pub(super) fn partition(index: i32) -> TopicPartition {
    TopicPartition { topic: Uuid::from_halves(1, 1), partition: PartitionIndex::new(index) }
}

pub(super) fn broker(node: i32) -> FollowerId {
    FollowerId { node: NodeId::new(node), broker_epoch: BrokerEpoch::new(10 * i64::from(node)) }
}

fn position(offset: i64) -> FetchPosition {
    FetchPosition { offset: Offset::new(offset), ..FetchPosition::default() }
}

/// Brokers 1 to 3, each in the rack of its number.
pub(super) fn image() -> Image {
    let mut image = Image::new(Uuid::ZERO);
    for FollowerId { node: id, broker_epoch: epoch } in (1..=3).map(broker) {
        image
            .brokers
            .insert(id, Broker { id, epoch, rack: Some(id.to_string()), ..Broker::default() });
    }
    image
}

#[test]
fn a_throttle_keeps_its_rate_and_bounds_the_debt_of_in_sync_replicas() {
    let mut throttle = ReplicationThrottle::default();
    throttle.set_rate(at(0), Some(1000));
    throttle.charge(at(60_000), 3000, false);
    assert_eq!(throttle.pause(at(60_000)), Some(Duration::from_secs(2)));
    assert_eq!(throttle.pause(at(62_000)), None);
    (0..100).for_each(|_| throttle.charge(at(62_000), 1000, true));
    assert_eq!(throttle.pause(at(62_000)), Some(Duration::from_secs(10)));
    throttle.set_rate(at(62_000), None);
    assert_eq!(throttle.pause(at(62_000)), None);
}

#[test]
fn a_directory_is_full_until_all_shards_have_had_space_for_a_while() {
    let (mut space, id) = (SpaceWatch::default(), Uuid::from_halves(2, 2));
    assert!(!space.begin_review(at(0)));
    assert!(space.found_full(at(0), id) && !space.found_full(at(500), id));
    (0..2).for_each(|_| space.count(id, true));
    assert!(space.begin_review(at(500)) && !space.begin_review(at(501)));
    assert!(!space.hands_over(at(1499), id) && space.hands_over(at(1500), id));
    assert_eq!([2499, 2500, 2500].map(|it| space.next_recovered(at(it))), [None, Some(id), None]);
    space.count(id, false);
    assert!(space.is_full(id));
    space.count(id, false);
    assert!(!space.is_full(id) && space.begin_review(at(2500)) && !space.begin_review(at(9000)));
}
