//! Scenario steps of streams groups, and their responses as text:
//!
//! - `streams ID EPOCH` (`.` for the member's latest epoch) with `app=APPLICATION` `process=NAME`
//!   `has=0/0+1/0` (`-` for nothing) `standby=0/1` `at=HOST:PORT` `rebalance=S` `version=N`
//!   `shutdown`; a join defaults to `app=0:t process=ID has=- rebalance=60`
//! - An application is a list of subtopologies. In `0:t+u>r,1:~r*c`, the first reads t and u and
//!   writes to the repartition topic r; the second reads r and has the changelog c. `~r/3` has 3
//!   partitions, and the topics after `&` are copartitioned: `0:&t+u`
//! - `tasks`: the group as StreamsGroupDescribe returns it

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream::coordinator::group::{
    CopartitionGroup, DescribedStreamsGroup, InternalTopic, MemberTasks, Refused, StreamsHeartbeat,
    StreamsHeartbeatRequest, Subtopology, SubtopologyTasks, Topology,
};

use super::show::Names;
use super::steps::Words;

fn internal(text: &str) -> InternalTopic {
    let (name, partitions) = text.split_once('/').unwrap_or((text, "0"));
    let partitions = partitions.parse().unwrap();
    InternalTopic { name: name.to_owned(), partitions, replication_factor: 0, settings: Vec::new() }
}

fn part(text: &str) -> (Arc<str>, Subtopology) {
    let (id, text) = text.split_once(':').unwrap();
    let (text, changelog) = text.split_once('*').map_or((text, None), |it| (it.0, Some(it.1)));
    let (text, sink) = text.split_once('>').map_or((text, None), |it| (it.0, Some(it.1)));
    let (text, is_joined) = text.strip_prefix('&').map_or((text, false), |text| (text, true));
    let topics: Vec<&str> = text.split('+').filter(|topic| !topic.is_empty()).collect();
    let (own, sources): (Vec<&str>, Vec<&str>) =
        topics.into_iter().partition(|topic| topic.starts_with('~'));
    let places = |topics: &[&str]| (0..topics.len() as i16).collect();
    let group = CopartitionGroup {
        sources: places(&sources),
        repartition_sources: places(&own),
        ..CopartitionGroup::default()
    };
    let subtopology = Subtopology {
        sources: sources.into_iter().map(str::to_owned).collect(),
        source_expressions: Vec::new(),
        changelogs: changelog.map(internal).into_iter().collect(),
        repartition_sinks: sink
            .into_iter()
            .flat_map(|it| it.split('+'))
            .map(str::to_owned)
            .collect(),
        repartition_sources: own.into_iter().map(|topic| internal(&topic[1..])).collect(),
        copartition_groups: if is_joined { vec![group] } else { Vec::new() },
    };
    (id.into(), subtopology)
}

pub fn application(text: &str, epoch: i32) -> Topology {
    Topology { epoch, subtopologies: text.split(',').map(part).collect() }
}

/// Parses tasks such as `0/0+0/1` into their form in requests.
fn tasks(text: &str) -> Vec<SubtopologyTasks> {
    let tasks = text.split('+').filter(|task| !matches!(*task, "" | "-"));
    let tasks = tasks.map(|task| {
        let (subtopology, partition) = task.split_once('/').unwrap();
        let partitions = vec![partition.parse().unwrap()];
        SubtopologyTasks { subtopology: subtopology.into(), partitions }
    });
    tasks.collect()
}

pub fn heartbeat(
    group: String,
    words: &Words<'_>,
    epochs: &BTreeMap<String, i32>,
) -> StreamsHeartbeatRequest {
    let member = words.plain[0];
    let epoch = match words.plain[1] {
        "." => epochs[member],
        epoch => epoch.parse().unwrap(),
    };
    let first = |text: &str| (epoch == 0).then(|| text.to_owned());
    let version = words.text("version").map_or(0, |text| text.parse().unwrap());
    let topology = words.text("app").or_else(|| first("0:t"));
    let has = words.text("has").or_else(|| first("-"));
    let standby = words.text("standby").unwrap_or_default();
    let rebalance = words.text("rebalance").or_else(|| first("60"));
    StreamsHeartbeatRequest {
        group,
        member_id: member.to_owned(),
        epoch,
        endpoint_epoch: words.text("knows").map_or(0, |text| text.parse().unwrap()),
        instance_id: words.text("instance"),
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        rebalance_timeout: rebalance.map(|text| Duration::from_secs(text.parse().unwrap())),
        topology: topology.map(|text| Arc::new(application(&text, version))),
        active: has.as_deref().map(tasks),
        standby: has.as_ref().map(|_| tasks(&standby)),
        warmup: has.as_ref().map(|_| Vec::new()),
        process_id: words.text("process").or_else(|| first(member)),
        endpoint: words.text("at").map(|text| {
            let (host, port) = text.split_once(':').unwrap();
            (host.to_owned(), port.parse().unwrap())
        }),
        shutdown: words.has("shutdown"),
        ..StreamsHeartbeatRequest::default()
    }
}

fn of_role(tasks: &[SubtopologyTasks]) -> String {
    let tasks = tasks.iter().flat_map(|of| {
        of.partitions.iter().map(|partition| format!("{}/{partition}", of.subtopology))
    });
    tasks.collect::<Vec<_>>().join(" ")
}

fn show_tasks(tasks: &MemberTasks) -> String {
    let active = of_role(&tasks.active);
    let others = [("standby", &tasks.standby), ("warmup", &tasks.warmup)];
    let others = others.iter().filter(|(_, tasks)| !tasks.is_empty());
    let others = others.map(|(role, tasks)| format!(" {role} {}", of_role(tasks)));
    format!("[{active}{}]", others.collect::<String>())
}

pub fn show_heartbeat(answer: &Result<Box<StreamsHeartbeat>, Refused>) -> Vec<String> {
    let beat = match answer {
        Err(refused) if refused.message.is_empty() => return vec![format!("{:?}", refused.error)],
        Err(refused) => return vec![format!("{:?}: {}", refused.error, refused.message)],
        Ok(beat) => beat,
    };
    let tasks = beat.tasks.as_ref().map(|tasks| format!(", has {}", show_tasks(tasks)));
    let head = format!("{} in epoch {}{}", beat.member_id, beat.epoch, tasks.unwrap_or_default());
    let statuses = beat.statuses.iter().map(|(status, detail)| format!("  {status:?}: {detail}"));
    let topics = beat.missing_topics.iter();
    let topics = topics.map(|topic| format!("  creates {} with {}", topic.name, topic.partitions));
    let endpoints = beat.endpoints.iter().flatten().map(|it| {
        let partitions = |topics: &[(String, Vec<i32>)]| {
            let topics = topics.iter().map(|(topic, partitions)| format!("{topic} {partitions:?}"));
            topics.collect::<Vec<_>>().join(" ")
        };
        let (host, port) = &it.endpoint;
        let (active, standby) = (partitions(&it.active), partitions(&it.standby));
        format!("  {host}:{port} ({}) has {active} standby {standby}", beat.endpoint_epoch)
    });
    std::iter::once(head).chain(statuses).chain(topics).chain(endpoints).collect()
}

pub fn show_described(
    names: &mut Names,
    (group, described): &(String, Result<DescribedStreamsGroup, Refused>),
) -> Vec<String> {
    let described = match described {
        Ok(described) => described,
        Err(refused) => return vec![format!("{:?}: {}", refused.error, refused.message)],
    };
    let DescribedStreamsGroup { state, epoch, target_epoch, topology, members } = described;
    let head = format!("{group} {state:?} epoch {epoch} assigned {target_epoch}");
    let parts = topology.iter().flat_map(|topology| &topology.subtopologies).map(|(id, it)| {
        let own = it.repartition_sources.iter().chain(&it.changelogs);
        let own = own.map(|topic| format!(" {}/{}", topic.name, topic.partitions));
        format!("  part {id} reads {}{}", it.sources.join(" "), own.collect::<String>())
    });
    let members = members.iter().map(|member| {
        let (has, target) = (show_tasks(&member.assigned), show_tasks(&member.target));
        let id = names.name(&member.member_id);
        format!("  {id} of {} epoch {} has {has} target {target}", member.process_id, member.epoch)
    });
    std::iter::once(head).chain(parts).chain(members).collect()
}
