//! DescribeNode, by which the console and the commands read a broker's figures. It needs only the
//! client's listener and credentials, so no admin port has to be reachable. Brokers also send each
//! other reports about slow disks by it, and it carries the self-test.

use super::refusals::Reason;
use super::{schema_log, source_relay};
use crate::acl::{AclOperation, AclResource, CLUSTER_NAME};
use crate::calls::broker::refuses_brokers;
use crate::calls::{PAYLOAD_KIND, REGISTRY_GREETING_KIND, REGISTRY_TOPIC_KIND, SELF_TEST_KIND};
use crate::coordinator::transaction::{TransactionRequest, TransactionResponse};
use crate::partitions::{Answer, CoordinatorRequest};
use crate::protocol::messages::describe_node::{DescribeNodeRequest, DescribeNodeResponse};
use crate::protocol::{ErrorCode, NodeQuery, RELAY_KIND};
use crate::replication::{DISK_REPORT_KIND, DiskReport};
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::coordinator_call::{CallingApi, Respond};
use crate::request::coordinator_topics::CoordinatorKind;
use crate::request::{FigureOrder, FigureWork};

pub(super) const DOCUMENT_BYTES_MAX: usize = 32 << 20;
const DENIED: Reason<'static> =
    (ErrorCode::ClusterAuthorizationFailed, "a broker's figures need DESCRIBE on the cluster");
const UNANSWERED: Reason<'static> =
    (ErrorCode::InvalidRequest, "the query is unknown, or the broker is too busy to answer it");

#[derive(Clone, Copy, Debug)]
pub(super) enum NodeAnswer<'a> {
    Figures(&'a str),
    IdShortage([u64; 2]),
    /// `None` if the client may not describe the cluster.
    HiddenTopics(Option<usize>),
    Refused(Reason<'static>),
}

/// Encodes an answer for the API by which the query came.
type Encoder = fn(&mut Context<'_>, NodeAnswer<'_>);

#[derive(Debug)]
struct PendingQuery {
    encode: Encoder,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, DescribeNodeRequest, "a DescribeNode");
    if ![-1, ctx.view.identity.node.get()].contains(&request.node_id) {
        let reason = (ErrorCode::InvalidRequest, "this address belongs to another node");
        encode(ctx, NodeAnswer::Refused(reason));
        return Handled::Responded;
    }
    let is_member = ctx.view.cluster.is_member;
    let answer = match request.kind {
        DISK_REPORT_KIND if is_member => take_disk_report(ctx, frame, request.name),
        PAYLOAD_KIND if is_member && is_from_peer(ctx, frame) => NodeAnswer::Figures("{}"),
        PAYLOAD_KIND => {
            let reason = "a self-test's payload needs the inter-broker listener and CLUSTER_ACTION";
            NodeAnswer::Refused((DENIED.0, reason))
        }
        SELF_TEST_KIND if ctx.may_on_cluster(frame.requester, AclOperation::Alter) => {
            return order(ctx, FigureWork::SelfTest(request.name.to_owned()), encode);
        }
        SELF_TEST_KIND => NodeAnswer::Refused((DENIED.0, "a self-test needs ALTER on the cluster")),
        RELAY_KIND => return source_relay::handle(ctx, frame, &request),
        REGISTRY_GREETING_KIND => return schema_log::greet(ctx, frame),
        REGISTRY_TOPIC_KIND => return schema_log::create_topic(ctx, frame),
        _ => return answer(ctx, frame, NodeQuery::of(&request), encode),
    };
    encode(ctx, answer);
    Handled::Responded
}

fn order(ctx: &mut Context<'_>, work: FigureWork, encode: Encoder) -> Handled {
    let order = FigureOrder { reply: ctx.reply(0), work };
    ctx.state.watch.figure_orders.push(order);
    Handled::wait_for(PendingQuery { encode })
}

fn is_from_peer(ctx: &mut Context<'_>, frame: &Frame<'_>) -> bool {
    !refuses_brokers(&ctx.view.settings, ctx.image, frame.listener)
        && ctx.may_on_cluster(frame.requester, AclOperation::ClusterAction)
}

fn take_disk_report(ctx: &mut Context<'_>, frame: &Frame<'_>, text: &str) -> NodeAnswer<'static> {
    if !is_from_peer(ctx, frame) {
        let reason = "a report about disks needs the inter-broker listener and CLUSTER_ACTION";
        return NodeAnswer::Refused((DENIED.0, reason));
    }
    let Some(report) = DiskReport::parse(text).filter(|_| ctx.view.is_running()) else {
        return NodeAnswer::Refused(UNANSWERED);
    };
    ctx.service.leading_mut().disks.received.push(report);
    NodeAnswer::Figures("{}")
}

/// `query` is `None` if this release does not know it.
pub(super) fn answer(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    query: Option<NodeQuery>,
    encode: Encoder,
) -> Handled {
    let who = frame.requester;
    let answer = match query {
        // With DESCRIBE on the cluster, DescribeLogDirs already names the topics.
        Some(NodeQuery::HiddenTopics) => {
            let image = ctx.image;
            let mut sees = |kind, name: &str| ctx.sees(who, AclOperation::Describe, kind, name);
            NodeAnswer::HiddenTopics(sees(AclResource::Cluster, CLUSTER_NAME).then(|| {
                image.topics().filter(|topic| !sees(AclResource::Topic, &topic.name)).count()
            }))
        }
        Some(NodeQuery::IdShortage) if ctx.may_on_cluster(who, AclOperation::DescribeConfigs) => {
            let questions = CoordinatorKind::Transactions.partitions(ctx).map(|id| {
                (Some(id), CoordinatorRequest::Transactions(Box::new(TransactionRequest::Shortage)))
            });
            let api = CallingApi::Transactions(Box::new(PendingQuery { encode }));
            return ctx.call_coordinators(questions, api).into();
        }
        Some(NodeQuery::IdShortage) => {
            NodeAnswer::Refused((DENIED.0, "these counts need DESCRIBE_CONFIGS on the cluster"))
        }
        _ if !ctx.may_on_cluster(who, AclOperation::Describe) => NodeAnswer::Refused(DENIED),
        Some(NodeQuery::Figures(query)) => return order(ctx, FigureWork::Query(query), encode),
        None => NodeAnswer::Refused(UNANSWERED),
    };
    encode(ctx, answer);
    Handled::Responded
}

fn encode(ctx: &mut Context<'_>, answer: NodeAnswer<'_>) {
    let text;
    let document = match answer {
        NodeAnswer::Figures(document) if document.len() > DOCUMENT_BYTES_MAX => {
            Err((ErrorCode::MessageTooLarge, "the figures are larger than 32 MiB"))
        }
        NodeAnswer::Figures(document) => Ok(document),
        NodeAnswer::IdShortage([early, refused]) => {
            text = format!(r#"{{"expired_early":{early},"refused":{refused}}}"#);
            Ok(&*text)
        }
        NodeAnswer::HiddenTopics(Some(count)) => {
            text = format!(r#"{{"count":{count}}}"#);
            Ok(&*text)
        }
        NodeAnswer::HiddenTopics(None) => Err(DENIED),
        NodeAnswer::Refused(reason) => Err(reason),
    };
    let (code, error_message) = document.err().unzip();
    let response = DescribeNodeResponse {
        error_code: code.map_or(0, ErrorCode::code),
        error_message,
        document: document.unwrap_or_default().as_bytes(),
        ..Default::default()
    };
    ctx.write(&response);
}

impl Pending for PendingQuery {
    fn answered(&mut self, ctx: &mut Context<'_>, _: u32, answer: Answer) -> Step {
        let document = answer_of!(answer, Answer::Figures);
        let answer =
            document.as_deref().map_or(NodeAnswer::Refused(UNANSWERED), NodeAnswer::Figures);
        (self.encode)(ctx, answer);
        Step::Responded
    }

    /// A connection that has a query pending sends no further ones, since each may yield megabytes.
    fn memory_bytes(&self) -> Option<usize> {
        Some(2 << 20)
    }
}

impl Respond<TransactionResponse> for PendingQuery {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<TransactionResponse>) {
        let (mut expired_early, mut refused) = (0, 0);
        // Skip error answers: they come from coordinators that are still loading or have moved.
        for answer in answers {
            if let TransactionResponse::Shortage(shortage) = answer {
                expired_early += shortage.expired_early;
                refused += shortage.refused;
            }
        }
        (self.encode)(ctx, NodeAnswer::IdShortage([expired_early, refused]));
    }
}
