//! Kafka knows neither mirrors nor the reset of producers that ends a copy.

use super::{NodeLayers, Objections, SettingValues};
use crate::config::{MirrorSettings, MirrorState, TopicMirror};
use crate::metadata::Image;
use crate::types::Timestamp;
use crate::{Obstacle, ObstacleKind};

const EXPIRATION: &str = "producer.id.expiration.ms";
const EXPIRATION_MILLIS_DEFAULT: i64 = 86_400_000;

impl NodeLayers {
    pub fn producer_expiration_millis(&self) -> i64 {
        let layers = [&self.for_this, &self.for_all, &self.fixed];
        let given = layers.into_iter().find_map(|it| it.get(EXPIRATION)?.trim().parse().ok());
        given.unwrap_or(EXPIRATION_MILLIS_DEFAULT)
    }
}

impl Objections {
    /// Kafka's objections to the mirrors in a stopped node's metadata.
    pub fn to_mirrors(layers: &NodeLayers, cluster: &Image, now: Timestamp) -> Self {
        let (mut found, expiration) = (Self::default(), layers.producer_expiration_millis());
        let mirrors = MirrorSettings::read_all(&layers.for_all);
        found.obstacles.extend(mirrors.keys().map(|name| Obstacle::mirror(name)));
        for topic in cluster.topics() {
            found.judge_switched(&topic.name, &topic.settings, Some(expiration), now);
        }
        found
    }

    /// Warns of a topic that a mirror has copied. Without `expiration_millis`, Kafka's default applies.
    pub fn judge_switched(
        &mut self,
        topic: &str,
        values: &SettingValues,
        expiration_millis: Option<i64>,
        now: Timestamp,
    ) {
        let Some(mirror) = TopicMirror::read(values).filter(|it| it.state == MirrorState::Switched)
        else {
            return;
        };
        let expiration = expiration_millis.unwrap_or(EXPIRATION_MILLIS_DEFAULT);
        let safe = Timestamp::new(mirror.since.get().saturating_add(expiration));
        let own = Vec::from_iter(
            values.keys().map(String::as_str).filter(|it| it.starts_with("mirror.")),
        );
        let removal = format!("run `millstream configs delete --topic {topic} {}`", own.join(" "));
        let (problem, cure) = if now < safe {
            let problem = format!(
                "topic {topic} was switched from a mirror less than {EXPIRATION} ago: Kafka may take \
                 a new producer's records for duplicates of copied ones, and lose them"
            );
            (problem, format!("stay with Millstream until {}, then {removal}", safe.to_rfc3339()))
        } else {
            let problem = format!(
                "topic {topic} has the settings of a past mirror: Kafka drops them, or refuses to \
                 change the topic's settings"
            );
            (problem, removal)
        };
        self.warnings.push(Obstacle::new(ObstacleKind::Mirror, problem, cure));
    }
}
