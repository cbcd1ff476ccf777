//! The effects on a share group of initializing, resetting and deleting its share state: the first
//! and the last step of each job (see `state_job.rs`).

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use super::state_job::{StateJob, StateTask};
use super::{ShareGroup, ShareStateChange, ShareStateOutcome};
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::kind::{Group, Kind};
use crate::coordinator::group::turn::Turn;
use crate::coordinator::group::{GroupError, Refused, ReplyId, Response};
use crate::coordinator::share::ShareCall;
use crate::metadata::Image;
use crate::types::{CollectTree as _, Offset, TopicPartition, Uuid};

/// The start offset of new state. The partition's leader replaces it by `share.auto.offset.reset`.
const NO_START_OFFSET: Offset = Offset::new(-1);
/// The pause after a failed initialization, so that not every heartbeat repeats it.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Group {
    /// Starts an administrator's job, or responds at once if it needs no share coordinator.
    pub(super) fn change_share_state(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        change: &ShareStateChange,
        reply: ReplyId,
    ) {
        if let ShareStateChange::SetOffsets(offsets) = change {
            if offsets.is_empty() && self.is_vacant() {
                let response = Response::ChangeShareState(Ok(ShareStateOutcome::default()));
                return draft.answers.push((reply, response));
            }
            self.create_share_group(draft);
        }
        let group = self.share_group("Group").and_then(|group| match group.roster.is_empty() {
            true => Ok(group),
            false => Err(Refused::new(GroupError::NonEmptyGroup, "The group is not empty.".into())),
        });
        let mut job = match (group, change) {
            (Err(refused), _) => {
                return draft.answers.push((reply, Response::ChangeShareState(Err(refused))));
            }
            (Ok(group), ShareStateChange::SetOffsets(offsets)) => {
                group.set_offsets(turn, draft, StateTask::SetOffsets, offsets)
            }
            (Ok(group), ShareStateChange::DeleteTopics(topics)) => {
                group.delete_state(turn, draft, Some(topics))
            }
            (Ok(group), ShareStateChange::DeleteGroup) => group.delete_state(turn, draft, None),
        };
        job.reply = Some(reply);
        match job.unanswered.is_empty() {
            true => self.record_results(turn, draft, *job),
            false => self.state_job = Some(job),
        }
    }

    /// Records what a job has achieved, and responds to its request. A partition that has failed
    /// stays listed, since its call may have taken effect.
    pub(super) fn record_results(&mut self, turn: &mut Turn<'_>, draft: &mut Draft, job: StateJob) {
        let Kind::Share(group) = &mut self.kind else { unreachable!("a job keeps its group") };
        let StateJob { task, reply, unanswered, succeeded, mut outcome, .. } = job;
        let image = &turn.cluster.image;
        // The state of a topic that was deleted meanwhile goes with the topic.
        let failed = outcome.failures.keys().map(|partition| partition.topic);
        let failed: BTreeSet<Uuid> = failed.filter(|it| image.topic(*it).is_some()).collect_tree();
        match task {
            StateTask::Initialize | StateTask::SetOffsets => {
                if task == StateTask::Initialize && !(failed.is_empty() && unanswered.is_empty()) {
                    group.initialize_from = turn.now.instant.after(RETRY_PAUSE);
                }
                if !succeeded.is_empty() {
                    group.edit_catalog(image, draft, |catalog| {
                        catalog.initializing.retain(|partition| !succeeded.contains(partition));
                        catalog.initialized.extend(&succeeded);
                    });
                }
            }
            StateTask::DeleteGroup if failed.is_empty() => {
                outcome.failures.clear();
                self.downgrade_empty(turn, draft);
                self.forgotten();
            }
            StateTask::DeleteTopics | StateTask::DeleteGroup => {
                if let Some(topics) = outcome.topics.as_ref().filter(|it| !it.is_subset(&failed)) {
                    group.edit_catalog(image, draft, |catalog| {
                        catalog.deleting.retain(|it| !topics.contains(it) || failed.contains(it));
                    });
                }
            }
        }
        draft.answers.extend(reply.map(|reply| (reply, Response::ChangeShareState(Ok(outcome)))));
    }
}

impl ShareGroup {
    pub(super) fn initialize(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        partitions: Vec<TopicPartition>,
    ) -> Box<StateJob> {
        let known = self.topics_with_state();
        let offsets = partitions.into_iter().map(|id| {
            // All records of an added partition are newer than the group's start in its topic
            // (KAFKA-20742). In doubt a partition counts as added, so that no record is skipped.
            let first_count = self.first_partition_counts.get(&id.topic).copied().unwrap_or(0);
            let is_added = known.contains(&id.topic)
                && usize::try_from(id.partition.get()).is_ok_and(|index| index >= first_count);
            (id, if is_added { Offset::ZERO } else { NO_START_OFFSET })
        });
        let offsets = offsets.collect_tree();
        self.set_offsets(turn, draft, StateTask::Initialize, &offsets)
    }

    fn topics_with_state(&self) -> BTreeSet<Uuid> {
        let partitions = self.catalog.iter().flat_map(|catalog| &catalog.initialized);
        partitions.map(|partition| partition.topic).collect_tree()
    }

    /// Notes the partition counts of those `topics` for which the group has no state yet.
    fn note_first_counts(&mut self, image: &Image, topics: impl Iterator<Item = Uuid>) {
        let known = self.topics_with_state();
        self.first_partition_counts.retain(|id, _| known.contains(id));
        let new = topics.filter(|id| !known.contains(id)).filter_map(|id| image.topic(id));
        self.first_partition_counts.extend(new.map(|topic| (topic.id, topic.partitions.len())));
    }

    fn set_offsets(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        task: StateTask,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Box<StateJob> {
        if !offsets.is_empty() {
            let image = &turn.cluster.image;
            self.note_first_counts(image, offsets.keys().map(|partition| partition.topic));
            self.edit_catalog(image, draft, |catalog| {
                catalog.begin_initialization(offsets.keys().copied(), image);
            });
        }
        let state_epoch = self.epoch();
        let calls = offsets.iter().map(|(partition, &start_offset)| {
            (*partition, ShareCall::Initialize { state_epoch, start_offset })
        });
        let mut job = StateJob::new(turn, task, calls.collect());
        job.outcome.topics = Some(offsets.keys().map(|partition| partition.topic).collect_tree());
        job
    }

    /// Deletes the state of the `wanted` topics, or of the whole group.
    fn delete_state(
        &mut self,
        turn: &mut Turn<'_>,
        draft: &mut Draft,
        wanted: Option<&BTreeSet<Uuid>>,
    ) -> Box<StateJob> {
        let topics: Option<BTreeSet<Uuid>> = self.catalog.as_ref().map(|catalog| {
            let listed = catalog.names.keys().copied();
            listed.filter(|id| wanted.is_none_or(|wanted| wanted.contains(id))).collect_tree()
        });
        let mut calls = Vec::new();
        if let Some(topics) = topics.as_ref().filter(|topics| !topics.is_empty()) {
            let image = &turn.cluster.image;
            let partitions = self.edit_catalog(image, draft, |it| it.begin_deletion(topics, image));
            calls.extend(partitions.into_iter().map(|partition| (partition, ShareCall::Delete)));
        }
        let task = if wanted.is_some() { StateTask::DeleteTopics } else { StateTask::DeleteGroup };
        let mut job = StateJob::new(turn, task, calls);
        job.outcome.topics = topics;
        job
    }
}
