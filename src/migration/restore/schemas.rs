//! Reads the backups of `_schemas`.

use std::collections::BTreeSet;

use super::objects::Objects;
use crate::tier::{
    ClusterKeys, ObjectStore, Precondition, SCHEMA_IDS_AFTER, SCHEMA_INDEX, SchemaIndex,
    SchemaPiece, schema_backup_numbers,
};
use crate::types::{Offset, Uuid};

const CHANGED: &str = "the backup of _schemas has changed while it was read: try again";

/// Takes a record's key and value.
type RecordTaker<'a> = &'a mut dyn FnMut(&[u8], Option<&[u8]>);

#[derive(Debug)]
pub struct StoredSchemaBackup {
    pub number: u32,
    pub folder: String,
    /// An error continues a sentence about the object. All pieces of the folder then count.
    pub index: Result<SchemaIndex, String>,
    /// The keys of the index's pieces that the folder lacks.
    pub missing: Vec<String>,
    pieces: Vec<SchemaPiece>,
}

impl StoredSchemaBackup {
    fn read(objects: Objects<'_>, keys: ClusterKeys, number: u32) -> Result<Self, String> {
        let folder = keys.schema_backup(number);
        let key = format!("{folder}{SCHEMA_INDEX}");
        let read_index = || {
            let found = objects.read(&key, "", |bytes| Ok(SchemaIndex::decode(bytes)))?;
            Ok::<_, String>(found.unwrap_or_else(|| Err("is missing".to_owned())))
        };
        let (index, names) = (read_index()?, objects.list(&folder)?);
        let found: BTreeSet<_> = names.iter().filter_map(|it| SchemaPiece::parse(it)).collect();
        let (pieces, missing): (Vec<SchemaPiece>, Vec<SchemaPiece>) = match &index {
            Ok(index) => index.pieces.iter().partition(|piece| found.contains(piece)),
            Err(_) => (found.into_iter().collect(), Vec::new()),
        };
        if !missing.is_empty() && read_index()? != index {
            return Err(CHANGED.to_owned());
        }
        let missing = missing.iter().map(|piece| format!("{folder}{piece}")).collect();
        Ok(Self { number, folder, index, missing, pieces })
    }

    /// Passes the records that have a key to `take`, in their order, with one piece in memory.
    /// Returns a sentence about each piece that cannot be decoded.
    ///
    /// # Errors
    ///
    /// The store fails, or a running cluster has replaced the pieces.
    pub fn replay(
        &self,
        store: &dyn ObjectStore,
        take: RecordTaker<'_>,
    ) -> Result<Vec<String>, String> {
        let (mut last, mut damaged) = (None::<Offset>, Vec::new());
        for key in self.pieces.iter().map(|piece| format!("{}{piece}", self.folder)) {
            let decoded = Objects(store).read(&key, "", |bytes| {
                Ok(SchemaPiece::decode(bytes, &mut |record| {
                    // Without an index, pieces may overlap.
                    if let Some(key) = record.key.filter(|_| Some(record.offset) > last) {
                        last = Some(record.offset);
                        take(key, record.value);
                    }
                }))
            })?;
            let problem = decoded.ok_or(CHANGED)?.err();
            damaged.extend(problem.map(|what| format!("the object {key} {what}")));
        }
        Ok(damaged)
    }
}

#[derive(Debug)]
pub struct StoredSchemas {
    /// Oldest first.
    pub backups: Vec<StoredSchemaBackup>,
    /// See [`SCHEMA_IDS_AFTER`].
    pub ids_after: Option<i32>,
    /// Whether a broker has served the built-in registry.
    pub has_registry: bool,
    keys: ClusterKeys,
}

impl StoredSchemas {
    /// # Errors
    ///
    /// The store fails.
    pub fn read(store: &dyn ObjectStore, keys: ClusterKeys) -> Result<Self, String> {
        let names = Objects(store).list(&keys.schemas())?;
        let read = |number| StoredSchemaBackup::read(Objects(store), keys, number);
        let backups = schema_backup_numbers(&names).into_iter().map(read);
        let ids = names.iter().filter_map(|it| it.strip_prefix(SCHEMA_IDS_AFTER)?.parse().ok());
        let has_registry = names.contains(&format!("{SCHEMA_IDS_AFTER}0"));
        Ok(Self {
            backups: backups.collect::<Result<_, _>>()?,
            ids_after: ids.max(),
            has_registry,
            keys,
        })
    }

    /// The newest backup of this topic, else the newest with an index, else the newest.
    pub fn preferred(&self, topic: Option<Uuid>) -> Option<&StoredSchemaBackup> {
        self.backups.iter().max_by_key(|backup| {
            (backup.index.as_ref().ok().map(|it| Some(it.writer.topic) == topic), backup.number)
        })
    }

    /// Makes the next restore skip the restored cluster's ids, even if it never backs them up.
    ///
    /// # Errors
    ///
    /// The store fails.
    pub fn reserve_ids_after(&self, store: &dyn ObjectStore, id: i32) -> Result<(), String> {
        let key = self.keys.schema_ids_after(id);
        let written = store.put(&key, Vec::new(), Precondition::None);
        written.map(drop).map_err(|error| format!("cannot write {key}: {error}"))
    }
}
