//! The work of a leader that has claimed the manifest.

use super::leftovers::Leftovers;
use super::{PendingStep, TierFacts, TierLeader, TierStep};
use crate::config::TierMode;
use crate::log::{FileKind, file_name};
use crate::planted::{Bug, planted};
use crate::tier::pages::Expiry;
use crate::tier::{Manifest, SegmentUpload};
use crate::types::Offset;

/// Task intervals between two searches for orphans when nothing has failed: an hour by default.
const INTERVALS_PER_SWEEP: u32 = 120;

impl TierLeader {
    pub(super) fn keep_up(&mut self, facts: &TierFacts<'_>) -> Option<TierStep> {
        let (now, log) = (facts.now.instant, &facts.partition.log);
        // Each write has to name the present incarnation.
        if self.manifest().is_some_and(|it| it.end < log.start_offset())
            || self.manifest.as_ref().is_some_and(|it| !it.is_of(facts.incarnation))
        {
            self.give_up_claim();
            return self.read(facts);
        }
        self.sort_leftovers(facts);
        if let Some((next, expiry)) = self.changed_manifest(facts) {
            return self.write(next, expiry, facts);
        }
        if let Some(step) = self.delete_doomed().or_else(|| self.find_lost_markers(facts)) {
            return Some(step);
        }
        let manifest = self.manifest.as_ref().expect("it is claimed");
        // An operator may bring segments back, or put an earlier manifest back.
        let intervals = if manifest.set_aside.is_empty() { INTERVALS_PER_SWEEP } else { 1 };
        if self.read_at.after(intervals * facts.settings.interval) <= now {
            return self.read(facts);
        }
        let is_due = self.leftovers.take_decidable(manifest.end) || self.sweep_at <= now;
        if is_due && !planted(Bug::LeaveOrphans) {
            return self.begin_survey();
        }
        let is_uploading = facts.partition.settings.tiering == TierMode::Uploading;
        is_uploading.then(|| self.upload(facts)).flatten()
    }

    /// The manifest to write, if it has to change or to confirm garbage.
    fn changed_manifest(&mut self, facts: &TierFacts<'_>) -> Option<(Manifest, Option<Expiry>)> {
        let (log, current) = (&facts.partition.log, self.manifest.as_ref().expect("it is claimed"));
        let (mut next, is_on) = (current.clone(), facts.partition.settings.tiering.is_on());
        let mut expiry = None;
        self.must_close &= !current.is_closed;
        if self.must_close || (current.is_closed && is_on) {
            self.uploaded = None;
            next.restart(log.start_offset(), self.must_close);
        } else if is_on {
            self.uploaded.take_if(|it| !(it.from..it.end).contains(&current.end));
            self.uploaded.iter().for_each(|it| next.append(it, facts.now.trusted));
            self.wanted_start = self.wanted_start.max(facts.partition.tier.source_start);
            let start = self.wanted_start.max(expired(&next, facts));
            if next.paged.is_none() {
                next.raise_start(start);
            } else if start > next.start {
                let local_bytes = log.bytes_from(next.end);
                let retention = next.retention(&facts.retention, local_bytes, facts.now.trusted);
                expiry = Some(Expiry { wanted_start: self.wanted_start, retention });
            }
            next.expire_set_aside(facts.retention.age_max, facts.now.trusted);
            next.set_aside.extend_from_slice(&self.leftovers.unique);
        }
        let changes_pages =
            expiry.is_some() || self.doubts_pages || next.needs_paging(facts.page_entries);
        let is_due = next != *current
            || (changes_pages && self.may_touch_pages(&next, facts))
            || self.leftovers.has_due_garbage(facts.now.instant);
        is_due.then_some((next, expiry))
    }

    fn sort_leftovers(&mut self, facts: &TierFacts<'_>) {
        let Some(survey) = self.survey.take() else { return };
        let manifest = self.manifest.as_ref().expect("it is claimed");
        // Until this leader uploads, no segment can have records that it has appended.
        let end = if self.has_uploaded { facts.partition.end().offset } else { self.inherited_end };
        let due = facts.now.instant.after(facts.settings.interval);
        self.leftovers = Leftovers::sort(&survey, manifest, end, due);
        self.sweep_at = facts.now.instant.after(INTERVALS_PER_SWEEP * facts.settings.interval);
    }

    /// Begins the upload of the next segment whose records are final, durable and decided.
    fn upload(&mut self, facts: &TierFacts<'_>) -> Option<TierStep> {
        let (partition, from) = (facts.partition, self.manifest.as_ref()?.end);
        let Some(segment) = partition.log.sealed_after(from) else {
            let (_, since) = self.waiting.front()?;
            let is_late = facts.now.instant.since(*since) >= facts.settings.roll_after;
            return is_late.then_some(TierStep::Roll);
        };
        if segment.end_offset > partition.last_stable().offset.min(partition.durable_end().offset) {
            return None;
        }
        if is_delayed(facts, from) {
            return None;
        }
        if !facts.may_upload {
            return Some(TierStep::AwaitUpload);
        }
        let directory = partition.log.directory();
        self.pending = Some(PendingStep::FindAborted(Box::new(SegmentUpload {
            keys: self.keys.clone(),
            leader_epoch: self.leader_epoch,
            random: self.prng.next_u64(),
            log_file: segment.path(directory, FileKind::Log),
            log_file_bytes: segment.size.get(),
            snapshot_file: directory
                .join(&file_name(segment.end_offset, FileKind::ProducerSnapshot)),
            offsets: from..segment.end_offset,
            aborted: Vec::new(),
            bytes_per_second: facts.settings.upload_bytes_per_second,
        })));
        Some(TierStep::FindAborted(from.max(segment.base_offset)))
    }

    /// Tracks since when each local segment has had records that are not uploaded.
    pub(super) fn note_waiting(&mut self, facts: &TierFacts<'_>) {
        let log = &facts.partition.log;
        let from = self.manifest().map_or(Offset::ZERO, |it| it.end).max(log.start_offset());
        if from >= log.end_offset()
            || facts.is_read_only
            || facts.partition.settings.tiering != TierMode::Uploading
        {
            return self.waiting.clear();
        }
        // A segment that `remote.copy.lag.*` delays is not waiting yet.
        if is_delayed(facts, from) {
            return self.waiting.clear();
        }
        let first = log.segment_of(from).unwrap_or(from);
        self.waiting.retain(|(base, _)| *base >= first);
        let known = self.waiting.back().map(|(base, _)| *base);
        let new = log.segment_bases().filter(|base| *base >= first && Some(*base) > known);
        self.waiting.extend(new.map(|base| (base, facts.now.instant)));
    }
}

/// Whether the topic's copy lag holds back the upload that starts at `from`.
fn is_delayed(facts: &TierFacts<'_>, from: Offset) -> bool {
    let (log, lag) = (&facts.partition.log, facts.partition.settings.copy_lag);
    lag.is_some_and(|lag| log.has_reached(lag, from, facts.now.timestamp) != Ok(true))
}

/// The log start offset after retention. A local segment counts only if none of its records is
/// uploaded, so no byte counts twice (KAFKA-20732).
fn expired(manifest: &Manifest, facts: &TierFacts<'_>) -> Offset {
    let (partition, now) = (facts.partition, facts.now.trusted);
    let start = manifest.expired(&facts.retention, partition.log.bytes_from(manifest.end), now);
    // Segments that will be uploaded stay until then, however long the bucket is away.
    if partition.settings.tiering == TierMode::Uploading
        || !manifest.segments_after(start).is_empty()
    {
        return start;
    }
    let visible = partition.high_watermark().offset;
    start.max(partition.log.expired(&facts.retention, now, visible).start_offset)
}
