//! Detects configurations that are meant for a multi-node cluster but name no other node. With such
//! a configuration each node would form a cluster of its own, so `serve` rejects it if the data
//! directory is new.

use super::BrokerSettings;
use super::cluster::{BOOTSTRAP, ROLES, VOTERS, has_role, parse_voter};
use crate::config::definition::Definition;
use crate::config::error::SettingError;
use crate::config::listener::{Endpoint, parse_address};
use crate::config::reader::Reader;
use crate::config::{definitions, nearest};

const ZOOKEEPER: &str = "zookeeper.connect";
const OFFSETS_REPLICAS: &str = "offsets.topic.replication.factor";
const REPLICA_COUNTS: [&str; 5] = [
    "default.replication.factor",
    "min.insync.replicas",
    OFFSETS_REPLICAS,
    "transaction.state.log.replication.factor",
    "transaction.state.log.min.isr",
];

impl BrokerSettings {
    /// Returns an error for an unknown setting that looks like a misspelling of a quorum setting,
    /// such as `controller.quorum.voters`. If a valid setting names controllers, only an unknown
    /// setting that lists several nodes is reported.
    pub fn misspelt_quorum(&self) -> Option<SettingError> {
        self.sign(|reader| {
            let names_quorum = quorum_setting(reader)?.is_some();
            let is_unknown = |name: &str| {
                definitions::broker_setting(name).is_none()
                    && definitions::undeclared_effect(name).is_none()
            };
            let mut unknown = self.layers.effective().filter(|(name, _)| is_unknown(name));
            Ok(unknown.find_map(|(name, given)| {
                let meant = meant_setting(name)?;
                // Report a misspelled list of several nodes even if a valid list exists. The valid
                // list may be left over from Kafka's sample file and name only this node.
                let adds_nodes = meant != ROLES && given.text.contains(',');
                let problem = format!("unknown setting that looks like {meant}: correct its name");
                (!names_quorum || adds_nodes)
                    .then(|| SettingError::new(given.place.clone(), name, None, problem))
            }))
        })
    }

    /// Returns an error for a setting that suggests a multi-node cluster although this node would
    /// run alone. Misspelled settings are left to [`Self::misspelt_quorum`].
    pub fn sign_of_other_nodes(&self) -> Option<SettingError> {
        self.sign(|reader| match quorum_setting(reader)? {
            None => self.sign_without_quorum(reader),
            Some(name) if self.cluster.is_none() => self.sign_of_standalone(reader, name),
            Some(_) => Ok(None),
        })
    }

    fn sign(
        &self,
        find: impl FnOnce(&Reader<'_>) -> Result<Option<SettingError>, SettingError>,
    ) -> Option<SettingError> {
        let value = |definition: &'static Definition| self.layers.found(definition);
        let reader = Reader::new(definitions::broker_setting, &value);
        let sign = find(&reader).unwrap_or_else(Some)?;
        let finds_others = self.cluster.is_some()
            && self.needs_other_nodes
            && quorum_setting(&reader).is_ok_and(|name| name.is_some());
        (!finds_others).then(|| self.layers.provided().hide(sign))
    }

    fn sign_without_quorum(
        &self,
        reader: &Reader<'_>,
    ) -> Result<Option<SettingError>, SettingError> {
        let remedy = format!("name the controllers in {BOOTSTRAP}");
        if !reader.is_default(ROLES) {
            let problem = format!("no controller is named: {remedy}, or remove this setting");
            return Ok(Some(reader.refuse(ROLES, problem)));
        }
        let several = self.one_of_several(reader)?;
        if let Some(given) = self.layers.given(ZOOKEEPER) {
            // Guess whether this is the first of several brokers, which usually has id 0. Kafka's
            // single-broker sample has id 0 too, but sets the offsets topic's replication factor.
            let is_first = self.node_id.get() == 0 && reader.is_default(OFFSETS_REPLICAS);
            if several.is_some() || is_first || given.text.contains(',') {
                let problem = format!(
                    "nodes do not find each other through ZooKeeper: {remedy}, or remove this \
                     setting for a single broker"
                );
                let place = given.place.clone();
                return Ok(Some(SettingError::new(place, ZOOKEEPER, Some(&given.text), problem)));
            }
        }
        let names = reader.list("controller.listener.names")?;
        let is_controller = |it: Endpoint| names.iter().any(|name| name.to_uppercase() == it.name);
        let listeners = reader.list("listeners")?;
        if !listeners.iter().filter_map(|text| Endpoint::parse(text)).any(is_controller) {
            return Ok(None);
        }
        let empty = [VOTERS, BOOTSTRAP].into_iter().find(|name| !reader.is_default(name));
        let problem = format!("this node has a controller listener and no quorum: {remedy}");
        Ok(empty.or(several).map(|name| reader.refuse(name, problem)))
    }

    /// Looks for a sign of a multi-node cluster on a broker that lists controllers in `setting` but
    /// runs standalone because its cluster settings are invalid.
    fn sign_of_standalone(
        &self,
        reader: &Reader<'_>,
        setting: &'static str,
    ) -> Result<Option<SettingError>, SettingError> {
        let is_readable = reader.list(VOTERS)?.iter().all(|text| parse_voter(text).is_some())
            && reader.list(BOOTSTRAP)?.iter().all(|text| parse_address(text).is_some());
        let name = match (is_readable, has_role(reader, "controller")?) {
            (false, _) => Some(setting),
            (true, false) => Some(ROLES),
            (true, true) => self.one_of_several(reader)?,
        };
        let problem =
            "this setting is for a cluster, and the mistake above keeps the node out of it";
        Ok(name.map(|name| reader.refuse(name, problem.to_owned())))
    }

    /// Finds a setting whose value suggests a multi-node cluster.
    fn one_of_several(&self, reader: &Reader<'_>) -> Result<Option<&'static str>, SettingError> {
        for name in REPLICA_COUNTS {
            if reader.whole_if_given::<i64>(name)?.is_some_and(|count| count > 1) {
                return Ok(Some(name));
            }
        }
        Ok((self.node_id.get() > 1).then_some("node.id"))
    }
}

/// Returns the name of the first non-empty setting that lists controllers.
fn quorum_setting(reader: &Reader<'_>) -> Result<Option<&'static str>, SettingError> {
    for name in [VOTERS, BOOTSTRAP] {
        if !reader.list(name)?.is_empty() {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Returns the cluster setting that an unknown name resembles. Allows for a prefix such as `cfg.`
/// and for environment variable spelling.
fn meant_setting(name: &str) -> Option<&'static str> {
    let plain = name.to_lowercase().replace(['_', '-'], ".");
    let mut ends = plain.match_indices('.').map(|(at, _)| &plain[at + 1..]).chain([&*plain]);
    let near = ends.find_map(|end| nearest(end, [VOTERS, BOOTSTRAP, ROLES].into_iter()));
    let has = |word: &str| plain.contains(word);
    near.or_else(|| has("voter").then_some(VOTERS)).or_else(|| {
        let is_list = ["server", "bootstrap", "address"].into_iter().any(has);
        ((has("quorum") || has("controller")) && is_list || plain.ends_with("quorum"))
            .then_some(BOOTSTRAP)
    })
}
