//! Runs the node's [`Membership`] state machine on the first shard.

use crate::metadata::Broker;
use crate::node::{MemberOutput, Membership, NodeParts};
use crate::peers::Lane;
use crate::shard::{Effect, Message, Shard};
use crate::types::{Now, ShardId};

impl Shard {
    /// Borrows the membership and the parts that it works on. `None` if this shard runs no quorum.
    fn node_parts(&mut self) -> Option<(&mut Option<Membership>, NodeParts<'_>)> {
        let (node, director) = (self.node.as_deref_mut()?, self.director.as_mut()?);
        let parts = NodeParts {
            identity: &self.parts.identity,
            settings: &self.parts.settings,
            image: &self.parts.image,
            view: &self.parts.cluster,
            topics: &self.parts.topics,
            store: &mut self.parts.store,
            boot: &director.boot,
            journal: &mut director.journal,
            quorum: &mut node.quorum,
            loader: &mut node.loader,
        };
        Some((&mut node.membership, parts))
    }

    pub(in crate::shard) fn begin_membership(&mut self, now: Now, broker: Broker) {
        let mut incarnation = self.node().incarnation;
        let (membership, mut parts) =
            self.node_parts().expect("the quorum starts before the recovery");
        *membership = Some(Membership::begin(&mut parts, broker, &mut incarnation));
        let node = self.node();
        // Setting the incarnation id fences this node's other incarnations, so skip it if
        // unchanged.
        if std::mem::replace(&mut node.incarnation, incarnation) != incarnation {
            node.active.iter_mut().for_each(|active| active.set_own_incarnation(incarnation));
        }
        self.carry_out_journal(now);
    }

    /// Passes an input to the membership, if started, and executes its outputs.
    pub(in crate::shard) fn with_membership(
        &mut self,
        now: Now,
        input: impl FnOnce(&mut Membership, &mut NodeParts<'_>),
    ) {
        let Some((Some(membership), mut parts)) = self.node_parts() else { return };
        input(membership, &mut parts);
        self.carry_out_journal(now);
        self.carry_out_membership(now);
    }

    fn carry_out_membership(&mut self, now: Now) {
        while let Some(output) = self.node().membership.as_mut().and_then(Membership::next_output) {
            match output {
                MemberOutput::Log(event) => self.effects.push(Effect::Log(event)),
                MemberOutput::View(view) => {
                    for shard in (1..self.parts.shards).map(ShardId::new) {
                        self.send(shard, Message::Cluster(Box::new(view.clone())));
                    }
                    self.take_view(view);
                }
                MemberOutput::Serve => {
                    self.send_to_all(|| Message::Serve);
                    self.with_boot(now, |boot, _| boot.remove_restored_marker());
                }
                MemberOutput::Call { address, call, timeout } => {
                    self.call(now, Lane::Heartbeat, &address, call, timeout, 0);
                }
                MemberOutput::Failed(reason) => self.fail(reason),
                MemberOutput::Halted(reason) => {
                    self.stopping = true;
                    self.fail(reason);
                }
            }
        }
    }

    pub(super) fn drive_membership(&mut self, now: Now) {
        if !self.stopping {
            self.with_membership(now, |it, parts| it.tick(now, parts));
            self.with_membership(now, |it, parts| it.check_shutdown(now, parts));
        }
    }

    /// Begins the shutdown. The other shards keep serving until the first shard sends
    /// [`Message::Stop`].
    pub(in crate::shard) fn leave_cluster(&mut self, now: Now) {
        if self.node.as_ref().is_some_and(|node| node.membership.is_some()) {
            self.with_membership(now, |it, parts| it.leave(now, parts));
        } else if self.director.is_some() {
            self.stop_all();
        }
    }
}
