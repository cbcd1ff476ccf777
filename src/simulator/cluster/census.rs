//! A scripted run that counts a cluster's work: at its start, under load, while idle, and when a
//! broker fails. The nodes have the default timeouts, so that rates are those of a real cluster.

use std::sync::Arc;

use super::ending::Expectation;
use super::layout::node_id;
use super::nodes::Crash;
use super::traffic::{LinkPurpose, TrafficMeter, WorkCounts};
use super::{ClusterEvent, ClusterWorld, MILLISECOND};
use crate::check::partitions_in;
use crate::consensus::METADATA_DIRECTORY;
use crate::io::{DiskDone, DiskOp, FileName};
use crate::log::{FileKind, parse_file_name};
use crate::plan::{Plan, RunKind};
use crate::report::Violation;
use crate::size::{PRODUCERS, RunSize};

const SECOND: u64 = 1000 * MILLISECOND;
/// The length of each period: two heartbeats.
const PERIOD_SECONDS: u32 = 4;
const HEALING_SECONDS_MAX: u32 = 60;

/// Counts with their names. Most are divided by the quantity with which they should grow.
pub type CensusRows = Vec<(&'static str, f64)>;

struct ClusterCensus {
    world: ClusterWorld<'static>,
    brokers: f64,
    /// The shards of all brokers.
    shards: f64,
    rows: CensusRows,
}

/// Counts the work of a cluster. A single broker has no rows about other nodes.
///
/// # Errors
///
/// Returns the first violated property.
pub fn take_census(size: RunSize) -> Result<CensusRows, Violation> {
    let mut census = ClusterCensus::new(size);
    census.start()?;
    census.create_topics()?;
    census.load()?;
    census.idle()?;
    // With fewer brokers, the quorum does not survive a failure.
    if size.brokers >= 3 {
        census.fail_broker()?;
    }
    census.world.expect(Expectation::End, 0);
    census.world.run()?;
    Ok(census.rows)
}

impl ClusterCensus {
    fn new(size: RunSize) -> Self {
        let mut plan = Plan::plain(RunKind::Cluster.first_seed());
        plan.size = Some(size);
        let mut world = ClusterWorld::new(plan, Vec::new(), None);
        world.layout.use_defaults();
        world.network.calm();
        world.meter = Some(TrafficMeter::default());
        for node in 0..world.nodes.len() {
            world.nodes[node].settings = Arc::new(world.layout.settings(node, false));
            world.within(100 * MILLISECOND, ClusterEvent::Start(node));
        }
        let (brokers, shards) = (size.brokers.into(), size.total_shards().into());
        Self { world, brokers, shards, rows: Vec::new() }
    }

    fn pass(&mut self, seconds: u32) -> Result<(), Violation> {
        let end = self.world.now + u64::from(seconds) * SECOND;
        while self.world.events.first_key_value().is_some_and(|((at, _), _)| *at < end) {
            self.world.step()?;
        }
        self.world.now = end;
        Ok(())
    }

    fn heal(&mut self) -> Result<(), Violation> {
        for _ in 0..HEALING_SECONDS_MAX {
            if self.world.check_health().is_err() {
                self.pass(1)?;
            }
        }
        self.world.check_health().map_err(Violation::of("healed"))
    }

    fn take_work(&mut self) -> WorkCounts {
        std::mem::take(&mut self.world.meter.as_mut().expect("a census counts").work)
    }

    fn period(&mut self) -> Result<WorkCounts, Violation> {
        self.take_work();
        self.pass(PERIOD_SECONDS)?;
        Ok(self.take_work())
    }

    fn row(&mut self, name: &'static str, count: u32, per: f64) {
        self.rows.push((name, f64::from(count) / per));
    }

    /// The length of the active controller's metadata log.
    fn metadata_bytes(&mut self) -> u32 {
        let node = self.world.active_controller().expect("no controller has failed");
        let path = FileName::new(&self.world.layout.directories[0]).join(METADATA_DIRECTORY);
        let listed = self.world.nodes[node].disks.attempt(DiskOp::List { path });
        let Some(DiskDone::Listed(mut files)) = listed else { unreachable!("it has the log") };
        files.retain(|it| matches!(parse_file_name(&it.name), Some((_, FileKind::Log))));
        files.iter().map(|it| u32::try_from(it.len).expect("a small disk")).sum()
    }

    /// The number of all partitions, or of those with a replica on one node.
    fn partitions(&self, on: Option<usize>) -> f64 {
        let image = self.world.model.image().expect("the cluster has formed");
        partitions_in(&image)
            .map(|(_, state)| f64::from(on.is_none_or(|it| state.replicas.contains(&node_id(it)))))
            .sum()
    }

    fn start(&mut self) -> Result<(), Violation> {
        self.heal()?;
        let work = self.take_work();
        self.row("start: controller requests per broker", work.controller_requests, self.brokers);
        self.row("start: messages per shard", work.shard_messages, self.shards);
        Ok(())
    }

    fn create_topics(&mut self) -> Result<(), Violation> {
        let before = self.metadata_bytes();
        (0..PRODUCERS).for_each(|_| self.world.add_plain_producer());
        self.pass(2)?;
        self.heal()?;
        let (bytes, partitions) = (self.metadata_bytes() - before, self.partitions(None));
        self.rows.push(("partitions", partitions));
        self.row("metadata bytes per partition", bytes, partitions);
        Ok(())
    }

    fn load(&mut self) -> Result<(), Violation> {
        let work = self.period()?;
        let produced = f64::from(work.produce_requests);
        self.row("load: Produce requests a second", work.produce_requests, PERIOD_SECONDS.into());
        self.row("load: messages between shards per Produce", work.shard_messages, produced);
        self.row("load: commits per Produce", work.commits, produced);
        if self.world.nodes.len() > 1 {
            let per = self.brokers * f64::from(PERIOD_SECONDS);
            self.row("load: replica fetches per Produce", work.replica_fetches, produced);
            self.row("load: controller requests per broker-second", work.controller_requests, per);
            self.row("load: other requests per broker-second", work.other_requests, per);
        }
        Ok(())
    }

    fn idle(&mut self) -> Result<(), Violation> {
        self.world.winding_down = true;
        self.pass(2)?;
        let (work, seconds) = (self.period()?, f64::from(PERIOD_SECONDS));
        self.row("idle: messages per shard-second", work.shard_messages, self.shards * seconds);
        self.row("idle: commits per shard-second", work.commits, self.shards * seconds);
        if self.world.nodes.len() == 1 {
            return Ok(());
        }
        let meter = self.world.meter.as_ref().expect("a census counts");
        let pairs = [LinkPurpose::Controller, LinkPurpose::Replication, LinkPurpose::Other]
            .map(|purpose| meter.connections(&self.world.network, purpose));
        let [controller, replication, other] = pairs.each_ref().map(|it| it.values().sum::<u32>());
        let [controller_max, replication_max, _] =
            pairs.map(|it| it.into_values().max().unwrap_or(0));
        let per = self.brokers * seconds;
        self.row("idle: controller requests per broker-second", work.controller_requests, per);
        self.row("idle: other requests per broker-second", work.other_requests, per);
        let per = f64::from(replication) * seconds;
        self.row("idle: replica fetches per connection-second", work.replica_fetches, per);
        self.row("controller connections per broker", controller, self.brokers);
        self.row("controller connections from one node to another", controller_max, 1.0);
        self.row("replication connections per broker", replication, self.brokers);
        self.row("replication connections from one node to another", replication_max, 1.0);
        self.row("other connections per broker", other, self.brokers);
        Ok(())
    }

    /// Kills a broker that is not the active controller, and waits until it is in sync again.
    fn fail_broker(&mut self) -> Result<(), Violation> {
        let active = self.world.active_controller();
        let node = (0..self.world.nodes.len()).rfind(|it| Some(*it) != active).expect("several");
        let (before, replicas) = (self.metadata_bytes(), self.partitions(Some(node)));
        let down_nanos = u64::from(PERIOD_SECONDS) * SECOND;
        self.world.crash(node, Crash { cuts_power: false, down_nanos });
        let (work, fenced) = (self.period()?, self.metadata_bytes());
        self.row("failure: metadata bytes per replica", fenced - before, replicas);
        self.row("failure: controller requests per broker", work.controller_requests, self.brokers);
        self.row("failure: messages per shard", work.shard_messages, self.shards);
        self.heal()?;
        let (work, healed) = (self.take_work(), self.metadata_bytes());
        self.row("return: metadata bytes per replica", healed - fenced, replicas);
        self.row("return: controller requests per broker", work.controller_requests, self.brokers);
        self.row("return: messages per shard", work.shard_messages, self.shards);
        Ok(())
    }
}
