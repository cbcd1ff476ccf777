//! `millstream mirror promote`.

use core::ops::Range;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use clap::Args;

use super::checks::may_read;
use super::divergence::{offsets_row, only_in_old};
use super::failover::topic_row;
use super::group_offsets::{GroupSnapshot, note_late_commits};
use super::logs::{self, LogBound, PartitionOffsets, label};
use super::losses::{AcceptedLosses, SwitchLoss};
use super::mirrored::{self, is_following, names};
use super::plan::{MirrorPlan, naming, topic_count};
use super::readiness::{self, CopySurvey, is_recreated, missed_topics, unmirrored};
use super::replication::weaker_copies;
use super::source::{MirrorSides, at_source};
use super::time_limit::{self, WaitLimit};
use super::{MirrorScope, SwitchArgs};
use crate::cli::failure::conclude;
use crate::cli::{CliError, units};
use crate::client::groups::NamedPartition;
use crate::config::MirrorState;
use crate::insight::mirrors::MirrorStatus;

/// Make the copies writable, without losing a record
///
/// Stop the source's producers first. The command waits until all records and group offsets are copied,
/// no transaction is open and the source is quiet. The exit code is 3 if the source takes a record
/// after that. It refuses topics with fewer replicas here, and groups that cannot get their offsets,
/// until --accept-loss names that loss. Without --execute the command only shows its plan.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream mirror promote old
  millstream mirror promote old --topics 'billing-.*' --execute")]
pub(super) struct PromoteArgs {
    /// The source's end offsets must not move for this time
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = time_limit::duration)]
    quiet_for: Duration,
    #[command(flatten)]
    losses: AcceptedLosses,
    #[command(flatten)]
    switch: SwitchArgs,
}

pub(super) fn run(args: &PromoteArgs) -> Result<(), CliError> {
    let SwitchArgs { scope, execute, wait, report } = &args.switch;
    let (mut target, limit) = (report.bootstrap.cluster()?, WaitLimit::new(*wait));
    let status = mirrored::read(&mut target, scope)?;
    readiness::refuse_idle(&status)?;
    let sides = &mut MirrorSides { source: target.mirror_source(&status.settings)?, target };
    let mut plan = MirrorPlan::new(&scope.name, report.json);
    plan.table("topics", "These topics become writable here", status.topics.iter().map(topic_row));
    plan.note_all("warning", status.missing_schemas().map(|it| it.finding));
    if !execute {
        describe_waits(sides, scope, &args.losses, &mut plan)?;
        plan.note(format!(
            "stop the source's producers: its ends must not move for {}",
            units::duration(args.quiet_for)
        ));
        return plan.not_executed();
    }
    let ends =
        readiness::await_ready(sides, scope, (args.quiet_for, limit), &args.losses, &mut plan)
            .map_err(|error| failure!("{error}; nothing was changed"))?;
    let mut topics = names(&status, |it| !is_following(it));
    topics.extend(ends.keys().map(|it| it.0.clone()));
    mirrored::switch(&mut sides.target, scope, &topics, limit)?;
    let left = LeftBehind::find(sides, scope, &status, &ends, &mut plan).map_err(|error| {
        CliError::Unjudged(vec![format!(
            "the topics are switched, but the source may have moved: {error}"
        )])
    })?;
    note_late_commits(sides, &status.settings, &ends, &mut plan);
    // With a new topic, the mirror stays open so that the next run can promote it.
    if scope.is_whole() && left.topics.is_empty() {
        mirrored::set_mirror_state(&mut sides.target, scope, MirrorState::Switched, limit)?;
    }
    plan.table(
        "source_only",
        "Only the source has these offsets",
        left.offsets.iter().map(offsets_row),
    );
    plan.note_all("new at the source, to be promoted by another run", &left.topics);
    left.missed.iter().for_each(|it| plan.note(it.clone()));
    let (has_moved, count) =
        (!left.offsets.is_empty() || !left.topics.is_empty(), topic_count(topics.len()));
    let summary = match has_moved {
        true => format!(
            "switched {count}, but the source has moved: stop its producers, and send their last \
             records again"
        ),
        false if left.missed.is_some() => format!("switched {count}, but the source has others"),
        false => format!("promoted {count}: restart the clients at this cluster"),
    };
    conclude(has_moved || left.missed.is_some(), &[], plan.executed(&summary))
}

pub(super) fn describe_waits(
    sides: &mut MirrorSides,
    scope: &MirrorScope,
    losses: &AcceptedLosses,
    plan: &mut MirrorPlan,
) -> Result<(), CliError> {
    let survey = CopySurvey::take(sides, scope, plan)?;
    plan.note_all("the switch waits", survey.obstacle());
    let weaker = weaker_copies(sides, &names(&survey.status, is_following))?;
    losses.foresee(SwitchLoss::Replicas, &weaker, plan);
    let mut groups =
        GroupSnapshot::take(sides, &survey.status.settings, &survey.source_ends, plan)?;
    losses.foresee(
        SwitchLoss::GroupOffsets,
        &groups.skip_those_in_use(&mut sides.target, losses)?,
        plan,
    );
    plan.note_all(
        "groups that are ahead here need --accept-loss group-offsets, unless the brokers lower them",
        groups.ahead_now(sides)?,
    );
    plan.note_all("the switch waits", groups.pending_transactions());
    Ok(())
}

/// The source's records and topics that the switch has missed.
#[derive(Debug)]
struct LeftBehind {
    offsets: BTreeMap<NamedPartition, Range<i64>>,
    topics: BTreeSet<String>,
    /// Describes the topics that no later run would switch.
    missed: Option<String>,
}

impl LeftBehind {
    /// `before` is the status at the start, and `promoted` has the ends at which this run has switched.
    fn find(
        sides: &mut MirrorSides,
        scope: &MirrorScope,
        before: &MirrorStatus,
        promoted: &PartitionOffsets,
        plan: &mut MirrorPlan,
    ) -> Result<Self, CliError> {
        let originals = logs::topics_by_name(&mut sides.source).map_err(at_source)?;
        let status = mirrored::reread(&mut sides.target, scope)?;
        // The topics of an earlier, finished run only cause a warning in a run that switches others.
        let switched = names(before, |it| it.is_switched() && !promoted.is_empty());
        let mut topics = names(&status, |it| it.is_switched() && originals.contains_key(&it.name));
        let recreated =
            names(&status, |it| originals.get(&it.name).is_some_and(|of| is_recreated(it, of)));
        let known = names(before, |_| true);
        topics.retain(|it| known.contains(it) || status.settings.takes_topic(it));
        if !may_read(&mut sides.target, &switched)? {
            topics = &topics - &switched;
        }
        let theirs = logs::partitions_of(topics.iter().map(|it| &originals[it]));
        let ours = mirrored::partitions(&status, &topics);
        let ends = logs::bounds(&mut sides.source, &theirs, LogBound::End).map_err(at_source)?;
        let starts = logs::bounds(&mut sides.target, &ours, LogBound::Start)?;
        // A killed run leaves no ends, so the logs that it has switched are compared. So are those of a
        // recreated topic, whose offsets alone prove nothing.
        let earlier = theirs.intersection(&ours).filter(|it| {
            recreated.contains(&it.0) || !promoted.contains_key(*it) && starts[*it] <= ends[*it]
        });
        let mut offsets =
            only_in_old(&mut sides.source, &mut sides.target, &earlier.cloned().collect())?;
        for (at, end) in &ends {
            let copied = promoted.get(at).copied().filter(|_| !recreated.contains(&at.0));
            let copied = copied.or((!ours.contains(at)).then_some(0));
            offsets.extend(copied.map(|copied| (at.clone(), copied..*end)));
        }
        offsets.retain(|_, it| !it.is_empty());
        let older = offsets.keys().filter(|it| switched.contains(&it.0)).map(label);
        plan.note_all("warning", naming("the source has moved since the earlier switch of", older));
        offsets.retain(|at, _| !switched.contains(&at.0));
        let (mut topics, mut missed) = (names(&status, is_following), None);
        if status.settings.state == MirrorState::Switched {
            missed = missed_topics(&mut sides.target, &status, scope, &originals)?;
        } else {
            topics.extend(unmirrored(&status, scope, &originals));
        }
        let unknown = promoted.keys().filter(|it| !ends.contains_key(*it)).map(label);
        naming("it no longer lists", unknown)
            .map_or(Ok(Self { offsets, topics, missed }), |it| Err(CliError::Message(it)))
    }
}
