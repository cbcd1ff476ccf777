//! Keeps the backups in the bucket up to date. It works in rounds, one in each task interval, and
//! writes only what has changed.

use core::time::Duration;
use std::collections::BTreeMap;

use super::{BackupName, Heartbeat, RestoreFence};
use crate::record::crc32c;
use crate::tier::{BucketDone, BucketOp, BucketResult, ClusterKeys, Precondition};
use crate::types::{Instant, Now, ProducerId, Timestamp, TopicPartition, Uuid};

/// The number of backups of the metadata that stay.
const KEPT: usize = 32;
/// After this many rounds everything is written again: a deposed broker's write may have come late.
const ROUNDS_PER_REFRESH: u32 = 120;

/// The encoded objects that one shard is responsible for.
#[derive(Debug, Default)]
pub struct BackupRound {
    /// Set on one shard of the cluster.
    pub has_heartbeat: bool,
    /// Only that shard has it.
    pub metadata: Option<Vec<u8>>,
    /// Set on the first shard of a broker that serves the schema registry.
    pub has_registry: bool,
    /// By the partition of `__consumer_offsets`.
    pub offsets: Vec<(TopicPartition, Vec<u8>)>,
}

#[derive(Debug)]
struct NewBackup {
    bytes: Vec<u8>,
    earlier: Vec<BackupName>,
}

#[derive(Debug)]
enum BackupTask {
    PassFence,
    Put(String, Vec<u8>),
    /// Lists the backups, in order to add this one.
    Find(Vec<u8>),
    /// Reads the listed backup at this index: the newest, or the one before a damaged one.
    Compare(NewBackup, usize),
    /// Lists the notes of deleted topics, which may explain why this cluster lacks these topics.
    FindNotes(NewBackup, Vec<Uuid>),
    /// Lists the topics' folders. This comes second, because a note outlasts its folder.
    FindFolders(NewBackup, Vec<Uuid>),
    Delete(Vec<String>),
}

/// The backups of one shard. It makes one request at a time.
#[derive(Debug)]
pub struct BackupWriter {
    keys: ClusterKeys,
    /// The rest of the round; the last one is next.
    tasks: Vec<BackupTask>,
    running: Option<BackupTask>,
    /// The size and checksum of each object of the last round; the metadata's key is `None`.
    sent: BTreeMap<Option<TopicPartition>, (usize, u32)>,
    /// A topic whose records a new backup would hide.
    hidden_topic: Option<Uuid>,
    has_noted_registry: bool,
    rounds: u32,
    due: Instant,
}

impl BackupWriter {
    pub fn new(keys: ClusterKeys, due: Instant) -> Self {
        Self {
            keys,
            tasks: Vec::new(),
            running: None,
            sent: BTreeMap::new(),
            hidden_topic: None,
            has_noted_registry: false,
            rounds: 0,
            due,
        }
    }

    /// When to call [`BackupWriter::begin`].
    pub fn deadline(&self) -> Option<Instant> {
        self.running.is_none().then_some(self.due)
    }

    /// Begins a round, and returns its first request.
    pub fn begin(&mut self, round: BackupRound, now: Now, interval: Duration) -> Option<BucketOp> {
        self.due = now.instant.after(interval);
        self.rounds = (self.rounds + 1) % ROUNDS_PER_REFRESH;
        let before = core::mem::take(&mut self.sent);
        let mut has_changed = |id, bytes: &[u8]| {
            let mark = (bytes.len(), crc32c(bytes));
            self.sent.insert(id, mark);
            self.rounds == 0 || before.get(&id) != Some(&mark)
        };
        let changed = round.offsets.into_iter().filter(|(id, bytes)| has_changed(Some(*id), bytes));
        self.tasks.extend(changed.map(|(id, bytes)| {
            BackupTask::Put(format!("{}{}", self.keys.offsets(id.topic), id.partition), bytes)
        }));
        self.hidden_topic.take_if(|_| round.metadata.is_none());
        let metadata = round.metadata.filter(|bytes| has_changed(None, bytes));
        self.tasks.extend(metadata.map(BackupTask::Find));
        if round.has_registry && !core::mem::replace(&mut self.has_noted_registry, true) {
            self.tasks.push(BackupTask::Put(self.keys.schema_ids_after(0), Vec::new()));
        }
        if round.has_heartbeat {
            let heartbeat = Heartbeat { written_at: now.timestamp, interval };
            self.tasks.push(BackupTask::Put(self.keys.heartbeat(), heartbeat.encode()));
        }
        self.tasks.extend((!self.tasks.is_empty()).then_some(BackupTask::PassFence));
        self.next()
    }

    fn next(&mut self) -> Option<BucketOp> {
        self.running = self.tasks.pop();
        let folder = self.keys.backups();
        Some(match self.running.as_mut()? {
            BackupTask::Put(key, bytes) => BucketOp::Put {
                key: key.clone(),
                bytes: core::mem::take(bytes),
                precondition: Precondition::None,
            },
            BackupTask::PassFence => BucketOp::Get { key: self.keys.fence() },
            BackupTask::Find(_) => BucketOp::List { folder },
            BackupTask::Compare(new, at) => {
                BucketOp::Get { key: format!("{folder}{}", new.earlier[*at]) }
            }
            BackupTask::FindNotes(..) => BucketOp::List { folder: self.keys.deleted() },
            BackupTask::FindFolders(..) => BucketOp::List { folder: self.keys.folder() },
            BackupTask::Delete(keys) => BucketOp::Delete { keys: core::mem::take(keys) },
        })
    }

    /// Handles the result of a request, and returns the next one of the round.
    ///
    /// `unknown_topics` returns the tiered topics of an earlier backup that this cluster lacks, or
    /// `None` if that backup is damaged. While the bucket has records of such a topic, a new backup
    /// would hide them from a restore.
    ///
    /// # Errors
    ///
    /// A problem for the log. The round has ended, and the next one writes everything.
    pub fn completed(
        &mut self,
        result: BucketResult,
        now: Timestamp,
        next_producer_id: ProducerId,
        unknown_topics: impl FnOnce(&[u8]) -> Option<Vec<Uuid>>,
    ) -> Result<Option<BucketOp>, String> {
        let result = match self.running {
            Some(BackupTask::PassFence) => RestoreFence::pass(result, self.keys, next_producer_id),
            _ => result,
        };
        match (self.running.take().expect("a request was made"), result) {
            (_, Err(error)) => return Err(self.end_round(&error.to_string())),
            (BackupTask::Find(bytes), Ok(BucketDone::Names(names))) => {
                let earlier = BackupName::all_of(&names);
                self.compare_before(earlier.len(), NewBackup { bytes, earlier }, now);
            }
            (BackupTask::Compare(new, at), Ok(BucketDone::Object(object))) => {
                let bytes = object.map(|(bytes, _)| bytes).unwrap_or_default();
                match unknown_topics(&bytes) {
                    _ if bytes == new.bytes && at + 1 == new.earlier.len() => {
                        self.hidden_topic = None
                    }
                    None => self.compare_before(at, new, now),
                    Some(topics) if topics.is_empty() => self.add(new, now),
                    Some(topics) => self.tasks.push(BackupTask::FindNotes(new, topics)),
                }
            }
            (BackupTask::FindNotes(new, mut topics), Ok(BucketDone::Names(notes))) => {
                topics.retain(|topic| !notes.contains(&topic.to_string()));
                self.tasks.push(BackupTask::FindFolders(new, topics));
            }
            (BackupTask::FindFolders(new, topics), Ok(BucketDone::Names(folders))) => {
                self.hidden_topic =
                    topics.into_iter().find(|it| folders.contains(&format!("{it}/")));
                match self.obstacle() {
                    Some(obstacle) => return Err(self.end_round(&obstacle)),
                    None => self.add(new, now),
                }
            }
            (_, Ok(_)) => {}
        }
        Ok(self.next())
    }

    /// The reason why backups wait for an operator, if they do.
    pub fn obstacle(&self) -> Option<String> {
        let folder = self.keys.topic(self.hidden_topic?);
        Some(format!(
            "the newest backup in the bucket has a tiered topic that this cluster lacks, and a new \
             backup would hide its records. Stop this cluster and run `millstream restore`, or move \
             the folder {folder} away to give them up"
        ))
    }

    fn end_round(&mut self, cause: &str) -> String {
        (self.tasks, self.sent, self.has_noted_registry) = Default::default();
        format!("cannot back up the metadata and offsets: {cause}")
    }

    fn compare_before(&mut self, index: usize, new: NewBackup, now: Timestamp) {
        match index.checked_sub(1) {
            Some(at) => self.tasks.push(BackupTask::Compare(new, at)),
            None => self.add(new, now),
        }
    }

    fn add(&mut self, NewBackup { bytes, earlier }: NewBackup, written_at: Timestamp) {
        self.hidden_topic = None;
        let key = |name: &BackupName| format!("{}{name}", self.keys.backups());
        let old: Vec<_> = earlier.iter().rev().skip(KEPT - 1).map(key).collect();
        let number = earlier.last().map_or(1, |newest| newest.number.saturating_add(1));
        let put = BackupTask::Put(key(&BackupName { number, written_at }), bytes);
        self.tasks.extend((!old.is_empty()).then_some(BackupTask::Delete(old)));
        self.tasks.push(put);
    }
}
