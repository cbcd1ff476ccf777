//! Runs the metadata quorum on the first shard, and the controller while this node leads the
//! quorum.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::listener::ControllerRequests;
use crate::consensus::{
    InheritedImage, Quorum, QuorumConfig, QuorumEvent, VoterFitness, has_recovery_between,
};
use crate::controller::{ActiveController, ProbeResult, Reachability, supported_features};
use crate::io::{DiskQueue, DiskResult};
use crate::metadata::{
    ControllerNode, Image, Loader, METADATA_VERSION, MILLSTREAM_REPLICATION, metadata_level,
};
use crate::node::Membership;
use crate::peers::Lane;
use crate::protocol::messages::api_versions::ApiVersionsRequest;
use crate::protocol::{Call, CallFailure, CallResult};
use crate::shard::{Effect, Shard};
use crate::store::Owner;
use crate::types::{Address, CollectTree as _, Instant, NodeId, Now, Offset, Uuid};

/// The [`Owner::Outside`] value that tags the disk requests of the metadata log.
pub(in crate::shard) const QUORUM_DISK: u32 = 3;
/// Timeout of a probe, the controller's check that a broker is running. A broker that has bound its
/// port but does not respond within this time is not serving.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(in crate::shard) struct ClusterNode {
    pub(super) quorum: Quorum,
    pub(super) loader: Loader,
    /// The epoch of the last batch that the loader has applied.
    applied_epoch: i32,
    /// Set if the operator has explicitly configured `controller.quorum.auto.join.enable`.
    joins_any_leader: bool,
    pub(super) active: Option<ActiveController>,
    reachability: Reachability,
    /// The liveness probes in flight whose address has responded before. Only for these does a
    /// refused connection show that the broker has stopped.
    telling_probes: BTreeSet<u64>,
    pub(super) incarnation: Uuid,
    pub(super) requests: ControllerRequests,
    /// `None` until the partitions are recovered.
    pub(super) membership: Option<Membership>,
}

impl ClusterNode {
    pub(super) fn deadline(&self) -> Option<Instant> {
        let deadlines = [
            self.quorum.deadline(),
            self.active.as_ref().and_then(ActiveController::deadline),
            self.reachability.deadline(),
            self.membership.as_ref().and_then(Membership::deadline),
            self.requests.has_due(self.loader.applied()).then_some(Instant::new(0)),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns the active controller, if this node leads the quorum, after updating it with the
    /// quorum's log end and voters. Call [`Shard::carry_out_decisions`] after using it.
    pub(super) fn controller(&mut self) -> Option<&mut ActiveController> {
        let active = self.active.as_mut().filter(|_| self.quorum.is_leader())?;
        active.set_quorum(self.quorum.log_end(), &self.quorum.voter_ids());
        Some(active)
    }

    /// Tells the quorum whether this node is fit to be a voter, according to the metadata applied
    /// up to offset `end`.
    fn report_fitness(&mut self, end: Offset) {
        let (image, supported) = (self.loader.image(), supported_features());
        let lacking = image.features.iter().find(|(name, level)| {
            let feature = supported.iter().find(|it| it.name == *name);
            feature.is_none_or(|it| !(it.level_min..=it.level_max).contains(level))
        });
        let lacking_feature = lacking.map(|(name, level)| (name.clone(), *level));
        // Below this metadata version controllers do not register, and Kafka's do not change
        // voters.
        let is_early =
            (1..metadata_level::CONTROLLERS).contains(&image.feature_level(METADATA_VERSION));
        let kind = |it: &ControllerNode| (it.id, it.features.contains_key(MILLSTREAM_REPLICATION));
        let is_millstream = (!self.joins_any_leader && !is_early)
            .then(|| image.controllers.values().map(kind).collect_tree());
        self.quorum.set_fitness(VoterFitness { end, lacking_feature, is_millstream });
    }

    fn took_records(&mut self, end: Offset, epoch: i32) {
        self.loader.set_kraft_version(self.quorum.kraft_version());
        self.applied_epoch = epoch;
        self.report_fitness(end);
    }

    /// Loads a metadata snapshot. Fails if an operator's recovery of the quorum has lost this
    /// broker's registration: a broker registers only once per run, so it must restart.
    fn load_snapshot(
        &mut self,
        own: NodeId,
        (end, epoch): (Offset, i32),
        records: &[Vec<u8>],
    ) -> Result<(), String> {
        let incarnation = self.incarnation;
        let is_registered = |loader: &Loader| {
            loader.image().brokers.get(&own).is_some_and(|it| it.incarnation == incarnation)
        };
        let (was_registered, applied) = (is_registered(&self.loader), self.loader.applied());
        self.loader.load_snapshot(end, epoch, records)?;
        self.took_records(end, epoch);
        if was_registered && has_recovery_between(applied, end) && !is_registered(&self.loader) {
            return Err(format!(
                "the metadata quorum was recovered from a log that lacks the last registration of \
                 broker {own}: start this broker again, and it joins the recovered cluster"
            ));
        }
        Ok(())
    }
}

impl Shard {
    /// The committed cluster image. `None` except on the first shard of a cluster node.
    pub fn cluster_image(&self) -> Option<&Arc<Image>> {
        self.node.as_ref().map(|node| node.loader.image())
    }

    pub fn quorum(&self) -> Option<&Quorum> {
        self.node.as_ref().map(|node| &node.quorum)
    }

    pub(super) fn node(&mut self) -> &mut ClusterNode {
        self.node.as_mut().expect("the first shard has started the quorum")
    }

    /// Starts the quorum. `stored` is the broker's metadata image from the previous run, or `None`
    /// while the cluster id is unknown.
    pub(in crate::shard) fn start_quorum(&mut self, now: Now, stored: Option<&Image>) {
        let Some(settings) = self.parts.settings.cluster.clone() else { return };
        if let Some(node) = &mut self.node {
            return node.quorum.cluster_id_stored(now);
        }
        if settings.is_controller {
            self.effects.push(Effect::ListenForNodes);
        }
        let standalone = stored.filter(|image| !image.is_member && image.at.index > 0);
        let inherited = standalone.map(|image| InheritedImage {
            // Broker epochs become log offsets, so start the log above all earlier epochs.
            end: Offset::new(image.at.index as i64 + 1),
            epoch: i32::try_from(image.at.term + 1).expect("one term for each start"),
            records: image.founding_records(),
        });
        let (cluster_id, is_broker) = (stored.map(|image| image.cluster_id), settings.is_broker);
        let boot = &self.director().boot;
        let ((root, directory_id), is_restored) = (boot.first_directory(), boot.is_restored());
        let config = QuorumConfig {
            root: root.clone(),
            node: self.parts.identity.node,
            directory_id,
            cluster_id,
            settings,
            endpoints: self.parts.identity.controller_endpoints.clone(),
            seed: self.parts.prng.next_u64(),
            inherited,
        };
        let mut quorum = Quorum::new(now, config);
        if stored.is_some_and(|image| image.is_member) {
            quorum.forbid_founding();
        }
        quorum.hold_joining(is_broker);
        if is_restored {
            quorum.distrust_log();
        }
        self.node = Some(Box::new(ClusterNode {
            quorum,
            loader: Loader::new(cluster_id.unwrap_or_default()),
            applied_epoch: 0,
            joins_any_leader: self.parts.settings.is_set("controller.quorum.auto.join.enable"),
            active: None,
            reachability: Reachability::default(),
            telling_probes: BTreeSet::new(),
            incarnation: Uuid::from_random(|| self.parts.prng.next_u64()),
            requests: ControllerRequests::default(),
            membership: None,
        }));
        self.node().report_fitness(Offset::ZERO);
    }

    pub(in crate::shard) fn quorum_disk_answered(
        &mut self,
        now: Now,
        token: u32,
        result: DiskResult,
    ) {
        self.node().quorum.disk_answered(now, token, result);
    }

    pub(super) fn drive_quorum(&mut self, now: Now) {
        self.take_quorum_events(now);
        let Some(node) = &mut self.node else { return };
        let due = node.active.as_ref().and_then(ActiveController::deadline);
        if due.is_some_and(|due| due <= now.instant)
            && let Some(controller) = node.controller()
        {
            controller.tick(now, &self.parts.settings);
            self.carry_out_decisions(now);
        }
        self.node().quorum.tick(now);
        self.take_quorum_events(now);
        self.try_addresses(now);
    }

    fn take_quorum_events(&mut self, now: Now) {
        while let Some(event) = self.node().quorum.next_event() {
            if let Err(reason) = self.take_quorum_event(now, event) {
                // Stop at once, so that a partly applied batch does not reach the local metadata.
                self.stopping = true;
                return self.fail(reason);
            }
        }
        self.release_responses(now);
    }

    fn take_quorum_event(&mut self, now: Now, event: QuorumEvent) -> Result<(), String> {
        let node = self.node.as_mut().expect("it has the quorum");
        match event {
            QuorumEvent::Call { lane, token, address, call, timeout } => {
                self.call(now, Lane::Quorum(lane), &address, call, timeout, token);
            }
            QuorumEvent::Respond { request, frame } => {
                self.quorum_responded(now, request, Some(frame))
            }
            QuorumEvent::Malformed { request } => self.quorum_responded(now, request, None),
            QuorumEvent::Disk { token, op } => {
                DiskQueue::new(Owner::Outside(QUORUM_DISK).encode(), &mut self.disk_requests)
                    .push(token, op);
            }
            QuorumEvent::ClusterId(id) => {
                node.loader = Loader::new(id);
                self.with_boot(now, |boot, _| boot.write_meta(id));
            }
            QuorumEvent::Snapshot { end, epoch, records } => {
                node.load_snapshot(self.parts.identity.node, (end, epoch), &records)?;
            }
            QuorumEvent::Committed { end, epoch, records } => {
                node.loader.apply(end, epoch, &records)?;
                node.active.iter_mut().for_each(|active| active.committed(now, end));
                node.took_records(end, epoch);
            }
            // The quorum resigns in its next tick.
            QuorumEvent::Elected if !node.quorum.is_fit_to_lead() => {}
            QuorumEvent::Elected => {
                let (end, bootstrap) = (node.quorum.log_end(), node.quorum.bootstrap_records());
                let (settings, prng) = (&self.parts.settings, self.parts.prng.fork());
                let mut active =
                    ActiveController::new(now, &node.loader, end, bootstrap, settings, prng);
                active.committed(now, node.loader.applied());
                active.set_own_incarnation(node.incarnation);
                node.active = Some(active);
                self.carry_out_decisions(now);
            }
            QuorumEvent::Resigned => {
                node.active = None;
                self.hang_up(|lane, _| matches!(lane, Lane::Probe(it) if !Reachability::owns(it)));
                self.drop_uncommitted_responses(now);
            }
            QuorumEvent::WantsSnapshot if node.loader.is_in_transaction() => {}
            QuorumEvent::WantsSnapshot => {
                let records = node.loader.image().kafka_records();
                node.quorum.write_snapshot(now, node.loader.applied(), node.applied_epoch, records);
            }
            QuorumEvent::Log(event) => self.effects.push(Effect::Log(event)),
            QuorumEvent::Failed(reason) => return Err(reason),
            QuorumEvent::Stopped => self.stop_all(),
        }
        Ok(())
    }

    pub(super) fn carry_out_decisions(&mut self, now: Now) {
        let Some(ClusterNode { quorum, active: Some(active), .. }) = self.node.as_deref_mut()
        else {
            return;
        };
        for batch in active.take_batches() {
            quorum.append(now, &batch);
        }
        self.effects.extend(active.take_events().into_iter().map(Effect::Log));
        for (probe, address) in active.take_probes() {
            let node = self.node();
            node.telling_probes.extend(node.reachability.has_answered(&address).then_some(probe));
            self.probe(now, probe, &address);
        }
    }

    fn try_addresses(&mut self, now: Now) {
        let settings = self.parts.settings.cluster.as_ref().filter(|it| it.is_controller);
        let (Some(node), Some(settings)) = (&mut self.node, settings) else { return };
        let own = self.parts.identity.node;
        node.reachability.follow(now.instant, node.loader.image(), own, settings);
        for (probe, address) in node.reachability.due_probes(now.instant) {
            self.probe(now, probe, &address);
        }
    }

    fn probe(&mut self, now: Now, probe: u64, address: &Address) {
        let call = Call::new(0..=0, &ApiVersionsRequest::default());
        self.call(now, Lane::Probe(probe), address, call, PROBE_TIMEOUT, probe);
    }

    pub(super) fn probe_answered(&mut self, now: Now, probe: u64, result: CallResult<'_>) {
        self.hang_up(|lane, _| lane == Lane::Probe(probe));
        let is_telling = self.node().telling_probes.remove(&probe);
        let result = match result {
            Ok(_) => ProbeResult::Answered,
            Err(CallFailure::Refused) if is_telling => ProbeResult::Refused,
            Err(CallFailure::Refused) => ProbeResult::NeverReached,
            Err(_) => ProbeResult::Silent,
        };
        if Reachability::owns(probe) {
            let warning = self.node().reachability.probed(now.instant, probe, result);
            return self.effects.extend(warning.map(Effect::Log));
        }
        if let Some(controller) = self.node.as_mut().and_then(|node| node.controller()) {
            controller.probed(now, &self.parts.settings, probe, result);
            self.carry_out_decisions(now);
        }
    }
}
