//! A group without members, which commits at the origin, and whose offsets are read at the targets.

use super::{MILLISECOND, any_of, partitions};
use crate::client::View;
use crate::client::scripted::{ResponseFrame, Round, Script};
use crate::client::transactional::succeeded;
use crate::metadata::OFFSETS_TOPIC;
use crate::protocol::Array;
use crate::protocol::messages::find_coordinator::FindCoordinatorRequest;
use crate::protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponse,
};
use crate::protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse,
};
use crate::types::{PartitionIndex, TopicPartition};

const GROUP: &str = "audited";
/// The first version of both requests that names topics by their ids.
const VERSION: i16 = 10;
const METADATA: &str = "a note";

#[derive(Debug, Default)]
pub(super) struct OffsetCommitter {
    has_coordinator: bool,
}

impl Script for OffsetCommitter {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        round.rest_nanos = 1 + view.prng.below(15 * MILLISECOND);
        self.has_coordinator =
            view.model.image().is_some_and(|it| it.topic_named(OFFSETS_TOPIC).is_some());
        if !self.has_coordinator {
            return round.send(3, &FindCoordinatorRequest { key: GROUP, ..Default::default() });
        }
        // An overtaken copy moves on if the group has consumed the gap, so some have no offsets.
        let all = partitions(view, |_, id| id.partition.get() != 1);
        let moves = !view.winding_down && !view.model.site.keeps_offsets;
        if let Some((_, id)) = any_of(all.clone(), view).filter(|_| moves) {
            // Some offsets are 0, and some are beyond the source's own end.
            let near_end =
                view.model.site.history(id).high_watermark.get() + 3 - view.prng.below(12) as i64;
            let sent = view.model.site.offsets.entry(id).or_default();
            *sent = near_end.max(*sent);
            let highest = view.model.site.highest_offsets.entry(id).or_default();
            *highest = (*sent).max(*highest);
            if view.model.site.rewinds && view.prng.percent(30) {
                *sent -= view.prng.below(*sent as u64 / 2 + 1) as i64;
            }
        }
        // Each request has all offsets, so that it makes up for lost ones.
        let commits = all.iter().filter_map(|(_, id)| {
            let partition = OffsetCommitRequestPartition {
                partition_index: id.partition.get(),
                committed_offset: *view.model.site.offsets.get(id)?,
                committed_leader_epoch: 0,
                committed_metadata: Some(METADATA),
            };
            Some((id.topic, [partition]))
        });
        let commits: Vec<_> = commits.collect();
        let topics = commits.iter().map(|(id, it)| OffsetCommitRequestTopic {
            name: "",
            topic_id: *id,
            partitions: Array::new(it),
        });
        let topics: Vec<_> = topics.collect();
        round.send(
            VERSION,
            &OffsetCommitRequest {
                group_id: GROUP,
                topics: Array::new(&topics),
                ..Default::default()
            },
        );
    }

    fn answered(&mut self, _: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        if !self.has_coordinator {
            return Ok(());
        }
        let response: OffsetCommitResponse<'_> = frame.decode()?;
        let mut results = response.topics.iter().flat_map(|it| it.partitions);
        results.try_for_each(|it| succeeded("OffsetCommit", it.error_code).map(drop))
    }

    fn is_done(&self) -> bool {
        true
    }
}

/// Never asks for a coordinator, so the mirror has to create the topic of offsets.
#[derive(Debug)]
pub(super) struct OffsetAuditor;

impl Script for OffsetAuditor {
    fn ask(&mut self, view: &mut View<'_>, round: &mut Round) {
        round.rest_nanos = 1 + view.prng.below(15 * MILLISECOND);
        let groups =
            [OffsetFetchRequestGroup { group_id: GROUP, topics: None, ..Default::default() }];
        round.send(
            VERSION,
            &OffsetFetchRequest { groups: Array::new(&groups), ..Default::default() },
        );
    }

    fn answered(&mut self, view: &mut View<'_>, frame: &ResponseFrame<'_>) -> Result<(), String> {
        let response: OffsetFetchResponse<'_> = frame.decode()?;
        for topic in response.groups.iter().flat_map(|it| it.topics) {
            for found in topic.partitions.iter().filter(|it| it.committed_offset >= 0) {
                if (found.committed_leader_epoch, found.metadata) != (-1, Some(METADATA)) {
                    view.model.broken("copied_offsets", format!("the target has {found:?}"));
                }
                let id = TopicPartition {
                    topic: topic.topic_id,
                    partition: PartitionIndex::new(found.partition_index),
                };
                let before = view.model.site.offsets.insert(id, found.committed_offset);
                view.model.site.counts.offsets += u64::from(before != Some(found.committed_offset));
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        true
    }
}
