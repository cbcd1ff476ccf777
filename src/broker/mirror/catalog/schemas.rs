//! Finds out whether this cluster's registry has the schemas that the copied records name by id.
//!
//! It has them if `_schemas` is this mirror's copy, which each reader can see. It also has them if
//! another mirror copies the same `_schemas`, or if the source's is a copy of ours, as after a reverse
//! of other topics. Only the source can tell that, so the verdict is stored on each copy, as
//! [`TopicMirror::SCHEMAS_TOPIC`], and outlasts the source and the mirror.

use crate::config::{MirrorState, TopicMirror};
use crate::controller::skips_producer_ids;
use crate::metadata::SCHEMAS_TOPIC;
use crate::mirror::rounds::SyncFacts;
use crate::protocol::messages::describe_configs::DescribeConfigsResponse;
use crate::types::Uuid;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum SourceSchemas {
    /// The source lists no `_schemas`, or has not answered yet.
    #[default]
    Unlisted,
    /// This mirror copies them, or is about to.
    Copied,
    /// The topic with this id has them.
    Shared(Uuid),
    Left,
}

impl SourceSchemas {
    /// `original` is the id of the source's `_schemas`. Returns `false` if its settings have to decide.
    pub(super) fn listed(&mut self, facts: &SyncFacts<'_>, original: Option<Uuid>) -> bool {
        let mirror = facts.mirror;
        let is_due = mirror.state == MirrorState::Copying && mirror.takes_topic(SCHEMAS_TOPIC);
        *self = match (original, facts.topics.named(SCHEMAS_TOPIC)) {
            (None, _) => Self::Unlisted,
            (_, None) if is_due => Self::Copied,
            (_, Some((_, Some(copy)))) if copy.name == mirror.name => Self::Copied,
            (Some(Uuid::ZERO), _) | (_, None) => Self::Left,
            (Some(id), Some((own, Some(copy))))
                if copy.source_topic == id && super::is_following(copy) =>
            {
                Self::Shared(own.id)
            }
            _ => return false,
        };
        true
    }

    /// Takes the settings of the source's `_schemas`.
    pub(super) fn described(
        &mut self,
        facts: &SyncFacts<'_>,
        response: &DescribeConfigsResponse<'_>,
    ) {
        let settings = || response.results.iter().flat_map(|it| it.configs);
        let value = |name: &str| settings().find(|it| it.name == name)?.value;
        // A registry that has been switched gives out ids of its own.
        let follows = matches!(value(TopicMirror::STATE), Some("copying" | "paused"));
        let origin = value(TopicMirror::SOURCE_TOPIC).filter(|_| follows);
        let origin = origin.and_then(|id| id.parse::<Uuid>().ok());
        let own = facts.topics.named(SCHEMAS_TOPIC).map(|it| it.0.id);
        *self = own.filter(|it| Some(*it) == origin).map_or(Self::Left, Self::Shared);
    }

    /// The value of [`TopicMirror::SCHEMAS_TOPIC`] that a copy needs. An empty one removes the setting.
    pub(super) fn mark(self, facts: &SyncFacts<'_>, topic: &str) -> Option<String> {
        let is_marked = || facts.copy_named(topic).is_some_and(|it| it.1.schemas_topic.is_some());
        match self {
            // The controller of an earlier release would ignore it, and no round would be complete.
            Self::Shared(id) if skips_producer_ids(facts.image) => Some(id.to_string()),
            Self::Left if is_marked() => Some(String::new()),
            _ => None,
        }
    }
}
