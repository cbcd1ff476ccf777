//! The settings that Kafka runs with, but that Millstream refuses or ignores.

use super::{NodeLayers, Objections, SettingValues, StoredLayer};
use crate::config::{Effect, Value, broker_setting, topic_setting};
use crate::metadata::shown_setting;
use crate::{Obstacle, ObstacleKind};

/// Parts of the names of settings whose default could delete records, or admit more clients.
const PROTECTIVE: [&str; 5] = ["retention", "cleanup.policy", "compaction.lag", "ssl.", "sasl."];
/// Millstream opens its listeners before it reads the stored settings.
const ONLY_IN_FILE: [&str; 3] =
    ["listeners", "advertised.listeners", "listener.security.protocol.map"];

impl Objections {
    /// Adds Millstream's objections to the settings of a node.
    pub fn judge_node(&mut self, layers: &NodeLayers) {
        let obstacle = |problem, cure| Obstacle::new(ObstacleKind::Setting, problem, cure);
        let node = layers.node;
        for (name, value) in &layers.fixed {
            let cure = unsupported(name, value).map(str::to_owned).or_else(|| invalid(name, value));
            let problem = format!("node {node} has {name}={}", shown_setting(name, value));
            self.obstacles.extend(cure.map(|cure| obstacle(problem, cure)));
        }
        for layer in layers.stored() {
            for (name, value) in layer.values {
                let shown = shown_setting(name, value);
                let problem = format!("{name}={shown} is stored for {}", layer.owner);
                if let Some(way_out) = unsupported(name, value) {
                    let cure = format!("{way_out}; while Kafka runs, run {}", layer.deletion(name));
                    self.obstacles.push(obstacle(problem, cure));
                } else if ONLY_IN_FILE.contains(&&**name) && layers.fixed.get(name) != Some(value) {
                    let cure = format!("put that value into the file of node {node}");
                    self.obstacles.push(obstacle(problem + ", and differs from the file", cure));
                } else if let Some(reason) = invalid(name, value) {
                    self.ignored(&layer, name, &reason);
                }
            }
        }
    }

    /// Adds Millstream's objections to a topic's own settings.
    pub fn judge_topic(&mut self, topic: &str, values: &SettingValues) {
        let (owner, option) = (format!("topic {topic}"), format!("--topic {topic}"));
        let layer = StoredLayer { owner, option, values };
        for (name, value) in values {
            let known = topic_setting(name).ok_or_else(|| "it has no such setting".to_owned());
            if let Err(reason) = known.and_then(|definition| Value::parse(definition, value)) {
                self.ignored(&layer, name, &reason);
            }
        }
    }

    fn ignored(&mut self, layer: &StoredLayer<'_>, name: &str, reason: &str) {
        let problem = format!("Millstream ignores {name} of {} ({reason})", layer.owner);
        let (list, cure) = if PROTECTIVE.iter().any(|part| name.contains(part)) {
            (&mut self.obstacles, "while Kafka runs, replace it by a valid setting".to_owned())
        } else {
            (&mut self.warnings, format!("after the move, run {}", layer.deletion(name)))
        };
        list.push(Obstacle::new(ObstacleKind::Setting, problem, cure));
    }
}

/// The way out if the setting asks for a feature that Millstream lacks.
fn unsupported(name: &str, value: &str) -> Option<&'static str> {
    let value = Some(value.trim()).filter(|it| !it.is_empty())?;
    let is_plugin = name.ends_with(".callback.handler.class")
        && !name.ends_with("client.callback.handler.class")
        && !value.starts_with("org.apache.kafka.");
    match broker_setting(name).map(|definition| definition.effect) {
        Some(Effect::Refused { harmless, way_out }) if !harmless.contains(&value) => Some(way_out),
        _ if name == "remote.log.storage.manager.class.name" => Some(
            "Kafka's plugins cannot be loaded: once no topic is tiered, remove this setting and \
             remote.log.storage.system.enable; after the move, turn Millstream's tiered storage on \
             (docs/tiered-storage.md)",
        ),
        _ => is_plugin
            .then_some("Java classes cannot be loaded: use a mechanism of docs/authentication.md"),
    }
}

fn invalid(name: &str, value: &str) -> Option<String> {
    Value::parse(broker_setting(name).filter(|_| !value.is_empty())?, value).err()
}
