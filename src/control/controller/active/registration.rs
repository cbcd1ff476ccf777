//! Registers brokers and controllers, and unregisters brokers.

use std::collections::BTreeSet;

use super::{ActiveController, ControlError};
use crate::config::Endpoint;
use crate::controller::mirroring;
use crate::metadata::{
    Broker, ControllerNode, Image, METADATA_VERSION, MILLSTREAM_CRASHED, NO_LEADER, RecordEncoder,
    add_listeners_advice, metadata_level,
};
use crate::planted::{Bug, planted};
use crate::trace::Event;
use crate::types::{
    BrokerEpoch, CollectTree as _, ConnectionId, NodeId, Now, TopicPartition, Uuid,
};

/// Maximum size of a registration record. Every node keeps all registrations in memory.
const REGISTRATION_BYTES_MAX: usize = 64 << 10;
/// Kafka reserves the directory ids below this one.
const FIRST_DIRECTORY: Uuid = Uuid::from_halves(0, 100);

fn invalid(reason: impl Into<String>) -> Result<(), ControlError> {
    Err(ControlError::InvalidRegistration(reason.into()))
}

/// Rejects a registration record that a Kafka node would fail to replay.
fn check_node(
    id: NodeId,
    endpoints: &[Endpoint],
    protocols: &[i16],
    record: &[u8],
) -> Result<(), ControlError> {
    let names: BTreeSet<&str> = endpoints.iter().map(|it| it.name.as_str()).collect_tree();
    if id.get() < 0 {
        invalid("its node.id is negative")
    } else if record.len() > REGISTRATION_BYTES_MAX {
        invalid("its registration is larger than 64 KiB")
    } else if names.is_empty() || names.len() < endpoints.len() || names.contains("") {
        invalid("it needs listeners, each with a name of its own")
    } else if !protocols.iter().all(|protocol| (0..=3).contains(protocol)) {
        invalid("a listener has an unknown security protocol")
    } else {
        Ok(())
    }
}

fn check_directories(image: &Image, broker: &Broker) -> Result<(), ControlError> {
    let own: BTreeSet<Uuid> = broker.online_directories().collect_tree();
    if own.len() < broker.log_directories.len()
        || own.first().is_none_or(|id| *id < FIRST_DIRECTORY)
    {
        return invalid("it needs log directories, each with a directory.id of its own");
    }
    for other in image.brokers.values().filter(|other| other.id != broker.id) {
        if let Some(shared) = other.online_directories().find(|id| own.contains(id)) {
            return invalid(format!(
                "its log directory {shared} is that of broker {}, or a copy of it: start a new \
                 node with an empty directory",
                other.id
            ));
        }
    }
    Ok(())
}

fn check_features(image: &Image, broker: &Broker) -> Result<(), ControlError> {
    if !broker.features.contains_key(METADATA_VERSION) {
        return invalid("it names no levels of metadata.version");
    }
    image.unsupported_feature(broker).map(ControlError::Unsupported).map_or(Ok(()), Err)
}

impl ActiveController {
    /// Returns the broker's registration if it has this epoch.
    ///
    /// # Errors
    ///
    /// The broker is not registered with this epoch.
    pub fn check_epoch(&self, id: NodeId, epoch: BrokerEpoch) -> Result<&Broker, ControlError> {
        let broker = self.head().brokers.get(&id).filter(|broker| broker.epoch == epoch);
        broker.ok_or(ControlError::StaleBrokerEpoch)
    }

    pub(super) fn require_level(&self, level: i16) -> Result<(), ControlError> {
        let too_low = || ControlError::Unsupported(format!("this needs metadata.version {level}"));
        (self.level() >= level).then_some(()).ok_or_else(too_low)
    }

    /// Registers a broker and returns its new epoch.
    ///
    /// On input, `broker.epoch` describes the broker's data: it is the epoch of the previous run if
    /// no records were lost since, `RESTORED_EPOCH` if the data was restored from a backup,
    /// `PARTIAL_EPOCH`, or -1. It does not speak for the replicas that the operator has `given_up`.
    ///
    /// # Errors
    ///
    /// The broker is not allowed to join. After [`ControlError::DuplicateBroker`] a retry can
    /// succeed.
    pub fn register_broker(
        &mut self,
        now: Now,
        connection: ConnectionId,
        cluster_id: &str,
        mut broker: Broker,
        given_up: &[TopicPartition],
    ) -> Result<BrokerEpoch, ControlError> {
        self.clock = now.timestamp;
        let id = broker.id;
        if let Err(error) = self.check_broker(cluster_id, &broker) {
            // Log the reason, because the response has no field for it.
            self.events.push(Event::ClusterProblem(format!("refused broker {id}: {error}")));
            return Err(error);
        }
        let has_crashed = broker.features.contains_key(MILLSTREAM_CRASHED);
        if self.is_still_doubted(id) {
            broker.features.insert(MILLSTREAM_CRASHED.to_owned(), (0, 1));
        }
        match self.head().brokers.get(&id) {
            Some(known) if known.incarnation == broker.incarnation => {
                broker.epoch = known.epoch;
                (broker.is_fenced, broker.is_shutting_down) =
                    (known.is_fenced, known.is_shutting_down);
                broker.cordoned_directories.clone_from(&known.cordoned_directories);
                // A directory that has failed stays offline until the broker restarts. A run that
                // was never unfenced may pass its incarnation id on to the next run, so a fenced
                // broker's new list counts. The heartbeat that unfences it reports failures again.
                if !known.log_directories.is_empty() && !known.is_fenced {
                    broker.log_directories.clone_from(&known.log_directories);
                }
            }
            known => {
                let old_epoch = known.map(|known| known.epoch);
                self.displace(now.instant, id, broker.incarnation)?;
                self.warn_of_listeners(&broker);
                let risk = mirroring::ignored_reset(self.head(), &broker.features);
                self.events
                    .extend(risk.map(|it| Event::ClusterProblem(format!("broker {id} {it}"))));
                self.cut_only_replicas(id, given_up);
                self.distrust_replicas(&broker, given_up);
                if old_epoch != Some(broker.epoch) && !planted(Bug::ControllerTrustsUncleanRestart)
                {
                    self.settle_partitions(Some(id));
                }
                self.restart_in_disk_quorums(&broker, has_crashed);
                self.report_missing_disks(&broker);
                // Use the record's offset as epoch: heartbeats then show if the broker has applied
                // the record.
                let kept = old_epoch.filter(|_| planted(Bug::ControllerKeepsBrokerEpoch));
                broker.epoch = kept.unwrap_or(BrokerEpoch::new(self.next_offset.get()));
                broker.is_fenced = true;
                let text = format!("registered broker {id} with epoch {}", broker.epoch);
                self.events.push(Event::Cluster(text));
            }
        }
        if self.head().brokers.get(&id) != Some(&broker) {
            self.write(vec![self.encoder().broker(&broker)]);
        }
        self.renew_session(now.instant, id, connection);
        Ok(broker.epoch)
    }

    /// Whether the broker's last run began after a crash, and a partition of it still has no
    /// leader. A clean stop does not turn an old snapshot into a complete replica.
    fn is_still_doubted(&self, id: NodeId) -> bool {
        let image = self.head();
        // Only a broker that has led partitions gets the mark of a controlled shutdown.
        let is_unproven =
            |it: &Broker| it.features.contains_key(MILLSTREAM_CRASHED) && !it.is_shutting_down;
        let mut states = image.topics().flat_map(|topic| &topic.partitions);
        image.brokers.get(&id).is_some_and(is_unproven)
            && states.any(|it| {
                it.leader == NO_LEADER && it.replicas.len() > 1 && it.replicas.contains(&id)
            })
    }

    fn check_broker(&self, cluster_id: &str, broker: &Broker) -> Result<(), ControlError> {
        let image = self.head();
        if cluster_id != image.cluster_id.to_string() {
            return Err(ControlError::OtherCluster(cluster_id.to_owned()));
        }
        let record = self.encoder().broker(broker);
        check_node(broker.id, &broker.endpoints, &broker.security_protocols, &record)?;
        if self.level() >= metadata_level::DIRECTORIES {
            check_directories(image, broker)?;
        }
        // Reject only new brokers: a known broker may hold the only replica of a partition.
        let (own, settings) = (&self.settings.inter_broker_listener, &self.settings);
        if settings.knows_inter_broker_listener
            && !image.brokers.contains_key(&broker.id)
            && image.lacking_listeners(broker).contains(&own.as_str())
        {
            return invalid(add_listeners_advice(&[own]));
        }
        crate::controller::tiering::check_broker(image, broker)
            .map_err(ControlError::Unsupported)?;
        check_features(image, broker)?;
        mirroring::check_broker(image, &broker.features).map_err(ControlError::Unsupported)
    }

    fn warn_of_listeners(&mut self, broker: &Broker) {
        let (image, id) = (self.head.image(), broker.id);
        let shared = image.shared_address(broker, |other| self.sessions.contains_key(&other.id));
        let mut lacking = image.lacking_listeners(broker);
        if self.settings.knows_inter_broker_listener {
            lacking.retain(|name| *name == self.settings.inter_broker_listener);
        }
        let lacking = (!lacking.is_empty()).then(|| {
            format!("broker {id} may be unable to replicate: {}", add_listeners_advice(&lacking))
        });
        self.events.extend(shared.into_iter().chain(lacking).map(Event::ClusterProblem));
    }

    /// Registers a controller.
    ///
    /// # Errors
    ///
    /// The registration is invalid, or `metadata.version` is too low for controller registrations.
    pub fn register_controller(&mut self, node: &ControllerNode) -> Result<(), ControlError> {
        self.require_level(metadata_level::CONTROLLERS)?;
        let record = RecordEncoder::controller(node);
        check_node(node.id, &node.endpoints, &node.security_protocols, &record)?;
        if let Err(reason) = mirroring::check_node(self.head(), &node.features) {
            self.events
                .push(Event::ClusterProblem(format!("refused controller {}: {reason}", node.id)));
            return Err(ControlError::Unsupported(reason));
        }
        if self.head().controllers.get(&node.id) != Some(node) {
            self.write(vec![record]);
        }
        Ok(())
    }

    /// Removes a controller's registration. The voters do not change.
    ///
    /// # Errors
    ///
    /// The controller is the active one or is not registered, or `metadata.version` is too low.
    pub fn unregister_controller(&mut self, id: NodeId) -> Result<(), ControlError> {
        if id == self.node {
            return Err(ControlError::InvalidRequest("the controller is active: stop it first"));
        }
        self.require_level(metadata_level::CONTROLLER_REMOVAL)?;
        self.head().controllers.get(&id).ok_or(ControlError::UnknownController)?;
        self.write(vec![RecordEncoder::controller_removal(id)]);
        self.events.push(Event::Cluster(format!("unregistered controller {id}")));
        Ok(())
    }

    /// Removes a broker's registration. Its replicas stay assigned to its id.
    ///
    /// # Errors
    ///
    /// The broker is not registered, or it is the only broker and is running.
    pub fn unregister_broker(&mut self, id: NodeId) -> Result<(), ControlError> {
        let broker = self.head().brokers.get(&id).ok_or(ControlError::UnknownBroker)?;
        if !broker.is_fenced && self.head().brokers.len() == 1 {
            return Err(ControlError::InvalidRequest("the broker is running: stop it first"));
        }
        let record = RecordEncoder::broker_removal(broker);
        self.end_session(id, "it is being unregistered");
        self.write(vec![record]);
        self.events.push(Event::Cluster(format!("unregistered broker {id}")));
        Ok(())
    }
}
