//! Calls to other nodes: one in flight on each connection, with back-off between attempts.

use core::time::Duration;
use std::collections::BTreeMap;

use super::QuorumEvent;
use super::clock::QuorumClock;
use super::voters::ReplicaKey;
use crate::protocol::{Call, CallFailure, CallResult, ErrorCode, Response};
use crate::types::{Address, Instant, NodeId};

/// Maximum number of times that the back-off doubles. Kept low, because the back-off adds to the
/// failover time.
const BACKOFF_DOUBLINGS_MAX: u32 = 3;

/// Selects one of several connections to a peer, so that a long-running call does not block other
/// kinds of calls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum QuorumLane {
    Fetch,
    Election,
    Change,
    Probe,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum CallPurpose {
    /// Asks a configured controller which cluster it belongs to.
    Introduction,
    /// A fetch that only looks for the leader.
    Seek,
    Fetch,
    FetchSnapshot,
    Vote(NodeId),
    BeginEpoch,
    EndEpoch,
    /// Checks whether another process is running as the voter with this node's id.
    ProbeNamesake(ReplicaKey),
    /// Checks whether a voter is reachable at the address that it reported.
    ProbeVoter(ReplicaKey),
    AddSelf,
    RemoveNamesake,
    UpdateSelf,
}

impl CallPurpose {
    fn lane(self) -> QuorumLane {
        match self {
            Self::Seek | Self::Fetch | Self::FetchSnapshot => QuorumLane::Fetch,
            Self::Vote(_) | Self::BeginEpoch => QuorumLane::Election,
            Self::Introduction | Self::ProbeNamesake(_) | Self::ProbeVoter(_) => QuorumLane::Probe,
            Self::EndEpoch | Self::AddSelf | Self::RemoveNamesake | Self::UpdateSelf => {
                QuorumLane::Change
            }
        }
    }
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct SentCall {
    pub(super) purpose: CallPurpose,
    pub(super) address: Address,
    /// False if this node's role has changed since the call was sent. Only the epoch and leader in
    /// the response are then used.
    pub(super) is_current: bool,
}

#[derive(Debug)]
struct CallBackoff {
    lane: QuorumLane,
    address: Address,
    attempts: u32,
    until: Instant,
}

#[derive(Debug, Default)]
pub(super) struct QuorumCalls {
    last_token: u64,
    in_flight: BTreeMap<u64, SentCall>,
    backoffs: Vec<CallBackoff>,
    timeout: Duration,
    /// How long a leader may park a fetch.
    fetch_wait: Duration,
    retry_step: Duration,
}

impl QuorumCalls {
    pub(super) fn new(timeout: Duration, fetch_wait: Duration, retry_step: Duration) -> Self {
        Self { timeout, fetch_wait, retry_step, ..Self::default() }
    }

    pub(super) fn is_busy(&self, lane: QuorumLane) -> bool {
        self.in_flight.values().any(|call| call.purpose.lane() == lane)
    }

    pub(super) fn role_changed(&mut self) {
        self.in_flight.values_mut().for_each(|call| call.is_current = false);
        self.backoffs.clear();
    }

    fn backoff_of(&self, purpose: CallPurpose, address: &Address) -> Option<usize> {
        self.backoffs.iter().position(|at| at.lane == purpose.lane() && at.address == *address)
    }

    /// Whether the connection has no call in flight and no back-off left.
    pub(super) fn is_free(
        &self,
        purpose: CallPurpose,
        to: &Address,
        clock: &mut QuorumClock,
    ) -> bool {
        let mut in_flight = self.in_flight.values();
        !in_flight.any(|call| call.purpose.lane() == purpose.lane() && call.address == *to)
            && self.backoff_of(purpose, to).is_none_or(|at| clock.is_due(self.backoffs[at].until))
    }

    /// Occupies a free connection, and returns the event that sends the call.
    pub(super) fn open(&mut self, purpose: CallPurpose, to: Address, call: Call) -> QuorumEvent {
        let timeout = match purpose {
            CallPurpose::Fetch => self.timeout + self.fetch_wait,
            _ if purpose.lane() == QuorumLane::Change => self.timeout * 2,
            _ => self.timeout,
        };
        self.last_token += 1;
        let (lane, token) = (purpose.lane() as u8, self.last_token);
        self.in_flight.insert(token, SentCall { purpose, address: to.clone(), is_current: true });
        QuorumEvent::Call { lane, token, address: to, call, timeout }
    }

    pub(super) fn close(&mut self, token: u64) -> Option<SentCall> {
        self.in_flight.remove(&token)
    }

    /// Delays the next call on the connection of `call` by `duration`, replacing any earlier pause.
    pub(super) fn pause(&mut self, now: Instant, call: &SentCall, duration: Duration) {
        self.set_backoff(now, call, 0, duration);
    }

    fn set_backoff(&mut self, now: Instant, call: &SentCall, attempts: u32, duration: Duration) {
        if let Some(index) = self.backoff_of(call.purpose, &call.address) {
            self.backoffs.swap_remove(index);
        }
        if attempts > 0 || !duration.is_zero() {
            let (lane, address) = (call.purpose.lane(), call.address.clone());
            let until = now.after(duration);
            self.backoffs.push(CallBackoff { lane, address, attempts, until });
        }
    }

    /// Applies the default back-off after a call; the call's handler may override it. After a
    /// closed connection, the first retry is immediate, to find out quickly whether the peer is
    /// dead.
    pub(super) fn back_off(&mut self, now: Instant, call: &SentCall, is_closed: bool) {
        let backoff = self.backoff_of(call.purpose, &call.address);
        let attempts = backoff.map_or(0, |index| self.backoffs[index].attempts);
        let steps = if is_closed && attempts == 0 { 0 } else { 1 << attempts };
        let delay = self.retry_step * steps;
        self.set_backoff(now, call, (attempts + 1).min(BACKOFF_DOUBLINGS_MAX), delay);
    }
}

/// Decodes a call's response. A malformed response means that the peer does not support the
/// protocol.
pub(super) fn decoded<'a, M: Response<'a>>(result: CallResult<'a>) -> Result<M, CallFailure> {
    result?.decode().map_err(|_| CallFailure::Unsupported)
}

pub(super) fn error_of(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

pub(super) fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
