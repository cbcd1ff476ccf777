//! Carried records: the kinds of metadata that keep Kafka's encoding everywhere. The metadata log,
//! the journal and both images hold the same bytes, and only the user of a kind decodes its fields.
//!
//! A new kind is one row of `carried_kinds!`.

use core::fmt;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::encoder::{framed, try_framed};
use super::replay::FramedRecord;
use super::{Loader, record_type};
use crate::acl::{Acl, AclEffect, AclOperation, AclPattern, AclResource, Acls};
use crate::metadata::put;
use crate::metadata::redaction::is_secret_setting;
use crate::protocol::Message;
use crate::protocol::messages::metadata_records as wire;
use crate::record::crc32c;
use crate::types::{ClusterId, Offset, Uuid};

/// One of Kafka's records that stores or removes a carried value.
pub trait CarriedMessage<'a>: Message<'a> {
    /// Kafka's record type code (`MetadataRecordType`).
    const TYPE: u32;
}

struct CarriedKind {
    name: &'static str,
    stored_by: u32,
    removed_by: u32,
    /// Checks a record of either type, and returns its key.
    key_of: fn(FramedRecord<'_>) -> Result<Vec<u8>, CarriedFault>,
    describe_key: fn(FramedRecord<'_>) -> Result<String, CarriedFault>,
}

/// Each row has the kind's name, the record that stores a value, and the record that removes it
/// with all of its fields. Those fields are the key. They are printed, so they must not be secret.
///
/// The fields of the removal record's version 0 must be the whole key, because keys are encoded in
/// that version: records that differ only in a later field would replace each other.
macro_rules! carried_kinds {
    ($(
        $name:literal: $stored_by:literal $stored:ident $(<$stored_life:lifetime>)?,
        removed by $removed_by:literal $removal:ident $(<$removal_life:lifetime>)?
        { $($field:ident),+ };
    )+) => {
        const KINDS: &[CarriedKind] = &[$(CarriedKind {
            name: $name,
            stored_by: $stored_by,
            removed_by: $removed_by,
            key_of: |record| {
                let key = if record.record_type == $stored_by {
                    let wire::$stored { $($field,)+ .. } = decode(record)?;
                    wire::$removal { $($field),+ }
                } else {
                    decode(record)?
                };
                Ok(framed($removed_by, 0, &key))
            },
            describe_key: |key| {
                let wire::$removal { $($field),+ } = decode(key)?;
                Ok([$(format!("{}={}", stringify!($field), $field)),+].join(" "))
            },
        }),+];
        $(
            impl<'a> CarriedMessage<'a> for wire::$stored $(<$stored_life>)? {
                const TYPE: u32 = $stored_by;
            }
            impl<'a> CarriedMessage<'a> for wire::$removal $(<$removal_life>)? {
                const TYPE: u32 = $removed_by;
            }
        )+
    };
}

carried_kinds! {
    "acl": 18 AccessControlEntryRecord<'a>,
        removed by 19 RemoveAccessControlEntryRecord { id };
    "scram_credential": 11 UserScramCredentialRecord<'a>,
        removed by 22 RemoveUserScramCredentialRecord<'a> { name, mechanism };
    "delegation_token": 10 DelegationTokenRecord<'a>,
        removed by 26 RemoveDelegationTokenRecord<'a> { token_id };
}

/// The index in [`KINDS`] of the kind that a record type stores or removes.
#[inline]
fn kind_of(record_type: u32) -> Option<usize> {
    KINDS.iter().position(|kind| record_type == kind.stored_by || record_type == kind.removed_by)
}

fn decode<'a, M: Message<'a>>(record: FramedRecord<'a>) -> Result<M, CarriedFault> {
    if !M::VERSIONS.contains(&record.version) {
        return Err(CarriedFault::unknown(record));
    }
    record.decode().map_err(|_| CarriedFault::Malformed)
}

/// The reason why some bytes are not a carried record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CarriedFault {
    Malformed,
    /// This release does not carry the type, or not in that version. Such a record is never
    /// skipped: it may restrict access, or remove a credential.
    Unknown {
        record_type: u32,
        version: i16,
    },
}

impl CarriedFault {
    fn unknown(record: FramedRecord<'_>) -> Self {
        Self::Unknown { record_type: record.record_type, version: record.version }
    }
}

/// A well-formed record of a carried kind. Its `Debug` text shows only the kind and the key,
/// because the value may be a credential.
#[derive(Clone, PartialEq, Eq)]
pub struct CarriedRecord {
    /// An index in [`KINDS`].
    kind: usize,
    /// The encoded record that removes the value.
    key: Arc<[u8]>,
    /// The record as it was written, including unknown tagged fields. `None` for a removal.
    value: Option<Arc<[u8]>>,
}

impl CarriedRecord {
    /// Encodes a record in the given version.
    ///
    /// # Errors
    ///
    /// The record has no such version, or one of its strings is too long.
    pub fn new<'a, M: CarriedMessage<'a>>(version: i16, message: &M) -> Result<Self, CarriedFault> {
        Self::parse(&try_framed(M::TYPE, version, message).map_err(|_| CarriedFault::Malformed)?)
    }

    /// Checks a record that has the framing of the metadata log.
    ///
    /// # Errors
    ///
    /// The bytes are damaged, or the record's type or version is unknown.
    pub fn parse(bytes: &[u8]) -> Result<Self, CarriedFault> {
        let record = FramedRecord::split(bytes).map_err(|_| CarriedFault::Malformed)?;
        let kind = kind_of(record.record_type).ok_or(CarriedFault::unknown(record))?;
        let key = (KINDS[kind].key_of)(record)?.into();
        let value = (record.record_type == KINDS[kind].stored_by).then(|| bytes.into());
        Ok(Self { kind, key, value })
    }

    /// The record with the framing of the metadata log. These bytes may be secret.
    pub fn bytes(&self) -> &[u8] {
        self.value.as_ref().unwrap_or(&self.key)
    }

    /// The record's fields, or `None` if the record has another type.
    pub fn decode<'a, M: CarriedMessage<'a>>(&'a self) -> Option<M> {
        let record = FramedRecord::split(self.bytes()).ok()?;
        (record.record_type == M::TYPE).then(|| record.decode().ok())?
    }

    pub fn kind_name(&self) -> &'static str {
        KINDS[self.kind].name
    }

    /// The key for display, such as `name=alice mechanism=1`.
    pub fn key_text(&self) -> String {
        let key = FramedRecord::split(&self.key).expect("`parse` has framed the key");
        (KINDS[self.kind].describe_key)(key).expect("`parse` has encoded the key")
    }

    /// The record's ACL and its id; `None` for another record, or for an ACL with an unknown code.
    pub fn acl(&self) -> Option<(Uuid, Acl)> {
        let record: wire::AccessControlEntryRecord<'_> = self.decode()?;
        let acl = Acl {
            resource: AclResource::from_code(record.resource_type)?,
            pattern: AclPattern::from_code(record.pattern_type)?,
            name: record.resource_name.to_owned(),
            principal: record.principal.to_owned(),
            host: record.host.to_owned(),
            operation: AclOperation::from_code(record.operation)?,
            effect: AclEffect::from_code(record.permission_type)?,
        };
        Some((record.id, acl))
    }

    fn removal(&self) -> Self {
        Self { kind: self.kind, key: Arc::clone(&self.key), value: None }
    }
}

impl fmt::Debug for CarriedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = if self.value.is_some() { "" } else { "removal of " };
        write!(f, "{action}{} {:?}", self.kind_name(), self.key_text())
    }
}

/// The printable part of a metadata record whose value may be secret.
#[derive(PartialEq, Eq, Debug)]
pub struct WithheldRecord {
    /// `None` if the record has no valid frame.
    pub record_type: Option<u32>,
    /// `None` if this release does not know the type.
    pub kind: Option<&'static str>,
    /// `None` if this release cannot decode the record.
    pub key: Option<String>,
}

impl WithheldRecord {
    /// Returns `None` if the record may be printed: its type is known, it is not carried, and it
    /// does not set a sensitive setting.
    pub fn of(bytes: &[u8]) -> Option<Self> {
        let framed = FramedRecord::split(bytes).ok();
        match framed {
            Some(record) if record.record_type == record_type::CONFIG => Self::of_setting(record),
            Some(record) if record_type::ALL.contains(&record.record_type) => None,
            _ => Some(Self {
                record_type: framed.map(|record| record.record_type),
                kind: Self::carried_kind(bytes),
                key: CarriedRecord::parse(bytes).ok().map(|record| record.key_text()),
            }),
        }
    }

    fn of_setting(record: FramedRecord<'_>) -> Option<Self> {
        let key = match decode::<wire::ConfigRecord<'_>>(record) {
            Ok(it) if it.value.is_none() || !is_secret_setting(it.name) => return None,
            Ok(wire::ConfigRecord { resource_type, resource_name, name, .. }) => Some(format!(
                "resource_type={resource_type} resource_name={resource_name} name={name}"
            )),
            Err(_) => None,
        };
        Some(Self { record_type: Some(record.record_type), kind: Some("setting"), key })
    }

    /// The name of the carried kind that a record belongs to, in any version.
    pub(super) fn carried_kind(bytes: &[u8]) -> Option<&'static str> {
        kind_of(FramedRecord::split(bytes).ok()?.record_type).map(|kind| KINDS[kind].name)
    }
}

/// Checks the records of Kafka's `storage format`. The first controller ignores all of them if one
/// cannot be applied, which must not drop a carried record.
///
/// # Errors
///
/// The records cannot be applied, and at least one has a carried type, in any version.
pub fn check_formatted_records(records: &[Vec<u8>]) -> Result<(), String> {
    let Some(kind) = records.iter().find_map(|bytes| WithheldRecord::carried_kind(bytes)) else {
        return Ok(());
    };
    Loader::new(ClusterId::default()).load_snapshot(Offset::ZERO, 0, records).map_err(|problem| {
        format!(
            "cannot use the bootstrap checkpoint of `kafka-storage.sh format`: {problem}. A cluster \
             founded without it would lack its {kind} records. To change the format step, empty the \
             log directories and format them again"
        )
    })
}

/// Number of buckets per kind. A change copies one bucket, and a comparison skips shared buckets.
const BUCKETS: usize = 64;

type CarriedBucket = BTreeMap<Arc<[u8]>, CarriedRecord>;

#[derive(Clone, PartialEq, Eq)]
struct KindTable {
    len: usize,
    buckets: [Arc<CarriedBucket>; BUCKETS],
}

fn bucket_of(key: &[u8]) -> usize {
    crc32c(key) as usize % BUCKETS
}

/// The carried records of an image: the latest one for each key, and no removals. Successive images
/// share all buckets but the changed ones.
#[derive(Clone, PartialEq, Eq)]
pub struct CarriedRecords {
    tables: [Arc<KindTable>; KINDS.len()],
    /// An index of the ACL records.
    acls: Arc<Acls>,
    /// The ACL records that the index lacks because they have an unknown code.
    unknown_acls: Arc<CarriedBucket>,
}

impl CarriedRecords {
    pub(in crate::metadata) fn new() -> Self {
        let empty = Arc::default();
        let buckets = core::array::from_fn(|_| Arc::clone(&empty));
        let table = Arc::new(KindTable { len: 0, buckets });
        let tables = core::array::from_fn(|_| Arc::clone(&table));
        Self { tables, acls: Arc::default(), unknown_acls: empty }
    }

    /// Stores a record, or removes the record that it names. Removing an absent record is not an
    /// error.
    pub(in crate::metadata) fn apply(&mut self, record: &CarriedRecord) {
        let table = Arc::make_mut(&mut self.tables[record.kind]);
        let bucket = Arc::make_mut(&mut table.buckets[bucket_of(&record.key)]);
        table.len -= bucket.len();
        let replaced = put(bucket, &record.key, record.value.is_some().then(|| record.clone()));
        table.len += bucket.len();
        if let Some((id, acl)) = replaced.and_then(|it| it.acl()) {
            Arc::make_mut(&mut self.acls).remove(id, &acl);
        }
        if self.unknown_acls.contains_key(&record.key) {
            Arc::make_mut(&mut self.unknown_acls).remove(&record.key);
        }
        if let Some((id, acl)) = record.acl() {
            Arc::make_mut(&mut self.acls).insert(id, acl);
        } else if record.decode::<wire::AccessControlEntryRecord<'_>>().is_some() {
            Arc::make_mut(&mut self.unknown_acls).insert(Arc::clone(&record.key), record.clone());
        }
    }

    /// The ACLs that have a code which this release does not know. They are not in [`Self::acls`].
    pub fn unknown_acls(&self) -> impl Iterator<Item = wire::AccessControlEntryRecord<'_>> {
        self.unknown_acls.values().filter_map(CarriedRecord::decode)
    }

    #[inline]
    pub fn acls(&self) -> &Arc<Acls> {
        &self.acls
    }

    /// The number of stored records of the kind that `M` belongs to.
    #[inline]
    pub fn count<'a, M: CarriedMessage<'a>>(&self) -> usize {
        kind_of(M::TYPE).map_or(0, |kind| self.tables[kind].len)
    }

    /// The stored record that has the same key as `message`, which is usually a removal record.
    pub fn get<'a, M: CarriedMessage<'a>>(&self, message: &M) -> Option<&CarriedRecord> {
        self.replaced_by(&CarriedRecord::new(*M::VERSIONS.end(), message).ok()?)
    }

    /// The stored record that `record` would replace or remove.
    pub fn replaced_by(&self, record: &CarriedRecord) -> Option<&CarriedRecord> {
        self.tables[record.kind].buckets[bucket_of(&record.key)].get(&record.key)
    }

    /// The fields of all stored records of type `M`.
    pub fn all<'a, M: CarriedMessage<'a>>(&'a self) -> impl Iterator<Item = M> {
        let buckets = kind_of(M::TYPE).into_iter().flat_map(|kind| &self.tables[kind].buckets);
        buckets.flat_map(|bucket| bucket.values()).filter_map(CarriedRecord::decode)
    }

    /// All stored records, kind by kind. The order within a kind depends only on the keys.
    pub fn iter(&self) -> impl Iterator<Item = &CarriedRecord> {
        self.tables.iter().flat_map(|table| &table.buckets).flat_map(|bucket| bucket.values())
    }

    /// The records that turn `before` into `self`. Fast if one descends from the other.
    pub fn changes_from(&self, before: &Self) -> Vec<CarriedRecord> {
        let mut changes = Vec::new();
        for (old, new) in unshared(&before.tables, &self.tables) {
            for (old, new) in unshared(&old.buckets, &new.buckets) {
                let gone = old.values().filter(|record| !new.contains_key(&record.key));
                changes.extend(gone.map(CarriedRecord::removal));
                let changed = new.values().filter(|record| old.get(&record.key) != Some(record));
                changes.extend(changed.cloned());
            }
        }
        changes
    }
}

/// The pairs of elements at the same index that are not the same allocation.
fn unshared<'a, T>(old: &'a [Arc<T>], new: &'a [Arc<T>]) -> impl Iterator<Item = (&'a T, &'a T)> {
    let pairs = old.iter().zip(new).filter(|(old, new)| !Arc::ptr_eq(old, new));
    pairs.map(|(old, new)| (&**old, &**new))
}

impl fmt::Debug for CarriedRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests;
