//! Carries the changes that mirrors need to the controller, in a tagged field of AlterPartition.

use super::arrays::lists_of;
use crate::acl::{Acl, AclEffect, AclOperation, AclPattern, AclResource};
use crate::config::{CopyEnd, MirrorStop, StopCause};
use crate::controller::{MirrorChange, MirrorRefusal};
use crate::protocol::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, MirrorItem, MirrorItemAcl, MirrorItemSetting,
};
use crate::protocol::{Array, Call, CallResult, ErrorCode};
use crate::types::{
    BrokerEpoch, CollectTree as _, LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerId,
    Timestamp, TopicPartition, Uuid,
};

const CREATE: i8 = 0;
const UPDATE: i8 = 1;
const STOP: i8 = 2;
const RESET: i8 = 3;
const ACLS: i8 = 4;
/// A controller fails the whole request over an unknown kind, so the next ones are sent as `later_kind`.
const REVOKED_ACLS: i8 = 5;
const SKIP_PRODUCER_IDS: i8 = 6;

pub(crate) fn call(broker: NodeId, epoch: BrokerEpoch, changes: &[MirrorChange]) -> Call {
    let settings = lists_of(changes, |change| match change {
        MirrorChange::Create { settings, .. } | MirrorChange::Update { settings, .. } => {
            settings.iter().map(|(name, value)| MirrorItemSetting { name, value }).collect()
        }
        _ => Vec::new(),
    });
    let acls = lists_of(changes, |change| match change {
        MirrorChange::Acls { acls, .. } | MirrorChange::RevokedAcls { acls, .. } => {
            acls.iter().map(acl_item).collect()
        }
        _ => Vec::new(),
    });
    let items = changes.iter().zip(settings.iter().zip(&acls)).map(|(change, (settings, acls))| {
        MirrorItem { settings: Array::new(settings), acls: Array::new(acls), ..item(change) }
    });
    let items = Vec::from_iter(items);
    let request = AlterPartitionRequest {
        broker_id: broker.get(),
        broker_epoch: epoch.get(),
        millstream_mirror: Array::new(&items),
        ..Default::default()
    };
    Call::new(3..=3, &request)
}

/// Fills in all fields but the arrays.
fn item(change: &MirrorChange) -> MirrorItem<'_> {
    let of_leader = |kind, id: &TopicPartition, epoch: &LeaderEpoch| MirrorItem {
        kind,
        topic_id: id.topic,
        partition: id.partition.get(),
        leader_epoch: epoch.get(),
        ..Default::default()
    };
    match change {
        MirrorChange::Create {
            mirror,
            topic,
            source_topic,
            partitions,
            replicas,
            since,
            replaces,
            ..
        } => MirrorItem {
            kind: CREATE,
            mirror,
            topic_name: topic,
            topic_id: replaces.unwrap_or(Uuid::ZERO),
            source_topic_id: *source_topic,
            partition: *partitions,
            replicas: *replicas,
            time_ms: since.get(),
            ..Default::default()
        },
        MirrorChange::Update { topic, partitions, .. } => MirrorItem {
            kind: UPDATE,
            topic_id: *topic,
            partition: *partitions,
            ..Default::default()
        },
        MirrorChange::Stop { id, leader_epoch, stop } => MirrorItem {
            stop_cause: stop.cause.name(),
            log_end: stop.at.get(),
            source_offset: stop.source.get(),
            ..of_leader(STOP, id, leader_epoch)
        },
        // The fields of a stop carry the log end after the reset, and the reset's epoch.
        MirrorChange::Reset { id, leader_epoch, at, end } => MirrorItem {
            time_ms: at.get(),
            log_end: end.map_or(0, |it| it.offset.get() + 1),
            source_offset: end.map_or(0, |it| it.leader_epoch.get().into()),
            ..of_leader(RESET, id, leader_epoch)
        },
        MirrorChange::SkipProducerIds { id, highest } => MirrorItem {
            later_kind: SKIP_PRODUCER_IDS,
            producer_id: highest.get(),
            ..of_leader(UPDATE, id, &LeaderEpoch::UNKNOWN)
        },
        MirrorChange::Acls { mirror, .. } => {
            MirrorItem { kind: ACLS, mirror, ..Default::default() }
        }
        MirrorChange::RevokedAcls { mirror, .. } => {
            MirrorItem { kind: UPDATE, later_kind: REVOKED_ACLS, mirror, ..Default::default() }
        }
    }
}

fn acl_item(acl: &Acl) -> MirrorItemAcl<'_> {
    MirrorItemAcl {
        resource_type: acl.resource.code(),
        resource_name: &acl.name,
        pattern_type: acl.pattern.code(),
        principal: &acl.principal,
        host: &acl.host,
        operation: acl.operation.code(),
        permission_type: acl.effect.code(),
    }
}

/// `None` if the item has an unknown code.
pub(crate) fn change_of(item: &MirrorItem<'_>) -> Option<MirrorChange> {
    let settings =
        item.settings.iter().map(|it| (it.name.to_owned(), it.value.to_owned())).collect_tree();
    let id =
        TopicPartition { topic: item.topic_id, partition: PartitionIndex::new(item.partition) };
    let (leader_epoch, time) = (LeaderEpoch::new(item.leader_epoch), Timestamp::new(item.time_ms));
    let acls = || item.acls.iter().map(|it| acl_of(&it)).collect::<Option<_>>();
    Some(match if item.later_kind == 0 { item.kind } else { item.later_kind } {
        CREATE => MirrorChange::Create {
            mirror: item.mirror.into(),
            topic: item.topic_name.to_owned(),
            source_topic: item.source_topic_id,
            partitions: item.partition,
            replicas: item.replicas,
            settings,
            since: time,
            replaces: Some(item.topic_id).filter(|it| *it != Uuid::ZERO),
        },
        UPDATE => {
            MirrorChange::Update { topic: item.topic_id, partitions: item.partition, settings }
        }
        STOP => {
            let (at, source) = (Offset::new(item.log_end), Offset::new(item.source_offset));
            let stop = MirrorStop { cause: StopCause::from_name(item.stop_cause), at, source };
            MirrorChange::Stop { id, leader_epoch, stop }
        }
        RESET => {
            let epoch = i32::try_from(item.source_offset).ok().filter(|_| item.log_end > 0);
            let end = epoch.map(|epoch| CopyEnd {
                leader_epoch: LeaderEpoch::new(epoch),
                offset: Offset::new(item.log_end - 1),
            });
            MirrorChange::Reset { id, leader_epoch, at: time, end }
        }
        ACLS => MirrorChange::Acls { mirror: item.mirror.into(), acls: acls()? },
        REVOKED_ACLS => MirrorChange::RevokedAcls { mirror: item.mirror.into(), acls: acls()? },
        SKIP_PRODUCER_IDS => {
            MirrorChange::SkipProducerIds { id, highest: ProducerId::new(item.producer_id) }
        }
        _ => return None,
    })
}

fn acl_of(item: &MirrorItemAcl<'_>) -> Option<Acl> {
    Some(Acl {
        resource: AclResource::from_code(item.resource_type)?,
        pattern: AclPattern::from_code(item.pattern_type)?,
        name: item.resource_name.to_owned(),
        principal: item.principal.to_owned(),
        host: item.host.to_owned(),
        operation: AclOperation::from_code(item.operation)?,
        effect: AclEffect::from_code(item.permission_type)?,
    })
}

/// The refused changes of a call, or the reason why the whole call has failed.
pub(crate) fn refusals(result: CallResult<'_>) -> Result<Vec<MirrorRefusal>, String> {
    let response = result.map_err(|it| it.to_string())?.decode::<AlterPartitionResponse<'_>>();
    let response = response.map_err(|_| "its response is malformed")?;
    if response.error_code != 0 {
        return Err(ErrorCode::from_code(response.error_code)
            .map_or("unknown error", ErrorCode::name)
            .to_owned());
    }
    let refused = response.millstream_refusals.iter();
    Ok(refused
        .filter_map(|it| Some((usize::try_from(it.index).ok()?, it.reason.to_owned())))
        .collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::protocol::Message as _;

    #[test]
    fn the_controller_decodes_each_kind_of_change() {
        let (topic, source_topic) = (Uuid::from_halves(1, 2), Uuid::from_halves(3, 4));
        let id = TopicPartition { topic, partition: PartitionIndex::new(5) };
        let (leader_epoch, since) = (LeaderEpoch::new(6), Timestamp::new(7));
        let end = CopyEnd { leader_epoch: LeaderEpoch::new(4), offset: Offset::ZERO };
        let settings = || BTreeMap::from([("a".to_owned(), "b".to_owned())]);
        let acl = MirrorItemAcl {
            resource_type: 3,
            resource_name: "g",
            pattern_type: 4,
            principal: "User:a",
            host: "*",
            operation: 8,
            permission_type: 2,
        };
        let mut changes = vec![
            MirrorChange::Update { topic, partitions: 8, settings: settings() },
            MirrorChange::Reset { id, leader_epoch, at: since, end: None },
            MirrorChange::Reset { id, leader_epoch, at: since, end: Some(end) },
            MirrorChange::SkipProducerIds { id, highest: ProducerId::new(11) },
            MirrorChange::Acls { mirror: "m".into(), acls: vec![acl_of(&acl).unwrap()] },
            MirrorChange::RevokedAcls { mirror: "m".into(), acls: vec![acl_of(&acl).unwrap()] },
        ];
        changes.extend([None, Some(topic)].map(|replaces| {
            let (mirror, topic, settings) = ("m".into(), "t".to_owned(), settings());
            MirrorChange::Create {
                mirror,
                topic,
                source_topic,
                partitions: 9,
                replicas: 3,
                settings,
                since,
                replaces,
            }
        }));
        changes.extend(StopCause::ALL.map(|cause| {
            let stop = MirrorStop { cause, at: Offset::new(10), source: Offset::new(-1) };
            MirrorChange::Stop { id, leader_epoch, stop }
        }));
        let call = call(NodeId::new(1), BrokerEpoch::new(2), &changes);
        let (version, body) = call.newest();
        let items = AlterPartitionRequest::decode(body, version).unwrap().millstream_mirror;
        assert_eq!(Vec::from_iter(items.iter().filter_map(|it| change_of(&it))), changes);
    }
}
