//! Lets several shards fetch from a leader over one connection.
//!
//! Each shard keeps its own [`ReplicaFetcher`], and reports its partitions' steps to the *carrier*:
//! the shard that has the connection. The carrier makes the calls, and returns each partition's
//! result. It then waits for that partition's next step, as a fetcher waits for its own disk.

use core::time::Duration;
use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::{FetchPosition, FollowerStep, OffsetLookup, ReplicaFetcher};
use crate::planted::{Bug, planted};
use crate::protocol::Records;
use crate::protocol::messages::fetch::PartitionData;
use crate::types::{Instant, LeaderEpoch, Map, NodeId, Offset, ShardId, TopicPartition};

/// A connection is saturated at this rate, since its carrier reads and copies all the bytes.
const SATURATING_BYTES_PER_SECOND: u64 = 128 << 20;
/// A load is judged after this time and number of responses, so that a burst opens no connection.
const WINDOW: Duration = Duration::from_millis(250);
const WINDOW_RESPONSES: u64 = 4;
/// The time over which a shard's rate must have halved before it shares a connection again.
const CALM_WINDOW: Duration = Duration::from_secs(4);
/// A shard with less than 1/8 of the saturating rate also tries that after this many windows.
const LIGHT_SHARE: u64 = 8;
const LIGHT_WINDOWS_MAX: u32 = 15;

/// The shard that fetches from `leader` for `shard`. `None` if `shard` does not share a connection.
///
/// Neighbours form a group, since they tend to be on one NUMA node. The last shard stays alone,
/// since light loads are packed onto it.
pub fn carrier_of(
    shard: ShardId,
    shards: u16,
    connections: u16,
    leader: NodeId,
) -> Option<ShardId> {
    let alone = u16::from(connections > 1);
    let (members, groups) = (usize::from(shards - alone), usize::from(connections - alone));
    if shards <= connections || shard.index() >= members {
        return None;
    }
    let group = shard.index() * groups / members;
    let [start, end] = [group, group + 1].map(|it| (it * members).div_ceil(groups));
    let turn = leader.get().unsigned_abs() as usize % (end - start);
    (end - start > 1).then(|| ShardId::new((start + turn) as u16))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReportedStep {
    pub leader_epoch: LeaderEpoch,
    pub step: FollowerStep,
    /// Set if [`ReplicaFetcher::follow`] was called since the last report.
    pub is_new: bool,
}

/// The steps that have changed on one shard.
#[derive(Debug, Default)]
pub struct StepReport {
    /// Unique on the reporting shard. A result repeats it, which exposes one for an earlier step.
    pub token: u64,
    /// `None` withdraws the partition.
    pub steps: Vec<(TopicPartition, Option<ReportedStep>)>,
    /// See [`ReplicaFetcher::synced`].
    pub synced: Vec<(TopicPartition, FetchPosition)>,
    /// See [`ReplicaFetcher::hurry`].
    pub is_hurried: bool,
}

/// A partition's part of a fetch response, without its records.
#[derive(Clone, Copy, Debug)]
pub struct FetchedOffsets {
    pub error_code: i16,
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// The last common epoch and its end offset, if the logs diverge.
    pub diverging: Option<(LeaderEpoch, Offset)>,
}

impl FetchedOffsets {
    pub fn split<'a>(data: &'a PartitionData<'_>) -> (Self, &'a [u8]) {
        let diverging = Some(&data.diverging_epoch).filter(|it| it.epoch >= 0);
        let offsets = Self {
            error_code: data.error_code,
            log_start: Offset::new(data.log_start_offset),
            high_watermark: Offset::new(data.high_watermark),
            diverging: diverging.map(|it| (LeaderEpoch::new(it.epoch), Offset::new(it.end_offset))),
        };
        (offsets, data.records.as_ref().map_or(&[][..], Records::bytes))
    }
}

#[derive(Debug)]
pub enum RelayedResult {
    Fetched(FetchedOffsets, Vec<u8>),
    Listed(OffsetLookup, Option<Offset>),
}

/// One shard's part of a response.
#[derive(Debug, Default)]
pub struct RelayedResponse {
    /// Each result comes with the token of the step that it answers.
    pub results: Vec<(TopicPartition, u64, RelayedResult)>,
    pub record_bytes: usize,
    /// Set if the connection is saturated, and the shard is to open its own.
    pub extra: Option<ExtraConnection>,
}

#[derive(Debug)]
pub enum RelayMessage {
    Steps(StepReport),
    Response(RelayedResponse),
}

fn rate(bytes: u64, time: Duration) -> u64 {
    (u128::from(bytes) * 1_000_000 / time.as_micros().max(1)) as u64
}

/// Measures a shard that has left a saturated connection.
#[derive(Debug)]
pub struct ExtraConnection {
    /// The shard's rate on the saturated connection.
    bytes_per_second: u64,
    since: Instant,
    windows: u32,
    pub bytes: u64,
}

impl ExtraConnection {
    pub fn is_needed(&mut self, now: Instant) -> bool {
        let time = now.since(self.since);
        if time < CALM_WINDOW {
            return true;
        }
        (self.since, self.windows) = (now, self.windows + 1);
        let rate = rate(core::mem::take(&mut self.bytes), time);
        rate > self.bytes_per_second / 2
            && (self.windows < LIGHT_WINDOWS_MAX
                || rate >= SATURATING_BYTES_PER_SECOND / LIGHT_SHARE)
    }
}

/// A shard's last reported step of a partition.
#[derive(Clone, Copy, Debug)]
struct StepClaim {
    shard: ShardId,
    token: u64,
    reported: ReportedStep,
}

/// The carrier's side of a shared connection.
#[derive(Debug, Default)]
pub struct FetchRelay {
    pub fetcher: ReplicaFetcher,
    /// The last claim is fetched. A partition that moves has two for a moment, because the reports
    /// of its old and its new shard arrive in any order.
    claims: Map<TopicPartition, SmallVec<StepClaim, 1>>,
    window_start: Option<Instant>,
    window_responses: u64,
    /// The responses in which a partition had reached its own limit.
    window_limited: u64,
    window_bytes: BTreeMap<ShardId, u64>,
}

impl FetchRelay {
    pub fn apply(&mut self, now: Instant, shard: ShardId, report: &StepReport) {
        for &(id, reported) in &report.steps {
            let claims = self.claims.entry(id).or_default();
            let before = claims.last().map(|it| it.shard);
            claims.retain(|it| it.shard != shard);
            claims.extend(reported.map(|reported| StepClaim {
                shard,
                token: report.token,
                reported,
            }));
            let Some(&claim) = claims.last() else {
                self.claims.remove(&id);
                self.fetcher.unfollow(id);
                continue;
            };
            let is_new = before != Some(claim.shard) || reported.is_some_and(|it| it.is_new);
            if is_new {
                self.fetcher.follow(now, id, claim.reported.leader_epoch);
            }
            if is_new || reported.is_some() {
                self.fetcher.set_step(id, claim.reported.step);
            }
        }
        for &(id, position) in &report.synced {
            // A result that is on its way to the shard brings a new step anyway.
            let claim = self.claims.get_mut(&id).and_then(|it| it.last_mut());
            if let Some(claim) = claim.filter(|it| it.shard == shard)
                && let FollowerStep::Fetch(known) = &mut claim.reported.step
            {
                *known = position;
                self.fetcher.synced(now, id, position);
            }
        }
        if report.is_hurried {
            self.fetcher.hurry(now);
        }
    }

    /// Returns the shard and the token for a partition's result with `bytes` of records. The next
    /// call waits for that shard's next step.
    pub fn route(&mut self, id: TopicPartition, bytes: usize) -> Option<(ShardId, u64)> {
        let claim = self.claims.get_mut(&id)?.last_mut()?;
        claim.reported.step = FollowerStep::Settle;
        self.fetcher.set_step(id, FollowerStep::Settle);
        if bytes > 0 {
            *self.window_bytes.entry(claim.shard).or_default() += bytes as u64;
        }
        (bytes > 0 || !planted(Bug::RelayOnlyRecords)).then_some((claim.shard, claim.token))
    }

    /// Counts a fetch response whose results are routed. Returns the busiest shard, which is to
    /// leave the connection, if the rate is high, responses average half of `bytes_max`, or most of
    /// them were cut by a partition's limit.
    pub fn judge_load(
        &mut self,
        now: Instant,
        bytes_max: u64,
        is_limited: bool,
    ) -> Option<(ShardId, ExtraConnection)> {
        self.window_limited += u64::from(is_limited);
        self.window_responses += 1;
        let time = now.since(*self.window_start.get_or_insert(now));
        if time < WINDOW || self.window_responses < WINDOW_RESPONSES {
            return None;
        }
        self.window_start = Some(now);
        let responses = core::mem::take(&mut self.window_responses);
        let by_shard = core::mem::take(&mut self.window_bytes);
        let total: u64 = by_shard.values().sum();
        let is_saturated = core::mem::take(&mut self.window_limited) > responses / 4 * 3
            || total / responses >= bytes_max / 2
            || rate(total, time) >= SATURATING_BYTES_PER_SECOND;
        let (shard, bytes) = by_shard.into_iter().max_by_key(|(_, bytes)| *bytes)?;
        let extra = ExtraConnection {
            bytes_per_second: rate(bytes, time),
            since: now,
            windows: 0,
            bytes: 0,
        };
        is_saturated.then_some((shard, extra))
    }
}
