//! `millstream mirror pause` and `resume`.

use core::time::Duration;
use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;

use super::mirrored::{self, ChangeMode, SettingChanges, is_following, names, set};
use super::plan::{MirrorPlan, topic_count};
use super::source::{
    CLUSTER_ID, MirrorDraft, at_source, cluster_id, other_cluster, refuse_own_cluster,
};
use super::time_limit::{self, WaitLimit};
use super::{MirrorScope, logs, readiness, recopy};
use crate::cli::{CliError, ReportArgs};
use crate::client::Cluster;
use crate::config::{MirrorState, StoredMirror, TopicMirror};
use crate::insight::mirrors::MirrorStatus;

/// Stop copying for a while; the topics stay read-only
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream mirror pause east
  millstream mirror pause east --topics 'logs-.*'")]
pub(super) struct PauseArgs {
    #[command(flatten)]
    scope: MirrorScope,
    /// Wait this long for the brokers
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = time_limit::duration)]
    wait: Duration,
    #[command(flatten)]
    report: ReportArgs,
}

/// Continue paused topics, retry stopped partitions, or change the source's address or login
///
/// A stopped partition is checked against the source, and stops again if its copy does not fit.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream mirror resume east
  millstream mirror resume east --source-config new-password.properties
  millstream mirror resume east --recopy --topics orders --execute")]
pub(super) struct ResumeArgs {
    #[command(flatten)]
    scope: MirrorScope,
    /// New addresses of the source; a mirror with secrets needs --source-config too
    #[arg(long, value_name = "HOST:PORT")]
    source: Option<String>,
    /// New settings, as for `create`. A file with security.protocol replaces all TLS and SASL properties
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
    /// Plan to delete the stopped topics here, or all of --topics, and to copy them again. The source
    /// may be another cluster
    #[arg(long)]
    recopy: bool,
    /// Carry out the plan of --recopy; this cannot be undone
    #[arg(long, requires = "recopy")]
    execute: bool,
    /// Wait this long for the brokers
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = time_limit::duration)]
    wait: Duration,
    #[command(flatten)]
    report: ReportArgs,
}

pub(super) fn pause(args: &PauseArgs) -> Result<(), CliError> {
    let (scope, limit) = (&args.scope, WaitLimit::new(args.wait));
    let target = &mut args.report.bootstrap.cluster()?;
    let status = mirrored::read(target, scope)?;
    let topics = names(&status, is_following);
    // A switched mirror keeps its state, or `resume` would make it take new topics.
    if scope.is_whole() && status.settings.state != MirrorState::Switched {
        mirrored::set_mirror_state(target, scope, MirrorState::Paused, limit)?;
    } else {
        mirrored::set_state(target, &topics, MirrorState::Paused, ChangeMode::Apply)?;
        mirrored::await_state(target, scope, &topics, MirrorState::Paused, limit)?;
    }
    conclude("paused", scope, &topics, MirrorPlan::new(&scope.name, args.report.json))
}

fn conclude(
    verb: &str,
    scope: &MirrorScope,
    topics: &BTreeSet<String>,
    mut plan: MirrorPlan,
) -> Result<(), CliError> {
    plan.list("topics", topics);
    plan.executed(&format!("{verb} {} of mirror {}", topic_count(topics.len()), scope.name))
}

pub(super) fn resume(args: &ResumeArgs) -> Result<(), CliError> {
    let (scope, limit) = (&args.scope, WaitLimit::new(args.wait));
    let target = &mut args.report.bootstrap.cluster()?;
    let status = mirrored::read(target, scope)?;
    let mut plan = MirrorPlan::new(&scope.name, args.report.json);
    let mut topics = names(&status, is_following);
    if args.recopy || args.source.is_some() || args.source_config.is_some() {
        let mut change = SourceChange::check(args, target, &status, &mut plan)?;
        if let Some(source) = change.source.as_mut().filter(|_| args.recopy) {
            let takes_all = change.is_other_cluster || !scope.is_whole();
            topics = recopy::choose(source, target, &status, takes_all, &mut plan)?;
            if !args.execute {
                return plan.not_executed();
            }
        }
        mirrored::alter_mirror(target, &scope.name, &change.settings, ChangeMode::Apply)?;
    }
    if status.settings.state == MirrorState::Paused {
        let whole = mirrored::read(target, &MirrorScope::whole(&scope.name))?;
        let others = names(&whole, |it| is_following(it) && !scope.has(&it.name));
        mirrored::set_state(target, &others, MirrorState::Paused, ChangeMode::Apply)?;
        mirrored::set_mirror_state(target, scope, MirrorState::Copying, limit)?;
    }
    if args.recopy {
        recopy::replace(target, scope, &status, &topics, limit)?;
        return conclude("recreated and resumed", scope, &topics, plan);
    }
    let copying = set(TopicMirror::STATE, MirrorState::Copying.name());
    mirrored::alter_topics(target, &topics, ChangeMode::Apply, |_| {
        vec![copying.clone(), (TopicMirror::STOPPED.to_owned(), None)]
    })?;
    mirrored::await_state(target, scope, &topics, MirrorState::Copying, limit)?;
    if scope.is_whole() && status.settings.state == MirrorState::Switched {
        match is_reverse_cancelled(target, scope, &status) {
            Ok(true) => mirrored::set_mirror_state(target, scope, MirrorState::Copying, limit)?,
            Ok(false) => plan.note("the mirror is switched, and takes no new topics".to_owned()),
            Err(error) => plan.note(format!("the mirror still takes no new topics: {error}")),
        }
    }
    let stopped = names(&status, |it| is_following(it) && it.stopped_partitions() > 0);
    plan.note_all("checking again, with the result in `millstream mirror status`", stopped);
    conclude("resumed", scope, &topics, plan)
}

/// Whether a switched mirror still copies all topics that both sides have. The way back of a
/// `reverse --topics` does not, and leaves new topics to the other mirror.
fn is_reverse_cancelled(
    target: &mut Cluster,
    scope: &MirrorScope,
    status: &MirrorStatus,
) -> Result<bool, CliError> {
    if status.topics.is_empty() || !status.topics.iter().all(is_following) {
        return Ok(false);
    }
    let originals =
        logs::topics_by_name(&mut target.mirror_source(&status.settings)?).map_err(at_source)?;
    let local = logs::topics_by_name(target)?;
    Ok(readiness::unmirrored(status, scope, &originals).iter().all(|it| !local.contains_key(it)))
}

/// The checked settings of `resume`.
struct SourceChange {
    settings: SettingChanges,
    /// `None` if the command has no need to reach the source.
    source: Option<Cluster>,
    is_other_cluster: bool,
}

impl SourceChange {
    fn check(
        args: &ResumeArgs,
        target: &mut Cluster,
        status: &MirrorStatus,
        plan: &mut MirrorPlan,
    ) -> Result<Self, CliError> {
        let name = status.name();
        let mut draft = MirrorDraft::read(
            "source",
            args.source.as_deref(),
            args.source_config.as_deref(),
            plan,
        )?;
        // `create --source` may have overridden the address in this file.
        if args.source.is_none() && draft.addresses().is_some_and(|it| it != status.source) {
            plan.note(format!("the source stays at {}: only --source changes that", status.source));
            draft.set(StoredMirror::BOOTSTRAP, &status.source);
        }
        draft.complete_from(status);
        let has_moved = draft.settings(name)?.source.bootstrap != status.settings.source.bootstrap;
        mirrored::alter_mirror(target, name, &draft.changes(), ChangeMode::Validate)?;
        let (source, id) = if has_moved || draft.has_login() {
            let (mut source, id) = draft.connect(target)?;
            draft.check(name, &mut source, plan)?;
            (source, id)
        } else if args.recopy {
            let mut relayed = target.mirror_source(&status.settings)?;
            match cluster_id(&mut relayed) {
                Ok(id) => (relayed, id),
                // The brokers relay nothing to another cluster.
                Err(error) => draft.connect(target).map_err(|_| {
                    failure!("{}; add --source-config FILE to connect from here", at_source(error))
                })?,
            }
        } else {
            return Ok(Self { settings: draft.changes(), source: None, is_other_cluster: false });
        };
        refuse_own_cluster(target, &id)?;
        let other = other_cluster(&status.settings, &id);
        match &other {
            Some(problem) if args.recopy => {
                plan.note(format!("{problem}; the mirror will follow the new one"))
            }
            Some(problem) => bail!("{problem}; --recopy replaces the copies with its topics"),
            None => {}
        }
        draft.set(CLUSTER_ID, id);
        Ok(Self {
            settings: draft.changes(),
            source: Some(source),
            is_other_cluster: other.is_some(),
        })
    }
}
