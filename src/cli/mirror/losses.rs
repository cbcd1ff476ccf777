//! The losses that a switch refuses until `--accept-loss` names them.

use clap::{Args, ValueEnum};

use super::plan::{MirrorPlan, refuse_any};
use crate::cli::CliError;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum SwitchLoss {
    /// A topic has fewer replicas here than at the source, or a lower min.insync.replicas
    Replicas,
    /// A group that is in use here, or is ahead here, keeps other offsets than it has at the source
    GroupOffsets,
}

#[derive(Debug, Args)]
pub(super) struct AcceptedLosses {
    /// Switch in spite of these losses
    #[arg(long, value_name = "LOSS", value_delimiter = ',')]
    accept_loss: Vec<SwitchLoss>,
}

impl SwitchLoss {
    pub(super) fn problem(self) -> &'static str {
        match self {
            Self::Replicas => "topics are less safe here than at the source",
            Self::GroupOffsets => {
                "groups are in use or ahead here, and do not get the source's offsets"
            }
        }
    }

    fn remedy(self) -> &'static str {
        match self {
            Self::Replicas => {
                "give them more replicas or a higher min.insync.replicas here, or add --accept-loss \
                 replicas"
            }
            Self::GroupOffsets => {
                "stop their consumers here and lower their offsets with `millstream groups \
                 reset-offsets`, or add --accept-loss group-offsets to keep the offsets that they \
                 have here"
            }
        }
    }
}

impl AcceptedLosses {
    pub(super) fn has(&self, loss: SwitchLoss) -> bool {
        self.accept_loss.contains(&loss)
    }

    /// Names the `items` that suffer an accepted loss, and fails for any other.
    pub(super) fn check<'a>(
        &self,
        loss: SwitchLoss,
        items: impl IntoIterator<Item = &'a String>,
        plan: &mut MirrorPlan,
    ) -> Result<(), CliError> {
        if !self.has(loss) {
            return refuse_any(loss.problem(), items, loss.remedy());
        }
        plan.note_all(&format!("warning: {}", loss.problem()), items);
        Ok(())
    }

    /// Adds the outcome of [`Self::check`] to a plan that is not executed.
    pub(super) fn foresee<'a>(
        &self,
        loss: SwitchLoss,
        items: impl IntoIterator<Item = &'a String>,
        plan: &mut MirrorPlan,
    ) {
        if let Err(refusal) = self.check(loss, items, plan) {
            plan.note(format!("the switch is refused: {refusal}"));
        }
    }
}
