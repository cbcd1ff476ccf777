//! A consumer that repeatedly reads every partition from its start and records what it sees.

use std::collections::{BTreeMap, BTreeSet};

use super::{FLEETING, Stream, TOPICS, View, Wants, response};
use crate::check::kept;
use crate::model::{Key, Model, identity_of};
use crate::protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic,
};
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use crate::protocol::{Array, ErrorCode};
use crate::record::Batches;
use crate::types::Uuid;

const METADATA_VERSION: i16 = 12;
const OFFSETS_VERSION: i16 = 7;
/// The ListOffsets timestamp that requests the log start offset.
pub(super) const EARLIEST: i64 = -2;
const TOPIC_IDS_FROM: i16 = 13;
pub(super) const SECTION_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
enum ConsumerRequest {
    Metadata,
    Fetch,
    /// ListOffsets for a partition's log start offset.
    Start(Key),
}

#[derive(Debug, Default)]
pub(crate) struct Consumer {
    version: i16,
    stream: Option<Stream>,
    asked: Option<(i32, ConsumerRequest)>,
    topics: BTreeMap<String, (Uuid, i32)>,
    positions: BTreeMap<Key, i64>,
    /// Partitions whose position was out of range and must be reset, as in real consumers.
    lost: BTreeSet<Key>,
    /// Partitions that were read up to the high watermark of their last response.
    at_end: BTreeSet<Key>,
    /// Set when the run is winding down and all partitions are read to their end.
    is_done: bool,
    session: (i32, i32),
    bytes_max: i32,
    /// Set if the metadata must be refreshed before the next fetch.
    refresh: bool,
}

impl Consumer {
    pub(crate) fn new(view: &mut View<'_>) -> Self {
        Self {
            version: 4 + view.prng.below(15) as i16,
            bytes_max: 1000 + view.prng.below(60_000) as i32,
            refresh: true,
            ..Self::default()
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_done
    }

    pub(super) fn connected(&mut self, view: &mut View<'_>) -> Wants {
        self.stream = Some(Stream::new(view.now));
        self.asked = None;
        // Cancel pending position resets. A power cut may have moved the log start back, so the
        // positions may be in range again.
        self.lost.clear();
        self.refresh = true;
        self.work(view)
    }

    pub(super) fn disconnected(&mut self) {
        self.stream = None;
    }

    pub(super) fn received(&mut self, view: &mut View<'_>, bytes: &[u8]) -> Wants {
        let Some(stream) = &mut self.stream else { return Wants::default() };
        stream.receive(view.now, bytes);
        while let Some(frame) = self.stream.as_mut().and_then(Stream::frame) {
            if let Err(violation) = self.response(view, &frame) {
                view.model.violated(violation);
                return Wants::default();
            }
        }
        self.work(view)
    }

    fn response(&mut self, view: &mut View<'_>, frame: &[u8]) -> Result<(), String> {
        let (correlation, asked) = self.asked.take().ok_or("a response to no request")?;
        match asked {
            ConsumerRequest::Metadata => {
                let response: MetadataResponse<'_> =
                    response(frame, METADATA_VERSION, correlation)?;
                self.topics.clear();
                // If this consumer fetches by topic name, ignore the topic that gets recreated: a
                // response would not show whether it is about the old or the new topic.
                let by_id = self.version >= TOPIC_IDS_FROM;
                for topic in response.topics {
                    let known = topic.name.filter(|name| by_id || *name != FLEETING);
                    if let (0, Some(name)) = (topic.error_code, known) {
                        let entry = (topic.topic_id, topic.partitions.len() as i32);
                        self.topics.insert(name.to_owned(), entry);
                    }
                }
                self.session = (0, 0);
                self.refresh = false;
            }
            ConsumerRequest::Fetch => {
                let response: FetchResponse<'_> = response(frame, self.version, correlation)?;
                self.fetched(view, &response)?;
            }
            ConsumerRequest::Start(key) => {
                let response: ListOffsetsResponse<'_> =
                    response(frame, OFFSETS_VERSION, correlation)?;
                let topic = response.topics.iter().next().ok_or("no topic in a response")?;
                let found = topic.partitions.iter().next().ok_or("no partition in a response")?;
                self.found_start(view, key, found)?;
            }
        }
        Ok(())
    }

    /// Resets the position to the current log start offset.
    fn found_start(
        &mut self,
        view: &mut View<'_>,
        key: Key,
        found: ListOffsetsPartitionResponse,
    ) -> Result<(), String> {
        match ErrorCode::from_code(found.error_code) {
            Some(ErrorCode::None) => {}
            Some(code) if code.is_retriable() => {
                self.refresh = true;
                return Ok(());
            }
            other => return Err(format!("a consumer got {other:?} for the start of {key:?}")),
        }
        self.lost.remove(&key);
        // Ignore the result for a deleted topic: it may be about a new topic of the same name.
        if !view.model.deleted.contains(&key.0) {
            let position = self.positions.insert(key, found.offset).unwrap_or(0);
            view.model.resets += 1;
            if let Err(what) = kept::check_reset(view.model, key, position, found.offset) {
                view.model.broken("starts", what);
            }
        }
        Ok(())
    }

    fn fetched(&mut self, view: &mut View<'_>, response: &FetchResponse<'_>) -> Result<(), String> {
        if response.error_code != 0 {
            self.session = (0, 0);
            return Ok(());
        }
        let next = if response.session_id == 0 { 0 } else { self.session.1 + 1 };
        self.session = (response.session_id, next);
        for topic in response.responses {
            let known = self.topics.iter().find(|(name, (id, _))| {
                name.as_str() == topic.topic || (*id == topic.topic_id && *id != Uuid::ZERO)
            });
            let Some((_, (id, _))) = known else { continue };
            let id = *id;
            for partition in topic.partitions {
                self.partition(view, (id, partition.partition_index), &partition)?;
            }
        }
        Ok(())
    }

    fn partition(
        &mut self,
        view: &mut View<'_>,
        key: Key,
        data: &PartitionData<'_>,
    ) -> Result<(), String> {
        match ErrorCode::from_code(data.error_code) {
            Some(ErrorCode::None) => {}
            Some(ErrorCode::OffsetOutOfRange) => {
                if view.model.deleted.contains(&key.0) {
                    self.refresh = true;
                } else if view.model.cleanup.moves_starts() {
                    self.lost.insert(key);
                } else {
                    let position = self.positions.get(&key);
                    return Err(format!("{key:?} is out of range at {position:?}"));
                }
                return Ok(());
            }
            Some(code) if code.is_retriable() => {
                self.refresh = true;
                return Ok(());
            }
            other => return Err(format!("a consumer got {other:?} for {key:?}")),
        }
        // Do not check a deleted topic's records: they may come from a new topic of the same name.
        // Skip to the end, so that they do not crowd other partitions out of responses.
        if view.model.deleted.contains(&key.0) {
            self.positions.insert(key, data.high_watermark);
            return Ok(());
        }
        let position = self.positions.entry(key).or_default();
        take_batches(view, key, data, position)?;
        if *position >= data.high_watermark {
            self.at_end.insert(key);
        } else {
            self.at_end.remove(&key);
        }
        Ok(())
    }

    pub(super) fn work(&mut self, view: &mut View<'_>) -> Wants {
        let mut wants = Wants::default();
        let Some(stream) = &mut self.stream else { return wants };
        if self.asked.is_some() {
            wants.disconnect = stream.is_silent(view.now);
            wants.wake_after = Some(50_000_000);
            return wants;
        }
        let partitions =
            self.topics.values().flat_map(|(id, count)| (0..*count).map(|it| (*id, it)));
        let mut left = partitions.filter(|key| !view.model.deleted.contains(&key.0));
        self.is_done =
            view.winding_down && !self.refresh && left.all(|key| self.at_end.contains(&key));
        if self.refresh || view.prng.percent(2) {
            let topics: Vec<MetadataRequestTopic<'_>> = TOPICS
                .iter()
                .map(|name| MetadataRequestTopic { name: Some(name), topic_id: Uuid::ZERO })
                .collect();
            let topics = Some(Array::new(&topics));
            let request = MetadataRequest { topics, ..Default::default() };
            let correlation = stream.send(&mut wants, METADATA_VERSION, &request);
            self.asked = Some((correlation, ConsumerRequest::Metadata));
        } else if let Some((name, key)) = self.next_lost() {
            self.ask_start(&mut wants, &name, key);
        } else {
            self.fetch(view, &mut wants);
        }
        wants.wake_after = Some(20_000_000);
        wants
    }

    fn ask_start(&mut self, wants: &mut Wants, name: &str, key: Key) {
        let (partition_index, timestamp) = (key.1, EARLIEST);
        let partitions =
            [ListOffsetsPartition { partition_index, timestamp, ..Default::default() }];
        let topics = [ListOffsetsTopic { name, partitions: Array::new(&partitions) }];
        let topics = Array::new(&topics);
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let stream = self.stream.as_mut().expect("connected");
        let correlation = stream.send(wants, OFFSETS_VERSION, &request);
        self.asked = Some((correlation, ConsumerRequest::Start(key)));
    }

    /// The next partition whose position must be reset, with its topic's name. Forgets partitions
    /// of topics that are no longer known.
    fn next_lost(&mut self) -> Option<(String, Key)> {
        let topics = &self.topics;
        let name = |id: Uuid| topics.iter().find(|(_, topic)| topic.0 == id).map(|(name, _)| name);
        self.lost.retain(|key| name(key.0).is_some());
        self.lost.first().and_then(|key| Some((name(key.0)?.clone(), *key)))
    }

    fn fetch(&mut self, view: &mut View<'_>, wants: &mut Wants) {
        if view.prng.percent(3) && !view.winding_down {
            // Reread from the start. Keep empty partitions in `at_end`: incremental fetch responses
            // omit unchanged partitions, so nothing would add them again.
            self.at_end.retain(|key| self.positions.get(key) == Some(&0));
            self.positions.clear();
        }
        let bytes_max = self.bytes_max;
        let positions = &self.positions;
        let lists: Vec<Vec<FetchPartition>> = self
            .topics
            .values()
            .map(|(id, partitions)| {
                let partition = |partition| FetchPartition {
                    partition,
                    fetch_offset: positions.get(&(*id, partition)).copied().unwrap_or(0),
                    partition_max_bytes: bytes_max,
                    ..Default::default()
                };
                (0..*partitions).map(partition).collect()
            })
            .collect();
        let topics: Vec<FetchTopic<'_>> = self
            .topics
            .iter()
            .zip(&lists)
            .map(|((name, (id, _)), partitions)| FetchTopic {
                topic: name,
                topic_id: *id,
                partitions: Array::new(partitions),
            })
            .collect();
        let request = FetchRequest {
            replica_id: -1,
            max_wait_ms: view.prng.below(40) as i32,
            min_bytes: 1 + view.prng.below(3000) as i32,
            max_bytes: 3 * bytes_max,
            session_id: self.session.0,
            session_epoch: self.session.1,
            topics: Array::new(&topics),
            ..Default::default()
        };
        let stream = self.stream.as_mut().expect("connected");
        let correlation = stream.send(wants, self.version, &request);
        self.asked = Some((correlation, ConsumerRequest::Fetch));
    }
}

/// The record bytes of one partition in a fetch response. If the run has corrupted a segment, the
/// bytes are cut off before the first damaged batch, which the client will fetch again.
pub(super) fn intact_records<'a>(model: &Model, data: &PartitionData<'a>) -> &'a [u8] {
    let bytes = data.records.map_or(&[][..], |records| records.bytes());
    if !model.has_rotten_segments() {
        return bytes;
    }
    let intact = Batches::new(bytes).take_while(|batch| {
        batch.checksum_holds()
            && (0..data.high_watermark).contains(&batch.header().base_offset.get())
    });
    &bytes[..intact.map(|batch| batch.bytes().len()).sum()]
}

/// Checks and records the fetched batches of a partition, and advances `position` past them.
/// Returns the offsets of the records from the old position on.
pub(super) fn take_batches(
    view: &mut View<'_>,
    key: Key,
    data: &PartitionData<'_>,
    position: &mut i64,
) -> Result<Vec<i64>, String> {
    let bytes = intact_records(view.model, data);
    let before = *position;
    let (mut scratch, mut shown) = (Vec::new(), Vec::new());
    for batch in Batches::new(bytes) {
        let header = *batch.header();
        if !batch.checksum_holds() {
            return Err(format!("{key:?} shows a damaged batch at {}", header.base_offset));
        }
        if header.next_offset().get() <= *position {
            continue;
        }
        let records = batch.records(SECTION_BYTES_MAX, &mut scratch);
        for record in records.map_err(|error| format!("{key:?}: {error:?}"))? {
            let record = record.map_err(|error| format!("{key:?}: {error:?}"))?;
            if header.attributes.is_control() {
                continue;
            }
            let identity = identity_of(&record);
            let identity = identity.ok_or("a record without identity")?;
            view.model.show(key, record.offset.get(), identity);
            shown.extend(Some(record.offset.get()).filter(|offset| *offset >= before));
        }
        if header.base_offset.get() > *position && !view.model.cleanup.compacts() {
            return Err(format!("{key:?} has a hole from {position} to {}", header.base_offset));
        }
        *position = header.next_offset().get();
        if *position > data.high_watermark {
            return Err(format!("{key:?} shows {position}, above the high watermark"));
        }
    }
    if *position == before && !bytes.is_empty() {
        let start = &bytes[..bytes.len().min(12)];
        return Err(format!(
            "{key:?} shows {} bytes at {before} and no batch: {start:?}",
            bytes.len()
        ));
    }
    Ok(shown)
}
