//! Deletes the objects of deleted topics.
//!
//! A broker that deletes a replica notes the topic in the bucket. One broker looks for such notes,
//! empties each topic's folder until it stays empty, and then removes the note. A folder without a
//! note is never touched: the metadata may lack a topic only because it was restored from a backup.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::{BucketDone, BucketOp, BucketResult, ClusterKeys, Precondition, RestoreFence};
use crate::types::{Instant, ProducerId, Uuid};

/// A note is removed after this many rounds in a row have found nothing. A write of the topic's last
/// leader may arrive late.
const EMPTY_ROUNDS: u32 = 10;
/// S3's limit for one request.
pub(super) const DELETIONS_MAX: usize = 1000;

#[derive(Debug)]
enum PurgeTask {
    /// Finds the folders of topics that were deleted before the start.
    Recall(BTreeSet<Uuid>),
    /// Precedes the note of this topic.
    PassFence(Uuid),
    Note(Uuid),
    FindNotes,
    /// Lists a folder of a deleted topic.
    Empty(Uuid, String),
    Delete(Vec<String>),
}

/// The deletions of one shard. It makes one request at a time.
#[derive(Debug)]
pub struct TopicPurge {
    keys: ClusterKeys,
    /// The last one is next.
    tasks: Vec<PurgeTask>,
    running: Option<PurgeTask>,
    empty_rounds: BTreeMap<Uuid, u32>,
    due: Instant,
}

impl TopicPurge {
    /// `deleted` are topics whose notes an earlier run may not have written.
    pub fn new(keys: ClusterKeys, deleted: BTreeSet<Uuid>, due: Instant) -> Self {
        let tasks = Vec::from_iter((!deleted.is_empty()).then_some(PurgeTask::Recall(deleted)));
        Self { keys, tasks, running: None, empty_rounds: BTreeMap::new(), due }
    }

    pub fn topic_deleted(&mut self, topic: Uuid, now: Instant) {
        self.tasks.push(PurgeTask::PassFence(topic));
        self.due = now;
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.running.is_none().then_some(self.due)
    }

    pub fn pause(&mut self, until: Instant) {
        self.due = until;
    }

    /// The next request, if one is due. `empties` is set on the one shard that empties folders.
    pub fn next(&mut self, now: Instant, interval: Duration, empties: bool) -> Option<BucketOp> {
        self.deadline().filter(|due| *due <= now)?;
        self.running = self.tasks.pop().or(empties.then_some(PurgeTask::FindNotes));
        self.due = now.after(interval);
        Some(match self.running.as_ref()? {
            PurgeTask::Recall(_) => BucketOp::List { folder: self.keys.folder() },
            PurgeTask::PassFence(_) => BucketOp::Get { key: self.keys.fence() },
            PurgeTask::Note(topic) => {
                let (key, precondition) = (self.note(*topic), Precondition::None);
                BucketOp::Put { key, bytes: Vec::new(), precondition }
            }
            PurgeTask::FindNotes => BucketOp::List { folder: self.keys.deleted() },
            PurgeTask::Empty(_, folder) => BucketOp::List { folder: folder.clone() },
            PurgeTask::Delete(keys) => BucketOp::Delete { keys: keys.clone() },
        })
    }

    /// Handles the result of the request. A topic that `exists` in this cluster is never emptied: its
    /// note may come from a copy of the cluster.
    ///
    /// # Errors
    ///
    /// A problem for the log. The work goes on after the interval.
    pub fn completed(
        &mut self,
        result: BucketResult,
        now: Instant,
        next_producer_id: ProducerId,
        exists: impl Fn(Uuid) -> bool,
    ) -> Result<(), String> {
        let task = self.running.take().expect("a request was made");
        let result = match task {
            PurgeTask::PassFence(_) => RestoreFence::pass(result, self.keys, next_producer_id),
            _ => result,
        };
        let names = match result {
            Ok(BucketDone::Names(names)) => names,
            Ok(_) => Vec::new(),
            Err(error) => {
                // The next round finds the other tasks again, so a folder that cannot be emptied
                // holds up no other.
                if matches!(
                    task,
                    PurgeTask::Recall(_) | PurgeTask::PassFence(_) | PurgeTask::Note(_)
                ) {
                    self.tasks.insert(0, task);
                }
                return Err(format!("cannot remove the objects of deleted topics: {error}"));
            }
        };
        let topics = names.iter().filter_map(|name| name.trim_end_matches('/').parse().ok());
        match task {
            PurgeTask::Recall(deleted) => {
                self.tasks
                    .extend(topics.filter(|it| deleted.contains(it)).map(PurgeTask::PassFence));
            }
            PurgeTask::PassFence(topic) => self.tasks.push(PurgeTask::Note(topic)),
            PurgeTask::FindNotes => {
                let folder = |topic| PurgeTask::Empty(topic, self.keys.topic(topic));
                self.tasks.extend(topics.filter(|it| !exists(*it)).map(folder));
            }
            PurgeTask::Empty(topic, folder) => self.listed(topic, &folder, &names),
            PurgeTask::Note(_) | PurgeTask::Delete(_) => {}
        }
        if !self.tasks.is_empty() {
            self.due = now;
        }
        Ok(())
    }

    fn listed(&mut self, topic: Uuid, folder: &str, names: &[String]) {
        if folder == self.keys.topic(topic) {
            let rounds = self.empty_rounds.entry(topic).or_default();
            *rounds = if names.is_empty() { *rounds + 1 } else { 0 };
            if *rounds >= EMPTY_ROUNDS {
                self.empty_rounds.remove(&topic);
                self.tasks.push(PurgeTask::Delete(vec![self.note(topic)]));
            }
        }
        let keys = names.iter().map(|name| format!("{folder}{name}"));
        let (folders, objects): (Vec<_>, Vec<_>) = keys.partition(|key| key.ends_with('/'));
        self.tasks.extend(folders.into_iter().map(|folder| PurgeTask::Empty(topic, folder)));
        self.tasks.extend(objects.chunks(DELETIONS_MAX).map(|it| PurgeTask::Delete(it.to_vec())));
    }

    fn note(&self, topic: Uuid) -> String {
        format!("{}{topic}", self.keys.deleted())
    }
}
