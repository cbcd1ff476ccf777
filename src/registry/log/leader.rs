//! The requests to the leader of `_schemas` within one leader epoch.

use std::time::Duration;

use millstream_tools::client::ClientError;

use super::connection::{EARLIEST, LATEST, NodeConnection};
use super::{LogError, LogPosition, LogRead, batches};
use crate::metadata::SCHEMAS_TOPIC;
use crate::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use crate::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use crate::protocol::{Array, ErrorCode, Records};
use crate::runtime::SchemasWhereabouts;
use crate::types::{NodeId, Uuid};

const FETCH_BYTES: i32 = 1 << 20;
/// How long the leader waits for its followers.
const COMMIT_WAIT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LeaderTerm {
    topic: Uuid,
    pub(super) node: NodeId,
    pub(super) epoch: i32,
}

impl LeaderTerm {
    /// `None` if there is no topic.
    pub(super) fn of(cluster: &SchemasWhereabouts) -> Option<Self> {
        let topic = cluster.topic.as_ref()?;
        let state = topic.partitions.first()?;
        Some(Self { topic: topic.id, node: state.leader, epoch: state.leader_epoch.get() })
    }
}

#[derive(Debug)]
pub(super) struct LeaderSession {
    connection: NodeConnection,
    pub(super) term: LeaderTerm,
    /// The last high watermark that the leader has reported.
    committed: i64,
}

impl LeaderSession {
    /// Fails until the leader's high watermark covers all that earlier leaders have acknowledged.
    /// ListOffsets tells that (KIP-207), and Fetch does not.
    pub(super) fn open(mut connection: NodeConnection, term: LeaderTerm) -> Result<Self, LogError> {
        let committed = connection.list_offset(LATEST, term.epoch)?;
        Ok(Self { connection, term, committed })
    }

    pub(super) fn read(&mut self, from: LogPosition, wait: Duration) -> Result<LogRead, LogError> {
        let LeaderTerm { topic, epoch, .. } = self.term;
        if from.topic == topic
            && let Some(read) = self.fetch(from, wait)?
        {
            return Ok(read);
        }
        let offset = self.connection.list_offset(EARLIEST, epoch)?;
        match self.fetch(LogPosition { topic, offset, ..Default::default() }, Duration::ZERO)? {
            Some(read) => Ok(LogRead { is_restart: from.topic != Uuid::ZERO, ..read }),
            None => Err(LogError::NoLeader(format!("the start of {SCHEMAS_TOPIC} has moved"))),
        }
    }

    /// `None` if `from` is not in the leader's log.
    fn fetch(&mut self, from: LogPosition, wait: Duration) -> Result<Option<LogRead>, LogError> {
        let (epoch, is_behind) = (self.term.epoch, from.offset < self.committed);
        let wait = if is_behind { Duration::ZERO } else { wait };
        let partitions = [FetchPartition {
            current_leader_epoch: epoch,
            fetch_offset: from.offset,
            last_fetched_epoch: from
                .last_epoch
                .filter(|_| from.read_in_epoch != epoch)
                .unwrap_or(-1),
            partition_max_bytes: FETCH_BYTES,
            ..Default::default()
        }];
        let partitions = Array::new(&partitions);
        let topics = [FetchTopic { topic: SCHEMAS_TOPIC, topic_id: from.topic, partitions }];
        let request = FetchRequest {
            max_wait_ms: wait.as_millis().try_into().unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            topics: Array::new(&topics),
            ..Default::default()
        };
        let answer = self.connection.call(&request, wait)?;
        let response: FetchResponse<'_> = answer.decode()?;
        let Some(data) = response.responses.iter().flat_map(|it| it.partitions).next() else {
            return Err(LogError::NoLeader(format!(
                "the leader of {SCHEMAS_TOPIC} sent no result"
            )));
        };
        if data.error_code == ErrorCode::OffsetOutOfRange.code()
            || data.diverging_epoch.end_offset >= 0
        {
            return Ok(None);
        }
        answer.check(data.error_code, || format!("cannot read {SCHEMAS_TOPIC}"))?;
        let bytes = data.records.as_ref().map_or(&[][..], Records::bytes);
        let mut next = LogPosition { read_in_epoch: epoch, ..from };
        let records = batches::decode(bytes, &mut next)?;
        if bytes.is_empty() && is_behind {
            // Compaction has removed the last batches. The response's high watermark may be newer
            // than the read, so only the earlier one bounds the gap.
            (next.offset, next.last_epoch) = (self.committed, None);
        }
        self.committed = data.high_watermark;
        let is_at_end = next.offset >= self.committed;
        Ok(Some(LogRead { records, next, is_restart: false, is_at_end }))
    }

    pub(super) fn append(&mut self, log_end: i64, batch: &[u8]) -> Result<(), LogError> {
        self.connection.check_takes_changes()?;
        let partitions = [PartitionProduceData { index: 0, records: Some(Records::Bytes(batch)) }];
        let topics = [TopicProduceData {
            topic_id: self.term.topic,
            partition_data: Array::new(&partitions),
            ..Default::default()
        }];
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            millstream_log_end: log_end,
            timeout_ms: COMMIT_WAIT.as_millis() as i32,
            topic_data: Array::new(&topics),
        };
        let answer = self.connection.call(&request, COMMIT_WAIT).map_err(|_| LogError::Timeout)?;
        let response: ProduceResponse<'_> = answer.decode().map_err(|_| LogError::Timeout)?;
        let result = response.responses.iter().flat_map(|it| it.partition_responses).next();
        let result = result.ok_or(LogError::Timeout)?;
        let refusal = || {
            let what = format!("cannot append to {SCHEMAS_TOPIC}");
            ClientError::refused(what, result.error_code, result.error_message)
        };
        Err(match ErrorCode::from_code(result.error_code) {
            Some(ErrorCode::None) => return Ok(()),
            Some(ErrorCode::OffsetOutOfRange) => LogError::Conflict,
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => LogError::TooLarge,
            // A leader that resigns also refuses the batches that are already in its log.
            Some(
                ErrorCode::NotLeaderOrFollower
                | ErrorCode::NotEnoughReplicasAfterAppend
                | ErrorCode::RequestTimedOut,
            ) => LogError::Timeout,
            Some(ErrorCode::KafkaStorageError) => LogError::Failed(refusal().to_string()),
            _ => refusal().into(),
        })
    }
}
