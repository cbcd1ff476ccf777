//! Every batch that a partition has had, as it was when it was appended. Deletion and compaction
//! remove nothing here.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::config::MirrorState;
use crate::model::{Identity, identity_of};
use crate::partition::Partition;
use crate::record::{
    Batch, BatchHeader, EndTransactionMarker, SECTION_BYTES_MAX, crc32c, is_producer_reset,
};
use crate::types::{LeaderEpoch, Offset, ProducerId};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BatchRole {
    Records,
    Commit,
    Abort,
    /// A marker whose record a compaction has removed.
    EmptyMarker,
    Reset,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SeenRecord {
    pub(crate) offset: Offset,
    pub(crate) identity: Option<Identity>,
    /// Covers the timestamp, the key and the value.
    checksum: u32,
}

#[derive(Debug)]
pub(crate) struct SeenBatch {
    pub(crate) header: BatchHeader,
    pub(crate) role: BatchRole,
    pub(crate) records: Vec<SeenRecord>,
    /// The log end before the append. It is below the base offset after a gap.
    pub(crate) follows: Offset,
    /// Whether all earlier records were deleted at the time of the append.
    pub(crate) is_first: bool,
    /// The topic's state at the end of the turn of the append.
    pub(crate) state: Option<MirrorState>,
}

impl SeenBatch {
    pub(crate) fn new(batch: &Batch<'_>) -> Result<Self, String> {
        let (header, mut scratch, mut records) = (*batch.header(), Vec::new(), Vec::new());
        let damaged = || format!("the batch at {} is damaged", header.base_offset);
        let stored = batch.records(SECTION_BYTES_MAX, &mut scratch).ok();
        let mut marker = None;
        for record in stored.filter(|_| batch.checksum_holds()).ok_or_else(damaged)? {
            let record = record.map_err(|_| damaged())?;
            marker = EndTransactionMarker::from_record(&record).map(|it| it.committed);
            let [key, value] = [record.key, record.value].map(|it| it.map_or(1, crc32c));
            let checksum = key ^ value ^ record.timestamp.get() as u32;
            let identity = identity_of(&record).filter(|_| !header.attributes.is_control());
            records.push(SeenRecord { offset: record.offset, identity, checksum });
        }
        let role = match marker {
            _ if is_producer_reset(&header) => BatchRole::Reset,
            _ if !header.attributes.is_control() => BatchRole::Records,
            Some(true) => BatchRole::Commit,
            Some(false) => BatchRole::Abort,
            None => BatchRole::EmptyMarker,
        };
        Ok(Self {
            header,
            role,
            records,
            follows: header.base_offset,
            is_first: false,
            state: None,
        })
    }

    pub(crate) fn end(&self) -> Offset {
        self.header.next_offset()
    }

    /// Whether this is `original` in any leader epoch, or what a compaction has left of it.
    pub(crate) fn is_copy_of(&self, original: &Self, compacts: bool) -> bool {
        let [own, other] = [self.header, original.header].map(|it| {
            let producer = (it.producer_id, it.producer_epoch, it.base_sequence);
            let kind = (it.attributes.is_control(), it.attributes.is_transactional());
            (it.base_offset, it.next_offset(), producer, kind, (!compacts).then_some(it.crc))
        });
        own == other && self.records.iter().all(|it| original.records.contains(it))
    }
}

/// Committed batches in the order of their offsets.
#[derive(Clone, Debug, Default)]
pub(crate) struct CommittedLog {
    pub(crate) batches: Vec<Arc<SeenBatch>>,
}

pub(crate) static EMPTY_LOG: CommittedLog = CommittedLog { batches: Vec::new() };

impl CommittedLog {
    pub(crate) fn end(&self) -> Offset {
        self.batches.last().map_or(Offset::ZERO, |it| it.end())
    }

    /// The batch that holds `offset`, and all later ones.
    pub(crate) fn since(&self, offset: Offset) -> &[Arc<SeenBatch>] {
        &self.batches[self.batches.partition_point(|it| it.end() <= offset)..]
    }

    pub(crate) fn original_of(&self, copy: &SeenBatch, compacts: bool) -> Option<&SeenBatch> {
        let found = self.since(copy.header.base_offset).first()?;
        copy.is_copy_of(found, compacts).then_some(&**found)
    }

    pub(crate) fn records_since(&self, offset: Offset) -> impl Iterator<Item = &SeenRecord> {
        self.since(offset).iter().flat_map(|it| &it.records).filter(move |it| it.offset >= offset)
    }

    /// The marker that ends the transaction of a batch.
    pub(crate) fn marker_of(&self, header: &BatchHeader) -> Option<&SeenBatch> {
        let later = self.since(header.next_offset()).iter().map(|it| &**it);
        later
            .take_while(|it| it.role != BatchRole::Reset)
            .find(|it| it.role != BatchRole::Records && it.header.producer_id == header.producer_id)
    }

    pub(crate) fn producer_ids(&self) -> impl DoubleEndedIterator<Item = ProducerId> {
        self.batches.iter().filter(|it| it.header.has_producer()).map(|it| it.header.producer_id)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct LogHistory {
    /// Committed or not, by their end and their leader epoch.
    appended: BTreeMap<(Offset, LeaderEpoch), Arc<SeenBatch>>,
    /// With unclean elections, each leader epoch has a version. Otherwise there is one.
    versions: BTreeMap<Option<LeaderEpoch>, CommittedLog>,
    /// The highest log start offset and high watermark of any leader.
    pub(crate) start: Offset,
    pub(crate) high_watermark: Offset,
    /// The offset of the last committed reset.
    pub(crate) reset: Option<Offset>,
}

pub(crate) static EMPTY_HISTORY: LogHistory = LogHistory {
    appended: BTreeMap::new(),
    versions: BTreeMap::new(),
    start: Offset::ZERO,
    high_watermark: Offset::ZERO,
    reset: None,
};

impl LogHistory {
    /// The newest version comes first.
    pub(crate) fn versions(&self) -> impl Iterator<Item = &CommittedLog> {
        self.versions.values().rev()
    }

    pub(crate) fn log(&self) -> &CommittedLog {
        self.versions().next().unwrap_or(&EMPTY_LOG)
    }

    pub(super) fn has(&self, header: &BatchHeader) -> bool {
        self.appended.contains_key(&(header.next_offset(), header.leader_epoch))
    }

    /// Replaces a batch that a standalone broker has lost in a crash, since its epoch stays.
    pub(super) fn append(&mut self, batch: SeenBatch) {
        self.appended.insert((batch.end(), batch.header.leader_epoch), Arc::new(batch));
    }

    /// Takes the batches below a leader's high watermark as committed.
    pub(super) fn commit(&mut self, leader: &Partition, version: Option<LeaderEpoch>) {
        let log = self.versions.entry(version).or_default();
        let (mut end, mut added) = (leader.high_watermark().offset, Vec::new());
        self.high_watermark = self.high_watermark.max(end);
        while end > log.end() {
            let epoch = leader.epochs.epoch_at(Offset::new(end.get() - 1));
            let found =
                self.appended.range(..=(end, epoch.unwrap_or(leader.leader_epoch))).next_back();
            let Some((_, batch)) = found.filter(|(key, _)| key.0 == end) else { break };
            if batch.role == BatchRole::Reset {
                self.reset = self.reset.max(Some(batch.header.base_offset));
            }
            end = batch.follows;
            added.push(Arc::clone(batch));
        }
        log.batches.extend(added.into_iter().rev());
    }
}
