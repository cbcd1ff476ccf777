//! Keeps the values of sensitive settings out of `Debug` texts and out of `inspect`.

use core::fmt;

use super::MetadataRecord;
use crate::config;

/// Whether a setting's value may be a secret. Unknown names count, as in DescribeConfigs.
pub fn is_secret_setting(name: &str) -> bool {
    let of_metrics = || config::client_metrics_settings().iter().find(|it| it.name == name);
    let known = config::broker_setting(name)
        .or_else(|| config::topic_setting(name))
        .or_else(|| config::group_setting(name))
        .or_else(of_metrics);
    known.is_none_or(config::Definition::is_sensitive)
}

/// The value of a setting for a `Debug` text.
pub fn shown_setting<'a>(name: &str, value: &'a str) -> &'a str {
    if is_secret_setting(name) { "[hidden]" } else { value }
}

impl fmt::Debug for MetadataRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut write =
            |name: &str, fields: &dyn fmt::Debug| f.debug_tuple(name).field(fields).finish();
        match self {
            Self::Topic { id, name } => write("Topic", &(id, name)),
            Self::Partition { topic, partition, state } => {
                write("Partition", &(topic, partition, state))
            }
            Self::TopicRemoval { id } => write("TopicRemoval", id),
            Self::Setting { resource_type, resource, name, value } => {
                let value = value.as_deref().map(|value| shown_setting(name, value));
                write("Setting", &(resource_type, resource, name, value))
            }
            Self::ProducerIds { next } => write("ProducerIds", next),
            Self::Broker(broker) => write("Broker", broker),
            Self::LeaderEpochs { leader } => write("LeaderEpochs", leader),
            Self::Quota { entity, name, value } => write("Quota", &(entity, name, value)),
            Self::Feature { name, level } => write("Feature", &(name, level)),
            Self::Joined => write("Joined", &()),
            Self::BrokerRemoval { id } => write("BrokerRemoval", id),
            Self::Controllers(all) => write("Controllers", all),
            Self::Carried(record) => write("Carried", record),
        }
    }
}
