//! Test bench: a controller whose log commits immediately, and brokers modelled by their requests.

mod balancing;
mod comparisons;
mod disk_quorums;
mod levels;
mod mirrors;
mod random;
mod scenarios;

use super::*;
use crate::config::{Endpoint, Machine, Operation, Sources};
use crate::controller::{Allowance, Alteration, FeatureUpdate, NewTopic, SettingChange};
use crate::metadata::{Broker, DirectoryState, NO_LEADER, PartitionState};
use crate::types::{ConnectionId, Timestamp, TopicPartition};

const CLUSTER: Uuid = Uuid::from_halves(7, 7);
const UNCLEAN: &str = "unclean.leader.election.enable";

fn nodes(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

fn connection_of(broker: &Broker) -> ConnectionId {
    ConnectionId::new(broker.incarnation.halves().1)
}

struct ControlBench {
    now: Now,
    settings: BrokerSettings,
    controller: ActiveController,
    committed: Loader,
    incarnations: u64,
}

impl ControlBench {
    fn new(more: &[&str]) -> Self {
        let own = [
            "node.id=9",
            "process.roles=broker,controller",
            "controller.listener.names=CONTROLLER",
            "listeners=PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:2",
            "controller.quorum.voters=9@127.0.0.1:2,8@127.0.0.1:3",
        ];
        let overrides = &[&own, more].concat();
        let machine = Machine { memory_bytes: 1 << 30, cores: 2 };
        let sources = Sources { file: None, overrides, machine, strict: false };
        let settings = BrokerSettings::resolve(&sources).unwrap().settings;
        let (now, committed) = (Now::new(Instant::new(0), Timestamp::new(0)), Loader::new(CLUSTER));
        let controller =
            ActiveController::new(now, &committed, Offset::ZERO, &[], &settings, Prng::new(1));
        Self { now, settings, controller, committed, incarnations: 0 }
    }

    fn with_brokers(count: i32, more: &[&str]) -> Self {
        let mut bench = Self::new(more);
        (1..=count).for_each(|id| bench.start(id, false));
        bench
    }

    fn append(&mut self, records: &[Vec<u8>]) {
        let end = self.committed.applied().plus(records.len() as i64);
        self.committed.apply(end, 0, records).unwrap();
    }

    fn commit(&mut self) {
        self.controller.take_batches().iter().for_each(|batch| self.append(batch));
    }

    /// Replaces the controller, discarding its uncommitted records.
    fn fail_over(&mut self, bootstrap: &[Vec<u8>]) {
        self.append(&[RecordEncoder::no_op(), RecordEncoder::no_op()]);
        let (end, prng) = (self.committed.applied(), self.controller.prng.fork());
        self.controller =
            ActiveController::new(self.now, &self.committed, end, bootstrap, &self.settings, prng);
    }

    /// Advances the clock while the `running` brokers send heartbeats.
    fn pass(&mut self, seconds: u64, running: &[i32]) {
        for _ in 0..seconds {
            self.now.instant = self.now.instant.after(Duration::from_secs(1));
            for id in running {
                self.beat(*id, |_| ());
            }
            self.controller.tick(self.now, &self.settings);
            assert!(self.controller.deadline() > Some(self.now.instant));
        }
    }

    fn broker(&self, id: i32) -> &Broker {
        &self.controller.head().brokers[&NodeId::new(id)]
    }

    /// Builds the registration of a newly started broker process that may have lost records.
    fn process(&mut self, id: i32) -> Broker {
        self.incarnations += 1;
        let features = supported_features().into_iter();
        Broker {
            id: NodeId::new(id),
            incarnation: Uuid::from_halves(1, self.incarnations),
            epoch: BrokerEpoch::new(-1),
            endpoints: vec![Endpoint {
                name: "PLAINTEXT".into(),
                host: "b".into(),
                port: id as u16,
            }],
            security_protocols: vec![0],
            log_directories: vec![DirectoryState::online(Uuid::from_halves(2, id as u64))],
            features: features.map(|it| (it.name.into(), (it.level_min, it.level_max))).collect(),
            ..Broker::default()
        }
    }

    fn register(&mut self, broker: &Broker) -> Result<BrokerEpoch, ControlError> {
        let cluster = CLUSTER.to_string();
        self.controller.register_broker(
            self.now,
            connection_of(broker),
            &cluster,
            broker.clone(),
            &[],
        )
    }

    fn start_as(&mut self, id: i32, change: impl FnOnce(&mut Broker)) {
        let mut broker = self.process(id);
        change(&mut broker);
        self.register(&broker).unwrap();
        assert!(!self.beat(id, |_| ()).is_fenced);
    }

    fn start(&mut self, id: i32, is_clean: bool) {
        let epoch = if is_clean { self.broker(id).epoch } else { BrokerEpoch::new(-1) };
        self.start_as(id, |broker| broker.epoch = epoch);
    }

    fn beat(&mut self, id: i32, change: impl FnOnce(&mut BrokerBeat)) -> BrokerStanding {
        let (broker, end) = (self.broker(id), self.controller.next_offset);
        let last_applied = Offset::new(end.get() - 1);
        let mut beat = BrokerBeat {
            broker: broker.id,
            epoch: broker.epoch,
            last_applied,
            ..Default::default()
        };
        change(&mut beat);
        self.controller
            .heartbeat(self.now, &self.settings, connection_of(self.broker(id)), &beat)
            .unwrap()
    }

    fn answer_probes(&mut self, result: impl Fn(i32) -> ProbeResult) {
        for (token, address) in self.controller.take_probes() {
            self.controller.probed(self.now, &self.settings, token, result(address.port.into()));
        }
    }

    fn disconnect(&mut self, id: i32, result: ProbeResult) {
        self.controller.connection_closed(self.now, connection_of(self.broker(id)));
        self.answer_probes(|probed| if probed == id { result } else { ProbeResult::Answered });
    }

    fn kill(&mut self, id: i32) {
        self.disconnect(id, ProbeResult::Refused);
    }

    fn create(
        &mut self,
        name: &str,
        partitions: i32,
        replication_factor: i16,
    ) -> Result<(), String> {
        self.create_as(NewTopic {
            name: name.into(),
            partitions,
            replication_factor,
            ..Default::default()
        })
    }

    fn create_as(&mut self, topic: NewTopic) -> Result<(), String> {
        let (topics, allowance) = (vec![topic], Allowance::UNLIMITED);
        let command = Command::CreateTopics { topics, validate_only: false, allowance };
        let Answer::Created(mut all) = self.controller.command(&self.settings, &command) else {
            panic!()
        };
        all.remove(0).map(drop).map_err(|error| error.to_string())
    }

    fn set(
        &mut self,
        resource_type: i8,
        resource: &str,
        name: &str,
        value: &str,
    ) -> Result<(), String> {
        let operation = Some(if value.is_empty() { Operation::Delete } else { Operation::Set });
        let changes =
            vec![SettingChange { name: name.into(), operation, value: Some(value.into()) }];
        let alterations = vec![Alteration {
            resource_type,
            resource: resource.into(),
            changes,
            replaces: false,
            author: None,
        }];
        let command = Command::AlterSettings { alterations, validate_only: false };
        let Answer::Altered(mut all) = self.controller.command(&self.settings, &command) else {
            panic!()
        };
        all.remove(0).map_err(|error| error.to_string())
    }

    fn set_feature(&mut self, name: &str, level: i16) -> Result<(), String> {
        let updates = vec![FeatureUpdate { name: name.into(), level, downgrade: Some(true) }];
        let command = Command::UpdateFeatures { updates, validate_only: false };
        let Answer::FeaturesUpdated(mut all) = self.controller.command(&self.settings, &command)
        else {
            panic!()
        };
        all.remove(0).map_err(|error| error.to_string())
    }

    fn state(&self, id: TopicPartition) -> &PartitionState {
        self.controller.head().partition(id).unwrap()
    }

    fn proposal(&self, id: TopicPartition, members: &[NodeId]) -> InSyncProposal {
        let PartitionState { leader, leader_epoch, partition_epoch, .. } = *self.state(id);
        let members = members.iter().map(|it| (*it, self.broker(it.get()).epoch)).collect();
        let disk_quorum = crate::metadata::DiskQuorumChange::Keep;
        InSyncProposal {
            disk_quorum,
            leader,
            leader_epoch,
            partition_epoch,
            members,
            is_recovering: false,
        }
    }
}
