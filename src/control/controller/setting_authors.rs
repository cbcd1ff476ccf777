//! Keeps the client that has set each of a group's settings for dead letters. Brokers write the
//! letters on behalf of that *author*, so they check its permissions before each batch.
//!
//! An author is stored as a further setting of the group, which clients can neither see nor alter.
//! Kafka skips it. An earlier release would ignore the group's other settings because of it, so
//! none is written while such a node is registered.

use std::collections::BTreeMap;

use super::{Alteration, Policy};
use crate::config::{BrokerSettings, GroupSettings};
use crate::metadata::{FORMAT_11_LEVEL, Image, MILLSTREAM_REPLICATION, resource_type};
use crate::types::{Principal, Requester};

pub const LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
pub const LETTER_COPIES: &str = "errors.deadletterqueue.copy.record.enable";
/// The setting `PREFIX + NAME` has the text `VALUE HOST PRINCIPAL`. It repeats the value, because a
/// controller that knows no authors may have altered the setting `NAME` since.
const PREFIX: &str = "millstream.author.";

type Settings = BTreeMap<String, String>;

/// The client that has given a setting its present value, if that is known.
pub fn author(stored: &Settings, name: &str) -> Option<Requester> {
    let text = stored.get(&format!("{PREFIX}{name}"))?.strip_prefix(stored.get(name)?)?;
    let (host, principal) = text.strip_prefix(' ')?.split_once(' ')?;
    Some(Requester { principal: Principal::parse(principal)?, host: host.parse().ok()? })
}

/// The stored settings of a resource as clients know them.
pub fn without_authors(kind: i8, stored: &Settings) -> Settings {
    let mut settings = stored.clone();
    settings.retain(|name, _| kind != resource_type::GROUP || !name.starts_with(PREFIX));
    settings
}

/// Resolves the stored settings of a group.
pub fn group_settings(stored: &Settings, broker: &BrokerSettings) -> GroupSettings {
    GroupSettings::resolve_fitting(&without_authors(resource_type::GROUP, stored), broker)
}

/// The authors to store beside `after`, which are the settings that result from `alteration`.
pub(super) fn authors_after(
    image: &Image,
    policy: &Policy<'_>,
    alteration: &Alteration,
    (stored, after): (&Settings, &Settings),
) -> Vec<(String, String)> {
    let entry = |name: &str| {
        let value = after.get(name).filter(|_| alteration.resource_type == resource_type::GROUP)?;
        let Requester { principal, host } =
            match alteration.changes.iter().any(|it| it.name == name) {
                true => {
                    alteration.author.clone().filter(|_| all_nodes_know_authors(image, policy))?
                }
                false => author(stored, name)?,
            };
        Some((format!("{PREFIX}{name}"), format!("{value} {host} {principal}")))
    };
    [LETTER_TOPIC, LETTER_COPIES].into_iter().filter_map(entry).collect()
}

fn all_nodes_know_authors(image: &Image, policy: &Policy<'_>) -> bool {
    let voters = image.controllers.values().filter(|it| policy.voters.contains(&it.id));
    let mut nodes =
        image.brokers.values().map(|it| &it.features).chain(voters.map(|it| &it.features));
    !image.is_member
        || nodes.all(|it| it.get(MILLSTREAM_REPLICATION).is_some_and(|it| it.1 >= FORMAT_11_LEVEL))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Machine, Operation, Sources};
    use crate::controller::{SettingChange, alter_settings};
    use crate::metadata::{Broker, JournalEntry, LogIndex, MetadataRecord, TIERING_LEVEL};
    use crate::types::{NodeId, Uuid};

    fn client(name: &str) -> Requester {
        Requester { principal: Principal::user(name), host: [10, 0, 0, 1].into() }
    }

    fn apply(image: &mut Image, records: Vec<MetadataRecord>) {
        let at = LogIndex { term: 1, index: image.at.index + 1 };
        *image = image.apply(&JournalEntry { at, records }).unwrap();
    }

    fn with_dead_letters() -> Image {
        let mut image = Image::new(Uuid::from_halves(1, 2));
        let name = crate::metadata::SHARE_VERSION.to_owned();
        apply(&mut image, vec![MetadataRecord::Feature { name, level: 2 }]);
        image
    }

    /// Sets or deletes a setting of a group, and returns the group's stored settings.
    fn alter(image: &mut Image, user: &str, name: &str, value: Option<&str>) -> Settings {
        let machine = Machine { memory_bytes: 1 << 30, cores: 2 };
        let sources = Sources { file: None, overrides: &[], machine, strict: true };
        let settings = &BrokerSettings::resolve(&sources).unwrap().settings;
        let policy =
            Policy { voters: &[], settings, broker: NodeId::new(1), log_directories: Vec::new() };
        let operation = Some(value.map_or(Operation::Delete, |_| Operation::Set));
        let alteration = Alteration {
            resource_type: resource_type::GROUP,
            resource: "g".to_owned(),
            changes: vec![SettingChange {
                name: name.into(),
                operation,
                value: value.map(Into::into),
            }],
            replaces: false,
            author: Some(client(user)),
        };
        let records = alter_settings::decide(image, &policy, &[alteration], false).records;
        apply(image, records);
        image.settings(resource_type::GROUP, "g").map(|it| (**it).clone()).unwrap_or_default()
    }

    #[test]
    fn an_author_changes_only_with_its_setting() {
        let image = &mut with_dead_letters();
        let mut named = alter(image, "CN=a b", LETTER_TOPIC, Some("dlq.x"));
        assert_eq!(author(&named, LETTER_TOPIC), Some(client("CN=a b")));
        for value in [None, Some("dlq.x 10.0.0.1 User:root")] {
            assert_eq!(alter(image, "b", &format!("{PREFIX}{LETTER_TOPIC}"), value), named);
        }
        assert_eq!(alter(image, &"b".repeat(1 << 15), LETTER_TOPIC, Some("dlq.y")), named);
        let renamed = alter(image, "b", LETTER_TOPIC, Some("dlq.x"));
        assert_eq!(author(&renamed, LETTER_TOPIC), Some(client("b")));
        assert_eq!(alter(image, "c", LETTER_TOPIC, None), Settings::new());
        named.insert(LETTER_TOPIC.to_owned(), "dlq.".to_owned());
        assert_eq!(author(&named, LETTER_TOPIC), None);
    }

    #[test]
    fn no_author_is_stored_beside_kafka_or_an_earlier_release() {
        for (level, count) in [(None, 1), (Some(TIERING_LEVEL), 1), (Some(FORMAT_11_LEVEL), 2)] {
            let (image, mut broker) = (&mut with_dead_letters(), Broker::default());
            broker.features.extend(level.map(|it| (MILLSTREAM_REPLICATION.to_owned(), (0, it))));
            apply(image, vec![MetadataRecord::Joined, MetadataRecord::Broker(broker)]);
            assert_eq!(alter(image, "a", LETTER_TOPIC, Some("dlq.x")).len(), count);
        }
    }
}
