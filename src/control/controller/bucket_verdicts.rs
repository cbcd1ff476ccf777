//! Stores what a decision means for the bucket, together with that decision. Brokers can then act on
//! it however late they reach the bucket, and whoever leads by then.

use crate::config::{BrokerSettings, TIERED_TOPIC, TopicSettings, asks_for_tiering};
use crate::metadata::{
    BUCKET_ACTIVATIONS, BUCKET_DEACTIVATED, BUCKET_DELETED, BUCKET_OWNER, BucketDeletion, Image,
    MetadataRecord, Topic, newly_tiered_name, refill_name, resource_type,
};

/// Puts the verdicts before `records`, so that no broker sees a change without its verdict.
pub(super) fn prepend(image: &Image, settings: &BrokerSettings, records: &mut Vec<MetadataRecord>) {
    let mut verdicts = Vec::new();
    for record in &*records {
        match record {
            MetadataRecord::TopicRemoval { id } => {
                let topic = image.topic(*id).into_iter();
                verdicts.extend(topic.flat_map(|it| of_deletion(image, settings, it)));
            }
            MetadataRecord::Setting {
                resource_type: resource_type::TOPIC,
                resource,
                name,
                value: Some(value),
            } if name == TIERED_TOPIC && value.trim().eq_ignore_ascii_case("true") => {
                // A topic that replaces its namesake begins empty.
                let is_replaced = |id| records.contains(&MetadataRecord::TopicRemoval { id });
                let topic = image.topic_named(resource);
                let topic =
                    topic.filter(|it| !asks_for_tiering(&it.settings) && !is_replaced(it.id));
                verdicts.extend(topic.into_iter().flat_map(|it| of_activation(image, it)));
            }
            MetadataRecord::Setting {
                resource_type: resource_type::TOPIC, resource, name, ..
            } if name == TIERED_TOPIC => {
                let is_removed = |id| records.contains(&MetadataRecord::TopicRemoval { id });
                let topic = image.topic_named(resource);
                let topic = topic.filter(|it| asks_for_tiering(&it.settings) && !is_removed(it.id));
                verdicts.extend(topic.and_then(|it| of_deactivation(image, it)));
            }
            _ => {}
        }
    }
    records.splice(..0, verdicts);
}

fn names_of(topic: &Topic) -> impl Iterator<Item = String> {
    let marks = topic.states().map(|(id, _)| newly_tiered_name(id));
    marks.chain([format!("{BUCKET_ACTIVATIONS}{}", topic.id)])
}

fn of_activation(image: &Image, topic: &Topic) -> Vec<MetadataRecord> {
    let count = image.activation(topic.id).saturating_add(1).to_string();
    names_of(topic).map(|name| MetadataRecord::bucket_setting(&name, count.clone())).collect()
}

fn of_deactivation(image: &Image, topic: &Topic) -> Option<MetadataRecord> {
    let value = format!("{} {}", image.activation(topic.id), image.bucket_setting(BUCKET_OWNER)?);
    Some(MetadataRecord::bucket_setting(&format!("{BUCKET_DEACTIVATED}{}", topic.id), value))
}

fn of_deletion(image: &Image, settings: &BrokerSettings, topic: &Topic) -> Vec<MetadataRecord> {
    let names = names_of(topic).chain(topic.states().map(|(id, _)| refill_name(id)));
    let names = names.chain([format!("{BUCKET_DEACTIVATED}{}", topic.id)]);
    let stored = names.filter(|name| image.bucket_setting(name).is_some());
    let mut records = Vec::from_iter(stored.map(|it| MetadataRecord::bucket_setting_removal(&it)));
    // A topic keeps the setting when tiering is turned off.
    let is_tiered = || {
        TopicSettings::resolve(&topic.settings, settings).is_ok_and(|it| it.tiering.mode.is_on())
    };
    if image.bucket_setting(BUCKET_OWNER).is_some()
        && (topic.settings.contains_key(TIERED_TOPIC) || is_tiered())
    {
        let name = format!("{BUCKET_DELETED}{}", topic.id);
        records.push(MetadataRecord::bucket_setting(&name, BucketDeletion::Undated.to_string()));
    }
    records
}
