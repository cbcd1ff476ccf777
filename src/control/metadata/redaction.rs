//! Keeps the values of sensitive settings out of `Debug` texts and out of `inspect`.

use core::fmt;

use super::MetadataRecord;
use crate::config;

/// Whether a setting's value may be a secret. Unknown names count, as in DescribeConfigs.
pub(super) fn is_secret_setting(name: &str) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Image, JournalEntry, LogIndex, resource_type};
    use crate::types::Uuid;

    #[test]
    fn debug_texts_hide_passwords_and_unknown_settings() {
        let settings = [
            ("listener.name.a.ssl.keystore.password", "hunter2"),
            ("listener.name.a.plain.sasl.jaas.config", "hunter2"),
            ("plugin.key", "hunter2"),
            ("log.retention.ms", "987654321"),
        ];
        let records = Vec::from_iter(settings.map(|(name, value)| MetadataRecord::Setting {
            resource_type: resource_type::BROKER,
            resource: "1".to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
        }));
        let entry = JournalEntry { at: LogIndex { term: 1, index: 1 }, records };
        let image = Image::new(Uuid::ZERO).apply(&entry).unwrap();
        for text in [format!("{entry:?}"), format!("{image:?}")] {
            assert!(text.contains("987654321") && !text.contains("hunter2"), "{text}");
        }
    }
}
