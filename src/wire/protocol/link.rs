//! The client-side state of one connection to a broker, without the socket. Requests are sent in
//! order, and responses arrive in the same order.

use core::time::Duration;
use std::collections::VecDeque;

use super::{Part, Writer};
use crate::types::Instant;

const RETRY_AFTER_MIN: Duration = Duration::from_millis(50);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(1);

/// An encoded request. Its frame has a gap for each record batch, and `batches` holds the bytes
/// that fill these gaps when the request is sent.
#[derive(Debug)]
pub struct LinkRequest<B> {
    pub frame: Writer,
    pub batches: Vec<B>,
    pub correlation: i32,
    /// False for `acks=0`, which gets no response.
    pub is_answered: bool,
    pub made_at: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LinkState {
    Closed { retry_at: Instant },
    Opening,
    Open,
}

/// A connection and its requests; `B` holds the bytes of a record batch.
#[derive(Debug)]
pub struct Link<B = Vec<u8>> {
    pub node: i32,
    state: LinkState,
    retry_after: Duration,
    /// Pending requests, oldest first. The first `sent` requests have been written completely, and
    /// the next one has been written up to `sent_bytes`.
    requests: VecDeque<LinkRequest<B>>,
    sent: usize,
    sent_bytes: usize,
    next_correlation: i32,
    /// The broker has throttled this connection until this instant.
    pub throttled_until: Instant,
    /// When the link is next checked, even if no event occurs.
    pub timer: Option<Instant>,
}

impl<B: AsRef<[u8]>> Link<B> {
    pub fn new(node: i32) -> Self {
        Self {
            node,
            state: LinkState::Closed { retry_at: Instant::new(0) },
            retry_after: RETRY_AFTER_MIN,
            requests: VecDeque::new(),
            sent: 0,
            sent_bytes: 0,
            next_correlation: 0,
            throttled_until: Instant::new(0),
            timer: None,
        }
    }

    /// When to connect next; `None` if the link is open or opening.
    pub fn wants_connection_at(&self) -> Option<Instant> {
        match self.state {
            LinkState::Closed { retry_at } => Some(retry_at),
            LinkState::Opening | LinkState::Open => None,
        }
    }

    pub fn opening(&mut self) {
        self.state = LinkState::Opening;
    }

    pub fn opened(&mut self) {
        self.state = LinkState::Open;
    }

    pub fn is_open(&self) -> bool {
        self.state == LinkState::Open
    }

    /// The number of requests that are queued or awaiting a response.
    pub fn under_way(&self) -> usize {
        self.requests.len()
    }

    /// When the oldest pending request was created.
    pub fn waits_since(&self) -> Option<Instant> {
        self.requests.front().map(|request| request.made_at)
    }

    /// The correlation id for the next request.
    pub fn next_correlation(&self) -> i32 {
        self.next_correlation
    }

    pub fn push(&mut self, request: LinkRequest<B>) {
        self.next_correlation = self.next_correlation.wrapping_add(1);
        self.requests.push_back(request);
    }

    /// The bytes that still have to be written, in order.
    pub fn outgoing(&self) -> impl Iterator<Item = &[u8]> {
        let mut skip = self.sent_bytes;
        let parts = self.requests.iter().skip(self.sent).flat_map(|request| {
            let mut batches = request.batches.iter();
            request.frame.parts().map(move |part| match part {
                Part::Bytes(bytes) => bytes,
                Part::Cut(_) => batches.next().expect("a batch for each cut").as_ref(),
            })
        });
        parts.filter_map(move |part| {
            let skipped = skip.min(part.len());
            skip -= skipped;
            (skipped < part.len()).then(|| &part[skipped..])
        })
    }

    /// Records that `bytes` were written. Returns the fully written requests that expect no
    /// response.
    pub fn written(&mut self, bytes: usize) -> Vec<LinkRequest<B>> {
        let mut done = Vec::new();
        self.sent_bytes += bytes;
        while let Some(request) = self.requests.get(self.sent)
            && self.sent_bytes >= request.frame.len()
        {
            self.sent_bytes -= request.frame.len();
            if request.is_answered {
                self.sent += 1;
            } else {
                done.extend(self.requests.remove(self.sent));
            }
        }
        done
    }

    /// Removes and returns the request that a response belongs to; `None` if the correlation id is
    /// unexpected.
    pub fn answered(&mut self, correlation: i32) -> Option<LinkRequest<B>> {
        let is_next = self.sent > 0 && self.requests.front()?.correlation == correlation;
        self.retry_after = RETRY_AFTER_MIN;
        is_next.then(|| {
            self.sent -= 1;
            self.requests.pop_front().expect("looked at above")
        })
    }

    /// Handles a lost or failed connection and schedules a retry. Returns the pending requests in
    /// order.
    pub fn closed(&mut self, now: Instant) -> Vec<LinkRequest<B>> {
        self.state = LinkState::Closed { retry_at: now.after(self.retry_after) };
        self.retry_after = RETRY_AFTER_MAX.min(self.retry_after * 2);
        (self.sent, self.sent_bytes) = (0, 0);
        self.requests.drain(..).collect()
    }
}
