//! Limits the memory that a shard has lent out: batches that wait or that other shards and workers
//! hold, and the workers' results.
//!
//! A transaction's batch may wait for a coordinator whose disk hangs. Transactions therefore have
//! buffers of their own and at most half of the memory, so that other producers keep the rest.

use std::collections::VecDeque;

use crate::io::{Buffer, MemoryRange};

/// Maximum size of the buffers that hold batch bodies for other shards. A larger body gets a buffer
/// of its own size.
const BODY_BUFFER_BYTES: usize = 1 << 20;
/// Maximum number of buffers kept for reuse. At their usual size they use a quarter of the limit.
const BODY_BUFFERS_MAX: usize = 16;

/// The lent memory of one kind of producer.
#[derive(Debug, Default)]
pub struct LentBuffers {
    bytes_max: usize,
    bodies: VecDeque<Buffer>,
    /// Buffers retired from `bodies` that may still be referenced elsewhere.
    lent: Vec<Buffer>,
    /// Recompressed batches, counted until they are released.
    made: Vec<MemoryRange>,
    /// Size of the smallest request that waits for memory.
    wanted: Option<usize>,
}

impl LentBuffers {
    /// Counts whole buffers.
    #[inline]
    fn bytes(&mut self) -> usize {
        if self.bodies.is_empty() && self.made.is_empty() {
            return 0;
        }
        self.lent.retain(|buffer| !buffer.is_unshared());
        self.made.retain(|range| !range.is_unshared());
        let bodies = self.bodies.iter().filter(|buffer| !buffer.is_unshared());
        let buffers = bodies.chain(&self.lent).map(Buffer::capacity);
        buffers.chain(self.made.iter().map(MemoryRange::pinned_bytes)).sum()
    }

    /// Counts a recompressed batch toward the memory limit until its last reference is dropped.
    pub fn keep(&mut self, made: &MemoryRange) {
        self.made.push(made.clone());
    }

    /// A copy of `bytes` that another core may keep.
    pub fn copy(&mut self, bytes: &[u8]) -> MemoryRange {
        let fits = self.bodies.back().is_some_and(|buffer| buffer.remaining() >= bytes.len());
        if !fits {
            let buffer = self.next_buffer(bytes.len());
            self.bodies.push_back(buffer);
        }
        let buffer = self.bodies.back_mut().expect("just made");
        let start = buffer.len();
        buffer.extend(bytes);
        buffer.range(start..start + bytes.len())
    }

    /// Reuses the oldest buffer if it is unreferenced and of a fitting size, or else allocates one.
    /// A small batch that waits long must not pin a huge buffer, which counts in full.
    fn next_buffer(&mut self, bytes: usize) -> Buffer {
        let usual = BODY_BUFFER_BYTES.min(self.bytes_max / (4 * BODY_BUFFERS_MAX));
        let oldest = self.bodies.pop_front_if(|buffer| buffer.is_unshared());
        if let Some(mut buffer) = oldest
            && (bytes..=2 * bytes.max(usual)).contains(&buffer.capacity())
        {
            buffer.clear();
            return buffer;
        }
        if self.bodies.iter().map(Buffer::capacity).sum::<usize>() + bytes > self.bytes_max / 4 {
            // Unreferenced buffers do not count as lent, so large ones must not pile up.
            self.bodies.retain(|buffer| !buffer.is_unshared() || buffer.capacity() <= usual);
        }
        if self.bodies.len() >= BODY_BUFFERS_MAX {
            self.lent.extend(self.bodies.pop_front());
        }
        Buffer::with_capacity(bytes.max(usual))
    }
}

#[derive(Debug)]
pub struct Lending {
    plain: LentBuffers,
    transactional: LentBuffers,
    /// Memory reserved for pending jobs, in addition to their inputs.
    working_bytes: usize,
}

impl Lending {
    pub(super) fn new(bytes_max: usize) -> Self {
        let buffers = |bytes_max| LentBuffers { bytes_max, ..LentBuffers::default() };
        Self { plain: buffers(bytes_max), transactional: buffers(bytes_max / 2), working_bytes: 0 }
    }

    pub fn set_bytes_max(&mut self, bytes: usize) {
        (self.plain.bytes_max, self.transactional.bytes_max) = (bytes, bytes / 2);
    }

    #[inline]
    pub fn of(&mut self, is_transactional: bool) -> &mut LentBuffers {
        if is_transactional { &mut self.transactional } else { &mut self.plain }
    }

    pub fn lent_bytes(&mut self) -> usize {
        self.plain.bytes() + self.transactional.bytes() + self.working_bytes
    }

    /// Whether another `bytes` of batches may be lent. If no such batches hold memory at the moment,
    /// any size is allowed.
    ///
    /// A request that was refused earlier goes first as soon as it fits. Until then, smaller
    /// requests may overtake it, because a stalled partition may hold memory for a long time.
    pub fn may_lend(&mut self, bytes: usize, is_transactional: bool) -> bool {
        let (plain, transactional) =
            (self.plain.bytes() + self.working_bytes, self.transactional.bytes());
        let (whole, half) = (self.plain.bytes_max, self.transactional.bytes_max);
        let free = whole.saturating_sub(plain + transactional.min(half));
        let room = match is_transactional {
            false if plain == 0 => usize::MAX,
            false => free,
            true if transactional == 0 => usize::MAX,
            true => free.min(half.saturating_sub(transactional)),
        };
        let wanted = &mut self.of(is_transactional).wanted;
        let may = bytes <= room && wanted.is_none_or(|wanted| wanted > room);
        if !may {
            *wanted = Some(wanted.map_or(bytes, |wanted| wanted.min(bytes)));
        }
        may
    }

    /// Whether requests refused by [`Lending::may_lend`] may be retried.
    #[inline]
    pub fn may_lend_again(&mut self) -> bool {
        let mut fits = |kind| self.of(kind).wanted.take().is_some_and(|it| self.may_lend(it, kind));
        fits(false) | fits(true)
    }

    pub(super) fn job_begun(&mut self, working_bytes_max: usize) {
        self.working_bytes += working_bytes_max;
    }

    pub fn job_ended(&mut self, working_bytes_max: usize) {
        self.working_bytes -= working_bytes_max;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn transactions_that_wait_for_long_leave_half_of_the_memory_to_other_producers() {
        for bytes in [MIB, 20 * MIB] {
            let (mut lending, mut waiting) = (Lending::new(8 * MIB), Vec::new());
            while lending.may_lend(bytes, true) {
                waiting.push(lending.of(true).copy(&vec![7; bytes]));
            }
            assert_eq!(lending.lent_bytes(), bytes.max(4 * MIB));
            let _plain = lending.of(false).copy(&vec![7; MIB]);
            assert!(lending.may_lend(3 * MIB, false) && !lending.may_lend(4 * MIB, false));
            assert!(!lending.may_lend_again());
            waiting.clear();
            assert!(lending.may_lend_again());
        }
    }

    #[test]
    fn a_small_batch_does_not_pin_the_buffer_of_a_huge_one() {
        let mut lending = Lending::new(MIB);
        drop(lending.of(false).copy(&vec![7; 2 * MIB]));
        let _waiting = lending.of(false).copy(&[7; 100]);
        assert!(lending.may_lend(MIB / 2, false));
    }

    #[test]
    fn large_batches_that_come_one_by_one_leave_one_buffer() {
        let mut lending = Lending::new(MIB);
        let plain = lending.of(false);
        drop([(); BODY_BUFFERS_MAX].map(|()| plain.copy(&[7; 16 << 10])));
        (0..BODY_BUFFERS_MAX).for_each(|_| drop(plain.copy(&vec![7; MIB])));
        assert_eq!(plain.bodies.iter().map(Buffer::capacity).sum::<usize>(), MIB);
    }

    #[test]
    fn what_others_hold_is_counted_until_they_let_go() {
        let mut lending = Lending::new(64 * MIB);
        let body = vec![7; MIB];
        let mut held = VecDeque::new();
        while lending.may_lend(MIB, false) {
            held.push_back(lending.of(false).copy(&body));
            assert!(held.len() <= 64, "{} MiB are lent", held.len());
            assert_eq!(lending.lent_bytes(), held.len() * MIB);
        }
        assert_eq!(held.len(), 64);
        assert!(!lending.may_lend_again());
        // The first buffers have already left the reuse pool.
        held.pop_front();
        assert!(lending.may_lend_again());
        assert!(!lending.may_lend_again(), "nobody waits any more");
        held.clear();
        assert_eq!(lending.lent_bytes(), 0);
        assert!(lending.may_lend(65 * MIB, false), "alone, whatever its size");
    }

    #[test]
    fn returned_memory_goes_to_the_request_that_waits_for_it() {
        let mut lending = Lending::new(8 * MIB);
        let held = lending.of(false).copy(&vec![7; 6 * MIB]);
        assert!(!lending.may_lend(4 * MIB, false) && !lending.may_lend_again());
        assert!(lending.may_lend(MIB, false), "the large request cannot use this memory");
        drop(held);
        assert!(!lending.may_lend(MIB, false), "the waiting request has not been woken yet");
        assert!(lending.may_lend_again() && lending.may_lend(4 * MIB, false));
    }

    #[test]
    fn what_jobs_make_is_counted_before_it_is_made() {
        let mut lending = Lending::new(8 * MIB);
        let made = MemoryRange::copy_of(&vec![7; MIB]);
        lending.job_begun(3 * MIB);
        lending.job_begun(3 * MIB);
        assert!(!lending.may_lend(3 * MIB, false));
        lending.job_ended(3 * MIB);
        assert!(lending.may_lend_again() && lending.may_lend(3 * MIB, false));
        lending.job_ended(3 * MIB);
        lending.of(false).keep(&made);
        assert_eq!(lending.lent_bytes(), MIB);
        drop(made);
        assert_eq!(lending.lent_bytes(), 0);
    }
}
