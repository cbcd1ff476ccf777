//! The evidence that a switch loses nothing. It comes from the source and the copy themselves, since
//! the brokers' figures may be one fetch old.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::MirrorScope;
use super::checks::is_in_mirror;
use super::group_offsets::GroupSnapshot;
use super::logs::{self, LogBound, PartitionOffsets, label};
use super::losses::{AcceptedLosses, SwitchLoss};
use super::mirrored::{self, is_following, names, with_problems};
use super::plan::{MirrorPlan, naming, refuse_any};
use super::replication::weaker_copies;
use super::source::{MirrorSides, at_source};
use super::time_limit::WaitLimit;
use super::topic_settings::SettingsCheck;
use crate::cli::{CliError, units};
use crate::client::groups::NamedPartition;
use crate::client::{ClientError, Cluster, TopicInfo, host};
use crate::config::MirrorState;
use crate::insight::mirrors::{MirrorStatus, MirroredTopic};
use crate::planted::{Bug, planted};
use crate::types::Uuid;

/// One look at both sides, for the topics whose switch has not begun.
#[derive(Debug)]
pub(super) struct CopySurvey {
    pub(super) status: MirrorStatus,
    /// Every broker has completed a round of group offsets that began after this time.
    pub(super) offsets_copied: Option<Instant>,
    /// The start of the last round that found all settings and ACLs in place.
    pub(super) settings_copied: Option<Instant>,
    pub(super) source_ends: PartitionOffsets,
    copy_ends: PartitionOffsets,
    /// The reason why the copy is incomplete in other ways than by lag.
    incomplete: Option<String>,
    unstable: Vec<NamedPartition>,
    /// The partitions whose copy has reached the source's end with an open transaction, although the
    /// source has none. The switch would abort it, even if the source has committed it.
    unended: Vec<String>,
}

pub(super) fn is_recreated(copy: &MirroredTopic, original: &TopicInfo) -> bool {
    copy.mirror.source_topic != Uuid::ZERO && copy.mirror.source_topic != original.id
}

/// The source's topics in scope that have no copy.
pub(super) fn unmirrored(
    status: &MirrorStatus,
    scope: &MirrorScope,
    originals: &BTreeMap<String, TopicInfo>,
) -> BTreeSet<String> {
    let known = names(status, |_| true);
    let wanted =
        originals.values().filter(|it| is_in_mirror(&status.settings, it) && scope.has(&it.name));
    wanted.map(|it| &it.name).filter(|it| !known.contains(*it)).cloned().collect()
}

/// Describes the source's topics that the target lacks, and that a switched mirror no longer takes.
pub(super) fn missed_topics(
    target: &mut Cluster,
    status: &MirrorStatus,
    scope: &MirrorScope,
    originals: &BTreeMap<String, TopicInfo>,
) -> Result<Option<String>, ClientError> {
    let local = logs::topics_by_name(target)?;
    let missed = unmirrored(status, scope, originals).into_iter();
    let problem =
        naming("only the source has these topics", missed.filter(|it| !local.contains_key(it)));
    Ok(problem.map(|it| format!("{it}; copy them with `millstream mirror create NAME --topics`")))
}

const ACCEPT_OR_RECOPY: &str = "keep the copy with `millstream mirror failover`, replace it with \
    `millstream mirror resume --recopy`, or choose others with --topics";

const UNENDED: &str = "the copy lacks the marker of a transaction that the source has ended in";

/// Refuses topics that no wait makes ready.
pub(super) fn refuse_idle(status: &MirrorStatus) -> Result<(), CliError> {
    let draining = names(status, |it| it.state == MirrorState::Draining);
    refuse_any("a reverse is unfinished for", draining, "repeat it at the other cluster")?;
    let stops = status.topics.iter().filter(|it| is_following(it)).flat_map(|topic| {
        topic.mirror.stopped.iter().map(|(index, stop)| format!("{}-{index} ({stop})", topic.name))
    });
    refuse_any("partitions are stopped", stops, ACCEPT_OR_RECOPY)?;
    let paused = names(status, |it| it.state == MirrorState::Paused);
    refuse_any("topics are paused", paused, "run `millstream mirror resume` first")
}

impl CopySurvey {
    pub(super) fn take(
        sides: &mut MirrorSides,
        scope: &MirrorScope,
        plan: &mut MirrorPlan,
    ) -> Result<Self, CliError> {
        let originals = logs::topics_by_name(&mut sides.source).map_err(at_source)?;
        // Read before the status, so that a new copy is not taken for a foreign topic.
        let local = logs::topics_by_name(&mut sides.target)?;
        let (asked, status) = (host::now(), mirrored::reread(&mut sides.target, scope)?);
        refuse_idle(&status)?;
        let is_copy = |it: &MirroredTopic| is_following(it) && !it.mirror.wants_recopy;
        let recreated = names(&status, |it| {
            is_copy(it) && originals.get(&it.name).is_some_and(|of| is_recreated(it, of))
        });
        refuse_any("the source has recreated", recreated, ACCEPT_OR_RECOPY)?;
        let mut absent = unmirrored(&status, scope, &originals);
        if status.settings.state == MirrorState::Switched {
            plan.note_all(
                "not copied, since the mirror takes no new topics",
                core::mem::take(&mut absent),
            );
        }
        let foreign = absent.iter().filter(|it| local.contains_key(*it));
        refuse_any(
            "not mirrored, since this cluster has its own topic of that name",
            foreign,
            "delete it, or choose others with --topics",
        )?;
        let topics = names(&status, is_copy);
        let theirs = logs::partitions_of(topics.iter().filter_map(|it| originals.get(it)));
        let ours = mirrored::partitions(&status, &topics);
        let (source_ends, unstable) =
            logs::ends_and_unstable(&mut sides.source, &theirs).map_err(at_source)?;
        let copy_ends = logs::bounds(&mut sides.target, &ours, LogBound::End)?;
        let copy_stable = logs::bounds(&mut sides.target, &ours, LogBound::LastStable)?;
        let unended = source_ends.iter().filter(|(at, end)| {
            copy_ends.get(*at) == Some(*end)
                && copy_stable[*at] < **end
                && unstable.binary_search(at).is_err()
        });
        let unended = unended.map(|it| label(it.0)).collect();
        let is_checked = |it: &MirroredTopic| {
            is_copy(it) && it.partitions.iter().all(|it| it.figures.is_some_and(|it| it.is_checked))
        };
        let incomplete = naming("topics are not mirrored yet", absent)
            .or_else(|| {
                naming("partitions are not mirrored yet", theirs.difference(&ours).map(label))
            })
            .or_else(|| naming("the source does not list", ours.difference(&theirs).map(label)))
            .or_else(|| {
                naming(
                    "copies are not checked against the source yet",
                    names(&status, |it| is_following(it) && !is_checked(it)),
                )
            });
        let offsets_copied = status.offsets_age.and_then(|age| asked.checked_sub(age));
        let settings_copied = status.topics_age.and_then(|age| asked.checked_sub(age));
        Ok(Self {
            status,
            offsets_copied,
            settings_copied,
            source_ends,
            copy_ends,
            incomplete,
            unstable,
            unended,
        })
    }

    /// The reason why the copy has not reached these ends of the source.
    pub(super) fn short_of(&self, ends: &PartitionOffsets) -> Option<String> {
        let lags = ends.iter().filter_map(|(at, end)| Some((at, end - self.copy_ends.get(at)?)));
        let lags = lags.filter(|it| it.1 > 0).map(|(at, lag)| format!("{} by {lag}", label(at)));
        self.incomplete.clone().or_else(|| naming("the copy lags", lags))
    }

    pub(super) fn unended(&self) -> Option<String> {
        naming(UNENDED, &self.unended)
    }

    pub(super) fn obstacle(&self) -> Option<String> {
        self.short_of(&self.source_ends)
            .or_else(|| {
                naming("the source has an open transaction in", self.unstable.iter().map(label))
                    .filter(|_| !planted(Bug::MirrorPromotesOpenTransactions))
            })
            .or_else(|| self.unended())
            .or_else(|| naming("the ends differ", changed(&self.source_ends, &self.copy_ends)))
    }
}

fn changed(ends: &PartitionOffsets, others: &PartitionOffsets) -> Vec<String> {
    ends.iter().filter(|(at, end)| others.get(*at) != Some(*end)).map(|it| label(it.0)).collect()
}

/// A period in which the source's ends have not moved.
#[derive(Debug)]
struct QuietPeriod {
    ends: PartitionOffsets,
    since: Instant,
    /// The partitions that ended the previous period.
    last_written: Vec<String>,
    /// As of the previous survey.
    unended: Vec<String>,
    groups: Option<GroupSnapshot>,
    has_offsets: bool,
}

/// Waits until the topics in scope can be switched without loss. Returns the source's ends.
pub(super) fn await_ready(
    sides: &mut MirrorSides,
    scope: &MirrorScope,
    (quiet_for, limit): (Duration, WaitLimit),
    losses: &AcceptedLosses,
    plan: &mut MirrorPlan,
) -> Result<PartitionOffsets, CliError> {
    let mut quiet = QuietPeriod::new(PartitionOffsets::new(), Vec::new());
    let mut settings = SettingsCheck::new(limit.start);
    let mut safe_topics = BTreeSet::new();
    limit.wait(|| {
        let survey = CopySurvey::take(sides, scope, plan)?;
        let new_topics = &names(&survey.status, is_following) - &safe_topics;
        if !new_topics.is_empty() {
            losses.check(SwitchLoss::Replicas, &weaker_copies(sides, &new_topics)?, plan)?;
            safe_topics.extend(new_topics);
        }
        if survey.source_ends != quiet.ends {
            settings = SettingsCheck::new(limit.start);
            quiet = QuietPeriod::new(
                survey.source_ends.clone(),
                changed(&quiet.ends, &survey.source_ends),
            );
        }
        // The marker may have been written during one survey, but then the next one has another end.
        let earlier = core::mem::replace(&mut quiet.unended, survey.unended.clone());
        refuse_any(
            UNENDED,
            earlier.iter().filter(|it| survey.unended.contains(it)),
            "copy the topic again with `millstream mirror resume --recopy --topics`, or abort the \
             transaction with `millstream mirror failover`",
        )?;
        let reason = match survey.obstacle() {
            None if quiet.ends.is_empty() => None,
            None if host::elapsed(quiet.since) < quiet_for => {
                let written =
                    naming("; stop the producers of", &quiet.last_written).unwrap_or_default();
                Some(format!(
                    "the source has not been quiet for {}{written}",
                    units::duration(quiet_for)
                ))
            }
            None => match settings.obstacle(sides, &survey) {
                None if planted(Bug::MirrorPromotesWithoutOffsets) => None,
                None => quiet.offsets_obstacle(sides, scope, &survey, losses, plan)?,
                reason => reason,
            },
            reason => reason,
        };
        Ok(reason.map(|it| with_problems(it, &survey.status)))
    })?;
    Ok(quiet.ends)
}

impl QuietPeriod {
    fn new(ends: PartitionOffsets, last_written: Vec<String>) -> Self {
        let (since, unended) = (host::now(), Vec::new());
        Self { ends, since, last_written, unended, groups: None, has_offsets: false }
    }

    fn offsets_obstacle(
        &mut self,
        sides: &mut MirrorSides,
        scope: &MirrorScope,
        survey: &CopySurvey,
        losses: &AcceptedLosses,
        plan: &mut MirrorPlan,
    ) -> Result<Option<String>, CliError> {
        let groups = match &mut self.groups {
            Some(groups) => groups,
            none => {
                none.insert(GroupSnapshot::take(sides, &survey.status.settings, &self.ends, plan)?)
            }
        };
        if !self.has_offsets {
            let reason = groups.obstacle(sides, losses, plan)?;
            self.has_offsets = reason.is_none();
            // Reading many groups takes time, so another survey precedes the switch.
            return Ok(reason.or_else(|| Some("the ends have to be read once more".to_owned())));
        }
        if let Some(reason) = groups.ahead_obstacle(sides, survey.offsets_copied, losses, plan)? {
            return Ok(Some(reason));
        }
        // A complete round covers fallen offsets. Topics outside the scope can delay it.
        let needed = scope.is_whole().then_some(self.since);
        Ok((survey.offsets_copied < needed)
            .then(|| "the last copy of group offsets is not complete".to_owned()))
    }
}
