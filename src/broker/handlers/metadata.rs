//! Metadata: reports brokers, topics and leaders, and auto-creates missing topics.
//!
//! A null topic list means all topics; an empty list means none, except in version 0. A topic is
//! created once even if many clients request it, and the response then names its leaders, unless
//! the cluster's controller is unavailable. Authorized operations are -2^31 if not requested. As in
//! Kafka, a topic that is named twice is reported once.
//!
//! A topic that the client may not describe is left out of "all topics". If it is requested, it
//! gets TOPIC_AUTHORIZATION_FAILED, without the name or id that the client did not send.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::names::refuse_too_many;
use crate::acl::{AclOperation, AclResource, CLUSTER_NAME};
use crate::config::Endpoint;
use crate::controller::{Allowance, Answer, Command, CreateTopicError, NewTopic, schemas_topic};
use crate::metadata::{Broker, Image, PartitionState, Topic, validate_topic_name};
use crate::partitions::is_internal;
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use crate::protocol::{ApiKey, Array, ArrayWriter, ErrorCode};
use crate::replication::Successors;
use crate::request::authorizer::NO_OPERATIONS;
use crate::request::context::{Context, Frame, Handled, Pending, Step};
use crate::request::replicas::Replicas;
use crate::request::shared_responses::{MetadataQuery, MetadataView, Wanted};
use crate::trace::Event;
use crate::types::{Requester, Uuid};

/// Maximum number of failed topic creations logged per request.
const REPORTED_MAX: usize = 100;
/// The first version whose clients know LISTENER_NOT_FOUND.
const LISTENER_NOT_FOUND_FROM: i16 = 6;

/// Returns the broker id to report as the controller. Clients send admin requests there, and any
/// broker can forward them to the real controller. This broker names itself if it can, so that a
/// client sees its own changes in this broker's next responses.
pub(super) fn controller_id(ctx: &Context<'_>) -> i32 {
    let mut nodes = std::iter::once(&ctx.view.identity.node).chain(ctx.image.brokers.keys());
    nodes.find(|node| ctx.image.is_active(**node)).unwrap_or(&ctx.view.identity.node).get()
}

/// Returns the brokers to report on a listener: normally the unfenced ones. If every broker is
/// fenced, all are reported, because a client forgets unlisted brokers and cannot recover from an
/// empty list.
pub(super) fn named_brokers<'a>(
    image: &'a Image,
    listener: &'a str,
    includes_fenced: bool,
) -> impl Iterator<Item = (&'a Broker, &'a Endpoint)> {
    let includes_fenced = includes_fenced || image.brokers_at(listener).next().is_none();
    let named = image.brokers.values().filter(move |broker| includes_fenced || !broker.is_fenced);
    named.filter_map(move |broker| Some((broker, broker.endpoint(listener)?)))
}

/// A request that waits for topics to be created.
#[derive(Debug)]
struct Metadata {
    query: MetadataQuery,
    requester: Requester,
    /// Topics that the controller was asked to create.
    missing: Vec<String>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, MetadataRequest, "a Metadata");
    if let Some(refusal) = refuse_too_many(ctx, request.topics.map_or(0, |it| it.len())) {
        return refusal;
    }
    let operations = (
        request.include_cluster_authorized_operations,
        request.include_topic_authorized_operations,
    );
    let everything = request.topics.is_none_or(|topics| frame.version == 0 && topics.is_empty());
    let wanted = (!everything).then(|| {
        let topics = request.topics.iter().flat_map(|topics| topics.iter());
        let mut seen = BTreeSet::new();
        let topics = topics.filter(|topic| {
            seen.insert((topic.name, topic.name.is_none().then(|| topic.topic_id.halves())))
        });
        topics
            .map(|topic| match topic.name {
                Some(name) => Wanted::Name(name.to_owned()),
                None => Wanted::Id(topic.topic_id),
            })
            .collect()
    });
    let (version, listener) = (frame.version, Arc::clone(frame.listener));
    let (who, refused) = (frame.requester, BTreeMap::new());
    let mut query = MetadataQuery { version, listener, operations, wanted, refused, view: None };
    let creates = request.allow_auto_topic_creation && ctx.view.settings.topic_creation.automatic;
    let mut topics = if creates { query.missing(ctx.image) } else { Vec::new() };
    topics.retain(|it| !schemas_topic::is_guarded(ctx.image, &ctx.view.settings, &it.name));
    topics.retain(|NewTopic { name, .. }| {
        let is_allowed = ctx.sees(who, AclOperation::Describe, AclResource::Topic, name)
            && ctx.may_create_implicitly(who, name);
        if !is_allowed {
            query.refused.insert(name.clone(), ErrorCode::TopicAuthorizationFailed);
        }
        is_allowed
    });
    if topics.is_empty() {
        query.respond(ctx, who);
        return Handled::Responded;
    }
    let missing = topics.iter().map(|topic| topic.name.clone()).collect();
    let allowance = Allowance::UNLIMITED;
    ctx.command(Command::CreateTopics { topics, validate_only: false, allowance });
    Handled::wait_for(Metadata { query, requester: who.clone(), missing })
}

impl Pending for Metadata {
    /// Records the topics that the controller could not create.
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let results = answer_of!(answer, Answer::Created);
        for (topic, result) in std::mem::take(&mut self.missing).into_iter().zip(results) {
            let Err(error) = result else {
                ctx.audit_implicit_creation(&self.requester, ApiKey::Metadata, &topic);
                continue;
            };
            let (code, remedy) = match error {
                // A concurrent request created the topic.
                CreateTopicError::Exists(_) => continue,
                CreateTopicError::Collides { .. } => (ErrorCode::InvalidTopicException, ""),
                CreateTopicError::ReplicationFactor { .. } => {
                    (ErrorCode::InvalidReplicationFactor, "; lower default.replication.factor")
                }
                CreateTopicError::Remote { code, .. } => match ErrorCode::from_code(code) {
                    Some(
                        code @ (ErrorCode::InvalidTopicException
                        | ErrorCode::InvalidReplicationFactor),
                    ) => (code, ""),
                    _ => (ErrorCode::UnknownTopicOrPartition, ""),
                },
                _ => (ErrorCode::UnknownTopicOrPartition, ""),
            };
            if self.query.refused.len() < REPORTED_MAX {
                let (topic, problem) = (topic.clone(), format!("{error}{remedy}"));
                ctx.service.outbound().events.push(Event::TopicNotCreated { topic, problem });
            }
            self.query.refused.insert(topic, code);
        }
        Step::Waiting
    }

    fn look_again(&mut self, ctx: &mut Context<'_>) -> Step {
        self.query.respond(ctx, &self.requester);
        Step::Responded
    }
}

impl MetadataQuery {
    fn missing(&self, image: &Image) -> Vec<NewTopic> {
        let names = self.wanted.iter().flatten().filter_map(|wanted| match wanted {
            Wanted::Name(name) => Some(name),
            Wanted::Id(_) => None,
        });
        names
            .filter(|name| image.topic_named(name).is_none())
            .filter(|name| validate_topic_name(name).is_ok() && !is_internal(name))
            .map(|name| NewTopic {
                name: name.clone(),
                partitions: -1,
                replication_factor: -1,
                ..NewTopic::default()
            })
            .collect()
    }

    fn view_of(&self, ctx: &mut Context<'_>, who: &Requester) -> MetadataView {
        let (image, describe) = (ctx.image, AclOperation::Describe);
        let operations = |ctx: &mut Context<'_>, name: &str| {
            ctx.authorized_operations(who, self.operations.1, AclResource::Topic, name)
        };
        let topics = match &self.wanted {
            None => image
                .topics()
                .map(|topic| {
                    ctx.sees(who, describe, AclResource::Topic, &topic.name)
                        .then(|| operations(ctx, &topic.name))
                })
                .collect(),
            Some(named) => named
                .iter()
                .map(|wanted| {
                    let name = match wanted {
                        Wanted::Name(name) => Some(name.as_str()),
                        Wanted::Id(id) => image.topic(*id).map(|topic| &*topic.name),
                    };
                    let Some(name) = name else { return Some(NO_OPERATIONS) };
                    ctx.may(who, describe, AclResource::Topic, name).then(|| operations(ctx, name))
                })
                .collect(),
        };
        let cluster_operations = match self.operations.0 {
            true if !ctx.sees(who, describe, AclResource::Cluster, CLUSTER_NAME) => 0,
            asked => ctx.authorized_operations(who, asked, AclResource::Cluster, CLUSTER_NAME),
        };
        MetadataView { cluster_operations, topics }
    }

    fn respond(&mut self, ctx: &mut Context<'_>, who: &Requester) {
        self.view = ctx.has_authorizer().then(|| self.view_of(ctx, who));
        if !ctx.view.successors.is_empty() {
            // A shared response stands for the image alone.
            return self.build(ctx);
        }
        if let Some(frame) = ctx.state.shared_responses.find(self, ctx.image) {
            return ctx.state.responder.repeat(ctx.correlation_id, frame);
        }
        self.build(ctx);
        ctx.state.shared_responses.offer(self, ctx.image, &mut ctx.state.responder);
    }

    fn build(&self, ctx: &mut Context<'_>) {
        let (image, successors) = (Arc::clone(ctx.image), &ctx.view.successors);
        let unrestricted = |is_requested, resource: AclResource| match is_requested {
            true => resource.operation_bits(),
            false => NO_OPERATIONS,
        };
        let operations = |index: usize| match &self.view {
            Some(view) => view.topics[index],
            None => Some(unrestricted(self.operations.1, AclResource::Topic)),
        };
        let mut topics = ArrayWriter::of::<MetadataResponse<'_>>(self.version);
        match &self.wanted {
            Some(named) => {
                for (index, wanted) in named.iter().enumerate() {
                    let found = match wanted {
                        Wanted::Name(name) => image.topic_named(name),
                        Wanted::Id(id) => image.topic(*id),
                    };
                    match (found, operations(index)) {
                        (Some(topic), Some(allowed)) => {
                            self.push_topic(&mut topics, (&image, successors), topic, allowed);
                        }
                        (_, allowed) => topics.push(&self.failed(wanted, allowed)),
                    }
                }
            }
            None => {
                for (index, topic) in image.topics().enumerate() {
                    let Some(allowed) = operations(index) else { continue };
                    self.push_topic(&mut topics, (&image, successors), topic, allowed);
                }
            }
        }
        let brokers: Vec<MetadataResponseBroker<'_>> = named_brokers(&image, &self.listener, false)
            .map(|(broker, endpoint)| MetadataResponseBroker {
                node_id: broker.id.get(),
                host: &endpoint.host,
                port: i32::from(endpoint.port),
                rack: broker.rack.as_deref(),
            })
            .collect();
        let (cluster_id, controller_id) = (image.cluster_id.to_string(), controller_id(ctx));
        ctx.write_around(topics, |topics| MetadataResponse {
            brokers: Array::new(&brokers),
            cluster_id: Some(&cluster_id),
            controller_id,
            topics,
            cluster_authorized_operations: match &self.view {
                Some(view) => view.cluster_operations,
                None => unrestricted(self.operations.0, AclResource::Cluster),
            },
            ..Default::default()
        });
    }

    fn push_topic(
        &self,
        topics: &mut ArrayWriter,
        (image, successors): (&Image, &Successors),
        topic: &Topic,
        operations: i32,
    ) {
        let mut partitions = topics.inner();
        for (id, state) in topic.states() {
            let state = successors.shown(id, state);
            let replicas = Replicas::of(image, &self.listener, &state);
            partitions.push(&partition(self.version, (id.partition.get(), &state), &replicas));
        }
        topics.push_around(partitions, |partitions| MetadataResponseTopic {
            error_code: 0,
            name: Some(&topic.name),
            topic_id: topic.id,
            is_internal: is_internal(&topic.name),
            partitions,
            topic_authorized_operations: operations,
        });
    }

    /// A topic that does not exist, or that the client may not describe.
    fn failed<'a>(&self, wanted: &'a Wanted, operations: Option<i32>) -> MetadataResponseTopic<'a> {
        let asked = operations.unwrap_or(NO_OPERATIONS);
        let (name, topic_id, error) = match wanted {
            Wanted::Id(id) => (None, *id, ErrorCode::UnknownTopicId),
            Wanted::Name(name) => {
                let invalid =
                    validate_topic_name(name).err().map(|_| ErrorCode::InvalidTopicException);
                let error = invalid.or(self.refused.get(name).copied());
                (
                    Some(name.as_str()),
                    Uuid::ZERO,
                    error.unwrap_or(ErrorCode::UnknownTopicOrPartition),
                )
            }
        };
        let error = operations.map_or(ErrorCode::TopicAuthorizationFailed, |_| error);
        let has_operations = name.is_some() && error != ErrorCode::TopicAuthorizationFailed;
        MetadataResponseTopic {
            error_code: error.code(),
            name,
            topic_id,
            topic_authorized_operations: if has_operations { asked } else { NO_OPERATIONS },
            ..Default::default()
        }
    }
}

fn partition<'a>(
    version: i16,
    (partition_index, state): (i32, &PartitionState),
    replicas: &'a Replicas,
) -> MetadataResponsePartition<'a> {
    MetadataResponsePartition {
        error_code: match replicas.error {
            ErrorCode::ListenerNotFound if version < LISTENER_NOT_FOUND_FROM => {
                ErrorCode::LeaderNotAvailable.code()
            }
            error => error.code(),
        },
        partition_index,
        leader_id: replicas.leader,
        leader_epoch: state.leader_epoch.get(),
        replica_nodes: Array::new(&replicas.all),
        isr_nodes: Array::new(&replicas.in_sync),
        offline_replicas: Array::new(&replicas.offline),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_that_are_missing_are_found_in_time() {
        let names: Vec<String> = (0..200_000).map(|number| format!("t{number}")).collect();
        let wanted = Some(names.into_iter().map(Wanted::Name).collect());
        let (operations, refused) = ((false, false), BTreeMap::new());
        let listener = Arc::from("PLAINTEXT");
        let metadata =
            MetadataQuery { version: 9, listener, wanted, operations, refused, view: None };
        let start = std::time::Instant::now();
        assert_eq!(metadata.missing(&Image::new(Uuid::ZERO)).len(), 200_000);
        // A quadratic algorithm would take twenty billion steps, which is a hang.
        assert!(start.elapsed().as_secs() < 30, "{:?}", start.elapsed());
    }
}
