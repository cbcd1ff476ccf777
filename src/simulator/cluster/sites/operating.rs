//! The operator of one mirror. An order is repeated until the target's metadata shows it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use crate::client::{FLEETING, LATE, TOPICS};
use crate::cluster::layout::{CLIENT_PORT, public_host};
use crate::cluster::{ClusterWorld, MILLISECOND};
use crate::config::{MirrorState, TopicMirror, mirror_setting};
use crate::metadata::{Topic, resource_type};
use crate::mirrors::{SettingsOrder, mirrored_topics};
use crate::plan::{Feature, Plan};
use crate::types::{ClusterId, Uuid};

pub(super) const NAME: &str = "m";
/// Longer than faults can keep a source's high watermark or metadata behind.
const TRUNCATION_WAIT_MILLIS: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct MirrorDesk {
    pub(super) topics: Vec<&'static str>,
    /// Some mirrors begin after their source has deleted and compacted records.
    begins_at: u64,
    bytes_per_second: Option<u64>,
    /// The source's id at the creation of the mirror.
    pub(super) source_id: Option<ClusterId>,
    /// The paused topic, or `None` for the whole mirror, and the end of the pause.
    pub(super) pause: (Option<&'static str>, u64),
    pub(super) switching: BTreeSet<&'static str>,
    /// The copies that are to be replaced.
    recopying: BTreeSet<Uuid>,
    pub(super) recopies_left: u32,
    /// The names for which a recopy was ever ordered. A repeated order may hit the new copy.
    pub(super) released: BTreeSet<Arc<str>>,
    /// Until then, stopped partitions are told to run their checks again.
    pub(super) rechecks_until: u64,
    /// Set once a command switches the mirror. The desk then only removes its obstacles.
    is_handed_over: bool,
}

pub(super) fn bootstrap_servers(world: &ClusterWorld<'_>) -> String {
    let site = world.layout.site.expect("it is a site");
    let address = |node| format!("{}:{CLIENT_PORT}", public_host(site, node));
    Vec::from_iter(world.layout.brokers().map(address)).join(",")
}

impl MirrorDesk {
    pub(super) fn new(plan: Plan, site: usize) -> Self {
        let mut prng = plan.of_site(site).details(0xde5c);
        let is_taken = |name: &&str| *name != FLEETING || plan.has(Feature::RecreatedSource);
        Self {
            topics: TOPICS.into_iter().chain([LATE]).filter(is_taken).collect(),
            begins_at: u64::from(prng.percent(30)) * prng.below(4000 * MILLISECOND),
            bytes_per_second: prng.percent(20).then_some(200_000),
            ..Self::default()
        }
    }

    pub(super) fn hand_over(&mut self) {
        (self.is_handed_over, self.recopies_left) = (true, u32::MAX / 2);
    }

    fn wanted_state(&self, topic: Option<&str>, now: u64) -> MirrorState {
        match topic {
            Some(name) if self.switching.contains(name) => MirrorState::Switching,
            _ if self.is_handed_over => MirrorState::Copying,
            _ if self.pause.0 == topic && now < self.pause.1 => MirrorState::Paused,
            _ => MirrorState::Copying,
        }
    }

    /// The orders that the target has yet to carry out.
    pub(super) fn orders(
        &mut self,
        source: &ClusterWorld<'_>,
        target: &ClusterWorld<'_>,
    ) -> VecDeque<SettingsOrder> {
        let now = target.now;
        let images = source.model.image().zip(target.model.image());
        let Some((of_source, image)) = images.filter(|_| now >= self.begins_at) else {
            return VecDeque::new();
        };
        let source_id = *self.source_id.get_or_insert(of_source.cluster_id);
        for (topic, _) in mirrored_topics(&image).filter(|(_, it)| !it.stopped.is_empty()) {
            if self.recopies_left > 0 && self.recopying.insert(topic.id) {
                self.recopies_left -= 1;
                self.released.insert(topic.name.clone());
            }
        }
        let wanted = self.wanted_state(None, now).name();
        let settings = image.settings(resource_type::BROKER, "");
        let changes = match settings.and_then(|it| it.get(&mirror_setting(NAME, "state"))) {
            None => self.creation(source, source_id),
            Some(state) if state == MirrorState::Switched.name() => Vec::new(),
            Some(state) if state != wanted => vec![("state", wanted.to_owned())],
            Some(_) => Vec::new(),
        };
        let changes =
            changes.into_iter().map(|(key, value)| (mirror_setting(NAME, key), Some(value)));
        let own = SettingsOrder { topic: None, changes: changes.collect() };
        let of_topics = mirrored_topics(&image)
            .filter_map(|(topic, mirror)| self.topic_order(topic, &mirror, now));
        of_topics.chain([own]).filter(|it| !it.changes.is_empty()).collect()
    }

    fn creation(&self, source: &ClusterWorld<'_>, id: ClusterId) -> Vec<(&'static str, String)> {
        let mut settings = vec![
            ("bootstrap.servers", bootstrap_servers(source)),
            ("source.cluster.id", id.to_string()),
            ("topics", self.topics.join("|")),
            ("state", MirrorState::Copying.name().to_owned()),
            ("offsets.interval.ms", "300".to_owned()),
            ("topics.interval.ms", "300".to_owned()),
            ("truncation.wait.ms", TRUNCATION_WAIT_MILLIS.to_string()),
        ];
        settings.extend(self.bytes_per_second.map(|it| ("bytes.per.second", it.to_string())));
        settings
    }

    fn topic_order(&self, topic: &Topic, mirror: &TopicMirror, now: u64) -> Option<SettingsOrder> {
        let wanted = self.wanted_state(Some(&topic.name), now);
        let (key, value) = match mirror.state {
            MirrorState::Switching | MirrorState::Switched => return None,
            state if state != wanted => ("mirror.state", Some(wanted.name())),
            _ if self.recopying.contains(&topic.id) && !mirror.wants_recopy => {
                ("mirror.recopy", Some("true"))
            }
            _ if now < self.rechecks_until && !mirror.stopped.is_empty() => {
                ("mirror.stopped", None)
            }
            _ => return None,
        };
        let changes = vec![(key.to_owned(), value.map(str::to_owned))];
        Some(SettingsOrder { topic: Some(topic.name.clone()), changes })
    }
}
