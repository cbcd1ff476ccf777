//! Brings back the topic `_schemas`, and keeps the lost cluster's schema ids from being given again.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::cli::json::Json;
use crate::cli::{CliError, timestamp, units};
use crate::client::admin::{NewTopic, create_topic};
use crate::client::configs::{self, Resource};
use crate::client::{Acks, Cluster, OutgoingRecord, Producer, ProducerOptions};
use crate::controller::schemas_topic;
use crate::metadata::SCHEMAS_TOPIC;
use crate::migration::{RestorePlan, StoredSchemaBackup, StoredSchemas};
use crate::record::{Codec, Compression, crc32c};
use crate::tier::{ClusterKeys, ObjectStore, SCHEMA_INDEX};

/// The lost cluster may have given this many ids after its last backup.
const ID_MARGIN: i32 = 100_000;
const HIGHEST_ID_KEY: &[u8] =
    br#"{"keytype":"NOOP","subject":null,"magic":0,"millstream":"highestId"}"#;
const BATCH_BYTES: usize = 256 << 10;
const BATCH_LIMIT: &str = "max.message.bytes";

/// A summary of one backup's records.
#[derive(Default)]
struct SchemaTally {
    records: u64,
    largest_record_bytes: usize,
    highest_id: i32,
    /// The id of each schema, and the checksum of its text.
    schemas: BTreeSet<(i32, u32)>,
    damaged: Vec<String>,
}

impl SchemaTally {
    fn of(store: &dyn ObjectStore, backup: &StoredSchemaBackup) -> Result<Self, String> {
        let mut tally = Self::default();
        tally.damaged =
            backup.replay(store, &mut |key, it| tally.add(key, it.unwrap_or_default()))?;
        Ok(tally)
    }

    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.records += 1;
        self.largest_record_bytes = self.largest_record_bytes.max(key.len() + value.len());
        let value: Value = serde_json::from_slice(value).unwrap_or_default();
        if let Some(id) = value["id"].as_i64().and_then(|id| i32::try_from(id).ok()) {
            self.highest_id = self.highest_id.max(id);
            self.schemas.extend(value["schema"].as_str().map(|it| (id, crc32c(it.as_bytes()))));
        }
    }
}

/// The part of a restore's plan that concerns `_schemas`.
pub(super) struct SchemaRestore<'a> {
    store: &'a dyn ObjectStore,
    stored: StoredSchemas,
    /// The number of the chosen backup.
    number: Option<u32>,
    tally: SchemaTally,
    /// With the margin. `None` if the restore leaves the topic alone.
    highest_id: Option<i32>,
    pub(super) warnings: Vec<String>,
}

impl<'a> SchemaRestore<'a> {
    /// Reads all backups, and changes nothing.
    pub(super) fn read(
        store: &'a dyn ObjectStore,
        plan: &RestorePlan,
        number: Option<u32>,
    ) -> Result<Self, String> {
        let stored = StoredSchemas::read(store, ClusterKeys(plan.cluster_id.digest()))?;
        let topic = plan.topic_named(SCHEMAS_TOPIC);
        let preferred = stored.preferred(topic.map(|(it, _)| it.id)).map(|it| it.number);
        let (number, tally) = (number.or(preferred), SchemaTally::default());
        let mut own = Self { store, stored, number, tally, highest_id: None, warnings: Vec::new() };
        if number.is_some() && own.chosen().is_none() {
            return Err("--schemas-backup: there is no such backup; --json lists them".to_owned());
        }
        if plan.has_tiered_schemas() {
            own.warn("is tiered: it gets its uploaded records, and later ids may be given again");
            return Ok(own);
        }
        if topic.is_some_and(|(it, _)| it.partitions.len() > 1) {
            own.warn("has several partitions, and only the first is backed up");
        }
        let source = own.chosen().and_then(|it| Some(it.index.as_ref().ok()?.writer.topic));
        if topic.zip(source).is_some_and(|((it, _), source)| it.id != source) {
            own.warn("gets the records of another topic that had this name");
        }
        if topic.is_some() && number.is_none() {
            own.warn("has no backup in the bucket: if it had schemas, they are lost");
        }
        if topic.is_some() || number.is_some() || own.stored.ids_after.is_some() {
            own.check_chosen()?;
            let highest = own.check_others()?.max(own.stored.ids_after.unwrap_or(0));
            own.highest_id = Some(highest.saturating_add(ID_MARGIN));
        }
        if let Some(id) = own.highest_id.filter(|_| !own.stored.has_registry) {
            own.warn(&format!(
                "belongs to another registry, which may give the ids of lost schemas again: import \
                 a schema with the id {id} there before producers start"
            ));
        }
        if own.highest_id == Some(i32::MAX) {
            own.warn("has no schema id left after those that the lost cluster may have given");
        }
        Ok(own)
    }

    fn warn(&mut self, what: &str) {
        self.warnings.push(format!("topic {SCHEMAS_TOPIC} {what}"));
    }

    fn chosen(&self) -> Option<&StoredSchemaBackup> {
        self.stored.backups.iter().find(|it| Some(it.number) == self.number)
    }

    fn check_chosen(&mut self) -> Result<(), String> {
        let Some(backup) = self.chosen() else { return Ok(()) };
        let (tally, faults) = (SchemaTally::of(self.store, backup)?, faults_of(backup));
        if let Some(damage) = tally.damaged.first() {
            return Err(format!("{damage}: put it back, or delete it to give up its schemas"));
        }
        faults.iter().for_each(|fault| self.warn(&format!("may lack schemas: {fault}")));
        self.tally = tally;
        Ok(())
    }

    /// Returns the highest id of all backups, since records may have the ids of any of them.
    fn check_others(&mut self) -> Result<i32, String> {
        let mut highest = self.tally.highest_id;
        for backup in self.stored.backups.iter().filter(|it| Some(it.number) != self.number) {
            let (tally, number) = (SchemaTally::of(self.store, backup)?, backup.number);
            highest = highest.max(tally.highest_id);
            let name = format!("backup {number} of {SCHEMAS_TOPIC} is not restored");
            if let count @ 1.. = tally.schemas.difference(&self.tally.schemas).count() {
                self.warnings.push(format!(
                    "{name}, and has {} that the restored one lacks: --schemas-backup {number} \
                     chooses it",
                    units::count(count as u64, "schema")
                ));
            }
            let faults = faults_of(backup).into_iter().chain(tally.damaged);
            self.warnings.extend(faults.map(|it| format!("{name}, and is incomplete: {it}")));
        }
        Ok(highest)
    }

    pub(super) fn reserve_ids(&self) -> Result<(), String> {
        self.highest_id.map_or(Ok(()), |id| self.stored.reserve_ids_after(self.store, id))
    }

    /// The end offset of the restored topic.
    pub(super) fn end(&self) -> Option<i64> {
        self.highest_id.map(|_| self.tally.records.cast_signed() + 1)
    }

    /// Writes the records to the restored broker.
    pub(super) fn fill(&self, plan: &RestorePlan, cluster: &mut Cluster) -> Result<(), CliError> {
        let Some(highest_id) = self.highest_id else { return Ok(()) };
        let (name, topic) = (SCHEMAS_TOPIC, plan.topic_named(SCHEMAS_TOPIC));
        let defaults = schemas_topic::new_topic(1).settings.into_iter();
        let settings: &Vec<_> = &match topic {
            Some((_, settings)) => settings.clone().into_iter().collect(),
            None => defaults.filter_map(|(name, value)| Some((name, value?))).collect(),
        };
        if topic.is_none() {
            let new = NewTopic { name, partitions: Some(1), replication_factor: Some(1), settings };
            create_topic(cluster, &new)?;
        }
        // The records may have been compressed, or written under a higher limit.
        let set_limit = |cluster: &mut Cluster, limit| {
            let change = [(BATCH_LIMIT.to_owned(), limit)];
            configs::alter(cluster, &Resource::Topic(name.to_owned()), &change, false)
        };
        set_limit(cluster, Some((self.tally.largest_record_bytes + 2 * BATCH_BYTES).to_string()))?;
        self.produce(cluster, highest_id)?;
        let former = settings.iter().find(|(name, _)| name == BATCH_LIMIT);
        Ok(set_limit(cluster, former.map(|(_, value)| value.clone()))?)
    }

    fn produce(&self, cluster: &Cluster, highest_id: i32) -> Result<(), CliError> {
        let options = ProducerOptions {
            // One broker may not meet `min.insync.replicas`. Its clean stop syncs the records.
            acks: Acks::Leader,
            compression: Compression::new(Codec::None),
            timeout: cluster.timeout(),
            batch_bytes: BATCH_BYTES,
            partition: Some(0),
            seed: 0,
        };
        let mut producer = Producer::new(cluster.apart(), SCHEMAS_TOPIC, options)?;
        let mut sent = Ok(());
        let mut send = |key: &[u8], value: Option<&[u8]>| {
            // With earlier records in its batch, a large one could exceed `segment.bytes`.
            if sent.is_ok() && value.is_some_and(|it| it.len() > BATCH_BYTES) {
                sent = producer.flush();
            }
            if sent.is_ok() {
                let (key, timestamp) = (Some(key), timestamp::now());
                sent = producer.append(&OutgoingRecord { key, value, headers: &[], timestamp });
            }
        };
        if let Some(backup) = self.chosen()
            && let Some(damage) =
                backup.replay(self.store, &mut send).map_err(CliError::Message)?.pop()
        {
            return Err(CliError::Message(damage));
        }
        send(HIGHEST_ID_KEY, Some(format!(r#"{{"id":{highest_id}}}"#).as_bytes()));
        Ok(sent.and_then(|()| producer.flush())?)
    }

    pub(super) fn json(&self) -> Json {
        let Some(highest_id) = self.highest_id else { return Json::Null };
        let time = |it: Option<_>| it.and_then(time_of).map_or(Json::Null, Json::text);
        let backups = self.stored.backups.iter();
        let backups = backups.map(|it| [("number", it.number.into()), ("time", time(Some(it)))]);
        Json::object([
            ("backup", self.number.into()),
            ("backup_time", time(self.chosen())),
            ("backups", Json::list(backups.map(Json::object))),
            ("records", self.tally.records.into()),
            ("schemas", self.tally.schemas.len().into()),
            ("highest_id", highest_id.into()),
        ])
    }

    /// One line, or nothing.
    pub(super) fn text(&self) -> String {
        let Some(highest_id) = self.highest_id else { return String::new() };
        let content = self.chosen().map_or("no schemas".to_owned(), |backup| {
            format!(
                "{} in {}, from its backup {}{}",
                units::count(self.tally.schemas.len() as u64, "schema"),
                units::count(self.tally.records, "record"),
                backup.number,
                time_of(backup).map(|time| format!(" of {time}")).unwrap_or_default()
            )
        });
        format!(
            "Topic {SCHEMAS_TOPIC} gets {content}. \
             The built-in registry's new ids begin after {highest_id}.\n"
        )
    }
}

fn time_of(backup: &StoredSchemaBackup) -> Option<String> {
    backup.index.as_ref().ok().map(|index| timestamp::format(index.written_at))
}

/// A sentence about each missing object, and about an index that cannot be decoded.
fn faults_of(backup: &StoredSchemaBackup) -> Vec<String> {
    match &backup.index {
        Ok(_) => backup.missing.iter().map(|key| format!("the object {key} is missing")).collect(),
        Err(what) => vec![format!("the object {}{SCHEMA_INDEX} {what}", backup.folder)],
    }
}
