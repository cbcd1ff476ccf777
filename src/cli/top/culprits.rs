//! The nodes and log directories that delayed produce requests between two refreshes.

use std::collections::BTreeMap;

use crate::cli::table::Table;
use crate::cli::units;
use crate::runtime::Status;
use crate::types::ColdSort as _;

const ROWS_MAX: usize = 5;

/// `looks` has the earlier and the later status of each node. Returns no text without delays.
pub(super) fn table<'a>(looks: impl IntoIterator<Item = (&'a Status, &'a Status)>) -> String {
    let mut sums = BTreeMap::<_, (u64, u64)>::new();
    for (before, now) in looks {
        for delayed in &now.delayed {
            let earlier = before.delayed.iter().find(|it| it.culprit.is_same(&delayed.culprit));
            let (requests, nanos) = earlier.map_or((0, 0), |it| (it.requests, it.sum_nanos));
            if delayed.requests > requests {
                let sum = sums.entry(&delayed.culprit).or_default();
                sum.0 = sum.0.saturating_add(delayed.requests - requests);
                sum.1 = sum.1.saturating_add(delayed.sum_nanos.wrapping_sub(nanos));
            }
        }
    }
    let mut rows = Vec::from_iter(sums);
    rows.cold_sort_by_key(|(_, (_, nanos))| core::cmp::Reverse(*nanos));
    let mut table = Table::new(&["CULPRIT", "CAUSE", "PRODUCES OVER 10 MS", "MEAN"]);
    for (culprit, (requests, nanos)) in rows.into_iter().take(ROWS_MAX) {
        let mean = units::nanos(nanos / requests);
        table.row(vec![culprit.to_string(), culprit.cause.clone(), requests.to_string(), mean]);
    }
    if table.is_empty() { String::new() } else { format!("\n{}", table.render(0)) }
}
