//! Injects the faults of a single-node run, and handles the end of each broker process.

use std::collections::BTreeSet;

use super::{Event, World};
use crate::client::FLEETING;
use crate::disks::Absence;
use crate::faults::{Fault, Planned};
use crate::prng::Prng;
use crate::report::{Phase, Violation};
use crate::shard::{Exit, Input};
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
            // The broker is expected to exit if the disk with its write-ahead logs has failed.
            Exit::Failed(_) if !self.disks.is_sound(FIRST) => {
                self.report.fail_stops += 1;
                self.disks.stop_failing();
                // Cut the power, so that the writes that the device dropped are really gone.
                self.disks.cut();
                self.gone();
                Ok(())
            }
            // Startup may fail if the disk was too full for a write-ahead log. Check for an earlier
            // refusal, because the disk may have space again by now.
            Exit::Failed(reason) if !self.is_serving() && self.was_full(&reason) => {
                self.report.full_starts += 1;
                self.disks.abandon();
                self.gone();
                Ok(())
            }
            // Startup rightly refuses a damaged snapshot. Restore the file, as an operator would.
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

    /// Whether startup failed because it could not create a log directory on a faulty disk.
    fn was_refused(&self, reason: &str) -> bool {
        let failed = (0..self.disks.len()).any(|disk| !self.disks.is_sound(disk));
        failed && reason.contains("cannot be used")
    }

    /// Whether startup failed because a device was full.
    fn was_full(&self, reason: &str) -> bool {
        let named = ["no room", "no space"].iter().any(|words| reason.contains(words));
        named && self.disks.counts().refused_full > self.refused_before
    }

    /// Whether the reason for a failed startup names the damaged snapshot.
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

    /// Cleans up after the broker has ended, closes its connections, and schedules a restart.
    pub(super) fn gone(&mut self) {
        self.count_cleanup();
        self.broker = None;
        self.model.access.iter_mut().for_each(|it| it.process_ended(0, self.now));
        self.life += 1;
        self.change_disks();
        if self.coming == Some(Fault::CutInCommit) {
            // The process ended before the planned power cut, so the cut hits the next process.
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

    /// Cuts the power during the next commit, or after 200 ms if there is none.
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

    /// Stops the broker gracefully, if it is serving.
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
            // Power cuts schedule the next fault when they happen.
            Fault::CutInCommit => self.expect_cut(),
            Fault::CutAnytime => {
                self.cut();
            }
            Fault::CutInRecovery(steps) => {
                self.recovery_steps = Some(steps);
                self.disks.abandon();
                self.gone();
                // If startup ends within `steps` disk requests, the power fails later instead.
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

    /// Repairs some disks and plants new damage between two runs of the broker.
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
        // Use a separate random generator, so that these draws do not change the rest of the run.
        let mut prng = Prng::new(self.config.plan.seed ^ u64::from(self.life) << 32);
        if prng.percent(5) {
            self.report.foreign_indexes += self.disks.plant_indexes(&mut prng);
        }
        self.plant_segment();
        self.restore_snapshot();
        if !self.winding_down && prng.percent(10) {
            self.rot = self.disks.disk(FIRST).rot_snapshot(&mut prng);
        }
    }

    /// Kills the broker, and removes a disk other than the first before it restarts.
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

    /// Picks a random disk, other than the first, that holds partitions. Removing a disk without
    /// partitions would test nothing: the broker would just create its log directory again.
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

    /// Whether a log directory is offline. It comes back at the next startup.
    pub(super) fn has_offline(&self) -> bool {
        let shard = self.broker.iter().flat_map(|broker| broker.shards.iter().flatten()).next();
        let brokers = shard.iter().flat_map(|shard| shard.image().brokers.values());
        brokers.flat_map(|broker| &broker.log_directories).any(|it| !it.is_online)
    }

    /// Whether a partition has a pending move to another log directory.
    pub(super) fn has_moves(&self) -> bool {
        let shard = self.broker.iter().flat_map(|broker| broker.shards.iter().flatten()).next();
        let topics = shard.iter().flat_map(|shard| shard.image().topics());
        topics.flat_map(|topic| &topic.partitions).any(|state| state.next_log_directory.is_some())
    }

    /// A random disk for a fault. Draws no random number if there is only one.
    fn any_disk(&mut self) -> usize {
        if self.disks.len() == 1 { 0 } else { self.prng.below(self.disks.len() as u64) as usize }
    }
}
