//! Asks the source's groups whether they had consumed the records that an overtaken copy has missed.
//!
//! Such records are no loss: the copy moves on if a group has an offset in the partition, and none
//! has one below the source's log start. A survey lists the groups of each broker and reads their
//! offsets, one call at a time. Partitions that are overtaken meanwhile wait for the next survey.
//!
//! A broker lists only the groups that it coordinates. The survey is therefore whole only if each
//! partition of `__consumer_offsets` has the same leader before and after it. ACLs may hide that topic.

use std::collections::{BTreeMap, BTreeSet};

use super::partition::Setback;
use super::{CallKind, CopyHost, MirrorCopier, SourceResult};
use crate::config::StopCause;
use crate::metadata::OFFSETS_TOPIC;
use crate::mirror::rounds::source::metadata_call;
use crate::protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use crate::protocol::messages::metadata::MetadataResponse;
use crate::protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
use crate::protocol::{Call, CallFailure, CallResponse, ErrorCode};
use crate::types::{NodeId, PartitionIndex, TopicPartition, Uuid};

/// A broker with more groups is not surveyed, and the partitions stop.
const GROUPS_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct ConsumptionSurvey {
    /// The brokers in the source's last Metadata response.
    pub(super) brokers: Vec<NodeId>,
    waiting: BTreeSet<TopicPartition>,
    /// The partitions of the running survey, each with whether a group has consumed its gap.
    surveyed: BTreeMap<TopicPartition, bool>,
    /// The leader and epoch of each partition of `__consumer_offsets` at the start of the survey.
    coordinators: Option<BTreeMap<i32, (i32, i32)>>,
    unlisted: Vec<NodeId>,
    /// The groups whose offsets are yet to be read, with their coordinator.
    unread: Vec<(NodeId, String)>,
    in_flight: Option<SurveyQuestion>,
}

#[derive(Clone, Copy, Debug)]
enum SurveyQuestion {
    Coordinators,
    Groups,
    Offsets,
}

#[derive(Clone, Copy, Debug)]
enum SurveyFailure {
    Passing(Setback),
    /// The source will not tell, so the records count as lost.
    Lasting,
}

impl ConsumptionSurvey {
    pub(super) fn set_listed(&mut self, id: TopicPartition, is_listed: bool) {
        if is_listed {
            self.waiting.insert(id);
        } else {
            self.waiting.remove(&id);
            self.surveyed.remove(&id);
        }
    }

    fn coordinators_listed(&mut self, response: CallResponse<'_>) -> Result<(), SurveyFailure> {
        let response: MetadataResponse<'_> =
            response.decode().map_err(|_| SurveyFailure::Lasting)?;
        let topic = response.topics.iter().find(|it| it.name == Some(OFFSETS_TOPIC));
        let brokers = BTreeSet::from_iter(response.brokers.iter().map(|it| it.node_id));
        let partitions = topic.iter().flat_map(|it| it.partitions);
        let found = BTreeMap::from_iter(
            partitions.map(|it| (it.partition_index, (it.leader_id, it.leader_epoch))),
        );
        let is_whole = !brokers.is_empty()
            && topic.is_none_or(|it| it.error_code != ErrorCode::LeaderNotAvailable.code())
            && found.values().all(|(leader, _)| brokers.contains(leader))
            && self.coordinators.as_ref().is_none_or(|before| *before == found);
        if !is_whole {
            return check_code(ErrorCode::CoordinatorNotAvailable.code());
        }
        if self.coordinators.replace(found).is_none() {
            self.unlisted = brokers.into_iter().map(NodeId::new).collect();
        }
        Ok(())
    }
}

fn check_code(code: i16) -> Result<(), SurveyFailure> {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None | ErrorCode::GroupIdNotFound) => Ok(()),
        Some(CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator) => {
            Err(SurveyFailure::Passing(Setback::Refused(code)))
        }
        _ => Err(SurveyFailure::Lasting),
    }
}

impl MirrorCopier {
    pub(super) fn send_survey(&mut self, host: &mut dyn CopyHost) {
        let survey = &mut self.survey;
        if survey.in_flight.is_some() || survey.surveyed.is_empty() && survey.waiting.is_empty() {
            return;
        }
        if survey.surveyed.is_empty() {
            survey.surveyed.extend(
                core::mem::take(&mut survey.waiting).into_iter().zip(core::iter::repeat(false)),
            );
            (survey.coordinators, survey.unlisted, survey.unread) = Default::default();
        }
        let (question, node, call) = if let Some((node, group)) = survey.unread.pop() {
            let request =
                OffsetFetchRequest { group_id: &group, topics: None, ..Default::default() };
            (SurveyQuestion::Offsets, node, Call::new(2..=7, &request))
        } else if let Some(node) = survey.unlisted.pop() {
            (SurveyQuestion::Groups, node, Call::new(0..=5, &ListGroupsRequest::default()))
        } else if let Some(node) = survey.brokers.first() {
            (SurveyQuestion::Coordinators, *node, metadata_call(Some(&[OFFSETS_TOPIC])))
        } else {
            return self.end_survey(Err(SurveyFailure::Passing(Setback::Unreachable)), host);
        };
        match self.send(CallKind::Survey(node), (call, Vec::new()), (0, Vec::new()), host) {
            true => self.survey.in_flight = Some(question),
            false => self.end_survey(Err(SurveyFailure::Passing(Setback::Unreachable)), host),
        }
    }

    pub(super) fn survey_answered(
        &mut self,
        node: NodeId,
        result: SourceResult,
        host: &mut dyn CopyHost,
    ) {
        let question = self.survey.in_flight.take().expect("the survey has made the call");
        let is_last =
            matches!(question, SurveyQuestion::Coordinators) && self.survey.coordinators.is_some();
        let outcome = match (&result, question) {
            (Err(CallFailure::Unsupported), _) => Err(SurveyFailure::Lasting),
            (Err(_), _) => Err(SurveyFailure::Passing(Setback::Unreachable)),
            (Ok(frame), SurveyQuestion::Coordinators) => {
                self.survey.coordinators_listed(frame.response())
            }
            (Ok(frame), SurveyQuestion::Groups) => self.groups_listed(node, frame.response()),
            (Ok(frame), SurveyQuestion::Offsets) => self.offsets_read(frame.response(), host),
        };
        if outcome.is_err() || is_last {
            self.end_survey(outcome, host);
        }
    }

    fn groups_listed(
        &mut self,
        node: NodeId,
        response: CallResponse<'_>,
    ) -> Result<(), SurveyFailure> {
        let response: ListGroupsResponse<'_> =
            response.decode().map_err(|_| SurveyFailure::Lasting)?;
        check_code(response.error_code)?;
        // A share group has no committed offsets, and may still wait for the copy's records.
        if response.groups.iter().any(|it| it.protocol_type == "share") {
            return Err(SurveyFailure::Lasting);
        }
        let groups = response.groups.iter();
        self.survey
            .unread
            .extend(groups.take(GROUPS_MAX + 1).map(|it| (node, it.group_id.to_owned())));
        if self.survey.unread.len() > GROUPS_MAX { Err(SurveyFailure::Lasting) } else { Ok(()) }
    }

    fn offsets_read(
        &mut self,
        response: CallResponse<'_>,
        host: &mut dyn CopyHost,
    ) -> Result<(), SurveyFailure> {
        let response: OffsetFetchResponse<'_> =
            response.decode().map_err(|_| SurveyFailure::Lasting)?;
        check_code(response.error_code)?;
        for listed in response.topics {
            let Some(topic) = self.names.find(listed.name, Uuid::ZERO) else { continue };
            for row in listed.partitions {
                let id =
                    TopicPartition { topic, partition: PartitionIndex::new(row.partition_index) };
                let Some(is_consumed) = self.survey.surveyed.get_mut(&id) else { continue };
                check_code(row.error_code)?;
                let start = self.partitions[&id].source.expect("it has overtaken the copy").start;
                if row.committed_offset >= start.get() {
                    *is_consumed = true;
                } else if row.committed_offset >= 0 {
                    self.stop(id, StopCause::Overtaken, host);
                }
            }
        }
        Ok(())
    }

    fn end_survey(&mut self, outcome: Result<(), SurveyFailure>, host: &mut dyn CopyHost) {
        for (id, is_consumed) in core::mem::take(&mut self.survey.surveyed) {
            match outcome {
                Ok(()) if is_consumed => self.skip_gap(id, host),
                Err(SurveyFailure::Passing(setback)) => self.retry(id, setback, host),
                _ => self.stop(id, StopCause::Overtaken, host),
            }
        }
        self.due.tick_at(self.now.instant);
    }
}
