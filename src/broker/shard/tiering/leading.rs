//! Runs a [`TierLeader`] for each tiered partition that this shard leads.

use core::time::Duration;

use super::{Recipient, TieringHost};
use crate::config::TierMode;
use crate::log::RetentionLimits;
use crate::metadata::{Image, newly_tiered_name, noted_upload_end, upload_end_note};
use crate::partition::{Durability, Marker, TierExtent};
use crate::partitions::{Answer, Ask};
use crate::tier::{
    BucketDone, BucketError, BucketResult, TierFacts, TierLeader, TierPermits, TierStep,
};
use crate::types::{Instant, LeaderEpoch, Offset, TopicPartition};

/// Maximum uploads that one shard has in flight.
const UPLOADS_MAX: usize = 4;
/// How often a leader looks whether the restart of its log is complete.
const RESTART_POLL: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct HostedLeader {
    pub(super) machine: TierLeader,
    serial: u64,
    generation: u32,
    mode: TierMode,
    /// Set while the replica serves no clients, because its log may lack uploaded records. It
    /// serves from this time on even if the bucket has not answered.
    pub(super) held_until: Option<Instant>,
    /// Set while producers wait for the first comparison of a log that may come from a backup.
    pub(super) checking_until: Option<Instant>,
    /// Set if an unclean election made this replica the leader.
    is_unclean: bool,
    /// The markers of the transactions that are open where the log was begun anew.
    pub(super) lost_markers: Vec<Marker>,
    /// No report of a cut is sent before this time.
    pub(super) report_due: Instant,
    /// Its entry in the schedule.
    due: Option<Instant>,
    /// The questions that wait for the manifest.
    pub(super) parked: Vec<u64>,
}

/// The offset up to which local segments may be deleted, and the next value of the partition's mark
/// [`BUCKET_NEW`](crate::metadata::BUCKET_NEW) if it has to change.
fn note_uploads(
    image: &Image,
    id: TopicPartition,
    machine: &TierLeader,
) -> (Offset, Option<String>) {
    let TierExtent { start, uploaded_end, .. } = machine.extent();
    let noted = if image.is_newly_tiered(id) { Some(start) } else { noted_upload_end(image, id) };
    let Some(noted) = noted.map(|end| end.max(start)).filter(|end| *end < uploaded_end) else {
        return (uploaded_end, None);
    };
    let untiered_end = machine.manifest().and_then(|manifest| manifest.untiered_end);
    let mark = match untiered_end > Some(uploaded_end) {
        true => upload_end_note(image, id.topic, uploaded_end),
        false => String::new(),
    };
    (noted, Some(mark))
}

impl TieringHost<'_> {
    /// The slot of a partition that the image makes this shard lead.
    fn elected_slot(&self, id: TopicPartition) -> Option<u32> {
        let state = self.view.image.partition(id).filter(|_| self.view.is_running())?;
        self.service.store().slot(id).filter(|_| state.leader == self.view.identity.node)
    }

    /// The slot of a partition whose hosted leader is up to date.
    pub(super) fn hosted_slot(&self, id: TopicPartition) -> Option<u32> {
        let (slot, hosted) = (self.elected_slot(id)?, self.tiering.leaders.get(&id)?);
        let partition = self.service.partition(slot);
        let own = (hosted.machine.leader_epoch, hosted.generation);
        (own == (partition.leader_epoch, partition.generation)).then_some(slot)
    }

    /// Creates, updates or drops a partition's machine after a change of the metadata.
    pub(super) fn review_leader(&mut self, id: TopicPartition) {
        if self.hosted_slot(id).is_none() {
            self.drop_leader(id);
        }
        let Some(slot) = self.elected_slot(id) else { return };
        let mode = self.service.partition(slot).settings.tiering;
        if mode != TierMode::Off && !self.tiering.leaders.contains_key(&id) {
            self.add_leader(id, slot);
        }
        let Some(hosted) = self.tiering.leaders.get_mut(&id) else { return };
        if !mode.is_on() {
            hosted.machine.close();
        }
        if core::mem::replace(&mut hosted.mode, mode) != mode {
            hosted.machine.hurry();
        }
        self.run_leader(id);
    }

    /// The metadata may say that the partition is tiered from the start of its local log.
    fn recall_untiered_start(&mut self, id: TopicPartition, slot: u32) {
        if self.view.image.is_newly_tiered(id) {
            let partition = self.service.partition_mut(slot);
            partition.tier.untiered_start = partition.log.start_offset();
        }
    }

    fn add_leader(&mut self, id: TopicPartition, slot: u32) {
        self.recall_untiered_start(id, slot);
        let partition = self.service.partition(slot);
        let (epoch, generation) = (partition.leader_epoch, partition.generation);
        let may_lack_records = match self.view.cluster.is_member {
            // Later, the source's manifest has records that the copy must not see.
            _ if self.is_read_only() => self.is_first_run(),
            true => self.view.image.partition(id).is_some_and(|state| state.is_recovering),
            // The disk was replaced, or the partition given up.
            false => {
                partition.end().offset == Offset::ZERO
                    && (generation > 0 || epoch > LeaderEpoch::new(0))
            }
        };
        let (is_held, mode) =
            (may_lack_records && partition.awaits_comparison(), partition.settings.tiering);
        // Under a controller of an earlier release, only this run knows why the bucket lacks the
        // earlier records, so the manifest is urgent.
        let (end, is_new) = (partition.end().offset, partition.tier.untiered_start > Offset::ZERO);
        let due = if is_held || is_new { self.now.instant } else { self.tiering.quiet_until };
        match is_held {
            true => self.service.store_mut().resign(slot, self.now),
            // Tiering may be turned on later in this epoch, and nothing would end a hold then.
            false => self.service.partition_mut(slot).tier.compared_in = Some(epoch),
        }
        let mut machine =
            TierLeader::new(self.keys().partition(id), epoch, end, self.prng.fork(), due);
        let checking_until = self.check_limit(id, end);
        if checking_until.is_some() || !self.tiering.ownership.has_claimed() {
            machine.look_now();
        }
        let held_until = is_held.then(|| self.now.instant.after(self.settings.lookup_wait_max));
        let (serial, parked) = (self.tiering.next_number(), Vec::new());
        let hosted = HostedLeader {
            machine,
            serial,
            generation,
            mode,
            held_until,
            checking_until,
            is_unclean: may_lack_records && self.view.cluster.is_member,
            lost_markers: Vec::new(),
            report_due: self.now.instant,
            due: None,
            parked,
        };
        self.tiering.leaders.insert(id, hosted);
    }

    /// Whether `millstream restore` runs this broker.
    fn is_first_run(&self) -> bool {
        let own = self.view.image.brokers.get(&self.view.identity.node);
        !self.view.cluster.is_member && own.is_some_and(|it| it.epoch.get() == 1)
    }

    /// Lets all machines take the steps that they have skipped while the bucket was closed to them.
    pub(super) fn wake_leaders(&mut self) {
        for id in self.tiering.leaders.keys().copied().collect::<Vec<_>>() {
            self.tiering.leaders.get_mut(&id).expect("it is listed").machine.look_now();
            self.schedule_leader(id, Some(self.now.instant));
        }
    }

    pub(super) fn drop_leader(&mut self, id: TopicPartition) {
        self.schedule_leader(id, None);
        let Some(hosted) = self.tiering.leaders.remove(&id) else { return };
        self.note_findings(id);
        if let Some(slot) = self.service.store().slot(id) {
            self.service.partition_mut(slot).tier.extent = TierExtent::default();
        }
        hosted.parked.into_iter().for_each(|key| self.evaluate(key));
    }

    fn schedule_leader(&mut self, id: TopicPartition, due: Option<Instant>) {
        let Some(hosted) = self.tiering.leaders.get_mut(&id) else { return };
        if let Some(before) = core::mem::replace(&mut hosted.due, due) {
            self.tiering.leaders_due.remove(&(before, id));
        }
        self.tiering.leaders_due.extend(due.map(|due| (due, id)));
    }

    /// Lets the machine make its next request at the end of this turn, if it may.
    pub(super) fn hurry_leader(&mut self, id: TopicPartition) {
        let Some(hosted) = self.tiering.leaders.get_mut(&id) else { return };
        hosted.machine.hurry();
        let due = hosted.machine.deadline().into_iter().chain(hosted.due).min();
        self.schedule_leader(id, due);
    }

    /// Calls the machine of a partition with the current facts.
    fn with_leader<T>(
        &mut self,
        (id, slot): (TopicPartition, u32),
        input: impl FnOnce(&mut TierLeader, &TierFacts<'_>) -> T,
    ) -> T {
        let (may_change, is_read_only) = (self.may_change_bucket(), self.is_read_only());
        let (new_folder, image) = (!self.tiering.doubts_prefix(), &self.view.image);
        let (tiering, store) = (&mut *self.tiering, self.service.store());
        let hosted = tiering.leaders.get_mut(&id).expect("it is hosted");
        let topic = &self.view.topics.by_id(id.topic).expect("it is led").settings;
        let (total, trust) = (topic.cleanup, &tiering.trust);
        let expires = total.delete && !topic.is_mirrored();
        // With these settings the operator has accepted that an election loses records.
        let accepts_loss = self.view.cluster.is_member
            && (topic.unclean_election
                || store.partition(slot).settings.durability != Durability::Disk);
        let facts = TierFacts {
            now: self.now,
            partition: store.partition(slot),
            settings: &self.settings,
            retention: RetentionLimits {
                age_max: total.retention.filter(|_| expires),
                bytes_max: total.retention_bytes.filter(|_| expires),
            },
            page_entries: image.bucket_has_format_11().then_some(self.settings.page_entries),
            is_held: hosted.held_until.is_some(),
            may_write: may_change && store.has_session(self.now.instant) && !trust.is_replaced(),
            is_read_only,
            may_upload: tiering.uploads < UPLOADS_MAX,
            is_starting: trust.is_starting(),
            incarnation: tiering.ownership.incarnation(),
            is_outrun: tiering.ownership.is_outrun(),
            activation: image.activation(id.topic),
            was_turned_off: tiering.ownership.has_turned_off(image, id.topic),
            has_untiered_replicas: image.partition(id).is_some_and(|it| it.replicas.len() > 1)
                && image.is_newly_tiered(id),
            noted_upload_end: noted_upload_end(image, id),
            last_cut: image.log_cuts(id).last().map(|cut| cut.epoch),
            permits: TierPermits {
                cut: accepts_loss || hosted.is_unclean,
                hole: accepts_loss,
                new_folder,
            },
        };
        input(&mut hosted.machine, &facts)
    }

    /// Takes the machine's next step if one is due, and applies its state to the partition.
    pub(super) fn run_leader(&mut self, id: TopicPartition) {
        let Some(slot) = self.hosted_slot(id) else { return self.drop_leader(id) };
        if self.service.store().is_truncating(slot) {
            return self.schedule_leader(id, Some(self.now.instant.after(RESTART_POLL)));
        }
        self.release_if_compared(id, slot);
        self.recall_untiered_start(id, slot);
        let step = self.with_leader((id, slot), TierLeader::next);
        self.note_findings(id);
        let report_at = self.report_refill(id, slot);
        let (is_owner, is_foreign) =
            (self.is_owner(), !self.tiering.ownership.has_no_other_owner());
        let hosted = self.tiering.leaders.get_mut(&id).expect("it is hosted");
        let (machine, parked) = (&mut hosted.machine, core::mem::take(&mut hosted.parked));
        let (mut problems, start) =
            (machine.take_problems(), machine.claimed_manifest().map(|it| it.start));
        let deadlines = [machine.deadline(), hosted.held_until, hosted.checking_until, report_at];
        let due = deadlines.into_iter().flatten().min();
        // The remedy of a conflict changes the manifest, so it is not for another cluster's prefix.
        problems.retain(|_| !is_foreign || machine.conflict().is_none());
        let extent = machine.extent();
        let (uploaded_end, mark) = match is_owner {
            true => note_uploads(&self.view.image, id, machine),
            false => (Offset::ZERO, None),
        };
        if let Some(mark) = mark {
            self.swap(newly_tiered_name(id), mark);
        }
        self.service.partition_mut(slot).tier.extent = TierExtent { uploaded_end, ..extent };
        // If the write-ahead log has no room, the next run tries again.
        start
            .into_iter()
            .for_each(|start| _ = self.service.store_mut().follow_log_start(slot, start));
        self.schedule_leader(id, due);
        problems.iter().for_each(|problem| self.report(id, problem));
        step.into_iter().for_each(|step| self.take_step(id, slot, step));
        parked.into_iter().for_each(|key| self.evaluate(key));
    }

    fn release_if_compared(&mut self, id: TopicPartition, slot: u32) {
        let hosted = self.tiering.leaders.get_mut(&id).expect("it is hosted");
        let is_empty = self.service.partition(slot).end().offset == Offset::ZERO;
        // A standalone broker has no earlier leader to fence, so its empty log needs no claim.
        let is_compared = hosted.machine.has_compared()
            || !hosted.mode.is_on()
            || (is_empty && !hosted.is_unclean && hosted.machine.matches_manifest());
        if hosted.machine.awaits_permission() {
            hosted.held_until =
                hosted.held_until.and(Some(self.now.instant.after(self.settings.lookup_wait_max)));
        }
        if hosted.held_until.take_if(|until| is_compared || *until <= self.now.instant).is_none() {
            return;
        }
        let markers = core::mem::take(&mut hosted.lost_markers);
        let partition = self.service.partition_mut(slot);
        partition.tier.compared_in = Some(partition.leader_epoch);
        if !is_compared {
            self.report(
                id,
                "a leader serves without the uploaded records that its log may lack, \
                             because the bucket has not answered",
            );
        }
        let now = self.now;
        match self.view.cluster.is_member {
            true => self.roles().take(now, id),
            false => self.service.store_mut().lead_alone(slot),
        }
        // They come first, or a coordinator's marker for a later transaction would decide these.
        self.take_step(id, slot, TierStep::EndTransactions(markers));
    }

    fn take_step(&mut self, id: TopicPartition, slot: u32, step: TierStep) {
        let serial = self.tiering.leaders[&id].serial;
        match step {
            TierStep::Ask(op) => {
                self.ask_bucket(Recipient::Leader { id, serial, is_upload: false }, op)
            }
            TierStep::FindAborted(offset) => {
                self.tiering.uploads += 1;
                let read = Ask::own_read(offset, 1, true, true);
                let recipient = Recipient::Leader { id, serial, is_upload: true };
                self.ask_log(recipient, |partitions, reply| partitions.serve(id, read, reply));
            }
            TierStep::AwaitUpload if self.tiering.upload_queue.contains(&id) => {}
            TierStep::AwaitUpload => self.tiering.upload_queue.push_back(id),
            TierStep::Roll => self.service.store_mut().seal_log(slot),
            TierStep::BeginAfterUploaded => self.begin_restart(id, None),
            TierStep::EndTransactions(markers) => {
                for ask in markers.into_iter().map(Ask::EndTransaction) {
                    self.ask_log(Recipient::Marker, |partitions, to| partitions.serve(id, ask, to));
                }
            }
        }
    }

    pub(super) fn aborted_found(&mut self, id: TopicPartition, serial: u64, answer: Answer) {
        let aborted = match answer {
            Answer::Read(Ok(read)) if !read.parts.is_empty() => Some(read.aborted),
            _ => None,
        };
        let hosted = self.tiering.leaders.get_mut(&id).filter(|hosted| hosted.serial == serial);
        let Some(hosted) = hosted else { return self.end_upload(true) };
        match hosted.machine.aborted_found(aborted) {
            Some(op) => self.ask_bucket(Recipient::Leader { id, serial, is_upload: true }, op),
            None => {
                let due = hosted.machine.deadline();
                self.schedule_leader(id, due);
                self.end_upload(true);
            }
        }
    }

    pub(super) fn leader_answered(
        &mut self,
        id: TopicPartition,
        serial: u64,
        result: BucketResult,
    ) {
        if let Ok(BucketDone::Uploaded(uploaded)) = &result {
            self.metrics.uploaded_bytes += uploaded.segment.map_or(0, |segment| segment.bytes);
        }
        if self.tiering.leaders.get(&id).is_none_or(|hosted| hosted.serial != serial) {
            return;
        }
        if let Some(slot) = self.hosted_slot(id) {
            if let Err(BucketError::LocalDamage(offset, _)) = result {
                self.service.store_mut().suspect(id, offset);
            }
            self.with_leader((id, slot), |machine, facts| machine.completed(result, facts));
        }
        self.run_leader(id);
    }

    /// Gives the turn of a finished upload to the partition that has waited longest.
    pub(super) fn end_upload(&mut self, is_upload: bool) {
        self.tiering.uploads -= usize::from(is_upload);
        while is_upload && let Some(id) = self.tiering.upload_queue.pop_front() {
            self.hurry_leader(id);
            if self.tiering.leaders.get(&id).is_some_and(|it| it.due <= Some(self.now.instant)) {
                break;
            }
        }
    }
}
