//! `millstream mirror reverse`. "Source" and "target" keep the meanings that they had before it.
//!
//! A topic passes these states, and is never writable on both sides unless it began so:
//!
//! | at the source | at the target | next step |
//! |---|---|---|
//! | writable | `copying`, or `switched` earlier | refuse records |
//! | `draining` | the same | wait for the source's transactions |
//! | `paused` | `copying` | promote |
//! | `paused` | `switched` | compare the logs |
//! | `copying` | `switched` | none |

use core::ops::Range;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Args;

use super::checks::{may_read, require_mirroring};
use super::divergence::{offsets_row, only_in_old};
use super::group_offsets::{GroupSnapshot, lower_at_source, note_late_commits};
use super::logs::{self, LogBound, PartitionOffsets};
use super::losses::{AcceptedLosses, SwitchLoss};
use super::mirrored::{self, ChangeMode, SettingChanges, is_following, names, set, with_problems};
use super::plan::{MirrorPlan, naming, refuse_any, topic_count};
use super::readiness::{self, CopySurvey};
use super::replication::weaker_copies;
use super::source::{CLUSTER_ID, MirrorDraft, MirrorSides, at_source, cluster_id, other_cluster};
use super::time_limit::WaitLimit;
use super::topic_settings::SettingsCheck;
use super::{MirrorScope, SwitchArgs, direction, promote, recopy};
use crate::cli::failure::conclude;
use crate::cli::json::Json;
use crate::cli::{CliError, timestamp};
use crate::client::groups::NamedPartition;
use crate::client::host;
use crate::config::{MirrorState, SecurityProtocol, StoredMirror, TopicMirror};
use crate::insight::mirrors::{MirrorStatus, MirroredTopic};

/// The source refuses records by then, so this covers only the replication of its last ones.
const QUIET_FOR: Duration = Duration::from_secs(1);
const ADDRESSES_MAX: usize = 10;

/// Make the copies writable, and turn the source into their mirror
///
/// Both clusters must run Millstream, and the command needs ALTER on both. The source becomes read-only
/// first, so nothing is lost. It gets a mirror of the same name; reverse that one to go back. Without
/// --execute the command only shows its plan. The exit code is 3 if the source has a topic that was
/// never copied.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  millstream mirror reverse sites --bootstrap west:9092 --execute
  millstream mirror reverse sites --profile west --source-config east-admin.properties \\
      --target-config west-reader.properties --topics orders --execute")]
pub(super) struct ReverseArgs {
    /// Where this command reaches the old source [default: from --source-config, or the mirror's source]
    #[arg(long, value_name = "HOST:PORT")]
    source: Option<String>,
    /// Client properties with which this command logs in at the old source
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
    /// Where the old source reaches this cluster [default: from --target-config, from an earlier
    /// reverse, or the advertised addresses]
    #[arg(long, value_name = "HOST:PORT")]
    target: Option<String>,
    /// Client properties that the old source stores to read this cluster [default: those of an earlier
    /// reverse, or no TLS and no login]
    #[arg(long, value_name = "FILE")]
    target_config: Option<PathBuf>,
    /// Delete the old source's topics that have diverged since a failover, and copy them again
    #[arg(long)]
    recopy: bool,
    #[command(flatten)]
    losses: AcceptedLosses,
    #[command(flatten)]
    switch: SwitchArgs,
}

struct Reversal<'a> {
    sides: MirrorSides,
    scope: &'a MirrorScope,
    limit: WaitLimit,
    losses: &'a AcceptedLosses,
    plan: MirrorPlan,
}

/// The topics in scope that both sides have.
struct ReversalStage {
    forward: MirrorStatus,
    /// The state at the source. `Switched` also stands for an ordinary topic.
    at_source: BTreeMap<String, MirrorState>,
}

impl ReversalStage {
    /// The id of one of [`Self::topics`] at the target.
    fn id_of(&self, topic: &str) -> &str {
        let topics = &self.forward.topics;
        &topics[topics.binary_search_by_key(&topic, |it| &it.name).expect("the target has it")].id
    }

    fn topics(&self, is_wanted: impl Fn(MirrorState, &MirroredTopic) -> bool) -> BTreeSet<String> {
        names(&self.forward, |it| {
            self.at_source.get(&it.name).is_some_and(|state| is_wanted(*state, it))
        })
    }
}

pub(super) fn run(args: &ReverseArgs) -> Result<(), CliError> {
    let SwitchArgs { scope, execute, wait, report } = &args.switch;
    let (mut target, mut plan) =
        (report.bootstrap.cluster()?, MirrorPlan::new(&scope.name, report.json));
    let status = mirrored::read(&mut target, scope)?;
    readiness::refuse_idle(&status)?;
    require_mirroring(&mut target, "the target")?;
    let mut access = MirrorDraft::read(
        "source",
        args.source.as_deref(),
        args.source_config.as_deref(),
        &mut plan,
    )?;
    access.set_default(StoredMirror::BOOTSTRAP, &status.source);
    let (mut source, id) = access.connect(&target)?;
    if let Some(problem) = other_cluster(&status.settings, &id) {
        bail!("{problem}; fill a new cluster with `millstream mirror create`");
    }
    require_mirroring(&mut source, "the source")?;
    let unordered = direction::check(&mut source, &status)?;
    let mut reversal = Reversal {
        sides: MirrorSides { source, target },
        scope,
        limit: WaitLimit::new(*wait),
        losses: &args.losses,
        plan,
    };
    let way_back = reversal.check_way_back(args, &status)?;
    let diverged = reversal.describe(args)?;
    direction::refuse_deletion(&unordered, &diverged)?;
    if !execute {
        return reversal.plan.not_executed();
    }
    if !args.recopy {
        refuse_diverged(&diverged).map_err(|error| failure!("{error}; nothing was changed"))?;
    }
    reversal.prepare(&way_back)?;
    let count = reversal.turn(&diverged).map_err(|error| {
        failure!(
            "{error}; the source's topics may be read-only now: run this command again to finish"
        )
    })?;
    let missed = reversal.missed_topics().map_err(|error| {
        let doubt = format!("the topics are reversed, but the source may have others: {error}");
        CliError::Unjudged(vec![doubt])
    })?;
    missed.iter().for_each(|it| reversal.plan.note(it.clone()));
    let summary = format!(
        "reversed {}: their clients belong at this cluster, and the old source mirrors it",
        topic_count(count)
    );
    conclude(missed.is_some(), &[], reversal.plan.executed(&summary))
}

fn refuse_diverged(topics: &BTreeSet<String>) -> Result<(), CliError> {
    let remedy =
        "save the records that only it has and add --recopy, or choose others with --topics";
    refuse_any("the old source has diverged in", topics, remedy)
}

impl Reversal<'_> {
    /// Returns the settings of the source's mirror.
    fn check_way_back(
        &mut self,
        args: &ReverseArgs,
        forward: &MirrorStatus,
    ) -> Result<SettingChanges, CliError> {
        let (name, MirrorSides { source, target }) = (&self.scope.name, &mut self.sides);
        let mut draft = MirrorDraft::read(
            "target",
            args.target.as_deref(),
            args.target_config.as_deref(),
            &mut self.plan,
        )?;
        let (id, mut is_new_route) = (cluster_id(target)?, true);
        if let Some(back) = mirrored::find(source, name).map_err(at_source)? {
            if back.settings.source.cluster_id != id {
                bail!(
                    "the source has its own mirror {name} of a third cluster: switch and \
                     delete that first"
                );
            }
            if back.settings.state == MirrorState::Paused {
                bail!(
                    "mirror {name} is paused at the source: run `millstream mirror resume {name}` there"
                );
            }
            is_new_route =
                draft.has_login() || draft.addresses().is_some_and(|it| it != back.source);
            draft.complete_from(&back);
        } else {
            if target.connector().protocol != SecurityProtocol::Plaintext
                && !draft.has_login()
                && draft.addresses().is_none()
            {
                bail!(
                    "add --target-config FILE with a login that may read this cluster: the \
                     source stores it, and never gets this command's own"
                );
            }
            let advertised =
                Vec::from_iter(target.brokers()?.values().take(ADDRESSES_MAX).cloned());
            draft.set_default(StoredMirror::BOOTSTRAP, advertised.join(","));
            draft.complete_from(forward);
            // Only one of the two mirrors takes new topics at any time.
            draft.set(StoredMirror::STATE, MirrorState::Switched.name());
        }
        draft.set(CLUSTER_ID, &id);
        draft.settings(name)?;
        mirrored::alter_mirror(source, name, &draft.changes(), ChangeMode::Validate)
            .map_err(at_source)?;
        if is_new_route {
            let (mut reader, found) = draft.connect(target)?;
            if found != id {
                bail!("--target leads to the cluster {found:?}, and this one is {id:?}");
            }
            draft.check(name, &mut reader, &mut self.plan)?;
        }
        self.plan.note(format!(
            "the old source will read this cluster at {}",
            draft.addresses().unwrap_or_default()
        ));
        Ok(draft.changes())
    }

    fn stage(&mut self) -> Result<ReversalStage, CliError> {
        let mut forward = mirrored::reread(&mut self.sides.target, self.scope)?;
        let originals = logs::topics_by_name(&mut self.sides.source).map_err(at_source)?;
        let present = names(&forward, |it| originals.contains_key(&it.name));
        let mut states =
            BTreeMap::from_iter(present.into_iter().map(|it| (it, MirrorState::Switched)));
        for mirror in
            self.sides.source.through_failover(MirrorStatus::read_all).map_err(at_source)?
        {
            let copies = mirror
                .topics
                .iter()
                .filter(|it| !it.is_switched() && states.contains_key(&it.name));
            let copies = Vec::from_iter(copies);
            let busy = copies.iter().filter(|it| {
                mirror.name() != self.scope.name || it.state == MirrorState::Switching
            });
            let problem = format!("the source's mirror {} has not switched", mirror.name());
            refuse_any(&problem, busy.map(|it| &it.name), "finish that first")?;
            states.extend(copies.iter().map(|it| (it.name.clone(), it.mirror.state)));
        }
        forward.topics.retain(|it| {
            let has_begun = states.get(&it.name).is_some_and(|it| *it != MirrorState::Switched);
            has_begun || !mirrored::is_inherited(&forward.settings, it)
        });
        // A topic that ACLs hide would stay writable at the source.
        for name in names(&forward, |it| !states.contains_key(&it.name)) {
            match self.sides.source.topic(&name, false) {
                Err(error) if error.is_denial() => return Err(at_source(error)),
                _ => self.plan.note(format!(
                    "the source lacks {name}, and copies it anew after a reverse without --topics"
                )),
            }
        }
        Ok(ReversalStage { forward, at_source: states })
    }

    fn missed_topics(&mut self) -> Result<Option<String>, CliError> {
        let MirrorSides { source, target } = &mut self.sides;
        let originals = logs::topics_by_name(source).map_err(at_source)?;
        let forward = mirrored::reread(target, self.scope)?;
        if forward.settings.state != MirrorState::Switched {
            return Ok(None);
        }
        Ok(readiness::missed_topics(target, &forward, self.scope, &originals)?)
    }

    fn source_partitions(
        &mut self,
        topics: &BTreeSet<String>,
    ) -> Result<BTreeSet<NamedPartition>, CliError> {
        let originals = logs::topics_by_name(&mut self.sides.source).map_err(at_source)?;
        Ok(logs::partitions_of(topics.iter().filter_map(|it| originals.get(it))))
    }

    fn source_only(
        &mut self,
        stage: &ReversalStage,
        topics: &BTreeSet<String>,
    ) -> Result<BTreeMap<NamedPartition, Range<i64>>, CliError> {
        let (theirs, ours) =
            (self.source_partitions(topics)?, mirrored::partitions(&stage.forward, topics));
        let MirrorSides { source, target } = &mut self.sides;
        // A user who could begin without READ must be able to finish. The brokers compare the logs too.
        let is_closed = topics.iter().all(|it| stage.at_source[it] == MirrorState::Paused);
        if is_closed
            && !(may_read(target, topics)? && may_read(source, topics).map_err(at_source)?)
        {
            return Ok(BTreeMap::new());
        }
        let mut found = only_in_old(source, target, &(&theirs & &ours))?;
        found.extend(recopy::ranges(source, &(&theirs - &ours)).map_err(at_source)?);
        Ok(found)
    }

    /// Prints the plan. Returns the topics that have diverged since their switch.
    fn describe(&mut self, args: &ReverseArgs) -> Result<BTreeSet<String>, CliError> {
        let stage = self.stage()?;
        let switched = stage.topics(|state, it| state != MirrorState::Copying && !is_following(it));
        let mut only = self.source_only(&stage, &switched)?;
        // The source will end such a transaction with another marker than the switch has written.
        let partitions = self.source_partitions(&switched)?;
        let (ends, unstable) =
            logs::ends_and_unstable(&mut self.sides.source, &partitions).map_err(at_source)?;
        for at in &unstable {
            only.entry(at.clone()).or_insert(ends[at]..ends[at]);
        }
        let diverged = BTreeSet::from_iter(only.keys().map(|it| it.0.clone()));
        let rows = stage.forward.topics.iter().filter_map(|it| {
            let step = match stage.at_source.get(&it.name)? {
                _ if diverged.contains(&it.name) => "recopy",
                _ if is_following(it) => "promote, then mirror back",
                MirrorState::Copying => "none",
                _ => "mirror back",
            };
            Some(Json::object([
                ("topic", Json::text(&it.name)),
                ("state", Json::text(it.state.name())),
                ("step", Json::text(step)),
            ]))
        });
        self.plan.table(
            "topics",
            "These topics become read-only at the old source, and writable here",
            rows,
        );
        self.plan.table(
            "source_only",
            "Only the old source has these offsets",
            only.iter().map(offsets_row),
        );
        self.plan.note_all(
            "the old source has a transaction that is open since the switch in",
            unstable.iter().map(logs::label),
        );
        if args.recopy {
            let partitions = self.source_partitions(&diverged)?;
            let deleted = recopy::ranges(&mut self.sides.source, &partitions).map_err(at_source)?;
            self.plan.table(
                "deleted",
                "These records are deleted at the old source, which then copies ours",
                deleted.iter().map(offsets_row),
            );
        } else {
            self.plan.note_all(
                "these topics need --recopy, which deletes them at the old source",
                &diverged,
            );
        }
        promote::describe_waits(&mut self.sides, self.scope, self.losses, &mut self.plan)?;
        Ok(diverged)
    }

    /// The steps during which the source still takes writes.
    fn prepare(&mut self, way_back: &SettingChanges) -> Result<(), CliError> {
        let (scope, mut first_ends) = (self.scope, None);
        let mut settings = SettingsCheck::new(self.limit.start);
        self.limit.wait(|| {
            let survey = CopySurvey::take(&mut self.sides, scope, &mut self.plan)?;
            let ends = first_ends.get_or_insert_with(|| survey.source_ends.clone());
            let reason = survey
                .short_of(ends)
                .or_else(|| survey.unended())
                .or_else(|| settings.obstacle(&mut self.sides, &survey));
            Ok(reason.map(|it| with_problems(it, &survey.status)))
        })?;
        // A group whose offsets never arrive must not leave the source read-only.
        let (stage, ends) = (self.stage()?, first_ends.unwrap_or_default());
        let weaker = weaker_copies(&mut self.sides, &names(&stage.forward, is_following))?;
        self.losses.check(SwitchLoss::Replicas, &weaker, &mut self.plan)?;
        let mut groups =
            GroupSnapshot::take(&mut self.sides, &stage.forward.settings, &ends, &mut self.plan)?;
        groups.ignore_pending(&mut self.sides.source).map_err(at_source)?;
        self.limit.wait(|| groups.obstacle(&mut self.sides, self.losses, &mut self.plan))?;
        self.limit.wait(|| {
            let round_began =
                CopySurvey::take(&mut self.sides, scope, &mut self.plan)?.offsets_copied;
            groups.ahead_obstacle(&mut self.sides, round_began, self.losses, &mut self.plan)
        })?;
        let topics = stage.topics(|_, _| true);
        let source = &mut self.sides.source;
        mirrored::alter_mirror(source, &scope.name, way_back, ChangeMode::Apply)
            .map_err(at_source)?;
        mirrored::await_brokers(source, scope, self.limit, |_| None)?;
        let back = mirrored::reread(source, scope)?;
        let mut reader = source.mirror_source(&back.settings)?;
        let visible =
            reader.patience().retry(|| logs::topics_by_name(&mut reader)).map_err(|error| {
                failure!(
                    "the source's brokers cannot read this cluster: {error}; see --target and \
                --target-config"
                )
            })?;
        let hidden = topics.iter().filter(|it| !visible.contains_key(*it));
        refuse_any(
            "the user of --target-config may not read",
            hidden,
            "allow READ and DESCRIBE_CONFIGS",
        )
    }

    /// Returns the number of reversed topics. `replaced` are those that the plan deletes.
    fn turn(&mut self, replaced: &BTreeSet<String>) -> Result<usize, CliError> {
        let (scope, limit) = (self.scope, self.limit);
        if scope.is_whole() {
            mirrored::set_mirror_state(
                &mut self.sides.target,
                scope,
                MirrorState::Switched,
                limit,
            )?;
        }
        let stage = self.stage()?;
        let topics = stage.topics(|_, _| true);
        self.close_source(&stage, replaced)?;
        let ends = readiness::await_ready(
            &mut self.sides,
            scope,
            (Duration::ZERO, limit),
            self.losses,
            &mut self.plan,
        )?;
        mirrored::switch(&mut self.sides.target, scope, &topics, limit)?;
        note_late_commits(&mut self.sides, &stage.forward.settings, &ends, &mut self.plan);
        self.mirror_back(replaced, &ends)?;
        if scope.is_whole() {
            mirrored::set_mirror_state(&mut self.sides.source, scope, MirrorState::Copying, limit)?;
        }
        Ok(topics.len())
    }

    fn close_source(
        &mut self,
        stage: &ReversalStage,
        replaced: &BTreeSet<String>,
    ) -> Result<(), CliError> {
        let (scope, limit) = (self.scope, self.limit);
        let writable = stage.topics(|state, _| state == MirrorState::Switched);
        let draining = &writable | &stage.topics(|state, _| state == MirrorState::Draining);
        let partitions = self.source_partitions(&(&draining - replaced))?;
        let source = &mut self.sides.source;
        let marks = |topic: &str| {
            vec![
                set(TopicMirror::NAME, &scope.name),
                set(TopicMirror::SOURCE_TOPIC, stage.id_of(topic)),
                set(TopicMirror::SINCE, timestamp::now().get()),
                set(TopicMirror::STATE, MirrorState::Draining.name()),
            ]
        };
        for mode in [ChangeMode::Validate, ChangeMode::Apply] {
            mirrored::alter_topics(source, &writable, mode, marks).map_err(at_source)?;
        }
        mirrored::await_state(source, scope, &draining, MirrorState::Draining, limit)?;
        // A batch that still waits for its replicas may open a transaction, so the ends must rest too.
        let mut quiet = (PartitionOffsets::new(), host::now());
        limit.wait(|| {
            let (ends, unstable) =
                logs::ends_and_unstable(source, &partitions).map_err(at_source)?;
            if ends != quiet.0 {
                quiet = (ends, host::now());
            }
            let is_moving = !partitions.is_empty() && host::elapsed(quiet.1) < QUIET_FOR;
            let open =
                naming("the source has an open transaction in", unstable.iter().map(logs::label));
            Ok(open.or_else(|| is_moving.then(|| "the source's ends still move".to_owned())))
        })?;
        mirrored::set_state(source, &draining, MirrorState::Paused, ChangeMode::Apply)
            .map_err(at_source)?;
        mirrored::await_state(source, scope, &draining, MirrorState::Paused, limit)
    }

    /// `promoted` has the ends at which this run has switched.
    fn mirror_back(
        &mut self,
        replaced: &BTreeSet<String>,
        promoted: &PartitionOffsets,
    ) -> Result<(), CliError> {
        let (scope, limit, stage) = (self.scope, self.limit, self.stage()?);
        let kept =
            &stage.topics(|state, it| state == MirrorState::Paused && it.is_switched()) - replaced;
        let partitions = self.source_partitions(&kept)?;
        let ends =
            logs::bounds(&mut self.sides.source, &partitions, LogBound::End).map_err(at_source)?;
        let unproven = ends
            .iter()
            .filter(|(at, end)| promoted.get(*at) != Some(*end))
            .map(|it| it.0.0.clone());
        // The plan has not named these records, so even --recopy leaves them to the next run.
        let diverged = BTreeSet::from_iter(
            self.source_only(&stage, &unproven.collect())?.into_keys().map(|it| it.0),
        );
        let earlier = ends
            .into_iter()
            .filter(|(at, _)| !promoted.contains_key(at) && !diverged.contains(&at.0));
        lower_at_source(
            &mut self.sides,
            &stage.forward.settings,
            &earlier.collect(),
            &mut self.plan,
        )?;
        let continued = &kept - &diverged;
        direction::count_switch(&mut self.sides, &stage.forward, &continued)?;
        let source = &mut self.sides.source;
        // A copy may have been replaced by `resume --recopy` since its source was closed, and then has
        // another id. The logs have been compared with that new one.
        let follows = |topic: &str| {
            vec![
                set(TopicMirror::SOURCE_TOPIC, stage.id_of(topic)),
                set(TopicMirror::STATE, MirrorState::Copying.name()),
            ]
        };
        mirrored::alter_topics(source, &continued, ChangeMode::Apply, follows)
            .map_err(at_source)?;
        let before = mirrored::reread(source, scope)?;
        recopy::replace(source, scope, &before, replaced, limit)?;
        refuse_diverged(&diverged)?;
        let topics = stage.topics(|_, it| it.is_switched());
        let is_settled = |it: &MirroredTopic| {
            it.state == MirrorState::Copying
                && !it.mirror.wants_recopy
                && it
                    .partitions
                    .iter()
                    .all(|it| it.stop.is_some() || it.figures.is_some_and(|it| it.is_checked))
        };
        mirrored::await_brokers(source, scope, limit, |back| {
            naming("the old source does not copy yet", topics.difference(&names(back, is_settled)))
        })?;
        let stopped = names(&mirrored::reread(source, scope)?, |it| it.stopped_partitions() > 0);
        refuse_any(
            "the old source has stopped",
            stopped.intersection(&topics),
            "see `millstream mirror status` there",
        )
    }
}
