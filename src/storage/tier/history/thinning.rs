//! Chooses the objects of the history that can be deleted.

use std::collections::BTreeSet;

use super::{EndMark, EndMarks, HistoryListing, VersionName};
use crate::types::TopicPartition;

/// The history is thinned when a partition of `__consumer_offsets` has this many versions.
pub(super) const THINNED_AT: usize = 16;
/// Versions that stay of those whose results are uploaded: the newest, and one in case of damage.
const SETTLED_KEPT: usize = 2;
/// Versions that stay of those that wait for uploads.
const PENDING_KEPT: usize = 10;

/// The state of one pass over the folder.
#[derive(Debug)]
pub(super) struct Thinning {
    /// Its `marks` are those that are not read yet.
    pub(super) listing: HistoryListing,
    pub(super) read: Vec<(String, EndMarks)>,
    /// All tiered partitions of the cluster.
    pub(super) tiered: BTreeSet<TopicPartition>,
}

impl Thinning {
    pub(super) fn is_due(&self) -> bool {
        self.listing.versions.values().any(|it| it.len() >= THINNED_AT)
    }

    /// The names to delete, once all marks are read.
    pub(super) fn surplus(self) -> Vec<String> {
        let mut all = EndMarks::default();
        self.read.iter().for_each(|(_, marks)| all.merge(marks));
        let uploaded = |id: &TopicPartition| {
            let uploaded = all.of(*id).iter().filter(|it| it.is_uploaded);
            uploaded.map(|it| it.trusted_number(all.of(*id))).max().unwrap_or(0)
        };
        let settled = self.tiered.iter().map(uploaded).min().unwrap_or(u64::MAX);
        let is_needed = |(id, marks): (&TopicPartition, &Vec<EndMark>)| {
            let is_superseded = |mark| all.of(*id).iter().any(|it| it.supersedes(mark));
            self.tiered.contains(id) && !marks.iter().all(is_superseded)
        };
        let marks = self.read.into_iter().filter(|(_, marks)| !marks.0.iter().any(is_needed));
        let versions = self.listing.versions.into_values().flat_map(|it| thin(it, settled));
        versions.map(|it| it.to_string()).chain(marks.map(|(name, _)| name)).collect()
    }
}

/// Returns the surplus of one partition's versions. The pending ones that stay are evenly spaced.
/// They include the oldest, so that the uploads reach one however far they lag.
fn thin(mut versions: Vec<VersionName>, settled: u64) -> Vec<VersionName> {
    let mut pending = versions.split_off(versions.partition_point(|it| it.number <= settled));
    versions.truncate(versions.len().saturating_sub(SETTLED_KEPT));
    while pending.len() > PENDING_KEPT {
        let gap = |at: &usize| pending[at + 1].number - pending[at - 1].number;
        let densest = (1..pending.len() - 1).min_by_key(gap).expect("there are more than two");
        versions.push(pending.remove(densest));
    }
    versions
}
