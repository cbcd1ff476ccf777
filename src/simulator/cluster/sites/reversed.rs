//! The end of a run whose origin has become the copy of its target.

use super::verdicts::{check_last_logs, leader_of};
use super::{MirroredRun, TICK_NANOS, at_site};
use crate::check::{caught_up, faithful, healed, promoted, switched};
use crate::cluster::ClusterWorld;
use crate::config::{MirrorState, TopicMirror};
use crate::metadata::Topic;
use crate::mirrors::mirrored_topics;
use crate::report::{RunReport, Violation};
use crate::types::TopicPartition;

impl MirroredRun<'_> {
    /// From the offset of the switch on, the origin has exactly the target's batches. A client's batch
    /// that it has taken too late shows here.
    pub(super) fn check_way_back(&self) -> Result<(), Violation> {
        let (old, new) = (&self.sites[0], &self.sites[1]);
        let Some(image) = new.model.image() else { return Ok(()) };
        for (topic, mirror) in mirrored_topics(&image) {
            for (id, _) in topic.states().filter(|_| mirror.state == MirrorState::Switched) {
                let own = TopicPartition { topic: mirror.source_topic, ..id };
                let (copy, source) = (old.model.site.history(own), new.model.site.history(id));
                faithful::check_since(
                    copy,
                    source,
                    promoted::copied_end(source),
                    old.model.cleanup,
                )
                .map_err(|what| blame(old, own, &what))?;
            }
        }
        Ok(())
    }

    /// The origin's clients have stopped halfway, so its own checks of the end do not apply.
    pub(super) fn finish_reversed(&mut self) -> Result<RunReport, Violation> {
        let deadline = self.now + 2 * healed::WITHIN_NANOS;
        loop {
            self.settle(1)?;
            while !self.sites.iter().flat_map(|it| &it.nodes).all(|node| node.is_idle()) {
                self.step()?;
            }
            match self.pair(1).check_end().and_then(|()| self.check_reversed()) {
                Ok(()) => break,
                Err(late) if self.now > deadline => return Err(late),
                Err(_) => self.pass(TICK_NANOS)?,
            }
        }
        self.tick(1)?;
        self.check_switch()?;
        (0..2)
            .try_for_each(|site| check_last_logs(&mut self.sites[site]).map_err(at_site(site)))?;
        let mut report = self.sites[0].report;
        report.note(self.sites[1].report.trace);
        report.mirrors = self.sites[1].model.site.counts;
        Ok(report)
    }

    fn check_reversed(&self) -> Result<(), Violation> {
        let (old, new) = (&self.sites[0], &self.sites[1]);
        let [own, image] = [old, new].map(|it| it.model.image().expect("it has answered"));
        let health = old.check_health().and_then(|()| old.check_caught_up(&own));
        health.map_err(Violation::of("healed")).map_err(at_site(0))?;
        mirrored_topics(&image).try_for_each(|(topic, mirror)| {
            let copy = own.topic(mirror.source_topic).expect("no run deletes it");
            check_copy((old, copy), (new, topic))
        })
    }
}

fn blame(old: &ClusterWorld<'_>, id: TopicPartition, what: &str) -> Violation {
    Violation::of("reversed")(format!("at A, {} {what}", old.name_of(id)))
}

fn check_copy(
    (old, copy): (&ClusterWorld<'_>, &Topic),
    (new, source): (&ClusterWorld<'_>, &Topic),
) -> Result<(), Violation> {
    let mirror = TopicMirror::read(&copy.settings);
    let is_copying = mirror.as_ref().is_some_and(|it| {
        it.state == MirrorState::Copying && it.source_topic == source.id && it.stopped.is_empty()
    });
    if !is_copying {
        return Err(Violation::of("reversed")(format!("at A, {} has {mirror:?}", copy.name)));
    }
    caught_up::check_topic(copy, source).map_err(Violation::of("reversed"))?;
    copy.states().try_for_each(|(id, _)| {
        let at_source = TopicPartition { topic: source.id, ..id };
        let leaders = leader_of(old, id).zip(leader_of(new, at_source));
        let (own, wanted) = leaders.ok_or_else(|| blame(old, id, "lacks a leader"))?;
        caught_up::check_leader(own, wanted)
            .and_then(|()| switched::check_stable(own))
            .map_err(|what| blame(old, id, &what))
    })
}
