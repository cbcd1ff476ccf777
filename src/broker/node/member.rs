//! The node's membership in its cluster. Registers the node, copies changes of the cluster's
//! metadata into the journal (the node's own record of metadata), lets the shards serve once the broker
//! is unfenced, and leads the controlled shutdown.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::{Boot, Journal, policy};
use crate::config::{BrokerSettings, Durability};
use crate::consensus::{Quorum, has_recovery_between};
use crate::controller::{DirectoryChooser, supported_features};
use crate::membership::{
    Applicant, EnforcementGap, GivenUp, Lifecycle, LifecycleNotice, NodeFacts, Projection,
    forgotten_history, forgotten_replicas, journal_entries, protection_features, removed_topics,
};
use crate::metadata::{
    Broker, ControllerNode, FeatureRanges, Image, Loader, MILLSTREAM_CRASHED,
    MILLSTREAM_LOG_REPORTS, MILLSTREAM_REGISTRY, MILLSTREAM_TIERING, MetadataRecord, PARTIAL_EPOCH,
    RESTORED_EPOCH,
};
use crate::partitions::ShardView;
use crate::peers::ServedVersions;
use crate::planted::{Bug, planted};
use crate::protocol::{Call, CallResult};
use crate::request::ClusterView;
use crate::store::{MissingRecords, Store};
use crate::trace::Event;
use crate::types::{Address, BrokerEpoch, CollectTree as _, Instant, Now, Offset, Uuid};

/// Delay before retrying a metadata update that found no room in the write-ahead log.
const ROOM_RETRY: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MemberStage {
    Starting,
    Serving,
    HandingOver,
    /// The node resigns from the quorum; then all shards stop.
    Leaving,
}

/// The components of the first shard that [`Membership`] borrows for one call. The call may write
/// to `journal`, so the caller must afterwards execute the journal's outputs too.
#[derive(Debug)]
pub struct NodeParts<'a> {
    /// The first shard's view. Its `cluster` is the one most recently sent to the shards.
    pub view: &'a ShardView,
    pub store: &'a mut Store,
    pub boot: &'a Boot,
    pub journal: &'a mut Journal,
    pub quorum: &'a mut Quorum,
    pub loader: &'a mut Loader,
}

#[derive(Debug)]
pub enum MemberOutput {
    Log(Event),
    /// Send this view to all shards.
    View(ClusterView),
    /// All shards may serve clients.
    Serve,
    /// A call to the active controller. Its result goes to [`Membership::answered`].
    Call {
        address: Address,
        call: Call,
        timeout: Duration,
    },
    Failed(String),
    /// A failure after which the shard must not drive the quorum or the membership again.
    Halted(String),
}

#[derive(Debug)]
pub struct Membership {
    lifecycle: Lifecycle,
    stage: MemberStage,
    has_controller: bool,
    pub controller_versions: Option<ServedVersions>,
    /// Set once the cluster's metadata is known to be at least as new as the metadata that this
    /// node has stored. The node does not call the controller before then.
    may_register: bool,
    was_registered: bool,
    /// This run's registration, until its protection has been compared with the cluster's.
    applicant: Option<Box<Applicant>>,
    /// The problem with the cluster's ACLs that was last reported.
    acl_gap: Option<EnforcementGap>,
    /// The latest cluster image whose changes were copied into the journal (the local metadata
    /// log).
    projected: Option<Arc<Image>>,
    /// Set if the journal had room for only some entries of the last update.
    is_partly_projected: bool,
    /// The index of the local metadata entry that the shards have yet to apply, and the
    /// corresponding offset in the cluster's metadata log.
    publishing: Option<(u64, Offset)>,
    applied: Offset,
    retry_at: Option<Instant>,
    stalled_shards: i32,
    outputs: VecDeque<MemberOutput>,
}

impl Membership {
    pub fn deadline(&self) -> Option<Instant> {
        let call = self.lifecycle.deadline().filter(|_| self.has_controller);
        let deadlines = [call, self.lifecycle.shutdown_deadline(), self.retry_at];
        deadlines.into_iter().flatten().min().filter(|_| self.stage != MemberStage::Leaving)
    }

    /// Starts registering the node as `broker`, or only as a controller. Call once all partitions
    /// are recovered. If the node reuses the incarnation id of its previous run, that id is written
    /// to `incarnation`.
    pub fn begin(node: &mut NodeParts<'_>, broker: Broker, incarnation: &mut Uuid) -> Self {
        let stored = node.view.image.brokers.get(&broker.id).map(|own| own.epoch);
        let (id, epoch) = (broker.id, node.previous_epoch(stored));
        let given_up = node.boot.given_up.clone().filter(|_| node.view.image.is_member);
        let given_up =
            given_up.map(|it| GivenUp { epoch: node.previous_epoch(Some(it.epoch)), ..it });
        // Replace the stored directory states, or a log directory that was offline in the previous
        // run would still appear offline in this run's metadata.
        node.journal.set_directories(id, &broker.log_directories);
        *incarnation = node.store_incarnation(&broker, epoch, *incarnation);
        let (incarnation, stored) = (*incarnation, node.journal.head().at.index);
        let settings = node.view.settings.cluster.as_ref().expect("it is a member");
        let features = supported_features().into_iter();
        let mut features: FeatureRanges =
            features.map(|it| (it.name.to_owned(), (it.level_min, it.level_max))).collect_tree();
        if node.view.settings.operation.registry_address.is_some() {
            features.insert(MILLSTREAM_REGISTRY.to_owned(), (0, 1));
        }
        features.insert(MILLSTREAM_LOG_REPORTS.to_owned(), (0, 1));
        features.extend(protection_features(&node.view.settings));
        let security = &node.view.settings.security;
        let security_protocols = security.protocol_codes(&broker.endpoints);
        let controller = settings.is_controller.then(|| ControllerNode {
            id,
            incarnation,
            endpoints: node.view.identity.controller_endpoints.clone(),
            security_protocols: security.protocol_codes(&node.view.identity.controller_endpoints),
            features: features.clone(),
        });
        if node.view.settings.tiering.is_some() {
            features.insert(MILLSTREAM_TIERING.to_owned(), (0, 1));
        }
        if node.view.image.is_member && !node.boot.is_closed {
            features.insert(MILLSTREAM_CRASHED.to_owned(), (0, 1));
        }
        let applicant = Applicant {
            id,
            features: features.clone(),
            broker: None,
            controller: controller.clone(),
        };
        let broker = settings.is_broker.then_some(Broker {
            incarnation,
            epoch,
            features,
            security_protocols,
            ..broker
        });
        let (interval, timeout) = (settings.heartbeat_interval, settings.session_timeout);
        Self {
            applicant: Some(Box::new(Applicant { broker: broker.clone(), ..applicant })),
            lifecycle: Lifecycle::new(broker, controller, interval, timeout).giving_up(given_up),
            stage: MemberStage::Starting,
            has_controller: false,
            controller_versions: None,
            may_register: false,
            was_registered: false,
            acl_gap: None,
            is_partly_projected: false,
            projected: None,
            publishing: Some((stored, Offset::new(0))),
            applied: Offset::new(0),
            retry_at: None,
            stalled_shards: 0,
            outputs: VecDeque::new(),
        }
    }

    pub fn next_output(&mut self) -> Option<MemberOutput> {
        self.outputs.pop_front()
    }

    fn warn(&mut self, problem: String) {
        self.outputs.push_back(MemberOutput::Log(Event::ClusterProblem(problem)));
    }

    /// Reacts to changes in the cluster's metadata and calls the controller when due. Call at the
    /// end of each event loop iteration, after the quorum has run.
    pub fn tick(&mut self, now: Now, node: &mut NodeParts<'_>) {
        if self.stage == MemberStage::Leaving {
            return;
        }
        self.check_acls(now, node);
        if self.stage == MemberStage::Leaving {
            return;
        }
        self.check_history(node);
        self.follow_cluster_image(now, node);
        let controller = self.publish_view(now, node);
        if let Some(address) = controller {
            self.call_controller(now, node, address);
        }
    }

    /// Leaves the quorum once the handover of partition leaderships is done or overdue. Call after
    /// executing the outputs of [`Membership::tick`].
    pub fn check_shutdown(&mut self, now: Now, node: &mut NodeParts<'_>) {
        let is_due = self.lifecycle.shutdown_deadline().is_some_and(|at| at <= now.instant);
        if is_due && self.stage != MemberStage::Leaving {
            self.leave_quorum(now, node);
        }
    }

    /// Reports ACLs that this node does not enforce. A broker must not serve what an ACL of a later
    /// Kafka may deny: a starting broker then fails, and a running broker hands over its
    /// leaderships and stops. A controller stays, because the quorum is needed to delete the ACL.
    fn check_acls(&mut self, now: Now, node: &mut NodeParts<'_>) {
        // Check only after catching up with the metadata log: later records may delete the ACLs.
        let is_current = self.may_register || node.quorum.is_caught_up();
        if !is_current || self.must_halt(node) {
            return;
        }
        if let Some(reason) = self.applicant.take().and_then(|it| node.check_protection(&it)) {
            self.stage = MemberStage::Leaving;
            return self.outputs.push_back(MemberOutput::Halted(reason));
        }
        let authorizer = node.view.settings.security.authorizer.as_ref();
        let gap = EnforcementGap::of(node.loader.image(), authorizer);
        if std::mem::replace(&mut self.acl_gap, gap) == gap {
            return;
        }
        if self.must_halt(node) {
            self.leave(now, node);
        } else if let Some(gap) = gap {
            self.warn(gap.text().to_owned());
        }
    }

    fn must_halt(&self, node: &NodeParts<'_>) -> bool {
        self.acl_gap == Some(EnforcementGap::UnknownRestrictions) && node.is_broker()
    }

    /// Halts the node if the cluster has lost metadata that this broker has stored. Otherwise the
    /// broker would treat the affected topics as unknown and move their data aside.
    ///
    /// Must run before the node registers, because a new registration would hide the loss from this
    /// check at the next startup.
    fn check_history(&mut self, node: &NodeParts<'_>) {
        if self.may_register || !node.quorum.is_caught_up() {
            return;
        }
        let (id, is_expected) = (node.view.identity.node, node.is_quorum_recovered());
        match forgotten_history(id, &node.view.image, node.loader.image()).filter(|_| !is_expected)
        {
            None => self.may_register = true,
            Some(gap) => self.outputs.push_back(MemberOutput::Halted(format!(
                "broker {id} has data of this cluster, but the cluster's metadata {gap}: were \
                 the controllers emptied or restored? Nothing was deleted here. Bring their \
                 directories back, or start this broker with empty ones"
            ))),
        }
    }

    /// Copies changes of the cluster's metadata into the journal (the node's own metadata). Only one
    /// update is in flight at a time; changes that arrive meanwhile go into the next update
    /// together.
    fn follow_cluster_image(&mut self, now: Now, node: &mut NodeParts<'_>) {
        let (published, id) = (node.journal.applied_index(), node.view.identity.node);
        let (cluster, end) = (node.loader.image(), node.loader.applied());
        if let Some((_, offset)) = self.publishing.take_if(|(index, _)| *index <= published) {
            self.applied = offset;
        }
        self.retry_at.take_if(|at| *at <= now.instant);
        // Copy the cluster's metadata only once it contains this run's registration. Before that,
        // it may be older than the local metadata.
        if self.lifecycle.is_registered_in(cluster)
            || self.may_register && self.lifecycle.cannot_register_in(cluster)
        {
            self.was_registered = true;
            node.quorum.hold_joining(false);
        } else if self.was_registered && !node.is_broker() {
            // A controller-only node keeps running if it is unregistered, because the quorum
            // identifies voters by directory id, not by registration.
        } else if self.stage != MemberStage::Starting {
            return self.outputs.push_back(MemberOutput::Failed(format!(
                "node {id} was unregistered, or another process has registered with its node.id: \
                 start it again only if it is the one node with this id"
            )));
        } else if !planted(Bug::ProjectBeforeRegistration) {
            return;
        }
        if self.publishing.is_some() || self.retry_at.is_some() {
            return;
        }
        if self.projected.as_ref().is_some_and(|projected| Arc::ptr_eq(projected, cluster)) {
            self.applied = end;
            return;
        }
        let cluster = Arc::clone(cluster);
        if !node.project(&cluster, self.projected.as_deref(), &mut self.is_partly_projected) {
            self.retry_at = Some(now.instant.after(ROOM_RETRY));
            return;
        }
        node.loader.forget_removals();
        let index = node.journal.head().at.index;
        (self.projected, self.publishing) = (Some(cluster), Some((index, end)));
        if index <= published {
            (self.applied, self.publishing) = (end, None);
        }
    }

    /// Publishes the cluster view if it has changed. Returns the active controller's address, if
    /// known.
    fn publish_view(&mut self, now: Now, node: &NodeParts<'_>) -> Option<Address> {
        let identity = &node.view.identity;
        let controller = node.quorum.leader().map(|(id, address)| {
            let own = identity.own_controller.as_ref().filter(|_| id == identity.node);
            (id, own.cloned().unwrap_or(address))
        });
        if controller != node.view.cluster.controller {
            self.has_controller = controller.is_some();
            self.lifecycle.controller_changed(now.instant);
        }
        let session_until = self.lifecycle.session_until(self.applied);
        let is_ready = || {
            !node.is_broker()
                || (node.view.image.is_active(identity.node) && session_until > now.instant)
        };
        let begins =
            self.stage == MemberStage::Starting && self.applied > Offset::new(0) && is_ready();
        let view = ClusterView {
            is_member: true,
            controller,
            controller_versions: self.controller_versions.clone(),
            session_until: Some(session_until),
            applied: self.applied,
            is_leaving: self.stage == MemberStage::HandingOver,
            voters_know_disk_quorums: node.quorum.voter_ids().iter().all(|id| {
                let voter = node.loader.image().controllers.get(id);
                voter.is_some_and(|it| it.features.contains_key(MILLSTREAM_LOG_REPORTS))
            }),
        };
        if view != node.view.cluster {
            self.outputs.push_back(MemberOutput::View(view.clone()));
        }
        if begins {
            self.stage = MemberStage::Serving;
            self.outputs.push_back(MemberOutput::Serve);
            self.warn_of_overridden_minimum(&node.view.settings);
            self.warn_of_shared_address(node);
        }
        view.controller.map(|(_, address)| address)
    }

    fn warn_of_shared_address(&mut self, node: &NodeParts<'_>) {
        let own = node.view.image.brokers.get(&node.view.identity.node);
        if let Some(problem) =
            own.and_then(|own| node.view.image.shared_address(own, Broker::is_active))
        {
            self.warn(problem);
        }
    }

    /// Warns if this node's configuration file sets `min.insync.replicas` in vain: with eligible
    /// leader replicas, the cluster-wide value overrides it.
    fn warn_of_overridden_minimum(&mut self, settings: &BrokerSettings) {
        let none = BTreeMap::new();
        let Ok(of_file) = settings.altered(&none, &none) else { return };
        let [wanted, used] = [&of_file, settings].map(|it| it.topic_defaults.in_sync_replicas_min);
        if of_file.is_set("min.insync.replicas") && wanted != used {
            self.warn(format!(
                "min.insync.replicas={wanted} of this node has no effect, since the cluster has {used}: \
                 run `millstream configs set --all-brokers min.insync.replicas={wanted}`"
            ));
        }
    }

    fn call_controller(&mut self, now: Now, node: &NodeParts<'_>, address: Address) {
        if !self.may_register {
            return;
        }
        if self.projected.is_none() && self.publishing.is_some() {
            // Do not register before this run's incarnation id is stored on disk.
            return;
        }
        let facts = NodeFacts {
            cluster: node.loader.image(),
            local: (self.applied > Offset::new(0)).then_some(&*node.view.image),
            applied: self.applied,
            is_stalled: self.stalled_shards > 0,
            is_cordoned: &|path| node.view.settings.is_cordoned(path),
        };
        if let Some(call) = self.lifecycle.next_call(now.instant, &facts) {
            let timeout = self.lifecycle.call_timeout();
            self.outputs.push_back(MemberOutput::Call { address, call, timeout });
        }
    }

    /// Records that a shard's disk has stalled or recovered.
    pub fn count_stalled_shard(&mut self, is_stalled: bool) {
        self.stalled_shards += if is_stalled { 1 } else { -1 };
    }

    /// Records that a shard has taken offsets in a transaction, as a group's coordinator.
    pub fn coordinator_used(&mut self, now: Now, node: &NodeParts<'_>) {
        if let Some(settings) = &node.view.settings.cluster {
            self.lifecycle.coordinator_used(now.instant, settings.farewell);
        }
    }

    /// Records that the followers have all records of `acks=1` of one of the shards.
    pub fn shard_drained(&mut self, now: Now) {
        self.lifecycle.shard_drained(now.instant);
    }

    pub fn answered(&mut self, now: Now, node: &NodeParts<'_>, result: CallResult<'_>) {
        let notice = self.lifecycle.answered(now.instant, result, node.loader.image());
        self.outputs.extend(notice.map(|notice| match notice {
            LifecycleNotice::Progress(text) => MemberOutput::Log(Event::Cluster(text)),
            LifecycleNotice::Problem(text) => MemberOutput::Log(Event::ClusterProblem(text)),
            LifecycleNotice::Fatal(reason) => MemberOutput::Failed(reason),
        }));
    }

    /// Begins the controlled shutdown. A node with no leaderships to hand over leaves the quorum at once.
    pub fn leave(&mut self, now: Now, node: &mut NodeParts<'_>) {
        let settings = node.view.settings.cluster.as_ref();
        let hands_over = settings.is_some_and(|it| it.is_broker && it.controlled_shutdown);
        match self.stage {
            MemberStage::Serving if hands_over => {
                self.stage = MemberStage::HandingOver;
                self.lifecycle.begin_shutdown(now.instant, node.view.shards);
            }
            MemberStage::Starting | MemberStage::Serving => self.leave_quorum(now, node),
            MemberStage::HandingOver | MemberStage::Leaving => {}
        }
    }

    fn leave_quorum(&mut self, now: Now, node: &mut NodeParts<'_>) {
        self.stage = MemberStage::Leaving;
        if self.must_halt(node) {
            let reason = EnforcementGap::UnknownRestrictions.text();
            return self.outputs.push_back(MemberOutput::Halted(reason.to_owned()));
        }
        node.quorum.stop(now);
    }
}

impl NodeParts<'_> {
    fn is_broker(&self) -> bool {
        self.view.settings.cluster.as_ref().is_some_and(|it| it.is_broker)
    }

    /// Returns the reason to halt a node that has less security than its cluster. Otherwise a node
    /// that is only a controller may now become a voter; a broker must register first.
    fn check_protection(&mut self, applicant: &Applicant) -> Option<String> {
        let mut quorum = self.quorum.voter_ids();
        quorum.extend(self.quorum.leader().map(|(id, _)| id));
        let refusal = applicant.refusal(self.loader.image(), &quorum);
        let refusal = refusal.filter(|_| !self.view.settings.security.allows_downgrade);
        if refusal.is_none() && !self.is_broker() {
            self.quorum.hold_joining(false);
        }
        refusal
    }

    /// Whether the operator has recovered the quorum after this broker last registered, and so has
    /// accepted a loss of metadata. The stored broker epoch is the offset of that registration in
    /// the metadata log.
    fn is_quorum_recovered(&self) -> bool {
        let (own, applied) =
            (self.view.image.brokers.get(&self.view.identity.node), self.loader.applied());
        own.is_some_and(|own| has_recovery_between(Offset::new(own.epoch.get()), applied))
    }

    /// Chooses this run's incarnation id. Normally stores `incarnation` in the journal (the local
    /// metadata log) and returns it.
    ///
    /// Returns the previous run's id instead if that run ended before it stored any cluster
    /// metadata; its stored registration then has no endpoints. That run may have received a broker
    /// epoch that it never stored. With a new id and the outdated epoch, the controller would
    /// assume that records were lost. Reusing the id is safe, because that run was never unfenced.
    fn store_incarnation(
        &mut self,
        broker: &Broker,
        epoch: BrokerEpoch,
        incarnation: Uuid,
    ) -> Uuid {
        let Some(own) =
            self.view.image.brokers.get(&broker.id).filter(|_| self.view.image.is_member)
        else {
            return incarnation;
        };
        // Without an epoch there is nothing to protect, and a new id keeps the late requests of a
        // run with a failed disk from passing for ours.
        if own.endpoints.is_empty() && own.epoch == epoch && epoch.get() >= 0 {
            return own.incarnation;
        }
        let begun =
            Broker { incarnation, epoch, endpoints: Vec::new(), is_fenced: true, ..broker.clone() };
        // The node starts even if the journal has no room for this entry.
        self.journal.write(self.store, vec![MetadataRecord::Broker(begun)], None);
        incarnation
    }

    /// Returns the previous run's broker epoch for the registration, or a negative epoch if
    /// acknowledged records may be lost. A valid epoch keeps the broker eligible to lead (KIP-966).
    /// It is also returned after a crash, if all acknowledged records were on disk and have been
    /// recovered.
    fn previous_epoch(&self, stored: Option<BrokerEpoch>) -> BrokerEpoch {
        if self.boot.is_restored() && !planted(Bug::TrustRestoredDisk) {
            return RESTORED_EPOCH;
        }
        let mut entries =
            self.view.image.topics().filter_map(|topic| self.view.topics.by_id(topic.id));
        let uses_memory = entries.any(|entry| {
            entry.settings.durability == Durability::Memory
                && !planted(Bug::TrustMemoryAfterCrash)
                && entry.topic.partitions.iter().any(|it| it.log_directory != Uuid::ZERO)
        });
        let unknown = BrokerEpoch::new(-1);
        let stored = stored.unwrap_or(unknown);
        match self.boot.missing_records() {
            _ if stored == RESTORED_EPOCH || stored == unknown => stored,
            MissingRecords::None if self.boot.was_stopped_cleanly() || !uses_memory => stored,
            MissingRecords::None | MissingRecords::Offline => PARTIAL_EPOCH,
            MissingRecords::Unknown => unknown,
        }
    }

    /// Brings the local metadata up to date with `cluster` by writing the difference to the journal
    /// (the node's own metadata). Returns `false` if the call must be retried. `is_partial` stays
    /// set while only some entries of an update are written.
    fn project(
        &mut self,
        cluster: &Image,
        previous: Option<&Image>,
        is_partial: &mut bool,
    ) -> bool {
        let node = self.view.identity.node;
        let forgotten = forgotten_replicas(node, self.journal.head(), self.loader, previous);
        if !self.journal.mark_strays(self.store, &forgotten, self.boot.is_drained()) {
            return false;
        }
        let removals = removed_topics(self.journal.head(), cluster, previous);
        if !removals.is_empty() && !self.journal.write(self.store, removals, None) {
            return false;
        }
        let (local, (_, first)) = (Arc::clone(self.journal.head()), self.boot.first_directory());
        let policy = policy(node, &self.view.settings, self.store);
        let mut chooser = None;
        let mut choose = || match policy.log_directories.is_empty() {
            // All log directories are cordoned, but the assigned replica needs one: use the first.
            true => first,
            false => chooser.get_or_insert_with(|| DirectoryChooser::of(&local, &policy)).choose(),
        };
        let records = Projection {
            node,
            local: &local,
            cluster,
            previous,
            is_resumed: *is_partial,
            directories: &self.boot.directory_states(),
            abandoned: &self.boot.abandoned(),
            choose: &mut choose,
        }
        .records();
        for entry in journal_entries(&local, records) {
            if !self.journal.write(self.store, entry, None) {
                return false;
            }
            *is_partial = true;
        }
        *is_partial = false;
        true
    }
}
