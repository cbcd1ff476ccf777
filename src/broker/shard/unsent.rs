//! Accounts for the memory of unsent responses. Performs no I/O.
//!
//! Above the limit, requests with large responses wait; small responses and requests from other
//! nodes pass. Records are not counted here: responses only refer to them, in files or in the
//! partitions' in-memory tails, which have their own limit (see `readers.rs`).

use core::time::Duration;
use std::collections::VecDeque;

use super::backlog::{FairQueues, Work};
use crate::protocol::ApiKey;

/// While requests wait for memory, a client that holds response memory and reads nothing for this
/// long is disconnected.
const STALL_MAX: Duration = Duration::from_secs(5);
/// Replaces `STALL_MAX` after the first stalled client was disconnected, since many more stalled
/// clients may follow.
const STALL_AGAIN_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Unsent {
    bytes_max: usize,
    bytes_used: usize,
    /// The part of `bytes_used` that is in shared responses.
    pub(super) shared_bytes: usize,
    /// Set while response memory is scarce, that is, it is full or requests are waiting for it. New
    /// requests must then be checked before they run.
    pub(super) is_tight: bool,
    waiting: FairQueues,
    /// The request that has been let out of `waiting` but has not run yet. Only one is let out at a
    /// time, since its response size is unknown.
    granted: Option<Work>,
    /// Number of requests let out of `waiting` since the first stalled client was disconnected.
    /// Reset to `None` when no request waits.
    grants_since_stall: Option<u64>,
    /// APIs that recently had a large response which cannot be dropped and rebuilt.
    pub(super) large_apis: Vec<ApiKey>,
}

impl Unsent {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(super) fn changed(&mut self, before: usize, after: usize) {
        self.bytes_used = self.bytes_used + after - before;
        self.is_tight = self.is_full() || self.has_waiting();
    }

    pub(super) fn set_bytes_max(&mut self, bytes: usize) {
        self.bytes_max = bytes;
        self.changed(0, 0);
    }

    pub(super) fn bytes_used(&self) -> usize {
        self.bytes_used
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes_used > self.bytes_max
    }

    /// Whether at most half of the response memory is used. Only then may a connection with an
    /// empty outbox keep its buffer, so idle buffers use at most half of the limit.
    #[inline]
    pub(super) fn has_plenty(&self) -> bool {
        self.bytes_used <= self.bytes_max / 2
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn wait(&mut self, api: ApiKey, work: Work) {
        self.waiting.queue(api.key()).push_back(work);
        self.is_tight = true;
    }

    /// Takes the next request that waits for response memory, with its API key, if there is memory
    /// now.
    pub(super) fn grant(&mut self) -> Option<(i16, Work)> {
        if self.is_full() || self.granted.is_some() {
            return None;
        }
        // After a client was disconnected for not reading, alternate between the newest and the
        // oldest request. Otherwise a new client would have to wait for every stalled client.
        let is_for_newest = self.grants_since_stall.is_some_and(|grants| grants % 2 == 0);
        let take = if is_for_newest { VecDeque::pop_back } else { VecDeque::pop_front };
        let (api, work) = self.waiting.pop(take)?;
        self.granted = Some(work);
        self.grants_since_stall =
            self.grants_since_stall.filter(|_| self.has_waiting()).map(|grants| grants + 1);
        Some((api, work))
    }

    /// Call before running `work` from the backlog. If `work` is the request that [`Unsent::grant`]
    /// released, it is exempted from the memory check.
    pub(super) fn begin(&mut self, work: Work) {
        if self.granted.take_if(|granted| *granted == work).is_some() {
            self.is_tight = false;
        }
    }

    /// How long a client may hold memory without reading; `None` while no request waits.
    pub(super) fn stall_max(&self) -> Option<Duration> {
        let max = if self.grants_since_stall.is_some() { STALL_AGAIN_MAX } else { STALL_MAX };
        self.has_waiting().then_some(max)
    }

    /// Records that a stalled client is being disconnected.
    pub(super) fn note_stall(&mut self) {
        self.grants_since_stall.get_or_insert(0);
    }
}
