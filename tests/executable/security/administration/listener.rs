//! The permission of each API on the controller listener, at the active controller and at a standby.

use std::collections::{BTreeMap, BTreeSet};

use millstream::acl::{AclOperation, AclResource};
use millstream::gate::{self, ListenerKind};
use millstream::protocol::messages::*;
use millstream::protocol::{ApiKey, Array, ErrorCode, Request};
use millstream_testing::client::Client;
use millstream_testing::waiting::eventually;

use super::cluster::{
    BOTH_ROLES, CLUSTER, Cluster, NODES_ARE_SUPER_USERS, allow, create_topics, describe_quorum,
    login,
};

const DENIED: i16 = ErrorCode::ClusterAuthorizationFailed.code();

/// The operation on the cluster that Kafka's `ControllerApis` asks for, and the error code of an
/// empty request, for each API that is denied as a whole.
fn send_all(client: &mut Client) -> BTreeMap<ApiKey, (AclOperation, i16)> {
    let mut codes = BTreeMap::new();
    macro_rules! send {
        ($operation:ident: $($request:ty),+) => {$({
            let api = <$request as Request<'_>>::API;
            let code = client.ask(*api.versions().end(), &<$request>::default(), |it| it.error_code);
            codes.insert(api, (AclOperation::$operation, code));
        })+};
    }
    send!(ClusterAction:
        fetch::FetchRequest<'_>,
        fetch_snapshot::FetchSnapshotRequest<'_>,
        vote::VoteRequest<'_>,
        begin_quorum_epoch::BeginQuorumEpochRequest<'_>,
        end_quorum_epoch::EndQuorumEpochRequest<'_>,
        update_raft_voter::UpdateRaftVoterRequest<'_>,
        envelope::EnvelopeRequest<'_>,
        alter_partition::AlterPartitionRequest<'_>,
        broker_registration::BrokerRegistrationRequest<'_>,
        broker_heartbeat::BrokerHeartbeatRequest<'_>,
        allocate_producer_ids::AllocateProducerIdsRequest,
        controller_registration::ControllerRegistrationRequest<'_>,
        assign_replicas_to_dirs::AssignReplicasToDirsRequest<'_>
    );
    send!(Alter:
        add_raft_voter::AddRaftVoterRequest<'_>,
        remove_raft_voter::RemoveRaftVoterRequest<'_>,
        describe_cluster::DescribeClusterRequest,
        elect_leaders::ElectLeadersRequest<'_>,
        alter_partition_reassignments::AlterPartitionReassignmentsRequest<'_>,
        update_features::UpdateFeaturesRequest<'_>,
        unregister_broker::UnregisterBrokerRequest,
        unregister_controller::UnregisterControllerRequest
    );
    send!(Describe:
        describe_quorum::DescribeQuorumRequest<'_>,
        list_partition_reassignments::ListPartitionReassignmentsRequest<'_>
    );
    let entries = [Default::default()];
    let request = alter_client_quotas::AlterClientQuotasRequest {
        entries: Array::new(&entries),
        validate_only: true,
    };
    let code = client.ask(1, &request, |it| it.entries.iter().next().unwrap().error_code);
    codes.insert(ApiKey::AlterClientQuotas, (AclOperation::AlterConfigs, code));
    codes
}

/// Asks for a vote in `epoch`, and returns the top-level error.
pub(super) fn vote(client: &mut Client, epoch: i32) -> i16 {
    let partitions =
        [vote::PartitionData { replica_epoch: epoch, replica_id: 1, ..Default::default() }];
    let partitions = Array::new(&partitions);
    let topics = [vote::TopicData { topic_name: "__cluster_metadata", partitions }];
    let request = vote::VoteRequest { cluster_id: None, voter_id: -1, topics: Array::new(&topics) };
    client.ask(0, &request, |it| it.error_code)
}

fn authorized_operations(client: &mut Client, endpoint_type: i8) -> i32 {
    let request = describe_cluster::DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        endpoint_type,
        ..Default::default()
    };
    client.ask(2, &request, |it| it.cluster_authorized_operations)
}

#[test]
fn each_api_needs_its_permission_on_the_active_controller_and_on_a_standby() {
    // The empty requests name node 0, so that node is a controller only.
    let cluster = Cluster::start(&["controller", BOTH_ROLES], &[NODES_ARE_SUPER_USERS]);
    let (broker, operations) = (cluster.0[1].broker, AclResource::Cluster.operations());
    let mut admin = login(broker, "admin");
    operations.iter().for_each(|it| allow(&mut admin, it.name(), *it, CLUSTER));
    let bit = |operation: AclOperation| 1 << operation.code();
    let of_alter = bit(AclOperation::Alter) | bit(AclOperation::Describe);
    assert_eq!(authorized_operations(&mut login(broker, "ALTER"), 1), of_alter);
    assert_eq!(authorized_operations(&mut login(broker, "CREATE"), 1), 0);
    assert_eq!(authorized_operations(&mut login(cluster.0[0].controller, "ALTER"), 2), of_alter);

    eventually(|| describe_quorum(&mut admin).map(|it| it.voters), |voters| *voters == Ok(2))
        .unwrap();
    let before = describe_quorum(&mut admin).unwrap();
    for member in &cluster.0 {
        let mut stranger = login(member.controller, "bob");
        assert_eq!(vote(&mut stranger, before.epoch + 100), DENIED);
        assert_eq!(create_topics(&mut stranger, &["t"]), [29]);
        assert!(send_all(&mut stranger).values().all(|(_, code)| *code == DENIED));
    }
    assert!(describe_quorum(&mut admin).unwrap().epoch < before.epoch + 100);
    let warning = "denies \"User:bob\" at 127.0.0.1 the requests of nodes";
    eventually(|| cluster.0[0].log(), |it| it.contains(warning));

    let served = gate::served(ListenerKind::Controller).map(|(api, _)| api);
    let guarded = served.filter(|api| gate::guard(*api, ListenerKind::Controller).is_some());
    let guarded = BTreeSet::from_iter(guarded);
    // The empty ControllerRegistration replaces that of node 0, so the active controller is last.
    for member in cluster.0.iter().rev() {
        for held in operations {
            let codes = send_all(&mut login(member.controller, held.name()));
            assert_eq!(BTreeSet::from_iter(codes.keys().copied()), guarded);
            for (api, (needed, code)) in codes {
                assert_eq!(code != DENIED, held.implies(needed), "{api} with {held:?}: {code}");
            }
        }
    }
}
