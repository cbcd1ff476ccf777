//! Reads the parts of a data directory other than segments: ids, metadata and write-ahead logs.

use std::collections::BTreeMap;
use std::fs::File;

use rustix::fs::{FlockOperation, flock};

use super::directories::Directories;
use crate::cli::CliError;
use crate::cli::files::{self, Files};
use crate::cli::json::Json;
use crate::cli::metadata_home::stored_node;
use crate::io::{DiskError, FileName};
use crate::log::{Finding, LogSurvey};
use crate::metadata::{Image, SnapshotFault};
use crate::migration::{BlockingFiles as _, Disk, replay_lane, replay_log, with_journal_entries};
use crate::store::{
    CLEAN_MARKER, LOCK_FILE, LastUse, PartitionSource, Sources, clean_marker,
    refuse_partitions_of_kafka,
};
use crate::types::{ClusterId, Instant, Now, Timestamp, TopicPartition, Uuid};
use crate::wal::{EntryKind as LogEntryKind, Replayed};

pub(super) const META_PROPERTIES: &str = "meta.properties";
const SMALL_FILE_BYTES_MAX: u64 = 1 << 31;

/// Summary of one write-ahead log, or the error from reading it.
#[derive(Debug)]
struct WriteAheadLog {
    name: String,
    files: usize,
    file_bytes: u64,
    summary: Result<Vec<(String, Json)>, String>,
}

/// The state read from a data directory.
#[derive(Debug, Default)]
pub(super) struct Contents {
    properties: Vec<(String, String)>,
    clean: bool,
    pub(super) directories: Directories,
    /// The metadata image, or `None` if it cannot be read.
    pub(super) image: Option<Image>,
    snapshots: usize,
    logs: Vec<WriteAheadLog>,
    /// The entries of the write-ahead logs, grouped by partition.
    pub(super) sources: Sources,
    /// The partitions whose files do not match the metadata and the write-ahead logs. The string is
    /// the error message, if the mismatch would make startup fail.
    pub(super) findings: BTreeMap<TopicPartition, (Finding, Option<String>)>,
    /// Warnings to print for the user.
    pub(super) warnings: Vec<String>,
}

impl Contents {
    pub(super) fn read(root: &FileName) -> Result<Self, CliError> {
        let unreadable = |error: DiskError| failure!("{root}: {error}");
        let entries = files::list(root).map_err(unreadable)?;
        let has = |name: &str| entries.iter().any(|entry| entry.name == name);
        if !has(META_PROPERTIES) {
            bail!("{root} has no {META_PROPERTIES}: it is not the data directory of a broker");
        }
        for path in ["wal", "metadata"].map(|name| root.join(name)) {
            if matches!(files::list(&path), Err(DiskError::Permission)) {
                bail!(
                    "{path} is readable only by the broker's user: run this command as that user"
                );
            }
        }
        let properties = files::read_file(&root.join(META_PROPERTIES), SMALL_FILE_BYTES_MAX);
        let properties = properties_of(&properties.map_err(unreadable)?);
        let mut contents = Self { properties, clean: has(CLEAN_MARKER), ..Self::default() };
        let is_running = has(LOCK_FILE) && is_locked(&root.join(LOCK_FILE));
        if is_running {
            contents.warnings.push(format!(
                "a broker is running on {root}: its files change while they are read"
            ));
        }
        contents.read_logs(&root.join("wal"));
        contents.read_journal(&root.join("metadata"));
        let own = contents.property("directory.id").and_then(|id| id.parse().ok());
        let image = contents.image.as_ref();
        contents.directories = Directories::of(root, own.unwrap_or(Uuid::ZERO), image);
        contents.read_lanes();
        contents.check_topics();
        let missing = contents.directories.missing();
        let missing = missing.map(|path| format!("the log directory {path} is missing"));
        contents.warnings.extend(missing.collect::<Vec<_>>());
        // Check partition files only if no broker runs: they would be newer than the logs read
        // above.
        if !is_running && contents.logs.iter().all(|log| log.summary.is_ok()) {
            contents.survey(root);
        }
        Ok(contents)
    }

    fn survey(&mut self, root: &FileName) {
        let node = stored_node(root);
        let marker = files::read_file(&root.join(CLEAN_MARKER), SMALL_FILE_BYTES_MAX).ok();
        let is_closed = node.is_some_and(|node| marker == Some(clean_marker(node, false)));
        let Some(image) = &self.image else { return };
        let lacks_logs = self.logs.is_empty() && !image.is_member;
        let is_local = |topic: &str, index| image.has_local_replica(topic, index);
        for directory in self.directories.found().filter(|it| it.has_kafka_run) {
            let names = directory.names.iter().map(String::as_str);
            let refusal = refuse_partitions_of_kafka(&directory.path, names, is_local);
            self.warnings.extend(refusal.map(|reason| format!("a start would fail: {reason}")));
        }
        for topic in image.topics() {
            for (id, state) in topic.states() {
                let Some(home) = self.directories.get(state.log_directory) else { continue };
                let is_closed = is_closed && !image.is_offline(state);
                let mut empty = PartitionSource::default();
                empty.keep_generation(id, state.replica_generation);
                let source = self.sources.partitions.get(&id).unwrap_or(&empty);
                let is_lost = self.sources.has_lost_checkpoint && source.record_bytes.is_none();
                let lacks_logs =
                    lacks_logs || is_lost || self.sources.lost_lanes.contains(&state.log_directory);
                let last_use = LastUse { is_closed, has_kafka_run: home.has_kafka_run, lacks_logs };
                let path = home.path.join(&format!("{}-{}", topic.name, id.partition));
                let finding = match survey(source.survey(path.clone(), topic.id, last_use)) {
                    Finding::Fits if is_lost && source.lacks_beginning() => Finding::StrayDirectory,
                    finding => finding,
                };
                let refusal = last_use.refusal(&path, &finding);
                self.warnings.push(match (&refusal, &finding) {
                    (Some(reason), _) => format!("a start would fail: {reason}"),
                    (_, Finding::Fits) => continue,
                    (_, Finding::StraySegments(files)) => {
                        format!(
                            "a start would set aside these files of {path}: {}",
                            files.join(", ")
                        )
                    }
                    _ => format!("a start would set aside {path}"),
                });
                self.findings.insert(id, (finding, refusal));
            }
        }
    }

    fn property(&self, name: &str) -> Option<&str> {
        let found = self.properties.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }

    fn read_logs(&mut self, parent: &FileName) {
        let mut replayed = Vec::new();
        for entry in files::list(parent).unwrap_or_default() {
            let Ok(wal_id) = u64::from_str_radix(&entry.name, 16) else { continue };
            let directory = parent.join(&entry.name);
            let log = replay_log(Disk(&Files::ReadOnly), &directory);
            replayed.extend(self.list_log(entry.name, &directory, log).map(|log| (wal_id, log)));
        }
        match Sources::of(replayed, Now::new(Instant::new(0), Timestamp::NONE)) {
            Ok(sources) => self.sources = sources,
            Err(damaged) => self.warnings.push(format!("a start would fail: {damaged}")),
        }
    }

    /// Reads the claimed lanes of the log directories that are present.
    fn read_lanes(&mut self) {
        let mut replayed = Vec::new();
        for claim in self.sources.lanes.clone() {
            let Some(home) = self.directories.get(claim.directory) else { continue };
            let (directory, disk) = (claim.path(&home.path), Disk(&Files::ReadOnly));
            let log = replay_lane(disk, &claim, &home.path);
            let log = self.list_log(directory.to_string(), &directory, log);
            replayed.extend(log.map(|log| (claim.wal_id, log)));
        }
        let now = Now::new(Instant::new(0), Timestamp::NONE);
        if let Err(damaged) = self.sources.add_lanes(replayed, now) {
            self.warnings.push(format!("a start would fail: {damaged}"));
        }
    }

    /// Adds a write-ahead log to the report, and returns it if it could be read.
    fn list_log(
        &mut self,
        name: String,
        directory: &FileName,
        log: Result<Replayed, String>,
    ) -> Option<Replayed> {
        if let Err(error) = &log {
            self.warnings.push(format!("a start would fail: {error}"));
        }
        let mut files = files::list(directory).unwrap_or_default();
        files.retain(|file| file.name.ends_with(".wal"));
        let file_bytes = files.iter().map(|file| file.len).sum();
        let summary = log.as_ref().map(summary).map_err(String::clone);
        self.logs.push(WriteAheadLog { name, files: files.len(), file_bytes, summary });
        log.ok()
    }

    /// Loads the newest intact snapshot of the journal and applies the entries after it.
    fn read_journal(&mut self, parent: &FileName) {
        let names = files::list(parent).unwrap_or_default().into_iter().map(|entry| entry.name);
        let snapshots: Vec<String> = names.filter(|name| name.ends_with(".snapshot")).collect();
        self.snapshots = snapshots.len();
        let cluster_id = self.property("cluster.id").and_then(ClusterId::parse);
        let mut whole = snapshots.iter().rev().filter_map(|name| {
            let path = parent.join(name);
            match Image::decode_snapshot(&files::read_file(&path, SMALL_FILE_BYTES_MAX).ok()?) {
                Err(SnapshotFault::Damaged) => None,
                other => Some(other.map_err(|fault| format!("{path} {fault}"))),
            }
        });
        let image = whole.next().unwrap_or_else(|| Ok(Image::new(cluster_id.unwrap_or_default())));
        if cluster_id.is_none() {
            self.warnings.push(format!("a start would fail: {META_PROPERTIES} has no cluster.id"));
        }
        match image.and_then(|image| with_journal_entries(image, &self.sources.metadata)) {
            Ok(image) => self.image = Some(image),
            Err(error) => self.warnings.push(format!("a start would fail: {error}")),
        }
    }

    fn check_topics(&mut self) {
        if let Some(image) = &self.image {
            // Startup ignores the entries of replicas that this node no longer hosts.
            for (id, source) in &mut self.sources.partitions {
                let topic = image.topic(id.topic);
                if let Some(state) =
                    topic.and_then(|it| it.partitions.get(id.partition.get() as usize))
                {
                    source.keep_generation(*id, state.replica_generation);
                }
            }
            let unknown =
                self.sources.partitions.keys().filter(|id| {
                    image.topic(id.topic).is_none() && !image.removed.contains(&id.topic)
                });
            self.warnings.extend(unknown.map(|id| {
                format!(
                    "a start would fail: the write-ahead logs have entries of topic {} partition \
                     {}, which the metadata does not know",
                    id.topic, id.partition
                )
            }));
        }
    }

    pub(super) fn identity(&self) -> Json {
        let mut fields: Vec<(String, Json)> =
            self.properties.iter().map(|(name, value)| (name.clone(), Json::text(value))).collect();
        fields.push(("clean_shutdown".to_owned(), Json::Bool(self.clean)));
        Json::Object(fields)
    }

    pub(super) fn metadata(&self) -> Json {
        let Some(image) = &self.image else { return Json::Null };
        Json::object([
            ("snapshots", self.snapshots.into()),
            ("term", image.at.term.into()),
            ("index", image.at.index.into()),
            ("topics", image.topic_count().into()),
            ("next_producer_id", image.next_producer_id.get().into()),
            ("carried_records", carried_records(image)),
        ])
    }

    pub(super) fn write_ahead_logs(&self) -> Json {
        Json::list(self.logs.iter().map(|log| {
            let mut fields = vec![
                ("id".to_owned(), Json::text(&log.name)),
                ("files".to_owned(), log.files.into()),
                ("file_bytes".to_owned(), log.file_bytes.into()),
            ];
            match &log.summary {
                Ok(summary) => fields.extend(summary.iter().cloned()),
                Err(error) => fields.push(("error".to_owned(), Json::text(error))),
            }
            Json::Object(fields)
        }))
    }
}

/// The kind and key of each carried record. The values are left out: they may be credentials.
fn carried_records(image: &Image) -> Json {
    let mut rows = Vec::from_iter(image.carried.iter().map(|it| (it.kind_name(), it.key_text())));
    rows.sort_unstable();
    let row = |(kind, key)| Json::object([("kind", Json::text(kind)), ("key", Json::Text(key))]);
    Json::list(rows.into_iter().map(row))
}

pub(super) fn properties_of(bytes: &[u8]) -> Vec<(String, String)> {
    let text = String::from_utf8_lossy(bytes);
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let pairs = lines.filter_map(|line| line.split_once('='));
    pairs.map(|(name, value)| (name.trim().to_owned(), value.trim().replace("\\=", "="))).collect()
}

/// Returns true if a broker holds the lock. The only way to test this is to take the lock briefly.
fn is_locked(path: &FileName) -> bool {
    let Ok(file) = File::open(&**path) else { return false };
    flock(&file, FlockOperation::NonBlockingLockShared).is_err()
}

fn summary(log: &Replayed) -> Vec<(String, Json)> {
    let count = |kind| log.entries.iter().filter(|entry| entry.meta.kind == kind).count();
    let bytes: usize = log.entries.iter().map(|entry| entry.payload.len()).sum();
    let last = log.entries.last().map_or(0, |entry| entry.lsn.get());
    let checkpoint = log.slot.as_ref().map_or(Json::Null, |slot| slot.number.into());
    Json::fields([
        ("checkpoint", checkpoint),
        ("entries", log.entries.len().into()),
        ("last_entry", last.into()),
        ("payload_bytes", bytes.into()),
        ("appends", count(LogEntryKind::Append).into()),
        ("carries", count(LogEntryKind::Carry).into()),
        ("truncations", count(LogEntryKind::Truncate).into()),
        ("log_starts", count(LogEntryKind::LogStart).into()),
        ("metadata", count(LogEntryKind::Metadata).into()),
        ("fences", count(LogEntryKind::Fence).into()),
        ("states", count(LogEntryKind::State).into()),
        ("syncs", count(LogEntryKind::Synced).into()),
        ("torn", Json::Bool(log.torn)),
    ])
}

/// Checks one partition's files as startup would.
fn survey(mut machine: LogSurvey) -> Finding {
    while let Some(op) = machine.ask() {
        machine.completed(Files::ReadOnly.perform(op));
    }
    machine.finding()
}
