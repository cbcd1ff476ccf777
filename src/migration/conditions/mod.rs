//! Judges settings by the rules of the program that runs next. The check of a running cluster, the
//! check of a stopped node, the start and the export all use these conditions.

mod kafka;
mod millstream;
mod mirrors;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::Obstacle;
use crate::metadata::{Image, resource_type};
use crate::types::NodeId;

pub type SettingValues = BTreeMap<String, String>;

#[derive(Clone, Debug, Default)]
pub struct Objections {
    pub obstacles: Vec<Obstacle>,
    /// The move works despite these.
    pub warnings: Vec<Obstacle>,
}

/// The sources of one node's settings. It has no `Debug`, because the values include passwords.
#[derive(Clone)]
pub struct NodeLayers {
    pub node: NodeId,
    /// The settings of the file and the command line.
    pub fixed: SettingValues,
    /// The stored settings for all brokers.
    pub for_all: SettingValues,
    /// The stored settings of this node.
    pub for_this: SettingValues,
}

impl NodeLayers {
    /// Takes the stored settings from `cluster`, if it is known.
    pub fn new(node: NodeId, fixed: SettingValues, cluster: Option<&Image>) -> Self {
        let [for_all, for_this] = ["", &node.to_string()].map(|resource| {
            let stored = cluster.and_then(|it| it.settings(resource_type::BROKER, resource));
            stored.map(|it| SettingValues::clone(it)).unwrap_or_default()
        });
        Self { node, fixed, for_all, for_this }
    }

    fn stored(&self) -> [StoredLayer<'_>; 2] {
        let node = self.node;
        [
            ("all brokers".to_owned(), "--all-brokers".to_owned(), &self.for_all),
            (format!("node {node}"), format!("--broker {node}"), &self.for_this),
        ]
        .map(|(owner, option, values)| StoredLayer { owner, option, values })
    }
}

/// The stored settings of one resource.
struct StoredLayer<'a> {
    owner: String,
    /// The option of `millstream configs` that selects the resource.
    option: String,
    values: &'a SettingValues,
}

impl StoredLayer<'_> {
    fn deletion(&self, name: &str) -> String {
        format!("`millstream configs delete {} {name}`", self.option)
    }
}

/// The name of a setting without the prefix `listener.name.NAME.`; `None` if it has no such prefix.
fn of_listener(name: &str) -> Option<&str> {
    Some(name.strip_prefix("listener.name.")?.split_once('.')?.1)
}
