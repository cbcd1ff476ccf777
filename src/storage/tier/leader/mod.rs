//! A leader's work for one tiered partition: it claims the manifest, uploads segments, applies
//! retention, and deletes objects. It makes one request at a time.
//!
//! The manifest is replaced only if it is unchanged, so a claim fences all earlier leaders. After
//! any failed write it is read again, because the write may have taken effect.

mod claim;
mod conflict;
pub(super) mod leftovers;
mod lineage;
mod markers;
mod outdated;
mod read_only;
mod upkeep;
mod writing;

use core::time::Duration;
use std::collections::VecDeque;

pub use self::conflict::TierConflict;
use self::leftovers::Leftovers;
use self::writing::DoomedObjects;
use super::pages::{ManifestTask, WrittenManifest};
use super::{
    BucketDone, BucketError, BucketOp, BucketResult, FolderSurvey, Likeness, Manifest,
    ManifestDone, ObjectVersion, PartitionKeys, RemoteSegment, SegmentUpload, UploadedSegment,
};
use crate::config::TieringSettings;
use crate::log::{AbortedTransaction, RetentionLimits};
use crate::partition::{Marker, Partition, TierExtent};
use crate::planted::{Bug, planted};
use crate::prng::Prng;
use crate::types::{Instant, LeaderEpoch, Now, Offset};

/// The pause after a first failure. It doubles up to the task interval.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The longest pause after a failure while clients wait.
const HURRIED_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The state of the shard that the decisions depend on.
#[derive(Clone, Copy, Debug)]
pub struct TierFacts<'a> {
    pub now: Now,
    pub partition: &'a Partition,
    pub settings: &'a TieringSettings,
    /// The topic's limits over both tiers.
    pub retention: RetentionLimits,
    /// The segments in a small page. `None` while a broker cannot read pages.
    pub page_entries: Option<usize>,
    /// Set while the leader takes no appends, so that its log can still be replaced.
    pub is_held: bool,
    /// Unset while the broker has no session, and may have been deposed, and unless its cluster owns the
    /// prefix.
    pub may_write: bool,
    /// Set in a copy that only reads the prefix of its source.
    pub is_read_only: bool,
    /// Unset while the shard has its maximum of uploads.
    pub may_upload: bool,
    /// Set while the shard makes its first checks of the bucket.
    pub is_starting: bool,
    pub permits: TierPermits,
    /// The incarnation of this cluster's stamp; 0 while it has none.
    pub incarnation: u64,
    /// Set if the bucket's stamp is newer than this cluster's, as it is for a disk from a backup.
    pub is_outrun: bool,
    /// Counts the times that the topic has been tiered, from 1 on.
    pub activation: u64,
    /// Set if this incarnation has turned tiering off and on again, unless it is known to be replaced.
    pub was_turned_off: bool,
    /// Set until the first upload of a partition that had several replicas when it became tiered.
    pub has_untiered_replicas: bool,
    /// How far the metadata says that such a partition's uploads have come. `None` before the first,
    /// and once they have passed [`Manifest::untiered_end`].
    pub noted_upload_end: Option<Offset>,
    /// The epoch of the last leader that has continued a shortened log.
    pub last_cut: Option<LeaderEpoch>,
}

/// The changes that a leader may make without an operator.
#[derive(Clone, Copy, Debug, Default)]
pub struct TierPermits {
    /// Set aside uploaded records that its log lacks or contradicts.
    pub cut: bool,
    /// Skip records that are neither in the bucket nor in its log.
    pub hole: bool,
    /// Write a partition's first manifest.
    pub new_folder: bool,
}

#[derive(Debug)]
pub enum TierStep {
    /// Pass the result to [`TierLeader::completed`].
    Ask(BucketOp),
    /// Find the aborted transactions from this offset to the end of its segment, and pass them to
    /// [`TierLeader::aborted_found`].
    FindAborted(Offset),
    /// Call again when an upload may begin.
    AwaitUpload,
    /// Seal the active segment.
    Roll,
    /// Replace the log by an empty one that begins after the uploaded records.
    BeginAfterUploaded,
    /// Append these markers.
    EndTransactions(Vec<Marker>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Standing {
    /// The manifest has to be read.
    Unread,
    /// There is none. The folder has to be checked for segments before one is created.
    Absent,
    Unclaimed,
    Claimed,
    /// Another leader has claimed the manifest.
    Fenced,
    /// Tiering is off, and the bucket has nothing of the partition.
    Unused,
    /// The manifest belongs to the source of a read-only copy, whose log continues it.
    Borrowed,
}

#[derive(Debug)]
enum PendingStep {
    Read,
    CheckFolder,
    Compare(RemoteSegment),
    Write(Box<Manifest>),
    WriteUnclaimed,
    FindAborted(Box<SegmentUpload>),
    Upload,
    FindOutcomes(RemoteSegment),
    ListUnnamed,
    ReadUnnamed,
    Delete,
}

#[derive(Debug)]
pub struct TierLeader {
    keys: PartitionKeys,
    pub leader_epoch: LeaderEpoch,
    /// Tells this machine's writes from those of an earlier run in the same epoch.
    writer: u64,
    prng: Prng,
    standing: Standing,
    has_claimed: bool,
    /// Set from the first claim on, even if that claim is given up.
    has_agreed: bool,
    /// Set once the log was compared with the manifest, or an attempt has failed.
    has_looked: bool,
    /// Set once a comparison has found nothing that needs an operator.
    has_matched: bool,
    /// Set while a held log is known to lack uploaded records, and may not be replaced yet.
    awaits_permission: bool,
    /// Set while the folder may have a later history than the manifest, which is then not read by.
    is_doubted: bool,
    /// Set while the manifest's records are deleted if this cluster still owns the prefix.
    awaits_ownership: bool,
    /// Set once an upload has begun.
    has_uploaded: bool,
    /// The log end offset before this leader's first append.
    inherited_end: Offset,
    /// The end of the last manifest that was this machine's own.
    agreed_end: Option<Offset>,
    conflict: Option<TierConflict>,
    /// The result of comparing this segment's last batch with the local log.
    compared: Option<(RemoteSegment, Likeness)>,
    /// No claim is made before this time, unless the machine is hurried.
    quiet_until: Instant,
    /// When the manifest was last read or written.
    read_at: Instant,
    /// The manifest as it was last read or written.
    manifest: Option<Manifest>,
    /// `None` if the manifest is not in the bucket yet.
    version: Option<ObjectVersion>,
    pending: Option<PendingStep>,
    due: Instant,
    /// The number of failures in a row, and the time of the last.
    failures: (u32, Instant),
    /// An upload that is not in the manifest yet.
    uploaded: Option<Box<UploadedSegment>>,
    survey: Option<FolderSurvey>,
    leftovers: Leftovers,
    doomed: DoomedObjects,
    /// Set if a page was missing or damaged. The next write rebuilds it.
    doubts_pages: bool,
    /// Set if a lookup has failed, perhaps because the root is out of date.
    doubts_root: bool,
    /// Until then writes leave the pages alone, so that an unreadable page does not stop uploads.
    pages_paused_until: Instant,
    /// When to look for orphans next.
    sweep_at: Instant,
    /// The log start offset that DeleteRecords asks for.
    wanted_start: Offset,
    /// Set from the moment tiering is turned off until the manifest says so, even if it is turned on
    /// again meanwhile.
    must_close: bool,
    /// The local segments that are not uploaded, each with the time at which it was first seen.
    waiting: VecDeque<(Offset, Instant)>,
    markers: Vec<Marker>,
    problems: Vec<String>,
}

impl TierLeader {
    /// Creates a machine that makes no request before `due`, unless it is hurried.
    pub fn new(
        keys: PartitionKeys,
        leader_epoch: LeaderEpoch,
        log_end: Offset,
        mut prng: Prng,
        due: Instant,
    ) -> Self {
        Self {
            keys,
            leader_epoch,
            writer: prng.next_u64(),
            prng,
            standing: Standing::Unread,
            has_claimed: false,
            has_agreed: false,
            has_looked: false,
            has_matched: false,
            awaits_permission: false,
            is_doubted: false,
            awaits_ownership: false,
            has_uploaded: false,
            inherited_end: log_end,
            agreed_end: None,
            conflict: None,
            compared: None,
            quiet_until: due,
            read_at: due,
            manifest: None,
            version: None,
            pending: None,
            due,
            failures: (0, Instant::new(0)),
            uploaded: None,
            survey: None,
            leftovers: Leftovers::default(),
            doomed: DoomedObjects::default(),
            doubts_pages: false,
            doubts_root: false,
            pages_paused_until: Instant::new(0),
            sweep_at: Instant::new(0),
            wanted_start: Offset::ZERO,
            must_close: false,
            waiting: VecDeque::new(),
            markers: Vec::new(),
            problems: Vec::new(),
        }
    }

    pub fn keys(&self) -> &PartitionKeys {
        &self.keys
    }

    /// The manifest to read by. `None` until it is known, and while it is about to be replaced.
    pub fn manifest(&self) -> Option<&Manifest> {
        let is_withheld = self.must_close || self.is_doubted || self.awaits_ownership;
        self.manifest.as_ref().filter(|it| !it.is_closed && !is_withheld)
    }

    /// The manifest, once it is known to agree with this leader's log.
    pub fn claimed_manifest(&self) -> Option<&Manifest> {
        self.manifest().filter(|it| it.writer == self.writer && self.has_claimed)
    }

    /// Whether the leader's log has been compared with the manifest, or never will be.
    pub fn has_compared(&self) -> bool {
        self.has_claimed
            || self.conflict.is_some()
            || matches!(self.standing, Standing::Unused | Standing::Borrowed)
    }

    /// Whether this leader has claimed the manifest, or would do so if it were allowed to write.
    pub fn matches_manifest(&self) -> bool {
        (self.has_matched || self.standing == Standing::Unused) && self.conflict.is_none()
    }

    /// Whether the first attempt to compare the log with the manifest has ended.
    pub fn has_looked(&self) -> bool {
        self.has_looked
    }

    pub fn awaits_permission(&self) -> bool {
        self.awaits_permission
    }

    pub fn has_found_manifest(&self) -> bool {
        self.version.is_some()
    }

    pub fn conflict(&self) -> Option<TierConflict> {
        self.conflict
    }

    /// The conflict and its remedies, for the operator.
    pub fn describe_conflict(&self) -> Option<String> {
        let stored = self.manifest.as_ref().filter(|_| self.version.is_some());
        Some(self.conflict?.describe(&self.keys, stored.map(|manifest| manifest.number)))
    }

    pub fn is_fenced(&self) -> bool {
        self.standing == Standing::Fenced
    }

    /// Whether a request has failed at or after `instant`, or a conflict lasts.
    pub fn has_failed_since(&self, instant: Instant) -> bool {
        (self.failures.0 > 0 && self.failures.1 >= instant) || self.conflict.is_some()
    }

    pub fn extent(&self) -> TierExtent {
        TierExtent {
            start: self.manifest().map_or(Offset::ZERO, |it| it.start),
            uploaded_end: self.claimed_manifest().map_or(Offset::ZERO, |it| it.end),
            bytes: self.manifest().map_or(0, Manifest::bytes),
            waiting_since: self.waiting.front().map(|(_, since)| *since),
        }
    }

    /// When [`TierLeader::next`] has something to do.
    pub fn deadline(&self) -> Option<Instant> {
        self.pending.is_none().then_some(self.due)
    }

    /// Shortens the current pause, because a client waits or a setting has changed.
    pub fn hurry(&mut self) {
        let (failures, last) = self.failures;
        let earliest = if failures > 0 { last.after(HURRIED_BACKOFF_MAX) } else { Instant::new(0) };
        (self.due, self.quiet_until) = (self.due.min(earliest), Instant::new(0));
    }

    /// Lets a new machine compare the log with the manifest at once. Its claim is not hurried.
    pub fn look_now(&mut self) {
        self.due = Instant::new(0);
    }

    /// Asks for the manifest's log start offset to rise.
    pub fn delete_before(&mut self, offset: Offset) {
        self.wanted_start = self.wanted_start.max(offset);
    }

    /// Notes a failed lookup. `is_broken` is set if it has met a missing or damaged page.
    pub fn lookup_failed(&mut self, is_broken: bool) {
        self.doubts_pages |= is_broken;
        self.doubts_root = true;
    }

    /// Notes that tiering was turned off.
    pub fn close(&mut self) {
        self.must_close = self.standing != Standing::Unused;
    }

    /// The problems to log since the last call.
    pub fn take_problems(&mut self) -> Vec<String> {
        core::mem::take(&mut self.problems)
    }

    /// The next step, if one is due.
    pub fn next(&mut self, facts: &TierFacts<'_>) -> Option<TierStep> {
        let now = facts.now.instant;
        // Tiering may have been turned off and on again between two images.
        let has_ended = |it: &Manifest| it.has_ended(facts.incarnation, facts.activation);
        self.must_close |= !facts.is_read_only && self.manifest.as_ref().is_some_and(has_ended);
        self.awaits_ownership = self.manifest.as_ref().is_some_and(|it| it.may_have_ended(facts));
        self.note_waiting(facts);
        self.deadline().filter(|due| *due <= now)?;
        let half = facts.settings.interval / 2;
        self.due = now.after(half + Duration::from_nanos(self.prng.below(half.as_nanos() as u64)));
        // Other leaders find a changed root by their next write.
        if core::mem::take(&mut self.doubts_root) && !facts.may_write {
            return self.read(facts);
        }
        if let Some(op) = self.survey.as_ref().and_then(|it| it.request(&self.keys)) {
            return self.ask(PendingStep::ReadUnnamed, op);
        }
        match self.standing {
            _ if facts.is_read_only => self.follow_source(facts),
            Standing::Unused if !facts.partition.settings.tiering.is_on() => None,
            Standing::Fenced if self.is_doubted => self.search_while_fenced(facts),
            Standing::Unread | Standing::Unused | Standing::Fenced | Standing::Borrowed => {
                self.read(facts)
            }
            Standing::Absent => self.list(PendingStep::CheckFolder),
            Standing::Unclaimed => self.claim(facts),
            Standing::Claimed if facts.may_write => self.keep_up(facts),
            Standing::Claimed => None,
        }
    }

    fn read(&mut self, facts: &TierFacts<'_>) -> Option<TierStep> {
        let segments_max = facts.page_entries.map_or(usize::MAX, |it| it * it);
        self.ask(PendingStep::Read, ManifestTask::ReadRoot(segments_max).on(&self.keys))
    }

    fn ask(&mut self, step: PendingStep, op: BucketOp) -> Option<TierStep> {
        self.pending = Some(step);
        Some(TierStep::Ask(op))
    }

    fn list(&mut self, step: PendingStep) -> Option<TierStep> {
        self.ask(step, BucketOp::List { folder: self.keys.folder() })
    }

    fn begin_survey(&mut self) -> Option<TierStep> {
        let Some(root) = self.manifest.as_ref().filter(|it| it.paged.is_some()).cloned() else {
            return self.list(PendingStep::ListUnnamed);
        };
        self.ask(PendingStep::ListUnnamed, ManifestTask::Survey(root).on(&self.keys))
    }

    /// Continues after [`TierStep::FindAborted`], and returns the upload. `None` means that the local
    /// log cannot be read.
    pub fn aborted_found(&mut self, aborted: Option<Vec<AbortedTransaction>>) -> Option<BucketOp> {
        let Some(PendingStep::FindAborted(mut upload)) = self.pending.take() else {
            unreachable!("no search was asked for")
        };
        upload.aborted = aborted?;
        upload.aborted.retain(|_| !planted(Bug::UploadWithoutAborted));
        (self.pending, self.has_uploaded) = (Some(PendingStep::Upload), true);
        Some(BucketOp::Upload(upload))
    }

    /// Handles the result of [`TierStep::Ask`].
    pub fn completed(&mut self, result: BucketResult, facts: &TierFacts<'_>) {
        let (step, now) = (self.pending.take().expect("a request was made"), facts.now.instant);
        // A store that only serves reads must not end the backoff.
        let is_progress = !matches!(
            step,
            PendingStep::Read
                | PendingStep::CheckFolder
                | PendingStep::Compare(_)
                | PendingStep::ListUnnamed
                | PendingStep::ReadUnnamed
        );
        let is_write = matches!(step, PendingStep::Write(_) | PendingStep::WriteUnclaimed);
        let is_survey = matches!(step, PendingStep::ListUnnamed);
        let doing = match step {
            PendingStep::Read | PendingStep::CheckFolder => "read the manifest",
            PendingStep::Compare(_) => "compare the uploaded records with the log",
            PendingStep::Write(_) | PendingStep::WriteUnclaimed => "write the manifest",
            PendingStep::FindAborted(_) | PendingStep::Upload => "upload a segment",
            PendingStep::FindOutcomes(_) => "end the uploaded transactions",
            PendingStep::ListUnnamed | PendingStep::ReadUnnamed => "look for unnamed segments",
            PendingStep::Delete => "delete objects",
        };
        self.due = now;
        let result = match result {
            Err(_) if is_write && planted(Bug::TrustFailedManifestWrite) => {
                Ok(BucketDone::Written(ObjectVersion(String::new())))
            }
            result => result,
        };
        let Err(error) = result.and_then(|done| self.succeeded(step, done, facts)) else {
            self.failures.0 *= u32::from(!is_progress);
            return;
        };
        self.has_looked = true;
        self.awaits_permission &= !self.is_doubted;
        // A claim needs its survey, but a sweep must not hold up uploads.
        self.survey.take_if(|_| self.standing == Standing::Claimed);
        // The survey of a flat manifest also finds out that it has changed.
        if is_write || (is_survey && error == BucketError::Conflict) {
            self.standing = Standing::Unread;
        }
        if is_write && self.failures.0 >= 2 && self.pages_paused_until <= now {
            self.pages_paused_until = now.after(2 * facts.settings.interval);
        }
        if error != BucketError::Conflict {
            self.problems.push(format!("cannot {doing}: {error}"));
        }
        let backoff = BACKOFF_MIN * (1 << self.failures.0.min(20));
        self.failures = (self.failures.0.saturating_add(1), now);
        let pause_max = if facts.is_held { HURRIED_BACKOFF_MAX } else { facts.settings.interval };
        self.due = now.after(backoff.min(pause_max));
        // The request may have left objects behind. Uploads go on meanwhile if it was a sweep.
        self.sweep_at = now.after(2 * facts.settings.interval);
    }

    fn succeeded(
        &mut self,
        step: PendingStep,
        done: BucketDone,
        facts: &TierFacts<'_>,
    ) -> Result<(), BucketError> {
        match (step, done) {
            (step, BucketDone::Manifest(done)) => match (step, *done) {
                (PendingStep::Read, ManifestDone::Read(read)) if facts.is_read_only => {
                    return self.source_read(read.map(|it| it.0), facts);
                }
                (PendingStep::Read, ManifestDone::Read(read)) => self.manifest_read(read, facts),
                (PendingStep::Write(sent), ManifestDone::Written(written)) => {
                    self.written(&sent, written, facts.now.instant);
                }
                (PendingStep::ListUnnamed, ManifestDone::Surveyed(survey)) => {
                    self.doubts_pages |= survey.is_partial;
                    self.survey = Some(survey);
                }
                (PendingStep::Delete, ManifestDone::Released) => {}
                (_, ManifestDone::Broken(problem)) => {
                    self.doubts_pages = true;
                    return Err(BucketError::Failed(problem));
                }
                (step, done) => unreachable!("{step:?} was answered by {done:?}"),
            },
            (PendingStep::CheckFolder, BucketDone::Names(names)) => {
                return self.folder_checked(&names, facts);
            }
            (PendingStep::FindOutcomes(last), done) => {
                return self.outcomes_found(&last, done, facts);
            }
            (PendingStep::Write(sent), BucketDone::Written(version)) => {
                let root = Manifest::clone(&sent);
                let written = WrittenManifest { root, version, release: None, is_rebuilt: false };
                self.written(&sent, written, facts.now.instant);
            }
            (PendingStep::WriteUnclaimed, BucketDone::Written(_)) => {
                (self.standing, self.survey) = (Standing::Unread, None);
            }
            (PendingStep::Compare(segment), BucketDone::Compared(likeness)) => {
                self.compared = Some((segment, likeness));
            }
            (PendingStep::Upload, BucketDone::Uploaded(it)) => self.uploaded = Some(it),
            (PendingStep::ListUnnamed, BucketDone::Names(names)) => {
                self.survey = self.manifest.as_ref().map(|it| FolderSurvey::new(&names, it));
            }
            (PendingStep::ReadUnnamed, done) => {
                self.survey.as_mut().expect("it has asked").answered(done, facts.now.trusted);
            }
            (PendingStep::Delete, BucketDone::Done) => {}
            (step, done) => unreachable!("{step:?} was answered by {done:?}"),
        }
        Ok(())
    }
}
