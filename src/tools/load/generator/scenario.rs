//! What a scenario needs of a generator: phases, assignments from groups, and acknowledged offsets.

use std::collections::BTreeMap;

use super::Generator;
use crate::load::{AssignedPartition, OffsetTally};
use crate::types::Instant;

impl Generator {
    /// Begins the interval from `at` on, after [`Generator::take_observed`] has ended the last one.
    /// An interval lies within one phase.
    pub fn begin_interval(&mut self, at: Instant, now: Instant) {
        self.observed.enter_phase(&self.rules.phases, at);
        let paused = &self.rules.paused_phases;
        // A pause begins a second late, or the last records of the phase before would wait for its end.
        let times = [Instant::new(at.get().saturating_sub(1)), at];
        if times.iter().all(|it| paused.contains(&self.rules.phases.phase_at(*it)))
            && at < self.until
        {
            self.hold_consumers();
        } else if !paused.is_empty() && self.holds_consumers {
            self.release_consumers(now);
        }
    }

    pub fn assignment(&self, consumer: usize) -> Vec<AssignedPartition> {
        self.consumers[consumer].assignment()
    }

    pub fn assign(&mut self, consumer: usize, partitions: Vec<AssignedPartition>, now: Instant) {
        self.consumers[consumer].assign(partitions.into_iter());
        self.lead_consumer(consumer);
        self.pump_all(now);
    }

    /// Returns the acknowledgements by the indexes of topic and partition.
    pub fn tallies(&self) -> BTreeMap<(usize, i32), OffsetTally> {
        let mut sums: BTreeMap<_, OffsetTally> = BTreeMap::new();
        for producer in &self.producers {
            for (partition, tally) in (0..).zip(producer.tallies()) {
                sums.entry((producer.topic, partition)).or_default().add(tally);
            }
        }
        sums
    }
}
