//! Scenario steps of the consumer protocol, and their responses as text:
//!
//! - `consumer ID EPOCH` (`.` for the member's latest epoch) with `topics=T+U` `match=EXPRESSION`
//!   `has=T/0+T/1` (`-` for nothing) `instance=NAME` `rebalance=S` `assignor=NAME` `old` (version
//!   0); a join defaults to `has=- rebalance=60`
//! - `members`: the group as ConsumerGroupDescribe returns it

use std::collections::BTreeMap;
use std::time::Duration;

use millstream::coordinator::group::{
    AssignedTopic, ConsumerHeartbeat, ConsumerHeartbeatRequest, DescribedConsumer,
    DescribedConsumerGroup, Refused,
};

use super::cluster::Cluster;
use super::show::Names;
use super::steps::Words;

fn parts(text: &str) -> Vec<String> {
    text.split('+').filter(|part| !matches!(*part, "" | "-")).map(str::to_owned).collect()
}

pub fn heartbeat(
    group: String,
    names: &Names,
    cluster: &Cluster,
    words: &Words<'_>,
    epochs: &BTreeMap<String, i32>,
) -> ConsumerHeartbeatRequest {
    let epoch = match words.plain[1] {
        "." => epochs[&names.id(words.plain[0])],
        epoch => epoch.parse().unwrap(),
    };
    let first = |text: &str| (epoch == 0).then(|| text.to_owned());
    let rebalance = words.text("rebalance").or_else(|| first("60"));
    let has = words.text("has").or_else(|| first("-"));
    let member = words.plain[0];
    ConsumerHeartbeatRequest {
        group,
        member_id: if member == "-" { String::new() } else { names.id(member) },
        epoch,
        instance_id: words.text("instance"),
        rack_id: None,
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        rebalance_timeout: rebalance.map(|text| Duration::from_secs(text.parse().unwrap())),
        topics: words.text("topics").map(|text| parts(&text)),
        expression: words.text("match"),
        assignor: words.text("assignor"),
        owned: has.map(|text| parts(&text).iter().map(|name| cluster.partition(name)).collect()),
        makes_member_id: !words.has("old"),
    }
}

pub fn show_heartbeat(
    names: &mut Names,
    cluster: &Cluster,
    answer: &Result<ConsumerHeartbeat, Refused>,
) -> String {
    match answer {
        Err(refused) if refused.message.is_empty() => format!("{:?}", refused.error),
        Err(refused) => format!("{:?}: {}", refused.error, refused.message),
        Ok(beat) => {
            let assigned = beat.assignment.as_ref().map(|partitions| {
                let partitions: Vec<_> = partitions.iter().map(|it| cluster.name(it)).collect();
                format!(", has [{}]", partitions.join(" "))
            });
            let id = names.name(&beat.member_id);
            format!("{id} in epoch {}{}", beat.epoch, assigned.unwrap_or_default())
        }
    }
}

fn topics(topics: &[AssignedTopic]) -> String {
    let partitions = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| format!("{}/{partition}", topic.name))
    });
    partitions.collect::<Vec<_>>().join(" ")
}

fn show_member(names: &mut Names, member: &DescribedConsumer) -> String {
    let id = names.name(&member.member_id);
    let instance = member.instance_id.as_ref().map(|name| format!(" instance {name}"));
    let protocol = if member.is_classic { " classic" } else { "" };
    let mut wants = member.topics.clone();
    wants.extend(Some(&member.expression).filter(|it| !it.is_empty()).map(|it| format!("/{it}/")));
    format!(
        "  {id}{}{protocol} epoch {} wants {} has [{}] target [{}]",
        instance.unwrap_or_default(),
        member.epoch,
        wants.join(" "),
        topics(&member.assigned),
        topics(&member.target),
    )
}

pub fn show_described(
    names: &mut Names,
    (group, described): &(String, Result<DescribedConsumerGroup, Refused>),
) -> Vec<String> {
    let described = match described {
        Ok(described) => described,
        Err(refused) => return vec![format!("{:?}: {}", refused.error, refused.message)],
    };
    let DescribedConsumerGroup { state, epoch, target_epoch, assignor, members } = described;
    let head = format!("{group} {state:?} epoch {epoch} assigned {target_epoch} by {assignor:?}");
    let members = members.iter().map(|member| show_member(names, member));
    std::iter::once(head).chain(members).collect()
}
