//! Disks that stay slow or hung for long enough that their replicas give way.

use std::collections::BTreeMap;

use super::ending::Expectation;
use super::faults::{ClusterFault, ClusterFaultKind, Repair};
use super::layout::{node_id, node_index};
use super::network::{AffectedTraffic, Obstacle};
use super::{ClusterEvent, ClusterWorld, MILLISECOND};
use crate::check::handed_over::LeaderTenures;
use crate::check::partitions_in;
use crate::metadata::{Image, PartitionState};
use crate::partition::{Durability, Partition};
use crate::prng::Prng;
use crate::replication::DiskCondition;
use crate::types::{NodeId, TopicPartition};

const SECOND: u64 = 1000 * MILLISECOND;
pub(super) const WITHIN_NANOS: u64 = 30 * SECOND;
/// A busy disk that is slow has its verdict by then.
const VERDICT_NANOS: u64 = 6 * SECOND;
/// Replicas that have given way are watched for this long, which includes a probe.
const ABSENCE_NANOS: u64 = 4 * SECOND;

#[derive(Clone, Copy, Debug)]
struct DiskEpisode {
    fault: ClusterFault,
    node: usize,
    disk: usize,
    delay_nanos: u64,
    begun: u64,
    /// When a replicated append last waited for the disk.
    busy_at: u64,
    has_been_idle: bool,
    given_way_at: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct SlowDiskFaults {
    episode: Option<DiskEpisode>,
    pub(super) tenures: LeaderTenures,
    /// A bit for each node that has had a hung disk, which needs only one successor.
    hung_nodes: u32,
    /// The last metadata offset at which a controller had each broker fenced. The fencing and the
    /// broker's return may be committed together, and no committed image then shows it.
    fenced_at: BTreeMap<NodeId, u64>,
}

impl SlowDiskFaults {
    pub(super) fn delay_nanos(&self, node: usize, disk: usize) -> u64 {
        let is_hit = |it: &DiskEpisode| match it.fault.kind {
            ClusterFaultKind::CrawlingDisk => (it.node, it.disk) == (node, disk),
            kind => kind == ClusterFaultKind::AllDisksCrawl,
        };
        self.episode.filter(is_hit).map_or(0, |it| it.delay_nanos)
    }

    pub(super) fn hangs(&self, node: usize, disk: usize) -> bool {
        let hung = self.episode.filter(|it| it.fault.kind == ClusterFaultKind::HungDisk);
        hung.is_some_and(|it| (it.node, it.disk) == (node, disk))
    }

    pub(super) fn heal(&mut self) {
        self.episode = None;
    }
}

impl ClusterWorld<'_> {
    pub(super) fn begin_disk_episode(&mut self, fault: ClusterFault, node: usize, prng: &mut Prng) {
        let disks = self.layout.directories.len();
        let is_hung = fault.kind == ClusterFaultKind::HungDisk;
        let disk = if is_hung { disks - 1 } else { prng.below(disks as u64) as usize };
        self.slow_disks.episode = Some(DiskEpisode {
            fault,
            node,
            disk,
            delay_nanos: (30 + prng.below(30)) * MILLISECOND,
            begun: self.now,
            busy_at: self.now,
            has_been_idle: false,
            given_way_at: None,
        });
        self.open_faults += 1;
        if fault.kind == ClusterFaultKind::DistantNode {
            let (traffic, delay_nanos) = (AffectedTraffic::All, Some(80 * MILLISECOND));
            let obstacle = Obstacle { from: 1 << node, to: !(1 << node), traffic, delay_nanos };
            self.network.obstacles.push(obstacle);
            self.open_faults += 1;
            self.after(VERDICT_NANOS, ClusterEvent::Repair(Repair::Network(obstacle)));
        }
        self.expect(Expectation::DiskEpisode, 0);
    }

    /// If further faults are to overlap the episode, its disk stays slow for a while.
    pub(super) fn end_disk_episode(&mut self) {
        let overlaps = self.slow_disks.episode.is_some_and(|it| it.fault.is_overlapped());
        self.after(u64::from(overlaps) * ABSENCE_NANOS, ClusterEvent::Repair(Repair::SlowDisks));
        self.plan_next_fault();
    }

    fn worst_disk(&self, node: usize) -> DiskCondition {
        let all = self.nodes[node].shards().map(|it| it.disk_conditions().worst_of(node_id(node)));
        all.max().unwrap_or_default()
    }

    /// The episode lasts until this succeeds.
    pub(super) fn check_disk_episode(&mut self) -> Result<(), String> {
        let mut episode = self.slow_disks.episode.expect("it is expected");
        let result = match episode.fault.kind {
            ClusterFaultKind::CrawlingDisk | ClusterFaultKind::HungDisk => {
                self.check_sick_disk(&mut episode)
            }
            _ => self.check_all_stay(&episode),
        };
        self.slow_disks.episode = Some(episode);
        result
    }

    fn check_all_stay(&mut self, episode: &DiskEpisode) -> Result<(), String> {
        let slow = self.layout.brokers().find(|it| self.worst_disk(*it) == DiskCondition::Slow);
        // A verdict of the first seconds is about an earlier fault.
        match (slow, self.now - episode.begun) {
            (None, ..VERDICT_NANOS) => return Err("the fault lasts".to_owned()),
            (Some(node), SECOND..) => {
                let what = format!("node {} gives way, with a disk like all others", node_id(node));
                self.model.broken("stays", what);
            }
            _ => {}
        }
        Ok(())
    }

    fn check_sick_disk(&mut self, episode: &mut DiskEpisode) -> Result<(), String> {
        let image = self.model.image().ok_or("no metadata is committed")?;
        let (own, condition) = (node_id(episode.node), self.worst_disk(episode.node));
        let is_hung = episode.fault.kind == ClusterFaultKind::HungDisk;
        let is_there = |it: &&Partition| it.log.log_directory().index == episode.disk;
        let replicas = Vec::from_iter(partitions_in(&image).filter_map(|(id, state)| {
            Some((self.nodes[episode.node].replica(id).filter(is_there)?, state))
        }));
        let mut replicated = replicas.iter().filter(|(it, state)| {
            state.replicas.len() > 1 && (is_hung || it.settings.durability == Durability::Disk)
        });
        if replicated.any(|(it, _)| it.durable_end().offset < it.end().offset) {
            episode.busy_at = self.now;
        }
        episode.has_been_idle |= self.now - episode.busy_at > SECOND;
        // A hung first disk stops the node's metadata log, which the quorum may need.
        let lacks_quorum = is_hung
            && episode.disk == 0
            && self.layout.is_controller(episode.node)
            && self.layout.controllers().count() < 3;
        let is_excused = lacks_quorum || episode.has_been_idle && !condition.gives_way();
        if episode.fault.is_overlapped() && condition != DiskCondition::Sound
            || is_excused && self.now - episode.begun >= VERDICT_NANOS
        {
            return Ok(());
        }
        let stays = replicas.iter().find(|(it, state)| {
            let needed = if is_hung { 1 } else { self.in_sync_min(&image, it.id).max(2) };
            state.in_sync_replicas.contains(&own) && state.in_sync_replicas.len() > needed
        });
        if let Some((replica, _)) = stays {
            episode.given_way_at = None;
            return Err(format!("node {own} stays in sync for {}", self.name_of(replica.id)));
        }
        let controls = self.active_controller() == Some(episode.node) && episode.disk == 0;
        if !condition.gives_way() || controls && self.layout.controllers().count() > 2 {
            episode.given_way_at = None;
            return Err(format!("node {own} has not given way, and its disk is {condition:?}"));
        }
        if self.now - *episode.given_way_at.get_or_insert(self.now) < ABSENCE_NANOS {
            return Err(format!("the replicas of node {own} keep returning"));
        }
        // Without a lane of its own, a disk holds up the first log, and the journal in it.
        let mut stores = self.nodes[episode.node].shards().map(|it| it.store());
        let is_apart = stores.all(|it| it.wals().count() > 1 && !it.is_removing());
        if episode.disk > 0 && is_apart && !image.is_active(own) {
            return Err(format!("node {own} is fenced for a disk without metadata"));
        }
        self.report.cluster.absent_disks += 1;
        Ok(())
    }

    pub(super) fn note_hung_disks(&mut self, node: usize) {
        self.slow_disks.hung_nodes |=
            u32::from(self.worst_disk(node) == DiskCondition::Hung) << node;
    }

    pub(super) fn note_fencings(&mut self, node: usize) {
        let Some(image) = self.nodes[node].shard(0).and_then(|it| it.controller_image()) else {
            return;
        };
        let fenced = image.brokers.values().filter(|it| it.is_fenced);
        self.slow_disks.fenced_at.extend(fenced.map(|it| (it.id, image.at.index)));
    }

    /// Checks an election if it is a handover from a slow disk.
    pub(super) fn watch_election(
        &mut self,
        before: &Image,
        image: &Image,
        id: TopicPartition,
        old: &PartitionState,
    ) {
        let new = image.partition(id).expect("it has changed");
        let Some(successor) = node_index(new.leader).filter(|_| new.leader != old.leader) else {
            return;
        };
        self.slow_disks.tenures.elected((successor, id), self.now);
        let Some(leader) = node_index(old.leader) else { return };
        let is_handover = self.worst_disk(leader).gives_way()
            && self.nodes[leader].has_sound_disks()
            && self.nodes[leader].replica(id).is_some_and(|it| !it.replica.lacks_space)
            && image.is_active(old.leader)
            && self.slow_disks.fenced_at.get(&old.leader).is_none_or(|at| *at <= before.at.index)
            && (new.partition_epoch, &new.replicas) == (old.partition_epoch + 1, &old.replicas)
            && !new.in_sync_replicas.contains(&old.leader);
        if !is_handover {
            return;
        }
        self.report.cluster.slow_handovers += 1;
        let name = self.name_of(id);
        if new.in_sync_replicas.len() < self.in_sync_min(image, id).max(2)
            && self.slow_disks.hung_nodes & 1 << leader == 0
        {
            let what = format!("a slow leader leaves {name} to {:?}", new.in_sync_replicas);
            self.model.broken("enough_copies", what);
        }
        let successor = &self.nodes[successor];
        if let Some(replica) = successor.replica(id).filter(|_| successor.is_serving()) {
            let result = self.slow_disks.tenures.handed_over((leader, id), replica.end().offset);
            self.model.judge("handed_over", result.map_err(|what| format!("{name}: {what}")));
        }
    }
}
