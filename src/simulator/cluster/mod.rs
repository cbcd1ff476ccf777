//! Simulates a whole cluster: nodes that run real shards, their disks, a network, and clients.

mod census;
mod clients;
mod ending;
mod faults;
mod layout;
mod losses;
mod lost_disks;
mod names;
mod network;
mod nodes;
mod old_manifests;
mod pauses;
mod routes;
mod saturation;
mod sites;
mod slow_disks;
mod story;
mod strangers;
mod tiering;
mod traffic;
mod watch;

use std::collections::{BTreeMap, VecDeque};

use self::clients::RoutedClient;
use self::ending::Expectation;
use self::faults::Repair;
use self::layout::ClusterLayout;
use self::names::SimNames;
use self::network::{SimNetwork, SocketId};
use self::nodes::SimNode;
use self::old_manifests::OldManifests;
use self::slow_disks::SlowDiskFaults;
use self::strangers::Strangers;
use self::tiering::{BucketEvent, FaultyBucket};
use self::traffic::TrafficMeter;
use self::watch::Observations;
use super::model::{ClusterModel, Model};
use super::report::{RunReport, Violation};
use crate::check::stranger::LocalStarts;
use crate::partitions::Job;
use crate::plan::{Feature, Plan};
use crate::prng::Prng;
use crate::request::FigureOrder;
use crate::security::{AccessHistory, allows_everyone, mechanism};
use crate::shard::{Input, LoginCheck};
use crate::shares::ShareModel;
use crate::size::RunSize;
use crate::tier::BucketDone;
use crate::transactions::TransactionModel;

pub use self::census::{CensusRows, take_census};
pub use self::faults::{ClusterFault, ClusterFaultKind, cluster_faults};
pub use self::sites::{
    CallResult, CommandCall, CommandExit, CommandProcess, MirrorFault, MirrorFaultKind,
    ProductParts, mirror_faults, run_mirrored,
};
pub use self::story::{ClusterCounts, Narrator};

/// Event limit that detects livelock. It covers the minutes that a slow consumer gets to finish.
const EVENTS_MAX: u64 = 12_000_000;
const MILLISECOND: u64 = 1_000_000;

/// Identifies a shard of one process, so that events for a node's earlier processes can be dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ShardPlace {
    node: usize,
    process: u32,
    shard: u16,
}

#[derive(Debug)]
enum ClusterEvent {
    Turn(ShardPlace),
    Disk {
        place: ShardPlace,
        owner: u32,
        token: u32,
        number: u64,
    },
    Job(ShardPlace, Box<Job>),
    Login(ShardPlace, Box<LoginCheck>),
    /// The oldest packet in flight from this socket arrives.
    Packet(SocketId),
    Lookup(ShardPlace, String),
    NameTrouble,
    Bucket(BucketEvent),
    OldManifests,
    Stranger,
    WakeClient(usize),
    /// A client connects, sends its requests, or gives up on their responses.
    RouteClient(usize),
    Start(usize),
    Grow(usize),
    Fault,
    Repair(Repair),
    CheckExpectation,
}

struct ClusterWorld<'a> {
    layout: ClusterLayout,
    prng: Prng,
    now: u64,
    sequence: u64,
    events: BTreeMap<(u64, u64), ClusterEvent>,
    nodes: Vec<SimNode>,
    network: SimNetwork,
    names: SimNames,
    slow_disks: SlowDiskFaults,
    lost_disks: lost_disks::LostDisks,
    bucket: FaultyBucket,
    old_manifests: OldManifests,
    strangers: Strangers<'a>,
    /// Set if this world is itself a stranger.
    as_stranger: Option<LocalStarts>,
    clients: Vec<RoutedClient>,
    /// The queries of commands that wait for the figures of a node.
    figure_orders: Vec<(ShardPlace, FigureOrder)>,
    model: Model,
    seen: Observations,
    planned: VecDeque<ClusterFault>,
    /// When the next fault is injected at the latest, if it is a crash that waits for its node to
    /// have unsynced records.
    fault_due_at: u64,
    /// Number of faults that are not repaired yet.
    open_faults: u32,
    /// The condition that must hold before the run continues, and its deadline.
    expected: Option<(Expectation, u64)>,
    winding_down: bool,
    is_finished: bool,
    report: RunReport,
    meter: Option<TrafficMeter>,
    narrator: Option<Narrator<'a>>,
}

/// Runs a cluster to its end.
///
/// # Errors
///
/// Returns the first violated property.
pub fn run_cluster(
    plan: Plan,
    faults: Vec<ClusterFault>,
    narrator: Option<Narrator<'_>>,
) -> Result<RunReport, Violation> {
    let mut world = ClusterWorld::new(plan, faults, narrator);
    world.begin();
    let result = world.run();
    if result.is_err() {
        world.tell_state();
    }
    result
}

impl<'a> ClusterWorld<'a> {
    fn new(plan: Plan, faults: Vec<ClusterFault>, narrator: Option<Narrator<'a>>) -> Self {
        let (layout, mut prng) = (ClusterLayout::new(plan), Prng::new(plan.seed));
        let cluster = Some(ClusterModel::default());
        Self {
            nodes: (0..layout.nodes()).map(|node| SimNode::new(&layout, node, &mut prng)).collect(),
            network: SimNetwork::new(&mut prng),
            names: SimNames::new(plan, layout.nodes()),
            slow_disks: SlowDiskFaults::default(),
            lost_disks: lost_disks::LostDisks::default(),
            bucket: FaultyBucket::default(),
            old_manifests: OldManifests::new(plan),
            strangers: Strangers::new(plan),
            as_stranger: None,
            model: Model {
                has_careless_producers: plan.has(Feature::CarelessProducers),
                cleanup: layout.cleanup,
                shares: ShareModel::new(&layout.shares),
                has_replicas: true,
                transactions: TransactionModel {
                    producers_expire: plan.has(Feature::ProducerExpiry),
                    ..Default::default()
                },
                cluster,
                access: layout.is_secured.then(|| AccessHistory::new(allows_everyone(plan.seed))),
                ..Model::default()
            },
            layout,
            prng,
            now: 1,
            sequence: 0,
            events: BTreeMap::new(),
            clients: Vec::new(),
            figure_orders: Vec::new(),
            seen: Observations::default(),
            planned: faults.into(),
            fault_due_at: 0,
            open_faults: 0,
            expected: None,
            winding_down: false,
            is_finished: false,
            report: RunReport::default(),
            meter: None,
            narrator,
        }
    }

    fn begin(&mut self) {
        self.tell(|world| format!("{:?}", world.layout));
        for node in 0..self.nodes.len() {
            self.within(100 * MILLISECOND, ClusterEvent::Start(node));
        }
        if let Some(node) = self.layout.grows_from {
            self.after(800 * MILLISECOND, ClusterEvent::Grow(node));
        }
        self.make_clients();
        self.plan_name_trouble();
        self.plan_old_manifests();
        self.plan_stranger();
        // Most runs wait for a healthy cluster. In the rest, the first faults hit while it is still
        // forming.
        if self.prng.percent(70) {
            self.expect(Expectation::Health, 0);
        } else {
            self.plan_next_fault();
        }
    }

    fn after(&mut self, nanos: u64, event: ClusterEvent) {
        self.sequence += 1;
        self.events.insert((self.now + nanos, self.sequence), event);
    }

    fn within(&mut self, nanos_max: u64, event: ClusterEvent) {
        let nanos = self.prng.below(nanos_max);
        self.after(nanos, event);
    }

    fn run(&mut self) -> Result<RunReport, Violation> {
        while !self.may_finish() {
            let result = self.step();
            if self.lost_disks.is_undecidable {
                self.report.cluster.undecidable = 1;
                return Ok(core::mem::take(&mut self.report));
            }
            result?;
        }
        self.finish()
    }

    fn step(&mut self) -> Result<(), Violation> {
        let ((time, sequence), event) = self.events.pop_first().expect("clients never stop");
        self.now = time;
        self.report.events += 1;
        self.report.note(time ^ sequence.rotate_left(40));
        self.happen(event);
        if self.report.events > EVENTS_MAX * self.layout.size.map_or(1, RunSize::event_factor) {
            self.model.broken("finish", "events follow each other without an end".to_owned());
        }
        self.model.violation.take().map_or(Ok(()), Err)
    }

    fn happen(&mut self, event: ClusterEvent) {
        match event {
            ClusterEvent::Turn(place) => self.turn(place),
            ClusterEvent::Disk { place: ShardPlace { node, .. }, number, .. }
                if self.slow_disks.hangs(node, self.nodes[node].disks.holder_of(number)) =>
            {
                self.after(200 * MILLISECOND, event)
            }
            ClusterEvent::Disk { place, owner, token, number } => {
                let Some(process) = self.process_at(place) else { return };
                process.disk_requests -= 1;
                let node = &mut self.nodes[place.node];
                let result = node.disks.complete_at(number, node.clock(self.now).timestamp);
                self.give(place, Input::Disk { owner, token, result });
            }
            ClusterEvent::Job(place, job) => {
                let (id, reply) = (job.id, job.reply);
                self.give(place, Input::Computed { id, reply, result: job.run() });
            }
            ClusterEvent::Login(place, check) => self.give(place, mechanism::answer(&check)),
            ClusterEvent::Packet(from) => self.packet_arrives(from),
            ClusterEvent::Lookup(place, host) => self.answer_lookup(place, host),
            ClusterEvent::NameTrouble if self.winding_down => {}
            ClusterEvent::NameTrouble => self.begin_name_trouble(),
            ClusterEvent::Bucket(event) => self.bucket_event(event),
            ClusterEvent::OldManifests => self.visit_manifests(),
            ClusterEvent::Stranger => self.step_stranger(),
            ClusterEvent::WakeClient(client) => self.wake_client(client),
            ClusterEvent::RouteClient(client) => self.route_client(client),
            ClusterEvent::Start(node) => self.start(node),
            ClusterEvent::Grow(node) => self.grow(node),
            ClusterEvent::Fault => self.next_fault(),
            ClusterEvent::Repair(repair) => self.repair(repair),
            ClusterEvent::CheckExpectation => self.check_expectation(),
        }
    }

    fn bucket_event(&mut self, event: BucketEvent) {
        let (sender, op, files) = match event {
            BucketEvent::Apply(sender, op, files) => (sender, *op, files),
            BucketEvent::Respond(place, token, result) => {
                return self.give(place, Input::Bucket { token, result });
            }
        };
        let is_stranger = self.as_stranger.is_some();
        let result = self.bucket.apply(self.now, is_stranger, &mut self.model, op, files);
        self.report.cluster.uploads += u64::from(matches!(result, Ok(BucketDone::Uploaded(_))));
        self.report.cluster.remote_reads += u64::from(matches!(result, Ok(BucketDone::Parts(_))));
        if let Some((place, token)) = sender {
            let respond = BucketEvent::Respond(place, token, Box::new(result));
            self.within(5 * MILLISECOND, ClusterEvent::Bucket(respond));
        }
    }
}
