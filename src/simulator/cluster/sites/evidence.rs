//! The truth about the origin during a promotion or a reverse, against which the command is judged.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::TICK_NANOS;
use crate::check::promoted;
use crate::cluster::ClusterWorld;
use crate::config::{MirrorState, TopicMirror};
use crate::metadata::Topic;
use crate::mirrors::mirrored_topics;
use crate::shard::ReportScope;
use crate::types::{Offset, PartitionIndex, TopicPartition};

/// A group, a topic's name and a partition.
type PositionKey = (Arc<str>, String, PartitionIndex);

/// A group's committed offset, which every sample from `since` to `until` has shown.
#[derive(Clone, Copy, Debug)]
struct SampledPosition {
    offset: Offset,
    since: u64,
    until: u64,
}

#[derive(Debug, Default)]
pub(super) struct SwitchEvidence {
    positions: BTreeMap<PositionKey, SampledPosition>,
    /// The sum of the high watermarks of the copied partitions, and a time before its last change.
    ends: (i64, u64),
    sampled_at: u64,
    /// The positions that the switch has to carry over.
    due: BTreeMap<PositionKey, Offset>,
    /// For each partition of a copy, the origin's high watermark when the copy became writable.
    switched_ends: BTreeMap<TopicPartition, (TopicPartition, Offset)>,
}

/// The offsets that the coordinators have stored. A deposed one adds a second entry.
fn positions_at(site: &mut ClusterWorld<'_>) -> Vec<(PositionKey, Offset)> {
    let (scope, mut all) = (ReportScope::TopicsAndGroups(Default::default()), Vec::new());
    for node in 0..site.nodes.len() {
        for group in site.reports_of(node, &scope).into_iter().flat_map(|it| it.groups) {
            for (topic, offsets) in group.committed {
                let key = |index| (Arc::clone(&group.id), topic.clone(), index);
                all.extend(offsets.into_iter().map(|(index, offset)| (key(index), offset)));
            }
        }
    }
    all
}

impl SwitchEvidence {
    pub(super) fn sample(&mut self, sites: &mut [ClusterWorld<'_>]) {
        let now = sites[0].now;
        for (key, offset) in positions_at(&mut sites[0]) {
            let known = self.positions.get(&key).filter(|it| it.offset == offset);
            let since = known.map_or(now, |it| it.since);
            self.positions.insert(key, SampledPosition { offset, since, until: now });
        }
        let Some(image) = sites[1].model.image() else { return };
        let copied = mirrored_topics(&image).flat_map(|(topic, mirror)| {
            topic.states().map(move |(id, _)| TopicPartition { topic: mirror.source_topic, ..id })
        });
        let sum = copied.map(|id| sites[0].model.site.history(id).high_watermark.get()).sum();
        if sum != self.ends.0 {
            self.ends = (sum, self.sampled_at);
        }
        self.sampled_at = now;
    }

    /// Call when a command that has started at `started_at` asks for the switch. It has to read the
    /// groups after the origin's last record, so it misses only commits after both of these times.
    pub(super) fn switch_asked(&mut self, sites: &[ClusterWorld<'_>], started_at: u64) {
        let (image, now) = (sites[1].model.image().expect("it has answered"), sites[1].now);
        let read_after = started_at.max(self.ends.1);
        for (topic, _) in mirrored_topics(&image).filter(|it| it.1.state == MirrorState::Copying) {
            self.due.retain(|key, _| key.1 != *topic.name);
            let resting = self.positions.iter().filter(|(key, it)| {
                key.1 == *topic.name && it.since <= read_after && it.until + 2 * TICK_NANOS >= now
            });
            self.due.extend(resting.map(|(key, it)| (key.clone(), it.offset)));
        }
    }

    /// Call when `copy` becomes writable.
    pub(super) fn switched(&mut self, origin: &ClusterWorld<'_>, copy: &Topic, of: &TopicMirror) {
        let logs = origin.model.site.logs.iter().filter(|(id, _)| id.topic == of.source_topic);
        for (id, history) in logs {
            let own = TopicPartition { topic: copy.id, ..*id };
            self.switched_ends.insert(own, (*id, history.high_watermark));
        }
    }

    /// Holds once the command has succeeded.
    pub(super) fn check_records(&self, sites: &[ClusterWorld<'_>]) -> Result<(), String> {
        self.switched_ends.iter().try_for_each(|(own, (id, end))| {
            let (copy, source) =
                (sites[1].model.site.history(*own), sites[0].model.site.history(*id));
            promoted::check_records(copy, source, *end)
                .and_then(|()| promoted::check_transactions(copy, source))
                .map_err(|what| format!("{} {what}", sites[0].name_of(*id)))
        })
    }

    /// Exit code 3 needs a record that only the origin has.
    pub(super) fn check_refutation(&self, sites: &[ClusterWorld<'_>]) -> Result<(), String> {
        let has_moved = self.switched_ends.iter().any(|(own, (id, _))| {
            let end = promoted::copied_end(sites[1].model.site.history(*own));
            sites[0].model.site.history(*id).high_watermark > end
        });
        match has_moved {
            true => Ok(()),
            false => Err("the command exits with 3, and the source has not moved".to_owned()),
        }
    }

    /// Holds at a healthy target once the command has succeeded. Returns the number of positions.
    pub(super) fn check_positions(&self, target: &mut ClusterWorld<'_>) -> Result<u64, String> {
        let found = BTreeMap::from_iter(positions_at(target));
        let image = target.model.image().expect("it is healthy");
        for (key @ (group, topic, partition), wanted) in &self.due {
            let copy = image.topic_named(topic).expect("a switched topic stays");
            let id = TopicPartition { topic: copy.id, partition: *partition };
            let end = promoted::copied_end(target.model.site.history(id));
            promoted::check_position(found.get(key).copied(), *wanted, end)
                .map_err(|what| format!("in {topic}-{partition}, group {group} {what}"))?;
        }
        Ok(self.due.len() as u64)
    }
}
