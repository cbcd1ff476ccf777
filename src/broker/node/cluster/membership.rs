//! Lends the node's [`Membership`] the quorum, the journal and the state of the first shard.

use super::ClusterNode;
use crate::metadata::Broker;
use crate::node::{Director, MemberOutput, Membership, NodeParts};
use crate::partitions::ShardView;
use crate::store::Store;

impl ClusterNode {
    pub fn has_membership(&self) -> bool {
        self.membership.is_some()
    }

    /// Starts registering the node. Call once all partitions are recovered, and execute the
    /// journal's outputs afterwards.
    pub fn begin_membership(
        &mut self,
        broker: Broker,
        director: &mut Director,
        view: &ShardView,
        store: &mut Store,
    ) {
        let mut incarnation = self.incarnation;
        let (membership, mut parts) = self.membership_parts(director, view, store);
        *membership = Some(Membership::begin(&mut parts, broker, &mut incarnation));
        // Update the controller only if the incarnation id has changed: the call fences any
        // registration of this node that has a different id.
        if std::mem::replace(&mut self.incarnation, incarnation) != incarnation {
            self.active.iter_mut().for_each(|active| active.set_own_incarnation(incarnation));
        }
    }

    /// Borrows the membership, if it has begun, and the parts that it works on.
    pub fn membership<'a>(
        &'a mut self,
        director: &'a mut Director,
        view: &'a ShardView,
        store: &'a mut Store,
    ) -> Option<(&'a mut Membership, NodeParts<'a>)> {
        let (membership, parts) = self.membership_parts(director, view, store);
        Some((membership.as_mut()?, parts))
    }

    pub fn next_member_output(&mut self) -> Option<MemberOutput> {
        self.membership.as_mut()?.next_output()
    }

    fn membership_parts<'a>(
        &'a mut self,
        director: &'a mut Director,
        view: &'a ShardView,
        store: &'a mut Store,
    ) -> (&'a mut Option<Membership>, NodeParts<'a>) {
        let Director { boot, journal, .. } = director;
        let Self { quorum, loader, membership, .. } = self;
        (membership, NodeParts { view, store, boot, journal, quorum, loader })
    }
}
