//! The second part of a check: the source's range of offsets, and the last copied batch.

use core::time::Duration;

use super::batches::{BatchQuestion, SourceBatches, fault_of, marks_new_beginning, valid_offset};
use super::fetching::WAIT;
use super::lane::{SourceBroker, WINDOW_BYTES_MAX, WINDOW_BYTES_MIN};
use super::partition::{CheckStep, CopyStage, PartitionCopy, Setback, SourceBounds};
use super::requests::{self, EARLIEST, LATEST, SourceFetchShape};
use super::rereading::{RereadStep, UNREADABLE};
use super::{
    BatchComparison, CallKind, CopierCall, CopyHost, CopyShare, CopyTask, Inspection, Likeness,
    LocalLog, MirrorCopier, SourceResult,
};
use crate::config::StopCause;
use crate::planted::{Bug, planted};
use crate::protocol::messages::fetch::{FetchResponse, PartitionData};
use crate::protocol::messages::list_offsets::ListOffsetsResponse;
use crate::protocol::{CallResponse, ErrorCode};
use crate::record::Batches;
use crate::types::{NodeId, Now, Offset, PartitionIndex, TopicPartition, Uuid};

/// Limit on the partitions of one request, which keeps the turn of its response short.
const PARTITIONS_MAX: usize = 2048;
/// The fetches of last batches take this part of the memory.
const MEMORY_SHARE: usize = 8;
/// Watching lists each partition, so its interval grows with their number.
const WATCH_PAUSE_PER_PARTITION: Duration = Duration::from_millis(2);
const STEPS: [CheckStep; 5] =
    [CheckStep::Start, CheckStep::End, CheckStep::LastBatch, CheckStep::Reread, CheckStep::Prove];
const REREADS: [CheckStep; 2] = [CheckStep::Reread, CheckStep::Prove];

pub(super) const UNCOMMITTED: Setback =
    Setback::Local("it waits for this node's disk or for followers");

/// The offset and the size of a fetch of the last copied batch.
fn probe_limits(copy: &PartitionCopy) -> (Offset, usize) {
    let bytes = copy.last_batch.map_or(0, |it| it.total_bytes());
    (
        copy.end.plus(-1),
        if copy.needs_wide_probe { 2 * bytes + WINDOW_BYTES_MIN / 8 } else { bytes },
    )
}

impl MirrorCopier {
    pub(super) fn send_checks(&mut self, share: &CopyShare, host: &mut dyn CopyHost) {
        // Reading again can take the whole log, so it obeys the rate.
        let rate = self.terms.bytes_per_second;
        let paid_at = rate.map(|rate| self.debt.paid_at(rate, Duration::ZERO)).unwrap_or_default();
        let rereads = |broker: &SourceBroker| {
            REREADS.iter().any(|step| !broker.checks[*step as usize].is_empty())
        };
        let is_paid =
            self.brokers.by_node.values().any(rereads) && !self.due.waits_until(self.now, paid_at);
        let is_free = |step| match step {
            CheckStep::Start | CheckStep::End => true,
            CheckStep::LastBatch => self.comparisons.is_empty(),
            CheckStep::Reread | CheckStep::Prove => self.comparisons.is_empty() && is_paid,
        };
        let prover = self.proof_turn.prover(&self.partitions, self.now.instant);
        let due = self.brokers.by_node.iter().filter(|(_, it)| !it.is_checking).filter_map(
            |(node, broker)| {
                let mut steps =
                    (1..=STEPS.len()).map(|it| STEPS[(broker.last_step + it) % STEPS.len()]);
                let step = steps.find(|it| broker.is_due(*it, prover) && is_free(*it))?;
                Some((*node, step, broker.throttled_until))
            },
        );
        for (node, step, not_before) in Vec::from_iter(due) {
            // A partition of an earlier broker may have taken the turn to prove.
            let prover = self.proof_turn.prover(&self.partitions, self.now.instant);
            if self.brokers.of(node).is_due(step, prover)
                && !self.due.waits_until(self.now, not_before)
            {
                self.send_check(node, step, share, host);
            }
        }
    }

    fn send_check(
        &mut self,
        node: NodeId,
        step: CheckStep,
        share: &CopyShare,
        host: &mut dyn CopyHost,
    ) {
        let bytes_max = share.memory_bytes / MEMORY_SHARE / self.brokers.by_node.len();
        let bytes_max = bytes_max.clamp(1, WINDOW_BYTES_MAX / 4);
        let (mut asked, mut bytes) = (Vec::new(), 0);
        let limits = |copy: &PartitionCopy| match REREADS.contains(&step) {
            true => copy.rereader.fetch_limits(bytes_max),
            false => probe_limits(copy),
        };
        if REREADS.contains(&step) {
            let prover = self.proof_turn.prover(&self.partitions, self.now.instant);
            let id = self.brokers.of(node).next_to_reread(step, prover);
            if step == CheckStep::Prove && !self.take_proof_turn(id, share, host) {
                return;
            }
            (asked, bytes) = (vec![id], limits(&self.partitions[&id]).1);
        } else {
            for id in self.brokers.by_node[&node].checks[step as usize].iter().take(PARTITIONS_MAX)
            {
                asked.push(*id);
                bytes += limits(&self.partitions[id]).1;
                if step == CheckStep::LastBatch && bytes >= bytes_max {
                    break;
                }
            }
        }
        let copies = requests::asked(&self.partitions, &asked);
        let call = match step {
            CheckStep::Start => requests::list_offsets(&copies, EARLIEST),
            CheckStep::End => requests::list_offsets(&copies, LATEST),
            CheckStep::LastBatch | CheckStep::Reread | CheckStep::Prove => {
                let shape = SourceFetchShape {
                    versions: requests::fetch_versions(self.lacks_ids),
                    wait: WAIT,
                    bytes_max: bytes,
                    session: None,
                };
                requests::fetch(&copies, shape, &|(_, copy)| limits(copy))
            }
        };
        let is_sent = self.send(CallKind::Check(node), (call, asked), (bytes, Vec::new()), host);
        let broker = self.brokers.of(node);
        (broker.is_checking, broker.last_step) = (is_sent, step as usize);
    }

    pub(super) fn check_answered(
        &mut self,
        call: &CopierCall,
        node: NodeId,
        result: SourceResult,
        host: &mut dyn CopyHost,
    ) {
        self.brokers.of(node).is_checking = false;
        let setback = match (&result, STEPS[self.brokers.of(node).last_step]) {
            (Err(_), _) => Some(Setback::Unreachable),
            (Ok(frame), CheckStep::LastBatch | CheckStep::Reread | CheckStep::Prove) => {
                self.probes_answered(call, node, frame.response(), host).err()
            }
            (Ok(frame), _) => self.offsets_listed(call, node, frame.response(), host).err(),
        };
        self.retry_unanswered(call, setback.unwrap_or(Setback::Malformed), host);
        if result.is_err() {
            // The other partitions need not wait for timeouts of their own.
            for id in self.brokers.of(node).checks.clone().into_iter().flatten() {
                self.retry(id, Setback::Unreachable, host);
            }
        }
    }

    fn offsets_listed(
        &mut self,
        call: &CopierCall,
        node: NodeId,
        response: CallResponse<'_>,
        host: &mut dyn CopyHost,
    ) -> Result<(), Setback> {
        let response: ListOffsetsResponse<'_> =
            response.decode().map_err(|_| Setback::Malformed)?;
        let now = self.now.instant;
        self.brokers.of(node).throttle(now, response.throttle_time_ms);
        for listed in response.topics {
            let Some(topic) = self.names.find(listed.name, Uuid::ZERO) else { continue };
            for found in listed.partitions {
                let id =
                    TopicPartition { topic, partition: PartitionIndex::new(found.partition_index) };
                let Some(copy) = self.partitions.get_mut(&id).filter(|it| it.awaited == call.token)
                else {
                    continue;
                };
                match valid_offset(found.offset) {
                    _ if found.error_code != 0 => {
                        self.retry(id, Setback::Refused(found.error_code), host)
                    }
                    Some(start) if copy.stage == CopyStage::Checking(CheckStep::Start) => {
                        copy.starts.listed = start;
                        self.enter(id, CopyStage::Checking(CheckStep::End));
                    }
                    Some(end) if end >= copy.starts.listed => {
                        copy.source =
                            Some(SourceBounds { start: copy.starts.listed, end, at: call.at });
                        self.read_last_batch(id, host);
                    }
                    _ => self.retry(id, Setback::Malformed, host),
                }
            }
        }
        Ok(())
    }

    /// The log, if all of it is committed and it takes batches. Otherwise the check begins again.
    pub(super) fn settled_log(
        &mut self,
        id: TopicPartition,
        host: &mut dyn CopyHost,
    ) -> Option<LocalLog> {
        let setback = match host.log(id) {
            None => Setback::Local("its log directory is offline"),
            Some(LocalLog { obstacle: Some(text), .. }) => Setback::Local(text),
            Some(log) if log.is_busy || log.high_watermark < log.end => UNCOMMITTED,
            log => return log,
        };
        self.retry(id, setback, host);
        None
    }

    fn read_last_batch(&mut self, id: TopicPartition, host: &mut dyn CopyHost) {
        if self.copy(id).task == CopyTask::Watch {
            let crowding = WATCH_PAUSE_PER_PARTITION * self.partitions.len() as u32;
            return self.rest(id, self.terms.watch_interval.max(crowding));
        }
        let Some(log) = self.settled_log(id, host) else { return };
        if log.start >= log.end
            || self.copy(id).last_batch.is_some_and(|it| it.next_offset() == log.end)
        {
            return self.compare_ranges(id, host);
        }
        self.enter(id, CopyStage::Reading);
        self.copy(id).awaited = host.inspect(id, log.end.plus(-1), None);
    }

    /// Ends a call of [`CopyHost::inspect`].
    pub fn inspected(
        &mut self,
        now: Now,
        (id, token): (TopicPartition, u64),
        result: Inspection,
        host: &mut dyn CopyHost,
    ) {
        self.begin_input(now);
        self.comparisons.remove(&token);
        if !self.is_awaiting(id, token) {
            return;
        }
        match result {
            Inspection::Unreadable(Some(SourceBatches {
                question: BatchQuestion::Proof(proof),
                ..
            })) => {
                let step = self.copy(id).rereader.proof_returned(proof, None);
                self.reread(id, step, host);
            }
            Inspection::Unreadable(_) => self.retry(id, UNREADABLE, host),
            Inspection::Compared(BatchComparison::Proof(likeness, proof)) => {
                let step = self.copy(id).rereader.proof_returned(proof, likeness);
                if matches!(step, RereadStep::Fetch(_)) {
                    self.proof_turn.0 = Some((id, now.instant));
                }
                self.reread(id, step, host);
            }
            Inspection::Compared(BatchComparison::Range(likeness, end)) => {
                let step = self.copy(id).rereader.searched(likeness, end);
                self.reread(id, step, host);
            }
            Inspection::Compared(BatchComparison::Uncopied(batch)) => {
                self.append_uncopied(id, &batch, host)
            }
            Inspection::Compared(BatchComparison::LastBatch(likeness)) => {
                self.conclude(id, likeness, host)
            }
            Inspection::Header(header) => {
                self.copy(id).last_batch = Some(header);
                self.compare_ranges(id, host);
            }
        }
    }

    fn compare_ranges(&mut self, id: TopicPartition, host: &mut dyn CopyHost) {
        let Some(log) = self.settled_log(id, host) else { return };
        let (now, skips_gaps, copy) = (self.now, self.terms.skips_gaps, self.copy(id));
        if log.start < log.end && copy.last_batch.is_none_or(|it| it.next_offset() != log.end) {
            return self.retry(id, UNCOMMITTED, host);
        }
        // After a crash, the log start may not have passed that mark yet.
        let has_begun = copy.last_batch.as_ref().is_some_and(marks_new_beginning);
        let source = copy.source.expect("the offsets were listed");
        (copy.end, copy.position, copy.is_blank) =
            (log.end, log.end.max(source.start), log.start >= log.end || has_begun);
        copy.source_batch = None;
        if skips_gaps || !copy.may_miss_tombstones(now) {
            copy.rereader.forget_proof();
        }
        copy.rereader.begin_check(copy.leader.0, &log, source.start);
        if source.end < log.end {
            return self.retry(id, Setback::Suspected(StopCause::Truncated), host);
        }
        copy.doubt.take_if(|it| it.cause == StopCause::Truncated);
        if copy.is_blank {
            if log.start < log.end && log.end < source.start && !host.follow_start(id, log.end) {
                return self.retry(id, UNCOMMITTED, host);
            }
            return self.begin_empty(id, source, host);
        }
        if source.start > log.end && !planted(Bug::MirrorSkipsGap) {
            return self.retry(id, Setback::Suspected(StopCause::Overtaken), host);
        }
        match source.start < log.end && !planted(Bug::MirrorSkipsChecks) {
            true => self.enter(id, CopyStage::Checking(CheckStep::LastBatch)),
            false => self.conclude(id, Likeness::Unknown, host),
        }
    }

    /// An empty log begins at the source's start. If the source has records, the first batch moves
    /// the log's end, since it may begin before that start.
    fn begin_empty(&mut self, id: TopicPartition, source: SourceBounds, host: &mut dyn CopyHost) {
        let copy = self.copy(id);
        if copy.end > Offset::ZERO && copy.end < source.start {
            let (name, index, end, start) =
                (&copy.topic.name, id.partition, copy.end, source.start);
            host.warn(format!(
                "the empty partition {name}-{index} moves from offset {end} to {start}: the source has deleted the records between"
            ));
        }
        if copy.end < source.start && source.start == source.end {
            host.begin_at(id, source.start);
            if host.log(id).is_none_or(|it| it.end != source.start) {
                return self.retry(id, UNCOMMITTED, host);
            }
            copy.end = source.start;
        }
        self.conclude(id, Likeness::Same, host);
    }

    fn probes_answered(
        &mut self,
        call: &CopierCall,
        node: NodeId,
        response: CallResponse<'_>,
        host: &mut dyn CopyHost,
    ) -> Result<(), Setback> {
        let response: FetchResponse<'_> = self.decode_fetch(node, response)?;
        if response.throttle_time_ms > 0 && response.responses.is_empty() {
            return Err(Setback::Refused(ErrorCode::ThrottlingQuotaExceeded.code()));
        }
        for fetched in response.responses {
            let Some(topic) = self.names.find(fetched.topic, fetched.topic_id) else { continue };
            for data in fetched.partitions {
                let id =
                    TopicPartition { topic, partition: PartitionIndex::new(data.partition_index) };
                match self.partitions.get(&id).filter(|it| it.awaited == call.token) {
                    None => {}
                    Some(_) if data.error_code != 0 => {
                        self.retry(id, Setback::Refused(data.error_code), host)
                    }
                    Some(copy) if copy.stage != CopyStage::Checking(CheckStep::LastBatch) => {
                        self.reread_answered(id, &data, host)
                    }
                    Some(_) => self.probe_answered(id, &data, call.asked[0] == id, host),
                }
            }
        }
        Ok(())
    }

    /// The first partition of a request always gets a whole batch, so each response decides one.
    fn probe_answered(
        &mut self,
        id: TopicPartition,
        data: &PartitionData<'_>,
        is_first: bool,
        host: &mut dyn CopyHost,
    ) {
        let (copy, records) = (self.copy(id), data.records.map_or(&[][..], |it| it.bytes()));
        let (ours, end) = (copy.last_batch.expect("it was read"), copy.end);
        let mut batches = Batches::new(records);
        let Some(theirs) = batches.find(|it| it.header().next_offset() >= end) else {
            let is_compacted =
                copy.topic.tombstones_last.is_some() && data.high_watermark >= end.get();
            return match fault_of(batches.end()) {
                Some(cause) => self.retry(id, Setback::Suspected(cause), host),
                None if !is_first => (copy.awaited, copy.needs_wide_probe) = (0, true),
                None if is_compacted && records.is_empty() => {
                    self.conclude(id, Likeness::Unknown, host)
                }
                None => {
                    copy.needs_wide_probe = true;
                    self.retry(id, Setback::Malformed, host);
                }
            };
        };
        if !theirs.checksum_holds() {
            return self.retry(id, Setback::Suspected(StopCause::Damaged), host);
        }
        copy.source_batch = Some(*theirs.header());
        if let Some(start) = valid_offset(data.log_start_offset) {
            copy.starts.listed = copy.starts.listed.min(start);
        }
        if let Some(likeness) = Likeness::of_headers(&ours, theirs.header()) {
            return self.conclude(id, likeness, host);
        }
        let theirs =
            SourceBatches { bytes: theirs.bytes().to_vec(), question: BatchQuestion::LastBatch };
        let token = host.inspect(id, end.plus(-1), Some(theirs));
        self.reread(id, RereadStep::Compare(token), host);
    }

    fn reread_answered(
        &mut self,
        id: TopicPartition,
        data: &PartitionData<'_>,
        host: &mut dyn CopyHost,
    ) {
        let records = data.records.map_or(&[][..], |it| it.bytes());
        self.uncharged_bytes += records.len() as u64;
        let copy = self.copy(id);
        let may_be_empty =
            copy.topic.tombstones_last.is_some() && data.high_watermark >= copy.end.get();
        let high_watermark = valid_offset(data.high_watermark).unwrap_or(copy.end);
        let step = copy.rereader.fetched(id, (records, may_be_empty), high_watermark, host);
        self.reread(id, step, host);
    }

    fn reread(&mut self, id: TopicPartition, step: RereadStep, host: &mut dyn CopyHost) {
        match step {
            RereadStep::Fetch(step) => self.enter(id, CopyStage::Checking(step)),
            RereadStep::Compare(token) => {
                self.enter(id, CopyStage::Comparing);
                self.copy(id).awaited = token;
                self.comparisons.insert(token);
            }
            RereadStep::Searched(likeness) => self.conclude(id, likeness, host),
            // The source was last identified when the proof began.
            RereadStep::Proven => self.rest(id, Duration::ZERO),
            RereadStep::Disproven => self.stop(id, StopCause::Compacted, host),
            RereadStep::Retry(setback) => self.retry(id, setback, host),
        }
    }

    pub(super) fn conclude(
        &mut self,
        id: TopicPartition,
        likeness: Likeness,
        host: &mut dyn CopyHost,
    ) {
        let (now, copy) = (self.now.instant, self.copy(id));
        if likeness == Likeness::Unknown
            && !planted(Bug::MirrorSkipsChecks)
            && copy.rereader.begin_search()
        {
            return self.reread(id, RereadStep::Fetch(CheckStep::Reread), host);
        }
        let starts = &mut copy.starts;
        // The topic may have been recreated between Metadata and ListOffsets. Without a matching
        // batch, only a start that was reported before Metadata belongs to the copied topic.
        starts.trusted = match likeness {
            Likeness::Different => {
                return self.retry(id, Setback::Suspected(StopCause::Diverged), host);
            }
            Likeness::Same => starts.listed,
            Likeness::Unknown => starts.listed.min(starts.claimed),
        };
        starts.is_proven = likeness == Likeness::Same || copy.has_same_id;
        (starts.check_at, copy.checked_at) = (None, now);
        copy.observe(copy.source);
        if let Some(step) = copy.rereader.end_check() {
            return self.reread(id, step, host);
        }
        let class = copy.fitting_class(now);
        self.enter(id, CopyStage::Fetching(class));
    }
}
