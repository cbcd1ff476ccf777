//! The faults of a simulated cluster. Faults may overlap, and each is repaired when its duration
//! ends.

use super::clients::CLIENT_HOSTS;
use super::ending::Expectation;
use super::layout::node_id;
use super::lost_disks::Holdings;
use super::network::{AffectedTraffic, Obstacle, SocketUser};
use super::nodes::Crash;
use super::{ClusterEvent, ClusterWorld, MILLISECOND};
use crate::check::partitions_in;
use crate::client::TOPICS;
use crate::disks::Disks;
use crate::io::FileName;
use crate::log::{FileKind, file_name};
use crate::model::Cleanup;
use crate::plan::{Feature, Plan};
use crate::prng::Prng;
use crate::world::CAPACITY;

const FAULTS: usize = 12;
/// Number of faults in runs that cost more for each: secured runs have more clients, and runs with
/// `ack.durability=memory` have more cluster-wide power cuts, from which recovery takes long.
const FEWER_FAULTS: usize = 10;
/// Time within which a broker has checked its free space.
const FULL_DISK_NOTICED_MILLIS: u64 = 600;
/// Longest time that a planned crash is postponed until its node has unsynced records to lose.
const AIM_MILLIS_MAX: u64 = 300;
/// Largest clock error. It stays below an hour, because a broker rejects records whose timestamps
/// are an hour ahead of its clock.
const CLOCK_ERROR_MILLIS_MAX: u64 = 55 * 60_000;
/// Path fragments of the files that are read at startup.
const READ_AT_START: [&str; 5] =
    ["/wal/", "/lanes/", "/metadata/", "/__cluster_metadata-0/", ".index"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClusterFaultKind {
    /// The process is killed between two of its effects.
    Kill,
    PowerCut,
    /// The process is killed, and the power fails during its next startup.
    PowerCutInStart,
    /// All nodes lose power at once.
    Blackout,
    /// A controlled shutdown.
    Stop,
    Pause,
    /// Half of all connections break.
    Disconnect,
    /// A node, and perhaps further hosts, are cut off from the others.
    Partition,
    OneWayPartition,
    /// A node reaches brokers and clients, but no other controller.
    LostControllers,
    /// A node of a healthy cluster cannot fetch until it has left the in-sync sets.
    LostLeaders,
    Delay,
    SlowDisk,
    FullDisk,
    FailingDisk,
    /// A node restarts with empty disks.
    EmptiedDisk,
    /// A node restarts from a backup that was taken while it ran, like a volume snapshot.
    RestoredDisk,
    ClockJump,
    /// The disks stop completing requests.
    StalledDisk,
    /// A sector of a segment is corrupted on a running node of a healthy cluster.
    RottenSegment,
    /// A sector of a file that startup reads is corrupted while the node is down.
    RottenFile,
    /// One disk of a healthy cluster stays slow.
    CrawlingDisk,
    /// One disk of a healthy cluster completes no request.
    HungDisk,
    AllDisksCrawl,
    /// The packets of one node of a healthy cluster stay delayed.
    DistantNode,
    /// Several nodes lose power within a few of their effects.
    PartialBlackout,
}

impl ClusterFaultKind {
    /// All kinds in declaration order, with their weights. Kinds of weight 0 occur only in runs
    /// with [`Feature::WornDisks`], [`Feature::SlowReplicas`] or [`Feature::DiskQuorum`].
    pub(super) const ALL: [(Self, usize); 26] = [
        (Self::Kill, 6),
        (Self::PowerCut, 6),
        (Self::PowerCutInStart, 2),
        (Self::Blackout, 1),
        (Self::Stop, 4),
        (Self::Pause, 3),
        (Self::Disconnect, 2),
        (Self::Partition, 4),
        (Self::OneWayPartition, 3),
        (Self::LostControllers, 3),
        (Self::LostLeaders, 1),
        (Self::Delay, 3),
        (Self::SlowDisk, 3),
        (Self::FullDisk, 1),
        (Self::FailingDisk, 1),
        (Self::EmptiedDisk, 2),
        (Self::RestoredDisk, 1),
        (Self::ClockJump, 1),
        (Self::StalledDisk, 0),
        (Self::RottenSegment, 0),
        (Self::RottenFile, 0),
        (Self::CrawlingDisk, 0),
        (Self::HungDisk, 0),
        (Self::AllDisksCrawl, 0),
        (Self::DistantNode, 0),
        (Self::PartialBlackout, 0),
    ];
    /// A run has at most one of these, since each lasts as long as all other faults together.
    const EPISODES: [Self; 4] =
        [Self::CrawlingDisk, Self::HungDisk, Self::AllDisksCrawl, Self::DistantNode];

    pub(super) fn loses_data(self) -> bool {
        matches!(self, Self::EmptiedDisk | Self::RestoredDisk) || self.corrupts()
    }

    pub(super) fn corrupts(self) -> bool {
        matches!(self, Self::RottenSegment | Self::RottenFile)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterFault {
    pub kind: ClusterFaultKind,
    /// The time since the previous fault.
    pub after_millis: u64,
    pub lasts_millis: u64,
    /// Seeds the choice of the node and other details, independently of the run's other faults.
    pub(super) seed: u16,
}

impl ClusterFault {
    /// Whether this is a full-disk fault that starts in a healthy cluster and lasts until the
    /// disk's replicas have given up leadership and left the in-sync sets.
    fn stays_full(self) -> bool {
        self.kind == ClusterFaultKind::FullDisk && self.seed.is_multiple_of(2)
    }

    /// Whether this loss of a disk does not wait for a healthy cluster.
    fn overlaps_others(self) -> bool {
        use ClusterFaultKind::{EmptiedDisk, RestoredDisk};
        matches!(self.kind, EmptiedDisk | RestoredDisk) && !self.seed.is_multiple_of(3)
    }

    /// Whether the next faults come while the replicas of this slow disk give way.
    pub(super) fn is_overlapped(self) -> bool {
        self.kind == ClusterFaultKind::CrawlingDisk && self.seed.is_multiple_of(2)
    }

    /// Whether this is a crash that is timed to lose records that no local disk has. Such a
    /// crash waits until its node has committed records that are only in memory. A crash at a
    /// random time would rarely hit those few milliseconds.
    fn aims_at_memory(self) -> bool {
        use ClusterFaultKind::{Blackout, Kill, PowerCut};
        matches!(self.kind, Kill | PowerCut | Blackout) && self.seed.is_multiple_of(2)
    }
}

#[derive(Debug)]
pub(super) enum Repair {
    Network(Obstacle),
    Disks(usize),
    SlowDisks,
    Names,
}

/// The faults of a seed. Each seed omits some kinds, so that the others overlap more often.
pub fn cluster_faults(plan: Plan) -> Vec<ClusterFault> {
    let mut prng = Prng::new(plan.seed ^ 0x5eed);
    let mut kinds = vec![ClusterFaultKind::Kill];
    for (kind, weight) in
        ClusterFaultKind::ALL.into_iter().filter(|it| it.1 > 0 && prng.percent(60))
    {
        kinds.extend(core::iter::repeat_n(kind, weight));
    }
    if plan.has(Feature::WornDisks) {
        use ClusterFaultKind::{RestoredDisk, RottenFile, RottenSegment, StalledDisk};
        kinds.extend([StalledDisk, RottenSegment, RottenFile, RestoredDisk].repeat(5));
    }
    if plan.has(Feature::DiskQuorum) {
        kinds.extend([ClusterFaultKind::Blackout, ClusterFaultKind::PartialBlackout].repeat(4));
    }
    if plan.has(Feature::MemoryAcks) {
        kinds.extend([ClusterFaultKind::PowerCut, ClusterFaultKind::Blackout].repeat(2));
    }
    let pause_millis_max = [400, 800, 1300][prng.below(3) as usize];
    let fault = |_| {
        let after_max = if prng.percent(25) { 60 } else { pause_millis_max };
        let lasts_max = [50, 500, 1000, 2500][prng.below(4) as usize];
        ClusterFault {
            kind: kinds[prng.below(kinds.len() as u64) as usize],
            after_millis: prng.below(after_max),
            lasts_millis: 1 + prng.below(lasts_max),
            seed: prng.next_u64() as u16,
        }
    };
    let count = if plan.has(Feature::MemoryAcks) || plan.has(Feature::Security) {
        FEWER_FAULTS
    } else {
        FAULTS
    };
    let mut faults: Vec<_> = (0..count).map(fault).collect();
    if plan.has(Feature::SlowReplicas) {
        let kind = ClusterFaultKind::EPISODES[prng.below(7).saturating_sub(3) as usize];
        faults.truncate(count * 2 / 3);
        faults[prng.below(4) as usize].kind = kind;
    }
    faults
}

impl ClusterWorld<'_> {
    pub(super) fn plan_next_fault(&mut self) {
        // A mirrored run has one list of faults for all its clusters.
        if self.layout.site.is_some() {
            return;
        }
        let millis = self.planned.front().map_or(500, |fault| fault.after_millis);
        self.fault_due_at = self.now + (millis + AIM_MILLIS_MAX) * MILLISECOND;
        self.after(millis * MILLISECOND, ClusterEvent::Fault);
    }

    pub(super) fn next_fault(&mut self) {
        let Some(fault) = self.planned.pop_front() else {
            self.winding_down = true;
            return self.expect(Expectation::End, 0);
        };
        match fault.kind {
            kind if kind.loses_data() && self.layout.changes_voters => self.plan_next_fault(),
            _ if fault.overlaps_others() && self.may_overlap(fault) => self.inject(fault),
            kind if kind.loses_data()
                || kind == ClusterFaultKind::LostLeaders
                || ClusterFaultKind::EPISODES.contains(&kind)
                || fault.stays_full() =>
            {
                self.expect(Expectation::HealthBefore(fault), 0);
            }
            _ if self.is_too_early_for(fault) => {
                self.planned.push_front(fault);
                self.after(MILLISECOND, ClusterEvent::Fault);
            }
            _ => {
                if self.check_health().is_ok() {
                    self.lost_disks.healed();
                    self.seen.unknown_loss = None;
                    self.take_backups();
                }
                self.inject(fault);
            }
        }
    }

    /// A voter that forgets its votes and its log unnoticed is beyond any quorum, so a backup is put
    /// back on a voter only while no election runs and all voters have the log.
    fn may_overlap(&self, fault: ClusterFault) -> bool {
        let node = self.choose_node(&mut Prng::new(fault.seed.into()));
        let is_old_voter =
            fault.kind == ClusterFaultKind::RestoredDisk && self.layout.is_controller(node);
        !is_old_voter && !self.layout.acknowledges_from_memory && self.may_lose_disk(node)
    }

    fn is_aimed(&self, fault: ClusterFault) -> bool {
        (self.layout.may_lose_records() || self.layout.has_disk_quorums) && fault.aims_at_memory()
    }

    fn is_too_early_for(&self, fault: ClusterFault) -> bool {
        self.is_aimed(fault)
            && self.now < self.fault_due_at
            && !self.has_unsynced_commits(self.choose_node(&mut Prng::new(fault.seed.into())))
    }

    fn choose_node(&self, prng: &mut Prng) -> usize {
        let (any, hits_controller) = (prng.below(self.nodes.len() as u64), prng.percent(25));
        self.active_controller().filter(|_| hits_controller).unwrap_or(any as usize)
    }

    pub(super) fn inject(&mut self, fault: ClusterFault) {
        use ClusterFaultKind as Kind;
        let prng = &mut Prng::new(u64::from(fault.seed));
        let node = self.choose_node(prng);
        if fault.kind.loses_data() && !self.may_lose_disk(node) {
            return self.plan_next_fault();
        }
        let ClusterFault { kind, lasts_millis, .. } = fault;
        self.tell(|_| format!("FAULT {kind:?} of node {} for {lasts_millis} ms", node_id(node)));
        self.report.cluster.faults[kind as usize] += 1;
        let nanos = lasts_millis * MILLISECOND;
        let crash = Crash { cuts_power: kind != Kind::Kill, down_nanos: nanos };
        let sooner = |prng: &mut Prng| Crash { down_nanos: prng.below(nanos), ..crash };
        match kind {
            Kind::Kill | Kind::PowerCut if self.is_aimed(fault) => self.crash(node, crash),
            Kind::Kill | Kind::PowerCut => self.nodes[node].doom = Some((prng.below(40), crash)),
            Kind::PowerCutInStart => {
                self.crash(node, Crash { cuts_power: false, down_nanos: MILLISECOND });
                self.nodes[node].doom = Some((prng.below(300), crash));
            }
            Kind::Blackout => (0..self.nodes.len()).for_each(|it| self.crash(it, sooner(prng))),
            Kind::PartialBlackout => self.nodes.iter_mut().for_each(|node| {
                let crash = sooner(prng);
                node.doom = prng.percent(75).then(|| (prng.below(40), crash));
            }),
            Kind::Stop => self.stop(node, nanos),
            Kind::Pause => {
                let process = self.nodes[node].process.iter_mut();
                process.for_each(|process| process.paused_until = self.now + nanos);
            }
            Kind::Disconnect => self.break_connections(prng),
            Kind::Partition | Kind::OneWayPartition | Kind::LostControllers | Kind::Delay => {
                self.obstruct(fault, node, prng);
            }
            Kind::LostLeaders => {
                let (from, traffic) = (1 << node, AffectedTraffic::RequestsToBrokers);
                let obstacle = Obstacle { from, to: !from, traffic, delay_nanos: None };
                self.network.obstacles.push(obstacle);
                self.open_faults += 1;
                return self.expect(Expectation::OutOfSync(node, obstacle), nanos);
            }
            Kind::SlowDisk | Kind::FullDisk | Kind::FailingDisk => {
                return self.harm_disk(fault, node, prng);
            }
            Kind::EmptiedDisk | Kind::RestoredDisk => {
                self.crash(node, Crash { cuts_power: prng.percent(50), ..crash });
                self.replace_disks(node, kind == Kind::RestoredDisk, prng);
                // A power cut could take the other copies of records that are only in memory.
                if self.layout.acknowledges_from_memory {
                    return self.expect(Expectation::Health, nanos);
                }
            }
            Kind::StalledDisk => {
                let lasts_millis = 1000 + lasts_millis;
                self.nodes[node].stalled_until = self.now + lasts_millis * MILLISECOND;
                self.plan_repair(ClusterFault { lasts_millis, ..fault }, Repair::Disks(node));
            }
            Kind::CrawlingDisk | Kind::HungDisk | Kind::AllDisksCrawl | Kind::DistantNode => {
                return self.begin_disk_episode(fault, node, prng);
            }
            Kind::RottenSegment => return self.rot_segment(node, prng),
            Kind::RottenFile => return self.rot_file(node, crash, prng),
            Kind::ClockJump => {
                let ahead = prng.below(2 * CLOCK_ERROR_MILLIS_MAX) as i64;
                self.nodes[node].clock_ahead_millis = ahead - CLOCK_ERROR_MILLIS_MAX as i64;
                self.model.transactions.clocks_differ = true;
            }
        }
        self.plan_next_fault();
    }

    /// Replaces a stopped node's disks with empty ones or, if `restores` is set, with its backup.
    /// The marker file `restored` is sometimes omitted, as an operator might forget it.
    pub(super) fn replace_disks(&mut self, index: usize, restores: bool, prng: &mut Prng) {
        self.lost_disks.lose(index);
        let (node, directories) = (&mut self.nodes[index], &self.layout.directories);
        self.report.disk.add(&node.disks.counts());
        node.disks = Disks::new(directories, CAPACITY, prng);
        let Some(backup) = node.backup.take().filter(|_| restores) else { return };
        node.disks = backup;
        if prng.percent(70) {
            node.disks.touch(&directories[0], "restored");
        } else {
            self.seen.unknown_loss = Some(index);
        }
    }

    /// Copies the disks of a healthy cluster, if a later fault will restore one.
    pub(super) fn take_backups(&mut self) {
        let restores = |kind| kind == ClusterFaultKind::RestoredDisk;
        let is_wanted = self.planned.iter().any(|it| restores(it.kind));
        for node in self.nodes.iter_mut().filter(|_| is_wanted) {
            let backup =
                node.backup.insert(Disks::new(&self.layout.directories, CAPACITY, &mut self.prng));
            for directory in &self.layout.directories {
                node.disks.copy_to(backup, &FileName::new(directory));
            }
        }
    }

    fn may_lose_disk(&self, node: usize) -> bool {
        let Some(image) = &self.model.image() else { return false };
        let Self { layout, nodes, seen, .. } = self;
        self.lost_disks
            .may_lose(node, &Holdings { layout, nodes, committed: &seen.committed, image })
    }

    fn break_connections(&mut self, prng: &mut Prng) {
        for socket in (1..self.network.sockets.len()).step_by(2) {
            if self.network.sockets[socket].user != SocketUser::Nobody && prng.percent(50) {
                self.reset(socket);
            }
        }
    }

    fn obstruct(&mut self, fault: ClusterFault, node: usize, prng: &mut Prng) {
        let hosts = self.nodes.len() + CLIENT_HOSTS;
        let mut some = |percent| {
            (0..hosts).filter(|_| prng.percent(percent)).fold(0, |all, host| all | 1 << host)
        };
        // Hosts on neither side can reach both sides.
        let inside: u64 = 1 << node | some(15);
        let mut sides = [inside, !inside & some(80)];
        sides.rotate_left(prng.below(2) as usize);
        let traffic = match fault.kind {
            ClusterFaultKind::LostControllers => AffectedTraffic::Controllers,
            ClusterFaultKind::Delay if prng.percent(40) => AffectedTraffic::Controllers,
            _ => AffectedTraffic::All,
        };
        let is_delay = fault.kind == ClusterFaultKind::Delay;
        let delay_nanos = is_delay.then(|| (50 * MILLISECOND) << prng.below(4));
        for way in 0..if fault.kind == ClusterFaultKind::OneWayPartition { 1 } else { 2 } {
            let obstacle = Obstacle { from: sides[way], to: sides[1 - way], traffic, delay_nanos };
            self.tell(|_| format!("  {obstacle}"));
            self.network.obstacles.push(obstacle);
            self.plan_repair(fault, Repair::Network(obstacle));
        }
    }

    fn harm_disk(&mut self, fault: ClusterFault, node: usize, prng: &mut Prng) {
        let disks = &mut self.nodes[node].disks;
        let disk = disks.disk(prng.below(self.layout.directories.len() as u64) as usize);
        match fault.kind {
            ClusterFaultKind::SlowDisk => disk.faults.slow = 10 + prng.below(90),
            ClusterFaultKind::FullDisk => disk.set_capacity(disk.used() + prng.below(50_000)),
            _ => (disk.faults.sync_failures, disk.faults.write_failures) = (200_000, 50_000),
        }
        // Wait for the node to give up its roles only if the other voters form a majority. Without
        // one, the metadata change could not be committed.
        let has_quorum = !self.layout.is_controller(node) || self.layout.controllers().count() > 2;
        if fault.stays_full() && has_quorum {
            self.open_faults += 1;
            let nanos = (FULL_DISK_NOTICED_MILLIS + fault.lasts_millis) * MILLISECOND;
            return self.expect(Expectation::GivenWay(node), nanos);
        }
        self.plan_repair(fault, Repair::Disks(node));
        self.plan_next_fault();
    }

    fn plan_repair(&mut self, fault: ClusterFault, repair: Repair) {
        self.open_faults += 1;
        self.after(fault.lasts_millis * MILLISECOND, ClusterEvent::Repair(repair));
    }

    pub(super) fn repair(&mut self, repair: Repair) {
        self.open_faults -= 1;
        match repair {
            Repair::Network(obstacle) => {
                self.tell(|_| format!("REPAIRED {obstacle}"));
                self.network.obstacles.retain(|other| *other != obstacle);
                self.retransmit();
            }
            Repair::SlowDisks => {
                self.tell(|_| "REPAIRED slow disks".to_owned());
                self.slow_disks.heal();
            }
            Repair::Names => {
                let trouble = self.names.end_trouble();
                self.tell(|_| format!("REPAIRED {trouble:?}"));
                self.plan_name_trouble();
            }
            Repair::Disks(node) => {
                self.tell(|_| format!("REPAIRED disks of node {}", node_id(node)));
                self.nodes[node].disks.mend(CAPACITY);
                // If a disk has failed, restart the node: an offline log directory comes back only
                // at startup.
                if !self.nodes[node].has_sound_disks() {
                    self.stop(node, MILLISECOND);
                }
            }
        }
    }

    pub(super) fn plan_name_trouble(&mut self) {
        if let Some(nanos) = self.names.next_trouble() {
            self.after(nanos, ClusterEvent::NameTrouble);
        }
    }

    pub(super) fn begin_name_trouble(&mut self) {
        if self.model.cluster.as_ref().is_some_and(|cluster| cluster.is_healing) {
            return self.plan_name_trouble();
        }
        let (trouble, nanos) = self.names.begin_trouble();
        self.tell(|_| format!("FAULT {trouble:?} (nodes from 0) for {} ms", nanos / MILLISECOND));
        self.open_faults += 1;
        self.after(nanos, ClusterEvent::Repair(Repair::Names));
    }

    pub(super) fn plan_old_manifests(&mut self) {
        if let Some(nanos) = self.old_manifests.next_visit(self.winding_down) {
            self.after(nanos, ClusterEvent::OldManifests);
        }
    }

    pub(super) fn visit_manifests(&mut self) {
        self.plan_old_manifests();
        let Some(image) = self.model.image() else { return };
        for (id, _) in partitions_in(&image) {
            if let Some((from, to)) = self.old_manifests.visit(&self.bucket.store, &image, id) {
                self.report.cluster.old_manifests += 1;
                let name = self.name_of(id);
                self.tell(|_| {
                    format!("MISTAKE the manifest of {name} goes back from {from} to {to}")
                });
            }
        }
    }

    /// Whether a crash of `node` at this moment would lose its copy of a committed record.
    fn has_unsynced_commits(&self, node: usize) -> bool {
        self.nodes[node]
            .shards()
            .flat_map(|shard| shard.store().partitions())
            .any(|it| it.durable_end().offset < it.end().offset.min(self.seen.committed.end(it.id)))
    }
}

/// Silent corruption of disk sectors. The cluster can tolerate the loss of only one copy of the
/// data, so no further fault is injected until the damaged node has recovered.
impl ClusterWorld<'_> {
    /// Damages a segment of a running node. Does nothing in runs with retention, deletion,
    /// compaction or several log directories: a repair needs identical batches on other replicas,
    /// and the damaged file must stay in place.
    fn rot_segment(&mut self, index: usize, prng: &mut Prng) {
        let is_stable =
            self.layout.cleanup == Cleanup::Nothing && self.layout.directories.len() == 1;
        let (node, mut sealed) = (&mut self.nodes[index], Vec::new());
        for partition in node.shards().flat_map(|shard| shard.store().partitions()) {
            let (log, end) = (&partition.log, partition.high_watermark().offset);
            let end = log.segment_of(end).min(Some(log.synced().segment_base_offset));
            if is_stable && TOPICS.iter().any(|topic| log.directory().contains(topic)) {
                let bases = log.segment_bases().filter(|base| Some(*base) < end);
                sealed.extend(bases.map(|it| log.directory().join(&file_name(it, FileKind::Log))));
            }
        }
        let is_meant = |path: &str| sealed.iter().any(|other| **other == *path);
        let Some(rot) = node.disks.disk(0).rot_sector(is_meant, prng) else {
            return self.plan_next_fault();
        };
        self.tell(|_| format!("  {} rots", rot.path));
        self.model.cluster.get_or_insert_default().has_rotten_segments = true;
        self.report.cluster.rotten_segments += 1;
        self.seen.rotten_segment = Some((index, rot));
        self.expect(Expectation::Health, 0);
    }

    /// Crashes a node and corrupts a file that its startup reads. If the damage is in the file's
    /// last write, the node mistakes it for a torn write and may lose records without noticing.
    fn rot_file(&mut self, index: usize, crash: Crash, prng: &mut Prng) {
        self.crash(index, crash);
        let part = READ_AT_START[prng.below(READ_AT_START.len() as u64) as usize];
        let rot = self.nodes[index].disks.disk(0).rot_sector(|path| path.contains(part), prng);
        self.tell(|_| format!("  {:?} rots", rot.as_ref().map(|rot| &rot.path)));
        (self.seen.unknown_loss, self.seen.may_refuse_start) = (Some(index), Some(index));
        self.expect(Expectation::Health, crash.down_nanos);
    }

    /// Empties a node's disks, as an operator does after startup has reported damage.
    pub(super) fn empty_damaged_node(&mut self, index: usize) {
        self.tell(|_| format!("node {} is emptied", node_id(index)));
        self.crash(index, Crash { cuts_power: false, down_nanos: 100 * MILLISECOND });
        let prng = &mut self.prng.fork();
        self.replace_disks(index, false, prng);
    }
}
