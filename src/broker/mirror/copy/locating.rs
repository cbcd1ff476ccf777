//! The first part of a check: the source's cluster, the topic's id and the partition's leader.

use core::time::Duration;
use std::collections::BTreeSet;

use super::lane::throttle_end;
use super::partition::{CheckStep, CopyStage, Doubt, Setback};
use super::{
    CallKind, CopierCall, CopyHost, CopyTask, MirrorCopier, SourceResult, backoff, requests,
};
use crate::config::StopCause;
use crate::planted::{Bug, planted};
use crate::protocol::messages::metadata::{MetadataResponse, MetadataResponseTopic};
use crate::protocol::{CallFailure, ErrorCode};
use crate::types::{Instant, LeaderEpoch, NodeId, PartitionIndex, TopicPartition, Uuid};

/// The pause between two requests, in which partitions gather. It grows with the response.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_PER_KIB: Duration = Duration::from_micros(500);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Earlier versions may have stale leader epochs during a reassignment (KAFKA-9212).
const EPOCHS_FROM: i16 = 9;

pub(super) fn pause_after(response_bytes: usize) -> Duration {
    (PAUSE + PAUSE_PER_KIB * (response_bytes >> 10) as u32).min(PAUSE_MAX)
}

#[derive(Debug, Default)]
pub(super) struct Locator {
    pub(super) waiting: BTreeSet<TopicPartition>,
    is_calling: bool,
    not_before: Instant,
    address: usize,
    /// Set if the next request goes to the next address.
    pub(super) is_doubted: bool,
    /// The failed calls since the source last answered on any connection.
    failures: u32,
    /// The addresses at which another cluster has answered in that time.
    strangers: BTreeSet<usize>,
    doubt: Option<Doubt>,
}

impl Locator {
    pub(super) fn heard_source(&mut self) {
        (self.failures, self.doubt) = (0, None);
        self.strangers.clear();
    }
}

impl MirrorCopier {
    pub(super) fn send_metadata(&mut self, host: &mut dyn CopyHost) {
        if self.locator.is_calling
            || self.locator.waiting.is_empty()
            || self.due.waits_until(self.now, self.locator.not_before)
        {
            return;
        }
        let locator = &mut self.locator;
        let next = locator.address + usize::from(core::mem::take(&mut locator.is_doubted));
        locator.address = next % host.addresses().1.max(1);
        let (kind, asked) =
            (CallKind::Locate(locator.address), Vec::from_iter(locator.waiting.iter().copied()));
        let call = requests::metadata(&requests::asked(&self.partitions, &asked));
        self.locator.is_calling = self.send(kind, (call, asked), (0, Vec::new()), host);
    }

    pub(super) fn metadata_answered(
        &mut self,
        call: &CopierCall,
        address: usize,
        result: SourceResult,
        host: &mut dyn CopyHost,
    ) {
        self.locator.is_calling = false;
        let response = match &result {
            Ok(frame) => frame.response(),
            Err(failure) => return self.metadata_failed(address, *failure, host),
        };
        self.locator.not_before = self.now.instant.after(pause_after(response.body.len()));
        let Ok(metadata) = response.decode::<MetadataResponse<'_>>() else {
            return self.retry_unanswered(call, Setback::Malformed, host);
        };
        self.locator.not_before =
            self.locator.not_before.max(throttle_end(self.now.instant, metadata.throttle_time_ms));
        // A broker that is starting knows neither brokers nor topics.
        if metadata.brokers.is_empty() {
            return self.retry_unanswered(
                call,
                Setback::Refused(ErrorCode::BrokerNotAvailable.code()),
                host,
            );
        }
        self.survey.brokers = metadata.brokers.iter().map(|it| NodeId::new(it.node_id)).collect();
        let mut seen = BTreeSet::new();
        for topic in metadata.topics {
            if let Some(id) = topic
                .name
                .and_then(|it| self.names.find(it, Uuid::ZERO))
                .filter(|it| seen.insert(*it))
            {
                self.topic_located(call, id, (&topic, response.version), host);
            }
        }
        self.retry_unanswered(call, Setback::Malformed, host);
    }

    fn topic_located(
        &mut self,
        call: &CopierCall,
        topic: Uuid,
        (found, version): (&MetadataResponseTopic<'_>, i16),
        host: &mut dyn CopyHost,
    ) {
        let setback = match ErrorCode::from_code(found.error_code) {
            Some(ErrorCode::None | ErrorCode::UnknownTopicOrPartition) => {
                Setback::Suspected(StopCause::Missing)
            }
            _ => Setback::Refused(found.error_code),
        };
        let asked = &call.asked[call.asked.partition_point(|it| it.topic < topic)..];
        let asked = &asked[..asked.partition_point(|it| it.topic == topic)];
        let Some(expected) =
            asked.iter().find_map(|id| self.partitions.get(id)).map(|it| it.topic.source_id)
        else {
            return;
        };
        let has_ids = expected != Uuid::ZERO
            && found.topic_id != Uuid::ZERO
            && !planted(Bug::MirrorSkipsChecks);
        let is_other = found.error_code == 0 && has_ids && found.topic_id != expected;
        for partition in found.partitions.iter().take_while(|_| found.error_code == 0 && !is_other)
        {
            let id =
                TopicPartition { topic, partition: PartitionIndex::new(partition.partition_index) };
            if !self.is_awaiting(id, call.token) {
                continue;
            }
            self.lacks_ids |= !has_ids;
            let copy = self.copy(id);
            copy.doubt.take_if(|it| matches!(it.cause, StopCause::Missing | StopCause::Recreated));
            if partition.leader_id < 0 {
                self.retry(id, Setback::Refused(ErrorCode::LeaderNotAvailable.code()), host);
                continue;
            }
            let epoch = if version >= EPOCHS_FROM { partition.leader_epoch.max(-1) } else { -1 };
            (copy.leader, copy.has_same_id) =
                ((NodeId::new(partition.leader_id), LeaderEpoch::new(epoch)), has_ids);
            self.enter(id, CopyStage::Checking(CheckStep::Start));
        }
        for id in asked {
            if self.is_awaiting(*id, call.token) {
                self.retry(
                    *id,
                    if is_other { Setback::Suspected(StopCause::Recreated) } else { setback },
                    host,
                );
            }
        }
    }

    /// The source counts as replaced only if no address leads to it, and all bootstrap servers
    /// belong to another cluster. A single address may just have been reused.
    fn metadata_failed(&mut self, address: usize, failure: CallFailure, host: &mut dyn CopyHost) {
        let (now, locator, (bootstrap, all)) =
            (self.now.instant, &mut self.locator, host.addresses());
        locator.failures = locator.failures.saturating_add(1);
        (locator.not_before, locator.is_doubted) = (now.after(backoff(locator.failures)), true);
        if failure != CallFailure::WrongNode {
            locator.strangers.remove(&address);
            return;
        }
        locator.strangers.insert(address);
        let is_replaced = locator.failures as usize >= all
            && (0..bootstrap).all(|it| locator.strangers.contains(&it));
        if is_replaced
            && Doubt::confirm(
                &mut locator.doubt,
                now,
                StopCause::OtherCluster,
                self.terms.truncation_wait,
            )
        {
            // A partition that is resumed gets the whole wait again.
            locator.doubt = None;
            for id in locator.waiting.clone() {
                if self.copy(id).task == CopyTask::Copy {
                    self.stop(id, StopCause::OtherCluster, host);
                }
            }
        }
    }
}
