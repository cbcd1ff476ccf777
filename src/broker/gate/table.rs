//! The API table, one row per API: its listeners, versions, routes, data access, permission and
//! auditing. An API without a row is neither advertised nor admitted, and a row without a [`Rule`]
//! or an [`Auditing`] does not compile.

use core::ops::RangeInclusive;

use self::Auditing::{Audited, CreationsOnly, Unaudited};
use super::operation::Kind;
use crate::acl::AclOperation::{
    self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, Read,
    Write,
};
use crate::acl::AclResource::{self, Cluster, DelegationToken, Group, Topic, TransactionalId};
use crate::acl::Permission;
use crate::consensus::Quorum;
use crate::controller::ControlError;
use crate::handlers::control::{ControllerHandler, InOffice, nodes, partitions};
use crate::handlers::{
    acls, add_offsets_to_txn, add_partitions_to_txn, alter_client_quotas, alter_configs,
    alter_partition_reassignments, alter_replica_log_dirs, alter_user_scram_credentials,
    api_versions, consumer_group_describe, consumer_group_heartbeat, control, create_partitions,
    create_topics, delegation_tokens, delete_groups, delete_records, delete_topics,
    describe_client_quotas, describe_cluster, describe_configs, describe_groups, describe_log_dirs,
    describe_node, describe_producers, describe_quorum, describe_topic_partitions,
    describe_transactions, describe_user_scram_credentials, elect_leaders, end_txn, fetch,
    find_coordinator, heartbeat, init_producer_id, join_group, leave_group, list_config_resources,
    list_groups, list_offsets, list_partition_reassignments, list_transactions, metadata,
    offset_commit, offset_delete, offset_fetch, offset_for_leader_epoch, produce, raft_voters,
    refusals, share_delivery, share_groups, share_state, streams_group_describe,
    streams_group_heartbeat, sync_group, telemetry, topology_description, txn_offset_commit,
    unregister_broker, unregister_controller, update_features, write_txn_markers,
};
use crate::peers::ServedVersions;
use crate::protocol::ApiKey;
use crate::request::access::Access::{self, Changes, Neither, Reads, Writes};
use crate::request::access::Subject::{Groups, Records};
use crate::request::context::{BoxedHandler, Context, Frame, Handled};

/// Handles one API's requests.
#[derive(Clone, Copy, Debug)]
pub enum Handler {
    /// For Produce and Fetch, whose pending requests have their own variants of [`Kind`].
    Inline(fn(&mut Context<'_>, &Frame<'_>) -> Handled<Kind>),
    Boxed(BoxedHandler),
    /// The handler runs only if the client may perform the operation on the cluster.
    Guarded(AclOperation, BoxedHandler),
}

impl Handler {
    #[inline]
    pub fn handle(self, ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled<Kind> {
        match self {
            Self::Inline(handler) => handler(ctx, frame),
            Self::Boxed(handler) => handler(ctx, frame).map(Kind::Other),
            Self::Guarded(operation, handler) => guarded(ctx, frame, operation, handler),
        }
    }
}

#[inline(never)]
fn guarded(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    operation: AclOperation,
    handler: BoxedHandler,
) -> Handled<Kind> {
    let handled = match ctx.may_on_cluster(frame.requester, operation) {
        true => handler(ctx, frame),
        false => refusals::deny(ctx, frame, operation),
    };
    handled.map(Kind::Other)
}

/// How the requests of an API are authorized.
#[derive(Clone, Copy, Debug)]
enum Rule {
    /// Every client that has logged in may send them.
    Open,
    /// They need this operation on the cluster, which is checked before the handler runs.
    Guarded(AclOperation),
    /// The handler checks this permission, and any others, for the resources that they name.
    InHandler(Permission),
}

/// Whether an API leaves `change` events in the audit log. Denials are recorded for all APIs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Auditing {
    /// The handler records the changes. A waiting request outlives its connection to do so.
    Audited,
    /// The handler records the topics that a request creates as a side effect.
    CreationsOnly,
    /// The API only reads, or is the routine work of producers, consumers or nodes.
    Unaudited,
}

/// The kinds of listeners. Each serves its own set of APIs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListenerKind {
    /// For clients and other brokers.
    Broker,
    /// One of `controller.listener.names`.
    Controller,
}

/// How a request is served once it is admitted.
#[derive(Clone, Copy, Debug)]
pub enum Route {
    /// The handler runs on the shard of the connection.
    Local(Handler),
    /// The request goes to the active controller in an Envelope. A standalone broker runs the handler.
    Forwarded(Handler),
    /// The handler runs at once, and its response is held until the metadata log is committed.
    Controller(ControllerHandler),
    /// The metadata quorum decodes the request and responds.
    Quorum,
    /// The request is part of a SASL login.
    Login,
    /// The request is an Envelope. The forwarded request inside it still has to be admitted and
    /// routed.
    Envelope,
}

/// How one kind of listener serves an API.
#[derive(Debug)]
pub(super) struct Service {
    pub(super) versions: RangeInclusive<i16>,
    pub(super) route: Route,
    rule: Rule,
}

/// Properties of an API that quotas and the shard's scheduling depend on.
#[derive(Clone, Copy, Debug)]
pub struct Traits {
    /// The API is routine for producers and consumers, and admin tools do not use it.
    pub is_of_data_path: bool,
    /// The API only reads metadata, so the shard may drop a large response and build it again later.
    pub is_repeatable: bool,
    /// The API counts against the partition mutation quota (KIP-599).
    pub mutates_partitions: bool,
}

impl Traits {
    const NONE: Self =
        Self { is_of_data_path: false, is_repeatable: false, mutates_partitions: false };
}

#[derive(Debug)]
struct Row {
    api: ApiKey,
    access: Access,
    auditing: Auditing,
    traits: Traits,
    /// Builder state: the rule that later calls of `broker` and `controller` assign to their
    /// service.
    rule: Option<Rule>,
    on_broker: Option<Service>,
    on_controller: Option<Service>,
}

const fn row(api: ApiKey, access: Access, auditing: Auditing) -> Row {
    let traits = Traits::NONE;
    Row { api, access, auditing, traits, rule: None, on_broker: None, on_controller: None }
}

/// Creates the row of an API that only nodes send.
const fn of_nodes(api: ApiKey) -> Row {
    row(api, Neither, Unaudited).guarded(ClusterAction)
}

impl Row {
    const fn data_path(self) -> Self {
        Self { traits: Traits { is_of_data_path: true, ..self.traits }, ..self }
    }

    const fn repeatable(self) -> Self {
        Self { traits: Traits { is_repeatable: true, ..self.traits }, ..self }
    }

    const fn mutates_partitions(self) -> Self {
        Self { traits: Traits { mutates_partitions: true, ..self.traits }, ..self }
    }

    /// Sets [`Rule::InHandler`] for the services that later builder calls add to this row.
    const fn needs(self, operation: AclOperation, resource: AclResource) -> Self {
        Self { rule: Some(Rule::InHandler(Permission { operation, resource })), ..self }
    }

    const fn guarded(self, operation: AclOperation) -> Self {
        Self { rule: Some(Rule::Guarded(operation)), ..self }
    }

    const fn open(self) -> Self {
        Self { rule: Some(Rule::Open), ..self }
    }

    const fn rule(&self) -> Rule {
        self.rule.expect("call `needs`, `guarded` or `open` before the row's first listener")
    }

    const fn broker(self, versions: RangeInclusive<i16>, route: Route) -> Self {
        Self { on_broker: Some(Service { versions, route, rule: self.rule() }), ..self }
    }

    const fn controller(self, versions: RangeInclusive<i16>, route: Route) -> Self {
        let rule = self.rule();
        assert!(
            matches!(rule, Rule::Guarded(_)) || !matches!(route, Route::Quorum | Route::Envelope),
            "these routes have no handler that could check a permission"
        );
        Self { on_controller: Some(Service { versions, route, rule }), ..self }
    }

    const fn handler(&self, handler: BoxedHandler) -> Handler {
        match self.rule() {
            Rule::Guarded(operation) => Handler::Guarded(operation, handler),
            Rule::Open | Rule::InHandler(_) => Handler::Boxed(handler),
        }
    }

    const fn local(self, versions: RangeInclusive<i16>, handler: BoxedHandler) -> Self {
        let route = Route::Local(self.handler(handler));
        self.broker(versions, route)
    }

    const fn forwarded(self, versions: RangeInclusive<i16>, handler: BoxedHandler) -> Self {
        let route = Route::Forwarded(self.handler(handler));
        self.broker(versions, route)
    }

    /// Also serves the API on controller listeners, in the same versions as on broker listeners.
    const fn and_controller(self, handler: ControllerHandler) -> Self {
        let versions = &self.on_broker.as_ref().expect("the broker's service comes first").versions;
        let versions = *versions.start()..=*versions.end();
        self.controller(versions, Route::Controller(handler))
    }

    /// Routes the API on controller listeners to the quorum, in the versions that the quorum
    /// implements.
    const fn quorum(self) -> Self {
        let mut index = 0;
        while Quorum::APIS[index].0.key() != self.api.key() {
            index += 1;
        }
        let versions = &Quorum::APIS[index].1;
        self.controller(*versions.start()..=*versions.end(), Route::Quorum)
    }

    fn service(&self, listener: ListenerKind) -> Option<&Service> {
        match listener {
            ListenerKind::Broker => self.on_broker.as_ref(),
            ListenerKind::Controller => self.on_controller.as_ref(),
        }
    }
}

static TABLE: &[Row] = &[
    row(ApiKey::Produce, Writes(Records), Unaudited)
        .data_path()
        .needs(Write, Topic)
        .broker(3..=13, Route::Local(Handler::Inline(produce::handle))),
    row(ApiKey::Fetch, Reads(Records), Unaudited)
        .data_path()
        .needs(Read, Topic)
        .broker(4..=18, Route::Local(Handler::Inline(fetch::handle)))
        .guarded(ClusterAction)
        .quorum(),
    row(ApiKey::ListOffsets, Reads(Records), Unaudited)
        .needs(Describe, Topic)
        .local(1..=11, list_offsets::handle),
    row(ApiKey::Metadata, Neither, CreationsOnly)
        .repeatable()
        .needs(Describe, Topic)
        .local(0..=13, metadata::handle),
    row(ApiKey::OffsetCommit, Writes(Groups), Audited)
        .needs(Read, Group)
        .local(2..=10, offset_commit::handle),
    row(ApiKey::OffsetFetch, Reads(Groups), Unaudited)
        .needs(Describe, Group)
        .local(1..=10, offset_fetch::handle),
    row(ApiKey::FindCoordinator, Neither, Unaudited)
        .needs(Describe, Group)
        .local(0..=6, find_coordinator::handle),
    row(ApiKey::JoinGroup, Neither, Unaudited).needs(Read, Group).local(0..=9, join_group::handle),
    row(ApiKey::Heartbeat, Neither, Unaudited)
        .data_path()
        .needs(Read, Group)
        .local(0..=4, heartbeat::handle),
    row(ApiKey::LeaveGroup, Writes(Groups), Audited)
        .needs(Read, Group)
        .local(0..=5, leave_group::handle),
    row(ApiKey::SyncGroup, Neither, Unaudited).needs(Read, Group).local(0..=5, sync_group::handle),
    row(ApiKey::DescribeGroups, Reads(Groups), Unaudited)
        .needs(Describe, Group)
        .local(0..=6, describe_groups::handle),
    row(ApiKey::ListGroups, Reads(Groups), Unaudited)
        .needs(Describe, Group)
        .local(0..=5, list_groups::handle),
    row(ApiKey::SaslHandshake, Neither, Unaudited)
        .open()
        .broker(0..=1, Route::Login)
        .controller(0..=1, Route::Login),
    row(ApiKey::ApiVersions, Neither, Unaudited)
        .open()
        .local(api_versions::VERSIONS, broker_apis)
        .and_controller(controller_apis),
    row(ApiKey::CreateTopics, Changes, Audited)
        .mutates_partitions()
        .needs(Create, Topic)
        .forwarded(2..=7, create_topics::handle)
        .and_controller(as_a_command),
    row(ApiKey::DeleteTopics, Changes, Audited)
        .mutates_partitions()
        .needs(Delete, Topic)
        .forwarded(1..=6, delete_topics::handle)
        .and_controller(as_a_command),
    row(ApiKey::DeleteRecords, Changes, Audited)
        .needs(Delete, Topic)
        .local(0..=2, delete_records::handle),
    row(ApiKey::InitProducerId, Changes, Audited)
        .data_path()
        .needs(Write, TransactionalId)
        .local(0..=5, init_producer_id::handle),
    row(ApiKey::OffsetForLeaderEpoch, Reads(Records), Unaudited)
        .needs(Describe, Topic)
        .local(2..=4, offset_for_leader_epoch::handle),
    row(ApiKey::AddPartitionsToTxn, Changes, Unaudited)
        .needs(Write, TransactionalId)
        .local(0..=5, add_partitions_to_txn::handle),
    row(ApiKey::AddOffsetsToTxn, Changes, Unaudited)
        .needs(Write, TransactionalId)
        .local(0..=4, add_offsets_to_txn::handle),
    row(ApiKey::EndTxn, Changes, Unaudited)
        .data_path()
        .needs(Write, TransactionalId)
        .local(0..=5, end_txn::handle),
    // Kafka accepts ALTER, as listed here, or else CLUSTER_ACTION, which brokers have.
    row(ApiKey::WriteTxnMarkers, Changes, Audited)
        .needs(Alter, Cluster)
        .local(1..=2, write_txn_markers::handle),
    row(ApiKey::TxnOffsetCommit, Changes, Unaudited)
        .needs(Write, TransactionalId)
        .local(0..=6, txn_offset_commit::handle),
    row(ApiKey::DescribeAcls, Neither, Unaudited)
        .needs(Describe, Cluster)
        .local(1..=3, acls::describe)
        .and_controller(as_on_a_broker),
    row(ApiKey::CreateAcls, Changes, Audited)
        .needs(Alter, Cluster)
        .forwarded(1..=3, acls::create)
        .and_controller(as_a_command),
    row(ApiKey::DeleteAcls, Changes, Audited)
        .needs(Alter, Cluster)
        .forwarded(1..=3, acls::delete)
        .and_controller(as_a_command),
    row(ApiKey::DescribeConfigs, Neither, Unaudited)
        .repeatable()
        .needs(DescribeConfigs, Topic)
        .local(1..=4, describe_configs::handle)
        .and_controller(describe_configs::on_controller),
    row(ApiKey::DescribeNode, Neither, Unaudited)
        .repeatable()
        .needs(Describe, Cluster)
        .local(0..=0, describe_node::handle),
    row(ApiKey::AlterConfigs, Changes, Audited)
        .needs(AlterConfigs, Topic)
        .forwarded(0..=2, alter_configs::handle)
        .and_controller(as_a_command),
    row(ApiKey::AlterReplicaLogDirs, Changes, Audited)
        .guarded(Alter)
        .local(1..=2, alter_replica_log_dirs::handle),
    row(ApiKey::DescribeLogDirs, Reads(Records), Unaudited)
        .guarded(Describe)
        .local(1..=5, describe_log_dirs::handle),
    row(ApiKey::SaslAuthenticate, Neither, Unaudited)
        .open()
        .broker(0..=2, Route::Login)
        .controller(0..=2, Route::Login),
    row(ApiKey::CreatePartitions, Changes, Audited)
        .mutates_partitions()
        .needs(Alter, Topic)
        .forwarded(0..=3, create_partitions::handle)
        .and_controller(as_a_command),
    // Needs no permission, except CREATE_TOKENS to create a token for another user.
    row(ApiKey::CreateDelegationToken, Changes, Audited)
        .open()
        .forwarded(1..=3, delegation_tokens::create)
        .and_controller(as_a_command),
    row(ApiKey::RenewDelegationToken, Changes, Audited)
        .open()
        .forwarded(1..=2, delegation_tokens::renew)
        .and_controller(as_a_command),
    row(ApiKey::ExpireDelegationToken, Changes, Audited)
        .open()
        .forwarded(1..=2, delegation_tokens::expire)
        .and_controller(as_a_command),
    row(ApiKey::DescribeDelegationToken, Neither, Unaudited)
        .needs(Describe, DelegationToken)
        .local(1..=3, delegation_tokens::describe),
    row(ApiKey::DeleteGroups, Changes, Audited)
        .needs(Delete, Group)
        .local(0..=3, delete_groups::handle),
    row(ApiKey::ElectLeaders, Changes, Audited)
        .guarded(Alter)
        .forwarded(0..=2, elect_leaders::handle)
        .and_controller(control::elect_leaders),
    row(ApiKey::IncrementalAlterConfigs, Changes, Audited)
        .needs(AlterConfigs, Topic)
        .forwarded(0..=1, alter_configs::handle_incremental)
        .and_controller(as_a_command),
    row(ApiKey::AlterPartitionReassignments, Changes, Audited)
        .guarded(Alter)
        .forwarded(0..=1, alter_partition_reassignments::handle)
        .and_controller(control::reassign),
    row(ApiKey::ListPartitionReassignments, Neither, Unaudited)
        .guarded(Describe)
        .forwarded(0..=0, list_partition_reassignments::handle)
        .and_controller(control::list_reassignments),
    row(ApiKey::OffsetDelete, Changes, Audited)
        .needs(Delete, Group)
        .local(0..=0, offset_delete::handle),
    row(ApiKey::DescribeClientQuotas, Neither, Unaudited)
        .repeatable()
        .guarded(DescribeConfigs)
        .local(0..=1, describe_client_quotas::handle),
    row(ApiKey::AlterClientQuotas, Changes, Audited)
        .guarded(AlterConfigs)
        .forwarded(0..=1, alter_client_quotas::handle)
        .and_controller(as_a_command),
    row(ApiKey::DescribeUserScramCredentials, Neither, Unaudited)
        .needs(Describe, Cluster)
        .local(0..=0, describe_user_scram_credentials::handle),
    row(ApiKey::AlterUserScramCredentials, Changes, Audited)
        .needs(Alter, Cluster)
        .forwarded(0..=0, alter_user_scram_credentials::handle)
        .and_controller(as_a_command),
    row(ApiKey::DescribeQuorum, Neither, Unaudited)
        .guarded(Describe)
        .forwarded(0..=2, describe_quorum::handle)
        .quorum(),
    row(ApiKey::UpdateFeatures, Changes, Audited)
        .guarded(Alter)
        .forwarded(0..=2, update_features::handle)
        .and_controller(as_a_command),
    row(ApiKey::DescribeCluster, Neither, Unaudited)
        .open()
        .local(0..=2, describe_cluster::handle)
        .guarded(Alter)
        .quorum(),
    row(ApiKey::DescribeProducers, Reads(Records), Unaudited)
        .needs(Read, Topic)
        .local(0..=0, describe_producers::handle),
    row(ApiKey::UnregisterBroker, Changes, Audited)
        .guarded(Alter)
        .forwarded(0..=0, unregister_broker::handle)
        .and_controller(control::unregister_broker),
    row(ApiKey::UnregisterController, Changes, Audited)
        .guarded(Alter)
        .forwarded(0..=0, unregister_controller::handle)
        .and_controller(control::unregister_controller),
    row(ApiKey::DescribeTransactions, Reads(Records), Unaudited)
        .needs(Describe, TransactionalId)
        .local(0..=0, describe_transactions::handle),
    row(ApiKey::ListTransactions, Reads(Records), Unaudited)
        .needs(Describe, TransactionalId)
        .local(0..=2, list_transactions::handle),
    row(ApiKey::ConsumerGroupHeartbeat, Writes(Groups), Unaudited)
        .data_path()
        .needs(Read, Group)
        .local(0..=1, consumer_group_heartbeat::handle),
    row(ApiKey::ConsumerGroupDescribe, Reads(Groups), Unaudited)
        .needs(Describe, Group)
        .local(0..=1, consumer_group_describe::handle),
    row(ApiKey::GetTelemetrySubscriptions, Neither, Unaudited)
        .open()
        .local(0..=0, telemetry::subscriptions),
    row(ApiKey::PushTelemetry, Neither, Unaudited).open().local(0..=0, telemetry::push),
    row(ApiKey::ListConfigResources, Neither, Unaudited)
        .repeatable()
        .guarded(DescribeConfigs)
        .local(0..=1, list_config_resources::handle),
    row(ApiKey::DescribeTopicPartitions, Neither, Unaudited)
        .repeatable()
        .needs(Describe, Topic)
        .local(0..=0, describe_topic_partitions::handle),
    row(ApiKey::AddRaftVoter, Changes, Audited)
        .guarded(Alter)
        .forwarded(0..=1, raft_voters::add)
        .quorum(),
    row(ApiKey::RemoveRaftVoter, Changes, Audited)
        .guarded(Alter)
        .forwarded(0..=0, raft_voters::remove)
        .quorum(),
    row(ApiKey::ShareGroupHeartbeat, Writes(Groups), Unaudited)
        .data_path()
        .needs(Read, Group)
        .local(1..=1, share_groups::heartbeat::handle),
    row(ApiKey::ShareGroupDescribe, Reads(Groups), Unaudited)
        .needs(Describe, Group)
        .local(1..=1, share_groups::describe::handle),
    row(ApiKey::StreamsGroupHeartbeat, Writes(Groups), CreationsOnly)
        .data_path()
        .needs(Read, Group)
        .local(0..=1, streams_group_heartbeat::handle),
    row(ApiKey::StreamsGroupDescribe, Reads(Groups), Unaudited)
        .needs(Describe, Group)
        .local(0..=1, streams_group_describe::handle),
    row(ApiKey::StreamsGroupTopologyDescriptionUpdate, Neither, Unaudited)
        .needs(Read, Group)
        .local(0..=0, topology_description::handle),
    // A request of a share session must find the acquisitions and acknowledgements of earlier ones.
    row(ApiKey::ShareFetch, Changes, Unaudited)
        .data_path()
        .needs(Read, Group)
        .local(1..=2, share_delivery::fetch),
    row(ApiKey::ShareAcknowledge, Changes, Unaudited)
        .data_path()
        .needs(Read, Group)
        .local(1..=2, share_delivery::acknowledge),
    row(ApiKey::DescribeShareGroupOffsets, Reads(Groups), Unaudited)
        .needs(Describe, Group)
        .local(0..=1, share_groups::describe_offsets::handle),
    row(ApiKey::AlterShareGroupOffsets, Changes, Audited)
        .needs(Read, Group)
        .local(0..=0, share_groups::alter_offsets::handle),
    row(ApiKey::DeleteShareGroupOffsets, Changes, Audited)
        .needs(Delete, Group)
        .local(0..=0, share_groups::delete_offsets::handle),
    of_nodes(ApiKey::InitializeShareGroupState).local(0..=0, share_state::handle),
    of_nodes(ApiKey::ReadShareGroupState).local(0..=0, share_state::handle),
    of_nodes(ApiKey::WriteShareGroupState).local(0..=1, share_state::handle),
    of_nodes(ApiKey::DeleteShareGroupState).local(0..=0, share_state::handle),
    of_nodes(ApiKey::ReadShareGroupStateSummary).local(0..=1, share_state::handle),
    of_nodes(ApiKey::Vote).quorum(),
    of_nodes(ApiKey::BeginQuorumEpoch).quorum(),
    of_nodes(ApiKey::EndQuorumEpoch).quorum(),
    of_nodes(ApiKey::FetchSnapshot).quorum(),
    of_nodes(ApiKey::UpdateRaftVoter).quorum(),
    of_nodes(ApiKey::AlterPartition).controller(2..=3, Route::Controller(partitions::alter)),
    of_nodes(ApiKey::BrokerRegistration)
        .controller(0..=4, Route::Controller(nodes::register_broker)),
    of_nodes(ApiKey::BrokerHeartbeat).controller(0..=2, Route::Controller(nodes::heartbeat)),
    of_nodes(ApiKey::AllocateProducerIds)
        .controller(0..=0, Route::Controller(nodes::allocate_producer_ids)),
    of_nodes(ApiKey::ControllerRegistration)
        .controller(0..=0, Route::Controller(nodes::register_controller)),
    of_nodes(ApiKey::AssignReplicasToDirs)
        .controller(0..=0, Route::Controller(partitions::assign_directories)),
    of_nodes(ApiKey::Envelope).controller(0..=0, Route::Envelope),
];

/// The rows indexed by the API's ordinal, since each request looks up its row several times.
static ROWS: [Option<&Row>; ApiKey::COUNT] = {
    let (mut rows, mut index) = ([None; ApiKey::COUNT], 0);
    while index < TABLE.len() {
        let place = &mut rows[TABLE[index].api.ordinal()];
        assert!(place.is_none(), "an API has one row");
        *place = Some(&TABLE[index]);
        index += 1;
    }
    rows
};

#[inline]
fn row_of(api: ApiKey) -> Option<&'static Row> {
    ROWS[api.ordinal()]
}

#[inline]
pub(super) fn service(api: ApiKey, listener: ListenerKind) -> Option<&'static Service> {
    row_of(api)?.service(listener)
}

/// Returns a listener's APIs and versions. Standby controllers list the same APIs as the active
/// controller, because a Kafka broker stops retrying if a controller lacks an API that it needs.
pub fn served(listener: ListenerKind) -> impl Iterator<Item = (ApiKey, RangeInclusive<i16>)> {
    TABLE.iter().filter_map(move |row| Some((row.api, row.service(listener)?.versions.clone())))
}

/// The versions of an API that clients may use; none if the API is not supported.
pub fn supported_versions(api: ApiKey) -> Option<&'static RangeInclusive<i16>> {
    service(api, ListenerKind::Broker).map(|it| &it.versions)
}

/// Whether a broker in a cluster forwards this API to the active controller.
pub fn is_forwarded(api: ApiKey) -> bool {
    service(api, ListenerKind::Broker).is_some_and(|it| matches!(it.route, Route::Forwarded(_)))
}

/// The permission that Kafka demands for an API at a listener; none if the API is open to all
/// clients, or is not served there.
pub fn permission(api: ApiKey, listener: ListenerKind) -> Option<Permission> {
    match service(api, listener)?.rule {
        Rule::Open => None,
        Rule::Guarded(operation) => Some(Permission { operation, resource: Cluster }),
        Rule::InHandler(permission) => Some(permission),
    }
}

/// The operation on the cluster without which a request must not reach its route. On broker
/// listeners [`Handler::Guarded`] checks it.
pub fn guard(api: ApiKey, listener: ListenerKind) -> Option<AclOperation> {
    match service(api, listener)?.rule {
        Rule::Guarded(operation) => Some(operation),
        Rule::Open | Rule::InHandler(_) => None,
    }
}

/// Returns how an API is ordered against other requests of its connection.
#[inline]
pub fn access(api: ApiKey) -> Access {
    row_of(api).map_or(Neither, |row| row.access)
}

pub fn auditing(api: ApiKey) -> Auditing {
    row_of(api).map_or(Unaudited, |row| row.auditing)
}

/// Returns the properties of an API that quotas and the shard's scheduling depend on.
#[inline]
pub fn traits(api: ApiKey) -> Traits {
    row_of(api).map_or(Traits::NONE, |row| row.traits)
}

/// The handler of a standalone broker, without its guard. Panics for Produce, Fetch and the APIs that
/// broker listeners do not serve.
fn broker_handler(api: ApiKey) -> BoxedHandler {
    match service(api, ListenerKind::Broker).map(|it| it.route) {
        Some(
            Route::Local(Handler::Boxed(handler) | Handler::Guarded(_, handler))
            | Route::Forwarded(Handler::Boxed(handler) | Handler::Guarded(_, handler)),
        ) => handler,
        _ => unreachable!("{api} has no handler that controllers can use"),
    }
}

/// The APIs that a broker offers its clients. The controller decodes forwarded requests, so these
/// are offered only in the versions that `controller` serves too.
fn offered(
    controller: Option<&ServedVersions>,
) -> impl Iterator<Item = (ApiKey, RangeInclusive<i16>)> {
    served(ListenerKind::Broker).filter_map(move |(api, own)| match controller {
        Some(controller) if is_forwarded(api) => Some((api, controller.shared(api, &own)?)),
        _ => Some((api, own)),
    })
}

fn broker_apis(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let cluster = &ctx.view.cluster;
    api_versions::list(ctx, frame, offered(cluster.controller_versions.as_ref()))
}

fn controller_apis(ctx: &mut Context<'_>, frame: &Frame<'_>, _: InOffice<'_>) -> Handled {
    api_versions::list(ctx, frame, served(ListenerKind::Controller))
}

fn as_on_a_broker(ctx: &mut Context<'_>, frame: &Frame<'_>, _: InOffice<'_>) -> Handled {
    broker_handler(frame.api)(ctx, frame)
}

fn as_a_command(ctx: &mut Context<'_>, frame: &Frame<'_>, controller: InOffice<'_>) -> Handled {
    control::command(ctx, frame, controller, broker_handler(frame.api))
}

/// Responds to a request that could not be forwarded to the active controller. The response is the
/// one that a standby controller would send.
pub fn without_controller(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    match service(frame.api, ListenerKind::Controller).map(|it| it.route) {
        Some(Route::Controller(handler)) => handler(ctx, frame, Err(ControlError::NotController)),
        // The quorum's APIs have no controller handler. Their broker handlers respond that the
        // cluster has no active controller.
        _ => broker_handler(frame.api)(ctx, frame),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_apis_are_offered_in_the_versions_of_the_controller() {
        let older = ServedVersions::from_iter([
            (ApiKey::AlterPartitionReassignments.key(), 0..=0),
            (ApiKey::CreateTopics.key(), 0..=9),
            (ApiKey::UpdateFeatures.key(), 3..=4),
            (ApiKey::Fetch.key(), 0..=16),
        ]);
        let of = |api| offered(Some(&older)).find(|it| it.0 == api).map(|it| it.1);
        assert_eq!(of(ApiKey::AlterPartitionReassignments), Some(0..=0));
        assert_eq!(of(ApiKey::CreateTopics), Some(2..=7));
        assert_eq!([of(ApiKey::UpdateFeatures), of(ApiKey::AddRaftVoter)], [None, None]);
        assert_eq!(of(ApiKey::Fetch), Some(4..=18));
    }

    #[test]
    fn a_millstream_controller_takes_nothing_from_the_offer() {
        let own = served(ListenerKind::Controller).map(|(api, it)| (api.key(), it)).collect();
        assert!(offered(Some(&own)).eq(served(ListenerKind::Broker)));
        assert!(offered(None).eq(served(ListenerKind::Broker)));
    }
}
