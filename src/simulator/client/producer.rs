//! A producer, idempotent or not, with up to five requests in flight and in-order retries. Like
//! librdkafka, it bumps its epoch on OUT_OF_ORDER_SEQUENCE_NUMBER after a failed batch.

use std::collections::{BTreeMap, VecDeque};

use super::{FLEETING, Stream, TOPICS, View, Wants, response};
use crate::check::{producer_ids, read_back};
use crate::model::{IDENTITY_HEADER, Identity, Key};
use crate::protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use crate::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use crate::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use crate::protocol::{Array, ErrorCode, Records};
use crate::record::{
    BatchBuilder, BatchHeader, BatchOptions, Codec, Compression, Header, NewRecord, seal,
};
use crate::types::{ProducerEpoch, ProducerId, Timestamp, Uuid};

const IN_FLIGHT_MAX: usize = 5;
/// Produce requests name topics by their ids from this version on.
const TOPIC_IDS_FROM: i16 = 13;
const METADATA_VERSION: i16 = 12;
pub(super) const INIT_VERSION: i16 = 4;
pub(super) const LIST_VERSION: i16 = 7;
/// The ListOffsets timestamp that requests the latest offset.
pub(super) const LATEST: i64 = -1;

/// A batch that has been built and is not acknowledged yet.
#[derive(Clone, Debug)]
struct Batch {
    key: Key,
    topic: String,
    bytes: Vec<u8>,
    identities: Vec<Identity>,
}

#[derive(Debug)]
enum ProducerRequest {
    Metadata,
    ProducerId,
    Batch(Batch),
    /// ListOffsets for a partition's latest offset, sent right after a batch for that partition.
    End(Key),
}

#[derive(Debug)]
pub(crate) struct Producer {
    client: u32,
    idempotent: bool,
    version: i16,
    /// With `acks=1`, acknowledged records may be lost and are not recorded in the model.
    pub(crate) acks: i16,
    stream: Option<Stream>,
    producer_id: Option<i64>,
    epoch: i16,
    /// Set while the producer sends nothing and waits for all pending responses, after which it
    /// bumps its epoch.
    is_draining: bool,
    topics: BTreeMap<String, (Uuid, i32)>,
    /// Requests in flight, oldest first.
    asked: VecDeque<(i32, ProducerRequest)>,
    /// Batches to retry, in order, before any new batch.
    again: VecDeque<Batch>,
    /// For each partition, the number of the first record of every batch built so far.
    made: BTreeMap<Key, Vec<u64>>,
    /// The next sequence number and record number of each partition.
    next: BTreeMap<Key, (i32, u64)>,
    /// For each partition, the offset after the last batch acknowledged on this connection.
    written: BTreeMap<Key, i64>,
    refresh: bool,
    compression: Compression,
    /// The segment size, which no batch may exceed.
    segment_bytes: u64,
    /// Set if the producer writes large batches to this partition only, and asks for no metadata.
    only: Option<i32>,
    pub(crate) acknowledged_bytes: usize,
}

impl Producer {
    pub(crate) fn new(
        client: u32,
        idempotent: bool,
        segment_bytes: u64,
        view: &mut View<'_>,
    ) -> Self {
        if idempotent {
            view.model.idempotent.insert(client);
        }
        let codecs = [Codec::None, Codec::None, Codec::None, Codec::Lz4, Codec::Snappy];
        let codec = codecs[view.prng.below(codecs.len() as u64) as usize];
        Self {
            client,
            idempotent,
            version: 3 + view.prng.below(11) as i16,
            acks: -1,
            stream: None,
            producer_id: None,
            epoch: 0,
            is_draining: false,
            topics: BTreeMap::new(),
            asked: VecDeque::new(),
            again: VecDeque::new(),
            made: BTreeMap::new(),
            next: BTreeMap::new(),
            written: BTreeMap::new(),
            refresh: true,
            compression: Compression::new(codec),
            segment_bytes,
            only: None,
            acknowledged_bytes: 0,
        }
    }

    /// Makes the producer write only to `target`, or rest without one.
    pub(crate) fn aim_at(&mut self, target: Option<(&str, Key)>) {
        self.topics = target.iter().map(|(name, key)| ((*name).to_owned(), (key.0, 0))).collect();
        // It abandons its connection now. Without idempotence, those batches may be appended after
        // the next connection's, so each connection counts as a producer of its own. Steps of 13
        // keep the records' keys, and the numbers stay below `FIRST_PROBE`.
        self.client = if self.client < 900 { self.client + 13 } else { self.client - 13 * 60 };
        self.only = Some(target.map_or(0, |(_, key)| key.1));
        self.compression = Compression::new(Codec::None);
    }

    pub(super) fn is_done(&self) -> bool {
        self.again.is_empty()
            && !self.asked.iter().any(|(_, asked)| matches!(asked, ProducerRequest::Batch(_)))
    }

    pub(super) fn connected(&mut self, view: &mut View<'_>) -> Wants {
        self.stream = Some(Stream::new(view.now));
        self.refresh = self.only.is_none();
        self.work(view)
    }

    /// Handles a lost connection. Batches in flight may or may not have been appended, so only an
    /// idempotent producer retries them.
    pub(super) fn disconnected(&mut self, view: &mut View<'_>) {
        self.stream = None;
        self.written.clear();
        let asked = std::mem::take(&mut self.asked);
        let mut batches: VecDeque<Batch> = asked
            .into_iter()
            .filter_map(|(_, asked)| match asked {
                ProducerRequest::Batch(batch) if self.idempotent => Some(batch),
                ProducerRequest::Batch(Batch { key, identities, .. }) => {
                    view.model.abandoned.extend(identities.into_iter().map(|it| (key, it)));
                    None
                }
                _ => None,
            })
            .collect();
        batches.append(&mut self.again);
        self.again = batches;
        self.keep_order();
    }

    /// Sorts the retries, so that each partition's batches are sent in sequence order.
    fn keep_order(&mut self) {
        self.again.make_contiguous().sort_by_key(|batch| (batch.key, batch.identities[0].number));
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
        let (correlation, asked) = self.asked.pop_front().ok_or("a response to no request")?;
        match asked {
            ProducerRequest::Metadata => {
                let response: MetadataResponse<'_> =
                    response(frame, METADATA_VERSION, correlation)?;
                self.topics.clear();
                for topic in response.topics {
                    if let (0, Some(name)) = (topic.error_code, topic.name) {
                        let entry = (topic.topic_id, topic.partitions.len() as i32);
                        self.topics.insert(name.to_owned(), entry);
                    }
                }
                self.refresh = self.topics.is_empty();
            }
            ProducerRequest::ProducerId => {
                let response: InitProducerIdResponse = response(frame, INIT_VERSION, correlation)?;
                if response.error_code == 0 {
                    self.producer_id = Some(response.producer_id);
                    producer_ids::observe(view.model, response.producer_id);
                }
            }
            ProducerRequest::Batch(batch) => {
                let response: ProduceResponse<'_> = response(frame, self.version, correlation)?;
                let topic = response.responses.iter().next().ok_or("no topic in a response")?;
                let partition =
                    topic.partition_responses.iter().next().ok_or("no partition in a response")?;
                self.answered(view, batch, partition.error_code, partition.base_offset)?;
            }
            ProducerRequest::End(key) => {
                let response: ListOffsetsResponse<'_> = response(frame, LIST_VERSION, correlation)?;
                let topic = response.topics.iter().next().ok_or("no topic in a response")?;
                let found = topic.partitions.iter().next().ok_or("no partition in a response")?;
                let written = self.written.get(&key).copied().unwrap_or(0);
                if found.error_code == 0
                    && let Err(what) = read_back::check(key, written, found.offset)
                {
                    view.model.broken("read_back", what);
                }
            }
        }
        Ok(())
    }

    fn answered(
        &mut self,
        view: &mut View<'_>,
        batch: Batch,
        error: i16,
        base_offset: i64,
    ) -> Result<(), String> {
        if error == 0 && self.acks == 1 {
            return Ok(());
        }
        if error == 0 {
            self.acknowledged_bytes += batch.bytes.len();
            let end = base_offset + batch.identities.len() as i64;
            let written = self.written.entry(batch.key).or_default();
            *written = end.max(*written);
            view.model.acknowledge(batch.key, base_offset, &batch.identities);
            self.again
                .retain(|copy| (copy.key, &copy.identities) != (batch.key, &batch.identities));
            return Ok(());
        }
        if view.model.site.turns_away(error) {
            return Ok(());
        }
        let code = ErrorCode::from_code(error);
        let gone = [ErrorCode::UnknownTopicOrPartition, ErrorCode::UnknownTopicId];
        if view.model.cluster.is_some() {
            // In a cluster, "unknown topic" may only mean that this broker's metadata lags. So drop
            // the batch only if the model knows that the topic was deleted.
            if view.model.deleted.contains(&batch.key.0) {
                self.refresh = true;
                return Ok(());
            }
        } else if code.is_some_and(|code| gone.contains(&code)) {
            // The topic was deleted. Drop its retries and sequence numbers, which do not apply to a
            // new topic of that name.
            self.refresh = true;
            self.again.retain(|waiting| waiting.key.0 != batch.key.0);
            self.next.retain(|key, _| key.0 != batch.key.0);
            return Ok(());
        }
        let is_out_of_order = code == Some(ErrorCode::OutOfOrderSequenceNumber);
        // A broker recognizes retries of only the last five batches, and rejects an older retry as
        // out of order. Treat that batch as written; `check::order` verifies that it is.
        let later = self.made[&batch.key].iter().filter(|it| **it > batch.identities[0].number);
        let later = later.count();
        if is_out_of_order && view.model.has_replicas && later >= IN_FLIGHT_MAX {
            return Ok(());
        }
        let follows = is_out_of_order && self.again.iter().any(|waiting| waiting.key == batch.key);
        if follows && self.idempotent {
            view.model.out_of_order.get_or_insert((batch.key, batch.identities[0]));
            self.is_draining = true;
        } else if is_out_of_order
            && later > 0
            && view.model.may_have_removed(batch.key, &batch.identities)
        {
            // A replica that began at the log start knows only the later batches, as in Kafka
            // (`ProducerStateManager.truncateFullyAndStartAt`). After a real gap, the newest batch
            // is refused too, which fails the run.
            return Ok(());
        } else if !code.is_some_and(ErrorCode::is_retriable) {
            let numbers = (batch.identities[0], batch.key);
            return Err(format!("a producer got {code:?} ({error}) for {numbers:?}"));
        }
        if self.idempotent {
            self.again.push_back(batch);
            self.keep_order();
        }
        Ok(())
    }

    pub(super) fn work(&mut self, view: &mut View<'_>) -> Wants {
        let mut wants = Wants::default();
        let Some(stream) = &mut self.stream else { return wants };
        if !self.asked.is_empty() && stream.is_silent(view.now) {
            wants.disconnect = true;
            return wants;
        }
        // In a cluster, the first metadata response may lack some topics, so ask again now and
        // then.
        self.refresh |= view.model.cluster.is_some()
            && self.topics.len() < TOPICS.len()
            && view.prng.percent(5);
        if self.asked.is_empty() && self.refresh {
            let topics: Vec<MetadataRequestTopic<'_>> = TOPICS
                .iter()
                .map(|name| MetadataRequestTopic { name: Some(name), topic_id: Uuid::ZERO })
                .collect();
            let request = MetadataRequest {
                topics: Some(Array::new(&topics)),
                allow_auto_topic_creation: true,
                ..Default::default()
            };
            let correlation = stream.send(&mut wants, METADATA_VERSION, &request);
            self.asked.push_back((correlation, ProducerRequest::Metadata));
        } else if self.asked.is_empty() && self.idempotent && self.producer_id.is_none() {
            let request = InitProducerIdRequest {
                transaction_timeout_ms: i32::MAX,
                producer_id: -1,
                producer_epoch: -1,
                ..Default::default()
            };
            let correlation = stream.send(&mut wants, INIT_VERSION, &request);
            self.asked.push_back((correlation, ProducerRequest::ProducerId));
        } else {
            self.produce(view, &mut wants);
        }
        wants.wake_after = Some(1_000_000 + view.prng.below(5_000_000));
        wants
    }

    fn produce(&mut self, view: &mut View<'_>, wants: &mut Wants) {
        let is_preparing = |asked: &ProducerRequest| {
            matches!(asked, ProducerRequest::Metadata | ProducerRequest::ProducerId)
        };
        let preparing = self.asked.iter().any(|(_, asked)| is_preparing(asked));
        if preparing || self.refresh || (self.idempotent && self.producer_id.is_none()) {
            return;
        }
        if self.is_draining {
            if !self.asked.is_empty() {
                return;
            }
            self.raise_epoch();
        }
        while self.asked.len() < IN_FLIGHT_MAX {
            let batch = match self.again.front() {
                // To keep the order, retry only when no later batch is in flight.
                Some(_) if !self.asked.is_empty() && !self.resending() => return,
                Some(_) => self.again.pop_front(),
                None if view.winding_down || view.prng.percent(20) => None,
                None => self.new_batch(view),
            };
            let Some(batch) = batch else { return };
            // Sometimes send the batch twice, like a premature retry. The broker then receives the
            // duplicate while or after it writes the original.
            if self.idempotent && view.prng.percent(2) && self.asked.len() + 1 < IN_FLIGHT_MAX {
                self.send(wants, batch.clone());
            }
            let place = (batch.key, batch.topic.clone());
            self.send(wants, batch);
            if view.model.recompresses && place.1 != FLEETING && view.prng.percent(30) {
                self.read_back(wants, place);
            }
        }
    }

    /// Bumps the epoch, and renumbers each partition's unacknowledged batches from sequence 0,
    /// whether or not they were appended.
    fn raise_epoch(&mut self) {
        (self.epoch, self.is_draining) = (self.epoch + 1, false);
        self.next.values_mut().for_each(|(sequence, _)| *sequence = 0);
        let mut batches = Vec::from(std::mem::take(&mut self.again));
        batches.dedup_by_key(|batch| (batch.key, batch.identities[0]));
        for batch in &mut batches {
            let (sequence, _) = self.next.entry(batch.key).or_default();
            let header = BatchHeader::decode(&batch.bytes).expect("its own batch");
            let (producer_epoch, base_sequence) = (ProducerEpoch::new(self.epoch), *sequence);
            seal(BatchHeader { producer_epoch, base_sequence, ..header }, &mut batch.bytes);
            *sequence += header.record_count;
        }
        self.again = batches.into();
    }

    fn read_back(&mut self, wants: &mut Wants, (key, name): (Key, String)) {
        let partitions = [ListOffsetsPartition {
            partition_index: key.1,
            timestamp: LATEST,
            ..Default::default()
        }];
        let topics = [ListOffsetsTopic { name: &name, partitions: Array::new(&partitions) }];
        let topics = Array::new(&topics);
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let stream = self.stream.as_mut().expect("connected");
        let correlation = stream.send(wants, LIST_VERSION, &request);
        self.asked.push_back((correlation, ProducerRequest::End(key)));
    }

    /// Whether the next retry may be sent now, which requires that no later batch of the same
    /// partition is in flight.
    fn resending(&self) -> bool {
        let Some(next) = self.again.front() else { return false };
        self.asked.iter().all(|(_, asked)| match asked {
            ProducerRequest::Batch(batch) => {
                batch.key != next.key || batch.identities[0].number < next.identities[0].number
            }
            ProducerRequest::End(_) => true,
            _ => false,
        })
    }

    fn new_batch(&mut self, view: &mut View<'_>) -> Option<Batch> {
        // If this producer addresses topics by name, avoid the topic that gets recreated: a
        // response would not show whether the old or the new topic took the batch.
        let by_id = self.version >= TOPIC_IDS_FROM;
        let known = |name: &&String| by_id || name.as_str() != FLEETING;
        let names: Vec<&String> = self.topics.keys().filter(known).collect();
        let topic = *names.get(view.prng.below(names.len().max(1) as u64) as usize)?;
        let (id, partitions) = &self.topics[topic];
        let partition = self.only.unwrap_or_else(|| view.prng.below(*partitions as u64) as i32);
        let key = (*id, partition);
        let (sequence, number) = self.next.entry(key).or_default();
        let count = 1 + view.prng.below(4);
        let producer = match self.producer_id {
            Some(id) if self.idempotent => crate::record::Producer {
                id: ProducerId::new(id),
                epoch: ProducerEpoch::new(self.epoch),
                base_sequence: *sequence,
            },
            _ => crate::record::Producer::NONE,
        };
        let compression = self.compression;
        let mut builder =
            BatchBuilder::new(BatchOptions { producer, compression, ..BatchOptions::default() });
        let large_percent = if view.model.recompresses { 40 } else { 5 };
        let most =
            if self.only.is_some() || view.prng.percent(large_percent) { 20_000 } else { 600 };
        let most = most.min(self.segment_bytes / (2 * count));
        let mut identities = Vec::new();
        for _ in 0..count {
            let identity = Identity { client: self.client, number: *number };
            append_record(view, &mut builder, identity, most);
            identities.push(identity);
            *number += 1;
        }
        *sequence += count as i32;
        let mut bytes = Vec::new();
        builder.finish(&mut bytes).expect("a small batch");
        self.made.entry(key).or_default().push(identities[0].number);
        Some(Batch { key, topic: topic.clone(), bytes, identities })
    }

    fn send(&mut self, wants: &mut Wants, batch: Batch) {
        let partitions = [PartitionProduceData {
            index: batch.key.1,
            records: Some(Records::Bytes(&batch.bytes)),
        }];
        let topics = [TopicProduceData {
            name: &batch.topic,
            topic_id: batch.key.0,
            partition_data: Array::new(&partitions),
        }];
        let request = ProduceRequest {
            acks: self.acks,
            timeout_ms: 30_000,
            topic_data: Array::new(&topics),
            ..Default::default()
        };
        let stream = self.stream.as_mut().expect("connected");
        let correlation = stream.send(wants, self.version, &request);
        self.asked.push_back((correlation, ProducerRequest::Batch(batch)));
    }
}

/// Appends a record that contains its `identity` (client and record number). The record has a key
/// if topics are compacted.
pub(super) fn append_record(
    view: &mut View<'_>,
    builder: &mut BatchBuilder,
    identity: Identity,
    padding_bytes_max: u64,
) {
    let mut value = identity.encode().to_vec();
    value.resize(12 + view.prng.below(padding_bytes_max) as usize, identity.number as u8);
    let is_untimed = view.model.has_careless_producers && identity.client % 2 == 1;
    let timestamp = if is_untimed { Timestamp::NONE } else { view.timestamp };
    let (key, header) = (identity.key(), identity.encode());
    let headers = [Header { key: IDENTITY_HEADER, value: Some(&header) }];
    let record = match view.model.cleanup.compacts() {
        false => NewRecord { timestamp, key: None, value: Some(&value), headers: &[] },
        true => NewRecord {
            timestamp,
            key: Some(&key),
            value: (!identity.is_tombstone()).then_some(&value),
            headers: &headers,
        },
    };
    builder.append(&record).expect("a small record");
}
