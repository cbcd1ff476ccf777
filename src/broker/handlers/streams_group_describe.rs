//! StreamsGroupDescribe: describes streams groups with their topology, their members, and the
//! members' current and target tasks.

use crate::acl::{AclOperation, AclResource};
use crate::coordinator::group::{
    DescribedStreamsGroup, DescribedStreamsMember, GroupError, InternalTopic, MemberTasks, Refused,
    Request, Response, SubtopologyTasks, Topology,
};
use crate::protocol::messages::streams_group_describe::{
    self as wire, Assignment, DescribedGroup, Endpoint, KeyValue, Member,
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, Subtopology, TaskIds, TopicInfo,
};
use crate::protocol::{Array, Message as _};
use crate::request::context::{Context, Frame, Handled};
use crate::request::coordinator_call::{Caller, Respond, in_order};
use crate::request::error::group_error_code;
use crate::types::Requester;

const ASSIGNOR: &str = "sticky";
/// The statuses of a topology description (KIP-1331).
const NOT_REQUESTED: i8 = 0;
const NOT_STORED: i8 = 1;

type Described = (String, Result<DescribedStreamsGroup, Refused>);

#[derive(Debug)]
struct StreamsGroupDescribe {
    places: Vec<usize>,
    requester: Requester,
    has_operations: bool,
    description_status: i8,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let Ok(request) = StreamsGroupDescribeRequest::decode(frame.body, frame.version) else {
        return Handled::Close("a StreamsGroupDescribe request that cannot be decoded");
    };
    let (requester, has_operations) =
        (frame.requester.clone(), request.include_authorized_operations);
    let description_status =
        if request.include_topology_description { NOT_STORED } else { NOT_REQUESTED };
    let api =
        |places| StreamsGroupDescribe { places, requester, has_operations, description_status };
    let groups = request.group_ids.iter().map(str::to_owned);
    if !ctx.serves_streams_groups() {
        let refused = || Err(GroupError::UnsupportedVersion.into());
        let groups: Vec<Described> = groups.map(|group| (group, refused())).collect();
        respond(ctx, &groups, &api(Vec::new()), Caller::of(frame));
        return Handled::Responded;
    }
    let question = |groups| Request::DescribeStreams { groups };
    ctx.ask_about_groups(frame, AclOperation::Describe, (groups, String::as_str), question, api)
}

impl Respond for StreamsGroupDescribe {
    fn respond(&self, ctx: &mut Context<'_>, answers: Vec<Response>, to: Caller) {
        let described = answers.into_iter().flat_map(|answer| match answer {
            Response::DescribeStreams(groups) => groups,
            other => unreachable!("a description was answered by {other:?}"),
        });
        let mut groups = in_order(&self.places, described);
        for (_, group) in &mut groups {
            let checked = group.as_ref().map_or(Ok(()), |described| {
                let topics =
                    described.topology.iter().flat_map(Topology::topic_names).map(String::as_str);
                ctx.check_group_topics(&self.requester, topics)
            });
            if let Err(error) = checked {
                let message = "the client may not describe all topics of the group".to_owned();
                *group = Err(Refused { error, message });
            }
        }
        respond(ctx, &groups, self, to);
    }
}

/// Returns the settings of each internal topic, as lists for the response to borrow.
fn settings(topics: &[InternalTopic]) -> Vec<Vec<KeyValue<'_>>> {
    let settings = topics
        .iter()
        .map(|topic| topic.settings.iter().map(|(key, value)| KeyValue { key, value }).collect());
    settings.collect()
}

fn infos<'a>(topics: &'a [InternalTopic], settings: &'a [Vec<KeyValue<'a>>]) -> Vec<TopicInfo<'a>> {
    let infos = topics.iter().zip(settings).map(|(topic, settings)| TopicInfo {
        name: &topic.name,
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: settings.into(),
    });
    infos.collect()
}

/// For each subtopology, the settings of its repartition topics and of its changelog topics.
type Settings<'a> = Vec<[Vec<Vec<KeyValue<'a>>>; 2]>;

fn all_settings(topology: Option<&Topology>) -> Settings<'_> {
    let subtopologies = topology.into_iter().flat_map(|it| it.subtopologies.values());
    subtopologies
        .map(|it| [&it.repartition_sources, &it.changelogs].map(|topics| settings(topics)))
        .collect()
}

struct SubtopologyLists<'a> {
    id: &'a str,
    names: [Vec<&'a str>; 2],
    internal: [Vec<TopicInfo<'a>>; 2],
}

fn all_lists<'a>(
    topology: Option<&'a Topology>,
    settings: &'a Settings<'a>,
) -> Vec<SubtopologyLists<'a>> {
    let subtopologies = topology.into_iter().flat_map(|it| &it.subtopologies);
    let lists = subtopologies.zip(settings).map(|((id, it), [of_sources, of_changelogs])| {
        let names = [&it.sources, &it.repartition_sinks];
        SubtopologyLists {
            id,
            names: names.map(|names| names.iter().map(String::as_str).collect()),
            internal: [
                infos(&it.repartition_sources, of_sources),
                infos(&it.changelogs, of_changelogs),
            ],
        }
    });
    lists.collect()
}

impl<'a> From<&'a SubtopologyLists<'_>> for Subtopology<'a> {
    fn from(lists: &'a SubtopologyLists<'_>) -> Self {
        let [sources, sinks] = lists.names.each_ref().map(Array::from);
        let [repartition_sources, changelogs] = lists.internal.each_ref().map(Array::from);
        Self {
            subtopology_id: lists.id,
            source_topics: sources,
            repartition_sink_topics: sinks,
            state_changelog_topics: changelogs,
            repartition_source_topics: repartition_sources,
        }
    }
}

fn task_ids(tasks: &[SubtopologyTasks]) -> Vec<TaskIds<'_>> {
    let ids = tasks
        .iter()
        .map(|of| TaskIds { subtopology_id: &of.subtopology, partitions: (&of.partitions).into() });
    ids.collect()
}

struct MemberLists<'a> {
    member: &'a DescribedStreamsMember,
    tags: Vec<KeyValue<'a>>,
    assigned: [Vec<TaskIds<'a>>; 3],
    target: [Vec<TaskIds<'a>>; 3],
}

impl<'a> MemberLists<'a> {
    fn of(member: &'a DescribedStreamsMember) -> Self {
        let lists = |tasks: &'a MemberTasks| {
            [&tasks.active, &tasks.standby, &tasks.warmup].map(|tasks| task_ids(tasks))
        };
        let tags = member.client_tags.iter().map(|(key, value)| KeyValue { key, value }).collect();
        Self { member, tags, assigned: lists(&member.assigned), target: lists(&member.target) }
    }
}

fn assignment<'a>([active, standby, warmup]: &'a [Vec<TaskIds<'a>>; 3]) -> Assignment<'a> {
    Assignment {
        active_tasks: active.into(),
        standby_tasks: standby.into(),
        warmup_tasks: warmup.into(),
    }
}

impl<'a> From<&'a MemberLists<'_>> for Member<'a> {
    fn from(MemberLists { member, tags, assigned, target }: &'a MemberLists<'_>) -> Self {
        Self {
            member_id: &member.member_id,
            member_epoch: member.epoch,
            instance_id: member.instance_id.as_deref(),
            rack_id: member.rack_id.as_deref(),
            client_id: &member.client_id,
            client_host: &member.client_host,
            topology_epoch: member.topology_epoch,
            process_id: &member.process_id,
            user_endpoint: member
                .endpoint
                .as_ref()
                .map(|(host, port)| Endpoint { host, port: *port }),
            client_tags: tags.into(),
            assignment: assignment(assigned),
            target_assignment: assignment(target),
            ..Default::default()
        }
    }
}

fn respond(ctx: &mut Context<'_>, groups: &[Described], api: &StreamsGroupDescribe, to: Caller) {
    let groups = groups.iter().map(|(id, group)| (id, group, group.as_ref().ok()));
    let groups: Vec<_> = groups.collect();
    let topologies = || groups.iter().map(|(.., group)| group.and_then(|it| it.topology.as_ref()));
    let settings: Vec<Settings<'_>> = topologies().map(all_settings).collect();
    let lists = topologies().zip(&settings).map(|(it, settings)| all_lists(it, settings));
    let lists: Vec<Vec<SubtopologyLists<'_>>> = lists.collect();
    let subtopologies = lists.iter().map(|lists| lists.iter().map(Subtopology::from).collect());
    let subtopologies: Vec<Vec<Subtopology<'_>>> = subtopologies.collect();
    let lists = groups.iter().map(|(.., group)| {
        let members = group.iter().flat_map(|group| &group.members);
        members.map(MemberLists::of).collect()
    });
    let lists: Vec<Vec<MemberLists<'_>>> = lists.collect();
    let members = lists.iter().map(|lists| lists.iter().map(Member::from).collect());
    let members: Vec<Vec<Member<'_>>> = members.collect();
    let groups: Vec<DescribedGroup<'_>> = groups
        .iter()
        .zip(subtopologies.iter().zip(&members))
        .map(|((id, group, _), (subtopologies, members))| match group {
            Ok(group) => DescribedGroup {
                group_id: id,
                group_state: group.state.name(),
                group_epoch: group.epoch,
                assignment_epoch: group.target_epoch,
                topology: group.topology.as_ref().map(|topology| wire::Topology {
                    epoch: topology.epoch,
                    subtopologies: Some(subtopologies.into()),
                }),
                members: members.into(),
                topology_description_status: api.description_status,
                assignor_name: Some(ASSIGNOR),
                authorized_operations: ctx.authorized_operations(
                    &api.requester,
                    api.has_operations,
                    AclResource::Group,
                    id,
                ),
                ..Default::default()
            },
            Err(Refused { error, message }) => DescribedGroup {
                group_id: id,
                error_code: group_error_code(*error).code(),
                error_message: Some(message.as_str()).filter(|message| !message.is_empty()),
                ..Default::default()
            },
        })
        .collect();
    let response =
        StreamsGroupDescribeResponse { groups: Array::new(&groups), ..Default::default() };
    ctx.state.responder.respond(to.correlation_id, to.version, &response, []);
}
