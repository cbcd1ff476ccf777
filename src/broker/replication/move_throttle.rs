//! Limits the copying for replicas that a reassignment adds: while `replica.balancing` is on, and
//! while a latency objective burns.
//!
//! Only the backlog counts against the rate. As much as producers have written since the move began
//! passes freely, so a move ends however fast its partition grows.

use core::time::Duration;
use std::collections::BTreeMap;

use super::ReplicationThrottle;
use crate::config::BalancingSettings;
use crate::types::{Instant, NodeId, TopicPartition};

/// The bytes per second that a broker's moves still get while they yield to a latency objective.
const FLOOR: u64 = 4 << 20;

/// A partition and the broker that it is copied to.
pub type MovingReplica = (TopicPartition, NodeId);

/// The growth of a partition, in bytes on its leader and in offsets on a follower.
#[derive(Clone, Copy, Debug)]
struct Growth {
    end: u64,
    unspent: u64,
}

#[derive(Debug, Default)]
pub struct MoveThrottle {
    bucket: ReplicationThrottle,
    /// The numbers of moving replicas on this shard and on the whole broker.
    share: [u64; 2],
    moves: BTreeMap<MovingReplica, Growth>,
}

impl MoveThrottle {
    /// The broker's rate, or `None` if moves are not limited now.
    #[inline]
    pub fn rate(settings: &BalancingSettings, is_yielding: bool) -> Option<u64> {
        let rate = settings.measure.map(|_| settings.bytes_per_second);
        if is_yielding { Some(rate.unwrap_or(FLOOR).min(FLOOR)) } else { rate }
    }

    /// Sets the replicas that move on this shard, in ascending order, of `all` that move on the broker.
    pub fn set_moves(&mut self, own: &[MovingReplica], all: usize) {
        self.share = [own.len() as u64, all as u64];
        self.moves.retain(|replica, _| own.binary_search(replica).is_ok());
    }

    /// How long the copy has to wait. `end` is the partition's current end.
    pub fn pause(
        &mut self,
        now: Instant,
        rate: u64,
        replica: MovingReplica,
        end: u64,
    ) -> Option<Duration> {
        let [here, all] = self.share;
        self.bucket.set_rate(now, Some(rate.saturating_mul(here.max(1)) / all.max(1)));
        let growth = self.moves.entry(replica).or_insert(Growth { end, unspent: 0 });
        growth.unspent += end.saturating_sub(core::mem::replace(&mut growth.end, end));
        // Growth only shortens the backlog that is charged. If it ended a pause, a trickle of records
        // would let whole fetches pass.
        self.bucket.pause(now)
    }

    /// Counts `bytes` that were copied, which are `length` in the unit of the partition's end.
    pub fn charge(&mut self, now: Instant, replica: MovingReplica, length: u64, bytes: u64) {
        let Some(growth) = self.moves.get_mut(&replica).filter(|_| length > 0) else { return };
        let free = growth.unspent.min(length);
        growth.unspent -= free;
        let charged = u128::from(bytes) * u128::from(length - free) / u128::from(length);
        self.bucket.charge(now, charged as u64, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The seconds until a copy of 100 MiB has caught up with a partition that keeps growing.
    fn seconds_to_catch_up(rate: u64, written_per_second: u64) -> u64 {
        let (mut throttle, replica) = (MoveThrottle::default(), MovingReplica::default());
        let mut copied = 0;
        for millis in 0..1_000_000 {
            let (now, end) =
                (Instant::new(millis * 1_000_000), 100 * MIB + written_per_second * millis / 1000);
            if throttle.pause(now, rate, replica, end).is_none() {
                let bytes = MIB.min(end - copied);
                throttle.charge(now, replica, bytes, bytes);
                copied += bytes;
            }
            if copied == end {
                return millis.div_ceil(1000);
            }
        }
        panic!("the move does not end");
    }

    #[test]
    fn the_backlog_is_copied_at_the_rate_however_fast_the_partition_grows() {
        for written in [0, 1000, 5 * MIB, 200 * MIB] {
            assert_eq!(seconds_to_catch_up(10 * MIB, written), 10, "{written}");
        }
    }
}
