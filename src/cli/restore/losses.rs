//! The losses that a restore refuses until `--accept-loss` names them.
//!
//! Going back to the start would avoid the loss of results, but most clusters have a topic that is
//! not tiered, and all their groups would then process years of records again. Only the operator
//! knows which groups write to such a topic.

use clap::{Args, ValueEnum};

use crate::cli::{CliError, units};
use crate::metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use crate::migration::{MissingEvidence, RestorePlan};

/// A message names at most this many groups or topics.
const NAMED_MAX: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum RestoreLoss {
    /// Groups do not process the records again whose results may be lost, as in topics that are not tiered
    Results,
    /// The bucket lacks the offsets of some groups, which begin where their auto.offset.reset says
    GroupOffsets,
    /// Topics keep one replica when brokers join, whatever they had before
    Replicas,
}

#[derive(Debug, Args)]
pub(super) struct LossChoices {
    /// Send this group back to its first restored records, or with '*' all whose results may be
    /// lost; may be given several times
    #[arg(long, value_name = "GROUP")]
    rewind: Vec<String>,
    /// Restore in spite of these losses
    #[arg(long, value_name = "LOSS", value_delimiter = ',')]
    accept_loss: Vec<RestoreLoss>,
}

fn listed(names: &[&str]) -> String {
    let shown = names[..names.len().min(NAMED_MAX)].join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// A sentence about each internal topic whose groups the bucket does not have in full.
pub(super) fn missing_groups(plan: &RestorePlan) -> impl Iterator<Item = String> {
    let missing =
        [(plan.missing_offsets, OFFSETS_TOPIC), (plan.missing_share_partitions, SHARE_STATE_TOPIC)];
    missing.into_iter().filter(|(count, _)| *count > 0).map(|(count, topic)| {
        let partitions = units::count(count as u64, "partition");
        format!("the bucket lacks the groups in {partitions} of {topic}")
    })
}

/// Says where results may be lost, and so which groups need `--rewind`.
fn groups_to_rewind(plan: &RestorePlan) -> String {
    let cause = match plan.missing_evidence {
        Some(MissingEvidence::ConfirmedMarks) => {
            "The bucket does not prove that they were uploaded: it is from a release before format \
             version 16, or from soon after an upgrade or the first commit"
        }
        Some(MissingEvidence::NewestTopics) => {
            "The newest backup of the metadata is damaged, and may have had further topics"
        }
        None => {
            let topics = Vec::from_iter(plan.incomplete_topics.iter().map(String::as_str));
            return format!(
                "These topics do not get all their records back: {}. Add --rewind GROUP for each \
                 group that writes to one of them",
                listed(&topics)
            );
        }
    };
    format!("{cause}. Add --rewind GROUP for each group that writes to any topic")
}

impl LossChoices {
    pub(super) fn accepts(&self, loss: RestoreLoss) -> bool {
        self.accept_loss.contains(&loss)
    }

    /// Applies `--rewind`. A mistyped name fails, since the intended group would skip records.
    pub(super) fn rewind(&self, plan: &mut RestorePlan) -> Result<(), String> {
        for name in &self.rewind {
            let groups = if name == "*" { plan.groups_that_may_skip() } else { vec![&**name] };
            for group in Vec::from_iter(groups.into_iter().map(str::to_owned)) {
                if !plan.rewind_to_start(&group) {
                    return Err(format!(
                        "--rewind {group}: the bucket has no offsets of this group"
                    ));
                }
            }
        }
        Ok(())
    }

    /// The reasons for which the plan must not be executed, each with its remedy.
    /// `takes_newest` is set by `--offsets newest`, which names the loss of results too.
    pub(super) fn refusals(&self, plan: &RestorePlan, takes_newest: bool) -> Vec<String> {
        let (mut refusals, groups) = (Vec::new(), plan.groups_that_may_skip());
        if !groups.is_empty() && !takes_newest && !self.accepts(RestoreLoss::Results) {
            refusals.push(format!(
                "groups would skip records whose results may be lost: {}. {}, and --accept-loss \
                 results if the others do not. --rewind '*' lets all of these groups process their \
                 records again",
                listed(&groups),
                groups_to_rewind(plan)
            ));
        }
        if !self.accepts(RestoreLoss::GroupOffsets) {
            refusals.extend(missing_groups(plan).map(|problem| {
                format!(
                    "{problem}, and they would skip records if they begin at the end. Add \
                     --accept-loss group-offsets, and set their offsets with `millstream groups \
                     reset-offsets` before they start"
                )
            }));
        }
        refusals
    }

    pub(super) fn check(&self, plan: &RestorePlan, takes_newest: bool) -> Result<(), CliError> {
        match self.refusals(plan, takes_newest).as_slice() {
            [] => Ok(()),
            refusals => Err(failure!("nothing was restored: {}", refusals.join("\nAlso, "))),
        }
    }
}
