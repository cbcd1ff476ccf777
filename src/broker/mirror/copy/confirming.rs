//! Confirms that the records of a fetch by name come from the copied topic.
//!
//! A response before version 13 does not say which topic of that name it comes from, and the topic may
//! have been recreated and refilled since the last fetch. A deleted topic never returns, so it is
//! enough to find the old one *after* the response. The lane therefore keeps the response back, and
//! asks the same broker for the topic ids. Without ids, it fetches an earlier batch of each topic.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::appending::{HeldFetch, HeldRun};
use super::fetching::LaneName;
use super::locating::pause_after;
use super::partition::{PartitionCopy, Setback};
use super::requests::{self, FETCH_BY_ID, SourceFetchShape};
use super::{CallKind, CopyHost, FetchClass, MirrorCopier, SourceResult};
use crate::planted::{Bug, planted};
use crate::protocol::messages::metadata::MetadataResponse;
use crate::protocol::{Call, CallResponse};
use crate::record::{BatchHeader, Batches};
use crate::types::{NodeId, PartitionIndex, TopicPartition, Uuid};

const UNCONFIRMED: Setback =
    Setback::Local("the source does not confirm that its records belong to the copied topic");

#[derive(Debug)]
pub(super) struct UnconfirmedFetch {
    response: HeldFetch,
    /// By local id, the topics that are in doubt. Without topic ids, each has a partition and a batch
    /// that the source must still have there.
    topics: BTreeMap<Uuid, (TopicPartition, Option<BatchHeader>)>,
    asks_for_ids: bool,
}

impl UnconfirmedFetch {
    /// The question for the source, and the size of its answer.
    fn call(&self, partitions: &BTreeMap<TopicPartition, PartitionCopy>) -> (Call, usize) {
        let Self { topics, asks_for_ids, .. } = self;
        let asked = topics.values().filter_map(|(id, _)| Some((*id, partitions.get(id)?)));
        let asked = Vec::from_iter(asked);
        if *asks_for_ids {
            return (requests::metadata(&asked), 0);
        }
        let limits = |id: TopicPartition| {
            let batch = topics[&id.topic].1.expect("it is the reason for the question");
            (batch.last_offset(), batch.total_bytes())
        };
        let bytes_max = asked.iter().map(|(id, _)| limits(*id).1).sum();
        let versions = requests::fetch_versions(true);
        let shape = SourceFetchShape { versions, wait: Duration::ZERO, bytes_max, session: None };
        (requests::fetch(&asked, shape, &|(id, _)| limits(*id)), bytes_max)
    }
}

impl MirrorCopier {
    /// Queues a response for its append, or keeps it back until it is confirmed.
    pub(super) fn hold_or_confirm(&mut self, response: HeldFetch, version: i16) {
        let (asks_for_ids, mut topics) = (!self.lacks_ids, BTreeMap::new());
        let is_by_name = version < FETCH_BY_ID && !planted(Bug::MirrorSkipsChecks);
        let needs_answer = |run: &&HeldRun| asks_for_ids || run.earlier_batch.is_some();
        let size = |batch: Option<BatchHeader>| batch.map(|it| it.total_bytes());
        for run in response.runs.iter().take_while(|_| is_by_name).filter(needs_answer) {
            let smallest = topics.entry(run.id.topic).or_insert((run.id, run.earlier_batch));
            if size(run.earlier_batch) < size(smallest.1) {
                *smallest = (run.id, run.earlier_batch);
            }
        }
        if topics.is_empty() {
            return self.appends.hold(response);
        }
        let lane = self.brokers.lane(response.lane);
        lane.unconfirmed = Some(UnconfirmedFetch { response, topics, asks_for_ids });
    }

    pub(super) fn send_confirmation(&mut self, name: LaneName, host: &mut dyn CopyHost) {
        let throttled_until = self.brokers.of(name.0).throttled_until;
        if self.due.waits_until(self.now, throttled_until) {
            return;
        }
        let (call, bytes_max) = self.brokers.unconfirmed(name).call(&self.partitions);
        let kind = CallKind::Fetch(name.0, name.1);
        match self.send(kind, (call, Vec::new()), (bytes_max, Vec::new()), host) {
            true => self.brokers.lane(name).is_calling = true,
            false => self.end_confirmation(name, &BTreeSet::new(), Setback::Unreachable, host),
        }
    }

    pub(super) fn confirmation_answered(
        &mut self,
        name: LaneName,
        result: SourceResult,
        host: &mut dyn CopyHost,
    ) {
        self.brokers.lane(name).is_calling = false;
        let (confirmed, pause) = match &result {
            Err(_) => (Err(Setback::Unreachable), Duration::ZERO),
            Ok(frame) if self.brokers.unconfirmed(name).asks_for_ids => {
                let pause = pause_after(frame.body.len());
                (self.topics_with_same_id(name.0, frame.response()).map(Some), pause)
            }
            Ok(frame) => (self.topics_with_same_batch(name, frame.response()), pause_after(0)),
        };
        if name.1 == FetchClass::Live {
            let (at, lane) = (self.now.instant.after(pause), self.brokers.lane(name));
            lane.not_before = lane.not_before.max(at);
        }
        match confirmed {
            Ok(None) => {}
            Ok(Some(topics)) => self.end_confirmation(name, &topics, UNCONFIRMED, host),
            Err(setback) => self.end_confirmation(name, &BTreeSet::new(), setback, host),
        }
    }

    fn topics_with_same_id(
        &mut self,
        node: NodeId,
        response: CallResponse<'_>,
    ) -> Result<BTreeSet<Uuid>, Setback> {
        let response: MetadataResponse<'_> = response.decode().map_err(|_| Setback::Malformed)?;
        let now = self.now.instant;
        self.brokers.of(node).throttle(now, response.throttle_time_ms);
        let found = response.topics.iter().filter(|topic| topic.error_code == 0);
        let ids = Vec::from_iter(found.map(|topic| topic.topic_id));
        // During an upgrade of the source, only some of its brokers know the ids.
        self.lacks_ids |= ids.contains(&Uuid::ZERO);
        Ok(ids.iter().filter_map(|id| self.names.with_source_id(*id)).collect())
    }

    /// Returns `None` if the source's quota has withheld the answer, so that the lane asks again.
    fn topics_with_same_batch(
        &mut self,
        name: LaneName,
        response: CallResponse<'_>,
    ) -> Result<Option<BTreeSet<Uuid>>, Setback> {
        let response = self.decode_fetch(name.0, response)?;
        if response.throttle_time_ms > 0 && response.responses.is_empty() {
            return Ok(None);
        }
        let mut confirmed = BTreeSet::new();
        for fetched in response.responses {
            let Some(topic) = self.names.find(fetched.topic, Uuid::ZERO) else { continue };
            let Some(&(id, Some(ours))) = self.brokers.unconfirmed(name).topics.get(&topic) else {
                continue;
            };
            let is_same =
                |it: &BatchHeader| (it.base_offset, it.crc) == (ours.base_offset, ours.crc);
            for data in fetched.partitions {
                let records = data.records.map_or(&[][..], |it| it.bytes());
                if data.error_code == 0
                    && PartitionIndex::new(data.partition_index) == id.partition
                    && Batches::new(records).any(|batch| is_same(batch.header()))
                {
                    confirmed.insert(topic);
                }
            }
        }
        Ok(Some(confirmed))
    }

    /// Queues the response. The partitions of topics that stay in doubt drop their part of it.
    fn end_confirmation(
        &mut self,
        name: LaneName,
        confirmed: &BTreeSet<Uuid>,
        setback: Setback,
        host: &mut dyn CopyHost,
    ) {
        let UnconfirmedFetch { response, topics, .. } =
            self.brokers.lane(name).unconfirmed.take().expect("the lane has one");
        for HeldRun { id, .. } in &response.runs {
            let is_held =
                self.partitions.get(id).is_some_and(|it| it.held.contains(&response.token));
            if is_held && topics.contains_key(&id.topic) && !confirmed.contains(&id.topic) {
                self.drop_held(*id, setback, host);
            }
        }
        self.appends.hold(response);
    }
}
