//! Decides when a group's target assignment is recomputed, and runs the assignor.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::assignors::{Assignee, Assignment, WantedTopic};
use super::{Change, ConsumerGroup, GroupEpoch};
use crate::config::Assignor;
use crate::coordinator::group::draft::Draft;
use crate::coordinator::group::turn::Turn;
use crate::metadata::Image;
use crate::types::Uuid;

impl ConsumerGroup {
    /// Bumps the group epoch if `wanted` is set, or if a subscribed topic was created, deleted or
    /// given more partitions.
    pub(super) fn follow_metadata(&mut self, turn: &Turn<'_>, draft: &mut Draft, wanted: bool) {
        let image = &turn.cluster.image;
        if !wanted && self.compared_with == Some(image.at) {
            return;
        }
        let metadata_hash = turn.cluster.hash_of(self.counts.topics.keys());
        let known = self.epoch.map_or(0, |epoch| epoch.metadata_hash);
        if wanted || metadata_hash != known {
            let epoch = self.epoch() + 1;
            self.change(draft, Change::Epoch(Some(GroupEpoch { epoch, metadata_hash })));
        }
        self.compared_with = Some(image.at);
    }

    /// Computes the target assignment, unless it is up to date with the group epoch or the
    /// assignment interval has not yet passed.
    pub(super) fn assign_if_due(&mut self, turn: &Turn<'_>, draft: &mut Draft) {
        if self.roster.target_epoch() >= self.epoch() {
            return;
        }
        let interval = turn.settings.of(&self.id).consumer.assignment_interval;
        if self.roster.has_just_assigned(turn.now.timestamp, interval) {
            return;
        }
        let assignor = self.assignor(&turn.settings.consumer.assignors);
        let assignment = self.assignment(&turn.cluster.image);
        self.retarget(draft, turn.now.timestamp, assignment.by(assignor));
    }

    /// The assignor that most members request. Ties go to the earliest in `known`.
    pub(crate) fn assignor(&self, known: &[Assignor]) -> Assignor {
        let votes = |assignor: &Assignor| {
            self.roster.members.values().filter(|it| it.assignor == Some(*assignor)).count()
        };
        let best = known.iter().rev().max_by_key(|assignor| votes(assignor));
        *best.expect("a broker has an assignor")
    }

    /// Builds the assignor's input from the members' subscriptions and current target assignments.
    /// Members with identical subscriptions share one `interest` index.
    fn assignment(&self, image: &Image) -> Assignment {
        let mut interests = BTreeMap::<(&_, &_), usize>::new();
        let mut topics = BTreeMap::<Uuid, WantedTopic>::new();
        let mut members = Vec::with_capacity(self.roster.len());
        for (id, member) in self.roster.members.iter() {
            let next = interests.len();
            let interest = *interests.entry((&member.topics, &member.expression)).or_insert(next);
            if interest == next {
                let resolved = member.expression.as_ref().and_then(|it| self.expressions.get(it));
                let names = member.topics.iter().chain(resolved.iter().flat_map(|it| &it.topics));
                for topic in names.filter_map(|name| image.topic_named(name)) {
                    let partitions = topic.partitions.len() as i32;
                    let new = || WantedTopic { partitions, interests: Vec::new() };
                    let wanted = topics.entry(topic.id).or_insert_with(new);
                    if wanted.interests.last() != Some(&interest) {
                        wanted.interests.push(interest);
                    }
                }
            }
            let (id, instance_id) = (Arc::clone(id), member.instance_id.clone());
            members.push(Assignee { has: self.roster.target(&id), id, instance_id, interest });
        }
        Assignment { members, topics }
    }
}
