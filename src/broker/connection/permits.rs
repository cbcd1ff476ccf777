//! Limits the total request memory of a shard's connections. A connection without a permit is not
//! read from, so its bytes stay in the kernel and the client sees back-pressure.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use crate::types::{ConnectionId, Instant};

/// Frames up to this length need no permit, so that an operator's requests succeed under any load.
const SMALL_FRAME_BYTES: usize = 16 << 10;
/// Frames with at most this many bytes missing may use the last quarter of the memory, so that a
/// few huge requests do not block typical producers.
const MEDIUM_MISSING_BYTES: usize = 256 << 10;
/// Time limit for completing a frame while other connections wait for memory.
const FRAME_MAX: Duration = Duration::from_secs(20);

/// Tracks the request memory of one shard and decides which connections may read.
#[derive(Debug)]
pub struct Permits {
    bytes_max: usize,
    bytes_used: usize,
    /// Waiting connections and the bytes they need, in separate queues for medium and large frames.
    medium: VecDeque<(ConnectionId, usize)>,
    large: VecDeque<(ConnectionId, usize)>,
    /// The one connection that may exceed the limit to complete its frame, which prevents a
    /// deadlock.
    favoured: Option<ConnectionId>,
    /// Connections that are reading an incomplete frame, with the start time.
    reading: BTreeMap<ConnectionId, Instant>,
}

impl Permits {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            bytes_used: 0,
            medium: VecDeque::new(),
            large: VecDeque::new(),
            favoured: None,
            reading: BTreeMap::new(),
        }
    }

    pub fn bytes_used(&self) -> usize {
        self.bytes_used
    }

    pub fn set_bytes_max(&mut self, bytes: usize) {
        self.bytes_max = bytes;
    }

    pub fn has_waiting(&self) -> bool {
        !self.medium.is_empty() || !self.large.is_empty()
    }

    pub fn is_half_used(&self) -> bool {
        self.bytes_used >= self.bytes_max / 2
    }

    /// Records that a connection's memory use changed from `before` to `after` bytes.
    pub fn changed(&mut self, before: usize, after: usize) {
        self.bytes_used = self.bytes_used + after - before;
    }

    /// Maximum size of a read from a connection with an empty inbox. A read may end in the middle
    /// of a frame, and the connection keeps those bytes without a permit. Reads are therefore small
    /// once the request memory is used up.
    pub fn read_bytes_max(&self) -> usize {
        if self.bytes_used < self.bytes_max { usize::MAX } else { 2 * SMALL_FRAME_BYTES }
    }

    fn fits(&self, missing: usize) -> bool {
        let large = missing > MEDIUM_MISSING_BYTES;
        let bound = if large { self.bytes_max / 4 * 3 } else { self.bytes_max };
        self.bytes_used + missing <= bound
    }

    /// Returns whether a connection may continue a frame with `held` bytes received and `missing`
    /// to come. If not, the connection is queued until [`Permits::take_waiting`] returns it.
    pub fn may_read(&mut self, connection: ConnectionId, held: usize, missing: usize) -> bool {
        let small = held + missing <= SMALL_FRAME_BYTES;
        if small || self.favoured == Some(connection) || self.fits(missing) {
            return true;
        }
        if self.favoured.is_none() {
            self.favoured = Some(connection);
            return true;
        }
        let large = missing > MEDIUM_MISSING_BYTES;
        let queue = if large { &mut self.large } else { &mut self.medium };
        queue.push_back((connection, missing));
        // Time spent waiting for a permit does not count against the client.
        self.reading.remove(&connection);
        false
    }

    /// Records whether a connection holds an incomplete frame. Only time with an incomplete frame
    /// counts toward `FRAME_MAX`.
    pub fn holds(&mut self, connection: ConnectionId, incomplete: bool, now: Instant) {
        if incomplete {
            self.reading.entry(connection).or_insert(now);
        } else {
            self.reading.remove(&connection);
        }
    }

    /// Records that a connection's frame was handled.
    pub fn done(&mut self, connection: ConnectionId) {
        self.reading.remove(&connection);
        if self.favoured == Some(connection) {
            self.favoured = None;
        }
    }

    /// Removes a closed connection and releases its `bytes`.
    pub fn gone(&mut self, connection: ConnectionId, bytes: usize) {
        self.changed(bytes, 0);
        self.done(connection);
        for queue in [&mut self.medium, &mut self.large] {
            queue.retain(|(waiting, _)| *waiting != connection);
        }
    }

    /// Returns the next waiting connection that may read again. If the connection's frame does not
    /// fit in memory, it becomes the one connection that may exceed the limit (`favoured`).
    pub fn take_waiting(&mut self) -> Option<ConnectionId> {
        for medium in [true, false] {
            let queue = if medium { &self.medium } else { &self.large };
            let Some(&(connection, missing)) = queue.front() else { continue };
            let fits = self.fits(missing);
            if fits || self.favoured.is_none() {
                if !fits {
                    self.favoured = Some(connection);
                }
                let queue = if medium { &mut self.medium } else { &mut self.large };
                queue.pop_front();
                return Some(connection);
            }
        }
        None
    }

    /// Returns the connections that have taken longer than `FRAME_MAX` for a frame while other
    /// connections wait for memory. Without this timeout, a client that trickles a frame could hold
    /// its memory, or the right to exceed the limit, forever.
    pub fn overdue(&self, now: Instant) -> Vec<ConnectionId> {
        if !self.has_waiting() {
            return Vec::new();
        }
        let overdue = self.reading.iter().filter(|(_, since)| now.since(**since) > FRAME_MAX);
        overdue.map(|(connection, _)| *connection).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn connections() -> [ConnectionId; 3] {
        [ConnectionId::new(1), ConnectionId::new(2), ConnectionId::new(3)]
    }

    fn at(seconds: u64) -> Instant {
        Instant::new(seconds * 1_000_000_000)
    }

    #[test]
    fn one_connection_at_a_time_may_exceed_the_bound() {
        let [one, two, three] = connections();
        let mut permits = Permits::new(100 * MIB);
        assert!(permits.may_read(one, 4, 75 * MIB));
        permits.changed(0, 75 * MIB);
        assert!(permits.may_read(two, 4, 100 * MIB), "somebody must be able to go on");
        assert!(!permits.may_read(three, 4, 100 * MIB));
        permits.changed(0, 50 * MIB);
        assert_eq!(permits.take_waiting(), None);
        permits.changed(75 * MIB, 0);
        assert_eq!(permits.take_waiting(), None, "it would not fit");
        permits.done(two);
        assert_eq!(permits.take_waiting(), Some(three));
        assert!(!permits.may_read(one, 4, 100 * MIB), "the favour went with the turn");
        assert!(permits.may_read(three, 4, 100 * MIB));
    }

    #[test]
    fn small_frames_pass_always_and_medium_ones_beside_large_ones() {
        let [one, two, three] = connections();
        let mut permits = Permits::new(100 * MIB);
        permits.changed(0, 80 * MIB);
        assert!(permits.may_read(one, 4, MIB), "favoured");
        assert!(!permits.may_read(two, 4, MIB));
        assert!(permits.may_read(three, 4, 100 << 10));
        permits.changed(0, 20 * MIB);
        assert!(!permits.may_read(three, 4, 100 << 10));
        assert!(permits.may_read(three, 4, 1000));
        assert_eq!(permits.read_bytes_max(), 32 << 10);
        permits.changed(MIB, 0);
        assert_eq!(permits.take_waiting(), Some(three), "one that fits does not wait for others");
    }

    #[test]
    fn whoever_sends_drop_by_drop_while_others_wait_is_overdue() {
        let [one, two, three] = connections();
        let mut permits = Permits::new(MIB);
        assert!(permits.may_read(one, 4, 2 * MIB));
        permits.holds(one, true, at(0));
        permits.holds(one, true, at(15));
        assert!(permits.overdue(at(100)).is_empty(), "nobody waits");
        assert!(!permits.may_read(two, 100, 2 * MIB));
        assert!(permits.overdue(at(20)).is_empty());
        assert_eq!(permits.overdue(at(21)), [one]);
        permits.gone(one, 0);
        assert_eq!(permits.take_waiting(), Some(two));
        assert!(permits.may_read(two, 100, 2 * MIB));
        permits.holds(two, true, at(21));
        assert!(!permits.may_read(three, 4, 2 * MIB));
        assert_eq!(permits.overdue(at(100)), [two]);
        permits.holds(two, false, at(100));
        assert!(permits.overdue(at(100)).is_empty(), "it is complete");
        permits.holds(two, true, at(100));
        permits.gone(three, 0);
        assert!(permits.overdue(at(200)).is_empty(), "the one that waited is gone");
    }
}
