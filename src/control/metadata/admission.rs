//! Checks whether a broker is compatible with its cluster. A registration response cannot carry an
//! error message, so the controller and the rejected broker each work out the reason from their own
//! metadata.

use super::{Broker, Image, KRAFT_VERSION, METADATA_VERSION};
use crate::config::Endpoint;

impl Image {
    /// If the broker does not support the cluster's level of some feature, returns an error message
    /// that says how to fix it.
    pub fn unsupported_feature(&self, broker: &Broker) -> Option<String> {
        self.features.keys().chain(broker.features.keys()).find_map(|name| {
            let (min, max) = broker.features.get(name).copied().unwrap_or_default();
            let level = self.feature_level(name);
            let tool = "kafka-features.sh --bootstrap-controller HOST:PORT";
            let cure = if level < min {
                format!("raise it with `{tool} upgrade --feature {name:.100}={min}`")
            } else if level <= max {
                return None;
            } else if name == METADATA_VERSION || name == KRAFT_VERSION {
                "run a newer release on the broker".to_owned()
            } else {
                format!(
                    "run a release that supports it, or lower it with `{tool} downgrade --feature \
                     {name:.100}={max}`"
                )
            };
            Some(format!(
                "the cluster has {name:.100}={level}, and the broker supports {min} to {max}: {cure}"
            ))
        })
    }

    /// The listeners that all other brokers have and this broker lacks. If one of them is the
    /// inter-broker listener, followers cannot fetch from this broker.
    pub fn lacking_listeners(&self, broker: &Broker) -> Vec<&str> {
        let others = || self.brokers.values().filter(|other| other.id != broker.id);
        let names = others().take(1).flat_map(|first| &first.endpoints).map(|it| it.name.as_str());
        let common = names.filter(|name| others().all(|other| other.endpoint(name).is_some()));
        common.filter(|name| broker.endpoint(name).is_none()).collect()
    }

    /// If the broker advertises the same address as another broker for which `running` is true,
    /// returns an error message that says how to fix it.
    pub fn shared_address(
        &self,
        broker: &Broker,
        running: impl Fn(&Broker) -> bool,
    ) -> Option<String> {
        let mut others = self.brokers.values().filter(|it| it.id != broker.id && running(it));
        others.find_map(|other| {
            let is_shared = |own: &&Endpoint| {
                other.endpoints.iter().any(|it| it.host == own.host && it.port == own.port)
            };
            let Endpoint { name, host, port } = broker.endpoints.iter().find(is_shared)?;
            Some(format!(
                "brokers {} and {} advertise the same address, {host:.255}:{port} of listener \
                 {name:.100}, so requests reach the wrong broker: give each broker its own address in \
                 advertised.listeners",
                other.id, broker.id
            ))
        })
    }
}

/// Builds the advice for a broker that lacks the listeners `names` (see
/// [`Image::lacking_listeners`]).
pub fn add_listeners_advice(names: &[&str]) -> String {
    format!(
        "all other brokers have the listener {:.300}, and this one does not: give it their listeners, \
         listener.security.protocol.map and inter.broker.listener.name, as the greeting of a running \
         node does in its --join command",
        names.join(", ")
    )
}
