//! Broker startup on the first shard: checks the owner of the first log directory, determines how
//! the previous run ended, and finds its snapshots and write-ahead logs.

mod amendment;
mod directories;
mod formatted;
mod lanes;
mod restoration;
mod strays;
mod survey;
mod trimming;

use core::fmt;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use self::directories::Others;
use self::strays::Strays;
use self::survey::Survey;
use self::trimming::Trimming;
use super::journal::JournalStart;
use super::temporary;
use crate::consensus::METADATA_DIRECTORY;
use crate::io::{
    DirectoryEntry, DiskDone, DiskError, DiskOp, DiskRequest, DiskResult, EntryKind, FileName,
};
use crate::membership::GivenUp;
use crate::metadata::{CarriedRecord, DirectoryState, Image, SnapshotFault};
use crate::prng::Prng;
use crate::store::{
    CLEAN_MARKER, DELETED_SUFFIX, JOURNAL_DIRECTORY, KAFKA_REMEDY, META_BYTES_MAX, META_PROPERTIES,
    METADATA_LOG_POINTER, MetaProperties, MissingRecords, Owner, RESTORED_MARKER, Sources,
    WAL_DIRECTORY, clean_marker, has_kafka_run, journal_snapshot_index, partition_named,
    wal_id_named,
};
use crate::trace::Event;
use crate::types::{ClusterId, Lsn, NodeId, ShardId, Timestamp, Uuid};
use crate::wal::{Replayed, UNFINISHED_SUFFIX};

pub(crate) use self::directories::with_replacement_step;
pub use self::directories::{DIRECTORIES_DISK, FoundDirectory};

/// The [`Owner::Outside`] value that tags startup's disk requests for the first log directory and
/// for inspecting partition directories.
pub const BOOT_DISK: u32 = 0;
/// File created by Kafka's `storage format`.
const KAFKA_BOOTSTRAP: &str = "bootstrap.checkpoint";
const SNAPSHOT_BYTES_MAX: u64 = 1 << 31;

/// The purpose of a disk request that [`Boot`] issues. Used as the request's token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u32)]
enum BootRequest {
    ListRoot,
    ReadMeta,
    WriteMeta,
    RenameMeta,
    MakeWal,
    MakeMetadata,
    ReadMarker,
    SyncRoot,
    ListWal,
    ListMetadata,
    ReadSnapshot,
    WriteMarker,
    SyncMarker,
    /// Renames an old write-ahead log to mark it for deletion.
    RenameWal,
    SyncWals,
    /// Reads the topic id of a directory that belongs to no current partition.
    ReadOwner,
    /// A step in moving stray files aside before the recovery.
    SetAside,
    /// Cleanup whose result is ignored.
    Tidy,
    /// Lists the write-ahead log directory when `meta.properties` is missing.
    ListUnowned,
    RemoveRestored,
    ReadFormatted,
    /// Opens or cuts a file of an earlier write-ahead log.
    Trim,
}

const BOOT_REQUESTS: [BootRequest; 22] = [
    BootRequest::ListRoot,
    BootRequest::ReadMeta,
    BootRequest::WriteMeta,
    BootRequest::RenameMeta,
    BootRequest::MakeWal,
    BootRequest::MakeMetadata,
    BootRequest::ReadMarker,
    BootRequest::SyncRoot,
    BootRequest::ListWal,
    BootRequest::ListMetadata,
    BootRequest::ReadSnapshot,
    BootRequest::WriteMarker,
    BootRequest::SyncMarker,
    BootRequest::RenameWal,
    BootRequest::SyncWals,
    BootRequest::ReadOwner,
    BootRequest::SetAside,
    BootRequest::Tidy,
    BootRequest::ListUnowned,
    BootRequest::RemoveRestored,
    BootRequest::ReadFormatted,
    BootRequest::Trim,
];

/// A write-ahead log of a previous run.
#[derive(Clone, Debug)]
pub struct EarlierLog {
    pub wal_id: u64,
    pub directory: FileName,
    /// For a lane, the generation with which its replay starts.
    pub lane_generation: Option<u64>,
}

#[derive(Debug)]
pub enum BootOutput {
    /// Run this disk request. Pass the result to [`Boot::directory_answered`] if the request is
    /// tagged [`DIRECTORIES_DISK`], and otherwise to [`Boot::disk_answered`].
    Disk(DiskRequest),
    Log(Event),
    /// Get the cluster id from the quorum and pass it to [`Boot::write_meta`]. Only for a new node.
    NeedsClusterId,
    /// Have the shard read these write-ahead logs, and pass their content to [`Boot::replayed`].
    Replay {
        shard: ShardId,
        logs: Vec<EarlierLog>,
    },
    /// All startup checks have passed. Start the quorum, then call [`Boot::settle_directories`].
    Surveyed {
        image: Arc<Image>,
        sources: Box<Sources>,
    },
    /// Start the journal (the node's own record of metadata), and call [`Boot::snapshot_durable`] once
    /// the journal has written a snapshot.
    BeginJournal(JournalStart),
    /// Have the shard recover its partitions, then call [`Boot::shard_recovered`].
    Recover {
        shard: ShardId,
        image: Arc<Image>,
        sources: Box<Sources>,
        fences: Arc<[(u64, Lsn)]>,
        directories: Arc<[FoundDirectory]>,
    },
    /// All shards have recovered their partitions.
    Recovered,
    /// The clean-shutdown marker is durable.
    Stopped,
    Failed(String),
}

/// State machine for startup, from inspecting the log directories to recovered partitions. At
/// shutdown it writes the clean-shutdown marker.
#[derive(Debug)]
pub struct Boot {
    /// The first log directory.
    root: FileName,
    node: NodeId,
    is_member: bool,
    shards: u16,
    /// Set if deleted topics may still have objects in a bucket, which are found by their ids.
    pub keeps_removed_topics: bool,
    pub is_short_of_space: bool,
    outputs: VecDeque<BootOutput>,
    replayed: Vec<(u64, Result<Replayed, DiskError>)>,
    replays_missing: u16,
    recoveries_missing: u16,
    drains_missing: u16,
    stops_missing: u16,
    entries: Vec<DirectoryEntry>,
    others: Others,
    /// The usable log directories, starting with `root`.
    directories: Vec<FoundDirectory>,
    /// Log directories that were missing or unusable at startup.
    offline: Vec<DirectoryState>,
    /// Log directories that failed after startup.
    failed: BTreeSet<Uuid>,
    cluster_id: ClusterId,
    directory_id: Uuid,
    /// Set if the previous run shut down cleanly.
    clean: bool,
    /// Set if the previous run shut down cleanly with all log directories online. They then have
    /// all that it had in memory, and no segment ends in a partial write.
    pub(super) is_closed: bool,
    missing: MissingRecords,
    /// Known only to the run that finds the operator's marks. If it ends before it has registered,
    /// the stored registration makes the controller distrust all replicas.
    pub(super) given_up: Option<GivenUp>,
    /// The paths in `log.dirs` other than the first.
    configured: Vec<FileName>,
    wals: Vec<(u64, FileName)>,
    /// State with which startup resumes once the lanes of earlier runs are read.
    awaiting_lanes: Option<(Arc<Image>, Sources)>,
    /// Write-ahead logs that are renamed for deletion.
    doomed: Vec<FileName>,
    renames_missing: u32,
    /// Newest last.
    snapshots: Vec<String>,
    /// The newest damaged snapshot.
    damaged: Option<DamagedSnapshot>,
    image: Option<Image>,
    /// On a standalone broker without a journal: the carried records of Kafka's format step.
    formatted: Vec<CarriedRecord>,
    survey: Survey,
    trimming: Trimming,
    /// If startup had to change the metadata image: the state with which it resumes once the
    /// snapshot of that image is durable.
    amended: Option<(Arc<Image>, Sources)>,
    strays: Strays,
    /// The term that this run writes into its local metadata entries.
    term: u64,
    /// Set once a snapshot of this run is durable.
    has_snapshot: bool,
    /// When the write-ahead logs of earlier runs were read.
    replayed_at: Timestamp,
}

/// A snapshot that was corrupted after it was completely written and renamed.
#[derive(Debug, thiserror::Error)]
#[error(
    "the metadata snapshot {path} is damaged, and the write-ahead logs no longer have all \
     that is in it: restore this file from a copy. Without it the broker would go on with \
     older topics and settings, and delete records by them"
)]
struct DamagedSnapshot {
    path: FileName,
    /// Index of the last metadata entry in the snapshot.
    index: u64,
}

impl Boot {
    /// `root` is the first log directory, and `others` are the remaining ones.
    pub fn new(
        root: FileName,
        others: Vec<FileName>,
        node: NodeId,
        is_member: bool,
        shards: u16,
    ) -> Self {
        Self {
            root,
            node,
            is_member,
            shards,
            keeps_removed_topics: false,
            is_short_of_space: false,
            replays_missing: 0,
            recoveries_missing: shards,
            drains_missing: shards,
            stops_missing: shards,
            configured: others.clone(),
            others: Others::new(others.into_iter()),
            outputs: VecDeque::new(),
            replayed: Vec::new(),
            entries: Vec::new(),
            directories: Vec::new(),
            offline: Vec::new(),
            failed: BTreeSet::new(),
            cluster_id: ClusterId::default(),
            directory_id: Uuid::ZERO,
            clean: false,
            is_closed: false,
            missing: MissingRecords::None,
            given_up: None,
            wals: Vec::new(),
            awaiting_lanes: None,
            doomed: Vec::new(),
            renames_missing: 0,
            snapshots: Vec::new(),
            damaged: None,
            image: None,
            formatted: Vec::new(),
            survey: Survey::default(),
            trimming: Trimming::default(),
            amended: None,
            strays: Strays::default(),
            term: 1,
            has_snapshot: false,
            replayed_at: Timestamp::NONE,
        }
    }

    pub fn next_output(&mut self) -> Option<BootOutput> {
        self.outputs.pop_front()
    }

    /// The path and the id of the first log directory.
    pub fn first_directory(&self) -> (&FileName, Uuid) {
        (&self.root, self.directory_id)
    }

    pub fn was_stopped_cleanly(&self) -> bool {
        self.clean
    }

    /// What startup has not found, apart from the replicas that the operator has set aside.
    pub fn missing_records(&self) -> MissingRecords {
        if self.offline.is_empty() {
            self.missing
        } else {
            self.missing.max(MissingRecords::Offline)
        }
    }

    pub fn is_recovered(&self) -> bool {
        self.recoveries_missing == 0
    }

    /// Whether no data of earlier runs is left in old write-ahead logs or can be left in an offline
    /// log directory.
    pub fn is_drained(&self) -> bool {
        self.drains_missing == 0 && !self.has_offline()
    }

    pub fn directory_states(&self) -> Vec<DirectoryState> {
        let found =
            self.directories.iter().map(|FoundDirectory { directory, .. }| DirectoryState {
                id: directory.id,
                path: directory.path.to_string(),
                is_online: !self.failed.contains(&directory.id),
            });
        found.chain(self.offline.iter().cloned()).collect()
    }

    /// The offline directories that `log.dirs` no longer names.
    pub fn abandoned(&self) -> Vec<Uuid> {
        let is_named = |it: &DirectoryState| self.configured.iter().any(|path| **path == *it.path);
        self.offline.iter().filter(|it| !is_named(it)).map(|it| it.id).collect()
    }

    fn has_offline(&self) -> bool {
        !self.offline.is_empty() || !self.failed.is_empty()
    }

    pub fn is_restored(&self) -> bool {
        self.has(RESTORED_MARKER)
    }

    fn has(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry.name == name)
    }

    /// Returns a partition directory that another program has created, if there is one. Millstream
    /// creates the `wal` directory before any partition directory. If `wal` is missing, no
    /// partition directory can be Millstream's.
    fn partition_of_others(&self, root: &FileName, is_formatted: bool) -> Option<FileName> {
        let is_partition = |entry: &&DirectoryEntry| {
            entry.kind == EntryKind::Directory && partition_named(&entry.name).is_some()
        };
        // Search the other log directories only if the first is formatted or Kafka has run.
        // Otherwise their partitions suggest an unmounted first disk, which the caller reports.
        let others = self.others.readable().filter(|_| is_formatted || self.has_kafka_run());
        let all = std::iter::once((self.directory_id, root, &self.entries[..])).chain(others);
        all.filter(|_| !self.has(WAL_DIRECTORY)).find_map(|(_, path, entries)| {
            Some(path.join(&entries.iter().find(is_partition)?.name))
        })
    }

    fn has_kafka_run(&self) -> bool {
        has_kafka_run(&self.entries) || self.others.readable().any(|it| has_kafka_run(it.2))
    }

    fn ask_disk(&mut self, part: u32, token: u32, op: DiskOp) {
        let owner = Owner::Outside(part).encode();
        self.outputs.push_back(BootOutput::Disk(DiskRequest { owner, token, op }));
    }

    fn ask_outside(&mut self, asked: BootRequest, op: DiskOp) {
        self.ask_disk(BOOT_DISK, asked as u32, op);
    }

    fn log(&mut self, event: Event) {
        self.outputs.push_back(BootOutput::Log(event));
    }

    fn fail(&mut self, reason: impl fmt::Display) {
        self.outputs.push_back(BootOutput::Failed(reason.to_string()));
    }

    /// Records that a shard has recovered its partitions.
    pub fn shard_recovered(&mut self, missing: MissingRecords) {
        self.missing = self.missing.max(missing);
        self.recoveries_missing -= 1;
        if self.is_recovered() {
            self.outputs.push_back(BootOutput::Recovered);
        }
    }

    pub fn directory_failed(&mut self, id: Uuid) {
        self.failed.insert(id);
    }

    /// Records that a shard has stopped. After the last shard, writes the clean-shutdown marker.
    pub fn shard_stopped(&mut self) {
        self.stops_missing -= 1;
        if self.stops_missing == 0 {
            let bytes = clean_marker(self.node, self.has_offline());
            let path = self.root.join(CLEAN_MARKER);
            self.ask_outside(BootRequest::WriteMarker, DiskOp::WriteFile { path, bytes });
        }
    }

    fn look_at_root(&mut self) {
        let path = self.root.clone();
        self.ask_outside(BootRequest::ListRoot, DiskOp::List { path });
    }

    pub fn disk_answered(&mut self, prng: &mut Prng, token: u32, result: DiskResult) {
        let Some(&asked) = BOOT_REQUESTS.get(token as usize) else {
            return self.survey_answered(token, result);
        };
        let done = match (asked, result) {
            (BootRequest::Tidy, _) => return,
            (BootRequest::RemoveRestored, _) => return self.sync_root(BootRequest::Tidy),
            (BootRequest::ReadFormatted, result) => return self.formatted_read(result),
            (BootRequest::Trim, result) => return self.trim_answered(result),
            (_, Ok(done)) => done,
            (BootRequest::ReadSnapshot, Err(error)) => return self.snapshot_unreadable(error),
            (BootRequest::ReadOwner | BootRequest::ReadMarker, Err(_)) => {
                DiskDone::Bytes(Vec::new())
            }
            (_, Err(error)) => return self.boot_failed(asked, error),
        };
        match (asked, done) {
            (BootRequest::ListRoot, DiskDone::Listed(entries)) => self.root_listed(prng, entries),
            (BootRequest::ListUnowned, DiskDone::Listed(logs)) => self.unowned_listed(prng, &logs),
            (BootRequest::ReadMeta, DiskDone::Bytes(bytes)) => self.take_meta(&bytes),
            (BootRequest::WriteMeta, _) => {
                let from = self.root.join(&temporary(META_PROPERTIES));
                let to = self.root.join(META_PROPERTIES);
                self.ask_outside(BootRequest::RenameMeta, DiskOp::Rename { from, to });
            }
            (BootRequest::RenameMeta, _) => self.make_directories(),
            (BootRequest::MakeWal, _) => {
                let path = self.root.join(JOURNAL_DIRECTORY);
                self.ask_outside(BootRequest::MakeMetadata, DiskOp::CreateDirectory { path });
            }
            (BootRequest::MakeMetadata, _) => self.read_marker(),
            (BootRequest::ReadMarker, DiskDone::Bytes(bytes)) => {
                self.is_closed = bytes == clean_marker(self.node, false);
                self.sync_root(BootRequest::SyncRoot);
            }
            (BootRequest::SyncRoot, _) => {
                let path = self.root.join(WAL_DIRECTORY);
                self.ask_outside(BootRequest::ListWal, DiskOp::List { path });
            }
            (BootRequest::ListWal, DiskDone::Listed(entries)) => self.wal_listed(&entries),
            (BootRequest::ListMetadata, DiskDone::Listed(entries)) => {
                self.metadata_listed(&entries)
            }
            (BootRequest::ReadSnapshot, DiskDone::Bytes(bytes)) => self.take_snapshot(&bytes),
            (BootRequest::RenameWal, _) => self.wal_renamed(),
            (BootRequest::SyncWals, _) => self.remove_wals(),
            (BootRequest::ReadOwner, DiskDone::Bytes(bytes)) => self.owner_read(prng, &bytes),
            (BootRequest::SetAside, _) => self.continue_strays(),
            (BootRequest::WriteMarker, _) => self.sync_root(BootRequest::SyncMarker),
            (BootRequest::SyncMarker, _) => self.outputs.push_back(BootOutput::Stopped),
            (asked, done) => unreachable!("{asked:?} was answered by {done:?}"),
        }
    }

    fn boot_failed(&mut self, asked: BootRequest, error: DiskError) {
        let root = self.root.clone();
        self.fail(format_args!("the data directory {root} cannot be used ({asked:?}): {error}"));
    }

    fn refuse_member_directory(&mut self) {
        let root = self.root.clone();
        self.fail(format_args!(
            "{root} belongs to a node of a cluster: start it with its settings for the cluster (a \
             CONTROLLER listener, controller.quorum.voters or --join), or with an empty directory"
        ));
    }

    fn root_listed(&mut self, prng: &mut Prng, entries: Vec<DirectoryEntry>) {
        let root = self.root.clone();
        self.entries = entries;
        let has_metadata_log = self.has(METADATA_DIRECTORY) || self.has(METADATA_LOG_POINTER);
        let is_formatted = self.is_member && (self.has(KAFKA_BOOTSTRAP) || has_metadata_log);
        if self.is_member {
            self.entries.retain(|entry| entry.name != METADATA_DIRECTORY);
        } else if has_metadata_log && self.has(WAL_DIRECTORY) {
            return self.refuse_member_directory();
        }
        if let Some(path) = self.partition_of_others(&root, is_formatted) {
            let remedy = match self.has_kafka_run() {
                true => KAFKA_REMEDY,
                false => {
                    "They are the files of another broker, such as Apache Kafka, or the directory \
                          \"wal\" is lost: put it back, or start with empty log directories"
                }
            };
            return self.fail(format_args!(
                "{path} has the files of a partition, but none of the log directories has its \
                 write-ahead logs. Nothing was changed. {remedy}"
            ));
        }
        if !self.has(WAL_DIRECTORY)
            && !is_formatted
            && let Some(owned) = self.others.owned().cloned()
        {
            return self.fail(format_args!(
                "{owned} belongs to a broker, but none of the log directories has its write-ahead \
                 logs and metadata: mount the disk that has them, or name it in log.dirs"
            ));
        }
        if self.has(META_PROPERTIES) {
            let (path, bytes_max) = (root.join(META_PROPERTIES), META_BYTES_MAX);
            return self.ask_outside(BootRequest::ReadMeta, DiskOp::ReadFile { path, bytes_max });
        }
        if self.has(WAL_DIRECTORY) {
            return self.ask_outside(
                BootRequest::ListUnowned,
                DiskOp::List { path: root.join(WAL_DIRECTORY) },
            );
        }
        let (cluster_id, directory_id) =
            (Uuid::from_random(|| prng.next_u64()), Uuid::from_random(|| prng.next_u64()));
        self.directory_id = directory_id;
        if self.is_member {
            self.outputs.push_back(BootOutput::NeedsClusterId);
        } else {
            self.write_meta(cluster_id.into());
        }
    }

    /// Handles the listing of the `wal` directory when `meta.properties` is missing. If `wal` is
    /// empty, the log directory counts as new: a power loss during the first startup can leave an
    /// empty `wal` without `meta.properties`.
    fn unowned_listed(&mut self, prng: &mut Prng, logs: &[DirectoryEntry]) {
        let root = self.root.clone();
        if !logs.is_empty() {
            return self.fail(format_args!(
                "{root} has data but no {META_PROPERTIES}: it cannot be told whose it is; put the \
                 file back, or start with an empty directory"
            ));
        }
        let mut entries = std::mem::take(&mut self.entries);
        entries.retain(|entry| entry.name != WAL_DIRECTORY);
        self.root_listed(prng, entries);
    }

    /// Writes `meta.properties` into a new directory, once the cluster id is known.
    pub fn write_meta(&mut self, cluster_id: ClusterId) {
        self.cluster_id = cluster_id;
        let bytes = self.first_properties().encode();
        let path = self.root.join(&temporary(META_PROPERTIES));
        self.ask_outside(BootRequest::WriteMeta, DiskOp::WriteFile { path, bytes });
    }

    fn take_meta(&mut self, bytes: &[u8]) {
        let root = self.root.clone();
        let properties = match MetaProperties::parse(bytes) {
            Ok(properties) => properties,
            Err(problem) => return self.fail(format_args!("{root}/{META_PROPERTIES} {problem}")),
        };
        if let Err(reason) = properties.check_node(&root, self.node) {
            return self.fail(reason);
        }
        let MetaProperties { cluster_id, directory_id, .. } = properties;
        self.cluster_id = cluster_id;
        self.directory_id = directory_id;
        self.make_directories();
    }

    fn make_directories(&mut self) {
        let path = self.root.join(WAL_DIRECTORY);
        self.ask_outside(BootRequest::MakeWal, DiskOp::CreateDirectory { path });
    }

    /// Reads the clean-shutdown marker, if there is one, but does not remove it yet. Startup may
    /// still fail a check, and without the marker the next startup would assume a crash.
    fn read_marker(&mut self) {
        self.clean = self.has(CLEAN_MARKER);
        if !self.clean {
            return self.sync_root(BootRequest::SyncRoot);
        }
        let (path, bytes_max) = (self.root.join(CLEAN_MARKER), META_BYTES_MAX);
        self.ask_outside(BootRequest::ReadMarker, DiskOp::ReadFile { path, bytes_max });
    }

    fn sync_root(&mut self, asked: BootRequest) {
        self.ask_outside(asked, DiskOp::SyncDirectory { path: self.root.clone() });
    }

    /// Removes the `restored` marker file. Call once the cluster knows that this node has lost
    /// records.
    pub fn remove_restored_marker(&mut self) {
        if self.is_restored() {
            let path = self.root.join(RESTORED_MARKER);
            self.ask_outside(BootRequest::RemoveRestored, DiskOp::Remove { path });
        }
    }

    fn wal_listed(&mut self, entries: &[DirectoryEntry]) {
        let parent = self.root.join(WAL_DIRECTORY);
        let is_waste = |name: &str| {
            let mut suffixes = [DELETED_SUFFIX, UNFINISHED_SUFFIX].into_iter();
            suffixes.any(|suffix| name.strip_suffix(suffix).and_then(wal_id_named).is_some())
        };
        for entry in entries.iter().filter(|entry| is_waste(&entry.name)) {
            let path = parent.join(&entry.name);
            self.ask_outside(BootRequest::Tidy, DiskOp::RemoveDirectory { path });
        }
        let wals = entries.iter().filter_map(|entry| {
            let wal_id = wal_id_named(&entry.name)?;
            (entry.kind == EntryKind::Directory).then(|| (wal_id, parent.join(&entry.name)))
        });
        self.wals = wals.collect();
        let path = self.root.join(JOURNAL_DIRECTORY);
        self.ask_outside(BootRequest::ListMetadata, DiskOp::List { path });
    }

    fn metadata_listed(&mut self, entries: &[DirectoryEntry]) {
        let names = entries.iter().map(|entry| entry.name.clone());
        self.snapshots = names.filter(|name| journal_snapshot_index(name).is_some()).collect();
        self.read_snapshot();
    }

    /// Reads the newest snapshot that has not been tried.
    fn read_snapshot(&mut self) {
        let Some((path, _)) = self.newest_snapshot() else { return self.read_formatted() };
        let bytes_max = SNAPSHOT_BYTES_MAX;
        self.ask_outside(BootRequest::ReadSnapshot, DiskOp::ReadFile { path, bytes_max });
    }

    /// The path and last entry index of the newest snapshot that has not been tried.
    fn newest_snapshot(&self) -> Option<(FileName, u64)> {
        let parent = self.root.join(JOURNAL_DIRECTORY);
        let name = self.snapshots.last()?;
        Some((parent.join(name), journal_snapshot_index(name)?))
    }

    fn snapshot_unreadable(&mut self, error: DiskError) {
        let (path, _) = self.newest_snapshot().expect("it was asked for");
        self.fail(format_args!(
            "the metadata snapshot {path} cannot be read: {error}. Let the broker's user read it, or \
             restore it from a copy"
        ));
    }

    fn take_snapshot(&mut self, bytes: &[u8]) {
        let own = self.cluster_id;
        let (path, index) = self.newest_snapshot().expect("it was asked for");
        match Image::decode_snapshot(bytes) {
            Ok(mut image) if image.cluster_id.digest() == own.digest() => {
                image.cluster_id = own;
                self.image = Some(image);
                self.read_formatted();
            }
            Ok(image) => {
                let (root, theirs) = (self.root.clone(), image.cluster_id);
                self.fail(format_args!(
                    "{root}/{META_PROPERTIES} names the cluster {own}, but the data are of the \
                     cluster {theirs}: put the right file back, or start with an empty directory"
                ));
            }
            Err(SnapshotFault::Damaged) => {
                // Try the previous snapshot: the write-ahead logs may still have all later entries.
                self.damaged.get_or_insert(DamagedSnapshot { path, index });
                self.snapshots.pop();
                self.read_snapshot();
            }
            Err(fault) => self.fail(format_args!("{path} {fault}")),
        }
    }

    fn booted(&mut self) {
        let log = |(wal_id, directory)| EarlierLog { wal_id, directory, lane_generation: None };
        self.replay(self.wals.iter().cloned().map(log).collect());
    }

    /// Distributes write-ahead logs among the shards for replay.
    fn replay(&mut self, logs: Vec<EarlierLog>) {
        let shards = usize::from(self.shards);
        let mut orders = vec![Vec::new(); shards];
        for (index, log) in logs.into_iter().enumerate() {
            orders[index % shards].push(log);
        }
        self.replays_missing = self.shards;
        for (shard, logs) in (0..self.shards).zip(orders) {
            self.outputs.push_back(BootOutput::Replay { shard: ShardId::new(shard), logs });
        }
    }

    /// Renames an obsolete write-ahead log before it is deleted. If a crash interrupts the
    /// deletion, the new name keeps the next startup from replaying the remains.
    fn doom_wal(&mut self, wal_id: u64) {
        let (parent, name) = (self.root.join(WAL_DIRECTORY), crate::wal::directory_name(wal_id));
        let (from, to) = (parent.join(&name), parent.join(&format!("{name}{DELETED_SUFFIX}")));
        self.doomed.push(to.clone());
        self.renames_missing += 1;
        self.ask_outside(BootRequest::RenameWal, DiskOp::Rename { from, to });
    }

    fn wal_renamed(&mut self) {
        self.renames_missing -= 1;
        if self.renames_missing == 0 {
            let path = self.root.join(WAL_DIRECTORY);
            self.ask_outside(BootRequest::SyncWals, DiskOp::SyncDirectory { path });
        }
    }

    fn remove_wals(&mut self) {
        // The claims on earlier lanes are durably gone now, so the lanes need no rename.
        for path in std::mem::take(&mut self.doomed).into_iter().chain(self.earlier_lanes()) {
            self.ask_outside(BootRequest::Tidy, DiskOp::RemoveDirectory { path });
        }
    }
}
