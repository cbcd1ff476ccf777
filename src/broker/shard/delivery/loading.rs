//! Loads a share partition: reads its state from the share coordinator, and finds its start offset
//! by `share.auto.offset.reset` if the state has none.

use core::time::Duration;
use std::collections::VecDeque;

use super::states::consumer_failure;
use super::{DeliveryHost, HostedShare, SHARES_BYTES_MAX, ShareId, ShareStage, Unload, not_leader};
use crate::config::OffsetReset;
use crate::coordinator::share::{ShareCall, ShareFailure, ShareKey, ShareState};
use crate::log::TimestampTarget;
use crate::partitions::delivery::{DeliveryAnswer, SharePartition, Supply, WaitingFetches};
use crate::partitions::{Answer, Ask, AskError};
use crate::protocol::ErrorCode;
use crate::request::error::ask_error_code;
use crate::types::{Instant, LeaderEpoch, Offset, Timestamp};

/// The pause before a load that has failed for a passing reason is repeated. It doubles each time.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(2);
const RETRY_AFTER_MAX: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) enum LoadStep {
    Reading,
    /// The log is searched by time. The state's start offset is the one to use if no record is
    /// recent enough.
    Searching(ShareState),
    /// A start offset that depends on the time is stored before the first delivery. Otherwise a
    /// successor would choose a later one, and skip the records that were not acknowledged.
    Storing(ShareState),
    /// The load starts again at this time.
    Paused(Instant),
}

impl DeliveryHost<'_> {
    /// Returns the share partition that serves a fetch, and starts to load it if necessary.
    pub(super) fn share_for_fetch(
        &mut self,
        key: &ShareKey,
        generation: u64,
    ) -> Result<ShareId, ShareFailure> {
        let slot = self.led_slot(key.partition).ok_or_else(|| self.absence(key))?;
        let partition = self.service.partition(slot);
        // This leader has lost contact with the cluster, so another one may be delivering.
        if partition.replica.is_stranded() {
            return Err(not_leader());
        }
        let leader_epoch = partition.leader_epoch;
        if let Some(id) = self.delivery.id_of(key)
            && let Some(share) = self.delivery.shares.get_mut(&id)
        {
            // The leader is not notified when the offsets of an empty group are altered or deleted.
            // If the share partition is busy, a later fetch reloads it.
            let now = self.now.instant;
            let is_stale = generation > share.generation
                && share.reading.is_none()
                && share.machine().is_some_and(|machine| machine.may_reload(generation, now));
            if !is_stale {
                return Ok(id);
            }
            self.with_share(id, |_, _| Err(Unload::not_leader()));
        }
        if self.delivery.shares_bytes >= SHARES_BYTES_MAX {
            let message = "the broker has too many share partitions: retry when some have been idle \
                           for five minutes";
            return Err(ShareFailure::new(ErrorCode::OffsetNotAvailable, message));
        }
        Ok(self.begin_load(key, leader_epoch, generation))
    }

    fn absence(&self, key: &ShareKey) -> ShareFailure {
        let image = &self.view.image;
        match image.partition(key.partition).is_some_and(|state| image.is_offline(state)) {
            true => read_failure(AskError::Storage),
            false => not_leader(),
        }
    }

    fn begin_load(
        &mut self,
        key: &ShareKey,
        leader_epoch: LeaderEpoch,
        generation: u64,
    ) -> ShareId {
        let id = self.delivery.next_id();
        let share = HostedShare {
            id,
            key: key.clone(),
            leader_epoch,
            generation,
            settings: self.settings_of(&key.group),
            stage: ShareStage::Loading(LoadStep::Reading),
            waiting: WaitingFetches::default(),
            queued: VecDeque::new(),
            reading: None,
            unwritten: Vec::new(),
            writing: Vec::new(),
            last_used: self.now.instant,
            retry_after: RETRY_AFTER_MIN,
            due: None,
            redelivered: 0,
        };
        self.ask_coordinator(&share, ShareCall::Read { leader_epoch });
        self.delivery.insert(share);
        id
    }

    /// Repeats a paused load if a fetch still waits for it.
    pub(super) fn retry_load(&mut self, share: &mut HostedShare) -> Result<(), Unload> {
        if matches!(share.stage, ShareStage::Loading(LoadStep::Paused(until)) if until <= self.now.instant)
        {
            if !share.waiting.has_waiting() && share.queued.is_empty() {
                return Err(Unload::not_leader());
            }
            share.stage = ShareStage::Loading(LoadStep::Reading);
            self.ask_coordinator(share, ShareCall::Read { leader_epoch: share.leader_epoch });
        }
        Ok(())
    }

    pub(super) fn continue_load(
        &mut self,
        share: &mut HostedShare,
        answer: Answer,
    ) -> Result<(), Unload> {
        let paused = LoadStep::Paused(self.now.instant.after(share.retry_after));
        let ShareStage::Loading(step) = &mut share.stage else { return Ok(()) };
        let result = match (std::mem::replace(step, paused), answer) {
            (LoadStep::Reading, Answer::ShareState(response)) => match *response {
                Ok(Some(state)) => self.state_read(share, state),
                Ok(None) => {
                    Err(ShareFailure::new(ErrorCode::UnknownServerError, "no state was returned"))
                }
                Err(failure) => Err(consumer_failure(failure)),
            },
            (LoadStep::Searching(state), answer) => self.searched(share, state, &answer),
            (LoadStep::Storing(state), Answer::ShareState(response)) => {
                response.map(|_| self.loaded(share, state)).map_err(consumer_failure)
            }
            (step, answer) => unreachable!("{step:?} was answered by {answer:?}"),
        };
        let Err(failure) = result else { return Ok(()) };
        if !matches!(
            failure.code,
            ErrorCode::CoordinatorNotAvailable | ErrorCode::OffsetNotAvailable
        ) {
            return Err(Unload::Failed(failure));
        }
        share.retry_after = (2 * share.retry_after).min(RETRY_AFTER_MAX);
        // Java's consumer takes COORDINATOR_NOT_AVAILABLE for a fatal error, so fetches get no
        // records instead.
        for acquire in share.queued.drain(..) {
            self.delivery.answer(acquire.reply, DeliveryAnswer::Supplied(Ok(Supply::default())));
        }
        Ok(())
    }

    fn state_read(
        &mut self,
        share: &mut HostedShare,
        state: ShareState,
    ) -> Result<(), ShareFailure> {
        if state.start_offset >= Offset::ZERO {
            self.loaded(share, state);
            return Ok(());
        }
        let (id, reply, reset) =
            (share.key.partition, self.reply_to(share.id), share.settings.offset_reset);
        let current_leader_epoch = LeaderEpoch::UNKNOWN;
        let ask = match reset {
            OffsetReset::Earliest => Ask::Bounds { current_leader_epoch },
            _ => Ask::Latest { current_leader_epoch, is_replica: false },
        };
        let bounds = match self.service.at(self.now, self.view).serve(id, ask, reply) {
            Some(Answer::Bounds(bounds)) => bounds.map_err(read_failure)?,
            other => unreachable!("the bounds were answered by {other:?}"),
        };
        let at_end = ShareState { start_offset: bounds.high_watermark, ..state };
        match reset {
            OffsetReset::Earliest => {
                self.loaded(share, ShareState { start_offset: bounds.log_start, ..at_end });
            }
            OffsetReset::Latest => self.store_start(share, at_end),
            OffsetReset::ByDuration(age) => {
                let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
                let since = Timestamp::new(self.now.timestamp.get().saturating_sub(age).max(0));
                let target = TimestampTarget::since(since);
                let ask = Ask::Find { target, current_leader_epoch };
                match self.service.at(self.now, self.view).serve(id, ask, reply) {
                    Some(answer) => return self.searched(share, at_end, &answer),
                    None => share.stage = ShareStage::Loading(LoadStep::Searching(at_end)),
                }
            }
        }
        Ok(())
    }

    fn searched(
        &mut self,
        share: &mut HostedShare,
        mut state: ShareState,
        answer: &Answer,
    ) -> Result<(), ShareFailure> {
        match answer {
            Answer::Found(Ok(Some(record))) => state.start_offset = record.offset,
            Answer::Found(Ok(None)) => {}
            Answer::Found(Err(error)) | Answer::Read(Err(error)) => {
                return Err(read_failure(*error));
            }
            other => unreachable!("a search was answered by {other:?}"),
        }
        self.store_start(share, state);
        Ok(())
    }

    fn store_start(&mut self, share: &mut HostedShare, state: ShareState) {
        let write = ShareState {
            leader_epoch: share.leader_epoch,
            delivery_complete_count: 0,
            batches: Vec::new(),
            ..state
        };
        self.ask_coordinator(share, ShareCall::Write(write));
        share.stage = ShareStage::Loading(LoadStep::Storing(state));
    }

    fn loaded(&self, share: &mut HostedShare, state: ShareState) {
        let rules = self.rules(&share.settings);
        share.stage = ShareStage::Loaded(SharePartition::new(state, rules, self.now.instant));
    }
}

pub(super) fn read_failure(error: AskError) -> ShareFailure {
    let message = match error {
        AskError::NotHere => return not_leader(),
        AskError::OffsetOutOfRange(_) | AskError::OffsetNotAvailable => {
            return ShareFailure::new(
                ErrorCode::OffsetNotAvailable,
                "the log's bounds are changing: retry",
            );
        }
        _ => "the partition's log cannot be read: see the broker's log",
    };
    ShareFailure::new(ask_error_code(error), message)
}
