//! Calls to other nodes: one in flight on each connection, with back-off between attempts.

use core::time::Duration;
use std::collections::BTreeMap;

use super::voters::{QuorumVoter, ReplicaKey};
use super::{Quorum, QuorumEvent, QuorumPhase};
use crate::protocol::{Call, CallFailure, CallResult, ErrorCode, Response};
use crate::types::{Address, Instant, NodeId, Now};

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

#[derive(Debug)]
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
    /// For each controller, why the last attempt to find the leader through it failed. Used in
    /// warnings.
    pub(super) problems: BTreeMap<Address, String>,
}

impl QuorumCalls {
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

impl Quorum {
    /// Returns the voter's address from its entry, and also its address in
    /// `controller.quorum.voters` if the two differ.
    pub(super) fn addresses_of(&self, voter: &QuorumVoter) -> Vec<Address> {
        let entries = [Some(voter), self.static_voters.get(voter.key.node)].into_iter().flatten();
        let mut addresses: Vec<_> =
            entries.filter_map(|entry| self.address_among(&entry.endpoints)).collect();
        addresses.dedup();
        addresses
    }

    /// Returns the other voters for which `is_wanted` holds. A voter with several addresses appears
    /// once per address.
    pub(super) fn other_voters(
        &self,
        is_wanted: impl Fn(ReplicaKey) -> bool,
    ) -> Vec<(ReplicaKey, Address)> {
        (self.voters().others(self.own.key))
            .filter(|voter| is_wanted(voter.key))
            .flat_map(|voter| self.addresses_of(voter).into_iter().map(|at| (voter.key, at)))
            .collect()
    }

    pub(super) fn can_call(&mut self, purpose: CallPurpose, address: &Address) -> bool {
        let mut in_flight = self.calls.in_flight.values();
        if in_flight.any(|call| call.purpose.lane() == purpose.lane() && call.address == *address) {
            return false;
        }
        let backoff = self.calls.backoff_of(purpose, address);
        backoff.is_none_or(|index| self.is_due(self.calls.backoffs[index].until))
    }

    pub(super) fn call(&mut self, purpose: CallPurpose, address: Address, call: Call) {
        let timeout = match purpose {
            CallPurpose::Fetch => self.settings.request_timeout + self.fetch_wait(),
            _ if purpose.lane() == QuorumLane::Change => self.settings.request_timeout * 2,
            _ => self.settings.request_timeout,
        };
        self.calls.last_token += 1;
        let (lane, token) = (purpose.lane() as u8, self.calls.last_token);
        let sent = SentCall { purpose, address: address.clone(), is_current: true };
        self.calls.in_flight.insert(token, sent);
        self.send(QuorumEvent::Call { lane, token, address, call, timeout });
    }

    /// Delays the next call on the connection of `call` by `duration`, replacing any earlier pause.
    pub(super) fn pause(&mut self, call: &SentCall, duration: Duration) {
        self.set_backoff(call, 0, duration);
    }

    fn set_backoff(&mut self, call: &SentCall, attempts: u32, duration: Duration) {
        if let Some(index) = self.calls.backoff_of(call.purpose, &call.address) {
            self.calls.backoffs.swap_remove(index);
        }
        if attempts > 0 || !duration.is_zero() {
            let (lane, address) = (call.purpose.lane(), call.address.clone());
            let until = self.now.instant.after(duration);
            self.calls.backoffs.push(CallBackoff { lane, address, attempts, until });
        }
    }

    pub(super) fn retry_step(&self) -> Duration {
        self.settings.retry_backoff.max(Duration::from_millis(1))
    }

    /// Applies the default back-off after a call; the call's handler may override it. After a
    /// closed connection, the first retry is immediate, to find out quickly whether the peer is
    /// dead.
    fn back_off(&mut self, call: &SentCall, is_closed: bool) {
        let backoff = self.calls.backoff_of(call.purpose, &call.address);
        let attempts = backoff.map_or(0, |index| self.calls.backoffs[index].attempts);
        let steps = if is_closed && attempts == 0 { 0 } else { 1 << attempts };
        self.set_backoff(
            call,
            (attempts + 1).min(BACKOFF_DOUBLINGS_MAX),
            self.retry_step() * steps,
        );
    }

    /// Handles the result of a [`super::QuorumEvent::Call`].
    pub fn answered(&mut self, now: Now, token: u64, result: CallResult<'_>) {
        self.begin_input(now);
        let Some(call) = self.calls.in_flight.remove(&token) else { return };
        if !matches!(self.phase, QuorumPhase::Running | QuorumPhase::Discovering(_)) {
            return;
        }
        if call.is_current {
            self.back_off(&call, matches!(result, Err(CallFailure::Closed)));
        }
        match call.purpose {
            CallPurpose::Introduction => self.introduced(&call, result),
            CallPurpose::Seek | CallPurpose::Fetch => self.fetch_answered(&call, result),
            CallPurpose::FetchSnapshot => self.snapshot_part_answered(&call, result),
            CallPurpose::Vote(voter) => self.vote_answered(&call, voter, result),
            CallPurpose::BeginEpoch => self.begin_epoch_answered(&call, result),
            CallPurpose::EndEpoch => {}
            CallPurpose::ProbeNamesake(key) => self.namesake_probed(&call, key, result),
            CallPurpose::ProbeVoter(key) => self.voter_probed(&call, key, result),
            CallPurpose::AddSelf | CallPurpose::RemoveNamesake | CallPurpose::UpdateSelf => {
                self.own_change_answered(&call, result);
            }
        }
    }
}
