//! Carries out the events of a running scenario.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{io, thread};

use rustix::process::{Pid, Signal, kill_process_group};

use super::run::{PreparedLoad, RunClock};
use super::{EventAction, EventNodes, ScenarioEvent};
use crate::cli::CliError;
use crate::cli::cluster::maintenance;
use crate::client::groups::NamedPartition;
use crate::client::reassignments::{self, ReplicaMove};
use crate::client::{ClientError, Cluster, PartitionInfo, host_of};
use crate::load::EventResult;

const POLL: Duration = Duration::from_millis(200);
/// The calm before the next node's turn, which keeps their times to recover apart.
const BETWEEN_NODES: Duration = Duration::from_secs(3);
/// The time that a step may take after the run has ended.
const GRACE: Duration = Duration::from_secs(30);
const TOO_LATE: &str = "the run ended before it";

/// What the events of a run act on.
pub(super) struct EventScene<'a> {
    pub(super) loads: &'a [PreparedLoad],
    /// The brokers at the start.
    pub(super) brokers: BTreeMap<i32, String>,
    /// Without a maintenance mode, only the leaderships of the loads' topics are moved.
    pub(super) has_maintenance_mode: bool,
    /// Of several generators, the first acts on the nodes, and each on its own partitions.
    pub(super) is_first_part: bool,
}

impl EventScene<'_> {
    /// Fails if the cluster cannot have the event.
    pub(super) fn check(
        &self,
        cluster: &mut Cluster,
        event: &ScenarioEvent,
    ) -> Result<(), CliError> {
        let is_single = |(_, it): &(_, PartitionInfo)| it.replicas.len() < 2;
        let problem = match (&event.action, event.nodes) {
            (_, EventNodes::One(node)) if !self.brokers.contains_key(&node) => {
                format!("there is no broker {node}")
            }
            (EventAction::Maintenance, _)
                if partitions(cluster, self.loads)?.iter().all(is_single) =>
            {
                "it needs a replication-factor above 1".to_owned()
            }
            (&EventAction::ElectLeaders(at), _)
                if partitions(cluster, &self.loads[at..=at])?.iter().any(is_single) =>
            {
                "it needs a replication-factor above 1".to_owned()
            }
            (&EventAction::Move(at), _)
                if partitions(cluster, &self.loads[at..=at])?
                    .iter()
                    .any(|it| it.1.replicas.len() >= self.brokers.len()) =>
            {
                "it needs more brokers than the replication-factor".to_owned()
            }
            _ => return Ok(()),
        };
        Err(failure!("the event {}: {problem}", event.name))
    }

    /// Waits for the event's time and carries it out. Returns one result for each of its nodes.
    pub(super) fn perform(
        &self,
        cluster: &Cluster,
        event: &ScenarioEvent,
        clock: &RunClock,
    ) -> Vec<EventResult> {
        let is_on_nodes = match event.action {
            EventAction::Maintenance => self.has_maintenance_mode,
            EventAction::Command(_) => true,
            _ => false,
        };
        let nodes = match event.nodes {
            _ if is_on_nodes && !self.is_first_part => Vec::new(),
            EventNodes::None => vec![None],
            EventNodes::One(node) => vec![Some(node)],
            EventNodes::Each => self.brokers.keys().copied().map(Some).collect(),
        };
        let (mut results, mut at) = (Vec::<EventResult>::new(), event.at.as_secs_f64());
        for node in nodes {
            let mut is_due = clock.sleep_until(at);
            let mut reason = TOO_LATE;
            while is_due && event.nodes == EventNodes::Each && !self.is_whole(&mut cluster.apart())
            {
                is_due = clock.sleep_until(clock.seconds() + 1.0);
                reason = "a broker was missing or a replica out of sync until the run ended";
            }
            let began = clock.seconds();
            let outcome = match is_due {
                true => {
                    self.act(&mut cluster.apart(), event, node, clock).map_err(|it| it.to_string())
                }
                false => Err(reason.to_owned()),
            };
            results.push(EventResult {
                name: node
                    .map_or(event.name.clone(), |node| format!("{} on node {node}", event.name)),
                began,
                ended: clock.seconds(),
                error: outcome.clone().err(),
                recover_within_seconds: event.recover_within.map(|it| it.as_secs_f64()),
                recovery_seconds: None,
            });
            if outcome.is_err() {
                break;
            }
            at = clock.seconds() + BETWEEN_NODES.as_secs_f64();
        }
        results
    }

    /// Whether each broker answers, and sees all replicas in sync. The metadata alone would list a
    /// killed broker for some seconds more.
    fn is_whole(&self, cluster: &mut Cluster) -> bool {
        cluster.set_timeout(BETWEEN_NODES);
        self.brokers.values().all(|address| {
            let topics = cluster.only_at(address).and_then(|mut broker| broker.topics());
            let is_in_sync = |it: &PartitionInfo| it.in_sync_replicas.len() == it.replicas.len();
            topics.is_ok_and(|all| {
                !all.is_empty() && all.iter().flat_map(|it| &it.partitions).all(is_in_sync)
            })
        })
    }

    fn act(
        &self,
        cluster: &mut Cluster,
        event: &ScenarioEvent,
        node: Option<i32>,
        clock: &RunClock,
    ) -> Result<(), CliError> {
        match event.action {
            EventAction::Maintenance => {
                self.maintain(cluster, node.unwrap_or_default(), event.length, clock)
            }
            EventAction::Move(at) => {
                let moves = planned(cluster, &self.loads[at..=at], |it| {
                    let next = self.brokers.range(it.leader..).chain(&self.brokers).map(|it| *it.0);
                    let new = next.filter(|node| !it.replicas.contains(node)).take(1);
                    new.chain(it.replicas.iter().copied().filter(|node| *node != it.leader))
                        .take(it.replicas.len())
                        .collect()
                })?;
                rearrange(cluster, &moves, clock)
            }
            EventAction::ElectLeaders(at) => {
                let moves = planned(cluster, &self.loads[at..=at], |it| with_last(it, it.leader))?;
                rearrange(cluster, &moves, clock)
            }
            EventAction::Rebalance(at) => {
                self.loads[at].rebalances.fetch_add(1, Ordering::SeqCst);
                let has_returned = clock
                    .sleep_until(clock.seconds() + crate::client::load::REBALANCE.as_secs_f64());
                has_returned
                    .then_some(())
                    .ok_or_else(|| failure!("the run ended before the member's return"))
            }
            EventAction::Command(ref line) => self.run_command(line, node, clock),
        }
    }

    /// The maintenance ends also after a failure or an interruption.
    fn maintain(
        &self,
        cluster: &mut Cluster,
        node: i32,
        length: Duration,
        clock: &RunClock,
    ) -> Result<(), CliError> {
        let wait = |()| _ = clock.sleep_until(clock.seconds() + length.as_secs_f64());
        if self.has_maintenance_mode {
            if maintenance::brokers(cluster)?.contains(&node) {
                bail!("the broker is already in maintenance");
            }
            let begun = maintenance::switch(cluster, node, true).map(drop).map(wait);
            let advice =
                |error| failure!("{error}; run `millstream cluster maintenance {node} off`");
            return maintenance::switch(cluster, node, false).map_err(advice).and(begun);
        }
        let mut moves = planned(cluster, self.loads, |it| with_last(it, node))?;
        let begun = rearrange(cluster, &moves, clock).map(wait);
        moves.iter_mut().for_each(|it| core::mem::swap(&mut it.from, &mut it.to));
        rearrange(cluster, &moves, clock).and(begun)
    }

    fn run_command(&self, line: &str, node: Option<i32>, clock: &RunClock) -> Result<(), CliError> {
        let topics = Vec::from_iter(self.loads.iter().flat_map(|it| it.topics.names.clone()));
        let mut command = Command::new("/bin/sh");
        // Standard output is for the result.
        command.args(["-c", line]).stdin(Stdio::null()).stdout(io::stderr()).process_group(0);
        command.env("BENCH_TOPICS", topics.join(" "));
        if let Some((node, address)) = node.and_then(|it| self.brokers.get_key_value(&it)) {
            command.env("BENCH_NODE", node.to_string()).env("BENCH_HOST", host_of(address));
        }
        let mut child = command.spawn().map_err(|error| CliError::io("/bin/sh", &error))?;
        let has_ended = eventually(clock, || !matches!(child.try_wait(), Ok(None)));
        if !has_ended {
            _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        }
        match child.wait().map_err(|error| CliError::io("the command", &error))? {
            status if status.success() => Ok(()),
            _ if !has_ended => Err(failure!("the command outlasted the run, and was killed")),
            status => Err(failure!("the command ended with {status}")),
        }
    }
}

/// Waits for a condition, at most for some time beyond the run's end.
fn eventually(clock: &RunClock, mut holds: impl FnMut() -> bool) -> bool {
    let mut running_at = Instant::now();
    while !holds() {
        if !clock.is_over() {
            running_at = Instant::now();
        } else if running_at.elapsed() > GRACE {
            return false;
        }
        thread::sleep(POLL);
    }
    true
}

/// Returns this generator's partitions of the loads.
fn partitions(
    cluster: &mut Cluster,
    loads: &[PreparedLoad],
) -> Result<Vec<(NamedPartition, PartitionInfo)>, ClientError> {
    let mut all = BTreeMap::new();
    for load in loads {
        for name in &load.topics.names {
            let listed =
                cluster.through_failover(|it| it.topic(name, false))?.partitions.into_iter();
            let own = listed.filter(|it| load.workload.partitions.part.owns(it.index as usize));
            all.extend(own.map(|it| ((name.clone(), it.index), it)));
        }
    }
    Ok(all.into_iter().collect())
}

fn with_last(partition: &PartitionInfo, node: i32) -> Vec<i32> {
    let mut replicas = partition.replicas.clone();
    let after = replicas.iter().position(|it| *it == node).map_or(0, |at| at + 1);
    replicas.rotate_left(if partition.leader == node || after == 1 { after } else { 0 });
    replicas
}

fn planned(
    cluster: &mut Cluster,
    loads: &[PreparedLoad],
    target: impl Fn(&PartitionInfo) -> Vec<i32>,
) -> Result<Vec<ReplicaMove>, ClientError> {
    let all = partitions(cluster, loads)?.into_iter();
    Ok(all
        .map(|(partition, it)| ReplicaMove { partition, to: target(&it), from: it.replicas })
        .collect())
}

/// Gives the partitions their new replicas, and waits until the first of each leads.
fn rearrange(
    cluster: &mut Cluster,
    moves: &[ReplicaMove],
    clock: &RunClock,
) -> Result<(), CliError> {
    reassignments::begin(cluster, moves)?;
    let (mut pending, mut last) = (Vec::from_iter(moves), None);
    let mut step = || {
        let mut unelected = Vec::new();
        for (name, own) in crate::client::grouped(pending.iter().map(|it| (&it.partition.0, *it))) {
            let topic = cluster.topic(name, false)?;
            let now = |it: &ReplicaMove| {
                topic.partitions.get(it.partition.1 as usize).filter(|now| now.replicas == it.to)
            };
            let is_done =
                |it: &ReplicaMove| now(it).is_some_and(|now| it.to.first() == Some(&now.leader));
            unelected.extend(
                own.iter()
                    .filter(|it| now(it).is_some() && !is_done(it))
                    .map(|it| it.partition.clone()),
            );
            pending.retain(|it| it.partition.0 != *name || !is_done(it));
        }
        if !unelected.is_empty() {
            reassignments::elect_leaders(cluster, &unelected, false)?.pop().map_or(Ok(()), Err)?;
        }
        Ok::<_, ClientError>(pending.is_empty())
    };
    if eventually(clock, || step().map_err(|error| last = Some(error)) == Ok(true)) {
        return Ok(());
    }
    Err(last
        .map_or_else(|| failure!("the run ended before the partitions had moved"), CliError::from))
}
