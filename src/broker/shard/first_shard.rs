//! Feeds the machines of `node` and executes their outputs. Only the first shard has these
//! machines, so on other shards the methods here do nothing or pass their input on.

use std::sync::Arc;

use super::cluster::ControllerListener;
use super::{Effect, Exit, Message, Shard};
use crate::controller::{Answer, Command, Reachability};
use crate::gate::{Asked, Refusal, Route};
use crate::io::DiskQueue;
use crate::metadata::Image;
use crate::node::{
    Boot, BootOutput, ClusterNode, Director, Journal, JournalOutput, MemberOutput, Membership,
    NodeOutput, NodeParts, Proposal, QUORUM_DISK,
};
use crate::partitions::ShardView;
use crate::peers::Lane;
use crate::prng::Prng;
use crate::store::{Destination, Owner, Reply, Store};
use crate::types::{ClientFault, ConnectionId, Now, ShardId, Uuid};

impl Shard {
    /// Routes a command to the local or remote controller.
    pub(super) fn route_command(&mut self, now: Now, reply: Option<Reply>, command: Command) {
        let local = match self.view.cluster.is_member {
            true => self.errands.forward_command(now, reply, command),
            false => Some(command),
        };
        if let Some(command) = local {
            self.propose(now, reply, command);
        }
    }

    fn propose(&mut self, now: Now, reply: Option<Reply>, command: Command) {
        let Some(director) = &mut self.director else {
            return self.effects.send(ShardId::FIRST, Message::Command { reply, command });
        };
        match (director.propose(reply, &command, &self.view, self.service.store_mut()), reply) {
            (Proposal::Pending, _) => self.carry_out_journal(now),
            (Proposal::Answered(answer), Some(reply)) => self.deliver_command(now, reply, answer),
            (Proposal::Answered(_), None) | (Proposal::Dropped, _) => {}
        }
    }

    /// Proposes the removal of expired tokens when it is due, and retries commands that found no
    /// room in the write-ahead log.
    pub(super) fn propose_waiting(&mut self, now: Now) {
        if self.service.store().has_several_lanes() {
            self.prefetch_producer_ids(now);
        }
        let settings = &self.view.settings;
        if settings.security.is_used
            && let Some(sweep) = self.director.as_mut().and_then(|it| it.due_command(now, settings))
        {
            self.propose(now, None, sweep);
        }
        let Some(waiting) = self.director.as_mut().and_then(Director::take_waiting) else { return };
        for (reply, command) in waiting {
            self.propose(now, reply, command);
        }
    }

    /// Keeps ids in stock on a standalone broker, so that producers can start while the journal's
    /// disk hangs.
    fn prefetch_producer_ids(&mut self, now: Now) {
        if !self.view.cluster.is_member
            && self.view.is_running()
            && self.producer_ids.order(now.instant)
        {
            let reply = Reply::new(self.view.shard, Destination::ProducerIds, 0);
            self.propose(now, Some(reply), Command::AllocateProducerIds);
        }
    }

    pub(super) fn set_directory_offline(&mut self, now: Now, id: Uuid) {
        if let Some(command) = self.director.as_mut().and_then(|it| it.directory_failed(id)) {
            self.propose(now, None, command);
        }
    }

    /// Calls `input` on the journal (the node's own metadata) and executes the journal's outputs.
    /// Does nothing except on the first shard.
    pub(super) fn with_journal(&mut self, now: Now, input: impl FnOnce(&mut Journal, &mut Store)) {
        let Some(director) = &mut self.director else { return };
        input(&mut director.journal, self.service.store_mut());
        self.carry_out_journal(now);
    }

    fn carry_out_journal(&mut self, now: Now) {
        while let Some(output) = self.director.as_mut().and_then(|it| it.journal.next_output()) {
            match output {
                JournalOutput::Disk(request) => self.effects.disk_requests.push(request),
                JournalOutput::Log(event) => self.effects.log(event),
                JournalOutput::Publish { image, changed } => self.effects.send_to_all(|| {
                    Message::Image { image: Arc::clone(&image), changed: Arc::clone(&changed) }
                }),
                JournalOutput::Applied(answer) => self.entry_applied(now, answer),
                JournalOutput::SnapshotDurable => self.with_boot(now, Boot::snapshot_durable),
                JournalOutput::Closed => self.service.store_mut().stop(now),
                JournalOutput::Failed(reason) => self.effects.fail(reason),
            }
        }
    }

    /// Publishes the local metadata changes that have become durable to all shards.
    pub(super) fn metadata_decided(&mut self, now: Now) {
        let Some(director) = &mut self.director else { return };
        director.journal.take_committed(self.service.store());
        self.publish(now);
    }

    /// Publishes durable metadata images to all shards. Waits while partitions move between shards,
    /// because source and target shard must have the same image.
    pub(super) fn publish(&mut self, now: Now) {
        if !self.balancing.is_transferring()
            && let Some(director) = &mut self.director
        {
            director.journal.publish();
        }
        self.carry_out_journal(now);
    }

    /// Records that a shard has applied an image.
    pub(super) fn image_applied(&mut self, now: Now, index: u64) {
        self.with_journal(now, |journal, _| journal.image_applied(index));
        self.publish(now);
    }

    /// Delivers the answer to a command once all shards have applied its metadata change. On a
    /// standalone broker, the first change is the broker's registration, so this also tells all
    /// shards to start serving.
    fn entry_applied(&mut self, now: Now, answer: Option<(Reply, Answer)>) {
        if let Some((reply, answer)) = answer {
            self.deliver_command(now, reply, answer);
        }
        if !self.view.cluster.is_member
            && self.director.as_mut().is_some_and(Director::entry_applied)
        {
            self.effects.send_to_all(|| Message::Serve);
        }
    }

    /// Passes an input to [`Boot`] and executes its outputs. Does nothing except on the first
    /// shard.
    pub(super) fn with_boot(&mut self, now: Now, input: impl FnOnce(&mut Boot, &mut Prng)) {
        let Some(director) = &mut self.director else { return };
        input(&mut director.boot, &mut self.prng);
        self.carry_out_boot(now);
    }

    fn carry_out_boot(&mut self, now: Now) {
        while let Some(output) = self.director.as_mut().and_then(|it| it.boot.next_output()) {
            match output {
                BootOutput::Disk(request) => self.effects.disk_requests.push(request),
                BootOutput::Log(event) => self.effects.log(event),
                BootOutput::NeedsClusterId => self.start_quorum(now, None),
                BootOutput::Replay { shard, logs } => {
                    self.effects.send(shard, Message::Replay { logs })
                }
                BootOutput::Surveyed { image, sources } => {
                    self.start_quorum(now, Some(&image));
                    self.with_boot(now, |boot, prng| {
                        boot.settle_directories(prng, image, *sources)
                    });
                }
                BootOutput::BeginJournal(start) => self.with_journal(now, |it, _| it.begin(start)),
                BootOutput::Recover { shard, image, sources, fences, directories } => {
                    self.effects
                        .send(shard, Message::Recover { image, sources, fences, directories });
                }
                BootOutput::Recovered => self.register(now),
                BootOutput::Stopped => self.effects.push(Effect::Exit(Exit::Stopped)),
                BootOutput::Failed(reason) => self.effects.fail(reason),
            }
        }
    }

    /// Registers the broker after recovery: with its cluster or, if standalone, in its local
    /// metadata.
    fn register(&mut self, now: Now) {
        let Some(director) = &mut self.director else { return };
        let broker = director.registration(&self.view.identity);
        if let Some(node) = &mut self.node {
            node.begin_membership(broker, director, &self.view, self.service.store_mut());
            return self.carry_out_journal(now);
        }
        assert!(!self.view.cluster.is_member, "a member's quorum starts before its recovery");
        let unclean = !director.boot.was_stopped_cleanly();
        self.propose(now, None, Command::StartBroker { broker, unclean });
    }

    /// Passes an input to the membership, if started, and executes its outputs.
    pub(super) fn with_membership(
        &mut self,
        now: Now,
        input: impl FnOnce(&mut Membership, &mut NodeParts<'_>),
    ) {
        let (Some(node), Some(director)) = (&mut self.node, &mut self.director) else { return };
        let (view, store) = (&self.view, self.service.store_mut());
        let Some((membership, mut parts)) = node.membership(director, view, store) else { return };
        input(membership, &mut parts);
        self.carry_out_journal(now);
        self.carry_out_membership(now);
    }

    fn carry_out_membership(&mut self, now: Now) {
        while let Some(output) = self.node.as_mut().and_then(|it| it.next_member_output()) {
            match output {
                MemberOutput::Log(event) => self.effects.log(event),
                MemberOutput::View(view) => {
                    let message = || Message::Cluster(Box::new(view.clone()));
                    self.effects.send_to_others(ShardId::FIRST, message);
                    self.take_view(view);
                }
                MemberOutput::Serve => {
                    self.effects.send_to_all(|| Message::Serve);
                    self.with_boot(now, |boot, _| boot.remove_restored_marker());
                }
                MemberOutput::Call { address, call, timeout } => {
                    self.caller().call(now, Lane::Heartbeat, &address, call, timeout, 0);
                }
                MemberOutput::Failed(reason) => self.effects.fail(reason),
                MemberOutput::Halted(reason) => {
                    self.view.stopping = true;
                    self.effects.fail(reason);
                }
            }
        }
    }

    /// Starts the quorum of a cluster node, or tells it that the cluster id is now stored.
    fn start_quorum(&mut self, now: Now, stored: Option<&Image>) {
        if let Some(node) = &mut self.node {
            return node.quorum.cluster_id_stored(now);
        }
        let Some(Director { boot, .. }) = &self.director else { return };
        let (ShardView { identity, settings, .. }, prng) = (&self.view, &mut self.prng);
        self.node = ClusterNode::start(now, identity, settings, boot, stored, prng).map(Box::new);
        self.carry_out_node(now);
    }

    /// Runs the quorum, the controller and the membership at the end of an event loop iteration.
    pub(super) fn tick_node(&mut self, now: Now) {
        self.take_quorum_events(now);
        self.with_node(now, |node, view| node.tick(now, &view.settings));
        self.take_quorum_events(now);
        self.with_node(now, |node, view| {
            node.try_addresses(now, view.identity.node, &view.settings)
        });
        if !self.view.stopping {
            self.with_membership(now, |it, parts| it.tick(now, parts));
            self.with_membership(now, |it, parts| it.check_shutdown(now, parts));
        }
        if self.peers.watch_at <= now.instant {
            self.caller().watch_names(now);
        }
    }

    fn take_quorum_events(&mut self, now: Now) {
        while let Some(node) = &mut self.node
            && !node.has_failed
            && let Some(event) = node.quorum.next_event()
        {
            let (ShardView { identity, settings, .. }, prng) = (&self.view, &mut self.prng);
            if let Err(reason) = node.take_event(now, event, identity.node, settings, prng) {
                (node.has_failed, self.view.stopping) = (true, true);
                return self.effects.fail(reason);
            }
            self.carry_out_node(now);
        }
        if let Some(node) = self.node.as_mut().filter(|node| !node.has_failed) {
            node.note_loaded_acls();
        }
        self.release_responses(now);
    }

    fn release_responses(&mut self, now: Now) {
        while let Some((deferred, frame)) =
            self.node.as_mut().and_then(|it| it.next_committed_response())
        {
            self.respond_deferred(now, deferred, frame);
        }
    }

    /// Serves an admitted request of the controller listener.
    pub(super) fn serve_node(
        &mut self,
        now: Now,
        connection: ConnectionId,
        request: (&Asked<'_>, &[u8]),
        route: Route,
    ) -> Result<(), Refusal> {
        let Self { node: Some(node), connections, throttle, metrics, .. } = self else {
            return Err((
                ClientFault::Unsupported,
                "a request for a controller, which does not run here",
            ));
        };
        let context = context!(self, now, 0, request.0);
        let mut listener =
            ControllerListener { context, connection, node, connections, throttle, metrics };
        let served = listener.serve(request, route);
        self.carry_out_node(now);
        served
    }

    /// Passes an input to the cluster node, and executes its outputs.
    pub(super) fn with_node(&mut self, now: Now, input: impl FnOnce(&mut ClusterNode, &ShardView)) {
        let Some(node) = &mut self.node else { return };
        input(node, &self.view);
        self.carry_out_node(now);
    }

    /// Executes the cluster node's outputs. Sending a response or closing a connection may call
    /// this method recursively. That cannot reorder outputs, because such an output is always the
    /// only one in the queue.
    #[inline]
    fn carry_out_node(&mut self, now: Now) {
        while let Some(output) = self.node.as_mut().and_then(|it| it.next_output()) {
            self.take_node_output(now, output);
        }
    }

    #[inline(never)]
    fn take_node_output(&mut self, now: Now, output: NodeOutput) {
        match output {
            NodeOutput::Log(event) => self.effects.log(event),
            NodeOutput::Listen => self.effects.push(Effect::ListenForNodes),
            NodeOutput::Disk { token, op } => {
                let owner = Owner::Outside(QUORUM_DISK).encode();
                DiskQueue::new(owner, &mut self.effects.disk_requests).push(token, op);
            }
            NodeOutput::ReleaseReserves => {
                self.service.store_mut().release_reserves_of_full_directories()
            }
            NodeOutput::Call { lane, address, call, timeout, token } => {
                self.caller().call(now, lane, &address, call, timeout, token);
            }
            NodeOutput::Respond(deferred, frame) => self.respond_deferred(now, deferred, frame),
            NodeOutput::Close(connection) => self.close(now, connection),
            NodeOutput::ClusterId(id) => self.with_boot(now, |boot, _| boot.write_meta(id)),
            NodeOutput::Resigned => {
                self.caller()
                    .hang_up(|lane, _| matches!(lane, Lane::Probe(it) if !Reachability::owns(it)));
                self.release_responses(now);
                let uncommitted = self.node.as_mut().map(|node| node.take_uncommitted());
                for connection in uncommitted.unwrap_or_default() {
                    self.close(now, connection);
                }
            }
            NodeOutput::Stopped => self.stop_all(),
        }
    }
}
