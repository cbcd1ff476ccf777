//! The first shard as the host of the node's membership: it registers, projects the cluster image into
//! the journal, lets the shards serve once the broker is unfenced, and leads the controlled shutdown.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::config::Durability;
use crate::controller::{DirectoryChooser, supported_features};
use crate::handlers::ClusterView;
use crate::membership::{
    Lifecycle, LifecycleNotice, NodeFacts, Projection, forgotten_history, forgotten_replicas,
    removed_topics,
};
use crate::metadata::{
    Broker, ControllerNode, FeatureRanges, Image, MetadataRecord, RESTORED_EPOCH,
};
use crate::peers::Lane;
use crate::planted::{Bug, planted};
use crate::protocol::CallResult;
use crate::shard::{Effect, Message, Shard};
use crate::trace::Event;
use crate::types::{BrokerEpoch, CollectTree as _, Instant, Now, Offset, ShardId, Uuid};

/// The pause after a projection has found no room in the write-ahead log.
const ROOM_RETRY: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MemberStage {
    Starting,
    Serving,
    HandingOver,
    /// The quorum resigns; then all shards stop.
    Leaving,
}

#[derive(Debug)]
pub(super) struct Membership {
    lifecycle: Lifecycle,
    stage: MemberStage,
    has_controller: bool,
    /// Set once the cluster is known to continue the stored history. No call is made before.
    may_register: bool,
    was_registered: bool,
    has_met_acls: bool,
    /// The cluster image that the journal has.
    projected: Option<Arc<Image>>,
    /// The journal entry that the shards have yet to apply, and the metadata offset that it stands for.
    publishing: Option<(u64, Offset)>,
    applied: Offset,
    retry_at: Option<Instant>,
    stalled_shards: i32,
}

impl Membership {
    pub(super) fn deadline(&self) -> Option<Instant> {
        let call = self.lifecycle.deadline().filter(|_| self.has_controller);
        let deadlines = [call, self.lifecycle.shutdown_deadline(), self.retry_at];
        deadlines.into_iter().flatten().min().filter(|_| self.stage != MemberStage::Leaving)
    }
}

impl Shard {
    fn membership(&mut self) -> &mut Membership {
        self.node().membership.as_mut().expect("the partitions are recovered")
    }

    /// All partitions are recovered: the node registers as `broker`, or as a controller alone.
    pub(in crate::shard) fn begin_membership(&mut self, now: Now, broker: Broker) {
        let (id, epoch) = (broker.id, self.previous_epoch());
        // No image of this run may say that a directory is offline which only was in the last one.
        self.director().journal.set_directories(id, &broker.log_directories);
        let incarnation = self.store_incarnation(&broker, epoch);
        self.carry_out_journal(now);
        let stored = self.director().journal.head().at.index;
        let settings = self.parts.settings.cluster.as_ref().expect("it is a member");
        let features = supported_features().into_iter();
        let features: FeatureRanges =
            features.map(|it| (it.name.to_owned(), (it.level_min, it.level_max))).collect_tree();
        let controller = settings.is_controller.then(|| ControllerNode {
            id,
            incarnation,
            endpoints: self.parts.identity.controller_endpoints.clone(),
            features: features.clone(),
            ..ControllerNode::default()
        });
        let broker =
            settings.is_broker.then_some(Broker { incarnation, epoch, features, ..broker });
        let lifecycle = Lifecycle::new(
            broker,
            controller,
            settings.heartbeat_interval,
            settings.session_timeout,
        );
        self.node().membership = Some(Membership {
            lifecycle,
            stage: MemberStage::Starting,
            has_controller: false,
            may_register: false,
            was_registered: false,
            has_met_acls: false,
            projected: None,
            publishing: Some((stored, Offset::new(0))),
            applied: Offset::new(0),
            retry_at: None,
            stalled_shards: 0,
        });
    }

    /// A run that ends between its registration and its first projection leaves an outdated epoch in the
    /// journal. It was never unfenced, so the next run continues its incarnation, and the controller
    /// keeps trusting the disk. In the journal such a registration is the one without endpoints.
    fn store_incarnation(&mut self, broker: &Broker, epoch: BrokerEpoch) -> Uuid {
        let (image, is_restored) =
            (Arc::clone(&self.parts.image), self.director().boot.is_restored());
        let node = self.node();
        let mut incarnation = node.incarnation;
        match image.brokers.get(&broker.id).filter(|_| image.is_member) {
            Some(own) if own.endpoints.is_empty() && own.epoch == epoch && !is_restored => {
                (node.incarnation, incarnation) = (own.incarnation, own.incarnation);
                node.active.iter_mut().for_each(|active| active.set_own_incarnation(incarnation));
            }
            Some(_) => {
                let begun = Broker {
                    incarnation,
                    epoch,
                    endpoints: Vec::new(),
                    is_fenced: true,
                    ..broker.clone()
                };
                // Without room the node starts all the same.
                self.write_journal(vec![MetadataRecord::Broker(begun)]);
            }
            None => {}
        }
        incarnation
    }

    /// Naming the previous epoch keeps a broker eligible to lead (KIP-966). That is true after a kill
    /// too, if everything that it acknowledged was on disk and has been found again.
    fn previous_epoch(&mut self) -> BrokerEpoch {
        let boot = &self.director().boot;
        if boot.is_restored() && !planted(Bug::TrustRestoredDisk) {
            return RESTORED_EPOCH;
        }
        let (is_clean, is_whole) = (boot.was_stopped_cleanly(), boot.has_found_all());
        let (image, topics) = (&self.parts.image, &self.parts.topics);
        let mut entries = image.topics().filter_map(|topic| topics.by_id(topic.id));
        let uses_memory = entries.any(|entry| {
            entry.settings.durability == Durability::Memory
                && entry.topic.partitions.iter().any(|it| it.log_directory != Uuid::ZERO)
        });
        let own = image.brokers.get(&self.parts.identity.node);
        own.filter(|own| own.epoch == RESTORED_EPOCH || (is_whole && (is_clean || !uses_memory)))
            .map_or(BrokerEpoch::new(-1), |own| own.epoch)
    }

    pub(super) fn drive_membership(&mut self, now: Now) {
        let stage = self.node().membership.as_ref().map(|it| it.stage);
        if self.stopping || stage.is_none_or(|stage| stage == MemberStage::Leaving) {
            return;
        }
        self.check_acls(now);
        if self.stopping {
            return;
        }
        self.check_history();
        self.follow_cluster_image(now);
        self.carry_out_journal(now);
        self.publish_view(now);
        self.call_controller(now);
        if self.membership().lifecycle.shutdown_deadline().is_some_and(|at| at <= now.instant) {
            self.leave_quorum(now);
        }
    }

    /// A broker would serve topics that ACLs close, so it does not start, or hands over and ends.
    fn check_acls(&mut self, now: Now) {
        let is_broker = self.parts.settings.cluster.as_ref().is_some_and(|it| it.is_broker);
        let is_starting = self.membership().stage == MemberStage::Starting;
        // ACLs in an older part of the log may have been deleted since.
        let is_current = self.membership().may_register || self.node().quorum.is_caught_up();
        if !is_current || !self.node().loader.image().has_acls() || self.membership().has_met_acls {
            return;
        }
        self.membership().has_met_acls = true;
        if !is_broker {
            let problem = "the cluster has ACLs, which this controller does not enforce";
            self.effects.push(Effect::Log(Event::ClusterProblem(problem.to_owned())));
        } else if is_starting {
            self.leave_quorum(now);
        } else {
            self.leave_cluster(now);
        }
    }

    /// The first projection sets aside the topics that the cluster lacks. The check comes before the
    /// registration, which would make the next start pass it.
    fn check_history(&mut self) {
        if self.membership().may_register || !self.node().quorum.is_caught_up() {
            return;
        }
        let (id, stored) = (self.parts.identity.node, Arc::clone(&self.parts.image));
        let is_expected = self.is_recovered_since(&stored);
        match forgotten_history(id, &stored, self.node().loader.image()).filter(|_| !is_expected) {
            None => self.membership().may_register = true,
            Some(gap) => {
                self.stopping = true;
                self.fail(format_args!(
                    "broker {id} has data of this cluster, but the cluster's metadata {gap}: were \
                     the controllers emptied or restored? Nothing was deleted here. Bring their \
                     directories back, or start this broker with empty ones"
                ));
            }
        }
    }

    /// Projects one image at a time: changes that arrive meanwhile share the next entry.
    fn follow_cluster_image(&mut self, now: Now) {
        let (published, id) = (self.director().journal.applied_index(), self.parts.identity.node);
        let is_broker = self.parts.settings.cluster.as_ref().is_some_and(|it| it.is_broker);
        let node = self.node();
        let (cluster, end) = (node.loader.image(), node.loader.applied());
        let Some(member) = &mut node.membership else { return };
        if let Some((_, offset)) = member.publishing.take_if(|(index, _)| *index <= published) {
            member.applied = offset;
        }
        member.retry_at.take_if(|at| *at <= now.instant);
        // An image without this run's registration may be older than the journal.
        if member.lifecycle.is_registered_in(cluster) {
            member.was_registered = true;
            node.quorum.hold_joining(false);
        } else if member.was_registered && !is_broker {
            // A registration of a controller only describes it: the quorum knows voters by their directories.
        } else if member.stage != MemberStage::Starting {
            return self.fail(format_args!(
                "node {id} was unregistered, or another process has registered with its node.id: \
                 start it again only if it is the one node with this id"
            ));
        } else if !planted(Bug::ProjectBeforeRegistration) {
            return;
        }
        if member.publishing.is_some() || member.retry_at.is_some() {
            return;
        }
        if member.projected.as_ref().is_some_and(|projected| Arc::ptr_eq(projected, cluster)) {
            member.applied = end;
            return;
        }
        let cluster = Arc::clone(cluster);
        if !self.project(&cluster) {
            self.membership().retry_at = Some(now.instant.after(ROOM_RETRY));
            return;
        }
        self.node().loader.forget_removals();
        let index = self.director().journal.head().at.index;
        let member = self.membership();
        (member.projected, member.publishing) = (Some(cluster), Some((index, end)));
        if index <= published {
            (member.applied, member.publishing) = (end, None);
        }
    }

    /// Writes the difference to the journal; false if there is no room for it.
    fn project(&mut self, cluster: &Image) -> bool {
        let previous = self.membership().projected.clone();
        let (node, stored) = (self.parts.identity.node, Arc::clone(self.director().journal.head()));
        let forgotten = forgotten_replicas(node, &stored, &self.node().loader, previous.as_deref());
        let director = self.director.as_mut().expect("only the first shard directs");
        let is_done = director.boot.is_drained();
        if !director.journal.mark_strays(&mut self.parts.store, &forgotten, is_done) {
            return false;
        }
        let removals = removed_topics(self.director().journal.head(), cluster, previous.as_deref());
        if !removals.is_empty() && !self.write_journal(removals) {
            return false;
        }
        let local = Arc::clone(self.director().journal.head());
        let boot = &self.director().boot;
        let (directories, abandoned, first) =
            (boot.directory_states(), boot.abandoned(), boot.first_directory().1);
        let policy = self.parts.policy();
        let mut chooser = None;
        let mut choose = || match policy.log_directories.is_empty() {
            // The controller has placed a replica here although all directories are cordoned.
            true => first,
            false => chooser.get_or_insert_with(|| DirectoryChooser::of(&local, &policy)).choose(),
        };
        let projection = Projection {
            node: self.parts.identity.node,
            local: &local,
            cluster,
            previous: previous.as_deref(),
            directories: &directories,
            abandoned: &abandoned,
            choose: &mut choose,
        };
        let records = projection.records();
        records.is_empty() || self.write_journal(records)
    }

    fn write_journal(&mut self, records: Vec<MetadataRecord>) -> bool {
        let director = self.director.as_mut().expect("only the first shard directs");
        director.journal.write(&mut self.parts.store, records, None)
    }

    fn publish_view(&mut self, now: Now) {
        let Some(node) = self.node.as_deref_mut() else { return };
        let Some(member) = &mut node.membership else { return };
        let identity = &self.parts.identity;
        let controller = node.quorum.leader().map(|(id, address)| {
            let own = identity.own_controller.as_ref().filter(|_| id == identity.node);
            (id, own.cloned().unwrap_or(address))
        });
        if controller != self.parts.cluster.controller {
            member.has_controller = controller.is_some();
            member.lifecycle.controller_changed(now.instant);
        }
        let session_until = member.lifecycle.session_until(member.applied);
        let is_ready = || match self.parts.settings.cluster.as_ref().is_some_and(|it| it.is_broker)
        {
            true => self.parts.image.is_active(identity.node) && session_until > now.instant,
            false => true,
        };
        let begins =
            member.stage == MemberStage::Starting && member.applied > Offset::new(0) && is_ready();
        let view = ClusterView {
            is_member: true,
            controller,
            session_until: Some(session_until),
            applied: member.applied,
        };
        if view != self.parts.cluster {
            for shard in (1..self.parts.shards).map(ShardId::new) {
                self.send(shard, Message::Cluster(Box::new(view.clone())));
            }
            self.take_view(view);
        }
        if begins {
            self.membership().stage = MemberStage::Serving;
            self.send_to_all(|| Message::Serve);
            self.warn_of_overridden_minimum();
            self.warn_of_shared_address();
            self.with_boot(now, |boot, _| boot.remove_restored_marker());
        }
    }

    fn warn_of_shared_address(&mut self) {
        let image = &self.parts.image;
        let own = image.brokers.get(&self.parts.identity.node);
        let problem = own.and_then(|own| image.shared_address(own, Broker::is_active));
        self.effects.extend(problem.map(|it| Effect::Log(Event::ClusterProblem(it))));
    }

    /// With eligible leader replicas, the cluster has one default that wins over every file.
    fn warn_of_overridden_minimum(&mut self) {
        let (settings, none) = (&self.parts.settings, BTreeMap::new());
        let Ok(of_file) = settings.altered(&none, &none) else { return };
        let [wanted, used] = [&of_file, settings].map(|it| it.topic_defaults.in_sync_replicas_min);
        if of_file.is_set("min.insync.replicas") && wanted != used {
            self.effects.push(Effect::Log(Event::ClusterProblem(format!(
                "min.insync.replicas={wanted} of this node has no effect, since the cluster has {used}: \
                 run `millstream configs set --all-brokers min.insync.replicas={wanted}`"
            ))));
        }
    }

    fn call_controller(&mut self, now: Now) {
        let (Some(node), Some((_, address))) =
            (self.node.as_deref_mut(), &self.parts.cluster.controller)
        else {
            return;
        };
        let Some(member) = node.membership.as_mut().filter(|it| it.may_register) else {
            return;
        };
        if member.projected.is_none() && member.publishing.is_some() {
            // The incarnation is not stored yet.
            return;
        }
        let facts = NodeFacts {
            cluster: node.loader.image(),
            local: (member.applied > Offset::new(0)).then_some(&*self.parts.image),
            applied: member.applied,
            is_stalled: member.stalled_shards > 0,
            is_cordoned: &|path| self.parts.settings.is_cordoned(path),
        };
        if let Some(call) = member.lifecycle.next_call(now.instant, &facts) {
            let timeout = member.lifecycle.call_timeout();
            self.call(now, Lane::Heartbeat, &address.clone(), call, timeout, 0);
        }
    }

    pub(in crate::shard) fn count_stalled_shard(&mut self, is_stalled: bool) {
        self.membership().stalled_shards += if is_stalled { 1 } else { -1 };
    }

    pub(super) fn lifecycle_answered(&mut self, now: Now, result: CallResult<'_>) {
        let cluster = Arc::clone(self.node().loader.image());
        match self.membership().lifecycle.answered(now.instant, result, &cluster) {
            Some(LifecycleNotice::Progress(text)) => {
                self.effects.push(Effect::Log(Event::Cluster(text)))
            }
            Some(LifecycleNotice::Problem(text)) => {
                self.effects.push(Effect::Log(Event::ClusterProblem(text)))
            }
            Some(LifecycleNotice::Fatal(reason)) => self.fail(reason),
            None => {}
        }
    }

    /// The process is asked to stop. The other shards serve on until the first sends [`Message::Stop`].
    pub(in crate::shard) fn leave_cluster(&mut self, now: Now) {
        if self.director.is_none() {
            return;
        }
        let settings = self.parts.settings.cluster.as_ref();
        let hands_over = settings.is_some_and(|it| it.is_broker && it.controlled_shutdown);
        let Some(member) = self.node.as_mut().and_then(|node| node.membership.as_mut()) else {
            return self.stop_all();
        };
        match member.stage {
            MemberStage::Serving if hands_over => {
                member.stage = MemberStage::HandingOver;
                member.lifecycle.begin_shutdown(now.instant);
            }
            MemberStage::Starting | MemberStage::Serving => self.leave_quorum(now),
            MemberStage::HandingOver | MemberStage::Leaving => {}
        }
    }

    fn leave_quorum(&mut self, now: Now) {
        self.membership().stage = MemberStage::Leaving;
        let is_broker = self.parts.settings.cluster.as_ref().is_some_and(|it| it.is_broker);
        if is_broker && self.membership().has_met_acls {
            self.stopping = true;
            return self.fail(
                "the cluster has ACLs, which this broker cannot enforce: every client could read and \
                 write its topics. Keep them on Kafka brokers, or remove all ACLs with kafka-acls.sh",
            );
        }
        self.node().quorum.stop(now);
    }
}
