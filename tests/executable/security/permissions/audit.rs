//! The audit log has the changes of exactly those APIs that the table of APIs marks as audited.

use std::collections::BTreeSet;

use millstream::gate::{self, Auditing};
use millstream::protocol::ApiKey;
use millstream_testing::waiting::eventually;
use serde_json::{Value, json};

use super::cluster::{Layout, SecuredCluster};
use super::user::{ADMIN, User};

/// An API, a version, a request, and its description in the audit log.
type AuditedStep = (ApiKey, i16, Value, &'static str);

/// Checks a cluster that has served all requests of `cases.yaml`.
pub fn compare_with_table(cluster: &SecuredCluster, layout: Layout) {
    let mut admin = User::log_in(cluster.address, ADMIN);
    let join = json!({
        "group_id": "j", "group_instance_id": "static", "session_timeout_ms": 600_000,
        "rebalance_timeout_ms": 600_000, "protocol_type": "test", "protocols": [{ "name": "p" }],
    });
    assert_eq!(admin.call(ApiKey::JoinGroup, 5, &join)["error_code"], 0);
    let steps = [changes_of_metadata(), changes_of_groups(), removals_of_clients()].concat();
    steps.iter().for_each(|(api, version, request, _)| drop(admin.call(*api, *version, request)));
    admin.revoke("topic-all");
    let own = json!({ "owner_principal_type": null, "owner_principal_name": null });
    let hmac = &admin.call(ApiKey::CreateDelegationToken, 3, &own)["hmac"];
    for (api, period) in [
        (ApiKey::RenewDelegationToken, "renew_period_ms"),
        (ApiKey::ExpireDelegationToken, "expiry_time_period_ms"),
    ] {
        assert_eq!(admin.call(api, 2, &json!({ "hmac": hmac, period: -1 }))["error_code"], 0);
    }
    let missing = || {
        let changes = cluster.audited_changes();
        let expected = steps.iter().map(|(api, _, _, description)| [api.name(), description]);
        Vec::from_iter(expected.filter(|it| !changes.iter().any(|change| change == it)))
    };
    eventually(missing, Vec::is_empty);
    assert!(!cluster.audited_changes().iter().any(|[_, text]| text.contains("member absent")));
    let wrong = || {
        let logged = BTreeSet::from_iter(cluster.audited_changes().into_iter().map(|[api, _]| api));
        Vec::from_iter(ApiKey::all().filter(|api| match gate::auditing(*api) {
            Auditing::Audited => !logged.contains(api.name()) && can_change(*api, layout),
            Auditing::CreationsOnly => false,
            Auditing::Unaudited => logged.contains(api.name()),
        }))
    };
    eventually(wrong, Vec::is_empty);
}

/// Whether a request of this API succeeds in these tests, which have one broker with one directory.
fn can_change(api: ApiKey, layout: Layout) -> bool {
    match api {
        ApiKey::ElectLeaders
        | ApiKey::UnregisterBroker
        | ApiKey::UnregisterController
        | ApiKey::AlterReplicaLogDirs => false,
        ApiKey::AddRaftVoter | ApiKey::RemoveRaftVoter => layout == Layout::Forwarding,
        _ => true,
    }
}

/// The changes that `cases.yaml` only validates.
fn changes_of_metadata() -> Vec<AuditedStep> {
    let settings = |configs| json!({ "resources": [{ "resource_type": 2, "resource_name": "in-topic", "configs": configs }] });
    let retention = settings(json!([{ "name": "retention.ms", "value": "12345" }]));
    let growth = json!({ "topics": [{ "name": "in-topic", "count": 2, "assignments": null }] });
    let entity = json!([{ "entity_type": "user", "entity_name": "u" }]);
    let ops = json!([{ "key": "producer_byte_rate", "value": 9 }]);
    let quotas = json!({ "entries": [{ "entity": entity, "ops": ops }] });
    let updates = json!([{ "feature": "share.version", "max_version_level": 2 }]);
    vec![
        (
            ApiKey::IncrementalAlterConfigs,
            1,
            retention,
            "altered the settings of the topic in-topic: retention.ms=12345",
        ),
        (
            ApiKey::AlterConfigs,
            2,
            settings(json!([])),
            "replaced the settings of the topic in-topic: all removed",
        ),
        (ApiKey::CreatePartitions, 3, growth, "grew topic in-topic to 2 partitions"),
        (
            ApiKey::AlterClientQuotas,
            1,
            quotas,
            "altered the quotas of user u: producer_byte_rate=9",
        ),
        (
            ApiKey::UpdateFeatures,
            1,
            json!({ "feature_updates": updates }),
            "set the feature share.version to level 2",
        ),
    ]
}

fn changes_of_groups() -> Vec<AuditedStep> {
    let partitions = json!([{ "partition_index": 0 }]);
    let offsets = |group| json!({ "group_id": group, "topics": [{ "name": "public", "partitions": partitions }] });
    let shares = json!({ "group_id": "s", "topics": [{ "topic_name": "public", "partitions": partitions }] });
    let share_topics = json!({ "group_id": "s", "topics": [{ "topic_name": "public" }] });
    vec![
        (ApiKey::OffsetCommit, 9, offsets("a"), "set offsets of group a for topic public"),
        (ApiKey::OffsetDelete, 0, offsets("a"), "deleted the offset of group a for public-0"),
        (ApiKey::OffsetCommit, 9, offsets("b"), "set offsets of group b for topic public"),
        (ApiKey::DeleteGroups, 2, json!({ "groups_names": ["b"] }), "deleted group b"),
        (
            ApiKey::AlterShareGroupOffsets,
            0,
            shares,
            "set the offset of share group s for public-0 to 0",
        ),
        (
            ApiKey::DeleteShareGroupOffsets,
            0,
            share_topics,
            "deleted the offsets of share group s for topic public",
        ),
        (ApiKey::DeleteGroups, 2, json!({ "groups_names": ["s"] }), "deleted group s"),
    ]
}

fn removals_of_clients() -> Vec<AuditedStep> {
    let members = ["absent", "static"].map(|it| json!({ "group_instance_id": it }));
    let leave = json!({ "group_id": "j", "members": members });
    let fence = json!({ "transactional_id": "t", "transaction_timeout_ms": 60_000 });
    vec![
        (ApiKey::LeaveGroup, 5, leave, "removed member static from group j"),
        (ApiKey::InitProducerId, 4, fence, "fenced any earlier producer of transactional id t"),
    ]
}
