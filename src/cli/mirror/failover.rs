//! `millstream mirror failover`.

use clap::Args;

use super::SwitchArgs;
use super::mirrored::{self, ChangeMode, is_following, names};
use super::plan::{MirrorPlan, topic_count};
use super::time_limit::WaitLimit;
use crate::cli::json::Json;
use crate::cli::{CliError, units};
use crate::config::MirrorState;
use crate::insight::mirrors::{MirrorLag, MirrorStatus, MirroredTopic};

/// Make the copies writable without the source
///
/// Records that were not copied yet are lost, and open transactions are aborted. If the source still
/// runs, use `promote`. Without --execute the command only shows its plan.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream mirror failover east
  millstream mirror failover east --topics 'orders|payments' --execute")]
pub(super) struct FailoverArgs {
    #[command(flatten)]
    switch: SwitchArgs,
}

pub(super) fn run(args: &FailoverArgs) -> Result<(), CliError> {
    let SwitchArgs { scope, execute, wait, report } = &args.switch;
    let (target, limit) = (&mut report.bootstrap.cluster()?, WaitLimit::new(*wait));
    let status = mirrored::read(target, scope)?;
    let mut plan = MirrorPlan::new(&scope.name, report.json);
    describe(&status, &mut plan);
    if !execute {
        return plan.not_executed();
    }
    // A draining topic is the original, whose producers and transactions stay valid.
    let originals = names(&status, |it| it.state == MirrorState::Draining);
    mirrored::set_state(target, &originals, MirrorState::Switched, ChangeMode::Apply)?;
    let mut topics = names(&status, |_| true);
    mirrored::switch(target, scope, &topics, limit)?;
    if scope.is_whole() {
        mirrored::set_mirror_state(target, scope, MirrorState::Switched, limit)?;
        let late = names(&mirrored::reread(target, scope)?, is_following);
        plan.note_all("also switching topics that the mirror has just created", &late);
        mirrored::switch(target, scope, &late, limit)?;
        topics.extend(late);
    }
    plan.executed(&format!(
        "failed over {}: restart the clients at this cluster",
        topic_count(topics.len())
    ))
}

pub(super) fn topic_row(topic: &MirroredTopic) -> Json {
    let lag = topic.lag();
    Json::object([
        ("topic", Json::text(&topic.name)),
        ("state", Json::text(topic.state.name())),
        ("partitions", topic.partitions.len().into()),
        ("lag_records", lag.records.into()),
        ("known_lag_records", lag.known_records.into()),
        (
            "lag_seconds",
            lag.time.and_then(|it| it.as_nanos().try_into().ok()).map_or(Json::Null, Json::Nanos),
        ),
        ("open_transactions", lag.open_transactions.into()),
    ])
}

fn describe(status: &MirrorStatus, plan: &mut MirrorPlan) {
    plan.table("topics", "These topics become writable here", status.topics.iter().map(topic_row));
    plan.note_all(
        "run `millstream mirror resume` at the other cluster, since this cancels the reverse of",
        names(status, |it| it.state == MirrorState::Draining),
    );
    let copies =
        || status.topics.iter().filter(|it| is_following(it) || it.state == MirrorState::Switching);
    if copies().next().is_none() {
        return;
    }
    let lag = MirrorLag::sum(copies().map(MirroredTopic::lag));
    plan.note(format!("by the last known lag, the failover loses {lag}"));
    let aborts = lag.open_transactions.map_or("unknown".to_owned(), |it| it.to_string());
    plan.note(format!("open transactions to abort, counted in each partition: {aborts}"));
    plan.note(match status.offsets_age {
        Some(age) => format!("group offsets were copied {} ago", units::duration(age)),
        None => "the age of the group offsets is unknown".to_owned(),
    });
    plan.note(
        "a transaction over several partitions may be partial, and a group's offset ahead \
        of its output"
            .to_owned(),
    );
    plan.note_all("warning", status.missing_schemas().map(|it| it.finding));
    status.gaps.iter().for_each(|gap| plan.note(gap.clone()));
}
