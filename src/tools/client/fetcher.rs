//! Fetches partitions from their leaders and delivers their records in offset order.

use core::time::Duration;
use std::collections::BTreeMap;

use super::connection::Pending;
use super::read_history::ReadHistory;
use super::{
    Answer, ClientError, Cluster, IndexedPartition, OffsetAt, Patience, TopicInfo, grouped, offsets,
};
use crate::load::AbortedFilter;
use crate::protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use crate::protocol::{ApiKey, Array, ErrorCode};
use crate::record::{
    Batch, BatchHeader, Batches, BatchesEnd, DecompressError, HeaderError, Record, SectionError,
};
use crate::types::{CollectTree as _, Offset, Uuid};

const RESPONSE_BYTES_MAX: i32 = 52 << 20;
const PARTITION_BYTES_MAX: i32 = 8 << 20;
/// Limit on the decompressed size of a batch, as protection against decompression bombs.
pub(super) const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;
/// Upper limit on the fetch wait time when reading from several leaders. A poll ends only when all
/// leaders have responded, so an idle leader must not delay the others for long.
const SHARED_WAIT_MAX: Duration = Duration::from_millis(100);
const BUSY_WAIT_MAX: Duration = Duration::from_millis(10);
const LAST_VERSION_WITH_NAMES: i16 = 12;
const FIRST_VERSION_WITH_LAST_EPOCH: i16 = 12;

/// Bounds the memory of a [`Fetcher`]. A first batch that exceeds the first two is still returned.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub response_bytes: i32,
    pub partition_bytes: i32,
    pub decompressed_bytes: usize,
    /// If set, a batch above `decompressed_bytes` gives a warning instead of an error.
    pub skips_large_batches: bool,
}

impl FetchLimits {
    pub(super) fn of_response(bytes: i32) -> Self {
        Self {
            response_bytes: bytes,
            partition_bytes: bytes.min(PARTITION_BYTES_MAX),
            decompressed_bytes: DECOMPRESSED_BYTES_MAX,
            skips_large_batches: false,
        }
    }
}

/// The range of offsets to read from one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    /// Index into the fetcher's list of topics.
    pub topic: usize,
    pub partition: i32,
    /// The next offset to read.
    pub position: Offset,
    /// Exclusive end offset, or `None` to keep following the partition.
    pub end: Option<Offset>,
}

impl Span {
    fn is_done(&self) -> bool {
        self.end.is_some_and(|end| self.position >= end)
    }
}

/// Returned by the record callback to continue or stop the poll.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flow {
    More,
    Enough,
}

/// The outcome of a poll.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// More records may follow.
    Going,
    /// All spans are read, or the callback asked to stop.
    Done,
}

/// The history of each partition, by the index of its topic and its own.
pub(super) type ReadHistories = BTreeMap<IndexedPartition, ReadHistory>;

/// Reads partitions of topics.
///
/// If a position is no longer in its log, the fetcher moves it and leaves a warning. After
/// [`Self::follow_truncations`] it moves back to where the logs diverge, and also notices a log
/// that has grown past the position again.
#[derive(Debug)]
pub struct Fetcher {
    cluster: Cluster,
    topics: Vec<TopicInfo>,
    spans: Vec<Span>,
    /// The place of each partition in `spans`, during a poll.
    places: BTreeMap<IndexedPartition, usize>,
    patience: Patience,
    warnings: Vec<String>,
    limits: FetchLimits,
    /// True if the last poll made progress.
    is_busy: bool,
    follows_truncations: bool,
    /// Empty unless the fetcher follows truncations.
    histories: ReadHistories,
    /// The ids of the topics to which the positions belong.
    topic_ids: Vec<Uuid>,
    has_skipped: bool,
}

impl Fetcher {
    /// Creates a fetcher for `spans`. It gives up after `timeout` without a successful fetch.
    pub fn new(
        cluster: Cluster,
        topics: Vec<TopicInfo>,
        spans: Vec<Span>,
        timeout: Duration,
    ) -> Self {
        Self {
            cluster,
            topic_ids: topics.iter().map(|topic| topic.id).collect(),
            topics,
            spans,
            places: BTreeMap::new(),
            patience: Patience::new(timeout),
            warnings: Vec::new(),
            limits: FetchLimits::of_response(RESPONSE_BYTES_MAX),
            is_busy: false,
            follows_truncations: false,
            histories: ReadHistories::new(),
            has_skipped: false,
        }
    }

    /// Lets the leaders check each position by its leader epoch. An offset may then be delivered
    /// twice, with different records.
    pub fn follow_truncations(&mut self) {
        self.follows_truncations = true;
    }

    /// Returns true if records may have been passed over. The warnings name them.
    pub fn has_skipped(&self) -> bool {
        self.has_skipped
    }

    pub fn set_limits(&mut self, limits: FetchLimits) {
        self.limits = limits;
    }

    pub fn into_cluster(self) -> Cluster {
        self.cluster
    }

    /// Returns the spans with their current positions.
    pub fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// Replaces the spans to read.
    pub fn assign(&mut self, spans: Vec<Span>) {
        self.spans = spans;
        self.histories.clear();
    }

    /// Declares the span's position a committed offset with this leader epoch. The leader then
    /// checks it, even if the span has nothing left to read.
    pub(super) fn resume(&mut self, span: &Span, epoch: i32) {
        if self.follows_truncations {
            let history = self.histories.entry((span.topic, span.partition)).or_default();
            history.note(epoch, span.position);
        }
    }

    /// Returns the leader epoch of the record before the span's position, if it is known.
    pub(super) fn epoch(&self, span: &Span) -> Option<i32> {
        self.histories.get(&(span.topic, span.partition))?.last_epoch()
    }

    fn awaits_check(&self, span: &Span) -> bool {
        let history = self.histories.get(&(span.topic, span.partition));
        history.is_some_and(|history| history.seen_end.is_none())
    }

    /// Takes the pending warnings for the user, for example about deleted records.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Fetches once from each leader and passes the records to `take`. Waits at most `wait` for new
    /// records.
    ///
    /// # Errors
    ///
    /// Fails if no leader responds in time or a batch is damaged.
    pub fn poll(
        &mut self,
        wait: Duration,
        mut take: impl FnMut(&Span, &Record<'_>) -> Flow,
    ) -> Result<Progress, ClientError> {
        self.poll_with_headers(wait, |span, _, record| take(span, record))
    }

    /// Like [`Self::poll`], and gives `take` the header of each record's batch.
    ///
    /// # Errors
    ///
    /// As for [`Self::poll`].
    pub fn poll_with_headers(
        &mut self,
        wait: Duration,
        mut take: impl FnMut(&Span, &BatchHeader, &Record<'_>) -> Flow,
    ) -> Result<Progress, ClientError> {
        self.restart_replaced_topics();
        let open = self.spans.iter().filter(|span| !span.is_done() || self.awaits_check(span));
        let by_leader = grouped(open.map(|it| (self.topics[it.topic].leader(it.partition), *it)));
        if by_leader.is_empty() {
            return Ok(Progress::Done);
        }
        // Rotate the order, because the first partition gets the most room in a response.
        self.spans.rotate_left(1);
        self.places = self.spans.iter().map(|it| (it.topic, it.partition)).zip(0..).collect_tree();
        let wait = match self.spans.iter().any(|span| self.awaits_check(span)) {
            true => Duration::ZERO,
            false => wait_among(by_leader.len(), self.is_busy, wait),
        };
        let before = self.spans.clone();
        let mut failure = None;
        let mut in_flight = Vec::new();
        for (leader, spans) in by_leader {
            let (cluster, topics) = (&mut self.cluster, &self.topics);
            let histories = self.follows_truncations.then_some(&self.histories);
            match send(cluster, topics, leader, (&spans, histories), wait, self.limits) {
                Ok(pending) => in_flight.push((leader, pending)),
                Err(error) => failure = Some(self.failed(leader, error)),
            }
        }
        let mut flow = Flow::More;
        for (leader, pending) in in_flight {
            if let Err(error) = self.receive(leader, pending, &mut flow, &mut take) {
                failure = Some(self.failed(leader, error));
            }
        }
        self.is_busy = self.spans != before;
        if self.is_busy || failure.is_none() {
            self.patience.progressed();
        }
        if flow == Flow::Enough {
            return Ok(Progress::Done);
        }
        if let Some(error) = failure {
            self.patience.after(error)?;
            self.cluster.refresh_all(&mut self.topics);
        }
        Ok(Progress::Going)
    }

    fn failed(&mut self, leader: i32, error: ClientError) -> ClientError {
        // After a transport error, close the connection: stale responses could still arrive on it.
        if error.code().is_none() {
            self.cluster.disconnect(leader);
        }
        error
    }

    fn receive(
        &mut self,
        leader: i32,
        pending: Pending,
        flow: &mut Flow,
        take: &mut impl FnMut(&Span, &BatchHeader, &Record<'_>) -> Flow,
    ) -> Result<(), ClientError> {
        let answer = self.cluster.node(leader)?.receive(pending)?;
        let response: FetchResponse<'_> = answer.decode()?;
        let what = || format!("could not fetch from broker {leader}");
        answer.check(response.error_code, what)?;
        let mut failure = None;
        for (topic, partition) in answered(&response, self.topics.iter().enumerate()) {
            if *flow == Flow::Enough {
                break;
            }
            let index = partition.partition_index;
            match ErrorCode::from_code(partition.error_code) {
                Some(ErrorCode::None) if partition.diverging_epoch.end_offset >= 0 => {
                    self.rewind(topic, &partition);
                }
                Some(ErrorCode::None) => {
                    *flow = self.take_partition(topic, &partition, take)?;
                    failure = self.note_end(topic, &partition).err().or(failure);
                }
                Some(ErrorCode::OffsetOutOfRange) => {
                    failure = self.relocate(topic, index).err().or(failure);
                }
                _ => {
                    let name = &self.topics[topic].name;
                    let what = format!("could not fetch {name} partition {index}");
                    failure = Some(answer.refused(what, partition.error_code, None));
                }
            }
        }
        failure.map_or(Ok(()), Err)
    }

    fn take_partition(
        &mut self,
        topic: usize,
        data: &PartitionData<'_>,
        take: &mut impl FnMut(&Span, &BatchHeader, &Record<'_>) -> Flow,
    ) -> Result<Flow, ClientError> {
        let index = data.partition_index;
        let name = &self.topics[topic].name;
        let Some(span) = find(&mut self.spans, &self.places, (topic, index)) else {
            return Ok(Flow::More);
        };
        let bytes = data.records.map_or(&[][..], |records| records.bytes());
        let mut batches = Batches::new(bytes);
        let mut scratch = Vec::new();
        let mut aborted = AbortedFilter::new(data);
        for batch in &mut batches {
            let (before, decoding) =
                (span.position, (&mut scratch, self.limits, &mut self.warnings));
            let flow = take_batch(name, &batch, &mut aborted, span, decoding, take)?;
            if self.follows_truncations && span.position > before {
                let history = self.histories.entry((topic, index)).or_default();
                history.note(batch.header().leader_epoch.get(), before);
            }
            if flow == Flow::Enough {
                return Ok(Flow::Enough);
            }
        }
        match batches.end() {
            Some(BatchesEnd::OldFormat(_)) => Err(ClientError::Invalid(format!(
                "{name} partition {index} has messages from before Kafka 0.11 at offset {}, \
                 which cannot be read",
                span.position
            ))),
            Some(BatchesEnd::Garbage(_)) => Err(damaged(name, index, span.position)),
            _ => Ok(Flow::More),
        }
    }

    fn warn(&mut self, topic: usize, partition: i32, warning: &str) {
        self.warnings.push(format!("{} partition {partition}: {warning}", self.topics[topic].name));
    }

    fn skip(&mut self, topic: usize, partition: i32, warning: &str) {
        self.has_skipped = true;
        self.warn(topic, partition, warning);
    }

    /// Notes where the log ends after a successful fetch. Shortens a span whose end has been
    /// truncated away, since the fetcher would wait for it forever.
    fn note_end(&mut self, topic: usize, data: &PartitionData<'_>) -> Result<(), ClientError> {
        let partition = data.partition_index;
        let span = find(&mut self.spans, &self.places, (topic, partition))
            .filter(|_| self.follows_truncations);
        let Some(&mut span) = span else { return Ok(()) };
        let is_stable = self.cluster.reads_committed() && data.last_stable_offset >= 0;
        let seen =
            Offset::new(if is_stable { data.last_stable_offset } else { data.high_watermark });
        let history = self.histories.entry((topic, partition)).or_default();
        history.seen_end = Some(seen);
        if span.position < seen {
            return Ok(());
        }
        if history.last_epoch().is_none() {
            // The fetch has named the leader's epoch, so the position is valid in that epoch.
            history.note(leader_epoch(&self.topics[topic], partition), span.position);
        }
        let Some(limit) = span.end.filter(|_| !span.is_done()) else { return Ok(()) };
        // A new leader's high watermark may lag. ListOffsets waits until it has caught up.
        let end = self.look_up(topic, partition, OffsetAt::End)?;
        if let Some(end) = end.filter(|end| *end < limit) {
            let last = limit.get() - 1;
            self.skip(topic, partition, &format!("offsets {end} to {last} were truncated unread"));
            find(&mut self.spans, &self.places, (topic, partition))
                .into_iter()
                .for_each(|it| it.end = Some(end));
        }
        Ok(())
    }

    /// Moves the position back to where the leader's log diverges from the one that was read.
    fn rewind(&mut self, topic: usize, data: &PartitionData<'_>) {
        let (partition, diverging) = (data.partition_index, &data.diverging_epoch);
        let Some(span) = find(&mut self.spans, &self.places, (topic, partition)) else { return };
        let (history, from) =
            (self.histories.entry((topic, partition)).or_default(), span.position);
        let common = history.diverge(from, diverging.epoch, Offset::new(diverging.end_offset));
        if common == from {
            return;
        }
        span.position = common;
        if let Some(seen) = history.seen_end.take().filter(|seen| *seen > from) {
            let last = seen.get() - 1;
            self.skip(topic, partition, &format!("offsets {from} to {last} were truncated unread"));
        }
        let warning = format!(
            "the log was truncated at {common}, so the records that were read from there to {} are \
             gone; continuing at {common}",
            from.get() - 1
        );
        self.warn(topic, partition, &warning);
    }

    /// Handles OFFSET_OUT_OF_RANGE by moving the position to the log's start or end.
    fn relocate(&mut self, topic: usize, partition: i32) -> Result<(), ClientError> {
        self.refuse_deposed_leader(topic, partition)?;
        let start = self.look_up(topic, partition, OffsetAt::Start)?;
        let end = self.look_up(topic, partition, OffsetAt::End)?;
        let Some((start, end)) = start.zip(end) else { return Ok(()) };
        let Some(span) = find(&mut self.spans, &self.places, (topic, partition)) else {
            return Ok(());
        };
        let from = span.position;
        if from < start {
            span.position = start;
            let last = start.get() - 1;
            let warning = format!("offsets {from} to {last} were deleted; continuing at {start}");
            self.skip(topic, partition, &warning);
        } else if from > end {
            span.position = end;
            span.end = span.end.map(|limit| limit.min(end));
            // Without an epoch, nothing tells which of the records before the end are new.
            let warning = format!(
                "the log was truncated and ends at {end}, before offset {from}; continuing there"
            );
            self.skip(topic, partition, &warning);
        }
        self.histories.entry((topic, partition)).and_modify(ReadHistory::forget_epochs);
        Ok(())
    }

    /// Fails with a retriable error if the position is from a later epoch than the leader's. That
    /// leader has been deposed, and its shorter log is no truncation.
    fn refuse_deposed_leader(&self, topic: usize, partition: i32) -> Result<(), ClientError> {
        let (info, history) = (&self.topics[topic], self.histories.get(&(topic, partition)));
        let (own, current) =
            (history.and_then(ReadHistory::last_epoch), leader_epoch(info, partition));
        let Some(own) = own.filter(|own| (0..*own).contains(&current)) else { return Ok(()) };
        let cause = format!(
            "the position has leader epoch {own}, and the leader only {current}; if a group's offset \
             is from another cluster, run `millstream groups reset-offsets`"
        );
        let what = format!("could not fetch {} partition {partition}", info.name);
        Err(ClientError::refused(what, ErrorCode::UnknownLeaderEpoch.code(), Some(&cause)))
    }

    /// Looks up an offset of the log that has answered the last fetch. If the fetcher follows
    /// truncations, a new leader epoch or topic id is a retriable error: that log has to check the
    /// position first.
    fn look_up(
        &self,
        topic: usize,
        partition: i32,
        at: OffsetAt,
    ) -> Result<Option<Offset>, ClientError> {
        // Use separate connections, because fetches are in flight on the usual ones.
        let (cluster, asked) = (&mut self.cluster.apart(), &self.topics[topic]);
        let mut info = asked.clone();
        cluster.refresh(&mut info);
        let mut found = offsets(cluster, &mut info, &[partition], at, cluster.patience())?;
        let identity = |topic: &TopicInfo| (topic.id, leader_epoch(topic, partition));
        if self.follows_truncations && identity(asked) != identity(&info) {
            let what = format!("could not fetch {} partition {partition}", info.name);
            return Err(ClientError::refused(what, ErrorCode::FencedLeaderEpoch.code(), None));
        }
        Ok(found.remove(&partition))
    }

    /// Starts over in a topic that was deleted and created again, where the positions mean nothing.
    fn restart_replaced_topics(&mut self) {
        for (at, (topic, known)) in self.topics.iter().zip(&mut self.topic_ids).enumerate() {
            let ids = [core::mem::replace(known, topic.id), topic.id];
            if !self.follows_truncations || ids[0] == ids[1] || ids.contains(&Uuid::ZERO) {
                continue;
            }
            for span in self.spans.iter_mut().filter(|span| span.topic == at) {
                (span.position, span.end) = (Offset::ZERO, span.end.map(|_| Offset::ZERO));
            }
            self.histories.retain(|(topic, _), _| *topic != at);
            self.has_skipped = true;
            self.warnings.push(format!(
                "{} was deleted with any unread records, and created again; continuing at 0",
                topic.name
            ));
        }
    }
}

/// The partitions of a response, each with the place of its topic among `topics`.
pub(super) fn answered<'a, 't>(
    response: &FetchResponse<'a>,
    topics: impl Iterator<Item = (usize, &'t TopicInfo)>,
) -> Vec<(usize, PartitionData<'a>)> {
    // A response has either the id of a topic or its name.
    let keys = topics.flat_map(|(at, it)| [((it.id, ""), at), ((Uuid::ZERO, &*it.name), at)]);
    let places: BTreeMap<_, _> = keys.collect_tree();
    let mut partitions = Vec::new();
    for topic in response.responses {
        if let Some(place) = places.get(&(topic.topic_id, topic.topic)) {
            partitions.extend(topic.partitions.iter().map(|it| (*place, it)));
        }
    }
    partitions
}

/// Returns the partition's leader epoch, or -1.
fn leader_epoch(topic: &TopicInfo, partition: i32) -> i32 {
    topic.partition(partition).map_or(-1, |info| info.leader_epoch)
}

/// Returns the wait time of each fetch in a poll of this many leaders. `is_busy` is true if the
/// last poll made progress.
pub(super) fn wait_among(leaders: usize, is_busy: bool, wait: Duration) -> Duration {
    match leaders {
        1 => wait,
        _ => wait.min(if is_busy { BUSY_WAIT_MAX } else { SHARED_WAIT_MAX }),
    }
}

fn find<'a>(
    spans: &'a mut [Span],
    places: &BTreeMap<IndexedPartition, usize>,
    partition: IndexedPartition,
) -> Option<&'a mut Span> {
    Some(&mut spans[*places.get(&partition)?])
}

/// Returns the format of the messages at `position` if it is 0 or 1, from before Kafka 0.11.
///
/// # Errors
///
/// Fails if the leader does not respond, or refuses the fetch.
pub fn old_format(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    partition: i32,
    position: Offset,
) -> Result<Option<u8>, ClientError> {
    match header_at(cluster, topic, partition, position)? {
        Err(HeaderError::OldFormat(format)) => Ok(Some(format)),
        _ => Ok(None),
    }
}

/// Reads the header of the first batch that ends after `position`.
///
/// # Errors
///
/// Fails if the leader does not respond, or refuses the fetch.
pub fn header_at(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    partition: i32,
    position: Offset,
) -> Result<Result<BatchHeader, HeaderError>, ClientError> {
    let answer = fetch_now(cluster, topic, Span { topic: 0, partition, position, end: None }, 1)?;
    let response: FetchResponse<'_> = answer.decode()?;
    let data = response.responses.iter().flat_map(|topic| topic.partitions).next();
    let code = data.as_ref().map_or(0, |data| data.error_code);
    answer.check(code, || format!("could not read {}-{partition}", topic.name))?;
    Ok(BatchHeader::decode(data.and_then(|it| it.records).map_or(&[][..], |it| it.bytes())))
}

/// Sends a Fetch for the spans to a leader. With histories, the leader checks the epochs.
pub(super) fn send(
    cluster: &mut Cluster,
    topics: &[TopicInfo],
    leader: i32,
    (spans, histories): (&[Span], Option<&ReadHistories>),
    wait: Duration,
    limits: FetchLimits,
) -> Result<Pending, ClientError> {
    let by_id = spans.iter().all(|span| topics[span.topic].id != Uuid::ZERO);
    let version_max = if by_id { i16::MAX } else { LAST_VERSION_WITH_NAMES };
    let version = cluster.node(leader)?.version(ApiKey::Fetch, version_max)?;
    let histories = histories.filter(|_| version >= FIRST_VERSION_WITH_LAST_EPOCH);
    let mut partitions: BTreeMap<usize, Vec<FetchPartition>> = BTreeMap::new();
    for span in spans {
        let last = histories.and_then(|all| all.get(&(span.topic, span.partition))?.last_epoch());
        // Without a last epoch, the leader's own becomes that of the position, so it must be current.
        let current = (histories.is_some() && last.is_none())
            .then(|| leader_epoch(&topics[span.topic], span.partition));
        partitions.entry(span.topic).or_default().push(FetchPartition {
            partition: span.partition,
            current_leader_epoch: current.unwrap_or(-1),
            last_fetched_epoch: last.unwrap_or(-1),
            fetch_offset: span.position.get(),
            partition_max_bytes: limits.partition_bytes,
            ..Default::default()
        });
    }
    let topics: Vec<FetchTopic<'_>> = partitions
        .iter()
        .map(|(topic, partitions)| FetchTopic {
            topic: &topics[*topic].name,
            topic_id: topics[*topic].id,
            partitions: Array::new(partitions),
        })
        .collect();
    let request = FetchRequest {
        replica_id: -1,
        max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: 1,
        max_bytes: limits.response_bytes.min(cluster.fetch_bytes_max()),
        isolation_level: cluster.reads_committed().into(),
        session_epoch: -1,
        topics: Array::new(&topics),
        ..Default::default()
    };
    cluster.node(leader)?.send(version, &request)
}

fn take_batch(
    topic: &str,
    batch: &Batch<'_>,
    aborted: &mut AbortedFilter,
    span: &mut Span,
    (scratch, limits, warnings): (&mut Vec<u8>, FetchLimits, &mut Vec<String>),
    take: &mut impl FnMut(&Span, &BatchHeader, &Record<'_>) -> Flow,
) -> Result<Flow, ClientError> {
    let header = batch.header();
    let fault = || damaged(topic, span.partition, header.base_offset);
    if !batch.checksum_holds() {
        return Err(fault());
    }
    if !aborted.hides(header) {
        let records = match batch.records(limits.decompressed_bytes, scratch) {
            Err(SectionError::Decompress(DecompressError::TooLarge))
                if limits.skips_large_batches =>
            {
                let (partition, offset) = (span.partition, header.base_offset);
                warnings.push(format!(
                    "{topic} partition {partition}: the batch at offset {offset} is too large to show"
                ));
                None
            }
            records => Some(records.map_err(|_| fault())?),
        };
        for record in records.into_iter().flatten() {
            let record = record.map_err(|_| fault())?;
            let behind = span.end.is_some_and(|end| record.offset >= end);
            if record.offset < span.position || behind {
                continue;
            }
            if take(span, header, &record) == Flow::Enough {
                span.position = record.offset.plus(1);
                return Ok(Flow::Enough);
            }
        }
    }
    // The records from the span's end on were not delivered, and a group must not commit them.
    let next = span.end.map_or(header.next_offset(), |end| end.min(header.next_offset()));
    span.position = span.position.max(next);
    Ok(Flow::More)
}

pub(super) fn damaged(topic: &str, partition: i32, offset: Offset) -> ClientError {
    ClientError::Invalid(format!(
        "{topic} partition {partition}: the batch at offset {offset} is damaged"
    ))
}

/// Fetches from one partition without waiting for new records.
pub(super) fn fetch_now(
    cluster: &mut Cluster,
    topic: &TopicInfo,
    span: Span,
    bytes_max: i32,
) -> Result<Answer, ClientError> {
    let (leader, limits) = (topic.leader(span.partition), FetchLimits::of_response(bytes_max));
    let topics = core::slice::from_ref(topic);
    let pending = send(cluster, topics, leader, (&[span], None), Duration::ZERO, limits)?;
    cluster.node(leader)?.receive(pending)
}
