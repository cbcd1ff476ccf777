//! Runs replica reassignments for `topics reassign`, `topics alter` and `cluster drain`.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Instant;

use clap::Args;

use super::output::print;
use super::question::Consent;
use super::table::Table;
use super::{CliError, stalls, units};
use crate::client::configs::in_sync_minimums;
use crate::client::groups::NamedPartition;
use crate::client::placement::{PlacementGoal, TooFewBrokers};
use crate::client::reassignments::{self, ReplicaMove};
use crate::client::{Cluster, Patience, TopicInfo, log_directories, nodes};
use crate::insight::copy_meter::CopyMeter;
pub(super) use crate::insight::overview::by_name;
use crate::load::bytes;

const PAUSE: Duration = Duration::from_millis(200);
const READINGS_MAX: usize = 25;
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// Time limit for a broker's metadata to catch up with the controller's.
const METADATA_DELAY_MAX: Duration = Duration::from_secs(10);

/// How moves are carried out.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct MoveOptions {
    /// Show which replicas would move, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Bytes per second that each broker sends and receives for the moves, such as 50MiB. It must be
    /// above the rate at which the partitions are written
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    pub(super) throttle: Option<u64>,
    /// Start the moves and return; `topics reassign --wait` follows them and removes the throttle
    #[arg(long)]
    pub(super) no_wait: bool,
    #[command(flatten)]
    pub(super) consent: Consent,
}

fn rate(text: &str) -> Result<u64, String> {
    let rate = bytes(text.trim_end_matches("/s"))? as u64;
    if rate == 0 { Err("expected more than 0 bytes".to_owned()) } else { Ok(rate) }
}

/// Returns a default placement goal for the caller to refine. It allows replicas on all running
/// brokers that are not cordoned, and requests no changes yet.
pub(super) fn open_goal(cluster: &mut Cluster) -> Result<PlacementGoal, CliError> {
    let mut goal = PlacementGoal::default();
    for (node, broker) in nodes::registered(cluster)? {
        goal.targets.extend((!broker.is_fenced).then_some(node));
        goal.racks.extend(broker.rack.map(|rack| (node, rack)));
    }
    let directories = log_directories::describe(cluster, |_, _| ())?;
    goal.targets.retain(|node| {
        let mut own = directories.iter().filter(|it| it.node == *node).peekable();
        own.peek().is_none() || own.any(|it| !it.is_cordoned)
    });
    Ok(goal)
}

/// Returns the topics with the replicas that they will have once the pending moves complete.
pub(super) fn settled(
    cluster: &mut Cluster,
    topics: Vec<TopicInfo>,
) -> Result<Vec<TopicInfo>, CliError> {
    let indexes = |topic: &TopicInfo| topic.partitions.iter().map(|it| it.index).collect();
    let chosen: BTreeMap<String, BTreeSet<i32>> =
        topics.iter().map(|topic| (topic.name.clone(), indexes(topic))).collect();
    let first = with_targets(topics, reassignments::list(cluster)?);
    steady(first, || {
        thread::sleep(PAUSE);
        let moves = reassignments::list(cluster)?;
        let mut topics = cluster.through_failover(Cluster::topics)?;
        topics.retain_mut(|topic| {
            let Some(indexes) = chosen.get(&topic.name) else { return false };
            topic.partitions.retain(|it| indexes.contains(&it.index));
            true
        });
        Ok(with_targets(topics, moves))
    })
}

/// Reads until two readings in a row agree on the numbers of replicas. A move that has just ended is no
/// longer listed, but a broker may still report its old and its new replicas together. A plan would take
/// their number for the replication factor.
fn steady(
    mut last: Vec<TopicInfo>,
    mut read: impl FnMut() -> Result<Vec<TopicInfo>, CliError>,
) -> Result<Vec<TopicInfo>, CliError> {
    let counts = |topics: &[TopicInfo]| -> Vec<usize> {
        topics.iter().flat_map(|it| &it.partitions).map(|it| it.replicas.len()).collect()
    };
    for _ in 0..READINGS_MAX {
        let before = std::mem::replace(&mut last, read()?);
        if counts(&before) == counts(&last) {
            break;
        }
    }
    Ok(last)
}

fn with_targets(mut topics: Vec<TopicInfo>, moves: Vec<ReplicaMove>) -> Vec<TopicInfo> {
    for ReplicaMove { partition: (name, index), to, .. } in moves {
        let topic = topics.iter_mut().find(|topic| topic.name == name);
        if let Some(info) =
            topic.and_then(|it| it.partitions.iter_mut().find(|it| it.index == index))
        {
            info.replicas = to;
        }
    }
    topics
}

pub(super) fn plan(
    cluster: &mut Cluster,
    goal: &PlacementGoal,
    topics: Vec<TopicInfo>,
) -> Result<Vec<ReplicaMove>, CliError> {
    goal.plan(&settled(cluster, topics)?).map_err(|TooFewBrokers { topic, needed, available }| {
        let lower = match available {
            0 => String::new(),
            _ => format!(
                ", or use `millstream topics alter {topic} --replication-factor {available}`"
            ),
        };
        failure!(
            "topic {topic} needs {}, and has {available} to choose from: allow more brokers, or add \
             one with `millstream serve --join` (a single broker needs a restart with --cluster \
             first){lower}",
            units::count(needed as u64, "broker")
        )
    })
}

impl MoveOptions {
    /// Returns true if [`MoveOptions::carry_out`] waits for the moves to complete.
    pub(super) fn completes(self) -> bool {
        !self.dry_run && !self.no_wait
    }

    /// Waits for pending moves that earlier commands started and that match `filter`.
    pub(super) fn follow_earlier(
        self,
        cluster: &mut Cluster,
        filter: impl Fn(&ReplicaMove) -> bool,
    ) -> Result<(), CliError> {
        let mut moving = reassignments::list(cluster)?;
        moving.retain(filter);
        if moving.is_empty() {
            return Ok(());
        }
        self.set_throttle(cluster, &moving)?;
        follow(cluster, &moving)?;
        unthrottle(cluster, moving.iter().map(|it| &it.partition.0))
    }

    /// Applies `--throttle` to the moves. This overwrites each topic's list of throttled replicas,
    /// so the topic's other pending moves are written to the list again.
    pub(super) fn set_throttle(
        self,
        cluster: &mut Cluster,
        moves: &[ReplicaMove],
    ) -> Result<(), CliError> {
        let Some(rate) = self.throttle else { return Ok(()) };
        let topics: BTreeSet<&str> = moves.iter().map(|it| &*it.partition.0).collect();
        let mut others = reassignments::list(cluster)?;
        others.retain(|it| topics.contains(&*it.partition.0) && !moves.contains(it));
        Ok(reassignments::throttle(cluster, &[&others, moves].concat(), rate)?)
    }

    pub(super) fn carry_out(
        self,
        cluster: &mut Cluster,
        moves: &[ReplicaMove],
    ) -> Result<(), CliError> {
        self.carry_out_after(cluster, moves, |_| Ok(()))
    }

    /// Like `carry_out`, but calls the hook `first` just before the moves start. The hook is not
    /// called in a dry run, or if the moves fail validation or the user declines.
    pub(super) fn carry_out_after(
        self,
        cluster: &mut Cluster,
        moves: &[ReplicaMove],
        first: impl FnOnce(&mut Cluster) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        if moves.is_empty() {
            if !self.dry_run {
                first(cluster)?;
            }
            return print("nothing to move\n");
        }
        let stalled = check(cluster, moves)?;
        for (topic, replicas) in &stalled {
            eprintln!(
                "millstream: topic {topic} has fewer replicas than min.insync.replicas, so it refuses \
                 acks=all and shows no new records until they are copied; `millstream configs set \
                 --topic {topic} min.insync.replicas={replicas}` avoids that"
            );
        }
        if !stalled.is_empty() && !self.dry_run {
            self.consent.ask("move them anyway")?;
        }
        let sizes = reassignments::copied_bytes(cluster, moves)?;
        let count = units::count(moves.len() as u64, "partition");
        let size = units::bytes(sizes.iter().map(|(_, needed)| needed).sum());
        if self.dry_run {
            let table = table(moves, &sizes);
            return print(format!("{table}would move {count}, with {size} to copy\n"));
        }
        first(cluster)?;
        self.set_throttle(cluster, moves)?;
        let mut result = reassignments::begin(cluster, moves).map_err(CliError::from);
        if result.is_ok() {
            print(format!("moving {count}, with {size} to copy\n"))?;
            if self.no_wait {
                return Ok(());
            }
            result = follow(cluster, moves);
        }
        if self.throttle.is_some() {
            result = result.and(unthrottle(cluster, moves.iter().map(|it| &it.partition.0)));
        }
        result
    }
}

pub(super) fn unthrottle<'a>(
    cluster: &mut Cluster,
    topics: impl Iterator<Item = &'a String>,
) -> Result<(), CliError> {
    let removed = reassignments::unthrottle(cluster, &topics.cloned().collect())?;
    if !removed.is_empty() {
        eprintln!("removed the throttle of {}", removed.join(", "));
    }
    Ok(())
}

/// Rejects moves that could never complete or would weaken the guarantee of `acks=all`.
///
/// Returns the topics that would reject `acks=all` writes during the moves, each with its current
/// replica count. These topics have fewer replicas than `min.insync.replicas`. That minimum is
/// capped at the replica count, so it rises as soon as a move adds replicas, before they are in
/// sync.
fn check(
    cluster: &mut Cluster,
    moves: &[ReplicaMove],
) -> Result<BTreeMap<String, usize>, CliError> {
    let topics = cluster.topics()?;
    let minimums = in_sync_minimums(cluster, &topics)?;
    let partitions = by_name(topics);
    for ReplicaMove { partition, from, to } in moves {
        let ((topic, index), replicas) = (partition, to.len());
        if partitions.get(partition).is_some_and(|info| info.leader < 0) {
            bail!(
                "{topic}-{index} has no leader to copy from: start one of its brokers ({}), or delete \
                 the topic",
                units::ids(from)
            );
        }
        if replicas < from.len() && !minimums.contains_key(topic) {
            bail!(
                "could not read min.insync.replicas of topic {topic}: lowering its number of replicas \
                 needs DESCRIBE_CONFIGS on the topic"
            );
        }
        if let Some(min) = minimums.get(topic).filter(|min| replicas < from.len().min(**min)) {
            bail!(
                "topic {topic} has min.insync.replicas={min}: lower it first with `millstream configs \
                 set --topic {topic} min.insync.replicas={replicas}`"
            );
        }
    }
    let copying = moves.iter().filter(|it| it.adding().next().is_some());
    let stalled = copying.filter(|it| minimums.get(&it.partition.0) > Some(&it.from.len()));
    Ok(stalled.map(|it| (it.partition.0.clone(), it.from.len())).collect())
}

/// Waits for the moves to complete, then elects the new preferred leaders.
pub(super) fn follow(cluster: &mut Cluster, moves: &[ReplicaMove]) -> Result<(), CliError> {
    let (begun, mut meter) = (Instant::now(), CopyMeter::default());
    let ours: BTreeSet<&NamedPartition> = moves.iter().map(|it| &it.partition).collect();
    let (mut report_at, mut was_hopeless) = (begun + REPORT_EVERY / 5, false);
    loop {
        let mut left = reassignments::list(cluster)?;
        left.retain(|it| ours.contains(&it.partition));
        if left.is_empty() {
            break;
        }
        if report_at <= Instant::now() {
            if !meter.has_measured() {
                eprintln!(
                    "the moves continue if you stop this command; `millstream topics reassign --all \
                     --wait` follows them again, and --cancel reverts them"
                );
            }
            report_at = Instant::now() + REPORT_EVERY;
            meter.measure(&left, &reassignments::copied_bytes(cluster, &left)?);
            let reasons = nodes::status(&mut nodes::impatient(cluster))
                .and_then(|status| stalls::reasons(cluster, &status, &left, &meter))
                .unwrap_or_default();
            let count = format!("{} of {} partitions", left.len(), moves.len());
            let progress = stalls::progress(&count, &meter, &reasons);
            let is_hopeless = !meter.advances() && reasons.iter().any(stalls::is_lasting);
            if is_hopeless && was_hopeless {
                bail!(
                    "{progress}the moves stay pending: `millstream topics reassign --all --cancel` \
                     reverts them"
                );
            }
            was_hopeless = is_hopeless;
            eprint!("{progress}");
        }
        thread::sleep(PAUSE);
    }
    await_metadata(cluster, moves)?;
    let reordered = moves.iter().filter(|it| it.from.first() != it.to.first());
    let reordered: Vec<NamedPartition> = reordered.map(|it| it.partition.clone()).collect();
    for failure in reassignments::elect_leaders(cluster, &reordered, false)? {
        eprintln!("millstream: {failure}");
    }
    let count = units::count(moves.len() as u64, "partition");
    print(format!("moved {count} in {}\n", units::duration(begun.elapsed())))
}

/// Waits until the metadata shows the target replicas, and fails if it never does. The list of
/// pending moves cannot confirm success, because cancelled moves disappear from it too.
fn await_metadata(cluster: &mut Cluster, moves: &[ReplicaMove]) -> Result<(), CliError> {
    let patience = Patience::new(METADATA_DELAY_MAX);
    loop {
        let partitions = by_name(cluster.through_failover(Cluster::topics)?);
        let differs = |it: &&ReplicaMove| {
            partitions.get(&it.partition).is_some_and(|info| info.replicas != it.to)
        };
        let Some(ReplicaMove { partition: (topic, index), to, .. }) = moves.iter().find(differs)
        else {
            return Ok(());
        };
        if patience.left().is_none() {
            let to = units::ids(to);
            bail!("the move of {topic}-{index} to {to} was cancelled or replaced by another");
        }
        thread::sleep(PAUSE);
    }
}

pub(super) fn table(moves: &[ReplicaMove], sizes: &[(u64, u64)]) -> String {
    let mut table = Table::new(&["TOPIC", "PARTITION", "FROM", "TO", "LEFT TO COPY"]);
    for (at, ReplicaMove { partition: (topic, index), from, to }) in moves.iter().enumerate() {
        let left = sizes.get(at).map_or("-".to_owned(), |(has, needs)| units::bytes(needs - has));
        table.row(vec![topic.clone(), index.to_string(), units::ids(from), units::ids(to), left]);
    }
    table.render(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::PartitionInfo;
    use crate::types::Uuid;

    fn reading(replicas: &[i32]) -> Vec<TopicInfo> {
        let (replicas, in_sync_replicas) = (replicas.to_vec(), replicas.to_vec());
        let info =
            PartitionInfo { index: 0, leader: 1, leader_epoch: 0, replicas, in_sync_replicas };
        vec![TopicInfo {
            name: "t".into(),
            id: Uuid::ZERO,
            is_internal: false,
            partitions: vec![info],
        }]
    }

    #[test]
    fn a_move_that_ends_between_two_requests_does_not_raise_the_replication_factor() {
        let during_move = reading(&[1, 2, 3]);
        assert_eq!(steady(during_move, || Ok(reading(&[1, 2]))).unwrap(), reading(&[1, 2]));
    }
}
