//! The counters of a mirrored run.

use crate::config::StopCause;

/// The causes that every large set of runs has.
const USUAL_CAUSES: [StopCause; 4] =
    [StopCause::OtherCluster, StopCause::Recreated, StopCause::Diverged, StopCause::Overtaken];

/// The progress of a switch, at which a fault may be aimed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SwitchStep {
    Decided,
    /// A leader has appended an abort marker or the reset.
    Appended,
    Committed,
    Switched,
}

impl SwitchStep {
    pub(crate) const ALL: [Self; 4] =
        [Self::Decided, Self::Appended, Self::Committed, Self::Switched];
}

/// Counts of the events at the first target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MirrorCounts {
    pub(crate) batches: u64,
    pub(crate) gaps: u64,
    pub(crate) starts_inside_batches: u64,
    pub(crate) offsets: u64,
    pub(crate) recopies: u64,
    pub(crate) switches: u64,
    pub(crate) promotions: u64,
    pub(crate) reversals: u64,
    pub(crate) killed_commands: u64,
    pub(crate) carried_positions: u64,
    pub(crate) aborts: u64,
    pub(crate) refused_writes: u64,
    pub(crate) reused_ids: u64,
    pub(crate) hidden_batches: u64,
    pub(crate) aimed_faults: [u64; SwitchStep::ALL.len()],
    stops: [u64; USUAL_CAUSES.len() + 1],
}

impl MirrorCounts {
    pub(crate) fn count_stop(&mut self, cause: StopCause) {
        self.stops[USUAL_CAUSES.iter().take_while(|it| **it != cause).count()] += 1;
    }

    pub(crate) fn named(self) -> impl Iterator<Item = (String, u64)> {
        let counts = [
            ("batches copied", self.batches),
            ("gaps copied", self.gaps),
            ("log starts inside a batch", self.starts_inside_batches),
            ("group offsets copied", self.offsets),
            ("topics copied again", self.recopies),
            ("topics switched", self.switches),
            ("promotions", self.promotions),
            ("reverses", self.reversals),
            ("commands killed", self.killed_commands),
            ("positions carried over by a command", self.carried_positions),
            ("transactions aborted by a switch", self.aborts),
            ("writes refused", self.refused_writes),
            ("new producers with a copied id", self.reused_ids),
            ("aborted batches hidden", self.hidden_batches),
        ];
        let steps = SwitchStep::ALL.map(|step| format!("faults at the step {step:?}"));
        let causes = USUAL_CAUSES.map(|cause| format!("stops as {cause:?}"));
        let causes = causes.into_iter().chain(["other stops".to_owned()]);
        let all = counts.into_iter().map(|(name, count)| (name.to_owned(), count));
        let all = all.chain(steps.into_iter().zip(self.aimed_faults)).chain(causes.zip(self.stops));
        all.map(|(name, count)| (format!("mirrors: {name}"), count))
    }
}
