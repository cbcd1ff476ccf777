//! StreamsGroupDescribe: describes streams groups with their topology, their members, and the
//! members' current and target tasks.

use crate::calls::arrays::{lists_of, nest};
use crate::coordinator::group::{
    DescribedStreamsGroup, DescribedStreamsMember, InternalTopic, MemberTasks, Request, Response,
    SubtopologyTasks, Topology,
};
use crate::handlers::group_description::{DescribeApi, GroupResults, describe, described_group};
use crate::protocol::Array;
use crate::protocol::ArrayWriter;
use crate::protocol::messages::streams_group_describe::{
    self as wire, Assignment, DescribedGroup, Endpoint, KeyValue, Member,
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, Subtopology, TaskIds, TopicInfo,
};
use crate::request::context::{Context, Frame, Handled};

const ASSIGNOR: &str = "sticky";
/// The statuses of a topology description (KIP-1331).
const NOT_REQUESTED: i8 = 0;
const NOT_STORED: i8 = 1;

#[derive(Debug)]
struct StreamsGroupDescribe {
    description_status: i8,
}

pub(crate) fn handle(ctx: &mut Context<'_>, frame: &Frame<'_>) -> Handled {
    let request = decode!(frame, StreamsGroupDescribeRequest, "a StreamsGroupDescribe");
    let description_status =
        if request.include_topology_description { NOT_STORED } else { NOT_REQUESTED };
    let asked = (request.group_ids, request.include_authorized_operations);
    let api = StreamsGroupDescribe { description_status };
    describe(ctx, frame, asked, ctx.serves_streams_groups(), api)
}

impl DescribeApi for StreamsGroupDescribe {
    type Group = DescribedStreamsGroup;
    const QUESTION: fn(Vec<String>) -> Request = |groups| Request::DescribeStreams { groups };

    fn results(answer: Response) -> GroupResults<Self::Group> {
        answer_of!(answer, Response::DescribeStreams)
    }

    fn topics(group: &Self::Group) -> impl Iterator<Item = &String> {
        group.topology.iter().flat_map(Topology::topic_names)
    }

    fn write(&self, ctx: &mut Context<'_>, groups: GroupResults<(Self::Group, i32)>) {
        let mut described = ArrayWriter::of::<StreamsGroupDescribeResponse<'_>>(ctx.version);
        for result in &groups {
            let found = result.1.as_ref().ok().map(|(group, _)| group);
            let topology = found.and_then(|group| group.topology.as_ref());
            let settings = all_settings(topology);
            let lists = all_lists(topology, &settings);
            let parts = Vec::from_iter(lists.iter().map(Subtopology::from));
            let topology = |it: &Topology| wire::Topology {
                epoch: it.epoch,
                subtopologies: Some((&parts).into()),
            };
            let mut members = described.inner();
            for member in found.iter().flat_map(|group| &group.members) {
                members.push(&Member::from(&MemberLists::of(member)));
            }
            described.push_around(members, |members| {
                described_group!(
                    result,
                    members,
                    |group| topology = group.topology.as_ref().map(topology),
                    topology_description_status = self.description_status,
                    assignor_name = Some(ASSIGNOR)
                )
            });
        }
        ctx.write_around(described, |groups| StreamsGroupDescribeResponse {
            groups,
            ..Default::default()
        });
    }
}

/// Returns the settings of each internal topic, as lists for the response to borrow.
fn settings(topics: &[InternalTopic]) -> Vec<Vec<KeyValue<'_>>> {
    lists_of(topics, |topic| topic.settings.iter().map(|(key, value)| KeyValue { key, value }))
}

fn infos<'a>(topics: &'a [InternalTopic], settings: &'a [Vec<KeyValue<'a>>]) -> Vec<TopicInfo<'a>> {
    nest(topics, settings, |topic, topic_configs| TopicInfo {
        name: &topic.name,
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs,
    })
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
