//! Adds the partition's current leader to an error response, which saves the client a Metadata
//! request (KIP-951).

use std::collections::BTreeMap;

use super::context::Context;
use crate::metadata::Image;
use crate::protocol::ErrorCode;
use crate::replication::Successors;
use crate::types::{NodeId, TopicPartition};

/// A node id, host, port and rack.
type HintedNode<'a> = (i32, &'a str, i32, Option<&'a str>);

/// Collects the current leaders that one response reports, with their endpoints.
pub(crate) struct LeaderHints<'a> {
    image: &'a Image,
    successors: &'a Successors,
    own: NodeId,
    listener: &'a str,
    nodes: BTreeMap<NodeId, HintedNode<'a>>,
}

impl<'a> LeaderHints<'a> {
    pub(crate) fn new<'c: 'a>(ctx: &Context<'c>, listener: &'a str) -> Self {
        let (image, successors, own) = (ctx.image, &ctx.view.successors, ctx.view.identity.node);
        Self { image, successors, own, listener, nodes: BTreeMap::new() }
    }

    /// Returns the leader id and epoch to report with this error, if any.
    pub(crate) fn leader(&mut self, id: TopicPartition, error_code: i16) -> Option<(i32, i32)> {
        let is_fenced = error_code == ErrorCode::FencedLeaderEpoch.code();
        if !is_fenced && error_code != ErrorCode::NotLeaderOrFollower.code() {
            return None;
        }
        let state = self.image.partition(id).map(|it| self.successors.shown(id, it));
        let state = state.filter(|it| is_fenced || it.leader != self.own)?;
        let broker = self.image.brokers.get(&state.leader)?;
        let (leader, endpoint) = (state.leader.get(), broker.endpoint(self.listener)?);
        let node = (leader, endpoint.host.as_str(), endpoint.port.into(), broker.rack.as_deref());
        self.nodes.insert(state.leader, node);
        Some((leader, state.leader_epoch.get()))
    }

    /// The hinted leaders, as `endpoint` builds them for the response.
    pub(crate) fn into_nodes<T>(self, endpoint: impl Fn(HintedNode<'a>) -> T) -> Vec<T> {
        self.nodes.into_values().map(endpoint).collect()
    }
}
