//! Each machine beside the election algorithm, alone.

use std::collections::BTreeMap;

use super::node::{ROOT, address_of, ms, settings};
use crate::consensus::QuorumAction::{self, Fail, Inform, SetFlag, Warn};
use crate::consensus::calls::{CallPurpose, QuorumCalls};
use crate::consensus::clock::QuorumClock;
use crate::consensus::founding::{FoundingState, FoundingStep};
use crate::consensus::joining::{SyncedFollower, VoterStanding};
use crate::consensus::layout::{REPAIR_FILE, VOTER_FILE};
use crate::consensus::leader::QuorumReplica;
use crate::consensus::local::LocalReplica;
use crate::consensus::requests::QuorumRequest;
use crate::consensus::voter_changes::ChangeObstacle::{Refused, Waiting};
use crate::consensus::voter_changes::VoterChangeStep::{Append, Probe, Respond};
use crate::consensus::voter_changes::{LeaderProgress, VoterChanges, VoterRequest};
use crate::consensus::voters::{QuorumVoter, ReplicaKey, VoterSet, endpoint};
use crate::consensus::{QuorumConfig, QuorumEvent, VoterFitness};
use crate::io::FileName;
use crate::protocol::messages::add_raft_voter::{AddRaftVoterRequest, Listener};
use crate::protocol::messages::describe_cluster::{DescribeClusterBroker, DescribeClusterResponse};
use crate::protocol::{ApiKey, Array, CallFailure, CallResponse, Message as _, Writer};
use crate::types::{ClusterId, CollectTree as _, Instant, NodeId, Now, Timestamp, Uuid};

fn at(millis: u64) -> Instant {
    Instant::default().after(ms(millis))
}

fn clock(millis: u64) -> QuorumClock {
    QuorumClock::new(Now::new(at(millis), Timestamp::new(0)))
}

fn voter(node: usize) -> QuorumVoter {
    let key = ReplicaKey::new(node as i32, Uuid::from_halves(1, node as u64));
    QuorumVoter::new(key, vec![endpoint("CONTROLLER", &address_of(node).host, 9093)])
}

/// One of three configured controllers.
fn local(node: usize) -> LocalReplica {
    let (QuorumVoter { key, endpoints, .. }, mut settings) = (voter(node), settings());
    settings.bootstrap_servers = (0..3).map(address_of).collect();
    let config = QuorumConfig {
        node: key.node,
        directory_id: key.directory,
        cluster_id: None,
        root: FileName::new(ROOT),
        settings,
        endpoints,
        seed: 0,
        inherited: None,
    };
    LocalReplica::new(config, Uuid::from_halves(9, 9))
}

fn open(calls: &mut QuorumCalls, purpose: CallPurpose) -> u64 {
    let event = calls.open(purpose, address_of(1), local(0).probe_call(voter(1).key));
    let QuorumEvent::Call { token, .. } = event else { panic!("{event:?}") };
    token
}

#[test]
fn a_call_occupies_one_lane_to_one_address_and_is_outdated_by_a_new_role() {
    let mut calls = QuorumCalls::new(ms(2000), ms(500), ms(20));
    let token = open(&mut calls, CallPurpose::Fetch);
    assert!(!calls.is_free(CallPurpose::Seek, &address_of(1), &mut clock(0)));
    assert!(calls.is_free(CallPurpose::Seek, &address_of(2), &mut clock(0)));
    assert!(calls.is_free(CallPurpose::BeginEpoch, &address_of(1), &mut clock(0)));
    calls.role_changed();
    assert!(!calls.close(token).unwrap().is_current);
    assert!(calls.is_free(CallPurpose::Seek, &address_of(1), &mut clock(0)));
}

#[test]
fn a_closed_connection_is_retried_at_once_and_then_with_a_bounded_back_off() {
    let mut calls = QuorumCalls::new(ms(2000), ms(500), ms(20));
    let token = open(&mut calls, CallPurpose::Fetch);
    let call = calls.close(token).unwrap();
    for wait in [None, Some(40), Some(80), Some(160), Some(160)] {
        let clock = &mut clock(0);
        calls.back_off(at(0), &call, true);
        assert_eq!(calls.is_free(call.purpose, &call.address, clock), wait.is_none());
        assert_eq!(clock.wake_at, wait.map(at));
    }
}

fn introduce(
    founding: &mut FoundingState,
    own: &LocalReplica,
    peer: usize,
    cluster_id: &str,
) -> Option<QuorumAction> {
    let directory = voter(peer).key.directory.to_string();
    let (broker_id, rack) = (peer as i32, Some(directory.as_str()));
    let nodes = [DescribeClusterBroker { broker_id, rack, ..Default::default() }];
    let (brokers, mut writer) = (Array::new(&nodes), Writer::new());
    let response = DescribeClusterResponse { cluster_id, brokers, ..Default::default() };
    response.encode(1, &mut writer).unwrap();
    let result = Ok(CallResponse { version: 1, body: writer.bytes() });
    founding.introduced(own, at(0), None, &address_of(peer), result)
}

#[test]
fn only_the_lowest_node_founds_and_only_when_all_are_empty() {
    for node in 0..3 {
        let (own, mut founding) = (local(node), FoundingState::new(None));
        for peer in (0..3).filter(|peer| *peer != node) {
            assert_eq!(founding.decide(&own, &mut clock(0)), FoundingStep::Ask(Vec::new()));
            introduce(&mut founding, &own, peer, "");
        }
        assert_eq!(founding.decide(&own, &mut clock(0)) == FoundingStep::Found, node == 0);
        founding.forbid();
        assert_eq!(founding.decide(&own, &mut clock(0)), FoundingStep::Ask(Vec::new()));
    }
}

#[test]
fn a_new_node_joins_the_first_cluster_that_it_meets_unless_it_expects_another() {
    let (mut own, mut founding) = (local(0), FoundingState::new(None));
    let id = ClusterId::from(Uuid::from_halves(5, 5));
    assert_eq!(introduce(&mut founding, &own, 2, id.as_str()), None);
    assert_eq!(founding.decide(&own, &mut clock(0)), FoundingStep::Join(id));
    own.cluster_id = Some(Uuid::from_halves(6, 6).into());
    assert!(matches!(introduce(&mut founding, &own, 2, id.as_str()), Some(Fail(_))));
}

/// The next action of node 1, which has caught up with node 0 and is listed as `entry`.
fn next_action(standing: &mut VoterStanding, entry: Option<&QuorumVoter>) -> Option<QuorumAction> {
    let voters = VoterSet::new([voter(0)].into_iter().chain(entry.cloned()));
    let (leader, leader_address, voters) = (Some(NodeId::new(0)), &address_of(0), Some(&voters));
    let follower = SyncedFollower { leader, leader_address, epoch: 1, delivered: 0, voters };
    standing.caught_up(&local(1), &follower)
}

fn next_call(standing: &mut VoterStanding, entry: Option<&QuorumVoter>) -> Option<CallPurpose> {
    next_action(standing, entry).map(|action| match action {
        QuorumAction::Call(purpose, ..) => purpose,
        other => panic!("{other:?}"),
    })
}

#[test]
fn a_new_disk_replaces_its_namesake_only_after_a_failed_probe() {
    let mut standing = VoterStanding::default();
    let old = QuorumVoter { key: ReplicaKey::new(1, Uuid::from_halves(7, 7)), ..voter(1) };
    assert_eq!(next_call(&mut standing, Some(&old)), Some(CallPurpose::ProbeNamesake(old.key)));
    standing.namesake_probed(&local(1), &address_of(1), old.key, Err(CallFailure::Refused));
    assert_eq!(next_call(&mut standing, Some(&old)), Some(CallPurpose::RemoveNamesake));
    assert_eq!(next_call(&mut standing, None), Some(CallPurpose::AddSelf));
    assert_eq!(next_call(&mut standing, Some(&voter(1))), None);
    standing.hold(true);
    assert_eq!(next_call(&mut standing, None), None);
}

#[test]
fn a_removed_voter_ends_its_repair_and_stays_an_observer() {
    let mut standing = VoterStanding::default();
    standing.load(|name| [REPAIR_FILE, VOTER_FILE].contains(&name));
    assert!(!standing.may_vote(&local(1)));
    assert_eq!(next_action(&mut standing, None), Some(SetFlag(REPAIR_FILE, false)));
    assert!(standing.may_vote(&local(1)));
    assert!(matches!(next_action(&mut standing, None), Some(Inform(_))));
    assert_eq!(next_action(&mut standing, None), None);
}

#[test]
fn a_node_does_not_add_itself_under_a_kafka_leader() {
    let mut standing = VoterStanding::default();
    let is_millstream = Some([(NodeId::new(0), false)].into());
    standing.set_fitness(&local(1), VoterFitness { is_millstream, ..VoterFitness::default() });
    assert!(matches!(next_action(&mut standing, None), Some(Warn(_))));
    assert_eq!(next_action(&mut standing, None), None);
}

/// Requests to add the nodes 1 and 2, which expire after 100 ms. A request's id is its node's.
fn two_additions() -> VoterChanges {
    let mut changes = VoterChanges::default();
    for node in [1, 2] {
        let host = &address_of(node).host;
        let listeners = [Listener { name: "CONTROLLER", host, port: 9093 }];
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: 100,
            voter_id: node as i32,
            voter_directory_id: voter(node).key.directory,
            listeners: Array::new(&listeners),
            ack_when_committed: true,
        };
        let (id, api) = (node as u64, ApiKey::AddRaftVoter);
        let to = QuorumRequest { id, api, version: 1, correlation_id: 0, listener: 0 };
        changes.queue(at(0), ms(3000), to, VoterRequest::add(&request)).unwrap();
    }
    changes
}

#[test]
fn voters_are_probed_then_added_one_at_a_time_and_confirmed_once_committed() {
    let (mut changes, clock, mut ready) =
        (two_additions(), &mut clock(0), QuorumReplica::default());
    (ready.caught_up_at, ready.knows_high_watermark) = (Some(at(0)), true);
    let replicas = &(1..3).map(|node| (voter(node).key, ready)).collect_tree();
    let (own, voters) = (&local(0), &VoterSet::new([voter(0)]));
    let leader = LeaderProgress {
        own,
        voters,
        replicas,
        may_change: true,
        log_end: 5,
        high_watermark: Some(5),
    };
    assert!(matches!(changes.advance(&leader, clock)[..], [Probe(..), Probe(..)]));
    (1..3).for_each(|node| changes.probed(voter(node).key, &address_of(node), &Ok(())));
    let voters = &voters.with(voter(1));
    assert!(matches!(&changes.advance(&leader, clock)[..], [Append(it)] if it == voters));
    let leader = LeaderProgress { voters, may_change: false, log_end: 6, ..leader };
    assert!(changes.advance(&leader, clock).is_empty());
    let leader = LeaderProgress { may_change: true, high_watermark: Some(6), ..leader };
    let steps = changes.advance(&leader, clock);
    assert!(matches!(steps[..], [Respond(QuorumRequest { id: 1, .. }, Ok(())), Append(_)]));
}

#[test]
fn an_unreachable_voter_is_refused_at_once_and_a_lagging_one_at_its_timeout() {
    let (own, voters, replicas) = (&local(0), &VoterSet::new([voter(0)]), &BTreeMap::new());
    let leader = LeaderProgress {
        own,
        voters,
        replicas,
        may_change: true,
        log_end: 5,
        high_watermark: Some(5),
    };
    let mut changes = two_additions();
    changes.probed(voter(1).key, &address_of(1), &Ok(()));
    changes.probed(voter(2).key, &address_of(2), &Err("connection refused".to_owned()));
    let steps = changes.advance(&leader, &mut clock(99));
    assert!(matches!(steps[..], [Respond(QuorumRequest { id: 2, .. }, Err(Refused(..)))]));
    let steps = changes.advance(&leader, &mut clock(100));
    assert!(matches!(steps[..], [Respond(QuorumRequest { id: 1, .. }, Err(Waiting(_)))]));
}
