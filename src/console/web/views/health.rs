//! The doctor's findings, and the nodes, disks, quorum and moves that it has looked at.

use std::collections::BTreeSet;
use std::sync::Mutex;

use serde_json::{Value, json};

use crate::client::Cluster;
use crate::client::nodes::NodeStatus;
use crate::insight::copy_meter::CopyMeter;
use crate::insight::doctor::{Evidence, Severity, diagnose};
use crate::insight::overview::{Ailment, Overview};
use crate::insight::timestamp;
use crate::web::document::{Document, exact};
use crate::web::failure::ApiError;
use crate::web::lock;

const FINDINGS_MAX: usize = 50;

pub(super) fn document(
    cluster: &mut Cluster,
    meter: &Mutex<CopyMeter>,
    shows_settings: bool,
) -> Result<Document, ApiError> {
    let before = lock(meter).clone();
    let evidence = Evidence::gather(cluster, before)?;
    let overview = &evidence.overview;
    lock(meter).clone_from(&overview.meter);
    let disks = evidence.directories.iter().map(|it| {
        let state = match it {
            _ if !it.is_online => "offline",
            _ if it.is_full() => "full",
            _ if it.is_cordoned => "cordoned",
            _ => "online",
        };
        let used = it
            .total_bytes
            .zip(it.usable_bytes)
            .map(|(total, usable)| 1.0 - usable as f64 / total as f64);
        let stored = it.replicas.iter().fold(0_i64, |sum, it| sum.saturating_add(it.size_bytes));
        [
            it.node.into(),
            json!(it.path),
            state.into(),
            it.replicas.len().into(),
            stored.into(),
            it.usable_bytes.into(),
            used.into(),
        ]
    });
    let moves = overview.moves.iter().enumerate().map(|(at, it)| {
        let left = overview.sizes.get(at).map(|(has, needs)| needs.saturating_sub(*has));
        [json!(it.partition.0), it.partition.1.into(), json!(it.from), json!(it.to), left.into()]
    });
    let columns = &[
        "node",
        "state",
        "address",
        "rack",
        "roles",
        "version",
        "leaders",
        "replicas",
        "core_loads",
    ];
    Ok(Document::new(facts(&evidence, shows_settings))
        .with("nodes", columns, overview.status.nodes.iter().map(|it| node_row(&evidence, it)))
        .with(
            "disks",
            &["node", "path", "state", "replicas", "size_bytes", "usable_bytes", "used"],
            disks,
        )
        .with("quorum", &["node", "role", "lag", "silent_seconds"], quorum_rows(overview))
        .with("moves", &["topic", "partition", "from", "to", "left_bytes"], moves))
}

fn facts(evidence: &Evidence, shows_settings: bool) -> Value {
    let (overview, mut all) = (&evidence.overview, diagnose(evidence));
    // These findings quote the values of settings.
    for it in all.iter_mut().filter(|it| it.check == "settings" && !shows_settings) {
        it.finding = "a setting differs between the brokers".to_owned();
        it.remedy = "run `millstream cluster doctor` for the details".to_owned();
    }
    let findings = all.iter().take(FINDINGS_MAX).map(|it| {
        json!({ "severity": it.severity.name(), "check": it.check, "finding": it.finding, "remedy": it.remedy })
    });
    let problems = all.iter().filter(|it| it.severity == Severity::Problem).count();
    let topics: BTreeSet<&str> = overview.partitions.keys().map(|(topic, _)| &**topic).collect();
    let internal_topics = topics.iter().filter(|topic| overview.is_internal(topic)).count();
    let internal = overview.partitions.keys().filter(|it| overview.is_internal(&it.0)).count();
    json!({
        "checked_at": timestamp::now().get(),
        "cluster_id": overview.status.id,
        "controller": overview.status.controller,
        "findings": findings.collect::<Vec<_>>(),
        "problems": problems,
        "warnings": all.len() - problems,
        "not_checked": evidence.unchecked,
        "node_count": overview.status.nodes.len(),
        "down_count": overview.down_nodes().len(),
        "topic_count": topics.len() - internal_topics,
        "partition_count": overview.partitions.len() - internal,
        "internal_topic_count": internal_topics,
        "internal_partition_count": internal,
        "is_partial": overview.gap.is_some(),
        "offline": overview.count(Ailment::Offline),
        "under_replicated": overview.count(Ailment::UnderReplicated),
        "move_progress": (!overview.moves.is_empty()).then(|| overview.meter.to_string()),
    })
}

fn node_row(evidence: &Evidence, node: &NodeStatus) -> [Value; 9] {
    let (overview, id, details) = (&evidence.overview, node.id, node.details.as_ref().ok());
    let state = match details {
        None => "down",
        Some(details) if details.is_in_maintenance => "maintenance",
        Some(_) if overview.cordoned_brokers().any(|it| it == id) => "cordoned",
        Some(_) => "up",
    };
    let is_active = |role: &str| role == "controller" && overview.status.controller == Some(id);
    let roles = overview
        .roles(node)
        .into_iter()
        .map(|role| if is_active(role) { "active controller" } else { role });
    [
        id.into(),
        state.into(),
        json!(node.address),
        json!(node.rack),
        roles.collect::<Vec<_>>().join(", ").into(),
        json!(details.and_then(|it| it.version.as_ref())),
        overview.leaders(id).into(),
        overview.replicas(id).into(),
        json!(evidence.core_loads.get(&id)),
    ]
}

fn quorum_rows(overview: &Overview) -> impl Iterator<Item = [Value; 4]> {
    overview.status.quorum.iter().flat_map(|quorum| {
        let voters = quorum
            .voters
            .iter()
            .map(|it| (it, if it.node == quorum.leader { "leader" } else { "voter" }));
        let all = voters.chain(quorum.observers.iter().map(|it| (it, "observer")));
        all.map(|(it, role)| {
            [
                it.node.into(),
                role.into(),
                exact(it.lag),
                it.silence.map(|it| it.as_secs_f64()).into(),
            ]
        })
    })
}
