//! Splits a large update of a broker's metadata into several journal entries. The write-ahead log
//! grows its files to fit the largest entry, and a cluster may have hundreds of thousands of ACLs.

use crate::acl::AclEffect;
use crate::metadata::{CarriedRecord, Image, MetadataRecord};

/// Limit on the carried records of one entry, by [`MetadataRecord::bytes_max`]. The changes of one
/// request to the controller fit, so they stay atomic.
const CARRIED_BYTES_MAX: usize = 8 << 20;

/// Returns the entries for `records`, which update the broker's image `local`.
///
/// Shards serve by each entry in turn, and the broker may crash between two. The order therefore
/// ensures that no image in between allows a request that both the old and the new ACLs deny.
pub fn journal_entries(local: &Image, records: Vec<MetadataRecord>) -> Vec<Vec<MetadataRecord>> {
    let is_carried = |record: &MetadataRecord| matches!(record, MetadataRecord::Carried(_));
    let carried = records.iter().filter(|record| is_carried(record));
    if carried.map(MetadataRecord::bytes_max).sum::<usize>() <= CARRIED_BYTES_MAX {
        return Vec::from_iter((!records.is_empty()).then_some(records));
    }
    let (mut carried, others): (Vec<_>, Vec<_>) = records.into_iter().partition(is_carried);
    carried.sort_by_cached_key(|record| match record {
        MetadataRecord::Carried(record) => Some(CarriedStage::of(local, record)),
        _ => None,
    });
    let (mut entries, mut bytes_left) = (Vec::<Vec<MetadataRecord>>::new(), 0);
    for record in carried {
        if record.bytes_max() > bytes_left {
            entries.push(Vec::new());
            bytes_left = CARRIED_BYTES_MAX;
        }
        bytes_left = bytes_left.saturating_sub(record.bytes_max());
        entries.last_mut().expect("the first record has begun one").push(record);
    }
    // New topics follow their ACLs. But the first entry of a new member must say that it has
    // joined, or a restart would take its journal for that of a standalone broker.
    if !others.is_empty() {
        entries.insert(if local.is_member { entries.len() } else { 0 }, others);
    }
    entries
}

/// Additions precede removals, because a resource without any ACL may be open to everyone.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum CarriedStage {
    AddDenial,
    AddGrant,
    RemoveGrant,
    /// Credentials and tokens, so that no new user logs in before its denials exist.
    Other,
    RemoveDenial,
}

impl CarriedStage {
    fn of(local: &Image, record: &CarriedRecord) -> Self {
        let effect = |record: &CarriedRecord| record.acl().map(|(_, acl)| acl.effect);
        match (effect(record), local.carried.replaced_by(record).and_then(effect)) {
            (Some(AclEffect::Deny), _) => Self::AddDenial,
            (_, Some(AclEffect::Deny)) => Self::RemoveDenial,
            (Some(AclEffect::Allow), _) => Self::AddGrant,
            (None, Some(AclEffect::Allow)) => Self::RemoveGrant,
            (None, None) => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::{AclOperation, AclPolicy, AclResource};
    use crate::metadata::{JournalEntry, LogIndex};
    use crate::protocol::messages::metadata_records::AccessControlEntryRecord;
    use crate::types::{Principal, Requester, Uuid};

    const TOPICS: u64 = 300;

    fn applied(image: &Image, records: Vec<MetadataRecord>) -> Image {
        let at = LogIndex { term: 1, index: image.at.index + 1 };
        image.apply(&JournalEntry { at, records }).unwrap()
    }

    /// An image in which every topic is allowed to all users, but denied to the user `eve`.
    fn image_with_rules(generation: u64) -> Image {
        let names = Vec::from_iter((0..TOPICS).map(topic_name));
        let rules = names.iter().flat_map(|name| [(name, "User:*", 3), (name, "User:eve", 2)]);
        let records = (0..).zip(rules).map(|(index, (name, principal, permission_type))| {
            let record = AccessControlEntryRecord {
                id: Uuid::from_halves(generation, index),
                resource_type: 2,
                resource_name: name,
                pattern_type: 3,
                principal,
                host: "*",
                operation: 2,
                permission_type,
            };
            MetadataRecord::Carried(CarriedRecord::new(0, &record).unwrap())
        });
        applied(&Image::new(Uuid::ZERO), records.collect())
    }

    fn topic_name(index: u64) -> String {
        format!("{index:030000}")
    }

    #[test]
    fn no_entry_of_a_large_update_opens_a_denied_topic() {
        let (mut local, cluster) = (image_with_rules(1), image_with_rules(2));
        let changes = cluster.carried.changes_from(&local.carried).into_iter();
        let records = changes.map(MetadataRecord::Carried).chain([MetadataRecord::Joined]);
        let entries = journal_entries(&local, records.collect());
        assert_eq!((entries.len(), &entries[0]), (4, &vec![MetadataRecord::Joined]));
        let eve = Requester { principal: Principal::user("eve"), host: [10, 0, 0, 1].into() };
        let policy = AclPolicy { allows_without_acl: true, ..AclPolicy::default() };
        for entry in entries {
            assert!(
                entry.iter().map(MetadataRecord::bytes_max).sum::<usize>() <= CARRIED_BYTES_MAX
            );
            local = applied(&local, entry);
            for name in (0..TOPICS).map(topic_name) {
                let (acls, topic) = (local.carried.acls(), (AclResource::Topic, name.as_str()));
                assert!(!acls.decide(&policy, &eve, AclOperation::Read, topic).is_allowed());
            }
        }
        assert!(local.carried == cluster.carried);
    }
}
