//! A shard's part in the history. In each task interval it lists the folder, and writes only what has
//! changed.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::barrier::MetadataBarrier;
use super::thinning::{THINNED_AT, Thinning};
use super::version::CONFIRMED_MARKS_PREFIX;
use super::{EndMarks, HistoryListing, LeaderEnd, OffsetsVersion, VersionName};
use crate::record::crc32c;
use crate::tier::purge::DELETIONS_MAX;
use crate::tier::{BucketDone, BucketOp, BucketOwner, BucketResult, OwnerStamp, Precondition};
use crate::types::{Instant, LeaderEpoch, Now, PartitionIndex, Timestamp, TopicPartition, Uuid};

/// No version is added to this many, which bounds the history while no shard thins it.
pub(super) const VERSIONS_MAX: usize = 4 * THINNED_AT;

/// The input of one round.
#[derive(Debug, Default)]
pub struct HistoryRound {
    pub folder: String,
    /// The coordinators of this shard, by the partition in the names of their versions.
    pub offsets: Vec<(PartitionIndex, OffsetsVersion)>,
    /// All tiered partitions, on the one shard of the cluster that thins the history.
    pub tiered: Option<BTreeSet<TopicPartition>>,
    /// The key of the object `owner`. `None` on a standalone broker, whose metadata cannot lag.
    pub owner_key: Option<String>,
    /// The newest stamp in this shard's metadata.
    pub stamp: Option<OwnerStamp>,
}

#[derive(Debug)]
enum HistoryTask {
    List(HistoryRound, Timestamp),
    PutVersion(VersionName, Vec<u8>),
    PutMarks,
    ReadOwner,
    /// Reads the last of the unread marks.
    Thin(Thinning),
    Delete(Vec<String>),
}

/// Performs no I/O, and makes one request at a time.
#[derive(Debug, Default)]
pub struct HistoryWriter {
    folder: String,
    /// The name of this run's marks. Those of earlier runs stay until they are superseded.
    own_name: String,
    /// The rest of the round; the last one is next.
    tasks: Vec<HistoryTask>,
    running: Option<HistoryTask>,
    /// The name and checksum of the last version that was sent, by partition.
    sent: BTreeMap<PartitionIndex, (VersionName, u32)>,
    /// The highest number that is known to be in the bucket.
    seen: Option<u64>,
    owner_key: Option<String>,
    barrier: MetadataBarrier,
    /// The logs of new leaders before their first record, each with a number that has yet to pass
    /// the barrier.
    firsts: BTreeMap<(TopicPartition, LeaderEpoch), (u64, LeaderEnd)>,
    /// The checksum of the topics in the running backup of the metadata, and the usable number when
    /// it began.
    backup: Option<(u32, Option<u64>)>,
    /// The checksum of the topics in the last complete backup of this shard.
    backed_up_topics: Option<u32>,
    marks: EndMarks,
    has_unsent_marks: bool,
    due: Instant,
}

impl HistoryWriter {
    pub fn new(random: u64, due: Instant) -> Self {
        Self { own_name: format!("{CONFIRMED_MARKS_PREFIX}{random:016x}"), due, ..Self::default() }
    }

    /// When to call [`HistoryWriter::begin`].
    pub fn deadline(&self) -> Option<Instant> {
        self.running.is_none().then_some(self.due)
    }

    /// Begins a round and returns its first request, or skips the round.
    pub fn begin(
        &mut self,
        round: Option<HistoryRound>,
        now: Now,
        interval: Duration,
    ) -> Option<BucketOp> {
        self.due = now.instant.after(interval);
        let round = round?;
        if self.folder != round.folder {
            self.folder.clone_from(&round.folder);
            (self.seen, self.marks, self.barrier, self.firsts) = Default::default();
            self.backup = self.backup.map(|(topics, _)| (topics, None));
        }
        self.owner_key.clone_from(&round.owner_key);
        round.stamp.into_iter().for_each(|own| self.barrier.stamp_applied(own));
        self.tasks.push(HistoryTask::List(round, now.timestamp));
        self.next(&Vec::new)
    }

    /// The highest number that a mark may have.
    fn usable(&self) -> Option<u64> {
        if self.owner_key.is_some() { self.barrier.passed() } else { self.seen }
    }

    /// Marks a partition before the first record of a leader epoch. Without that mark, no version
    /// would qualify until a new partition's first upload.
    pub fn leader_added(&mut self, leader: &LeaderEnd, now: Instant) {
        let last = self.marks.of(leader.id).last();
        if last.is_some_and(|mark| mark.leader_epoch == leader.leader_epoch) {
            return;
        }
        if let Some(seen) = self.seen.filter(|_| self.seen > self.usable()) {
            self.firsts.entry((leader.id, leader.leader_epoch)).or_insert((seen, *leader));
        }
        if let Some(number) = self.usable() {
            self.has_unsent_marks |= self.marks.note(number, leader);
            self.due = now;
        }
    }

    /// Call when a round of backups begins. `topics` is a checksum of the topics in its metadata,
    /// or `None` if it has no metadata.
    pub fn backup_begun(&mut self, topics: Option<u32>) {
        self.backup = topics.map(|topics| (topics, self.usable()));
        self.backed_up_topics.take_if(|_| topics.is_none());
    }

    /// Call when that round has ended without a failure.
    pub fn backup_completed(&mut self) {
        let Some((topics, number)) = self.backup.take() else { return };
        self.backed_up_topics = Some(topics);
        // The topics may have changed again by each round of the history.
        if let Some(number) = number {
            self.has_unsent_marks |= self.marks.note(number, &LeaderEnd::of_topic_list());
        }
    }

    /// While the topics have this checksum, [`LeaderEnd::of_topic_list`] is among the leaders.
    pub fn backed_up_topics(&self) -> Option<u32> {
        self.backed_up_topics
    }

    pub fn topic_deleted(&mut self, topic: Uuid) {
        self.marks.0.retain(|id, _| id.topic != topic);
    }

    /// Handles the result of a request, and returns the next one of the round. `leaders` returns the
    /// current state of the tiered partitions that this shard leads.
    ///
    /// # Errors
    ///
    /// A problem for the log. The round has ended.
    pub fn completed(
        &mut self,
        result: BucketResult,
        leaders: &dyn Fn() -> Vec<LeaderEnd>,
    ) -> Result<Option<BucketOp>, String> {
        match (self.running.take().expect("a request was made"), result) {
            (task, Err(error)) => {
                self.has_unsent_marks |= matches!(task, HistoryTask::PutMarks);
                self.tasks.clear();
                return Err(format!("cannot keep earlier versions of the offsets: {error}"));
            }
            (HistoryTask::List(round, taken_at), Ok(BucketDone::Names(names))) => {
                self.plan(round, taken_at, HistoryListing::of(names));
            }
            (HistoryTask::PutVersion(name, _), Ok(_)) => self.seen = Some(name.number),
            (HistoryTask::ReadOwner, Ok(BucketDone::Object(Some((bytes, _))))) => {
                if let Some((seen, owner)) = self.seen.zip(BucketOwner::decode(&bytes).ok()) {
                    self.barrier.stamp_read(seen, owner.stamp);
                }
            }
            (HistoryTask::Thin(mut thinning), Ok(BucketDone::Object(object))) => {
                let marks = object.and_then(|(bytes, _)| EndMarks::decode(&bytes).ok());
                thinning.read.extend(thinning.listing.marks.pop().zip(marks));
                self.tasks.push(HistoryTask::Thin(thinning));
            }
            (_, Ok(_)) => {}
        }
        Ok(self.next(leaders))
    }

    fn plan(&mut self, round: HistoryRound, taken_at: Timestamp, listing: HistoryListing) {
        self.seen = listing.highest_number();
        self.has_unsent_marks |= !listing.marks.contains(&self.own_name);
        // Any first number is correct. The time avoids the numbers of versions that were removed by
        // hand, whose marks may remain.
        let number = self.seen.unwrap_or(taken_at.get().max(0).cast_unsigned()) + 1;
        let mut puts = Vec::new();
        for (partition, version) in round.offsets {
            let listed = listing.versions.get(&partition).map_or(&[][..], Vec::as_slice);
            let name = VersionName { number, partition, taken_at };
            // Share groups have no other backup, so only an empty version shows that there are none.
            let is_needless = listed.is_empty() && version.0.is_empty() && !name.has_share_groups();
            if is_needless || listed.len() >= VERSIONS_MAX {
                continue;
            }
            let bytes = version.encode_for(name);
            let crc = crc32c(&bytes);
            // The newest version differs after a failed write, or a deposed coordinator's late one.
            if listed.last().is_none_or(|last| self.sent.get(&partition) != Some(&(*last, crc))) {
                self.sent.insert(partition, (name, crc));
                puts.push(HistoryTask::PutVersion(name, bytes));
            }
        }
        let thinning = round.tiered.map(|tiered| Thinning { listing, read: Vec::new(), tiered });
        self.tasks.extend(thinning.filter(Thinning::is_due).map(HistoryTask::Thin));
        self.tasks.extend([HistoryTask::ReadOwner, HistoryTask::PutMarks]);
        self.tasks.extend(puts);
    }

    fn next(&mut self, leaders: &dyn Fn() -> Vec<LeaderEnd>) -> Option<BucketOp> {
        let folder = self.folder.clone();
        let key = |name: &String| format!("{folder}{name}");
        let put = |key, bytes| BucketOp::Put { key, bytes, precondition: Precondition::None };
        loop {
            let mut task = self.tasks.pop()?;
            let op = match &mut task {
                HistoryTask::List(..) => Some(BucketOp::List { folder: folder.clone() }),
                HistoryTask::PutVersion(name, bytes) => {
                    Some(put(key(&name.to_string()), core::mem::take(bytes)))
                }
                HistoryTask::PutMarks => {
                    self.changed_marks(&leaders()).map(|bytes| put(key(&self.own_name), bytes))
                }
                HistoryTask::ReadOwner => {
                    let is_due = self.seen.is_some_and(|seen| self.barrier.needs_stamp(seen));
                    self.owner_key.clone().filter(|_| is_due).map(|key| BucketOp::Get { key })
                }
                HistoryTask::Thin(thinning) => {
                    thinning.listing.marks.last().map(|name| BucketOp::Get { key: key(name) })
                }
                HistoryTask::Delete(names) => {
                    Some(BucketOp::Delete { keys: names.iter().map(key).collect() })
                }
            };
            if op.is_some() {
                self.running = Some(task);
                return op;
            }
            if let HistoryTask::Thin(thinning) = task {
                let delete = |names: &[String]| HistoryTask::Delete(names.to_vec());
                self.tasks.extend(thinning.surplus().chunks(DELETIONS_MAX).map(delete));
            }
        }
    }

    fn changed_marks(&mut self, leaders: &[LeaderEnd]) -> Option<Vec<u8>> {
        let number = self.usable()?;
        let passed = self.firsts.extract_if(.., |_, (seen, _)| *seen <= number);
        let passed = BTreeMap::from_iter(passed);
        if leaders.is_empty() && self.backed_up_topics.is_none() {
            return None;
        }
        for leader in leaders {
            if let Some((seen, first)) = passed.get(&(leader.id, leader.leader_epoch)) {
                self.has_unsent_marks |= self.marks.note(*seen, first);
            }
            self.has_unsent_marks |= self.marks.note(number, leader);
        }
        core::mem::take(&mut self.has_unsent_marks).then(|| self.marks.encode())
    }
}
