//! Runs the metadata quorum, and the controller while this node leads the quorum.

use core::time::Duration;

use super::{ClusterNode, NodeOutput};
use crate::config::BrokerSettings;
use crate::consensus::{QuorumEvent, VoterFitness, has_recovery_between};
use crate::controller::{ActiveController, Command, ProbeResult, Reachability, supported_features};
use crate::metadata::{
    ControllerNode, Loader, METADATA_VERSION, MILLSTREAM_REPLICATION, check_formatted_records,
    metadata_level,
};
use crate::peers::{Lane, NameLookup};
use crate::prng::Prng;
use crate::protocol::messages::api_versions::ApiVersionsRequest;
use crate::protocol::{Call, CallFailure, CallResult};
use crate::types::{Address, CollectTree as _, NodeId, Now, Offset};

/// Timeout of a probe, the controller's check that a broker is running. A broker that has bound its
/// port but does not respond within this time is not serving.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

impl ClusterNode {
    /// Runs the timers of the controller and of the quorum.
    pub fn tick(&mut self, now: Now, settings: &BrokerSettings) {
        let due = self.active.as_ref().and_then(ActiveController::deadline);
        if due.is_some_and(|due| due <= now.instant)
            && let Some(controller) = self.controller()
        {
            controller.tick(now, settings);
            self.carry_out_decisions(now);
        }
        self.quorum.tick(now);
    }

    /// Handles an event of the quorum. `own` is this node's id.
    ///
    /// # Errors
    /// The quorum has failed, or its records cannot be applied. The node must stop at once, so that
    /// a partly applied batch does not reach the journal.
    pub fn take_event(
        &mut self,
        now: Now,
        event: QuorumEvent,
        own: NodeId,
        settings: &BrokerSettings,
        prng: &mut Prng,
    ) -> Result<(), String> {
        match event {
            QuorumEvent::Call { lane, token, address, call, timeout } => {
                let lane = Lane::Quorum(lane);
                self.outputs.push_back(NodeOutput::Call { lane, address, call, timeout, token });
            }
            QuorumEvent::Respond { request, frame } => self.quorum_responded(request, Some(frame)),
            QuorumEvent::Malformed { request } => self.quorum_responded(request, None),
            QuorumEvent::Disk { token, op } => {
                self.outputs.push_back(NodeOutput::Disk { token, op })
            }
            QuorumEvent::OutOfSpace => self.outputs.push_back(NodeOutput::ReleaseReserves),
            QuorumEvent::ClusterId(id) => {
                self.loader = Loader::new(id);
                self.outputs.push_back(NodeOutput::ClusterId(id));
            }
            QuorumEvent::Snapshot { end, epoch, records } => {
                self.load_snapshot(own, (end, epoch), &records)?;
            }
            QuorumEvent::Committed { end, epoch, records } => {
                self.loader.apply(end, epoch, &records)?;
                self.active.iter_mut().for_each(|active| active.committed(now, end));
                self.took_records(end, epoch);
            }
            QuorumEvent::Formatted => {
                if let Err(reason) = check_formatted_records(self.quorum.bootstrap_records()) {
                    self.quorum.refuse_bootstrap_records(reason);
                }
            }
            // This node is not fit to lead: start no controller. It resigns at the next tick.
            QuorumEvent::Elected if !self.quorum.is_fit_to_lead() => {}
            QuorumEvent::Elected => {
                let (end, bootstrap) = (self.quorum.log_end(), self.quorum.bootstrap_records());
                // A log that has only the quorum's own records was not checked at startup.
                if self.loader.image().feature_level(METADATA_VERSION) == 0 {
                    check_formatted_records(bootstrap)?;
                }
                let mut active =
                    ActiveController::new(now, &self.loader, end, bootstrap, settings, prng.fork());
                active.committed(now, self.loader.applied());
                active.set_own_incarnation(self.incarnation);
                active.command(settings, &Command::StartController);
                self.active = Some(active);
                self.carry_out_decisions(now);
            }
            QuorumEvent::Resigned => {
                self.active = None;
                self.outputs.push_back(NodeOutput::Resigned);
            }
            QuorumEvent::WantsSnapshot if self.loader.is_in_transaction() => {}
            QuorumEvent::WantsSnapshot => {
                let records = self.loader.image().kafka_records();
                self.quorum.write_snapshot(now, self.loader.applied(), self.applied_epoch, records);
            }
            QuorumEvent::Log(event) => self.outputs.push_back(NodeOutput::Log(event)),
            QuorumEvent::Failed(reason) => return Err(reason),
            QuorumEvent::Stopped => self.outputs.push_back(NodeOutput::Stopped),
        }
        Ok(())
    }

    /// Tells the quorum whether this node is fit to be a voter, according to the metadata applied
    /// up to offset `end`.
    pub(super) fn report_fitness(&mut self, end: Offset) {
        let (image, supported) = (self.loader.image(), supported_features());
        let lacking = image.features.iter().find(|(name, level)| {
            let feature = supported.iter().find(|it| it.name == *name);
            feature.is_none_or(|it| !(it.level_min..=it.level_max).contains(level))
        });
        let lacking_feature = lacking.map(|(name, level)| (name.clone(), *level));
        // Controllers register only from this metadata version on. Below it, the metadata cannot
        // tell Millstream's controllers from Kafka's, and Kafka's never change the voters.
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

    /// Loads a metadata snapshot. Fails if the operator has recovered the quorum from a log that
    /// lacks this broker's registration. The broker must then restart, because it registers only
    /// once per run.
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

    /// Appends the controller's new records to the metadata log, and queues its log lines and
    /// probes.
    pub fn carry_out_decisions(&mut self, now: Now) {
        let Some(active) = &mut self.active else { return };
        for batch in active.take_batches() {
            self.quorum.append(now, &batch);
        }
        self.outputs.extend(active.take_events().into_iter().map(NodeOutput::Log));
        for (probe, address) in active.take_probes() {
            self.telling_probes.extend(self.reachability.has_answered(&address).then_some(probe));
            self.probe(probe, address);
        }
    }

    /// On a controller: probes the registered addresses that are due for a reachability check.
    pub fn try_addresses(&mut self, now: Now, own: NodeId, settings: &BrokerSettings) {
        let Some(settings) = settings.cluster.as_ref().filter(|it| it.is_controller) else {
            return;
        };
        self.reachability.follow(now.instant, self.loader.image(), own, settings);
        for (probe, address) in self.reachability.due_probes(now.instant) {
            self.probe(probe, address);
        }
    }

    fn probe(&mut self, token: u64, address: Address) {
        let call = Call::new(0..=0, &ApiVersionsRequest::default());
        let (lane, timeout) = (Lane::Probe(token), PROBE_TIMEOUT);
        self.outputs.push_back(NodeOutput::Call { lane, address, call, timeout, token });
    }

    pub fn probe_answered(
        &mut self,
        now: Now,
        probe: u64,
        result: CallResult<'_>,
        settings: &BrokerSettings,
    ) {
        let is_telling = self.telling_probes.remove(&probe);
        let result = match result {
            Ok(_) | Err(CallFailure::NotAdmitted) => ProbeResult::Answered,
            Err(CallFailure::Refused) if is_telling => ProbeResult::Refused,
            Err(CallFailure::Refused) => ProbeResult::NeverReached,
            Err(_) => ProbeResult::Silent,
        };
        if Reachability::owns(probe) {
            let warning = self.reachability.probed(now.instant, probe, result);
            return self.outputs.extend(warning.map(NodeOutput::Log));
        }
        if let Some(controller) = self.controller() {
            controller.probed(now, settings, probe, result);
            self.carry_out_decisions(now);
        }
    }

    pub fn name_resolved(&mut self, now: Now, lookup: &NameLookup, settings: &BrokerSettings) {
        let Ok(found) = &lookup.result else { return };
        let factor = settings.topic_creation.replication_factor;
        self.quorum.set_replication_factor(usize::try_from(factor).unwrap_or(1));
        self.quorum.resolved(now, &lookup.host, found.iter().map(|it| it.ip()).collect());
    }
}
