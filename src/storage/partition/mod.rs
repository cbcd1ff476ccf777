//! One replica of one partition: its log, its producers and its high watermark. Independent of
//! sockets and of other partitions.

mod cut;
mod producers;
mod replica;
mod tier;
mod timeline;
mod waiting;

use crate::config::{CleanupSettings, CopyEnd, CopyLag, TierMode};
use crate::log::{LeaderEpochs, Log, LogSettings, Place, ReadEnd};
use crate::planted::{Bug, planted};
use crate::record::{BatchHeader, BatchTime, Stamp};
use crate::types::{
    Instant, LeaderEpoch, Now, Offset, PartitionSequence, Timestamp, TopicPartition,
};

pub use self::cut::{CutSearch, CutShortcut};
pub use self::producers::{
    EndedTransaction, Marker, MarkerFenced, ProducerBatch, ProducerEntry, Producers, SequenceCheck,
    TooMany, VerificationGuard,
};
pub use self::replica::{HandoverBar, LeaderTerms, Replica, ReplicaRole};
pub use self::tier::{ReplicaTier, TierExtent};
pub use self::timeline::{AppendRun, DeliveredRange, Timeline};
pub use self::waiting::{Waiter, Waiting};

/// Number of low bits of a partition sequence number that count changes; the high bits hold the
/// replica's generation. Enough for ten years of 100,000 batches a second.
const GENERATION_BITS: u32 = 45;

/// The first sequence number of a replica's generation (its count of removals from this node). All
/// earlier generations have lower sequence numbers.
pub fn first_sequence(generation: u32) -> PartitionSequence {
    PartitionSequence::new(u64::from(generation) << GENERATION_BITS)
}

/// When an append is acknowledged (`ack.durability`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// Once it is on disk on all required replicas.
    Disk,
    /// Before it is on disk. A killed process may lose the last milliseconds.
    Memory,
}

/// How mirroring restricts the writers of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CopyMode {
    /// An ordinary topic, or one that an earlier release has switched.
    #[default]
    Writable,
    /// Only the markers of this cluster's transactions are appended.
    Draining,
    /// Only the source's batches are appended. A paused topic has this mode too.
    Copying,
    /// Only the batches that end the copy are appended.
    Switching,
    /// Writable, once the log has this reset or a later one.
    Switched(CopyEnd),
}

impl CopyMode {
    /// Whether the partition's producers and open transactions belong to another cluster.
    pub fn is_copy(self) -> bool {
        matches!(self, Self::Copying | Self::Switching)
    }
}

impl Partition {
    /// A log that began in the bucket, or that Kafka has written, knows its reset only from the
    /// metadata. It has had a later leader then.
    pub fn has_reset_at(&self, offset: Offset) -> bool {
        self.producers.resets().contains(&offset)
            || matches!(self.settings.copy, CopyMode::Switched(reset)
                if reset.offset == offset
                    && reset.leader_epoch < self.leader_epoch
                    && self.epochs.epoch_at(offset) == Some(reset.leader_epoch))
    }
}

/// The resolved topic settings that a partition needs.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct PartitionSettings {
    pub log: LogSettings,
    /// When an append is acknowledged.
    pub durability: Durability,
    /// Retention and compaction of the local log.
    pub cleanup: CleanupSettings,
    pub tiering: TierMode,
    /// `None` if uploads are not delayed.
    pub copy_lag: Option<CopyLag>,
    /// Set for a partition of an internal topic, whose appends may use the disk reserve when the
    /// device is full.
    pub is_internal: bool,
    pub copy: CopyMode,
}

/// The offset and place just after a batch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct LogEnd {
    pub offset: Offset,
    pub place: Place,
    /// Bytes appended to the partition up to here, since this process started.
    pub bytes: u64,
}

/// A batch's final header and its place in the log.
#[derive(Clone, Copy, Debug)]
pub struct Prepared {
    pub header: BatchHeader,
    pub place: Place,
}

#[derive(Debug)]
pub struct Partition {
    pub id: TopicPartition,
    pub log: Log,
    pub producers: Producers,
    pub epochs: LeaderEpochs,
    /// The number of times this node has removed its replica of the partition.
    pub generation: u32,
    /// The current leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The sequence number of the latest change.
    pub sequence: PartitionSequence,
    /// The sequence number of the last truncation, or the generation's first sequence if there was
    /// none.
    pub truncation_sequence: PartitionSequence,
    pub settings: PartitionSettings,
    /// The first offset that compaction has not scanned.
    pub first_dirty_offset: Offset,
    pub replica: Replica,
    pub tier: ReplicaTier,
    /// Kept while consumers read from this leader under an objective for deliveries.
    pub timeline: Option<Box<Timeline>>,
    /// In-memory producer snapshots that speed up truncation. There are at most two, and the older
    /// of two is not above the high watermark.
    bookmarks: Vec<cut::Bookmark>,
    end: LogEnd,
    durable_end: LogEnd,
    /// While a transactional batch or marker is not durable: the log end before the first such
    /// batch, and the offset after the last.
    unsynced_transactional: Option<(LogEnd, Offset)>,
}

impl Partition {
    /// Creates a partition from a new or recovered log. No records are visible until
    /// [`Partition::set_replicated`] is called.
    pub fn new(
        id: TopicPartition,
        log: Log,
        leader_epoch: LeaderEpoch,
        settings: PartitionSettings,
    ) -> Self {
        let (offset, start) = (log.end_offset(), log.start_offset());
        // Waiting fetches wake only when the count of visible bytes grows. Count one byte for each
        // recovered record, so that the count grows when those records become visible.
        let end = LogEnd { offset, place: log.end(), bytes: offset.get().abs_diff(start.get()) };
        Self {
            id,
            log,
            producers: Producers::default(),
            epochs: LeaderEpochs::default(),
            generation: 0,
            leader_epoch,
            sequence: PartitionSequence::new(0),
            settings,
            first_dirty_offset: Offset::ZERO,
            truncation_sequence: PartitionSequence::new(0),
            replica: Replica::new(start),
            tier: ReplicaTier::default(),
            timeline: None,
            bookmarks: Vec::new(),
            end,
            durable_end: end,
            unsynced_transactional: None,
        }
    }

    /// Sets the generation, which separates this replica from earlier, removed ones on this node.
    #[must_use]
    pub fn of_generation(mut self, generation: u32) -> Self {
        self.generation = generation;
        self.sequence = self.sequence.max(first_sequence(generation));
        self.truncation_sequence = self.truncation_sequence.max(first_sequence(generation));
        self.log.set_generation(generation);
        self
    }

    #[inline]
    pub fn is_leader(&self) -> bool {
        !matches!(self.replica.role, ReplicaRole::Follower)
    }

    /// The log end, including appends that are not yet durable.
    pub fn end(&self) -> LogEnd {
        self.end
    }

    /// The end of the locally durable records. A truncation may still remove those above the high
    /// watermark.
    pub fn durable_end(&self) -> LogEnd {
        self.durable_end
    }

    /// The high watermark. Records below it are final: consumers see them, and retention and
    /// compaction may rely on them.
    pub fn high_watermark(&self) -> ReadEnd {
        self.replica.high_watermark()
    }

    /// The last stable offset, up to which `read_committed` consumers read.
    #[inline]
    pub fn last_stable(&self) -> ReadEnd {
        let high_watermark = self.high_watermark();
        let mut unstable = self.producers.first_unstable_offset();
        // A marker that ends no open transaction here must be durable too, or a crash could undo it.
        // With other replicas, the high watermark has waited for enough disks.
        if let Some((before, _)) = &self.unsynced_transactional
            && !self.replica.has_peers()
        {
            let unsynced = before.offset.max(self.durable_end.offset);
            unstable = Some(unstable.map_or(unsynced, |it| it.min(unsynced)));
        }
        // Clamp to the log start: retention may have deleted an open transaction's first records.
        match unstable.map(|it| it.max(self.log.start_offset())) {
            Some(offset)
                if offset < high_watermark.offset && !planted(Bug::StableIsHighWatermark) =>
            {
                ReadEnd { offset, place: None }
            }
            _ => high_watermark,
        }
    }

    /// Whether a batch is acknowledged before it is durable. Transactional batches never are, since
    /// a crash could then lose part of a committed transaction.
    pub fn acknowledges_from_memory(&self, header: &BatchHeader) -> bool {
        self.settings.durability == Durability::Memory
            && (!header.attributes.is_transactional() || planted(Bug::TransactionFromMemory))
    }

    /// Whether a disk quorum has committed records that this replica's disk still lacks, and no
    /// producer with `acks=1` waits for that disk.
    #[inline]
    pub fn is_outrun(&self) -> bool {
        let durable = self.durable_end.offset;
        self.replica.quorum_end().is_some_and(|end| end > durable)
            && self.replica.acks_one_end <= durable
    }

    /// Assigns a validated batch its offsets, leader epoch and place in the log.
    pub fn prepare(&self, header: &BatchHeader, log_append_time: Option<Timestamp>) -> Prepared {
        let base_offset = self.log.end_offset();
        let leader_epoch = self.leader_epoch;
        self.place(header.stamped(Stamp { base_offset, leader_epoch, log_append_time }))
    }

    /// Assigns a place to a batch that already has its offsets and leader epoch.
    #[inline]
    pub fn place(&self, header: BatchHeader) -> Prepared {
        Prepared { place: self.log.place_for(&header, &self.settings.log), header }
    }

    /// Notes that a prepared batch is in the log.
    pub fn appended(&mut self, prepared: &Prepared, body: &[u8], now: Now) {
        let header = &prepared.header;
        if let Some(aborted) = self.producers.appended(header, body, now) {
            self.log.index_aborted(aborted);
        }
        self.epochs.assign(header.leader_epoch, header.base_offset);
        if header.time() != BatchTime::Stated {
            // The trusted clock may lag by the downtime before this run, which would age the batch.
            self.log.untimed_appended(now.timestamp);
        }
        if header.attributes.is_transactional() {
            let before = self.unsynced_transactional.map_or(self.end, |(before, _)| before);
            self.unsynced_transactional = Some((before, header.next_offset()));
        }
        let bytes = self.end.bytes + header.total_bytes() as u64;
        self.end = LogEnd { offset: self.log.end_offset(), place: self.log.end(), bytes };
        if planted(Bug::ShowLogEnd) {
            self.replica.advance(self.end);
        } else if self.settings.durability == Durability::Memory {
            self.replica.advance(self.local_end());
        }
        if self.timeline.is_some() {
            self.time_append(header.base_offset, now.instant);
        }
    }

    #[inline(never)]
    fn time_append(&mut self, base_offset: Offset, now: Instant) {
        let is_leader = self.is_leader();
        self.timeline
            .take_if(|it| !is_leader || it.end_offset() != base_offset || it.is_abandoned(now));
        if let Some(timeline) = &mut self.timeline {
            timeline.appended(self.end, now);
        }
        self.time_progress(now);
    }

    /// Call after the durable end or the high watermark may have risen.
    #[inline]
    pub fn time_progress(&mut self, now: Instant) {
        if self.timeline.is_none() {
            return;
        }
        let (stored, visible) = (self.local_end().offset, self.high_watermark().offset);
        if let Some(timeline) = &mut self.timeline {
            timeline.progressed(stored.max(visible), visible, self.replica.slowest_follower, now);
        }
    }

    /// Notes that everything up to `end` is on disk.
    pub fn set_durable_end(&mut self, end: LogEnd) {
        assert!(end >= self.durable_end && end <= self.end);
        self.durable_end = end;
        self.log.set_durable_end(end.place);
        self.unsynced_transactional.take_if(|(_, after)| *after <= end.offset);
        self.advance();
    }

    /// Sets the offset up to which all other in-sync replicas have the log; `None` if there are no
    /// other replicas.
    pub fn set_replicated(&mut self, replicated: Option<Offset>) {
        self.replica.set_replicated(replicated);
        self.advance();
    }

    /// The highest log end that this replica's own state allows for the high watermark.
    ///
    /// With other replicas, this end never passes a transactional batch or marker that is not yet
    /// durable here. They rely on the high watermark to answer producer retries and to end
    /// transactions, so a crash of this replica must not lose such a batch below it.
    #[inline]
    fn local_end(&self) -> LogEnd {
        match (self.settings.durability, self.unsynced_transactional) {
            (Durability::Disk, _) => self.durable_end,
            (Durability::Memory, Some((before, _))) if self.replica.has_peers() => {
                before.max(self.durable_end)
            }
            (Durability::Memory, _) => self.end,
        }
    }

    #[inline]
    fn advance(&mut self) {
        let local = self.local_end();
        match self.replica.quorum_end().filter(|end| *end > local.offset) {
            None => self.replica.advance(local),
            limit => self.replica.advance_to(self.end, limit),
        }
        let visible = self.high_watermark().offset;
        let is_safe = self.replica.has_peers();
        self.producers.settle_markers(if is_safe {
            visible
        } else {
            visible.min(self.durable_end.offset)
        });
    }
}
