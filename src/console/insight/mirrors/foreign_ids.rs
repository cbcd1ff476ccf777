//! Tells which records name their schemas by the ids of another cluster's registry. The same id
//! means another schema in this cluster's registry, and would decode them to wrong values.

use std::collections::BTreeMap;

use crate::client::configs::{self, Resource};
use crate::client::{ClientError, Cluster};
use crate::config::{MirrorState, TopicMirror};
use crate::metadata::SCHEMAS_TOPIC;
use crate::protocol::ErrorCode;
use crate::registry::client::SchemaLabel;
use crate::types::Timestamp;

/// A topic that a mirror has copied without `_schemas`.
#[derive(Clone, Debug)]
pub struct ForeignSchemaIds(TopicMirror);

/// `None` for an ordinary topic, and if it is missing or the client may not read its settings.
fn marks_of(cluster: &mut Cluster, topic: &str) -> Result<Option<TopicMirror>, ClientError> {
    let resource = Resource::Topic(topic.to_owned());
    let settings = match cluster.patience().retry(|| match configs::describe(cluster, &resource) {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(Vec::new()),
        result => result,
    }) {
        Err(error) if error.is_denial() => return Ok(None),
        result => result?,
    };
    let values = settings.into_iter().filter_map(|it| Some((it.name, it.value?)));
    Ok(TopicMirror::read(&BTreeMap::from_iter(values)))
}

impl ForeignSchemaIds {
    /// `None` if the cluster's own registry has the ids of the topic's records.
    ///
    /// # Errors
    ///
    /// No broker answers.
    pub fn of(cluster: &mut Cluster, topic: &str) -> Result<Option<Self>, ClientError> {
        let Some(copy) = marks_of(cluster, topic)? else { return Ok(None) };
        let is_shared = copy
            .schemas_topic
            .is_some_and(|id| cluster.topic(SCHEMAS_TOPIC, false).is_ok_and(|it| it.id == id));
        let has_schemas =
            is_shared || marks_of(cluster, SCHEMAS_TOPIC)?.is_some_and(|it| it.name == copy.name);
        Ok((!has_schemas).then_some(Self(copy)))
    }

    /// Checks that the cluster's own registry may decode a record that was written at `time`.
    ///
    /// # Errors
    ///
    /// The record is a copied one, and names an id. A GUID means the same schema everywhere.
    pub fn check(&self, label: SchemaLabel, time: Timestamp) -> Result<(), String> {
        let TopicMirror { name, state, since, .. } = &self.0;
        let is_switched = *state == MirrorState::Switched;
        if matches!(label, SchemaLabel::Guid(_)) || is_switched && time > *since {
            return Ok(());
        }
        let remedy = match is_switched {
            true => "name that registry, or import its schemas and delete the topic's mirror.name",
            false => "name that registry",
        };
        Err(format!(
            "the id belongs to the registry of the source of mirror {name}, and {SCHEMAS_TOPIC} here \
             is not its copy: {remedy}"
        ))
    }
}
