//! Reads and changes the states of a mirror and its topics.

use std::collections::BTreeSet;

use super::MirrorScope;
use super::plan::{naming, topic_count};
use super::time_limit::WaitLimit;
use crate::cli::CliError;
use crate::client::configs::{self, Resource};
use crate::client::groups::NamedPartition;
use crate::client::{ClientError, Cluster};
use crate::config::{MirrorSettings, MirrorState, StoredMirror, TopicMirror, mirror_setting};
use crate::insight::mirrors::{MirrorStatus, MirroredTopic};
use crate::protocol::Array;
use crate::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};

/// A controller accepts 10,000 records at once, and a topic has a few.
const TOPICS_MAX: usize = 1000;
pub(super) const TOPIC_RESOURCE: i8 = 2;

/// `None` removes the setting.
pub(super) type SettingChanges = Vec<(String, Option<String>)>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ChangeMode {
    Validate,
    Apply,
}

pub(super) fn find(cluster: &mut Cluster, name: &str) -> Result<Option<MirrorStatus>, ClientError> {
    Ok(cluster.through_failover(MirrorStatus::read_all)?.into_iter().find(|it| it.name() == name))
}

/// Reads the mirror with only the topics in scope. It waits for brokers that restart.
pub(super) fn reread(cluster: &mut Cluster, scope: &MirrorScope) -> Result<MirrorStatus, CliError> {
    let mut status = cluster.patience().retry(|| MirrorStatus::read(cluster, &scope.name))?;
    status.topics.retain(|it| scope.has(&it.name));
    Ok(status)
}

/// Like [`reread`] at the start of a command. Fails if the scope is empty or partly hidden.
pub(super) fn read(cluster: &mut Cluster, scope: &MirrorScope) -> Result<MirrorStatus, CliError> {
    cluster.brokers()?;
    let (mut status, name) = (reread(cluster, scope)?, &scope.name);
    drop_inherited(&mut status);
    let hidden = status.hidden_topics.iter().filter(|it| scope.has(&it.name)).count();
    if hidden > 0 {
        let topics = topic_count(hidden);
        bail!(
            "ACLs hide {topics} of mirror {name} from this user: allow DESCRIBE, or choose \
             others with --topics"
        );
    }
    if status.topics.is_empty() && !scope.is_whole() {
        bail!(
            "--topics matches no whole name of a topic of mirror {name}: see `millstream mirror \
             status {name}`"
        );
    }
    Ok(status)
}

/// Switched topics keep the name of a deleted mirror, which a new one may have taken.
pub(super) fn is_inherited(mirror: &MirrorSettings, topic: &MirroredTopic) -> bool {
    topic.is_switched() && !mirror.takes_topic(&topic.name)
}

pub(super) fn drop_inherited(status: &mut MirrorStatus) {
    status.topics.retain(|it| !is_inherited(&status.settings, it));
    status.hidden_topics.retain(|it| !is_inherited(&status.settings, it));
}

/// Whether the topic is a copy whose switch has not begun.
pub(super) fn is_following(topic: &MirroredTopic) -> bool {
    matches!(topic.state, MirrorState::Copying | MirrorState::Paused)
}

pub(super) fn names(
    status: &MirrorStatus,
    is_wanted: impl Fn(&MirroredTopic) -> bool,
) -> BTreeSet<String> {
    status.topics.iter().filter(|it| is_wanted(it)).map(|it| it.name.clone()).collect()
}

pub(super) fn partitions(
    status: &MirrorStatus,
    topics: &BTreeSet<String>,
) -> BTreeSet<NamedPartition> {
    let topics = status.topics.iter().filter(|it| topics.contains(&it.name));
    topics
        .flat_map(|topic| topic.partitions.iter().map(|it| (topic.name.clone(), it.index)))
        .collect()
}

pub(super) fn with_problems(reason: String, status: &MirrorStatus) -> String {
    reason
        + &naming("; the brokers report", status.problems.iter().chain(&status.gaps))
            .unwrap_or_default()
}

/// Waits until all brokers agree, and `obstacle` finds nothing.
pub(super) fn await_brokers(
    cluster: &mut Cluster,
    scope: &MirrorScope,
    limit: WaitLimit,
    obstacle: impl Fn(&MirrorStatus) -> Option<String>,
) -> Result<(), CliError> {
    const PENDING: &str = "not every broker has applied the change";
    limit.wait(|| {
        let found = cluster.patience().retry(|| find(cluster, &scope.name))?;
        let Some(mut status) = found else { return Ok(Some(PENDING.to_owned())) };
        status.topics.retain(|it| scope.has(&it.name));
        let is_agreed = status.gaps.is_empty()
            && status.is_agreed
            && status.topics.iter().all(|it| it.is_agreed);
        let reason = obstacle(&status).or_else(|| (!is_agreed).then(|| PENDING.to_owned()));
        Ok(reason.map(|it| with_problems(it, &status)))
    })
}

/// Waits until each of `topics` has `state` on every broker.
pub(super) fn await_state(
    cluster: &mut Cluster,
    scope: &MirrorScope,
    topics: &BTreeSet<String>,
    state: MirrorState,
    limit: WaitLimit,
) -> Result<(), CliError> {
    await_brokers(cluster, scope, limit, |status| {
        let done = names(status, |it| it.mirror.state == state);
        naming(&format!("not yet {}", state.name()), topics.difference(&done))
    })
}

/// Changes the mirror's own settings, whose names are given without `mirror.NAME.`.
pub(super) fn alter_mirror(
    cluster: &mut Cluster,
    name: &str,
    changes: &SettingChanges,
    mode: ChangeMode,
) -> Result<(), ClientError> {
    let changes = Vec::from_iter(
        changes.iter().map(|(key, value)| (mirror_setting(name, key), value.clone())),
    );
    let result = cluster.patience().retry(|| {
        configs::alter(cluster, &Resource::Brokers, &changes, mode == ChangeMode::Validate)
    });
    result.map_err(|mut error| {
        if let ClientError::Refused { what, .. } = &mut error {
            *what = format!("mirror {}", name.escape_debug());
        }
        error
    })
}

pub(super) fn set(name: &str, value: impl ToString) -> (String, Option<String>) {
    (name.to_owned(), Some(value.to_string()))
}

pub(super) fn set_mirror_state(
    cluster: &mut Cluster,
    scope: &MirrorScope,
    state: MirrorState,
    limit: WaitLimit,
) -> Result<(), CliError> {
    alter_mirror(
        cluster,
        &scope.name,
        &vec![set(StoredMirror::STATE, state.name())],
        ChangeMode::Apply,
    )?;
    await_brokers(cluster, scope, limit, |it| {
        (it.settings.state != state).then(|| format!("the mirror is not yet {}", state.name()))
    })
}

pub(super) fn alter_topics(
    cluster: &mut Cluster,
    topics: &BTreeSet<String>,
    mode: ChangeMode,
    changes: impl Fn(&str) -> SettingChanges,
) -> Result<(), ClientError> {
    fn item((name, value): &(String, Option<String>)) -> AlterableConfig<'_> {
        AlterableConfig { name, config_operation: value.is_none().into(), value: value.as_deref() }
    }
    let changes = Vec::from_iter(topics.iter().map(|it| changes(it)));
    let items = Vec::from_iter(changes.iter().map(|all| Vec::from_iter(all.iter().map(item))));
    let resources = topics.iter().zip(&items).map(|(resource_name, items)| AlterConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name,
        configs: Array::new(items),
    });
    for some in Vec::from_iter(resources).chunks(TOPICS_MAX) {
        let request = IncrementalAlterConfigsRequest {
            resources: Array::new(some),
            validate_only: mode == ChangeMode::Validate,
        };
        cluster.patience().retry(|| {
            let answer = cluster.ask_controller(&request)?;
            let response: IncrementalAlterConfigsResponse<'_> = answer.decode()?;
            response.responses.iter().find(|it| it.error_code != 0).map_or(Ok(()), |it| {
                Err(answer.refused(
                    format!("could not change topic {}", it.resource_name),
                    it.error_code,
                    it.error_message,
                ))
            })
        })?;
    }
    Ok(())
}

pub(super) fn set_state(
    cluster: &mut Cluster,
    topics: &BTreeSet<String>,
    state: MirrorState,
    mode: ChangeMode,
) -> Result<(), ClientError> {
    alter_topics(cluster, topics, mode, |_| vec![set(TopicMirror::STATE, state.name())])
}

/// Switches `topics`, and waits until every broker takes their writes.
pub(super) fn switch(
    cluster: &mut Cluster,
    scope: &MirrorScope,
    topics: &BTreeSet<String>,
    limit: WaitLimit,
) -> Result<(), CliError> {
    let pending = &names(&reread(cluster, scope)?, is_following) & topics;
    set_state(cluster, &pending, MirrorState::Switching, ChangeMode::Apply)?;
    await_state(cluster, scope, topics, MirrorState::Switched, limit).map_err(|error| {
        failure!(
            "{error}; the brokers finish the switch once each partition has a leader, \
            min.insync.replicas and disk space"
        )
    })
}
