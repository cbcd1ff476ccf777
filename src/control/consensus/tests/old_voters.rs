//! Quorums with voters that serve only the versions of an earlier Kafka release, and that stand for
//! election without a pre-vote.

use super::node::ms;
use super::world::QuorumWorld;
use crate::consensus::batches::{BatchSequence, leader_change};
use crate::consensus::layout::{ELECTION_FILE, METADATA_TOPIC, segment_name};
use crate::consensus::log::LogPoint;
use crate::protocol::messages::vote::{PartitionResult, TopicResult, VoteResponse};
use crate::protocol::{ApiKey, Array, Call, Message as _, Writer};
use crate::types::{NodeId, Timestamp, Uuid};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum PeerRelease {
    Kafka37,
    Kafka39,
    Current,
}

impl PeerRelease {
    /// The newest version of `call` that this release has.
    pub(super) fn version_of(self, call: &Call) -> Option<i16> {
        let newest = match (self, call.api()) {
            (Self::Current, _) => i16::MAX,
            (Self::Kafka37, ApiKey::Fetch) => 16,
            (Self::Kafka39, ApiKey::Fetch) => 17,
            (_, ApiKey::DescribeCluster) => 1,
            (Self::Kafka37, _) | (_, ApiKey::AddRaftVoter) => 0,
            (Self::Kafka39, _) => 1,
        };
        call.newest_of(&(0..=newest)).map(|(version, _)| version)
    }
}

pub(super) fn granted_pre_vote() -> Vec<u8> {
    let granted = PartitionResult {
        leader_id: -1,
        leader_epoch: -1,
        vote_granted: true,
        ..Default::default()
    };
    let partitions = [granted];
    let topics = [TopicResult { topic_name: METADATA_TOPIC, partitions: Array::new(&partitions) }];
    let mut writer = Writer::new();
    let response = VoteResponse { topics: Array::new(&topics), ..Default::default() };
    response.encode(2, &mut writer).unwrap();
    writer.into_bytes()
}

impl QuorumWorld {
    /// Gives the controllers the log of a static quorum. Call this before any node starts.
    pub(super) fn make_static(&mut self) {
        let controllers = self.nodes.iter().filter(|node| node.settings.is_controller);
        let voters: Vec<_> =
            controllers.map(|node| (node.key.node, node.address.clone())).collect();
        let first = BatchSequence::new(LogPoint { epoch: 1, end: 0 }, Timestamp::NONE);
        let first = first.control(&[leader_change(NodeId::new(0), &[], &[])]);
        for node in &mut self.nodes {
            (node.settings.voters, node.settings.bootstrap_servers) = (voters.clone(), Vec::new());
            (node.settings.auto_join, node.inherited) = (false, None);
            if node.settings.is_controller {
                node.cluster_id = Some(Uuid::from_halves(5, 5).into());
                let faults = core::mem::take(&mut node.disk.faults);
                node.write(&segment_name(0), first.bytes.clone());
                node.disk.faults = faults;
            }
        }
    }

    /// Makes each node one of `release` with a probability of one half.
    pub(super) fn mix_in(&mut self, release: PeerRelease) {
        for node in &mut self.nodes {
            if self.prng.percent(50) {
                node.release = release;
            }
        }
    }

    /// Three running static voters. Returns the world, its leader and the two followers.
    fn static_three() -> (Self, usize, [usize; 2]) {
        let mut world = Self::new(1, 3, 0);
        world.make_static();
        world.start_all();
        world.settle(ms(5000));
        let leader = world.leader().unwrap();
        (world, leader, [(leader + 1) % 3, (leader + 2) % 3])
    }
}

#[test]
fn an_old_voter_with_a_short_log_elects_a_new_one() {
    let (mut world, leader, [old, new]) = QuorumWorld::static_three();
    world.nodes[old].release = PeerRelease::Kafka37;
    world.kill(old);
    world.settle(ms(1000));
    world.kill(leader);
    world.start(old);
    world.settle(ms(5000));
    assert_eq!(world.leader(), Some(new));
    assert!(world.nodes[new].read(ELECTION_FILE).ends_with(br#""data_version":0}"#));
}

#[test]
fn a_voter_that_reaches_only_an_old_follower_leaves_the_leader_alone() {
    let (mut world, leader, [old, new]) = QuorumWorld::static_three();
    world.nodes[old].release = PeerRelease::Kafka37;
    let epoch = world.quorum(leader).epoch();
    world.blocked.extend([(leader, new), (new, leader)]);
    world.run(ms(20_000));
    world.reconnect();
    world.settle(ms(5000));
    assert_eq!((world.leader(), world.quorum(new).epoch()), (Some(leader), epoch));
}

#[test]
fn an_emptied_static_voter_does_not_elect_a_voter_that_lacks_commits() {
    let (mut world, leader, [behind, emptied]) = QuorumWorld::static_three();
    world.kill(behind);
    world.settle(ms(1000));
    world.kill(leader);
    world.replace_disk(emptied);
    world.start(behind);
    world.start(emptied);
    world.run(ms(10_000));
    assert_eq!(world.leader(), None);
    world.start(leader);
    world.settle(ms(5000));
    world.kill(leader);
    world.settle(ms(5000));
}

#[test]
fn an_emptied_static_voter_of_two_elects_the_other() {
    let mut world = QuorumWorld::new(1, 2, 0);
    world.make_static();
    world.start_all();
    world.settle(ms(5000));
    let survivor = world.leader().unwrap();
    world.kill(1 - survivor);
    world.replace_disk(1 - survivor);
    world.run(ms(20_000));
    assert_eq!(world.leader(), None);
    world.start(1 - survivor);
    world.settle(ms(10_000));
    assert_eq!(world.leader(), Some(survivor));
}
