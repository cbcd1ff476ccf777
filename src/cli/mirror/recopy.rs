//! `--recopy`, the only way in which a mirror deletes a topic.

use core::ops::Range;
use std::collections::{BTreeMap, BTreeSet};

use super::MirrorScope;
use super::divergence::offsets_row;
use super::logs::{self, LogBound};
use super::mirrored::{self, ChangeMode, is_following, names, set};
use super::plan::{MirrorPlan, naming, refuse_any};
use super::readiness::is_recreated;
use super::source::at_source;
use super::time_limit::WaitLimit;
use crate::cli::CliError;
use crate::client::groups::NamedPartition;
use crate::client::{ClientError, Cluster};
use crate::config::{MirrorState, TopicMirror};
use crate::insight::mirrors::MirrorStatus;

pub(super) fn ranges(
    cluster: &mut Cluster,
    partitions: &BTreeSet<NamedPartition>,
) -> Result<BTreeMap<NamedPartition, Range<i64>>, ClientError> {
    let starts = logs::bounds(cluster, partitions, LogBound::Start)?;
    let ends = logs::bounds(cluster, partitions, LogBound::End)?;
    Ok(partitions.iter().map(|it| (it.clone(), starts[it]..ends[it])).collect())
}

/// Returns the topics to replace, and adds their offsets to the plan. Unless `takes_all`, these are
/// only the topics that cannot continue.
pub(super) fn choose(
    source: &mut Cluster,
    target: &mut Cluster,
    status: &MirrorStatus,
    takes_all: bool,
    plan: &mut MirrorPlan,
) -> Result<BTreeSet<String>, CliError> {
    let originals = logs::topics_by_name(source).map_err(at_source)?;
    let wanted = names(status, |it| {
        let is_stuck = it.stopped_partitions() > 0
            || originals.get(&it.name).is_some_and(|of| is_recreated(it, of));
        is_following(it) && (takes_all || is_stuck || it.mirror.wants_recopy)
    });
    let (topics, sole): (BTreeSet<_>, BTreeSet<_>) =
        wanted.into_iter().partition(|it| originals.contains_key(it));
    if topics.is_empty() {
        refuse_any(
            "the source does not have",
            &sole,
            "this may be the only copy: keep it with `millstream mirror failover`",
        )?;
        plan.note("no topic needs a new copy".to_owned());
    }
    let deleted = ranges(target, &mirrored::partitions(status, &topics))?;
    let copied = ranges(source, &logs::partitions_of(topics.iter().map(|it| &originals[it])))
        .map_err(at_source)?;
    plan.table(
        "deleted",
        "These records are deleted here for good, with their group offsets",
        deleted.iter().map(offsets_row),
    );
    plan.table("copied", "The source's records replace them", copied.iter().map(offsets_row));
    plan.note_all("kept, since the source does not have them", sole);
    Ok(topics)
}

/// Has the brokers recreate `topics`, and waits until their ids differ from those in `before`.
pub(super) fn replace(
    target: &mut Cluster,
    scope: &MirrorScope,
    before: &MirrorStatus,
    topics: &BTreeSet<String>,
    limit: WaitLimit,
) -> Result<(), CliError> {
    mirrored::alter_topics(target, topics, ChangeMode::Apply, |_| {
        vec![set(TopicMirror::STATE, MirrorState::Copying.name()), set(TopicMirror::RECOPY, true)]
    })?;
    let old_ids = BTreeSet::from_iter(before.topics.iter().map(|it| &it.id));
    mirrored::await_brokers(target, scope, limit, |status| {
        let new = names(status, |it| !old_ids.contains(&it.id) && !it.mirror.wants_recopy);
        naming("topics are not recreated yet", topics.difference(&new))
    })
}
