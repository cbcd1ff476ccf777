//! Everything that the store's machines ask for or report. The driver takes the disk requests, the
//! shard takes the events, and the store routes the rest to other machines.

use std::collections::VecDeque;

use super::append::PendingAnswer;
use super::{AppendAnswer, AppendError, Owner, ReadAnswer, Reply, StoreFigures};
use crate::io::{DiskError, DiskQueue, DiskRequest, FileName};
use crate::log::{CompactionStep, Load, LogDirectory};
use crate::partition::{Partition, Waiter};
use crate::trace::Event;
use crate::types::{Offset, ShardId, TopicPartition, Uuid};

/// A notification from the store to its shard.
#[derive(Debug)]
pub enum StoreEvent {
    /// An append has succeeded or failed.
    Appended(Reply, AppendAnswer),
    /// A deletion of records is durable. Carries the new log start offset.
    Deleted(Reply, Offset),
    /// Run this compaction step on a worker thread and pass the result to
    /// `Store::compaction_computed`.
    Compact(TopicPartition, Box<CompactionStep>),
    /// A waiting fetch may complete.
    Readable(Waiter),
    /// A read or search has finished.
    Read(Reply, TopicPartition, ReadAnswer),
    /// Appends that found no room may be tried again.
    Room,
    /// The write-ahead logs of previous runs are no longer needed: their data is in the segments or
    /// in the current log.
    Drained,
    /// Old write-ahead log files cannot be recycled until their metadata entries are in a snapshot.
    MetadataIsOld,
    /// The first log directory may have free space again.
    Plenty,
    /// An event for the broker's log.
    Log(Event),
    /// The directory names of all deleted partitions can be reused.
    Removed,
    /// A partition that moves between log directories is completely copied to the directory with
    /// this id. Appends wait until `Store::end_move`.
    Copied(TopicPartition, Uuid),
    /// A truncation is durable, and the partition takes appends again.
    Truncated(TopicPartition),
    /// The partition was transferred from this shard, and recovery no longer needs that shard's
    /// write-ahead log for it. Notify that shard.
    TransferDurable(TopicPartition, ShardId),
    /// A batch is damaged. Fetch another replica's batches from one of `offsets` on and pass them to
    /// `Store::copy_arrived`. The two differ if the damage begins before the local log start: only
    /// the bucket has the second, and only a leader serves it.
    WantsCopy { id: TopicPartition, offsets: [Offset; 2], attempt: u32 },
    /// A log directory has failed, and its partitions are offline.
    DirectoryFailed(LogDirectory, DiskError),
    /// Shutdown is complete: everything is on disk.
    Stopped,
}

/// A disk failure after which nothing may be acknowledged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreFault {
    /// The write-ahead log cannot be written.
    Wal(DiskError),
    /// A partition's files cannot be written.
    Log(FileName, DiskError),
    /// A checkpoint file cannot be written.
    Checkpoint(DiskError),
    /// The data directory's path now leads to a different directory.
    Replaced(FileName),
}

impl core::fmt::Display for StoreFault {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Wal(DiskError::Full) => {
                write!(f, "the device has no room to begin a write-ahead log: free some space")
            }
            Self::Wal(error) => write!(f, "the write-ahead log cannot be written: {error}"),
            Self::Log(path, error) => write!(f, "{path} cannot be written: {error}"),
            Self::Checkpoint(error) => write!(f, "the checkpoint cannot be written: {error}"),
            Self::Replaced(path) => write!(
                f,
                "{path} is another directory than the one this broker started on: a disk was mounted \
                 over it, or it was renamed or removed. Below a mount point are the records that were \
                 acknowledged since the start: unmount the disk to get at them, and let the broker start \
                 after the mount (systemd: RequiresMountsFor={path})"
            ),
        }
    }
}

/// Work that a job leaves to another machine. The store routes it, in order, as soon as the job's
/// call returns.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum JobOutput {
    SealLog(u32),
    /// The job has loaded a segment's file or index, which counts against the limit of the reads.
    Loaded(u32, Load),
    /// A request has completed that may have kept a deleted or offline partition in the table.
    LetGo,
    /// Compaction has found damage at or after this offset.
    Damaged(TopicPartition, Offset),
    Repaired(TopicPartition),
    /// All files of the moving partition are copied.
    Copied(u32),
    /// A move continues, but no longer pauses appends.
    ReleaseAppends,
    /// The partition's move is complete or abandoned.
    MoveEnded(u32),
    /// Remove the directory `name` from the log directory `index`, unless that has failed.
    RemoveDirectory {
        index: usize,
        parent: FileName,
        name: String,
    },
    /// The job may have given up the last directory name that kept [`StoreEvent::Removed`] waiting.
    NameFreed,
}

#[derive(Debug, Default)]
pub(super) struct Outputs {
    requests: Vec<DiskRequest>,
    events: Vec<StoreEvent>,
    of_jobs: VecDeque<JobOutput>,
    /// Partitions that have changed while followers waited for them.
    news: Vec<TopicPartition>,
    wants_checkpoint: bool,
    figures: StoreFigures,
}

impl Outputs {
    pub(super) fn queue(&mut self, owner: Owner) -> DiskQueue<'_> {
        DiskQueue::new(owner.encode(), &mut self.requests)
    }

    #[inline]
    pub(super) fn requests(&mut self) -> &mut Vec<DiskRequest> {
        &mut self.requests
    }

    pub(super) fn has_request_of(&self, slot: u32) -> bool {
        self.requests.iter().any(|request| Owner::decode(request.owner).slot() == Some(slot))
    }

    #[inline]
    pub(super) fn events(&mut self) -> &mut Vec<StoreEvent> {
        &mut self.events
    }

    pub(super) fn log(&mut self, event: Event) {
        self.events.push(StoreEvent::Log(event));
    }

    /// Fails the appends that waited with these answers.
    pub(super) fn refuse(
        &mut self,
        answers: impl Iterator<Item = PendingAnswer>,
        error: AppendError,
    ) {
        self.events.extend(answers.map(|(reply, _)| StoreEvent::Appended(reply, Err(error))));
    }

    pub(super) fn ask(&mut self, output: JobOutput) {
        self.of_jobs.push_back(output);
    }

    pub(super) fn next_of_jobs(&mut self) -> Option<JobOutput> {
        self.of_jobs.pop_front()
    }

    pub(super) fn wake_followers(&mut self, partition: &mut Partition) {
        if std::mem::take(&mut partition.replica.is_followed) {
            self.news.push(partition.id);
        }
    }

    pub(super) fn has_news_for_followers(&self) -> bool {
        !self.news.is_empty()
    }

    pub(super) fn next_news_for_followers(&mut self) -> Option<TopicPartition> {
        self.news.pop()
    }

    /// Starts the next checkpoint of every lane early. Work that waits for one lane calls
    /// `Checkpoints::want`, so that a hung disk keeps no other disk busy.
    pub(super) fn want_checkpoint(&mut self) {
        self.wants_checkpoint = true;
    }

    pub(super) fn wants_checkpoint(&self) -> bool {
        self.wants_checkpoint
    }

    pub(super) fn checkpoint_begun(&mut self) {
        self.wants_checkpoint = false;
    }

    #[inline]
    pub(super) fn figures(&self) -> &StoreFigures {
        &self.figures
    }

    pub(super) fn figures_mut(&mut self) -> &mut StoreFigures {
        &mut self.figures
    }
}
