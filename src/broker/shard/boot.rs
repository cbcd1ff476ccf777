//! The first shard's look at the first log directory: whose it is, how the last life ended, and what is
//! left of it.

mod amendment;
mod survey;

use core::fmt;
use std::collections::BTreeSet;
use std::sync::Arc;

use self::survey::Survey;
use super::directories::{FoundDirectory, Others};
use super::meta_properties::{META_BYTES_MAX, META_PROPERTIES, MetaProperties};
use super::strays::Strays;
use super::{Effect, Exit, Message, Shard};
use crate::consensus::METADATA_DIRECTORY;
use crate::io::{
    DirectoryEntry, DiskDone, DiskError, DiskOp, DiskQueue, DiskResult, EntryKind, FileName,
};
use crate::metadata::{DirectoryState, Image, SnapshotFault};
use crate::node::{METADATA, snapshot_index, temporary};
use crate::store::{DELETED_SUFFIX, Owner, Sources, clean_marker, has_kafka_run};
use crate::types::{ClusterId, Now, ShardId, Uuid};
use crate::wal::UNFINISHED_SUFFIX;

/// There after a clean stop only.
pub(super) const CLEAN_MARKER: &str = "clean-shutdown";
/// The operator creates it in a directory that comes from a backup.
const RESTORED_MARKER: &str = "restored";
pub(super) const WAL: &str = "wal";
/// Kafka's `storage format` leaves it.
const KAFKA_BOOTSTRAP: &str = "bootstrap.checkpoint";
const SNAPSHOT_BYTES_MAX: u64 = 1 << 31;
/// What the first shard asked the disk for, outside of its store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u32)]
pub(super) enum Asked {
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
    /// An old write-ahead log gets a name that says that it goes.
    RenameWal,
    SyncWals,
    /// Whose a directory is that no topic of today has.
    ReadOwner,
    /// One of the changes that precede the recovery.
    SetAside,
    /// Nobody waits for it.
    Tidy,
    /// The directory of the write-ahead logs, where there is no `meta.properties`.
    ListUnowned,
    RemoveRestored,
}

const ASKED: [Asked; 20] = [
    Asked::ListRoot,
    Asked::ReadMeta,
    Asked::WriteMeta,
    Asked::RenameMeta,
    Asked::MakeWal,
    Asked::MakeMetadata,
    Asked::ReadMarker,
    Asked::SyncRoot,
    Asked::ListWal,
    Asked::ListMetadata,
    Asked::ReadSnapshot,
    Asked::WriteMarker,
    Asked::SyncMarker,
    Asked::RenameWal,
    Asked::SyncWals,
    Asked::ReadOwner,
    Asked::SetAside,
    Asked::Tidy,
    Asked::ListUnowned,
    Asked::RemoveRestored,
];

/// What was found.
#[derive(Debug, Default)]
pub(super) struct Boot {
    pub(super) entries: Vec<DirectoryEntry>,
    pub(super) others: Others,
    /// The log directories that can be used, the first one first.
    pub(super) directories: Vec<FoundDirectory>,
    /// Those that cannot be, and have partitions.
    pub(super) offline: Vec<DirectoryState>,
    /// Those that failed later.
    pub(super) failed: BTreeSet<Uuid>,
    pub(super) cluster_id: ClusterId,
    pub(super) directory_id: Uuid,
    /// The last life ended as it should.
    pub(super) clean: bool,
    /// It also had all its log directories, so no segment has a torn tail.
    is_closed: bool,
    /// Recovery may have missed acknowledged records.
    pub(super) has_lost_records: bool,
    /// The paths in `log.dirs` beside the first.
    configured: Vec<FileName>,
    pub(super) wals: Vec<(u64, FileName)>,
    /// Write-ahead logs that are on their way out.
    doomed: Vec<FileName>,
    renames_missing: u32,
    /// Newest last.
    pub(super) snapshots: Vec<String>,
    /// The newest one that is damaged.
    pub(super) damaged: Option<DamagedSnapshot>,
    pub(super) image: Option<Image>,
    pub(super) survey: Survey,
    /// What the start goes on with once the snapshot of an amended image is durable.
    pub(super) amended: Option<(Arc<Image>, Sources)>,
    pub(super) strays: Strays,
    /// The term of the journal entries of this run.
    pub(super) term: u64,
    /// Set once a snapshot of this run is durable.
    pub(super) has_snapshot: bool,
}

/// A snapshot that had its name, so it was whole, and is not any more.
#[derive(Debug)]
pub(super) struct DamagedSnapshot {
    pub(super) path: FileName,
    /// The last entry of the metadata log in it.
    pub(super) index: u64,
}

impl fmt::Display for DamagedSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, .. } = self;
        write!(
            f,
            "the metadata snapshot {path} is damaged, and the write-ahead logs no longer have all \
             that is in it: restore this file from a copy. Without it the broker would go on with \
             older topics and settings, and delete records by them"
        )
    }
}

fn wal_id_named(name: &str) -> Option<u64> {
    u64::from_str_radix(name, 16).ok().filter(|_| name.len() == 16)
}

/// The topic and the partition whose directory has this name.
pub(super) fn partition_named(name: &str) -> Option<(&str, u32)> {
    let (topic, partition) = name.rsplit_once('-')?;
    Some((topic, partition.parse().ok()?))
}

impl Boot {
    /// For a broker that has these log directories beside the first.
    pub(super) fn new(others: Vec<FileName>) -> Self {
        Self {
            configured: others.clone(),
            others: Others::new(others.into_iter()),
            ..Self::default()
        }
    }

    pub(super) fn directory_states(&self) -> Vec<DirectoryState> {
        let found =
            self.directories.iter().map(|FoundDirectory { directory, .. }| DirectoryState {
                id: directory.id,
                path: directory.path.to_string(),
                is_online: !self.failed.contains(&directory.id),
            });
        found.chain(self.offline.iter().cloned()).collect()
    }

    /// The offline directories that `log.dirs` no longer names.
    pub(super) fn abandoned(&self) -> Vec<Uuid> {
        let is_named = |it: &DirectoryState| self.configured.iter().any(|path| **path == *it.path);
        self.offline.iter().filter(|it| !is_named(it)).map(|it| it.id).collect()
    }

    pub(super) fn has_offline(&self) -> bool {
        !self.offline.is_empty() || !self.failed.is_empty()
    }

    pub(super) fn is_restored(&self) -> bool {
        self.has(RESTORED_MARKER)
    }

    fn has(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry.name == name)
    }

    /// A partition's directory where no broker of ours can have made one: the write-ahead log is
    /// there before the first partition.
    fn partition_of_others(&self, root: &FileName, is_formatted: bool) -> Option<FileName> {
        let is_partition = |entry: &&DirectoryEntry| {
            entry.kind == EntryKind::Directory && partition_named(&entry.name).is_some()
        };
        // Beside an unformatted first directory, the others rather point to a disk that is not mounted.
        let others = self.others.readable().filter(|_| is_formatted || self.has_kafka_run());
        let all = std::iter::once((self.directory_id, root, &self.entries[..])).chain(others);
        all.filter(|_| !self.has(WAL)).find_map(|(_, path, entries)| {
            Some(path.join(&entries.iter().find(is_partition)?.name))
        })
    }

    fn has_kafka_run(&self) -> bool {
        has_kafka_run(&self.entries) || self.others.readable().any(|it| has_kafka_run(it.2))
    }
}

impl Shard {
    pub(super) fn ask_outside(&mut self, asked: Asked, op: DiskOp) {
        let owner = Owner::Outside(0).encode();
        DiskQueue::new(owner, &mut self.disk_requests).push(asked as u32, op);
    }

    pub(super) fn root(&self) -> FileName {
        self.director.as_ref().expect("only the first shard boots").root.clone()
    }

    pub(super) fn boot(&mut self) -> &mut Boot {
        &mut self.director.as_mut().expect("only the first shard boots").boot
    }

    pub(super) fn begin(&mut self, _now: Now) {
        if self.director.is_some() {
            self.look_at_directories();
        }
    }

    pub(super) fn look_at_root(&mut self) {
        let path = self.root();
        self.ask_outside(Asked::ListRoot, DiskOp::List { path });
    }

    pub(super) fn boot_answered(&mut self, now: Now, token: u32, result: DiskResult) {
        let Some(&asked) = ASKED.get(token as usize) else {
            return self.survey_answered(now, token, result);
        };
        let done = match (asked, result) {
            (Asked::Tidy, _) => return,
            (Asked::RemoveRestored, _) => {
                return self.ask_outside(Asked::Tidy, DiskOp::SyncDirectory { path: self.root() });
            }
            (_, Ok(done)) => done,
            (Asked::ReadSnapshot, Err(error)) => return self.snapshot_unreadable(error),
            (Asked::ReadOwner | Asked::ReadMarker, Err(_)) => DiskDone::Bytes(Vec::new()),
            (_, Err(error)) => return self.boot_failed(asked, error),
        };
        match (asked, done) {
            (Asked::ListRoot, DiskDone::Listed(entries)) => self.root_listed(now, entries),
            (Asked::ListUnowned, DiskDone::Listed(logs)) => self.unowned_listed(now, &logs),
            (Asked::ReadMeta, DiskDone::Bytes(bytes)) => self.take_meta(&bytes),
            (Asked::WriteMeta, _) => {
                let root = self.root();
                let (from, to) =
                    (root.join(&temporary(META_PROPERTIES)), root.join(META_PROPERTIES));
                self.ask_outside(Asked::RenameMeta, DiskOp::Rename { from, to });
            }
            (Asked::RenameMeta, _) => self.make_directories(),
            (Asked::MakeWal, _) => {
                let path = self.root().join(METADATA);
                self.ask_outside(Asked::MakeMetadata, DiskOp::CreateDirectory { path });
            }
            (Asked::MakeMetadata, _) => self.read_marker(),
            (Asked::ReadMarker, DiskDone::Bytes(bytes)) => {
                self.boot().is_closed = bytes == clean_marker(self.parts.identity.node, false);
                let path = self.root();
                self.ask_outside(Asked::SyncRoot, DiskOp::SyncDirectory { path });
            }
            (Asked::SyncRoot, _) => {
                let path = self.root().join(WAL);
                self.ask_outside(Asked::ListWal, DiskOp::List { path });
            }
            (Asked::ListWal, DiskDone::Listed(entries)) => self.wal_listed(&entries),
            (Asked::ListMetadata, DiskDone::Listed(entries)) => self.metadata_listed(&entries),
            (Asked::ReadSnapshot, DiskDone::Bytes(bytes)) => self.take_snapshot(&bytes),
            (Asked::RenameWal, _) => self.wal_renamed(),
            (Asked::SyncWals, _) => self.remove_wals(),
            (Asked::ReadOwner, DiskDone::Bytes(bytes)) => self.owner_read(&bytes),
            (Asked::SetAside, _) => self.continue_strays(),
            (Asked::WriteMarker, _) => {
                let path = self.root();
                self.ask_outside(Asked::SyncMarker, DiskOp::SyncDirectory { path });
            }
            (Asked::SyncMarker, _) => self.effects.push(Effect::Exit(Exit::Stopped)),
            (asked, done) => unreachable!("{asked:?} was answered by {done:?}"),
        }
    }

    fn boot_failed(&mut self, asked: Asked, error: DiskError) {
        let root = self.root();
        self.fail(format_args!("the data directory {root} cannot be used ({asked:?}): {error}"));
    }

    pub(super) fn refuse_member_directory(&mut self) {
        let root = self.root();
        self.fail(format_args!(
            "{root} belongs to a node of a cluster: start it with its settings for the cluster (a \
             CONTROLLER listener, controller.quorum.voters or --join), or with an empty directory"
        ));
    }

    fn root_listed(&mut self, now: Now, entries: Vec<DirectoryEntry>) {
        let root = self.root();
        self.boot().entries = entries;
        let is_member = self.parts.cluster.is_member;
        let boot = self.boot();
        let is_formatted = is_member && (boot.has(KAFKA_BOOTSTRAP) || boot.has(METADATA_DIRECTORY));
        if is_member {
            boot.entries.retain(|entry| entry.name != METADATA_DIRECTORY);
        } else if boot.has(METADATA_DIRECTORY) && boot.has(WAL) {
            return self.refuse_member_directory();
        }
        if let Some(path) = self.boot().partition_of_others(&root, is_formatted) {
            let remedy = match self.boot().has_kafka_run() {
                true => {
                    "Apache Kafka has written them, and this release cannot take over Kafka's \
                         partitions: go on with Kafka, or start with empty log directories"
                }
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
        if !self.boot().has(WAL)
            && !is_formatted
            && let Some(owned) = self.boot().others.owned().cloned()
        {
            return self.fail(format_args!(
                "{owned} belongs to a broker, but none of the log directories has its write-ahead \
                 logs and metadata: mount the disk that has them, or name it in log.dirs"
            ));
        }
        if self.boot().has(META_PROPERTIES) {
            let (path, bytes_max) = (root.join(META_PROPERTIES), META_BYTES_MAX);
            return self.ask_outside(Asked::ReadMeta, DiskOp::ReadFile { path, bytes_max });
        }
        if self.boot().has(WAL) {
            return self.ask_outside(Asked::ListUnowned, DiskOp::List { path: root.join(WAL) });
        }
        let prng = &mut self.parts.prng;
        let (cluster_id, directory_id) =
            (Uuid::from_random(|| prng.next_u64()), Uuid::from_random(|| prng.next_u64()));
        self.boot().directory_id = directory_id;
        if is_member { self.start_quorum(now, None) } else { self.write_meta(cluster_id.into()) }
    }

    /// A power cut during the first start can keep the empty directory and lose `meta.properties`.
    fn unowned_listed(&mut self, now: Now, logs: &[DirectoryEntry]) {
        let root = self.root();
        if !logs.is_empty() {
            return self.fail(format_args!(
                "{root} has data but no {META_PROPERTIES}: it cannot be told whose it is; put the \
                 file back, or start with an empty directory"
            ));
        }
        let mut entries = std::mem::take(&mut self.boot().entries);
        entries.retain(|entry| entry.name != WAL);
        self.root_listed(now, entries);
    }

    /// Goes on with a new directory, whose cluster is known now.
    pub(super) fn write_meta(&mut self, cluster_id: ClusterId) {
        let (root, node, directory_id) =
            (self.root(), Some(self.parts.identity.node), self.boot().directory_id);
        self.boot().cluster_id = cluster_id;
        let bytes = MetaProperties { cluster_id, node, directory_id }.encode();
        let path = root.join(&temporary(META_PROPERTIES));
        self.ask_outside(Asked::WriteMeta, DiskOp::WriteFile { path, bytes });
    }

    fn take_meta(&mut self, bytes: &[u8]) {
        let root = self.root();
        let properties = match MetaProperties::parse(bytes) {
            Ok(properties) => properties,
            Err(problem) => return self.fail(format_args!("{root}/{META_PROPERTIES} {problem}")),
        };
        if let Err(reason) = properties.check_node(&root, self.parts.identity.node) {
            return self.fail(reason);
        }
        let MetaProperties { cluster_id, directory_id, .. } = properties;
        self.boot().cluster_id = cluster_id;
        self.boot().directory_id = directory_id;
        self.make_directories();
    }

    fn make_directories(&mut self) {
        let path = self.root().join(WAL);
        self.ask_outside(Asked::MakeWal, DiskOp::CreateDirectory { path });
    }

    /// The marker stays until the survey has passed: a refused start must not look like a crash to the next.
    fn read_marker(&mut self) {
        let root = self.root();
        let clean = self.boot().has(CLEAN_MARKER);
        self.boot().clean = clean;
        if clean {
            let path = root.join(CLEAN_MARKER);
            self.ask_outside(
                Asked::ReadMarker,
                DiskOp::ReadFile { path, bytes_max: META_BYTES_MAX },
            );
        } else {
            self.ask_outside(Asked::SyncRoot, DiskOp::SyncDirectory { path: root });
        }
    }

    /// The cluster knows by now that this node has lost records.
    pub(super) fn remove_restored_marker(&mut self) {
        if self.boot().is_restored() {
            let path = self.root().join(RESTORED_MARKER);
            self.ask_outside(Asked::RemoveRestored, DiskOp::Remove { path });
        }
    }

    fn wal_listed(&mut self, entries: &[DirectoryEntry]) {
        let parent = self.root().join(WAL);
        let is_waste = |name: &str| {
            let mut suffixes = [DELETED_SUFFIX, UNFINISHED_SUFFIX].into_iter();
            suffixes.any(|suffix| name.strip_suffix(suffix).and_then(wal_id_named).is_some())
        };
        for entry in entries.iter().filter(|entry| is_waste(&entry.name)) {
            let path = parent.join(&entry.name);
            self.ask_outside(Asked::Tidy, DiskOp::RemoveDirectory { path });
        }
        let wals = entries.iter().filter_map(|entry| {
            let wal_id = wal_id_named(&entry.name)?;
            (entry.kind == EntryKind::Directory).then(|| (wal_id, parent.join(&entry.name)))
        });
        self.boot().wals = wals.collect();
        let path = self.root().join(METADATA);
        self.ask_outside(Asked::ListMetadata, DiskOp::List { path });
    }

    fn metadata_listed(&mut self, entries: &[DirectoryEntry]) {
        let names = entries.iter().map(|entry| entry.name.clone());
        self.boot().snapshots = names.filter(|name| snapshot_index(name).is_some()).collect();
        self.read_snapshot();
    }

    /// Reads the newest snapshot that has not been tried.
    fn read_snapshot(&mut self) {
        match self.newest_snapshot() {
            Some((path, _)) => {
                let bytes_max = SNAPSHOT_BYTES_MAX;
                self.ask_outside(Asked::ReadSnapshot, DiskOp::ReadFile { path, bytes_max });
            }
            None => self.booted(),
        }
    }

    /// The path of the newest snapshot that has not been tried, and the last entry in it.
    fn newest_snapshot(&mut self) -> Option<(FileName, u64)> {
        let parent = self.root().join(METADATA);
        let name = self.boot().snapshots.last()?;
        Some((parent.join(name), snapshot_index(name)?))
    }

    fn snapshot_unreadable(&mut self, error: DiskError) {
        let (path, _) = self.newest_snapshot().expect("it was asked for");
        self.fail(format_args!(
            "the metadata snapshot {path} cannot be read: {error}. Let the broker's user read it, or \
             restore it from a copy"
        ));
    }

    fn take_snapshot(&mut self, bytes: &[u8]) {
        let own = self.boot().cluster_id;
        let (path, index) = self.newest_snapshot().expect("it was asked for");
        match Image::decode_snapshot(bytes) {
            Ok(mut image) if image.cluster_id.digest() == own.digest() => {
                image.cluster_id = own;
                self.boot().image = Some(image);
                self.booted();
            }
            Ok(image) => {
                let (root, theirs) = (self.root(), image.cluster_id);
                self.fail(format_args!(
                    "{root}/{META_PROPERTIES} names the cluster {own}, but the data are of the \
                     cluster {theirs}: put the right file back, or start with an empty directory"
                ));
            }
            Err(SnapshotFault::Version(version)) => self.fail(format_args!("{path} {version}")),
            Err(SnapshotFault::Damaged) => {
                // The write-ahead logs may have all that came since the one before it.
                let boot = self.boot();
                boot.damaged.get_or_insert(DamagedSnapshot { path, index });
                boot.snapshots.pop();
                self.read_snapshot();
            }
        }
    }

    /// Has the shards read the write-ahead logs, each some.
    fn booted(&mut self) {
        let shards = usize::from(self.parts.shards);
        let mut orders: Vec<Vec<(u64, FileName)>> = vec![Vec::new(); shards];
        for (index, wal) in self.boot().wals.clone().into_iter().enumerate() {
            orders[index % shards].push(wal);
        }
        for (shard, directories) in (0..self.parts.shards).zip(orders) {
            self.send(ShardId::new(shard), Message::Replay { directories });
        }
    }

    /// Gives a write-ahead log that nothing needs a name under which no start looks for one: while
    /// its files go one by one, it could not be read.
    pub(super) fn doom_wal(&mut self, wal_id: u64) {
        let from = self.wal_directory(wal_id);
        let to = self
            .root()
            .join(WAL)
            .join(&format!("{}{DELETED_SUFFIX}", crate::wal::directory_name(wal_id)));
        self.boot().doomed.push(to.clone());
        self.boot().renames_missing += 1;
        self.ask_outside(Asked::RenameWal, DiskOp::Rename { from, to });
    }

    fn wal_renamed(&mut self) {
        self.boot().renames_missing -= 1;
        if self.boot().renames_missing == 0 {
            let path = self.root().join(WAL);
            self.ask_outside(Asked::SyncWals, DiskOp::SyncDirectory { path });
        }
    }

    fn remove_wals(&mut self) {
        for path in std::mem::take(&mut self.boot().doomed) {
            self.ask_outside(Asked::Tidy, DiskOp::RemoveDirectory { path });
        }
    }

    fn wal_directory(&self, wal_id: u64) -> FileName {
        self.root().join(WAL).join(&crate::wal::directory_name(wal_id))
    }
}
