//! Each test covers one rule of the controller.

use std::collections::BTreeSet;

use super::*;
use crate::controller::Reachability;
use crate::metadata::{
    ControllerNode, OFFSETS_TOPIC, RESTORED_EPOCH, SHARE_VERSION, STREAMS_VERSION,
    TRANSACTIONS_TOPIC,
};
use crate::types::LeaderEpoch;

const TWO_IN_SYNC: &[&str] = &["min.insync.replicas=2"];

impl ControlBench {
    /// Creates the topic `t` with one partition.
    pub(super) fn assign(&mut self, replicas: &[i32]) -> TopicPartition {
        let assignments = vec![(0, nodes(replicas))];
        let topic = NewTopic {
            name: "t".into(),
            partitions: -1,
            replication_factor: -1,
            assignments,
            settings: Vec::new(),
        };
        self.create_as(topic).unwrap();
        self.controller.head().partition_named("t", 0).unwrap().0
    }

    /// Formats the partition as `replicas/leader/in-sync replicas/eligible leaders`.
    fn show(&self, id: TopicPartition) -> String {
        let state = self.state(id);
        let lists = [
            &state.replicas,
            &vec![state.leader],
            &state.in_sync_replicas,
            &state.eligible_leaders,
        ];
        lists.map(|list| list.iter().map(ToString::to_string).collect::<String>()).join("/")
    }

    pub(super) fn sync(&mut self, id: TopicPartition, members: &[i32]) -> Result<(), ControlError> {
        let proposal = self.proposal(id, &nodes(members));
        self.controller.alter_in_sync(id, &proposal).map(drop)
    }

    fn reassign(&mut self, id: TopicPartition, target: &[i32]) -> String {
        let target = nodes(target);
        let result = self.controller.reassign(id, (!target.is_empty()).then_some(&target), true);
        result.map_or_else(|error| error.to_string(), |()| self.show(id))
    }

    /// The warnings since the last call.
    fn problems(&mut self) -> String {
        let texts = self.controller.take_events().into_iter().filter_map(|event| match event {
            Event::ClusterProblem(text) => Some(text),
            _ => None,
        });
        texts.collect()
    }

    fn partitions(&self, topic: &str) -> &[PartitionState] {
        &self.controller.head().topic_named(topic).unwrap().partitions
    }
}

#[test]
fn a_formatted_cluster_gets_the_supported_part_of_its_features() {
    let mut bench = ControlBench::new(TWO_IN_SYNC);
    assert_eq!(bench.controller.head().features.len(), 6);
    assert_eq!(bench.controller.head().feature_level(SHARE_VERSION), 1);
    let pinned = bench.controller.head().settings(resource_type::BROKER, "").unwrap();
    assert_eq!(pinned[IN_SYNC_MIN_SETTING], "2");
    let mut formatted = Image::new(CLUSTER);
    formatted.features = [(METADATA_VERSION.into(), 14), ("later.version".into(), 1)].into();
    // The previous controller lost leadership during its bootstrap transaction.
    bench.append(&[vec![1, 23, 0, 0]]);
    bench.fail_over(&formatted.kafka_records());
    bench.start(1, false);
    let id = bench.assign(&[1]);
    bench.commit();
    assert_eq!(bench.committed.image().features, [(METADATA_VERSION.into(), 14)].into());
    assert_eq!(bench.state(id).directories, [Uuid::ZERO]);
    assert!(bench.set_feature(ELIGIBLE_LEADERS_VERSION, 1).unwrap_err().contains("4.0-IV1"));
}

#[test]
fn invalid_registrations_are_refused_and_change_nothing() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    bench.commit();
    let mut refusal = |change: fn(&mut Broker)| {
        let mut broker = bench.process(2);
        change(&mut broker);
        bench.register(&broker).unwrap_err().to_string()
    };
    assert!(refusal(|it| it.id = NodeId::new(1)).contains("same node.id"));
    assert!(refusal(|it| it.id = NodeId::new(-2)).contains("negative"));
    assert!(refusal(|it| it.log_directories[0].id = Uuid::from_halves(2, 1)).contains("a copy"));
    assert!(refusal(|it| it.log_directories[0].id = Uuid::ZERO).contains("directory.id"));
    assert!(refusal(|it| it.log_directories.clear()).contains("directory.id"));
    assert!(refusal(|it| it.endpoints.clear()).contains("listeners"));
    assert!(refusal(|it| it.security_protocols = vec![9]).contains("security protocol"));
    assert!(refusal(|it| it.features.clear()).contains("metadata.version"));
    assert!(refusal(|it| _ = it.features.remove(STREAMS_VERSION)).contains("streams.version=1"));
    let stranger = bench.process(2);
    let refused =
        bench.controller.register_broker(bench.now, ConnectionId::new(0), "x", stranger, &[]);
    assert_eq!(refused, Err(ControlError::OtherCluster("x".into())));
    let stale = bench.controller.allocate_producer_ids(NodeId::new(1), BrokerEpoch::new(0));
    assert_eq!(stale, Err(ControlError::StaleBrokerEpoch));
    let same = bench.broker(1).clone();
    assert_eq!(bench.register(&same), Ok(same.epoch));
    assert!(bench.controller.take_batches().is_empty());
}

#[test]
fn a_broker_is_unfenced_once_it_has_applied_its_registration() {
    let mut bench = ControlBench::new(&[]);
    let process = bench.process(1);
    let epoch = bench.register(&process).unwrap().get();
    assert!(bench.beat(1, |it| it.last_applied = Offset::new(epoch - 1)).is_fenced);
    assert!(bench.beat(1, |it| it.wants_fence = true).is_fenced);
    assert!(bench.create("t", 1, 1).unwrap_err().contains("0 of them are running"));
    assert!(!bench.beat(1, |it| it.last_applied = Offset::new(epoch)).is_fenced);
}

#[test]
fn only_a_refused_probe_or_a_successor_ends_a_session_early() {
    let mut bench = ControlBench::with_brokers(3, &[]);
    let id = bench.assign(&[1, 2, 3]);
    bench.disconnect(1, ProbeResult::Silent);
    let successor = bench.process(1);
    for (result, state) in
        [(ProbeResult::Answered, "123/1/123/"), (ProbeResult::Silent, "123/2/23/")]
    {
        assert_eq!(bench.register(&successor), Err(ControlError::DuplicateBroker));
        bench.answer_probes(|_| result);
        assert_eq!(bench.show(id), state);
    }
    bench.register(&successor).unwrap();
    bench.commit();
    bench.fail_over(&[]);
    bench.controller.set_quorum(bench.committed.applied(), &nodes(&[2, 3, 9]));
    // A heartbeat makes the pending probe obsolete.
    bench.beat(3, |_| ());
    bench.answer_probes(|_| ProbeResult::Refused);
    assert_eq!(bench.show(id), "123/3/3/");
    bench.start(9, false);
    bench.controller.set_own_incarnation(Uuid::from_halves(5, 5));
    assert!(bench.broker(9).is_fenced);
}

#[test]
fn a_controller_that_does_not_know_the_inter_broker_listener_needs_all_listeners_to_refuse() {
    let mut bench =
        ControlBench::new(&["process.roles=controller", "listeners=CONTROLLER://127.0.0.1:2"]);
    let internal = Endpoint { name: "INTERNAL".into(), host: "b".into(), port: 11 };
    bench.start_as(1, |broker| {
        broker.endpoints.push(internal);
        broker.security_protocols.push(0);
    });
    bench.commit();
    bench.fail_over(&[]);
    bench.answer_probes(
        |port| if port == 11 { ProbeResult::Answered } else { ProbeResult::Refused },
    );
    assert!(!bench.broker(1).is_fenced);
    bench.pass(3, &[]);
    bench.answer_probes(
        |port| if port == 11 { ProbeResult::Refused } else { ProbeResult::NeverReached },
    );
    assert!(bench.broker(1).is_fenced);
}

#[test]
fn a_new_controller_that_cannot_call_its_brokers_waits_for_their_heartbeats() {
    for (result, seconds) in [(ProbeResult::NeverReached, 8), (ProbeResult::Refused, 2)] {
        let mut bench = ControlBench::with_brokers(2, &[]);
        bench.commit();
        bench.fail_over(&[]);
        for _ in 0..seconds {
            bench.pass(1, &[]);
            bench.answer_probes(|_| result);
        }
        assert_eq!([1, 2].map(|id| bench.broker(id).is_fenced), [false, false]);
        bench.pass(1, &[1]);
        bench.answer_probes(|_| result);
        assert_eq!([1, 2].map(|id| bench.broker(id).is_fenced), [false, true]);
    }
}

#[test]
fn an_address_is_tried_until_it_has_answered_once() {
    let mut bench = ControlBench::with_brokers(2, &[]);
    let (mut reachability, mut probes, mut warnings) =
        (Reachability::default(), [0, 0], Vec::new());
    let settings = bench.settings.cluster.clone().unwrap();
    let mut pass = |bench: &mut ControlBench, seconds, running| {
        for _ in 0..seconds {
            bench.pass(1, running);
            let now = bench.now.instant;
            reachability.follow(now, bench.controller.head(), NodeId::new(9), &settings);
            for (token, Address { port, .. }) in reachability.due_probes(now) {
                probes[usize::from(port) - 1] += 1;
                let result = [ProbeResult::Answered, ProbeResult::Refused][usize::from(port) - 1];
                warnings.extend(reachability.probed(now, token, result));
            }
        }
    };
    pass(&mut bench, 100, &[1, 2]);
    bench.kill(2);
    pass(&mut bench, 100, &[1]);
    assert_eq!((probes, reachability.deadline()), ([1, 11], None));
    let has_answered = |port| reachability.has_answered(&Address { host: "b".into(), port });
    assert_eq!([1, 2].map(has_answered), [true, false]);
    assert!(matches!(&warnings[..], [Event::ClusterProblem(it)] if it.contains("broker 2 at b:2")));
}

#[test]
fn only_a_heartbeat_of_the_old_process_proves_a_doubled_node_id() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    let rival = bench.process(1);
    for (running, is_blamed) in [(&[][..], false), (&[], false), (&[1], true)] {
        bench.pass(1, running);
        assert_eq!(bench.register(&rival), Err(ControlError::DuplicateBroker));
        assert_eq!(bench.problems().contains("same node.id"), is_blamed);
    }
}

#[test]
fn a_new_broker_needs_the_inter_broker_listener_and_an_address_of_its_own() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    let rename = |it: &mut Broker| it.endpoints[0].name = "OTHER".into();
    let mut newcomer = bench.process(2);
    rename(&mut newcomer);
    assert!(bench.register(&newcomer).unwrap_err().to_string().contains("listener PLAINTEXT"));
    bench.start_as(2, |it| it.endpoints[0].port = 1);
    assert!(bench.problems().contains("brokers 1 and 2 advertise the same address, b:1"));
    // A broker that an earlier release admitted can still register.
    bench.pass(10, &[1]);
    bench.start_as(2, rename);
    assert!(bench.problems().contains("broker 2 may be unable to replicate"));
}

#[test]
fn leaders_stay_without_automatic_rebalancing() {
    let settings = ["leader.imbalance.check.interval.seconds=1", "auto.leader.rebalance.enable="];
    for (is_enabled, leader) in [(true, 1), (false, 2)] {
        let mut bench =
            ControlBench::with_brokers(2, &[settings[0], &format!("{}{is_enabled}", settings[1])]);
        let id = bench.assign(&[1, 2]);
        bench.kill(1);
        bench.start(1, true);
        bench.sync(id, &[1, 2]).unwrap();
        bench.pass(3, &[1, 2]);
        assert_eq!(bench.state(id).leader.get(), leader);
    }
}

#[test]
fn a_paused_controller_waits_for_heartbeats_before_it_fences() {
    let mut bench = ControlBench::with_brokers(2, &[]);
    bench.now.instant = bench.now.instant.after(Duration::from_secs(60));
    bench.pass(1, &[]);
    assert!(!bench.broker(1).is_fenced);
    bench.pass(5, &[1]);
    assert_eq!([1, 2].map(|id| bench.broker(id).is_fenced), [false, true]);
}

#[test]
fn a_leader_may_stop_when_all_others_know_its_successor_and_leads_again_later() {
    let mut bench = ControlBench::with_brokers(3, &["leader.imbalance.check.interval.seconds=5"]);
    let id = bench.assign(&[1, 2, 3]);
    for other in [2, 3] {
        assert!(!bench.beat(1, |it| it.wants_shutdown = true).may_shut_down);
        assert_eq!(bench.show(id), "123/2/23/");
        bench.beat(other, |_| ());
    }
    assert!(bench.beat(1, |it| it.wants_shutdown = true).may_shut_down);
    bench.start(1, true);
    assert_eq!(
        bench.controller.elect(id, ElectionKind::Preferred),
        Err(ControlError::PreferredUnavailable)
    );
    bench.sync(id, &[1, 2, 3]).unwrap();
    bench.pass(5, &[1, 2, 3]);
    assert_eq!(bench.show(id), "123/1/123/");
    bench.controller.unregister_broker(NodeId::new(1)).unwrap();
    assert_eq!(bench.show(id), "123/2/23/");
    assert_eq!(
        bench.controller.unregister_broker(NodeId::new(1)),
        Err(ControlError::UnknownBroker)
    );
}

#[test]
fn a_broker_in_maintenance_leads_only_where_no_other_can() {
    let mut bench = ControlBench::with_brokers(3, &["leader.imbalance.check.interval.seconds=5"]);
    let (id, setting) = (bench.assign(&[1, 2, 3]), crate::config::MAINTENANCE);
    bench.set(resource_type::BROKER, "1", setting, "true").unwrap();
    bench.pass(11, &[1, 2, 3]);
    assert_eq!(bench.show(id), "123/2/123/");
    assert_eq!(bench.state(id).leader_epoch, LeaderEpoch::new(1));
    bench.create("new", 6, 3).unwrap();
    let new = bench.controller.head().topic_named("new").unwrap();
    assert!(new.states().all(|(_, state)| state.leader != NodeId::new(1)));
    bench.kill(2);
    assert_eq!(bench.show(id), "123/3/13/");
    bench.kill(3);
    assert_eq!(bench.show(id), "123/1/1/");
    bench.start(3, false);
    bench.sync(id, &[1, 3]).unwrap();
    bench.controller.elect(id, ElectionKind::Preferred).unwrap();
    assert_eq!(bench.show(id), "123/3/13/");
    bench.set(resource_type::BROKER, "1", setting, "").unwrap();
    bench.pass(5, &[1, 3]);
    assert_eq!(bench.show(id), "123/1/13/");
}

#[test]
fn an_eligible_replica_leads_instead_of_a_last_leader_that_lost_records() {
    let mut bench = ControlBench::with_brokers(3, TWO_IN_SYNC);
    let id = bench.assign(&[1, 2, 3]);
    (1..=3).for_each(|id| bench.kill(id));
    assert_eq!(bench.show(id), "123/-1//23");
    assert_eq!(
        bench.controller.elect(id, ElectionKind::Unclean),
        Err(ControlError::NoReplicaAvailable)
    );
    bench.start(1, true);
    bench.start(3, false);
    assert_eq!(bench.show(id), "123/-1//2");
    bench.start(2, true);
    assert_eq!((bench.show(id), bench.state(id).is_recovering), ("123/2/2/".into(), false));
    bench.kill(2);
    bench.set(resource_type::BROKER, "", UNCLEAN, "true").unwrap();
    assert_eq!((bench.show(id), bench.state(id).is_recovering), ("123/1/1/".into(), true));
}

#[test]
fn an_emptied_last_replica_does_not_erase_the_others() {
    for level in [0, 1] {
        let mut bench = ControlBench::with_brokers(2, &[]);
        bench.set_feature(ELIGIBLE_LEADERS_VERSION, level).unwrap();
        let (id, new_disk) = (bench.assign(&[1, 2]), Uuid::from_halves(3, 3));
        bench.sync(id, &[1]).unwrap();
        bench.kill(1);
        bench.start_as(1, |it| it.log_directories[0].id = new_disk);
        bench.controller.assign_directory(id, NodeId::new(1), new_disk).unwrap_err();
        assert_eq!(bench.state(id).leader, NO_LEADER);
        bench.controller.elect(id, ElectionKind::Unclean).unwrap();
        assert_eq!(bench.show(id), "21/2/2/");
    }
}

#[test]
fn a_restored_last_replica_does_not_cut_the_others() {
    for level in [0, 1] {
        let mut bench = ControlBench::with_brokers(3, &[]);
        bench.set_feature(ELIGIBLE_LEADERS_VERSION, level).unwrap();
        let id = bench.assign(&[3, 1, 2]);
        bench.create("single", 3, 1).unwrap();
        (1..=3).for_each(|id| bench.kill(id));
        bench.start_as(3, |it| it.epoch = RESTORED_EPOCH);
        [1, 2].into_iter().for_each(|id| bench.start(id, true));
        assert_eq!(bench.show(id), "123/-1//");
        assert!(bench.partitions("single").iter().all(|it| it.leader == it.replicas[0]));
        // The restore must be remembered across a normal broker restart and a controller failover.
        bench.kill(3);
        bench.commit();
        bench.fail_over(&[]);
        bench.start(3, true);
        assert_eq!(bench.show(id), "123/-1//");
        bench.controller.elect(id, ElectionKind::Unclean).unwrap();
        assert_eq!(bench.show(id), "123/1/1/");
    }
}

#[test]
fn a_failed_directory_takes_its_replicas_offline() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    let disks = [1, 2].map(|low| Uuid::from_halves(3, low));
    bench.start_as(2, |it| it.log_directories = disks.map(DirectoryState::online).into());
    let id = bench.assign(&[2, 1]);
    bench.controller.assign_directory(id, NodeId::new(2), disks[0]).unwrap();
    assert_eq!(bench.show(id), "21/2/21/");
    assert!(!bench.beat(2, |it| it.offline_directories = vec![disks[0]]).is_fenced);
    assert_eq!(bench.show(id), "21/1/1/");
    assert_eq!(bench.sync(id, &[1, 2]), Err(ControlError::IneligibleReplica));
    assert!(bench.beat(2, |it| it.offline_directories = disks.into()).is_fenced);
}

#[test]
fn a_repeated_registration_brings_a_directory_back_only_while_fenced() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    let disks = [1, 2].map(|low| Uuid::from_halves(3, low));
    let mut broker = bench.process(2);
    broker.log_directories = vec![DirectoryState::online(disks[1])];
    bench.register(&broker).unwrap();
    broker.log_directories = disks.map(DirectoryState::online).into();
    bench.register(&broker).unwrap();
    assert!(bench.broker(2).has_online_directory(disks[0]));
    bench.beat(2, |it| (it.offline_directories, it.last_applied) = (vec![disks[0]], Offset::ZERO));
    assert!(bench.broker(2).has_online_directory(disks[0]), "a late heartbeat of the first run");

    assert!(!bench.beat(2, |it| it.offline_directories = vec![disks[0]]).is_fenced);
    bench.register(&broker).unwrap();
    assert!(!bench.broker(2).has_online_directory(disks[0]));
}

#[test]
fn stale_and_invalid_in_sync_changes_are_refused() {
    let mut bench = ControlBench::with_brokers(3, &[]);
    let id = bench.assign(&[1, 2]);
    let mut refusal = |change: fn(&mut InSyncProposal)| {
        let mut proposal = bench.proposal(id, &nodes(&[1, 2]));
        change(&mut proposal);
        bench.controller.alter_in_sync(id, &proposal).unwrap_err()
    };
    assert_eq!(refusal(|it| it.partition_epoch += 1), ControlError::NotController);
    assert_eq!(refusal(|it| it.partition_epoch -= 1), ControlError::StalePartitionEpoch);
    assert_eq!(
        refusal(|it| it.leader_epoch = LeaderEpoch::new(-1)),
        ControlError::StaleLeaderEpoch
    );
    assert_eq!(
        refusal(|it| it.members[1].1 = BrokerEpoch::new(0)),
        ControlError::IneligibleReplica
    );
    assert!(matches!(refusal(|it| it.leader = NodeId::new(2)), ControlError::InvalidRequest(_)));
    assert!(matches!(refusal(|it| it.is_recovering = true), ControlError::InvalidRequest(_)));
    for members in [&[3][..], &[1, 1], &[1, 3], &[]] {
        assert!(matches!(bench.sync(id, members), Err(ControlError::InvalidRequest(_))));
    }
}

#[test]
fn a_late_copy_of_a_refused_proposal_adds_no_replica() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    let feature = crate::metadata::MILLSTREAM_LOG_REPORTS;
    bench.start_as(2, |broker| _ = broker.features.insert(feature.to_owned(), (0, 1)));
    let id = bench.assign(&[2, 1]);
    assert!(bench.beat(1, |it| it.wants_fence = true).is_fenced);
    let proposal = bench.proposal(id, &nodes(&[1, 2]));
    let refusal = bench.controller.alter_in_sync(id, &proposal).unwrap_err();
    assert_eq!(refusal, ControlError::IneligibleReplica);
    assert!(!bench.beat(1, |_| ()).is_fenced);
    let refusal = bench.controller.alter_in_sync(id, &proposal).unwrap_err();
    assert_eq!(refusal, ControlError::StalePartitionEpoch);
    bench.sync(id, &[1, 2]).unwrap();
}

#[test]
fn a_leader_hands_over_to_in_sync_replicas_and_leaves_them_if_enough_remain() {
    let mut bench = ControlBench::with_brokers(3, TWO_IN_SYNC);
    let id = bench.assign(&[1, 2, 3]);
    assert_eq!(bench.sync(id, &[2, 3]), Err(ControlError::NewLeaderElected));
    assert_eq!(bench.show(id), "123/2/23/");
    let elected = bench.controller.elect(id, ElectionKind::Preferred);
    assert_eq!(elected, Err(ControlError::PreferredUnavailable));
    assert!(matches!(bench.sync(id, &[1, 3]), Err(ControlError::InvalidRequest(_))));
    assert_eq!(bench.sync(id, &[3]), Err(ControlError::NewLeaderElected));
    assert_eq!(bench.show(id), "123/3/23/");
    assert_eq!(bench.state(id).leader_epoch, LeaderEpoch::new(2));
}

#[test]
fn a_reassignment_keeps_the_old_leader_until_the_new_one_has_begun() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    let feature = crate::metadata::MILLSTREAM_LOG_REPORTS;
    bench.start_as(2, |broker| _ = broker.features.insert(feature.to_owned(), (0, 1)));
    let id = bench.assign(&[1]);
    assert_eq!(bench.reassign(id, &[2]), "21/1/1/");
    assert_eq!(bench.sync(id, &[1, 2]), Err(ControlError::NewLeaderElected));
    bench.start_as(3, |_| ());
    assert_eq!(bench.show(id), "21/2/12/");
    bench.sync(id, &[1, 2]).unwrap();
    assert_eq!(bench.show(id), "2/2/2/");
}

#[test]
fn a_cancelled_reassignment_keeps_a_new_leader_until_the_old_one_has_begun() {
    let mut bench = ControlBench::with_brokers(3, &[]);
    let feature = crate::metadata::MILLSTREAM_LOG_REPORTS;
    bench.start_as(4, |broker| _ = broker.features.insert(feature.to_owned(), (0, 1)));
    let id = bench.assign(&[4]);
    bench.reassign(id, &[1, 2]);
    bench.sync(id, &[4, 1]).unwrap();
    bench.controller.elect(id, ElectionKind::Preferred).unwrap();
    assert_eq!(bench.reassign(id, &[]), "41/4/41/");
    assert_eq!(bench.reassign(id, &[]), "41/4/41/", "a retry");
    bench.sync(id, &[4, 1]).unwrap();
    assert_eq!(bench.show(id), "4/4/4/");
}

#[test]
fn a_reassignment_can_be_redirected_cancelled_and_completed() {
    let mut bench = ControlBench::with_brokers(4, TWO_IN_SYNC);
    let id = bench.assign(&[1, 2]);
    assert!(bench.reassign(id, &[1, 7]).contains("not registered"));
    assert!(bench.reassign(id, &[]).contains("not being moved"));
    assert_eq!(
        bench.controller.reassign(id, Some(&nodes(&[1])), false),
        Err(ControlError::FactorChanged(2))
    );
    assert_eq!(bench.reassign(id, &[3, 2]), "321/1/12/");
    assert_eq!(bench.reassign(id, &[4, 2]), "421/1/12/");
    assert_eq!(bench.reassign(id, &[]), "21/1/12/");
    bench.reassign(id, &[3, 2]);
    bench.sync(id, &[1, 3]).unwrap();
    assert_eq!(bench.show(id), "321/1/13/", "one in-sync replica would be left");
    assert_eq!(bench.sync(id, &[1, 2, 3]), Err(ControlError::NewLeaderElected));
    assert_eq!(bench.show(id), "32/3/23/");
    assert_eq!(bench.reassign(id, &[2]), "2/2/2/");
    bench.reassign(id, &[1, 3, 4]);
    bench.sync(id, &[1, 2, 3]).unwrap();
    bench.kill(2);
    assert!(bench.reassign(id, &[]).contains("could lose records"));
}

#[test]
fn ten_thousand_partitions_are_spread_over_racks_and_fail_over_in_one_batch() {
    let mut bench = ControlBench::new(&[]);
    (1..=7).for_each(|id| bench.start_as(id, |it| it.rack = Some((id % 3).to_string())));
    bench.beat(7, |it| it.cordoned_directories = Some(vec![Uuid::from_halves(2, 7)]));
    assert!(bench.create("t", 1, 8).unwrap_err().contains("7 broker(s) are registered"));
    assert!(bench.create("t", 1, 7).unwrap_err().contains("cordoned"));
    bench.create("t", 10_000, 3).unwrap();
    let all = bench.partitions("t");
    assert!(
        all.iter()
            .all(|it| BTreeSet::from_iter(it.replicas.iter().map(|id| id.get() % 3)).len() == 3)
    );
    for id in (1..=6).map(NodeId::new) {
        assert_eq!(all.iter().filter(|it| it.replicas.contains(&id)).count(), 5000);
        assert!(all.iter().filter(|it| it.leader == id).count() >= 1666);
    }
    let storage = all.as_ptr();
    bench.controller.take_batches();
    bench.kill(1);
    assert_eq!(Vec::from_iter(bench.controller.take_batches().iter().map(Vec::len)), [5001]);
    let all = bench.partitions("t");
    assert_eq!(all.as_ptr(), storage, "the head is changed in place");
    assert!((2..=6).all(|id| all.iter().filter(|it| it.leader.get() == id).count() < 2600));
}

#[test]
fn internal_topics_grow_to_three_replicas_unless_their_factor_is_set() {
    let mut bench = ControlBench::with_brokers(1, &["transaction.state.log.replication.factor=1"]);
    let topics = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, "t"];
    topics.iter().for_each(|name| bench.create(name, 2, -1).unwrap());
    for (id, factor) in [(2, 2), (3, 3), (4, 3)] {
        bench.start(id, false);
        assert_eq!(topics.map(|name| bench.partitions(name)[1].replicas.len()), [factor, 1, 1]);
    }
    assert_eq!(bench.partitions(OFFSETS_TOPIC)[0].adding_replicas, nodes(&[2, 3]));
    let mut bench = ControlBench::with_brokers(4, &[]);
    bench.create(OFFSETS_TOPIC, 1, -1).unwrap();
    assert_eq!(bench.partitions(OFFSETS_TOPIC)[0].replicas.len(), 3);
}

#[test]
fn restored_topics_get_their_former_replicas_back_once() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    let topics = ["three", "two", "new"];
    topics.iter().for_each(|name| bench.create(name, 2, 1).unwrap());
    let [three, two, _] = topics.map(|name| bench.controller.head().topic_named(name).unwrap().id);
    let deleted = Uuid::from_halves(9, 9);
    let notes = [(three, 3), (two, 2), (deleted, 3)];
    bench
        .controller
        .write_records(&notes.map(|it| MetadataRecord::former_replicas(it.0, Some(it.1))));
    bench.commit();
    for (id, factors, noted) in [(2, [2, 2, 1], 1), (3, [3, 2, 1], 0), (4, [3, 2, 1], 0)] {
        bench.start(id, false);
        assert_eq!(topics.map(|name| bench.partitions(name)[1].replicas.len()), factors);
        assert_eq!(bench.controller.head().all_former_replicas().count(), noted);
    }
}

#[test]
fn dead_letters_and_kafka_4_3_brokers_exclude_each_other() {
    let as_kafka = |it: &mut Broker| _ = it.features.insert(SHARE_VERSION.into(), (0, 1));
    let mut bench = ControlBench::with_brokers(1, &[]);
    bench.set_feature(SHARE_VERSION, 2).unwrap();
    let mut kafka = bench.process(2);
    as_kafka(&mut kafka);
    let refusal = bench.register(&kafka).unwrap_err().to_string();
    assert!(refusal.contains("downgrade --feature share.version=1"), "{refusal}");
    bench.set_feature(SHARE_VERSION, 1).unwrap();
    bench.start_as(2, as_kafka);
    assert!(bench.set_feature(SHARE_VERSION, 2).unwrap_err().contains("broker 2 supports 0 to 1"));
}

#[test]
fn a_feature_level_needs_every_broker_and_voter() {
    let mut bench = ControlBench::new(&[]);
    assert!(bench.set_feature(METADATA_VERSION, 29).unwrap_err().contains("might delete"));
    bench.set_feature(STREAMS_VERSION, 0).unwrap();
    bench.start_as(1, |it| _ = it.features.remove(STREAMS_VERSION));
    bench.controller.set_quorum(Offset::ZERO, &nodes(&[8, 9]));
    assert!(
        bench.set_feature(STREAMS_VERSION, 1).unwrap_err().contains("broker 1 supports 0 to 0")
    );
    assert!(bench.controller.unregister_broker(NodeId::new(1)).is_err(), "the only broker runs");
    bench.kill(1);
    bench.controller.unregister_broker(NodeId::new(1)).unwrap();
    assert!(bench.set_feature(STREAMS_VERSION, 1).unwrap_err().contains("controller 8 has not"));
    let Broker { id, endpoints, features, .. } = bench.process(8);
    bench
        .controller
        .register_controller(&ControllerNode { id, endpoints, features, ..Default::default() })
        .unwrap();
    bench.set_feature(STREAMS_VERSION, 1).unwrap();
    assert!(bench.controller.head().has_millstream_controller());
}

#[test]
fn settings_of_other_brokers_are_checked_and_stored() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    let mut set = |broker, name, value| bench.set(resource_type::BROKER, broker, name, value);
    let rate = "leader.replication.throttled.rate";
    set("1", rate, "1000").unwrap();
    set("1", "cordoned.log.dirs", "/of/broker/1").unwrap();
    assert!(set("1", rate, "fast").is_err());
    assert!(set("2", rate, "1000").unwrap_err().contains("no node with the id 2"));
    assert!(set("1", IN_SYNC_MIN_SETTING, "2").unwrap_err().contains("for all brokers"));
    assert!(set("", IN_SYNC_MIN_SETTING, "").unwrap_err().contains("for all brokers"));
}

#[test]
fn a_standalone_broker_leads_its_partitions_again_in_the_cluster_that_it_founds() {
    use crate::controller::{Candidate, decide};
    use crate::metadata::{JournalEntry, LogIndex};
    let (mut bench, mut image) = (ControlBench::new(&[]), Image::new(CLUSTER));
    let broker = bench.process(9);
    let log_directories =
        vec![Candidate { id: broker.log_directories[0].id, free_bytes: 1, is_full: false }];
    let policy =
        Policy { settings: &bench.settings, broker: broker.id, voters: &[], log_directories };
    let topics = vec![NewTopic {
        name: "t".into(),
        partitions: 1,
        replication_factor: 1,
        ..Default::default()
    }];
    let create =
        Command::CreateTopics { topics, validate_only: false, allowance: Allowance::UNLIMITED };
    let start = Command::StartBroker { broker, unclean: false };
    for (index, command) in (1..).zip([start, create, Command::AllocateProducerIds]) {
        let records = decide(&image, &policy, &mut Prng::new(1), &command).records;
        image = image.apply(&JournalEntry { at: LogIndex { term: 1, index }, records }).unwrap();
    }
    bench.append(&image.founding_records());
    bench.fail_over(&[]);
    bench.start(9, false);
    let (id, _) = image.partition_named("t", 0).unwrap();
    assert_eq!((bench.show(id), bench.state(id).leader_epoch.get()), ("9/9/9/".into(), 1));
    assert_eq!(bench.controller.head().next_producer_id, image.next_producer_id);
}

#[test]
fn a_session_does_not_expire_while_its_response_waits_for_the_quorum() {
    let mut bench = ControlBench::with_brokers(1, &[]);
    let end = bench.controller.next_offset;
    bench.controller.committed(bench.now, Offset::new(end.get() - 1));
    bench.pass(30, &[]);
    bench.controller.committed(bench.now, end);
    bench.pass(8, &[]);
    assert!(!bench.broker(1).is_fenced);
    bench.pass(1, &[]);
    assert!(bench.broker(1).is_fenced);
}

#[test]
fn an_idle_log_advances_for_a_minute_or_for_kafkas_brokers() {
    for (broker, is_kafka, no_ops) in [(9, false, 0), (1, false, 60), (1, true, 99)] {
        let mut bench = ControlBench::new(&[]);
        bench.start_as(broker, |it| {
            it.features.retain(|name, _| !is_kafka || name != MILLSTREAM_REPLICATION)
        });
        bench.commit();
        bench.pass(100, &[broker]);
        assert_eq!(bench.controller.take_batches().concat().len(), no_ops);
    }
}
