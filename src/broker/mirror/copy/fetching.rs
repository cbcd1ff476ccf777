//! Fetches the records of checked partitions.

use core::ops::Range;
use core::time::Duration;
use std::collections::VecDeque;

use super::appending::{HeldFetch, HeldRun};
use super::batches::{Continuation, valid_offset};
use super::lane::{FetchLane, SourceBroker, WINDOW_BYTES_MAX};
use super::partition::{CopyStage, PartitionCopy, Setback, SourceBounds};
use super::requests::{self, FETCH_BY_ID, SourceFetchShape};
use super::{CallKind, CopierCall, CopyHost, CopyShare, FetchClass, MirrorCopier, SourceResult};
use crate::config::StopCause;
use crate::peers::ReceivedFrame;
use crate::protocol::messages::fetch::{FetchResponse, PartitionData};
use crate::protocol::{CallResponse, ErrorCode};
use crate::record::BatchHeader;
use crate::types::{Instant, NodeId, Now, Offset, PartitionIndex, TopicPartition};

pub(super) const WAIT: Duration = Duration::from_millis(500);
/// The source reads all partitions of a session for each fetch. The wait for records and the least
/// interval between small fetches therefore grow with their number.
const WAIT_PER_PARTITION: Duration = Duration::from_micros(50);
const WAIT_MAX: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_millis(5);
const INTERVAL_PER_PARTITION: Duration = Duration::from_micros(10);
/// The least interval after a response without records, for a source that does not wait.
const EMPTY_INTERVAL: Duration = Duration::from_millis(50);
/// A fetch by name would continue in a topic that was recreated during a longer pause.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The least time between two checks that only confirm a new log start.
const START_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CATCH_UP_PARTITIONS_MAX: usize = 128;
/// Live partitions may overdraw the rate by this time's worth, so they go before a catch-up.
const LIVE_OVERDRAFT: Duration = Duration::from_millis(500);
/// The debt is partly an estimate, which each exchange with the other shards corrects.
const DEBT_REVIEW: Duration = Duration::from_millis(100);
const FETCHES_PER_SECOND_OF_RATE: u64 = 4;
const FETCH_BYTES_MIN: usize = 4 << 10;
/// Each lane has at most two buffers: one in flight, and one that is held or spare. One buffer of
/// all hungry lanes takes a third of the memory, and one of all others a tenth.
const HUNGRY_SHARE: usize = 3;
const QUIET_SHARE: usize = 10;

pub(super) type LaneName = (NodeId, FetchClass);

impl MirrorCopier {
    /// Whether the copier could use more memory or a higher rate.
    pub fn is_hungry(&self, now: Instant) -> bool {
        self.brokers.lanes().any(|((_, class), lane)| is_hungry(now, class, lane))
    }

    /// The memory that responses take, or may take when they arrive.
    pub fn memory_bytes(&self) -> usize {
        let fetches = self.calls.values().filter(|it| matches!(it.kind, CallKind::Fetch(..)));
        let kept = self.brokers.lanes().map(|(_, lane)| lane.held.1 + lane.spare.len());
        fetches.map(|it| it.bytes_max).chain(kept).sum()
    }

    pub(super) fn send_fetches(&mut self, share: &CopyShare, host: &mut dyn CopyHost) {
        let now = self.now.instant;
        let hungry =
            self.brokers.lanes().filter(|((_, class), lane)| is_hungry(now, *class, lane)).count();
        let is_unused = |it: &FetchLane| {
            it.members.is_empty()
                && it.peer.is_none()
                && it.spare.is_empty()
                && it.unconfirmed.is_none()
        };
        let free =
            self.brokers.lanes().filter(|(_, it)| !it.is_calling && !is_unused(it)).map(|it| it.0);
        for name in Vec::from_iter(free) {
            let (brokers, lane) = (self.brokers.by_node.len(), self.brokers.lane(name));
            let parts = match is_hungry(now, name.1, lane) {
                true => HUNGRY_SHARE * hungry.max(1),
                false => QUIET_SHARE * brokers,
            };
            let room = (share.memory_bytes / parts).max(FETCH_BYTES_MIN);
            if lane.unconfirmed.is_some() {
                self.send_confirmation(name, host);
            } else if lane.members.is_empty() {
                (lane.peer, lane.spare) = (None, Vec::new());
            } else if lane.held.0 <= 1 && lane.held.1 <= room && !self.must_wait(name) {
                let sharers = FETCHES_PER_SECOND_OF_RATE * share.shards * hungry.max(1) as u64;
                let allowed = self
                    .terms
                    .bytes_per_second
                    .map_or(room, |it| room.min((it / sharers) as usize));
                let bytes_max =
                    self.brokers.lane(name).window_bytes().min(allowed).max(FETCH_BYTES_MIN);
                self.send_fetch(name, bytes_max, host);
            }
        }
    }

    fn must_wait(&mut self, name: LaneName) -> bool {
        let overdraft = if name.1 == FetchClass::Live { LIVE_OVERDRAFT } else { Duration::ZERO };
        let paid_at = self.terms.bytes_per_second.map(|rate| self.debt.paid_at(rate, overdraft));
        let paid_at = paid_at.unwrap_or_default().min(self.now.instant.after(DEBT_REVIEW));
        let at = paid_at
            .max(self.brokers.lane(name).not_before)
            .max(self.brokers.of(name.0).throttled_until);
        self.due.waits_until(self.now, at)
    }

    fn send_fetch(
        &mut self,
        name @ (node, class): LaneName,
        bytes_max: usize,
        host: &mut dyn CopyHost,
    ) {
        let (mut versions, lane) =
            (requests::fetch_versions(self.lacks_ids), self.brokers.lane(name));
        let known = lane.peer.map(|it| it.1).filter(|it| versions.contains(it));
        versions = known.map_or(versions, |it| it..=it);
        let wait = (WAIT + WAIT_PER_PARTITION * lane.members.len() as u32).min(WAIT_MAX);
        let pause_max = if known == Some(FETCH_BY_ID) { Duration::MAX } else { wait + PAUSE_MAX };
        let asked = match class {
            FetchClass::Live => self.session_changes(node, known.is_some(), pause_max),
            FetchClass::CatchUp => self.most_starved(node, pause_max),
        };
        let Some(asked) = asked else { return };
        let (session, each_max) = match class {
            FetchClass::Live => (Some(&self.brokers.by_node[&node].session), WINDOW_BYTES_MAX),
            FetchClass::CatchUp => (None, bytes_max),
        };
        let shape = SourceFetchShape { versions, wait, bytes_max, session };
        let call =
            requests::fetch(&requests::asked(&self.partitions, &asked), shape, &|(_, copy)| {
                (copy.position, each_max)
            });
        if class == FetchClass::Live {
            self.brokers.of(node).session.forgotten.clear();
        }
        let buffer = Some(core::mem::take(&mut self.brokers.lane(name).spare))
            .filter(|it| it.len() / 2 <= bytes_max);
        match self.send(
            CallKind::Fetch(node, class),
            (call, asked),
            (bytes_max, buffer.unwrap_or_default()),
            host,
        ) {
            true => self.brokers.lane(name).is_calling = true,
            false => self.fail_lane(name, Setback::Unreachable, host),
        }
    }

    /// Checks those of `ids` again that no fetch has covered lately. The first fetch after a check
    /// is always sent, so that a slow link makes progress.
    fn recheck_paused(&mut self, node: NodeId, ids: &mut Vec<TopicPartition>, pause_max: Duration) {
        let (now, session_at) = (self.now.instant, self.brokers.of(node).session.confirmed_at);
        ids.retain(|id| {
            let copy = self.copy(*id);
            let is_paused = copy
                .bounds(session_at)
                .is_some_and(|it| it.at >= copy.checked_at && now.since(it.at) > pause_max);
            if is_paused {
                self.rest(*id, Duration::ZERO);
            }
            !is_paused
        });
    }

    /// The partitions that the next request of the session lists; `None` if it has none left.
    fn session_changes(
        &mut self,
        node: NodeId,
        is_connected: bool,
        pause_max: Duration,
    ) -> Option<Vec<TopicPartition>> {
        let now = self.now.instant;
        let SourceBroker { lanes: [lane, _], session, .. } = self.brokers.of(node);
        let (changed, session_at) = (core::mem::take(&mut session.changed), session.confirmed_at);
        if is_connected
            && session.epoch > 0
            && !session.is_spoiled
            && now.since(session_at) <= pause_max
        {
            let mut changed = Vec::from_iter(changed);
            self.recheck_paused(node, &mut changed, pause_max);
            return Some(changed);
        }
        let mut all = Vec::from_iter(lane.members.iter().map(|it| it.1));
        self.recheck_paused(node, &mut all, pause_max);
        for id in &all {
            let copy = self.copy(*id);
            copy.observe(copy.bounds(session_at));
            copy.is_answered = false;
        }
        let session = &mut self.brokers.of(node).session;
        (session.epoch, session.is_spoiled) = (0, false);
        session.forgotten.clear();
        Some(all).filter(|it| !it.is_empty())
    }

    fn most_starved(&mut self, node: NodeId, pause_max: Duration) -> Option<Vec<TopicPartition>> {
        let members = self.brokers.by_node[&node].lanes[FetchClass::CatchUp as usize]
            .members
            .iter()
            .map(|it| it.1);
        let behind = members.filter(|id| self.partitions[id].is_behind());
        let mut asked = Vec::from_iter(behind.take(CATCH_UP_PARTITIONS_MAX));
        self.recheck_paused(node, &mut asked, pause_max);
        Some(asked).filter(|it| !it.is_empty())
    }

    fn fail_lane(&mut self, name: LaneName, setback: Setback, host: &mut dyn CopyHost) {
        self.brokers.lane(name).failed();
        for (_, id) in self.brokers.lane(name).members.clone() {
            self.retry(id, setback, host);
        }
    }

    pub(super) fn decode_fetch<'a>(
        &mut self,
        node: NodeId,
        response: CallResponse<'a>,
    ) -> Result<FetchResponse<'a>, Setback> {
        let response: FetchResponse<'_> = response.decode().map_err(|_| Setback::Malformed)?;
        let now = self.now.instant;
        self.brokers.of(node).throttle(now, response.throttle_time_ms);
        if response.error_code == 0 {
            Ok(response)
        } else {
            Err(Setback::Refused(response.error_code))
        }
    }

    pub(super) fn fetch_answered(
        &mut self,
        call: &CopierCall,
        name: LaneName,
        result: SourceResult,
        host: &mut dyn CopyHost,
    ) {
        let lane = self.brokers.lane(name);
        lane.is_calling = false;
        // The source may have restarted between two connections.
        let Some(frame) =
            result.ok().filter(|it| lane.peer.is_none_or(|peer| peer.0 == it.connection))
        else {
            return self.fail_lane(name, Setback::Unreachable, host);
        };
        lane.peer = Some((frame.connection, frame.version));
        let (runs, bytes) = match self.take_response(call, name, &frame, host) {
            Ok(taken) => taken,
            Err(setback) => return self.fail_lane(name, setback, host),
        };
        self.uncharged_bytes += bytes as u64;
        let (now, lane) = (self.now.instant, self.brokers.lane(name));
        lane.adapt(now, now.since(call.at), call.bytes_max, bytes);
        let crowding = INTERVAL_PER_PARTITION * lane.members.len() as u32;
        if runs.is_empty() {
            lane.not_before = call.at.after(EMPTY_INTERVAL + crowding);
            return;
        }
        if name.1 == FetchClass::Live && bytes < call.bytes_max / 2 {
            lane.not_before = call.at.after(INTERVAL + crowding);
        }
        lane.held = (lane.held.0 + 1, lane.held.1 + bytes);
        let (token, buffer) = (call.token, frame.buffer);
        let response = HeldFetch { token, lane: name, buffer, bytes, runs, blocked_since: None };
        self.hold_or_confirm(response, frame.version);
    }

    /// Returns the batches to append, and the bytes of records in the response.
    fn take_response(
        &mut self,
        call: &CopierCall,
        (node, class): LaneName,
        frame: &ReceivedFrame,
        host: &mut dyn CopyHost,
    ) -> Result<(VecDeque<HeldRun>, usize), Setback> {
        let response = self.decode_fetch(node, frame.response())?;
        let (mut runs, mut bytes) = (VecDeque::new(), 0);
        for fetched in response.responses {
            let Some(topic) = self.names.find(fetched.topic, fetched.topic_id) else { continue };
            for data in fetched.partitions {
                let id =
                    TopicPartition { topic, partition: PartitionIndex::new(data.partition_index) };
                let is_first = bytes == 0;
                bytes += data.records.map_or(0, |it| it.len());
                let is_asked = self.partitions.get(&id).is_some_and(|it| match it.stage {
                    CopyStage::Fetching(FetchClass::Live) => {
                        (it.leader.0, FetchClass::Live) == (node, class) && it.awaited != 0
                    }
                    _ => it.awaited == call.token,
                });
                match is_asked.then(|| self.take_partition(call, id, (frame, &data), is_first)) {
                    Some(Ok(run)) => {
                        runs.extend(run);
                        self.after_fetch(id, frame.version, valid_offset(data.log_start_offset));
                    }
                    Some(Err(setback)) => self.retry(id, setback, host),
                    None => {}
                }
            }
        }
        // Kafka answers a client above its quota without partitions.
        let is_withheld = response.throttle_time_ms > 0 && response.responses.is_empty();
        if class == FetchClass::Live {
            let session = &mut self.brokers.of(node).session;
            session.answered(response.session_id);
            if !is_withheld {
                session.confirmed_at = call.at;
            }
        } else if !is_withheld {
            self.retry_unanswered(call, Setback::Malformed, host);
        }
        Ok((runs, bytes))
    }

    /// `is_first` is set if no records came earlier in the response, so that a batch must be whole.
    fn take_partition(
        &mut self,
        call: &CopierCall,
        id: TopicPartition,
        (frame, data): (&ReceivedFrame, &PartitionData<'_>),
        is_first: bool,
    ) -> Result<Option<HeldRun>, Setback> {
        if data.error_code != 0 {
            return Err(Setback::Refused(data.error_code));
        }
        let copy = self.partitions.get_mut(&id).expect("it was asked for");
        let (CopyStage::Fetching(class), Some(broker)) =
            (copy.stage, self.brokers.by_node.get_mut(&copy.leader.0))
        else {
            unreachable!("{copy:?} is not fetched")
        };
        copy.observe(copy.bounds(broker.session.confirmed_at));
        let records = data.records.map_or(&[][..], |it| it.bytes());
        let log_start = data.log_start_offset;
        let (fit, next) = take_offsets(copy, (self.now, call.at), data, is_first)?;
        if class == FetchClass::CatchUp || !fit.is_empty() {
            copy.awaited = 0;
        }
        // A partition for which the source has nothing must not keep the first place either.
        if !fit.is_empty() || (is_first && class == FetchClass::CatchUp) {
            let members = &mut broker.lanes[class as usize].members;
            members.remove(&(core::mem::replace(&mut copy.served, call.token), id));
            members.insert((call.token, id));
        }
        if fit.is_empty() {
            if !copy.is_behind() && copy.held.is_empty() {
                copy.recovered();
            }
            return Ok(None);
        }
        if class == FetchClass::Live {
            broker.session.changed.insert(id);
        }
        let (first, mut begins_at) = (BatchHeader::decode(&records[fit.start..]).ok(), None);
        // A batch that the source has deleted since can confirm nothing.
        let earlier_batch = core::mem::replace(&mut copy.source_batch, first)
            .filter(|batch| batch.last_offset().get() >= log_start);
        if core::mem::take(&mut copy.is_blank) {
            // The skipped offsets may have ended the transactions of a log that has had records.
            begins_at = first
                .map(|it| it.base_offset.min(copy.position))
                .filter(|it| copy.end > Offset::ZERO && *it > copy.end);
            copy.blank_at = Some(call.at);
        }
        let place = records.as_ptr().addr() - frame.buffer.as_ptr().addr();
        let bytes = place + fit.start..place + fit.end;
        let run = HeldRun { id, after: copy.end, begins_at, bytes, earlier_batch };
        (copy.end, copy.position) = (next, next);
        copy.held.push(call.token);
        Ok(Some(run))
    }

    /// Notes the log start of a response, which version 4 lacks.
    fn after_fetch(&mut self, id: TopicPartition, version: i16, start: Option<Offset>) {
        let (now, interval, copy) = (self.now.instant, self.terms.watch_interval, self.copy(id));
        let is_lagging = copy.stage == CopyStage::Fetching(FetchClass::Live)
            && copy.fitting_class(now) == FetchClass::CatchUp;
        let (starts, next_check) = (&mut copy.starts, copy.checked_at.after(START_CHECK_INTERVAL));
        let before = (starts.trusted, starts.check_at);
        match start {
            None => {
                starts.check_at = Some(next_check.max(copy.checked_at.after(interval)));
                // An unbroken series of fetches vouches for the start that the next check lists.
                starts.claimed = if starts.is_proven { copy.position } else { starts.claimed };
            }
            Some(start) if start <= starts.trusted => {}
            Some(start) if version >= FETCH_BY_ID => starts.trusted = start,
            Some(start) if starts.is_proven => {
                (starts.claimed, starts.check_at) = (start, Some(next_check))
            }
            // A new batch gives the next check something to compare.
            Some(_) if !copy.held.is_empty() => starts.check_at = Some(next_check),
            Some(_) => {}
        }
        if is_lagging {
            self.enter(id, CopyStage::Fetching(FetchClass::CatchUp));
        } else if before != (starts.trusted, starts.check_at) {
            self.set_timer(id, Some(Duration::ZERO));
        }
    }
}

fn is_hungry(now: Instant, class: FetchClass, lane: &FetchLane) -> bool {
    !lane.members.is_empty() && (class == FetchClass::CatchUp || now < lane.hungry_until)
}

/// Notes the source's offsets as of `sent_at`. Returns the result of [`Continuation::scan`].
fn take_offsets(
    copy: &mut PartitionCopy,
    (now, sent_at): (Now, Instant),
    data: &PartitionData<'_>,
    is_first: bool,
) -> Result<(Range<usize>, Offset), Setback> {
    let before = copy.source.expect("it was checked");
    let end = valid_offset(data.high_watermark).ok_or(Setback::Malformed)?;
    if end < before.end.max(copy.position) || data.log_start_offset > copy.position.get() {
        return Err(Setback::Refused(ErrorCode::OffsetOutOfRange.code()));
    }
    let records = data.records.map_or(&[][..], |it| it.bytes());
    let allows_gaps = copy.rereader.has_proven_gaps() || !copy.may_miss_tombstones(now);
    let continuation = Continuation {
        log_end: copy.end,
        position: copy.position,
        source_end: end,
        is_empty: copy.is_blank,
        allows_gaps,
    };
    let (fit, next) = continuation.scan(records).map_err(Setback::Suspected)?;
    if fit.is_empty() && is_first && !records.is_empty() && copy.position < end {
        return Err(Setback::Suspected(StopCause::Damaged));
    }
    let start = valid_offset(data.log_start_offset).unwrap_or(before.start);
    copy.observe(Some(SourceBounds { start, end, at: sent_at }));
    copy.is_answered = true;
    copy.growth += end.get().abs_diff(before.end.get());
    Ok((fit, next))
}
