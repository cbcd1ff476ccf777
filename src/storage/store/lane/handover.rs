//! Keeps a partition recoverable while it passes from one lane's checkpoints to another's: to
//! another shard, or with a move to another log directory.
//!
//! Startup merges the checkpoint records and entries of all write-ahead logs by the partition's
//! sequence number. Two rules keep that merge complete:
//!
//! - A partition leaves only when all its entries are durable, so the target never logs anything
//!   after a gap.
//! - The source keeps the partition's last checkpoint record, and the log files with its entries,
//!   until neither of the target's two checkpoint files needs them. Startup uses the older
//!   checkpoint if the newer is damaged.
//!
//! The target treats the source's log files as generation 0, like the logs of a previous run.
//!
//! A partition changes disks only with all its bytes synced. The source then keeps just a record, so
//! a hung target holds none of its files.

use super::LaneIndex;
use crate::store::StoreEvent;
use crate::store::output::Outputs;
use crate::store::table::{PartitionTable, StoredPartition};
use crate::types::{ShardId, TopicPartition};
use crate::wal::SLOT_NAMES;

/// Maximum checkpoints run back to back after a partition arrives from another shard. A busy
/// partition needs two, because the segment block begun on the source shard is complete only by the
/// second. Another checkpoint may already be running at the arrival.
const PROMPT_CHECKPOINTS: u32 = 4;

/// A partition that has left for another shard, with the checkpoint record and the oldest
/// write-ahead log file that recovery still needs from this store.
#[derive(Debug)]
struct Departure {
    id: TopicPartition,
    target: ShardId,
    record: Option<Vec<u8>>,
    lane: LaneIndex,
    generation: Option<u64>,
}

/// The log from which a partition came.
#[derive(Debug)]
pub(crate) enum PreviousLog {
    Shard(ShardId),
    /// Another lane of this shard, whose checkpoints keep this record.
    Lane(LaneIndex, Vec<u8>),
}

/// A partition whose recovery still needs its previous log.
#[derive(Debug)]
struct Arrival {
    id: TopicPartition,
    slot: u32,
    source: PreviousLog,
    /// The lane whose checkpoints replace the source.
    lane: LaneIndex,
    /// Set if the checkpoint being written no longer needs the source.
    is_covered: bool,
    /// How many of the two checkpoint files are durable and no longer need the source.
    covering_slots: usize,
    /// Set if the arrival's own lane has closed. It then needs no file of `lane`.
    is_inherited: bool,
    /// Checkpoints since the arrival.
    checkpoints: u32,
    /// The checkpoints by which the arrival has delayed a stop.
    stop_delays: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Handovers {
    departures: Vec<Departure>,
    arrivals: Vec<Arrival>,
}

impl Handovers {
    /// The records of the partitions that have left a lane.
    pub(crate) fn kept_records(&self, lane: LaneIndex) -> impl Iterator<Item = &Vec<u8>> {
        let moved = self.arrivals.iter().filter_map(move |it| match &it.source {
            PreviousLog::Lane(source, record) if *source == lane => Some(record),
            _ => None,
        });
        let departed = self.departures.iter().filter(move |it| it.lane == lane);
        departed.filter_map(|it| it.record.as_ref()).chain(moved)
    }

    /// Whether a partition that has left a lane still needs it.
    pub(super) fn has_left(&self, lane: LaneIndex) -> bool {
        self.kept_records(lane).next().is_some() || self.departed_generation(lane).is_some()
    }

    /// Keeps the `record` and the entries of a partition that leaves for the shard `target`.
    pub(crate) fn add_departure(
        &mut self,
        partition: &StoredPartition,
        record: Option<Vec<u8>>,
        target: ShardId,
    ) {
        let (id, lane, generation) =
            (partition.id, partition.lane(), partition.needed_generation());
        self.departures.push(Departure { id, target, record, lane, generation });
    }

    /// Returns the lane that kept files for the departure, if there was one.
    pub(crate) fn forget_departure(
        &mut self,
        id: TopicPartition,
        target: ShardId,
    ) -> Option<LaneIndex> {
        let at = self.departures.iter().position(|it| (it.id, it.target) == (id, target))?;
        Some(self.departures.remove(at).lane)
    }

    pub(crate) fn has_arrival(&self, id: TopicPartition) -> bool {
        self.arrivals.iter().any(|it| it.id == id)
    }

    pub(crate) fn add_arrival(
        &mut self,
        slot: u32,
        partition: &StoredPartition,
        source: PreviousLog,
    ) {
        let (id, lane) = (partition.id, partition.lane());
        self.arrivals.push(Arrival {
            id,
            slot,
            source,
            lane,
            is_covered: false,
            covering_slots: 0,
            is_inherited: false,
            checkpoints: 0,
            stop_delays: 0,
        });
    }

    /// Leaves the arrivals of a closed lane to the first log's checkpoints.
    pub(crate) fn lane_closed(&mut self, lane: LaneIndex) {
        for it in self.arrivals.iter_mut().filter(|it| it.lane == lane) {
            (it.lane, it.is_covered, it.covering_slots) = (LaneIndex::FIRST, false, 0);
            it.is_inherited = true;
        }
    }

    /// The oldest generation of a write-ahead log that a transfer still needs.
    pub(super) fn kept_generation(&self, lane: LaneIndex) -> Option<u64> {
        self.arrivals
            .iter()
            .any(|it| it.lane == lane && !it.is_inherited)
            .then_some(0)
            .or(self.departed_generation(lane))
    }

    /// The oldest generation of a log that departed partitions still need.
    pub(super) fn departed_generation(&self, lane: LaneIndex) -> Option<u64> {
        self.departures.iter().filter(|it| it.lane == lane).filter_map(|it| it.generation).min()
    }

    #[inline]
    pub(super) fn awaits_checkpoint(&self, lane: LaneIndex) -> bool {
        self.arrivals.iter().any(|it| it.lane == lane)
    }

    /// Whether a stopping lane runs another checkpoint before its last, to release other shards. Their
    /// stop may need room in the log files that they keep for this lane's arrivals.
    pub(crate) fn delays_stop(&mut self, lane: LaneIndex) -> bool {
        let mut delays = false;
        for it in self.arrivals.iter_mut().filter(|it| it.lane == lane) {
            if matches!(it.source, PreviousLog::Shard(_)) && it.stop_delays < PROMPT_CHECKPOINTS {
                (it.stop_delays, delays) = (it.stop_delays + 1, true);
            }
        }
        delays
    }

    /// Notes for each of a lane's arrivals whether the checkpoint about to be written can recover
    /// it without its previous log. That includes a partition that has since been deleted or
    /// archived, or has moved on and left a complete record.
    pub(crate) fn cover_arrivals(
        &mut self,
        lane: LaneIndex,
        is_open: impl Fn(LaneIndex) -> bool,
        table: &PartitionTable,
    ) {
        for arrival in self.arrivals.iter_mut().filter(|it| it.lane == lane) {
            arrival.is_covered = match table.get(arrival.slot).filter(|it| it.id == arrival.id) {
                Some(it) if it.lane() == lane => it.needed_generation() != Some(0),
                Some(it) => is_open(it.lane()),
                None => true,
            };
        }
    }

    /// Called when a lane's checkpoint is durable. Releases the previous log of each arrival once
    /// neither of the lane's two checkpoint files needs it. Returns whether the next checkpoint should
    /// follow at once. `is_awaited` means that appends wait for one.
    pub(super) fn release_sources(
        &mut self,
        lane: LaneIndex,
        is_awaited: bool,
        out: &mut Outputs,
    ) -> bool {
        let (arrivals, mut hurries) = (&mut self.arrivals, false);
        for arrival in arrivals.iter_mut().filter(|it| it.lane == lane) {
            arrival.checkpoints = arrival.checkpoints.saturating_add(1);
            arrival.covering_slots += usize::from(arrival.is_covered);
        }
        for covered in arrivals.extract_if(.., |it| it.covering_slots == SLOT_NAMES.len()) {
            // The arrival kept checkpoints from freeing write-ahead log files, so another
            // checkpoint may free room for the waiting appends.
            hurries |= is_awaited;
            if let PreviousLog::Shard(source) = covered.source {
                out.events().push(StoreEvent::TransferDurable(covered.id, source));
            }
        }
        let is_urgent = |it: &Arrival| it.is_covered || it.checkpoints < PROMPT_CHECKPOINTS;
        hurries || arrivals.iter().filter(|it| it.lane == lane).any(is_urgent)
    }
}
