//! Decides when a question may read from the bucket.
//!
//! A read outlives a question that expires, because its download fills the cache. Such a read frees
//! its place for other questions. The client's repeated fetches wait for it and take no place either,
//! so a stalled download delays only its own readers.

use std::collections::{BTreeMap, VecDeque};

use crate::types::{Offset, TopicPartition};

/// Further expired reads keep their places, which bounds their memory.
const EXPIRED_MAX: usize = 1024;

/// Where a read begins. A search by time has no such offset.
type ReadStart = (TopicPartition, Offset);

/// Reads and questions are named by the questions' keys.
#[derive(Debug, Default)]
pub(super) struct ReadQueue {
    /// The reads in flight that have a place.
    running: BTreeMap<u64, Option<ReadStart>>,
    /// The reads in flight that have freed their place.
    expired: BTreeMap<u64, Option<ReadStart>>,
    /// The questions that wait for a place.
    waiting: VecDeque<u64>,
    /// The questions that wait for an expired read with the same start, each with that read.
    repeated: BTreeMap<u64, u64>,
}

impl ReadQueue {
    /// Whether a question may read now. If not, [`ReadQueue::pop`] returns it later.
    pub(super) fn admit(&mut self, key: u64, start: Option<ReadStart>, places: usize) -> bool {
        match self.expired.iter().find(|(_, other)| start.is_some() && **other == start) {
            Some((read, _)) => _ = self.repeated.insert(key, *read),
            None if self.running.len() >= places => self.waiting.push_back(key),
            None => return true,
        }
        false
    }

    pub(super) fn begin(&mut self, key: u64, start: Option<ReadStart>) {
        self.running.insert(key, start);
    }

    pub(super) fn end(&mut self, key: u64) {
        self.running.remove(&key);
        if self.expired.remove(&key).is_some() {
            let repeated = self.repeated.extract_if(.., |_, read| *read == key);
            self.waiting.extend(repeated.map(|(question, _)| question));
        }
    }

    /// Forgets a question whose time is up.
    pub(super) fn expire(&mut self, key: u64) {
        self.waiting.retain(|waiting| *waiting != key);
        self.repeated.remove(&key);
        if self.expired.len() < EXPIRED_MAX {
            self.expired.extend(self.running.remove_entry(&key));
        }
    }

    /// The next question that should try again.
    pub(super) fn pop(&mut self, places: usize) -> Option<u64> {
        if self.running.len() < places { self.waiting.pop_front() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries to begin a read in a queue with one place.
    fn reads(queue: &mut ReadQueue, key: u64, offset: i64) -> bool {
        let start = Some((TopicPartition::default(), Offset::new(offset)));
        let is_admitted = queue.admit(key, start, 1);
        if is_admitted {
            queue.begin(key, start);
        }
        is_admitted
    }

    #[test]
    fn a_stalled_read_holds_up_only_its_repetitions() {
        let queue = &mut ReadQueue::default();
        assert!(reads(queue, 1, 0) && !reads(queue, 2, 7));
        assert_eq!(queue.pop(1), None);
        queue.expire(1);
        assert_eq!(queue.pop(1), Some(2));
        assert!(!reads(queue, 3, 0) && !reads(queue, 4, 0) && reads(queue, 2, 7));
        queue.expire(3);
        queue.end(2);
        assert_eq!(queue.pop(1), None);
        queue.end(1);
        assert_eq!([queue.pop(1), queue.pop(1)], [Some(4), None]);
    }

    #[test]
    fn expired_reads_are_bounded() {
        let (queue, mut begun) = (&mut ReadQueue::default(), 0);
        for key in 0..1100 {
            begun += usize::from(reads(queue, key, key as i64));
            queue.expire(key);
        }
        assert_eq!(begun, EXPIRED_MAX + 1);
    }
}
