//! The mirrors of a restored cluster.

use crate::cli::CliError;
use crate::client::Cluster;
use crate::client::configs::{self, Resource};
use crate::config::{MirrorState, TopicMirror};
use crate::metadata::SCHEMAS_TOPIC;
use crate::migration::RestorePlan;

/// The marks of `_schemas`, if it stays a mirror's topic although its records get new offsets.
fn renumbered_schemas(plan: &RestorePlan) -> Option<TopicMirror> {
    let (_, settings) = plan.topic_named(SCHEMAS_TOPIC).filter(|_| !plan.has_tiered_schemas())?;
    TopicMirror::read(settings).filter(|copy| {
        !matches!(copy.state, MirrorState::Switching | MirrorState::Switched)
            && plan.mirrors().any(|it| *it.name == *copy.name)
    })
}

pub(super) fn warnings(plan: &RestorePlan) -> impl Iterator<Item = String> {
    let paused = plan.mirrors().map(|it| {
        let (name, option) = (it.name, it.lost_secret().map_or("", |_| " --source-config FILE"));
        format!(
            "mirror {name} is paused: continue with `millstream mirror resume {name}{option}`, or make \
             its topics writable with `millstream mirror failover {name}`"
        )
    });
    paused.chain(renumbered_schemas(plan).map(|TopicMirror { name, .. }| {
        format!("topic {SCHEMAS_TOPIC} gets new offsets, so mirror {name} replaces it by a new copy when it resumes")
    }))
}

/// Makes the filled `_schemas` read-only again. A failover keeps its schemas, and a resumed mirror
/// copies them anew, at the source's offsets.
pub(super) fn mark_schemas(plan: &RestorePlan, cluster: &mut Cluster) -> Result<(), CliError> {
    let Some(copy) = renumbered_schemas(plan) else { return Ok(()) };
    let set = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
    let topic = Resource::Topic(SCHEMAS_TOPIC.to_owned());
    let marks = [
        set(TopicMirror::NAME, &copy.name),
        set(TopicMirror::SOURCE_TOPIC, &copy.source_topic.to_string()),
        set(TopicMirror::SINCE, &copy.since.get().to_string()),
        set(TopicMirror::STATE, MirrorState::Draining.name()),
        set(TopicMirror::RECOPY, "true"),
    ];
    configs::alter(cluster, &topic, &marks, false)?;
    Ok(configs::alter(cluster, &topic, &[set(TopicMirror::STATE, copy.state.name())], false)?)
}
