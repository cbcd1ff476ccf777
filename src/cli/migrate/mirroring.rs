//! The move by a mirror, which needs only a consumer's access to the old cluster.

use super::fleet::Fleet;
use super::plan::PlanStep;
use crate::client::{ClientError, Cluster, features, host_of};
use crate::insight::mirrors::MirrorStatus;
use crate::metadata::{METADATA_VERSION, metadata_level};
use crate::migration::Obstacle;

pub(super) const OFFER: &str = "without access to the nodes, as at a managed service, use `millstream migrate plan --by mirror`";
/// A part and the end of the brokers' host names at managed services.
const MANAGED_HOSTS: [(&str, &str); 6] = [
    (".kafka.", ".amazonaws.com"),
    (".kafka-serverless.", ".amazonaws.com"),
    (".managedkafka.", ".cloud.goog"),
    ("", ".confluent.cloud"),
    ("", ".aivencloud.com"),
    ("", ".servicebus.windows.net"),
];

/// The reason why no Millstream node can join this cluster. `fleet` is `None` if the cluster has
/// refused to describe its nodes.
pub(super) fn reason(
    cluster: &mut Cluster,
    fleet: Option<&Fleet>,
) -> Result<Option<&'static str>, ClientError> {
    let status = fleet.map(|it| &it.overview.status);
    let mut nodes = status.iter().flat_map(|it| &it.nodes);
    if nodes.any(|it| it.details.as_ref().is_ok_and(|it| it.is_millstream)) {
        return Ok(None);
    }
    let level = features::describe(cluster)?.remove(METADATA_VERSION).unwrap_or_default();
    let known = fleet.iter().flat_map(|it| &it.nodes);
    let levels = known.filter_map(|it| it.software.as_ref().ok()?.metadata_version_max);
    // During an election, a KRaft cluster reports neither a quorum nor a controller.
    let hides_quorum = status
        .is_some_and(|it| it.quorum.is_none() && it.controller.is_some() && it.doubts.is_empty());
    Ok(if cluster.identity()?.0.is_some_and(|id| id.starts_with("redpanda.")) {
        Some("this cluster runs Redpanda")
    } else if cluster.brokers()?.values().any(|it| is_managed(it)) {
        Some("this cluster is a managed service")
    } else if level.finalized == 0 && status.is_none_or(|it| it.quorum.is_none()) {
        Some("this cluster runs with ZooKeeper, or is not Apache Kafka")
    } else if levels.fold(level.supported_max, i16::min) < metadata_level::CONTROLLERS {
        Some("this cluster runs a release before Kafka 3.7")
    } else {
        hides_quorum.then_some("this cluster does not show its controllers")
    })
}

fn is_managed(address: &str) -> bool {
    let host = host_of(address);
    MANAGED_HOSTS.iter().any(|(part, end)| host.contains(part) && host.ends_with(end))
}

pub(super) fn steps(cluster: &mut Cluster) -> Result<Vec<PlanStep>, ClientError> {
    // The brokers choose their addresses, and the operator pastes them into a shell.
    let is_plain =
        |it: &&str| it.chars().all(|it| it.is_ascii_alphanumeric() || ".-_:[]".contains(it));
    let brokers = cluster.brokers()?.values().map(String::as_str).filter(is_plain).take(3);
    let source = Some(Vec::from_iter(brokers).join(",")).filter(|it| !it.is_empty());
    let create = format!(
        "millstream mirror create old --source '{}'",
        source.as_deref().unwrap_or("HOST:PORT")
    );
    Ok(vec![
        PlanStep::anywhere(
            "Start a new Millstream cluster, and create its users and quotas. All commands go to that cluster.",
            &["export MILLSTREAM_BOOTSTRAP=NEW_HOST:9092", "millstream cluster health --wait"],
        ),
        PlanStep::anywhere(
            "Copy topics and group offsets. For TLS or a login, add --source-config FILE, with the \
             properties of a user that may read the topics and their settings, and describe the groups.",
            &[&create],
        ),
        PlanStep::anywhere(
            "Wait until the lag is small, and compare both sides.",
            &["millstream mirror status old", "millstream mirror verify old"],
        ),
        PlanStep::anywhere(
            "Stop the producers and the consumers, and switch. --topics moves only some topics.",
            &["millstream mirror promote old --execute"],
        ),
        PlanStep::anywhere(
            "Start the clients with the new cluster's addresses, and remove the mirror.",
            &["millstream mirror delete old"],
        ),
    ])
}

/// The mirrors that keep a running cluster from going back to Kafka.
pub(super) fn obstacles(cluster: &mut Cluster) -> Result<Vec<Obstacle>, ClientError> {
    match MirrorStatus::read_all(cluster) {
        // The callers already refuse a user who may not describe the cluster.
        Err(error) if error.is_denial() => Ok(Vec::new()),
        all => Ok(all?.iter().map(|it| Obstacle::mirror(it.name())).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rented_machine_is_not_a_managed_service() {
        assert!(is_managed("b-1.shop.c2.kafka.eu-west-1.amazonaws.com:9096"));
        assert!(!is_managed("ec2-192-0-2-1.eu-west-1.compute.amazonaws.com:9092"));
    }
}
