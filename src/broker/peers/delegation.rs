//! On a node with many shards, one shard makes all shards' occasional calls to a given node. The
//! number of connections then follows the calls in flight, not the cores.
//!
//! Only that shard ends a call, also a cancelled one. A call is thus never sent after its caller
//! has seen it fail.

use core::ops::Range;
use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use super::{Completion, Lane, Peer, Peers, ReceivedFrame};
use crate::protocol::{Call, CallFailure};
use crate::types::{Address, ConnectionId, Instant, ShardId};

/// The connections to the controller. AlterPartition never queues after a forwarded request.
const FORWARDING_LANES: Range<u8> = 0..8;
const IN_SYNC_LANES: Range<u8> = 8..12;
/// The connections to a broker for each kind of call. These calls may wait for replication.
const BROKER_LANES: Range<u8> = 0..32;
/// Not the id of any connection to another node.
const NO_CONNECTION: ConnectionId = ConnectionId::new(0);

/// Each message has the caller's number of the call.
#[derive(Debug)]
pub enum DelegationMessage {
    Call {
        number: u64,
        lane: Lane,
        to: Peer,
        call: Call,
        deadline: Instant,
    },
    Cancel(u64),
    /// The version and the body of the response.
    Ended(u64, Result<(i16, Vec<u8>), CallFailure>),
}

#[derive(Debug)]
struct DelegatedCall {
    lane: Lane,
    to: Address,
    token: u64,
    /// `None` once the call is cancelled.
    delegate: Option<ShardId>,
}

#[derive(Debug)]
struct AcceptedCall {
    caller: (ShardId, u64),
    lane: Lane,
    to: Address,
}

#[derive(Debug, Default)]
pub(super) struct Delegation {
    /// 0 if each shard makes its own calls.
    shards: u16,
    last_number: u64,
    delegated: BTreeMap<u64, DelegatedCall>,
    accepted: BTreeMap<u64, AcceptedCall>,
    pub(super) ended: VecDeque<Completion>,
}

impl Delegation {
    /// Fetches have their own scheme. The other lanes are used by few shards, or only for a moment.
    pub(super) fn covers(&self, lane: Lane) -> bool {
        use Lane::{Controller, InSync, Letters, Mirrors, ShareState, Usage, Verification};
        self.shards > 0
            && matches!(
                lane,
                Controller(_)
                    | InSync
                    | Usage
                    | Mirrors
                    | Verification(_)
                    | Letters(_)
                    | ShareState(_)
            )
    }

    pub(super) fn pending(&self, lane: Lane, to: &Address) -> usize {
        self.delegated.values().filter(|it| it.lane == lane && it.to == *to).count()
    }
}

impl Peers {
    pub fn delegate_among(&mut self, shards: u16) {
        self.delegation.shards = shards;
    }

    pub(super) fn delegate(
        &mut self,
        lane: Lane,
        to: Peer,
        call: Call,
        deadline: Instant,
        token: u64,
    ) {
        // The first shard is the first to learn of a new controller.
        let broker = to.identity.filter(|_| lane.needs_inter_broker_listener());
        let index =
            broker.map_or(0, |it| it.node.get().unsigned_abs() % u32::from(self.delegation.shards));
        self.delegation.last_number += 1;
        let (shard, number) = (ShardId::new(index as u16), self.delegation.last_number);
        let delegated =
            DelegatedCall { lane, to: to.address.clone(), token, delegate: Some(shard) };
        self.delegation.delegated.insert(number, delegated);
        self.messages.push((shard, DelegationMessage::Call { number, lane, to, call, deadline }));
    }

    pub(super) fn cancel_delegated(&mut self, is_meant: impl Fn(Lane, &Address) -> bool) {
        for (number, call) in &mut self.delegation.delegated {
            let shard = call.delegate.take_if(|_| is_meant(call.lane, &call.to));
            self.messages.extend(shard.map(|it| (it, DelegationMessage::Cancel(*number))));
        }
    }

    pub fn take_message(&mut self, now: Instant, from: ShardId, message: DelegationMessage) {
        match message {
            DelegationMessage::Call { number, lane, to, call, deadline } => {
                let lane = self.least_busy(lane, &to.address);
                self.delegation.last_number += 1;
                let token = self.delegation.last_number;
                let accepted =
                    AcceptedCall { caller: (from, number), lane, to: to.address.clone() };
                self.delegation.accepted.insert(token, accepted);
                match deadline.since(now) {
                    Duration::ZERO => {
                        let outcome = Err(CallFailure::TimedOut);
                        self.completions.push_back(Completion { lane, token, outcome });
                    }
                    timeout => self.call_directly(now, lane, to, call, timeout, token),
                }
            }
            DelegationMessage::Cancel(number) => {
                let call = self.delegation.accepted.values().find(|it| it.caller == (from, number));
                if let Some(connection) = call.and_then(|it| self.find(it.lane, &it.to)) {
                    self.close(connection, CallFailure::Closed);
                }
            }
            DelegationMessage::Ended(number, result) => {
                let call = self.delegation.delegated.remove(&number).expect("a call ends once");
                let outcome = result.map(|(version, buffer)| ReceivedFrame {
                    connection: NO_CONNECTION,
                    version,
                    body: 0..buffer.len(),
                    buffer,
                });
                self.delegation.ended.push_back(Completion {
                    lane: call.lane,
                    token: call.token,
                    outcome,
                });
            }
        }
    }

    /// A node answers a connection's calls in order, so a call gets an idle one if possible.
    fn least_busy(&self, lane: Lane, to: &Address) -> Lane {
        let (kind, numbers): (fn(u8) -> Lane, _) = match lane {
            Lane::Controller(_) => (Lane::Controller, FORWARDING_LANES),
            Lane::InSync => (Lane::Controller, IN_SYNC_LANES),
            Lane::Verification(_) => (Lane::Verification, BROKER_LANES),
            Lane::Letters(_) => (Lane::Letters, BROKER_LANES),
            Lane::ShareState(_) => (Lane::ShareState, BROKER_LANES),
            _ => return lane,
        };
        let loads = || numbers.clone().map(kind).map(|it| (self.pending_directly(it, to), it));
        loads().find(|(calls, _)| *calls == 0).or_else(|| loads().min()).map_or(lane, |it| it.1)
    }

    pub(super) fn return_to_caller(&mut self, completion: Completion) {
        let accepted = self.delegation.accepted.remove(&completion.token);
        let (shard, number) = accepted.expect("a call ends once").caller;
        let result = completion.result().map(|it| (it.version, it.body.to_vec()));
        self.messages.push((shard, DelegationMessage::Ended(number, result)));
        self.recycle(completion);
    }
}
