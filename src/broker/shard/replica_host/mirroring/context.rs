//! The state that the parts of mirroring borrow, and their calls to sources.

use core::time::Duration;
use std::collections::BTreeMap;

use super::PartName;
use super::links::{SentCall, SourceLinks};
use crate::controller::MirrorChange;
use crate::node::ClusterNode;
use crate::partitions::{PartitionService, ShardView};
use crate::peers::{Completion, Lane, Peer, Peers};
use crate::protocol::{Call, CallResult};
use crate::shard::Effects;
use crate::shard::cluster::Caller;
use crate::store::{Destination, Reply};
use crate::trace::Event;
use crate::types::{Address, NodeId, Now};

pub(super) struct MirrorContext<'a> {
    pub(super) now: Now,
    pub(super) view: &'a ShardView,
    pub(super) service: &'a mut PartitionService,
    pub(super) effects: &'a mut Effects,
    pub(super) peers: &'a mut Peers,
    pub(super) node: Option<&'a ClusterNode>,
    pub(super) links: &'a mut SourceLinks,
    pub(super) requested: &'a mut Vec<MirrorChange>,
    /// The part that has the input.
    pub(super) part: PartName,
}

pub(super) struct SourceAnswer<'a> {
    pub(super) token: u64,
    /// A response comes from the mirror's cluster, since each new connection checks the cluster id.
    /// If another cluster answers, the failure is `WrongNode`. Failures are already logged.
    pub(super) result: CallResult<'a>,
}

impl MirrorContext<'_> {
    /// The address of the part's own questions, commands and jobs.
    pub(super) fn reply(&self, key: u64) -> Reply {
        Reply { item: self.part as u32, ..Reply::new(self.view.shard, Destination::Mirroring, key) }
    }

    /// Calls nodes of this cluster.
    pub(super) fn caller(&mut self) -> Caller<'_> {
        Caller { peers: self.peers, view: self.view, node: self.node, effects: self.effects }
    }

    /// The request may be lost, so the part repeats it until the image shows the change.
    pub(super) fn request_change(&mut self, change: MirrorChange) {
        self.requested.push(change);
    }

    /// A bootstrap server or a broker of the source. It changes after a failed call to it.
    pub(super) fn any_source_address(&self, mirror: &str) -> Option<Address> {
        self.links.get(mirror)?.any_address().cloned()
    }

    /// The brokers in the source's last Metadata response to any part of this shard.
    pub(super) fn source_brokers(&self, mirror: &str) -> Option<&BTreeMap<NodeId, Address>> {
        Some(&self.links.get(mirror)?.brokers)
    }

    /// Calls a broker of an existing mirror's source. A part has its own connection for each
    /// `number` and address, whose calls end in order. `Call::new` panics for a string above 32,767
    /// bytes, which no decoded message has.
    pub(super) fn call_source(
        &mut self,
        mirror: &str,
        (number, to): (u8, &Address),
        call: Call,
        timeout: Duration,
        token: u64,
    ) {
        let link = self.links.get(mirror).expect("the parts drop a deleted mirror at once");
        let (lane, source) = (link.lane(self.part, number), Some(link.source.clone()));
        let (part, api, to) = (self.part, call.api(), to.clone());
        let peer = Peer { address: to.clone(), source, ..Peer::default() };
        let token = self.links.sent(SentCall { part, token, lane, to, api });
        self.peers.call(self.now.instant, lane, peer, call, timeout, token);
        self.effects.take_from_peers(self.peers);
    }

    /// Closes the connections that were made with earlier addresses or credentials.
    pub(super) fn renew_links(&mut self) {
        for outdated in self.links.renew(&self.view.settings) {
            self.caller()
                .hang_up(|lane, _| matches!(lane, Lane::Source { link, .. } if link == outdated));
        }
    }

    pub(super) fn end_call<'c>(
        &mut self,
        completion: &'c Completion,
    ) -> Option<(PartName, SourceAnswer<'c>)> {
        let result = completion.result();
        let (call, problem) = self.links.ended(self.now.instant, completion.token, result)?;
        if let Some(problem) = problem {
            self.effects.log(Event::MirrorProblem(problem));
        }
        Some((call.part, SourceAnswer { token: call.token, result }))
    }
}
