//! The faults of a mirrored run, and the operator's actions between them.

use std::sync::Arc;

use super::{GATEWAY, MirroredRun};
use crate::check::partitions_in;
use crate::cluster::faults::Repair;
use crate::cluster::layout::node_index;
use crate::cluster::network::{AffectedTraffic, Obstacle};
use crate::cluster::nodes::Crash;
use crate::cluster::{ClusterEvent, ClusterFault, ClusterFaultKind, ClusterWorld, MILLISECOND};
use crate::mirrors::SwitchStep;
use crate::plan::{Feature, Plan};
use crate::prng::Prng;
use crate::report::Violation;

const FAULTS: usize = 12;
/// Within this time, followers that cannot fetch have left the in-sync sets.
const LONE_LEADER_NANOS: u64 = 2200 * MILLISECOND;
const OF_CLUSTERS: [ClusterFaultKind; 16] = {
    use ClusterFaultKind::*;
    [
        Kill,
        Kill,
        PowerCut,
        PowerCut,
        PowerCutInStart,
        Blackout,
        Stop,
        Stop,
        Pause,
        Disconnect,
        Partition,
        OneWayPartition,
        LostControllers,
        Delay,
        SlowDisk,
        FullDisk,
    ]
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MirrorFaultKind {
    AtSource(ClusterFaultKind),
    AtTarget(ClusterFaultKind),
    CutLink,
    SlowLink,
    /// The operator pauses the mirror or one topic.
    Pause,
    /// The operator has the next topic that stops replaced.
    Recopy,
    /// The operator resumes the stopped partitions as they are.
    Recheck,
    /// The operator switches one topic or all, and faults hit steps of that switch.
    Failover,
    /// The operator runs `mirror promote` or `reverse` at the first target until it finishes.
    Command,
    /// A leader of the origin commits records alone, and is then replaced uncleanly.
    Truncation,
    /// An empty cluster replaces the origin, with or without its cluster id.
    Wipe,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MirrorFault {
    pub kind: MirrorFaultKind,
    /// The time since the previous fault.
    pub after_millis: u64,
    lasts_millis: u64,
    /// Seeds the details, independently of the run's other faults.
    seed: u16,
}

pub fn mirror_faults(plan: Plan) -> Vec<MirrorFault> {
    use MirrorFaultKind::*;
    let mut prng = plan.details(0x5eed);
    let fault = |_| {
        let of_cluster = OF_CLUSTERS[prng.below(OF_CLUSTERS.len() as u64) as usize];
        let kind = match prng.below(20) as usize {
            own @ 0..8 => {
                [CutLink, CutLink, SlowLink, Pause, Pause, SlowLink, Recopy, Recheck][own]
            }
            8..13 => AtSource(of_cluster),
            _ => AtTarget(of_cluster),
        };
        let lasts_max = [50, 500, 1000, 2500][prng.below(4) as usize];
        MirrorFault {
            kind,
            after_millis: prng.below(1000),
            lasts_millis: 1 + prng.below(lasts_max),
            seed: prng.next_u64() as u16,
        }
    };
    let mut faults: Vec<_> = (0..FAULTS).map(fault).collect();
    let special = [
        (Feature::Failover, Failover, 4),
        (Feature::Failover, Failover, 8),
        (Feature::UncleanElections, Truncation, 1),
        (Feature::WipedSource, Wipe, 5),
        (Feature::Promotion, Command, 4),
        (Feature::Reversal, Command, 4),
    ];
    for (_, kind, earliest) in special.into_iter().filter(|it| plan.has(it.0)) {
        faults[earliest + prng.below(3) as usize].kind = kind;
    }
    faults
}

fn obstruct(world: &mut ClusterWorld<'_>, obstacle: Obstacle, nanos: u64) {
    world.tell(|_| format!("  {obstacle}"));
    world.network.obstacles.push(obstacle);
    world.open_faults += 1;
    world.after(nanos, ClusterEvent::Repair(Repair::Network(obstacle)));
}

/// Keeps all followers from fetching at `leader`.
fn isolate(world: &mut ClusterWorld<'_>, leader: usize, nanos: u64) {
    let (from, traffic) = ((1 << world.nodes.len()) - 1, AffectedTraffic::RequestsToBrokers);
    obstruct(world, Obstacle { from, to: 1 << leader, traffic, delay_nanos: None }, nanos);
}

/// Injects a fault that most often hits `node`.
pub(super) fn strike(world: &mut ClusterWorld<'_>, node: usize, down_nanos: u64, prng: &mut Prng) {
    let node = if prng.percent(65) { node } else { prng.below(world.nodes.len() as u64) as usize };
    let crash = Crash { cuts_power: prng.percent(50), down_nanos };
    match prng.below(6) {
        0 => world.crash(node, crash),
        1 => world.nodes[node].doom = Some((prng.below(20), crash)),
        2 => (0..world.nodes.len()).for_each(|node| world.crash(node, crash)),
        3 => world.stop(node, down_nanos),
        4 => isolate(world, node, down_nanos),
        _ => world.nodes[node]
            .process
            .iter_mut()
            .for_each(|it| it.paused_until = world.now + down_nanos),
    }
}

impl MirroredRun<'_> {
    pub(super) fn inject(&mut self, fault: MirrorFault) -> Result<(), Violation> {
        let MirrorFault { kind, after_millis, lasts_millis, seed } = fault;
        let prng = &mut Prng::new(!u64::from(seed));
        let (source, nanos) =
            (prng.below(self.desks.len() as u64) as usize, lasts_millis * MILLISECOND);
        let target = source + 1;
        self.at(target, |world| world.tell(|_| format!("MIRROR {kind:?} for {lasts_millis} ms")));
        // With an even seed, a full disk would suspend the other faults.
        let of_cluster = |kind| ClusterFault { kind, after_millis, lasts_millis, seed: seed | 1 };
        let desk = &mut self.desks[source];
        let topic = desk.topics.get(prng.below(2 * desk.topics.len() as u64) as usize).copied();
        match kind {
            MirrorFaultKind::AtSource(kind) => self.at(source, |it| it.inject(of_cluster(kind))),
            MirrorFaultKind::AtTarget(kind) => self.at(target, |it| it.inject(of_cluster(kind))),
            MirrorFaultKind::CutLink | MirrorFaultKind::SlowLink => {
                let delay_nanos = (kind == MirrorFaultKind::SlowLink)
                    .then_some((50 * MILLISECOND) << prng.below(4));
                let from = if prng.percent(50) { 1 << GATEWAY } else { !(1 << GATEWAY) };
                let obstacle =
                    Obstacle { from, to: !from, traffic: AffectedTraffic::All, delay_nanos };
                self.at(target, |world| obstruct(world, obstacle, 2 * nanos));
            }
            MirrorFaultKind::Pause => desk.pause = (topic, self.now + 2 * nanos),
            MirrorFaultKind::Recheck => desk.rechecks_until = self.now + nanos,
            MirrorFaultKind::Recopy => desk.recopies_left += 1,
            MirrorFaultKind::Failover => {
                desk.switching
                    .extend(desk.topics.iter().filter(|it| topic.is_none_or(|one| one == **it)));
                self.aim_at_steps(target, fault, prng);
            }
            MirrorFaultKind::Command => {
                self.begin_switch(prng);
                self.aim_at_steps(1, fault, prng);
            }
            MirrorFaultKind::Truncation => return self.truncate_origin(nanos, prng),
            MirrorFaultKind::Wipe => self.wipe_origin(prng),
        }
        Ok(())
    }

    fn aim_at_steps(&mut self, target: usize, fault: MirrorFault, prng: &mut Prng) {
        for step in SwitchStep::ALL {
            let fault = MirrorFault { seed: prng.next_u64() as u16, ..fault };
            self.aimed.extend(prng.percent(45).then_some((target, step, fault)));
        }
    }

    /// Injects the fault that waits for the step that `node` has just taken.
    pub(super) fn hit_step(&mut self, site: usize, step: SwitchStep, node: usize) {
        let index = self.aimed.iter().position(|it| (it.0, it.1) == (site, step));
        let Some((.., fault)) = index.and_then(|it| self.aimed.remove(it)) else { return };
        let (mut prng, down_nanos) =
            (Prng::new(fault.seed.into()), fault.lasts_millis * MILLISECOND);
        self.at(site, |world| {
            world.tell(|_| format!("FAULT at the step {step:?}"));
            world.model.site.counts.aimed_faults[step as usize] += 1;
            strike(world, node, down_nanos, &mut prng);
        });
    }

    fn truncate_origin(&mut self, nanos: u64, prng: &mut Prng) -> Result<(), Violation> {
        let Some(image) = self.sites[0].model.image() else { return Ok(()) };
        let leaders: Vec<_> =
            partitions_in(&image).filter_map(|(_, it)| node_index(it.leader)).collect();
        let Some(&leader) = leaders.get(prng.below(leaders.len().max(1) as u64) as usize) else {
            return Ok(());
        };
        self.at(0, |origin| isolate(origin, leader, LONE_LEADER_NANOS));
        self.pass(LONE_LEADER_NANOS)?;
        let crash = Crash { cuts_power: prng.percent(30), down_nanos: 1200 * MILLISECOND + nanos };
        self.at(0, |origin| origin.crash(leader, crash));
        Ok(())
    }

    fn wipe_origin(&mut self, prng: &mut Prng) {
        self.gateways.disconnect(&mut self.sites, 0);
        let empty = ClusterWorld::new(self.plan.of_site(0), Vec::new(), None);
        let old = std::mem::replace(&mut self.sites[0], empty);
        let cluster_id = old.model.image().map(|it| it.cluster_id).filter(|_| prng.percent(40));
        // The new cluster draws other ids, so both histories fit into one model.
        (self.sites[0].prng, self.sites[0].model.site) = (prng.fork(), old.model.site);
        self.sites[0].report.note(old.report.trace);
        self.open(0);
        for node in &mut self.sites[0].nodes {
            let settings = Arc::get_mut(&mut node.settings).expect("the node has not started");
            settings.cluster.as_mut().expect("it is a member").cluster_id = cluster_id;
        }
    }
}
