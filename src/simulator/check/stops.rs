//! A mirrored partition stops exactly if it has cause.

use super::faithful;
use crate::config::{MirrorStop, StopCause};
use crate::mirrors::{CommittedLog, LogHistory};
use crate::model::Cleanup;

/// The truth about a partition and its source.
pub(crate) struct CopyFacts<'a> {
    pub(crate) copy: &'a LogHistory,
    pub(crate) source: &'a LogHistory,
    pub(crate) cleanup: Cleanup,
    pub(crate) is_other_cluster: bool,
    /// Set if the source no longer has the topic with the copied id.
    pub(crate) is_gone: bool,
}

impl CopyFacts<'_> {
    /// Whether an unclean election has lost committed batches that a copy up to `stop` may have.
    fn has_lost_records(&self, stop: &MirrorStop) -> bool {
        let loses = |(newer, older): (&CommittedLog, &CommittedLog)| {
            let last = older.batches.iter().rfind(|it| it.end() <= stop.at);
            last.is_some_and(|it| newer.original_of(it, false).is_none())
        };
        self.source.versions().zip(self.source.versions().skip(1)).any(loses)
    }
}

pub(crate) fn check_cause(facts: &CopyFacts<'_>, stop: &MirrorStop) -> Result<(), String> {
    let has_cause = match stop.cause {
        StopCause::OtherCluster => facts.is_other_cluster,
        StopCause::Recreated | StopCause::Missing => facts.is_gone,
        StopCause::Truncated | StopCause::Diverged => facts.is_gone || facts.has_lost_records(stop),
        StopCause::Overtaken => stop.at < stop.source && stop.source <= facts.source.start,
        StopCause::Compacted => facts.cleanup == Cleanup::CompactionAndExpiry,
        StopCause::OldFormat | StopCause::Damaged => false,
    };
    if has_cause { Ok(()) } else { Err(format!("stops without cause: {stop:?}")) }
}

/// Checks a partition that has not stopped by the end of the run.
pub(crate) fn check_running(facts: &CopyFacts<'_>) -> Result<(), String> {
    if facts.is_gone {
        return Err("does not stop, although its source is gone".to_owned());
    }
    faithful::check_version(facts.copy, (facts.source.start, facts.source.log()), facts.cleanup)
        .map_err(|what| format!("does not stop, although it {what}"))
}
