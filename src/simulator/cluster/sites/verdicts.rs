//! Applies the properties of mirrors to a target and its source.

use super::MirroredRun;
use super::operating::MirrorDesk;
use crate::check::stops::{self, CopyFacts};
use crate::check::{caught_up, copied_offsets, equal, faithful, preserved, switched};
use crate::cluster::ClusterWorld;
use crate::cluster::layout::node_index;
use crate::config::{MirrorState, TopicMirror};
use crate::metadata::{Image, Topic};
use crate::mirrors::{SwitchStep, mirrored_topics};
use crate::model::Cleanup;
use crate::partition::Partition;
use crate::report::Violation;
use crate::types::{Offset, TopicPartition};

pub(super) struct MirrorPair<'r, 'a> {
    pub(super) run: &'r MirroredRun<'a>,
    pub(super) source: &'r ClusterWorld<'a>,
    pub(super) target: &'r ClusterWorld<'a>,
    pub(super) desk: &'r MirrorDesk,
}

pub(super) fn leader_of<'r>(
    world: &'r ClusterWorld<'_>,
    id: TopicPartition,
) -> Option<&'r Partition> {
    world.nodes[node_index(world.model.image()?.partition(id)?.leader)?].replica(id)
}

impl MirroredRun<'_> {
    pub(super) fn image_changed(
        &mut self,
        site: usize,
        before: &Image,
        image: &Image,
    ) -> Result<(), Violation> {
        let replaced = preserved::check_topics(before, image, &self.desks[site - 1].released);
        self.sites[site].model.site.counts.recopies +=
            replaced.map_err(Violation::of("preserved"))?;
        for (topic, mirror) in mirrored_topics(image) {
            let old = before.topic(topic.id);
            if old.is_some_and(|it| it.settings == topic.settings) {
                continue;
            }
            self.at(site, |target| target.tell(|_| format!("{}: {mirror:?}", topic.name)));
            let origin = *self.origins.get(&mirror.source_topic).unwrap_or(&mirror.source_topic);
            self.origins.insert(topic.id, origin);
            let old = old.and_then(|it| TopicMirror::read(&it.settings));
            for (id, _) in topic.states() {
                let (pair, index) = (self.pair(site), id.partition.get());
                pair.check_copy(id, &mirror)?;
                if let Some(stop) = mirror.stopped.get(&index)
                    && old.as_ref().is_none_or(|it| !it.stopped.contains_key(&index))
                {
                    stops::check_cause(&pair.facts(id, &mirror), stop)
                        .map_err(pair.blame("stops", id))?;
                    self.sites[site].model.site.counts.count_stop(stop.cause);
                }
            }
            let step = match mirror.state {
                state if old.is_some_and(|it| it.state == state) => continue,
                MirrorState::Switching => SwitchStep::Decided,
                MirrorState::Switched => SwitchStep::Switched,
                _ => continue,
            };
            if (site, step) == (1, SwitchStep::Switched) {
                self.topic_switched(topic, &mirror);
            }
            let model = &mut self.sites[site].model.site;
            model.counts.switches += u64::from(step == SwitchStep::Switched);
            model.steps.push((step, node_index(topic.partitions[0].leader).unwrap_or(0)));
        }
        Ok(())
    }
}

impl MirrorPair<'_, '_> {
    fn blame(&self, property: &'static str, id: TopicPartition) -> impl Fn(String) -> Violation {
        move |what| Violation { property, message: format!("{} {what}", self.target.name_of(id)) }
    }

    fn is_other_cluster(&self) -> bool {
        self.source.model.image().map(|it| it.cluster_id) != self.desk.source_id
    }

    fn facts(&self, id: TopicPartition, mirror: &TopicMirror) -> CopyFacts<'_> {
        CopyFacts {
            copy: self.target.model.site.history(id),
            source: self
                .source
                .model
                .site
                .history(TopicPartition { topic: mirror.source_topic, ..id }),
            cleanup: self.target.model.cleanup,
            is_other_cluster: self.is_other_cluster(),
            is_gone: self
                .source
                .model
                .image()
                .is_none_or(|it| it.topic(mirror.source_topic).is_none()),
        }
    }

    /// Checks the properties that hold at every moment.
    pub(super) fn check_copies(&self) -> Result<(), Violation> {
        let Some(image) = self.target.model.image() else { return Ok(()) };
        mirrored_topics(&image).try_for_each(|(topic, mirror)| {
            topic.states().try_for_each(|(id, _)| self.check_copy(id, &mirror))
        })
    }

    fn check_copy(&self, id: TopicPartition, mirror: &TopicMirror) -> Result<(), Violation> {
        let CopyFacts { copy, source, cleanup, .. } = self.facts(id, mirror);
        faithful::check(copy, source, cleanup).map_err(self.blame("faithful", id))?;
        match mirror.state {
            MirrorState::Switched => switched::check(copy).map_err(self.blame("switched", id))?,
            _ => preserved::check_start(copy, source).map_err(self.blame("preserved", id))?,
        }
        let Some(offset) = self.target.model.site.offsets.get(&id) else { return Ok(()) };
        let at_origin = TopicPartition { topic: self.run.origins[&id.topic], ..id };
        let sent = self.run.sites[0].model.site.highest_offsets.get(&at_origin).unwrap_or(&-1);
        copied_offsets::check(*offset, *sent, copy).map_err(self.blame("copied_offsets", id))
    }

    /// Checks the state that the target has to reach by itself after the faults.
    pub(super) fn check_end(&self) -> Result<(), Violation> {
        self.check_healed().map_err(Violation::of("healed"))?;
        let [source, image] =
            [self.source, self.target].map(|it| it.model.image().expect("it is healthy"));
        let offered = self.desk.topics.iter().filter_map(|name| source.topic_named(name));
        for original in offered.filter(|_| !self.is_other_cluster()) {
            let result = match mirrored_topics(&image).find(|(it, _)| it.name == original.name) {
                None => Err(format!("{} is not copied", original.name)),
                Some((_, mirror)) if mirror.state != MirrorState::Copying => Ok(()),
                Some((_, mirror)) if mirror.wants_recopy => {
                    Err(format!("{} is not copied again", original.name))
                }
                Some((_, mirror)) if mirror.source_topic != original.id => Ok(()),
                Some((copy, _)) => caught_up::check_topic(copy, original),
            };
            result.map_err(Violation::of("caught_up"))?;
        }
        mirrored_topics(&image)
            .try_for_each(|(topic, mirror)| self.check_last_topic(topic, &mirror))
    }

    fn check_healed(&self) -> Result<(), String> {
        let (target, first) = (self.target, &self.target.nodes[0]);
        if first.settings.cluster.is_some() {
            target.check_health()?;
        } else if !first.is_serving() || target.open_faults > 0 {
            return Err("the broker does not serve".to_owned());
        }
        target.check_caught_up(&*target.model.image().ok_or("no metadata is committed")?)?;
        match target.model.site.orders.front() {
            Some(order) => Err(format!("{order:?} has no effect")),
            None if target.now < self.desk.pause.1 => Err("a pause lasts".to_owned()),
            None => Ok(()),
        }
    }

    fn check_last_topic(&self, topic: &Topic, mirror: &TopicMirror) -> Result<(), Violation> {
        for (id, _) in topic.states() {
            match mirror.state {
                MirrorState::Switched if self.target.model.site.written.contains(&id) => {
                    self.check_stable(id).map_err(self.blame("switched", id))?;
                }
                MirrorState::Copying if mirror.stopped.contains_key(&id.partition.get()) => {}
                // Such a topic waits for the source to have its name again.
                MirrorState::Copying if mirror.wants_recopy => {}
                MirrorState::Copying => self.check_running(id, mirror)?,
                state => {
                    return Err(self.blame("switched", id)(format!(
                        "stays {state:?} and read-only"
                    )));
                }
            }
        }
        Ok(())
    }

    fn check_stable(&self, id: TopicPartition) -> Result<(), String> {
        self.target
            .nodes
            .iter()
            .filter_map(|node| node.replica(id))
            .try_for_each(switched::check_stable)
    }

    fn check_running(&self, id: TopicPartition, mirror: &TopicMirror) -> Result<(), Violation> {
        let (facts, at_source) =
            (self.facts(id, mirror), TopicPartition { topic: mirror.source_topic, ..id });
        stops::check_running(&facts).map_err(self.blame("stops", id))?;
        let leaders = leader_of(self.target, id).zip(leader_of(self.source, at_source));
        let (copy, source) =
            leaders.ok_or_else(|| self.blame("healed", id)("lacks a leader".to_owned()))?;
        caught_up::check_leader(copy, source).map_err(self.blame("caught_up", id))?;
        let awaits_lost_marker = is_stopped_copy(self.source, at_source)
            && copy.last_stable().offset < source.log.start_offset();
        if switched::check_stable(source).is_ok() && !awaits_lost_marker {
            self.check_stable(id).map_err(self.blame("caught_up", id))?;
        }
        let [own, wanted] = [(self.target, id), (self.source, at_source)]
            .map(|(it, id)| it.model.site.offsets.get(&id).copied());
        copied_offsets::check_end(own, wanted, facts.copy).map_err(self.blame("copied_offsets", id))
    }
}

/// Such a partition gets no more markers. Its leader can look stable all the same, if it began its log
/// after the deleted records of an open transaction.
fn is_stopped_copy(site: &ClusterWorld<'_>, id: TopicPartition) -> bool {
    let mirror = site.model.image().and_then(|it| TopicMirror::read(&it.topic(id.topic)?.settings));
    mirror.is_some_and(|it| {
        it.state == MirrorState::Copying && it.stopped.contains_key(&id.partition.get())
    })
}

/// Reads all replicas of a target, which cannot run afterwards.
pub(super) fn check_last_logs(target: &mut ClusterWorld<'_>) -> Result<(), Violation> {
    let (image, cleanup) = (target.model.image().expect("it is healthy"), target.model.cleanup);
    let logs = target.read_replicas(&image).map_err(Violation::of("contents"))?;
    for (id, _) in mirrored_topics(&image).flat_map(|(topic, _)| topic.states()) {
        let name = target.name_of(id);
        equal::check(&logs[&id], cleanup.compacts())
            .map_err(|what| Violation::of("equal")(format!("{name}: {what}")))?;
        for (node, start, bytes) in &logs[&id] {
            // Retention moves each replica's start by itself, but only after the switch.
            let is_own = cleanup == Cleanup::Retention && target.model.site.written.contains(&id);
            let history = target.model.site.history(id);
            let start = history.start.max(Offset::new(if is_own { *start } else { 0 }));
            faithful::check_replica(history, (start, bytes), cleanup).map_err(|what| {
                Violation::of("faithful")(format!("{name} on node {node} {what}"))
            })?;
        }
    }
    Ok(())
}
