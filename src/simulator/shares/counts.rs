//! The counters of runs with share groups.

use super::ShareVerdict;

/// Counts of the events of share groups in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareCounts {
    pub(crate) delivered: u64,
    pub(crate) redelivered: u64,
    pub(crate) last_deliveries: u64,
    /// Confirmed acknowledgements, by their type.
    pub(crate) confirmed: [u64; ShareVerdict::ALL.len()],
    pub(crate) refused: u64,
    pub(crate) dead_letters: u64,
    pub(crate) closed: u64,
    pub(crate) vanished: u64,
    pub(crate) deposed: u64,
}

impl ShareCounts {
    pub(crate) fn named(self) -> impl Iterator<Item = (String, u64)> {
        let counts = [
            ("records delivered", self.delivered),
            ("records delivered again", self.redelivered),
            ("deliveries at the limit", self.last_deliveries),
            ("late acknowledgements refused", self.refused),
            ("dead letters", self.dead_letters),
            ("sessions closed", self.closed),
            ("consumers vanished", self.vanished),
            ("responses of deposed leaders", self.deposed),
        ];
        let types = ShareVerdict::ALL.map(|it| format!("share groups: {it:?} confirmed"));
        let counts = counts.map(|(name, count)| (format!("share groups: {name}"), count));
        counts.into_iter().chain(types.into_iter().zip(self.confirmed))
    }
}
