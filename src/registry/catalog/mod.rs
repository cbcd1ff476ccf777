//! The state of the registry, which only the records of `_schemas` change. Performs no I/O, and
//! parses no schema. A compacted log gives the same state as the whole one.

mod annotations;
mod content;
mod records;

use core::ops::Bound;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Map, Value};

pub(crate) use self::annotations::SchemaAnnotations;
pub(crate) use self::content::{SchemaContent, SchemaGuid, VersionReference};
pub use self::records::CatalogRecord;
pub(crate) use self::records::{CatalogKey, SchemaFields, SchemaView, to_json};

/// The ids that are skipped after a known loss of records, and after each election.
const ID_MARGIN: i32 = 100_000;
const ELECTION_ID_MARGIN: i32 = 1_000;
/// Stands for the switch of a mirrored `_schemas`, whose source may have given further ids. No
/// stored record has this key.
pub(crate) const SWITCH_KEY: &[u8] = b"switch";

/// A subject and the number of one of its versions.
pub(crate) type VersionName = (Arc<str>, i32);

#[derive(PartialEq, Debug)]
pub(crate) struct StoredSchema {
    pub(crate) id: i32,
    /// The content's digest, unless another registry has given a different GUID.
    pub(crate) guid: SchemaGuid,
    pub(crate) content: SchemaContent,
}

#[derive(PartialEq, Debug)]
pub(crate) struct SubjectVersion {
    pub(crate) number: i32,
    pub(crate) is_deleted: bool,
    pub(crate) schema: Arc<StoredSchema>,
}

#[derive(PartialEq, Debug, Default)]
pub struct Catalog {
    /// Each list is in ascending order, and is never empty.
    subjects: BTreeMap<Arc<str>, Vec<SubjectVersion>>,
    /// The versions that have each id.
    uses: BTreeSet<(i32, VersionName)>,
    /// The ids by their GUIDs and by their digests.
    guids: BTreeSet<(SchemaGuid, i32)>,
    /// Each referenced version with a version that refers to it.
    referrers: BTreeSet<(VersionName, VersionName)>,
    /// The values of the keys `Config` and `Mode`.
    settings: BTreeMap<CatalogKey, Map<String, Value>>,
    /// The keys that another registry has written with other bytes than ours.
    spellings: BTreeSet<(CatalogKey, Vec<u8>)>,
    /// The versions that `ClearSubject` has removed, and whose records are still in the log.
    cleared: BTreeSet<VersionName>,
    /// The greatest `seq` in a key of Redpanda. The loser of a race repeats the winner's.
    last_sequence: Option<i32>,
    highest_id: i32,
    /// An id that another registry has given to two schemas, until it is reported.
    pub(crate) ambiguous_id: Option<i32>,
}

fn first_name() -> VersionName {
    (Arc::default(), i32::MIN)
}

fn fields(value: &[u8]) -> Result<Map<String, Value>, String> {
    serde_json::from_slice(value).map_err(|it| format!("its value is invalid: {it}"))
}

fn number(value: &[u8], name: &str) -> Result<i32, String> {
    let number = fields(value)?.get(name).and_then(|it| it.as_i64()?.try_into().ok());
    number.ok_or_else(|| format!("its value has no {name}"))
}

impl Catalog {
    /// Applies the next record. Adds the subjects whose ids may have changed to `changed`.
    ///
    /// # Errors
    ///
    /// Fails if the record is skipped. Its id is never given to another schema even so.
    pub fn apply(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        changed: &mut BTreeSet<Arc<str>>,
    ) -> Result<(), String> {
        if key == SWITCH_KEY {
            self.highest_id = self.highest_id.saturating_add(ID_MARGIN);
            return Ok(());
        }
        let applied = CatalogKey::decode(key).and_then(|decoded| {
            let Some(decoded) = decoded else { return Ok(()) };
            if decoded.encode() != key {
                let spelling = (decoded.clone(), key.to_vec());
                if value.is_some() {
                    self.spellings.insert(spelling)
                } else {
                    self.spellings.remove(&spelling)
                };
                if let (Some(_), Ok(sequence)) = (value, number(key, "seq")) {
                    if Some(sequence) <= self.last_sequence {
                        return Err("its writer lost a race, as its seq shows".to_owned());
                    }
                    self.last_sequence = Some(sequence);
                }
            }
            self.apply_decoded(decoded, value, changed)
        });
        applied.inspect_err(|_| {
            let id = value.and_then(|it| number(it, "id").ok());
            self.highest_id = self.highest_id.max(id.unwrap_or(0));
        })
    }

    fn apply_decoded(
        &mut self,
        key: CatalogKey,
        value: Option<&[u8]>,
        changed: &mut BTreeSet<Arc<str>>,
    ) -> Result<(), String> {
        match (key, value) {
            (CatalogKey::Schema(subject, number), value) => {
                let version = value.map(|it| self.decode_version(number, it)).transpose()?;
                self.remove(&subject, number);
                self.cleared.remove(&(Arc::clone(&subject), number));
                version.into_iter().for_each(|it| self.insert(&subject, it));
                changed.insert(subject);
            }
            (key @ (CatalogKey::Config(_) | CatalogKey::Mode(_)), Some(value)) => {
                let mut fields = fields(value)?;
                fields.retain(|name, it| {
                    !it.is_null() && !matches!(&**name, "subject" | "offset" | "ts")
                });
                self.settings.insert(key, fields);
            }
            (key, None) => drop(self.settings.remove(&key)),
            (CatalogKey::DeleteSubject(subject), Some(value)) => {
                // Redpanda names no version.
                let last =
                    fields(value)?.get("version").and_then(Value::as_i64).unwrap_or(i64::MAX);
                let versions = self.subjects.get_mut(&subject).into_iter().flatten();
                versions.for_each(|it| it.is_deleted |= i64::from(it.number) <= last);
            }
            (CatalogKey::ClearSubject(scope), Some(_)) => {
                let subjects =
                    scope.map_or_else(|| self.subjects.keys().cloned().collect(), |it| vec![it]);
                for subject in subjects {
                    let deleted = self.versions(&subject).iter().filter(|it| it.is_deleted);
                    for number in Vec::from_iter(deleted.map(|it| it.number)) {
                        self.remove(&subject, number);
                        self.cleared.insert((Arc::clone(&subject), number));
                        changed.insert(Arc::clone(&subject));
                    }
                }
            }
            (CatalogKey::HighestId, Some(value)) => {
                self.highest_id = self.highest_id.max(number(value, "id")?)
            }
        }
        Ok(())
    }

    fn decode_version(&self, number: i32, value: &[u8]) -> Result<SubjectVersion, String> {
        let mut fields: SchemaFields =
            serde_json::from_slice(value).map_err(|it| format!("its value is invalid: {it}"))?;
        let (id, content) = (fields.id.ok_or("its value has no id")?, fields.take_content()?);
        let guid =
            fields.guid.as_deref().and_then(SchemaGuid::parse).unwrap_or_else(|| content.digest());
        let schema = StoredSchema { id, guid, content };
        let shared = self.schema(id).filter(|it| ***it == schema).cloned();
        Ok(SubjectVersion {
            number,
            is_deleted: fields.deleted == Some(true),
            schema: shared.unwrap_or_else(|| schema.into()),
        })
    }

    fn insert(&mut self, subject: &Arc<str>, version: SubjectVersion) {
        if self
            .schema(version.schema.id)
            .is_some_and(|it| it.content.text != version.schema.content.text)
        {
            self.ambiguous_id = Some(version.schema.id);
        }
        let entry = self.subjects.entry(Arc::clone(subject));
        let (name, schema) = ((Arc::clone(entry.key()), version.number), &version.schema);
        for it in &schema.content.references {
            self.referrers.insert(((it.plain_subject().into(), it.version), name.clone()));
        }
        self.uses.insert((schema.id, name));
        self.guids.extend([(schema.guid, schema.id), (schema.content.digest(), schema.id)]);
        self.highest_id = self.highest_id.max(schema.id);
        let versions = entry.or_insert_with(|| Vec::with_capacity(1));
        versions.insert(versions.partition_point(|it| it.number < version.number), version);
    }

    fn remove(&mut self, subject: &Arc<str>, number: i32) {
        let Some(versions) = self.subjects.get_mut(subject) else { return };
        let Ok(at) = versions.binary_search_by_key(&number, |it| it.number) else { return };
        let (schema, name) = (versions.remove(at).schema, (Arc::clone(subject), number));
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        for it in &schema.content.references {
            self.referrers.remove(&((it.plain_subject().into(), it.version), name.clone()));
        }
        self.uses.remove(&(schema.id, name));
        if self.schema(schema.id).is_none() {
            self.guids.remove(&(schema.guid, schema.id));
            self.guids.remove(&(schema.content.digest(), schema.id));
        }
    }

    /// Forgets all but the highest id, before another log is read. The lost records may have had
    /// ids that this node has not seen.
    pub(crate) fn reset(&mut self) {
        *self = Self { highest_id: self.highest_id.saturating_add(ID_MARGIN), ..Self::default() };
    }

    pub(crate) fn highest_id(&self) -> i32 {
        self.highest_id
    }

    /// The record that keeps the highest id, raised by the margin for a number of elections.
    pub(crate) fn highest_id_record(&self, elections: i32) -> CatalogRecord {
        let margin = elections.saturating_mul(ELECTION_ID_MARGIN).min(10 * ID_MARGIN);
        CatalogKey::HighestId
            .with(&serde_json::json!({ "id": self.highest_id.saturating_add(margin) }))
    }

    pub(crate) fn version_count(&self) -> usize {
        self.uses.len()
    }

    pub(crate) fn subjects<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a [SubjectVersion])> {
        let rest = self.subjects.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        rest.map(|(name, it)| (&**name, &**it)).take_while(move |it| it.0.starts_with(prefix))
    }

    /// Includes the soft-deleted versions, as do all methods.
    pub(crate) fn versions(&self, subject: &str) -> &[SubjectVersion] {
        self.subjects.get(subject).map_or(&[], |it| it)
    }

    pub(crate) fn version(&self, subject: &str, number: i32) -> Option<&SubjectVersion> {
        let versions = self.versions(subject);
        Some(&versions[versions.binary_search_by_key(&number, |it| it.number).ok()?])
    }

    fn named<'a>(&'a self, (subject, number): &'a VersionName) -> (&'a str, &'a SubjectVersion) {
        (subject, self.version(subject, *number).expect("the indexes name only stored versions"))
    }

    pub(crate) fn uses(&self, id: i32) -> impl Iterator<Item = (&str, &SubjectVersion)> {
        self.uses
            .range((id, first_name())..)
            .take_while(move |it| it.0 == id)
            .map(|it| self.named(&it.1))
    }

    pub(crate) fn schema(&self, id: i32) -> Option<&Arc<StoredSchema>> {
        self.uses(id).next().map(|it| &it.1.schema)
    }

    /// The schemas that have this GUID or digest. An import can give one schema several ids.
    pub(crate) fn with_guid(&self, guid: SchemaGuid) -> impl Iterator<Item = &Arc<StoredSchema>> {
        self.guids.range((guid, i32::MIN)..=(guid, i32::MAX)).filter_map(move |(_, id)| {
            self.uses(*id)
                .map(|it| &it.1.schema)
                .find(|it| it.guid == guid || it.content.digest() == guid)
        })
    }

    pub(crate) fn referrers(
        &self,
        subject: &str,
        number: i32,
    ) -> impl Iterator<Item = (&str, &SubjectVersion)> {
        let name: VersionName = (subject.into(), number);
        let rest = self.referrers.range((name.clone(), first_name())..);
        rest.take_while(move |it| it.0 == name).map(|it| self.named(&it.1))
    }

    pub(crate) fn setting(&self, key: &CatalogKey) -> Option<&Map<String, Value>> {
        self.settings.get(key)
    }

    /// Must accompany a change of the subject's `DeleteSubject`, on which a `ClearSubject` rests.
    pub(crate) fn tombstones_of_cleared(&self, subject: &Arc<str>) -> Vec<CatalogRecord> {
        let cleared =
            self.cleared.range((Arc::clone(subject), i32::MIN)..).take_while(|it| it.0 == *subject);
        cleared
            .flat_map(|it| self.tombstones(&CatalogKey::Schema(Arc::clone(subject), it.1)))
            .collect()
    }

    /// A tombstone for each spelling of the key. Compaction would keep the value of any other.
    pub(crate) fn tombstones(&self, key: &CatalogKey) -> Vec<CatalogRecord> {
        let others =
            self.spellings.range((key.clone(), Vec::new())..).take_while(|it| it.0 == *key);
        others.map(|it| it.1.clone()).chain([key.encode()]).map(|it| (it, None)).collect()
    }
}
