//! Keeps the backups in the bucket up to date. It works in rounds, one in each task interval, and
//! writes only what has changed.

use core::time::Duration;
use std::collections::BTreeMap;

use super::{BackupName, Heartbeat, RestoreFence};
use crate::record::crc32c;
use crate::tier::{BucketDone, BucketOp, BucketResult, ClusterKeys, Precondition};
use crate::types::{Instant, Now, ProducerId, Timestamp, TopicPartition};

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
    /// By the partition of `__consumer_offsets`.
    pub offsets: Vec<(TopicPartition, Vec<u8>)>,
}

#[derive(Debug)]
enum BackupTask {
    PassFence,
    Put(String, Vec<u8>),
    /// Lists the backups, in order to add this one.
    Find(Vec<u8>),
    /// Reads the newest of the listed backups, which may equal this one.
    Compare(Vec<u8>, Vec<BackupName>),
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
    rounds: u32,
    due: Instant,
}

impl BackupWriter {
    pub fn new(keys: ClusterKeys, due: Instant) -> Self {
        Self { keys, tasks: Vec::new(), running: None, sent: BTreeMap::new(), rounds: 0, due }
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
        let metadata = round.metadata.filter(|bytes| has_changed(None, bytes));
        self.tasks.extend(metadata.map(BackupTask::Find));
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
            BackupTask::Compare(_, names) => {
                BucketOp::Get { key: format!("{folder}{}", names.last().expect("one was found")) }
            }
            BackupTask::Delete(keys) => BucketOp::Delete { keys: core::mem::take(keys) },
        })
    }

    /// Handles the result of a request, and returns the next one of the round.
    ///
    /// # Errors
    ///
    /// A problem for the log. The round has ended, and the next one writes everything.
    pub fn completed(
        &mut self,
        result: BucketResult,
        now: Timestamp,
        next_producer_id: ProducerId,
    ) -> Result<Option<BucketOp>, String> {
        let result = match self.running {
            Some(BackupTask::PassFence) => RestoreFence::pass(result, self.keys, next_producer_id),
            _ => result,
        };
        match (self.running.take().expect("a request was made"), result) {
            (_, Err(error)) => {
                (self.tasks, self.sent) = Default::default();
                return Err(format!("cannot back up the metadata and offsets: {error}"));
            }
            (BackupTask::Find(bytes), Ok(BucketDone::Names(names))) => {
                match BackupName::all_of(&names) {
                    names if names.is_empty() => self.add(bytes, &names, now),
                    names => self.tasks.push(BackupTask::Compare(bytes, names)),
                }
            }
            (BackupTask::Compare(bytes, names), Ok(BucketDone::Object(newest))) => {
                if newest.is_none_or(|(newest, _)| newest != bytes) {
                    self.add(bytes, &names, now);
                }
            }
            (_, Ok(_)) => {}
        }
        Ok(self.next())
    }

    fn add(&mut self, bytes: Vec<u8>, earlier: &[BackupName], written_at: Timestamp) {
        let key = |name: &BackupName| format!("{}{name}", self.keys.backups());
        let old: Vec<_> = earlier.iter().rev().skip(KEPT - 1).map(key).collect();
        let number = earlier.last().map_or(1, |newest| newest.number.saturating_add(1));
        let put = BackupTask::Put(key(&BackupName { number, written_at }), bytes);
        self.tasks.extend((!old.is_empty()).then_some(BackupTask::Delete(old)));
        self.tasks.push(put);
    }
}
