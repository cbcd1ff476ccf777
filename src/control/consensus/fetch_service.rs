//! Serves Fetch and FetchSnapshot for the metadata log, from memory.

use core::time::Duration;

use super::Quorum;
use super::founding::callers::{CallKind, ClusterCall};
use super::layout::{METADATA_TOPIC, METADATA_TOPIC_ID, is_metadata_partition};
use super::log::LogPoint;
use super::requests::{QuorumRequest, only};
use super::voters::ReplicaKey;
use crate::planted::{Bug, planted};
use crate::protocol::messages::fetch::{self, FetchRequest, FetchResponse};
use crate::protocol::messages::fetch_snapshot::{
    self, FetchSnapshotRequest, FetchSnapshotResponse, PartitionSnapshot,
};
use crate::protocol::{Array, ErrorCode, Records};
use crate::types::Instant;

const RESPONSE_BYTES_MAX: i32 = 8 << 20;
/// The leader adopts a fetcher's epoch only if that is at most this far ahead of its own. A voter
/// cannot plausibly lose more elections than this before it is removed.
const EPOCH_LEAD_MAX: i32 = 1000;

#[derive(Debug)]
pub(super) struct ReplicaFetch {
    pub(super) request: QuorumRequest,
    epoch: i32,
    from: LogPoint,
    /// The high watermark that the replica already knows (KIP-1166).
    high_watermark: i64,
    bytes_max: usize,
    expires_at: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FetchVerdict {
    Matching,
    Diverging(LogPoint),
    Snapshot(LogPoint),
}

impl Quorum {
    pub(super) fn serve_fetch(&mut self, to: QuorumRequest, request: &FetchRequest<'_>) {
        let topic = only(request.topics).filter(|topic| topic.topic_id == METADATA_TOPIC_ID);
        let partition = topic.and_then(|topic| only(topic.partitions)).filter(|partition| {
            let epochs = 0..=partition.current_leader_epoch;
            partition.partition == 0
                && partition.fetch_offset >= 0
                && epochs.contains(&partition.last_fetched_epoch)
        });
        let node = request.replica_id.max(request.replica_state.replica_id);
        if partition.as_ref().is_some_and(|it| it.fetch_offset > 0) {
            self.called(&ClusterCall {
                cluster_id: request.cluster_id,
                sender: node,
                kind: CallKind::Fetch,
            });
        }
        let admitted = self.admit(request.cluster_id);
        let partition = match admitted.and(partition.ok_or(ErrorCode::InvalidRequest)) {
            Ok(partition) => partition,
            Err(error) => {
                let response = FetchResponse { error_code: error.code(), ..Default::default() };
                return self.respond(to, &response);
            }
        };
        let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
        let known = self.leadership().and_then(|leadership| leadership.high_watermark);
        let fetch = ReplicaFetch {
            request: to,
            epoch: partition.current_leader_epoch,
            from: LogPoint { epoch: partition.last_fetched_epoch, end: partition.fetch_offset },
            high_watermark: partition.high_watermark.min(known.unwrap_or(-1)),
            bytes_max: request.max_bytes.clamp(1, RESPONSE_BYTES_MAX) as usize,
            expires_at: self.clock.now().after(wait),
        };
        if request.cluster_id.is_some() {
            self.catch_up_with_epoch(&fetch, partition.high_watermark);
        }
        if self.check_leads(fetch.epoch).is_err() {
            return self.answer_fetch(&fetch);
        }
        let key = ReplicaKey::new(node, partition.replica_directory_id);
        let is_matching = self.judge_fetch(fetch.from) == FetchVerdict::Matching;
        self.heard_from(key, is_matching.then_some(fetch.from.end), partition.high_watermark);
        match self.leadership_mut() {
            Some(leadership) if is_matching => leadership.parked.push(fetch),
            _ => self.answer_fetch(&fetch),
        }
    }

    /// Makes the leader adopt a fetcher's higher epoch, which triggers a new election in a still
    /// higher one. Without this, an observer whose epoch comes from an election that no current
    /// voter knows of could never follow a leader again.
    ///
    /// A fetcher whose log is ahead of the leader's is ignored: its log comes from a different
    /// history of the cluster.
    fn catch_up_with_epoch(&mut self, fetch: &ReplicaFetch, high_watermark: i64) {
        let is_ahead = (1..=EPOCH_LEAD_MAX).contains(&(fetch.epoch - self.election.epoch));
        // Versions before 18 carry no high watermark.
        let is_of_history = fetch.from <= self.log.last()
            && (high_watermark <= self.log.end() || fetch.request.version < 18);
        if is_ahead && is_of_history && self.is_leader() {
            self.observe(fetch.epoch, -1, None);
        }
    }

    fn judge_fetch(&self, from: LogPoint) -> FetchVerdict {
        let start = self.log.start();
        let is_before =
            from.end == 0 || from.epoch < start.epoch || (from.end <= start.end && from != start);
        if let Some(snapshot) = self.commits.snapshot.as_ref().filter(|_| is_before) {
            return FetchVerdict::Snapshot(snapshot.id);
        }
        let common = self.log.end_of_epoch(from.epoch);
        let is_ignored = planted(Bug::QuorumIgnoresDivergence) && from.end <= self.log.end();
        if from.end == 0 || (common.epoch == from.epoch && from.end <= common.end) || is_ignored {
            FetchVerdict::Matching
        } else {
            FetchVerdict::Diverging(common)
        }
    }

    /// Responds to the parked fetches that have new data or have expired. Records are sent without
    /// waiting for the leader's own sync.
    pub(super) fn answer_parked_fetches(&mut self) {
        let (now, end) = (self.clock.now(), self.log.end());
        let Some(leadership) = self.leadership_mut() else { return };
        let high_watermark = leadership.high_watermark.unwrap_or(-1);
        let is_ready = |fetch: &mut ReplicaFetch| {
            fetch.from.end < end || fetch.high_watermark < high_watermark || fetch.expires_at <= now
        };
        let ready: Vec<_> = leadership.parked.extract_if(.., is_ready).collect();
        if let Some(at) = leadership.parked.iter().map(|fetch| fetch.expires_at).min() {
            self.clock.wake(at);
        }
        for fetch in &ready {
            self.answer_fetch(fetch);
        }
    }

    pub(super) fn answer_fetch(&mut self, fetch: &ReplicaFetch) {
        let (leader, leader_id) = (self.leader_for(fetch.request), self.leader_id());
        let verdict = self.check_leads(fetch.epoch).map(|()| self.judge_fetch(fetch.from));
        let leadership = self.leadership().filter(|_| verdict.is_ok());
        let mut records = Vec::new();
        let mut partition = fetch::PartitionData {
            high_watermark: leadership.and_then(|own| own.high_watermark).unwrap_or(-1),
            log_start_offset: self.log.start().end,
            current_leader: fetch::LeaderIdAndEpoch { leader_id, leader_epoch: self.epoch() },
            ..Default::default()
        };
        match verdict {
            Ok(FetchVerdict::Matching) => records = self.log.read(fetch.from.end, fetch.bytes_max),
            Ok(FetchVerdict::Diverging(LogPoint { epoch, end })) => {
                partition.diverging_epoch = fetch::EpochEndOffset { epoch, end_offset: end };
            }
            Ok(FetchVerdict::Snapshot(LogPoint { epoch, end })) => {
                partition.snapshot_id = fetch::SnapshotId { end_offset: end, epoch };
            }
            Err(error) => partition.error_code = error.code(),
        }
        partition.records = Some(Records::Bytes(&records));
        let topics = [fetch::FetchableTopicResponse {
            topic: METADATA_TOPIC,
            topic_id: METADATA_TOPIC_ID,
            partitions: Array::new(core::slice::from_ref(&partition)),
        }];
        let endpoint = leader.as_ref().map(|(_, at)| fetch::NodeEndpoint {
            node_id: leader_id,
            host: &at.host,
            port: at.port.into(),
            rack: None,
        });
        let response = FetchResponse {
            responses: Array::new(&topics),
            node_endpoints: Array::new(endpoint.as_slice()),
            ..FetchResponse::default()
        };
        self.respond(fetch.request, &response);
    }

    /// Returns the snapshot's total size and the requested chunk.
    fn snapshot_part(
        &mut self,
        request: &FetchSnapshotRequest<'_>,
        asked: &PartitionSnapshot,
    ) -> Result<(usize, Vec<u8>), ErrorCode> {
        self.check_leads(asked.current_leader_epoch)?;
        self.heard_from(ReplicaKey::new(request.replica_id, asked.replica_directory_id), None, -1);
        let id = LogPoint { epoch: asked.snapshot_id.epoch, end: asked.snapshot_id.end_offset };
        let snapshot = self.commits.snapshot.as_ref().filter(|snapshot| snapshot.id == id);
        let bytes = &snapshot.ok_or(ErrorCode::SnapshotNotFound)?.bytes;
        let position = usize::try_from(asked.position).ok().filter(|at| *at < bytes.len());
        let rest = &bytes[position.ok_or(ErrorCode::PositionOutOfRange)?..];
        let len = rest.len().min(request.max_bytes.clamp(1, RESPONSE_BYTES_MAX) as usize);
        Ok((bytes.len(), rest[..len].to_vec()))
    }

    pub(super) fn serve_snapshot(&mut self, to: QuorumRequest, request: &FetchSnapshotRequest<'_>) {
        use fetch_snapshot::{LeaderIdAndEpoch, NodeEndpoint, PartitionResult, TopicResult};
        let asked = only(request.topics).and_then(|topic| {
            only(topic.partitions).filter(|at| is_metadata_partition(topic.name, at.partition))
        });
        let empty = FetchSnapshotResponse::default();
        let asked = match self.admit(request.cluster_id).and(asked.ok_or(ErrorCode::InvalidRequest))
        {
            Ok(asked) => asked,
            Err(error) => {
                let error_code = error.code();
                return self.respond(to, &FetchSnapshotResponse { error_code, ..empty });
            }
        };
        let part = self.snapshot_part(request, &asked);
        let error_code = part.as_ref().err().map_or(0, |error| error.code());
        let (size, bytes) = part.unwrap_or_default();
        let (leader, node_id) = (self.leader_for(to), self.leader_id());
        let partitions = [PartitionResult {
            index: 0,
            error_code,
            snapshot_id: asked.snapshot_id,
            current_leader: LeaderIdAndEpoch { leader_id: node_id, leader_epoch: self.epoch() },
            size: size as i64,
            position: asked.position,
            unaligned_records: Records::Bytes(&bytes),
        }];
        let topics = [TopicResult { name: METADATA_TOPIC, partitions: Array::new(&partitions) }];
        let endpoint =
            leader.as_ref().map(|(_, at)| NodeEndpoint { node_id, host: &at.host, port: at.port });
        let (topics, node_endpoints) = (Array::new(&topics), Array::new(endpoint.as_slice()));
        self.respond(to, &FetchSnapshotResponse { topics, node_endpoints, ..empty });
    }
}
