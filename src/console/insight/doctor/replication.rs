//! Findings about nodes, the quorum, replicas, moves and transactions.

use std::collections::BTreeSet;

use super::Severity::{Problem, Warning};
use super::{Diagnosis, Evidence, some_of};
use crate::client::reassignments::RATES;
use crate::insight::overview::{Ailment, NodeProblem, Overview, Remedy};
use crate::insight::units;
use crate::types::ColdSort as _;

pub(super) fn check(evidence: &Evidence) -> Vec<Diagnosis> {
    let overview = &evidence.overview;
    let mut all = nodes(overview);
    all.extend(partitions(overview));
    all.extend(redundancy(overview));
    let stalls = overview.stalls.iter();
    all.extend(stalls.map(|it| Warning.of("moves", it.problem.clone(), &it.cure)));
    all.extend(throttles(evidence));
    all.extend(evidence.hanging.iter().map(|open| {
        let ((topic, index), offset) = (&open.partition, open.start_offset);
        Problem.of(
            "transactions",
            format!(
                "a hanging transaction keeps read_committed consumers of {topic}-{index} at offset \
                 {offset}"
            ),
            format!(
                "run `millstream transactions abort --topic {topic} --partition {index} \
                 --start-offset {offset}`"
            ),
        )
    }));
    all
}

fn nodes(overview: &Overview) -> Vec<Diagnosis> {
    let mut all = Vec::new();
    if overview.status.controller.is_none() {
        let remedy = "start a majority of the voters, and check that they reach each other";
        all.push(Problem.of("quorum", "there is no controller".to_owned(), remedy));
    }
    for NodeProblem { subject, problem, remedy } in overview.each_node_problem() {
        let remedy = match remedy {
            Remedy::Start(node) => {
                format!("start it, or remove it with `millstream cluster decommission {node}`")
            }
            Remedy::Steps(steps) => steps,
        };
        all.push(Problem.of(subject, problem, remedy));
    }
    let voters = overview.status.quorum.as_ref().map_or(0, |quorum| quorum.voters.len());
    if (1..3).contains(&voters) && overview.status.nodes.len() > 1 {
        let voters = units::count(voters as u64, "voter");
        let finding = format!("the quorum has {voters}, so it stops when one of them fails");
        all.push(Warning.of("quorum", finding, "run three nodes with the controller role"));
    }
    for node in overview.brokers_in_maintenance() {
        let remedy =
            format!("run `millstream cluster maintenance {node} off` when the work is done");
        all.push(Warning.of("nodes", format!("node {node} is in maintenance"), remedy));
    }
    for node in overview.cordoned_brokers() {
        all.push(Warning.of(
            "nodes",
            format!("node {node} is cordoned and gets no new replicas"),
            format!("run `millstream cluster decommission {node}` or `millstream cluster uncordon {node}`"),
        ));
    }
    all
}

fn partitions(overview: &Overview) -> Vec<Diagnosis> {
    let of_ailments = overview.ailing.chunk_by(|one, other| one.0 == other.0);
    let diagnose = |ailing: &[(Ailment, (String, i32))]| {
        let (severity, effect, remedy) = match ailing[0].0 {
            Ailment::Offline => (
                Problem,
                "clients wait",
                "start their brokers, with their disks mounted. If those are lost, `millstream \
                 cluster elect-leaders --unclean` continues with fewer records",
            ),
            Ailment::BelowMinInSync => (
                Problem,
                "acks=all is refused",
                "start the brokers that are down, and wait until they have caught up",
            ),
            Ailment::UnderReplicated => (
                Warning,
                "records have fewer copies than they should",
                "start the brokers that are down. If all run, `millstream top` shows a slow one",
            ),
        };
        let mut places: Vec<_> = ailing.iter().map(|(_, place)| place).collect();
        places.cold_sort_by_key(|(topic, _)| topic.starts_with("__"));
        let names = some_of(places.into_iter().map(|(topic, index)| format!("{topic}-{index}")));
        let (count, state) = (units::count(ailing.len() as u64, "partition"), ailing[0].0.name());
        severity.of("partitions", format!("{count} {state}, so {effect}: {names}"), remedy)
    };
    of_ailments.map(diagnose).collect()
}

/// Finds topics that the failure of one node or one rack would stop.
fn redundancy(overview: &Overview) -> Vec<Diagnosis> {
    let brokers = || overview.status.nodes.iter().filter(|node| node.is_broker);
    let rack_of = |id: &i32| brokers().find(|node| node.id == *id)?.rack.as_ref();
    let racks: BTreeSet<&String> = brokers().filter_map(|node| node.rack.as_ref()).collect();
    let [mut single, mut tight, mut in_one_rack] = [const { BTreeSet::<&str>::new() }; 3];
    for ((topic, _), info) in overview.partitions.iter().filter(|_| brokers().count() > 1) {
        let replicas = info.replicas.len();
        let used: BTreeSet<_> = info.replicas.iter().map(rack_of).collect();
        if replicas == 1 {
            single.insert(topic);
        } else if overview.minimums.get(topic).is_some_and(|minimum| *minimum >= replicas) {
            tight.insert(topic);
        }
        if replicas > 1 && racks.len() > 1 && used.len() == 1 && !used.contains(&None) {
            in_one_rack.insert(topic);
        }
    }
    let factor = brokers().count().min(3);
    [
        (
            single,
            "one replica, which is lost with its disk",
            format!("run `millstream topics alter TOPIC --replication-factor {factor}`"),
        ),
        (
            tight,
            "no more replicas than min.insync.replicas, so each restart refuses acks=all",
            "add a replica, or lower min.insync.replicas".to_owned(),
        ),
        (
            in_one_rack,
            "partitions whose replicas are all in one rack",
            "run `millstream topics reassign TOPIC --execute`".to_owned(),
        ),
    ]
    .into_iter()
    .filter(|(topics, ..)| !topics.is_empty())
    .map(|(topics, lack, remedy)| {
        let count = units::count(topics.len() as u64, "topic");
        Warning.of("replicas", format!("{count} with {lack}: {}", some_of(topics)), remedy)
    })
    .collect()
}

/// A throttle without a move slows down the next replica that has to catch up.
fn throttles(evidence: &Evidence) -> Option<Diagnosis> {
    let moves = &evidence.overview.moves;
    evidence.overview.status.controller?;
    let idle = evidence.throttled_topics.iter();
    let idle = idle.filter(|topic| moves.iter().all(|it| it.partition.0 != **topic));
    let mut places: Vec<String> = idle.map(|topic| format!("topic {topic}")).collect();
    for (node, settings) in evidence.settings.iter().filter(|_| moves.is_empty()) {
        let mut rates = settings.iter().filter(|it| RATES.contains(&&*it.name));
        places
            .extend(rates.any(|it| it.source_name() == "broker").then(|| format!("broker {node}")));
    }
    (!places.is_empty()).then(|| {
        Warning.of(
            "throttles",
            format!("a replication throttle is set, although nothing moves: {}", some_of(places)),
            "run `millstream topics reassign --all --wait`",
        )
    })
}
