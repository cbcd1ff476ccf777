//! Measures the progress of replica moves.

use core::time::Duration;
use std::collections::BTreeMap;
use std::time::Instant;

use super::units;
use crate::client::groups::NamedPartition;
use crate::client::reassignments::ReplicaMove;

/// Estimates the remaining time of moves from the rate at which the bytes left to copy decrease.
#[derive(Clone, Debug, Default)]
pub struct CopyMeter {
    /// The baseline for the estimate: the time and value of the sample with the most bytes left.
    first: Option<(Instant, u64)>,
    left_bytes: u64,
    /// The bytes of each partition that were copied at the last sample, and whether that is more
    /// than at the sample before.
    copied: BTreeMap<NamedPartition, (u64, bool)>,
    pub time_left: Option<Duration>,
}

impl CopyMeter {
    pub fn measure(&mut self, moves: &[ReplicaMove], sizes: &[(u64, u64)]) {
        let left: u64 = sizes.iter().map(|(has, needs)| needs.saturating_sub(*has)).sum();
        let before = std::mem::take(&mut self.copied);
        for (ReplicaMove { partition, .. }, &(has, _)) in moves.iter().zip(sizes) {
            let has_grown = has > before.get(partition).map_or(0, |(had, _)| *had);
            self.copied.insert(partition.clone(), (has, has_grown));
        }
        self.first = self.first.filter(|(_, bytes)| *bytes >= left && left > 0);
        let (since, bytes) = *self.first.get_or_insert((Instant::now(), left));
        let seconds = since.elapsed().as_secs_f64() * left as f64 / (bytes - left) as f64;
        (self.left_bytes, self.time_left) = (left, Duration::try_from_secs_f64(seconds).ok());
    }

    pub fn has_measured(&self) -> bool {
        self.first.is_some()
    }

    pub fn is_stalled(&self, of: &ReplicaMove) -> bool {
        self.copied.get(&of.partition).is_none_or(|(_, has_grown)| !has_grown)
    }

    /// Whether any partition was copied further.
    pub fn advances(&self) -> bool {
        self.copied.values().any(|(_, has_grown)| *has_grown)
    }
}

impl core::fmt::Display for CopyMeter {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{} left to copy", units::bytes(self.left_bytes))?;
        self.time_left.map_or(Ok(()), |time| write!(f, ", about {} to go", units::duration(time)))
    }
}
