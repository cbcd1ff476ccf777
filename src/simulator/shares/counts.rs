//! The counters of runs with share groups.

use super::ShareVerdict;

/// Counts of the events of share groups in one or more runs.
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
    fn fields(&mut self) -> impl Iterator<Item = (String, &mut u64)> {
        let counts = [
            ("records delivered", &mut self.delivered),
            ("records delivered again", &mut self.redelivered),
            ("deliveries at the limit", &mut self.last_deliveries),
            ("late acknowledgements refused", &mut self.refused),
            ("dead letters", &mut self.dead_letters),
            ("sessions closed", &mut self.closed),
            ("consumers vanished", &mut self.vanished),
            ("responses of deposed leaders", &mut self.deposed),
        ];
        let types = ShareVerdict::ALL.map(|it| format!("share groups: {it:?} confirmed"));
        let counts = counts.map(|(name, count)| (format!("share groups: {name}"), count));
        counts.into_iter().chain(types.into_iter().zip(&mut self.confirmed))
    }

    pub(crate) fn named(mut self) -> Vec<(String, u64)> {
        self.fields().map(|(name, count)| (name, *count)).collect()
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.fields().zip(other.named()).for_each(|((_, own), (_, count))| *own += count);
    }
}
