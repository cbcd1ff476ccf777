//! A client that sets the share groups up and then watches their start offsets. It reads the dead
//! letters only after the faults, so that it cannot see a letter that is lost later.

use super::MILLISECOND;
use super::setup::ShareSetupStep;
use crate::check::{dead_letters, settled, share_start};
use crate::client::View;
use crate::client::consumer::SECTION_BYTES_MAX;
use crate::client::scripted::{ResponseFrame, Round, Script};
use crate::client::transactional::succeeded;
use crate::model::{Key, Model};
use crate::protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
};
use crate::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use crate::protocol::messages::read_share_group_state_summary::{
    PartitionData, ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
    ReadStateSummaryData,
};
use crate::protocol::{Array, ErrorCode};
use crate::record::Batches;
use crate::shares::DEAD_LETTERS;

const FETCH_VERSION: i16 = 12;

#[derive(Clone, Copy, Debug)]
enum AuditRequest {
    Setup(ShareSetupStep),
    /// DescribeShareGroupOffsets for the group with this index.
    Offsets(usize),
    /// ReadShareGroupStateSummary, which goes directly to the share coordinator.
    Summary(usize, Key),
    /// A fetch of dead letters from an offset.
    Letters(Key, i64),
}

#[derive(Debug, Default)]
pub(super) struct ShareAuditor {
    last: Option<AuditRequest>,
    is_done: bool,
}

impl ShareAuditor {
    fn next(&self, view: &mut View<'_>) -> AuditRequest {
        let shares = &view.model.shares;
        if !shares.is_set_up {
            return self.last.unwrap_or(AuditRequest::Setup(ShareSetupStep::first(view.model)));
        }
        if let Some((key, position)) = dead_letters::unread(view.model).next()
            && view.winding_down
            && view.prng.percent(70)
        {
            return AuditRequest::Letters(key, position);
        }
        let group = view.prng.below(shares.groups.len() as u64) as usize;
        let mut keys = shares.groups[group].partitions.keys();
        match keys.nth(view.prng.below(keys.len().max(1) as u64) as usize) {
            Some(key) if view.prng.percent(50) => AuditRequest::Summary(group, *key),
            _ => AuditRequest::Offsets(group),
        }
    }
}

impl Script for ShareAuditor {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        self.is_done = view.winding_down && settled::check_end(view.model).is_ok();
        let next = *self.last.insert(self.next(view));
        let rest_max = if view.model.shares.is_set_up { 6 * MILLISECOND } else { MILLISECOND };
        round.rest_nanos = view.prng.below(rest_max);
        let groups = &view.model.shares.groups;
        match next {
            AuditRequest::Setup(step) => step.ask(view.model, round),
            AuditRequest::Offsets(group) => {
                let group_id = groups[group].plan.name;
                let groups = [DescribeShareGroupOffsetsRequestGroup { group_id, topics: None }];
                let request = DescribeShareGroupOffsetsRequest { groups: Array::new(&groups) };
                round.send(view.prng.below(2) as i16, &request);
            }
            AuditRequest::Summary(group, (topic_id, partition)) => {
                let partitions = [PartitionData { partition, leader_epoch: -1 }];
                let topics =
                    [ReadStateSummaryData { topic_id, partitions: Array::new(&partitions) }];
                let (group_id, topics) = (groups[group].plan.name, Array::new(&topics));
                round.send(1, &ReadShareGroupStateSummaryRequest { group_id, topics });
            }
            AuditRequest::Letters(key, position) => fetch_letters(round, key, position),
        }
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        match self.last.expect("a request is pending") {
            AuditRequest::Setup(step) => {
                self.last = Some(AuditRequest::Setup(step.answered(view.model, frame)?));
            }
            AuditRequest::Offsets(group) => offsets_described(view, frame, group)?,
            AuditRequest::Summary(group, key) => {
                let response: ReadShareGroupStateSummaryResponse<'_> = frame.decode()?;
                let result = response.results.iter().flat_map(|topic| topic.partitions).next();
                let result = result.ok_or("no partition in a response")?;
                if succeeded("ReadShareGroupStateSummary", result.error_code)? {
                    let (start, asked_at) = (result.start_offset, Some(frame.sent));
                    share_start::observe(view.model, (group, key), start, asked_at, view.now);
                }
            }
            AuditRequest::Letters(key, position) => {
                letters_fetched(view.model, frame, key, position)?;
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn may_write(&self) -> bool {
        false
    }
}

fn offsets_described(
    view: &mut View<'_>,
    frame: &ResponseFrame<'_>,
    group: usize,
) -> Result<(), String> {
    const API: &str = "DescribeShareGroupOffsets";
    let response: DescribeShareGroupOffsetsResponse<'_> = frame.decode()?;
    let described = response.groups.iter().next().ok_or("no group in a response")?;
    if described.error_code == ErrorCode::GroupIdNotFound.code()
        || !succeeded(API, described.error_code)?
    {
        return Ok(());
    }
    // In a cluster, the group coordinator may have asked a deposed share coordinator.
    let asked_at = view.model.cluster.is_none().then_some(frame.sent);
    for topic in described.topics {
        for partition in topic.partitions {
            // As in Kafka, -1 also stands for state that cannot be read at the moment.
            if succeeded(API, partition.error_code)? && partition.start_offset != -1 {
                let at = (group, (topic.topic_id, partition.partition_index));
                share_start::observe(view.model, at, partition.start_offset, asked_at, view.now);
            }
        }
    }
    Ok(())
}

fn fetch_letters(round: &mut Round, (topic_id, partition): Key, fetch_offset: i64) {
    let partition_max_bytes = 1 << 20;
    let partitions =
        [FetchPartition { partition, fetch_offset, partition_max_bytes, ..Default::default() }];
    let topics =
        [FetchTopic { topic: DEAD_LETTERS, topic_id, partitions: Array::new(&partitions) }];
    let topics = Array::new(&topics);
    let request = FetchRequest { replica_id: -1, session_epoch: -1, topics, ..Default::default() };
    round.send(FETCH_VERSION, &request);
}

fn letters_fetched(
    model: &mut Model,
    frame: &ResponseFrame<'_>,
    key: Key,
    position: i64,
) -> Result<(), String> {
    let response: FetchResponse<'_> = frame.decode()?;
    let data = response.responses.iter().flat_map(|topic| topic.partitions).next();
    let data = data.ok_or("no partition in a response")?;
    if !succeeded("a Fetch of dead letters", data.error_code)? {
        return Ok(());
    }
    let mut scratch = Vec::new();
    let batches = Batches::new(data.records.map_or(&[][..], |records| records.bytes()));
    for batch in batches.filter(|batch| batch.header().next_offset().get() > position) {
        if !batch.checksum_holds() {
            return Err(format!("a batch of {DEAD_LETTERS} is damaged"));
        }
        let letters = batch.records(SECTION_BYTES_MAX, &mut scratch);
        for letter in letters.map_err(|error| format!("{DEAD_LETTERS}: {error:?}"))? {
            let letter = letter.map_err(|error| format!("{DEAD_LETTERS}: {error:?}"))?;
            let result = dead_letters::observe(model, &letter);
            model.judge("dead_letters", result);
        }
        model.shares.letters_read.insert(key, batch.header().next_offset().get());
    }
    Ok(())
}
