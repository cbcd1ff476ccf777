//! A client that sends requests whose permissions come and go. Each response must agree with the
//! ACLs that the deciding node had between the request and the response.

use super::{Visit, begin_round, history, pick};
use crate::acl::{AclOperation, AclResource, CLUSTER_NAME};
use crate::client::View;
use crate::client::producer::append_record;
use crate::client::scripted::{ResponseFrame, Round, Script};
use crate::model::Identity;
use crate::protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
};
use crate::protocol::messages::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use crate::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use crate::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use crate::protocol::{Array, ErrorCode, Records};
use crate::record::{BatchBuilder, BatchOptions};
use crate::security::{Entrance, Question, VAULT};
use crate::types::Uuid;

/// The last version of Produce and Fetch that names topics. A broker authorizes a name even if it
/// does not know the topic.
const NAMES_VERSION: i16 = 12;
const METADATA_VERSION: i16 = 12;
const ABSENT_TOPIC: &str = "vault-2";
/// The replica id of the probe that poses as a follower. No node has it.
const FALSE_REPLICA: i32 = 77;
const FETCH_WAIT_MILLIS: u64 = 10;
/// The code of ANY in the fields of an ACL filter.
const ANY: i8 = 1;
const TOPIC_DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AccessProbe {
    Produce,
    /// A fetch that waits for records, in a session if the broker grants one.
    Fetch,
    FollowerFetch,
    Metadata,
    /// A request whose response is large enough to be shared between clients.
    LargeMetadata,
    /// A request that a member of a cluster forwards to the controller.
    CreatePartitions,
    DescribeAcls,
}

#[derive(Debug)]
pub(super) struct AccessProber {
    pub(super) user: String,
    pub(super) visit: Visit,
    entrance: Entrance,
    /// The topic of Produce requests.
    written: &'static str,
    certified_user: &'static str,
    pending: AccessProbe,
    /// The last record that was sent.
    record: Identity,
    /// The id and the next epoch of the fetch session.
    session: (i32, i32),
    position: i64,
    /// Set if the fetch session has `position`, so that a request need not name the partition.
    is_position_known: bool,
}

impl AccessProber {
    pub(super) fn new(client: u32, entrance: Entrance, user: &'static str, writes: bool) -> Self {
        Self {
            user: user.to_owned(),
            visit: Visit::default(),
            entrance,
            written: if writes { VAULT } else { ABSENT_TOPIC },
            certified_user: user,
            pending: AccessProbe::Metadata,
            record: Identity { client, number: 0 },
            session: (0, 0),
            position: 0,
            is_position_known: false,
        }
    }

    /// Sends one request.
    pub(super) fn probe(&mut self, view: &mut View<'_>, round: &mut Round) {
        use AccessProbe::{
            CreatePartitions, DescribeAcls, Fetch, FollowerFetch, LargeMetadata, Metadata, Produce,
        };
        history(view.model).hosts.insert(self.visit.host);
        let usual = [Produce, Produce, Fetch, Fetch, Fetch, Metadata, CreatePartitions];
        self.pending = match self.entrance {
            Entrance::Controller => DescribeAcls,
            _ if view.prng.percent(75) => pick(view.prng, &usual),
            _ => pick(view.prng, &[FollowerFetch, FollowerFetch, DescribeAcls, LargeMetadata]),
        };
        match self.pending {
            Produce => self.produce(view, round),
            Fetch | FollowerFetch => self.fetch(view, round),
            Metadata => ask_metadata(round, &[VAULT.to_owned(), ABSENT_TOPIC.to_owned()]),
            LargeMetadata => {
                ask_metadata(round, &Vec::from_iter((0..70).map(|it| format!("vault-{it:0240}"))));
            }
            CreatePartitions => {
                let topics = [CreatePartitionsTopic { name: VAULT, count: 2, assignments: None }];
                let (topics, timeout_ms) = (Array::new(&topics), 1000);
                round.send(3, &CreatePartitionsRequest { topics, timeout_ms, validate_only: true });
            }
            DescribeAcls => round.send(
                3,
                &DescribeAclsRequest {
                    resource_type_filter: ANY,
                    resource_name_filter: None,
                    pattern_type_filter: ANY,
                    principal_filter: None,
                    host_filter: None,
                    operation: ANY,
                    permission_type: ANY,
                },
            ),
        }
    }

    fn produce(&mut self, view: &mut View<'_>, round: &mut Round) {
        self.record.number += 1;
        let (mut builder, mut bytes) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
        append_record(view, &mut builder, self.record, 20);
        builder.finish(&mut bytes).expect("a small batch");
        let partitions = [PartitionProduceData { index: 0, records: Some(Records::Bytes(&bytes)) }];
        let partition_data = Array::new(&partitions);
        let topics =
            [TopicProduceData { name: self.written, partition_data, ..Default::default() }];
        let topic_data = Array::new(&topics);
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: 300,
            topic_data,
            ..Default::default()
        };
        round.send(NAMES_VERSION, &request);
    }

    fn fetch(&mut self, view: &View<'_>, round: &mut Round) {
        let (fetch_offset, partition_max_bytes) = (self.position, 2000);
        let partitions =
            [FetchPartition { fetch_offset, partition_max_bytes, ..Default::default() }];
        let topics = [FetchTopic {
            topic: VAULT,
            partitions: Array::new(&partitions),
            ..Default::default()
        }];
        let mut request = FetchRequest { topics: Array::new(&topics), ..Default::default() };
        if self.pending == AccessProbe::FollowerFetch {
            request.replica_id = FALSE_REPLICA;
        } else {
            (request.session_id, request.session_epoch) = self.session;
            request.max_wait_ms = (FETCH_WAIT_MILLIS * view.model.pace()) as i32;
            request.min_bytes = 1;
            if self.is_position_known && request.session_id != 0 {
                request.topics = Array::EMPTY;
            }
        }
        round.send(NAMES_VERSION, &request);
    }

    fn fetched(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        let response: FetchResponse<'_> = frame.decode()?;
        let result = response.responses.iter().flat_map(|topic| topic.partitions).next();
        // An incremental response leaves out a partition that has neither news nor an error.
        let error = result.as_ref().map_or(0, |it| it.error_code);
        if self.pending == AccessProbe::FollowerFetch {
            // A denial may also be for READ: a standalone broker treats followers as consumers.
            if error != TOPIC_DENIED {
                self.judge(view, frame.sent, (AclOperation::ClusterAction, CLUSTER_NAME), true);
            }
            return Ok(());
        }
        if response.error_code != 0 {
            self.session = (0, 0);
            return Ok(());
        }
        let next_epoch = if response.session_id == 0 { 0 } else { self.session.1 + 1 };
        self.session = (response.session_id, next_epoch);
        let end = result.map_or(self.position, |it| it.high_watermark.max(0));
        self.is_position_known = std::mem::replace(&mut self.position, end) == end;
        // The permission must still hold at the end of the wait.
        let from = if error == 0 { history(view.model).response_sent } else { frame.sent };
        self.judge(view, from, (AclOperation::Read, VAULT), error != TOPIC_DENIED);
        Ok(())
    }

    /// Checks a decision that was made between `from` and the response.
    fn judge(
        &self,
        view: &mut View<'_>,
        from: u64,
        (operation, name): (AclOperation, &str),
        is_allowed: bool,
    ) {
        let (Visit { node, host }, probe) = (self.visit, self.pending);
        let may_forward = view.model.cluster.is_some() && probe == AccessProbe::CreatePartitions;
        let history = history(view.model);
        let states = match self.entrance {
            // A controller denies everything until it has loaded the ACLs.
            Entrance::Controller if !is_allowed => return,
            Entrance::Controller => history.of_controller(node, from),
            // Without a leader, the answer is from the standalone broker that precedes the cluster.
            _ if may_forward => history.of_leaders(from).or(history.of_broker(node, from)),
            _ => history.of_broker(node, from),
        };
        history.counts.allowed += u64::from(is_allowed);
        history.counts.denied += u64::from(!is_allowed);
        let resource = if name == CLUSTER_NAME { AclResource::Cluster } else { AclResource::Topic };
        let asked = Question { user: &self.user, host, operation, resource, name };
        let state = match states {
            Some(states) if history.explains(states, &asked, is_allowed) => return,
            Some(states) => format!("the ACLs are {}", history.describe(states)),
            None => "it does not serve".to_owned(),
        };
        let (node, verb) = (node + 1, if is_allowed { "allows" } else { "denies" });
        view.model
            .broken("authorized", format!("node {node} {verb} {probe:?}, {asked:?}, but {state}"));
    }
}

fn ask_metadata(round: &mut Round, names: &[String]) {
    let topics =
        names.iter().map(|it| MetadataRequestTopic { name: Some(it), topic_id: Uuid::ZERO });
    let topics = Vec::from_iter(topics);
    let request = MetadataRequest {
        topics: Some(Array::new(&topics)),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    round.send(METADATA_VERSION, &request);
}

impl Script for AccessProber {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        if begin_round(view, round, 6_000_000) {
            self.probe(view, round);
        }
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        use AclOperation::{Alter, Describe, Write};
        match self.pending {
            AccessProbe::Fetch | AccessProbe::FollowerFetch => self.fetched(view, frame)?,
            AccessProbe::Produce => {
                let response: ProduceResponse<'_> = frame.decode()?;
                let mut results = response.responses.iter().flat_map(|it| it.partition_responses);
                let is_denied = results.next().ok_or("no result")?.error_code == TOPIC_DENIED;
                history(view.model).refused.extend(is_denied.then_some(self.record));
                self.judge(view, frame.sent, (Write, self.written), !is_denied);
            }
            AccessProbe::Metadata | AccessProbe::LargeMetadata => {
                for topic in frame.decode::<MetadataResponse<'_>>()?.topics.iter().take(2) {
                    let name = topic.name.ok_or("a topic without a name")?;
                    self.judge(
                        view,
                        frame.sent,
                        (Describe, name),
                        topic.error_code != TOPIC_DENIED,
                    );
                }
            }
            AccessProbe::CreatePartitions => {
                let response: CreatePartitionsResponse<'_> = frame.decode()?;
                let error = response.results.iter().next().ok_or("no result")?.error_code;
                // Other errors may come from a broker that has reached no controller.
                if error == 0 || error == TOPIC_DENIED {
                    self.judge(view, frame.sent, (Alter, VAULT), error == 0);
                }
            }
            AccessProbe::DescribeAcls => {
                let error = frame.decode::<DescribeAclsResponse<'_>>()?.error_code;
                if error != 0 && error != ErrorCode::ClusterAuthorizationFailed.code() {
                    return Err(format!("DescribeAcls got {:?}", ErrorCode::from_code(error)));
                }
                self.judge(view, frame.sent, (Describe, CLUSTER_NAME), error == 0);
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        true
    }

    fn credentials(&self) -> Option<(Entrance, &'static str)> {
        Some((self.entrance, self.certified_user))
    }

    fn arrived(&mut self, visit: Visit) {
        (self.visit, self.session) = (visit, (0, 0));
    }
}
