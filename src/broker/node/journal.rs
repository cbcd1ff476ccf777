//! The journal: the node's local log of changes to its metadata image. Entries are written to the
//! first shard's write-ahead log, published to all shards once durable, and eventually covered by a
//! snapshot. The journal only records changes; it does not decide them.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::temporary;
use crate::config::SecuritySettings;
use crate::controller::{self, Answer};
use crate::io::{DiskError, DiskOp, DiskRequest, DiskResult, FileName};
use crate::membership::{EnforcementGap, dropped_authorizer, stray_marks};
use crate::metadata::{
    DirectoryState, Image, JournalEntry, LogIndex, MetadataRecord, resource_type,
};
use crate::planted::{Bug, planted};
use crate::store::{JOURNAL_DIRECTORY, Owner, Reply, Store, journal_snapshot_name};
use crate::trace::Event;
use crate::types::{Lsn, NodeId, TopicPartition, Uuid};

/// The [`Owner::Outside`] value that tags the disk requests for the journal's snapshots.
pub const JOURNAL_DISK: u32 = 4;
/// A snapshot is written when more than this number of entries are not covered by one.
const ENTRIES_PER_SNAPSHOT: usize = 1000;

/// A journal entry that is not published yet, with the resulting image.
#[derive(Debug)]
struct Proposal {
    image: Arc<Image>,
    changed: Arc<[Uuid]>,
    /// Set if the entry deletes a topic. Later entries are not published until all shards have
    /// applied this one and so freed the topic's name.
    removes: bool,
    answer: Option<(Reply, Answer)>,
}

/// An image that was sent to the shards and awaits their confirmations.
#[derive(Debug)]
struct Published {
    index: u64,
    missing: u16,
    removes: bool,
    answer: Option<(Reply, Answer)>,
}

/// Snapshot state of the journal.
#[derive(Debug, Default)]
struct Snapshot {
    /// Index of the last entry in the snapshot being written.
    writing: Option<u64>,
    wanted: bool,
    /// Set if startup depends on this snapshot: a full disk is then fatal.
    is_required: bool,
    /// Index and write-ahead log generation of each entry that no durable snapshot covers.
    logged: VecDeque<(u64, u64)>,
    names: VecDeque<FileName>,
}

/// A disk request of the journal. The request token is the index in [`STEPS`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DiskStep {
    WriteSnapshot,
    RenameSnapshot,
    SyncSnapshot,
    RemoveObsolete,
}

const STEPS: [DiskStep; 4] = [
    DiskStep::WriteSnapshot,
    DiskStep::RenameSnapshot,
    DiskStep::SyncSnapshot,
    DiskStep::RemoveObsolete,
];

/// The state from which the journal continues in this run.
#[derive(Debug)]
pub struct JournalStart {
    /// The term of this run's entries.
    pub term: u64,
    pub image: Arc<Image>,
    /// The file names of earlier snapshots, newest last.
    pub snapshots: Vec<String>,
    /// Set if startup changed `image` without logging an entry, so that only a snapshot can make
    /// those changes durable.
    pub is_amended: bool,
}

#[derive(Debug)]
pub enum JournalOutput {
    /// The result goes to [`Journal::disk_answered`].
    Disk(DiskRequest),
    Log(Event),
    /// Send the metadata image to all shards. Call [`Journal::image_applied`] for each shard that
    /// has applied it.
    Publish {
        image: Arc<Image>,
        changed: Arc<[Uuid]>,
    },
    /// All shards have applied an entry, so its command can be answered.
    Applied(Option<(Reply, Answer)>),
    SnapshotDurable,
    /// The final snapshot is durable, or was skipped because the disk is full. The store can stop.
    Closed,
    Failed(String),
}

#[derive(Debug)]
pub struct Journal {
    /// The first log directory.
    root: FileName,
    shards: u16,
    /// The term of this run's entries.
    term: u64,
    /// Entries that are not durable yet, in order.
    proposed: VecDeque<(Lsn, Proposal)>,
    /// The last entry that all shards have applied.
    applied_index: u64,
    /// The image with all entries, durable or not.
    head: Arc<Image>,
    /// The image with all durable entries.
    decided: Arc<Image>,
    unpublished: VecDeque<Proposal>,
    published: VecDeque<Published>,
    snapshot: Snapshot,
    /// Settings already logged as having no effect.
    told: BTreeSet<&'static str>,
    is_closing: bool,
    outputs: VecDeque<JournalOutput>,
}

impl Journal {
    pub fn new(root: FileName, shards: u16) -> Self {
        let empty = Arc::new(Image::new(Uuid::ZERO));
        Self {
            root,
            shards,
            term: 1,
            proposed: VecDeque::new(),
            applied_index: 0,
            head: Arc::clone(&empty),
            decided: empty,
            unpublished: VecDeque::new(),
            published: VecDeque::new(),
            snapshot: Snapshot::default(),
            told: BTreeSet::new(),
            is_closing: false,
            outputs: VecDeque::new(),
        }
    }

    #[inline]
    pub fn next_output(&mut self) -> Option<JournalOutput> {
        self.outputs.pop_front()
    }

    /// The metadata image with all entries applied, durable or not. New changes are validated
    /// against this image.
    pub fn head(&self) -> &Arc<Image> {
        &self.head
    }

    /// The last entry that all shards have applied.
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    pub fn is_closing(&self) -> bool {
        self.is_closing
    }

    /// Whether all shards have applied every image that is durable.
    pub fn has_published_all(&self) -> bool {
        self.unpublished.is_empty() && self.published.is_empty()
    }

    /// Continues from a restored image, and writes its snapshot. Call before the first entry.
    pub fn begin(&mut self, start: JournalStart) {
        let JournalStart { term, image, snapshots, is_amended } = start;
        (self.term, self.applied_index) = (term, image.at.index);
        (self.head, self.decided) = (Arc::clone(&image), image);
        let parent = self.root.join(JOURNAL_DIRECTORY);
        self.snapshot.names.extend(snapshots.iter().map(|name| parent.join(name)));
        self.snapshot.is_required = is_amended;
        self.write_snapshot();
    }

    /// Replaces a broker's log directories in the latest image, without logging an entry.
    pub fn set_directories(&mut self, node: NodeId, directories: &[DirectoryState]) {
        if let Some(own) = Arc::make_mut(&mut self.head).brokers.get_mut(&node) {
            own.log_directories = directories.to_vec();
        }
    }

    /// Logs an entry, or returns false if there is no room. `answer` is delivered once all shards
    /// have applied the entry.
    pub fn write(
        &mut self,
        store: &mut Store,
        records: Vec<MetadataRecord>,
        answer: Option<(Reply, Answer)>,
    ) -> bool {
        let index = self.head.at.index + 1;
        let entry = JournalEntry { at: LogIndex { term: self.term, index }, records };
        let bytes = entry.encode();
        if !store.has_metadata_room(bytes.len()) {
            return false;
        }
        let image = self.head.apply(&entry).expect("the controller decides what can be applied");
        let image = Arc::new(image);
        self.log_settings_without_effect(&entry.records);
        let changed = Self::changed(&self.head, &image, &entry.records).into();
        self.head = Arc::clone(&image);
        let removes =
            entry.records.iter().any(|it| matches!(it, MetadataRecord::TopicRemoval { .. }));
        let logged = store.log_metadata(&bytes);
        self.proposed.push_back((logged.lsn, Proposal { image, changed, removes, answer }));
        self.snapshot.logged.push_back((index, logged.generation));
        self.keep_logged_entries(store);
        true
    }

    /// On a standalone broker: reports stored ACLs that it does not enforce.
    pub fn check_acls(&mut self, security: &SecuritySettings) {
        if let Some(reason) = dropped_authorizer(&self.head, security) {
            return self.outputs.push_back(JournalOutput::Failed(reason.to_owned()));
        }
        let Some(gap) = EnforcementGap::of(&self.head, security.authorizer.as_ref()) else {
            return;
        };
        let text = gap.text().to_owned();
        self.outputs.push_back(match gap {
            EnforcementGap::UnknownRestrictions => JournalOutput::Failed(text),
            _ => JournalOutput::Log(Event::ClusterProblem(text)),
        });
    }

    /// Marks the `forgotten` replicas, which the cluster no longer knows, as strays. Returns
    /// `false` until all shards have applied the marks. `is_done` means that no file of an earlier
    /// run is left, so the marks of earlier runs are removed.
    pub fn mark_strays(
        &mut self,
        store: &mut Store,
        forgotten: &[TopicPartition],
        is_done: bool,
    ) -> bool {
        let marks = stray_marks(&self.head, forgotten, self.term, is_done);
        // Removing obsolete marks is not urgent and can wait for room.
        let is_written = marks.is_empty() || self.write(store, marks, None);
        forgotten.is_empty() || (is_written && self.applied_index == self.head.at.index)
    }

    /// The topics that an entry's records touch.
    fn changed(before: &Image, after: &Image, records: &[MetadataRecord]) -> Vec<Uuid> {
        let mut changed = Vec::new();
        for record in records {
            match record {
                MetadataRecord::Topic { id, .. } | MetadataRecord::TopicRemoval { id } => {
                    changed.push(*id);
                }
                MetadataRecord::Partition { topic, .. } => changed.push(*topic),
                MetadataRecord::Setting {
                    resource_type: resource_type::TOPIC, resource, ..
                } => {
                    let topic =
                        after.topic_named(resource).or_else(|| before.topic_named(resource));
                    changed.extend(topic.map(|topic| topic.id));
                }
                MetadataRecord::LeaderEpochs { .. } => {
                    changed.extend(after.topics().map(|topic| topic.id));
                }
                other => changed.extend(Image::stray_mark_of(other).map(|(id, _)| id.topic)),
            }
        }
        changed.sort_unstable();
        changed.dedup();
        changed
    }

    fn log_settings_without_effect(&mut self, records: &[MetadataRecord]) {
        for (name, reason) in records.iter().filter_map(controller::without_effect) {
            if self.told.insert(name) {
                self.outputs
                    .push_back(JournalOutput::Log(Event::SettingWithoutEffect { name, reason }));
            }
        }
    }

    /// Tells the store which write-ahead log files it must keep: those from the oldest generation
    /// with a journal entry that no snapshot covers.
    fn keep_logged_entries(&self, store: &mut Store) {
        store.set_metadata_generation(
            self.snapshot.logged.front().map(|(_, generation)| *generation),
        );
    }

    /// Queues the entries that have become durable for [`Journal::publish`].
    pub fn take_committed(&mut self, store: &Store) {
        let (wal, early) = (store.wal(), planted(Bug::DecideBeforeCommit));
        let durable = if early { wal.last_lsn() } else { wal.durable_lsn() };
        while let Some((_, proposal)) = self.proposed.pop_front_if(|(lsn, _)| *lsn <= durable) {
            self.decided = Arc::clone(&proposal.image);
            self.unpublished.push_back(proposal);
        }
        if self.snapshot.logged.len() > ENTRIES_PER_SNAPSHOT {
            self.write_snapshot();
        }
    }

    /// Publishes the durable images. Call only while no partition transfer is in progress.
    pub fn publish(&mut self) {
        while !self.published.iter().any(|published| published.removes)
            && let Some(Proposal { image, changed, removes, answer }) = self.unpublished.pop_front()
        {
            let (index, missing) = (image.at.index, self.shards);
            self.published.push_back(Published { index, missing, removes, answer });
            self.outputs.push_back(JournalOutput::Publish { image, changed });
        }
    }

    /// Records that one shard has applied the image whose last entry is `index`.
    pub fn image_applied(&mut self, index: u64) {
        let found = self.published.iter_mut().find(|published| published.index == index);
        found.expect("shards answer what they were told").missing -= 1;
        while let Some(done) = self.published.pop_front_if(|next| next.missing == 0) {
            self.applied_index = done.index;
            self.outputs.push_back(JournalOutput::Applied(done.answer));
        }
    }

    /// Writes the final snapshot. [`JournalOutput::Closed`] follows.
    pub fn close(&mut self) {
        self.is_closing = true;
        self.write_snapshot();
    }

    /// Writes a snapshot of the durable image, or schedules one if another is in flight.
    pub fn write_snapshot(&mut self) {
        if self.snapshot.writing.is_some() {
            self.snapshot.wanted = true;
            return;
        }
        let index = self.decided.at.index;
        self.snapshot.writing = Some(index);
        let ((path, _), bytes) = (self.snapshot_paths(index), self.decided.encode_snapshot());
        self.ask_disk(DiskStep::WriteSnapshot, DiskOp::WriteFile { path, bytes });
    }

    /// Retries a snapshot that failed on a full disk.
    pub fn retry_snapshot(&mut self) {
        if self.snapshot.writing.is_none() && std::mem::take(&mut self.snapshot.wanted) {
            self.write_snapshot();
        }
    }

    pub fn disk_answered(&mut self, store: &mut Store, token: u32, result: DiskResult) {
        match (STEPS[token as usize], result) {
            (DiskStep::RemoveObsolete, _) => {}
            (DiskStep::WriteSnapshot | DiskStep::RenameSnapshot, Err(DiskError::Full))
                if !self.snapshot.is_required =>
            {
                self.snapshot_refused();
            }
            (step, Err(error)) => {
                let reason =
                    format!("the data directory {} cannot be used ({step:?}): {error}", self.root);
                self.outputs.push_back(JournalOutput::Failed(reason));
            }
            (DiskStep::WriteSnapshot, Ok(_)) => {
                let (from, to) = self.snapshot_paths(self.snapshot.writing.expect("being written"));
                self.ask_disk(DiskStep::RenameSnapshot, DiskOp::Rename { from, to });
            }
            (DiskStep::RenameSnapshot, Ok(_)) if !planted(Bug::ForgetSnapshotDirectory) => {
                let path = self.root.join(JOURNAL_DIRECTORY);
                self.ask_disk(DiskStep::SyncSnapshot, DiskOp::SyncDirectory { path });
            }
            (DiskStep::RenameSnapshot | DiskStep::SyncSnapshot, Ok(_)) => {
                self.snapshot_durable(store)
            }
        }
    }

    /// Postpones a snapshot because the disk is full. Until a snapshot succeeds, the entries stay
    /// in the write-ahead log.
    fn snapshot_refused(&mut self) {
        (self.snapshot.writing, self.snapshot.wanted) = (None, true);
        if self.is_closing {
            self.outputs.push_back(JournalOutput::Closed);
        }
    }

    fn snapshot_durable(&mut self, store: &mut Store) {
        let index = self.snapshot.writing.take().expect("being written");
        let (_, path) = self.snapshot_paths(index);
        let snapshot = &mut self.snapshot;
        snapshot.is_required = false;
        snapshot.logged.retain(|(logged, _)| *logged > index);
        snapshot.names.retain(|name| *name != path);
        snapshot.names.push_back(path);
        // Keep the previous snapshot in case this one gets corrupted.
        let surplus = snapshot.names.len().saturating_sub(2);
        let obsolete: Vec<FileName> = snapshot.names.drain(..surplus).collect();
        for path in obsolete {
            self.ask_disk(DiskStep::RemoveObsolete, DiskOp::Remove { path });
        }
        self.keep_logged_entries(store);
        self.outputs.push_back(JournalOutput::SnapshotDurable);
        if std::mem::take(&mut self.snapshot.wanted) {
            self.write_snapshot();
        } else if self.is_closing {
            self.outputs.push_back(JournalOutput::Closed);
        }
    }

    /// The temporary and the final path of a snapshot.
    fn snapshot_paths(&self, index: u64) -> (FileName, FileName) {
        let parent = self.root.join(JOURNAL_DIRECTORY);
        let name = journal_snapshot_name(index);
        (parent.join(&temporary(&name)), parent.join(&name))
    }

    fn ask_disk(&mut self, step: DiskStep, op: DiskOp) {
        let (owner, token) = (Owner::Outside(JOURNAL_DISK).encode(), step as u32);
        self.outputs.push_back(JournalOutput::Disk(DiskRequest { owner, token, op }));
    }
}
