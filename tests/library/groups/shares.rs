//! Scenario steps of share groups, and their responses as text:
//!
//! - `share ID EPOCH` (`.` for the member's latest epoch) with `topics=T+U` (`-` for an empty list,
//!   `none` for no list) and `rack=NAME`; a join defaults to `topics=t`
//! - `answer` completes all calls to share coordinators; `fail=T/0` fails the call for a partition,
//!   and `first=N` answers only the oldest calls
//! - `reset T/0=OFFSET ...`, `drop TOPIC ...` and `purge`: alter offsets, delete offsets, and delete
//!   the group
//! - `sharers`: the group as ShareGroupDescribe returns it; `initialized`: its partitions with state

use std::collections::BTreeMap;

use millstream::coordinator::group::{
    AssignedTopic, DescribedShareGroup, Refused, Request, ShareHeartbeatRequest, ShareStateChange,
    ShareStateOutcome, StateCall,
};
use millstream::coordinator::share::{ShareCall, ShareFailure, ShareRequest};
use millstream::protocol::ErrorCode;
use millstream::types::Offset;

use super::cluster::Cluster;
use super::life::Life;
use super::steps::Words;

pub type SentCall = (StateCall, ShareRequest);

pub const UNAVAILABLE: ShareFailure = ShareFailure {
    code: ErrorCode::CoordinatorNotAvailable,
    message: std::borrow::Cow::Borrowed(""),
};

pub fn heartbeat(
    group: String,
    words: &Words<'_>,
    epochs: &BTreeMap<String, i32>,
) -> ShareHeartbeatRequest {
    let member = words.plain[0];
    let epoch = match words.plain[1] {
        "." => epochs[member],
        epoch => epoch.parse().unwrap(),
    };
    let topics = words.text("topics").or_else(|| (epoch == 0).then(|| "t".to_owned()));
    let names = |text: String| text.split('+').filter(|it| *it != "-").map(str::to_owned).collect();
    ShareHeartbeatRequest {
        group,
        member_id: member.replace('-', ""),
        epoch,
        rack_id: words.text("rack"),
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        topics: topics.filter(|text| text != "none").map(names),
    }
}

pub fn change(group: String, verb: &str, words: &Words<'_>, cluster: &Cluster) -> Request {
    let offset = |word: &&str| {
        let (partition, offset) = word.split_once('=').unwrap();
        (cluster.partition(partition), Offset::new(offset.parse().unwrap()))
    };
    let topic = |name: &&str| cluster.image.topic_named(name).unwrap().id;
    let change = match verb {
        "reset" => ShareStateChange::SetOffsets(words.plain.iter().map(offset).collect()),
        "drop" => ShareStateChange::DeleteTopics(words.plain.iter().map(topic).collect()),
        _ => ShareStateChange::DeleteGroup,
    };
    Request::ChangeShareState { group, change }
}

pub fn answer(life: &mut Life, calls: &mut Vec<SentCall>, words: &Words<'_>) {
    let count = words.text("first").map_or(calls.len(), |text| text.parse().unwrap());
    let failing = words.text("fail").map(|name| life.cluster.partition(&name));
    for (call, request) in calls.drain(..count) {
        let fails = failing == Some(request.key.partition);
        life.answer_call(&call, if fails { Err(UNAVAILABLE) } else { Ok(()) });
    }
}

pub fn show_call(cluster: &Cluster, request: &ShareRequest) -> String {
    let partition = cluster.name(&request.key.partition);
    match request.call {
        ShareCall::Initialize { state_epoch, start_offset } => {
            format!("initializes {partition} at {start_offset} in epoch {state_epoch}")
        }
        ShareCall::Delete => format!("deletes {partition}"),
        _ => panic!("a group coordinator has sent {request:?}"),
    }
}

pub fn show_topics(topics: &[AssignedTopic]) -> String {
    let names = topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| format!("{}/{index}", topic.name)));
    format!("[{}]", names.collect::<Vec<_>>().join(" "))
}

pub fn show_outcome(cluster: &Cluster, answer: &Result<ShareStateOutcome, Refused>) -> String {
    let outcome = match answer {
        Ok(outcome) => outcome,
        Err(refused) => return show_refused(refused),
    };
    let topics = outcome.topics.as_ref().map(|topics| topics.len());
    let failed = outcome.failures.keys().map(|it| format!(", {} failed", cluster.name(it)));
    let done = topics.map_or("no state".to_owned(), |count| format!("{count} topics"));
    format!("done, {done}{}", failed.collect::<String>())
}

fn show_refused(refused: &Refused) -> String {
    format!("{:?}: {}", refused.error, refused.message).trim_end_matches([':', ' ']).to_owned()
}

pub fn show_described(
    (group, described): &(String, Result<DescribedShareGroup, Refused>),
) -> Vec<String> {
    let DescribedShareGroup { state, epoch, target_epoch, members } = match described {
        Ok(described) => described,
        Err(refused) => return vec![show_refused(refused)],
    };
    let head = format!("{group} {state:?} epoch {epoch} assigned {target_epoch}");
    let members = members.iter().map(|member| {
        let (topics, has) = (member.topics.join("+"), show_topics(&member.assigned));
        format!("  {} epoch {} wants {topics} has {has}", member.member_id, member.epoch)
    });
    std::iter::once(head).chain(members).collect()
}
