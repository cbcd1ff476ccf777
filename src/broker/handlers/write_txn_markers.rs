//! WriteTxnMarkers: appends the markers that end transactions. The request is sent by other
//! brokers' coordinators and by tools that abort a hanging transaction (KIP-664). In a cluster,
//! commit markers require the inter-broker listener.

use super::audit_trail::ChangeAuthor;
use crate::acl::{AclOperation, AclResource, CLUSTER_NAME};
use crate::calls::arrays::{nest, next_array};
use crate::partitions::CoordinatorRequest;
use crate::peers;
use crate::protocol::messages::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{CallingApi, QUESTIONS_MAX, Respond};
use crate::request::error::append_error_code;
use crate::store::{AppendAnswer, Marker};
use crate::types::{ClientFault, ProducerEpoch, ProducerId};

/// A Kafka broker sends its markers with the client id `broker-ID-txn-marker-sender`.
const KAFKA_CLIENT_ID_END: &str = "-txn-marker-sender";

/// A topic's partitions, each with an error code if no marker was sent to it.
type MarkedTopic = (String, Vec<(i32, Option<ErrorCode>)>);

#[derive(Debug)]
struct WriteTxnMarkers {
    markers: Vec<(Marker, Vec<MarkedTopic>)>,
    author: ChangeAuthor,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, WriteTxnMarkersRequest, "a WriteTxnMarkers");
    let topics = request.markers.iter().flat_map(|marker| marker.topics);
    let parts = topics.map(|topic| 1 + topic.partition_indexes.len());
    if request.markers.len() + parts.sum::<usize>() > QUESTIONS_MAX {
        let problem = "a WriteTxnMarkers request of too many partitions";
        return Handled::Refuse(ClientFault::TooLarge, problem);
    }
    let is_allowed = ctx.holds_on_cluster(frame.requester, AclOperation::Alter)
        || ctx.may_on_cluster(frame.requester, AclOperation::ClusterAction);
    let (mut questions, mut markers) = (Vec::new(), Vec::new());
    for written in request.markers {
        let marker = Marker {
            producer_id: ProducerId::new(written.producer_id),
            producer_epoch: ProducerEpoch::new(written.producer_epoch),
            committed: written.transaction_result,
            coordinator_epoch: written.coordinator_epoch,
            transaction_version: written.transaction_version,
        };
        let is_forbidden = !is_allowed || (marker.committed && ctx.is_on_client_listener(frame));
        let mut send = |name, index| match ctx.view.topics.partition(name, index) {
            _ if is_forbidden => Some(ErrorCode::ClusterAuthorizationFailed),
            None => Some(ErrorCode::UnknownTopicOrPartition),
            _ if written.producer_id < 0 => Some(ErrorCode::InvalidRequest),
            _ if written.producer_epoch < 0 => Some(ErrorCode::InvalidProducerEpoch),
            id => {
                questions.push((id, CoordinatorRequest::Marker(marker)));
                None
            }
        };
        let topics = written.topics.iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|it| (it, send(topic.name, it)));
            (topic.name.to_owned(), partitions.collect())
        });
        markers.push((marker, topics.collect()));
    }
    let author = match ctx.has_audit_file() && !is_from_coordinator(ctx, frame) {
        true => ChangeAuthor::of(ctx, frame),
        false => ChangeAuthor::default(),
    };
    let api = CallingApi::Markers(Box::new(WriteTxnMarkers { markers, author }));
    ctx.call_coordinators(questions, api).into()
}

/// Whether another broker has sent the request. Those markers end every transaction, and are not
/// audited. The client id is believed only with CLUSTER_ACTION, which can act as any principal anyway.
fn is_from_coordinator(ctx: &mut Context<'_>, frame: &Frame<'_>) -> bool {
    let is_of_broker = |id: &str| id == peers::CLIENT_ID || id.ends_with(KAFKA_CLIENT_ID_END);
    ctx.view.cluster.is_member
        && frame.client_id.is_some_and(is_of_broker)
        && !ctx.is_on_client_listener(frame)
        && ctx.sees(
            frame.requester,
            AclOperation::ClusterAction,
            AclResource::Cluster,
            CLUSTER_NAME,
        )
}

impl WriteTxnMarkers {
    /// `results` has one element for each topic of each marker.
    fn audit(&self, ctx: &mut Context<'_>, results: &[Vec<WritableTxnMarkerPartitionResult>]) {
        let topics = self
            .markers
            .iter()
            .flat_map(|(marker, topics)| topics.iter().map(move |(name, _)| (marker, name)));
        for ((marker, topic), results) in topics.zip(results) {
            let verb = if marker.committed { "committed" } else { "aborted" };
            for result in results {
                let (producer, index) = (marker.producer_id, result.partition_index);
                self.author.record(ctx, result.error_code, || {
                    format!("{verb} the transaction of producer {producer} in {topic}-{index}")
                });
            }
        }
    }
}

impl Respond<AppendAnswer> for WriteTxnMarkers {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<AppendAnswer>) {
        let mut errors = answers.into_iter().map(|it| it.err().map(|it| append_error_code(it).0));
        let mut result = |&(partition_index, refused): &(i32, Option<ErrorCode>)| {
            let error = refused.or_else(|| errors.next().expect("each marker is answered"));
            let error_code = error.map_or(0, ErrorCode::code);
            WritableTxnMarkerPartitionResult { partition_index, error_code }
        };
        let topics = || self.markers.iter().flat_map(|(_, topics)| topics);
        let partitions: Vec<Vec<_>> =
            topics().map(|(_, partitions)| partitions.iter().map(&mut result).collect()).collect();
        self.audit(ctx, &partitions);
        let topics = nest(topics(), &partitions, |(name, _), partitions| {
            WritableTxnMarkerTopicResult { name, partitions }
        });
        let mut rest = &topics[..];
        let markers = self.markers.iter().map(|(marker, own)| WritableTxnMarkerResult {
            producer_id: marker.producer_id.get(),
            topics: next_array(&mut rest, own.len()),
        });
        let markers = Vec::from_iter(markers);
        ctx.write(&WriteTxnMarkersResponse { markers: Array::new(&markers) });
    }
}
