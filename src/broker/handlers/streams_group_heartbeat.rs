//! StreamsGroupHeartbeat: lets a Kafka Streams thread join its group, report its topology, receive
//! its tasks and leave (KIP-1071). Missing internal topics are created before the response is sent.

use core::borrow::Borrow;

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::acl::{AclOperation, AclResource};
use crate::controller::{Allowance, Answer, Command, CreateTopicError, NewTopic, STREAMS_VERSION};
use crate::coordinator::group::{
    CopartitionGroup, EndpointPartitions, GroupError, InternalTopic, Refused, Request, Response,
    StreamsHeartbeat, StreamsHeartbeatRequest as Beat, StreamsStatus, Subtopology,
    SubtopologyTasks, Topology,
};
use crate::metadata::validate_topic_name;
use crate::partitions::is_internal;
use crate::protocol::messages::streams_group_heartbeat::{
    self as wire, Endpoint, EndpointToPartitions, Status, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, TaskIds, TopicInfo, TopicPartition,
};
use crate::protocol::{ApiKey, Array};
use crate::request::context::{Context, Frame, Handled, NextWait, Pending, Step};
use crate::request::coordinator_call::{Respond, only};
use crate::request::error::group_refusal;
use crate::trace::Event;
use crate::types::{CollectTree as _, Requester};

/// Maximum number of topic creation errors listed in the status.
const ERRORS_SHOWN: usize = 3;
/// Kafka's default. The assignor does not use task offsets, but members that are given no interval
/// send them with every heartbeat.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;

#[derive(Debug)]
struct Call(Requester);

/// A heartbeat whose group needs topics that the controller is creating.
#[derive(Debug)]
struct StreamsGroupHeartbeat {
    requester: Requester,
    beat: Box<StreamsHeartbeat>,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, StreamsGroupHeartbeatRequest, "a StreamsGroupHeartbeat");
    let topology = match admit(ctx, frame, &request) {
        Ok(topology) => topology.map(Arc::new),
        Err(refused) => {
            write_answer(ctx, Response::StreamsHeartbeat(Err(refused)));
            return Handled::Responded;
        }
    };
    let rebalance_timeout = u64::try_from(request.rebalance_timeout_ms).ok();
    let tags = request.client_tags.map(|tags| {
        let tags = tags.iter().map(|tag| (tag.key.to_owned(), tag.value.to_owned()));
        tags.collect_tree::<BTreeMap<String, String>>()
    });
    let beat = Beat {
        group: request.group_id.to_owned(),
        member_id: request.member_id.to_owned(),
        epoch: request.member_epoch,
        endpoint_epoch: request.endpoint_information_epoch,
        instance_id: request.instance_id.map(str::to_owned),
        rack_id: request.rack_id.map(str::to_owned),
        client_id: frame.client_id.unwrap_or_default().to_owned(),
        client_host: format!("/{}", frame.peer.ip()),
        rebalance_timeout: rebalance_timeout.map(Duration::from_millis),
        topology,
        active: request.active_tasks.map(tasks_of),
        standby: request.standby_tasks.map(tasks_of),
        warmup: request.warmup_tasks.map(tasks_of),
        process_id: request.process_id.map(str::to_owned),
        endpoint: request.user_endpoint.map(|it| (it.host.to_owned(), it.port)),
        client_tags: tags,
        shutdown: request.shutdown_application,
    };
    let call = Call(frame.requester.clone());
    ctx.ask_group(request.group_id, Request::StreamsHeartbeat(Box::new(beat)), call).into()
}

/// Authorizes the request, and returns its topology.
fn admit(
    ctx: &mut Context<'_>,
    frame: &Frame<'_>,
    request: &StreamsGroupHeartbeatRequest<'_>,
) -> Result<Option<Topology>, Refused> {
    if !ctx.serves_streams_groups() {
        return Err(GroupError::UnsupportedVersion.into());
    }
    if !ctx.may(frame.requester, AclOperation::Read, AclResource::Group, request.group_id) {
        return Err(GroupError::GroupAuthorizationFailed.into());
    }
    let topology = request.topology.map(|topology| topology_of(&topology)).transpose()?;
    let topics = topology.iter().flat_map(Topology::topic_names).map(String::as_str);
    ctx.check_group_topics(frame.requester, topics)?;
    Ok(topology)
}

impl Context<'_> {
    /// Whether both the broker's settings and the cluster's features enable streams groups.
    pub(super) fn serves_streams_groups(&self) -> bool {
        self.view.settings.streams_groups.served && self.has_feature(STREAMS_VERSION)
    }
}

fn tasks_of(tasks: Array<'_, TaskIds<'_>>) -> Vec<SubtopologyTasks> {
    let tasks = tasks.iter().map(|of| SubtopologyTasks {
        subtopology: of.subtopology_id.into(),
        partitions: of.partitions.iter().collect(),
    });
    tasks.collect()
}

/// Converts a request's topology, and validates its topic names and subtopology ids.
fn topology_of(topology: &wire::Topology<'_>) -> Result<Topology, Refused> {
    let invalid = |message| Err(Refused { error: GroupError::StreamsInvalidTopology, message });
    let mut subtopologies = BTreeMap::new();
    for it in topology.subtopologies {
        let names = it.source_topics.iter().chain(it.repartition_sink_topics.iter());
        let internal = it.repartition_source_topics.iter().chain(it.state_changelog_topics.iter());
        for name in names.chain(internal.map(|topic| topic.name)) {
            if is_internal(name) {
                return invalid(format!(
                    "Topic {name} belongs to the brokers: an application cannot use it."
                ));
            } else if validate_topic_name(name).is_err() {
                return invalid(format!("{name} cannot be the name of a topic."));
            }
        }
        let id: Arc<str> = it.subtopology_id.into();
        if subtopologies.insert(Arc::clone(&id), subtopology_of(&it)).is_some() {
            return invalid(format!("Subtopology {id} is there twice."));
        }
    }
    Ok(Topology { epoch: topology.epoch, subtopologies })
}

fn subtopology_of(it: &wire::Subtopology<'_>) -> Subtopology {
    let owned = |names: Array<'_, &str>| names.iter().map(str::to_owned).collect();
    let topics = |topics: Array<'_, TopicInfo<'_>>| topics.iter().map(|it| topic_of(&it)).collect();
    let groups = it.copartition_groups.iter().map(|group| CopartitionGroup {
        sources: group.source_topics.iter().collect(),
        source_expressions: group.source_topic_regex.iter().collect(),
        repartition_sources: group.repartition_source_topics.iter().collect(),
    });
    Subtopology {
        copartition_groups: groups.collect(),
        sources: owned(it.source_topics),
        source_expressions: owned(it.source_topic_regex),
        changelogs: topics(it.state_changelog_topics),
        repartition_sinks: owned(it.repartition_sink_topics),
        repartition_sources: topics(it.repartition_source_topics),
    }
}

fn topic_of(topic: &TopicInfo<'_>) -> InternalTopic {
    let settings = topic.topic_configs.iter();
    let settings = settings.map(|it| (it.key.to_owned(), it.value.to_owned())).collect();
    let (partitions, replication_factor) = (topic.partitions, topic.replication_factor);
    InternalTopic { name: topic.name.to_owned(), partitions, replication_factor, settings }
}

impl Respond for Call {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>) {
        write_answer(ctx, only(answers));
    }

    fn go_on(&self, ctx: &mut Context<'_>, answers: Vec<Response>) -> NextWait {
        let mut beat = match only(answers) {
            Response::StreamsHeartbeat(Ok(beat)) if !beat.missing_topics.is_empty() => beat,
            other => {
                write_answer(ctx, other);
                return None;
            }
        };
        let names = beat.missing_topics.iter().map(|topic| topic.name.as_str());
        let denied: Vec<&str> =
            names.filter(|it| !ctx.may_create_implicitly(&self.0, it)).collect();
        if !denied.is_empty() {
            // Kafka Streams shows this text, which operators know from Kafka.
            let problem = format!("Unauthorized to CREATE on topics {}", first_few(&denied));
            explain_missing_topics(&mut beat, &problem);
            respond(ctx, &beat);
            return None;
        }
        let topics = beat.missing_topics.iter().map(new_topic).collect();
        let allowance = Allowance::UNLIMITED;
        ctx.command(Command::CreateTopics { topics, validate_only: false, allowance });
        let waits = StreamsGroupHeartbeat { requester: self.0.clone(), beat };
        Some(Box::new(waits))
    }
}

fn new_topic(topic: &InternalTopic) -> NewTopic {
    let settings = topic.settings.iter();
    NewTopic {
        name: topic.name.clone(),
        partitions: topic.partitions,
        replication_factor: match topic.replication_factor {
            0 => -1,
            factor => factor,
        },
        assignments: Vec::new(),
        settings: settings.map(|(key, value)| (key.clone(), Some(value.clone()))).collect(),
    }
}

impl Pending for StreamsGroupHeartbeat {
    /// Responds after the attempt to create the missing topics. Failures are reported in this
    /// response; the member learns of the created topics at its next heartbeat.
    fn commanded(&mut self, ctx: &mut Context<'_>, answer: Answer) -> Step {
        let results = answer_of!(answer, Answer::Created);
        let failed = results.iter().zip(&self.beat.missing_topics).filter_map(|(result, topic)| {
            if result.is_ok() {
                ctx.audit_implicit_creation(
                    &self.requester,
                    ApiKey::StreamsGroupHeartbeat,
                    &topic.name,
                );
            }
            // `Exists` means that a concurrent heartbeat created the topic.
            let error = result.as_ref().err();
            let error = error.filter(|error| !matches!(error, CreateTopicError::Exists(_)))?;
            ctx.service.outbound().events.push(Event::TopicNotCreated {
                topic: topic.name.clone(),
                problem: error.to_string(),
            });
            Some(format!("{} ({error})", topic.name))
        });
        let failed: Vec<String> = failed.collect();
        if !failed.is_empty() {
            explain_missing_topics(
                &mut self.beat,
                &format!("Creation failed: {}", first_few(&failed)),
            );
        }
        respond(ctx, &self.beat);
        Step::Responded
    }
}

fn explain_missing_topics(beat: &mut StreamsHeartbeat, problem: &str) {
    let mut statuses = beat.statuses.iter_mut();
    if let Some((_, detail)) = statuses.find(|it| it.0 == StreamsStatus::MissingInternalTopics) {
        detail.push_str(&format!("; {problem}."));
    }
}

fn write_answer(ctx: &mut Context<'_>, answer: Response) {
    let refused = match answer_of!(answer, Response::StreamsHeartbeat) {
        Ok(beat) => return respond(ctx, &beat),
        Err(refused) => refused,
    };
    let (error_code, error_message) = group_refusal(&refused);
    ctx.write(&StreamsGroupHeartbeatResponse { error_code, error_message, ..Default::default() });
}

/// Returns Kafka's code for a streams status.
fn status_code(status: StreamsStatus) -> i8 {
    match status {
        StreamsStatus::StaleTopology => 0,
        StreamsStatus::MissingSourceTopics => 1,
        StreamsStatus::IncorrectlyPartitionedTopics => 2,
        StreamsStatus::MissingInternalTopics => 3,
        StreamsStatus::ShutdownApplication => 4,
        StreamsStatus::AssignmentDelayed => 5,
    }
}

fn task_ids(tasks: &[SubtopologyTasks]) -> Vec<TaskIds<'_>> {
    let ids = tasks
        .iter()
        .map(|of| TaskIds { subtopology_id: &of.subtopology, partitions: (&of.partitions).into() });
    ids.collect()
}

fn topic_partitions(topics: &[(String, Vec<i32>)]) -> Vec<TopicPartition<'_>> {
    topics.iter().map(|(topic, of)| TopicPartition { topic, partitions: of.into() }).collect()
}

fn respond(ctx: &mut Context<'_>, beat: &StreamsHeartbeat) {
    let statuses = beat.statuses.iter();
    let statuses: Vec<Status<'_>> = statuses
        .map(|(status, detail)| Status { status_code: status_code(*status), status_detail: detail })
        .collect();
    let tasks = beat.tasks.as_ref().map(|it| [&it.active, &it.standby, &it.warmup]);
    let tasks = tasks.map(|roles| roles.map(|tasks| task_ids(tasks)));
    let [active_tasks, standby_tasks, warmup_tasks] =
        tasks.as_ref().map_or([None; 3], |it| it.each_ref().map(|ids| Some(ids.into())));
    let endpoints = beat.endpoints.as_ref();
    let partitions: Vec<_> = endpoints
        .into_iter()
        .flatten()
        .map(|it| [&it.active, &it.standby].map(|topics| topic_partitions(topics)))
        .collect();
    let described = endpoints.into_iter().flatten().zip(&partitions);
    let described: Vec<EndpointToPartitions<'_>> = described
        .map(|(EndpointPartitions { endpoint: (host, port), .. }, [active, standby])| {
            EndpointToPartitions {
                user_endpoint: Endpoint { host, port: *port },
                active_partitions: active.into(),
                standby_partitions: standby.into(),
            }
        })
        .collect();
    ctx.write(&StreamsGroupHeartbeatResponse {
        member_id: &beat.member_id,
        member_epoch: beat.epoch,
        heartbeat_interval_ms: i32::try_from(beat.heartbeat_interval.as_millis())
            .unwrap_or(i32::MAX),
        task_offset_interval_ms: TASK_OFFSET_INTERVAL_MS,
        status: Some((&statuses).into()),
        active_tasks,
        standby_tasks,
        warmup_tasks,
        endpoint_information_epoch: beat.endpoint_epoch,
        partitions_by_user_endpoint: endpoints.map(|_| (&described).into()),
        ..Default::default()
    });
}

/// Lists a few names. All of a topology's names may exceed the length of a protocol string.
fn first_few<T: Borrow<str>>(names: &[T]) -> String {
    let shown = names[..names.len().min(ERRORS_SHOWN)].join(", ");
    match names.len().saturating_sub(ERRORS_SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
