//! Runs a copier against a source and logs in memory, for unit tests and for the fuzzer.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::{
    BatchComparison, CallKind, CopiedTopic, CopyHost, CopyShare, CopyTask, CopyTerms, Inspection,
    Likeness, LocalLog, MirrorCopier, SourceBatches,
};
use crate::controller::MirrorChange;
use crate::metadata::OFFSETS_TOPIC;
use crate::peers::ReceivedFrame;
use crate::protocol::messages::fetch::{
    FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use crate::protocol::messages::list_groups::{ListGroupsResponse, ListedGroup};
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use crate::protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchResponse, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use crate::protocol::{ApiKey, Array, Call, CallFailure, ErrorCode, Message, Records, Writer};
use crate::record::{
    Batch, BatchBuilder, BatchHeader, BatchOptions, Batches, NewRecord, producer_reset,
};
use crate::store::AppendError;
use crate::types::{
    ConnectionId, Instant, LeaderEpoch, Now, Offset, PartitionIndex, Timestamp, TopicPartition,
    Uuid,
};

const TOPIC: &str = "t";
pub(super) const SOURCE_ID: Uuid = Uuid::from_halves(7, 7);
const BEGINNING: Timestamp = Timestamp::new(1_000_000);
/// The number of responses of a rehearsal that the fuzzer can replace.
const STEPS: u8 = 8;
const VERSIONS: [i16; 4] = [4, 7, 12, 13];

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct ModelLog {
    pub(super) start: Offset,
    pub(super) batches: Vec<(BatchHeader, Vec<u8>)>,
}

impl ModelLog {
    pub(super) fn end(&self) -> Offset {
        self.batches.last().map_or(self.start, |it| it.0.next_offset())
    }

    /// Appends a batch that spans three offsets. With fewer values it looks compacted. Each offset
    /// has its own key.
    pub(super) fn write(&mut self, values: &[&[u8]]) {
        let (base_offset, mut bytes) = (self.end(), Vec::new());
        let mut builder =
            BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::default() });
        for (offset, value) in (base_offset.get() as u32..).zip(values) {
            let key = offset.to_be_bytes();
            let record = NewRecord {
                timestamp: BEGINNING,
                key: Some(&key),
                value: Some(value),
                headers: &[],
            };
            builder.append(&record).expect("a small record");
        }
        builder.extend_to(base_offset.plus(2)).expect("at most three records");
        self.batches.push((builder.finish(&mut bytes).expect("a small batch"), bytes));
    }

    fn read(&self, offset: Offset, bytes_max: usize, is_first_whole: bool) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (_, batch) in
            &self.batches[self.batches.partition_point(|it| it.0.next_offset() <= offset)..]
        {
            let room = if is_first_whole && bytes.is_empty() {
                batch.len()
            } else {
                bytes_max.saturating_sub(bytes.len())
            };
            bytes.extend_from_slice(&batch[..room.min(batch.len())]);
        }
        bytes
    }
}

/// A partition's offset and size in a session, and the range that was last reported.
type SessionEntry = (Offset, usize, Option<(Offset, Offset)>);
type ModelAnswer = Result<Vec<u8>, CallFailure>;

/// One broker with one topic. It never waits for records.
#[derive(Debug, Default)]
pub(super) struct ModelSource {
    pub(super) logs: Vec<ModelLog>,
    pub(super) topic: &'static str,
    pub(super) topic_id: Uuid,
    pub(super) version_max: i16,
    pub(super) connection: u64,
    pub(super) failure: Option<CallFailure>,
    pub(super) error_code: i16,
    pub(super) is_starting: bool,
    pub(super) refuses_sessions: bool,
    pub(super) throttle_time_ms: i32,
    /// The offset of each group in the first partition, or else its error code.
    pub(super) groups: BTreeMap<&'static str, Result<i64, ErrorCode>>,
    /// The leader of the only partition of `__consumer_offsets`.
    pub(super) coordinator: i32,
    /// The requests, and the partitions that the fetches among them have listed.
    pub(super) asked: (usize, usize),
    session: BTreeMap<i32, SessionEntry>,
}

fn encoded<'a>(version: i16, message: &impl Message<'a>) -> Vec<u8> {
    let mut writer = Writer::default();
    message.encode(version, &mut writer).expect("it fits the wire");
    writer.into_bytes()
}

impl ModelSource {
    fn metadata(&self, version: i16, body: &[u8]) -> Vec<u8> {
        let request = MetadataRequest::decode(body, version).expect("a valid request");
        assert!(!request.allow_auto_topic_creation);
        let (name, count, leader_id) =
            match request.topics.into_iter().flatten().any(|it| it.name == Some(OFFSETS_TOPIC)) {
                true => (OFFSETS_TOPIC, 1, self.coordinator),
                false => (self.topic, self.logs.len() as i32, 0),
            };
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id,
            ..Default::default()
        };
        let partitions = Vec::from_iter((0..count).map(partition));
        let (Self { error_code, topic_id, .. }, partitions) = (self, Array::new(&partitions));
        let topics = [MetadataResponseTopic {
            error_code: *error_code,
            name: Some(name),
            topic_id: *topic_id,
            partitions,
            ..Default::default()
        }];
        let brokers = vec![MetadataResponseBroker::default(); usize::from(!self.is_starting)];
        encoded(
            version,
            &MetadataResponse {
                brokers: Array::new(&brokers),
                topics: Array::new(&topics),
                ..Default::default()
            },
        )
    }

    fn list_offsets(&self, version: i16, body: &[u8]) -> Vec<u8> {
        let request = ListOffsetsRequest::decode(body, version).expect("a valid request");
        let partitions =
            Vec::from_iter(request.topics.iter().flat_map(|it| it.partitions).map(|it| {
                let (partition_index, log) =
                    (it.partition_index, &self.logs[it.partition_index as usize]);
                let offset =
                    if it.timestamp == super::requests::EARLIEST { log.start } else { log.end() }
                        .get();
                ListOffsetsPartitionResponse { partition_index, offset, ..Default::default() }
            }));
        let topics =
            [ListOffsetsTopicResponse { name: self.topic, partitions: Array::new(&partitions) }];
        encoded(version, &ListOffsetsResponse { topics: Array::new(&topics), ..Default::default() })
    }

    fn fetch(&mut self, version: i16, body: &[u8]) -> Vec<u8> {
        let request = FetchRequest::decode(body, version).expect("a valid request");
        let mut wanted = if request.session_epoch > 0 {
            core::mem::take(&mut self.session)
        } else {
            BTreeMap::new()
        };
        for it in request.topics.iter().flat_map(|it| it.partitions) {
            let entry = wanted.entry(it.partition).or_default();
            (entry.0, entry.1) = (Offset::new(it.fetch_offset), it.partition_max_bytes as usize);
            self.asked.1 += 1;
        }
        for partition in request.forgotten_topics_data.iter().flat_map(|it| it.partitions) {
            wanted.remove(&partition);
        }
        let (mut reads, mut bytes) = (Vec::new(), 0);
        for (index, (offset, bytes_max, told)) in &mut wanted {
            let log = &self.logs[*index as usize];
            let error_code = match (log.start..=log.end()).contains(offset) {
                _ if version >= 13 && self.topic_id != SOURCE_ID => {
                    ErrorCode::UnknownTopicId.code()
                }
                true => self.error_code,
                false => ErrorCode::OffsetOutOfRange.code(),
            };
            let records = log.read(
                *offset,
                (request.max_bytes as usize).saturating_sub(bytes).min(*bytes_max),
                bytes == 0,
            );
            bytes += records.len();
            if told.replace((log.start, log.end())) != *told
                || error_code != 0
                || !records.is_empty()
            {
                reads.push((*index, error_code, log, records));
            }
        }
        let partitions =
            Vec::from_iter(reads.iter().map(|(index, error_code, log, records)| PartitionData {
                partition_index: *index,
                error_code: *error_code,
                high_watermark: log.end().get(),
                log_start_offset: log.start.get(),
                records: Some(Records::Bytes(records)),
                ..Default::default()
            }));
        let has_session = request.session_epoch >= 0 && !self.refuses_sessions;
        if has_session {
            self.session = wanted;
        }
        let topics = [FetchableTopicResponse {
            topic: self.topic,
            topic_id: SOURCE_ID,
            partitions: Array::new(&partitions),
        }];
        let (throttle_time_ms, session_id, responses) =
            (self.throttle_time_ms, has_session.into(), Array::new(&topics));
        encoded(
            version,
            &FetchResponse { throttle_time_ms, session_id, responses, ..Default::default() },
        )
    }

    fn list_groups(&self, version: i16) -> Vec<u8> {
        let group = |&group_id| ListedGroup { group_id, ..Default::default() };
        let groups = Vec::from_iter(self.groups.keys().map(group));
        encoded(version, &ListGroupsResponse { groups: Array::new(&groups), ..Default::default() })
    }

    fn group_offsets(&self, version: i16, body: &[u8]) -> Vec<u8> {
        let request = OffsetFetchRequest::decode(body, version).expect("a valid request");
        let offset = self.groups[request.group_id];
        let committed_offset = offset.unwrap_or(-1);
        let partitions = [OffsetFetchResponsePartition { committed_offset, ..Default::default() }];
        let topics =
            [OffsetFetchResponseTopic { name: self.topic, partitions: Array::new(&partitions) }];
        let (topics, error_code) = (Array::new(&topics), offset.err().map_or(0, ErrorCode::code));
        encoded(version, &OffsetFetchResponse { topics, error_code, ..Default::default() })
    }

    fn answer(&mut self, call: &Call) -> Result<(i16, Vec<u8>), CallFailure> {
        self.asked.0 += 1;
        let (version, body) =
            call.newest_of(&(0..=self.version_max)).ok_or(CallFailure::Unsupported)?;
        match (self.failure, call.api()) {
            (Some(failure), _) => Err(failure),
            (_, ApiKey::Metadata) => Ok((version, self.metadata(version, body))),
            (_, ApiKey::ListOffsets) => Ok((version, self.list_offsets(version, body))),
            (_, ApiKey::ListGroups) => Ok((version, self.list_groups(version))),
            (_, ApiKey::OffsetFetch) => Ok((version, self.group_offsets(version, body))),
            _ => Ok((version, self.fetch(version, body))),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct ModelHost {
    pub(super) logs: Vec<ModelLog>,
    /// The end of a follower that has stalled.
    pub(super) replicated: Option<Offset>,
    pub(super) has_unskipped_ids: bool,
    pub(super) open_transactions: usize,
    pub(super) warnings: usize,
    pub(super) changes: Vec<MirrorChange>,
    now: Instant,
    last_token: u64,
    calls: VecDeque<(Instant, u64, CallKind, Call)>,
    inspections: VecDeque<((TopicPartition, u64), Inspection)>,
}

fn index_of(id: TopicPartition) -> usize {
    id.partition.get() as usize
}

impl CopyHost for ModelHost {
    fn log(&self, id: TopicPartition) -> Option<LocalLog> {
        let (start, end) = (self.logs[index_of(id)].start, self.logs[index_of(id)].end());
        let high_watermark = self.replicated.unwrap_or(end).min(end);
        let open_transactions = self.open_transactions;
        Some(LocalLog {
            start,
            end,
            high_watermark,
            durable_end: end,
            open_transactions,
            ..LocalLog::default()
        })
    }

    fn append(&mut self, id: TopicPartition, batches: &[u8], _: usize) -> Result<(), AppendError> {
        let log = &mut self.logs[index_of(id)];
        for batch in Batches::new(batches) {
            let header = *batch.header();
            assert!(
                batch.checksum_holds()
                    && header.base_offset >= log.end()
                    && header.last_offset_delta >= 0
            );
            log.batches.push((header, batch.bytes().to_vec()));
        }
        Ok(())
    }

    fn begin_at(&mut self, id: TopicPartition, start: Offset) {
        let log = &mut self.logs[index_of(id)];
        assert!(log.start == log.end() && start > log.start, "only an empty log begins anew");
        *log = ModelLog { start, batches: Vec::new() };
    }

    fn follow_start(&mut self, id: TopicPartition, start: Offset) -> bool {
        let log = &mut self.logs[index_of(id)];
        assert!((log.start..=log.end()).contains(&start));
        log.start = start;
        true
    }

    fn skip_producer_ids(&mut self, _: TopicPartition) -> bool {
        !self.has_unskipped_ids
    }

    fn end_copy(&mut self, id: TopicPartition) -> Result<Option<Offset>, AppendError> {
        let log = &self.logs[index_of(id)];
        if log.batches.last().is_none_or(|it| it.0.record_count > 0) {
            self.append(id, &producer_reset(log.end(), BEGINNING), 0)?;
        }
        Ok(Some(self.logs[index_of(id)].end()))
    }

    fn inspect(
        &mut self,
        id: TopicPartition,
        offset: Offset,
        theirs: Option<SourceBatches>,
    ) -> u64 {
        let bytes_max = theirs.as_ref().map_or(0, SourceBatches::local_bytes_max);
        let ours = self.logs[index_of(id)].read(offset, bytes_max, true);
        let result = match theirs {
            Some(theirs) => Inspection::Compared(BatchComparison::of(&ours, theirs)),
            None => Inspection::Header(*Batch::first(&ours).expect("the log has it").header()),
        };
        self.last_token += 1;
        self.inspections.push_back(((id, self.last_token), result));
        self.last_token
    }

    fn addresses(&self) -> (usize, usize) {
        (1, 2)
    }

    fn call(&mut self, kind: CallKind, call: Call, _: Vec<u8>) -> Option<u64> {
        assert!(self.calls.iter().all(|it| it.2 != kind), "a connection has one call at a time");
        self.last_token += 1;
        self.calls.push_back((self.now, self.last_token, kind, call));
        Some(self.last_token)
    }

    fn request(&mut self, change: MirrorChange) {
        self.changes.push(change);
    }

    fn warn(&mut self, _: String) {
        self.warnings += 1;
    }
}

#[derive(Debug)]
pub(super) struct CopyRehearsal {
    pub(super) copier: MirrorCopier,
    pub(super) host: ModelHost,
    pub(super) source: ModelSource,
    pub(super) topic: CopiedTopic,
    pub(super) share: CopyShare,
    pub(super) round_trip: Duration,
}

impl CopyRehearsal {
    pub(super) const TERMS: CopyTerms = CopyTerms {
        bytes_per_second: None,
        truncation_wait: Duration::from_secs(30),
        skips_gaps: false,
        watch_interval: Duration::from_secs(5),
    };

    /// Both sides begin with the same batch in each partition.
    pub(super) fn new(version_max: i16, partitions: usize) -> Self {
        let mut log = ModelLog::default();
        log.write(&[b"a", b"b", b"c"]);
        let (logs, source_id) =
            (vec![log; partitions], if version_max >= 10 { SOURCE_ID } else { Uuid::ZERO });
        let mut rehearsal = Self {
            copier: MirrorCopier::new(Now::new(Instant::new(0), BEGINNING), Self::TERMS),
            host: ModelHost { logs: logs.clone(), ..ModelHost::default() },
            source: ModelSource {
                logs,
                topic: TOPIC,
                topic_id: source_id,
                version_max,
                ..ModelSource::default()
            },
            topic: CopiedTopic {
                name: TOPIC.into(),
                source_id,
                since: BEGINNING,
                tombstones_last: None,
            },
            share: CopyShare {
                memory_bytes: 32 << 20,
                uncommitted_bytes: 4 << 20,
                shards: 1,
                has_producers: false,
                is_yielding: false,
            },
            round_trip: Duration::from_millis(80),
        };
        rehearsal.lead(CopyTask::Copy);
        rehearsal
    }

    pub(super) fn now(&self) -> Now {
        Now::new(
            self.host.now,
            Timestamp::new(BEGINNING.get() + (self.host.now.get() / 1_000_000) as i64),
        )
    }

    pub(super) fn lead(&mut self, task: CopyTask) {
        let topic = Arc::new(self.topic.clone());
        for index in 0..self.host.logs.len() {
            let id = TopicPartition {
                topic: Uuid::from_halves(1, 1),
                partition: PartitionIndex::new(index as i32),
            };
            self.copier.lead(self.now(), id, &topic, LeaderEpoch::new(0), task);
        }
    }

    /// `alter` sees the body of each response.
    pub(super) fn run(
        &mut self,
        time: Duration,
        alter: &mut dyn FnMut(CallKind, &mut ModelAnswer),
    ) {
        let (end, mut turns) = (self.host.now.after(time), 0);
        loop {
            let now = self.now();
            if let Some((_, token, kind, call)) =
                self.host.calls.pop_front_if(|it| it.0.after(self.round_trip) <= now.instant)
            {
                let answer = self.source.answer(&call);
                let (version, connection) = (
                    answer.as_ref().map_or(0, |it| it.0),
                    ConnectionId::new(self.source.connection),
                );
                let mut body = answer.map(|it| it.1);
                alter(kind, &mut body);
                let result = body.map(|buffer| ReceivedFrame {
                    connection,
                    version,
                    body: 0..buffer.len(),
                    buffer,
                });
                self.copier.answered(now, token, result, &mut self.host);
            }
            while let Some((asked, result)) = self.host.inspections.pop_front() {
                self.copier.inspected(now, asked, result, &mut self.host);
            }
            if self.copier.wants_tick(now.instant) {
                self.copier.tick(now, &self.share, &mut self.host);
            }
            if now.instant == end {
                return;
            }
            let response_at = self.host.calls.front().map(|it| it.0.after(self.round_trip));
            self.host.now = response_at
                .into_iter()
                .chain(self.copier.deadline())
                .fold(end, Instant::min)
                .max(now.instant);
            turns = if self.host.now == now.instant { turns + 1 } else { 0 };
            assert!(turns < 1000, "the copier spins");
        }
    }
}

/// Checks two partitions, one of which has to catch up. `alter` sees each response with its number.
fn rehearse_with(version: u8, alter: &mut dyn FnMut(usize, &mut Vec<u8>)) -> CopyRehearsal {
    let (mut rehearsal, mut step) =
        (CopyRehearsal::new(VERSIONS[usize::from(version) % VERSIONS.len()], 2), 0);
    rehearsal.source.logs[1].write(&[b"d", b"e"]);
    rehearsal.run(Duration::from_secs(1), &mut |_, body| {
        body.iter_mut().for_each(|it| alter(step, it));
        step += 1;
    });
    rehearsal
}

/// Replaces one response of a source. The first two bytes choose the version and the response.
///
/// # Panics
///
/// Panics if the copier appends an unfit batch, spins, or stops a partition for one bad response.
pub fn rehearse(bytes: &[u8]) {
    let [version, chosen, rest @ ..] = bytes else { return };
    assert_ne!(Likeness::of_records(rest, rest), Likeness::Different);
    let rehearsal = rehearse_with(*version, &mut |step, body| {
        if step == usize::from(chosen % STEPS) {
            *body = rest.to_vec();
        }
    });
    assert!(rehearsal.host.changes.is_empty());
}

/// The inputs of [`rehearse`] that change nothing.
pub fn rehearsal_seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for version in 0..VERSIONS.len() as u8 {
        rehearse_with(version, &mut |step, body| {
            seeds.extend(
                (step < STEPS.into()).then(|| [&[version, step as u8], &body[..]].concat()),
            );
        });
    }
    seeds
}
