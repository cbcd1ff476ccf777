//! The share coordinator (KIP-932): the durable state of the share partitions of one partition of
//! `__share_group_state`. A pure state machine: its inputs are requests, append results and time;
//! its outputs are responses, records and a new log start.
//!
//! A request changes the state immediately, and the next tick appends the records of all requests
//! since the last one. No append waits for an earlier one. A response leaves only when all changes
//! that its request has seen are committed.

mod appends;
mod batches;
mod cuts;
mod entry;
mod records;
mod request;
#[cfg(test)]
mod tests;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::appends::{Restart, ShareAppends};
use self::entry::ShareEntry;
use self::upkeep::Upkeep;
use super::{AppendFailure, AppendId, CoordinatorRecord, ReplyId};
use crate::config::ShareCoordinatorSettings;
use crate::metadata::{Image, put};
use crate::planted::{Bug, planted};
use crate::protocol::{DecodeError, ErrorCode};
use crate::types::{Instant, LeaderEpoch, Now, Offset};

pub use self::records::ShareRecord;
pub use self::request::{
    DeliveryState, ShareCall, ShareFailure, ShareKey, ShareRequest, ShareResponse, ShareState,
    StateBatch,
};

/// Maximum number of batches in the state of a share partition. A leader has at most one for each
/// record in flight. The limit keeps a snapshot below 1 MiB.
const BATCHES_MAX: usize = 40_000;
/// Existing states may grow to this size together, however low the coordinator's memory limit is.
const GROWTH_BYTES_MIN: usize = 2 << 20;

const LOADING: ShareFailure = ShareFailure::constant(
    ErrorCode::CoordinatorLoadInProgress,
    "The share coordinator is loading its state.",
);
const TIMED_OUT: ShareFailure = ShareFailure::constant(
    ErrorCode::CoordinatorNotAvailable,
    "The state was not committed within share.coordinator.write.timeout.ms.",
);
const NOT_WRITTEN: ShareFailure = ShareFailure::constant(
    ErrorCode::CoordinatorNotAvailable,
    "__share_group_state takes no records: its disk is full or slow, or too few replicas are in \
     sync.",
);
const TOO_LARGE: ShareFailure = ShareFailure::constant(
    ErrorCode::UnknownServerError,
    "The state of the share partition is too large to be stored.",
);
const MEMORY_FULL: ShareFailure = ShareFailure::constant(
    ErrorCode::CoordinatorNotAvailable,
    "The share coordinator's memory is used up: delete unused share groups or raise memory.bytes.",
);

/// An action that the share coordinator asks its caller to perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareEffect {
    /// Send a response. Each request gets exactly one.
    Respond { reply: ReplyId, response: ShareResponse },
    /// Append the records as one batch, and report to [`ShareStates::appended`].
    Append { id: AppendId, records: Vec<CoordinatorRecord> },
    /// Move the log start up to this offset. A failure need not be reported.
    Prune { before: Offset },
}

/// The number of a coordinator's share partitions, and their memory use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShareStateCensus {
    pub partitions: usize,
    pub memory_bytes: usize,
}

impl ShareStateCensus {
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            partitions: self.partitions + other.partitions,
            memory_bytes: self.memory_bytes + other.memory_bytes,
        }
    }
}

/// The coordinator of one partition of `__share_group_state`.
///
/// Call [`ShareStates::replay`] for each record of the partition, then [`ShareStates::loaded`];
/// requests are refused until then.
#[derive(Debug)]
pub struct ShareStates {
    settings: ShareCoordinatorSettings,
    image: Arc<Image>,
    is_loaded: bool,
    /// The states, including uncommitted changes.
    entries: BTreeMap<ShareKey, ShareEntry>,
    memory_bytes: usize,
    memory_bytes_max: usize,
    appends: ShareAppends,
    /// Share partitions whose changes were rolled back. Their records may be in the log all the
    /// same, so their next record is a snapshot or a tombstone.
    in_doubt: BTreeSet<ShareKey>,
    upkeep: Upkeep,
}

impl ShareStates {
    /// Creates a coordinator with a memory limit. New share partitions are admitted up to half of
    /// `memory_bytes_max`; the rest is left for the batches of existing ones. Loading the log
    /// ignores the limit.
    pub fn new(
        settings: ShareCoordinatorSettings,
        image: Arc<Image>,
        memory_bytes_max: usize,
    ) -> Self {
        Self {
            settings,
            image,
            is_loaded: false,
            entries: BTreeMap::new(),
            memory_bytes: 0,
            memory_bytes_max,
            appends: ShareAppends::default(),
            in_doubt: BTreeSet::new(),
            upkeep: Upkeep::default(),
        }
    }

    /// Replays the next record of the log, which is at or after `offset`. Records of unknown types
    /// are skipped.
    ///
    /// # Errors
    ///
    /// The record is damaged; nothing has changed.
    ///
    /// # Panics
    ///
    /// If the coordinator is already loaded.
    pub fn replay(
        &mut self,
        offset: Offset,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), DecodeError> {
        assert!(!self.is_loaded, "records are replayed first");
        let Some((key, record)) = ShareRecord::decode(key, value)? else { return Ok(()) };
        let restart = restart_of(&record);
        if restart.is_none() && planted(Bug::ForgetShareUpdates) {
            return Ok(());
        }
        let entry = ShareEntry::after(self.entries.get(&key), record);
        self.replace(&key, entry);
        self.upkeep.committed(key, restart, offset);
        // The first review also finds the topics that were deleted while no coordinator ran.
        self.upkeep.has_grown = true;
        Ok(())
    }

    /// Ends the replay.
    pub fn loaded(&mut self, now: Now) {
        self.is_loaded = true;
        self.upkeep.review_at = now.instant.after(self.settings.cold_snapshot_interval);
        self.upkeep.prune_at = now.instant.after(self.settings.prune_interval);
    }

    /// Serves a request. The response is emitted now, or by the later call that completes the
    /// request.
    pub fn handle(
        &mut self,
        now: Now,
        request: &ShareRequest,
        reply: ReplyId,
        out: &mut Vec<ShareEffect>,
    ) {
        if !self.is_loaded || self.appends.is_full() {
            let failure = if self.is_loaded { NOT_WRITTEN } else { LOADING };
            return out.push(ShareEffect::Respond { reply, response: Err(failure) });
        }
        let response = self.serve(now, request);
        if self.appends.is_empty() || planted(Bug::AnswerShareStateEarly) {
            return out.push(ShareEffect::Respond { reply, response });
        }
        self.appends.hold(reply, response, now.instant.after(self.settings.write_timeout));
    }

    /// Unlike in Kafka, the topic is checked before the state. A leader that has yet to learn of a
    /// topic's deletion then has a retriable error for its consumers.
    fn serve(&mut self, now: Now, ShareRequest { key, call }: &ShareRequest) -> ShareResponse {
        if key.partition.partition.get() < 0 {
            return Err(ShareFailure::new(ErrorCode::InvalidRequest, "The partition is negative."));
        }
        let Some(partition) = self.image.partition(key.partition) else {
            let message = "The share coordinator knows no such topic or partition.";
            return Err(ShareFailure::new(ErrorCode::UnknownTopicOrPartition, message));
        };
        let log_cuts = || self.image.log_cuts(key.partition);
        let entry = self.entries.get(key);
        ShareEntry::check(entry, call)?;
        let record_of = |entry: &ShareEntry, change: ShareState| {
            if entry.updates < self.settings.updates_per_snapshot && !self.in_doubt.contains(key) {
                return entry.update(change);
            }
            entry.snapshot_with(&change, now.timestamp)
        };
        let (record, response) = match (call, entry) {
            (ShareCall::Initialize { state_epoch, start_offset }, _) => {
                let mut state = ShareState::empty(*state_epoch, *start_offset);
                // No earlier cut applies to the new start offset.
                state.leader_epoch = log_cuts().last().map_or(state.leader_epoch, |it| it.epoch);
                (Some(ShareEntry::snapshot_after(entry, state, now.timestamp)), None)
            }
            (ShareCall::Read { leader_epoch }, Some(entry)) => {
                cuts::check_election_known(&self.image, (key.partition, partition), *leader_epoch)?;
                if let Some(state) = entry.cut_state(&log_cuts(), *leader_epoch) {
                    let stored = ShareState { leader_epoch: *leader_epoch, ..state.clone() };
                    (
                        Some(ShareEntry::snapshot_after(Some(entry), stored, now.timestamp)),
                        Some(state),
                    )
                } else {
                    let record = entry.change_of_read(*leader_epoch).map(|it| record_of(entry, it));
                    (record, Some(entry.state.clone()))
                }
            }
            (ShareCall::Write(write), Some(entry)) => {
                (Some(record_of(entry, entry.change_of_write(write))), None)
            }
            (ShareCall::Read { .. } | ShareCall::Write(_), None) => {
                unreachable!("the check has refused the call")
            }
            (ShareCall::Delete, _) => {
                let is_stored = entry.is_some() || self.in_doubt.contains(key);
                (is_stored.then_some(ShareRecord::Tombstone), None)
            }
            (ShareCall::Summary, _) => {
                // Kafka's summary of a share partition without state.
                let uninitialized = || ShareState::empty(0, Offset::new(-1));
                let cut =
                    entry.and_then(|it| it.cut_state(&log_cuts(), LeaderEpoch::new(i32::MAX)));
                let cut = cut.map(|state| ShareState { batches: Vec::new(), ..state });
                (None, cut.or_else(|| Some(entry.map_or_else(uninitialized, ShareEntry::summary))))
            }
        };
        if let Some(record) = record {
            let after = self.entry_after(key, &record);
            self.check_size(key, entry, after.as_ref())?;
            self.write(key, &record, after);
            self.upkeep.has_grown = true;
        }
        Ok(response)
    }

    fn entry_after(&self, key: &ShareKey, record: &ShareRecord) -> Option<ShareEntry> {
        ShareEntry::after(self.entries.get(key), record.clone())
    }

    /// Refuses a change that grows a state beyond the limits.
    fn check_size(
        &self,
        key: &ShareKey,
        before: Option<&ShareEntry>,
        after: Option<&ShareEntry>,
    ) -> Result<(), ShareFailure> {
        let bytes = |entry: Option<&ShareEntry>| entry.map_or(0, |it| it.memory_bytes(key));
        let growth = bytes(after).saturating_sub(bytes(before));
        let bytes_max = match before {
            _ if growth == 0 => return Ok(()),
            Some(_) => self.memory_bytes_max.max(GROWTH_BYTES_MIN),
            None => self.memory_bytes_max / 2,
        };
        if after.is_some_and(|it| it.state.batches.len() > BATCHES_MAX) {
            return Err(TOO_LARGE);
        }
        if self.memory_bytes + growth > bytes_max { Err(MEMORY_FULL) } else { Ok(()) }
    }

    /// Queues a record, and stores the entry that results from it.
    fn write(&mut self, key: &ShareKey, record: &ShareRecord, entry: Option<ShareEntry>) {
        let before = self.replace(key, entry);
        self.in_doubt.remove(key);
        self.appends.push(key, record.encode(key), restart_of(record), before);
    }

    fn replace(&mut self, key: &ShareKey, entry: Option<ShareEntry>) -> Option<ShareEntry> {
        self.memory_bytes += entry.as_ref().map_or(0, |it| it.memory_bytes(key));
        let before = put(&mut self.entries, key, entry);
        self.memory_bytes -= before.as_ref().map_or(0, |it| it.memory_bytes(key));
        before
    }

    /// Reports that an append is committed at the given offset, or has failed.
    pub fn appended(
        &mut self,
        append: AppendId,
        result: Result<Offset, AppendFailure>,
        out: &mut Vec<ShareEffect>,
    ) {
        let failure = match result {
            Ok(offset) => {
                let changes = self.appends.commit(append, out).map(|it| it.changes);
                for (key, change) in changes.into_iter().flatten() {
                    self.upkeep.committed(key, change.restart, offset);
                }
                return;
            }
            Err(AppendFailure::NotLeader) => ShareFailure::NOT_COORDINATOR,
            Err(AppendFailure::TooLarge) => TOO_LARGE,
            Err(_) => NOT_WRITTEN,
        };
        let failed = self.appends.fail(append, &failure, out);
        for (key, change) in failed.into_iter().rev().flat_map(|it| it.changes) {
            self.replace(&key, change.before);
            self.in_doubt.insert(key);
        }
    }

    pub fn metadata_changed(&mut self, image: &Arc<Image>) {
        self.image = Arc::clone(image);
    }

    /// When to call [`ShareStates::tick`].
    pub fn deadline(&self) -> Option<Instant> {
        let upkeep = self.is_loaded.then(|| self.upkeep_deadline())?;
        Some(self.appends.deadline().map_or(upkeep, |it| it.min(upkeep)))
    }

    /// Appends the queued records, refuses requests that have waited too long, and keeps the log
    /// short.
    pub fn tick(&mut self, now: Now, out: &mut Vec<ShareEffect>) {
        if self.is_loaded {
            self.appends.give_up(now.instant, &TIMED_OUT, out);
            self.tick_upkeep(now, out);
            self.appends.send_next(out);
        }
    }

    /// The offsets before which the share partitions have finished all records, in the order of
    /// their keys. A share partition that has yet to choose its start is left out.
    pub fn start_offsets(&self) -> impl Iterator<Item = (&ShareKey, Offset)> {
        self.entries.iter().filter_map(|(key, entry)| {
            let cuts = self.image.log_cuts(key.partition);
            let cut = entry.cut_state(&cuts, LeaderEpoch::new(i32::MAX));
            let start = cut.as_ref().unwrap_or(&entry.state).start_offset;
            (start >= Offset::ZERO).then_some((key, start))
        })
    }

    pub fn census(&self) -> ShareStateCensus {
        ShareStateCensus { partitions: self.entries.len(), memory_bytes: self.memory_bytes }
    }

    /// Call when another broker takes over or this one stops. Rejects all waiting requests. Appends
    /// in flight need not be reported any more.
    pub fn unload(mut self, out: &mut Vec<ShareEffect>) {
        self.appends.give_up(Instant::new(u64::MAX), &ShareFailure::NOT_COORDINATOR, out);
    }
}

fn restart_of(record: &ShareRecord) -> Option<Restart> {
    match record {
        ShareRecord::Snapshot { .. } => Some(Restart::Snapshot),
        ShareRecord::Update { .. } => None,
        ShareRecord::Tombstone => Some(Restart::Tombstone),
    }
}
