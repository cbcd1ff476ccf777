//! Checks a running cluster.

use std::collections::{BTreeMap, BTreeSet};

use super::{CheckReport, described};
use crate::cli::migrate::fleet::{Fleet, FleetNode};
use crate::cli::migrate::{Product, mirroring};
use crate::cli::output::Progress;
use crate::cli::{CliError, stalls, timestamp, units};
use crate::client::configs::{self, in_sync_minimums};
use crate::client::{ClientError, Cluster, TopicInfo, grouped};
use crate::config::{OBJECTIVES, SCHEMA_VALIDATION, asks_for_tiering};
use crate::insight::doctor::some_of;
use crate::metadata::{METADATA_VERSION, metadata_level};
use crate::migration::{Objections, Obstacle, ObstacleKind, features_beyond_millstream};
use crate::types::ColdSort as _;

const AS_SUPER_USER: &str =
    "run this command as a super user, or check each node once it is stopped";
const DURABILITY: &str = "ack.durability";

pub(super) fn check(cluster: &mut Cluster, target: Product) -> Result<CheckReport, CliError> {
    let (fleet, topics) = (&Fleet::gather(cluster, target)?, &cluster.topics()?);
    let mut report = CheckReport {
        target: fleet.target,
        subject: subject(fleet),
        obstacles: health(fleet),
        warnings: availability(fleet, topics, &in_sync_minimums(cluster, topics)?),
        doubts: fleet.overview.doubts().into_iter().map(|it| it.reason).collect(),
        has_gap: fleet.overview.gap.is_some(),
    };
    match fleet.target {
        Product::Millstream => towards_millstream(cluster, fleet, topics, &mut report)?,
        Product::Kafka => {
            report.subject += &format!("; it needs Kafka {} or later", fleet.kafka_release_min());
            report.warnings.extend(durability(cluster, topics)?);
            report.obstacles.extend(mirroring::obstacles(cluster)?);
        }
    }
    let Objections { obstacles, warnings } = judge_settings(cluster, fleet, topics)?;
    report.obstacles.extend(obstacles);
    report.warnings.extend(warnings);
    let skipped = report.warnings.iter().filter(|it| it.cure == AS_SUPER_USER);
    report.doubts.extend(skipped.map(|it| it.problem.clone()));
    Ok(report)
}

/// A warning that also keeps the check from passing.
fn unchecked(what: String) -> Obstacle {
    Obstacle::new(ObstacleKind::Health, what, AS_SUPER_USER)
}

/// The target's objections to the settings of the nodes and of the topics.
fn judge_settings(
    cluster: &mut Cluster,
    fleet: &Fleet,
    topics: &[TopicInfo],
) -> Result<Objections, ClientError> {
    let (mut found, mut unread) = (Objections::default(), Vec::new());
    let mut expiration = None;
    // A node that already runs Kafka applies the stored settings anew at its next start.
    let is_judged =
        |it: &&FleetNode| fleet.target == Product::Kafka || it.product() != Some(fleet.target);
    for FleetNode { id, address, software, .. } in fleet.nodes.iter().filter(is_judged) {
        if let Err(error) = software {
            found.warnings.push(unchecked(format!(
                "the release and the settings of node {id} were not checked: {error}"
            )));
            continue;
        }
        let layers = described::layers(cluster, (*id, address))?;
        expiration = expiration.max(Some(layers.producer_expiration_millis()));
        match fleet.target {
            Product::Millstream => {
                found.judge_node(&layers);
                for (name, value) in
                    layers.fixed.iter().chain(&layers.for_all).chain(&layers.for_this)
                {
                    super::certificates::warn(&mut found.warnings, name, value);
                }
            }
            Product::Kafka => found.obstacles.extend(layers.obstacles_for_kafka()),
        }
    }
    described::topic_settings(cluster, topics, |topic, values| {
        let Some(values) = values else { return unread.push(topic.to_owned()) };
        found.obstacles.extend(asks_for_tiering(values).then(|| Obstacle::tiered_topic(topic)));
        match fleet.target {
            Product::Millstream => found.judge_topic(topic, values),
            Product::Kafka => found.judge_switched(topic, values, expiration, timestamp::now()),
        }
    })?;
    let unread = named(unread.iter().map(String::as_str));
    found
        .warnings
        .extend(unread.map(|it| unchecked(format!("the settings of {it} were not checked"))));
    // Each node reports the settings for all brokers.
    for list in [&mut found.obstacles, &mut found.warnings] {
        list.cold_sort();
        list.dedup();
    }
    Ok(found)
}

/// The topics whose guarantee changes under Kafka, which has neither `ack.durability` nor
/// `latency.objectives`.
fn durability(cluster: &mut Cluster, topics: &[TopicInfo]) -> Result<Vec<Obstacle>, ClientError> {
    let settings = configs::topic_settings(cluster, topics, DURABILITY)?;
    let own = settings.iter().filter(|(_, (_, is_own))| *is_own).map(|(name, _)| &**name);
    let exposed = topics.iter().filter(|topic| {
        settings.get(&topic.name).is_some_and(|(value, _)| value != "memory")
            && topic.partitions.iter().any(|it| it.replicas.len() == 1)
    });
    let dropped = |setting: &str, names: &str| {
        let problem = format!(
            "{setting} is set for {names}: Kafka drops it, or refuses to change their settings"
        );
        (problem, format!("run `millstream configs delete --topic TOPIC {setting}`"))
    };
    let own = named(own).map(|names| dropped(DURABILITY, &names));
    let exposed = named(exposed.map(|topic| &*topic.name)).map(|names| {
        let problem =
            format!("Kafka will acknowledge the only copy of {names} before it is on disk");
        (problem, "add replicas, or set flush.messages=1".to_owned())
    });
    let mut others = Vec::new();
    for setting in [OBJECTIVES].into_iter().chain(SCHEMA_VALIDATION) {
        let values = configs::topic_settings(cluster, topics, setting)?;
        let set = values.iter().filter(|(_, (_, is_own))| *is_own).map(|(name, _)| &**name);
        others.extend(named(set).map(|names| dropped(setting, &names)));
    }
    let warning = |(problem, cure)| Obstacle::new(ObstacleKind::Setting, problem, cure);
    Ok(own.into_iter().chain(others).chain(exposed).map(warning).collect())
}

fn subject(fleet: &Fleet) -> String {
    let groups = grouped(fleet.nodes.iter().map(|it| (it.program("an unknown program"), it.id)));
    let groups = groups.iter().map(|(program, ids)| format!("{program} on {}", units::ids(ids)));
    let voters = fleet.nodes.iter().filter(|node| node.is_voter).count() as u64;
    let kind = if fleet.has_dynamic_quorum() { "dynamic" } else { "static" };
    let quorum =
        (voters > 0).then(|| format!("a {kind} quorum of {}", units::count(voters, "voter")));
    let partitions = units::count(fleet.overview.partitions.len() as u64, "partition");
    groups.chain(quorum).chain([partitions]).collect::<Vec<_>>().join("; ")
}

/// Lists the first few topics; `None` if there is none.
fn named<'a>(topics: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut names = BTreeSet::new();
    names.extend(topics.map(|name| (name.starts_with("__"), name)));
    (!names.is_empty()).then(|| some_of(names.iter().map(|(_, name)| name)))
}

fn health(Fleet { overview, .. }: &Fleet) -> Vec<Obstacle> {
    let mut problems = overview.node_problems();
    problems
        .extend(overview.status.controller.is_none().then(|| "there is no controller".to_owned()));
    let ailing = named(overview.ailing.iter().map(|(_, (topic, _))| &**topic));
    problems.extend(ailing.map(|names| format!("partitions of {names}: {}", overview.counts())));
    let cure =
        "`millstream cluster status` shows more, and `millstream cluster health --wait` waits";
    problems.into_iter().map(|problem| Obstacle::new(ObstacleKind::Health, problem, cure)).collect()
}

fn availability(
    fleet: &Fleet,
    topics: &[TopicInfo],
    minimums: &BTreeMap<String, usize>,
) -> Vec<Obstacle> {
    let warning =
        |problem: String, cure: &str| Obstacle::new(ObstacleKind::Availability, problem, cure);
    let factor = |topic: &TopicInfo| topic.partitions.iter().map(|it| it.replicas.len()).min();
    let single = topics.iter().filter(|topic| factor(topic) == Some(1));
    let tight = topics.iter().filter(|topic| {
        factor(topic).is_some_and(|factor| factor > 1 && minimums.get(&topic.name) >= Some(&factor))
    });
    let add_replicas = "add replicas with `millstream topics alter TOPIC --replication-factor 3`";
    let mut warnings = Vec::new();
    warnings.extend(named(single.map(|topic| &*topic.name)).map(|names| {
        let problem = format!("with one replica, {names} will be offline while a node is swapped");
        warning(problem, &format!("{add_replicas}, or move by reassignment"))
    }));
    warnings.extend(named(tight.map(|topic| &*topic.name)).map(|names| {
        let problem = format!("{names} will refuse acks=all while a node is swapped");
        warning(problem, &format!("{add_replicas}, or lower min.insync.replicas"))
    }));
    if (1..3).contains(&fleet.nodes.iter().filter(|node| node.is_voter).count()) {
        let problem = "with fewer than three voters, there is no controller while one is swapped";
        warnings.push(warning(problem.to_owned(), "swap the voters while no broker is restarted"));
    }
    warnings
}

fn towards_millstream(
    cluster: &mut Cluster,
    fleet: &Fleet,
    topics: &[TopicInfo],
    CheckReport { obstacles, warnings, .. }: &mut CheckReport,
) -> Result<(), CliError> {
    if fleet.overview.status.quorum.is_none() && !fleet.features.contains_key(METADATA_VERSION) {
        obstacles.push(Obstacle::zookeeper("the cluster runs in ZooKeeper mode".to_owned()));
    }
    obstacles.extend(features_beyond_millstream(&fleet.features));
    obstacles.extend(fleet.left().filter_map(early_release));
    let (mut progress, mut unread) = (Progress::new(), Vec::new());
    for (done, topic) in topics.iter().enumerate() {
        progress.show("reading the first batches of topics", done, topics.len());
        match old_messages(cluster, topic) {
            Ok(found) => obstacles.extend(found),
            Err(ClientError::Refused { .. }) => unread.push(&*topic.name),
            Err(error) => return Err(error.into()),
        }
    }
    warnings.extend(
        named(unread.into_iter())
            .map(|names| unchecked(format!("the message format of {names} was not checked"))),
    );
    Ok(())
}

/// Tries once more with new metadata, since a leader or a log's start may have moved meanwhile.
fn old_messages(cluster: &mut Cluster, topic: &TopicInfo) -> Result<Vec<Obstacle>, ClientError> {
    let read = |cluster: &mut Cluster, topic: &TopicInfo| {
        let led = topic.partitions.iter().filter(|it| it.leader >= 0).map(|it| it.index);
        stalls::old_messages(cluster, topic, &led.collect::<Vec<_>>())
    };
    match read(cluster, topic) {
        Err(error @ ClientError::Refused { .. }) if !error.is_denial() => {
            cluster.topic(&topic.name, false).and_then(|topic| read(cluster, &topic))
        }
        found => found,
    }
}

fn early_release(node: &FleetNode) -> Option<Obstacle> {
    let level = node.software.as_ref().ok()?.metadata_version_max?;
    (level < metadata_level::CONTROLLERS).then(|| {
        let problem = format!("node {} runs Kafka {}", node.id, node.release().unwrap_or_default());
        let cure =
            "upgrade it to Kafka 3.7 or later first, or use `millstream migrate plan --by mirror`";
        Obstacle::new(ObstacleKind::Release, problem, cure)
    })
}
