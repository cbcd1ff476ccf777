//! Deletes the objects of deleted topics.
//!
//! The metadata remembers a deleted topic. Once its objects have waited, one broker notes it in the
//! bucket, which tells a restore that the folder is no longer whole. That broker empties each noted
//! folder until it stays empty, has the metadata forget the topic, and then removes the note. If the
//! controller has stored no deletion, as earlier releases do, the brokers of the replicas write the note.
//!
//! A folder without a note is never touched: the metadata may lack a topic only because it was
//! restored from a backup.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{BucketDone, BucketOp, BucketResult, ClusterKeys, Precondition, RestoreFence};
use crate::types::{Instant, ProducerId, Uuid};

/// A note is removed after this many rounds in a row have found nothing. A write of the topic's last
/// leader may arrive late.
const EMPTY_ROUNDS: u32 = 10;
/// S3's limit for one request.
pub(super) const DELETIONS_MAX: usize = 1000;

/// A deleted topic that the metadata remembers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeletedFolder {
    Waiting,
    Due,
}

/// The state of the shard that the decisions about a result depend on.
#[derive(Clone, Copy, Debug)]
pub struct PurgeFacts<'a> {
    pub now: Instant,
    pub next_producer_id: ProducerId,
    pub deleted: &'a BTreeMap<Uuid, DeletedFolder>,
}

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
    /// The topics that this shard has dropped, each with the time from which it may be noted.
    dropped: VecDeque<(Instant, Uuid)>,
    /// The rounds that have begun since a topic's folder last had an object, or could not be listed.
    empty_rounds: BTreeMap<Uuid, u32>,
    /// The topics whose folders are gone, and which the metadata still remembers.
    gone: Vec<Uuid>,
    due: Instant,
}

impl TopicPurge {
    /// `deleted` are topics whose notes an earlier run may not have written.
    pub fn new(keys: ClusterKeys, deleted: BTreeSet<Uuid>, due: Instant) -> Self {
        let tasks = Vec::from_iter((!deleted.is_empty()).then_some(PurgeTask::Recall(deleted)));
        let (dropped, empty_rounds, gone) = Default::default();
        Self { keys, tasks, running: None, dropped, empty_rounds, gone, due }
    }

    /// Notes the topic in the first round after `due`, unless the metadata lets it wait by then.
    pub fn topic_deleted(&mut self, topic: Uuid, due: Instant) {
        self.dropped.push_back((due, topic));
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.running.is_none().then_some(self.due)
    }

    pub fn pause(&mut self, until: Instant) {
        self.due = until;
    }

    /// The topics that the metadata may forget. Each round names them again until it has.
    pub fn take_gone(&mut self) -> Vec<Uuid> {
        core::mem::take(&mut self.gone)
    }

    /// The next request, if one is due. `empties` is set on the one shard that empties folders.
    pub fn next(&mut self, now: Instant, interval: Duration, empties: bool) -> Option<BucketOp> {
        self.deadline().filter(|due| *due <= now)?;
        while let Some((_, topic)) = self.dropped.pop_front_if(|(due, _)| *due <= now) {
            self.tasks.push(PurgeTask::PassFence(topic));
        }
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
        facts: &PurgeFacts<'_>,
        exists: impl Fn(Uuid) -> bool,
    ) -> Result<(), String> {
        let task = self.running.take().expect("a request was made");
        let result = match task {
            PurgeTask::PassFence(_) => {
                RestoreFence::pass(result, self.keys, facts.next_producer_id)
            }
            _ => result,
        };
        let names = match result {
            Ok(BucketDone::Names(names)) => names,
            Ok(_) => Vec::new(),
            Err(error) => {
                // The next round finds the other tasks again, so a folder that cannot be emptied
                // holds up no other.
                match task {
                    PurgeTask::Recall(_) | PurgeTask::PassFence(_) | PurgeTask::Note(_) => {
                        self.tasks.insert(0, task);
                    }
                    PurgeTask::Empty(topic, _) => _ = self.empty_rounds.remove(&topic),
                    PurgeTask::FindNotes | PurgeTask::Delete(_) => {}
                }
                return Err(format!("cannot remove the objects of deleted topics: {error}"));
            }
        };
        let topics = names.iter().filter_map(|name| name.trim_end_matches('/').parse().ok());
        let stays = |topic: &Uuid| {
            exists(*topic) || facts.deleted.get(topic) == Some(&DeletedFolder::Waiting)
        };
        match task {
            PurgeTask::Recall(deleted) => {
                self.tasks
                    .extend(topics.filter(|it| deleted.contains(it)).map(PurgeTask::PassFence));
            }
            PurgeTask::PassFence(topic) if stays(&topic) => {}
            PurgeTask::PassFence(topic) => self.tasks.push(PurgeTask::Note(topic)),
            PurgeTask::FindNotes => {
                let noted: BTreeSet<Uuid> = topics.collect();
                let unnoted = facts.deleted.keys().filter(|it| !stays(it) && !noted.contains(it));
                self.tasks.extend(unnoted.copied().map(PurgeTask::PassFence));
                let folder = |topic| PurgeTask::Empty(topic, self.keys.topic(topic));
                self.tasks.extend(noted.into_iter().filter(|it| !stays(it)).map(folder));
            }
            PurgeTask::Empty(topic, folder) => self.listed(topic, &folder, &names, facts),
            PurgeTask::Note(_) | PurgeTask::Delete(_) => {}
        }
        if !self.tasks.is_empty() {
            self.due = facts.now;
        }
        Ok(())
    }

    /// Only objects count: in a store with real directories, the empty ones stay.
    fn listed(&mut self, topic: Uuid, folder: &str, names: &[String], facts: &PurgeFacts<'_>) {
        let keys = names.iter().map(|name| format!("{folder}{name}"));
        let (folders, objects): (Vec<_>, Vec<_>) = keys.partition(|key| key.ends_with('/'));
        let rounds = self.empty_rounds.entry(topic).or_default();
        *rounds += u32::from(folder == self.keys.topic(topic));
        if !objects.is_empty() {
            *rounds = 0;
        }
        if *rounds <= EMPTY_ROUNDS {
            self.tasks.extend(folders.into_iter().map(|folder| PurgeTask::Empty(topic, folder)));
            let chunks = objects.chunks(DELETIONS_MAX);
            self.tasks.extend(chunks.map(|keys| PurgeTask::Delete(keys.to_vec())));
        } else if facts.deleted.contains_key(&topic) {
            self.gone.push(topic);
        } else {
            self.empty_rounds.remove(&topic);
            self.tasks.push(PurgeTask::Delete(vec![self.note(topic)]));
        }
    }

    fn note(&self, topic: Uuid) -> String {
        format!("{}{topic}", self.keys.deleted())
    }
}
