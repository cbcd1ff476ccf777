//! Runs random requests and faults, and checks the controller against a model that knows which
//! replicas have all committed records.

use std::collections::BTreeSet;

use super::*;
use crate::planted::plant;

const BROKERS: i32 = 4;
const SEEDS: u64 = 60;
const STEPS: usize = 400;

type Checked = Result<(), String>;

macro_rules! require {
    ($condition:expr, $($text:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($text)+));
        }
    };
}

struct ControlModel {
    bench: ControlBench,
    prng: Prng,
    running: BTreeSet<i32>,
    /// The replicas that have every committed record.
    complete: BTreeMap<TopicPartition, BTreeSet<NodeId>>,
    /// Proposals already sent, which may be delivered late or twice.
    proposals: Vec<(TopicPartition, InSyncProposal)>,
    in_sync_min: usize,
    allows_unclean: bool,
    last_epoch: BrokerEpoch,
    next_producer_id: i64,
}

fn run(seed: u64) -> Checked {
    let (mut bench, mut prng) =
        (ControlBench::new(&["leader.imbalance.check.interval.seconds=20"]), Prng::new(seed));
    bench.controller.prng = prng.fork();
    if prng.percent(30) {
        bench.fail_over(&[]);
    }
    require!(bench.controller.level() == 30, "the cluster has no metadata.version");
    (1..=BROKERS).for_each(|id| bench.start(id, false));
    bench.create("t", 2, 3)?;
    bench.commit();
    let states = bench.controller.head().topics().flat_map(|topic| topic.states());
    let mut model = ControlModel {
        complete: states.map(|(id, it)| (id, it.replicas.iter().copied().collect())).collect(),
        last_epoch: bench.broker(BROKERS).epoch,
        bench,
        prng,
        running: (1..=BROKERS).collect(),
        proposals: Vec::new(),
        in_sync_min: 1,
        allows_unclean: false,
        next_producer_id: 0,
    };
    for step in 0..STEPS {
        let checked = model.step().and_then(|()| model.commit());
        checked.map_err(|fault| format!("seed {seed}, step {step}: {fault}"))?;
    }
    Ok(())
}

impl ControlModel {
    fn index(&mut self, count: usize) -> usize {
        self.prng.below(count as u64) as usize
    }

    fn step(&mut self) -> Checked {
        let broker = 1 + self.index(BROKERS as usize) as i32;
        let index = self.index(self.complete.len());
        let id = *self.complete.keys().nth(index).unwrap();
        match self.prng.below(100) {
            0..25 => self.propose(id),
            25..45 if !self.proposals.is_empty() => {
                let index = self.index(self.proposals.len());
                let (id, proposal) = &self.proposals[index];
                let _ = self.bench.controller.alter_in_sync(*id, proposal);
            }
            45..60 => self.produce(id),
            60..65 => self.stop(broker),
            65..78 => self.restart(broker)?,
            78..81 => {
                self.bench.pass(10, &Vec::from_iter(self.running.iter().copied()));
                for id in 1..=BROKERS {
                    let is_fenced = self.bench.broker(id).is_fenced;
                    require!(is_fenced != self.running.contains(&id), "{id} fenced: {is_fenced}");
                }
            }
            81..84 => self.fail_over(broker)?,
            84..89 => {
                let all = (0..BROKERS).map(|step| NodeId::new(1 + (broker + step) % BROKERS));
                let target: Vec<NodeId> = all.filter(|_| self.prng.percent(70)).collect();
                let target = self.prng.percent(75).then_some(&target[..]);
                let _ = self.bench.controller.reassign(id, target, true);
            }
            89..91 => drop(self.bench.controller.elect(id, ElectionKind::Preferred)),
            91..96 => self.change_rules()?,
            _ => {
                let Broker { id, epoch, .. } = *self.bench.broker(broker);
                let first = self.bench.controller.allocate_producer_ids(id, epoch).unwrap().get();
                require!(first >= self.next_producer_id, "producer id {first} is handed out twice");
                self.next_producer_id = first + PRODUCER_IDS_PER_BLOCK;
            }
        }
        Ok(())
    }

    fn change_rules(&mut self) -> Checked {
        match self.prng.below(5) {
            0 => self.bench.set_feature(ELIGIBLE_LEADERS_VERSION, self.prng.percent(70).into()),
            1 => {
                self.allows_unclean = self.prng.percent(30);
                self.bench.set(resource_type::TOPIC, "t", UNCLEAN, &self.allows_unclean.to_string())
            }
            _ => {
                self.in_sync_min = 1 + self.index(3);
                let value = self.in_sync_min.to_string();
                self.bench.set(resource_type::TOPIC, "t", IN_SYNC_MIN_SETTING, &value)
            }
        }
    }

    /// Makes the leader propose a new ISR, which drops a follower or adds one that has caught up.
    fn propose(&mut self, id: TopicPartition) {
        let state = self.bench.state(id).clone();
        let replica = state.replicas[self.index(state.replicas.len())];
        if ![state.leader, replica].iter().all(|it| self.running.contains(&it.get())) {
            return;
        }
        let mut members = election::without(&state.in_sync_replicas, &[replica]);
        if members == state.in_sync_replicas || self.prng.percent(60) {
            members.push(replica);
            self.complete.get_mut(&id).unwrap().insert(replica);
        }
        self.proposals.insert(0, (id, self.bench.proposal(id, &members)));
        self.proposals.truncate(4);
    }

    /// Models a produced record. It commits only if all in-sync replicas, and all replicas proposed
    /// for the ISR, are running.
    fn produce(&mut self, id: TopicPartition) {
        let state = self.bench.state(id);
        let pending = self
            .proposals
            .iter()
            .filter(|it| it.0 == id && it.1.partition_epoch == state.partition_epoch);
        let joining = pending.flat_map(|it| &it.1.members).map(|member| member.0);
        let all: BTreeSet<NodeId> = joining.chain(state.in_sync_replicas.clone()).collect();
        if state.leader != NO_LEADER
            && state.in_sync_replicas.len() >= self.in_sync_min.min(state.replicas.len())
            && all.iter().all(|it| self.running.contains(&it.get()))
        {
            self.complete.insert(id, all);
        }
    }

    fn stop(&mut self, id: i32) {
        match self.prng.below(3) {
            _ if !self.running.remove(&id) => {}
            0 => self.bench.kill(id),
            1 => _ = self.bench.beat(id, |beat| beat.wants_shutdown = true),
            _ => {}
        }
    }

    fn restart(&mut self, id: i32) -> Checked {
        let mut process = self.bench.process(id);
        if self.running.contains(&id) {
            self.bench.beat(id, |_| ());
            require!(self.bench.register(&process).is_err(), "two processes are broker {id}");
            if self.prng.percent(60) {
                return Ok(());
            }
        }
        self.running.remove(&id);
        self.bench.kill(id);
        self.commit()?;
        let is_clean = self.prng.percent(50);
        if is_clean {
            process.epoch = self.bench.broker(id).epoch;
        }
        let Ok(epoch) = self.bench.register(&process) else { return Ok(()) };
        require!(epoch > self.last_epoch, "broker epoch {epoch} does not rise");
        self.last_epoch = epoch;
        for complete in self.complete.values_mut().filter(|_| !is_clean) {
            complete.remove(&process.id);
        }
        self.commit()?;
        self.running.insert(id);
        self.bench.beat(id, |_| ());
        Ok(())
    }

    /// Simulates a controller failover in mid-decision: the new controller starts from a snapshot
    /// with only the first few records of that decision.
    fn fail_over(&mut self, broker: i32) -> Checked {
        self.stop(broker);
        let records = self.bench.controller.take_batches().concat();
        for record in &records[..self.index(records.len() + 1)] {
            self.replay(record)?;
        }
        let loader = &mut self.bench.committed;
        let before = Arc::clone(loader.image());
        loader.load_snapshot(loader.applied(), 0, &before.kafka_records())?;
        require!(loader.image().records() == before.records(), "a snapshot changes the image");
        self.bench.fail_over(&[]);
        Ok(())
    }

    /// Applies a record and checks each partition's state transition.
    fn replay(&mut self, record: &Vec<u8>) -> Checked {
        let image = Arc::clone(self.bench.committed.image());
        self.bench.append(core::slice::from_ref(record));
        for (id, complete) in &mut self.complete {
            let [old, new] =
                [&image, self.bench.committed.image()].map(|it| it.partition(*id).unwrap());
            let drops = old.replicas.iter().any(|it| !new.replicas.contains(it));
            let raised = new.leader_epoch.get() - old.leader_epoch.get();
            let is_counted = new.partition_epoch - old.partition_epoch == i32::from(old != new)
                && raised == i32::from(old.leader != new.leader || drops);
            require!(is_counted, "wrong epochs: {old:?} to {new:?}");
            if new.leader != old.leader
                && new.leader != NO_LEADER
                && !complete.contains(&new.leader)
            {
                let is_last = old.last_known_eligible == [new.leader];
                let is_allowed = new.is_recovering && (self.allows_unclean || is_last);
                require!(is_allowed, "an election loses records: {old:?} to {new:?}");
                *complete = [new.leader].into();
            }
            let is_abandoned = drops
                && old.leader != NO_LEADER
                && !new.replicas.iter().any(|it| complete.contains(it));
            require!(!is_abandoned || self.allows_unclean, "all copies go: {old:?} to {new:?}");
        }
        Ok(())
    }

    /// Commits a decision and checks the invariants of the resulting state.
    fn commit(&mut self) -> Checked {
        for record in self.bench.controller.take_batches().concat() {
            self.replay(&record)?;
        }
        let image = self.bench.committed.image();
        require!(image == self.bench.controller.head(), "the head differs from the log");
        let tracks_eligible = image.feature_level(ELIGIBLE_LEADERS_VERSION) > 0;
        for (id, complete) in &mut self.complete {
            let state = image.partition(*id).unwrap();
            let (in_sync, eligible) = (&state.in_sync_replicas, &state.eligible_leaders);
            let both = [&in_sync[..], eligible].concat();
            let replicas = state.replicas.iter().filter(|it| both.contains(it));
            require!(replicas.count() == both.len(), "not disjoint subsets: {state:?}");
            let has_few = in_sync.len() < self.in_sync_min.min(state.replicas.len());
            require!(eligible.is_empty() || has_few && tracks_eligible, "eligible: {state:?}");
            if state.leader == NO_LEADER {
                require!(in_sync.len() <= usize::from(!tracks_eligible), "in sync: {state:?}");
                require!(!both.iter().any(|it| image.is_active(*it)), "no leader: {state:?}");
                // Without KIP-966, the last in-sync replica counts as complete even if it has lost
                // records.
                complete.extend(in_sync);
            } else {
                require!(in_sync.contains(&state.leader), "leader out of sync: {state:?}");
                require!(in_sync.iter().all(|it| image.is_active(*it)), "fenced: {state:?}");
            }
            require!(both.iter().all(|it| complete.contains(it)), "only {complete:?}: {state:?}");
        }
        Ok(())
    }
}

#[test]
fn invariants_hold_under_random_requests_and_faults() {
    assert_eq!((0..SEEDS).try_for_each(run), Ok(()));
}

#[test]
fn each_planted_bug_breaks_an_invariant() {
    let bugs = Bug::ALL.iter().filter(|bug| format!("{bug:?}").starts_with("Controller"));
    // These requests open no disk quorum: see `disk_quorums.rs`.
    let elsewhere = [
        Bug::ControllerElectsLongestLog,
        Bug::ControllerAsksEmptiedDisk,
        Bug::ControllerMovesDiskQuorum,
    ];
    let missed = bugs.filter(|bug| !elsewhere.contains(bug)).filter(|bug| {
        plant(Some(**bug));
        (0..SEEDS).try_for_each(run).is_ok()
    });
    let missed: Vec<&Bug> = missed.collect();
    plant(None);
    assert!(missed.is_empty(), "{missed:?}");
}
