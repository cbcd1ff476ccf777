//! Shows stored settings that this release does not apply, such as those that Kafka 4 has removed.
//! An operator could otherwise neither find nor delete them.

use crate::config::{Described, Kind, NO_EFFECT, Source, Synonym, broker_setting};
use crate::controller::setting_authors::without_authors;
use crate::metadata::{Image, resource_type};

/// Adds the stored settings of `resource` that `rows` lack, and whose names pass `wanted`.
pub(super) fn add(
    mut rows: Vec<Described>,
    image: &Image,
    (kind, resource): (i8, &str),
    wanted: impl Fn(&str) -> bool,
) -> Vec<Described> {
    let own = image.settings(kind, resource);
    let (stored, source) = match kind {
        resource_type::TOPIC => (image.topic_named(resource).map(|it| &it.settings), Source::Topic),
        resource_type::BROKER if resource.is_empty() => (own, Source::DynamicDefault),
        resource_type::BROKER => (own, Source::DynamicBroker),
        resource_type::GROUP => (own, Source::Group),
        resource_type::CLIENT_METRICS => (own, Source::ClientMetrics),
        _ => return rows,
    };
    let Some(stored) = stored else { return rows };
    let mut unused = without_authors(kind, stored);
    for row in rows.iter().filter(|row| row.source == source) {
        unused.remove(&row.name);
    }
    rows.retain(|row| !unused.contains_key(&row.name));
    for (name, value) in unused.into_iter().filter(|(name, _)| wanted(name)) {
        // Any text among a broker's settings may hold a secret.
        let is_number = broker_setting(&name)
            .is_some_and(|it| matches!(it.kind, Kind::Short | Kind::Int | Kind::Long));
        let sensitive = kind == resource_type::BROKER && !is_number;
        let value = (!sensitive).then_some(value);
        rows.push(Described {
            synonyms: vec![Synonym { name: name.clone(), value: value.clone(), source }],
            name,
            value,
            source,
            read_only: false,
            sensitive,
            kind: None,
            documentation: Some(format!("{NO_EFFECT}its name or value is not accepted").into()),
        });
    }
    rows
}
