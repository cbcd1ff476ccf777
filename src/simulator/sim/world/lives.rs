//! How a broker's life ends, and what goes wrong in it.

use std::collections::BTreeSet;

use super::{Event, World};
use crate::prng::Prng;
use crate::shard::{Exit, Input};
use crate::sim::client::FLEETING;
use crate::sim::disks::Absence;
use crate::sim::faults::{Fault, Planned};
use crate::sim::report::{Phase, Violation};
use crate::types::Uuid;

/// The disk with the write-ahead logs and the metadata.
const FIRST: usize = 0;

impl World {
    pub(super) fn exited(&mut self, shard: u16, exit: Exit) -> Result<(), Violation> {
        match exit {
            Exit::Stopped if self.stopping => {
                self.exits += 1;
                if let Some(broker) = &mut self.broker {
                    broker.shards[usize::from(shard)] = None;
                }
                if self.exits == self.shards {
                    self.disks.abandon();
                    self.gone();
                }
                Ok(())
            }
            // Without the first disk nothing goes on.
            Exit::Failed(_) if !self.disks.is_sound(FIRST) => {
                self.report.fail_stops += 1;
                self.disks.stop_failing();
                // The device has dropped what it could not sync; a restart of the machine shows it.
                self.disks.cut();
                self.gone();
                Ok(())
            }
            // A device without room for a write-ahead log is no place to start, though there may be
            // some again by now.
            Exit::Failed(reason) if !self.is_serving() && self.was_full(&reason) => {
                self.report.full_starts += 1;
                self.disks.abandon();
                self.gone();
                Ok(())
            }
            // Somebody has to bring the file back from a copy.
            Exit::Failed(reason) if !self.is_serving() && self.is_about_rot(&reason) => {
                self.report.damaged_snapshots += 1;
                self.restore_snapshot();
                self.disks.abandon();
                self.gone();
                Ok(())
            }
            Exit::Failed(reason) if !self.is_serving() && self.was_refused(&reason) => {
                self.report.refused_starts += 1;
                self.disks.abandon();
                self.gone();
                Ok(())
            }
            other => {
                let property = if self.is_serving() { "serving" } else { "recovery" };
                let message = format!("shard {shard} ended: {other:?}");
                Err(Violation { property, message })
            }
        }
    }

    /// Whether a start that failed for this reason could not make a log directory.
    fn was_refused(&self, reason: &str) -> bool {
        let failed = (0..self.disks.len()).any(|disk| !self.disks.is_sound(disk));
        failed && reason.contains("cannot be used")
    }

    /// Whether a start that failed for this reason met a full device.
    fn was_full(&self, reason: &str) -> bool {
        let named = ["no room", "no space"].iter().any(|words| reason.contains(words));
        named && self.disks.counts().refused_full > self.refused_before
    }

    /// Whether a start that failed for this reason names the snapshot that is damaged.
    fn is_about_rot(&self, reason: &str) -> bool {
        self.rot.as_ref().is_some_and(|rot| reason.contains(&*rot.path))
    }

    pub(super) fn restore_snapshot(&mut self) {
        if let Some(rot) = self.rot.take() {
            self.disks.disk(FIRST).restore(&rot);
        }
    }

    pub(super) fn count_cleanup(&mut self) {
        self.report.partition_transfers +=
            self.broker.as_ref().map_or(0, |it| it.partition_transfers());
        self.report.offline += u64::from(self.has_offline());
        for shard in self.broker.iter().flat_map(|broker| broker.shards.iter().flatten()) {
            let store = shard.store();
            self.report.compacted += store.segments_compacted();
            self.report.moved += store.partitions_moved();
            self.report.truncations += store.figures().truncations;
            let removed = store.partitions().map(|partition| partition.log.removed().segments);
            self.report.removed += removed.sum::<u64>();
        }
    }

    /// The broker is gone, with its connections.
    pub(super) fn gone(&mut self) {
        self.count_cleanup();
        self.broker = None;
        self.life += 1;
        self.change_disks();
        if self.coming == Some(Fault::CutInCommit) {
            // The life ended otherwise before the cut came: it is the next one's.
            self.expect_cut();
        }
        for connection in self.links.keys().copied().collect::<Vec<_>>() {
            self.after(10_000, Event::Closed { connection });
        }
        self.after(100_000, Event::Start);
    }

    pub(super) fn count_recovery_step(&mut self) {
        if let Some(steps) = &mut self.recovery_steps
            && self.broker.is_some()
        {
            if *steps == 0 {
                self.recovery_steps = None;
                self.cut();
            } else {
                *steps -= 1;
            }
        }
    }

    pub(super) fn cut(&mut self) {
        if self.broker.is_none() {
            return;
        }
        self.report.cuts += 1;
        self.report.cuts_in_commit += u64::from(self.commits_on_way > 0);
        if let Some(fault) = self.coming.take() {
            self.report.happened(fault, self.phase());
        }
        self.disks.cut();
        self.gone();
        self.plan_next_fault();
    }

    /// Cuts the power at the next commit; should none come, soon.
    fn expect_cut(&mut self) {
        self.cut_at_commit = true;
        let (life, most) = (self.life, 200_000_000);
        self.after(most, Event::Cut { life });
    }

    pub(super) fn plan_next_fault(&mut self) {
        if let Some(next) = self.planned.front() {
            let after = next.after;
            self.after(after, Event::Fault);
        }
    }

    fn phase(&self) -> Phase {
        match (self.stopping, self.is_serving()) {
            (true, _) => Phase::Stopping,
            (false, true) => Phase::Serving,
            (false, false) => Phase::Starting,
        }
    }

    /// Stops the broker as it should be, if it serves.
    pub(super) fn stop(&mut self) {
        if self.is_serving() {
            self.stopping = true;
            for shard in 0..self.shards {
                self.give(shard, Input::Stop);
            }
        }
    }

    pub(super) fn next_fault(&mut self) {
        let Some(Planned { fault, .. }) = self.planned.pop_front() else { return };
        self.report.note(fault.kind() as u64);
        let begins = matches!(fault, Fault::Stop | Fault::CutInStop(_) | Fault::CutInRecovery(_));
        if self.broker.is_none() || (self.stopping && begins) {
            return self.plan_next_fault();
        }
        if fault.is_cut() {
            self.coming = Some(fault);
        } else {
            self.report.happened(fault, self.phase());
        }
        match fault {
            // These plan the next one when they have happened.
            Fault::CutInCommit => self.expect_cut(),
            Fault::CutAnytime => {
                self.cut();
            }
            Fault::CutInRecovery(steps) => {
                self.recovery_steps = Some(steps);
                self.disks.abandon();
                self.gone();
                // Should the start take fewer steps, the cut comes while the broker serves.
            }
            Fault::Kill => {
                self.disks.abandon();
                self.gone();
                self.plan_next_fault();
            }
            Fault::MissingDisk => self.lose_disk(),
            Fault::Stop => {
                self.stop();
                self.plan_next_fault();
            }
            Fault::CutInStop(steps) => {
                self.recovery_steps = Some(steps);
                self.stop();
            }
            Fault::Disconnect => {
                for connection in self.links.keys().copied().collect::<Vec<_>>() {
                    if self.prng.percent(50) {
                        self.disconnect(connection);
                    }
                }
                self.plan_next_fault();
            }
            Fault::SlowDisk => {
                let disk = self.any_disk();
                self.disks.disk(disk).faults.slow = 20;
                self.after(200_000_000, Event::EndSlow { disk });
                self.plan_next_fault();
            }
            Fault::FailingDisk => {
                let disk = self.any_disk();
                let faults = &mut self.disks.disk(disk).faults;
                faults.sync_failures = 100_000;
                faults.write_failures = 20_000;
                self.plan_next_fault();
            }
            Fault::FullDisk => {
                let disk = self.any_disk();
                let used = self.disks.disk(disk).used();
                self.disks.disk(disk).set_capacity(used + self.prng.below(200_000));
                self.after(300_000_000, Event::EndFull { disk });
                self.plan_next_fault();
            }
        }
    }

    /// Between two lives somebody may have mended what was broken.
    fn change_disks(&mut self) {
        for disk in self.disks.absent() {
            if self.winding_down || self.prng.percent(60) {
                self.disks.plug(disk);
            }
        }
        for disk in 1..self.disks.len() {
            if self.prng.percent(60) {
                self.disks.disk(disk).stop_failing();
            }
        }
        // From dice of their own, so that a life without goes as it did.
        let mut prng = Prng::new(self.config.seed ^ u64::from(self.life) << 32);
        if prng.percent(5) {
            self.report.foreign_indexes += self.disks.plant_indexes(&mut prng);
        }
        self.plant_segment();
        self.restore_snapshot();
        if !self.winding_down && prng.percent(10) {
            self.rot = self.disks.disk(FIRST).rot_snapshot(&mut prng);
        }
    }

    /// The broker is killed, and one of the other disks is not there when it starts again.
    fn lose_disk(&mut self) {
        let disk = self.any_disk_in_use();
        self.disks.abandon();
        self.gone();
        if let Some(disk) = disk {
            let absence = if self.prng.percent(50) { Absence::Gone } else { Absence::Unmounted };
            self.disks.unplug(disk, absence);
        }
        self.plan_next_fault();
    }

    /// One of the other disks that has partitions: where there are none, a missing directory is made anew.
    fn any_disk_in_use(&mut self) -> Option<usize> {
        let shards = self.broker.iter().flat_map(|broker| broker.shards.iter().flatten());
        let image = shards.map(|shard| shard.image()).max_by_key(|image| image.at.index)?;
        let topics = image.topics().filter(|topic| &*topic.name != FLEETING);
        let states = topics.flat_map(|topic| &topic.partitions);
        let in_use: BTreeSet<Uuid> = states.map(|state| state.log_directory).collect();
        let directories = image.brokers.values().flat_map(|broker| &broker.log_directories);
        let in_use = directories.filter(|directory| in_use.contains(&directory.id));
        let disks = in_use.filter_map(|directory| self.disks.number_of_root(&directory.path));
        let disks: Vec<usize> = disks.filter(|disk| *disk != FIRST).collect();
        let index = if disks.is_empty() { 0 } else { self.prng.below(disks.len() as u64) };
        disks.get(index as usize).copied()
    }

    /// Whether a directory is offline: it comes back with the next start.
    pub(super) fn has_offline(&self) -> bool {
        let shard = self.broker.iter().flat_map(|broker| broker.shards.iter().flatten()).next();
        let brokers = shard.iter().flat_map(|shard| shard.image().brokers.values());
        brokers.flat_map(|broker| &broker.log_directories).any(|it| !it.is_online)
    }

    /// Whether a partition is to be in another log directory than it is.
    pub(super) fn has_moves(&self) -> bool {
        let shard = self.broker.iter().flat_map(|broker| broker.shards.iter().flatten()).next();
        let topics = shard.iter().flat_map(|shard| shard.image().topics());
        topics.flat_map(|topic| &topic.partitions).any(|state| state.next_log_directory.is_some())
    }

    /// The disk that something happens to. With one there are no dice to throw.
    fn any_disk(&mut self) -> usize {
        if self.disks.len() == 1 { 0 } else { self.prng.below(self.disks.len() as u64) as usize }
    }
}
