//! Claims: a job marks the partition that it works on, so that no other machine has to ask the job.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Claim {
    /// A compaction has exclusive use of the sealed segments.
    Compaction,
    /// A move to another log directory has exclusive use of the sealed segments.
    Move,
    /// A truncation has exclusive use of the sealed segments.
    Cut,
    /// A truncation is queued or running. Appends are refused.
    Truncation,
    /// A move is in its last stages. Appends wait.
    MoveEnd,
    /// A move has ended, and the partition is not yet in the lane of its directory. Appends wait.
    LaneChange,
    /// The log is being sealed, so that its directory can be set aside.
    Sealing,
    /// A new log start offset is logged, but not yet durable.
    LogStart,
}

impl Claim {
    pub(super) fn takes_segments(self) -> bool {
        matches!(self, Self::Compaction | Self::Move | Self::Cut)
    }

    #[inline]
    pub(super) fn bit(self) -> u8 {
        1 << self as u8
    }
}
